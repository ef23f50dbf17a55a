"""Reads and writes voters' codes, in Belenios' form. Each voter's credential is derived from the voter's code."""

import re

from chain.secret.ballot import derive_credential
from chain.secret.group import multiply_base

SYMBOLS = "123456789ABCDEFGHJKLMNPQRSTUVWXYZ"  # without 0, I and O, which look like other symbols
_GROUPS = (5, 6, 5, 6)
CODES = len(SYMBOLS) ** sum(_GROUPS)
"""The number of possible codes, about 2^111. It must be large, because anyone can test guessed codes offline."""


def write_code(number: int) -> str:
    """The code for a number below `CODES`, in the only form that Belenios accepts: XXXXX-XXXXXX-XXXXX-XXXXXX."""
    symbols = ""
    for _ in range(sum(_GROUPS)):
        number, symbol = divmod(number, len(SYMBOLS))
        symbols += SYMBOLS[symbol]
    return _grouped(symbols)


def read_code(text: str) -> str:
    """Turn a typed code into Belenios' form, ignoring case, spaces and hyphens. Raises ValueError."""
    symbols = "".join(symbol for symbol in text.upper() if symbol not in " -\t")
    if len(symbols) != sum(_GROUPS) or not set(symbols) <= set(SYMBOLS):
        raise ValueError(f"a voter's code must have {sum(_GROUPS)} letters or digits, and never contains 0, I or O")
    return _grouped(symbols)


def decode_link(text: str) -> str:
    """Undo the percent-encoding of a link, which mail filters may have applied several times."""
    return re.sub("%(?:25)*([0-9a-fA-F]{2})", lambda found: chr(int(found[1], 16)), text)


def code_in(text: str) -> str:
    """Like `read_code`, but `text` may also be a link, even one that a mail filter has changed. Raises ValueError."""
    for part in re.split(r"[^a-zA-Z0-9\s-]", decode_link(text).split("#", 1)[-1]):
        try:
            return read_code("".join(part.split()))
        except ValueError:
            continue
    return read_code(text)  # for its error


def public_credential(uuid: str, code: str) -> bytes:
    """The public credential of a code in the election `uuid`: the point that identifies the voter's ballot."""
    return multiply_base(derive_credential(uuid, code))


def _grouped(symbols: str) -> str:
    parts = []
    at = 0
    for size in _GROUPS:
        parts.append(symbols[at : at + size])
        at += size
    return "-".join(parts)
