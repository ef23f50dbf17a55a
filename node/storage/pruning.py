"""Prunes old states by deleting the trie nodes that no kept state uses.

A trie node is stored once, under its hash, and many states may share it. Pruning uses mark and sweep, not reference
counting: it marks the trie nodes that are reachable from the kept state roots, and deletes all others. Blocks,
receipts, event logs, certificates and the contracts' records are kept, so the node can still serve peers that are
catching up.

A deletion in LevelDB only adds a marker, so the files grow at first. The sweep therefore ends with a compaction of the
trie nodes' range of keys, which gives the space back without rewriting all blocks and ballots.

Nothing else may write to the database during pruning. A crash is harmless: the oldest kept height is synced to disk
before the first deletion, and the node finishes the sweep at its next start.
"""

import logging
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Protocol

from chain import keyspace
from chain.errors import LedgerError
from chain.state import Reader, decode_account
from merkle.patricia import EMPTY_ROOT, MissingNode, references
from node.storage.store import Database, Store

log = logging.getLogger(__name__)

# The minimum number of states to keep. Gateways and other clients that follow the head lag by at most this many blocks.
KEEP_MIN = 128
DELETED_AT_ONCE = 10_000
LOG_EVERY_S = 5.0
_OLDEST = keyspace.META + b"oldest state"
_SWEEPING = keyspace.META + b"sweeping"
_NODES = (keyspace.TRIE_NODE, bytes((keyspace.TRIE_NODE[0] + 1,)))


class PrunableDatabase(Database, Protocol):
    """A database that can also delete keys."""

    def delete(self, keys: Iterable[bytes]) -> None:
        """Delete keys in one batch."""

    def compact(self, start: bytes, stop: bytes) -> object:
        """Free the space of the deleted keys from `start` to `stop`."""


def oldest_state(database: Reader) -> int:
    """The first height whose state is kept; 0 if the database was never pruned."""
    return int.from_bytes(database.get(_OLDEST) or b"", "big")


def kept_nodes(database: Reader, chain: Store) -> int:
    """How many trie nodes the kept states have. Raises LedgerError when one of these states is incomplete."""
    return len(_reachable_nodes(database, _roots(chain, oldest_state(database))))


def prune(
    database: PrunableDatabase, chain: Store, keep_states: int, on_tick: Callable[[], None] = lambda: None
) -> int:
    """Keep only the states of the newest `keep_states` blocks. If `keep_states` is 0, keep all remaining states.

    Returns the lowest height that still has a state. `on_tick` is called often, and may raise to interrupt the work.
    Raises LedgerError, and deletes nothing, when a state that must be kept is incomplete.
    """
    before = oldest_state(database)
    oldest = max(before, chain.head_height() + 1 - keep_states) if keep_states else before
    if oldest == before and not database.get(_SWEEPING):
        return before
    kept = _reachable_nodes(database, _roots(chain, oldest, on_tick))
    database.write({_OLDEST: oldest.to_bytes(8, "big"), _SWEEPING: b"\1"})
    deleted = _sweep(database, kept, on_tick)
    database.compact(*_NODES)
    database.write({_SWEEPING: b""})
    log.info("pruned states below height %d: %d trie nodes deleted, %d kept", oldest, deleted, len(kept))
    return oldest


def _roots(chain: Store, oldest: int, on_tick: Callable[[], None] = lambda: None) -> Iterator[bytes]:
    head = chain.head_height()
    logged_s = time.monotonic()
    for height in range(oldest, head + 1):
        on_tick()
        header = chain.header(height)
        if header is None:
            raise LedgerError(f"the database lacks block {height}, which lies below its head")
        if time.monotonic() - logged_s > LOG_EVERY_S:
            logged_s = time.monotonic()
            log.info("pruning: marking the state of block %d (the head is block %d)", height, head)
        yield header.state_root


def _reachable_nodes(database: Reader, roots: Iterable[bytes]) -> set[bytes]:
    """The hashes of all nodes of the state tries under `roots`, and of the storage tries of their accounts."""
    reached: set[bytes] = set()
    for root in roots:
        for account in _walk(database, root, reached):
            _walk(database, decode_account(account).storage_root, reached)
    return reached


def _walk(database: Reader, root: bytes, reached: set[bytes]) -> list[bytes]:
    """Add the nodes of one trie to `reached`. Returns the values in the newly added nodes.

    Nodes that are already in `reached` are skipped, because they and their descendants were walked before.
    State tries and storage tries can safely share one `reached` set, because they have no node in common: the values
    of a state trie are RLP lists, while those of a storage trie are RLP strings.
    """
    values: list[bytes] = []
    waiting = [] if root == EMPTY_ROOT else [root]
    while waiting:
        node_hash = waiting.pop()
        if node_hash in reached:
            continue
        node = database.get(keyspace.TRIE_NODE + node_hash)
        if node is None:
            raise LedgerError(f"a state that must be kept is incomplete: {MissingNode(node_hash)}")
        reached.add(node_hash)
        inner, held = references(node)
        waiting += inner
        values += held
    return values


def _sweep(database: PrunableDatabase, kept: set[bytes], on_tick: Callable[[], None]) -> int:
    deleted = 0
    logged_s = time.monotonic()
    doomed: list[bytes] = []
    for key, _ in database.scan(*_NODES):
        if key[1:] not in kept:
            doomed.append(key)
        if len(doomed) >= DELETED_AT_ONCE:
            database.delete(doomed)
            deleted += len(doomed)
            doomed = []
            on_tick()
            if time.monotonic() - logged_s > LOG_EVERY_S:
                logged_s = time.monotonic()
                log.info("pruning: %d trie nodes deleted", deleted)
    database.delete(doomed)
    return deleted + len(doomed)
