"""Version 2 of the rules, beside version 1. An election keeps its version."""

import json

import pytest

from chain.contracts import trustees
from chain.contracts.elections import lifecycle, storage
from chain.contracts.elections.records import Outcome
from chain.election.definition import TIME_MAX
from chain.election.state import ElectionState
from chain.rules import rules, rules_of
from gateway.messages.requests import AHEAD_MAX_S
from tests.support.chain.elections import document, one_of
from tests.support.chain.memory_chain import (
    ELECTIONS,
    GATEWAY,
    KEYS,
    START,
    TRUSTEES,
    VALIDATORS_CONTRACT,
    create_election,
    pack,
    word,
)
from tests.support.chain.secret_chain import HOUR, TRUSTED, SecretChain

both_versions = pytest.mark.parametrize("version", [1, 2])


def cast(chain: SecretChain, voter: int, at_ms: int) -> Outcome:
    packed = pack((word(voter), word(voter), 0, one_of(0)), cast_at=at_ms)
    return Outcome(chain.send(GATEWAY, ELECTIONS, "castBatch", 1, packed).event_logs[0].data[128])


@both_versions
@pytest.mark.parametrize("length", [1, 32, 33])
def test_the_event_of_a_creation_tells_the_version(version: int, length: int) -> None:
    (event,) = create_election(SecretChain(version), title="t" * length).event_logs
    assert lifecycle.version_created(event.data) == version


@both_versions
def test_only_version_1_lets_a_validator_create_elections(version: int) -> None:
    assert create_election(SecretChain(version), key=KEYS[0]).succeeded == (version == 1)


@both_versions
def test_end_and_grace_are_bounded_but_no_tighter_than_by_http(version: int) -> None:
    chain = SecretChain(version)
    assert create_election(chain, closes_at=chain.now + AHEAD_MAX_S, grace=AHEAD_MAX_S).succeeded
    assert chain.send(GATEWAY, ELECTIONS, "extend", 1, TIME_MAX).succeeded == (version == 1)
    assert create_election(chain, 2, closes_at=TIME_MAX).succeeded == (version == 1)
    assert create_election(chain, 3, grace=(1 << 32) - 1).succeeded == (version == 1)


@both_versions
def test_a_ballot_dated_after_the_planned_end(version: int) -> None:
    chain, end = SecretChain(version), START + HOUR
    create_election(chain, closes_at=end, grace=HOUR)
    assert cast(chain, 1, 1000 * START) == Outcome.ACCEPTED
    chain.now = end + 58 * 60
    assert cast(chain, 2, 1000 * end - 1) == Outcome.ACCEPTED
    assert cast(chain, 2, 1000 * end) == Outcome.REPEATED, "a late retry still learns that its ballot counts"
    assert cast(chain, 3, 1000 * end) == (Outcome.ACCEPTED if version == 1 else Outcome.TOO_LATE)
    assert chain.stored().late == version - 1


def test_a_close_by_hand_refuses_no_more_than_before() -> None:
    chain = SecretChain(2)
    create_election(chain, closes_at=START + HOUR, grace=HOUR)
    assert chain.send(GATEWAY, ELECTIONS, "close", 1).succeeded
    assert cast(chain, 1, 1000 * (chain.now + 60)) == Outcome.ACCEPTED


@pytest.mark.parametrize(("ahead_s", "planned_s", "later_s"), [(-50, HOUR, 0), (9, HOUR, 9), (99, HOUR, 15), (9, 4, 3)])
def test_the_time_of_a_close_makes_the_end_only_a_little_later(ahead_s: int, planned_s: int, later_s: int) -> None:
    chain, now = SecretChain(2), START + 100
    create_election(chain, closes_at=now + planned_s, grace=HOUR, revote=True)
    chain.now = now
    assert chain.send(GATEWAY, ELECTIONS, "closeAt", 1, now + ahead_s).succeeded
    assert (chain.head.timestamp, chain.stored().closes_at) == (now, now + later_s)
    assert chain.stored().state_at(now) is ElectionState.DELIVERING
    for name in ("closeAt", "extend"):
        assert chain.refusal(GATEWAY, ELECTIONS, name, 1, now + 2 * HOUR)[0] == "ElectionNotOpen"
    chain.now += later_s
    assert cast(chain, 1, 1000 * (now + later_s) + 999) == Outcome.ACCEPTED
    assert cast(chain, 2, 1000 * (now + later_s + 1)) == Outcome.TOO_LATE


def test_version_1_knows_neither_the_new_call_nor_the_new_field() -> None:
    chain = SecretChain(1)
    assert not create_election(chain, organiser="club").succeeded
    assert create_election(chain).succeeded
    assert chain.refusal(GATEWAY, ELECTIONS, "closeAt", 1, START)[0] == "UnknownFunction"


@both_versions
def test_trustees_are_kept_until_their_last_election_has_ended(version: int) -> None:
    chain = SecretChain(version)
    chain.propose(KEYS[:2])
    chain.create(1)  # before there is a key
    chain.make_key()
    chain.create(2)
    for key in KEYS[:2] * trustees.RECENT_CEREMONIES:
        chain.send(key, TRUSTEES, "propose", [GATEWAY.address], 1)
    assert chain.send(GATEWAY, ELECTIONS, "cancel", 2).succeeded
    assert trustees.is_trustee(chain.state(), TRUSTED[0].address) == (version == 2)
    chain.close(1)  # with too few ballots
    assert not trustees.is_trustee(chain.state(), TRUSTED[0].address)


@both_versions
def test_a_registrar_releases_the_trustees_of_a_lapsed_election_once(version: int) -> None:
    chain = SecretChain(version)
    chain.propose(KEYS[:2])
    chain.make_key()
    chain.create(1)
    for key in KEYS[:2] * trustees.RECENT_CEREMONIES:
        chain.send(key, TRUSTEES, "propose", [GATEWAY.address], 1)
    election = chain.stored()
    chain.now = election.closes_at + election.delivery_grace_s
    assert not chain.send(GATEWAY, ELECTIONS, "delivered", 1, 0).succeeded, "gateways send this as a call that fails"
    assert chain.send(GATEWAY, ELECTIONS, "delivered", 1, election.closes_at).succeeded == (version == 2)
    assert chain.refusal(GATEWAY, ELECTIONS, "delivered", 1, election.closes_at)[0] == "ElectionNotOpen"
    assert (trustees.is_trustee(chain.state(), TRUSTED[0].address), chain.stored()) == (False, election)


def test_a_late_call_releases_no_trustees_who_must_count_or_were_released() -> None:
    chain = SecretChain(2)
    chain.propose(KEYS[:2])
    chain.make_key()
    chain.create(1)
    chain.cast(*(chain.ballot(voter, [0]) for voter in range(1, 6)))
    chain.create(2)
    chain.close(2)
    chain.now = START + 2 * HOUR
    for id_ in (1, 2):
        assert chain.refusal(GATEWAY, ELECTIONS, "delivered", id_, chain.stored(id_).closes_at)[0] == "ElectionNotOpen"


def test_an_election_keeps_its_version_and_a_call_of_version_1_succeeds_after_the_switch() -> None:
    chain = SecretChain(1)
    chain.propose(KEYS[:2])
    chain.make_key()
    chain.create(1, description="Why")
    before, ballot = storage.read_paper(chain.state(), chain.stored()), chain.ballot(1, [0])
    for key in KEYS[:2]:
        chain.send(key, VALIDATORS_CONTRACT, "proposeRules", 2, 1)
    while rules_of(chain.state()) != rules(2):
        chain.take()
    assert chain.send(GATEWAY, ELECTIONS, "create", 3, document(chain.domain, 3)).succeeded
    chain.create(2, description="Why")
    old, new = (storage.read_paper(chain.state(), chain.stored(id_)) for id_ in (1, 2))
    assert (old.text, json.loads(old.text)["description"]) == (before.text, "Why")
    assert json.loads(new.text)["description"] == f"Why\n\nDefinition: 0x{new.hash.hex()}"
    assert chain.cast(ballot, cast_at=1000 * (START + HOUR)) == [Outcome.ACCEPTED]
    assert chain.send(GATEWAY, ELECTIONS, "extend", 1, TIME_MAX).succeeded
    assert [chain.stored(id_).version for id_ in (1, 2, 3)] == [1, 2, 2]
