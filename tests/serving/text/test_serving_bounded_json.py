"""Tests the parser of untrusted clients' JSON against the standard library's."""

import json
from typing import Any

import orjson
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from serving.text.bounded_json import BadDocument, NotJson, TooDeep, count_values, parse_json
from tests.support.gateway.json_names import COLLIDING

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


@pytest.mark.parametrize("depth", [64, 198, 199, 200, 1_020, 5_000])
def test_deep_nesting_is_refused_even_in_a_field_that_is_named_again(depth: int) -> None:
    deep = b"[" * depth + b"]" * depth
    for text in (b'{"a":%s}' % deep, b'{"a":%s,"a":1}' % deep):
        with pytest.raises(BadDocument, match=r"nested too deeply|same name twice"):
            parse_json(text, 10_000)


@pytest.mark.parametrize(("depth_max", "deepest"), [(1, 1), (64, 64), (200, 200), (1_000, 200)])
def test_the_limit_on_depth_is_exact(depth_max: int, deepest: int) -> None:
    parse_json(b"[" * deepest + b"0" + b"]" * deepest, 10_000, depth_max)
    with pytest.raises(TooDeep, match=f"limit is {deepest} levels"):
        parse_json(b"[" * (deepest + 1) + b"0" + b"]" * (deepest + 1), 10_000, depth_max)


def test_names_with_the_same_hash_stay_apart() -> None:
    first, second = COLLIDING
    for document in ({first: 0, second: 1}, {first: 0}, {second: 1}):
        assert parse_json(orjson.dumps(document), 256) == document


@given(
    st.integers().map(str)
    | st.sampled_from([-(2**63), 2**64, 2**1024 - 2**970]).flatmap(lambda at: st.integers(at - 2, at + 2)).map(str)
    | st.from_regex(r"-?[1-9][0-9]{0,30}(\.[0-9]{1,30})?(e-?[0-9]{1,3})?", fullmatch=True),
    st.sampled_from(["%s", "[true, %s]", '{"a": null, "b": [{"c": %s}]}']),
)
@example("9" * 5_000, "%s")
@example("1e999", "[%s]")
@example("NaN", "%s")
def test_numbers_are_read_as_by_the_parser_of_earlier_releases(number: str, form: str) -> None:
    text = (form % number).encode()
    try:
        expected = orjson.loads(text)
    except orjson.JSONDecodeError:
        with pytest.raises(NotJson):
            parse_json(text, 256)
    else:
        assert repr(parse_json(text, 256)) == repr(expected)
