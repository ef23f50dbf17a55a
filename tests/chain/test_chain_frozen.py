"""Released rules cannot drift, even where the recorded blocks (test_chain_recorded.py) would not notice it."""

import ast
import re
from dataclasses import fields
from hashlib import sha256
from pathlib import Path

import pytest

from chain.election.definition import Definition
from chain.election.question import Option, Question
from chain.election.result import METHODS
from chain.rules import NEWEST, rules

ROOT = Path(__file__).resolve().parents[2]
DECLARED = Path(__file__).with_name("executing.txt")
# For each released version: how many parameters `Rules` had then, and a digest of their values. Never change a line.
RELEASED = {1: (10, "577ae026f4e8"), 2: (17, "ef148145483c"), 3: (20, "2b499db53abe")}
# A parameter that came after a release is off in that version: False, 0 or None. These are the exceptions.
ON_BEFORE = {"validators_create": True}


def digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:12]


def code_of(node: object) -> str:
    """A syntax tree as a text without docstrings, which is the same on every Python."""
    if isinstance(node, list):
        return ",".join(filter(None, map(code_of, node)))
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return ""
    if isinstance(node, ast.JoinedStr):  # some Pythons add empty parts
        return f"f({code_of([part for part in node.values if getattr(part, 'value', None) != ''])})"
    if isinstance(node, ast.AST):
        parts = (f"{name}={code}" for name, value in ast.iter_fields(node) if (code := code_of(value)))
        return f"{type(node).__name__}({';'.join(parts)})"
    return ascii(node)


def test_each_change_to_an_unguarded_file_names_its_version() -> None:
    declared, allowed = {}, {"none", *map(str, range(1, NEWEST + 1))}
    for line in DECLARED.read_text().splitlines():
        if released := re.fullmatch(r"released (\d+)", line):
            allowed.remove(released[1])
        elif line and not line.startswith("#"):
            path, fingerprint, version, *reason = line.split()
            assert version in allowed, (
                f"{line}: expected one of the versions {sorted(allowed)}; a released one is frozen"
            )
            assert reason not in ([], ["REASON"]), f"{line}: expected a reason after the version"
            declared[path] = fingerprint
    assert allowed.isdisjoint(map(str, RELEASED)), f"{DECLARED.name} lacks the line `released N` of a version"
    found = {path: digest(code_of(ast.parse((ROOT / path).read_text()))) for path in declared}
    changed = [f"{path} {now} VERSION REASON" for path, now in found.items() if declared[path] != now]
    if changed:
        pytest.fail(
            "Code that executes blocks has changed, but old blocks must never execute differently: see "
            f"docs/guides/new-rules.md. Append these lines to {DECLARED.relative_to(ROOT)}. VERSION is the "
            "new version that the change is for, or `none` if no block executes differently.\n\n" + "\n".join(changed),
            pytrace=False,
        )


@pytest.mark.parametrize(
    ("changed", "is_same"),
    [
        ('def f(x):\n    """Another text."""\n    return (x <\n 1)  # a comment', True),
        ("def f(x): return x <= 1", False),
        ("def f(x): return x < True", False),
        ("def f(x=None): return x < 1", False),
    ],
)
def test_a_fingerprint_covers_code_and_not_its_texts_or_layout(changed: str, is_same: bool) -> None:
    assert (code_of(ast.parse(changed)) == code_of(ast.parse("def f(x): return x < 1"))) == is_same


@pytest.mark.parametrize("version", RELEASED)
def test_a_released_version_keeps_its_parameters(version: int) -> None:
    (count, expected), found = RELEASED[version], rules(version)
    values = [getattr(found, field.name) for field in fields(found)[:count]]
    assert digest(ascii(values)) == expected, f"version {version} is released: add a new one, and new parameters last"
    later = {field.name: getattr(found, field.name) for field in fields(found)[count:]}
    changed = [name for name, value in later.items() if (value or None) != ON_BEFORE.get(name)]
    assert not changed, f"version {version} is released: if it always had these values, enter them in ON_BEFORE"


def test_the_newest_rules_name_each_method_and_field() -> None:
    newest = rules(NEWEST)
    assert {method for some in newest.methods.values() for method in some} == {None, *METHODS}
    assert (*newest.definition_fields, "version") == tuple(field.name for field in fields(Definition))
    assert (newest.question_fields, newest.option_fields) == (Question._fields, Option._fields)
