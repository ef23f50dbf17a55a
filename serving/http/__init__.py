"""The HTTP server of every listening process, and its guards.

`server` runs aiohttp on one socket, whose queue `accepting` keeps empty. `connections` limits connections, and closes
those that are slow or idle; it finds the ends of a WebSocket's messages with `websocket_frames`. `bodies` limits the
work of reading a request. `hosts` and `cors` say which names and origins a browser may use. `fast_requests` is the base
of the fast lanes, and `handler` frees what aiohttp would keep of a finished request.

Begin with `server` and `connections`.
"""
