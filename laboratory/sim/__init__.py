"""`psephos sim`: a whole network in one thread. The nodes run the real code on simulated clocks, links and disks.

- A run: begin with `world.py`, which conducts it. `foundation.py` is the state in which it begins. `run.py` plays a
  plan, and shrinks one that fails.
- A node: `node.py` wires it to `clock.py`, `network.py` and `disk.py`. `scheduler.py` is the time, and `tasks.py` runs
  coroutines without an event loop.
- Faults: `faults.py` generates random plans, and `injector.py` causes their faults, as far as `budget.py` allows.
  `governor.py` changes the validators, `override.py` destroys their quorum, and `byzantine.py` plays the Byzantine
  validators.
- Users: `client.py` stands in for the gateway and its voters, and `researcher.py` calls a contract.
- Watchers: `invariants.py` checks every step against `model.py` and `forks.py`. `recorder.py` feeds the report.
"""
