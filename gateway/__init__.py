"""The gateway: a durable outbox and a light client behind HTTP. It takes votes and anchors, and reports tallies.

Backends call it over HTTP (`psephos gateway`). It trusts no single validator: it reads the chain through `light/`, and
says `confirmed` only of what it has verified. Each part may import only the parts below it in this list:

- `server` runs the process, and mounts the routes.
- `extensions/` has the routes for organisers, for evidence and for the API's reference. All the rest is the core.
- `api/` is HTTP for the core's routes.
- `votes/` accepts a vote, and shows its status and the results.
- `service` builds, starts and stops the parts below, as one `Gateway` object.
- `health/` knows the level of degradation, its cause, and what an operator should fix.
- `anchors/` accepts an anchor, and calls back.
- `elections/` has proven elections, their keys, and ballots as a kind of record.
- `outbox/` keeps each record durable until it is final.
- `access` checks API keys and rates.
- `config` has the settings. `messages/` has requests, responses and problems.

Begin with docs/concepts/way-of-a-ballot.md.
"""
