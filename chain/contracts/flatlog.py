"""RFC 6962 logs, stored as flat records beside the state trie: their entries, indexes and tree nodes.

Each log has a number. The anchor log is number 0, and elections are numbered from 1 in order of creation. A database
key consists of `keyspace.RECORD`, the log number (u32) and one of these suffixes (all integers are big-endian):

    "n" ‖ id (32)                     → index (6)
    "r" ‖ record id (32)              → index (6); elections only
    "w" ‖ row (8)                     → up to 64 entries, starting at index (row × 64)
    "t" ‖ level (1) ‖ tile (8)        → hashes of up to 64 complete subtrees, starting at position (tile × 64); each
                                        subtree has 64^level leaves (level 1 and up)
    "f"                               → the log's frontier at the newest block
    "u"                               → present if ids may repeat in this log, which then has no "n" keys

An election keeps more records under other letters: see `chain.contracts.elections`.

An entry is its id (32), its record id (32; elections only), the contract's own body, and its leaf hash (32). Entries
are never changed or removed. So the log at a past height is its first N entries, where N is the log size that the
contract recorded at that height.

The "n" and "r" keys are not written to the database, because random ids would cause constant compaction. Instead,
`node.storage.recordindex` finds ids with its own index, which it builds from the rows.

Rows and tiles work as in tiled Certificate Transparency. They let 64 ballots share one database record. Storing each
node and position separately would take five records per ballot. Row keys sort after a log's other keys, so that LevelDB
rarely has to move the large rows.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from hashlib import sha256
from itertools import chain

from chain import keyspace
from chain.contracts.context import Appended
from chain.errors import LedgerError
from chain.state import State
from merkle.log import Frontier

ANCHORS_LOG = 0
ROW_ENTRIES = 64
TILE_LEVELS = 6  # one tile for each 6 levels of the tree, since 2^6 = ROW_ENTRIES
HASH_BYTES = 32
INDEX_BYTES = 6
ANCHOR_ENTRY_BYTES = 143  # length of an entry as the contract makes it, without the leaf hash
BALLOT_ENTRY_BYTES = 82
_ID, _RECORD_ID, _FRONTIER, _UNINDEXED = b"n", b"r", b"f", b"u"

Get = Callable[[bytes], bytes | None]  # returns the database value for a `chain.keyspace` key


def id_prefix(log: int) -> bytes:
    """The prefix of the keys that index a log's ids."""
    return key(log, _ID)


def record_id_prefix(log: int) -> bytes:
    """The prefix of the keys that index a log's record ids."""
    return key(log, _RECORD_ID)


def leave_ids_unindexed(state: State, log: int) -> None:
    """Note, before a log's first entry, that its ids may repeat. Only its record ids can then be looked up."""
    state.set_record(key(log, _UNINDEXED), b"\1")


def index_of(state: State, log: int, id_: bytes, size: int) -> int | None:
    """Find the index of the entry with this id in the log's first `size` entries. Returns None if it is not there."""
    value = state.record(id_prefix(log) + id_)
    if value is None:
        return None
    index = int.from_bytes(value, "big")
    return index if index < size else None


def entry_at(state: State, log: int, index: int) -> bytes:
    """Read the entry at `index`, which must already be in a final block. Raises LedgerError if it is missing."""
    return _entry(state.record(_row_key(log, index // ROW_ENTRIES)), log, index)


def node_reader(state: State, log: int) -> Callable[[int, int], bytes]:
    """Build the `get_node(level, index)` callback for `merkle.log`. The callback reads or computes a node's hash.

    Computing a node's hash takes at most 31 hash operations. `get_node` raises LedgerError if the stored log does not
    have all leaves of the node's subtree.
    """

    def get_node(level: int, index: int) -> bytes:
        tile_level, height = divmod(level, TILE_LEVELS)
        tile, offset = divmod(index << height, ROW_ENTRIES)
        if tile_level == 0:
            stored = state.record(_row_key(log, tile)) or b""
            leaf, size = _entry_bytes(log), _entry_bytes(log) + HASH_BYTES
            places = range(offset * size, (offset + (1 << height)) * size, size)
            row = b"".join([stored[at + leaf : at + size] for at in places])
        else:
            stored = state.record(_tile_key(log, tile_level, tile)) or b""
            row = stored[offset * HASH_BYTES : (offset + (1 << height)) * HASH_BYTES]
        if len(row) != HASH_BYTES << height:
            raise LedgerError(f"log {log} has no stored node at level {level}, index {index}")
        for _ in range(height):
            row = b"".join(sha256(b"\x01" + row[at : at + 64]).digest() for at in range(0, len(row), 64))
        return row

    return get_node


def grown_logs(writes: Mapping[bytes, bytes]) -> Iterator[tuple[int, int]]:
    """Yield (log number, new size) for each log to which a block's `writes` add entries."""
    for name, value in writes.items():
        if len(name) == 6 and name[0] == keyspace.RECORD[0] and name[5] == _FRONTIER[0]:
            yield int.from_bytes(name[1:5], "big"), Frontier.decode(value).size


def stored_size(get: Get, log: int) -> int:
    """How many entries of a log are in the database."""
    frontier = get(key(log, _FRONTIER))
    return 0 if frontier is None else Frontier.decode(frontier).size


def stored_ids(get: Get, log: int, first: int, end: int) -> Iterator[tuple[int, list[bytes]]]:
    """For each stored row and each kind of id, yield the first entry's log index, and the entries' lookup keys.

    Only entries with first ≤ index < end are included. Raises LedgerError if one of them is missing.
    """
    prefixes = {} if get(key(log, _UNINDEXED)) else {0: id_prefix(log)}  # by their offsets in an entry
    if log != ANCHORS_LOG:
        prefixes[HASH_BYTES] = record_id_prefix(log)
    size = _entry_bytes(log) + HASH_BYTES
    while first < end:
        row, skipped = divmod(first, ROW_ENTRIES)
        entries = (get(_row_key(log, row)) or b"")[skipped * size : (skipped + end - first) * size]
        if len(entries) < size:
            raise LedgerError(f"log {log} has no entry stored at index {first}")
        for offset, prefix in prefixes.items():
            yield first, [prefix + entries[at : at + HASH_BYTES] for at in range(offset, len(entries), size)]
        first += len(entries) // size  # after a row that is too short, the next round raises


def is_stored_at(get: Get, key: bytes, index: int) -> bool:
    """Whether the log entry at `index` has the id in the lookup key `key`. Raises LedgerError for a missing entry."""
    log = int.from_bytes(key[1:5], "big")
    entry = _entry(get(_row_key(log, index // ROW_ENTRIES)), log, index)
    begin = HASH_BYTES if key[5:6] == _RECORD_ID else 0
    return entry[begin : begin + HASH_BYTES] == key[6:]


def append(state: State, log: int, appended: Appended) -> bytes:
    """Write the rows, tiles and frontier for the entries that a block appended to a log. Returns the log's new root."""
    frontier_key = key(log, _FRONTIER)
    stored = state.record(frontier_key)
    frontier = Frontier() if stored is None else Frontier.decode(stored)
    first = appended.first_index
    if frontier.size != first:
        raise LedgerError(f"log {log} has {frontier.size} stored entries, but the state says {first}")
    completed = frontier.extend(appended.leaf_hashes)
    extend_rows(state, partial(_row_key, log), first, appended.entries, appended.leaf_hashes)
    for level, index, hashes in completed:
        tile_level, is_between = divmod(level, TILE_LEVELS)
        if not is_between:
            extend_rows(state, partial(_tile_key, log, tile_level), index, hashes)
    state.set_record(frontier_key, frontier.encode())
    return frontier.root()


def extend_rows(state: State, key: Callable[[int], bytes], first: int, *columns: list[bytes]) -> None:
    """Append items to stored rows, which hold up to ROW_ENTRIES items each.

    Item i is the concatenation of element i of every column. Within a column, all elements have the same length.
    `first` is the index of the first new item, counted across all rows.
    """
    row, offset = divmod(first, ROW_ENTRIES)
    item_bytes = sum(len(column[0]) for column in columns)
    begin = 0
    while begin < len(columns[0]):
        end = begin + ROW_ENTRIES - offset
        before = state.record(key(row)) if offset else b""
        size = offset * item_bytes
        if before is None or len(before) < size:
            raise LedgerError(f"a stored row of a log has fewer than {offset} items")
        items = chain.from_iterable(zip(*[column[begin:end] for column in columns], strict=True))
        state.set_record(key(row), before[:size] + b"".join(items))
        begin, row, offset = end, row + 1, 0


def _entry_bytes(log: int) -> int:
    """The length in bytes of each entry of a log, without its leaf hash."""
    return ANCHOR_ENTRY_BYTES if log == ANCHORS_LOG else BALLOT_ENTRY_BYTES


def _entry(row: bytes | None, log: int, index: int) -> bytes:
    """The entry at `index`, without its leaf hash, cut out of its row. Raises LedgerError if the row lacks it."""
    length = _entry_bytes(log)
    begin = index % ROW_ENTRIES * (length + HASH_BYTES)
    entry = (row or b"")[begin : begin + length]
    if len(entry) != length:
        raise LedgerError(f"log {log} has no entry stored at index {index}")
    return entry


def _row_key(log: int, row: int) -> bytes:
    return key(log, b"w") + row.to_bytes(8, "big")


def _tile_key(log: int, tile_level: int, tile: int) -> bytes:
    return key(log, b"t") + bytes((tile_level,)) + tile.to_bytes(8, "big")


def key(log: int, kind: bytes) -> bytes:
    """The database key, or key prefix, of a log's records of one kind. `kind` is a letter."""
    return keyspace.RECORD + log.to_bytes(4, "big") + kind
