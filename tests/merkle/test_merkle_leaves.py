"""Tests that JSON leaves match the examples in RFC 8785, and that different numbers give different leaves."""

import json
import struct

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from merkle.leaves import SAFE_INTEGER_MAX, leaf_of, number_text

# RFC 8785, appendix B: the bits of a double → its text.
NUMBERS = {
    "0000000000000000": "0",
    "8000000000000000": "0",
    "0000000000000001": "5e-324",
    "8000000000000001": "-5e-324",
    "7fefffffffffffff": "1.7976931348623157e+308",
    "ffefffffffffffff": "-1.7976931348623157e+308",
    "4340000000000000": "9007199254740992",
    "c340000000000000": "-9007199254740992",
    "4430000000000000": "295147905179352830000",
    "44b52d02c7e14af5": "9.999999999999997e+22",
    "44b52d02c7e14af6": "1e+23",
    "44b52d02c7e14af7": "1.0000000000000001e+23",
    "444b1ae4d6e2ef4e": "999999999999999700000",
    "444b1ae4d6e2ef4f": "999999999999999900000",
    "444b1ae4d6e2ef50": "1e+21",
    "3eb0c6f7a0b5ed8c": "9.999999999999997e-7",
    "3eb0c6f7a0b5ed8d": "0.000001",
    "41b3de4355555553": "333333333.3333332",
    "41b3de4355555554": "333333333.33333325",
    "41b3de4355555555": "333333333.3333333",
    "41b3de4355555556": "333333333.3333334",
    "41b3de4355555557": "333333333.33333343",
    "becbf647612f3696": "-0.0000033333333333333333",
    "43143ff3c1cb0959": "1424953923781206.2",
}
# The example in RFC 8785, sections 3.2.2 and 3.2.3.
SAMPLE = r"""{
  "numbers": [333333333.33333329, 1E30, 4.50, 2e-3, 0.000000000000000000000000001],
  "string": "\u20ac$\u000F\u000aA'\u0042\u0022\u005c\\\"\/",
  "literals": [null, true, false]
}"""
SAMPLE_CANONICAL = (
    '{"literals":[null,true,false],"numbers":[333333333.3333333,1e+30,4.5,0.002,1e-27],'
    r'"string":"€$\u000f\nA' + "'" + r'B\"\\\\\"/"}'
)
SORTED_NAMES = ["\r", "1", "\u0080", "ö", "€", "\U0001f600", "\ufb33"]

VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-SAFE_INTEGER_MAX, SAFE_INTEGER_MAX)
    | st.text(st.characters(codec="utf-8")),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(st.characters(codec="utf-8")), inner),
)


@pytest.mark.parametrize("bits", NUMBERS)
def test_numbers_are_formatted_as_in_the_rfc(bits: str) -> None:
    (value,) = struct.unpack(">d", bytes.fromhex(bits))
    assert number_text(value) == NUMBERS[bits]


def test_rfc_sample_gives_its_canonical_form() -> None:
    assert leaf_of(json.loads(SAMPLE)).decode() == SAMPLE_CANONICAL


def test_names_are_sorted_by_utf_16() -> None:
    found = leaf_of(dict.fromkeys(sorted(SORTED_NAMES), 0)).decode()
    assert list(json.loads(found)) == SORTED_NAMES


def test_json_values_give_canonical_leaves() -> None:
    assert leaf_of("ä\n") == "ä\n".encode()
    assert leaf_of({"b": [1, 2.5, None, True], "a": "ä"}) == '{"a":"ä","b":[1,2.5,null,true]}'.encode()
    assert leaf_of(12) == b"12" == leaf_of("12") == leaf_of(12.0)
    assert leaf_of([-0.0, 1e2, 100]) == b"[0,100,100]"
    assert leaf_of("e\u0301") != leaf_of("\u00e9"), "no text is normalised"


@pytest.mark.parametrize("value", [float("nan"), float("inf"), {1, 2}, "\ud800", ["\ud800"], {"\ud800": 1}, {1: 2}])
def test_non_json_values_are_refused(value: object) -> None:
    with pytest.raises(ValueError, match=r"leaf|JSON"):
        leaf_of(value)


def test_too_deep_nesting_is_refused() -> None:
    nested: list[object] = []
    nested.append(nested)
    with pytest.raises(ValueError, match="nested too deep"):
        leaf_of(nested)


@given(st.integers(SAFE_INTEGER_MAX + 1))
@example(SAFE_INTEGER_MAX + 1)
@example(123456789012345678901)
def test_unsafe_integers_are_refused(number: int) -> None:
    for value in (number, -number, [number], {"serial": number}):
        with pytest.raises(ValueError, match="write its digits as a string"):
            leaf_of(value)


def test_a_rounded_serial_number_is_refused_and_a_measurement_is_not() -> None:
    for text in ("123456789012345678901", "1234567890123456789012345"):
        with pytest.raises(ValueError, match="write its digits as a string"):
            leaf_of(float(text))
    assert [leaf_of(value) for value in (1e18, 6.02214076e23)] == [b"1000000000000000000", b"6.02214076e+23"]


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_a_number_reads_back_as_itself(value: float) -> None:
    assert float(number_text(value)) == value


@pytest.mark.slow
@given(VALUES)
def test_leaf_parses_back_and_equals_sorted_compact_json_when_ascii(value: object) -> None:
    if not isinstance(value, str):
        leaf = leaf_of(value)
        assert json.loads(leaf) == value
        if leaf.isascii():
            assert leaf == json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()
