"""Turns anchors into records for the outbox, and reports their status.

- `service` accepts an anchor unless its batch has another, and provides listings and statistics.
- `lookups` asks validators whether batches are anchored already, many in one call.
- `kind` is the kind of record: it packs and settles an anchor, and retries one that validators refuse.
- `callbacks` tells a backend that its anchor has completed or failed.
- `publications` stores the proofs that a public chain holds one of our block hashes.

`callback_files` keeps each callback across a restart.

Errors are the subclasses of `gateway.messages.problems.Problem`. Begin with `service.AnchorService.submit`.
"""
