"""Delivery to the chain: no record starves, no record overtakes one it depends on, and no voter counts twice."""

import asyncio
import time
from functools import cache
from types import SimpleNamespace
from typing import Any

import pytest

from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.elections.records import CAST_BATCH
from chain.election.content import KIND_SEALED, KIND_SECRET
from chain.election.state import ElectionState
from chain.genesis import GAS_LIMIT
from chain.rules import NEWEST, rules
from chain.transaction import usable_gas
from gateway.anchors.kind import AnchorKind
from gateway.config import AnchorsConfig, BatchConfig, ElectionsConfig
from gateway.elections.ballots import KEY_CHECKED, BallotKind
from gateway.elections.calls import CallKind
from gateway.elections.contents import KIND_CHOICE
from gateway.elections.creations import Creations
from gateway.outbox.delivery import WOKEN_AT_ONCE, Delivery
from gateway.outbox.entry import Entry, wait_until_final
from gateway.outbox.outbox import Outbox
from gateway.outbox.sender import PendingTransaction
from light.checking.records import ANCHORS_ABI, ELECTIONS_ABI, Anchor, CallRecord, Location, Refusal
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection
from light.reading.finding import Consistency
from tests.support.chain.meeting import Meeting
from tests.support.gateway.network import Network, until
from tests.support.gateway.records import add_durably, idle_outbox, make_ballot


@cache
def knowing(kinds: str, **fields: Any) -> Any:
    """A registry for which every election is known, and takes ballots of these kinds."""
    meeting = Meeting().create(kinds, keyed=False, **fields)
    election = ProvenElection(meeting.stored, meeting.paper, ElectionState.OPEN)
    return SimpleNamespace(
        known=lambda _: election, key_fits=lambda _: True, creations=Creations(), rules=rules(NEWEST)
    )


async def make_outbox(
    *, gather_ms: int = 0, ballots_max: int = 2, elections: Any = None, chain: Any = None
) -> tuple[Outbox, BallotKind]:
    """An outbox with all three kinds of records. By default, every election is known and takes open ballots."""
    elections = elections or knowing("both")
    chain = chain or RevertingChain(b"")
    member: Any = SimpleNamespace(allows=lambda *_: True)
    outbox = idle_outbox(chain=chain)
    outbox.register(CallKind(chain, lambda: rules(NEWEST), lambda _: None, bytes(20)))
    outbox.register(AnchorKind(chain, member, AnchorsConfig(), lambda _: None))
    config = BatchConfig(gather_ms=gather_ms, ballots_max=ballots_max)
    ballots = outbox.register(BallotKind(chain, elections, member, config))
    await outbox.recover()
    return outbox, ballots


def due(outbox: Outbox, in_flight: int = 0) -> PendingTransaction | None:
    found = outbox.delivery._next_transaction(in_flight)
    return found if isinstance(found, PendingTransaction) else None


@pytest.mark.parametrize("is_weighted", [False, True])
async def test_a_transaction_holds_no_more_secret_ballots_than_a_block(is_weighted: bool) -> None:
    outbox, ballots = await make_outbox(
        ballots_max=500, elections=knowing("secret", roll=is_weighted, revote=is_weighted)
    )
    ballots._secret_pace.ballots_max = 500
    await add_durably(outbox, *(make_ballot(number, kind=KIND_SECRET, content=bytes(1_696)) for number in range(500)))
    pending = due(outbox)
    assert pending is not None
    assert 0.8 * usable_gas(GAS_LIMIT) < pending.gas_limit < usable_gas(GAS_LIMIT)


async def test_a_caller_is_not_woken_late_behind_batches_and_records_without_callers() -> None:
    outbox, _ = await make_outbox()
    delivery, entries = outbox.delivery, await add_durably(outbox, *map(make_ballot, range(2_000)))
    callers = [asyncio.create_task(wait_until_final(own, 60)) for own in (entries[:1_000], entries[-1:])]
    waker = asyncio.create_task(delivery._wake_callers())
    await until(lambda: entries[-1].waiters, "both wait")
    delivery.settle(entries, Location(1, bytes(32), bytes(32)))
    for _pass in range(5):
        await asyncio.sleep(0)
    assert all(one.done() for one in callers)
    waker.cancel()


async def test_waiting_callers_are_woken_in_small_groups() -> None:
    outbox, _ = await make_outbox()
    delivery, entries = outbox.delivery, await add_durably(outbox, *map(make_ballot, range(2_000)))
    done: list[int] = []

    async def caller(number: int) -> None:
        await entries[number].final(60)
        done.append(number)

    callers = [asyncio.create_task(caller(number)) for number in range(len(entries))]
    waker = asyncio.create_task(delivery._wake_callers())
    await until(lambda: all(entry.waiters for entry in entries), "all wait")
    delivery.settle(entries, Location(1, bytes(32), bytes(32)))
    for _pass in range(5):  # let all tasks run five times
        await asyncio.sleep(0)
    assert len(done) <= 5 * WOKEN_AT_ONCE
    await asyncio.gather(*callers)
    assert done == list(range(2_000))
    waker.cancel()


@pytest.mark.parametrize("order", [1, -1])
async def test_unchecked_plain_choice_is_never_sent_to_a_secret_election(order: int) -> None:
    """The gateway accepted a plaintext vote before it knew that the election is secret. The vote must not be sent."""
    outbox, _ = await make_outbox(elections=knowing("secret"))
    ballots = [make_ballot(1, kind=KIND_CHOICE), make_ballot(2, kind=KIND_SECRET)]
    choice, encrypted = (await add_durably(outbox, *ballots[::order]))[::order]
    assert [pending.entries for _pass in range(3) if (pending := due(outbox))] == [[encrypted]]
    assert choice.refusal is not None
    assert choice.refusal.name == "KindNotAllowed"


async def test_calls_anchors_and_ballots_take_turns() -> None:
    outbox, _ = await make_outbox()
    anchors = [Anchor(bytes([n]) * 32, bytes(32), 1, "") for n in range(50)]
    calls = [CallRecord(to, b"create") for to in (ELECTIONS, ANCHORS)]
    await add_durably(outbox, *anchors, *map(make_ballot, range(6)), *calls)
    sent = []
    while (pending := due(outbox)) is not None:
        kind = {ANCHORS: "anchor", ELECTIONS: "ballots"}[pending.to]
        sent.append("call" if pending.data == b"create" else kind)
    assert sent[:7] == ["call", "anchor", "ballots", "call", "anchor", "ballots", "anchor"]
    assert (sent.count("anchor"), sent.count("ballots")) == (50, 3)


async def test_lone_ballot_waits_for_a_batch_only_if_the_last_batch_had_several() -> None:
    outbox, _ = await make_outbox(gather_ms=10_000)
    await add_durably(outbox, make_ballot(0))
    assert due(outbox, 1) is None, "something is under way"
    assert due(outbox) is not None
    await add_durably(outbox, make_ballot(1))
    await add_durably(outbox, make_ballot(2))
    assert due(outbox) is not None
    await add_durably(outbox, make_ballot(3))
    assert due(outbox) is None, "the last ones were two"


@pytest.mark.parametrize(("last_ms_ago", "other_election"), [(80, False), (1, False), (80, True)])
async def test_ballots_wait_for_answered_callers_if_all_callers_wait(last_ms_ago: int, other_election: bool) -> None:
    outbox, ballots = await make_outbox(gather_ms=10_000, ballots_max=20)
    now_ms = time.time_ns() // 1_000_000

    def enqueue(numbers: range, ms_ago: int, election: int = 1) -> None:
        entries = [Entry(ballots, make_ballot(number, election=election), now_ms - ms_ago) for number in numbers]
        for entry in entries:
            outbox._insert(entry)
        outbox.delivery.enqueue(entries)

    enqueue(range(8), 100)
    ballots.queues[1].since_s -= 60
    first = due(outbox)
    assert first is not None
    enqueue(range(8, 12), last_ms_ago, 2 if other_election else 1)
    for queue in ballots.queues.values():
        queue.since_s -= 60
    ballots.on_returned(first)
    second = due(outbox)
    if last_ms_ago == 1 or other_election:
        assert second is not None, "some callers do not wait, or vote in another election"
        return
    assert second is None, "the eight answered callers may call again"
    enqueue(range(12, 20), 0)
    second = due(outbox)
    assert second is not None, "all have called"
    assert len(second.entries) == 12


@pytest.mark.parametrize("vote", [{"choice": 0}, {"choice": None, "encrypted_vote": "sealed"}], ids=["open", "sealed"])
async def test_unchecked_ballots_under_a_wrong_key_are_never_cast(network: Network, vote: dict[str, Any]) -> None:
    """A gateway cannot check its master secret during an outage, so it does that later, before delivering ballots."""
    async with network.gateway("one") as (_, api):
        assert (await api.vote("ann", 1, wait=20)).status_code == 200
    network.kill_all()
    async with network.gateway("two", secret=bytes([6] * 32)) as (gateway, api):
        unseen = await api.vote("ann", transaction_id="again", wait=0, **vote)
        assert (unseen.status_code, unseen.json()["status"]) == (202, "pending")
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "its end is known", 20)
        status = await api.get("/api/votes/transaction-status", election_id=1, transaction_id="again")
        assert status.json()["status"] == "rejected"
        assert status.json()["reason"].startswith("KeyMismatch")
        result = (await api.get("/api/votes/results", election_id=1)).json()
        assert (result["total"], result["pending"]) == (1, 0)


@pytest.mark.usefixtures("blind_acceptance")
async def test_unchecked_ballots_for_an_unknown_election_are_rejected_with_the_reason(network: Network) -> None:
    network.kill_all()
    async with network.gateway(elections=ElectionsConfig()) as (gateway, api):
        unseen = await api.vote("ann", 0, transaction_id="nowhere", wait=0)
        assert unseen.status_code == 202
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "its end is known", 20)
        status = await api.get("/api/votes/transaction-status", election_id=1, transaction_id="nowhere")
        assert (status.json()["status"], status.json()["reason"].partition(":")[0]) == ("rejected", "UnknownElection")


async def test_pending_ballots_are_counted_by_election() -> None:
    outbox, ballots = await make_outbox()
    entries = await add_durably(outbox, *(make_ballot(n, election=n % 3) for n in range(9)))
    assert [ballots.pending_in(n) for n in range(4)] == [3, 3, 3, 0]
    outbox.delivery.reject(entries[0], Refusal.unnamed("no"))
    outbox._on_lost([entries[3]])
    assert [ballots.pending_in(n) for n in range(3)] == [1, 3, 3]
    assert outbox.pending_count == 7


class RevertingChain:
    """A fake chain reader. It returns `reason` for a failed transaction, and reports every anchor as missing."""

    block_time_s = round_trip_s = 0.0

    def __init__(self, reason: bytes) -> None:
        self.reason = reason

    async def revert_data(self, *_: object) -> bytes:
        return self.reason

    async def find_anchor(self, batch_id: bytes, consistency: Consistency) -> None:
        assert consistency is Consistency.AT_HEAD, "one validator's word is not enough"


async def failed(delivery: Delivery, entries: list[Entry[Any]], to: bytes) -> None:
    """Deliver entries in a transaction that fails in a final block."""
    block = SimpleNamespace(header=SimpleNamespace(number=7, hash=bytes(32)))
    pending = PendingTransaction(to, CAST_BATCH, 1_000, entries)
    delivery.on_included(
        SimpleNamespace(  # type: ignore[arg-type]
            pending=pending,
            block=block,
            receipt=SimpleNamespace(succeeded=False),
            encoded_receipt=b"",
            gas_used=1,
        )
    )


async def test_election_creation_is_retried_while_no_validator_answers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gateway.outbox.queries.ASK_AGAIN_S", 0.001)
    asked: list[int] = []

    async def make(election: int) -> bool:
        asked.append(election)
        if len(asked) < 3:
            raise NoValidator("all are gone")
        return False

    chain = RevertingChain(ELECTIONS_ABI.revert("UnknownElection", 1).data)
    outbox, _ = await make_outbox(elections=SimpleNamespace(ensure=make, creations=Creations()), chain=chain)
    delivery, entries = outbox.delivery, await add_durably(outbox, *map(make_ballot, range(4)))
    await failed(delivery, entries, ELECTIONS)
    await until(lambda: outbox.pending_count == 0, "their end is known")
    assert {entry.refusal and entry.refusal.name for entry in entries} == {"UnknownElection"}
    assert len(asked) == 3
    await delivery.tasks.stop()


@pytest.mark.parametrize("kind", ["ballots", "anchor"])
async def test_records_are_retried_after_a_forged_revert_reason(kind: str) -> None:
    outbox, _ = await make_outbox(chain=RevertingChain(ANCHORS_ABI.revert("AnchorExists", bytes(32), bytes(32)).data))
    records = [make_ballot(n) for n in range(4)] if kind == "ballots" else [Anchor(b"\x01" * 32, bytes(32), 1, "")]
    delivery, entries = outbox.delivery, await add_durably(outbox, *records)
    await failed(delivery, entries, ELECTIONS if kind == "ballots" else ANCHORS)
    if kind == "anchor":
        await until(lambda: entries[0].attempts == 1, "it backs off")
        assert entries[0].pending, "and is tried again"
    else:
        again = delivery._again
        await until(lambda: sum(len(pending.entries) for pending in again) == 4, "all of them go again, in halves")
    await delivery.tasks.stop()


async def test_long_refusal_reason_is_truncated() -> None:
    outbox, _ = await make_outbox()
    (entry,) = await add_durably(outbox, make_ballot(1))
    outbox.delivery.reject(entry, Refusal.unnamed("no " * 1_000_000))
    assert entry.refusal is not None
    assert 0 < len(entry.refusal.words) <= 500


async def test_without_the_key_an_unchecked_ballot_does_not_travel_behind_a_checked_one() -> None:
    keyless = SimpleNamespace(**vars(knowing("both")) | {"key_fits": lambda _: False})
    outbox, _ = await make_outbox(ballots_max=10, elections=keyless)
    sealed = [make_ballot(number, kind=KIND_SEALED, content=b"sealed") for number in range(3)]
    first, unchecked, last = await add_durably(outbox, *sealed)
    first.note = last.note = KEY_CHECKED
    assert [pending.entries for pending in iter(lambda: due(outbox), None)] == [[first], [last]]
    assert unchecked.refusal is not None
    assert unchecked.refusal.name == "KeyMismatch"
