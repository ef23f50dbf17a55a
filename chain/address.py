"""Parses and formats addresses: 0x and 40 hex digits. The case of the letters encodes a checksum (EIP-55)."""

import re

from merkle.keccak import keccak256

_ADDRESS = re.compile(r"0x[0-9a-fA-F]{40}", re.ASCII)


def parse_address(text: str) -> bytes:
    """The 20 bytes of an address. Raises ValueError.

    A mixed-case address must have a valid EIP-55 checksum: a mistyped address would name an account that nobody owns.
    An all-lowercase or all-uppercase address has no checksum, as in all of Ethereum's tools.
    """
    if not _ADDRESS.fullmatch(text):
        raise ValueError(f"expected an address, 0x and 40 hex digits, not '{text:.80}'")
    digits, address = text[2:], bytes.fromhex(text[2:])
    if digits not in (digits.lower(), digits.upper()) and text != with_checksum(address):
        raise ValueError(f"'{text}' has a wrong checksum (EIP-55): a digit is mistyped; copy the address again")
    return address


def with_checksum(address: bytes) -> str:
    """The address in EIP-55 form.

    A letter is upper case if the hash of the address has a digit of 8 or more at the same position.
    """
    digits = address.hex()
    marks = keccak256(digits.encode()).hex()
    return "0x" + "".join(digit.upper() if mark >= "8" else digit for digit, mark in zip(digits, marks, strict=False))
