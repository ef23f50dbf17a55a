"""Encodes and decodes consensus messages as msgpack. The encoded bytes are never hashed or signed.

Decoding is strict about types, lengths and counts.
"""

import msgpack

from chain.block import Block, Decode, pack_block, unpack_block
from chain.errors import describe
from chain.finality import HEIGHT_MAX, ROUND_MAX, MessageKind, Statement
from chain.signing import SIGNATURE_BYTES
from chain.transaction import decode_transaction
from node.consensus.messages import NOTHING_ATTACHED, Attachments, InvalidMessage, Message, SignedStatement

STATEMENTS_MAX = 1024  # maximum number of statements in a justification; each validator contributes at most one
_KINDS = {int(kind): kind for kind in MessageKind}

_UNCHECKED_BYTES_MAX = 256  # a PREPARE or COMMIT is smaller, and so few bytes can do no harm
# a message may have this many values, and one more for each so many bytes
_VALUES_BASE = 8_192
_VALUE_BYTES = 16
_DEPTH_MAX = 8
_ARRAYS = bytes((*range(0x90, 0xA0), 0xDC, 0xDD))  # the first bytes of msgpack's arrays


def encode_message(message: Message) -> bytes:
    """The payload of a CONSENSUS frame: [statement, block or nil, [ROUND-CHANGEs], [PREPAREs]]."""
    attached = message.attachments
    packed = [
        pack_signed(message.signed),
        None if attached.block is None else pack_block(attached.block),
        [pack_signed(signed) for signed in attached.round_changes],
        [pack_signed(signed) for signed in attached.prepares],
    ]
    return bytes(msgpack.packb(packed, use_bin_type=True))


def decode_message(data: bytes, decode: Decode = decode_transaction) -> Message:
    """Decode a message, using `decode` for its transactions. Checks the message's form, but not its signatures.

    Raises InvalidMessage, InvalidBlock or InvalidTransaction (all PeerError).
    """
    packed = unpack_bytes(data)
    if not isinstance(packed, list) or len(packed) != 4:
        raise InvalidMessage("a consensus message must be [statement, block, round changes, prepares]")
    signed = unpack_signed(packed[0])
    block: Block | None = None if packed[1] is None else unpack_block(packed[1], decode)
    round_changes = _statements(packed[2], MessageKind.ROUND_CHANGE)
    prepares = _statements(packed[3], MessageKind.PREPARE)
    kind = signed.statement.kind
    if block is None and not round_changes and not prepares:
        return Message(signed, NOTHING_ATTACHED)
    if block is None:
        raise InvalidMessage(f"a {kind.name} has a justification but no block")
    if kind in (MessageKind.PREPARE, MessageKind.COMMIT):
        raise InvalidMessage(f"a {kind.name} must have nothing attached")
    if kind is MessageKind.ROUND_CHANGE and round_changes:
        raise InvalidMessage("a ROUND_CHANGE must not have other ROUND_CHANGEs attached")
    if block.hash != signed.statement.block_hash:
        raise InvalidMessage(f"the block attached to a {kind.name} does not match its block hash")
    return Message(signed, Attachments(block, round_changes, prepares))


def unpack_bytes(data: bytes) -> object:
    """Decode msgpack. Raises InvalidMessage for trailing bytes, and for any string, map or extension with content.

    Also raises it for more values or levels than any valid message of this size has: a value of one byte can take 60
    bytes of memory.
    """
    try:
        if len(data) > _UNCHECKED_BYTES_MAX:
            _check_shape(data)
        return msgpack.unpackb(
            data, raw=False, strict_map_key=True, use_list=True, max_map_len=0, max_ext_len=0, max_str_len=0
        )
    except (ValueError, msgpack.UnpackException, RecursionError) as error:
        raise InvalidMessage(f"not msgpack of the expected form: {describe(error)}") from None


def _check_shape(data: bytes) -> None:
    """Count the values and levels of msgpack, without building them. Raises ValueError or UnpackException."""
    reader = msgpack.Unpacker(max_buffer_size=len(data))
    reader.feed(data)
    room = _VALUES_BASE + len(data) // _VALUE_BYTES
    left = [1]  # for each open array, the items that are still to come
    while left:
        if not left[-1]:
            left.pop()
            continue
        left[-1] -= 1
        first = data[reader.tell() : reader.tell() + 1]
        if first and first in _ARRAYS:
            left.append(reader.read_array_header())
            room -= left[-1]
            if room < 0 or len(left) > _DEPTH_MAX:
                raise ValueError("too many values, or nested too deeply")
        else:
            reader.skip()  # also skips a map, which `unpackb` refuses at its header


def pack_signed(signed: SignedStatement) -> list[object]:
    """Convert a signed statement to a list: the fields from `pack_statement`, followed by the signature."""
    return [*pack_statement(signed.statement), signed.signature]


def unpack_signed(packed: object) -> SignedStatement:
    """Unpack what `pack_signed` made. Raises InvalidMessage."""
    if not isinstance(packed, list) or len(packed) != 6:
        raise InvalidMessage(
            "a signed statement must be [kind, height, round, block hash, prepared round + 1, signature]"
        )
    signature = packed[5]
    if not isinstance(signature, bytes) or len(signature) != SIGNATURE_BYTES:
        raise InvalidMessage(f"a statement's signature must have {SIGNATURE_BYTES} bytes")
    return SignedStatement(unpack_statement(packed[:5]), signature)


def pack_statement(statement: Statement) -> list[object]:
    """Convert a statement to the list [kind, height, round, block hash, prepared round + 1].

    The block hash is empty if the statement has none. The last field is 0 if there is no prepared round.
    """
    prepared = 0 if statement.prepared_round is None else statement.prepared_round + 1
    return [int(statement.kind), statement.height, statement.round, statement.block_hash or b"", prepared]


def unpack_statement(packed: list[object]) -> Statement:
    """Unpack what `pack_statement` made. Raises InvalidMessage."""
    kind_number, height, round_, block_hash, prepared = packed
    if type(kind_number) is not int or kind_number not in _KINDS:
        raise InvalidMessage(f"a statement's kind is {kind_number!r:.40}, but must be from 1 to 4")
    kind = _KINDS[kind_number]
    if type(height) is not int or not 1 <= height <= HEIGHT_MAX:
        raise InvalidMessage(f"a statement's height is {height!r:.40}, but must be from 1 to {HEIGHT_MAX}")
    if type(round_) is not int or not 0 <= round_ <= ROUND_MAX:
        raise InvalidMessage(f"a statement's round is {round_!r:.40}, but must be from 0 to {ROUND_MAX}")
    if not isinstance(block_hash, bytes) or type(prepared) is not int:
        raise InvalidMessage("a statement's block hash must be bytes, and its prepared round an integer")
    if kind is not MessageKind.ROUND_CHANGE:
        if len(block_hash) != 32 or prepared != 0:
            raise InvalidMessage(f"a {kind.name} must name a block hash of 32 bytes and no prepared round")
        return Statement(kind, height, round_, block_hash)
    if round_ == 0:
        raise InvalidMessage("a ROUND_CHANGE must not lead to round 0")
    if prepared == 0 and block_hash == b"":
        return Statement(kind, height, round_, None)
    if not 1 <= prepared <= round_ or len(block_hash) != 32:
        raise InvalidMessage("a ROUND_CHANGE must name an earlier prepared round and a block hash, or neither")
    return Statement(kind, height, round_, block_hash, prepared - 1)


def _statements(packed: object, kind: MessageKind) -> tuple[SignedStatement, ...]:
    if not isinstance(packed, list) or len(packed) > STATEMENTS_MAX:
        raise InvalidMessage(f"a justification must be a list of at most {STATEMENTS_MAX} statements")
    statements = tuple(unpack_signed(item) for item in packed)
    if any(signed.statement.kind is not kind for signed in statements):
        raise InvalidMessage(f"a justification must hold only {kind.name}s")
    return statements
