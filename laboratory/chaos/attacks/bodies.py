"""Junk and hostile request bodies, sent to every route that takes a body."""

import asyncio
import os
import re
from collections.abc import Iterable
from functools import partial
from itertools import cycle, repeat

import orjson

from gateway.server import OPERATIONS
from laboratory.chaos.attacks.hostile import UPGRADE, Hostile, compressed, many_values, tiny_chunks, tiny_frames
from laboratory.chaos.attacks.target import AttackTarget
from node.rpc.jsonrpc import VALUES_MAX

LANES = 16
MEBIBYTE = 1 << 20
PATHS = tuple(re.sub(r"\{\w+\}", "1", one.path) for one in OPERATIONS if one.body is not None)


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


async def _send_everywhere(target: AttackTarget, bodies: Iterable[Hostile]) -> None:
    """Send each body to the gateway, the nodes and the bootnodes, over and over. Each has a connection of its own."""
    urls = [target.gateway.url + path for path in PATHS]
    urls += [node.url for node in target.nodes] + [f"{bootnode.url}/records" for bootnode in target.bootnodes]
    await asyncio.gather(*(target.post(urls, repeat(content), lanes=1, coding=coding) for content, coding in bodies))


async def send_compressed_bodies(target: AttackTarget) -> None:
    """Send bodies that are expensive to decompress: countless empty streams, members or blocks, and bombs."""
    await _send_everywhere(target, compressed(MEBIBYTE // 8).values())


async def send_many_values(target: AttackTarget) -> None:
    """Send JSON that is expensive to parse and to refuse, with fewer and with more values than a node allows."""
    counts = (VALUES_MAX // 25, VALUES_MAX * 6 // 5)
    await _send_everywhere(target, [Hostile(text) for count in counts for text in many_values(count).values()])


async def send_tiny_pieces(target: AttackTarget) -> None:
    """Send bodies in chunks of one byte to all HTTP ports, and floods of empty WebSocket frames to the nodes."""

    async def send(head: str, rest: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        target.sent["requests"] += 1
        writer.write(f"{head}Host: localhost\r\nContent-Type: application/json\r\n\r\n".encode() + rest)
        await reader.readline()

    paths = {target.gateway: "/api/votes/batch"} | dict.fromkeys(target.bootnodes, "/records")
    chunks = tiny_chunks(MEBIBYTE)
    frames = tiny_frames(MEBIBYTE)
    senders = [
        (address, partial(send, f"POST {paths.get(address, '/')} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n", chunks))
        for address in target.http_addresses
    ]
    senders += [(node, partial(send, f"GET / HTTP/1.1\r\n{UPGRADE}", frames)) for node in target.nodes]
    await asyncio.gather(*(target.keep_connected(address, use) for address, use in senders))
