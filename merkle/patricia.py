"""Ethereum's Merkle-Patricia trie (yellow paper, appendix D): roots of lists, batched updates, reads, proofs.

The caller stores the nodes. It passes a function that returns a node's bytes (or None) for a 32-byte
hash, and stores what `update` returns. Keys are used as they are; Ethereum's "secure" tries hash them first.
"""

from bisect import insort
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from operator import itemgetter
from typing import TypeAlias, TypeVar

from merkle import rlp
from merkle.errors import InvalidProof
from merkle.keccak import keccak256
from merkle.trienode import (
    DIGITS,
    EMPTY,
    EMPTY_ROOT,
    FULL_BRANCH,
    HASH_REF,
    NIBBLES,
    VALUE,
    Branch,
    Node,
    Short,
    decode,
    hash_root,
    make_ref,
    string,
)

__all__ = [
    "EMPTY_ROOT",
    "InvalidProof",
    "MissingNode",
    "get",
    "ordered_root",
    "prove",
    "references",
    "update",
    "verify",
]

Nodes: TypeAlias = Callable[[bytes], bytes | None]

_T = TypeVar("_T")
_Entry: TypeAlias = tuple[str, bytes]  # nibble path of the whole key, RLP of the value
_Part: TypeAlias = tuple[str, Node]  # a node and the path to it


class MissingNode(RuntimeError):
    """The caller's store lacks a node of the trie: the store is damaged, or has never contained this root."""

    def __init__(self, node_hash: bytes) -> None:
        super().__init__(f"trie node 0x{node_hash.hex()} is not stored")


def ordered_root(values: Sequence[bytes]) -> bytes:
    """Compute the root of a trie that maps rlp(index) to each value, as Ethereum does for transactions and receipts.

    Raises ValueError on an empty value.
    """
    if not all(values):
        raise ValueError(f"value {values.index(b'')} of the list is empty, and a trie holds no empty values")
    if not values:
        return EMPTY_ROOT
    # Keys that differ only in their last hex digit share a branch, in which their leaves have empty paths.
    parts: list[_Part] = [(_index_path(0), Short("", True, rlp.encode(values[0])))]
    for begin in range(0, len(values), 16):
        # Skip index 0. Its key is rlp(0) = 0x80, so it does not share a branch with the indexes 1 to 15.
        first = begin or 1
        refs = list(map(_leaf_ref, values[first : begin + 16]))
        if len(refs) == 1:
            parts.append((_index_path(first), Short("", True, rlp.encode(values[first]))))
        elif refs:
            branch = [EMPTY] * (first - begin) + refs
            parts.append((_index_path(first)[:-1], branch + [EMPTY] * (17 - len(branch))))
    return hash_root(_join(sorted(parts, key=itemgetter(0)), 0), None)


def update(nodes: Nodes, root: bytes, changes: Mapping[bytes, bytes]) -> tuple[bytes, dict[bytes, bytes]]:
    """Apply `changes` to the trie under `root`, in one pass. An empty value deletes its key, if the key exists.

    Returns the new root and the new nodes, keyed by hash. Every returned node is reachable from the new root.
    Raises MissingNode.
    """
    if not changes:
        return root, {}
    batch = _Batch(nodes)
    entries = sorted((key.hex(), rlp.encode(value)) for key, value in changes.items())
    top = batch.load(EMPTY if root == EMPTY_ROOT else HASH_REF + root)
    new_root = hash_root(batch.apply(top, entries, 0), batch.sink)
    return new_root, batch.sink


def get(nodes: Nodes, root: bytes, key: bytes) -> bytes | None:
    """The value of `key` in the trie under `root`, or None. Raises MissingNode."""
    return _walk(partial(_fetch, nodes), root, key)


def prove(nodes: Nodes, root: bytes, key: bytes) -> list[bytes]:
    """Prove the value or the absence of `key`. Returns the nodes on the key's path, root first, as `eth_getProof` does.

    Nodes shorter than 32 bytes are inlined in their parents. In an empty trie, the proof is empty. Raises MissingNode.
    """
    proof: list[bytes] = []

    def fetch(node_hash: bytes) -> bytes:
        proof.append(_fetch(nodes, node_hash))
        return proof[-1]

    _walk(fetch, root, key)
    return proof


def references(data: bytes) -> tuple[list[bytes], list[bytes]]:
    """Return the child hashes and the values found in a node, including its inlined children.

    Raises rlp.RlpError if `data` is not a node.
    """
    hashes: list[bytes] = []
    values: list[bytes] = []
    waiting = [data]
    while waiting:
        node = decode(waiting.pop())
        if isinstance(node, Short) and node.is_leaf:
            values.append(string(node.payload))
            continue
        refs = [node.payload] if isinstance(node, Short) else node[:VALUE]
        if isinstance(node, list) and node[VALUE] != EMPTY:
            values.append(string(node[VALUE]))
        for ref in refs:
            if ref[0] == HASH_REF[0]:
                hashes.append(ref[1:])
            elif ref != EMPTY:
                waiting.append(ref)
    return hashes, values


def verify(root: bytes, key: bytes, proof: Sequence[bytes]) -> bytes | None:
    """Check a proof under `root`. Returns the value of `key`, or None if the proof shows that there is none.

    Raises InvalidProof if the proof is incomplete or wrong, or contains a node that is not on the path to `key`.
    """
    used = 0

    def fetch(node_hash: bytes) -> bytes:
        nonlocal used
        if used == len(proof):
            raise InvalidProof(f"the proof ends before node 0x{node_hash.hex()}")
        data = proof[used]
        if keccak256(data) != node_hash:
            raise InvalidProof(f"node {used} of the proof does not have the hash 0x{node_hash.hex()}")
        used += 1
        return data

    try:
        value = _walk(fetch, root, key)
    except rlp.RlpError as error:
        raise InvalidProof(f"node {used - 1} of the proof is malformed: {error}") from None
    if used != len(proof):
        raise InvalidProof(f"the proof has {len(proof)} nodes, but only {used} lead to the key")
    return value


def _fetch(nodes: Nodes, node_hash: bytes) -> bytes:
    data = nodes(node_hash)
    if data is None:
        raise MissingNode(node_hash)
    return data


def _index_path(index: int) -> str:
    return rlp.encode(rlp.encode_int(index)).hex()


def _leaf_ref(value: bytes) -> bytes:
    """Encode a leaf with an empty path, and return the reference that its parent stores (inline RLP or a hash)."""
    if len(value) < 32:
        return make_ref(Short("", True, rlp.encode(value)), None)
    return HASH_REF + keccak256(_leaf_head(len(value)) + value)


@lru_cache(maxsize=1024)
def _leaf_head(length: int) -> bytes:
    """The RLP bytes that precede a value of `length` bytes in a leaf node. The leaf's path must be empty."""
    return rlp.encode_list((b"\x20", rlp.encode(bytes(length))))[:-length]


def _walk(fetch: Callable[[bytes], bytes], root: bytes, key: bytes) -> bytes | None:
    path = key.hex()
    at = 0
    ref = EMPTY if root == EMPTY_ROOT else HASH_REF + root
    while ref != EMPTY:
        data = fetch(ref[1:]) if ref[0] == 0xA0 else ref
        # Fast path: in a full branch, each child hash is at a fixed offset, so the node does not have to be decoded.
        if data[3::33] == FULL_BRANCH and at < len(path):
            begin = 3 + 33 * NIBBLES[path[at]]
            ref = data[begin : begin + 33]
            at += 1
            continue
        node = decode(data)
        if isinstance(node, list):
            if at == len(path):
                return string(node[VALUE]) or None
            ref = node[NIBBLES[path[at]]]
            at += 1
            continue
        if not path.startswith(node.path, at):
            return None
        at += len(node.path)
        if node.is_leaf:
            return string(node.payload) if at == len(path) else None
        ref = node.payload
    return None


def _find_fork(first: str, second: str, start: int) -> int:
    """Return the first position where two paths differ. The search begins at `start`."""
    end = min(len(first), len(second))
    while start < end and first[start] == second[start]:
        start += 1
    return start


def _groups(entries: list[tuple[str, _T]], depth: int) -> Iterator[tuple[int, list[tuple[str, _T]]]]:
    """Group sorted entries by their nibble at `depth`. A key of exactly `depth` nibbles gets the group index VALUE."""
    start = 0
    if len(entries[0][0]) == depth:
        yield VALUE, entries[:1]
        start = 1
    digits = "".join([path[depth] for path, _ in entries[start:]]) if start else "".join([p[depth] for p, _ in entries])
    for digit in dict.fromkeys(digits):
        stop = start + digits.count(digit)
        yield NIBBLES[digit], entries[start:stop]
        start = stop


def _build(entries: list[_Entry], depth: int, sink: dict[bytes, bytes] | None) -> Node:
    """Build a trie from sorted entries. The keys must be distinct, and share their first `depth` nibbles.

    Returns the top node. All nodes below it are already encoded and hashed.
    """
    if len(entries) == 1:
        path, value = entries[0]
        return Short(path[depth:], True, value)
    first = entries[0][0]
    fork = _find_fork(first, entries[-1][0], depth)
    branch: Branch = [EMPTY] * 17
    below = fork + 1
    for index, group in _groups(entries, fork):
        if index == VALUE:
            branch[VALUE] = group[0][1]
        elif len(group) == 1:
            path, value = group[0]
            branch[index] = make_ref(Short(path[below:], True, value), sink)
        else:
            branch[index] = make_ref(_build(group, below, sink), sink)
    return _prepend_path(first[depth:fork], branch, sink)


def _join(parts: list[_Part], depth: int) -> Node:
    """Join (path, node) pairs into one trie.

    The paths must be sorted, and share their first `depth` nibbles. No path may be a prefix of another.
    """
    path, node = parts[0]
    if len(parts) == 1:
        return _prepend_path(path[depth:], node, None)
    fork = _find_fork(path, parts[-1][0], depth)
    branch: Branch = [EMPTY] * 17
    for index, group in _groups(parts, fork):
        branch[index] = make_ref(_join(group, fork + 1), None)
    return _prepend_path(path[depth:fork], branch, None)


def _prepend_path(path: str, node: Node, sink: dict[bytes, bytes] | None) -> Node:
    """Put `path` in front of `node`. A branch gets a new extension node; a leaf or extension gets a longer path."""
    if not path:
        return node
    if isinstance(node, list):
        return Short(path, False, make_ref(node, sink))
    return Short(path + node.path, node.is_leaf, node.payload)


class _Batch:
    """Applies a batch of changes to a trie in one pass, and collects the new nodes in `sink`.

    A node is encoded and hashed only when its parent's shape is known. If a branch is left with one child, the
    two may merge, and the original child must then not be stored.
    """

    __slots__ = ("nodes", "sink")

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.sink: dict[bytes, bytes] = {}

    def load(self, child: bytes | Node) -> Node | None:
        """Resolve a child reference to its node. If `child` is already a node, return it unchanged."""
        if not isinstance(child, bytes):
            return child
        if child == EMPTY:
            return None
        return decode(_fetch(self.nodes, child[1:]) if child[0] == 0xA0 else child)

    def apply(self, node: Node | None, entries: list[_Entry], depth: int) -> Node | None:
        """Apply sorted changes (at least one) to `node`, which is `depth` nibbles below the root."""
        if node is None:
            kept = [entry for entry in entries if entry[1] != EMPTY]
            return _build(kept, depth, self.sink) if kept else None
        if isinstance(node, list):
            return self._branch(list(node), entries, depth)
        path = node.path
        if node.is_leaf:
            key = entries[0][0][:depth] + path
            if len(entries) == 1 and entries[0][0] == key:  # by far the most common change
                return None if entries[0][1] == EMPTY else Short(path, True, entries[0][1])
            if all(entry[0] != key for entry in entries):
                entries = entries.copy()
                insort(entries, (key, node.payload))
            return self.apply(None, entries, depth)
        # Keep the extension node if all changed keys share its path. Otherwise, split it where the paths differ.
        whole = entries[0][0][:depth] + path
        fork = min(_find_fork(whole, entries[0][0], depth), _find_fork(whole, entries[-1][0], depth))
        if fork == len(whole):
            return self._extend(path, self.apply(self.load(node.payload), entries, fork))
        children: list[bytes | Node] = [EMPTY] * 17
        below = whole[fork + 1 :]
        children[NIBBLES[whole[fork]]] = Short(below, False, node.payload) if below else node.payload
        return self._extend(whole[depth:fork], self._branch(children, entries, fork))

    def _branch(self, children: list[bytes | Node], entries: list[_Entry], depth: int) -> Node | None:
        """Apply changes to a branch's children. Returns a branch or a smaller node. Modifies `children`."""
        for index, group in _groups(entries, depth):
            if index == VALUE:
                children[VALUE] = group[0][1]
            else:
                child = self.apply(self.load(children[index]), group, depth + 1)
                children[index] = EMPTY if child is None else child
        empty = children.count(EMPTY)
        if empty < 16:
            return [child if isinstance(child, bytes) else make_ref(child, self.sink) for child in children]
        if empty == 17:
            return None
        index, only = next((index, child) for index, child in enumerate(children) if child != EMPTY)
        if index == VALUE:
            assert isinstance(only, bytes)  # a value is never a node
            return Short("", True, only)
        return self._extend(DIGITS[index], self.load(only))

    def _extend(self, path: str, node: Node | None) -> Node | None:
        return None if node is None else _prepend_path(path, node, self.sink)
