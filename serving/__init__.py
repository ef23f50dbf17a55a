"""Code that all listening processes share: validators, gateways and bootnodes. Commands use some of it, too.

- `settings` reads a process's TOML file and the environment. `version` names the release.
- `process/` runs a process: its log, its background tasks and threads, and its orderly end.
- `http/` is the HTTP server and its guards.
- `admission/` has the queues and limits that keep one caller from taking everything, and sheds load.
- `monitoring/` tells the operator how a process is doing, in metrics and conditions.
- `network/` has what a process needs to reach others: addresses, trust, and time limits that suit the link.
- `disk/` writes files that survive a power cut, and loads keys.
- `text/` parses and quotes text that somebody else has written.
- `experiments/` cuts, delays and throttles the links of a development network.

Nothing here knows ballots, anchors or consensus. Code that only one package uses belongs in that package.
Begin with `http/`.
"""
