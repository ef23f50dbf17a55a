"""A request body that contradicts its headers is a client error: it gets an error response, but no error log."""

import asyncio
import gzip
import zlib

import orjson
import pytest
from pydantic import ValidationError

from gateway.messages.requests import VoteBody
from light.following.rpc_client import RESPONSE_VALUES_MAX, RpcClient, RpcFailure
from tests.support.gateway.json_names import COLLIDING
from tests.support.gateway.network import Network, until
from tests.support.node.rpc_requests import post

VOTE = orjson.dumps({"voter_id": "ann", "election_id": 1, "choice": 0})


async def test_compressed_bodies_are_read_and_broken_ones_refused(
    network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway() as (_, api):
        for path in ("/api/votes/submit", "/api/votes/batch", "/v1/anchor"):
            for form, content in (("gzip", b"abcd"), ("gzip", gzip.compress(VOTE)[:30]), ("deflate", b"\xff\xff")):
                headers = {"content-type": "application/json", "content-encoding": form}
                refused = await network.client.post(api.url + path, content=content, headers=headers)
                assert refused.headers["content-type"] == "application/problem+json"
                told = (refused.status_code, refused.json()["code"])
                assert told in ((400, "unreadable-body"), (400, "not-json")), (path, form, content)
        for form, content in (("gzip", gzip.compress(VOTE)), ("deflate", zlib.compress(VOTE))):
            headers = {"content-type": "application/json", "content-encoding": form}
            taken = await network.client.post(api.url + "/api/votes/submit", content=content, headers=headers)
            assert taken.status_code == 200, taken.text
    assert "a request failed" not in caplog.text


@pytest.mark.parametrize("more", ["", "Connection: close\r\n"], ids=["fast lane", "router"])
async def test_a_length_may_have_thousands_of_leading_zeros(network: Network, more: str) -> None:
    async with network.gateway() as (_, api):
        await api.vote("fills the caches")
        request = post(VOTE, more, line="POST /api/votes/submit HTTP/1.1")
        reader, writer = await asyncio.open_connection("127.0.0.1", int(api.url.rpartition(":")[2]))
        writer.write(request.replace(b"Content-Length: ", b"Content-Length: " + b"0" * 5_000))
        status = await reader.readline()
        writer.close()
    assert b" 20" in status


@pytest.mark.slow
async def test_names_with_the_same_hash_harm_nobody(network: Network) -> None:
    """In 1.3.0, a caller got 500 for them, and a validator could end the gateway's process."""
    hostile = dict.fromkeys(COLLIDING, 0)
    lies = []

    def lie(method: str, result: object) -> object:
        if method != "eth_sendRawTransaction":
            return result
        lies.append(hostile)
        return hostile

    byzantine, *others = network.proxies
    byzantine.tamper = lie
    for other in others:  # all share one mempool, and only the first to add a transaction has a result to falsify
        other.drops_transactions = True
    async with network.gateway() as (_, api):
        await api.vote("ann", wait=0)
        await until(lambda: bool(lies), "the Byzantine validator answers a transaction")
        for other in others:
            other.drops_transactions = False
        assert (await api.vote("bob", wait=20)).json()["status"] == "confirmed"
        assert (await api.post("/api/votes/submit", hostile)).json()["code"] == "not-valid"


async def test_a_field_named_twice_is_refused_in_the_fast_lane(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway() as (_, api):
        await api.vote("fills the caches")
        port = int(api.url.rpartition(":")[2])
        for content, status in ((VOTE[:-1] + b',"choice":1}', b" 422 "), (VOTE, b" 20")):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(post(content, line="POST /api/votes/submit HTTP/1.1"))
            assert status in await reader.readline()
            writer.close()
    assert fast_lane.count("ann") == 1


@pytest.mark.slow
async def test_errors_are_bounded_in_number(network: Network) -> None:
    wrong = {f"unknown{number}": 0 for number in range(100)}
    async with network.gateway() as (_, api):
        response = await api.post("/api/votes/batch", {"votes": [wrong] * 1_000})
    assert [len(row["errors"]) for row in response.json()["results"]] == [8] * 20 + [1] * 980
    with pytest.raises(ValidationError) as refused:
        VoteBody.model_validate(wrong)
    assert refused.value.error_count() == 9


async def test_a_validators_response_is_limited_in_values(network: Network) -> None:
    network.proxies[0].junk = b'{"result":[%s0]}' % (b"0," * RESPONSE_VALUES_MAX)
    client = RpcClient(connections_max=2)
    with pytest.raises(RpcFailure, match=f"more than {RESPONSE_VALUES_MAX} values"):
        await client.call(f"http://127.0.0.1:{network.proxies[0].port}", "poa_status", [], 60)
    await client.close()
