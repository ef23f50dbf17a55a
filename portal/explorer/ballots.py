"""Lists the ballots of one transaction: their kinds, their outcomes and, for those who may read them, their choices."""

import contextlib
from collections.abc import Sequence

from chain.contracts.elections.records import CastOutcome, Outcome
from chain.election.content import KIND_NAMES, open_marks
from chain.election.question import Question, allows, answers_of
from gateway.service import Gateway
from light.checking.records import Ballot, Refusal
from light.following.pool import NoValidator
from portal.explorer import responses
from portal.explorer.blocks import CONTENTS_MAX, TEXT_MAX, cut
from serving.admission.pacing import Pace


async def ballots_view(
    gateway: Gateway, ballots: Sequence[Ballot], cast: CastOutcome | None, first: int, *, with_choices: bool
) -> list[responses.ShownBallot]:
    """Describe up to CONTENTS_MAX of a transaction's ballots, from position `first`.

    `cast` is the transaction's event, or None if the transaction failed. Choices are left out without `with_choices`,
    and if no validator gives the election's definition.
    """
    page = ballots[first : first + CONTENTS_MAX]
    questions: Sequence[Question] = ()
    if page and with_choices:
        with contextlib.suppress(NoValidator):
            election = await gateway.elections.get(page[0].election)
            questions = () if election is None else election.definition.questions
    shown: list[responses.ShownBallot] = []
    pace = Pace()
    for position, ballot in enumerate(page, first):
        await pace.yield_to_loop()
        outcome = None if cast is None else Outcome(cast.outcomes[position])
        index = None
        if cast is not None and outcome == Outcome.ACCEPTED:
            index = cast.first_index + cast.outcomes.count(Outcome.ACCEPTED, 0, position)
        shown.append(
            {
                "kind": KIND_NAMES.get(ballot.kind, "unknown"),
                "outcome": "reverted" if outcome is None else outcome.name.lower(),
                "says": _in_words(outcome),
                "index": index,
                "choices": _choices(ballot, questions),
            }
        )
    return shown


def _in_words(outcome: Outcome | None) -> str:
    if outcome is None:
        return "not added: the transaction was refused"
    if outcome == Outcome.ACCEPTED:
        return "accepted"  # not "counted": a later ballot may replace it, or its voter may be taken off the roll
    if outcome == Outcome.REPEATED:
        return "repeated: the election has this ballot already"
    return f"not added: {Refusal.of_outcome(outcome).words}"


def _choices(ballot: Ballot, questions: Sequence[Question]) -> list[str] | None:
    """The answer to each question in words. None unless the ballot is open and answers these questions."""
    marks = open_marks(ballot.kind, ballot.content)
    if not questions or marks is None or not allows(questions, marks):
        return None
    answers = zip(questions, answers_of(questions, marks), strict=True)
    return [cut(question.in_words(answer), TEXT_MAX) for question, answer in answers]
