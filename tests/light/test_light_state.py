"""Tests that a gateway saves each tally before showing it, so that it never goes back to an older tally."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from chain.contracts.elections.storage import Roll
from chain.election.result import Sums
from chain.election.state import ElectionState
from chain.genesis import Genesis, domain_of
from light.checking.validator_sets import ValidatorSets
from light.reading import state as state_module
from light.reading.definitions import ProvenTally
from light.reading.state import VerifiedState, Watch, load_state

GENESIS = Genesis(
    chain_id=7770, timestamp=1_700_000_000, validators=(b"\x01" * 20,), gateways=(b"\x02" * 20,), alloc={}
)


def state_in(folder: Path) -> VerifiedState:
    """The state that a gateway would load at its start."""
    return load_state(folder / "verified.json", domain_of(GENESIS), GENESIS)


def tally(block: int, *counts: int) -> ProvenTally:
    sums = Sums(counts, sum(counts), sum(counts))
    return ProvenTally(
        sums, Roll(), sums.voters, b"\x09" * 32, ElectionState.OPEN, block, bytes([block]) * 32, 1_700_000_000 + block
    )


async def test_tally_is_durable_before_it_is_returned(tmp_path: Path) -> None:
    state = state_in(tmp_path)
    for block in range(1, 6):
        told = await state.save_tally(7, tally(block, block, 0))
        assert state_in(tmp_path).tallies == {7: told}


async def test_tally_saved_before_a_crash_wins_over_an_older_one(tmp_path: Path) -> None:
    newest = await state_in(tmp_path).save_tally(7, tally(9, 4, 5))
    restarted = state_in(tmp_path)  # the saved head is older than the tally
    assert await restarted.save_tally(7, tally(3, 1, 1)) == newest
    assert await restarted.save_tally(8, tally(3, 2, 0)) == tally(3, 2, 0)
    assert state_in(tmp_path).tallies == {7: newest, 8: tally(3, 2, 0)}


async def test_saved_state_is_consistent_when_the_follower_is_ahead(tmp_path: Path) -> None:
    state = state_in(tmp_path)
    told = await state.save_tally(7, tally(1, 1, 0))
    # The follower has seen the validators change at height 50, but the saved head is older than that.
    state.sets = ValidatorSets([(1, state.head.validators), (50, (b"\x03" * 20,))])
    newer = await state.save_tally(7, tally(2, 2, 0))
    assert newer != told
    again = state_in(tmp_path)
    assert ({**again.tallies}, again.head, again.sets.latest) == ({7: newer}, state.head, state.head.validators)


async def test_concurrent_tallies_share_writes_and_all_wait_for_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = state_in(tmp_path)
    writes: list[int] = []
    write = state._write

    def counted() -> None:
        writes.append(1)
        write()

    monkeypatch.setattr(state, "_write", counted)

    async def save_and_check(id_: int) -> None:
        told = await state.save_tally(id_, tally(2, id_))
        assert state_in(tmp_path).tallies[id_] == told

    await asyncio.gather(*(save_and_check(id_ % 20) for id_ in range(100)))
    assert 1 <= len(writes) <= 3
    await save_and_check(3)
    assert len(writes) <= 3  # nothing has changed, so nothing is written


async def test_proven_tally_is_returned_even_if_the_write_fails(tmp_path: Path) -> None:
    state = state_in(tmp_path)
    state._path = tmp_path / "missing" / "verified.json"
    assert await state.save_tally(7, tally(1, 1)) == tally(1, 1)
    with pytest.raises(FileNotFoundError):
        await state.save()
    state._path = tmp_path / "verified.json"
    assert await state.save_tally(7, replace(tally(1, 1))) == tally(1, 1)
    assert state_in(tmp_path).tallies == {7: tally(1, 1)}


async def test_only_changes_are_written_and_the_file_stays_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_module, "SLACK_BYTES", 0)
    state, path = state_in(tmp_path), tmp_path / "verified.json"
    state.tallies.update(dict.fromkeys(range(40), tally(1, 1)))
    await state.save()
    whole, inode = path.read_bytes(), path.stat().st_ino
    state = state_in(tmp_path)
    await state.save()
    assert (path.read_bytes(), path.stat().st_ino) == (whole, inode)
    await state.save_tally(7, tally(2, 2))
    assert (path.read_bytes().removeprefix(whole).count(b"\n"), path.stat().st_ino) == (1, inode)
    del state.tallies[8]
    for block in range(3, 120):
        await state.save_tally(7, tally(block, 3))
        assert path.stat().st_size < 2.1 * len(whole)
    assert state_in(tmp_path).tallies == state.tallies
    assert (len(state.tallies), state.tallies[7], state.tallies[9]) == (39, tally(119, 3), tally(1, 1))


async def test_after_a_damaged_line_the_ends_of_all_elections_are_read_again(tmp_path: Path) -> None:
    state, path = state_in(tmp_path), tmp_path / "verified.json"
    state.ends[7] = 1234
    state.watch = Watch(0, 0, 1)
    await state.save()
    assert state_in(tmp_path).watch == state.watch
    path.write_bytes(path.read_bytes().replace(b'"end 7",1234', b'"end 7",1235'))
    again = state_in(tmp_path)
    assert (again.watch, 7 in again.ends) == (None, False)
    again.watch = state.watch
    await again.save()
    assert state_in(tmp_path).watch == state.watch, "only once"


async def test_a_write_that_was_cut_short_loses_nothing_that_came_before_or_after(tmp_path: Path) -> None:
    state, path = state_in(tmp_path), tmp_path / "verified.json"
    await state.save_tally(7, tally(1, 1))
    before = path.stat().st_size
    await state.save_tally(7, tally(2, 2))
    whole = path.read_bytes()
    for size in (*range(before, len(whole), 37), len(whole) - 1):
        path.write_bytes(whole[:size])
        await state_in(tmp_path).save_tally(8, tally(3, 3))
        assert state_in(tmp_path).tallies == {7: tally(1, 1), 8: tally(3, 3)}
