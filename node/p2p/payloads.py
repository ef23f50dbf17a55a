"""The p2p payloads other than consensus messages: msgpack lists, strictly decoded into plain tuples.

Each `pack_…` has an `unpack_…`, which raises BadPayload for anything that `pack_…` would not have written.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgpack

from chain.block import Block, Decode, unpack_block
from chain.errors import PeerError
from chain.finality import ROUND_MAX, Certificate, unpack_certificate
from chain.transaction import Transaction, decode_transaction
from node.consensus.codec import unpack_bytes
from node.consensus.messages import InvalidMessage
from node.p2p.kinds import FrameKind

HASHES_MAX = 4_096
TRANSACTIONS_MAX = 4_096
BLOCKS_MAX = 64
GOSSIP_RAW_BYTES_MAX = 1_024  # transactions up to this size are gossiped in full, larger ones only by hash
GOSSIP_BATCH = 1_024  # maximum number of small transactions per message, so at most 1 MiB in total
BATCH_BYTES_MAX = 1 << 20  # size limit of a batch of transactions; a single transaction always fits
# The size limit of a response to GET_BLOCKS. If the network's block size limit is lower, that limit applies instead.
BLOCKS_BYTES_MAX = 4 << 20
# At height 0, a STATUS has one of these in the place of the awaited height. NEW means that its sender has never signed,
# as far as it knows. Both are too far away to be taken for a height.
NEW = 1 << 62
NOT_NEW = (1 << 62) + 1
Messages = Iterator[tuple[FrameKind, bytes]]


class BadPayload(PeerError):
    """A peer's payload does not have the form that its kind requires."""


def _pack(value: object) -> bytes:
    return bytes(msgpack.packb(value))


def _unpack(payload: bytes, length: int | None = None) -> list[Any]:
    try:
        value = unpack_bytes(payload)
    except InvalidMessage as error:
        raise BadPayload(str(error)) from None
    if not isinstance(value, list) or (length is not None and len(value) != length):
        raise BadPayload(f"expected a list{'' if length is None else f' of {length} items'}")
    return value


def _height(value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < 1 << 63:
        raise BadPayload("expected a height")
    return value


def _byte_strings(values: list[Any], *, count_max: int, length: int | None = None) -> list[bytes]:
    if len(values) > count_max:
        raise BadPayload(f"{len(values)} items, but at most {count_max} are allowed")
    if not all(isinstance(value, bytes) and (length is None or len(value) == length) for value in values):
        raise BadPayload("expected byte strings" + ("" if length is None else f" of {length} bytes"))
    return values


def pack_status(
    height: int, block_hash: bytes, may_sign: bool = True, round_: int = 0, time_s: int = 0, awaited: int = 0
) -> bytes:
    """Pack this node's head, whether its sign guard allows it to sign the next block, and its round for that block.

    `time_s` is the Unix time on this node's clock, or 0 if it is not told. `awaited` is `Engine.awaited_height`,
    or at height 0, NEW or NOT_NEW.
    """
    return _pack([height, block_hash, may_sign, round_, time_s, awaited])


def unpack_status(payload: bytes) -> tuple[int, bytes, bool, int, int, int]:
    """The arguments of a peer's `pack_status`."""
    height, block_hash, may_sign, round_, time_s, awaited = _unpack(payload, 6)
    if type(may_sign) is not bool or type(round_) is not int or not 0 <= round_ <= ROUND_MAX:
        raise BadPayload(f"expected true or false, and a round from 0 to {ROUND_MAX}")
    if type(time_s) is not int:
        raise BadPayload("expected a Unix time in whole seconds")
    (block_hash,) = _byte_strings([block_hash], count_max=1, length=32)
    return _height(height), block_hash, may_sign, round_, time_s, _height(awaited)


def pack_hashes(hashes: Sequence[bytes]) -> bytes:
    """Pack transaction hashes for an announcement or a request."""
    return _pack(list(hashes))


def unpack_hashes(payload: bytes) -> list[bytes]:
    """Unpack the hashes of transactions, 32 bytes each."""
    return _byte_strings(_unpack(payload), count_max=HASHES_MAX, length=32)


def announcement(hashes: Sequence[bytes]) -> Messages:
    """The messages that announce waiting transactions by hash; peers request those that they lack."""
    for start in range(0, len(hashes), HASHES_MAX):
        yield FrameKind.TRANSACTION_HASHES, pack_hashes(hashes[start : start + HASHES_MAX])


def pack_gossip(transactions: Iterable[Transaction]) -> Messages:
    """The messages that announce new transactions to peers: small ones in full, large ones by hash.

    A peer may already have the transaction. Sending a small one anyway is cheaper than making the peer request it.
    Large transactions are batches of ballots, which validators usually receive directly from the gateway.
    """
    small = []
    hashes = []
    for transaction in transactions:
        if len(transaction.raw) <= GOSSIP_RAW_BYTES_MAX:
            small.append(transaction.raw)
        else:
            hashes.append(transaction.hash)
    for start in range(0, len(small), GOSSIP_BATCH):
        yield FrameKind.TRANSACTIONS, pack_transactions(small[start : start + GOSSIP_BATCH])
    yield from announcement(hashes)


def pack_transactions(raws: Sequence[bytes]) -> bytes:
    return _pack(list(raws))


def unpack_transactions(payload: bytes) -> list[bytes]:
    """Unpack raw transactions, without decoding them."""
    return _byte_strings(_unpack(payload), count_max=TRANSACTIONS_MAX)


def pack_get_blocks(from_height: int, count: int) -> bytes:
    """Request `count` final blocks with their certificates."""
    return _pack([from_height, count])


def unpack_get_blocks(payload: bytes) -> tuple[int, int]:
    """Unpack a request for blocks into (first height, count). The count is capped at BLOCKS_MAX."""
    from_height, count = _unpack(payload, 2)
    return _height(from_height), min(_height(count), BLOCKS_MAX)


def pack_blocks(items: Iterable[tuple[bytes, list[bytes], object]]) -> bytes:
    """Pack final blocks. Each item is (header RLP, raw transactions, packed certificate)."""
    return _pack([[[header, raws], certificate] for header, raws, certificate in items])


def unpack_blocks(payload: bytes, decode: Decode = decode_transaction) -> list[tuple[Block, Certificate]]:
    """Unpack blocks and certificates, without verifying them. Raises a PeerError if they are malformed.

    `decode` turns the bytes of a transaction into a Transaction.
    """
    items = _unpack(payload)
    if len(items) > BLOCKS_MAX:
        raise BadPayload(f"{len(items)} blocks, but at most {BLOCKS_MAX} are allowed")
    pairs = []
    for item in items:
        if not isinstance(item, list) or len(item) != 2:
            raise BadPayload("expected [block, certificate]")
        pairs.append((unpack_block(item[0], decode), unpack_certificate(item[1])))
    return pairs
