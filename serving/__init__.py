"""Code that all listening processes share: validators, gateways and bootnodes.

A process uses it in this order:

- **Starting.** `settings` reads a TOML file and the environment. `keyfiles` and `keystore` load keys and secrets.
  `logs` sets up log lines, and `interpreter` the garbage collector. `fallbacks` warns of unfit libraries.
- **Listening.** `http/` is the HTTP server and its guards. `admission/` has the queues and limits that keep one
  caller from taking everything, and sheds load.
- **Working.** `tasks` and `workers` run things in the background, `files` writes durably, and `memory` returns what is
  freed. `histogram` and `metrics` measure. `forks` names and remembers forks, and `warnings` slow links and disks.
  `conditions` is the form in which a process reports such problems.
  `csv_escaping` keeps formulas out of CSV files, and `shell` quotes values in suggested commands.
- **Asking others.** `fetching` bounds an answer's size and idle time, and `bounded_json` the work of parsing it.
  `authorities` says whose certificates HTTPS clients trust. `link_estimate` derives time limits and sizes.
- **Experiments.** `link_faults` describes cuts, delays and throttles. `switch` plays them; for a gateway, in `relays`.
- **Stopping.** `stopping` turns a signal into a server's orderly end, and `interrupts` into a command's. `outputs`
  keeps a closed terminal from causing one.

The small parts are `batcher` (many callers, one call), `endpoint` (parses `host:port`) and `version`.

Nothing here knows ballots, anchors or consensus. Begin with `http/`.
"""
