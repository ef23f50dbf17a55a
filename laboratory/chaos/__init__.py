"""`psephos chaos`: disturbs a network under load, and checks that no acknowledged record is lost or counted twice.

Clients send records and keep a history of what they were told, while faults are injected. At the end the network is
healed, and the history is compared with the chain.

Begin with `chaos.py`, which conducts a run. `faults.py` generates random faults, and `injector.py` causes those of a
plan. `load.py` holds the clients, `filler.py` fills the links, `sampler.py` watches the nodes, and `disks.py` reads
their databases. `record.py` holds all this, judges it, and measures when there was no quorum.

`attacks/` holds what a hostile client can do, rather than a failing machine.
"""
