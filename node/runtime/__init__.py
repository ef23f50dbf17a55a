"""The node's one loop, which does what consensus decides.

All events pass through the bounded `inbox` to the `loop`. That gives them to the engine, and does what the engine asks
for: it syncs the sign guard, signs, sends, and stores final blocks. It reaches its disk, its peers and the rest of
the node only through `interfaces`, so the simulator can run it unchanged.

`block_building` fills this node's proposals, and `block_checks` executes those of others beside the loop.
`fork_detection` compares each peer's chain with ours, `rules_upgrade` says whether a quorum is ready for new rules, and
`signer_cache` saves recoveries of signatures.

Begin with `loop`.
"""
