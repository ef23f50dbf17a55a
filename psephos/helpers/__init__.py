"""Code that several commands use.

- **Options.** `options`, `target` (which running network), `follow` (which to read), `trust` (which to believe),
  `newnetwork` and `benchmarks`. `variables` warns of unknown variables, and `missing_network` gives advice.
- **Clients.** `nodeclient` and `gatewayclient`. `governance` proposes and votes, after a `quorum_check`.
- **Stopped nodes.** `offline` opens a database, `integrity` checks it, and `backups` describes a copy of it.
- **Stopped gateways.** `rewinding` makes one deliver the records of lost blocks again, and `holdings` lists its files.
- **Products.** `leaffile` reads them, `batchfile` and `treefile` build and store their tree, and `labels` names them.
- **Output.** `output` and `progress`. `rewind_report` keeps a rewind's report until it is printed.
"""
