"""Puts each hostile value at each place of a JSON document."""

import json
from collections.abc import Iterator
from typing import Any

from chain.secret.group import IDENTITY, ORDER, compact_json, point_text

# These are JSON texts, since Python's encoder would not write some of them.
HOSTILE_STRINGS = (r'"\ud800"', r'"\u0000"', r'"\u00b2"', '"é"', '""')
HOSTILE = (
    *HOSTILE_STRINGS,
    *("null", "true", "0", "-1", "1.0", "NaN", "Infinity", str(2**256)),
    *('"0"', '"1/0"', f'"{ORDER}"', f'"{point_text(IDENTITY)}"', f'"{"f" * 64}"'),
    *("[]", "{}", r'["\ud800"]', r'{"\ud800":[]}'),
    "9" * 4_301,  # more digits than `int` reads
    f'"{"9" * 4_301}"',
    "[" * 1_100 + "]" * 1_100,  # deeper than Python's default limit of recursion
)
_VALUE = "a hostile value"
_NAME = "a hostile name"


def variants(text: str) -> Iterator[str]:
    """Yield the document with one change each: a hostile value or name, a missing member, or an additional one."""
    for marked in map(compact_json, _marked(json.loads(text))):
        if _VALUE in marked:
            yield from (marked.replace(f'"{_VALUE}"', value) for value in HOSTILE)
        elif _NAME in marked:
            yield from (marked.replace(f'"{_NAME}"', name) for name in HOSTILE_STRINGS)
        else:
            yield marked


def _marked(value: Any) -> Iterator[Any]:
    """Yield copies of `value` in which one place is marked, left out or repeated."""
    yield _VALUE
    if isinstance(value, dict):
        yield value | {_NAME: "x"}
        for name, member in value.items():
            yield {other: value[other] for other in value if other != name}
            yield from (value | {name: changed} for changed in _marked(member))
    elif isinstance(value, list):
        for at, item in enumerate(value):
            yield [*value, item]
            yield [*value[:at], *value[at + 1 :]]
            yield from ([*value[:at], changed, *value[at + 1 :]] for changed in _marked(item))
