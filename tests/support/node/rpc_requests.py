"""JSON-RPC requests to a node as raw bytes."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import orjson

from node.rpc.limits import Limits
from node.rpc.server import RpcServer
from tests.support.node.lone_node import ALICE, BOB, LoneNode

BODY_BYTES_MAX = 1 << 20


SENT = LoneNode().sign(ALICE, BOB.address)


NOTICE = orjson.dumps({"jsonrpc": "2.0", "method": "eth_chainId"})


def call(method: str = "eth_chainId", *params: Any, id_: Any = 1) -> bytes:
    return orjson.dumps({"jsonrpc": "2.0", "id": id_, "method": method, "params": params})


def poll(wait_ms: int, id_: Any = 1) -> bytes:
    """A call that waits `wait_ms` for a block that never comes."""
    return call("poa_getBlocks", 9, 1, wait_ms, id_=id_)


def post(content: bytes = call(), more: str = "", *, line: str = "POST / HTTP/1.1", host: str = "localhost") -> bytes:
    """A POST request with the extra headers in `more`. If `host` is empty, the Host header is omitted."""
    head = f"{line}\r\n" + f"Host: {host}\r\n" * bool(host) + f"Content-Type: application/json\r\n{more}"
    return f"{head}Content-Length: {len(content)}\r\n\r\n".encode() + content


@contextlib.asynccontextmanager
async def served(
    limits: Limits | None = None, node: LoneNode | None = None, **settings: Any
) -> AsyncIterator[RpcServer]:
    server = RpcServer(node or LoneNode(), ("127.0.0.1", 0), limits, **settings)
    await server.start()
    try:
        yield server
    finally:
        await server.stop()


async def open_connection(server: RpcServer) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    assert server.address is not None
    return await asyncio.open_connection(*server.address)
