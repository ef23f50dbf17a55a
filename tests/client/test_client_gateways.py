"""Both clients against real gateways, over real connections."""

import asyncio
import contextlib
import gzip
import multiprocessing
import re
import time
import uuid
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from psephos_client import AsyncClient, Client, OutcomeUnknown, Refused, clients
from tests.support.gateway_network import key_for, until
from tests.support.processes import ROOT as CHECKOUT
from tests.support.two_gateways import WITHIN_S, two_sites

ELECTION = {"election_id": 1, "title": "t", "options": ["Ada", "Bo"]}
ROOT = "ab" * 32


class InThreads:
    """Lets a test await the methods of a `Client`."""

    def __init__(self, *given: Any, **named: Any) -> None:
        self._client = Client(*given, **named)

    def __getattr__(self, name: str) -> Any:
        return partial(asyncio.to_thread, getattr(self._client, name))


@pytest.fixture(params=[AsyncClient, InThreads])
async def connect(request: pytest.FixtureRequest) -> AsyncIterator[Any]:
    """Makes clients of one kind, and closes them after the test."""
    async with contextlib.AsyncExitStack() as stack:

        def make(*given: Any, **named: Any) -> Any:
            client = request.param(*given, **named)
            stack.push_async_callback(client.close)
            return client

        yield make


@pytest.mark.slow
async def test_every_method_works_beside_a_dead_gateway(tmp_path: Path, connect: Any, unused_port: int) -> None:
    (key, entry), batch, end = key_for("admin"), uuid.uuid4(), int(time.time()) + 9_000
    async with two_sites(tmp_path) as (_, site, _):
        await site.start(api_keys=[entry])
        client = connect([f"http://127.0.0.1:{unused_port}", site.api.url + "/"], api_key=key)
        await client.create_election(ELECTION | {"roll": True, "closes_at": end}, wait=True)
        await client.change_roll(1, add=[{"voter_id": name} for name in "abcd"], wait=True)
        await client.extend_election(1, end + 1, wait=True)
        assert (await client.get_election(1))["closes_at"] == end + 1
        vote = await client.submit_choice("a", 1, "Ada", "é &/1", wait=True)
        assert (await client.get_transaction_receipt("é &/1", 1))["record_id"] == vote["record_id"]
        assert (await client.get_vote_receipt("é &/1", 1, answers=[["Ada"]]))["record"]["tracker"] == vote["tracker"]
        await client.submit_vote("b", 1, b"sealed", "2", wait=True)
        await client.submit_answers("c", "1", [("Bo",)], "3")
        assert (await client.wait_for_confirmation("3", 1))["ballot_index"] == 2
        votes = [{"voter_id": name, "election_id": 1, "choice": 1, "transaction_id": name} for name in "ddax"]
        results = (await client.submit_votes(votes, wait=True))["results"]
        said = [one.get("code", one["status"]) for one in results]
        assert said == ["confirmed", "repeated", "already-cast", "not-on-roll"]
        with pytest.raises(Refused, match="not-valid") as error:
            await client.change_roll(1, add=[{"voter_id": "SECRET" * 50}, "SECRET"])
        assert "SECRET" not in str(vars(error.value))
        await client.close_election(1, wait=True)
        assert (await client.get_election_results(1))["total"] == 4
        assert (await client.verify_blockchain_integrity(1))["valid"]
        await client.create_election(ELECTION | {"election_id": batch, "voter_key": "random"}, wait=True)
        assert (await client.cancel_election(batch, wait=True))["state"] == "cancelled"
        assert len(await client.refresh_validator_status()) == 3

        assert (await client.anchor(batch, ROOT, 3, wait=True))["status"] == "completed"
        assert await client.wait_for_anchor(batch, ROOT, 3) == await client.get_anchor(batch)
        assert (await client.verify_anchor(batch, ROOT))["valid"]
        assert (await client.get_anchor_receipt(batch))["record"]["merkleRoot"] == "0x" + ROOT
        with pytest.raises(Refused, match="anchor-exists"):
            await client.anchor(batch, ROOT, 4)


@pytest.mark.slow
async def test_records_that_wait_at_a_dying_gateway_end_at_the_other(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (_, first, second):
        await first.start()
        await second.start()
        async with AsyncClient([first.api.url, second.api.url]) as client, AsyncClient(second.api.url) as rival:
            await client.create_election(ELECTION, wait=True)
            await second.catch_up()
            await first.cut_off()
            batch = uuid.uuid4()
            await rival.submit_choice("b", 1, "Bo", "b", wait=True)
            await rival.anchor(batch, ROOT, 1, wait=True)
            waiting = asyncio.gather(
                *(client.submit_choice(name, 1, "Ada", name, wait=True) for name in "ab"),
                *(client.anchor(one, ROOT, 2, wait=True) for one in (uuid.uuid4(), batch)),
                return_exceptions=True,
            )
            await until(lambda: first.gateway.outbox.pending_count == 4, "all are pending", WITHIN_S)
            await first.kill()
            ends: list[Any] = await waiting
            said = [one.code if isinstance(one, Refused) else one["status"] for one in ends]
            assert said == ["confirmed", "already-cast", "completed", "anchor-exists"]


async def test_the_guides_first_program_works(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    code = re.findall(r"(?s)```python\n(.*?)```", (CHECKOUT / "docs/INTEGRATION.md").read_text())[0]
    key, entry = key_for("vote", "read")
    async with two_sites(tmp_path) as (_, site, _):
        await site.start(api_keys=[entry], limits={"wait_s": 30})
        await asyncio.to_thread(exec, re.sub(r"http://gateway-\d:8000", site.api.url, code), {"key": key})
    assert capsys.readouterr().out == "confirmed 1\n"


@pytest.mark.slow
async def test_a_refusal_says_whether_it_is_final(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, other):
        await site.start()
        await site.api.post("/api/elections", ELECTION, Prefer="wait=30")
        anchor = {"batch_id": str(uuid.uuid4()), "merkle_root": ROOT, "product_count": 1}

        async def finality(voter: str, transaction_id: str) -> Any:
            vote = {"voter_id": voter, "election_id": 1, "choice": 1, "transaction_id": transaction_id}
            alone = (await site.api.post("/api/votes/submit", vote)).json()
            (row,) = (await site.api.post("/api/votes/batch", {"votes": [vote]})).json()["results"]
            assert row["final"] is alone["final"]
            return alone["final"]

        network.mining = False
        await site.api.vote("a", 0, transaction_id="a", wait=0)
        await site.api.post("/v1/anchor", anchor)
        for is_final in (False, True):
            assert await finality("a", "second vote") is await finality("b", "a") is is_final
            assert (await site.api.post("/v1/anchor", anchor | {"product_count": 2})).json()["final"] is is_final
            network.mining = True
            await site.catch_up()
        await site.api.post("/api/elections/1/close", Prefer="wait=30")
        assert await finality("late", "late") is False
        await other.start()  # and says that it holds no ballots
        async with AsyncClient(site.api.url) as client:
            with pytest.raises(Refused, match="election-not-open") as error:
                await client.submit_choice("late", 1, 0, "late")
        assert error.value.problem["state"] == "closed"


@pytest.mark.parametrize(
    "retry_after",
    ["3600", time.strftime("%a, %d %b %Y %T GMT", time.gmtime(time.time() + 1e6))],
    ids=["seconds", "date"],
)
async def test_retry_after_is_read_from_the_header(connect: Any, retry_after: str) -> None:
    seen = []

    async def busy(request: web.BaseRequest) -> web.Response:
        seen.append(request)
        return web.json_response({"code": "overloaded", "detail": ""}, status=503, headers={"Retry-After": retry_after})

    async with RawTestServer(busy) as server:
        with pytest.raises(OutcomeUnknown, match="overloaded"):
            await connect(str(server.make_url(""))).get_election(1)
    assert len(seen) == 1


@pytest.mark.parametrize("pause_s", [0.02, 3600])
async def test_the_deadline_ends_an_answer_that_never_does(connect: Any, pause_s: float) -> None:
    async def endless(request: web.BaseRequest) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        while True:
            await response.write(b" ")
            await asyncio.sleep(pause_s)

    async with RawTestServer(endless) as server:
        with pytest.raises(OutcomeUnknown, match=r"within 0\.2 s"):
            await connect(str(server.make_url("")), timeout_s=0.2).get_election(1)


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
async def test_threads_and_forked_workers_never_share_a_connection() -> None:
    ports: dict[str, int] = {}

    async def echo(request: web.BaseRequest) -> web.Response:
        assert request.transport is not None
        ports[request.url.name] = request.transport.get_extra_info("peername")[1]
        return web.json_response({"election_id": request.url.name})

    def work(client: Client) -> None:
        client.get_election("before")
        child = multiprocessing.get_context("fork").Process(target=client.get_election, args=("child",))
        child.start()
        child.join()
        client.get_election("after")
        assert ports["before"] == ports["after"] != ports["child"]
        names = list(map(str, range(100)))
        with ThreadPoolExecutor(8) as threads:
            assert [one["election_id"] for one in threads.map(client.get_election, names)] == names

    async with RawTestServer(echo) as server:
        with Client(str(server.make_url(""))) as client:
            await asyncio.to_thread(work, client)


async def test_a_retry_after_that_is_no_date_is_ignored(connect: Any) -> None:
    async def refuse(_: web.BaseRequest) -> web.Response:
        headers = {"Retry-After": f"Mon, 01 Jan {10**20} 00:00:00 GMT"}
        return web.json_response({"code": "no-api-key", "detail": ""}, status=401, headers=headers)

    async with RawTestServer(refuse) as server:
        with pytest.raises(Refused, match="no-api-key"):
            await connect(str(server.make_url(""))).get_election(1)


@pytest.mark.parametrize("is_compressed", [False, True])
async def test_an_answer_that_is_too_large_or_compressed_is_no_answer(
    connect: Any, monkeypatch: pytest.MonkeyPatch, is_compressed: bool
) -> None:
    body, asked = b'{"election_id": 1}'.ljust(200_000), []
    monkeypatch.setattr(clients, "ANSWER_BYTES_MAX", len(body))

    async def answer(request: web.BaseRequest) -> web.Response:
        asked.append(request.headers.get("Accept-Encoding"))
        if len(asked) > 1:
            return web.Response(body=body.replace(b"1", b"2"))
        if is_compressed:
            return web.Response(body=gzip.compress(gzip.compress(body)), headers={"Content-Encoding": "gzip, gzip"})
        return web.Response(body=body + b" ")

    async with RawTestServer(answer) as server:
        assert await connect(str(server.make_url(""))).get_election(1) == {"election_id": 2}
    assert asked == ["identity"] * 2


@pytest.mark.parametrize("is_reused", [False, True])
@pytest.mark.parametrize(
    ("start", "drop"),
    [
        (b"HTTP/1.1 200 OK\r\nX: ", b"a"),
        (b"", b"HTTP/1.1 102 Processing\r\n\r\n"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;", b"a"),
    ],
    ids=["header", "interim", "chunk"],
)
async def test_the_deadline_ends_an_answer_that_drips(connect: Any, start: bytes, drop: bytes, is_reused: bool) -> None:
    ran_dry = asyncio.Event()

    async def drip(request: web.BaseRequest) -> web.Response:
        if request.url.name == "quick":
            return web.json_response({"election_id": 1})
        transport = request.transport
        assert transport is not None
        transport.write(start)
        for _ in range(250):
            transport.write(drop)
            await asyncio.sleep(0.02)
        ran_dry.set()
        transport.abort()
        return web.Response()

    async with RawTestServer(drip) as server:
        client = connect(str(server.make_url("")))
        if is_reused:
            await client.get_election("quick")
        with pytest.raises(OutcomeUnknown, match=r"within 0\.2 s"):
            await client.get_election(1, timeout_s=0.2)
        assert not ran_dry.is_set(), "the client has stayed for as long as bytes came"
