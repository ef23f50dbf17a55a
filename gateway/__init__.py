"""The gateway: a durable outbox and a light client behind HTTP. It takes votes and anchors, and reports tallies.

Backends call it over HTTP (`psephos gateway`, see `server`). It
trusts no single validator: it reads the chain through `light/`, and says `confirmed` only of what it has verified.

- `api/` is HTTP, and nothing else.
- `casting` accepts a vote, `election_changes` creates and changes elections, and `election_results` gives results.
  They use the whole `Gateway`.
- `elections/` and `anchors/` turn requests into records, and read results.
- `outbox/` keeps each record durable until it is final. `membership` knows whether this gateway is voted in.
- `service` wires these to the validators, as one `Gateway` object.
- `requests` and `bodies` validate requests, `views` formats answers, and `problems` has the errors.
  `access` checks API keys and rates.

`config` has the settings, and `timestamps` the format of times. `concerns`, `diagnosis` and `metrics` inform operators.
`holdings` lists what deleting a gateway's folder would lose.
`rewind` prepares a stopped gateway to deliver the records of lost blocks again.

Only `server` and `api/` itself may import `api/`. Begin with "The way of a ballot" in docs/ARCHITECTURE.md.
"""
