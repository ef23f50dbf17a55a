"""HTTP requests to a gateway as raw bytes, and the parser for their responses."""

import asyncio
import contextlib
from collections.abc import Iterable
from typing import Any

import httpx
import orjson

from gateway.api.fast_records import SUBMIT
from tests.support.gateway.network import Caller

ROUTED = SUBMIT.replace("m", "%6d")  # percent-encoded, so the request bypasses the fast lane and reaches the router


JSON = {"content-type": "application/json"}


def request(voter: str, path: str = SUBMIT, *, wait: float = 5, more: str = "", **fields: Any) -> bytes:
    """A request that casts a vote."""
    body = orjson.dumps({"voter_id": voter, "election_id": 1, "choice": 0, "transaction_id": f"t-{voter}"} | fields)
    return post(path, body, f"Prefer: wait={wait}\r\n{more}")


def post(path: str, body: bytes, more: str = "") -> bytes:
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n{more}"
    return f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body


async def open_connection(api: Caller) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    url = httpx.URL(api.url)
    return await asyncio.open_connection(url.host, url.port)


async def read_response(reader: asyncio.StreamReader) -> tuple[str, dict[str, str], Any]:
    """Status line, headers and document of the next response."""
    async with asyncio.timeout(10):
        status, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:-2]
        fields = dict(line.split(": ", 1) for line in lines)
        return status, fields, orjson.loads(await reader.readexactly(int(fields["Content-Length"])))


async def exchange(
    streams: tuple[asyncio.StreamReader, asyncio.StreamWriter], pieces: Iterable[bytes], question: bytes
) -> bytes:
    """Send `pieces` one by one, wait for the first response, and then send `question`. Return all bytes received."""
    reader, writer = streams
    async with asyncio.timeout(10):
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
            await asyncio.sleep(0.02)  # so that the pieces arrive one by one
        said = await reader.readuntil(b"\r\n\r\n")
        if b"Connection: close" not in said:
            writer.write(question)
        with contextlib.suppress(ConnectionError):
            said += await reader.read()
    writer.close()
    return said
