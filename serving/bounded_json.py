"""Parses untrusted JSON with bounded work: the one parser of request bodies and of other servers' answers.

A limit on size is not enough. Three bytes of JSON can become an object of 60 bytes or more, and an error message.
"""

import json
from collections import Counter
from typing import Any

import orjson

DEPTH_MAX = 64
NAMING_BYTES_MAX = 2 << 20  # to find the repeated name in a longer text could take a second, and 8 times its size
_CONTAINERS = frozenset({list, dict})
_NOT_MARKS = bytes(set(range(256)) - set(b'",:[{'))


class BadDocument(ValueError):
    """A text exceeds a limit, names a field twice, or is not JSON. The message continues "the body is …"."""


class NotJson(BadDocument):
    """A text is not JSON (RFC 8259)."""


class TooDeep(BadDocument):
    """A text has more than `depth_max` levels of arrays and objects."""

    def __init__(self, depth_max: int) -> None:
        super().__init__(f"nested too deeply: the limit is {depth_max} levels of arrays and objects")


def parse_json(raw: bytes, values_max: int, depth_max: int = DEPTH_MAX) -> Any:
    """Parse UTF-8 JSON. Raises BadDocument.

    Args:
        values_max: the most values (strings, numbers, literals, arrays and objects). They are counted before parsing.
        depth_max: the most levels of arrays and objects. Deeper ones could overflow the stack later on.

    An object must not name a field twice (RFC 7493, section 2.3): a proxy might check the first value, while we would
    use the second.
    """
    if len(raw) > 2 * values_max and count_values(raw, values_max) > values_max:  # a value and its comma take 2 bytes
        raise too_many_values(values_max)
    try:
        document = orjson.loads(raw)
    except orjson.JSONDecodeError as error:
        raise NotJson(f"not JSON: {error}") from None
    # Each field has one colon. So if the parser has dropped a field, there are more colons than fields.
    colons = raw.count(b":")
    # Most votes and JSON-RPC calls have only one object, and too few arrays to be too deep. They need no walk.
    is_simple = type(document) is dict and raw.count(b"{") == 1 and raw.count(b"[") < depth_max
    fields = len(document) if is_simple else _count_fields(document, depth_max)
    if fields != colons and fields != _outside_strings(_marks(raw)).count(b":"):
        del document  # or there would be two
        raise _named_twice(raw, depth_max)
    return document


def count_values(raw: bytes, enough: int) -> int:
    """Count the values of a JSON text without parsing it. An empty array or object counts as two.

    If there are more than `enough`, the result may be any number above `enough`.
    """
    marks = _marks(raw)
    if marks.count(b'"') > 4 * enough:  # a value has at most two strings: its name and itself
        return enough + 1
    outside = _outside_strings(marks)
    return 1 + len(outside) - outside.count(b":")


def too_many_values(values_max: int) -> BadDocument:
    """The error for a text with more than `values_max` values."""
    return BadDocument(f"too large: it has more than {values_max} values")


def _marks(raw: bytes) -> bytes:
    """The commas, colons and opening brackets of a text, and the quotes that begin or end a string."""
    if b"\\" in raw:
        raw = raw.replace(b"\\\\", b"").replace(b'\\"', b"")
    return raw.translate(None, _NOT_MARKS)


def _outside_strings(marks: bytes) -> bytes:
    # Dropping two adjacent quotes moves no mark into or out of a string, and usually leaves nothing to split.
    return b"".join(marks.replace(b'""', b"").split(b'"')[::2])


def _count_fields(document: Any, depth_max: int) -> int:
    """Count the fields of all objects in a document. Raises BadDocument if it is nested too deeply."""
    fields = 0
    level = [document] if type(document) in _CONTAINERS else []
    for _ in range(depth_max):
        inner: list[Any] = []
        for outer in level:
            if type(outer) is dict:
                fields += len(outer)
                inner += outer.values()
            else:
                inner += outer
        level = [value for value in inner if type(value) in _CONTAINERS]
        if not level:
            return fields
    raise TooDeep(depth_max)


def _named_twice(raw: bytes, depth_max: int) -> BadDocument:
    """The error for a text that names a field twice. Only the slower standard parser can tell which field it is."""
    if len(raw) > NAMING_BYTES_MAX:
        return BadDocument("ambiguous: an object has the same name twice")
    names: list[str] = []

    def note(pairs: list[tuple[str, Any]]) -> None:
        if not names and len(dict(pairs)) < len(pairs):
            names.append(Counter(name for name, _ in pairs).most_common(1)[0][0])

    try:
        json.loads(raw.decode(), object_pairs_hook=note)
    except RecursionError:  # in the value that was dropped
        return TooDeep(depth_max)
    return BadDocument(f"ambiguous: an object has the same name twice: {names[0][:60]!r}")
