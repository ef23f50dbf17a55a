"""Parses untrusted JSON with bounded work: the one parser of request bodies and of other servers' responses.

A limit on size is not enough. Three bytes of JSON can become an object of 60 bytes or more, and an error message.

The parser is pydantic's. orjson only writes: its parser shares a cache of field names among all texts of a process, and
tells them apart by a hash that anybody can collide. So one sender could rename a field in everybody's messages.
"""

import json
import math
from collections import Counter
from typing import Any

from pydantic_core import from_json

DEPTH_MAX = 64
NAMING_BYTES_MAX = 2 << 20  # to find the repeated name in a longer text could take a second, and 8 times its size
_PARSER_DEPTH_MAX = 200  # fixed in pydantic-core
_INTEGER_MIN = -(1 << 63)  # orjson cannot write an integer outside this range, such as the id of a JSON-RPC call
_INTEGER_MAX = (1 << 64) - 1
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
        depth_max: the most levels of arrays and objects; 200 at most. Deeper ones could overflow the stack later on.

    An object must not name a field twice (RFC 7493, section 2.3): a proxy might check the first value, while we would
    use the second. An integer beyond 64 bits becomes a float, and a number beyond a float's range is refused.
    """
    if len(raw) > 2 * values_max and count_values(raw, values_max) > values_max:  # a value and its comma take 2 bytes
        raise too_many_values(values_max)
    try:
        root = [from_json(raw, allow_inf_nan=False, cache_strings="keys")]  # cached values would include voter ids
    except ValueError as error:
        if str(error).startswith("recursion limit"):
            raise TooDeep(min(depth_max, _PARSER_DEPTH_MAX)) from None
        raise NotJson(f"not JSON: {error}") from None
    fields = _walk(root, depth_max)
    # Each field has one colon. So if the parser has dropped a field, there are more colons than fields.
    if fields != raw.count(b":") and fields != _outside_strings(_marks(raw)).count(b":"):
        del root  # or there would be two documents
        raise _named_twice(raw)
    return root[0]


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


def _walk(root: list[Any], depth_max: int) -> int:
    """Count the fields of the document in `root`, level by level, and round its large integers. Raises BadDocument."""
    fields = 0
    level: list[Any] = [root]
    for _ in range(depth_max + 1):
        inner = []
        for outer in level:
            is_object = type(outer) is dict
            if is_object:
                fields += len(outer)
            for place, value in outer.items() if is_object else enumerate(outer):
                kind = type(value)
                if kind is str or value is None:
                    continue
                if kind in _CONTAINERS:
                    inner.append(value)
                elif not _INTEGER_MIN <= value <= _INTEGER_MAX:
                    outer[place] = _as_float(value)
        if not inner:
            return fields
        level = inner
    raise TooDeep(depth_max)


def _as_float(number: float) -> float:
    """The nearest float. Raises NotJson if there is none."""
    try:
        rounded = float(number)
    except OverflowError:
        rounded = math.inf
    if math.isinf(rounded):
        raise NotJson("not JSON: a number is beyond the range of a 64-bit float")
    return rounded


def _named_twice(raw: bytes) -> BadDocument:
    """The error for a text that names a field twice. Only the slower standard parser can tell which field it is."""
    if len(raw) > NAMING_BYTES_MAX:
        return BadDocument("ambiguous: an object has the same name twice")
    names: list[str] = []

    def note(pairs: list[tuple[str, Any]]) -> None:
        if not names and len(dict(pairs)) < len(pairs):
            names.append(Counter(name for name, _ in pairs).most_common(1)[0][0])

    json.loads(raw.decode(), object_pairs_hook=note, parse_int=float)  # `int` may refuse a long number
    return BadDocument(f"ambiguous: an object has the same name twice: {names[0][:60]!r}")
