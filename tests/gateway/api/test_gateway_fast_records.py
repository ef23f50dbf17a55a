"""Ordinary votes and anchors take the fast lane, which bypasses the router but gives the same responses."""

import asyncio
from collections.abc import Sequence
from functools import partial
from itertools import zip_longest
from typing import Any

import httpx
import orjson
import pytest

from gateway.api import fast_records
from gateway.api.common import CALLS
from gateway.api.fast_records import ANCHOR, SUBMIT, AnchorGroups, FastRecordHandler, PendingAnchor
from gateway.config import ApiKeyConfig, LimitsConfig, RatesConfig
from gateway.elections import registry
from gateway.messages.requests import parse_batch_id
from gateway.outbox.outbox import Outbox
from gateway.server import make_app, make_server
from tests.support.gateway.network import Caller, Network, key_for, openapi_checker, until
from tests.support.gateway.raw_requests import JSON, ROUTED, open_connection, post, read_response, request
from tests.support.gateway.records import FragileDisk


async def test_fast_lane_response_matches_the_routers_response(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway() as (_, api):
        await api.vote("first")  # creates the election
        reader, writer = await open_connection(api)
        told = []
        for voter, path in (("here", SUBMIT), ("there", ROUTED)):
            writer.write(request(voter, path, more=f"X-Request-Id: my-{voter}\r\n"))
            told.append(await read_response(reader))
        assert fast_lane == ["here"]
        (status, fields, document), (routed_status, routed_fields, routed_document) = told
        assert status == routed_status == "HTTP/1.1 200 OK"
        assert list(fields) == list(routed_fields)
        assert (fields["X-Request-Id"], routed_fields["X-Request-Id"]) == ("my-here", "my-there")
        for own in ("Date", "X-Request-Id", "Content-Length"):
            del fields[own], routed_fields[own]
        assert fields == routed_fields
        assert list(document) == list(routed_document)
        assert (document["status"], document["transaction_id"]) == ("confirmed", "t-here")
        writer.write(request("here"))  # the same vote again returns the same record
        assert (await read_response(reader))[2] == document
        writer.close()


@pytest.mark.slow
async def test_vote_is_answered_as_pending_when_its_wait_expires(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway(limits=LimitsConfig(idle_s=0.2)) as (_, api):
        await api.vote("first")
        network.mining = False
        reader, writer = await open_connection(api)
        writer.write(request("late", wait=0.9))  # longer than a connection may be idle
        status, _, document = await read_response(reader)
        assert (status, document["status"]) == ("HTTP/1.1 202 Accepted", "pending")
        assert fast_lane == ["late"]
        network.mining = True
        writer.write(request("late"))
        assert (await read_response(reader))[2]["status"] == "confirmed"
        assert await asyncio.wait_for(reader.read(), 5) == b""  # the connection is idle again, so it is closed
        writer.close()


@pytest.mark.slow
async def test_second_ballot_of_a_voter_is_refused_as_already_cast(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway("one") as (_, one), network.gateway("two") as (_, two):
        await one.vote("first")
        await two.vote("second")
        network.mining = False
        calls = [one.vote("v", 0, transaction_id="a"), two.vote("v", 1, transaction_id="b")]
        waiting = [asyncio.create_task(call) for call in calls]
        await until(lambda: fast_lane.count("v") == 2, "both are taken")
        network.mining = True
        responses = sorted(await asyncio.gather(*waiting), key=lambda response: response.status_code)
        assert [response.status_code for response in responses] == [200, 409]
        refusal = responses[1].json()
        assert refusal["code"] == "already-cast"
        assert refusal["request_id"] == responses[1].headers["x-request-id"]
        assert refusal["standing"]["record_id"] == responses[0].json()["record_id"]


async def test_pipelined_requests_are_answered_in_order(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway() as (_, api):
        await api.vote("first")
        reader, writer = await open_connection(api)
        writer.write(request("a"))
        await until(lambda: "a" in fast_lane, "a is taken")
        writer.write(request("b") + request("c"))
        writer.write(request("d"))
        names = [(await read_response(reader))[2]["transaction_id"] for _ in range(4)]
        assert names == ["t-a", "t-b", "t-c", "t-d"]
        writer.write(request("e") + request("f"))
        assert [(await read_response(reader))[2]["transaction_id"] for _ in range(2)] == ["t-e", "t-f"]
        writer.write(request("g", more="Connection: close\r\n"))
        assert (await read_response(reader))[1]["Connection"] == "close"
        assert await reader.read() == b""
        assert fast_lane == ["a"]
        writer.close()


async def test_vote_is_refused_if_it_cannot_be_stored_durably(network: Network, fast_lane: list[str]) -> None:
    disk = FragileDisk()
    async with network.gateway(disk=disk) as (_, api):
        await api.vote("first")
        disk.refuse = lambda operation, count, path: operation in ("sync", "create")
        response = await api.vote("v")
        assert (response.status_code, response.json()["code"]) == (503, "not-durable")
        assert fast_lane == ["v"]
        disk.refuse = lambda operation, count, path: False


async def test_vote_counts_after_its_caller_disconnects(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway() as (gateway, api):
        app = make_app(gateway)
        server = make_server(app)
        _, port = await server.start("127.0.0.1", 0)
        await api.vote("first")
        network.mining = False
        _, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request("gone"))
        await until(lambda: "gone" in fast_lane, "it is taken")
        writer.transport.abort()
        await until(lambda: not len(server._guard), "the connection is forgotten")
        network.mining = True
        assert (await api.vote("gone", transaction_id="t-gone")).json()["status"] == "confirmed"
        await until(lambda: gateway.outbox.pending_count == 0, "nothing waits")
        assert {name: seconds.count for name, seconds in app[CALLS].seconds} == {f"POST {SUBMIT}": 1}
        assert server._guard.received_bytes == 0
        await server.stop()


async def test_waiting_caller_is_answered_during_shutdown(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway() as (gateway, api):
        server = make_server(make_app(gateway))
        _, port = await server.start("127.0.0.1", 0)
        await api.vote("first")
        network.mining = False
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request("v"))
        await until(lambda: "v" in fast_lane, "it is taken")
        stopping = asyncio.create_task(server.stop())
        await asyncio.sleep(0)
        network.mining = True
        assert (await read_response(reader))[2]["status"] == "confirmed"
        assert await reader.read() == b""
        await stopping
        writer.close()


@pytest.mark.slow
async def test_unusual_requests_go_through_the_router(network: Network, fast_lane: list[str]) -> None:
    (caster, entry), (reader, other) = key_for("vote"), key_for("read")
    keys = (ApiKeyConfig(**entry), ApiKeyConfig(**other))
    async with network.gateway("keys", api_keys=keys) as (_, api):
        cast = {"authorization": f"Bearer {caster}"}
        body = {"voter_id": "v", "election_id": 1, "choice": 0}
        assert (await api.post(SUBMIT, body | {"voter_id": "first"}, **cast)).status_code in (200, 202)
        assert (await api.post(SUBMIT, body)).status_code == 401
        assert (await api.post(SUBMIT, body, authorization=f"Bearer {reader}")).status_code == 403
        assert fast_lane == []
        assert (await api.post(SUBMIT, body, **cast)).status_code == 200
        assert fast_lane == ["v"]
    async with network.gateway("rates", rates=RatesConfig(voter_per_minute=60, voter_burst=2)) as (_, api):
        await api.vote("first")
        assert [(await api.vote("w", choice=99)).status_code for _ in range(3)] == [422, 422, 429]
    async with network.gateway("plain") as (_, api):
        await api.vote("first")
        response = await network.client.post(api.url + SUBMIT, content=b'{"voter_id":', headers=JSON)
        openapi_checker().check(response)
        assert response.status_code == 400
        assert (await api.vote("x", wait=0)).status_code == 202
        body = {"voter_id": "y", "election_id": 1, "choice": 0}
        assert (await api.post(SUBMIT, body, origin=api.url, prefer="wait=5")).status_code == 200
        assert fast_lane == ["v"]


async def test_internal_error_closes_only_its_own_connection(
    network: Network, fast_lane: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway() as (_, api):
        await api.vote("first")
        with monkeypatch.context() as patched:
            patched.setattr(FastRecordHandler, "respond", lambda *_: 1 // 0)
            with pytest.raises(httpx.RemoteProtocolError):
                await api.vote("v")
        assert fast_lane == ["v"]
        assert (await api.vote("w")).status_code == 200


@pytest.fixture
def anchor_groups(monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    """The groups of anchors that took the fast lane. Each anchor is shown as the first byte of its root, in hex."""
    groups: list[list[str]] = []
    serve = AnchorGroups._serve

    async def noted(self: AnchorGroups, group: list[PendingAnchor]) -> None:
        groups.append([pending.anchor.merkle_root.hex()[:2] for pending in group])
        await serve(self, group)

    monkeypatch.setattr(AnchorGroups, "_serve", noted)
    return groups


def fields(root: str, batch: int = 1, **more: Any) -> dict[str, Any]:
    return {"batch_id": f"00000000-0000-4000-8000-{batch:012}", "merkle_root": root * 32, "product_count": 3} | more


async def send_together(
    api: Caller, bodies: list[dict[str, Any]], keys: Sequence[str] = ()
) -> list[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """Send anchors so that they arrive in one pass of the event loop. Returns the connection of each anchor."""
    connections = [await open_connection(api) for _ in bodies]
    for reader, writer in connections:  # a first request shows that the gateway has accepted the connection
        writer.write(post(ANCHOR, b"{}"))
        await read_response(reader)
    for (_, writer), body, key in zip_longest(connections, bodies, keys):
        writer.write(post(ANCHOR, orjson.dumps(body), f"X-API-Key: {key}\r\n" if key else ""))
    return connections


async def post_together(api: Caller, bodies: list[dict[str, Any]], keys: Sequence[str] = ()) -> list[tuple[int, str]]:
    """Post anchors together. Returns the HTTP status of each response, with its error code or the anchor's status."""
    connections = await send_together(api, bodies, keys)
    responses = [await read_response(reader) for reader, _ in connections]
    for _, writer in connections:
        writer.close()
    return [(int(status.split()[1]), document.get("code") or document["status"]) for status, _, document in responses]


@pytest.mark.usefixtures("patient_anchor_lookups")
async def test_each_anchor_of_a_group_gets_its_own_response(network: Network, anchor_groups: list[list[str]]) -> None:
    async with network.gateway("earlier") as (gateway, api):
        await post_together(api, [fields("aa", 1), fields("aa", 2)])
        await until(lambda: gateway.outbox.pending_count == 0, "both anchors are final")
    async with network.gateway("later") as (gateway, api):
        on_chain, new = [fields("aa", 1), fields("bb", 2)], [fields("cc", 3), fields("dd", 4), fields("ee", 5)]
        responses = await post_together(api, [*on_chain, *new, fields("cc", 3), fields("ff", 4)])
        assert sorted(anchor_groups[-1]) == ["aa", "bb", "cc", "cc", "dd", "ee", "ff"]
        assert responses[:2] == [(200, "completed"), (409, "anchor-exists")]
        statuses = [status for status, _ in responses]
        assert ({statuses[2], statuses[5]}, {statuses[3], statuses[6]}, statuses[4]) == ({200, 202}, {202, 409}, 202)
        await until(lambda: gateway.outbox.pending_count == 0, "the new anchors are final")
        assert await gateway.chain.anchor_count() == 5


async def test_group_of_anchors_is_refused_if_it_cannot_be_stored_durably(
    network: Network, anchor_groups: list[list[str]]
) -> None:
    disk = FragileDisk()
    async with network.gateway(disk=disk) as (gateway, api):
        disk.refuse = lambda operation, count, path: operation in ("sync", "create")
        assert await post_together(api, [fields("aa", batch) for batch in range(3)]) == [(503, "not-durable")] * 3
        assert (anchor_groups, gateway.outbox.pending_count) == ([["aa"] * 3], 0)
        disk.refuse = lambda operation, count, path: False


async def test_cancelled_group_closes_its_connections_and_acknowledges_nothing(
    network: Network, anchor_groups: list[list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cancelled_lookup(*_: object) -> None:
        raise asyncio.CancelledError

    async with network.gateway() as (gateway, api):
        monkeypatch.setattr("gateway.api.anchors.look_up", cancelled_lookup)
        async with asyncio.timeout(10):
            connections = await send_together(api, [fields("aa", batch) for batch in range(3)])
            assert [await reader.read() for reader, _ in connections] == [b""] * 3
        assert (anchor_groups, gateway.outbox.pending_count) == ([["aa"] * 3], 0)
        for _, writer in connections:
            writer.close()


async def test_full_quota_refuses_only_its_own_anchor_of_a_group(
    network: Network, anchor_groups: list[list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Outbox, "_exceeds_quota", lambda _outbox, entry: entry.record.merkle_root[0] == 0xBB)
    async with network.gateway() as (_, api):
        responses = await post_together(api, [fields("aa", 1), fields("bb", 2), fields("cc", 3)])
        assert responses == [(202, "pending"), (503, "journal-full"), (202, "pending")]
        assert list(map(len, anchor_groups)) == [3]


async def test_groups_are_limited_and_each_anchor_counts_for_its_own_caller(
    network: Network, anchor_groups: list[list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fast_records, "LOOKUPS_MAX", 2)
    secrets, entries = zip(*(key_for("anchor") for _ in range(3)), strict=True)
    keys = tuple(ApiKeyConfig(**entry | {"name": f"caller-{number}"}) for number, entry in enumerate(entries))
    async with network.gateway(api_keys=keys) as (gateway, api):
        bodies = [fields("aa", batch) for batch in range(3)]
        assert await post_together(api, bodies, secrets) == [(202, "pending")] * 3
        assert list(map(len, anchor_groups)) == [2, 1]
        items = [gateway.anchors.entry(parse_batch_id(body["batch_id"])) for body in bodies]
        assert [item and item.caller for item in items] == ["caller-0", "caller-1", "caller-2"]


async def test_anchors_get_the_same_response_from_fast_lane_and_router(
    network: Network, anchor_groups: list[list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway() as (gateway, api):
        reader, writer = await open_connection(api)

        async def told(path: str, body: dict[str, Any]) -> tuple[str, Any]:
            writer.write(post(path, orjson.dumps(body)))
            status, _, document = await read_response(reader)
            document.pop("request_id", None)
            return status, document

        status, document = await told(ANCHOR, fields("aa"))
        assert (status, document["status"]) == ("HTTP/1.1 202 Accepted", "pending")
        await until(lambda: gateway.outbox.pending_count == 0, "it is final")
        for body in (fields("aa"), fields("bb"), fields("cc", product_count=-1), fields("dd", 2, callback_url="x")):
            assert await told(ANCHOR, body) == await told(ANCHOR.replace("a", "%61"), body)
        assert anchor_groups == [["aa"]], "known, invalid and unusual anchors go through the router"
        monkeypatch.setattr("gateway.api.anchors.acknowledgement", lambda *_: 1 // 0)
        assert (await told(ANCHOR, fields("ee", 3)))[1]["code"] == "internal-error"
        writer.close()


async def test_votes_stay_in_the_lane_while_their_election_is_refreshed(network: Network, fast_lane: list[str]) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("first")
        await gateway.elections.reread(1)
        reader, writer = await open_connection(api)
        read_at = gateway.elections._read_at
        for voter, age_s in (("due", registry.FRESH_S), ("stale", registry.STALE_S + 1)):
            now_s = asyncio.get_running_loop().time()
            read_at[1] = now_s - age_s
            writer.write(request(voter))
            assert (await read_response(reader))[2]["status"] == "confirmed"
            await until(partial(lambda since_s: read_at[1] >= since_s, now_s), "the election is read again")
        assert fast_lane == ["due"]
        writer.close()
