"""`psephos verify`: checks a receipt offline, and explains each step in plain words."""

import argparse
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path

from rich.text import Text

from chain.domain import Domain
from chain.errors import CommandError
from cluster.console import make_console
from light.checking.identifiers import batch_text
from light.checking.product import Checkable, ProductReceipt, TreeProof, check_match, iter_steps, parse_any
from light.checking.publication import Published, check_publication, parse_publication
from light.checking.receipt import RECEIPT_KINDS, InvalidReceipt, LogHead, NoVerdict, Receipt
from light.checking.receipt_check import Step, check_tracker
from light.checking.records import Anchor, Ballot
from light.following.overrides import load_overrides
from psephos.helpers.output import Document, add_json, result
from psephos.helpers.trust import add_trust_options, parse_hash, parse_proof, read_document, trusted_domain

_TIME_MAX = 253_402_300_799  # the end of the year 9999, which is the limit of `datetime`
COLLUSION_CAVEAT = (
    "One risk remains: a quorum of former validators could collude to forge later blocks. "
    "To rule that out, use --checkpoint to name a block that you know from another source."
)
UNREADABLE = "The file is incomplete or damaged, so it cannot be checked. This says nothing about the record itself."
NO_ANCHOR_ADVICE = (
    "Ask for the product's receipt, or give the anchor's receipt as FILE, and this file with --proof. "
    "To compare the proof with a root that you trust, use `psephos merkle verify --root`."
)
MAKER_CAVEAT = (
    "This alone does not prove who made the products: whoever may use a gateway can anchor any number. "
    "The batch's page, /anchors/{batch}, names the gateway's account that anchored it; a receipt does not."
)
EXAMPLES = ("psephos verify receipt.json --genesis data/genesis.json",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Checks a document: a receipt (of a ballot, an anchor or a product), or a log head. Exit code 0: the document "
        "is valid; 1: it is not; 3: no verdict, since it is a product's Merkle proof without its anchor's receipt."
    )
    parser.add_argument("receipt", type=Path, metavar="FILE", help="the document; - for standard input")
    add_trust_options(parser)
    parser.add_argument(
        "--checkpoint",
        metavar="HASH|FILE",
        help="a trusted block hash, or a file that proves that a block hash was published on a public chain",
    )
    parser.add_argument("--proof", type=Path, metavar="PROOF", help="a product's proof; FILE is its anchor's receipt")
    parser.add_argument("--tracker", metavar="T", help="your ballot's tracker: the receipt of another is not valid")
    parser.add_argument("--explain", action="store_true", help="show every hash")
    add_json(parser)


def _head_of(found: Checkable) -> LogHead | None:
    """The log head that a document rests on; None for a product's Merkle proof, which has none."""
    if isinstance(found, ProductReceipt):
        return found.anchor.head
    if isinstance(found, Receipt):
        return found.head
    return found if isinstance(found, LogHead) else None


def run(options: argparse.Namespace) -> int:
    """Check a document step by step, and print each step."""
    with result(options) as document:
        document |= {"valid": False, "fault": None, "steps": [], "notes": []}
        return _check(options, document)


def _check(options: argparse.Namespace, document: Document) -> int:
    console = make_console(soft_wrap=True)

    def show(step: Step) -> None:
        document["steps"].append({"text": step.words, "details": step.details})
        console.print(Text("✓", "green"), step.words)
        for name, value in step.details if options.explain else ():
            console.print(Text(f"    {name}", "dim"), value)

    try:
        found = parse_any(read_document(options.receipt))
        if options.proof is not None:
            found = _with_proof(found, parse_proof(options.proof))
        head = _head_of(found)
        trusted = trusted_domain(options, None if head is None else head.chain_id)
        if trusted is None and head is not None:
            raise CommandError("the network is unknown: give --genesis FILE or --genesis-hash HASH, from a safe source")
        overrides = () if trusted is None else load_overrides(options.override, trusted.genesis_hash)
        checkpoint, published = _read_checkpoint(options.checkpoint, trusted)
        steps = iter_steps(found, trusted, checkpoint=checkpoint, overrides=overrides)
        for step in steps if published is None else chain(steps, _public_steps(head, published)):
            show(step)
        if options.tracker is not None:
            show(check_tracker(found, options.tracker))
    except NoVerdict as error:
        console.print(Text("? No verdict.", "yellow bold"), str(error))
        console.print(NO_ANCHOR_ADVICE)
        document["notes"] = [f"No verdict. {error}", NO_ANCHOR_ADVICE]
        return 3
    except InvalidReceipt as error:
        console.print(Text("✗ The document is not valid.", "red"), f"{error.step}: {error.reason}")
        if error.step == "reading the file":
            console.print(UNREADABLE)
        document["fault"] = f"{error.step}: {error.reason}"
        return 1
    console.print("The document is valid.", style="green bold")
    receipt = found.anchor if isinstance(found, ProductReceipt) else found
    notes = [_subject(found)]
    if isinstance(receipt, Receipt):
        notes += _notes(receipt, options.tracker)
    if checkpoint is None:
        notes.append(COLLUSION_CAVEAT)
    for note in notes:
        console.print(note)
    document |= {"valid": True, "notes": notes}
    return 0


def _subject(found: Checkable) -> str:
    """A sentence that says what a valid document is about."""
    if isinstance(found, ProductReceipt):
        if found.proof.leaf is None:
            return "It names no product, so it could have come with any."
        return f"It is about the product {found.proof.leaf!r}. Compare that with your product: a receipt can be copied."
    head = _head_of(found)
    log = "the anchors" if head is None or head.election is None else f"election {head.election}"
    if not isinstance(found, Receipt):
        return f"It is about the log of {log}, and shows none of its records."
    if isinstance(found.record, Anchor):
        return f"It is about the batch {batch_text(found.record.batch_id)}, and names no product."
    if isinstance(found.record, Ballot):
        return f"It is about a ballot in {log}. The ballot's kind is: {RECEIPT_KINDS[found.record.kind]}."
    return f"It is about an entry in the log of {log}."


def _notes(receipt: Receipt, tracker: str | None) -> Iterator[str]:
    """Yield what a valid receipt only claims, or does not show."""
    if receipt.record is None:
        yield "The receipt does not include the record: it proves that the record exists, but not its content."
        if receipt.head.election is not None:
            yield "Nor does it show whose ballot this is, or whether a later ballot replaced it."
            yield "But whoever reads the chain finds an open ballot, with its choice, by this receipt's index."
    elif isinstance(receipt.record, Anchor):
        at = datetime.fromtimestamp(min(receipt.head.header.timestamp, _TIME_MAX), UTC)
        yield f"The batch was anchored no later than {at:%Y-%m-%d %H:%M:%S} UTC."
        yield MAKER_CAVEAT.format(batch=batch_text(receipt.record.batch_id))
    elif isinstance(receipt.record, Ballot):
        at = datetime.fromtimestamp(min(receipt.record.cast_at // 1000, _TIME_MAX), UTC)
        yield f"The ballot's registrar has dated it {at:%Y-%m-%d %H:%M:%S} UTC."
        if tracker is None:
            yield "To be sure that this ballot is yours, give the tracker that you saw when you voted: --tracker."


def _read_checkpoint(text: str | None, trusted: Domain | None) -> tuple[bytes | None, Published | None]:
    """Parse --checkpoint, which is a block hash or the path of a publication. Raises InvalidReceipt.

    Returns the block hash, and the publication if one was given.
    """
    if text is None or trusted is None:
        return None, None
    if not Path(text).is_file():
        return parse_hash(text, "--checkpoint"), None
    published = check_publication(parse_publication(read_document(Path(text))), trusted)
    return published.named.block_hash, published


def _public_steps(head: LogHead | None, published: Published) -> Iterator[Step]:
    """Yield the steps of the proof that the receipt's block hash was published on the public chain.

    Raises InvalidReceipt if the receipt does not refer to the published block.
    """
    height = published.named.height
    if head is None or (head.header.number, head.header.hash) != (height, published.named.block_hash):
        reason = (
            f"block {height} was published, but the receipt does not refer to that block. "
            "Request the receipt with checkpoint=published"
        )
        raise InvalidReceipt("the publication", reason)
    yield from published.steps(head.header.timestamp)


def _with_proof(found: Checkable, proof: TreeProof) -> ProductReceipt:
    if not isinstance(found, Receipt):
        raise CommandError("with --proof, FILE must be the receipt of the batch's anchor")
    check_match(proof, found)
    return ProductReceipt(proof, found)
