"""A validator or observer: it keeps the chain, agrees on new blocks, and answers JSON-RPC. `psephos node` runs it.

`service` reads the `config`, opens the files, and connects the parts. All events then pass through one bounded `inbox`
to one loop, `runtime`. The runtime gives them to the engine in `consensus/`, and does what the engine asks for: it
syncs the sign guard, signs, sends, and stores final blocks. It reaches its disk (`storage/`) and its peers (`p2p/`)
only through `ports`, so the simulator can run it unchanged.

A transaction arrives by `rpc/` or by `gossip`. `intake` checks it, and it waits in the `mempool` until a proposer takes
it (`building`). `blockchecks` and `ballotchecks` do slow checks beside the loop.

`membership` says who may connect, and `upgrade` whether a quorum is ready for new rules. A node that holds a share of
the key for secret elections also runs `trustee/`. `peerchains` finds out whether a peer's chain has forked from ours.
`trace` keeps what consensus did, for people to look at, and `lognames` names the validators in the log.
`recoveries` refuses a chain or a guard with a lost block.

`payloads` decodes what peers send besides consensus, `queued` bounds transactions that wait for a nonce, and
`signer_cache` saves recoveries of signatures. `warnings` and `metrics` are for the operator, and `memory` returns what
is freed to the system.

Begin with `runtime`, then read `service`.
"""
