"""Tests an election's roll: adding, revoking, weights, freezing, and what past heights show."""

from hashlib import sha256
from typing import Any

import pytest

from chain.contracts.elections.records import Outcome, read_cast_event
from chain.contracts.elections.roll import WEIGHT_MAX, pack_entries
from chain.secret import group
from tests.support.chain.elections import one_of
from tests.support.chain.memory_chain import (
    ABIS,
    ELECTIONS,
    GATEWAY,
    OTHER_GATEWAY,
    START,
    Chain,
    create_election,
    pack,
    word,
)


def entries(*pairs: tuple[int, int]) -> bytes:
    return pack_entries((word(voter), weight) for voter, weight in pairs)


def change(chain: Chain, *pairs: tuple[int, int], freeze: bool = False) -> None:
    data = ABIS[ELECTIONS].encode_call("changeRoll", 1, freeze, entries(*pairs))
    assert chain.take([chain.sign(GATEWAY, ELECTIONS, data, gas_limit=400_000_000)])[0].succeeded


def refused(chain: Chain, *pairs: tuple[int, int]) -> tuple[str, tuple[Any, ...]]:
    return chain.refusal(GATEWAY, ELECTIONS, "changeRoll", 1, False, entries(*pairs))


def ballot(voter: int) -> bytes:
    return pack((word(voter), word(voter), 0, one_of(0)))


@pytest.fixture(params=[False, True], ids=["first ballot counts", "revote"])
def chain(request: pytest.FixtureRequest) -> Chain:
    made = Chain()
    create_election(made, roll=True, revote=request.param, opens_at=START + 10, closes_at=START + 20, grace=10)
    change(made, (3, 30), (1, 10), (2, 20))
    made.now = START + 10
    made.take()
    return made


def test_the_roll_is_a_hash_chain_that_counts_changes_after_the_opening(chain: Chain) -> None:
    before = chain.head.number
    change(chain, (1, 10), (2, 0), (4, 5))  # the first entry says what holds already
    listed, digest = [(3, 30), (1, 10), (2, 20), (2, 0), (4, 5)], bytes(32)
    for voter, weight in listed:
        digest = sha256(digest + word(voter) + weight.to_bytes(8, "big")).digest()
    assert chain.view(ELECTIONS, "roll", 1) == (5, 3, 45, 2, digest, False)
    assert chain.view(ELECTIONS, "rollEntries", 1, 0, 99) == entries(*listed)
    assert chain.view(ELECTIONS, "rollEntries", 1, 0, 99, height=before) == entries(*listed[:3])
    for height, weights in ((before, [10, 20, 30, 0]), (-1, [10, 0, 30, 5])):
        assert [chain.view(ELECTIONS, "weightOf", 1, word(voter), height=height) for voter in (1, 2, 3, 4)] == weights


def test_a_call_with_one_forbidden_entry_changes_nothing(chain: Chain) -> None:
    change(chain, (2, 0))
    chain.send(GATEWAY, ELECTIONS, "castBatch", 1, ballot(1))
    assert refused(chain, (9, 1), (1, 0)) == ("VoterHasVoted", (1,))
    assert refused(chain, (9, 1), (2, 20)) == ("VoterRevoked", (1,))
    assert refused(chain, (9, 1), (3, 31)) == ("WeightFixed", (1, 30))
    assert refused(chain, (9, 1), (8, 0)) == ("NotOnRoll", (1,))
    assert refused(chain, (9, 1), (9, 0)) == ("VoterNamedTwice", (1,))
    for weight in (WEIGHT_MAX - 39, (1 << 64) - 1):
        assert refused(chain, (9, weight))[0] == "RollFull"
    assert chain.view(ELECTIONS, "weightOf", 1, word(9)) == 0
    change(chain, (9, WEIGHT_MAX - 40))


@pytest.mark.parametrize("ballot_is_first", [True, False])
def test_the_order_in_a_block_decides_between_a_ballot_and_a_revocation(chain: Chain, ballot_is_first: bool) -> None:
    encode = ABIS[ELECTIONS].encode_call
    cast = chain.sign(GATEWAY, ELECTIONS, encode("castBatch", 1, ballot(1)))
    revoke = chain.sign(OTHER_GATEWAY, ELECTIONS, encode("changeRoll", 1, False, entries((1, 0))))
    order = 1 if ballot_is_first else -1
    of_cast, of_revocation = chain.take([cast, revoke][::order])[::order]
    event = read_cast_event(of_cast)
    assert event is not None
    expected = (Outcome.ACCEPTED, False, 10) if ballot_is_first else (Outcome.NOT_ON_ROLL, True, 0)
    assert (event.outcomes[0], of_revocation.succeeded, chain.view(ELECTIONS, "tally", 1)[0][0]) == expected


@pytest.mark.parametrize("error", ["RollFrozen", "ElectionNotOpen"])
def test_after_a_freeze_or_the_end_only_exact_repeats_succeed(chain: Chain, error: str) -> None:
    change(chain, (2, 0), freeze=error == "RollFrozen")
    chain.now += 10 * (error == "ElectionNotOpen")
    before = chain.view(ELECTIONS, "roll", 1)
    change(chain, (3, 30), (1, 10), (2, 20))
    change(chain, (2, 0), freeze=error == "RollFrozen")
    assert refused(chain, (4, 1))[0] == refused(chain, (1, 0))[0] == refused(chain, (1, 10))[0] == error
    assert chain.view(ELECTIONS, "roll", 1) == before
    assert chain.view(ELECTIONS, "weightOf", 1, word(2)) == 0


def test_a_call_has_at_most_a_thousand_whole_entries(chain: Chain) -> None:
    many = [(voter, 1) for voter in range(100, 1_101)]
    for packed in (entries(*many), entries((9, 1))[:-1]):
        result = chain.run(ELECTIONS, "changeRoll", 1, False, packed, sender=GATEWAY.address)
        assert (ABIS[ELECTIONS].decode_error(result.output) or ("",))[0] == "InvalidCalldata"
    change(chain, *many[:-1])
    assert chain.view(ELECTIONS, "rollEntries", 1, 60, 200) == entries(*many[57:257])


def test_a_roll_needs_its_election_to_have_one_and_credentials_to_be_points() -> None:
    chain = Chain()
    create_election(chain, 1)
    create_election(chain, 2, credentials="codes")
    assert refused(chain, (1, 1)) == ("NoRoll", (1,))
    assert chain.view(ELECTIONS, "weightOf", 1, word(1)) == 1
    for key in (group.IDENTITY, bytes(32), word(2)[::-1]):
        packed = pack_entries([(group.GENERATOR, 1), (key, 1)])
        assert chain.refusal(GATEWAY, ELECTIONS, "changeRoll", 2, False, packed) == ("InvalidCredential", (1,))
