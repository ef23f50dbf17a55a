"""Parsers and JSON Schema patterns for ids, hashes and names, in every spelling that callers use."""

import re
import unicodedata
from functools import lru_cache
from hashlib import sha1, sha256
from typing import Any
from uuid import UUID

from chain import hexes

_NAME_CHARS_MAX = 1_024
JSON_SAFE_MAX = (1 << 53) - 1  # JavaScript and other readers of JSON round larger numbers (RFC 8259, section 6)
ELECTION_ID_MAX = (1 << 256) - 1
ID_CACHE_SIZE = 1_000

UNSAFE_NUMBER_MESSAGE = "JavaScript rounds numbers above 2^53 - 1: send the digits as a string"
ELECTION_ID_EXPECTED = "a whole number from 0 to 2^256 - 1, in decimal digits or 0x hex, or a UUID"
HASH_EXPECTED = "64 hex digits, with or without 0x"

ADDRESS_PATTERN = "^0x[0-9a-fA-F]{40}$"
HASH_PATTERN = "^(0[xX])?[0-9a-fA-F]{64}$"
_UUID_FORM = r"([uU][rR][nN]:[uU][uU][iI][dD]:)?\{?[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}\}?"
UUID_PATTERN = f"^{_UUID_FORM}$"
_NUMBER_FORM = "[0-9]{1,78}|0[xX][0-9a-fA-F]{1,64}"
ELECTION_ID_FORM = f"{_NUMBER_FORM}|{_UUID_FORM}"
ELECTION_ID_PATTERN = f"^({ELECTION_ID_FORM})$"

_HASH = re.compile(HASH_PATTERN[1:-1])
_UUID = re.compile(_UUID_FORM)
_DECIMAL = re.compile("[0-9]{1,78}")
_HEX = re.compile("0[xX][0-9a-fA-F]{1,64}")


def whole_number(value: Any) -> Any:
    """Turn a JSON number without a fraction into an int, for example `5.0` or `5e0`. Returns other values unchanged.

    Raises ValueError above 2^53 - 1, where a program may have rounded the number.
    """
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if isinstance(value, int) and abs(value) > JSON_SAFE_MAX:
        raise ValueError(UNSAFE_NUMBER_MESSAGE)
    return value


def parse_election_id(value: Any) -> int:
    """The election id that a JSON value or a text stands for. Raises ValueError."""
    if isinstance(value, str):
        return election_id_of_text(value)
    value = whole_number(value)
    if type(value) is not int or value < 0:
        raise ValueError(f"expected {ELECTION_ID_EXPECTED}")
    return value


@lru_cache(maxsize=1024)  # many votes name the same few elections
def election_id_of_text(text: str) -> int:
    """Parse an election id: decimal digits, 0x hex, or a UUID, whose 128 bits are the id (RFC 9562). Raises ValueError.

    If a UUID is written without hyphens and happens to have no letters, it is read as a decimal number instead.
    """
    id_ = number_of_text(text)
    if id_ is None and _UUID.fullmatch(text):
        id_ = int.from_bytes(parse_uuid(text))
    if id_ is None or id_ > ELECTION_ID_MAX:
        raise ValueError(f"expected {ELECTION_ID_EXPECTED}")
    return id_


def number_of_text(text: str) -> int | None:
    """Parse a decimal or 0x-hex integer. Returns None for any other text."""
    if _DECIMAL.fullmatch(text):
        return int(text)
    return int(text, 16) if _HEX.fullmatch(text) else None


@lru_cache(maxsize=1024)
def show_election_id(id_: int) -> int | str:
    """Format an election id for JSON.

    An id up to 2^53 - 1 stays a number. A larger id becomes a UUID string if it is a valid UUID (RFC 9562, section 4),
    and a decimal string otherwise.
    """
    if id_ <= JSON_SAFE_MAX:
        return id_
    is_uuid = id_ < 1 << 128 and id_ >> 62 & 3 == 2 and 1 <= id_ >> 76 & 15 <= 8
    return uuid_text(f"{id_:032x}") if is_uuid else str(id_)


def parse_uuid(text: str) -> bytes:
    """Parse a UUID, and return its 16 bytes. Raises ValueError.

    The text may be in lower or upper case. Hyphens, braces and the prefix `urn:uuid:` are optional.
    """
    digits = text.replace("-", "")
    if len(text) != 36 or len(digits) != 32 or not text[8] == text[13] == text[18] == text[23] == "-":  # unusual form
        if not _UUID.fullmatch(text):
            raise ValueError("expected a UUID")
        digits = digits.lower().removeprefix("urn:uuid:").strip("{}")
    try:
        found = bytes.fromhex(digits)
    except ValueError:
        raise ValueError("expected a UUID") from None
    if len(found) != 16:  # `fromhex` ignores spaces, so 32 characters may give fewer bytes
        raise ValueError("expected a UUID")
    return found


def uuid_text(digits: str) -> str:
    """The text of the UUID with these 32 hex digits."""
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"


def batch_text(batch_id: bytes) -> str:
    """Format any batch id of the chain: as a UUID if its last 16 bytes are zero, otherwise as hex."""
    return hexes.data(batch_id) if any(batch_id[16:]) else uuid_text(batch_id[:16].hex())


@lru_cache(ID_CACHE_SIZE)
def anchor_id(batch_id: bytes) -> str:
    """Derive an anchor's id from its batch id, so that every gateway reports the same id."""
    if any(batch_id[16:]):  # no UUID: only a direct transaction can anchor such a batch
        return str(UUID(bytes=sha256(batch_id).digest()[:16], version=5))
    return _uuid5(batch_id[:16], b"psephos:anchor")


@lru_cache(ID_CACHE_SIZE)
def job_id(batch_id: bytes) -> str:
    """The id of the job that anchors the batch. Each batch has one job."""
    return _uuid5(batch_id if any(batch_id[16:]) else batch_id[:16], b"psephos:job")


def _uuid5(namespace: bytes, name: bytes) -> str:
    """The text of a UUIDv5 (RFC 9562, 5.5). `namespace` has the 16 bytes of a UUID, or a whole batch id.

    Computed without the `uuid` module, whose objects would cost a gateway 20 µs for each anchor.
    """
    digest = bytearray(sha1(namespace + name, usedforsecurity=False).digest()[:16])
    digest[6] = digest[6] & 0x0F | 0x50  # version
    digest[8] = digest[8] & 0x3F | 0x80  # variant
    return uuid_text(digest.hex())


def parse_hash(text: str) -> bytes:
    """The 32 bytes of a hash or a root in hex, with or without 0x. Raises ValueError."""
    if not _HASH.fullmatch(text):
        raise ValueError(f"expected {HASH_EXPECTED}")
    return bytes.fromhex(text[-64:])


def hash_or_none(text: str) -> bytes | None:
    """Parse `text` as a hash, ignoring surrounding spaces. Returns None if it is not one."""
    return parse_hash(text.strip()) if _HASH.fullmatch(text.strip()) else None


def normalise_name(name: str) -> str:
    """Normalise a name (Unicode NFC) for comparison. For example, `é` can be written as one code point or as two."""
    # Normalising takes quadratic time for a run of combining marks. No title or option is this long in any form.
    return name if len(name) > _NAME_CHARS_MAX else unicodedata.normalize("NFC", name)
