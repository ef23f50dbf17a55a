"""RFC 6962 logs (RFC 9162, section 2.1): hashing, a compact frontier, inclusion proofs and consistency proofs.

A log of any size consists of complete subtrees. The subtree `(level, index)` covers 2^level leaves, and starts at leaf
number `index * 2^level`. A subtree at level 0 is a single leaf. Complete subtrees never change, so their stored hashes
stay valid as the log grows. Building a proof needs stored nodes; verifying a proof does not.
"""

from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from typing import TypeAlias

from merkle.errors import InvalidProof

EMPTY_ROOT = sha256().digest()
HASH_BYTES = 32
SIZE_BYTES = 8

GetNode: TypeAlias = Callable[[int, int], bytes]  # (level, index) → hash
StoredNode: TypeAlias = tuple[int, int, bytes]  # level, index, hash
StoredRow: TypeAlias = tuple[int, int, list[bytes]]  # level, index of the first node, hashes of consecutive nodes


def leaf_hash(data: bytes) -> bytes:
    """The 32-byte hash of a leaf: SHA-256(0x00 ‖ data)."""
    return sha256(b"\x00" + data).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """The 32-byte hash of an interior node: SHA-256(0x01 ‖ left ‖ right)."""
    return sha256(b"\x01" + left + right).digest()


def root(leaf_hashes: Iterable[bytes]) -> bytes:
    """The root of a log with these leaf hashes, in order."""
    frontier = Frontier()
    frontier.extend(leaf_hashes)
    return frontier.root()


class Frontier:
    """The state needed to append to a log: its size and its peaks.

    The log consists of one complete subtree for each 1 bit in `size`. `peaks` holds their roots, largest subtree first.
    """

    __slots__ = ("peaks", "size")

    def __init__(self, size: int = 0, peaks: Iterable[bytes] = ()) -> None:
        """Raises ValueError if the number of peaks does not match `size`, or if a peak is not a 32-byte hash."""
        self.size = size
        self.peaks = list(peaks)
        if size < 0 or len(self.peaks) != size.bit_count():
            raise ValueError(f"a log of {size} leaves cannot have {len(self.peaks)} peaks")
        if not all(len(peak) == HASH_BYTES for peak in self.peaks):
            raise ValueError(f"each peak must be a hash of {HASH_BYTES} bytes")

    def append(self, leaf_hash: bytes) -> list[StoredNode]:
        """Add a leaf by its hash. Returns the interior nodes that the leaf completes, for the caller to store."""
        completed = []
        index = self.size
        level = 0
        digest = leaf_hash
        while index & 1:  # a right child: its left sibling is the last peak
            digest = node_hash(self.peaks.pop(), digest)
            index >>= 1
            level += 1
            completed.append((level, index, digest))
        self.peaks.append(digest)
        self.size += 1
        return completed

    def extend(self, leaf_hashes: Iterable[bytes]) -> list[StoredRow]:
        """Add many leaves at once, which is faster than calling `append` for each leaf.

        Returns the interior nodes that the leaves complete, grouped into one row per level.
        """
        hashes = list(leaf_hashes)
        completed: list[StoredRow] = []
        peaks = self.peaks
        below: list[bytes] = []  # the new peaks, smallest first
        index = self.size  # the index of hashes[0] at the current level
        self.size += len(hashes)
        level = 0
        while hashes:
            if index & 1:  # the first hash is a right child, and the last peak is its sibling
                hashes.insert(0, peaks.pop())
            if len(hashes) & 1:
                below.append(hashes.pop())
            level += 1
            index >>= 1
            pairs = zip(hashes[::2], hashes[1::2], strict=True)
            hashes = [sha256(b"\x01" + left + right).digest() for left, right in pairs]
            if hashes:
                completed.append((level, index, hashes.copy()))
        peaks += reversed(below)
        return completed

    def root(self) -> bytes:
        """The log's root at this size, 32 bytes."""
        return _fold(self.peaks) if self.peaks else EMPTY_ROOT

    def encode(self) -> bytes:
        """The size as eight big-endian bytes, then the peaks."""
        return self.size.to_bytes(SIZE_BYTES, "big") + b"".join(self.peaks)

    @classmethod
    def decode(cls, data: bytes) -> "Frontier":
        """Read back what `encode` wrote. Raises ValueError on anything else."""
        if len(data) < SIZE_BYTES:
            raise ValueError(f"an encoded frontier must have at least {SIZE_BYTES} bytes, not {len(data)}")
        starts = range(SIZE_BYTES, len(data), HASH_BYTES)
        return cls(int.from_bytes(data[:SIZE_BYTES], "big"), [data[at : at + HASH_BYTES] for at in starts])


def inclusion_proof(index: int, size: int, get_node: GetNode) -> list[bytes]:
    """Build the proof that leaf `index` is among the log's first `size` leaves (RFC 9162, 2.1.3.1).

    The hashes are ordered from the leaf's sibling up to the root. Reads at most two stored nodes for each level.
    Raises ValueError unless 0 ≤ index < size.
    """
    if not 0 <= index < size:
        raise ValueError(f"a log of {size} leaves has no leaf {index}")
    proof = []
    begin, end = 0, size
    while end - begin > 1:
        middle = begin + _split(end - begin)
        if index < middle:
            proof.append(_subtree(middle, end, get_node))
            end = middle
        else:
            proof.append(_subtree(begin, middle, get_node))
            begin = middle
    proof.reverse()
    return proof


class ProvenRange:
    """Consecutive leaves of a log, with all the nodes that their inclusion proofs need: about two for each leaf.

    Most of these nodes follow from the leaves. The others lie left of the first leaf or right of the last, so they are
    in the proofs of those two.
    """

    __slots__ = ("_indexes", "_rows")

    def __init__(
        self,
        *,
        first: int,
        leaf_hashes: Sequence[bytes],
        size: int,
        first_proof: Sequence[bytes],
        last_proof: Sequence[bytes],
        root: bytes,
    ) -> None:
        """Check that the log with this size and root has the leaves (one or more) from index `first` on.

        Raises InvalidProof.
        """
        self._indexes = range(first, first + len(leaf_hashes))
        self._rows: list[tuple[int, bytes]] = []  # for each level: the index of its first node, and the joined hashes
        left = _siblings_by_level(first, size, first_proof)
        right = _siblings_by_level(self._indexes[-1], size, last_proof)
        row = list(leaf_hashes)
        for level in range((size - 1).bit_length()):
            begin = first >> level
            if begin & 1:
                row.insert(0, left[level])
            if len(row) & 1 and level in right:
                row.append(right[level])
            self._rows.append((begin & ~1, b"".join(row)))
            unpaired = row[-1:] if len(row) & 1 else []  # a node on the log's right border moves up unchanged
            row = [*map(node_hash, row[::2], row[1::2]), *unpaired]
        if row != [root]:
            raise InvalidProof(f"leaves {first} to {self._indexes[-1]} do not lead to the root 0x{root.hex()}")

    @property
    def rows_bytes(self) -> list[int]:
        """The size of the kept hashes at each level."""
        return [len(hashes) for _, hashes in self._rows]

    def proof(self, index: int) -> tuple[bytes, ...]:
        """The same as `inclusion_proof` gives. Raises ValueError for a leaf outside this range."""
        if index not in self._indexes:
            raise ValueError(f"leaf {index} is not among the leaves {self._indexes[0]} to {self._indexes[-1]}")
        proof = []
        for level, (begin, hashes) in enumerate(self._rows):
            at = (((index >> level) ^ 1) - begin) * HASH_BYTES
            if at < len(hashes):
                proof.append(hashes[at : at + HASH_BYTES])
        return tuple(proof)


def _siblings_by_level(index: int, size: int, proof: Sequence[bytes]) -> dict[int, bytes]:
    """The hashes of an inclusion proof by their levels. Raises InvalidProof if it is malformed."""
    _check_hashes("the inclusion proof", proof)
    levels = [level for level in range((size - 1).bit_length()) if ((index >> level) ^ 1) << level < size]
    if not 0 <= index < size or len(proof) != len(levels):
        raise InvalidProof(f"{len(proof)} hashes are no proof of leaf {index} of {size}")
    return dict(zip(levels, proof, strict=True))


def consistency_proof(old_size: int, new_size: int, get_node: GetNode) -> list[bytes]:
    """The proof that the log of `new_size` leaves begins with the log of `old_size` leaves (RFC 9162, 2.1.4.1).

    The proof is empty if `old_size` is 0 or equals `new_size`. Reads at most two stored nodes for each level.
    Raises ValueError unless 0 ≤ old_size ≤ new_size.
    """
    if not 0 <= old_size <= new_size:
        raise ValueError(f"the old size {old_size} must be between 0 and the new size {new_size}")
    if old_size == 0:
        return []
    proof = []
    begin, end = 0, new_size
    while end != old_size:
        middle = begin + _split(end - begin)
        if old_size <= middle:
            proof.append(_subtree(middle, end, get_node))
            end = middle
        else:
            proof.append(_subtree(begin, middle, get_node))
            begin = middle
    # If `begin` is 0, the old log is a complete subtree. Its hash is the old root, which the verifier already has.
    if begin:
        proof.append(_subtree(begin, end, get_node))
    proof.reverse()
    return proof


def verify_inclusion(*, index: int, size: int, leaf_hash: bytes, proof: Sequence[bytes], root: bytes) -> None:
    """Check that the leaf is at position `index` in the log with the given size and root. Raises InvalidProof."""
    if root_from_inclusion_proof(index=index, size=size, leaf_hash=leaf_hash, proof=proof) != root:
        raise InvalidProof(f"the proof of leaf {index} does not lead to the root 0x{root.hex()}")


def root_from_inclusion_proof(*, index: int, size: int, leaf_hash: bytes, proof: Sequence[bytes]) -> bytes:
    """Compute the root that an inclusion proof leads to. Raises InvalidProof if the proof is malformed."""
    if not 0 <= index < size:
        raise InvalidProof(f"a log of {size} leaves has no leaf {index}")
    _check_hashes("the leaf hash", [leaf_hash])
    _check_hashes("the inclusion proof", proof)
    # Up to the level `inner` the path may turn either way; above that, it runs along the log's right border.
    inner = (index ^ (size - 1)).bit_length()
    length = inner + (index >> inner).bit_count()
    if len(proof) != length:
        raise InvalidProof(f"the proof of leaf {index} of {size} needs {length} hashes, not {len(proof)}")
    return _climb_border(_climb(leaf_hash, proof[:inner], index), proof[inner:])


def verify_consistency(
    *, old_size: int, new_size: int, proof: Sequence[bytes], old_root: bytes, new_root: bytes
) -> None:
    """Check that the old log is a prefix of the new log, given their sizes and roots. Raises InvalidProof."""
    if not 0 <= old_size <= new_size:
        raise InvalidProof(f"the old size {old_size} must be between 0 and the new size {new_size}")
    _check_hashes("the consistency proof", proof)
    if old_size in (0, new_size):
        if proof:
            raise InvalidProof(f"the proof from {old_size} to {new_size} leaves must be empty, not {len(proof)} hashes")
        if old_root != (new_root if old_size else EMPTY_ROOT):
            raise InvalidProof(f"0x{old_root.hex()} is not the root of the log of {old_size} leaves")
        if new_size == 0 and new_root != EMPTY_ROOT:
            raise InvalidProof(f"0x{new_root.hex()} is not the root of the empty log")
        return
    # The path begins at the last complete subtree of the old log. If that is the whole log, its hash is the old root.
    shift = (old_size & -old_size).bit_length() - 1
    path = (old_size - 1) >> shift
    inner = (path ^ ((new_size - 1) >> shift)).bit_length()
    seeded = path == 0
    length = (not seeded) + inner + (path >> inner).bit_count()
    if len(proof) != length:
        raise InvalidProof(f"the proof from {old_size} to {new_size} leaves needs {length} hashes, not {len(proof)}")
    seed, rest = (old_root, proof) if seeded else (proof[0], proof[1:])
    left_only = [sibling for level, sibling in enumerate(rest[:inner]) if path >> level & 1]
    if _climb_border(_climb_border(seed, left_only), rest[inner:]) != old_root:
        raise InvalidProof(f"the proof does not lead to the old root 0x{old_root.hex()}")
    if _climb_border(_climb(seed, rest[:inner], path), rest[inner:]) != new_root:
        raise InvalidProof(f"the proof does not lead to the new root 0x{new_root.hex()}")


def _split(size: int) -> int:
    """The largest power of two below `size`. `size` must be at least 2."""
    return 1 << ((size - 1).bit_length() - 1)


def _fold(peaks: Sequence[bytes]) -> bytes:
    digest = peaks[-1]
    for peak in reversed(peaks[:-1]):
        digest = node_hash(peak, digest)
    return digest


def _subtree(begin: int, end: int, get_node: GetNode) -> bytes:
    """Return the root of the leaves in the range [begin, end).

    The range must be aligned: `begin` must be a multiple of some 2^k, where 2^k ≥ `end - begin`.
    """
    peaks = []
    while begin < end:
        level = (end - begin).bit_length() - 1
        peaks.append(get_node(level, begin >> level))
        begin += 1 << level
    return _fold(peaks)


def _climb(digest: bytes, siblings: Sequence[bytes], path: int) -> bytes:
    for level, sibling in enumerate(siblings):
        digest = node_hash(sibling, digest) if path >> level & 1 else node_hash(digest, sibling)
    return digest


def _climb_border(digest: bytes, siblings: Sequence[bytes]) -> bytes:
    for sibling in siblings:
        digest = node_hash(sibling, digest)
    return digest


def _check_hashes(what: str, hashes: Sequence[bytes]) -> None:
    for position, digest in enumerate(hashes):
        if len(digest) != HASH_BYTES:
            raise InvalidProof(f"hash {position} of {what} must have {HASH_BYTES} bytes, not {len(digest)}")
