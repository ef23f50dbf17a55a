"""Serves what anybody can check without trusting the gateway: receipts, logs and records.

- `logs` has the routes for the logs' heads, proofs and leaves, and for receipts.
- `records` serves an election's record and archive, which `record_files` keeps on disk.
- `ballots` serves the ballots of a question that ranks or scores, in the formats of `ballot_files`.
- `publications` takes and lists proofs that a public chain holds one of our block hashes.
- `genesis` serves the file from which every check starts.

Begin with `logs.ballot_receipt`.
"""
