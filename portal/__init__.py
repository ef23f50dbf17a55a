"""The portal: pages for voters, organisers and factory workers, and the routes of the block explorer.

The portal uses the gateway, and the gateway does not know it. `psephos gateway` mounts `portal.mount.PORTAL` on the
gateway's HTTP server. With `[pages] enabled = false` nothing of this package is imported, and backends notice no
difference.

- `site` serves the files of `static/`. Each page is an HTML file and a script in `static/pages/`. They share the
  modules of `static/lib/`, which also encrypt ballots and check receipts in the browser. There is no build step.
- `onefile` bundles the receipt checker into one file that works offline.
- `diagram` draws a height of consensus, for the pages and for the reports of experiments.
- `explorer/` has the routes that only the pages need: blocks, transactions, addresses, search and live updates.

`sources` reads the files of `static/`.

Begin with `mount`, then read `site` and `static/pages/vote.js`.
"""
