"""Small requests that grow in memory, by decompression or by parsing, share a limit while they wait for responses."""

import gzip

import httpx
import orjson
import pytest

from node.rpc.dispatch import DENSE_MESSAGES_MAX
from node.rpc.limits import Limits
from tests.support.gateway.network import until
from tests.support.node.lone_node import LoneNode
from tests.support.node.rpc_requests import call, open_connection, post, served

JSON = {"Content-Type": "application/json"}
WAITING = call("poa_getBlocks", 1, 1, 30_000)
DENSE = b"[%s,%s]" % (WAITING, call("eth_chainId", [0] * 4_000))
PACKED = gzip.compress(WAITING.ljust(1 << 20))


@pytest.mark.parametrize(
    ("content", "coding", "room", "refusal"),
    [(DENSE, "", DENSE_MESSAGES_MAX, "too many large messages"), (PACKED, "gzip", 2, "Too many compressed bodies")],
    ids=["dense", "compressed"],
)
async def test_requests_that_grow_are_refused_while_others_fill_the_memory(
    content: bytes, coding: str, room: int, refusal: str
) -> None:
    limits = Limits(json_values_max=4_100, body_bytes_max=1 << 20, requests_bytes_max=4 << 20)
    headers = JSON | {"Content-Encoding": coding} if coding else JSON
    node = LoneNode()
    async with served(limits, node) as server, httpx.AsyncClient(trust_env=False, timeout=60) as client:
        assert server.address is not None
        url = f"http://127.0.0.1:{server.address[1]}"
        others = [await open_connection(server) for _ in range(room)]
        for _, writer in others:
            writer.write(post(content, f"Content-Encoding: {coding}\r\n" * bool(coding)))
        await until(lambda: node.polls == room, "the other requests wait")
        assert refusal in (await client.post(url, content=content, headers=headers)).json()["error"]["message"]
        assert "result" in (await client.post(url, content=call(), headers=JSON)).json()
        node.mine()
        for reader, writer in others:
            assert b" 200 " in await reader.readline()
            writer.close()
        assert b'"result"' in (await client.post(url, content=content, headers=headers)).content


async def test_a_field_named_twice_is_refused_in_the_fast_lane(fast_lane: list[bytes]) -> None:
    async with served() as server:
        reader, writer = await open_connection(server)
        writer.write(post(call()[:-1] + b',"method":"eth_blockNumber"}'))
        await reader.readuntil(b"\r\n\r\n")
        error = orjson.loads(await reader.readuntil(b"}}"))["error"]
        writer.close()
    assert (error["code"], error["message"][-20:], len(fast_lane)) == (-32600, "name twice: 'method'", 1)
