"""`psephos monitor`: follows a log of ballots or anchors over HTTP, and checks that it only grows."""

import argparse
import json
import re
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

import httpx

from chain.domain import Domain, RecoveryPoint
from chain.errors import CommandError, describe
from light.checking.identifiers import parse_hash
from light.checking.product import parse_any
from light.checking.receipt import DOCUMENT_BYTES_MAX, InvalidReceipt, LogHead
from light.checking.receipt_check import verify_head
from light.following.overrides import load_overrides
from merkle.errors import InvalidProof
from merkle.log import verify_consistency
from psephos.helpers.output import Document, add_json, result
from psephos.helpers.trust import add_trust_options, trusted_domain
from serving.disk.files import write_atomically
from serving.network.fetching import client_for, fetch
from serving.text.bounded_json import parse_json
from serving.text.plural import counted
from serving.text.urls import without_password

PROOF_VALUES_MAX = 256  # a consistency proof has at most 65 hashes
TIMEOUT_S = 20.0
HONEST = 0
DISHONEST = 1
UNKNOWN = 2
EXAMPLES = ("psephos monitor http://127.0.0.1:8000/log/1 --genesis data/genesis.json",)


class Unavailable(RuntimeError):
    """The log could not be read, so there is no verdict."""


@dataclass(frozen=True, slots=True)
class SeenHead:
    """A verified head of a log; hashes are in hex. `recoveries` are the points known then: (height, timestamp)."""

    chain_id: int
    genesis_hash: str
    log: str
    size: int
    root: str
    block_number: int
    block_hash: str
    recoveries: Sequence[Sequence[int]] = ()

    def document(self) -> Document:
        """Its fields, for the state file and for --json. `recoveries` is left out while there are none."""
        return {name: value for name, value in asdict(self).items() if name != "recoveries" or value}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Verifies the log's head, and checks that the log only grew since the last run (see --state). "
        "Exit code 0: both checks pass; 1: a check fails; 2: the log could not be read."
    )
    parser.add_argument(
        "url", metavar="URL", help="the log's URL (http://HOST/log/1); to monitor the anchor log, give a gateway's URL"
    )
    add_trust_options(parser)
    parser.add_argument(
        "--state", type=Path, metavar="FILE", help="where to save the last verified head (default: ./monitor-LOG.json)"
    )
    parser.add_argument("--every-s", type=float, metavar="S", help="check repeatedly, with this pause in seconds")
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Check the log once; with --every-s, check it repeatedly until a check fails."""
    url = options.url.rstrip("/")
    if not re.search(r"/log/[^/]+$", url):
        url += "/log/anchors"
    state = options.state or Path(f"monitor-{url.rpartition('/')[2]}.json")
    with client_for(url, TIMEOUT_S) as client:
        while True:
            with result(options) as document:  # with --every-s, one line of JSON for each check
                code = _check_log(client, url, state, options, document)
            if options.every_s is None or code == DISHONEST:
                return code
            time.sleep(options.every_s)


def _check_log(client: httpx.Client, url: str, state: Path, options: argparse.Namespace, document: Document) -> int:
    last = _load(state)
    try:
        head = parse_any(_get(client, f"{url}/head"))
        if not isinstance(head, LogHead):
            raise InvalidReceipt("the head", "the server returned a document that is not a log head")
        trusted = _trusted_network(options, head, last)
        if trusted is None:
            raise CommandError("the network is unknown: give --genesis FILE or --genesis-hash HASH, from a safe source")
        verify_head(head, trusted, overrides=load_overrides(options.override, trusted.genesis_hash))
        seen = _to_seen_head(head, trusted)
        if seen.log != url.rpartition("/")[2]:
            raise InvalidReceipt("the head", f"it belongs to the log {seen.log}")
        if last is not None:
            _check_extends(client, url, last, seen, state)
    except (InvalidReceipt, InvalidProof) as error:
        print(f"✗ {without_password(url)} is not honest: {error}", file=sys.stderr)
        document |= {"valid": False, "fault": str(error), "head": None}
        return DISHONEST
    except Unavailable as error:
        print(f"? {without_password(url)}: {error}", file=sys.stderr)
        document |= {"valid": None, "fault": str(error), "head": None}
        return UNKNOWN
    _save(state, seen)
    before = "first check:" if last is None else f"grew from {last.size} to"
    print(
        f"✓ {before} {counted(seen.size, 'entry', 'entries')} as of block {seen.block_number}, root {seen.root}",
        flush=True,
    )
    document |= {"valid": True, "fault": None, "head": seen.document()}
    return HONEST


def _check_extends(client: httpx.Client, url: str, last: SeenHead, seen: SeenHead, state: Path) -> None:
    """Check that the current log (`seen`) is an extension of the earlier one (`last`). Raises InvalidProof."""
    if (last.genesis_hash, last.log) != (seen.genesis_hash, seen.log):
        raise CommandError(f"{state} belongs to another log: use another --state")
    if seen.block_number < last.block_number:
        raise Unavailable(f"the log is at block {seen.block_number}, but an earlier run saw block {last.block_number}")
    now = seen.block_hash if seen.block_number == last.block_number else _block_hash(client, url, last.block_number)
    if now not in (None, last.block_hash):
        raise InvalidProof(
            f"a fork: there are two final blocks at height {last.block_number}, 0x{last.block_hash} and now 0x{now}. "
            f"Ask the network's operators why. To accept the new history, move {state} away"
        )
    proof: list[bytes] = []
    if 0 < last.size < seen.size:
        proof = _consistency(_get(client, f"{url}/proof/consistency?from={last.size}&to={seen.size}"))
    verify_consistency(
        old_size=last.size,
        new_size=seen.size,
        proof=proof,
        old_root=bytes.fromhex(last.root),
        new_root=bytes.fromhex(seen.root),
    )


def _block_hash(client: httpx.Client, url: str, height: int) -> str | None:
    """The hash in hex that the server now gives for a height. None if it lacks the block, or wants an API key."""
    if not (body := _get(client, f"{url}/block?height={height}", optional=True)):
        doubt = f"does not say whether block {height} still stands: only the log is checked"
        print(f"? {without_password(url)} {doubt}", file=sys.stderr)
        return None
    try:
        return parse_hash(parse_json(body, PROOF_VALUES_MAX)["block_hash"]).hex()
    except (KeyError, TypeError, ValueError, AttributeError):
        raise InvalidProof(f"the log serves no hash of block {height}") from None


def _consistency(body: bytes) -> list[bytes]:
    try:
        return [bytes.fromhex(part.removeprefix("0x")) for part in parse_json(body, PROOF_VALUES_MAX)["proof"]]
    except (KeyError, TypeError, ValueError, AttributeError):
        raise InvalidProof("the log serves no consistency proof") from None


def _get(client: httpx.Client, url: str, *, optional: bool = False) -> bytes:
    try:
        status, content, summary = fetch(client, "GET", url, DOCUMENT_BYTES_MAX)
    except (httpx.HTTPError, httpx.InvalidURL) as error:
        raise Unavailable(f"no answer: {describe(error)}") from None
    if optional and status in (401, 404):
        return b""
    if status != 200:
        raise Unavailable(f"{summary}: {content[:200].decode(errors='replace')}")
    if not content.lstrip().startswith((b"{", b"[")):  # such as a proxy's page, which says nothing about the log
        raise Unavailable(f"the answer is not JSON: {content[:200].decode(errors='replace')!r}")
    return content


def _to_seen_head(head: LogHead, trusted: Domain) -> SeenHead:
    return SeenHead(
        head.chain_id,
        head.genesis_hash.hex(),
        "anchors" if head.election is None else str(head.election),
        head.size,
        head.root.hex(),
        head.header.number,
        head.header.hash.hex(),
        trusted.recoveries,
    )


def _trusted_network(options: argparse.Namespace, head: LogHead, last: SeenHead | None) -> Domain | None:
    """The network that the options name, or else the last run's. Only a genesis file replaces that run's points."""
    named = trusted_domain(options, head.chain_id)
    if last is None or options.genesis is not None:
        return named
    points = tuple(RecoveryPoint(*point) for point in last.recoveries)
    remembered = Domain(last.chain_id, bytes.fromhex(last.genesis_hash), points)
    return remembered if named in (None, remembered) else named


def _load(state: Path) -> SeenHead | None:
    """Read the last verified head; None if there is no state file.

    A damaged file raises CommandError, because ignoring it could hide a fork.
    """
    try:
        return SeenHead(**json.loads(state.read_text(encoding="utf-8")))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError) as error:
        raise CommandError(f"{state} is not a valid state file: {error}") from None


def _save(state: Path, seen: SeenHead) -> None:
    try:
        write_atomically(state, json.dumps(seen.document(), indent=1))
    except OSError as error:
        raise CommandError(f"{state} cannot be written: {error.strerror or error}") from None
