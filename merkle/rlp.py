"""A strict RLP codec (Ethereum yellow paper, appendix B): it accepts only the canonical encoding of each value."""

from collections.abc import Sequence
from typing import TypeAlias

Item: TypeAlias = "bytes | Sequence[Item]"  # what can be encoded
Decoded: TypeAlias = "bytes | list[Decoded]"  # what `decode` returns

DEPTH_MAX = 32

_TABLE_SIZE = 1024  # the prefixes of shorter payloads are precomputed


class RlpError(ValueError):
    """The bytes are not canonical RLP, or they encode something other than what was expected."""


def encode(item: Item) -> bytes:
    """Encode a byte string or a sequence of items. Sequences may be nested to any depth."""
    if isinstance(item, (bytes, bytearray)):
        length = len(item)
        if length == 1 and item[0] < 0x80:
            return bytes(item)
        return (_STRING_PREFIXES[length] if length < _TABLE_SIZE else _prefix(length, 0x80)) + item
    return encode_list([encode(part) for part in item])


def encode_list(encoded_parts: Sequence[bytes]) -> bytes:
    """Encode a list whose parts are encoded already."""
    body = b"".join(encoded_parts)
    length = len(body)
    return (_LIST_PREFIXES[length] if length < _TABLE_SIZE else _prefix(length, 0xC0)) + body


def encode_int(value: int) -> bytes:
    """Convert `value` to big-endian bytes without leading zeros (0 becomes b""). Pass the result to `encode`."""
    if value < 0:
        raise ValueError(f"RLP has no negative integers: {value}")
    return value.to_bytes((value.bit_length() + 7) // 8, "big")


def decode_int(item: Decoded, *, bits_max: int = 256) -> int:
    """The integer that `encode_int` wrote. Raises RlpError on leading zeros, a list, or more than `bits_max` bits."""
    if not isinstance(item, bytes):
        raise RlpError("expected an integer, found a list")
    if item[:1] == b"\x00":
        raise RlpError("an integer has leading zero bytes")
    if len(item) * 8 > bits_max:
        raise RlpError(f"an integer is longer than {bits_max} bits")
    return int.from_bytes(item, "big")


def decode(data: bytes, *, items_max: int = 1 << 20) -> Decoded:
    """Decode exactly one item that fills `data`. Raises RlpError on anything that is not canonical.

    `items_max` limits the total number of list items. This bounds the CPU time, as even a one-byte item can take 1 µs.
    """
    item, end = _decode_at(data, 0, len(data), 0, [items_max])
    if end != len(data):
        raise RlpError(f"{len(data) - end} bytes follow the item")
    return item


def split_list(data: bytes, count: int | None = None) -> list[bytes]:
    """The items of an encoded list, or its first `count`, each still encoded. Raises RlpError if a length is wrong."""
    if data[:1] < b"\xc0":
        raise RlpError("expected a list")
    at, end = _payload(data, 0, len(data), data[0] - 0xC0)
    items: list[bytes] = []
    while at < end and len(items) != count:
        first = data[at]
        after = at + 1 if first < 0x80 else _payload(data, at, end, first - (0xC0 if first >= 0xC0 else 0x80))[1]
        items.append(data[at:after])
        at = after
    return items


def _prefix(length: int, offset: int) -> bytes:
    if length < 56:
        return bytes((offset + length,))
    size = encode_int(length)
    return bytes((offset + 55 + len(size),)) + size


_STRING_PREFIXES = [_prefix(length, 0x80) for length in range(_TABLE_SIZE)]
_LIST_PREFIXES = [_prefix(length, 0xC0) for length in range(_TABLE_SIZE)]


def _decode_at(data: bytes, start: int, end: int, depth: int, room: list[int]) -> tuple[Decoded, int]:
    if start >= end:
        raise RlpError("the data ends where an item should begin")
    first = data[start]
    if first < 0x80:
        return data[start : start + 1], start + 1
    is_list = first >= 0xC0
    begin, stop = _payload(data, start, end, first - (0xC0 if is_list else 0x80))
    if not is_list:
        if stop - begin == 1 and data[begin] < 0x80:
            raise RlpError("a single byte below 0x80 must have no prefix")
        return data[begin:stop], stop
    if depth >= DEPTH_MAX:
        raise RlpError(f"lists are nested more than {DEPTH_MAX} deep")
    parts: list[Decoded] = []
    left = room[0]
    while begin < stop:
        if left <= 0:
            raise RlpError("the data contains more items than are allowed")
        left -= 1
        first = data[begin]
        if first < 0x80:
            after = begin + 1
            parts.append(data[begin:after])
        elif first < 0xB8 and first != 0x81:  # short strings are the most common items, so decode them inline
            after = begin + first - 0x7F
            if after > stop:
                raise RlpError(f"an item declares {first - 0x80} bytes, but the data has only {stop - begin - 1} left")
            parts.append(data[begin + 1 : after])
        elif 0xB8 <= first < 0xC0:  # a long string needs no recursion either
            begin, after = _payload(data, begin, stop, first - 0x80)
            parts.append(data[begin:after])
        elif first == 0xC0 and depth + 1 < DEPTH_MAX:  # fast path for empty lists: most access lists are empty
            after = begin + 1
            parts.append([])
        else:
            room[0] = left
            part, after = _decode_at(data, begin, stop, depth + 1, room)
            left = room[0]
            parts.append(part)
        begin = after
    room[0] = left
    return parts, stop


def _payload(data: bytes, start: int, end: int, code: int) -> tuple[int, int]:
    """Return the (begin, end) offsets of the payload of the item at `start`.

    `code` is the item's first byte minus 0xC0 for a list, or minus 0x80 for a string.
    """
    if code < 56:
        begin, length = start + 1, code
    else:
        begin = start + 1 + code - 55
        size = data[start + 1 : begin]
        if begin > end:
            raise RlpError("the data ends inside a length prefix")
        length = int.from_bytes(size, "big")
        if size[0] == 0 or length < 56:
            raise RlpError("a length is not in its shortest form")
    if begin + length > end:
        raise RlpError(f"an item declares {length} bytes, but the data has only {end - begin} left")
    return begin, begin + length
