"""The outbox keeps each record durable until it is final on the chain (the transactional outbox pattern).

It has one entrance:

    entry = outbox.add(record)
    await entry.durable()  # the record now survives a crash, and may be acknowledged
    await entry.final(timeout_s)  # `entry.location` or `entry.refusal` is now set, unless the time ran out

A record passes these modules in order:

- `outbox` holds the entries (`entry`) in memory, and applies the limits and quotas.
- `journal` syncs the records that arrive together in one write, and falls back to the spool if the disk fails.
  `segments` manages its files, `format` their bytes, and `disk` the system calls.
  `replay` reads them back at a start, and `check` verifies a folder offline. `repair` rebuilds a damaged one.
  `marks` are two small files that say where the journal ended, and whether it has lost records.
- `delivery` queues durable records, gives each kind its turn, and takes the `steps` that it returns.
  `linger` lets a batch fill, and `queries` asks the validators until they answer.
- `sender` signs transactions, manages nonces, and resends each transaction until it is in a verified block.
  `shared_key` warns if another process takes its nonces. `membership` knows whether this gateway is voted in.
- `rewinding` makes a record pending again if the validators have lost that block.

The outbox knows nothing of ballots, anchors or HTTP. A kind of record (`kind.Kind`) brings its own key, bytes, packing
and settling. To add one, subclass `Kind` and register it in `gateway.service`; nothing here changes.
`gateway.anchors.kind` is a small example.

Begin with `kind`, then read `outbox` and `delivery`.
"""
