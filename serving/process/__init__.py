"""Runs a process from its start to its end.

- **Starting.** `logs` sets up log lines, and `interpreter` the garbage collector.
- **Working.** `tasks` starts and supervises background tasks. `workers` computes in threads. `batcher` collects the
  items of many callers for one call. `clock` counts the time, also while the host sleeps.
- **Stopping.** `stopping` turns a signal into a server's orderly end, and `interrupts` into a command's. `outputs`
  keeps a process at work when its terminal has closed.

Begin with `tasks`.
"""
