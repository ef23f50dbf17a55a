"""Follows the chain: asks the validators, keeps a verified head, and notices when the network has lost blocks.

- `pool` chooses a validator, and `rpc_client` calls it. `delays` reads what it says is slow.
- `call_meter` measures the way to a validator, and `hedging` decides when to ask a second one.
- `follower` keeps a verified head; `walk` visits every block instead. `overrides` reads the files that replace a set
  of validators.
- `barrier` waits until that head is known to be the newest block.
- `loss_watch` notices a lost block: it compares the blocks that this process remembers with the validators'. `verdict`
  concludes what may still be called final. `agreed` finds the chain that the validators have now, and
  `publication_files` sets aside the publications of lost blocks.
- `traces` merges what validators say that they saw of consensus. This alone cannot be proven.

Begin with `follower`.
"""
