"""Tells how well the gateway can serve, why records wait, and what its operator should fix.

- `level` gives the level of degradation, from 1 to 5, and logs its changes.
- `cause` finds out why records wait, and what is slow.
- `conditions` finds what an operator should fix, although the gateway serves requests.
- `catching_up` knows whether a gateway that has just started is still far behind.
- `waits` decides how long callers wait for their records, which depends on the level and the load.

`/ready`, the metrics and the log show what these modules find. Begin with `level`.
"""
