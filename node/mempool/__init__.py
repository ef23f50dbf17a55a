"""A transaction's way until it is in a block.

It arrives by JSON-RPC, or from a peer by `gossip`. `intake` admits it: it decodes it, recovers its sender, and has its
ballots checked (`ballot_checks`). It then waits in the `pool` until a proposer takes it. `queue` bounds the
transactions that wait for an earlier nonce. `pool` and `queue` are pure. `disk_reserve` keeps outsiders out while the
disk is nearly full.

Begin with `intake.Intake.submit`.
"""
