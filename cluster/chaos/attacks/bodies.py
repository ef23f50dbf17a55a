"""Junk request bodies, sent to every path of the gateway that takes a body."""

import os
from itertools import cycle

import orjson

from cluster.chaos.attacks.target import AttackTarget

LANES = 16
MEBIBYTE = 1 << 20
PATHS = (
    "/api/votes/submit",
    "/api/votes/batch",
    "/api/elections",
    "/v1/anchor",
    "/v1/merkle/build",
    "/v1/verify/proof",
)


def _junk() -> tuple[bytes, ...]:
    vote = {"election_id": "1", "voter_id": "x", "choice": 99}
    return (
        os.urandom(MEBIBYTE),
        b"[" * MEBIBYTE,
        b'{"leaves":[' + b"1," * (MEBIBYTE // 2) + b"1]}",
        b'{"election_id":' + b"9" * MEBIBYTE + b"}",
        orjson.dumps({"votes": [vote] * 1_000}),
        orjson.dumps({"title": "x" * MEBIBYTE, "options": ["a", "b"]}),
    )


async def send_junk_bodies(target: AttackTarget) -> None:
    """Send random bytes, very long arrays and numbers, and batches of invalid votes."""
    bodies = [junk for junk in _junk() for _ in PATHS]  # each body is repeated, so that it goes to every path
    await target.post([target.gateway.url + path for path in PATHS], cycle(bodies), lanes=LANES)
