"""The Anchors contract: Merkle roots of batches, each recorded once, in one RFC 6962 log.

Storage, in Solidity's layout (the root is written once per block):

    slot 0  uint256 size of the log
    slot 1  bytes32 root of the log

Each anchor is an entry of the log (see `flatlog`), whose id is the batch id. The entry's body has these fields
(sizes in bytes): block number (6) ‖ Merkle root (32) ‖ leaf count (8) ‖ length of the algorithm's name (1) ‖ the name,
padded with zeros (64).
"""

from hashlib import sha256
from struct import Struct

from chain.contracts import flatlog, members
from chain.contracts.addresses import ANCHORS
from chain.contracts.context import Appended, BlockContext, Call
from chain.contracts.contract import Abi, NativeContract
from chain.contracts.flatlog import ANCHORS_LOG
from chain.contracts.layout import Slots, StorageReader
from chain.domain import Domain
from chain.receipt import EventLog
from chain.state import State
from merkle.log import EMPTY_ROOT

SIZE_SLOT = 0
ROOT_SLOT = 1
ALGORITHM_BYTES_MAX = 64
UNSPECIFIED = b"unspecified"
PAGE_MAX = 1024
_ANCHOR_GAS = 40_000
_VIEW_GAS = 5_000
_ITEM_GAS = 2_000
_ARGUMENTS = 4
_OFFSET = (96).to_bytes(32, "big")  # offset of the `algorithm` string in the event's data (three words)
_ENTRY = Struct(f">32s6s32sQB{ALGORITHM_BYTES_MAX}s")  # the batch id, then the body; `pack` pads the algorithm
_BY_BATCH_ID = flatlog.id_prefix(ANCHORS_LOG)

ABI = Abi("Anchors", ANCHORS)
_TOPIC = ABI.events["Anchored"].id

StoredAnchor = tuple[int, bytes, bytes, int, str, int]  # the fields of `struct Anchor` in the ABI
NO_ANCHOR: StoredAnchor = (0, bytes(32), bytes(32), 0, "", 0)


def initialise(state: Slots) -> None:
    """Write the storage of block 0: an empty log."""
    state.set_storage(ANCHORS, ROOT_SLOT, int.from_bytes(EMPTY_ROOT, "big"))


def leaf(domain: Domain, batch_id: bytes, merkle_root: bytes, leaf_count: int, algorithm: bytes) -> bytes:
    """The data of an anchor's leaf in the log. `merkle.log.leaf_hash` turns it into the leaf's hash."""
    # The leaf begins with the version, the network and the kind of log.
    prefix = b"\x01" + domain.chain_id.to_bytes(8, "big") + domain.genesis_hash + b"\x02"
    tail = leaf_count.to_bytes(8, "big") + len(algorithm).to_bytes(4, "big") + algorithm
    return prefix + batch_id + merkle_root + tail


def end_block(block: BlockContext) -> None:
    """Write the log's nodes and root for the anchors of this block."""
    appended = block.appended.get(ANCHORS_LOG)
    if appended is not None:
        root = flatlog.append(block.state, ANCHORS_LOG, appended)
        block.state.set_storage(ANCHORS, ROOT_SLOT, int.from_bytes(root, "big"))


def read_log(state: StorageReader) -> tuple[int, bytes]:
    """The size and the root of the log."""
    return state.storage(ANCHORS, SIZE_SLOT), state.storage(ANCHORS, ROOT_SLOT).to_bytes(32, "big")


def anchor_at(state: State, index: int) -> StoredAnchor:
    """Read the anchor at `index`, which must be less than the log's size. Raises LedgerError if it is missing."""
    return _decode(index, flatlog.entry_at(state, ANCHORS_LOG, index))


def _decode(index: int, entry: bytes) -> StoredAnchor:
    batch_id, number, merkle_root, leaf_count, length, algorithm = _ENTRY.unpack(entry)
    return index, batch_id, merkle_root, leaf_count, algorithm[:length].decode(), int.from_bytes(number, "big")


def _anchor(call: Call) -> bytes:
    call.charge(_ANCHOR_GAS)
    block, data = call.block, call.data
    state = block.state
    begin, end = ABI.tail_bytes(data, _ARGUMENTS)
    if not members.is_gateway(state, call.sender):
        raise ABI.revert("NotGateway", call.sender)
    batch_id, merkle_root = data[4:36], data[36:68]
    leaf_count = int.from_bytes(data[68:100], "big")
    algorithm = data[begin:end] or UNSPECIFIED
    if leaf_count >= 1 << 64:
        raise ABI.revert("InvalidAnchor", "leafCount does not fit 64 bits")
    if len(algorithm) > ALGORITHM_BYTES_MAX or not algorithm.isascii():
        raise ABI.revert("InvalidAnchor", f"algorithm must be ASCII text of at most {ALGORITHM_BYTES_MAX} bytes")
    index = state.storage(ANCHORS, SIZE_SLOT)
    appended = block.appended.get(ANCHORS_LOG) or Appended(index)
    existing_index = flatlog.index_of(state, ANCHORS_LOG, batch_id, index)
    if existing_index is not None:
        here = existing_index - appended.first_index
        entry = appended.entries[here] if here >= 0 else flatlog.entry_at(state, ANCHORS_LOG, existing_index)
        raise ABI.revert("AnchorExists", batch_id, entry[38:70])
    state.set_record(_BY_BATCH_ID + batch_id, index.to_bytes(flatlog.INDEX_BYTES, "big"))
    state.set_storage(ANCHORS, SIZE_SLOT, index + 1)
    length = len(algorithm)
    words = data[36:100] + _OFFSET + length.to_bytes(32, "big") + algorithm + bytes(-length % 32)
    call.event_logs.append(EventLog(ANCHORS, (_TOPIC, batch_id, index.to_bytes(32, "big")), words))
    block.appended[ANCHORS_LOG] = appended
    number = block.number.to_bytes(6, "big")
    appended.entries.append(_ENTRY.pack(batch_id, number, merkle_root, leaf_count, length, algorithm))
    record = leaf(block.domain, batch_id, merkle_root, leaf_count, algorithm)
    appended.leaf_hashes.append(sha256(b"\0" + record).digest())
    return b""


def _anchor_of(call: Call, batch_id: bytes) -> tuple[object, ...]:
    """Look up the anchor of a batch.

    A Solidity contract may ask for an anchor that was added earlier in the same block and is not stored yet.
    """
    state, appended = call.block.state, call.block.appended.get(ANCHORS_LOG)
    index = flatlog.index_of(state, ANCHORS_LOG, batch_id, state.storage(ANCHORS, SIZE_SLOT))
    if index is None:
        return False, NO_ANCHOR
    if appended is not None and index >= appended.first_index:
        return True, _decode(index, appended.entries[index - appended.first_index])
    return True, anchor_at(state, index)


def _anchors(call: Call, first: int, count: int) -> tuple[object, ...]:
    state = call.block.state
    size = state.storage(ANCHORS, SIZE_SLOT)
    end = min(size, first + min(count, PAGE_MAX))
    page = []
    for index in range(first, end):
        call.charge(_ITEM_GAS)
        page.append(anchor_at(state, index))
    return (page,)


CONTRACT = NativeContract(
    ABI,
    {
        "anchor": _anchor,
        "anchorOf": ABI.bind("anchorOf", _VIEW_GAS, _anchor_of),
        "anchors": ABI.bind("anchors", _VIEW_GAS, _anchors),
        "log": ABI.bind("log", _VIEW_GAS, lambda call: read_log(call.block.state)),
    },
    initialise,
)
