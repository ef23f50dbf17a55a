"""The types of parameters that Ethereum's methods take, each with its parser and the matching JSON schema."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from chain import hexes
from chain.calls import AccountOverride
from chain.errors import short_repr
from chain.transaction import AccessList
from node.rpc.definitions import BadValue, JsonSchema, JsonType

TAGS: Final = ("latest", "safe", "finalized", "earliest", "pending")
TOPICS_MAX: Final = 4
ALTERNATIVES_MAX: Final = 1_000  # a filter may list this many addresses, and this many alternatives for each topic
PERCENTILES_MAX: Final = 100
OVERRIDES_MAX: Final = 1_000  # maximum accounts in a state override, and maximum slots per account
_OVERRIDE_FIELDS: Final = ("balance", "nonce", "code", "state", "stateDiff")
_BLOCK_FIELDS: Final = ("blockNumber", "blockHash", "requireCanonical")
# The fields of a transaction object that only the unsupported types of transactions have, and those types.
_UNSUPPORTED_FIELDS: Final = {"blobVersionedHashes": 3, "blobs": 3, "maxFeePerBlobGas": 3, "authorizationList": 4}
_MAY_BE_EMPTY: Final = ("data", "input", "value", "gasPrice", "maxFeePerGas", "maxPriorityFeePerGas")


@dataclass(frozen=True, slots=True)
class BlockRef:
    """A reference to a block. Exactly one of `tag`, `height` and `hash` is set."""

    tag: str = ""
    height: int = -1
    hash: bytes = b""

    def __str__(self) -> str:
        return self.tag or (hexes.data(self.hash) if self.hash else str(self.height))


LATEST: Final = BlockRef(tag="latest")


@dataclass(frozen=True, slots=True)
class CallRequest:
    """The parameters of a call. Amounts are in wei.

    An empty `to` means that the call creates a contract. `gas` is None if the caller gave no gas limit.
    `gas_price` is the most that the caller would pay for gas, and `tip` is what it would really pay.
    """

    sender: bytes
    to: bytes
    data: bytes
    value: int
    gas: int | None
    gas_price: int
    tip: int
    chain_id: int | None
    access_list: AccessList


class Slot(NamedTuple):
    """A storage slot.

    `key` is the slot number in hex. It is padded to 32 bytes only if the caller also sent 32 bytes.
    """

    number: int
    key: str


@dataclass(frozen=True, slots=True)
class LogQuery:
    """A filter for event logs.

    If `addresses` is empty, any address matches. Likewise, an empty set in `topics` matches any topic at that position.
    """

    first: BlockRef
    last: BlockRef
    addresses: frozenset[bytes]
    topics: tuple[frozenset[bytes], ...]


def _data(length: int | None = None) -> Callable[[object], bytes]:
    return lambda value: hexes.parse_data(value, length=length)


def _quantity(bits_max: int) -> Callable[[object], int]:
    return lambda value: hexes.parse_quantity(value, bits_max=bits_max)


def _boolean(value: object) -> bool:
    if not isinstance(value, bool):
        raise BadValue(f"expected true or false, not {short_repr(value)}")
    return value


def _block_number(value: object) -> BlockRef:
    if isinstance(value, str) and value in TAGS:
        return BlockRef(tag=value)
    try:
        return BlockRef(height=hexes.parse_quantity(value, bits_max=64))
    except hexes.HexError as error:
        expected = f"expected a hex block number or one of {', '.join(TAGS)}"
        raise BadValue(f"{error}; {expected}, not {short_repr(value)}") from None


def _block(value: object) -> BlockRef:
    if isinstance(value, dict):
        return _block_object(value)
    if isinstance(value, str) and len(value) == 66:
        return BlockRef(hash=hexes.parse_data(value, length=32))
    return _block_number(value)


def _block_object(value: dict[str, Any]) -> BlockRef:
    """EIP-1898: a block by number or by hash. Every block here is canonical, so `requireCanonical` changes nothing."""
    value = read_object(value, _BLOCK_FIELDS, "a block object")
    unknown = value.keys() - _BLOCK_FIELDS
    if unknown or len(value.keys() & {"blockNumber", "blockHash"}) != 1:
        raise BadValue("expected a block object with exactly one of 'blockNumber' and 'blockHash' (EIP-1898)")
    if "requireCanonical" in value:
        _boolean(value["requireCanonical"])
    if "blockHash" in value:
        return BlockRef(hash=hexes.parse_data(value["blockHash"], length=32))
    return _block_number(value["blockNumber"])


def _slot(value: object) -> Slot:
    """Parse a storage slot: a hex number of up to 32 bytes. As in geth, 0x and leading zeros are optional."""
    if isinstance(value, str) and len(digits := value.removeprefix("0x")) <= 64:
        word = hexes.parse_data("0x" + digits.zfill(64), length=32)
        number = int.from_bytes(word, "big")
        return Slot(number, hexes.data(word) if len(digits) == 64 else hexes.quantity(number))
    raise BadValue(f"expected a storage slot of up to 32 bytes in hex, not {short_repr(value)}")


def _list(parse: Callable[[object], Any], items_max: int) -> Callable[[object], list[Any]]:
    def parse_list(value: object) -> list[Any]:
        if not isinstance(value, list):
            raise BadValue(f"expected an array, not {short_repr(value)}")
        if len(value) > items_max:
            raise BadValue(f"too many items: {len(value)}; the limit is {items_max}")
        return [parse(item) for item in value]

    return parse_list


def _count(value: object) -> int:
    """Parse a count, given as a hex quantity or, as geth also allows, in decimal: as a JSON number or a string."""
    if isinstance(value, str) and value.isascii() and value.isdecimal() and len(value) <= 19:
        return int(value)
    if isinstance(value, int) and not isinstance(value, bool) and 0 <= value < 1 << 64:
        return value
    return hexes.parse_quantity(value, bits_max=64)


def _percentiles(value: object) -> list[float]:
    values = _list(lambda item: item, PERCENTILES_MAX)(value)
    previous = 0.0
    for item in values:
        if isinstance(item, bool) or not isinstance(item, (int, float)) or not 0 <= item <= 100:
            raise BadValue(f"invalid reward percentile: expected a number from 0 to 100, not {short_repr(item)}")
        if item < previous:
            raise BadValue(f"invalid reward percentile: {item} follows {previous}; expected ascending order")
        previous = float(item)
    return [float(item) for item in values]


def read_object(value: object, names: Iterable[str], what: str) -> dict[str, Any]:
    """The fields of an object, as geth reads them: null is absent, and the case of a name does not matter.

    Go's clients rely on both, since they send structs as they are. `names` has our spelling of each known field.
    Raises BadValue, which says that `what` was expected, if `value` is no object.
    """
    if not isinstance(value, dict):
        raise BadValue(f"expected {what}, not {short_repr(value)}")
    spellings = {name.lower(): name for name in names}
    fields: dict[str, Any] = value
    return {spellings.get(name.lower(), name): field for name, field in fields.items() if field is not None}


def read_field(value: dict[str, Any], name: str, parse: Callable[[object], Any], default: Any) -> Any:
    """Parse the field `name` of an object. Returns `default` if the field is absent or null.

    Raises BadValue if the field is invalid. The error message names the field.
    """
    found = value.get(name)
    if found is None:
        return default
    try:
        return parse(found)
    except ValueError as error:
        raise BadValue(f"field '{name}': {error}") from None


def _loose_number(value: object) -> int:
    """Parse a transaction's type or chain id, which tools write as 2, "0x2" or "0x02"."""
    return _slot(value).number if isinstance(value, str) and value.startswith("0x0") else _count(value)


def transaction_fields(value: object) -> dict[str, Any]:
    """The fields of a transaction object. As in geth, an empty string is no data and no amount. Raises BadValue."""
    names = (*CALL.schema["properties"], *_UNSUPPORTED_FIELDS, "nonce", "type")
    fields = read_object(value, names, "a transaction object")
    return {name: field for name, field in fields.items() if field != "" or name not in _MAY_BE_EMPTY}


def _call(value: object) -> CallRequest:
    value = transaction_fields(value)
    for name, type_ in _UNSUPPORTED_FIELDS.items():
        if value.get(name):
            raise BadValue(f"field '{name}': transaction type {type_} is not supported; expected type 0, 1 or 2")
    if (type_ := read_field(value, "type", _loose_number, 0)) > 2:
        raise BadValue(f"field 'type': transaction type {type_} is not supported; expected type 0, 1 or 2")
    data = read_field(value, "data", _data(), None)
    input_ = read_field(value, "input", _data(), data)
    if data is not None and data != input_:
        raise BadValue(
            'both "data" and "input" are set and not equal. Please use "input" to pass transaction call data'
        )
    price = read_field(value, "gasPrice", _quantity(256), None)
    fee_cap = read_field(value, "maxFeePerGas", _quantity(256), None)
    tip = read_field(value, "maxPriorityFeePerGas", _quantity(256), 0)
    if price is not None and fee_cap is not None:
        raise BadValue("both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified")
    if fee_cap is not None and fee_cap < tip:
        raise BadValue(f"maxFeePerGas ({fee_cap}) < maxPriorityFeePerGas ({tip})")
    return CallRequest(
        sender=read_field(value, "from", _data(20), bytes(20)),
        to=read_field(value, "to", _data(20), b""),
        data=input_ or b"",
        value=read_field(value, "value", _quantity(256), 0),
        gas=read_field(value, "gas", _quantity(64), None),
        gas_price=price or fee_cap or 0,
        tip=price or tip,
        chain_id=read_field(value, "chainId", _loose_number, None),
        access_list=tuple(read_field(value, "accessList", _list(_access, 1_024), [])),
    )


def _overrides(value: object) -> dict[bytes, AccountOverride]:
    """geth's state overrides, by address."""
    if not isinstance(value, dict) or len(value) > OVERRIDES_MAX:
        raise BadValue(f"expected an object of up to {OVERRIDES_MAX} accounts, not {short_repr(value)}")
    return {_data(20)(address): _override(account) for address, account in value.items()}


def _override(value: object) -> AccountOverride:
    value = read_object(value, _OVERRIDE_FIELDS, "an account's override")
    if not value.keys() <= set(_OVERRIDE_FIELDS):
        raise BadValue(f"expected an object with keys among {', '.join(_OVERRIDE_FIELDS)}, not {short_repr(value)}")
    storage = read_field(value, "state", _slots, None)
    if storage is not None and "stateDiff" in value:
        raise BadValue("both 'state' and 'stateDiff' are set; expected one of them")
    return AccountOverride(
        balance=read_field(value, "balance", _quantity(256), None),
        nonce=read_field(value, "nonce", _quantity(64), None),
        code=read_field(value, "code", _data(), None),
        storage=storage,
        slots=read_field(value, "stateDiff", _slots, {}),
    )


def _no_block_overrides(value: object) -> None:
    if fields := read_object(value, (), "an object"):
        raise BadValue(f"block overrides are not supported; expected null or {{}}, not {short_repr(fields)}")


def _slots(value: object) -> dict[int, int]:
    if not isinstance(value, dict) or len(value) > OVERRIDES_MAX:
        raise BadValue(f"expected an object of up to {OVERRIDES_MAX} slots, not {short_repr(value)}")
    return {_slot(slot).number: int.from_bytes(_data(32)(word), "big") for slot, word in value.items()}


def _access(value: object) -> tuple[bytes, tuple[bytes, ...]]:
    value = read_object(value, _ACCESS_ENTRY["properties"], "an access list entry")
    address = read_field(value, "address", _data(20), None)
    if address is None:
        raise BadValue("an access list entry needs field 'address'")
    return address, tuple(read_field(value, "storageKeys", _list(_data(32), 1_024), []))


def _log_query(value: object) -> LogQuery:
    value = read_object(value, LOG_FILTER.schema["properties"], "a filter object")
    block_hash = read_field(value, "blockHash", _data(32), None)
    first = read_field(value, "fromBlock", _block_number, None)
    last = read_field(value, "toBlock", _block_number, None)
    if block_hash is not None:
        if first is not None or last is not None:
            raise BadValue("cannot specify both BlockHash and FromBlock/ToBlock, choose one or the other")
        first = last = BlockRef(hash=block_hash)
    topics = read_field(value, "topics", _list(_topic, TOPICS_MAX), [])
    addresses = read_field(value, "address", _one_or_more(_data(20)), frozenset())
    return LogQuery(first or LATEST, last or LATEST, addresses, tuple(topics))


def _topic(value: object) -> frozenset[bytes]:
    """The alternatives for one topic; empty for any. As in geth, a null among them matches any topic, too."""
    if isinstance(value, list) and None in value:
        return frozenset()
    return _one_or_more(_data(32))(value)


def _one_or_more(parse: Callable[[object], bytes]) -> Callable[[object], frozenset[bytes]]:
    """Return a parser that turns one value, an array of values, or null into a set.

    Null gives the empty set, which a filter treats as a wildcard.
    """
    parse_list = _list(parse, ALTERNATIVES_MAX)

    def parse_either(value: object) -> frozenset[bytes]:
        if value is None:
            return frozenset()
        return frozenset(parse_list(value) if isinstance(value, list) else [parse(value)])

    return parse_either


def array_of(kind: JsonType, items_max: int) -> JsonType:
    """Return the type of an array that holds up to `items_max` values of type `kind`."""
    schema = {"type": "array", "items": kind.schema, "maxItems": items_max}
    return JsonType(schema, _list(kind.parse, items_max))


def _hex(pattern: str, title: str) -> JsonSchema:
    return {"type": "string", "pattern": pattern, "title": title}


_BYTES = "^0x([0-9a-fA-F]{2})*$"
_UINT = "^0x(0|[1-9a-fA-F][0-9a-fA-F]*)$"

ADDRESS: Final = JsonType(_hex("^0x[0-9a-fA-F]{40}$", "address"), _data(20))
HASH: Final = JsonType(_hex("^0x[0-9a-fA-F]{64}$", "hash of 32 bytes"), _data(32))
DATA: Final = JsonType(_hex(_BYTES, "bytes"), _data())
QUANTITY: Final = JsonType(_hex(_UINT, "quantity"), _quantity(256))
INDEX: Final = JsonType(_hex(_UINT, "index or identifier"), _quantity(64))
BOOLEAN: Final = JsonType({"type": "boolean"}, _boolean)
_TAG: Final[JsonSchema] = {"type": "string", "enum": list(TAGS), "title": "tag"}
BLOCK_NUMBER: Final = JsonType({"oneOf": [_hex(_UINT, "height"), _TAG], "title": "height or tag"}, _block_number)
_BLOCK_OBJECT: Final[JsonSchema] = {
    "type": "object",
    "title": "block object (EIP-1898)",
    "properties": {
        "blockNumber": BLOCK_NUMBER.schema,
        "blockHash": HASH.schema,
        "requireCanonical": BOOLEAN.schema,
    },
    "additionalProperties": False,
}
BLOCK: Final = JsonType({"anyOf": [BLOCK_NUMBER.schema, HASH.schema, _BLOCK_OBJECT], "title": "block"}, _block)
SLOT: Final = JsonType(_hex("^0x[0-9a-fA-F]{1,64}$", "storage slot"), _slot)
COUNT: Final = JsonType({"oneOf": [_hex(_UINT, "quantity"), {"type": "integer", "minimum": 0}]}, _count)
PERCENTILES: Final = JsonType(
    {"type": "array", "items": {"type": "number", "minimum": 0, "maximum": 100}, "maxItems": PERCENTILES_MAX},
    _percentiles,
)
_ACCESS_ENTRY: Final[JsonSchema] = {
    "type": "object",
    "required": ["address"],
    "properties": {"address": ADDRESS.schema, "storageKeys": {"type": "array", "items": HASH.schema}},
}
CALL: Final = JsonType(
    {
        "type": "object",
        "title": "transaction object",
        "properties": {
            "from": ADDRESS.schema,
            "to": ADDRESS.schema,
            "gas": QUANTITY.schema,
            "gasPrice": QUANTITY.schema,
            "maxFeePerGas": QUANTITY.schema,
            "maxPriorityFeePerGas": QUANTITY.schema,
            "value": QUANTITY.schema,
            "input": DATA.schema,
            "data": DATA.schema,
            "chainId": QUANTITY.schema,
            "accessList": {"type": "array", "items": _ACCESS_ENTRY},
        },
    },
    _call,
)
_SLOTS: Final[JsonSchema] = {"type": "object", "additionalProperties": HASH.schema, "maxProperties": OVERRIDES_MAX}
_OVERRIDE: Final[JsonSchema] = {
    "type": "object",
    "properties": {
        "balance": QUANTITY.schema,
        "nonce": QUANTITY.schema,
        "code": DATA.schema,
        "state": _SLOTS,
        "stateDiff": _SLOTS,
    },
    "additionalProperties": False,
}
OVERRIDES: Final = JsonType(
    {"type": "object", "additionalProperties": _OVERRIDE, "maxProperties": OVERRIDES_MAX}, _overrides
)
BLOCK_OVERRIDES: Final = JsonType({"type": "object", "maxProperties": 0}, _no_block_overrides)


def _one_or_more_schema(kind: JsonType) -> JsonSchema:
    return {"oneOf": [kind.schema, array_of(kind, ALTERNATIVES_MAX).schema, {"type": "null"}]}


LOG_FILTER: Final = JsonType(
    {
        "type": "object",
        "title": "filter",
        "properties": {
            "fromBlock": BLOCK_NUMBER.schema,
            "toBlock": BLOCK_NUMBER.schema,
            "blockHash": HASH.schema,
            "address": _one_or_more_schema(ADDRESS),
            "topics": {"type": "array", "items": _one_or_more_schema(HASH), "maxItems": TOPICS_MAX},
        },
    },
    _log_query,
)
