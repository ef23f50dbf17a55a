"""A validator or observer: it keeps the chain, agrees on new blocks, and answers JSON-RPC. `psephos node` runs it.

`service` reads the `config`, opens the files, and connects these parts. Each imports only from the lines below its own:

- `rpc/` is the node's edge, `runtime/` its one loop, and `trustee/` its share in secret elections.
- `monitoring/` tells an operator about the node.
- `mempool/` holds a transaction's way until it is in a block.
- `storage/` is the disk, and `p2p/` the connections to other nodes.
- `consensus/` is QBFT, without I/O.

`memory` makes the process return what it has freed. Begin with `runtime.loop`, then read `service`.
"""
