"""Encodes and decodes data according to a native contract's JSON ABI, and dispatches calls by function selector."""

import json
from collections.abc import Callable, Mapping, Sequence
from importlib import resources
from typing import Any, NamedTuple

from eth_abi.abi import decode, encode
from eth_abi.exceptions import DecodingError

from chain.contracts.context import Call, Revert
from chain.contracts.layout import Slots
from chain.errors import UnfitLibrary
from chain.receipt import EventLog
from merkle.keccak import keccak256

Handler = Callable[[Call], bytes]
# This limit bounds the cost of decoding, which can be high if many array items point to the same bytes.
CALLDATA_BYTES_MAX = 32_768


class Signature(NamedTuple):
    """A function, an error or an event of an ABI. `id` is its 4-byte selector, or an event's 32-byte topic."""

    name: str
    id: bytes
    inputs: tuple[str, ...]
    outputs: tuple[str, ...]
    indexed: tuple[bool, ...]
    view: bool


class Abi:
    """The ABI and the fixed address of one contract. `json` is the document that `poa_getContracts` shows."""

    def __init__(self, name: str, address: bytes) -> None:
        """Load the ABI of the contract `name` from its JSON file in this package."""
        text = resources.files(__package__).joinpath("abi", f"{name}.json").read_text(encoding="utf-8")
        document: list[dict[str, Any]] = json.loads(text)
        self.name = name
        self.address = address
        self.json = document
        self.functions = {entry["name"]: _signature(entry) for entry in document if entry["type"] == "function"}
        self.errors = {entry["name"]: _signature(entry) for entry in document if entry["type"] == "error"}
        self.events = {entry["name"]: _signature(entry) for entry in document if entry["type"] == "event"}
        self._errors_by_id = {error.id: error for error in self.errors.values()}
        self._events_by_id = {event.id: event for event in self.events.values()}

    def encode_call(self, name: str, *arguments: object) -> bytes:
        """Calldata for a function: selector and arguments. Addresses may be bytes or 0x-hex."""
        function = self.functions[name]
        return function.id + encode(function.inputs, arguments)

    def decode_call(self, name: str, data: bytes) -> tuple[Any, ...]:
        """Decode the arguments in a function's calldata; addresses are bytes. Raises ValueError for malformed data."""
        return _decode(self.functions[name].inputs, data[4:])

    def decode_result(self, name: str, data: bytes) -> tuple[Any, ...]:
        """Decode a function's results; addresses are bytes. Raises ValueError for malformed data."""
        return _decode(self.functions[name].outputs, data)

    def encode_error(self, name: str, *arguments: object) -> bytes:
        """Revert data: the error's selector and arguments.

        A text may quote a caller's JSON, which can hold a lone surrogate. UTF-8 cannot encode one, so it is escaped.
        """
        error = self.errors[name]
        values = [
            item.encode(errors="backslashreplace").decode() if isinstance(item, str) else item for item in arguments
        ]
        return error.id + encode(error.inputs, values)

    def decode_error(self, data: bytes) -> tuple[str, tuple[Any, ...]] | None:
        """The name and arguments of the error in revert data; None if this contract has no such error."""
        error = self._errors_by_id.get(data[:4])
        if error is None:
            return None
        try:
            return error.name, _decode(error.inputs, data[4:])
        except ValueError:
            return None

    def encode_event(self, name: str, *arguments: object) -> EventLog:
        """Encode an event as an event log. `arguments` are in ABI order. Indexed arguments must fit in one word."""
        event = self.events[name]
        topics, types, values = [event.id], [], []
        for kind, indexed, value in zip(event.inputs, event.indexed, arguments, strict=True):
            if indexed:
                topics.append(encode([kind], [value]))
            else:
                types.append(kind)
                values.append(value)
        return EventLog(self.address, tuple(topics), encode(types, values))

    def emit(self, call: Call, name: str, *arguments: object) -> None:
        """Add an event to the event logs of `call`."""
        call.event_logs.append(self.encode_event(name, *arguments))

    def decode_event(self, log: EventLog) -> tuple[str, tuple[Any, ...]] | None:
        """Decode an event log into its name and arguments (in ABI order). Returns None if foreign or malformed."""
        event = self._events_by_id.get(log.topics[0]) if log.address == self.address and log.topics else None
        if event is None or len(log.topics) != 1 + sum(event.indexed):
            return None
        plain = [kind for kind, indexed in zip(event.inputs, event.indexed, strict=True) if not indexed]
        try:
            values = iter(_decode(plain, log.data))
            topics = iter(log.topics[1:])
            arguments = tuple(
                _decode([kind], next(topics))[0] if indexed else next(values)
                for kind, indexed in zip(event.inputs, event.indexed, strict=True)
            )
        except ValueError:
            return None
        return event.name, arguments

    def revert(self, name: str, *arguments: object) -> Revert:
        """Build the Revert exception for the ABI error `name`. The caller raises it."""
        return Revert(self.encode_error(name, *arguments))

    def bind(
        self,
        name: str,
        gas: int,
        function: Callable[..., tuple[object, ...] | None],
        check: Callable[[bytes], None] = lambda _: None,
    ) -> Handler:
        """A handler that charges `gas`, decodes the arguments, calls `function` and encodes what it returns.

        `function` returns a tuple of results, or None if it has none. `check` validates the raw calldata before it is
        decoded.

        A view also pays for each read. The handler reverts if a transaction calls a view, because nobody would see the
        result.
        """
        signature = self.functions[name]

        def handler(call: Call) -> bytes:
            call.charge(gas)
            if signature.view and call.in_transaction:
                raise self.revert("ReadOnly", signature.id)
            if len(call.data) > CALLDATA_BYTES_MAX:
                raise self.revert("InvalidCalldata", f"{len(call.data)} bytes, at most {CALLDATA_BYTES_MAX}")
            check(call.data)
            if signature.view:
                call.pay_for_reads()
            try:
                arguments = _decode(signature.inputs, call.data[4:])
            except ValueError:
                raise self.revert("InvalidCalldata", f"not the ABI encoding of {name}'s arguments") from None
            return encode(signature.outputs, function(call, *arguments) or ())

        return handler

    def bind_getter(self, name: str, gas: int, read: Callable[..., object]) -> Handler:
        """Like `bind`, for a view whose only result is `read(state, *arguments)`."""
        return self.bind(name, gas, lambda call, *arguments: (read(call.block.state, *arguments),))

    def tail_bytes(self, data: bytes, words: int) -> tuple[int, int]:
        """Locate the last argument, a bytes or string value, in calldata. Returns its start and end offsets.

        `words` is the number of arguments. The calldata is decoded by hand, since a library is too slow for frequent
        calls. Reverts unless the value starts right after the `words` head words, as it does with every encoder.
        """
        begin = 4 + 32 * words + 32
        if len(data) < begin or int.from_bytes(data[begin - 64 : begin - 32], "big") != 32 * words:
            raise self.revert("InvalidCalldata", "the last argument's data must directly follow the other arguments")
        end = begin + int.from_bytes(data[begin - 32 : begin], "big")
        if end > len(data):
            raise self.revert("InvalidCalldata", "the last argument is longer than the calldata")
        return begin, end


class NativeContract:
    """A contract in Python: its ABI, and a handler for every function of the ABI.

    `initialise` writes the contract's initial storage.
    """

    def __init__(
        self, abi: Abi, handlers: Mapping[str, Handler], initialise: Callable[[Slots], None] = lambda _: None
    ) -> None:
        if set(handlers) != set(abi.functions):
            raise ValueError(f"handlers of {abi.name} do not match its ABI: {set(handlers) ^ set(abi.functions)}")
        self.abi = abi
        self.name = abi.name
        self.address = abi.address
        self.initialise = initialise
        # 0xfe is the EVM's INVALID opcode: if an ordinary EVM runs this placeholder code, the call fails harmlessly.
        self.code = b"\xfe" + f"psephos:{abi.name}:1".encode()
        self._handlers = {abi.functions[name].id: handler for name, handler in handlers.items()}

    def call(self, call: Call) -> bytes:
        """Run a call and return ABI-encoded output. Raises Revert or OutOfGas; the caller then reverts the state."""
        if call.value:
            raise Revert(b"")  # as a non-payable Solidity function does
        handler = self._handlers.get(call.data[:4])
        if handler is None:
            raise self.abi.revert("UnknownFunction", call.data[:4].ljust(4, b"\0"))
        return handler(call)


def _signature(entry: dict[str, Any]) -> Signature:
    inputs = tuple(_type(item) for item in entry["inputs"])
    outputs = tuple(_type(item) for item in entry.get("outputs", ()))
    digest = keccak256(f"{entry['name']}({','.join(inputs)})".encode())
    indexed = tuple(bool(item.get("indexed")) for item in entry["inputs"])
    id_ = digest if entry["type"] == "event" else digest[:4]
    return Signature(entry["name"], id_, inputs, outputs, indexed, entry.get("stateMutability") == "view")


def _type(item: dict[str, Any]) -> str:
    kind: str = item["type"]
    if not kind.startswith("tuple"):
        return kind
    return f"({','.join(_type(part) for part in item['components'])}){kind[5:]}"


def _decode(types: Sequence[str], data: bytes) -> tuple[Any, ...]:
    """Decode like eth_abi, but return addresses as bytes. Raises ValueError for every failure."""
    try:
        values = decode(types, data)
    except (DecodingError, OverflowError) as error:
        raise ValueError(str(error)) from None
    return tuple(_plain(kind, value) for kind, value in zip(types, values, strict=True))


def _plain(kind: str, value: Any) -> Any:
    if kind == "address":
        return bytes.fromhex(value[2:])
    if kind == "address[]":
        return tuple(bytes.fromhex(item[2:]) for item in value)
    return value


def _test_library() -> None:
    """Raise UnfitLibrary unless eth-abi is exactly as strict as the rules are: it decides which calls revert."""
    for what, kinds, words, is_valid in (
        ("a bool of 2", ("bool",), (2,), False),
        ("a number that is too large for its type", ("uint8",), (256,), False),
        ("an address of 21 bytes", ("address",), (1 << 160,), False),
        ("a string that is not UTF-8", ("string",), (32, 1, 255 << 248), False),
        ("padding that is not zero", ("bytes",), (32, 1, 1), False),
        ("an offset that points at itself", ("bytes",), (0,), False),
        ("an item's offset that points at itself", ("string[]",), (32, 1, 0), False),
        ("unused words", ("bytes",), (64, 0, 0, 5), True),
        ("two offsets of the same bytes", ("bytes", "bytes"), (64, 64, 0), True),
    ):
        try:
            _decode(kinds, b"".join(word.to_bytes(32, "big") for word in words))
            is_accepted = True
        except ValueError:
            is_accepted = False
        if is_accepted != is_valid:
            raise UnfitLibrary("eth-abi", "5.2", f"{'accepts' if is_accepted else 'refuses'} calldata with {what}")


_test_library()  # on import, so that no process can execute a call without it
