"""Every route to the same fact asks for the same permission (docs/guides/api-keys.md)."""

import asyncio
import re
from typing import Any

import pytest

from gateway.api.operations import Operation
from gateway.config import DOWNLOADS, PUBLIC, ApiKeyConfig, PagesConfig
from light.following.rpc_client import RpcClient, RpcFailure
from portal.explorer.search import LOOKUPS
from tests.support.gateway.network import OPERATIONS, Caller, Network, key_for, until

KEY, ENTRY = key_for("admin")
KEYED = {"X-API-Key": KEY}
KEYS = (ApiKeyConfig(**ENTRY),)
BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"
SEALED = "the sealed text of a ballot"
READING = [one for one in OPERATIONS if one.method == "GET" and one.path != "/api/live"]


async def cast(api: Caller) -> dict[str, Any]:
    vote = {"voter_id": "ann", "election_id": 1, "encrypted_vote": SEALED, "transaction_id": "vote-17"}
    response = await api.post("/api/votes/submit", vote, Prefer="wait=20", **KEYED)
    assert response.status_code == 200
    return dict(response.json())


async def ask(api: Caller, one: Operation, values: dict[str, object], headers: dict[str, str]) -> str:
    """Call an operation with these values, or with the examples of its other required parameters."""
    given = {it.name: values.get(it.name, it.example) for it in one.parameters if it.required or it.name in values}
    path = re.sub(r"\{(\w+)\}", lambda found: str(given.pop(found[1])), one.path)
    return (await api.get(path, headers=headers, **given)).text


async def routes_showing(api: Caller, fact: str, values: dict[str, object], headers: dict[str, str]) -> set[str]:
    return {one.path for one in READING if fact in await ask(api, one, values, headers)}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["transaction_id", "record_id"])
async def test_only_a_key_leads_from_a_ballots_id_to_its_place(network: Network, name: str) -> None:
    async with network.gateway(api_keys=KEYS) as (_, api):
        vote = await cast(api)
        values = dict.fromkeys(("q", "transaction_id"), vote[name])
        fact = vote["transaction_hash"]
        assert await routes_showing(api, fact, values, KEYED) >= {"/api/search", "/api/votes/transaction-status"}
        assert await routes_showing(api, fact, values, {}) == set()
        assert (await api.get("/api/search", q=vote[name])).json()["found"] == []


@pytest.mark.slow
async def test_only_whoever_may_read_the_leaves_sees_a_ballots_content(network: Network) -> None:
    public = tuple(path for path in PUBLIC if path != "/log/{log}/leaves")
    async with network.gateway(api_keys=KEYS, pages=PagesConfig(public=public)) as (_, api):
        vote = await cast(api)
        values = {"log": 1, "hash": vote["transaction_hash"], "block": vote["block_number"], "q": vote["record_id"]}
        fact = SEALED.encode().hex()
        assert await routes_showing(api, fact, values, KEYED) == {"/log/{log}/leaves", "/api/transactions/{hash}"}
        assert await routes_showing(api, fact, values, {}) == set()
        assert await routes_showing(api, SEALED, values, KEYED) == {DOWNLOADS["record"]}, "it has them in binary"
        assert await routes_showing(api, SEALED, values, {}) == set()
        for name in ("archive", "ballots", "record"):
            assert (await api.get(f"/api/elections/1/{name}")).status_code == 401
            assert name in (await api.get("/api/network")).json()["closed_downloads"]
    async with network.gateway(api_keys=KEYS) as (_, api):
        assert SEALED in (await api.get("/api/elections/1/record")).text
        assert (await api.get("/api/network")).json()["closed_downloads"] == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", LOOKUPS)
async def test_a_search_finds_only_what_its_caller_may_look_up(network: Network, kind: str) -> None:
    pages = PagesConfig(public=("/api/search", LOOKUPS[kind]))
    async with network.gateway(api_keys=KEYS, pages=pages) as (running, api):
        vote = await cast(api)
        before = running.follower.head.header.number
        await api.post("/v1/anchor", {"batch_id": BATCH, "merkle_root": "ab" * 32, "product_count": 1}, **KEYED)
        await until(lambda: running.follower.head.header.number > before, "the anchor is final", 20)
        ids = ("vote-17", BATCH, 1, vote["transaction_hash"], "0x" + "ab" * 20)
        assert {one["kind"] for id_ in ids for one in (await api.get("/api/search", q=id_)).json()["found"]} == {kind}


async def test_failures_do_not_show_a_validators_address() -> None:
    """A 503 quotes these failures to any caller, but only the scope `admin` may see the validators' URLs."""

    def babble(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"no HTTP\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(babble, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    client = RpcClient(connections_max=2)
    for _ in ("it answers nonsense", "it is gone"):
        with pytest.raises(RpcFailure) as failure:
            await client.call(f"http://127.0.0.1:{port}/access-token", "poa_status", (), idle_timeout_s=20)
        assert not re.search(f"127.0.0.1|{port}|access-token", str(failure.value))
        server.close()
    await client.close()


async def test_spaces_count_towards_the_length_of_every_parameter(network: Network) -> None:
    limited = [(one, it) for one in READING for it in one.parameters if it.schema.get("maxLength") == 256]
    assert len(limited) >= 4
    async with network.gateway() as (_, api):
        for one, parameter in limited:
            text = "1".ljust(parameter.schema["maxLength"] + 1)
            assert f"{parameter.name}: expected at most" in await ask(api, one, {parameter.name: text}, {})
        for cursor in (f"w. 1.{'00' * 32}", f"w.1.{'00 ' * 32}"):
            assert (await api.get("/v1/anchors", cursor=cursor)).status_code == 422
        assert (await api.get("/api/search", q=" ")).json() == {"found": []}
