"""`psephos merkle`: builds a product batch's Merkle tree in one pass, and creates and verifies proofs."""

import argparse
import json
import sys
from pathlib import Path

from chain.errors import CommandError
from light.checking.product import (
    ProductReceipt,
    check_match,
    check_proof,
    parse_any,
    product_document,
    proof_document,
)
from light.checking.receipt import InvalidReceipt, Receipt, checking
from light.checking.strictjson import Malformed, loads
from merkle import trees
from merkle.errors import InvalidProof
from merkle.leaves import leaf_of
from psephos.helpers.batchfile import add_file_options, build_tree, check_files, proof_in
from psephos.helpers.output import add_json, print_data, result
from psephos.helpers.treefile import TreeFile
from psephos.helpers.trust import parse_hash, parse_proof, read_document

EXAMPLES = (
    "psephos merkle build batch.csv --column serial",
    "psephos merkle prove batch.csv.tree --leaf SN-0042 > proof.json",
    "psephos merkle verify proof.json --leaf SN-0042",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    build = actions.add_parser(
        "build",
        help="print a batch's Merkle root, and write the tree file that `merkle prove` reads",
        description="A leaf is a line, a CSV row or a JSON value. JSON values other than strings are canonicalised.",
    )
    add_file_options(build)
    build.add_argument(
        "--algorithm",
        choices=tuple(trees.ALGORITHMS),
        default=trees.RFC6962,
        help="the tree's algorithm; unsafe algorithms can only check an existing root (--expect-root)",
    )
    build.add_argument("--expect-root", metavar="ROOT", help="the expected root; exit code 1 if the root differs")
    prove = actions.add_parser("prove", help="print one leaf's proof or, with --anchor, a full product receipt")
    prove.add_argument("tree", type=Path, metavar="TREE", help="the tree that `merkle build` wrote")
    prove.add_argument("--index", type=int, metavar="N", help="the leaf's number, from 0")
    prove.add_argument("--leaf", metavar="TEXT", help="instead of --index: the leaf's text or JSON value")
    prove.add_argument("--anchor", type=Path, metavar="FILE", help="the batch's anchor receipt, to add to the proof")
    verify = actions.add_parser("verify", help="check a proof, offline")
    verify.add_argument("proof", type=Path, metavar="FILE", help="the output of `merkle prove`; - for standard input")
    verify.add_argument("--leaf", metavar="TEXT", help="the text that the leaf must have")
    verify.add_argument("--root", metavar="ROOT", help="the root that the batch must have")
    add_json(build)
    add_json(verify)


def run(options: argparse.Namespace) -> int:
    """Run the selected action. Returns exit code 1 if a proof or a root does not match."""
    try:
        return {"build": build, "prove": prove, "verify": verify}[options.action](options)
    except InvalidReceipt as error:
        with result(options) as document:
            print(f"✗ {error}", file=sys.stderr)
            document |= {"valid": False, "fault": str(error)}
        return 1
    except OSError as error:
        raise CommandError(f"{error.filename or options.action}: {error.strerror or error}") from None


def build(options: argparse.Namespace) -> int:
    """Print the batch's root, and write the tree file and any requested proofs."""
    how = trees.algorithm(options.algorithm)
    expected = None if options.expect_root is None else parse_hash(options.expect_root, "--expect-root")
    if not how.safe:
        if expected is None:
            raise CommandError(
                f"{how.name} is unsafe, and may only verify an existing root: give --expect-root. "
                f"Its weakness: {how.weakness}"
            )
        if options.tree is not None or options.proofs is not None:
            raise CommandError(f"{how.name} cannot make trees or proofs, because it is unsafe: {how.weakness}")
    check_files(options)
    batch = build_tree(options, how)
    is_expected = None if expected is None else expected == batch.root
    with result(options) as document:
        print(batch.root.hex())
        document |= {"root": batch.root.hex(), "leaves": batch.size, "algorithm": how.name, "valid": is_expected}
    if expected is not None and not is_expected:
        print(f"✗ the root differs from the expected one, {expected.hex()}", file=sys.stderr)
        return 1
    return 0


def prove(options: argparse.Namespace) -> int:
    """Print the proof of a leaf; with --anchor, print the product's whole receipt."""
    if options.index is None and options.leaf is None:
        raise CommandError("name the leaf with --index or --leaf")
    with TreeFile(options.tree) as tree:
        index = options.index
        if index is None:
            wanted = {trees.algorithm(trees.RFC6962).leaf_hash(text.encode()): text for text in _texts(options.leaf)}
            index = next((at for at, one in enumerate(tree.leaf_hashes()) if one in wanted), None)
            if index is None:
                raise CommandError(f"{options.tree} has no leaf {options.leaf[:80]!r}")
            options.leaf = wanted[tree.node(0, index)]
        if not 0 <= index < tree.size:
            raise CommandError(f"{options.tree} has only leaves 0 to {tree.size - 1}, not {index}")
        proof = proof_in(tree, index, options.leaf)
    check_proof(proof)  # also checks that the given text belongs to the leaf
    document = proof_document(proof)
    if options.anchor is not None:
        anchor = parse_any(read_document(options.anchor))
        if not isinstance(anchor, Receipt):
            raise CommandError(f"{options.anchor} is not an anchor's receipt")
        check_match(proof, anchor)
        document = product_document(ProductReceipt(proof, anchor))
    print_data(json.dumps(document, indent=1))
    return 0


def verify(options: argparse.Namespace) -> int:
    """Check a proof offline. Unlike `psephos verify`, this does not check that the proof's root is anchored."""
    root = None if options.root is None else parse_hash(options.root, "--root")
    proof = parse_proof(options.proof)
    step = check_proof(proof)
    if root is not None and proof.root != root:
        raise InvalidReceipt("the batch", f"the proof leads to the root {proof.root.hex()}, not to {root.hex()}")
    how = trees.algorithm(proof.algorithm)
    texts = () if options.leaf is None else _texts(options.leaf)
    with checking("the leaf"):
        if texts and proof.leaf_hash not in [trees.product_hash(how, text.encode()) for text in texts]:
            raise InvalidProof("the proof is for a leaf with a different text")
    with result(options) as document:
        print(f"✓ {step.words} Its root is {proof.root.hex()}.")
        if root is None:
            print("Anybody can make up a root. Name the one that you trust with --root, or use `psephos verify`.")
        document |= {"valid": True, "fault": None, "root": proof.root.hex()}
    return 0


def _texts(given: str) -> list[str]:
    """The leaf texts that the user may mean by `given`: the text itself, and its canonical form if it is JSON."""
    try:
        return [given, leaf_of(loads(given.encode(), bytes_max=len(given) * 4)).decode()]
    except (Malformed, ValueError):
        return [given]
