"""Product receipts. Each combines a product's Merkle proof with the receipt for its batch's anchor."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from chain.domain import Domain
from chain.override import Override
from light.checking.identifiers import JSON_SAFE_MAX
from light.checking.receipt import (
    DOCUMENT_BYTES_MAX,
    InvalidReceipt,
    LogHead,
    NoVerdict,
    Receipt,
    checking,
    parse,
    receipt_document,
)
from light.checking.receipt_check import Step, iter_head_steps, iter_receipt_steps
from light.checking.records import Anchor
from light.checking.strictjson import Fields, loads
from merkle import trees
from merkle.errors import InvalidProof
from merkle.leaves import leaf_of

PROOF_FORMAT: Final = "psephos-tree-proof"
PRODUCT_FORMAT: Final = "psephos-product-receipt"
VERSION: Final = 1


@dataclass(frozen=True, slots=True)
class TreeProof:
    """The Merkle proof of a leaf in a batch of `size` leaves.

    `leaf` is the leaf's text, or None if only its hash is known.
    """

    algorithm: str
    leaf: str | None
    leaf_hash: bytes
    index: int
    size: int
    proof: tuple[bytes, ...]
    root: bytes


@dataclass(frozen=True, slots=True)
class ProductReceipt:
    """A product's tree proof, and the receipt proving that the tree's root is anchored."""

    proof: TreeProof
    anchor: Receipt


Checkable = Receipt | LogHead | TreeProof | ProductReceipt


def proof_document(proof: TreeProof) -> dict[str, Any]:
    """The JSON document of a tree proof; `POST /v1/verify/proof` accepts this document unchanged."""
    return {
        "format": PROOF_FORMAT,
        "version": VERSION,
        "algorithm": proof.algorithm,
        "leaf": proof.leaf,
        "leaf_hash": proof.leaf_hash.hex(),
        "index": proof.index,
        "tree_size": proof.size,
        "proof": [part.hex() for part in proof.proof],
        "root": proof.root.hex(),
    }


def product_document(product: ProductReceipt) -> dict[str, Any]:
    """The JSON document of a product's receipt."""
    return {
        "format": PRODUCT_FORMAT,
        "version": VERSION,
        "proof": proof_document(product.proof),
        "anchor": receipt_document(product.anchor),
    }


def parse_any(document: object) -> Checkable:
    """Parse any document that can be verified, from a JSON value or the bytes of a JSON text. Raises InvalidReceipt."""
    with checking("reading the file"):
        if isinstance(document, (bytes, bytearray)):
            document = loads(bytes(document), bytes_max=DOCUMENT_BYTES_MAX)
        format_ = document.get("format") if isinstance(document, dict) else None
        if format_ == PROOF_FORMAT:
            return _proof(Fields(document, "the document"))
        if format_ != PRODUCT_FORMAT:
            return parse(document)
        assert isinstance(document, dict)
        rest = dict(document)
        anchor = parse(rest.pop("anchor", None))
        fields = Fields(rest, "the document")
        fields.format(PRODUCT_FORMAT, version=VERSION)
        proof = _proof(fields.object("proof"))
        fields.end()
    if not isinstance(anchor, Receipt) or not isinstance(anchor.record, Anchor):
        raise InvalidReceipt("reading the file", "'anchor' is not the receipt of an anchor")
    return ProductReceipt(proof, anchor)


def iter_steps(
    found: Checkable, trusted: Domain | None, *, checkpoint: bytes | None = None, overrides: Sequence[Override] = ()
) -> Iterator[Step]:
    """Yield each successful step of the check. `trusted` may be None only for a tree proof, which has no network.

    Raises InvalidReceipt. For a true tree proof without its anchor's receipt, that error is a NoVerdict.
    """
    if isinstance(found, TreeProof):
        yield check_proof(found)
        raise NoVerdict("the anchor", "its receipt is missing, and anybody can make up a batch and a proof for it")
    if trusted is None:
        raise InvalidReceipt("the network", "give the genesis of the network that you trust")
    if isinstance(found, ProductReceipt):
        yield check_proof(found.proof)
        yield from iter_receipt_steps(found.anchor, trusted, checkpoint=checkpoint, overrides=overrides)
        yield check_match(found.proof, found.anchor)
    elif isinstance(found, Receipt):
        yield from iter_receipt_steps(found, trusted, checkpoint=checkpoint, overrides=overrides)
    else:
        yield from iter_head_steps(found, trusted, checkpoint=checkpoint, overrides=overrides)


def check_proof(proof: TreeProof) -> Step:
    """Check that the Merkle proof leads from the leaf to the batch's root. Raises InvalidReceipt."""
    with checking("the place in the batch"):
        how = trees.algorithm(proof.algorithm)
        if proof.leaf is not None and trees.product_hash(how, leaf_of(proof.leaf)) != proof.leaf_hash:
            raise InvalidProof("the leaf's text does not match the leaf's hash")
        steps = steps_for(how, proof.index, proof.size, proof.proof)
        trees.verify(how, proof.leaf_hash, steps, proof.root)
    product = "A product that the file does not name" if proof.leaf is None else f"The product {proof.leaf!r}"
    words = f"{product} is leaf {proof.index} of a batch of {proof.size}."
    if how.weakness is not None:
        words += f" Beware: the batch was built with {how.name}, which is unsafe: {how.weakness}."
    return Step(words, (("leaf hash", proof.leaf_hash.hex()), ("batch root", proof.root.hex())))


def check_match(proof: TreeProof, anchor: Receipt) -> Step:
    """Check that the anchor matches the proof's root, batch size and algorithm. Raises InvalidReceipt."""
    reason = explain_mismatch(anchor.record, proof.root, proof.size, proof.algorithm)
    if reason is not None:
        raise InvalidReceipt("the batch and its anchor", reason)
    return Step("The anchor has the root of the product's batch.", (("batch root", proof.root.hex()),))


def explain_mismatch(anchor: object, root: bytes, size: int | None, algorithm: str | None) -> str | None:
    """Explain why an anchor does not match a batch. Returns None if it matches.

    `size` and `algorithm` are not compared if they are None. The algorithm is also ignored if the anchor names an
    unknown algorithm, because the Anchors contract accepts any name.
    """
    if not isinstance(anchor, Anchor):
        return "there is no anchor"
    if anchor.merkle_root != root:
        return f"the anchored root is {anchor.merkle_root.hex()}, not {root.hex()}"
    if size is not None and size != anchor.leaf_count:
        return f"the anchored batch has {anchor.leaf_count} leaves, not {size}"
    if algorithm is not None and anchor.algorithm in trees.ALGORITHMS and anchor.algorithm != algorithm:
        return f"the anchor's algorithm is {anchor.algorithm}, not {algorithm}"
    return None


def steps_for(how: trees.Algorithm, index: int, size: int, hashes: Sequence[bytes]) -> list[trees.ProofStep]:
    """Pair each hash of a proof with its side (left or right), computed from index and size. Raises InvalidProof."""
    if how.lone == "promoted":
        return trees.steps_of(index, size, hashes)
    if not 0 <= index < size or len(hashes) != (size - 1).bit_length():
        raise InvalidProof(f"the proof does not fit leaf {index} in a tree of {size} leaves")
    return [trees.ProofStep(part, "left" if index >> level & 1 else "right") for level, part in enumerate(hashes)]


def _proof(fields: Fields) -> TreeProof:
    fields.format(PROOF_FORMAT, version=VERSION)
    found = TreeProof(
        fields.text("algorithm"),
        fields.optional_text("leaf"),
        fields.data("leaf_hash", 32, prefix=""),
        fields.integer("index", 0, JSON_SAFE_MAX),
        fields.integer("tree_size", 1, JSON_SAFE_MAX),
        fields.data_list("proof", 0, trees.STEPS_MAX, 32, prefix=""),
        fields.data("root", 32, prefix=""),
    )
    fields.end()
    return found
