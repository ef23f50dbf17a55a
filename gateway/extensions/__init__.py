"""Routes that a backend does not need to cast votes, submit anchors and read results.

- `organising/` creates, lists, closes and extends elections, and changes their rolls.
- `evidence/` serves receipts, logs and records, which anybody can check without trusting the gateway.
- `reference/` serves the OpenAPI document and the page `/docs`.

They are always mounted. They use the gateway's core, but the core never uses them: only `gateway.server` and `portal/`
may import this package. Begin with `organising/`.
"""
