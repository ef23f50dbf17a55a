"""EIP-712: the digest of structured data, as eth_signTypedData signs it."""

import re
from typing import Final

from chain import hexes
from chain.errors import short_repr
from merkle.keccak import keccak256
from node.rpc.definitions import BadValue, JsonType
from node.rpc.methods.common.params import BOOLEAN
from serving.text.bounded_json import BadDocument, parse_json

_ARRAY = re.compile(r"(.+)\[(\d*)\]", re.ASCII)
_INTEGER = re.compile(r"(u?)int(\d*)", re.ASCII)
_FIXED = re.compile(r"bytes(\d+)", re.ASCII)
_VALUES_MAX = 10_000  # in a document that is given as text
_DEPTH_MAX = 32  # levels of nested structures and arrays

Members = list[tuple[str, str]]  # name and type


def parse_typed_data(value: object) -> bytes:
    """Return the 32 bytes to sign for an EIP-712 document, given as an object or as JSON text. Raises BadValue."""
    if isinstance(value, str):
        try:
            value = parse_json(value.encode(), _VALUES_MAX)
        except BadDocument as error:
            raise BadValue(f"expected an object or its JSON text (EIP-712): {error}") from None
    if not isinstance(value, dict) or not {"types", "primaryType", "domain", "message"} <= value.keys():
        raise BadValue("expected an object with 'types', 'primaryType', 'domain' and 'message' (EIP-712)")
    encoder = _Encoder(_types(value["types"]))
    primary = value["primaryType"]
    digest = encoder.hash_struct("EIP712Domain", value["domain"], "domain", 0)
    if primary != "EIP712Domain":
        digest += encoder.hash_struct(primary, value["message"], "message", 0)
    return keccak256(b"\x19\x01" + digest)


def _types(document: object) -> dict[str, Members]:
    if not isinstance(document, dict) or "EIP712Domain" not in document:
        raise BadValue("field 'types': expected an object that has 'EIP712Domain'")
    types = {}
    for name, members in document.items():
        if not isinstance(members, list):
            raise BadValue(f"field 'types.{name:.80}': expected an array of members")
        for member in members:
            if not isinstance(member, dict) or not all(isinstance(member.get(key), str) for key in ("name", "type")):
                raise BadValue(
                    f"field 'types.{name:.80}': expected members with 'name' and 'type', not {short_repr(member)}"
                )
        types[name] = [(member["name"], member["type"]) for member in members]
    return types


class _Encoder:
    """Hashes values according to the types that one EIP-712 document defines."""

    def __init__(self, types: dict[str, Members]) -> None:
        self._types = types
        self._hashes: dict[str, bytes] = {}

    def hash_struct(self, name: object, value: object, path: str, depth: int) -> bytes:
        """keccak256(type hash ‖ encoded members)."""
        if not isinstance(name, str) or name not in self._types:
            raise BadValue(f"field '{path:.200}': type {short_repr(name)} is not among 'types'")
        if not isinstance(value, dict):
            raise BadValue(f"field '{path:.200}': expected an object of type {name:.80}, not {short_repr(value)}")
        parts = [self._type_hash(name)]
        for member, kind in self._types[name]:
            if member not in value:
                raise BadValue(f"field '{path:.200}.{member:.80}': missing, expected {kind:.80}")
            parts.append(self._encode(kind, value[member], f"{path}.{member}", depth + 1))
        return keccak256(b"".join(parts))

    def _encode(self, kind: str, value: object, path: str, depth: int) -> bytes:
        """Encode a value in 32 bytes."""
        if depth > _DEPTH_MAX:
            raise BadValue(f"field '{path:.200}': nested more than {_DEPTH_MAX} deep")
        if array := _ARRAY.fullmatch(kind):
            return self._encode_array(array[1], array[2], value, path, depth)
        if kind in self._types:
            return bytes(32) if value is None else self.hash_struct(kind, value, path, depth)
        try:
            return _encode_atom(kind, value)
        except ValueError as error:
            raise BadValue(f"field '{path:.200}': {error}") from None

    def _encode_array(self, kind: str, count: str, value: object, path: str, depth: int) -> bytes:
        if not isinstance(value, list):
            raise BadValue(f"field '{path:.200}': expected an array of {kind:.80}, not {short_repr(value)}")
        if count and len(value) != int(count):
            expected = f"Expected {count:.80} items for array type {kind:.80}[{count:.80}], got {len(value)} items."
            raise BadValue(f"field '{path:.200}': {expected}")
        parts = [self._encode(kind, item, f"{path}[{index}]", depth + 1) for index, item in enumerate(value)]
        return keccak256(b"".join(parts))

    def _type_hash(self, name: str) -> bytes:
        """EIP-712's typeHash: hash the type's definition together with those of the types it uses, sorted by name."""
        found = self._hashes.get(name)
        if found is None:
            others = sorted(self._referenced_types(name, set()) - {name})
            found = self._hashes[name] = keccak256("".join(map(self._text, (name, *others))).encode())
        return found

    def _referenced_types(self, name: str, seen: set[str]) -> set[str]:
        if name in self._types and name not in seen:
            seen.add(name)
            for _, kind in self._types[name]:
                self._referenced_types(kind.partition("[")[0], seen)
        return seen

    def _text(self, name: str) -> str:
        return f"{name}({','.join(f'{kind} {member}' for member, kind in self._types[name])})"


def _encode_atom(kind: str, value: object) -> bytes:
    if kind == "string":
        if not isinstance(value, str):
            raise BadValue(f"expected a string, not {short_repr(value)}")
        return keccak256(value.encode())
    if kind == "bytes":
        return keccak256(hexes.parse_data(value))
    if kind == "bool":
        return int(BOOLEAN.parse(value)).to_bytes(32, "big")
    if kind == "address":
        return hexes.parse_data(value, length=20).rjust(32, b"\x00")
    if (fixed := _FIXED.fullmatch(kind)) and 1 <= int(fixed[1]) <= 32:
        return hexes.parse_data(value, length=int(fixed[1])).ljust(32, b"\x00")
    if (integer := _INTEGER.fullmatch(kind)) and int(integer[2] or 256) in range(8, 257, 8):
        return _encode_integer(_integer(value), bits=int(integer[2] or 256), signed=not integer[1])
    raise BadValue(f"type {short_repr(kind)} is neither a Solidity type nor among 'types'")


def _integer(value: object) -> int:
    """Parse an integer from a number, or from a decimal or hex string, since JSON numbers cannot hold 256 bits."""
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    if isinstance(value, str) and len(value) <= 80 and re.fullmatch(r"0x[0-9a-fA-F]+|-?[0-9]+", value):
        return int(value, 16 if value.startswith("0x") else 10)
    raise BadValue(f"expected an integer, not {short_repr(value)}")


def _encode_integer(number: int, *, bits: int, signed: bool) -> bytes:
    try:
        number.to_bytes(bits // 8, "big", signed=signed)
    except OverflowError:
        raise BadValue(f"{number} does not fit in {bits} bits") from None
    return number.to_bytes(32, "big", signed=signed)


TYPED_DATA: Final = JsonType(
    {
        "type": ["object", "string"],
        "title": "typed data (EIP-712)",
        "required": ["types", "primaryType", "domain", "message"],
        "properties": {
            "types": {"type": "object"},
            "primaryType": {"type": "string"},
            "domain": {"type": "object"},
            "message": {"type": "object"},
        },
    },
    parse_typed_data,
)
