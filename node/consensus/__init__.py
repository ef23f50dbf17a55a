"""QBFT: how validators agree on one block at each height (arXiv 2002.03613).

In each round, one validator proposes a block. The others answer with PREPARE, and send COMMIT once a quorum has
prepared. A quorum of COMMITs makes the block final. If a round takes too long, validators send ROUND-CHANGE, and the
next validator proposes.

The package is pure. The caller passes `events` and the time to the engine, and does what the result says:

    ready = engine.step(event, now_ms=now_ms)

`Ready` lists what to sign, send, build, validate and store. The caller must sync the sign `guard` to disk before it
sends a new signature. That keeps a validator from contradicting itself after a crash. `node.runtime` is this caller.

`engine` moves from height to height, and `agreement` runs one height. `justification` says which proposals and round
changes count. `messages` and `codec` are the formats, and `evidence` keeps equivocations. `sync` fetches the blocks
that a node has missed. `resumption` says when a guard that an operator has resumed may sign.

`pool` holds a height's statements. Across heights, `peers` knows who is silent, and `clocks` our clock's error.
`timing` derives a round's time and a block's size from the `link_quality`.

Begin with `events`, then read `agreement`.
"""
