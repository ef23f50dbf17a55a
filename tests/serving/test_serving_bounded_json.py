"""Tests the parser of untrusted clients' JSON against the standard library's."""

import json
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from serving.bounded_json import BadDocument, NotJson, count_values, parse_json

TEXTS = st.text('ab:,"\\[{é', max_size=4)
SPELLINGS = st.tuples(TEXTS, st.booleans()).map(
    lambda pair: '"' + "".join(f"\\u{ord(one):04x}" for one in pair[0]) + '"' if pair[1] else json.dumps(pair[0])
)
NAMES = st.sampled_from(['"a"', '"\\u0061"', '":"']) | SPELLINGS
DOCUMENTS = st.recursive(
    SPELLINGS | st.sampled_from(["0", "null", "1.5"]),
    lambda inner: (
        st.lists(inner, max_size=3).map(lambda items: f"[{','.join(items)}]")
        | st.lists(st.tuples(NAMES, inner).map(" : ".join), max_size=3).map(lambda fields: f"{{{','.join(fields)}}}")
    ),
)


@pytest.mark.slow
@given(DOCUMENTS)
@example('{"a":1,"a":"\\u003a"}')
@example('{"a":{"b":1,"b":2}}')
@example('{"a":"\\\\","a":"\\""}')
def test_a_text_is_refused_exactly_if_it_names_a_field_twice(text: str) -> None:
    twice = []

    def note(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        twice.append(len(dict(pairs)) < len(pairs))
        return dict(pairs)

    expected = json.loads(text, object_pairs_hook=note)
    if any(twice):
        with pytest.raises(BadDocument, match="same name twice"):
            parse_json(text.encode(), 10_000)
    else:
        assert parse_json(text.encode(), 10_000) == expected


@given(DOCUMENTS)
def test_values_are_counted_whatever_the_strings_hold(text: str) -> None:
    def count(value: object) -> int:
        return 1 + (sum(map(count, value)) or 1) if isinstance(value, list) else 1

    values = count(json.loads(text, object_pairs_hook=lambda pairs: [value for _, value in pairs]))
    assert count_values(text.encode(), values) == values
    assert count_values(text.encode(), values - 1) > values - 1


def test_values_are_counted_before_parsing() -> None:
    assert parse_json(b'["a,b,c,d",2,3]', 4) == ["a,b,c,d", 2, 3]
    with pytest.raises(BadDocument, match="more than 4 values"):
        parse_json(b"[1,2,3,4 and the rest is not JSON", 4)
    with pytest.raises(NotJson):
        parse_json(b"[1,2,3 and the rest is not JSON", 4)


@pytest.mark.parametrize("depth", [64, 1_020])
def test_deep_nesting_is_refused_even_in_a_field_that_is_named_again(depth: int) -> None:
    deep = b"[" * depth + b"]" * depth
    for text in (b'{"a":%s}' % deep, b'{"a":%s,"a":1}' % deep):
        with pytest.raises(BadDocument, match=r"nested too deeply|same name twice"):
            parse_json(text, 10_000)
