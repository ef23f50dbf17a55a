"""A node's data on disk: the chain in LevelDB, and the sign guard in a file of its own.

`ledger.Ledger` is the node's view of the chain. It reads final blocks and their state, and builds or executes the next
block. A final block is stored in three steps: `prepare_writes` returns one batch, `filedisk` writes and syncs it in a
thread, and `advance` makes the block the head. So after a crash, a block is there completely or not at all.
A node that catches up stores many blocks in one write (`ledger.BlockBatch`).

`store` lays out blocks, certificates and receipts, and `recordindex` finds a ballot or an anchor by its id. `leveldb`
opens the database, and `torntail` removes a write that a power loss interrupted. `pruning` deletes old states,
and `restoring` puts a backup in the database's place. `recovery_checks` refuses a chain or a guard with a lost block.

The guard (`guardfile`) is kept apart, since the chain may be restored from a backup, and the guard must not be.

Begin with `store`, then read `ledger`.
"""
