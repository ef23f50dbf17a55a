"""Concurrent votes share a request, and each caller gets what it would have got alone."""

import asyncio
import contextlib
import json
import sys
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gateway.config import ValidatorCallsConfig
from psephos_client import AsyncClient, Client, OutcomeUnknown, PsephosError, Refused, batching, calls, groups
from psephos_client.delivery import Delivery
from psephos_client.pool import Call, Gateway, GatewayResponse, NoResponse, SendAlone, Share, SharedResult, Steps
from psephos_client.sharing import SHARED_VOTES_FIRST, SHARED_VOTES_MAX, VOTE_BYTES_MAX
from tests.support.chain.meeting import Meeting
from tests.support.gateway.network import key_for, until
from tests.support.gateway.scripted_gateways import World, batches, problem
from tests.support.gateway.two_gateways import two_sites
from tests.support.harness.fake_time import EPOCH_S, on_fake_time

# -- against real gateways: the oracle is a client of its own for each caller

Cast = tuple[str, Any, str]  # voter, choice and transaction id
# These differ between two elections that are alike, so only their types are compared.
UNIQUE = {"election_id", "record_id", "tracker", "transaction_hash", "block_hash", "block_number", "ballot_index"}
UNIQUE |= {"request_id", "validator"}


def comparable(end: Any) -> Any:
    if isinstance(end, PsephosError):
        return type(end), str(end), end.code, comparable(end.problem)
    if isinstance(end, dict):
        return {name: type(value) if name in UNIQUE else comparable(value) for name, value in end.items()}
    return end


@pytest.fixture
def paths(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The path of each attempt of any client."""
    seen = []
    attempt = Call.attempt

    def watch(call: Call, gateway: Gateway, request: Any, *more: Any) -> Any:
        seen.append(request.path)
        return attempt(call, gateway, request, *more)

    monkeypatch.setattr(Call, "attempt", watch)
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("kind", [{}, {"revote": True}, {"roll": True}, {"kinds": "secret"}], ids=str)
@on_fake_time
async def test_each_caller_gets_what_it_gets_alone(tmp_path: Path, kind: dict[str, Any], paths: list[str]) -> None:
    key, entry = key_for("admin")
    reader, readers_entry = key_for("read")
    async with two_sites(tmp_path) as (network, site, _):
        if kind.get("kinds") == "secret":
            Meeting(network.node).make_key()
        await site.start(api_keys=[entry, readers_entry], rpc=ValidatorCallsConfig())

        async def alone(vote: Cast, api_key: str, options: Any) -> Any:
            async with AsyncClient(site.api.url, api_key) as own:
                return await own.submit_choice(vote[0], 1, *vote[1:], **options)

        async def compare(*votes: Cast, api_key: str = key, **options: Any) -> list[Any]:
            """Cast the votes in election 1 alone, and in election 2 together. Returns each code or status."""
            paths.clear()
            expected = await asyncio.gather(*(alone(vote, api_key, options) for vote in votes), return_exceptions=True)
            assert "/api/votes/batch" not in paths
            async with AsyncClient(site.api.url, api_key) as shared:
                casts = (shared.submit_choice(vote[0], 2, *vote[1:], **options) for vote in votes)
                ends: list[Any] = await asyncio.gather(*casts, return_exceptions=True)
            assert paths.count("/api/votes/batch") == 1
            assert list(map(comparable, ends)) == list(map(comparable, expected))
            return [end.code if isinstance(end, PsephosError) else end["status"] for end in ends]

        async with AsyncClient(site.api.url, key) as client:
            for id_ in (1, 2):
                election: Any = {"election_id": id_, "title": "t", "options": ["Ada", "Bo"], **kind}
                await client.create_election(election | {"closes_at": EPOCH_S + 9_000}, wait=True)
                if kind.get("roll"):
                    await client.change_roll(id_, add=[{"voter_id": name} for name in "abcdefgh"], wait=True)
            said = await compare(("a", "Ada", "1"), ("b", 1, "2"), ("b", 1, "2"), ("c", "Cy", "3"), ("x", 0, "4"))
            assert said[:3] == ["confirmed"] * 3
            await compare(("a", "Bo", "5"), ("b", 1, "2"), ("c", 0, "1"), ("d", 0, "7"), wait=True)
            await compare(("a", "Ada", "1"), ("b", 1, "6"))
            assert (await compare(("a", "Ada", "1"), ("e", "\ud83d", "8")))[0] == "confirmed"
            assert await compare(("f", 0, "9"), ("g", 0, "10"), api_key=reader) == ["scope-missing"] * 2
            assert await compare(("f", 0, "9"), ("g", 0, "10"), api_key="wrong") == ["no-api-key"] * 2
            await site.cut_off()
            assert await compare(("f", 0, "9"), ("f", 0, "9"), ("g", 0, "10")) == ["pending"] * 3
            await site.catch_up()
            for id_ in (1, 2):
                await client.close_election(id_, wait=True)
            await compare(("g", 0, "10"), ("h", 0, "11"), timeout_s=5)


@pytest.mark.slow
@on_fake_time
async def test_shared_votes_leave_a_dead_gateway_and_one_that_is_cut_off(tmp_path: Path, unused_port: int) -> None:
    async with two_sites(tmp_path) as (_, first, second):
        await first.start(rpc=ValidatorCallsConfig())
        await second.start(rpc=ValidatorCallsConfig())
        async with AsyncClient(first.api.url) as organiser:
            await organiser.create_election({"election_id": 1, "title": "t", "options": ["Ada", "Bo"]}, wait=True)
        await first.cut_off()
        for earlier in (f"http://127.0.0.1:{unused_port}", first.api.url):
            async with AsyncClient([earlier, second.api.url]) as client:
                names = [f"{earlier}-{number}" for number in range(8)]
                ends = await asyncio.gather(*(client.submit_choice(name, 1, 0, name) for name in names))
                assert [(end["status"], end["transaction_id"]) for end in ends] == [("confirmed", n) for n in names]


@pytest.mark.slow
@on_fake_time
async def test_shared_votes_keep_the_warning_that_they_have_created_their_election(tmp_path: Path) -> None:
    async with (
        two_sites(tmp_path) as (network, _, _),
        network.gateway() as (_, api),
        AsyncClient(api.url) as client,
    ):
        ends = await asyncio.gather(*(client.submit_choice(name, 7, 0, name) for name in "abc"))
    assert ["election 7 did not exist" in (end.get("warning") or "") for end in ends] == [True] * 3


# -- against a scripted server

Respond = Callable[[list[str]], Awaitable[web.Response | None]]  # gets the transaction ids; None confirms them


@contextlib.asynccontextmanager
async def serving(respond: Respond | None = None) -> AsyncIterator[tuple[AsyncClient, list[list[str]]]]:
    """A client, and the transaction ids of each request that its server has got."""
    requests: list[list[str]] = []

    async def handle(request: web.BaseRequest) -> web.Response:
        body = await request.json()
        ids = [vote["transaction_id"] for vote in body.get("votes", [body])]
        requests.append(ids)
        if respond and (response := await respond(ids)) is not None:
            return response
        results = [{"status": "confirmed", "election_id": 1, "transaction_id": id_} for id_ in ids]
        return web.json_response({"results": results, "summary": {}} if "votes" in body else results[0])

    async with RawTestServer(handle) as server, AsyncClient(str(server.make_url(""))) as client:
        yield client, requests


def start(client: AsyncClient, id_: object, election: object = 1, **options: Any) -> asyncio.Task[Any]:
    return asyncio.create_task(client.submit_choice("v", str(election), 0, str(id_), **options))


def error(status: int, code: str, **headers: str) -> web.Response:
    return web.json_response({"status": status, "code": code, "detail": "No."}, status=status, headers=headers)


@on_fake_time
async def test_requests_grow_to_their_limit_and_each_caller_gets_its_own_response() -> None:
    async with serving() as (client, requests):
        for size in (SHARED_VOTES_FIRST, SHARED_VOTES_MAX):
            requests.clear()
            ends = await asyncio.gather(*(start(client, number) for number in range(300)))
            assert [end["transaction_id"] for end in ends] == list(map(str, range(300)))
            assert set(map(len, requests)) == {size}


@on_fake_time
async def test_other_elections_other_deadlines_and_large_votes_go_alone() -> None:
    large = "x" * VOTE_BYTES_MAX
    async with serving() as (client, requests):
        others = start(client, "other", 2), start(client, "hurried", timeout_s=1), start(client, large)
        await asyncio.gather(start(client, "a"), *others, start(client, "b", "0x1", wait=True))
    assert sorted(requests) == [["a", "b"], ["hurried"], ["other"], [large]]


@on_fake_time
async def test_votes_do_not_wait_for_a_request_in_flight() -> None:
    async def hold_the_first(ids: list[str]) -> None:
        if "a" in ids:
            await until(lambda: len(requests) == 2, "the second request")

    async with serving(hold_the_first) as (client, requests):
        first = asyncio.gather(start(client, "a"), start(client, "b"))
        await until(lambda: requests, "the first request")
        await asyncio.gather(first, start(client, "c"), start(client, "d"))
    assert requests == [["a", "b"], ["c", "d"]]


@pytest.mark.slow
@pytest.mark.parametrize("fails_over", [False, True])
@on_fake_time
async def test_votes_that_arrive_one_by_one_keep_up_with_slow_blocks(
    fails_over: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("psephos_client.connections.CONNECTIONS_MAX", 16)
    began_s = time.monotonic()

    async def next_block(_: list[str]) -> None:
        await asyncio.sleep(4 - (time.monotonic() - began_s) % 4)

    async def fail_later(ids: list[str]) -> web.Response | None:
        await next_block(ids)
        return web.Response(status=502) if fails_over and time.monotonic() > began_s + 22 else None

    async with (
        serving(fail_later) as (first, _),
        serving(next_block) as (second, _),
        AsyncClient([one._pool.gateways[0].url for one in (first, second)]) as client,
    ):
        votes = []
        for number in range(800):
            votes.append(start(client, number))
            await asyncio.sleep(0.05)
        _, waiting = await asyncio.wait(votes, timeout=20)
        await asyncio.gather(*votes)
    assert not waiting


@pytest.mark.parametrize("vote_s", [0.05, 0.2])
@on_fake_time
async def test_votes_that_are_slow_to_encrypt_never_time_out(vote_s: float) -> None:
    working = 0

    async def encrypt(ids: list[str]) -> None:
        nonlocal working
        working += 1
        await asyncio.sleep(min(working, 2) * vote_s * len(ids))  # two batches share a gateway's threads
        working -= 1

    async with serving(encrypt) as (client, requests):
        for count in (2, 200, 200):
            await asyncio.gather(*(start(client, number) for number in range(count)))
    assert sum(map(len, requests)) == 402
    assert len(requests) < 100


@pytest.mark.parametrize("is_sent", [False, True])
@on_fake_time
async def test_a_cancelled_caller_harms_no_other(is_sent: bool) -> None:
    async with serving(lambda _: asyncio.sleep(1)) as (client, requests):
        first, *others = [start(client, name) for name in "abc"]
        await (until(lambda: requests, "the request") if is_sent else asyncio.sleep(0))
        first.cancel()
        assert [end["status"] for end in await asyncio.gather(*others)] == ["confirmed"] * 2
    assert requests == [["a", "b", "c"]]


@pytest.mark.parametrize("is_sent", [False, True])
@on_fake_time
async def test_nothing_is_left_when_all_callers_are_cancelled(is_sent: bool) -> None:
    async with serving(lambda _: asyncio.sleep(1)) as (client, requests):
        callers = [start(client, name) for name in "ab"]
        await (until(lambda: requests, "the request") if is_sent else asyncio.sleep(0))
        (open_groups,) = (one._open for one in client._groups.values())
        senders = [task for task in asyncio.all_tasks() if "TaskGroups" in repr(task)]
        for caller in callers:
            caller.cancel()
        await asyncio.wait([*callers, *senders])
        assert [sender.cancelled() for sender in senders] == [True]
        assert not open_groups


@on_fake_time
async def test_a_busy_gateway_gets_no_request_before_its_retry_after_and_then_single_ones() -> None:
    times_s = []

    async def busy_at_first(_: list[str]) -> web.Response | None:
        times_s.append(time.monotonic())
        return error(429, "too-many-requests", **{"Retry-After": "3"}) if len(times_s) == 1 else None

    async with serving(busy_at_first) as (client, requests):
        await asyncio.gather(start(client, "a"), start(client, "b"))
    assert sorted(requests) == [["a"], ["a", "b"], ["b"]]
    assert times_s[1] - times_s[0] >= 3


@pytest.mark.parametrize(
    ("code", "raised"),
    [("not-durable", OutcomeUnknown), ("journal-full", Refused), (None, OutcomeUnknown)],
)
@on_fake_time
async def test_a_vote_that_a_shared_request_may_have_left_is_not_called_refused(
    code: str | None, raised: type[PsephosError]
) -> None:
    async def fail_and_refuse(ids: list[str]) -> web.Response:
        if len(ids) == 1:
            return error(422, "not-valid")
        item = {"status": "not_taken", "code": code, "reason": ""}
        return web.json_response({"results": [item, item], "summary": {}}) if code else web.Response(status=403)

    async with serving(fail_and_refuse) as (client, _):
        ends = await asyncio.gather(start(client, "a"), start(client, "b"), return_exceptions=True)
    assert list(map(type, ends)) == [raised] * 2


@pytest.mark.parametrize(("level", "raised"), [(3, Refused), (4, OutcomeUnknown), (5, OutcomeUnknown)])
@on_fake_time
async def test_the_first_votes_code_does_not_speak_for_a_batch_if_the_disk_fails(
    level: int, raised: type[PsephosError]
) -> None:
    async def take_none_and_refuse(ids: list[str]) -> web.Response:
        if len(ids) == 1:
            return error(422, "not-valid")
        return web.json_response({"status": 503, "code": "journal-full", "detail": "No.", "level": level}, status=503)

    async with serving(take_none_and_refuse) as (client, _):
        ends = await asyncio.gather(start(client, "a"), start(client, "b"), return_exceptions=True)
    assert list(map(type, ends)) == [raised] * 2

    world = World(a=[problem(503, "journal-full", level=level), problem(401, "no-api-key")])
    with pytest.raises(raised):
        world.run(calls.submit_votes, [{"election_id": 42, "transaction_id": name} for name in "ab"])


@on_fake_time
async def test_shared_votes_fail_over_at_once_if_a_proxy_gets_no_response() -> None:
    async def time_out(_: list[str]) -> web.Response:
        return web.Response(status=504)

    async def note_limit(_: list[str]) -> None:
        limits.append(client._pool.paces["1"].votes)

    limits: list[float] = []
    async with (
        serving(time_out) as (first, requests),
        serving(note_limit) as (second, moved),
        AsyncClient([one._pool.gateways[0].url for one in (first, second)]) as client,
    ):
        await asyncio.gather(start(client, "a"), start(client, "b"))
    assert limits[0] < SHARED_VOTES_FIRST
    assert requests == moved == [["a", "b"]]


@on_fake_time
async def test_the_wait_for_a_connection_does_not_shrink_the_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("psephos_client.connections.CONNECTIONS_MAX", 1)
    async with serving(lambda _: asyncio.sleep(0.2)) as (client, requests):
        await asyncio.gather(*(start(client, number) for number in range(20 * SHARED_VOTES_FIRST)))
        requests.clear()
        await asyncio.gather(*(start(client, number) for number in range(SHARED_VOTES_MAX)))
    assert list(map(len, requests)) == [SHARED_VOTES_MAX]


@on_fake_time
async def test_only_one_vote_finds_out_whether_a_gateway_is_back() -> None:
    async with serving() as (client, requests):
        client._pool.gateways[0].failures = 1
        await asyncio.gather(start(client, "a"), start(client, "b"))
    assert sorted(requests) == [["a"], ["b"]]


# -- threads


class Interrupted(BaseException):
    """Like `gevent.Timeout`."""


def in_threads(count: int, work: Callable[[int], Any], monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Each thread's result or error. The first that yields does so until all have joined its group.

    A sleep of 0 s yields to nobody, as is usual in Python 3.10.
    """
    all_joined = threading.Event()
    join = groups._Group.join

    def watch(group: Any, step: Share) -> int:
        position = join(group, step)
        if position == count - 1:
            all_joined.set()
        return position

    monkeypatch.setattr(groups._Group, "join", watch)
    monkeypatch.setattr(time, "sleep", lambda seconds: seconds and all_joined.wait(30))
    with ThreadPoolExecutor(count) as threads:
        ends = [threads.submit(work, number) for number in range(count)]
    return [end.exception() or end.result() for end in ends]


async def test_threads_share_a_request(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving() as (other, requests):
        with Client(other._pool.gateways[0].url) as client:
            now_s = client._pool.clock()
            client._pool.clock = lambda: now_s  # a thread that is held up has less time left, and would go alone
            ends = await asyncio.to_thread(
                in_threads, 8, lambda n: client.submit_choice("v", 1, 0, str(n)), monkeypatch
            )
    assert [end["transaction_id"] for end in ends] == list("01234567")
    assert list(map(len, requests)) == [8]


async def test_threads_that_wait_for_a_connection_share_the_next_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("psephos_client.connections.CONNECTIONS_MAX", 1)

    def waiting() -> int:
        return sum(len(group.votes) for one in client._groups.values() for group in list(one._open.values()))

    async def hold_the_first(ids: list[str]) -> None:
        if ids == ["a"]:
            for count, id_ in enumerate("bcd", 1):
                later.append(asyncio.create_task(asyncio.to_thread(client.submit_choice, "v", 1, 0, id_)))
                await until(lambda: waiting() == count, "the vote waits")  # noqa: B023

    later: list[asyncio.Task[Any]] = []
    async with serving(hold_the_first) as (other, requests):
        with Client(other._pool.gateways[0].url) as client:
            await asyncio.to_thread(client.submit_choice, "v", 1, 0, "a")
            await asyncio.gather(*later)
    assert requests == [["a"], ["b", "c", "d"]]


GREENLETS = """
from gevent import monkey; monkey.patch_all(thread={patches_threads})
import gevent, sys
from psephos_client import Client
client = Client(sys.argv[1], timeout_s=600)
client._pool.clock = lambda now_s=client._pool.clock(): now_s
jobs = [gevent.spawn(client.submit_choice, "v", 1, 0, str(number)) for number in range(8)]
print(*(job.get()["transaction_id"] for job in jobs))
"""


@pytest.mark.slow
@pytest.mark.parametrize(("patches_threads", "sizes"), [(True, [8]), (False, [1] * 8)])
async def test_greenlets_share_a_request_if_they_can_wait_for_each_other(
    patches_threads: bool, sizes: list[int]
) -> None:
    async with serving() as (other, requests):
        command = sys.executable, "-c", GREENLETS.format(patches_threads=patches_threads), other._pool.gateways[0].url
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        output, _ = await process.communicate()
    assert output == b"0 1 2 3 4 5 6 7\n"
    assert list(map(len, requests)) == sizes


def share(left_s: float) -> Share:
    def send(votes: Sequence[bytes]) -> Steps[list[SharedResult]]:
        yield from ()
        return [GatewayResponse(200, {})] * len(votes)

    return Share(Gateway("a"), "key", b"", 100, left_s, send)


def test_the_others_go_on_alone_if_the_sending_thread_is_interrupted(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(steps: Steps[Any]) -> Any:
        next(steps, None)
        raise Interrupted

    gathering = groups.ThreadGroups()
    ends = in_threads(3, lambda _: gathering.share(share(60), interrupt), monkeypatch)
    assert ends.count(SendAlone(may_be_kept=True)) == 2
    assert not gathering._open


def test_a_thread_waits_no_longer_than_its_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    has_left = threading.Event()
    gathering = groups.ThreadGroups()

    def work(_: int) -> SharedResult:
        result = gathering.share(share(0), lambda _: [SendAlone(has_left.wait(30))] * 2)
        has_left.set()
        return result

    assert set(in_threads(2, work, monkeypatch)) == {SendAlone(True), NoResponse("TimeoutError", was_sent=True)}


# -- submit_votes


@pytest.mark.parametrize("trouble", ["none", "unreadable", "unavailable", "pending"])
def test_the_work_of_submit_votes_is_linear(monkeypatch: pytest.MonkeyPatch, trouble: str) -> None:
    monkeypatch.setattr("psephos_client.failover.BATCH_VOTES_MAX", 20)
    monkeypatch.setattr(batching, "BATCH_VOTES_MAX", 20)
    looks = 0
    is_open = Delivery.is_open.fget  # type: ignore[attr-defined]

    def count(delivery: Delivery) -> Any:
        nonlocal looks
        looks += 1
        return is_open(delivery)

    monkeypatch.setattr(Delivery, "is_open", property(count))

    def looks_for_each(votes_count: int) -> float:
        seen: set[int] = set()

        def respond(request: Any) -> Any:
            ids = [vote["transaction_id"] for vote in json.loads(request.body)["votes"]]
            is_new = ids[0] not in seen
            seen.update(ids)
            if trouble == "unreadable" and any(id_ % 100 == 99 for id_ in ids):
                return problem(400, "not-json")
            if trouble == "unavailable" and is_new:
                return problem(503, "no-validator")
            return batches(lambda _: {"status": "pending" if trouble == "pending" and is_new else "confirmed"})(request)

        before = looks
        votes = [{"election_id": 42, "voter_id": id_, "transaction_id": id_} for id_ in range(1, votes_count + 1)]
        World(a=[respond]).run(calls.submit_votes, votes, wait=True)
        return (looks - before) / votes_count

    assert looks_for_each(2_400) < 1.5 * looks_for_each(600)
