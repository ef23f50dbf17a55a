"""Transaction receipts, event logs and their bloom filter (yellow paper 4.3.1; typed receipts: EIP-2718)."""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from struct import Struct
from typing import NamedTuple

from chain.errors import InvalidBlock
from merkle import rlp
from merkle.keccak import keccak256

BLOOM_BYTES = 256
EMPTY_BLOOM = bytes(BLOOM_BYTES)
_THREE_PAIRS = Struct(">HHH")
_BLOOM_PREFIX = b"\xb9\x01\x00"
_EMPTY_TAIL = _BLOOM_PREFIX + EMPTY_BLOOM + b"\xc0"
_BYTES = [bytes((value,)) for value in range(0x80)]
_LENGTHS = [bytes((0x80 + size,)) for size in range(33)]  # RLP prefixes of strings of 0 to 32 bytes
# The RLP bytes that precede an event log's first topic, indexed by the number of topics (0 to 4).
_TOPICS_HEADS = [b"\xc0"] + [rlp.encode([bytes(32)] * count)[: 1 - 33 * count] for count in range(1, 5)]


class EventLog(NamedTuple):
    """An event of a contract: its 20-byte address, up to four 32-byte topics, and ABI-encoded data."""

    address: bytes
    topics: tuple[bytes, ...]
    data: bytes


class TransactionReceipt(NamedTuple):
    """The outcome of one transaction. `cumulative_gas_used` also counts the block's earlier transactions."""

    type: int
    succeeded: bool
    cumulative_gas_used: int
    event_logs: tuple[EventLog, ...] = ()
    bloom: bytes = EMPTY_BLOOM

    def encoded(self) -> bytes:
        """The consensus encoding: the type byte (omitted for type 0), then the RLP of [status, gas, bloom, logs].

        Precomputed prefixes make this three times as fast as `rlp.encode`.
        """
        type_, succeeded, gas, event_logs, bloom = self
        size = (gas.bit_length() + 7) >> 3
        number = gas.to_bytes(size, "big")
        if not 0 < gas < 0x80:
            number = _LENGTHS[size] + number
        status = b"\x01" if succeeded else b"\x80"
        if event_logs:
            logs = rlp.encode_list([_encode_log(log) for log in event_logs])
            encoded = rlp.encode_list((status, number, _BLOOM_PREFIX, bloom, logs))
        else:
            # The RLP list starts with 0xf9 and then the payload's length in two bytes: 0x105 + len(number).
            encoded = b"\xf9\x01" + _BYTES[len(number) + 5] + status + number + _EMPTY_TAIL
        return _BYTES[type_] + encoded if type_ else encoded


def _encode_log(log: EventLog) -> bytes:
    address, topics, data = log
    return rlp.encode_list((b"\x94", address, _TOPICS_HEADS[len(topics)], b"\xa0".join(topics), rlp.encode(data)))


def make_receipt(
    type_: int, succeeded: bool, cumulative_gas_used: int, event_logs: Sequence[EventLog]
) -> TransactionReceipt:
    """Build a receipt, and compute its bloom filter from `event_logs`."""
    bloom = logs_bloom(event_logs) if event_logs else EMPTY_BLOOM
    return TransactionReceipt(type_, succeeded, cumulative_gas_used, tuple(event_logs), bloom)


def decode_receipt(data: bytes, *, is_certified: bool = False) -> TransactionReceipt:
    """Decode a receipt's consensus encoding. Raises InvalidBlock if the receipt is malformed or its bloom is wrong.

    Set `is_certified` if `data` has already been checked against the receipts root of a certified header.
    The bloom is then not checked.
    """
    try:
        kind = data[0] if data and data[0] < 0x80 else 0
        fields = rlp.decode(data[1:] if kind else data)
        if not isinstance(fields, list) or len(fields) != 4:
            raise rlp.RlpError("a receipt: expected [status, gas, bloom, logs]")
        status, gas, bloom, logs = fields
        if not isinstance(logs, list):
            raise rlp.RlpError("a receipt's logs: expected a list")
        event_logs = [event_log_of(log) for log in logs]
        succeeded = bool(rlp.decode_int(status, bits_max=8))
        gas_used = rlp.decode_int(gas, bits_max=64)
        if is_certified and isinstance(bloom, bytes):
            return TransactionReceipt(kind, succeeded, gas_used, tuple(event_logs), bloom)
        receipt = make_receipt(kind, succeeded, gas_used, event_logs)
        if receipt.bloom != bloom or status not in (b"", b"\x01"):
            raise rlp.RlpError("a receipt's bloom or encoding is not canonical")
    except rlp.RlpError as error:
        raise InvalidBlock(str(error)) from None
    return receipt


def event_log_of(item: rlp.Decoded) -> EventLog:
    """Make an event log from decoded RLP. Raises RlpError."""
    if not isinstance(item, list) or len(item) != 3:
        raise rlp.RlpError("an event log: expected [address, topics, data]")
    address, topics, data = item
    if not isinstance(address, bytes) or not isinstance(data, bytes) or not isinstance(topics, list):
        raise rlp.RlpError("an event log's address and data must be byte strings, and its topics must be a list")
    if len(address) != 20 or not all(isinstance(topic, bytes) and len(topic) == 32 for topic in topics):
        raise rlp.RlpError("an event log must have a 20-byte address and 32-byte topics")
    return EventLog(address, tuple(topic for topic in topics if isinstance(topic, bytes)), data)


def logs_bloom(event_logs: Iterable[EventLog]) -> bytes:
    """The 2,048-bit bloom over addresses and topics."""
    return logs_bits(event_logs).to_bytes(BLOOM_BYTES, "big")


def logs_bits(event_logs: Iterable[EventLog]) -> int:
    """The bloom as an integer mask. A block's bloom is the union of its receipts' blooms."""
    bits = 0
    for address, topics, _ in event_logs:
        bits |= _recurring_bits(address)
        if topics:
            bits |= _recurring_bits(topics[0])
        for topic in topics[1:]:
            bits |= bloom_bits(topic)
    return bits


def bloom_bits(entry: bytes) -> int:
    """The three bits that an address or topic sets in a bloom filter, as an integer mask."""
    first, second, third = _THREE_PAIRS.unpack_from(keccak256(entry))
    mask: int = 1 << (first & 2047) | 1 << (second & 2047) | 1 << (third & 2047)
    return mask


_recurring_bits = lru_cache(maxsize=1024)(bloom_bits)  # cached, because many logs share addresses and event ids
