"""Every checker must give each test vector's verdict."""

import json
from pathlib import Path

import pytest

from psephos.cli import main
from tests.vectors import checkers
from tests.vectors.archive import ARCHIVE, Vector, files_of, read_archive, unpack
from tests.vectors.checkers import CHECKERS, COMMANDS, PAGES, PROGRAMS, Checker, Outcome, fault_in

Unpacked = tuple[list[Vector], Path]
AGAIN = "run `python -m tests.vectors.make`"


@pytest.fixture(scope="session")
def unpacked(tmp_path_factory: pytest.TempPathFactory) -> Unpacked:
    folder = tmp_path_factory.mktemp("vectors")
    return unpack(folder), folder


def assert_right(checker: Checker, vectors: list[Vector], outcomes: list[Outcome]) -> None:
    faults = [fault_in(checker, vector, outcome) for vector, outcome in zip(vectors, outcomes, strict=True)]
    assert vectors
    assert not any(faults), "\n".join(filter(None, faults))


@pytest.mark.parametrize("checker", COMMANDS, ids=lambda checker: checker.name)
def test_a_command_gives_each_verdict(checker: Checker, unpacked: Unpacked) -> None:
    vectors = checker.runs(unpacked[0])
    assert_right(checker, vectors, [checkers.run_command(checker, vector, unpacked[1]) for vector in vectors])


@pytest.mark.parametrize("page", PAGES)
def test_a_page_gives_each_verdict(page: str, unpacked: Unpacked) -> None:
    checker = PAGES[page]
    vectors = checker.runs(unpacked[0])
    assert_right(checker, vectors, checkers.run_pages([(checker, vector, None) for vector in vectors], unpacked[1]))


@pytest.mark.slow
@pytest.mark.always
@pytest.mark.parametrize("checker", PROGRAMS, ids=lambda checker: checker.name)
def test_a_program_gives_each_verdict(checker: Checker, unpacked: Unpacked) -> None:
    vectors = checker.runs(unpacked[0])
    assert_right(checker, vectors, checkers.run_program(checker, vectors, unpacked[1]))


@pytest.mark.slow
@pytest.mark.parametrize("checker", PROGRAMS, ids=lambda checker: checker.name)
def test_a_program_warns_of_a_tracker_that_it_cannot_judge(checker: Checker, unpacked: Unpacked) -> None:
    vectors = [vector for vector in unpacked[0] if checker.lacks(vector) == {"ed25519"}]
    outcomes = checkers.run_program(checker, vectors, unpacked[1])
    assert ["proves nothing about a ballot that was cast with a code" in one.said for one in outcomes] == [True] * 2


def test_each_vector_is_run_and_the_skipped_ones_are_listed(unpacked: Unpacked) -> None:
    vectors, _ = unpacked
    assert [vector.name for vector in vectors if not any(checker.runs([vector]) for checker in CHECKERS)] == []
    assert checkers.SKIPPED.read_text() == checkers.skipped_text(vectors), AGAIN
    assert ARCHIVE.stat().st_size <= 2_000_000


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("products/unnamed", ["names no product"]),
        ("products/home-made-proof", ["No verdict", "missing"]),
        ("ballots/signed", ["a ballot in election 1", "kind is: signed", "former validators", "ay vote again"]),
        ("products/sha256-hex-pipe", ["about the product", "Beware", "former validators", "who made the products"]),
    ],
)
def test_command_and_page_say_what_a_verdict_is_about(name: str, words: list[str], unpacked: Unpacked) -> None:
    (vector,) = (vector for vector in unpacked[0] if vector.name == name)
    command = checkers.run_command(checkers.VERIFY, vector, unpacked[1])
    (page,) = checkers.run_pages([(checkers.CHECK_PAGE, vector, None)], unpacked[1])
    assert [word for word in words for outcome in (command, page) if word not in outcome.said] == []


def test_no_verdict_is_not_valid_in_json(unpacked: Unpacked, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["verify", str(unpacked[1] / "products/bare-proof/document.json"), "--json"]) == 3
    told = json.loads(capsys.readouterr().out)
    assert (told["valid"], told["fault"]) == (False, None)
    assert "psephos merkle verify" in told["notes"][-1]


@pytest.mark.slow
def test_the_script_makes_the_committed_vectors() -> None:
    from tests.vectors.make import make_vectors

    made = files_of(make_vectors())
    committed = files_of(read_archive())
    assert [path for path in made.keys() | committed.keys() if made.get(path) != committed.get(path)] == [], AGAIN
