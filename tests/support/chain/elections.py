"""Definitions of elections for tests, and the marks of their ballots."""

from collections.abc import Sequence
from typing import Any

from hypothesis import strategies as st

from chain.domain import Domain
from chain.election.definition import (
    DEFINITION_BYTES_MAX,
    DESCRIPTION_BYTES_MAX,
    OPTION_BYTES_MAX,
    TEXTS_BYTES_MAX,
    TITLE_BYTES_MAX,
    Definition,
    uuid_of,
    write_definition,
)
from chain.election.question import Option, Question


def question(*names: str, title: str = "Which?", **rule: Any) -> Question:
    """A question with these options. `rule` has further fields of `Question`."""
    return Question(title, tuple(map(Option, names)), **rule)


def definition(
    domain: Domain, id_: int, *, title: str = "Demo", options: Sequence[str] = ("yes", "no", "neither"), **fields: Any
) -> Definition:
    """An election with one question that has these options, unless `fields` of `Definition` say otherwise."""
    defaults: dict[str, Any] = {"roll": fields.get("credentials") == "codes"}
    defaults["questions"] = (question(*options, title=title),)
    return Definition(uuid_of(domain, id_), title, **defaults | fields)


def document(domain: Domain, id_: int, **fields: Any) -> bytes:
    """The document of such a `definition`: the second argument of `create`."""
    return write_definition(definition(domain, id_, **fields))


def at_every_limit(domain: Domain, id_: int, **fields: Any) -> bytes:
    """The longest document, with the longest texts, most questions, options and marks, and the longest proofs."""
    title, description = "t" * TITLE_BYTES_MAX, "d" * DESCRIPTION_BYTES_MAX
    questions = [
        question(*(f"{n:0{OPTION_BYTES_MAX}}" for n in range(count)), min=0, max=count, blank=True)
        for count in (128, 4, 4, 4, *[3] * 28)
    ]
    questions[0] = questions[0]._replace(title=title, description=description, seats=64)
    fields |= {"title": title, "description": description, "texts": (("x", "y" * (TEXTS_BYTES_MAX - 1)),)}
    for number in range(1, len(questions)):
        room = DEFINITION_BYTES_MAX - len(document(domain, id_, questions=tuple(questions), **fields))
        questions[number] = questions[number]._replace(description=description[:room])
    return document(domain, id_, questions=tuple(questions), **fields)


def one_of(choice: int, options: int = 3) -> bytes:
    """The marks that choose one of so many options."""
    return bytes(number == choice for number in range(options))


@st.composite
def questions(draw: st.DrawFn, options_max: int) -> Question:
    """Any valid question with up to so many options."""
    count = draw(st.integers(1, options_max))
    most = draw(st.integers(1, count))
    majority = draw(st.sampled_from([None, None, None, "simple", "1/2", "2/3", "1/1"]))
    least, blank, seats = (
        draw(st.integers(0, most)),
        draw(st.booleans()),
        1 if majority else draw(st.integers(1, count)),
    )
    return question(*map(str, range(count)), min=least, max=most, blank=blank, seats=seats, majority=majority)
