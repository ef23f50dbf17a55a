"""A caller on a low-bandwidth link is served while its bytes move, though that outlasts every limit of the server."""

import asyncio
import json
import socket
from collections.abc import Iterator

import pytest

from node.rpc.limits import Limits
from tests.support.node.lone_node import ALICE, BOB, LoneNode
from tests.support.node.raw_websocket import HANDSHAKE, frame

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("limits", [Limits(sender_timeout_s=2, send_timeout_s=2, idle_timeout_s=2)]),
]
both_ways = pytest.mark.parametrize("is_websocket", [False, True])
STEPS, STEP_S = 80, 0.05
PING, PONG_OPCODE = b"\x89\x00", 10


@pytest.fixture
def caller(server_url: str) -> Iterator[socket.socket]:
    with socket.socket() as made:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8_192)
        made.connect(("127.0.0.1", int(server_url.rpartition(":")[2])))
        made.setblocking(False)
        yield made


async def receive(caller: socket.socket, bytes_max: int) -> bytes:
    data = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(caller, bytes_max), 30)
    assert data, "the server has hung up"
    return data


async def request_for(caller: socket.socket, body: bytes, is_websocket: bool) -> bytes:
    if is_websocket:
        caller.sendall(HANDSHAKE)
        assert b" 101 " in await receive(caller, 1_000)
        return frame(body)
    head = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
    return head % len(body) + body


@both_ways
async def test_a_slow_request_is_answered(caller: socket.socket, is_websocket: bool) -> None:
    body = b'{"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}'.rjust(STEPS * 800)
    request = await request_for(caller, body, is_websocket)
    for at in range(0, len(request), 800):
        caller.sendall(request[at : at + 800])
        await asyncio.sleep(STEP_S)
    assert b"0x1e5a" in await receive(caller, 1_000)


@both_ways
async def test_a_slow_reader_gets_all(
    node: LoneNode, caller: socket.socket, is_websocket: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.rpc.websocket.HEARTBEAT_S", 2)
    node.include(big := node.sign(ALICE, BOB.address, bytes(100_000)))
    call = {"jsonrpc": "2.0", "id": 1, "method": "eth_getRawTransactionByHash", "params": ["0x" + big.hash.hex()]}
    caller.sendall(await request_for(caller, json.dumps([call] * 40).encode(), is_websocket))  # more than sockets hold
    for _ in range(STEPS):
        await receive(caller, 6_000)
        await asyncio.sleep(STEP_S)
    assert bool(node.watchers) == is_websocket
    while b"]" not in await receive(caller, 1 << 20):
        pass


async def test_a_quick_beginning_buys_a_body_no_time(caller: socket.socket) -> None:
    request = await request_for(caller, bytes(1_000_000), False)
    await asyncio.get_running_loop().sock_sendall(caller, request[:-1])
    assert b" 408 " in await receive(caller, 1_000)


async def test_a_quiet_client_stays_while_it_answers_pings(
    caller: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.rpc.websocket.HEARTBEAT_S", 0.6)
    await request_for(caller, b"", is_websocket=True)
    for _ in range(3):  # together they outlast the limit
        assert set(await receive(caller, 1_000)) == set(PING)
        caller.sendall(frame(b"", opcode=PONG_OPCODE))
    async with asyncio.timeout(30):
        while b"has answered no ping" not in await receive(caller, 1_000):
            pass
