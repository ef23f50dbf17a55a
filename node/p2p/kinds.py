"""The kinds of p2p messages, their size limits, and which of them are urgent."""

from collections.abc import Mapping
from enum import IntEnum

KIBIBYTE = 1024
MEBIBYTE = 1024 * KIBIBYTE
BLOCK_BYTES_MAX_DEFAULT = 8 * MEBIBYTE
# The extra bytes that a message with a block may use for a certificate, a justification and encoding overhead.
CERTIFICATES_BYTES_MAX = MEBIBYTE


class FrameKind(IntEnum):
    """A frame's type byte. The session handles HELLO, PING and PONG itself, and passes other kinds to the handler."""

    HELLO = 0
    PING = 1
    PONG = 2
    STATUS = 16
    CONSENSUS = 17
    TRANSACTIONS = 32
    GET_BLOCKS = 33
    BLOCKS = 34
    TRANSACTION_HASHES = 35
    GET_TRANSACTIONS = 36


OWN_KINDS = frozenset({FrameKind.HELLO, FrameKind.PING, FrameKind.PONG})
"""The frame kinds that a session handles internally. They are never passed to the handler."""

URGENT_KINDS = frozenset({FrameKind.HELLO, FrameKind.PING, FrameKind.PONG, FrameKind.STATUS, FrameKind.CONSENSUS})
"""Kinds that overtake everything else in the send queue, so that a full mempool does not delay a round."""


def payload_bytes_max(block_bytes_max: int) -> Mapping[FrameKind, int]:
    """The largest payload of each kind, in bytes, in a network whose blocks have at most `block_bytes_max` bytes."""
    block = block_bytes_max + CERTIFICATES_BYTES_MAX
    return {
        FrameKind.HELLO: 4 * KIBIBYTE,
        FrameKind.PING: 8,
        FrameKind.PONG: 8,
        FrameKind.STATUS: 64 * KIBIBYTE,
        FrameKind.CONSENSUS: block,
        FrameKind.TRANSACTIONS: block,
        FrameKind.GET_BLOCKS: 4 * KIBIBYTE,
        FrameKind.BLOCKS: block,
        FrameKind.TRANSACTION_HASHES: 256 * KIBIBYTE,
        FrameKind.GET_TRANSACTIONS: 256 * KIBIBYTE,
    }
