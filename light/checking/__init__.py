"""Checks proofs, receipts and records offline. Pure: the reader has to trust only the genesis.

- `proofs` checks a block's certificate and Merkle roots, and `validator_sets` who may certify at which height.
- `receipt` parses a receipt (`schemas/` has its JSON Schema), and `receipt_check` checks it, step by step.
- `product` and `publication` do the same for a product's proof and for a block's hash in a public chain.
- `record_check` checks an election's record, which `record_format` describes.
- `completeness` says whether a closed election may lack votes that a gateway had accepted.
- `records` encodes ballots and anchors. `identifiers` and `strictjson` parse ids and documents.

Begin with `proofs`, then read `receipt_check`.
"""
