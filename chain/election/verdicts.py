"""Withholds each verdict that sealed ballots could change. Everything that shows a result calls `shown_result`.

Nobody but the organiser's own service can read a sealed ballot. If one open ballot chooses Ada and nine are sealed, the
counts are true, but "Ada is elected" is not known. This rule is apart from `result`, since that file is frozen with the
code that executes blocks. `portal/static/lib/result.js` has a port of both.
"""

from dataclasses import replace

from chain.election.definition import Definition
from chain.election.question import Question
from chain.election.result import QuestionResult, Result, Sums, result_of

# Version 2 differs only for options without votes, and a sealed ballot may have a vote for any of them.
_OLD_COUNT = (
    "This election keeps the count of version 1 of the rules. Whom version 2 would elect depends on the sealed ballots."
)


def shown_result(definition: Definition, sums: Sums, roll_weight: int, *, cancelled: bool = False) -> Result:
    """`result_of`, without the verdicts that the sealed ballots could change. The arguments are the same.

    Such a question keeps its counts. It has no winners and no ties, `passed` and `unfilled` are None, and its `note`
    says why. A question that ranks or scores has no verdict as soon as any ballot is sealed.
    """
    result = result_of(definition, sums, roll_weight, cancelled=cancelled)
    if cancelled or not sums.sealed_weight:
        return result
    weight = sums.sealed_weight
    note = f"No verdict: sealed ballots with a weight of {weight} are not counted, and could change the outcome."
    questions = []
    for question, counted in zip(definition.questions, result.questions, strict=True):
        is_comparable = question.is_summed and definition.kinds != "sealed"
        if is_comparable and _is_certain(definition, question, counted, sums, roll_weight):
            questions.append(counted._replace(note=counted.note and _OLD_COUNT))
        else:
            questions.append(counted.without_winners()._replace(passed=None, note=note))
    return result._replace(questions=tuple(questions))


def _is_certain(
    definition: Definition, question: Question, counted: QuestionResult, sums: Sums, roll_weight: int
) -> bool:
    """Whether the verdict of a question that chooses stays the same, whatever the sealed ballots say.

    They can change the most if they all say the same. So the question is counted again, with all their weight on each
    of the `_threats` in turn.
    """
    alone = replace(definition, questions=(question,))
    blank = [counted.blank_count or 0] if question.blank else []
    for chosen in _threats(question, counted):
        counts = [(one.count or 0) + (sums.sealed_weight if one.option == chosen else 0) for one in counted.results]
        (opened,) = result_of(alone, Sums((*blank, *counts), sums.voters, sums.weight), roll_weight).questions
        if _verdict(opened) != _verdict(counted):
            return False
    return True


def _threats(question: Question, counted: QuestionResult) -> set[int | None]:
    """The choices that are most likely to change a verdict.

    These are a motion's "yes", the best option that has not won, and "none of the above". None stands for a choice that
    only adds to the weight of which a majority is needed, such as a motion's "no".
    """
    if question.majority is not None:
        return {0, None}
    nobody = question.none_of_the_above
    losers = [one for one in counted.results if one.name not in counted.winners and one.option != nobody]
    runner_up = max(losers, key=lambda one: one.count or 0).option if losers else None
    return {runner_up, nobody, None}


def _verdict(result: QuestionResult) -> tuple[set[str], set[str], bool | None]:
    return set(result.winners), set(result.tied), result.passed
