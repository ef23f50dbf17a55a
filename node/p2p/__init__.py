"""The connections between nodes: TLS 1.3, in which both sides prove their addresses. Only members are admitted.

The rest of the node uses `network.PeerNetwork`. It calls `send`, `broadcast` and `drop`, and receives `events`: a peer
has connected, has sent a frame, or is gone. It hands on their payloads unread.

A connection comes about in this order:

1. `discovery` learns endpoints from bootnodes, and the `addressbook` remembers them.
2. The `dialer` dials as the `dialplan` says, or the `listener` accepts.
3. `tls` and `identity` establish the peer's address.
4. A `connection` runs a `session`: first the hellos, then frames (`framing`, `kinds`). Its send queue is bounded, and
   sends urgent frames first.

On a development network, the `switch` cuts and delays links as a file says (`serving.experiments.link_faults`).

`outbox` is a peer's send queue, and `policy` has the deadlines and limits. `membership` says who may connect.
`payloads` has the formats of what peers send besides consensus.

Begin with `session`, which does no I/O, then read `network`.
"""
