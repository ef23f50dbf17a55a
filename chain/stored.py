"""The database's format for blocks (header, raw transactions and their senders) and for their receipts.

A receipt's 256-byte bloom is not stored. It is recomputed from the event logs when the receipt is read.
That halves the stored size of a transfer. A header's bloom is left out if it is empty, which saves a third of an empty
block.
"""

from collections.abc import Iterable, Sequence
from itertools import repeat

import msgpack

from chain import keyspace
from chain.errors import LedgerError, describe
from chain.receipt import BLOOM_BYTES, EMPTY_BLOOM, EventLog, event_log_of, logs_bloom
from chain.transaction import Transaction
from merkle import rlp

_NO_LOGS = b"\xc0"
_HEADER_BLOOM_AT = 192  # the fields before it have fixed lengths
_DAMAGE = (ValueError, IndexError, TypeError, msgpack.UnpackException)


def block_key(height: int) -> bytes:
    """The database key of the block at `height`."""
    return keyspace.BLOCK + height.to_bytes(8, "big")


def pack_stored(header: bytes, transactions: Sequence[Transaction]) -> bytes:
    """Encode a block for storage: header RLP, raw transactions and senders.

    The senders are recovered from the signatures, so all signatures must be valid.
    """
    raws = [transaction.raw for transaction in transactions]
    if header.startswith(EMPTY_BLOOM, _HEADER_BLOOM_AT):
        header = header[:_HEADER_BLOOM_AT] + header[_HEADER_BLOOM_AT + BLOOM_BYTES :]
    return bytes(msgpack.packb([header, raws, b"".join([transaction.sender for transaction in transactions])]))


def unpack_stored(data: bytes) -> tuple[bytes, list[bytes], bytes]:
    """Decode the output of `pack_stored`: header RLP, raw transactions, senders (20 bytes each). Raises LedgerError."""
    try:
        header, raws, senders = msgpack.unpackb(data, use_list=True, raw=False)
    except (ValueError, msgpack.UnpackException) as error:
        raise LedgerError(f"a stored block is damaged: {describe(error)}") from None
    return whole_header(header), raws, senders


def whole_header(stored: bytes) -> bytes:
    """The RLP of a header as `pack_stored` stores it: with the empty bloom put back, if that was left out."""
    if len(stored) >= _HEADER_BLOOM_AT + BLOOM_BYTES:
        return stored
    return stored[:_HEADER_BLOOM_AT] + EMPTY_BLOOM + stored[_HEADER_BLOOM_AT:]


def pack_receipts(encoded: Sequence[bytes]) -> bytes:
    """Encode a block's receipts for storage, without their blooms. `encoded` holds their consensus encodings."""
    cut = []
    for receipt in encoded:
        bloom = _bloom_at(receipt)
        cut.append(receipt[:bloom] + receipt[bloom + BLOOM_BYTES :])
    return bytes(msgpack.packb(cut))


def unpack_receipts(data: bytes, blooms: Sequence[bytes] | None = None) -> list[bytes]:
    """Decode the output of `pack_receipts`. Returns the receipts' consensus encodings. Raises LedgerError.

    `blooms`: the receipts' blooms, if the caller knows them. Computing a bloom takes 25 µs for two event logs.
    """
    try:
        cuts = msgpack.unpackb(data, use_list=True, raw=False)
        known: Iterable[bytes | None] = repeat(None, len(cuts)) if blooms is None else blooms
        return [_with_bloom(cut, bloom) for cut, bloom in zip(cuts, known, strict=True)]
    except _DAMAGE as error:
        raise LedgerError(f"stored receipts are damaged: {describe(error)}") from None


def split_receipts(data: bytes, count: int) -> list[bytes]:
    """Split the output of `pack_receipts` into its `count` *cuts*: receipts without blooms. Raises LedgerError."""
    try:
        cuts: list[bytes] = msgpack.unpackb(data, use_list=True, raw=False)
        if len(cuts) != count:
            raise ValueError(f"expected {count} receipts, found {len(cuts)}")
    except _DAMAGE as error:
        raise LedgerError(f"stored receipts are damaged: {describe(error)}") from None
    return cuts


def read_outcome(cut: bytes) -> tuple[int, bool, int]:
    """The type of a transaction, whether it succeeded, and the cumulative gas used: from a cut, or a whole receipt."""
    at = _gas_at(cut)
    gas = cut[at] if cut[at] < 0x80 else int.from_bytes(cut[at + 1 : at + cut[at] - 0x7F], "big")
    return cut[0] if cut[0] < 0x80 else 0, cut[at - 1] == 1, gas


def has_event_logs(cut: bytes) -> bool:
    """Whether a cut has any event log."""
    return not cut.startswith(_NO_LOGS, _bloom_at(cut))


def count_event_logs(cut: bytes) -> int:
    """The number of a cut's event logs, without decoding them."""
    encoded = cut[_bloom_at(cut) :]
    return 0 if encoded == _NO_LOGS else len(rlp.split_list(encoded))


def read_event_logs(cut: bytes) -> tuple[EventLog, ...]:
    """A cut's event logs. Raises LedgerError."""
    try:
        return _event_logs(cut[_bloom_at(cut) :])
    except _DAMAGE as error:
        raise LedgerError(f"stored receipts are damaged: {describe(error)}") from None


def _gas_at(receipt: bytes) -> int:
    """The offset of the cumulative gas in an encoded receipt."""
    at = 1 if receipt[0] < 0x80 else 0  # skip the transaction's type, if there is one
    return at + receipt[at] - 0xF7 + 2  # skip the list's prefix, the bytes of its length, and the status


def _bloom_at(receipt: bytes) -> int:
    """The offset of the bloom in an encoded receipt. Also works if the bloom has been cut out."""
    at = _gas_at(receipt)
    gas = receipt[at]
    return at + (1 if gas < 0x80 else gas - 0x7F) + 3


def _with_bloom(cut: bytes, bloom: bytes | None) -> bytes:
    at = _bloom_at(cut)
    encoded = cut[at:]
    if bloom is None:
        bloom = EMPTY_BLOOM if encoded == _NO_LOGS else logs_bloom(_event_logs(encoded))
    return cut[:at] + bloom + encoded


def _event_logs(encoded: bytes) -> tuple[EventLog, ...]:
    if encoded == _NO_LOGS:
        return ()
    items = rlp.decode(encoded)
    if not isinstance(items, list):
        raise rlp.RlpError("a receipt's logs: expected a list")
    return tuple(map(event_log_of, items))
