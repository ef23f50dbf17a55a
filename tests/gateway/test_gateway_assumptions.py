"""Holds all settings that a gateway accepts together to what any voter would assume.

docs/guides/counting.md names the exceptions, under "What voters may assume". Those that the search excuses are real.
"""

import random
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import permutations
from typing import Any, NamedTuple

import pytest

from chain.election.box import Counted, LastBallots
from chain.election.definition import Definition, InvalidDefinition, question_document, write_definition
from chain.election.question import Question
from chain.election.result import METHODS, QuestionResult, Result, result_of
from gateway.extensions.organising.changes import require_sound
from gateway.messages.problems import Invalid, Problem
from gateway.messages.requests import ElectionBody, OptionBody, QuestionBody
from light.checking.records import create_call
from psephos.commands.election.working import rows_beside_options
from tests.support.gateway.meetings import answer, final_results
from tests.support.gateway.network import Network, until
from tests.support.pages.scripts import run

SETTINGS: dict[str, list[Any]] = {
    "unranked": ["last", "ignored"],
    "min": [0, 0, 1, 2],
    "max": [1, 2, 3, 5],
    "blank": [True, False],
    "seats": [1, 2, 3],
    "majority": [None, None, None, "simple", "1/3", "2/3", "1/1"],
    "majority_to_win": ["simple", "1/3", "1/2", "2/3"],
    "none_of_the_above": [0, 1, 2],
    "random_order": [True, False],
}
SCHULZE = {"type": "rank", "method": "schulze"}
COUNTS = [{}, {}, SCHULZE, SCHULZE, SCHULZE, {"type": "rank", "method": "stv"}, {"type": "score", "method": "star"}]
TEXTS = {"title", "description", "options", "name"}
PAIR: dict[str, Any] = {"title": "Chair", "options": ["Ada", "Bo", "Cy", "None"], **SCHULZE}
PAIR |= {"unranked": "ignored", "none_of_the_above": 3}


class Ballot(NamedTuple):
    """A row of marks, which is empty if the ballot is sealed."""

    marks: bytes
    weight: int


class Held(NamedTuple):
    """An election with one question, and its ballots."""

    definition: Definition
    ballots: list[Ballot]
    roll_weight: int = 0

    @property
    def asked(self) -> Question:
        return self.definition.questions[0]

    def result(self) -> Result:
        box = LastBallots()
        for number, ballot in enumerate(self.ballots):
            box[bytes([number])] = Counted(ballot.marks)
        sums = box.sums(self.definition, lambda voter: self.ballots[voter[0]].weight)
        return result_of(self.definition, sums, self.roll_weight)


# --- generating --------------------------------------------------------------------------------------------------


def accepted(question: dict[str, Any], version: int = 2, **fields: Any) -> Definition:
    """The definition, if a gateway would create it. Raises Problem or InvalidDefinition."""
    body = ElectionBody.read({"election_id": 1, "title": "Title", "questions": [question], **fields})
    definition = replace(body.definition("uuid", 1), version=version)
    write_definition(definition, definition.rules)
    require_sound(definition)
    return definition


def any_definition(chance: random.Random) -> Definition:
    """Offer the gateway one setting after another, and keep those that it accepts. So settings often meet."""
    names, version = "ABCDE"[: chance.randint(2, 5)], chance.choice([1, 2, 2, 2, 2])
    fields = {"roll": True, "quorum": chance.choice([None, None, "1/2"]), "kinds": chance.choice(["open", "both"])}
    question = {"title": "Who?", "options": list(names), **chance.choice(COUNTS)}
    offers = [{name: chance.choice(values)} for name, values in SETTINGS.items() if chance.random() < 0.7]
    chance.shuffle(offers)
    ratios = [chance.choice([None, None, None, "1/1", "3/2", "3/1"]) for _ in names]
    offers.append({"options": [{"name": name, "ratio": ratio} for name, ratio in zip(names, ratios, strict=True)]})
    definition = accepted(question, version, **fields)
    for offer in offers:
        with suppress(Problem, InvalidDefinition):
            definition = accepted(question | offer, version, **fields)
            question |= offer
    return definition


def any_marks(chance: random.Random, asked: Question) -> bytes:
    """Any row that the chain takes; also one that no page makes, like an empty row where there is a mark for blank."""
    count = asked.marks_count
    while True:
        marked = chance.sample(range(count), chance.choice([count, chance.randint(0, count)]))
        marks = bytearray(count)
        for place, option in enumerate(marked, 1):
            if asked.type == "choose":
                marks[option] = 1
            elif asked.type == "score":
                marks[option] = chance.randint(0, asked.max)
            else:
                marks[option] = place if asked.method == "stv" or chance.random() < 0.8 else 1
        if asked.allows(bytes(marks)):
            return bytes(marks)


def elections(seed: int, count: int) -> Iterator[Held]:
    """Few ballots of unequal weights, so that majorities, unanimity and ties are common."""
    chance = random.Random(seed)
    for _ in range(count):
        definition = any_definition(chance)
        for _ in range(30):
            weights = chance.choices([1, 1, 2, 3, 9], k=chance.randint(1, 6))
            ballots = [Ballot(any_marks(chance, definition.questions[0]), weight) for weight in weights]
            if definition.kinds == "both" and chance.random() < 0.3:
                ballots.append(Ballot(b"", chance.randint(1, 3)))
            yield Held(definition, ballots, sum(ballot.weight for ballot in ballots) + chance.choice([0, 5, 20]))


# --- what a voter assumes ----------------------------------------------------------------------------------------


def liking(asked: Question, marks: bytes) -> list[int]:
    """How much a ballot likes each option: 0 if it leaves it out, and the more the better."""
    if asked.type == "rank":
        return [256 - rank if rank else 0 for rank in marks]
    return list(marks[asked.blank :])


def overturned(held: Held, *, excuses: bool = True) -> Iterator[str]:
    """Each option that loses to another, although a majority puts it first, or every ballot above that one."""
    asked, (shown,) = held.asked, held.result().questions
    likings = [(liking(asked, marks), weight) for marks, weight in held.ballots]
    likings = [(liked, weight) for liked, weight in likings if any(liked)]
    total = sum(weight for _, weight in likings)
    for one, other in permutations(range(len(asked.options)), 2):
        if not loses_to(shown, asked.names[one], asked.names[other]):
            continue
        if excuses and (asked.options[one].ratio or one == asked.none_of_the_above or (shown.working or {}).get("lot")):
            continue
        compared = likings
        if excuses and asked.unranked == "ignored":  # a ballot has no opinion on an option that it leaves out
            compared = [(liked, weight) for liked, weight in likings if liked[other]]
        above = sum(weight for liked, weight in compared if liked[one] > liked[other])
        first = sum(weight for liked, weight in compared if sum(mark >= liked[one] for mark in liked) == 1)
        if total and above == total:
            yield f"every ballot prefers {asked.names[one]} to {asked.names[other]}"
        elif 2 * first > total and not (excuses and asked.type == "score"):
            yield f"a majority puts {asked.names[one]} first, and {asked.names[other]} is ahead"


def loses_to(shown: QuestionResult, name: str, other: str) -> bool:
    """Whether the other option is elected and this one is not, or is tied while this one is out."""
    if name in shown.winners:
        return False
    return other in shown.winners or (other in shown.tied and name not in shown.tied)


def unseated(held: Held) -> Iterator[str]:
    """Each winner, or passed motion, that a further ballot for it alone defeats."""
    asked, (shown,) = held.asked, held.result().questions
    if not asked.is_summed or asked.min > 1:
        return
    for name in asked.names[:1] if shown.passed else shown.winners:
        further = Ballot(asked.marks_of([asked.names.index(name)]), 1)
        (then,) = held._replace(ballots=[*held.ballots, further]).result().questions
        if not (then.passed or name in then.winners):
            yield f"a further ballot unseats {name}"


@pytest.mark.parametrize(
    ("seed", "count"), [(0, 40), *(pytest.param(seed, 600, marks=pytest.mark.slow) for seed in (1, 2))]
)
def test_no_accepted_settings_overturn_what_voters_assume(seed: int, count: int) -> None:
    for held in elections(seed, count):
        assert [*overturned(held), *unseated(held)] == [], held


def test_every_setting_is_generated() -> None:
    assert {*QuestionBody.model_fields, *OptionBody.model_fields} == {*SETTINGS, *TEXTS, *SCHULZE, "ratio"}
    assert {one.get("method") for one in COUNTS} == {None, *METHODS}


@pytest.mark.slow
def test_where_each_ticks_at_most_one_the_rows_of_both_sheets_add_up() -> None:
    jobs, expected = [], []
    for held in elections(3, 250):
        if not held.asked.is_summed or held.asked.max > 1:
            continue
        result, asked = held.result(), question_document(held.asked)
        shown, has_sealed = result.questions[0].document(), any(not ballot.marks for ballot in held.ballots)
        rows = rows_beside_options(asked, shown, result.total_weight, has_sealed=has_sealed)
        assert sum(one["count"] for one in shown["results"]) + sum(rows.values()) == result.total_weight, held
        empty = sum(weight for marks, weight in held.ballots if not any(marks))
        assert rows.get("(empty)", 0) == (0 if has_sealed else empty), held
        standing = {"weight": result.total_weight, "hasSealed": has_sealed}
        jobs.append({"job": "beside", "asked": asked, "result": shown, "standing": standing})
        expected.append(list(rows.values()))
    assert len(jobs) > 500
    assert [list(filter(None, one["made"])) for one in run(*jobs)] == expected


@pytest.mark.parametrize(
    ("rule", "votes"),
    [
        ({**SCHULZE, "none_of_the_above": 2, "options": [{"name": "A", "ratio": "3/1"}, "B", "C"]}, "123:2 312:1"),
        ({"type": "score", "method": "star"}, "100:3 054:2"),
        ({"type": "rank", "method": "stv", "seats": 3, "options": [*"ABCDE"]}, "25341:1"),
        ({**SCHULZE, "unranked": "ignored"}, "100:9 210:1"),
    ],
    ids=["a ratio", "scores", "a lot", "no opinion"],
)
def test_the_exceptions_that_the_guide_names_are_real(rule: dict[str, Any], votes: str) -> None:
    """`votes` has rows of marks, each with its weight."""
    definition = accepted({"title": "Who?", "options": ["A", "B", "C"], **rule})
    ballots = [Ballot(bytes(map(int, row)), int(weight)) for row, weight in re.findall(r"(\d+):(\d+)", votes)]
    held = Held(definition, ballots)
    assert not list(overturned(held))
    assert list(overturned(held, excuses=False))


# --- the pair that is refused ------------------------------------------------------------------------------------


def test_the_search_would_find_the_pair() -> None:
    body = ElectionBody.read({"election_id": 1, "title": "Title", "questions": [PAIR]})
    held = Held(body.definition("uuid", 1), [Ballot(bytes([1, 2, 3, 0]), 9), Ballot(bytes([3, 4, 1, 2]), 1)])
    assert "a majority puts Ada first, and Cy is ahead" in overturned(held)
    with pytest.raises(Invalid):
        require_sound(held.definition)


async def test_the_pair_is_refused_unless_its_election_waits_in_the_journal_or_exists(network: Network) -> None:
    body = {"election_id": 1, "title": "Title", "questions": [PAIR]}
    async with network.gateway() as (gateway, api):
        refused = await api.post("/api/elections", body | {"questions": [PAIR | {"unranked": "last"}, PAIR]})
        assert (refused.status_code, gateway.outbox.pending_count) == (422, 0)
        assert "questions[1].unranked" in refused.json()["detail"]
        network.kill_all()
        await gateway.outbox.add(create_call(1, gateway.elections.definition_of(ElectionBody.read(body)))).final(0)
    async with network.gateway() as (gateway, api):
        again = await api.post("/api/elections", body, Prefer="wait=0")
        assert (again.status_code, again.json()["repeated"]) == (202, True)
        assert (await api.post("/api/elections", body | {"election_id": 2}, Prefer="wait=0")).status_code == 422
        network.revive_all()
        await until(lambda: not gateway.outbox.pending_count, "the election is delivered")
        assert (await api.post("/api/elections", body)).status_code == 200
        await answer(api, "ann", [{"Ada": 1, "Bo": 2, "Cy": 3}])
        await answer(api, "cem", [{"Cy": 1, "None": 2, "Ada": 3, "Bo": 4}])
        assert (await final_results(api))["questions"][0]["winners"] == ["Cy"]  # as release 1.1.0 counts it


async def test_only_the_first_request_for_an_election_is_no_repeat(network: Network) -> None:
    body = {"election_id": 1, "title": "Lunch", "options": ["soup"]}
    async with network.gateway() as (gateway, api):
        network.kill_all()
        responses = [await api.post("/api/elections", body, Prefer="wait=0") for _ in range(2)]
        network.revive_all()
        await until(lambda: not gateway.outbox.pending_count, "the election is delivered")
        responses.append(await api.post("/api/elections", body))
    assert [(one.status_code, "repeated" in one.json()) for one in responses] == [
        (202, False),
        (202, True),
        (200, True),
    ]
