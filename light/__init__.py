"""A client of the chain that trusts no single validator: it checks certificates and proofs before it uses a response.

The gateway, the connectors and the command line all read the chain through this package. It starts from the genesis
document, and does not execute blocks. It has three jobs, and each uses only those before it:

- `checking/` checks proofs, receipts and records offline.
- `following/` asks the validators, keeps a verified head, and notices when the network has lost blocks.
- `reading/` proves tallies, elections and records against that head.

A tool that only wants to read a network uses `source.Source`, which puts these parts together.
"""
