"""The client is a good guest in its process: it keeps few resources, and assumes little about what is around it."""

import asyncio
import contextlib
import gc
import json
import logging
import sys
import threading
import time
from collections.abc import AsyncIterator
from decimal import Decimal
from typing import Any

import psutil
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from psephos_client import AsyncClient, Client, OutcomeUnknown, connections
from psephos_client.connections import CONNECTIONS_MAX, IDLE_MAX, IDLE_S_MAX, SPARE_MAX, Connections
from psephos_client.pool import IDLE_TIMEOUT_S_MIN, Gateway, Lane
from tests.support.gateway.network import until
from tests.support.harness.fake_time import on_fake_time

WITHIN_S = 60


class Server:
    """Confirms every vote, and has every election. Its response about the election "held" waits for `release`."""

    url: str
    port: int

    def __init__(self) -> None:
        self.release = asyncio.Event()
        self.delay_s = 0.0
        self.held_count = 0
        self.peers = set[object]()

    async def respond(self, request: web.BaseRequest) -> web.Response:
        assert request.transport is not None
        self.peers.add(request.transport.get_extra_info("peername"))
        body = json.loads(await request.read() or "{}")
        if "held" in request.path_qs:
            self.held_count += 1
            await self.release.wait()
        await asyncio.sleep(self.delay_s)
        taken = {"status": "confirmed", "election_id": 1}
        return web.json_response(taken | {"results": [taken] * len(body.get("votes", ())), "summary": {}})

    @property
    def open_count(self) -> int:
        """The sockets that clients in this process have to it."""
        return sum(bool(one.raddr) and one.raddr.port == self.port for one in psutil.Process().net_connections("tcp4"))


@contextlib.asynccontextmanager
async def serve() -> AsyncIterator[Server]:
    server = Server()
    async with RawTestServer(server.respond) as running:
        server.url = str(running.make_url(""))
        server.port = running.port or 0
        yield server


async def run_python(program: str, *arguments: str) -> tuple[str, str]:
    """The output and the errors of a program that succeeds."""
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", program, *arguments, stdout=pipe, stderr=pipe)
    output, errors = await process.communicate()
    assert process.returncode == 0, errors.decode()
    return output.decode(), errors.decode()


# Votes in different elections share no request, so each wants a connection.
GREENLETS = """
from gevent import monkey; monkey.patch_all()
import gevent, psutil, resource, sys
from psephos_client import Client
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
client = Client(sys.argv[1], timeout_s=600)
jobs = [gevent.spawn(client.submit_choice, "v", number, 0, "t") for number in range(1100)]
print(sum(job.get()["status"] == "confirmed" for job in jobs), len(psutil.Process().net_connections("tcp")))
"""
TASKS = """
import asyncio, psutil, resource, sys
from psephos_client import AsyncClient
resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))
async def main():
    client = AsyncClient(sys.argv[1], timeout_s=600)
    votes = await asyncio.gather(*(client.submit_choice("v", number, 0, "t") for number in range(400)))
    print(sum(vote["status"] == "confirmed" for vote in votes), len(psutil.Process().net_connections("tcp")))
asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.parametrize(("program", "count"), [(GREENLETS, 1_100), (TASKS, 400)], ids=["gevent", "asyncio"])
async def test_more_votes_at_once_than_files_pass_and_leave_few_connections(program: str, count: int) -> None:
    async with serve() as server:
        output, errors = await run_python(program, server.url)
    assert (output, errors) == (f"{count} {IDLE_MAX}\n", "")
    assert len(server.peers) <= CONNECTIONS_MAX


GREENLETS_OF_ONE_THREAD = """
from gevent import monkey; monkey.patch_all(thread=False)
import gevent, sys, threading
from psephos_client import Client, connections
connections.CONNECTIONS_MAX = 2
threading.Event.wait = lambda *_: sys.exit("a greenlet has stopped all the others")
client = Client(sys.argv[1], timeout_s=600)
jobs = [gevent.spawn(client.submit_choice, "v", number, 0, "t") for number in range(8)]
print(sum(job.get()["status"] == "confirmed" for job in jobs))
"""


@pytest.mark.slow
async def test_greenlets_take_turns_also_if_threading_is_not_patched() -> None:
    async with serve() as server:
        assert await run_python(GREENLETS_OF_ONE_THREAD, server.url) == ("8\n", "")


def test_attempts_get_slots_in_the_order_of_their_arrival() -> None:
    gateway = Gateway("a")
    pool = Connections[str]([gateway], lambda: 0)
    turns = [threading.Event() for _ in range(CONNECTIONS_MAX + 3)]
    for turn in turns:
        pool.enter(gateway, turn)
    pool.leave(gateway, turns[-3])  # it waits no longer
    pool.leave(gateway, turns[0])
    pool.enter(gateway, again := threading.Event())
    assert [turn.is_set() for turn in (*turns[-4:], again)] == [True, False, True, False, False]


def test_votes_and_long_polls_leave_slots_to_other_calls_which_overtake_no_vote() -> None:
    gateway = Gateway("a")
    pool = Connections[str]([gateway], lambda: 0)
    turns = {lane: [threading.Event() for _ in range(CONNECTIONS_MAX)] for lane in Lane}
    for lane in Lane:
        for turn in turns[lane]:
            pool.enter(gateway, turn, lane)
    pool.leave(gateway, turns[Lane.VOTES][0])
    half = CONNECTIONS_MAX // 2
    assert [sum(turn.is_set() for turn in turns[lane]) for lane in Lane] == [half, half - SPARE_MAX + 1, SPARE_MAX]


def test_long_polls_get_half_of_the_slots_however_many_others_wait() -> None:
    gateway = Gateway("a")
    pool = Connections[str]([gateway], lambda: 0)
    others = [threading.Event() for _ in range(2 * CONNECTIONS_MAX)]
    polls = [threading.Event() for _ in range(CONNECTIONS_MAX)]
    for turn in (*others, *polls):
        pool.enter(gateway, turn, Lane.LONG_POLL if turn in polls else Lane.OTHER)
    pool.leave(gateway, polls[0])  # it waits no longer
    for turn in (*others[:CONNECTIONS_MAX], polls[1]):
        pool.leave(gateway, turn)
    assert [number for number, turn in enumerate(polls) if turn.is_set()] == list(range(1, CONNECTIONS_MAX // 2 + 2))


@on_fake_time
async def test_calls_that_wait_for_a_result_hold_up_no_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "CONNECTIONS_MAX", 4)
    async with serve() as server, AsyncClient(server.url) as client:
        waiting = [asyncio.create_task(client.get_election_results("held", final=True)) for _ in range(8)]
        await asyncio.sleep(1)
        await client.submit_choice("v", 1, 0, "t", timeout_s=1)
        assert server.held_count == 2
        for call in waiting:
            call.cancel()
        await asyncio.wait(waiting)


@on_fake_time
async def test_a_hung_gateway_takes_only_its_share_and_its_queue_moves_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "CONNECTIONS_MAX", 4)
    async with serve() as hung, serve() as healthy, AsyncClient([hung.url, healthy.url]) as client:
        healthy.release.set()
        calls = asyncio.gather(*(client.get_election("held") for _ in range(40)))
        await asyncio.sleep(1)
        assert hung.held_count == 2
        await client.get_election(1, timeout_s=1)
        await calls
        assert hung.held_count <= 4
        assert hung.open_count == 0, "failed connections are closed"


@on_fake_time
async def test_a_call_that_waits_behind_a_failure_names_the_failure(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(connections, "CONNECTIONS_MAX", 1)
    caplog.set_level(logging.INFO, "psephos_client")
    async with serve() as server, AsyncClient(server.url) as client:
        calls = asyncio.gather(*(client.get_election("held") for _ in range(3)))
        await asyncio.sleep(IDLE_TIMEOUT_S_MIN + 1)
        server.release.set()
        await calls
    assert "was not asked (it has just failed to answer other calls)" in caplog.text


@pytest.mark.parametrize("kind", [Client, AsyncClient])
async def test_a_call_that_gets_no_connection_keeps_its_deadline_and_blames_no_gateway(
    kind: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(connections, "CONNECTIONS_MAX", 1)

    async def get(*given: Any, **named: Any) -> Any:
        if kind is Client:
            return await asyncio.to_thread(client.get_election, *given, **named)
        return await client.get_election(*given, **named)

    async with serve() as server:
        client = kind(server.url)
        held = asyncio.create_task(get("held"))
        await until(lambda: server.held_count == 1, "the only connection is in use", WITHIN_S)
        with pytest.raises(OutcomeUnknown, match=r"was not asked \(all of this client's connections"):
            await get(1, timeout_s=0.2)
        assert client._pool.gateways[0].failures == 0
        assert not [record for record in caplog.records if record.levelno >= logging.WARNING]
        server.release.set()
        await held
        await get(1)
        await (asyncio.to_thread(client.close) if kind is Client else client.close())


@on_fake_time
async def test_time_in_the_queue_is_not_taken_for_a_slow_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "CONNECTIONS_MAX", 1)
    async with serve() as server, AsyncClient(server.url) as client:
        server.delay_s = 2
        await asyncio.gather(*map(client.get_election, range(10)))
        first = asyncio.create_task(client.get_election(1))
        await asyncio.sleep(1)
        with pytest.raises(OutcomeUnknown):
            await client.get_election(2, timeout_s=2.5)  # after 1 s in the queue, too little is left
        await first
        [gateway] = client._pool.gateways
        assert (gateway.failures, gateway.idle_timeout_s) == (0, IDLE_TIMEOUT_S_MIN)


@on_fake_time
async def test_expired_connections_are_closed_also_to_a_gateway_that_is_not_called() -> None:
    async with serve() as first, serve() as second, AsyncClient([first.url, second.url]) as client:
        await asyncio.gather(*(client.get_transaction_receipt("t", 1) for _ in range(3)))  # asks each gateway
        assert (first.open_count, second.open_count) == (3, 3)
        await asyncio.sleep(IDLE_S_MAX)
        await client.get_election(1)
        assert (first.open_count, second.open_count) == (1, 0)


@pytest.mark.slow
@on_fake_time
async def test_a_call_that_is_cancelled_at_any_moment_ends_and_keeps_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "CONNECTIONS_MAX", 1)
    async with serve() as server, AsyncClient(server.url) as client:
        for passes in range(40):
            await client.get_election(1)  # the slot is free
            calls = [asyncio.create_task(client.get_election(1)) for _ in range(2)]
            for _ in range(passes):
                await asyncio.sleep(0)
            cancelled = [call.cancel() for call in calls]
            await asyncio.wait(calls)
            assert [call.cancelled() for call in calls] == cancelled
        await client.close()
        assert server.open_count == 0


INTERRUPTED = """
import psutil, signal, sys
from psephos_client import Client, connections
connections.CONNECTIONS_MAX = 1
client = Client(sys.argv[1])
client.get_election(1)
signal.signal(signal.SIGALRM, signal.default_int_handler)
try:
    signal.setitimer(signal.ITIMER_REAL, 0.2)
    client.get_election("held")
except KeyboardInterrupt:
    print(len(psutil.Process().net_connections("tcp")), client.get_election(1)["status"])
"""


@pytest.mark.slow
async def test_a_keyboard_interrupt_closes_the_connection_and_frees_its_slot() -> None:
    async with serve() as server:
        assert await run_python(INTERRUPTED, server.url) == ("0 confirmed\n", "")


async def test_a_client_that_is_never_closed_leaves_no_connection() -> None:
    async with serve() as server:
        await asyncio.to_thread(lambda: Client(server.url).get_election(1))
        assert server.open_count == 0
        cycle: list[Any] = [AsyncClient(server.url)]
        cycle.append(cycle)
        await cycle[0].get_election(1)
        del cycle
        gc.collect()
        await until(lambda: server.open_count == 0, "the connection is closed", WITHIN_S)


async def test_one_client_serves_many_event_loops_and_each_closes_its_connections_as_it_ends() -> None:
    async with serve() as server:
        client = AsyncClient(server.url)
        for _ in range(2):
            await asyncio.gather(*(asyncio.to_thread(asyncio.run, client.get_election(1)) for _ in range(3)))
            assert server.open_count == 0


LOOPS_THAT_ARE_NEVER_CLOSED = """
import asyncio, gc, psutil, sys, threading
from psephos_client import AsyncClient
client = AsyncClient(sys.argv[1])
lasting = asyncio.new_event_loop()
lasting.run_until_complete(client.get_election(1))
before = psutil.Process().num_fds()
def vote():
    asyncio.new_event_loop().run_until_complete(client.submit_choice("v", 1, 0, "t"))
for _ in range(50):
    vote()
    (thread := threading.Thread(target=vote)).start()
    thread.join()
lasting.run_until_complete(client.get_election(1))
gc.collect()
print(psutil.Process().num_fds() - before)
"""


@pytest.mark.slow
async def test_event_loops_that_are_never_closed_keep_a_bounded_number_of_files() -> None:
    async with serve() as server:
        output, errors = await run_python(LOOPS_THAT_ARE_NEVER_CLOSED, server.url)
    assert int(output) <= 0
    assert not errors


@pytest.mark.parametrize("is_made_before", [False, True])
def test_a_frozen_clock_neither_ends_a_call_at_once_nor_keeps_it_for_ever(
    is_made_before: bool, unused_port: int
) -> None:
    url = f"http://127.0.0.1:{unused_port}"
    earlier = Client(url)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: 1.7e9)  # as freezegun does
        client = earlier if is_made_before else Client(url)
        with pytest.raises(OutcomeUnknown, match="refused"):
            client.submit_choice("v", 1, 0, "t", timeout_s=0.5)


async def test_the_environments_proxy_is_not_used(monkeypatch: pytest.MonkeyPatch, unused_port: int) -> None:
    for name in ("http_proxy", "all_proxy"):
        monkeypatch.setenv(name, f"http://127.0.0.1:{unused_port}")
    monkeypatch.setenv("no_proxy", "")
    timeout_s: Any = Decimal(5)  # as a framework's settings may have it
    async with serve() as server, AsyncClient(server.url, timeout_s=timeout_s) as client:
        await client.get_election(1)
        await asyncio.to_thread(Client(server.url).get_election, 1)


NO_GATEWAY = """
import sys
from psephos_client import Client, OutcomeUnknown
try:
    Client(sys.argv[1:], timeout_s=2).submit_choice("v", 1, 0, "t")
except OutcomeUnknown as error:
    print(error)
"""


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2])
async def test_without_a_gateway_stderr_has_one_warning_and_the_error_asks_whether_one_runs(
    count: int, unused_port: int
) -> None:
    urls = [f"http://127.0.0.1:{unused_port}/{number}" for number in range(count)]
    output, errors = await run_python(NO_GATEWAY, *urls)
    assert "Does a gateway run there?" in output
    warned = [line.partition(" did not answer (")[0] for line in errors.splitlines()]
    assert warned == [f"submit_choice: {url}" for url in urls]


@on_fake_time
async def test_each_outage_has_one_warning_however_many_calls_fail(caplog: pytest.LogCaptureFixture) -> None:
    async with serve() as server, AsyncClient(server.url) as client:
        for outages in (1, 2):
            await asyncio.gather(*(client.get_election("held") for _ in range(5)), return_exceptions=True)
            await client.get_election(1)
            assert [record.levelname for record in caplog.records].count("WARNING") == outages
