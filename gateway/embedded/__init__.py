"""The parts of the client library, `gateway.blockchain_client`. Backends import that module, not these.

`config` finds and reads client.toml. `thread` is the event loop in which a client runs, whichever loop calls it.
"""
