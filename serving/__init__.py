"""Code that all listening processes share: validators, gateways and bootnodes.

A process uses it in this order:

- **Starting.** `settings` reads a TOML file and the environment. `keyfiles` and `keystore` load keys and secrets.
  `logs` sets up log lines, and `interpreter` the garbage collector. `fallbacks` warns of unfit libraries.
- **Listening.** `http_server` runs aiohttp. `connections` limits connections and their deadlines, `bodies` the work of
  reading a request, and `hosts` the names that a browser may use. `fast_requests` is the base of the fast lanes.
  `fairness` keeps one caller from taking everything.
- **Working.** `tasks` and `workers` run things in the background, and `files` and `frames` write durably.
  `histogram` and `metrics` measure. `forks` names and remembers forks. `links` describes cuts for experiments.
  `cells` keeps formulas out of CSV files, and `shell` quotes values in suggested commands.
- **Asking others.** `fetching` bounds the size of another server's answer, and `documents` the work of parsing JSON.
  `authorities` says whose certificates HTTPS clients trust. `link_estimate` fits time limits and sizes to a link.
- **Stopping.** `stopping` turns a signal into a server's orderly end, and `interrupts` into a command's. `outputs`
  keeps a closed terminal from causing one.

The small parts are `batcher` (many callers, one call), `cors`, `endpoint` (parses `host:port`) and `version`.

Nothing here knows ballots, anchors or consensus. Begin with `http_server` and `connections`.
"""
