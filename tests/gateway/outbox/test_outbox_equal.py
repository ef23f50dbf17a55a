"""Tests that a duplicate of a ballot on the chain resolves to that ballot, under any record id and after a restart."""

from collections.abc import Callable
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest

from gateway.config import BatchConfig
from gateway.elections.ballots import BallotKind
from gateway.outbox.journal import Journal
from gateway.outbox.outbox import Outbox
from light.checking.records import Location
from light.reading.reads import ChainRecord
from tests.support.gateway.network import Network
from tests.support.gateway.records import NOTHING, FragileDisk, idle_outbox, journal_on, make_ballot

LOCATION = Location(7, b"\x07" * 32, b"\x08" * 32)
OWN = make_ballot(1)
STANDING = OWN._replace(record_id=b"\x55" * 32)


@pytest.mark.slow
async def test_restart_remembers_which_duplicate_is_on_the_chain(network: Network) -> None:
    async def known(api: Any, transaction_id: str) -> tuple[Any, ...]:
        response = await api.get("/api/votes/transaction-status", election_id=1, transaction_id=transaction_id)
        shown = response.json()
        return shown["status"], shown.get("record_id"), shown.get("ballot_index"), shown.get("transaction_hash")

    async with network.gateway("first") as (_, api):
        first = (await api.vote("ann", 1, wait=30, transaction_id="one")).json()
    stands = ("confirmed", first["record_id"], 0, first["transaction_hash"])
    async with network.gateway("second") as (_, api):
        again = (await api.vote("ann", 1, wait=30, transaction_id="two")).json()
        assert (again["status"], again["record_id"], again["ballot_index"]) == stands[:3]
        assert await known(api, "two") == stands
    for _ in range(2):  # the second restart reads what the first one wrote
        async with network.gateway("second") as (_, api):
            assert await known(api, "two") == stands
            assert await known(api, "one") == stands
            repeated = (await api.vote("ann", 1, wait=30, transaction_id="two")).json()
            assert (repeated["status"], repeated["record_id"], repeated["ballot_index"]) == stands[:3]
            other = await api.vote("ann", 0, wait=30, transaction_id="three")
            assert (other.status_code, other.json()["standing"]["record_id"]) == (409, first["record_id"])


async def open_on(disk: FragileDisk) -> tuple[Journal, Outbox, BallotKind]:
    journal = journal_on(disk)
    outbox = idle_outbox(journal)
    ballots = outbox.register(BallotKind(NOTHING, NOTHING, NOTHING, BatchConfig()))
    await outbox.recover()
    return journal, outbox, ballots


async def recovered(disk: FragileDisk) -> BallotKind:
    journal, _, ballots = await open_on(disk)
    await journal.stop()
    return ballots


async def settle_as_standing(disk: FragileDisk, once_durable: Callable[[], None] = lambda: None) -> Journal:
    """Accept the ballot OWN, then settle it as a duplicate of STANDING, which has a different record id."""
    journal, outbox, ballots = await open_on(disk)
    entry = outbox.add(OWN)
    await entry.durable()
    once_durable()
    outbox.delivery._take(ballots._settle_as_repeated(entry, ChainRecord(STANDING, 3, LOCATION, 0, 0, 0)))
    await journal.stop()
    return journal


async def test_duplicate_is_journaled_as_the_existing_record() -> None:
    disk = FragileDisk()
    journal = await settle_as_standing(disk)
    assert not any(journal._main._unsettled.values()), "no segment is kept for its sake"
    ballots = await recovered(disk)
    (entry,) = ballots.entries.values()
    assert (entry.record, entry.outcome, entry.index, entry.location) == (STANDING, "repeated", 3, LOCATION)
    assert ballots.by_alias(STANDING.record_id) is entry
    assert ballots.by_alias(OWN.record_id) is entry
    assert ballots.pending_in(OWN.election) == 0


async def test_original_record_id_survives_a_journal_failure_before_settlement() -> None:
    disk = FragileDisk()

    def break_journal() -> None:
        disk.refuse = lambda operation, count, path: path.parts[1] == "journal"

    await settle_as_standing(disk, break_journal)
    ballots = await recovered(disk)
    (entry,) = ballots.entries.values()
    assert (entry.record, entry.location, entry.note) == (STANDING, LOCATION, OWN.record_id)
    assert ballots.by_alias(OWN.record_id) is entry


class Watched(FragileDisk):
    """A disk that remembers its contents before each operation."""

    def __init__(self) -> None:
        super().__init__()
        self.states: list[FragileDisk] = []

    def _step(self, operation: str, path: Path, partly: Callable[[], None] = lambda: None) -> None:
        self.states.append(FragileDisk(files=deepcopy(self.files)))
        super()._step(operation, path, partly)


async def test_ballot_is_recovered_once_after_power_loss_at_any_point() -> None:
    disk = Watched()
    await settle_as_standing(disk)
    seen: list[tuple[bool, bool]] = []
    for state in (*disk.states, FragileDisk(files=disk.files)):
        ballots = await recovered(state)
        if not ballots.entries:
            assert not seen, "before it was acknowledged"
            continue
        (entry,) = ballots.entries.values()
        assert ballots.by_alias(OWN.record_id) is entry
        seen.append((entry.record.record_id == OWN.record_id, entry.pending))
    assert list(dict.fromkeys(seen)) == [(True, True), (False, True), (False, False)]
