"""A client of the chain that trusts no single validator: it checks certificates and proofs before it uses an answer.

The gateway, the connectors and the command line all read the chain through this package. It starts from the genesis
document, and does not execute blocks.

- **Asking.** `pool` chooses a validator, and `rpc_client` calls it.
- **Following.** `follower` keeps a verified head, with the checks in `proofs` and `validator_sets`. `state` saves that
  head in a file. `walk` visits every block instead.
- **Reading.** `reads`, `definitions` and `logs` prove tallies, elections and records against the head. `records` and
  `contents` encode ballots and anchors, and find them in blocks. `recount` covers a whole election.
  `rolls` keeps the entries of a roll that `reads` has proven. `board` verifies the count of a shuffled election.
  `record_writer` puts an election into one file.
- **Checking offline.** `receipt` parses a receipt, and `receipt_check` checks it with only the hash of block 0.
  `product` and `publication` do the same for a product's proof and for a block's hash in a public chain.
  `record_check` checks an election's record, which `record_format` describes.
- **Watching.** `traces` merges what validators say that they saw of consensus. This alone cannot be proven.

A tool that only wants to read a network uses `source.Source`, which puts these parts together.

Begin with `proofs`, then read `follower`.
"""
