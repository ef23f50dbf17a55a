"""The ledger: its formats, its rules, and the check that a block is final.

Validators, gateways and offline checkers all use this code, so they agree on what is valid. It is pure: the database
and the time are arguments, and the result says what to write.

- **Formats**, which are Ethereum's: `transaction`, `block`, `receipt`, `signing`, `address`, `hexes`.
- **A network's start.** `genesis` builds block 0. `domain` binds signatures and leaves to that block.
- **Execution.** `execution` builds a block, or checks one by executing it. `processing` runs each transaction on a
  `state`, in a native contract (`contracts/`) or in the EVM (`evm/`). The result is an `outcome.Executed`. `calls` does
  the same without a transaction. `secret/` has the cryptography of secret ballots.
- **Finality.** `finality` checks certificates. `override` replaces validators after a quorum is lost for good.
  A `fork` is the evidence that finality was broken.
- **Storage and change.** `keyspace` and `stored` lay out the database. `rules` lists the versions of the rules, and
  `formats` numbers the format of stored data.

`election/` is the model of an election, and `errors` has the error types.

Begin with `finality`, then read `execution`. docs/reference/protocol.md describes the same rules byte for byte.
"""
