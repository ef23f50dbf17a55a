"""Version 3 of the rules: the grace is counted down, a close ignores dates, and votes for trustees lapse."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain import keyspace
from chain.contracts import trustees
from chain.contracts.elections import counting, storage
from chain.contracts.elections.records import Outcome, read_cast_event
from chain.contracts.elections.storage import Flag
from chain.contracts.proposals import NOBODY, ProposalKind
from chain.election.state import ElectionState
from tests.support.chain.elections import one_of
from tests.support.chain.memory_chain import (
    ABIS,
    ELECTIONS,
    GATEWAY,
    GENESIS,
    KEYS,
    NON_MEMBER,
    OTHER_GATEWAY,
    START,
    TRUSTEES,
    VALIDATORS,
    VALIDATORS_CONTRACT,
    Chain,
    create_election,
    pack,
    word,
)
from tests.support.chain.secret_chain import HOUR, SecretChain

END = START + HOUR


def count_down(chain: Chain, now: int) -> bool | None:
    """Returns whether the step was the last one; None if there was no step."""
    chain.now = now
    receipt = chain.send(NON_MEMBER, ELECTIONS, "countDown", 1)
    assert receipt.succeeded
    event = next(map(ABIS[ELECTIONS].decode_event, receipt.event_logs), None)
    return None if event is None else bool(event[1][1])


@pytest.mark.slow
@settings(max_examples=25)
@given(grace=st.integers(1, 13), pauses=st.lists(st.sampled_from([0, 1, 2, 3, 4, 10**6]), min_size=6, max_size=12))
def test_nobody_shortens_the_grace_and_a_halt_costs_one_step(grace: int, pauses: list[int]) -> None:
    chain = Chain()
    create_election(chain, closes_at=END, grace=grace)
    quarter = (grace + 3) // 4
    steps = [END]
    now = END - 1
    for pause in pauses:
        now += pause
        is_due = len(steps) <= 4 and now >= steps[-1] + quarter
        assert count_down(chain, now) == (len(steps) == 4 if is_due else None)
        steps += [now] * is_due
        is_closed = chain.view(ELECTIONS, "election", 1)[0] == ElectionState.CLOSED
        assert is_closed == (len(steps) == 5) == (storage.read_awaited_end(chain.state(), 1, now) is None)
        assert not is_closed or now >= END + grace
    requested = {int.from_bytes(key[1:], "big") for key in chain.database if key.startswith(keyspace.DUE)}
    assert requested == {END, *(at + quarter for at in steps[:4])}


def test_without_a_grace_the_time_alone_closes() -> None:
    chain = Chain()
    create_election(chain, closes_at=END, grace=0)
    assert count_down(chain, END) is None
    assert chain.view(ELECTIONS, "election", 1)[0] == ElectionState.CLOSED
    assert chain.refusal(GATEWAY, ELECTIONS, "countDown", 2) == ("UnknownElection", (2,))


@pytest.mark.parametrize("ending", [Flag.DELIVERED, Flag.TIMED_OUT])
def test_either_ending_releases_the_trustees_once(ending: Flag) -> None:
    chain = SecretChain()
    chain.create(1)
    chain.create(2)
    assert [count_down(chain, END + at * HOUR) for at in (1, 2, 3)] == [False] * 3
    for key in (GATEWAY, OTHER_GATEWAY):
        chain.send(key, ELECTIONS, "markClient", ending is Flag.DELIVERED)
    assert count_down(chain, END + 4 * HOUR)
    assert chain.stored().flags & (Flag.DELIVERED | Flag.TIMED_OUT) == ending
    assert chain.refusal(GATEWAY, ELECTIONS, "delivered", 1, END)[0] == "ElectionNotOpen"
    assert chain.state().storage(TRUSTEES, 6) == 1, "only the other election waits for trustees"


def test_nothing_is_decrypted_before_the_last_step_and_nothing_is_cast_after_it() -> None:
    chain = SecretChain(trustees=VALIDATORS, trustees_threshold=2, ballots_min=1)
    chain.make_key()
    chain.create(ballots_min=1)
    for step in (1, 2, 3, 4):
        chain.now = END + step * HOUR
        assert chain.cast(chain.ballot(step, [0])) == [Outcome.ACCEPTED]
        assert not counting.may_decrypt(chain.state(), chain.stored(), chain.now)
        count_down(chain, chain.now)
    assert chain.send(KEYS[0], ELECTIONS, "decrypt", 1, chain.part(0)).succeeded
    for call in (("castBatch", 1, pack((word(1), word(1), 2, b""))), ("extend", 1, chain.now + 9), ("close", 1)):
        assert chain.refusal(GATEWAY, ELECTIONS, *call)[0] == "ElectionNotOpen"


@pytest.mark.parametrize(
    ("version", "by_hand", "expected"),
    [(2, True, Outcome.TOO_LATE), (3, True, Outcome.ACCEPTED), (3, False, Outcome.TOO_LATE)],
)
def test_only_a_planned_end_makes_a_revote_too_late(version: int, by_hand: bool, expected: Outcome) -> None:
    chain = Chain(replace(GENESIS, rules=version))
    create_election(chain, closes_at=END, grace=2 * HOUR, revote=True)
    if by_hand:
        chain.send(GATEWAY, ELECTIONS, "close", 1)
    chain.now = END
    late = pack((word(1), word(1), 0, one_of(0)), cast_at=1000 * END - by_hand)
    event = read_cast_event(chain.send(GATEWAY, ELECTIONS, "castBatch", 1, late))
    assert event is not None
    assert list(event.outcomes) == [expected]


@pytest.mark.parametrize(("version", "ceremonies"), [(2, 1), (3, 0)])
def test_a_vote_for_trustees_does_not_return_with_its_validator(version: int, ceremonies: int) -> None:
    chain = SecretChain(version)
    chain.propose(KEYS[:1])
    for kind in (ProposalKind.REMOVE_VALIDATOR, ProposalKind.ADD_VALIDATOR):
        for key in KEYS[1:3]:
            assert chain.send(key, VALIDATORS_CONTRACT, "propose", kind, VALIDATORS[0], NOBODY).succeeded
    chain.propose(KEYS[1:2])
    assert trustees.newest(chain.state()) == ceremonies
    chain.propose(KEYS[:1])
    assert trustees.newest(chain.state()) == 1
