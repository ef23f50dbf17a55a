"""Old receipts must stay valid: both our checker and the independent checkers must accept them."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from light.checking.product import iter_steps, parse_any
from light.checking.receipt import InvalidReceipt, Receipt, parse, receipt_document
from light.checking.receipt_check import verify_receipt
from tests.support.readers.forgeries import FORGERIES, forged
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
def cases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Case]:
    """The cases on which both checkers of docs/verify must agree."""
    folder = tmp_path_factory.mktemp("forged")
    found: dict[str, Case] = {named(path): (str(path), genesis_hash(path.parent)) for path in OLD}
    path = DATA / "changing-validators" / "an-old-ballot-later.json"
    receipt = parse(path.read_bytes())
    assert isinstance(receipt, Receipt)
    for name, block in (
        ("own", receipt.head.header.hash),
        ("set", receipt.head.sets[1].header.hash),
        ("no", bytes(32)),
    ):
        found[f"checkpoint {name}"] = (str(path), genesis_hash(path.parent), "0x" + block.hex())
    found["another network"] = (str(path), "0x" + "11" * 32)
    for number, name in enumerate(FORGERIES):
        one, receipt = forged(FORGERIES[name][1])
        file = folder / f"{number}.json"
        file.write_bytes(encode(receipt_document(receipt)))
        found[name] = (str(file), "0x" + one.domain.genesis_hash.hex())
    return found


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


@pytest.mark.slow
@pytest.mark.always
def test_independent_checkers_support_checkpoints(outsider: Model, cases: dict[str, Case]) -> None:
    assert outsider(cases["checkpoint own"])[0]
    assert outsider(cases["checkpoint set"])[0]
    holds, said = outsider(cases["checkpoint no"])
    assert not holds
    assert "checkpoint" in said


@pytest.mark.slow
@pytest.mark.always
def test_independent_checkers_refuse_another_genesis(outsider: Model, cases: dict[str, Case]) -> None:
    holds, said = outsider(cases["another network"])
    assert not holds
    assert "another network" in said


@pytest.mark.parametrize("name", sorted(FORGERIES))
@pytest.mark.slow
@pytest.mark.always
def test_independent_checkers_refuse_forgeries(outsider: Model, cases: dict[str, Case], name: str) -> None:
    one, receipt = forged(FORGERIES[name][1])
    with pytest.raises(InvalidReceipt):
        verify_receipt(receipt, one.domain)
    holds, said = outsider(cases[name])
    assert not holds, said


def test_independent_checkers_import_no_project_code() -> None:
    for path in (ROOT / "docs" / "verify").rglob("verify*"):
        lines = [line for line in path.read_text().splitlines() if line.startswith(("import ", "from "))]
        assert lines
        for line in lines:
            assert not any(
                room in line.split()
                for room in ("merkle", "chain", "light", "node", "gateway", "cluster", "bootnode", "psephos")
            )
        assert len(path.read_text().splitlines()) <= 475
