"""Encodes and strictly parses Ethereum's two hex formats: quantities (no leading zeros) and data (2 digits per byte).

These are the types `uint` and `bytes` of the execution API specification. The error messages are worded like geth's.
"""

import re
from binascii import unhexlify

_QUANTITY = re.compile(r"0x(?:0|[1-9a-fA-F][0-9a-fA-F]*)", re.ASCII)
_DIGITS = re.compile(r"[0-9a-fA-F]*", re.ASCII)


class HexError(ValueError):
    """The text is not the canonical hex form that was expected; the message says what is wrong with it."""


def quantity(value: int) -> str:
    """`value` in its shortest hex form; zero is "0x0". Raises ValueError below zero."""
    if value < 0:
        raise ValueError(f"a quantity must not be negative: {value}")
    return hex(value)


def data(value: bytes) -> str:
    """Encode bytes as "0x" followed by two lower-case hex digits per byte. Empty bytes give "0x"."""
    return "0x" + value.hex()


def parse_quantity(text: object, *, bits_max: int = 256) -> int:
    """Decode a hex quantity into an integer. Raises HexError if it is not canonical or exceeds `bits_max` bits."""
    digits = _digits(text)
    if not digits:
        raise HexError("empty hex string")
    if len(digits) * 4 > bits_max + 3:
        raise HexError(f"hex number > {bits_max} bits")
    if not _QUANTITY.fullmatch("0x" + digits):
        if _DIGITS.fullmatch(digits):
            raise HexError("hex number with leading zero digits")
        raise HexError("invalid hex string")
    value = int(digits, 16)
    if value.bit_length() > bits_max:
        raise HexError(f"hex number > {bits_max} bits")
    return value


def parse_data(text: object, *, length: int | None = None) -> bytes:
    """Decode 0x-prefixed hex into bytes. Raises HexError if it is malformed, or does not match the given `length`."""
    digits = _digits(text)
    if len(digits) % 2:
        raise HexError("hex string of odd length")
    try:
        value = unhexlify(digits)
    except ValueError:
        raise HexError("invalid hex string") from None
    if length is not None and len(value) != length:
        raise HexError(f"hex string has length {len(digits)}, want {2 * length}")
    return value


def _digits(text: object) -> str:
    if not isinstance(text, str):
        raise HexError("not a hex string")
    if not text.startswith("0x"):
        raise HexError("hex string without 0x prefix" if text else "empty hex string")
    return text[2:]
