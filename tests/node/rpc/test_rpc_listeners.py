"""Access to a listener: tokens as in geth, namespaces, host names, limits on connections, and slow senders."""

import asyncio
import base64
import hmac
import json
import math
import os
import time
from pathlib import Path
from typing import Any

import aiohttp
import httpx
import jwt
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.rpc import jsonrpc
from node.rpc.limits import Limits
from node.rpc.server import Operators, RpcServer
from node.rpc.token import BadToken, check_token
from serving.disk.keyfiles import SecretError, read_or_make_secret
from tests.support.gateway.network import until
from tests.support.harness.system import needs_loopback_addresses
from tests.support.node.lone_node import SECRET, Caller, LoneNode, RpcFailure, make_token
from tests.support.node.raw_websocket import HANDSHAKE, frame

NOW_S = 1_700_000_000
WITHIN_S = 30
OPERATORS_METHODS = ["txpool_inspect", "txpool_content", "debug_getRawHeader"]  # even on a development network


def token(secret: bytes = SECRET, algorithm: str = "HS256", **claims: Any) -> str:
    return "Bearer " + jwt.encode(claims, jwt.Key.from_secret(secret, algorithm))


def signed_token(header: str = '{"alg":"HS256"}', claims: str = "{}") -> bytes:
    """A token of any two texts, with a valid signature."""
    signed = encoded(header.encode()) + b"." + encoded(claims.encode())
    return signed + b"." + encoded(hmac.digest(SECRET, signed, "sha256"))


def encoded(part: bytes) -> bytes:
    return base64.urlsafe_b64encode(part).rstrip(b"=")


# -- tokens ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("offset", [-60, -1, 0, 1, 60])
def test_token_issued_near_the_current_time_is_accepted(offset: int) -> None:
    check_token(token(iat=NOW_S + offset), SECRET, now_s=NOW_S)
    check_token(token(iat=NOW_S + offset, id="node 1", clv="v1", exp=NOW_S + 1), SECRET, now_s=NOW_S)
    check_token(token(iat=NOW_S + offset, exp=None), SECRET, now_s=NOW_S)  # no expiry, as Foundry's `cast` writes it


@pytest.mark.parametrize(
    ("header", "reason"),
    [
        (None, "missing token"),
        ("", "missing token"),
        ("Basic eDp5", "missing token"),
        (token(iat=NOW_S).removeprefix("Bearer "), "missing token"),
        ("Bearer ", "invalid token"),
        ("Bearer a.b.c", "invalid token"),
        (token(), "missing issued-at"),
        (token(iat=True), "missing issued-at"),
        (token(iat=math.nan), "missing issued-at"),  # comparisons with NaN are false: the token would never expire
        (token(iat=10**400), "missing issued-at"),
        (token(iat=NOW_S, exp=math.nan), "token is expired"),
        (token(iat=NOW_S - 61), "stale token"),
        (token(iat=NOW_S + 61), "future token"),
        (token(iat=NOW_S, exp=NOW_S - 1), "token is expired"),
        (token(bytes([12] * 32), iat=NOW_S), "invalid token"),
        (token(SECRET * 2, "HS512", iat=NOW_S), "invalid token"),
        ("Bearer " + jwt.encode({"iat": NOW_S}, "", algorithm="none"), "invalid token"),
    ],
)
def test_invalid_token_is_refused_with_a_reason(header: str | None, reason: str) -> None:
    with pytest.raises(BadToken, match=reason):
        check_token(header, SECRET, now_s=NOW_S)


@pytest.mark.parametrize("secret", [SECRET, b"ssh-rsa ".ljust(32, b"A")], ids=["usual", "looks like a public key"])
def test_a_token_that_is_made_without_pyjwt_is_accepted(secret: bytes) -> None:
    """As RFC 7515, appendix A.1, makes it: the secret's bytes are the key of the HMAC."""
    signed = encoded(b'{"alg":"HS256","typ":"JWT"}') + b"." + encoded(b'{"iat":%d}' % NOW_S)
    signature = encoded(hmac.digest(secret, signed, "sha256"))
    check_token(f"Bearer {signed.decode()}.{signature.decode()}", secret, now_s=NOW_S)


@pytest.mark.slow
@given(st.text(max_size=80))
def test_arbitrary_text_is_refused_as_a_token(text: str) -> None:
    with pytest.raises(BadToken):
        check_token("Bearer " + text, SECRET, now_s=NOW_S)


HOSTILE_JSON = (
    json.dumps("\ud800\nERROR a forged line"),
    json.dumps("\r\n\x1b[2J\u202e"),
    json.dumps("x" * 4000),
    "[" * 2000 + "]" * 2000,
    "9" * 5000,
    "1e308",
    "-1e308",
)


def hostile_tokens(place: str) -> list[bytes]:
    if place == "bytes":
        return [b"\xff", signed_token() + b"\xff", b"\xed\xa0\x80.a.b", "é.\u2028.é".encode()]
    values = [*HOSTILE_JSON, *(f"[{value}]" for value in HOSTILE_JSON)]
    if place in ("crit", "alg", "kid", "typ", "b64"):
        return [signed_token(header=f'{{"alg":"HS256","{place}":{value}}}') for value in values]
    return [signed_token(claims=f'{{"{place}":{value}}}') for value in values]


@pytest.mark.parametrize("place", ["bytes", "crit", "alg", "kid", "typ", "b64", "iat", "exp", "sub", "jti"])
async def test_a_hostile_token_is_refused_in_a_few_printable_words(
    server: RpcServer, caplog: pytest.LogCaptureFixture, place: str
) -> None:
    assert server.operators_address is not None
    for hostile in hostile_tokens(place):
        reader, writer = await asyncio.open_connection(*server.operators_address)
        writer.write(b"GET /health HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n\r\n" % hostile)
        response = await asyncio.wait_for(reader.read(), WITHIN_S)
        writer.close()
        await writer.wait_closed()
        head, _, body = response.partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 401 ")
        message = json.loads(body)["error"]["message"]
        assert message.isprintable()
        assert len(message) <= 100
    assert not [record for record in caplog.records if record.levelname in ("WARNING", "ERROR")]


def test_secret_file_is_created_once_with_owner_only_permissions(tmp_path: Path) -> None:
    path = tmp_path / "jwt.hex"
    secret = read_or_make_secret(path, "the secret")
    assert (len(secret), path.stat().st_mode & 0o777) == (32, 0o600)
    assert read_or_make_secret(path, "the secret") == secret
    path.write_text(secret.hex())  # geth writes the secret without 0x
    assert read_or_make_secret(path, "the secret") == secret
    path.chmod(0o644)
    with pytest.raises(SecretError, match="open to others"):
        read_or_make_secret(path, "the secret")
    path.chmod(0o600)
    for wrong in ("", "0x12", "zz" * 32, "ab" * 33):
        path.write_text(wrong)
        with pytest.raises(SecretError, match="does not hold 64 hexadecimal digits"):
            read_or_make_secret(path, "the secret")


# -- which listener serves which methods -------------------------------------------------------------------------


@pytest.mark.parametrize("method", OPERATORS_METHODS)
async def test_the_public_listener_says_where_operators_methods_are(rpc: Caller, server_url: str, method: str) -> None:
    with pytest.raises(RpcFailure, match=r"operators.*\[rpc\.operators\]") as refusal:
        await rpc(method)
    assert refusal.value.code == -32601
    batch = (await rpc.post([{"jsonrpc": "2.0", "id": 1, "method": method}])).json()
    assert batch[0]["error"]["code"] == -32601
    async with aiohttp.ClientSession() as session, session.ws_connect(server_url) as socket_:
        await socket_.send_json({"jsonrpc": "2.0", "id": 1, "method": method})
        assert (await socket_.receive_json())["error"]["code"] == -32601


async def test_each_listener_lists_only_the_methods_it_serves(rpc: Caller, operator: Caller, node: LoneNode) -> None:
    groups = {"admin", "debug", "eth", "net", "personal", "poa", "qbft", "rpc", "txpool", "web3"}
    assert set(await rpc("rpc_modules")) == set(await operator("rpc_modules")) == groups
    names = {method["name"] for method in (await rpc("rpc.discover"))["methods"]}
    assert {"eth_call", "rpc.discover", "rpc_modules"} <= names
    assert not names & set(OPERATORS_METHODS)
    plain = RpcServer(node, ("127.0.0.1", 0))
    host, port = await plain.start()
    public = await Caller(rpc.http, f"http://{host}:{port}")("rpc_modules")
    assert set(public) == groups - {"admin", "debug", "personal", "txpool"}
    assert plain.operators_address is None
    await plain.stop()


async def test_admin_methods_describe_the_node_and_its_peers(operator: Caller, node: LoneNode) -> None:
    told = await operator("admin_nodeInfo")
    assert (told["id"], told["moniker"]) == ("0x" + node.address.hex(), "validator-1")
    assert told["protocols"]["psephos"]["genesis"] == "0x" + node.chain.domain.genesis_hash.hex()
    peers = await operator("admin_peers")
    assert [peer["network"]["remoteAddress"] for peer in peers] == ["127.0.0.1:30301", "127.0.0.1:30302"]


async def test_the_operators_listener_answers_nothing_without_a_token(operators_url: str) -> None:
    body = {"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}
    stale = {"Authorization": f"Bearer {make_token(SECRET, now_s=time.time() - 100)}"}
    fresh = {"Authorization": f"Bearer {make_token(SECRET, now_s=time.time())}"}
    async with httpx.AsyncClient() as client:
        for headers, words in (({}, "missing token"), (stale, "stale token")):
            response = await client.post(operators_url, json=body, headers=headers)
            assert (response.status_code, response.headers["www-authenticate"]) == (401, "Bearer")
            assert words in response.json()["error"]["message"]
        assert (await client.post(operators_url, json=body, headers=fresh)).json()["result"] == "0x1e5a"
        assert (await client.get(operators_url + "/health")).status_code == 401
    async with aiohttp.ClientSession() as session:
        with pytest.raises(aiohttp.WSServerHandshakeError) as refusal:
            await session.ws_connect(operators_url)
        assert refusal.value.status == 401
        async with session.ws_connect(operators_url, headers=fresh) as socket_:
            await socket_.send_json({"jsonrpc": "2.0", "id": 1, "method": "txpool_status"})
            assert (await socket_.receive_json())["result"] == {"pending": "0x0", "queued": "0x0"}


async def test_busy_operator_port_also_closes_the_public_listener(node: LoneNode, operators_url: str) -> None:
    taken = int(operators_url.rpartition(":")[2])
    server = RpcServer(node, ("127.0.0.1", 0), operators=Operators(("127.0.0.1", taken), SECRET))
    with pytest.raises(OSError, match="in use"):
        await server.start()
    assert server.address is not None
    with pytest.raises(OSError, match=r"refused|Connect call failed"):
        await asyncio.open_connection(*server.address)


@pytest.mark.parametrize(("private", "anywhere"), [("127.0.0.1", False), ("0.0.0.0", False), ("0.0.0.0", True)])
async def test_a_node_signs_for_callers_only_where_both_listeners_are_on_loopback(
    rpc: Caller, node: LoneNode, private: str, anywhere: bool
) -> None:
    server = RpcServer(
        node,
        ("127.0.0.1", 0),
        dev_accounts=True,
        dev_accounts_anywhere=anywhere,
        operators=Operators((private, 0), SECRET),
    )
    host, port = await server.start()
    accounts = await Caller(rpc.http, f"http://{host}:{port}")("eth_accounts")
    await server.stop()
    assert bool(accounts) == (anywhere or private == "127.0.0.1")


# -- host names --------------------------------------------------------------------------------------------------


async def test_dns_rebinding_is_refused_by_the_host_check(server_url: str, operators_url: str) -> None:
    body = {"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}
    upgrade = {"Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Version": "13"}
    strange = {"Host": "rebound.example:8001"}
    async with httpx.AsyncClient() as client:
        for url in (server_url, operators_url):
            response = await client.post(url, json=body, headers=strange)
            assert response.status_code == 403
            assert "invalid host specified" in response.json()["error"]["message"]
        socket_ = {**strange, **upgrade, "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ=="}
        assert (await client.get(server_url, headers=socket_)).status_code == 403
        assert (await client.get(server_url + "/health", headers=strange)).status_code == 403
        # This node has development accounts.
        assert (await client.post(server_url, json=body, headers={"Host": "host.docker.internal:8001"})).is_success


async def test_cross_origin_requests_get_no_cors_headers(server_url: str) -> None:
    asking = {"Origin": "http://elsewhere.example", "Access-Control-Request-Method": "POST"}
    async with httpx.AsyncClient() as client:
        preflight = await client.options(server_url, headers=asking)
        posted = await client.post(
            server_url, json={"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}, headers=asking
        )
    assert preflight.status_code == 405
    for response in (preflight, posted):
        assert not [name for name in response.headers if name.startswith("access-control")]


# -- bounds ------------------------------------------------------------------------------------------------------


def nested(depth: int) -> Any:
    value: Any = 0
    for level in range(depth):
        value = [value] if level % 2 else {"a": value}
    return value


@given(st.integers(1, 12), st.integers(1, 12), st.integers(0, 3))
def test_nesting_is_refused_exactly_above_the_depth_limit(depth: int, depth_max: int, beside: int) -> None:
    document = [nested(depth - 1), *[[]] * beside]
    actual = max(depth, 2 if beside else 1)
    message = jsonrpc.read(json.dumps(document).encode(), batch_items_max=10, depth_max=depth_max)
    (first, *_) = message.items
    is_refused = isinstance(first, jsonrpc.Invalid) and "nested too deeply" in first.error.message
    assert is_refused == (actual > depth_max)


async def test_too_deeply_nested_message_is_refused(rpc: Caller) -> None:
    deep = b'{"jsonrpc":"2.0","id":1,"method":"eth_call","params":' + b"[" * 900 + b"]" * 900 + b"}"
    response = (await rpc.post(deep)).json()
    assert response["error"] == {
        "code": -32600,
        "message": "nested too deeply: the limit is 64 levels of arrays and objects "
        "(see json_depth_max in [rpc.limits])",
    }


@pytest.mark.parametrize("limits", [Limits(call_timeout_s=0.3)])
async def test_whole_batch_shares_one_call_timeout(rpc: Caller) -> None:
    wait = {"jsonrpc": "2.0", "method": "poa_getBlocks", "params": [9, 1, 20_000]}
    quick = {"jsonrpc": "2.0", "id": 4, "method": "eth_chainId"}
    batch = [wait | {"id": 1}, wait | {"id": 2}, wait | {"id": 3}, quick]
    async with asyncio.timeout(WITHIN_S):
        responses = (await rpc.post(batch)).json()
    assert [response["error"]["code"] for response in responses] == [-32002] * 4


async def open_raw(url: str, address: str = "127.0.0.1") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    return await asyncio.open_connection("127.0.0.1", int(url.rpartition(":")[2]), local_addr=(address, 0))


async def is_closed(reader: asyncio.StreamReader) -> bool:
    async with asyncio.timeout(WITHIN_S):
        try:
            return await reader.read(1) == b""
        except ConnectionError:
            return True


@pytest.mark.parametrize("limits", [Limits(body_bytes_max=100)])
async def test_body_limit_applies_when_the_body_arrives_with_the_headers(server_url: str) -> None:
    call = b'{"jsonrpc":"2.0","id":1,"method":"eth_chainId","params":[]}'
    head = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
    for size, status in ((100, b"200"), (101, b"413")):
        reader, writer = await open_raw(server_url)
        writer.write(head % size + call.ljust(size))
        async with asyncio.timeout(WITHIN_S):
            assert status in await reader.readline()
        writer.close()


@pytest.mark.parametrize("limits", [Limits(connections_max=6, connections_per_address_max=3)])
@needs_loopback_addresses
async def test_connections_are_limited_in_total_and_per_address(rpc: Caller, server_url: str) -> None:
    begun = b"POST / HTTP/1.1\r\nHost: x\r\n"
    opened = []
    for _ in range(3):
        opened.append(await open_raw(server_url))
        opened[-1][1].write(begun)
    fourth = await open_raw(server_url)  # exceeds the limit per address, so the longest-idle connection is closed
    assert await is_closed(opened[0][0])
    others = [await open_raw(server_url, "127.0.0.2") for _ in range(3)]
    fifth = await open_raw(server_url, "127.0.0.3")
    # This exceeds the total limit of six. The node closes the longest-idle connection of the busiest addresses.
    assert await is_closed(opened[1][0])
    for _, writer in (*opened, fourth, *others, fifth):
        writer.close()
    assert await rpc("eth_chainId") == "0x1e5a"


@pytest.mark.slow
@pytest.mark.parametrize("limits", [Limits(sender_timeout_s=0.4, connections_max=2, connections_per_address_max=2)])
async def test_connection_with_a_pending_call_is_not_evicted(node: LoneNode, server_url: str) -> None:
    """Two long polls reach the connection limit. A third connection is refused, and the polls continue."""
    poll = {"jsonrpc": "2.0", "id": 1, "method": "poa_getBlocks", "params": [9, 1, 3_000]}
    async with httpx.AsyncClient(timeout=WITHIN_S) as one, httpx.AsyncClient(timeout=WITHIN_S) as two:
        polls = [asyncio.create_task(client.post(server_url, json=poll)) for client in (one, two)]
        async with asyncio.timeout(WITHIN_S):
            while node.polls < 2:  # noqa: ASYNC110 - the node tells nobody
                await asyncio.sleep(0.01)
        await asyncio.sleep(1)  # exceeds `sender_timeout_s`, which does not apply while a caller awaits its response
        reader, writer = await open_raw(server_url)
        assert await is_closed(reader)
        writer.close()
        for response in await asyncio.gather(*polls):
            assert response.json()["result"] == []


@pytest.mark.slow
@pytest.mark.parametrize("limits", [Limits(sender_timeout_s=0.5)])
@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"POST / HT",
        b"POST / HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n",
        b"POST / HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{",
    ],
)
async def test_slow_http_sender_is_disconnected(server_url: str, sent: bytes) -> None:
    reader, writer = await open_raw(server_url)
    started_s = time.monotonic()

    async def drip() -> None:
        for byte in sent + b" " * 1_000:
            writer.write(bytes((byte,)))
            await asyncio.sleep(0.02)

    dripping = asyncio.create_task(drip())
    async with asyncio.timeout(WITHIN_S):
        while True:
            try:
                if not await reader.read(1_000):
                    break
            except ConnectionError:
                break
    assert time.monotonic() - started_s < 10
    dripping.cancel()
    await asyncio.gather(dripping, return_exceptions=True)
    writer.close()


def test_default_limits_disconnect_a_slow_sender_within_ten_seconds() -> None:
    from serving.http.connections import SWEEP_S

    assert Limits().sender_timeout_s + SWEEP_S < 10


@pytest.mark.slow
@pytest.mark.parametrize("limits", [Limits(sender_timeout_s=0.3)])
async def test_idle_websocket_is_exempt_from_the_sender_timeout(server_url: str) -> None:
    async with aiohttp.ClientSession() as session, session.ws_connect(server_url) as socket_:
        await asyncio.sleep(1.2)
        await socket_.send_json({"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"})
        assert (await socket_.receive_json())["result"] == "0x1e5a"


@pytest.mark.parametrize("limits", [Limits(requests_bytes_max=1 << 20, body_bytes_max=1 << 20)])
async def test_unfinished_requests_are_bounded_in_bytes(rpc: Caller, server_url: str) -> None:
    head = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 900000\r\n\r\n"
    opened = [await open_raw(server_url) for _ in range(3)]
    for size, (_, writer) in zip((700_000, 200_000, 200_000), opened, strict=True):
        writer.write(head + b" " * size)
        await writer.drain()
    assert await is_closed(opened[0][0])
    assert await rpc("eth_chainId") == "0x1e5a"
    for _, writer in opened:
        writer.close()


@pytest.mark.slow
@pytest.mark.parametrize("limits", [Limits(sender_timeout_s=0.5)])
@pytest.mark.parametrize(
    ("at_once", "again"),
    [
        (frame(b"", length=65_000), b" "),  # a frame that never ends
        (frame(b"{", is_final=False), frame(b" ", is_final=False, opcode=0)),  # a message that never ends
        (frame(b"{", is_final=False), frame(b"", opcode=9)),  # only pings after a message has begun
    ],
)
@pytest.mark.parametrize("is_early", [False, True])
async def test_slow_websocket_sender_is_disconnected(
    server_url: str, at_once: bytes, again: bytes, is_early: bool
) -> None:
    """aiohttp treats every received byte as activity, so the node sets its own deadline for a complete message."""
    reader, writer = await open_raw(server_url)
    writer.write(HANDSHAKE + at_once * is_early)  # if `is_early`, send the frame along with the handshake
    async with asyncio.timeout(WITHIN_S):
        assert b" 101 " in await reader.readuntil(b"\r\n\r\n")
    writer.write(at_once * (not is_early))

    async def drip() -> None:
        while True:
            writer.write(again)
            await asyncio.sleep(0.05)

    dripping = asyncio.create_task(drip())
    async with asyncio.timeout(10):
        try:
            while await reader.read(1_000):
                pass
        except ConnectionError:
            pass
    dripping.cancel()
    await asyncio.gather(dripping, return_exceptions=True)
    writer.close()


@pytest.mark.slow
@pytest.mark.parametrize("limits", [Limits(sender_timeout_s=0.5, calls_at_once_max=1)])
async def test_websocket_under_back_pressure_is_exempt_from_the_sender_timeout(node: LoneNode, server_url: str) -> None:
    poll = {"jsonrpc": "2.0", "id": 0, "method": "poa_getBlocks", "params": [9, 1, 2_000]}
    call = {"jsonrpc": "2.0", "method": "web3_sha3", "params": ["0x" + os.urandom(60_000).hex()]}
    count = 60  # 7 MB of calls in total, which is more than the sockets and queues can buffer
    async with aiohttp.ClientSession() as session, session.ws_connect(server_url) as socket_:
        await socket_.send_json(poll)
        sending = asyncio.create_task(_send_all(socket_, [call | {"id": number} for number in range(1, count)]))
        async with asyncio.timeout(WITHIN_S):
            responses = [await socket_.receive_json() for _ in range(count)]
        await sending
    assert [response["id"] for response in responses] == list(range(count))


async def _send_all(socket_: aiohttp.ClientWebSocketResponse, messages: list[dict[str, Any]]) -> None:
    for message in messages:
        await socket_.send_json(message)


@pytest.mark.parametrize(("coding", "status"), [("gzip", 400), ("deflate", 400), ("br", 415), ("zstd", 415)])
async def test_undecodable_compressed_body_is_a_client_error(
    rpc: Caller, server_url: str, operator: Caller, operators_url: str, coding: str, status: int
) -> None:
    headers = {"Content-Type": "application/json", "Content-Encoding": coding}
    for caller, url in ((rpc, server_url), (operator, operators_url)):
        response = await caller.http.post(url, content=b"abcd", headers=headers)
        assert (response.status_code, response.json()["error"]["code"]) == (status, -32600)


async def test_disconnect_in_the_middle_of_a_body_logs_no_error(
    server: RpcServer, caplog: pytest.LogCaptureFixture
) -> None:
    assert server.address is not None
    _, writer = await asyncio.open_connection(*server.address)
    writer.write(b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{")
    connections = server._public._guard._connections
    await until(lambda: any(one.requests for one in connections), "the rest is waited for")
    (connection,) = connections
    writer.transport.abort()
    await until(lambda: not connection.requests, "it was given up")
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


@pytest.mark.parametrize(("method", "more"), [("OPTIONS", {}), ("GET", {"Upgrade": "websocket"})])
async def test_a_refused_origin_is_logged_once(
    node: LoneNode, caplog: pytest.LogCaptureFixture, method: str, more: dict[str, str]
) -> None:
    server = RpcServer(node, ("127.0.0.1", 0), cors_origins=["https://listed"])
    url = "http://{}:{}".format(*await server.start())
    async with httpx.AsyncClient(trust_env=False, headers=more) as client:
        for origin in ("https://listed", "https://first", "https://first", "https://second"):
            await client.request(method, url, headers={"Origin": origin})
    await server.stop()
    (line,) = (one for one in caplog.messages if "cors_origins" in one)
    assert "https://first" in line


async def test_a_listed_origin_may_call_only_the_public_listener(node: LoneNode) -> None:
    app, local = "https://app.example", ("127.0.0.1", 0)
    asking = {"Origin": app, "Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "content-type"}
    call = {"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}
    server = RpcServer(node, local, cors_origins=[app], operators=Operators(local, SECRET))
    url = "http://{}:{}".format(*await server.start())
    assert server.operators_address is not None
    async with httpx.AsyncClient(trust_env=False, headers={"Origin": app}) as client:
        allowed = [await client.options(url, headers=asking), await client.post(url, content=b"{}")]
        allowed += [await client.post(url, json=call) for _ in range(3)]  # these would fit the fast lane
        others = [await client.post(url, json=call, headers={"Origin": "https://elsewhere.example"})]
        others += [await client.options("http://{}:{}".format(*server.operators_address), headers=asking)]
    await server.stop()
    assert [one.status_code for one in allowed] == [204, 415, 200, 200, 200]
    assert allowed[0].headers["access-control-allow-headers"] == "content-type"
    assert [one.headers.get("access-control-allow-origin") for one in allowed + others] == [app] * 5 + [None] * 2
