"""A recount in partitions agrees with a plain one, and takes no more memory than it has reserved."""

import random
import tracemalloc
from collections.abc import Iterator
from typing import Any

import pytest

from chain.election.box import Counted, LastBallots
from chain.election.content import KIND_OPEN, KIND_SEALED, Paper
from chain.election.result import result_of
from light.checking.records import Ballot
from light.reading.recount import Recount, recount_bytes
from tests.support.chain.elections import definition, question
from tests.support.chain.memory_chain import word
from tests.support.gateway.records import DOMAIN, make_ballot

CHOICE = question("Yes", "No")
RANKING = question(*"ABCDEFGHIJ", type="rank", method="schulze", unranked="last")


def new_recount(*, ranks: bool = False, **fields: Any) -> Recount:
    questions = (CHOICE, RANKING) if ranks else (CHOICE,)
    return Recount(1, Paper(definition(DOMAIN, 1, questions=questions, **fields), bytes(32)), DOMAIN)


def ballots(chance: random.Random, voters: list[int], *, ranks: bool) -> Iterator[Ballot]:
    for cast_at, voter in enumerate(voters):
        marks = CHOICE.marks_of([chance.randrange(2)]) + bytes(chance.sample(range(1, 11), 10) if ranks else ())
        kind = KIND_SEALED if chance.random() < 0.05 else KIND_OPEN
        yield make_ballot(voter, kind=kind, content=marks)._replace(cast_at=cast_at)


@pytest.mark.parametrize("seed", range(3))
def test_the_sums_are_those_of_one_unpartitioned_count(seed: int) -> None:
    chance = random.Random(seed)
    weights = {word(voter): chance.randrange(1, 9) for voter in range(200)}
    log = list(ballots(chance, chance.choices(range(200), k=500), ranks=True))
    recount = new_recount(ranks=True, revote=True, roll=True)
    recount.add_roll(list(weights.items()))
    recount.add_ballots(enumerate(log))
    plain = LastBallots(
        {ballot.nullifier: Counted(ballot.content if ballot.kind == KIND_OPEN else b"") for ballot in log}
    )
    assert recount.sums() == plain.sums(recount.paper.definition, weights.__getitem__)
    recount.add_roll([(key, 0) for key in weights if key not in plain])
    assert not recount.has_errors
    recount.add_roll([(log[0].nullifier, 0)])
    assert recount.has_errors, "a voter was revoked after voting"


def test_a_forbidden_second_ballot_is_found() -> None:
    recount = new_recount()
    recount.add_ballots(enumerate(ballots(random.Random(0), [*range(200), 7], ranks=False)))
    assert (recount.sums().voters, recount.has_errors) == (200, True)


@pytest.mark.slow
@pytest.mark.parametrize(("ranks", "roll"), [(False, False), (False, True), (True, False)])
def test_the_estimate_covers_the_memory(ranks: bool, roll: bool) -> None:
    voters = list(range(10_000))
    recount = new_recount(ranks=ranks, roll=roll)
    tracemalloc.start()
    try:
        for voter in voters if roll else ():
            recount.add_roll([(word(voter), 1)])
        recount.add_ballots(enumerate(ballots(random.Random(0), voters, ranks=ranks)))
        result = result_of(recount.paper.definition, recount.sums(), recount.roll_weight, cancelled=False)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert result.total == len(voters)
    estimate = recount_bytes(recount.paper.definition, len(voters), roll * len(voters))
    free_tuples_bytes = 2_000 * 88  # CPython keeps so many for reuse; they count unless an earlier test has left them
    assert estimate / 3 < peak < estimate * 1.1 + free_tuples_bytes
