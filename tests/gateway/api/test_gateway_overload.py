"""A gateway under overload: what it refuses and what not, what a refusal means, and what it says."""

import asyncio
import contextlib
import logging
import uuid
from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Any

import orjson
import pytest

from chain.secret.codes import write_code
from chain.secret.group import point_text
from gateway.api.fast_records import ANCHOR, SUBMIT
from gateway.config import LimitsConfig
from gateway.health import conditions, waits
from gateway.service import Gateway
from laboratory.bench import impatient
from laboratory.bench.wire import HttpTarget
from laboratory.chaos.attacks.target import random_source_address
from serving.admission import overload
from serving.admission.overload import SLICE_BYTES, THREAD_SLOTS, WorkQueue
from tests.support.chain.meeting import YES, Meeting
from tests.support.gateway.meetings import MEETING, change, create
from tests.support.gateway.network import Caller, Network, key_for, until
from tests.support.gateway.raw_requests import ROUTED, open_connection, post, read_response, request

pytestmark = pytest.mark.slow

BATCH = "/api/votes/batch"
WAIT = "Prefer: wait=20\r\n"


@pytest.fixture(autouse=True)
def any_wait_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A queue that a test holds shut uses no CPU time, and a slow test machine must not pass for a pause."""
    monkeypatch.setattr(overload, "CPU_S_MIN", 0)
    monkeypatch.setattr(overload, "CATCH_UP_S_MAX", 0)


def loop_queues(gateway: Gateway) -> list[WorkQueue]:
    return [gateway.overload.on_loop(size) for size in (0, SLICE_BYTES)]


def queued(gateway: Gateway) -> int:
    return sum(len(list(one._new)) for one in loop_queues(gateway))


@contextlib.contextmanager
def no_cpu(gateway: Gateway) -> Iterator[None]:
    """Let no request have its turn on the event loop."""
    with pytest.MonkeyPatch.context() as patch:
        for queue in loop_queues(gateway):
            patch.setattr(queue, "_slots", 0)
        yield


def vote(voter: str, **more: object) -> dict[str, object]:
    return {"voter_id": voter, "election_id": 1, "choice": 0, **more}


def every_kind(name: str, headers: str = "") -> list[bytes]:
    """Requests for 203 new ballots and 2 anchors, in the fast lane and beside it."""
    anchors = [{"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1} for _ in range(2)]
    bodies: list[tuple[str, object]] = [(SUBMIT, vote(f"{name} fast")), (ROUTED, vote(f"{name} routed"))]
    bodies += [(SUBMIT, vote(f"{name} handed over", choice=None, choices=[0]))]
    bodies += [(BATCH, {"votes": [vote(f"{name} {number}") for number in range(200)]})]
    bodies += [(ANCHOR, anchors[0]), (ANCHOR.replace("c", "%63"), anchors[1])]
    return [post(path, orjson.dumps(body), headers) for path, body in bodies]


async def ask(api: Caller, *requests: bytes) -> list[tuple[str, dict[str, str], Any]]:
    """Send requests on one connection, each after the response to the one before."""
    reader, writer = await open_connection(api)
    with contextlib.closing(writer):
        responses = []
        for one in requests:
            writer.write(one)
            responses.append(await read_response(reader))
        return responses


async def test_what_waits_too_long_is_refused_keeps_nothing_and_is_named_once(
    network: Network, fast_lane: list[str], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(conditions, "INTERVAL_S", 0.05)
    monkeypatch.setattr(overload, "LASTS_S", 600)
    async with network.gateway() as (gateway, api):
        await api.vote("first")
        accepted = gateway.journal.accepted_count
        caplog.clear()
        with no_cpu(gateway):
            responses = await asyncio.gather(*(ask(api, one, one) for one in every_kind("refused")))
            documented = await api.post("/api/elections/1/ballot", {"code": write_code(0), "choice": 0})
            ready = await api.get("/ready", max_level=1)
            assert (await change(api, "close")).status_code == 200, "an organiser's call never queues"
        for status, headers, problem in (one for both in responses for one in both):
            assert (status, problem["code"]) == ("HTTP/1.1 503 Service Unavailable", "overloaded")
            assert (headers["Retry-After"], headers["Content-Type"]) == ("1", "application/problem+json")
            assert problem | {"request_id": ""} == documented.json() | {"request_id": ""}
            assert problem["request_id"] == headers["X-Request-Id"]
        assert len(gateway.ballots.entries) == 1
        assert not gateway.anchors.kind.entries
        assert gateway.journal.accepted_count <= accepted + 2, "the closing, and the word that all is delivered"
        assert (ready.status_code, ready.json()["concerns"]) == (200, [conditions.OVERLOADED.message])
        assert gateway.overload.refused_count == 13
        assert [one.message for one in caplog.records if one.levelno >= logging.WARNING] == [
            conditions.OVERLOADED.message
        ]
        monkeypatch.setattr(overload, "LASTS_S", 0)
        await until(lambda: not gateway.concerns.conditions() and gateway.waits.default_s(), "the overload is over")


async def test_patient_requests_outlast_refusals_and_those_of_callers_who_left_are_not_stored(
    network: Network, fast_lane: list[str]
) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("first")
        with no_cpu(gateway):
            patient = asyncio.gather(*(ask(api, one) for one in every_kind("patient", WAIT)))
            writers = [(await open_connection(api))[1] for _ in range(6)]
            for writer, one in zip(writers, every_kind("gone", WAIT), strict=True):
                writer.write(one)
            await until(lambda: queued(gateway) == 12, "all are queued")
            for writer in writers:
                writer.close()
            await until(lambda: queued(gateway) == 6, "those of callers who have left are dropped")
            assert (await api.vote("hasty", wait=1)).json()["code"] == "overloaded"
        assert [status[9:12] for ((status, _, _),) in await patient] == ["200"] * 4 + ["202"] * 2
        assert "patient fast" in fast_lane
        assert (len(gateway.ballots.entries), len(gateway.anchors.kind.entries)) == (1 + 203, 2)
        assert gateway.overload.refused_count == 1


async def test_stored_votes_are_not_shed_and_are_answered_pending_once_an_overload_begins(
    network: Network, fast_lane: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overload, "LASTS_S", 600)
    async with network.gateway(limits=LimitsConfig(wait_s=60)) as (gateway, api):
        await api.vote("first")
        network.mining = False
        stored = asyncio.gather(*(ask(api, one) for one in every_kind("stored")[:4]))
        await until(lambda: gateway.outbox.pending_count == 203, "they are stored")
        with no_cpu(gateway):
            assert (await api.vote("hasty", wait=1)).json()["code"] == "overloaded"
            assert [status[9:12] for ((status, _, _),) in await stored] == ["202", "202", "202", "200"]
        ((status, _, shown),) = await ask(api, post(SUBMIT, orjson.dumps(vote("hurried"))))
        assert (status[9:12], shown["status"], fast_lane[-1]) == ("202", "pending", "hurried")
        assert all(one.is_durable for one in gateway.ballots.entries.values())


async def test_a_backlog_and_a_slow_upload_are_no_overload_but_a_backlog_is_not_waited_for(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(waits, "BEHIND_SHARE", 0.025)
    async with network.gateway(limits=LimitsConfig(wait_s=60)) as (gateway, api):
        await api.vote("first")
        network.mining = False
        reader, writer = await open_connection(api)
        slow = request("slow", wait=0)
        writer.write(slow[:-5])
        ((_, _, shown),) = await ask(api, every_kind("backlog")[3])
        assert shown["summary"]["pending"] == 200
        writer.write(slow[-5:])
        assert (await read_response(reader))[2]["status"] == "pending"
        writer.close()
        assert (gateway.waits.is_hurried, gateway.overload.refused_count) == (True, 0)


async def test_secret_votes_that_wait_too_long_for_the_threads_are_refused_whole(network: Network) -> None:
    Meeting(network.node).make_key()
    votes = [vote(str(number), choice=None, answers=YES) for number in range(8)]
    async with network.gateway() as (gateway, api):
        await create(api, kinds="secret")
        for queue in gateway.overload._threads.values():
            assert queue.take(THREAD_SLOTS)
        refused = await asyncio.gather(api.post(SUBMIT, votes[0]), api.post(BATCH, {"votes": votes}))
        assert [one.json()["code"] for one in refused] == ["overloaded"] * 2
        assert not gateway.ballots.entries
        for queue in gateway.overload._threads.values():
            queue.give_back(THREAD_SLOTS)
        assert (await api.post(BATCH, {"votes": votes}, Prefer="wait=20")).json()["summary"]["confirmed"] == 8


async def test_work_is_that_of_a_verified_key_and_else_of_the_forwarded_address(network: Network) -> None:
    (one, first), (other, second) = key_for("vote"), key_for("admin")
    async with network.gateway(api_keys=(first, second), trusted_proxies=("127.0.0.1",)) as (gateway, api):
        senders = [(one, "1.0.0.1"), (one, "1.0.0.2"), (other, "1.0.0.1"), ("forged", "9.9.9.9, 1.0.0.3")]
        senders += [("made up", "8.8.8.8, 1.0.0.3"), ("made up", "1.0.0.3")]
        senders += [("", f"2001:db8:0:{network}::{host}") for network in (1, 2) for host in range(4)]
        with no_cpu(gateway):
            headers = [f"{WAIT}X-API-Key: {key}\r\nX-Forwarded-For: {address}\r\n" for key, address in senders]
            responses = asyncio.gather(*(ask(api, post("/api/elections/1/ballot", b"{}", more)) for more in headers))
            await until(lambda: queued(gateway) == len(senders), "all are queued")
            assert sorted(Counter(ticket.flow for ticket in loop_queues(gateway)[0]._new).values()) == [1, 2, 3, 4, 4]
        await responses


@pytest.mark.parametrize("more", ["", WAIT], ids=["hasty", "patient"])
async def test_a_caller_without_a_key_cannot_shut_out_voters_with_codes(network: Network, more: str) -> None:
    """The caller has one code, whose ballots the gateway must encrypt, and more clients than it has connections."""
    if (source := random_source_address()) is None:
        pytest.skip("this system has only one loopback address")
    (key, entry), meeting, voters = key_for("admin"), Meeting(network.node), range(1, 11)
    admin = {"X-API-Key": key, "Prefer": "wait=20"}
    meeting.make_key()
    async with network.gateway(api_keys=(entry,), limits=LimitsConfig(connections_max=300)) as (_, api):
        await api.post("/api/elections", MEETING | {"kinds": "secret", "credentials": "codes", "revote": True}, **admin)
        roll = [{"credential": point_text(meeting.key_of(voter))} for voter in (0, *voters)]
        assert (await api.post("/api/elections/1/roll", {"add": roll}, **admin)).status_code == 200
        target = HttpTarget.of(api.url, "/api/elections/1/ballot")

        def ballot(voter: int, number: int, headers: str = "") -> bytes:
            body = {"code": write_code(voter), "answers": YES, "transaction_id": f"{voter} {number}"}
            return target.post(orjson.dumps(body), headers=headers)

        attacker, honest = impatient.Caller(target, source, give_up_s=60), impatient.Caller(target, give_up_s=60)
        attack = asyncio.create_task(attacker.insist(partial(ballot, 0, headers=more), 320, 120))
        try:
            await until(lambda: attacker.outcomes[impatient.SILENT], "the attacker has taken all connections", 60)
            for voter in voters:
                await honest.send(ballot(voter, 0))
        finally:
            attack.cancel()
            await asyncio.wait([attack])
        assert honest.outcomes[impatient.ACCEPTED] >= 9, honest.outcomes


async def test_queued_requests_of_one_address_cannot_hold_all_connections(network: Network) -> None:
    if (source := random_source_address()) is None:
        pytest.skip("this system has only one loopback address")
    async with network.gateway(limits=LimitsConfig(connections_max=8)) as (gateway, api):
        greedy = impatient.Caller(HttpTarget.of(api.url), source, give_up_s=60)
        with no_cpu(gateway):
            held = asyncio.gather(*(greedy.send(request(str(number), wait=20)) for number in range(8)))
            await until(lambda: queued(gateway) == 8, "all connections are taken")
            other = asyncio.create_task(api.vote("other", wait=20))
            await until(lambda: greedy.outcomes or other.done(), "one of them has to go")
        assert (await other).status_code == 200
        await held
        assert greedy.outcomes == {impatient.ACCEPTED: 7, impatient.SILENT: 1}
        assert len(gateway.ballots.entries) == 8
