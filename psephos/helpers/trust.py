"""Helpers for the commands that check receipts. They determine which network to trust, and read the documents."""

import argparse
import re
import sys
from pathlib import Path

from chain.domain import Domain
from chain.errors import CommandError
from chain.genesis import domain_of
from light.checking.product import ProductReceipt, TreeProof, parse_any
from light.checking.receipt import DOCUMENT_BYTES_MAX, InvalidReceipt
from serving.settings import load_genesis
from serving.text.encoding import read_utf8

_RECORD_START = b"PSEPHOS\0"  # an election's record is a tar file, which begins with the name of its first entry


def add_trust_options(parser: argparse.ArgumentParser) -> None:
    """Add --genesis, --genesis-hash and --override."""
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--genesis", type=Path, metavar="FILE", help="the network's genesis.json, which you trust")
    which.add_argument("--genesis-hash", metavar="HASH", help="instead of --genesis: the hash of the network's block 0")
    parser.add_argument(
        "--override",
        type=Path,
        action="append",
        default=[],
        metavar="FILE",
        help="the file of an override that you trust; may be repeated",
    )


def parse_hash(text: str, option: str) -> bytes:
    """Parse the 32-byte hash that an option gives in hex. Raises CommandError."""
    if not re.fullmatch(r"(0x)?[0-9a-fA-F]{64}", text, re.ASCII):
        raise CommandError(f"{option} {text[:80]!r}: expected 64 hex digits")
    return bytes.fromhex(text.removeprefix("0x"))


def read_document(path: Path) -> bytes:
    """Read a document, truncating it if it is too large. The path `-` means standard input.

    Raises CommandError if the file cannot be read, and InvalidReceipt if it begins as an election's record does.
    """
    try:
        if str(path) == "-":
            content = read_utf8(sys.stdin.buffer, DOCUMENT_BYTES_MAX)
        else:
            with open(path, "rb") as file:
                content = read_utf8(file, DOCUMENT_BYTES_MAX)
    except OSError as error:
        raise CommandError(f"{path} cannot be read: {error.strerror or error}") from None
    if content.startswith(_RECORD_START):
        advice = "it looks like an election's record, not a receipt. Check it with `psephos election verify`"
        raise InvalidReceipt(f"the file {path}", advice)
    return content


def trusted_domain(options: argparse.Namespace, chain_id: int | None) -> Domain | None:
    """Return the network given by --genesis or --genesis-hash, or None if neither option is set.

    --genesis-hash gives no chain id, so the `chain_id` claimed by the document is used. Verifying the validators' seals
    later confirms that id.
    """
    if options.genesis_hash is not None:
        return Domain(chain_id or 0, parse_hash(options.genesis_hash, "--genesis-hash"))
    if options.genesis is None:
        return None
    return domain_of(load_genesis(options.genesis))


def parse_proof(path: Path) -> TreeProof:
    """Read a tree proof from a file. Raises InvalidReceipt."""
    found = parse_any(read_document(path))
    if isinstance(found, ProductReceipt):
        return found.proof
    if not isinstance(found, TreeProof):
        raise CommandError(f"{path} is not a Merkle proof for a product in a batch")
    return found
