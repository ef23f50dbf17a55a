"""Tests that all four receipt checkers agree on old receipts and on altered copies of them.

One checker is in `light`, one is used by the web pages, and two are in docs/verify.
"""

import copy
import json
import random
import re
import subprocess
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from chain import signing
from light.checking.product import iter_steps, parse_any
from light.checking.receipt import InvalidReceipt
from tests.support.readers.old_receipts import DATA, OLD, domain, genesis_hash, named
from tests.support.readers.outside_checkers import (
    FOLDER,
    Case,
    CheckerResponse,
    ask_javascript,
    ask_pages,
    ask_python,
    install_javascript,
)

BYTES = 25  # number of bytes changed in each file, one at a time
LIKELY = b'0123456789abcdefABCDEFx"{}[]:,. -'
# One sample file of each kind. In these files, the test also removes, duplicates and reorders fields.
KINDS = [
    DATA / "network-1" / "product.json",
    DATA / "network-1" / "log-head.json",
    DATA / "changing-validators" / "an-anchor.json",
    DATA / "meeting" / "secret.json",
]


def leaves(value: Any, path: tuple[str | int, ...] = ()) -> Iterator[tuple[tuple[str | int, ...], Any]]:
    """Each value that is neither an object nor a list, with its path."""
    if isinstance(value, (dict, list)):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(item, (*path, key))
    else:
        yield path, value


def changed(value: Any, seed: int) -> Any:
    """Another value of the same form, with one digit or letter changed."""
    if isinstance(value, int):
        return value + 1
    if not value:
        return "0x"
    at = seed % len(value) if value[:2] != "0x" or len(value) < 3 else 2 + seed % (len(value) - 2)
    return value[:at] + ("1" if value[at] != "1" else "2") + value[at + 1 :]


def at(document: Any, path: tuple[str | int, ...]) -> Any:
    for key in path:
        document = document[key]
    return document


def with_changed_values(path: Path) -> Iterator[tuple[str, bytes]]:
    document = json.loads(path.read_bytes())
    for where, value in leaves(document):
        other = copy.deepcopy(document)
        at(other, where[:-1])[where[-1]] = changed(value, zlib.crc32(repr(where).encode()))
        yield f"{where}", json.dumps(other).encode()


def with_changed_bytes(path: Path) -> Iterator[tuple[str, bytes]]:
    text, chance = path.read_bytes(), random.Random(path.name)
    for _ in range(BYTES):
        place, byte = chance.randrange(len(text)), chance.choice([*LIKELY, chance.randrange(256)])
        yield f"byte {place} is {byte}", text[:place] + bytes((byte,)) + text[place + 1 :]


def with_changed_shape(path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield altered copies of a file.

    Each copy removes, adds or reorders fields, reformats values, or replaces a seal with its high-s equivalent.
    """
    text = path.read_text()
    document = json.loads(text)
    places = {where[:depth] for where, _ in leaves(document) for depth in range(len(where))}
    for where in sorted(places, key=repr):
        for change in ("drop", "add", "null", "swap"):
            other = copy.deepcopy(document)
            found = at(other, where)
            if change == "null":
                key = next(iter(found)) if isinstance(found, dict) else 0
                found[key] = None
            elif isinstance(found, dict):
                found.pop(next(reversed(found))) if change == "drop" else found.update({change: 1})
            elif change == "swap":
                found.reverse()
            else:
                found.pop() if change == "drop" else found.append(found[-1])
            yield f"{change} in {where}", json.dumps(other).encode()
    yield "a name twice", text.replace('"version"', '"version": 1, "version"', 1).encode()
    yield "a fraction", text.replace('"version": 1', '"version": 1.0', 1).encode()
    yield "an exponent", text.replace('"version": 1', '"version": 1e0', 1).encode()
    yield "two marks", b"\xef\xbb\xbf" * 2 + text.encode()
    yield "capital letters", text.replace("a", "A").encode()
    for where, value in leaves(document):
        if "seals" in where:
            s = signing.ORDER - int(value[66:130], 16)
            other = copy.deepcopy(document)
            at(other, where[:-1])[where[-1]] = f"{value[:66]}{s:064x}{1 - int(value[130:]):02x}"
            yield f"the other signature of {where}", json.dumps(other).encode()


def our_error(text: bytes, folder: Path) -> str | None:
    """The reason why our checker refuses a file, or None if it accepts the file."""
    try:
        assert list(iter_steps(parse_any(text), domain(folder)))
    except InvalidReceipt as error:
        return str(error)
    return None


@pytest.fixture(scope="module")
def altered_cases(tmp_path_factory: pytest.TempPathFactory) -> dict[Case, tuple[str, str | None]]:
    """Map each test case to (description of the alteration, our checker's error or None)."""
    found: dict[Case, tuple[str, str | None]] = {}
    folder = tmp_path_factory.mktemp("changed")
    for path in OLD:
        values = list(with_changed_values(path))
        changes = [*values, ("nothing", path.read_bytes()), *with_changed_bytes(path)]
        if path in KINDS:
            changes += with_changed_shape(path)
        for number, (change, text) in enumerate(changes):
            file = folder / f"{path.parent.name}-{path.stem}-{number}.json"
            file.write_bytes(text)
            reason = our_error(text, path.parent)
            if number < len(values):
                assert reason is not None, f"{named(path)}: {change} is bound by nothing"
            found[str(file), genesis_hash(path.parent)] = f"{named(path)}: {change}", reason
    return found


def differences(altered_cases: dict[Case, tuple[str, str | None]], verdicts: dict[Case, CheckerResponse]) -> list[str]:
    return [
        f"{change}: {verdicts[case]} (we: {reason})"
        for case, (change, reason) in altered_cases.items()
        if verdicts[case][0] != (reason is None)
    ]


@pytest.mark.slow
def test_python_checker_agrees_on_every_altered_receipt(altered_cases: dict[Case, tuple[str, str | None]]) -> None:
    assert differences(altered_cases, {case: ask_python(case) for case in altered_cases}) == []


@pytest.mark.slow
def test_javascript_checker_agrees_on_every_altered_receipt(altered_cases: dict[Case, tuple[str, str | None]]) -> None:
    assert differences(altered_cases, ask_javascript(altered_cases)) == []


@pytest.mark.slow
def test_web_page_checker_agrees_on_every_altered_receipt(altered_cases: dict[Case, tuple[str, str | None]]) -> None:
    """Only one file of each kind is tested, because the web pages' own signature code is twenty times slower."""
    names = tuple(f"{path.parent.name}-{path.stem}-" for path in (*KINDS, DATA / "meeting" / "signed.json"))
    chosen = {case: found for case, found in altered_cases.items() if Path(case[0]).name.startswith(names)}
    assert differences(chosen, ask_pages(chosen)) == []


@pytest.mark.slow
@pytest.mark.parametrize("language", ["python", "js"])
def test_the_guides_function_returns_a_true_receipt_and_refuses_all_else(language: str) -> None:
    code = re.findall(rf"(?s)```{language}\n(.*?)```", (FOLDER.parent / "guides/receipts.md").read_text())[0]
    if language == "python":
        code = f"import sys; data, genesis_hash = sys.argv[1].encode(), sys.argv[2]\n{code}print(receipt['format'])"
        command, folder = [sys.executable, "-B", "-c", code], "python"
    else:
        code = f"const data = Buffer.from(process.argv[1]), genesisHash = process.argv[2]\n{code}"
        command = [install_javascript(), "--input-type=module", "-e", code + "console.log(receipt.format)"]
        folder = "javascript"
    path = next(one for one in OLD if "psephos-product-receipt" in one.read_text())
    true, forged = json.loads(path.read_text()), json.loads(path.read_text())
    forged["anchor"]["block"]["certificate"]["round"] += 1
    for document, printed in ((true, "psephos-product-receipt\n"), (forged, ""), (true["proof"], "")):
        arguments = [json.dumps(document), genesis_hash(path.parent)]
        done = subprocess.run([*command, *arguments], cwd=FOLDER / folder, capture_output=True, text=True, check=False)
        assert (done.stdout, done.returncode) == (printed, 0 if printed else 1), done.stderr
