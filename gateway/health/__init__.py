"""Tells how well the gateway can serve, why records wait, and what its operator should fix.

- `cause` finds out why records wait, and what is slow.
- `conditions` finds what an operator should fix, although the gateway serves requests.

`/ready`, the metrics and the log show what these modules find. Begin with `cause`.
"""
