"""Vectors of products' receipts, their labels, and publications."""

from base64 import urlsafe_b64encode
from collections.abc import Sequence
from dataclasses import replace
from typing import Any
from urllib.parse import quote

from chain.domain import RecoveryPoint
from chain.hexes import data
from chain.transaction import sign_transaction
from light.checking.identifiers import batch_text
from light.checking.product import ProductReceipt, TreeProof
from light.checking.publication import LATE_S_MAX, BlockName, Publication, publication_document
from light.checking.receipt import LogHead, Receipt, without_record
from light.checking.records import Anchor
from merkle import patricia, rlp, trees
from merkle.keccak import keccak256
from tests.support.readers.receipt_world import GATEWAY, GENESIS, World, make_ballot, small_world
from tests.vectors.making.blocks import OTHER_NETWORK, young_world
from tests.vectors.making.forging import ESCAPES, Group, as_json, changed

SERIALS = [f"SN-{number}" for number in range(11)]
COUNTERFEITS = [f"FAKE-{number}" for number in range(11)]
BATCH_ID = bytes(range(16)) + bytes(16)
POLYGON = 137


def proof_of(index: int, products: Sequence[str] = SERIALS, algorithm: str = trees.RFC6962) -> TreeProof:
    how = trees.algorithm(algorithm)
    hashes = [how.leaf_hash(product.encode()) for product in products]
    path = tuple(step.hash for step in trees.prove(how, hashes, index))
    return TreeProof(algorithm, products[index], hashes[index], index, len(products), path, trees.root(how, hashes))


def anchor_of(proof: TreeProof, genesis: Any = GENESIS, **fields: Any) -> Receipt:
    """The receipt of an anchor of the proof's batch. `fields` replace those of the anchor."""
    anchor = replace(Anchor(BATCH_ID, proof.root, proof.size, proof.algorithm), **fields)
    world = World(genesis)
    world.anchor(anchor)
    return world.receipt(anchor, 0)


def anchored(proof: TreeProof, **fields: Any) -> ProductReceipt:
    return ProductReceipt(proof, anchor_of(proof, **fields))


def products() -> Group:
    group = Group("products", GENESIS)
    proof = proof_of(3)
    anchor = anchor_of(proof)
    receipt = ProductReceipt(proof, anchor)
    counterfeit = proof_of(3, COUNTERFEITS)
    for name in trees.ALGORITHMS:
        group.valid(f"{name}: the last product of a batch.", anchored(proof_of(10, algorithm=name)), shows=["SN-10"])
    group.valid("Only product: its proof is empty.", anchored(proof_of(0, SERIALS[:1])), shows=["SN-0"])
    group.valid("Unnamed: the file has only the product's hash.", ProductReceipt(replace(proof, leaf=None), anchor))
    group.valid("Anchor without an algorithm: the proof names it.", anchored(proof, algorithm="unspecified"))
    group.valid("Escape codes: a maker must not write on the terminal.", anchored(proof_of(0, [ESCAPES])))
    group.valid("Two files: a proof, and its anchor's receipt.", anchor, proof=proof, shows=["SN-3"])
    group.invalid("Two files, counterfeit: the anchor has another root.", anchor, proof=counterfeit)

    group.unproven("Bare proof: nothing shows that its root is anchored.", proof)
    group.unproven("Home-made proof: a counterfeiter has chosen its root.", counterfeit)
    group.unproven("Home-made proof and checkpoint: it has no block.", counterfeit, checkpoint=data(bytes(32)))
    group.unproven("Home-made proof and publication: it has no block.", counterfeit, publication=_publish(anchor.head))
    group.invalid("False bare proof: it does not lead to its own root.", replace(counterfeit, root=proof.root))
    root = proof.root.hex()
    group.valid("Bare proof of a named root: the user trusts the root.", proof, root=root, leaf="SN-3", shows=["SN-3"])
    group.invalid("Home-made proof of a named root: it has another.", counterfeit, root=root)
    group.invalid("Bare proof of another product: the user names SN-4.", proof, root=root, leaf="SN-4")

    for why, false in {
        "Counterfeit beside a true anchor: the sizes agree, but the roots do not.": counterfeit,
        "Counterfeit with the true root: its proof leads elsewhere.": replace(counterfeit, root=proof.root),
        "Another serial number: its hash is not the leaf's.": replace(proof, leaf="SN-4"),
        "Another size: the proof fits it, but the anchor does not.": replace(proof, size=12),
        "Another index: the proof is that of product 3.": replace(proof, index=2),
        "Root as product: the proof is too short.": replace(proof, leaf=None, leaf_hash=proof.root, proof=()),
        "Spare hash: the proof is too long.": replace(proof, proof=(*proof.proof, bytes(32))),
        "Unknown algorithm: its name must not write on the terminal.": replace(proof, algorithm=ESCAPES),
    }.items():
        group.invalid(why, ProductReceipt(false, anchor))
    group.invalid("Beyond the batch: it has one product.", anchored(replace(proof_of(0, SERIALS[:1]), index=1)))
    promoted = proof_of(1, SERIALS[:4], trees.PROMOTED_LAST)
    group.invalid("Another algorithm: the anchor names its own.", anchored(promoted, algorithm=trees.DOUBLED_LAST))
    repeated = proof_of(3, [*SERIALS[:3], SERIALS[2]], trees.DOUBLED_LAST)
    group.invalid("Repeated last product: it is beyond the batch (CVE-2012-2459).", anchored(replace(repeated, size=3)))
    inner = replace(repeated, leaf=None, leaf_hash=repeated.root, index=0, proof=())
    group.invalid("Root as product of a doubled tree: the proof is too short.", anchored(inner))
    hashes = [trees.algorithm(trees.HEX_PIPE).leaf_hash(serial.encode()).hex() for serial in SERIALS[:4]]
    nodes = proof_of(0, ["|".join(hashes[:2]), "|".join(hashes[2:])], trees.HEX_PIPE)
    group.invalid("Interior node: two hashes and a bar are no product.", anchored(nodes))
    group.invalid(
        "Lone surrogate: UTF-8 cannot encode it.", changed(anchored(proof_of(0, ["\ufffd"])), "proof.leaf", "\ud800")
    )

    ballot = young_world().receipt(make_ballot(1, 3), 3)
    group.invalid("Two files, a ballot: it is no anchor.", ballot, proof=proof)
    group.invalid("Two files, a log head: it is no anchor.", anchor.head, proof=proof)
    for why, false_anchor in {
        "Ballot as anchor: it has no root of a batch.": ballot,
        "Anchor left out: the receipt has no record.": without_record(anchor),
        "Log head as anchor: it has no record.": anchor.head,
        "Proof as anchor: it has no block.": proof,
        "Product as anchor: receipts are not nested.": receipt,
        "Anchor of another network: the counterfeiter runs it.": anchor_of(proof, OTHER_NETWORK),
        "Anchor that is not final: it has one seal.": changed(anchor, "block.certificate.seals", lambda old: old[:1]),
    }.items():
        group.invalid(why, changed(receipt, "anchor", as_json(false_anchor)))
    edited = changed(ProductReceipt(counterfeit, anchor), "anchor.record.merkleRoot", data(counterfeit.root))
    group.invalid("Edited anchor: the log has another.", edited)
    for place in ("", "proof."):
        group.invalid(f"Unknown field {place}maker: nothing proves it.", changed(receipt, f"{place}maker", "Acme"))
        group.invalid(f"Newer {place}version: no checker knows its rules.", changed(receipt, f"{place}version", 2))
    group.invalid("Two receipts: a verdict is about one.", receipt, other=counterfeit)
    return group


def _link(proof: TreeProof, product: str = "", batch: str = batch_text(BATCH_ID)) -> str:
    """The link of a label, as docs/guides/products.md specifies it."""
    product = product or proof.leaf or ""
    code = urlsafe_b64encode(b"".join(proof.proof) + len(product.encode()).to_bytes(2, "big")).decode().rstrip("=")
    return f"/p/{batch}#{proof.index}.{code}.{quote(product)}"


def labels() -> Group:
    group = Group("labels", GENESIS)
    proof = proof_of(1)
    link = _link(proof)
    anchor = anchor_of(proof)
    counterfeit = proof_of(1, COUNTERFEITS)

    def served(receipt: Any, batch: str = batch_text(BATCH_ID)) -> dict[str, Any]:
        facts = {"updated_at": "2023-11-14T22:13:21Z", "anchored_by": data(GATEWAY.address)}
        return {f"/v1/anchor/{batch}/receipt": as_json(receipt), f"/v1/anchor/{batch}": facts}

    true = served(anchor)
    unnamed = served(anchor_of(proof, algorithm="unspecified"))
    group.valid("Genuine: the product is in the batch.", link=link, responses=true, shows=["SN-1"])
    group.valid("Anchor without an algorithm: labels have only one.", link=link, responses=unnamed)
    group.valid("In a sentence: a full stop follows the link.", link=link + ".", responses=true, shows=["SN-1"])
    group.invalid("Counterfeit: its proof leads to another root.", link=_link(counterfeit), responses=true)
    group.invalid("Another serial number: the proof is that of SN-1.", link=_link(proof, "SN-2"), responses=true)
    group.invalid(
        "Beyond the batch: it has 11 products.",
        link=_link(replace(proof, index=17, proof=proof.proof[:1])),
        responses=true,
    )
    spare = replace(proof, proof=(*proof.proof, bytes(32)))
    group.invalid("Spare hash: the proof is too long.", link=_link(spare), responses=true)
    unknown = served({"status": 404, "code": "unknown-anchor", "detail": "There is no such anchor."})
    group.invalid("Unknown batch: the network has no such anchor.", link=link, responses=unknown)
    group.unproven("Longer serial number: SN-10 has the proof of SN-1.", link=link + "0", responses=true)
    group.unproven("Cut short: the product's last digit is lost.", link=link[:-1], responses=true)
    group.unproven("No proof: the link ends before the #.", link=link.partition("#")[0], responses=true)
    group.unproven("Short proof: a hash is lost.", link=_link(replace(proof, proof=proof.proof[1:])), responses=true)
    odd = replace(proof, proof=(*proof.proof, b"\0"))
    group.unproven("Spare byte: the proof is garbled.", link=_link(odd), responses=true)
    short = batch_text(BATCH_ID)[:-1]
    zero = anchor_of(proof, batch_id=BATCH_ID[:15] + bytes(17))
    group.unproven("Short id: it has 31 digits.", link=_link(proof, batch=short), responses=served(zero, short))
    group.unproven("Pending: the anchor is not final.", link=link, responses=served({"status": "pending"}))
    other_way = served(anchor_of(proof, algorithm=trees.HEX_PIPE))
    group.unproven("Another algorithm: labels do not support it.", link=link, responses=other_way)
    own = anchor_of(counterfeit)
    for why, false in {
        "Receipt of another batch: the counterfeiter has anchored it.": anchor_of(counterfeit, batch_id=bytes(32)),
        "Receipt of another network: the counterfeiter runs it.": anchor_of(counterfeit, OTHER_NETWORK),
        "Edited receipt: the log has another anchor.": changed(anchor, "record.merkleRoot", data(counterfeit.root)),
        "Receipt that is not final: it has one seal.": changed(own, "block.certificate.seals", lambda old: old[:1]),
        "Log head with a record: nothing proves it.": changed(anchor.head, "record", as_json(own)["record"]),
        "Ballot with an anchor's fields: nothing proves them.": changed(
            young_world().receipt(make_ballot(1, 3), 3), "record", lambda old: old | as_json(own)["record"]
        ),
    }.items():
        group.unproven(why, link=_link(counterfeit), responses=served(false))
    recovered = replace(GENESIS, recoveries=(RecoveryPoint(0, anchor.head.header.timestamp + 1),))
    group.unproven("Lost block: a recovery point rules it out.", link=link, responses=true, genesis=recovered)
    return group


def _name_of(head: LogHead) -> BlockName:
    return BlockName(head.chain_id, head.genesis_hash, head.header.number, head.header.hash)


def _typed(calldata: bytes, chain_id: int = POLYGON) -> bytes:
    return sign_transaction(
        GATEWAY, chain_id=chain_id, nonce=0, to=GATEWAY.address, gas_limit=30_000, data=calldata
    ).raw


def _legacy(calldata: bytes, chain_id: int = POLYGON, spare: Sequence[bytes] = ()) -> bytes:
    """A transaction of EIP-155."""
    fields = [b"", b"\1", rlp.encode_int(30_000), GATEWAY.address, b"", calldata]
    signature = GATEWAY.sign(keccak256(rlp.encode([*fields, rlp.encode_int(chain_id), b"", b""])))
    v = rlp.encode_int(35 + 2 * chain_id + signature[64])
    return rlp.encode([*fields, *spare, v, signature[:32].lstrip(b"\0"), signature[32:64].lstrip(b"\0")])


def _publish(head: LogHead, raw: bytes = b"", *, late_s: int = 600, index: int = 1, fields: int = 16) -> Any:
    """The publication of a public block whose transaction 1 is `raw`. By default, it names the block of `head`."""
    transactions = [_typed(b"something else"), raw or _typed(_name_of(head).encoded())]
    keyed = {rlp.encode(rlp.encode_int(at)): one for at, one in enumerate(transactions)}
    root, nodes = patricia.update(lambda _: None, patricia.EMPTY_ROOT, keyed)
    public = replace(head.header, transactions_root=root, number=5_000_000, timestamp=head.header.timestamp + late_s)
    header = rlp.encode(rlp.decode(public.encoded)[:fields])
    proof = patricia.prove(nodes.get, root, rlp.encode(rlp.encode_int(index)))
    return publication_document(Publication(POLYGON, header, index, tuple(proof), 22_000))


def publications() -> Group:
    group = Group("publications", GENESIS)
    receipt = anchor_of(proof_of(3))
    head = receipt.head
    name = _name_of(head)
    calldata = name.encoded()
    true = _publish(head)
    group.valid("Typed: an EIP-1559 transaction has the hash.", receipt, publication=true, shows=["5000000"])
    group.valid(
        "Legacy: the public chain has no base fee.", receipt, publication=_publish(head, _legacy(calldata), fields=15)
    )
    group.valid("Product: its anchor's block is published.", anchored(proof_of(3)), publication=true, shows=["SN-3"])
    group.valid("At the limit: it came 48 hours later.", receipt, publication=_publish(head, late_s=LATE_S_MAX))
    group.invalid("Alone: a publication is no receipt.", true)
    group.invalid("Two: a verdict is about one.", receipt, publication=true, other=true)
    for why, false in {
        "Another block: the hash differs.": name._replace(block_hash=bytes(32)).encoded(),
        "Another height: the hash is the same.": name._replace(height=2).encoded(),
        "Another network: the genesis hash differs.": name._replace(genesis_hash=bytes(32)).encoded(),
        "Another chain id: the genesis hash is the same.": name._replace(chain_id=7771).encoded(),
        "Another magic: the transaction is about something else.": b"somebody" + calldata[8:],
        "Longer: a byte follows the hash.": calldata + b"\0",
    }.items():
        group.invalid(why, receipt, publication=_publish(head, _typed(false)))
    empty_block = replace(head.header, timestamp=head.header.timestamp + 600)
    for why, false_file in {
        "Late: a quorum had time to forge the block.": _publish(head, late_s=LATE_S_MAX + 1),
        "Early: the block is dated two days after it.": _publish(head, late_s=-LATE_S_MAX - 1),
        "Typed, for a test chain: it is shown as Polygon's.": _publish(head, _typed(calldata, 80_002)),
        "Legacy, for a test chain: it is shown as Polygon's.": _publish(head, _legacy(calldata, POLYGON + 128)),
        "Spare field: a legacy transaction has nine.": _publish(head, _legacy(calldata, spare=[b""])),
        "No such transaction: the block has two.": _publish(head, index=2),
        "Not in the block: its header has another root.": true | {"header": data(empty_block.encoded)},
        "Short header: it has 14 fields.": _publish(head, fields=14),
        "Header that is no list: it is a string.": true | {"header": data(rlp.encode(bytes(32)))},
        "Root that is a list: it is a hash.": true
        | {"header": data(rlp.encode([*[b""] * 4, [b""] * 32, *[b""] * 11]))},
        "Unknown field: nothing proves it.": true | {"note": "Approved"},
        "Newer version: no checker knows its rules.": true | {"version": 2},
        "Unknown format: no checker knows its rules.": true | {"format": "psephos-publication-2"},
    }.items():
        group.invalid(why, receipt, publication=false_file)
    world = small_world()
    later = world.receipt(make_ballot(1, 0), 0, 5)
    group.invalid("An earlier block: later seals still need trust.", later, publication=_publish(world.head(1, 4)))
    mixed = _name_of(later.head)._replace(block_hash=world.headers[4].hash)
    group.invalid(
        "An earlier block's hash: the height is the receipt's.",
        later,
        publication=_publish(later.head, _typed(mixed.encoded())),
    )
    false_receipt = changed(receipt, "record.leafCount", "12")
    group.invalid("False receipt: its block is published, but lacks it.", false_receipt, publication=true)
    return group
