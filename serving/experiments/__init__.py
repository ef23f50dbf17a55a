"""Cuts, delays and throttles the links of a development network, without root.

`link_faults` describes these faults, and the file that lists them. `switch` plays them inside a process. A gateway's
calls reach the switch through `relays`.

Begin with `link_faults`.
"""
