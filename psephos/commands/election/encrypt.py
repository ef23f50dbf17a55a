"""`psephos election encrypt`: makes a ballot on the voter's own computer, without a network."""

import argparse
import base64
import re
import sys
from collections.abc import Sequence
from pathlib import Path

from chain.election import signed
from chain.election.content import KIND_SECRET, KIND_SIGNED, tracker
from chain.election.question import Answer, Question, marks_of
from chain.election.state import ElectionState
from chain.errors import CommandError, as_command_error
from chain.secret import archive
from chain.secret.archive import InvalidArchive
from chain.secret.ballot import UnsupportedElection
from chain.secret.group import multiply_base
from chain.secret.packed import encrypt_and_pack
from light.checking.record_check import CheckedRecord
from light.reading.definitions import option_number
from psephos.commands.election.verify import ANY_CODE_FITS, ask_credential, check_with_options, network_mark, opened
from psephos.helpers.trust import add_trust_options
from serving.disk.keyfiles import random_scalar

_MARKED = re.compile(r"(.+)=(\d{1,9})", re.ASCII | re.DOTALL)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Verifies an election's record (GET /api/elections/ID/record), asks for the voter's link or code, and prints "
        "the ballot. Send it to POST /api/elections/ID/ballot as `encrypted_vote`, or as `signed_vote` if the election "
        "is open. The network, the answers and the ballot's tracker are shown on standard error."
    )
    parser.add_argument("file", type=Path, metavar="FILE", help="the election's record")
    parser.add_argument(
        "--choice",
        action="append",
        default=[],
        metavar="[N:]OPTION",
        help="a chosen option, by name or by number from 0; may be repeated. If there are several questions, N is the "
        "question's number, from 1. A question without a choice is left blank. To rank, name the options in your "
        "order, or give OPTION=RANK. To score, give OPTION=SCORE",
    )
    add_trust_options(parser)


def run(options: argparse.Namespace) -> int:
    """Print the ballot in Base64."""
    checked = _read(options)
    paper = checked.paper
    questions = checked.paper.definition.questions
    answers = _answers(questions, options.choice)
    with as_command_error(ValueError):
        marks = marks_of(questions, answers)
    for number, (question, chosen) in enumerate(zip(questions, answers, strict=True), 1):
        _say(f"{number}. {question.title}: {question.in_words(chosen) or '(none)'}")
    credential = ask_credential(checked, _say)
    _check_voter(checked, multiply_base(credential))
    if paper.form is None:
        kind = KIND_SIGNED
        name = "signed_vote"
        ballot = signed.sign_ballot(paper.hash, credential, marks, random_scalar)
    else:
        kind = KIND_SECRET
        name = "encrypted_vote"
        ballot = encrypt_and_pack(paper.form, credential, marks, random_scalar)
    print(base64.b64encode(ballot).decode())
    _say(f"Send this as `{name}`, and keep its tracker: `psephos election verify --tracker` finds it in the record.")
    _say(f"Tracker: {tracker(paper.form, b'', b'', kind, ballot)}")
    return 0


def _read(options: argparse.Namespace) -> CheckedRecord:
    """Verify the record, and say whose it is. Raises CommandError unless a voter can make a ballot from it."""
    with (
        as_command_error(UnsupportedElection, prefix=f"{options.file} cannot be checked: "),
        as_command_error(InvalidArchive, prefix=f"{options.file} is not valid: "),
        opened(options.file) as (first, read),
    ):
        if first.name == archive.FIRST_NAME:
            raise CommandError(
                f"{options.file} is a bare archive, which does not prove whose key it has: "
                "use the election's record (GET /api/elections/ID/record)"
            )
        checked, is_trusted = check_with_options(first, read, options)
    head, facts, paper, _ = checked
    if not paper.definition.has_credentials:
        raise CommandError(f"election {facts.stored.id} is neither secret nor has codes: send plain `answers`")
    if facts.state not in (ElectionState.SCHEDULED, ElectionState.OPEN):
        raise CommandError(f"election {facts.stored.id} takes no more ballots: it is {facts.state.name.lower()}")
    if not paper.signed_bytes:
        raise CommandError("the trustees have no key yet: fetch the record again later")
    advice = "the one that you named" if is_trusted else "go on only if your slip shows the same"
    _say(f"Network {network_mark(head.genesis_hash)}: {advice}")
    _say(f"Election {facts.stored.id}: {paper.definition.title}")
    if not paper.definition.roll:
        _say(f"Warning: {ANY_CODE_FITS}")
    if facts.trustees is None:
        _say("This election is open: everybody can read your vote.")
    else:
        _say(
            f"Any {facts.trustees.threshold} of its {len(facts.trustees.shares)} trustees together can read your vote."
        )
        if checked.box.has_unequal_weights:
            _say("Warning: voters have unequal weights here. So the result alone can reveal how you voted.")
    if paper.definition.is_shuffled:
        _say("After the count, your ranks and scores are public, without your name. Rare ones can identify you.")
    return checked


def _answers(questions: Sequence[Question], choices: Sequence[str]) -> list[Answer]:
    """The answer to each question. Raises CommandError."""
    given: list[list[str]] = [[] for _ in questions]
    numbers = [str(number) for number in range(1, len(questions) + 1)]
    for choice in choices:
        number, colon, option = choice.partition(":")
        if len(questions) == 1 and (choice in questions[0].names or number != "1" or not colon):
            number = "1"
            option = choice
        elif not colon or number not in numbers:
            raise CommandError(f"--choice {choice!r}: expected N:OPTION, where N is a question from 1 to {numbers[-1]}")
        given[int(number) - 1].append(option)
    return [
        [_option(question, text) for text in texts] if question.is_summed else _marks(question, texts)
        for question, texts in zip(questions, given, strict=True)
    ]


def _option(question: Question, text: str) -> int:
    if (found := option_number(question.names, text)) is None:
        raise CommandError(f"{text!r} is not one of the options: {', '.join(question.names)}")
    return found


def _marks(question: Question, texts: Sequence[str]) -> dict[str, int]:
    """Read texts like OPTION=MARK. An option without a mark gets the rank after the one before it."""
    marks = dict[str, int]()
    mark = 0
    for text in texts:
        if text not in question.names and (parts := _MARKED.fullmatch(text)):
            option = parts[1]
            mark = int(parts[2])
        elif question.type == "rank":
            option = text
            mark = mark + 1
        else:
            raise CommandError(f"--choice {text!r}: expected OPTION=SCORE, with a score from 0 to {question.max}")
        if (name := question.names[_option(question, option)]) in marks:
            raise CommandError(f"--choice {text!r}: {name!r} has a {question.type} already")
        marks[name] = mark
    return marks


def _check_voter(checked: CheckedRecord, public: bytes) -> None:
    """Raise CommandError if the record shows that the chain would refuse this voter's ballot."""
    if not checked.box.weight_of(public):
        raise CommandError("this code is not on the roll: check it, or fetch the record again if the code is new")
    if public in checked.box.voters and not checked.paper.definition.revote:
        _say("Warning: this code has voted already, and the first ballot counts.")


def _say(text: str) -> None:
    print(text, file=sys.stderr)
