"""Stores final blocks in the database, each within one synced batch. A restart continues from the last stored block."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Protocol

import msgpack

from chain import keyspace
from chain.block import Block, Header, decode_header
from chain.errors import LedgerError
from chain.execution import HEADER_BYTES_MAX
from chain.finality import HEIGHT_MAX, Certificate, pack_certificate, unpack_certificate
from chain.outcome import Executed
from chain.receipt import TransactionReceipt, decode_receipt
from chain.stored import pack_receipts, unpack_receipts, unpack_stored, whole_header
from chain.transaction import decode_transaction
from node.consensus.evidence import Evidence, pack_evidence, unpack_evidence
from node.storage.recordindex import SortedReader

KEY_CLASSES = {
    "state": keyspace.TRIE_NODE,
    "code": keyspace.CODE,
    "records": keyspace.RECORD,
    "id_runs": keyspace.ID_RUN,
    "blocks": keyspace.BLOCK,
    "block_hashes": keyspace.HEIGHT,
    "block_history": keyspace.HASH,
    "certificates": keyspace.CERTIFICATE,
    "receipts": keyspace.RECEIPTS,
    "event_log_index": keyspace.EVENT_LOGS,
    "transactions": keyspace.TRANSACTION,
    "filled_blocks": keyspace.FILLED,
    "validators": keyspace.VALIDATORS,
    "due_times": keyspace.DUE,
    "evidence": keyspace.EVIDENCE,
    "meta": keyspace.META,
}
"""The kinds of entries in the database: the name that operators see, and the one-byte prefix of the keys."""

_HEAD = keyspace.META + b"head"
BALLOTS_KEY = keyspace.META + b"ballots"  # the number of ballots in all elections, which no contract keeps
_GENESIS = keyspace.META + b"genesis"
# A transaction's position is stored as height × _INDEXES + index. No block has this many transactions.
_INDEXES = 1 << 20
# How many bytes of a stored block to read to get its header. The header follows two msgpack prefixes of 1 and 3 bytes.
_HEADER_PREFIX_BYTES = 1 + 3 + HEADER_BYTES_MAX
_HEIGHTS_PAGE_MAX = 256
EVIDENCE_MAX = 1_000  # equivocations kept per validator: enough to prove its fault, and too few to fill a disk


class Database(SortedReader, Protocol):
    """A key-value database in key order, with atomic writes."""

    def write(self, puts: Mapping[bytes, bytes]) -> None: ...


def _at(prefix: bytes, height: int) -> bytes:
    return prefix + height.to_bytes(8, "big")


def _transaction_key(transaction_hash: bytes) -> bytes:
    """The database key for a transaction's position. To save space, it uses only 20 bytes of the hash."""
    return keyspace.TRANSACTION + transaction_hash[:20]


def _pack_place(height: int, index: int) -> bytes:
    place = height * _INDEXES + index
    return place.to_bytes((place.bit_length() + 7) // 8, "big")


def block_writes(
    executed: Executed, certificate: Certificate | None, *, validators_changed: bool, overridden: bool = False
) -> dict[bytes, bytes]:
    """Return all database writes for one final block, including its state changes.

    The last write in the dict sets the height of the head.

    Args:
        certificate: None only for block 0.
        validators_changed: whether the validator set changes at the next height.
        overridden: whether this block installs an override. If so, the override's validator set already applies
            to this block, and not only from the next height on.
    """
    block = executed.block
    height = block.number
    writes = dict(executed.writes)
    writes[_at(keyspace.RECEIPTS, height)] = pack_receipts(executed.encoded_receipts)
    writes[keyspace.HEIGHT + block.hash] = height.to_bytes(8, "big")
    if certificate is None:
        writes[_GENESIS] = block.hash
    else:
        writes[_at(keyspace.CERTIFICATE, height)] = msgpack.packb(pack_certificate(certificate))
    if block.transactions:
        writes[_at(keyspace.FILLED, height)] = b""
    for index, transaction in enumerate(block.transactions):
        writes[_transaction_key(transaction.hash)] = _pack_place(height, index)
    for address in {log.address for receipt in executed.receipts for log in receipt.event_logs}:
        writes[_at(keyspace.EVENT_LOGS + address, height)] = b""
    for changed, at in ((overridden, height), (validators_changed or overridden, height + 1)):
        if changed:
            writes[_at(keyspace.VALIDATORS, at)] = b"".join(executed.next_validators)
    writes[_HEAD] = height.to_bytes(8, "big")
    return writes


class Store:
    """Reads final blocks back, and keeps evidence of equivocation. Hashes are 32 bytes; a missing value is None."""

    def __init__(self, database: Database) -> None:
        self.database = database
        # The number of stored equivocations per validator. None until the first call of `keep_evidence`.
        self._evidence_counts: Counter[bytes] | None = None

    def genesis_hash(self) -> bytes | None:
        """The hash of the database's block 0. None if the database is empty."""
        return self.database.get(_GENESIS)

    def head_height(self) -> int:
        """The height of the last final block. Raises LedgerError when the database has none."""
        value = self.database.get(_HEAD)
        if value is None:
            raise LedgerError("the database has no head")
        return int.from_bytes(value, "big")

    def header(self, height: int) -> Header | None:
        """The header at `height`."""
        value = self.database.get(_at(keyspace.BLOCK, height))
        if value is None:
            return None
        unpacker = msgpack.Unpacker()
        unpacker.feed(value[:_HEADER_PREFIX_BYTES])  # skip the transactions, which may be megabytes long
        unpacker.read_array_header()
        return decode_header(whole_header(unpacker.unpack()))

    def block(self, height: int) -> Block | None:
        """The block at `height`. The transactions' senders are stored with it, so no signature is checked again."""
        value = self.database.get(_at(keyspace.BLOCK, height))
        if value is None:
            return None
        header, raws, senders = unpack_stored(value)
        transactions = []
        for index, raw in enumerate(raws):
            transaction = decode_transaction(raw)
            transaction.remember_sender(senders[20 * index : 20 * index + 20])
            transactions.append(transaction)
        return Block(decode_header(header), tuple(transactions))

    def receipts(self, height: int) -> tuple[TransactionReceipt, ...] | None:
        """The receipts of the block at `height`, in the order of its transactions."""
        encoded = self.encoded_receipts(height)
        return None if encoded is None else tuple(decode_receipt(receipt, is_certified=True) for receipt in encoded)

    def encoded_block(self, height: int) -> tuple[bytes, list[bytes]] | None:
        """The block at `height` as header RLP and raw transactions."""
        value = self.database.get(_at(keyspace.BLOCK, height))
        if value is None:
            return None
        header, raws, _ = unpack_stored(value)
        return header, raws

    def encoded_receipts(self, height: int, blooms: Sequence[bytes] | None = None) -> list[bytes] | None:
        """The receipts of the block at `height`, in consensus encoding. Pass `blooms` to avoid recomputing them."""
        value = self.database.get(_at(keyspace.RECEIPTS, height))
        return None if value is None else unpack_receipts(value, blooms)

    def packed_block(self, height: int) -> tuple[bytes, bytes]:
        """The block at `height` and its receipts, as `chain.stored` packs them. Raises LedgerError."""
        block = self.database.get(_at(keyspace.BLOCK, height))
        receipts = self.database.get(_at(keyspace.RECEIPTS, height))
        if block is None or receipts is None:
            raise LedgerError(f"block {height} is final, but the database lacks it or its receipts")
        return block, receipts

    def event_log_heights(self, address: bytes | None, span: range) -> Iterator[int]:
        """The heights in `span` of the blocks with event logs of `address`, or for None with transactions, ascending.

        They are read in growing pages, so that the caller may pause without holding an iterator of the database.
        """
        prefix = keyspace.FILLED if address is None else keyspace.EVENT_LOGS + address
        first = span.start
        count = 2
        while True:
            pairs = islice(self.database.scan(_at(prefix, first), _at(prefix, span.stop)), count)
            heights = [int.from_bytes(key[-8:], "big") for key, _ in pairs]
            yield from heights
            if len(heights) < count:
                return
            first = heights[-1] + 1
            count = min(2 * count, _HEIGHTS_PAGE_MAX)

    def stored_ballots(self) -> int:
        """The number of ballots in all elections."""
        return int.from_bytes(self.database.get(BALLOTS_KEY) or b"", "big")

    def certificate(self, height: int) -> Certificate | None:
        """The certificate of the block at `height`; block 0 has none."""
        value = self.database.get(_at(keyspace.CERTIFICATE, height))
        return None if value is None else unpack_certificate(msgpack.unpackb(value))

    def height_of(self, block_hash: bytes) -> int | None:
        """The height of the final block with this hash."""
        value = self.database.get(keyspace.HEIGHT + block_hash)
        return None if value is None else int.from_bytes(value, "big")

    def locate(self, transaction_hash: bytes) -> tuple[int, int] | None:
        """(height, index) of a final transaction."""
        value = self.database.get(_transaction_key(transaction_hash))
        return None if value is None else divmod(int.from_bytes(value, "big"), _INDEXES)

    def filled_heights(self, last: int, count: int) -> list[int]:
        """The heights of the newest `count` blocks up to `last` that have transactions, descending."""
        keys = self.database.scan(_at(keyspace.FILLED, 0), _at(keyspace.FILLED, last + 1), reverse=True)
        return [int.from_bytes(key[1:], "big") for key, _ in islice(keys, count)]

    def validators(self, height: int) -> tuple[bytes, ...]:
        """The sorted validators that decide `height` (1 or higher). This is the last set stored up to that height."""
        for _, value in self.database.scan(
            _at(keyspace.VALIDATORS, 0), _at(keyspace.VALIDATORS, max(height, 1) + 1), reverse=True
        ):
            return tuple(value[start : start + 20] for start in range(0, len(value), 20))
        raise LedgerError(f"the database knows no validators for height {height}")

    def validator_changes(self, first: int, last: int) -> list[int]:
        """The heights of the blocks from `first` to `last` that change the validator set, ascending. Omits block 0."""
        keys = self.database.scan(_at(keyspace.VALIDATORS, max(first, 1) + 1), _at(keyspace.VALIDATORS, last + 2))
        return [int.from_bytes(key[1:], "big") - 1 for key, _ in keys]

    def due_after(self, time_s: int) -> int | None:
        """The first Unix time after `time_s` at which a contract needs a block; None if there is none."""
        for key, _ in self.database.scan(_at(keyspace.DUE, min(time_s + 1, HEIGHT_MAX)), keyspace.DUE + b"\xff"):
            return int.from_bytes(key[1:], "big")
        return None

    def keep_evidence(self, evidence: Evidence) -> None:
        """Store the evidence of an equivocation.

        Does nothing if evidence for the same validator, height, round and step is already stored, or if the validator
        already has EVIDENCE_MAX entries.
        """
        validator, height, round_, kind = evidence.key
        if self._evidence_counts is None:
            self._evidence_counts = Counter(evidence.validator for evidence in self.evidence(0, HEIGHT_MAX))
        key = _at(keyspace.EVIDENCE, height) + round_.to_bytes(4, "big") + bytes((kind,)) + validator
        if self._evidence_counts[validator] < EVIDENCE_MAX and self.database.get(key) is None:
            self._evidence_counts[validator] += 1
            self.database.write({key: msgpack.packb(pack_evidence(evidence))})

    def evidence(self, from_height: int, to_height: int) -> list[Evidence]:
        """The stored equivocations from `from_height` to `to_height` inclusive, ordered by height."""
        pairs = self.database.scan(_at(keyspace.EVIDENCE, from_height), _at(keyspace.EVIDENCE, to_height + 1))
        return [unpack_evidence(msgpack.unpackb(value)) for _, value in pairs]
