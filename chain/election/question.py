"""A question of an election, and the marks that answer it.

An answer is a row of marks, one byte each, as in Belenios: first a mark for "blank" if the question allows that, then a
mark for each option: 1 if it is chosen, or its rank, or its score; 0 if it is left out. A ballot's marks are the rows
of all questions, one after the other.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple, TypeVar

QUESTIONS_MAX = 32
OPTIONS_MAX = 128
MARKS_MAX = 256
RANKED_OPTIONS_MAX = 30  # of a question that ranks or scores: its marks must fit into one point of the curve
MARK_MAX = 255  # the last rank, and the greatest `max` of scores
UNRANKED = ("last", "ignored")

Mark = TypeVar("Mark")
Answer = Sequence[int] | Mapping[str, int]  # the chosen options' numbers, from 0; or ranks or scores, by name


class InvalidAnswer(ValueError):
    """An answer breaks its question's rule. The message never shows what was chosen."""


class Option(NamedTuple):
    """Something that a voter can choose. `ratio` (like "3/1") is by how much it must beat "none of the above"."""

    name: str
    description: str = ""
    ratio: str | None = None


class Question(NamedTuple):
    """A voter chooses `min` to `max` options. If `blank` is set, the voter may also choose none.

    The `seats` options with the most weight win. If `majority` is set, the question is a motion instead: its first
    option needs more than half ("simple"), or at least a fraction (like "2/3"), of the weight that is not blank.
    `random_order` asks pages to shuffle the options for each voter.

    If `type` is "rank" or "score", the voter gives ranks or scores instead, and `method` finds the winners. `max` is
    then the highest score. Under Schulze's method, options without a rank are "last" or "ignored" (`unranked`). Such
    an answer is blank if it marks nothing. `min`, `blank`, `majority`, and the `max` of ranks, keep their defaults.

    `majority_to_win`, written like `majority`, is what each winner of a question that chooses needs. The option with
    the number `none_of_the_above` is never elected, and each winner must beat it: in votes, or in Schulze's pairs.
    """

    title: str
    options: tuple[Option, ...]
    min: int = 1
    max: int = 1
    blank: bool = False
    seats: int = 1
    majority: str | None = None
    description: str = ""
    random_order: bool = False
    type: str = "choose"
    method: str | None = None
    unranked: str | None = None
    majority_to_win: str | None = None
    none_of_the_above: int | None = None

    @property
    def is_summed(self) -> bool:
        """Whether the sums of the marks give the result. Ranks and scores must be read ballot by ballot."""
        return self.type == "choose"

    @property
    def names(self) -> tuple[str, ...]:
        """The options' names."""
        return tuple(option.name for option in self.options)

    @property
    def marks_count(self) -> int:
        """How many marks an answer has."""
        return self.blank + len(self.options)

    def marks_of(self, answer: Answer) -> bytes:
        """The row of marks of an answer. An empty list does for any blank answer. Raises InvalidAnswer."""
        if self.is_summed:
            if isinstance(answer, Mapping):
                raise InvalidAnswer("expected a list of the chosen options, not ranks or scores")
            return self._chosen(answer)
        if not isinstance(answer, Mapping) and answer:
            raise InvalidAnswer(f"expected an object that gives a {self.type} to options by name, not a list")
        return self._marked(answer if isinstance(answer, Mapping) else {})

    def _marked(self, given: Mapping[str, int]) -> bytes:
        names = self.names
        if not set(given) <= set(names):
            raise InvalidAnswer("a name is not that of an option")
        least, most = (0, self.max) if self.type == "score" else (1, MARK_MAX)
        if len(given) == len(names) and not any(given.values()):
            least = 0  # a whole row of zeros is blank; a single rank 0 would come from counting from 0
        if not all(type(mark) is int and least <= mark <= most for mark in given.values()):
            raise InvalidAnswer(f"each {self.type} must be a whole number from {least} to {most}")
        marks = bytes(given.get(name, 0) for name in names)
        if not self.allows(marks):
            fault = "is given twice" if len(set(given.values())) < len(given) else "is skipped"
            raise InvalidAnswer(f"a rank {fault}, expected 1, 2, 3 and so on without ties or gaps, as STV needs them")
        return marks

    def _chosen(self, chosen: Sequence[int]) -> bytes:
        count = len(self.options)
        if len(set(chosen)) != len(chosen) or not all(0 <= number < count for number in chosen):
            raise InvalidAnswer(f"the chosen options must be different numbers from 0 to {count - 1}")
        marks = bytearray(self.marks_count)
        for number in chosen:
            marks[self.blank + number] = 1
        if self.blank and not chosen:
            marks[0] = 1
        elif not self.min <= len(chosen) <= self.max:
            expected = self.min if self.min == self.max else f"{self.min} to {self.max}"
            raise InvalidAnswer(f"{len(chosen)} options are chosen, expected {expected}")
        return bytes(marks)

    def chosen_in(self, marks: bytes) -> list[int]:
        """The numbers of the options that this question's row of marks chooses."""
        return [number for number, mark in enumerate(marks[self.blank :]) if mark]

    def answer_in(self, marks: bytes) -> Answer:
        """The answer in this question's row of marks: the inverse of `marks_of`. It leaves out marks of 0."""
        if self.is_summed:
            return self.chosen_in(marks)
        return {name: mark for name, mark in zip(self.names, marks, strict=True) if mark}

    def in_words(self, answer: Answer, show: Callable[[str], str] = str) -> str:
        """An answer for people, the best option first; "" if it is empty. `show` formats an option's name."""
        if isinstance(answer, Mapping):
            marked = sorted(answer.items(), key=lambda pair: pair[1], reverse=self.type == "score")
            return ", ".join(f"{show(name)} ({self.type} {mark})" for name, mark in marked)
        return ", ".join(show(self.options[number].name) for number in answer)

    def allows(self, marks: bytes) -> bool:
        """Whether a row of marks obeys the rule.

        A secret ballot's proofs allow exactly these rows if the question chooses, and any row if it ranks or scores.
        """
        if len(marks) != self.marks_count:
            return False
        if self.type == "rank":
            return self.method != "stv" or len(set(marks) - {0}) == len(marks) - marks.count(0) == max(marks)
        if self.type == "score":
            return max(marks) <= self.max
        if max(marks) > 1:
            return False
        if self.blank and marks[0]:
            return sum(marks) == 1
        return self.min <= sum(marks) <= self.max


def marks_count(questions: Sequence[Question]) -> int:
    """How many marks a ballot with these questions has."""
    return sum(question.marks_count for question in questions)


def rows(questions: Sequence[Question], marks: Sequence[Mark]) -> Iterator[tuple[Question, Sequence[Mark]]]:
    """Yield each question with its part of `marks`, which has one item for each mark: a byte, a sum, a ciphertext."""
    at = 0
    for question in questions:
        yield question, marks[at : at + question.marks_count]
        at += question.marks_count


def marks_of(questions: Sequence[Question], answers: Sequence[Answer]) -> bytes:
    """A ballot's marks, from an answer to each question. Raises InvalidAnswer."""
    if len(answers) != len(questions):
        raise InvalidAnswer(f"there are {len(answers)} answers, expected {len(questions)}: one for each question")
    marks = b""
    for number, (question, chosen) in enumerate(zip(questions, answers, strict=True), 1):
        try:
            marks += question.marks_of(chosen)
        except InvalidAnswer as error:
            raise InvalidAnswer(f"question {number}: {error}" if len(questions) > 1 else str(error)) from None
    return marks


def answers_of(questions: Sequence[Question], marks: bytes) -> list[Answer]:
    """The answer to each question: the inverse of `marks_of`."""
    return [question.answer_in(bytes(row)) for question, row in rows(questions, marks)]


def single_choice(answer: Answer) -> int | None:
    """The option's number, if an answer chooses exactly one."""
    return answer[0] if len(answer) == 1 and not isinstance(answer, Mapping) else None


def allows(questions: Sequence[Question], marks: bytes) -> bool:
    """Whether `marks` answers every question by its rule."""
    if len(marks) != marks_count(questions):
        return False
    return all(question.allows(bytes(row)) for question, row in rows(questions, marks))
