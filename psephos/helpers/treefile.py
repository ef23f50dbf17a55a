"""Stores a batch's Merkle tree in a file. Writing takes one pass over the leaves, and nodes are read on demand.

The first line is JSON with the format, the algorithm and the number of leaves (`size`). The 32-byte hashes of all
complete subtrees follow, level by level, starting with the leaves (level 0). Level L has `size >> L` hashes. A million
leaves take 64 MB. The file is enough to build any inclusion proof.
"""

import json
import os
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import IO

from chain.errors import OperatorError
from merkle.log import HASH_BYTES, Frontier, inclusion_proof
from merkle.trees import RFC6962
from serving.disk.files import (
    writing,
)

FORMAT = "psephos-tree"
CHUNK = 8_192
LEAVES_PER_PASS = 1_000_000  # the duplicate search keeps about this many leaves in memory at a time


class TreeFileError(OperatorError):
    """The file is not a tree, or is incomplete."""


def write_tree(path: Path, leaf_hashes: Iterable[bytes]) -> tuple[int, bytes]:
    """Write the tree of these leaves, and return its size and root. Memory use is independent of the batch size.

    Raises OSError.
    """
    frontier = Frontier()
    rest = iter(leaf_hashes)
    with ExitStack() as stack:
        levels: list[IO[bytes]] = []

        def level(number: int) -> IO[bytes]:
            while len(levels) <= number:
                levels.append(stack.enter_context(tempfile.TemporaryFile(dir=path.parent)))
            return levels[number]

        while chunk := list(islice(rest, CHUNK)):
            level(0).write(b"".join(chunk))
            for number, _, hashes in frontier.extend(chunk):
                level(number).write(b"".join(hashes))
        with writing(path) as file:
            head = {"format": FORMAT, "version": 1, "algorithm": RFC6962, "size": frontier.size}
            file.write(json.dumps(head).encode() + b"\n")
            for one in levels:
                one.seek(0)
                shutil.copyfileobj(one, file)
    return frontier.size, frontier.root()


class TreeFile:
    """An open tree file; use it as a context manager."""

    def __init__(self, path: Path) -> None:
        """Raises TreeFileError or OSError."""
        self._file = open(path, "rb")  # noqa: SIM115  closed by __exit__
        try:
            head = json.loads(self._file.readline(4096))
            if head["format"] != FORMAT or head["version"] != 1 or head["algorithm"] != RFC6962:
                raise ValueError(f"expected the format {FORMAT}, version 1, with the algorithm {RFC6962}")
            self.size = int(head["size"])
        except (ValueError, KeyError, TypeError) as error:
            self._file.close()
            raise TreeFileError(f"{path} is not a tree file: {error}") from None
        begin = self._file.tell()
        self._begins = []
        for level in range(self.size.bit_length()):
            self._begins.append(begin)
            begin += (self.size >> level) * HASH_BYTES
        if os.fstat(self._file.fileno()).st_size != begin:
            self._file.close()
            raise TreeFileError(f"{path} is incomplete: expected {begin} bytes")

    def __enter__(self) -> "TreeFile":
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def node(self, level: int, index: int) -> bytes:
        """The hash of a complete subtree."""
        self._file.seek(self._begins[level] + index * HASH_BYTES)
        return self._file.read(HASH_BYTES)

    def leaf_hashes(self) -> Iterator[bytes]:
        """The hashes of all leaves, in order."""
        for first in range(0, self.size, CHUNK):
            self._file.seek(self._begins[0] + first * HASH_BYTES)
            data = self._file.read(min(self.size - first, CHUNK) * HASH_BYTES)
            for at in range(0, len(data), HASH_BYTES):
                yield data[at : at + HASH_BYTES]

    def count_duplicates(self) -> tuple[int, int | None]:
        """Return the number of duplicate leaves, and the index of the first duplicate (None if there is none).

        To limit memory use, the search makes several passes. Each pass compares about LEAVES_PER_PASS leaves.
        """
        parts = self.size // LEAVES_PER_PASS + 1
        count = 0
        first = self.size
        for part in range(parts):
            seen: set[bytes] = set()
            for index, leaf_hash in enumerate(self.leaf_hashes()):
                if parts > 1 and int.from_bytes(leaf_hash[:4], "big") % parts != part:
                    continue
                if leaf_hash in seen:
                    count = count + 1
                    first = min(first, index)
                seen.add(leaf_hash)
        return count, first if count else None

    def prove(self, index: int) -> list[bytes]:
        """The inclusion proof of a leaf. Raises ValueError if the tree has no such leaf."""
        return inclusion_proof(index, self.size, self.node)
