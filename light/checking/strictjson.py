"""Strict parsing of JSON documents that contain proofs. Every field must be known and valid, and occur only once."""

import json
import re
from collections import Counter
from typing import Any

from light.checking.identifiers import JSON_SAFE_MAX

_DIGITS = re.compile(r"(?:[0-9a-f]{2})*+", re.ASCII)  # possessive, or matching keeps dozens of bytes for each pair
_QUANTITY = re.compile(r"0x(?:0|[1-9a-f][0-9a-f]{0,63})", re.ASCII)
_DECIMAL = re.compile(r"0|[1-9][0-9]{0,77}", re.ASCII)
_NESTING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?|[\[\]{}]', re.DOTALL)  # also matches strings, to skip brackets in them
DEPTH_MAX = 64
_DIGITS_MAX = 17  # significant digits: enough for every double (IEEE 754)


class Malformed(ValueError):
    """A document does not have the expected form. The message names the field."""


def loads(text: bytes, *, bytes_max: int) -> Any:
    """Parse a JSON text strictly.

    Raises Malformed if the text is invalid, too long or too deeply nested. Duplicate keys and numbers that would lose
    precision are rejected too.
    """
    if len(text) > bytes_max:
        raise Malformed(f"the document has {len(text)} bytes, but at most {bytes_max} are allowed")
    _check_depth(text)
    try:
        return _DECODER.decode(text.decode())
    except UnicodeDecodeError:
        raise Malformed("the document is not UTF-8") from None
    except Malformed:
        raise
    except ValueError as error:
        raise Malformed(f"the document is not JSON: {error}") from None


def _check_depth(text: bytes) -> None:
    """Reject deeply nested JSON before parsing it.

    The standard parser recurses in C until it reaches Python's recursion limit. If a library has raised that limit, the
    stack may overflow first and crash the process.
    """
    if text.count(b"[") + text.count(b"{") <= DEPTH_MAX:
        return
    depth = 0
    for token in _NESTING.finditer(text):
        first = token[0][:1]
        if first in b"[{":
            depth += 1
            if depth > DEPTH_MAX:
                raise Malformed(f"the document is nested too deeply: over {DEPTH_MAX} levels")
        elif first in b"]}":
            depth -= 1


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) != len(pairs):
        twice, _ = Counter(name for name, _ in pairs).most_common(1)[0]
        raise Malformed(f"an object has the same name twice: {twice[:60]!r}")
    return found


def _constant(name: str) -> Any:
    raise Malformed(f"{name} is not JSON")


def _double(text: str) -> float:
    """Parse a number with a decimal point or an exponent. Raises Malformed if it does not fit a double."""
    value = float(text)
    digits = text.lower().partition("e")[0].replace(".", "").strip("-0")
    if value - value != 0 or len(digits) > _DIGITS_MAX or (value == 0 and digits):
        raise Malformed(f"the number {text:.40} does not fit a double (IEEE 754): write it as a string")
    return value


_DECODER = json.JSONDecoder(object_pairs_hook=_object, parse_constant=_constant, parse_float=_double)


class Fields:
    """Reads the fields of one JSON object by name. Call `end` afterwards to reject any fields that were not read."""

    def __init__(self, value: object, where: str) -> None:
        if not isinstance(value, dict):
            raise Malformed(f"{where} is not an object")
        self._rest: dict[Any, Any] = dict(value)
        self._prefix = "" if where == "the document" else f"{where}."

    def end(self) -> None:
        """Raise Malformed if there is a field that was not read."""
        if self._rest:
            raise Malformed(f"'{self._prefix}{next(iter(self._rest))!s:.60}' is not a field of this format")

    def format(self, *expected: str, version: int) -> str:
        """Read the fields `format` and `version`, which must have the given values. Returns the format."""
        if (found := self.text("format")) not in expected:
            raise Malformed(f"'{self._prefix}format' is {found!r:.60}, expected {' or '.join(map(repr, expected))}")
        if (number := self.integer("version", 0, JSON_SAFE_MAX)) != version:
            raise Malformed(f"'{self._prefix}version' is {number}; this program reads version {version}")
        return found

    def text(self, name: str) -> str:
        """Read a string field. The string must be encodable as UTF-8."""
        value = self.value(name)
        if not isinstance(value, str) or any("\ud800" <= character <= "\udfff" for character in value):
            raise self._wrong(name, "text")
        return value

    def optional_text(self, name: str) -> str | None:
        """Read a string field. Returns None if its value is null. A missing field is an error."""
        return None if self._rest.get(name, "") is None and self.value(name) is None else self.text(name)

    def integer(self, name: str, low: int, high: int) -> int:
        """Read an integer field. Its value must be between `low` and `high`, inclusive."""
        value = self.value(name)
        if type(value) is not int or not low <= value <= high:
            raise self._wrong(name, f"a whole number from {low} to {high}")
        return value

    def decimal(self, name: str, bits_max: int) -> int:
        """Read an integer from a string of decimal digits. This form keeps JSON parsers from rounding large numbers."""
        text = self.text(name)
        if not _DECIMAL.fullmatch(text) or int(text).bit_length() > bits_max:
            raise self._wrong(name, f"decimal digits of a number below 2^{bits_max}")
        return int(text)

    def quantity(self, name: str) -> int:
        """Read an integer that is written as "0x" and lower-case hex digits, without leading zeros."""
        text = self.text(name)
        if not _QUANTITY.fullmatch(text):
            raise self._wrong(name, "a number in its shortest lower-case hex form")
        return int(text, 16)

    def data(self, name: str, length: int | None = None, prefix: str = "0x") -> bytes:
        """Read `prefix` and lower-case hex digits as bytes. If `length` is given, there must be that many bytes."""
        return self._data(name, self.value(name), length, prefix)

    def data_list(
        self, name: str, low: int, high: int, length: int | None = None, prefix: str = "0x"
    ) -> tuple[bytes, ...]:
        """Read a list of `low` to `high` byte strings, each as `data` reads it."""
        items = self._list(name, low, high)
        return tuple(self._data(f"{name}[{at}]", item, length, prefix) for at, item in enumerate(items))

    def object(self, name: str) -> "Fields":
        """A nested object."""
        return Fields(self.value(name), self._prefix + name)

    def optional_object(self, name: str) -> "Fields | None":
        """Read a nested object. Returns None if the field's value is null. A missing field is an error."""
        value = self.value(name)
        return None if value is None else Fields(value, self._prefix + name)

    def objects(self, name: str, low: int, high: int) -> list["Fields"]:
        """A list of nested objects, with at least `low` and at most `high` items."""
        return [Fields(item, f"{self._prefix}{name}[{at}]") for at, item in enumerate(self._list(name, low, high))]

    def value(self, name: str) -> Any:
        """A field's JSON value, of any type."""
        if name not in self._rest:
            raise Malformed(f"'{self._prefix}{name}' is missing")
        return self._rest.pop(name)

    def _list(self, name: str, low: int, high: int) -> list[Any]:
        value = self.value(name)
        if not isinstance(value, list) or not low <= len(value) <= high:
            raise self._wrong(name, f"a list of {low} to {high} items")
        return value

    def _data(self, name: str, value: Any, length: int | None, prefix: str) -> bytes:
        if not isinstance(value, str) or not value.startswith(prefix) or not _DIGITS.fullmatch(value[len(prefix) :]):
            raise self._wrong(name, f"lower-case hex digits, two per byte, {'with' if prefix else 'without'} 0x")
        found = bytes.fromhex(value[len(prefix) :])
        if length is not None and len(found) != length:
            raise self._wrong(name, f"{length} bytes")
        return found

    def _wrong(self, name: str, expected: str) -> Malformed:
        return Malformed(f"'{self._prefix}{name}' is wrong: expected {expected}")
