"""Builds the Merkle tree of a file of products, for `psephos merkle build` and `psephos anchor`."""

import argparse
import json
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from chain.errors import CommandError
from light.checking.product import TreeProof, proof_document
from merkle import trees
from merkle.leaves import leaf_of
from psephos.helpers.damage import damage_of
from psephos.helpers.leaffile import LeafFile
from psephos.helpers.progress import UpdateBar, progress
from psephos.helpers.treefile import TreeFile, write_tree
from serving.disk.files import writing_output
from serving.text.plural import counted

FORMATS = ("lines", "jsonl", "json", "csv")
SHOWN_CHARS = 80


class Batch(NamedTuple):
    """A file of products, the file of its tree (not written for an unsafe algorithm), its size and its 32-byte root."""

    source: LeafFile
    tree: Path
    size: int
    root: bytes


def add_file_options(parser: argparse.ArgumentParser) -> None:
    """Add FILE, the options that say how to read it, and --tree and --proofs. `build_tree` reads them."""
    parser.add_argument("file", type=Path, metavar="FILE", help="the file with the leaves, in order")
    parser.add_argument("--format", choices=FORMATS, help="default: chosen by file extension, otherwise `lines`")
    parser.add_argument(
        "--header",
        action=argparse.BooleanOptionalAction,
        help="CSV: whether the first line is a heading (default: ask, unless --column implies the answer)",
    )
    parser.add_argument(
        "--column",
        metavar="NAME",
        help="CSV: use only this column as the leaf. Give its name, or its number (from 1) if there is no heading",
    )
    parser.add_argument(
        "--delimiter", metavar="C", help="CSV: the field separator, or `tab` (default: a comma; a tab in .tsv files)"
    )
    parser.add_argument("--encoding", metavar="NAME", help="the file's encoding, such as latin-1 (default: UTF-8)")
    parser.add_argument("--tree", type=Path, metavar="OUT", help="the file for the tree (default: FILE.tree)")
    parser.add_argument("--proofs", type=Path, metavar="OUT", help="also write every leaf's proof, as a line of JSON")


def check_files(options: argparse.Namespace, **more: Path) -> None:
    """Refuse a missing FILE, and an output that has no folder or would overwrite FILE or another output.

    `more` has the caller's own outputs, by the names of their options. Raises CommandError.
    """
    if not options.file.exists() or options.file.is_dir():
        raise CommandError(f"{options.file}: No such file")
    taken = {options.file.resolve(): "FILE"}
    for name, path in {"tree": _tree_file(options), "proofs": options.proofs, **more}.items():
        if path is None:
            continue
        if (other := taken.setdefault(path.resolve(), f"--{name}")) != f"--{name}":
            raise CommandError(f"{other} and --{name} must name different files, but both are {path}")
        if path.is_dir() or not path.parent.is_dir():
            raise CommandError(f"--{name} {path}: expected a file in a folder that exists")


def _tree_file(options: argparse.Namespace) -> Path:
    return Path(options.tree or f"{options.file}.tree")


def build_tree(options: argparse.Namespace, how: trees.Algorithm, *, is_careful: bool = False) -> Batch:
    """Read the file, write its tree and any proofs, and tell standard error what was read.

    If it `is_careful`, it first refuses damaged and repeated products. Raises CommandError or OSError.
    """
    source = LeafFile(options.file, options.format, options.column, options.header, options.delimiter, options.encoding)
    tree = _tree_file(options)
    if is_careful and (doubt := _damaged(source) or _repeated(source, how, tree.parent)):
        raise CommandError(
            f"{doubt}. Nothing was sent or written, since an anchor cannot be changed. If the list is right, add --yes"
        )
    taken = _LeafReader(source)
    with progress("building", options.file.stat().st_size, of_file=True) as update_bar:
        hashes = map(how.leaf_hash, taken.leaves(update_bar))
        if how.safe:
            size, root = write_tree(tree, hashes)
        else:
            level = list(hashes)
            size = len(level)
            root = trees.root(how, level)
    print(taken, file=sys.stderr)
    note = f"{counted(size, 'leaf', 'leaves')}, {how.name}" + (
        f"; tree in {tree}" if how.safe else f", unsafe: {how.weakness}"
    )
    print(note, file=sys.stderr)
    if taken.first_empty is not None:
        print(f"warning: a leaf has no text; the first such leaf has index {taken.first_empty}", file=sys.stderr)
    if how.safe:
        with TreeFile(tree) as written:
            _warn_of_duplicates(written)
            if options.proofs is not None:
                _write_proofs(written, options.proofs)
    return Batch(source, tree, size, root)


def _place(source: LeafFile, index: int) -> str:
    """Where the leaf is that was read last."""
    return f"{source.path}, line {source.line}" if source.line else f"{source.path}, leaf {index}"


def _damaged(source: LeafFile) -> str | None:
    """The first damaged product with its line and its cure, and how many there are; None if there is none."""
    damages = enumerate(map(damage_of, source.read(lambda _: None)))
    found = (f"{_place(source, index)}: {damage}" for index, damage in damages if damage)
    first = next(found, None)
    more = sum(1 for _ in found)
    return f"{first}. {counted(more, 'more product looks', 'more products look')} damaged" if more else first


def _repeated(source: LeafFile, how: trees.Algorithm, folder: Path) -> str | None:
    """Like `_damaged`, for products that occur twice. A temporary tree in `folder` keeps the memory bounded."""
    with (
        TemporaryDirectory(dir=folder) as scratch,
        progress("checking", source.path.stat().st_size, of_file=True) as bar,
    ):
        path = Path(scratch, "tree")
        write_tree(path, map(how.leaf_hash, _LeafReader(source).leaves(bar)))
        with TreeFile(path) as tree:
            count, first = tree.count_duplicates()
    if first is None:
        return None
    product = next(islice(source.read(lambda _: None), first, None))
    return (
        f"{_place(source, first)}: {_short(leaf_of(product))} is the same as an earlier product "
        f"({counted(count, 'repeat')} in all). Check the column, and that no spreadsheet has rounded long numbers"
    )


class _LeafReader:
    """Passes the leaves of a file to the tree, and remembers the first and the last one to show them to the user."""

    def __init__(self, source: LeafFile) -> None:
        self._source = source
        self._first = self._last = b""
        self.first_empty: int | None = None

    def leaves(self, update_bar: UpdateBar) -> Iterator[bytes]:
        """Yield the data of each leaf. Raises CommandError that names an invalid leaf, or if there is none."""
        number = -1
        for number, value in enumerate(self._source.read(lambda done: update_bar(completed=done))):
            try:
                self._last = leaf_of(value)
            except ValueError as error:
                raise CommandError(f"{self._source.path}: leaf {number}: {error}") from None
            if number == 0:
                self._first = self._last
            if not self._last and self.first_empty is None:
                self.first_empty = number
            yield self._last
        if number < 0:
            raise CommandError(f"{self._source.path} holds no leaves")

    def __str__(self) -> str:
        heading = {None: "", True: "the first line is a heading; ", False: "no heading; "}[self._source.header]
        return f"{heading}first leaf: {_short(self._first)}, last leaf: {_short(self._last)}"


def _short(leaf: bytes) -> str:
    text = leaf.decode()
    return repr(text if len(text) <= SHOWN_CHARS else text[:SHOWN_CHARS] + "…")


def _warn_of_duplicates(tree: TreeFile) -> None:
    count, first = tree.count_duplicates()
    if count:
        are = counted(count, "leaf is", "leaves are")
        print(f"warning: {are} the same as an earlier leaf; the first duplicate has index {first}", file=sys.stderr)


def _write_proofs(tree: TreeFile, out: Path) -> None:
    """Write the proof of each leaf as one line of JSON, with the same fields as `merkle prove` prints."""
    with writing_output(out) as file, progress("writing proofs", tree.size) as update_bar:
        for index in range(tree.size):
            file.write(json.dumps(proof_document(proof_in(tree, index, None)), separators=(",", ":")).encode() + b"\n")
            if index % 1_000 == 0:
                update_bar(completed=index)


def proof_in(tree: TreeFile, index: int, leaf: str | None) -> TreeProof:
    """The proof of the leaf at `index`, whose text is `leaf`. Raises ValueError if the tree has no such leaf."""
    how = trees.algorithm(trees.RFC6962)
    parts = tree.prove(index)
    leaf_hash = tree.node(0, index)
    root = trees.root_of_proof(how, leaf_hash, trees.steps_of(index, tree.size, parts))
    return TreeProof(how.name, leaf, leaf_hash, index, tree.size, tuple(parts), root)
