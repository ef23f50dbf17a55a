"""Both clients against real gateways, over real connections."""

import asyncio
import contextlib
import gzip
import logging
import multiprocessing
import re
import ssl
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

from gateway.config import ValidatorCallsConfig
from psephos_client import AsyncClient, Client, NotFound, OutcomeUnknown, Refused, clients
from tests.support.cluster.processes import ROOT as CHECKOUT
from tests.support.gateway.network import key_for, until
from tests.support.gateway.two_gateways import WITHIN_S, two_sites
from tests.support.harness.fake_time import on_fake_time

ELECTION: Any = {"election_id": 1, "title": "t", "options": ["Ada", "Bo"]}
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
        with pytest.raises(Refused, match="not-failed"):
            await connect(site.api.url, key).retry_anchor(batch)

        assert (await client.get_election_results(batch, final=True))["state"] == "cancelled"
        tree = await client.build_tree(["p1", "p2", "p3"])
        await client.anchor(batch := uuid.uuid4(), tree["merkle_root"], 3, tree["algorithm"], wait=True)
        for product in ("p1", "p2"):
            verdict = await client.verify_proof({"batch_id": batch, "product_id": product, "proof": tree["proofs"][0]})
            assert verdict["valid"] is (product == "p1")
        assert len((await client.get("/v1/anchors", limit=1, cursor=None))["anchors"]) == 1
        assert (await client.get("/api/elections/1/record")).startswith(b"PSEPHOS")
        with pytest.raises(NotFound):
            await client.get("/api/elections/7")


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
            await second.cut_off()  # or the records would move at once
            waiting = asyncio.gather(
                *(client.submit_choice(name, 1, "Ada", name, wait=True) for name in "ab"),
                *(client.anchor(one, ROOT, 2, wait=True) for one in (uuid.uuid4(), batch)),
                return_exceptions=True,
            )
            await until(lambda: first.gateway.outbox.pending_count == 4, "all are pending", WITHIN_S)
            await first.kill()
            await second.catch_up()
            ends: list[Any] = await waiting
            said = [one.code if isinstance(one, Refused) else one["status"] for one in ends]
            assert said == ["confirmed", "already-cast", "completed", "anchor-exists"]


@pytest.mark.slow
@pytest.mark.parametrize("wait", [False, True])
@on_fake_time
async def test_records_and_reads_leave_a_gateway_that_is_cut_off(tmp_path: Path, wait: bool) -> None:
    async with two_sites(tmp_path) as (_, first, second), contextlib.AsyncExitStack() as stack:
        await first.start(rpc=ValidatorCallsConfig())
        await second.start(rpc=ValidatorCallsConfig())

        async def new_client() -> AsyncClient:
            return await stack.enter_async_context(AsyncClient([first.api.url, second.api.url]))

        organiser = await new_client()
        await organiser.create_election(ELECTION | {"roll": True, "delivery_grace_s": 2}, wait=True)
        await organiser.change_roll(1, add=[{"voter_id": number} for number in range(20)], wait=True)
        await organiser.submit_choice("0", 1, "Ada", "0", wait=True)
        await organiser.get_election_results(1)
        await first.cut_off()
        client = await new_client()
        for name in map(str, range(1, 20)):
            assert (await client.submit_choice(name, 1, "Ada", name, wait=wait))["status"] == "confirmed"
        assert first.gateway.outbox.pending_count == 1
        await client.change_roll(1, add=[{"voter_id": "new"}], wait=True)
        assert (await (await new_client()).submit_choice("new", 1, "Bo", "new", wait=wait))["status"] == "confirmed"
        assert "record" in await (await new_client()).get_vote_receipt("1", 1)
        await (await new_client()).anchor(batch := uuid.uuid4(), ROOT, 1, wait=wait)
        await client.wait_for_anchor(batch, ROOT, 1)
        await organiser.close_election(1, wait=True)
        results = await (await new_client()).get_election_results(1, final=True)
        assert (results["total"], results["stale"]) == (21, False)


@pytest.mark.slow
@pytest.mark.parametrize("is_voted_out", [False, True])
@on_fake_time
async def test_a_repeat_of_a_voters_older_vote_does_not_replace_the_newer(tmp_path: Path, is_voted_out: bool) -> None:
    async with two_sites(tmp_path) as (network, first, second):
        await first.start(rpc=ValidatorCallsConfig())
        await second.start(rpc=ValidatorCallsConfig())
        async with AsyncClient([first.api.url, second.api.url]) as client, AsyncClient(second.api.url) as other:
            await client.create_election(ELECTION | {"revote": True}, wait=True)
            await first.cut_off()
            assert (await client.submit_choice("v", 1, "Ada", "A"))["status"] == "pending"
            if is_voted_out:
                network.vote_on_gateway(first.address, False)
                first.reach(3)
            await asyncio.sleep(10)
            await (client if is_voted_out else other).submit_choice("v", 1, "Bo", "B", wait=True)
            await client.get_vote_confirmation_status("B", 1)  # a gateway that is cut off answers this with 503
            assert (await client.submit_choice("v", 1, "Ada", "A"))["status"] == "pending"
            if is_voted_out:
                network.vote_on_gateway(first.address, True)
            await first.catch_up()
            await second.catch_up()
            assert [option["count"] for option in (await other.get_election_results(1))["results"]] == [0, 1]


@pytest.mark.slow
@pytest.mark.parametrize("closed", [False, True])
@on_fake_time
async def test_a_gateway_that_is_voted_out_refuses_no_record_that_it_holds(tmp_path: Path, closed: bool) -> None:
    async with two_sites(tmp_path, closed=closed) as (network, first, second):
        await first.start(rpc=ValidatorCallsConfig())
        await second.start(rpc=ValidatorCallsConfig())
        async with AsyncClient(first.api.url) as client, AsyncClient([first.api.url, second.api.url]) as both:
            await client.create_election(ELECTION, wait=True)
            await first.cut_off()
            await client.submit_choice("v", 1, "Ada", "A")
            await client.anchor(batch := uuid.uuid4(), ROOT, 1)
            network.vote_on_gateway(first.address, False)
            first.reach(3)
            await asyncio.sleep(10)
            assert (await client.anchor(batch, ROOT, 1))["status"] == "failed"  # until it is voted in again
            with pytest.raises(Refused, match="not-gateway"):
                await client.anchor(uuid.uuid4(), ROOT, 1)
            assert (await client.submit_choice("v", 1, "Ada", "A"))["status"] == "pending"
            votes: Any = [
                {"election_id": 1, "voter_id": voter, "choice": choice, "transaction_id": id_}
                for voter, choice, id_ in (("v", "Ada", "A"), ("v", "Ada", "B"), ("v", "Bo", "C"), ("w", "Bo", "D"))
            ]
            results = (await client.submit_votes(votes))["results"]
            assert [result.get("code") for result in results] == [None, *3 * ["not-gateway"]]
            assert (await both.submit_choice("v", 1, "Ada", "A", wait=True))["status"] == "confirmed"
            assert (await both.anchor(batch, ROOT, 1, wait=True))["status"] == "completed"


@pytest.mark.slow
async def test_a_vote_that_makes_its_batch_unreadable_is_rejected_alone(tmp_path: Path) -> None:
    nested: Any = 0
    for _ in range(70):
        nested = [nested]
    bad = {700: "\ud83d", 701: nested, 1_400: 10**400}
    votes: Any = [{"election_id": 1, "voter_id": n, "transaction_id": n, "choice": bad.get(n, 0)} for n in range(1_500)]
    async with two_sites(tmp_path) as (_, site, _):
        await site.start()
        async with AsyncClient(site.api.url) as client:
            await client.create_election(ELECTION, wait=True)
            results = (await client.submit_votes(votes, wait=True))["results"]
    unconfirmed = {result["index"]: result["status"] for result in results if result["status"] != "confirmed"}
    assert unconfirmed == dict.fromkeys(bad, "rejected")


async def test_retries_and_failovers_are_logged_without_secrets(connect: Any, caplog: pytest.LogCaptureFixture) -> None:
    statuses = [403, 503, 200]

    async def respond(request: web.BaseRequest) -> web.Response:
        status = statuses.pop(0)
        problem = {"status": 503, "code": "overloaded", "detail": request.path_qs}
        return web.json_response({"format": "", "record": {}} if status == 200 else problem, status=status)

    caplog.set_level(logging.DEBUG, "psephos_client")
    async with RawTestServer(respond) as server:
        first, second = (str(server.make_url(path)) for path in ("/1", "/2"))
        await connect([first, second], "SECRET").get_vote_receipt("SECRET", 1, choice="SECRET")
    assert [(level, text) for name, level, text in caplog.record_tuples if name == "psephos_client"] == [
        (logging.WARNING, f"get_vote_receipt: {first} answered 'http-403'; failing over to {second}"),
        (logging.INFO, f"get_vote_receipt: {second} answered 'overloaded'; retrying"),
    ]


async def test_requests_carry_the_headers_and_pass_the_proxy(connect: Any) -> None:
    async def proxy(request: web.BaseRequest) -> web.Response:
        return web.json_response({"target": request.raw_path, **request.headers})

    async with RawTestServer(proxy) as server:
        url = str(server.make_url("").with_user("a").with_password("b"))
        seen = await connect("http://gateway.invalid", "key", headers={"X-Team": "7"}, proxy=url).get("/x", all=True)
    assert seen["target"].endswith("/x?all=true")
    wanted = {"Host": "gateway.invalid", "X-Team": "7", "Authorization": "Bearer key"}
    assert seen.items() >= (wanted | {"Proxy-Authorization": "Basic YTpi"}).items()


def test_verify_false_warns_and_still_verifies() -> None:
    with pytest.warns(UserWarning, match="still verified") as caught:
        client = Client("https://gateway", verify=False)
    assert caught[0].filename == __file__
    assert (client._tls.verify_mode, client._tls.check_hostname) == (ssl.CERT_REQUIRED, True)


async def test_the_guides_first_program_works(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    code = re.findall(r"(?s)```python\n(.*?)```", (CHECKOUT / "docs/guides/python-client.md").read_text())[0]
    key, entry = key_for("vote", "read")
    async with two_sites(tmp_path) as (_, site, _):
        await site.start(api_keys=[entry], limits={"wait_s": 30})
        code = code.replace('["http://127.0.0.1:8000"]', f'["{site.api.url}"], api_key=key')
        await asyncio.to_thread(exec, code, {"key": key})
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
        return web.json_response(
            {"status": 503, "code": "overloaded", "detail": ""}, status=503, headers={"Retry-After": retry_after}
        )

    async with RawTestServer(busy) as server:
        with pytest.raises(OutcomeUnknown, match="overloaded"):
            await connect(str(server.make_url(""))).get_election(1)
    assert len(seen) == 1


@pytest.mark.parametrize("pause_s", [0.02, 3600])
async def test_the_deadline_ends_a_response_that_never_does(connect: Any, pause_s: float) -> None:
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
        return web.json_response({"status": 401, "code": "no-api-key", "detail": ""}, status=401, headers=headers)

    async with RawTestServer(refuse) as server:
        with pytest.raises(Refused, match="no-api-key"):
            await connect(str(server.make_url(""))).get_election(1)


@pytest.mark.parametrize("is_compressed", [False, True])
async def test_a_response_that_is_too_large_or_compressed_is_no_response(
    connect: Any, monkeypatch: pytest.MonkeyPatch, is_compressed: bool
) -> None:
    body, asked = b'{"election_id": 1}'.ljust(200_000), []
    monkeypatch.setattr(clients, "RESPONSE_BYTES_MAX", len(body))

    async def respond(request: web.BaseRequest) -> web.Response:
        asked.append(request.headers.get("Accept-Encoding"))
        if len(asked) > 1:
            return web.Response(body=body.replace(b"1", b"2"))
        if is_compressed:
            return web.Response(body=gzip.compress(gzip.compress(body)), headers={"Content-Encoding": "gzip, gzip"})
        return web.Response(body=body + b" ")

    async with RawTestServer(respond) as server:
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
async def test_the_deadline_ends_a_response_that_drips(
    connect: Any, start: bytes, drop: bytes, is_reused: bool
) -> None:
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
