"""Tests address parsing: checksums from eth-utils are accepted, and an address with one wrong digit is refused."""

import pytest
from eth_utils.address import to_checksum_address
from hypothesis import assume, given
from hypothesis import strategies as st

from chain.address import parse_address, with_checksum


@given(st.binary(min_size=20, max_size=20))
def test_address_checksums_match_eth_utils(address: bytes) -> None:
    text = with_checksum(address)
    assert text == to_checksum_address(address)
    for form in (text, text.lower(), "0x" + text[2:].upper()):
        assert parse_address(form) == address


@given(st.binary(min_size=20, max_size=20), st.integers(2, 41))
def test_one_letter_in_the_wrong_case_is_refused(address: bytes, position: int) -> None:
    text = with_checksum(address)
    slip = text[:position] + text[position].swapcase() + text[position + 1 :]
    assume(slip != text and slip[2:] not in (slip[2:].lower(), slip[2:].upper()))
    with pytest.raises(ValueError, match="wrong checksum"):
        parse_address(slip)


def test_a_mistyped_digit_is_refused() -> None:
    """An example address from EIP-55 is accepted, but is refused if its last digit is changed."""
    assert parse_address("0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed")[-1] == 0xED
    with pytest.raises(ValueError, match="wrong checksum"):
        parse_address("0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee")


@pytest.mark.parametrize("text", ["", "0x", "0x12", "ab" * 20, "0x" + "ab" * 21, "0x" + "a " * 20, "0x" + "ag" * 20])
def test_malformed_address_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="expected an address, 0x and 40 hex digits"):
        parse_address(text)
