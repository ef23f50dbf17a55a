"""Old receipts must stay valid: both our checker and the independent checkers must accept them."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from light.checking.product import iter_steps, parse_any
from light.checking.receipt import Receipt, parse, receipt_document
from tests.support.readers.old_receipts import DATA, OLD, ROOT, domain, genesis_hash, named
from tests.support.readers.outside_checkers import Case, CheckerResponse, ask_javascript, ask_python
from tests.support.readers.receipt_world import encode

OLD_RECEIPTS = [path for path in OLD if json.loads(path.read_text())["format"] == "psephos-receipt"]

Model = Callable[[Case], CheckerResponse]


def test_there_are_old_receipts() -> None:
    assert len(OLD_RECEIPTS) >= 8


@pytest.mark.parametrize("path", OLD, ids=named)
def test_old_receipts_still_verify(path: Path) -> None:
    found = parse_any(path.read_bytes())
    assert list(iter_steps(found, domain(path.parent)))
    if isinstance(found, Receipt):
        assert parse(encode(receipt_document(found))) == found


@pytest.fixture(scope="session")
def cases() -> dict[str, Case]:
    return {named(path): (str(path), genesis_hash(path.parent)) for path in OLD}


@pytest.fixture(scope="session")
def javascript(cases: dict[str, Case]) -> Model:
    return ask_javascript(cases.values()).__getitem__


@pytest.fixture(scope="session")
def python() -> Model:
    return ask_python


@pytest.fixture(params=["javascript", "python"])
def outsider(request: pytest.FixtureRequest) -> Model:
    model: Model = request.getfixturevalue(request.param)
    return model


@pytest.mark.slow
@pytest.mark.always
@pytest.mark.parametrize("path", OLD, ids=named)
def test_independent_checkers_accept_old_receipts(outsider: Model, cases: dict[str, Case], path: Path) -> None:
    holds, said = outsider(cases[named(path)])
    assert holds, said
    assert said.splitlines()[-1] == "the receipt is valid"


@pytest.mark.slow
@pytest.mark.always
@pytest.mark.parametrize("kind", ["open", "signed", "secret"])
def test_independent_checkers_name_the_tracker_and_its_limit(
    outsider: Model, cases: dict[str, Case], kind: str
) -> None:
    record = json.loads((DATA / "meeting" / f"{kind}.json").read_text())["record"]
    _, said = outsider(cases[f"meeting/{kind}"])
    assert f"the {kind} ballot with the tracker {record['tracker']}" in said
    assert "may have replaced" in said


def test_independent_checkers_import_no_project_code() -> None:
    for path in (ROOT / "docs" / "verify").glob("*/verify*"):  # no deeper, where caches and packages lie
        lines = [line for line in path.read_text().splitlines() if line.startswith(("import ", "from "))]
        assert lines
        for line in lines:
            assert not any(
                room in line.split()
                for room in ("merkle", "chain", "light", "node", "gateway", "cluster", "bootnode", "psephos")
            )
        assert len(path.read_text().splitlines()) <= 500
