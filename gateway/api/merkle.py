"""Routes for Merkle trees: build a small one, and check a proof against a root, an anchor or an anchor's receipt."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated, Any, Literal, NamedTuple, TypeVar

from aiohttp import web
from pydantic import Field, model_validator

from gateway.api.common import GATEWAY, Json, read_raw, respond
from gateway.api.operations import Admission, Reply, operation
from gateway.messages.bodies import Body
from gateway.messages.problems import Problem
from gateway.messages.requests import (
    BULK_BYTES_MAX,
    BULK_VALUES_MAX,
    AlgorithmName,
    BatchId,
    Count,
    FirstVersion,
    Hash,
    Size,
    parse_batch_id,
)
from gateway.messages.responses import AnchorPlace, BuiltTree, ProofVerdict, TreeAlgorithm, TreeStep
from gateway.outbox.entry import Entry
from gateway.service import Gateway
from light.checking.identifiers import batch_text, parse_hash
from light.checking.product import explain_mismatch, steps_for
from light.checking.receipt import InvalidReceipt, Receipt, parse
from light.checking.receipt_check import verify_receipt
from light.checking.records import UNSPECIFIED, Anchor
from light.checking.strictjson import Malformed, loads
from light.reading.finding import Consistency
from light.reading.reads import ChainRecord
from merkle import trees
from merkle.errors import InvalidProof
from merkle.leaves import leaf_of
from serving.admission.reads import leave_slot, take_slot

LEAVES_MAX = 10_000
INLINE_BYTES_MAX = 16 << 10  # a larger body is parsed and checked in a thread, not on the event loop
PROOFS_MAX = 1_000  # larger batches get only their root; `psephos merkle build` writes their proofs
BARE_HASH = "the given hash could belong to an interior node instead of a leaf: give the leaf, or 'tree_size'"
INDEX_UNCHECKED = "'index' was not checked: give 'tree_size', too"
Result = TypeVar("Result")
_STEPS = Field(max_length=trees.STEPS_MAX)  # on a union, pydantic would check this only after all the items
_BATCH = {"leaves": ["product-1", "product-2"], "algorithm": "rfc6962-sha256"}
_TREE = trees.algorithm(trees.RFC6962)
_LEAVES = [_TREE.leaf_hash(leaf_of(product)) for product in _BATCH["leaves"]]
_FIRST, _SECOND = (digest.hex() for digest in _LEAVES)
_ROOT = trees.root(_TREE, _LEAVES).hex()
_PROOFS = [[{"hash": _SECOND, "position": "right"}], [{"hash": _FIRST, "position": "left"}]]
_PROOF = {"product_id": "product-1", "index": 0, "tree_size": 2, "proof": _PROOFS[0], "root": _ROOT}
_BUILT = Reply(
    BuiltTree,
    "The root, and a proof for each leaf.",
    {"merkle_root": _ROOT, "product_count": 2, "leaf_hashes": [_FIRST, _SECOND], "proofs": _PROOFS},
)
_VERDICT = Reply(ProofVerdict, "Whether the proof holds.", {"root": _ROOT, "leaf_hash": _FIRST, "computed_root": _ROOT})


class BuildBody(Body):
    """The leaves of a batch, in order. A value that is not a string is hashed as canonical JSON (RFC 8785).

    Give either `leaves` or `leaf_hashes`.
    Write a number as a string if it is beyond ±(2^53 - 1), or has more digits than a double can hold.
    """

    bytes_max = BULK_BYTES_MAX
    values_max = BULK_VALUES_MAX

    leaves: list[Any] | None = Field(None, min_length=1, max_length=LEAVES_MAX)
    leaf_hashes: list[Hash] | None = Field(None, min_length=1, max_length=LEAVES_MAX, fail_fast=True)
    algorithm: AlgorithmName = trees.RFC6962
    expected_root: Hash | None = Field(
        None, description="an existing root to compare with; required if the algorithm is unsafe"
    )
    proofs: bool = Field(True, description=f"return proofs, if there are at most {PROOFS_MAX} leaves")

    @model_validator(mode="after")
    def _checks(self) -> "BuildBody":
        if (self.leaves is None) == (self.leaf_hashes is None):
            raise ValueError("give either 'leaves' or 'leaf_hashes'")
        if not trees.algorithm(self.algorithm).safe and self.expected_root is None:
            raise ValueError(f"{self.algorithm} is unsafe, and may only verify an existing root: give 'expected_root'")
        return self


class StepBody(Body):
    """One step of a proof: the sibling's hash, and whether the sibling is on the left or the right."""

    hash: Hash
    position: Literal["left", "right"]


class ProofBody(Body):
    """A leaf, its proof, and the root or the anchor to check it against.

    Give `leaf`, `leaf_hash` or `product_id`; and `root`, `batch_id` or `anchor_receipt`. Without an anchor, a proof
    without positions needs `index` and `tree_size`, unless its algorithm sorts pairs.
    """

    bytes_max = 2 << 20
    values_max = 20_000

    format: Literal["psephos-tree-proof"] | None = Field(None, description="written by `psephos merkle prove`")
    version: FirstVersion | None = None
    leaf: Any = None
    product_id: str | None = Field(None, description="a product id to use as the leaf")
    leaf_hash: Hash | None = None
    index: Count | None = None
    tree_size: Size | None = Field(None, description="number of leaves; defaults to the anchor's count")
    proof: Annotated[list[StepBody], _STEPS] | Annotated[list[Hash], _STEPS]
    root: Hash | None = None
    batch_id: BatchId | None = None
    anchor_receipt: dict[str, Any] | None = None
    algorithm: AlgorithmName | None = Field(
        None,
        description=f"defaults to the anchor's algorithm, or else to {trees.RFC6962}. If nothing names an algorithm, "
        f"{trees.HEX_PIPE} is also tried for a `product_id` whose proof is not empty",
    )

    @model_validator(mode="after")
    def _checks(self) -> "ProofBody":
        if self.leaf is None and self.product_id is None and self.leaf_hash is None:
            raise ValueError("give 'leaf', 'leaf_hash' or 'product_id'")
        if self.root is None and self.batch_id is None and self.anchor_receipt is None:
            raise ValueError("give 'root', 'batch_id' or 'anchor_receipt'")
        has_anchor = self.batch_id is not None or self.anchor_receipt is not None
        needs_sides = self.algorithm != trees.SORTED_PAIRS and any(isinstance(step, str) for step in self.proof)
        if needs_sides and None in (self.index, self.tree_size) and not has_anchor:
            raise ValueError("a proof without positions needs 'index' and 'tree_size'")
        return self


class _Anchored(NamedTuple):
    """An anchor to check the proof against. `words` names it in messages, and `place` is its position on the chain."""

    record: Anchor
    words: str
    place: AnchorPlace


def _loads(raw: bytes, model: type[Body]) -> object:
    """Parse a body without changing any value, since the values are hashed. Raises Problem 400 or 422."""
    model.parse(raw)  # checks the same limits, and raises the same errors, as on other routes
    try:
        return loads(raw, bytes_max=len(raw))
    except Malformed as error:
        raise Problem(422, "not-valid", f"The body is not valid: {error}.") from None


async def _run_in_thread(request: web.Request, work: Callable[[], Result]) -> Result:
    """Run a slow job in a thread, and return its result. All such jobs together get only part of one CPU core."""
    return await request.app[GATEWAY].long_work.run(work)


@operation(
    "POST /v1/merkle/build", "anchor", "anchors", _BUILT, body=BuildBody, example=_BATCH, admission=Admission.READ
)
async def build(request: web.Request) -> Json[BuiltTree]:
    """Build the Merkle root and the proofs of a small batch."""
    raw = await read_raw(request)
    return await _run_in_thread(request, lambda: respond(_build(raw)))  # encoding is slow, too


def _build(raw: bytes) -> BuiltTree:
    body = BuildBody.read(_loads(raw, BuildBody))
    how = trees.algorithm(body.algorithm)
    hashes = _hashes_of_batch(body, how)
    root = trees.root(how, hashes)
    shown: BuiltTree = {
        "merkle_root": root.hex(),
        **_algorithm_fields(how),
        "product_count": len(hashes),
        "matches": None if body.expected_root is None else parse_hash(body.expected_root) == root,
        "leaf_hashes": [digest.hex() for digest in hashes],
        "proofs": None,
    }
    if body.proofs and how.safe and len(hashes) <= PROOFS_MAX:
        shown["proofs"] = [_shown(steps) for steps in trees.prove_all(how, hashes)]
    return shown


def _hashes_of_batch(body: BuildBody, how: trees.Algorithm) -> list[bytes]:
    """The hashes of a batch's leaves. Raises Problem 422 for a value that cannot be a leaf."""
    if body.leaf_hashes is not None:
        return [parse_hash(text) for text in body.leaf_hashes]
    return [how.leaf_hash(_leaf(value)) for value in body.leaves or ()]


@operation(
    "POST /v1/verify/proof",
    "read",
    "anchors",
    _VERDICT,
    problems=(503,),
    body=ProofBody,
    example=_PROOF,
    admission=Admission.READ,
)
async def verify_proof(request: web.Request) -> Json[ProofVerdict]:
    """Check whether a leaf is in a tree. The status is 200 either way: see `valid` and `reason`."""
    raw = await read_raw(request)

    async def run(work: Callable[[], Result]) -> Result:
        return work() if len(raw) <= INLINE_BYTES_MAX else await _run_in_thread(request, work)

    body = await run(lambda: ProofBody.read(_loads(raw, ProofBody)))
    shown: ProofVerdict = {
        "valid": False,
        "reason": None,
        "product_id": body.product_id,
        "root": body.root,
        **_algorithm_fields(trees.algorithm(body.algorithm or trees.RFC6962)),
        "leaf_hash": None,
        "computed_root": None,
        "checked": [],
    }
    try:
        anchors = await _anchors(body, request)
    except InvalidProof as error:
        return respond({**shown, "reason": str(error)})
    shown["root"] = body.root or anchors[0].record.merkle_root.hex()
    failures: list[ProofVerdict] = []
    for how in _algorithms(body, anchors):
        tried: ProofVerdict = {**shown, **_algorithm_fields(how), "checked": []}
        try:
            await run(partial(_check, body, how, anchors, tried))
        except InvalidProof as error:
            failures.append({**tried, "reason": str(error)})
        else:
            return respond({**tried, "valid": True})
    first, *others = failures
    more = (f"as {other['algorithm']}, {other['reason']}" for other in others)
    return respond({**first, "reason": _joined(first["reason"], *more)})


def _algorithms(body: ProofBody, anchors: Sequence[_Anchored]) -> list[trees.Algorithm]:
    """The algorithms to try, in order. The factory service builds `sha256-hex-pipe` trees, and never says so."""
    named = [name for name in (body.algorithm, *(anchor.record.algorithm for anchor in anchors)) if name]
    # An empty proof says only that the root is the SHA-256 of the text, as the root of a safe tree is, too.
    if set(named) <= {UNSPECIFIED} and body.product_id is not None and body.proof:
        return [trees.algorithm(trees.RFC6962), trees.algorithm(trees.HEX_PIPE)]
    return [trees.algorithm(next((name for name in named if name in trees.ALGORITHMS), trees.RFC6962))]


def _check(body: ProofBody, how: trees.Algorithm, anchors: Sequence[_Anchored], shown: ProofVerdict) -> None:
    """Check the proof against the given root and anchors, and add the results to `shown`.

    Raises InvalidProof or Problem 422.
    """
    anchored = [anchor.record for anchor in anchors]
    size = body.tree_size or next((anchor.leaf_count for anchor in anchored), None)
    steps, warning = _steps(body, how, size)
    shown["warning"] = _joined(how.weakness, warning)
    wanted = anchored[0].merkle_root if body.root is None else parse_hash(body.root)
    leaf_hash = _leaf_hash(body, how)
    root = trees.root_of_proof(how, leaf_hash, steps)
    shown |= {"leaf_hash": leaf_hash.hex(), "computed_root": root.hex()}
    if root != wanted:
        raise InvalidProof(f"the proof leads to the root {root.hex()}, not to {wanted.hex()}")
    shown["checked"].append("the proof leads from the leaf to the root")
    for anchor in anchors:
        reason = explain_mismatch(anchor.record, root, body.tree_size, how.name)
        if reason is not None:
            raise InvalidProof(reason)
        shown["checked"].append(anchor.words)
        shown.update({**anchor.place})


def _anchor_of_receipt(document: dict[str, Any], gateway: Gateway) -> _Anchored:
    """Verify an anchor's receipt. Raises InvalidProof."""
    try:
        receipt = parse(document)
        if not isinstance(receipt, Receipt) or not isinstance(receipt.record, Anchor):
            raise InvalidReceipt("the anchor's receipt", "it is not the receipt of an anchor")
        verify_receipt(receipt, gateway.domain, overrides=gateway.follower.sets.overrides)
    except InvalidReceipt as error:
        raise InvalidProof(f"the anchor's receipt: {error}") from None
    number = receipt.head.header.number
    return _Anchored(receipt.record, f"the anchor's receipt, final in block {number}", {"block_number": number})


async def _anchors(body: ProofBody, request: web.Request) -> list[_Anchored]:
    """The anchors that the body names, each proven to be final. Raises InvalidProof."""
    gateway = request.app[GATEWAY]
    found = []
    if body.anchor_receipt is not None:  # even a small receipt has many signatures to recover
        found.append(await _run_in_thread(request, partial(_anchor_of_receipt, body.anchor_receipt, gateway)))
    if body.batch_id is not None:
        batch_id = request.app[GATEWAY].anchors.batch_id(parse_batch_id(body.batch_id))
        await take_slot()
        on_chain = await _final_anchor(gateway, batch_id)
        leave_slot()
        if on_chain is None or not isinstance(on_chain.record, Anchor):
            raise InvalidProof(f"there is no anchor of batch {batch_text(batch_id)}")
        number = on_chain.location.block_number
        words = f"the anchor of batch {batch_text(batch_id)}, final in block {number}"
        place: AnchorPlace = {"block_number": number, "transaction_id": "0x" + on_chain.location.transaction_hash.hex()}
        found.append(_Anchored(on_chain.record, words, place))
    return found


async def _final_anchor(gateway: Gateway, batch_id: bytes) -> ChainRecord | None:
    """The chain's anchor of a batch; None if a quorum of validators says that it has none.

    Raises InvalidProof if the anchor still waits in this gateway, since the product may then be genuine. That response
    needs no quorum: a lost quorum is the usual reason why an anchor waits.
    """
    known = await gateway.anchors.find(batch_id)
    if not isinstance(known, Entry):
        return known
    if gateway.anchors.status(known) == "failed":  # another gateway may have succeeded
        return await gateway.chain.find_anchor(batch_id, Consistency.FRESH)
    raise InvalidProof(
        f"the anchor of batch {batch_text(batch_id)} is still pending, so the proof cannot be checked yet: "
        "ask again later"
    )


def _leaf_hash(body: ProofBody, how: trees.Algorithm) -> bytes:
    """Return the leaf hash that matches the body's `leaf`, `product_id` and `leaf_hash`. Missing fields are ignored.

    Raises InvalidProof if these fields contradict each other, or name an interior node.
    """
    leaves = [_leaf(value) for value in (body.leaf, body.product_id) if value is not None]
    given = {trees.product_hash(how, leaf) for leaf in leaves}
    if body.leaf_hash is not None:
        given.add(parse_hash(body.leaf_hash))
    if len(given) > 1:
        raise InvalidProof("the leaf does not match the given leaf hash")
    return given.pop()


def _steps(body: ProofBody, how: trees.Algorithm, size: int | None) -> tuple[Sequence[trees.ProofStep], str | None]:
    """The steps of a proof, and a warning if a part of it cannot be checked. Raises InvalidProof.

    If the tree's size is known, the steps must lead from a leaf, not from an interior node. If a proof has both forms
    (positions and an index), they must agree.
    """
    steps = [
        trees.ProofStep(parse_hash(step), "right")
        if isinstance(step, str)
        else trees.ProofStep(parse_hash(step.hash), step.position)
        for step in body.proof
    ]
    has_sides = not how.sided or not any(isinstance(step, str) for step in body.proof)
    is_bare = body.leaf is None and body.product_id is None
    if size is None:
        return steps, _joined(BARE_HASH if is_bare else None, None if body.index is None else INDEX_UNCHECKED)
    if body.index is not None:
        expected = steps_for(how, body.index, size, [step.hash for step in steps])
        if has_sides and how.sided and steps != expected:
            raise InvalidProof("the left and right positions in the proof do not match the index and the tree size")
        return expected, None
    if not has_sides:
        raise InvalidProof("a proof without positions needs 'index'")
    if is_bare or not how.safe or body.tree_size is not None:
        trees.leaf_index(how, steps, size)
    return steps, None


def _algorithm_fields(how: trees.Algorithm) -> TreeAlgorithm:
    return {"algorithm": how.name, "safe": how.safe, "warning": how.weakness}


def _joined(*warnings: str | None) -> str | None:
    return "; ".join(warning for warning in warnings if warning is not None) or None


def _leaf(value: object) -> bytes:
    try:
        return leaf_of(value)
    except ValueError as error:
        raise Problem(422, "not-valid", f"{error}.") from None


def _shown(steps: Sequence[trees.ProofStep]) -> list[TreeStep]:
    return [{"hash": step.hash.hex(), "position": step.position} for step in steps]
