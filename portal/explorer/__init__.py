"""The block explorer's routes. They show only blocks whose certificates the gateway has checked.

`addresses` shows an account, and `elections` an election's trustees, board and roll.

`lookups` serves blocks, transactions and search, and charges each lookup to its caller. `network` serves the network's
state, and streams its changes over a WebSocket. `blocks`, `search` and `live` make what these routes show, and
`responses` declares its shapes. `dashboard` keeps the last five minutes for the plots of `/network`.
`traces` shows what the validators say of consensus, which cannot be checked.
Begin with `lookups`.
"""
