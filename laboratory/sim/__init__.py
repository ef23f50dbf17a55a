"""`psephos sim`: a whole network in one thread. The nodes run the real code on simulated clocks, links and disks.

Begin with `world.py`, which conducts a run. `node.py` wires a node to `clock.py`, `network.py` and `disk.py`.
`injector.py` causes the faults, `byzantine.py` plays the liars, and `client.py` stands in for the gateway.
`referee.py` checks every step. `recorder.py` keeps what the report shows.
`faults.py` draws random plans. `run.py` plays a plan, and shrinks one that fails.
"""
