"""Helps a process to reach others, over links of any speed.

`endpoint` parses `host:port`. `link_estimate` derives timeouts and request sizes from what a link has carried.
`authorities` says whose certificates HTTPS clients trust, and `fetching` reads a response within limits of size and
time. The server's side of HTTP is in `serving.http`.

Begin with `link_estimate`.
"""
