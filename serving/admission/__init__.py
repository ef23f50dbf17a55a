"""Admission control: decides which request may use a limited resource now, which waits, and which is refused.

- `fairness` shares slots, bytes, a lock or a part of a core among clients. Its `FairQueue` underlies every queue here.
- `overload` queues a gateway's requests for the CPU, and sheds load when they wait too long.
- `reads` lets only a few costly reads run at once, and ends those whose caller has left.
- `pacing` splits a node's long reads into time slices, so that consensus runs between them.
- `rate_limit` is a token bucket for each client.

The limits on connections are in `serving.http`.
docs/concepts/overload.md#admission-control shows in which order a request passes all of them.
Begin with `fairness`.
"""
