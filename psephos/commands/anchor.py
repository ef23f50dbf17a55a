"""`psephos anchor`: anchors a file of products as one batch, and writes their labels.

The batch's id follows from its products and its name. So the command keeps no state, and repeating it is harmless.
"""

import argparse
import json
import sys
import time
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from chain.errors import CommandError
from merkle import trees
from psephos.helpers.batchfile import Batch, add_file_options, build_tree, check_files
from psephos.helpers.gatewayclient import GatewayClient, GatewayError, add_gateway_options, find_gateway
from psephos.helpers.labels import batch_id_of, labels_of, write_links, write_sheet
from psephos.helpers.options import add_data_dir
from psephos.helpers.output import add_json, print_data
from serving.http.hosts import is_loopback
from serving.network.endpoint import is_wildcard
from serving.text.plural import counted

AGAIN_S = 0.25
NAME_CHARS_MAX = 80
SHEET_LABELS_MAX = 1_000  # a QR code takes some milliseconds, so a larger sheet is written only on request
REPEAT = "It is safe to repeat the command: the batch will not be anchored twice"
EXAMPLES = (
    'psephos anchor batch.csv --column serial --name "Kettles, March 2027"',
    "psephos anchor serials.txt --gateway https://products.example --api-key-file factory.key --json",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Anchors a file of products as one batch, waits until that is final, and writes the labels. "
        "Only the Merkle root and the number of products are sent. The same file and name always give the same batch, "
        "so after a failure you can run the command again."
    )
    add_file_options(parser)
    parser.add_argument("--name", default="", metavar="NAME", help="the batch's name; it is only printed on the labels")
    parser.add_argument(
        "--labels",
        type=Path,
        metavar="OUT",
        help=f"the page of labels to print (default: FILE.labels.html, for up to {SHEET_LABELS_MAX:,} products)",
    )
    parser.add_argument("--links", type=Path, metavar="OUT", help="the table of all links (default: FILE.labels.csv)")
    parser.add_argument(
        "--timeout-s", type=float, default=60.0, metavar="S", help="how long to wait for finality (default: 60)"
    )
    parser.add_argument(
        "--yes",
        action="store_true",
        help="anchor even products that are empty, repeated, or look damaged by a spreadsheet",
    )
    add_data_dir(parser)
    add_gateway_options(parser, "anchor")
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Anchor the batch, and write its labels once the anchor is final."""
    name = options.name.strip()
    if len(name) > NAME_CHARS_MAX or any(letter < " " or "\ud800" <= letter <= "\udfff" for letter in name):
        raise CommandError(f"--name {name[:100]!r}: expected one line of at most {NAME_CHARS_MAX} characters")
    links = options.links or Path(f"{options.file}.labels.csv")
    sheet = options.labels or Path(f"{options.file}.labels.html")
    check_files(options, links=links, labels=sheet)
    with closing(find_gateway(options)) as gateway:
        site = _site(gateway)
        batch = build_tree(options, trees.algorithm(trees.RFC6962), is_careful=not options.yes)
        batch_id = batch_id_of(batch.root, name)
        anchor = _anchor(gateway, batch_id, batch, options.timeout_s)
    write_links(links, labels_of(batch, site, batch_id))
    has_sheet = options.labels is not None or batch.size <= SHEET_LABELS_MAX
    if has_sheet:
        write_sheet(sheet, labels_of(batch, site, batch_id), name)
    page = f"{site}/anchors/{batch_id}"
    if options.json:
        written = {"tree": str(batch.tree), "links": str(links), "labels": str(sheet) if has_sheet else None}
        print_data(json.dumps({**anchor, "name": name, "page": page, **written}, indent=1))
        return 0
    print(f"✓ {counted(batch.size, 'product')} anchored as batch {batch_id}, and final")
    print(f"  root     {batch.root.hex()}")
    print(f"  when     {anchor['anchored_at']}, in block {anchor['block_number']}")
    print(f"  account  {anchor['anchored_by']} (the gateway's)")
    print(f"  page     {page}")
    print(f"  labels   {sheet}: print it from a browser" if has_sheet else "  labels   add --labels OUT.html")
    print(f"  links    {links}: for a label printer")
    return 0


def _site(gateway: GatewayClient) -> str:
    """The address of the pages that labels link to. Warns if customers cannot open it. Raises CommandError."""
    try:
        network = gateway.get("/api/network")
    except GatewayError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        print(f"warning: {gateway.url} serves no pages, so the labels' links will not open", file=sys.stderr)
        return gateway.url
    site = str(network.get("pages_url") or gateway.url)
    host = urlsplit(site).hostname or ""
    if is_loopback(host) or is_wildcard(host) or host.endswith(".localhost"):
        lan = "`psephos up --lan`, or " if network.get("started_by") == "up" else ""
        advice = f"The gateway needs {lan}an address that phones reach, named in its setting [pages] url"
        print(f"warning: the labels link to {site}, which only this computer can open. {advice}", file=sys.stderr)
    return site


def _anchor(gateway: GatewayClient, batch_id: str, batch: Batch, timeout_s: float) -> dict[str, Any]:
    """Send the anchor, and return the gateway's view of it once it is final. Raises CommandError."""
    fields = {"merkle_root": batch.root.hex(), "product_count": batch.size, "algorithm": trees.RFC6962}
    taken = CommandError(f"other products were anchored under the id {batch_id}: another --name gives another id")
    end_s = time.monotonic() + timeout_s
    is_sent = False
    while True:
        try:
            if not is_sent:
                gateway.send("/v1/anchor", {"batch_id": batch_id, **fields})
                is_sent = True
            found = gateway.get(f"/v1/anchor/{batch_id}")
        except GatewayError as error:
            if error.status == HTTPStatus.CONFLICT:
                raise taken from None
            is_elsewhere = is_sent and error.status == HTTPStatus.NOT_FOUND  # another gateway of a load balancer has it
            if 400 <= error.status < 500 and error.status != HTTPStatus.TOO_MANY_REQUESTS and not is_elsewhere:
                raise
            why = str(error).rstrip(".")
        else:
            if any(found.get(name) != value for name, value in fields.items()):
                raise taken
            if found["status"] == "completed":
                return found
            why = f"the gateway keeps it, and goes on trying ({found['error'] or found['status']})"
        if time.monotonic() >= end_s:
            raise CommandError(f"batch {batch_id} is not final after {timeout_s:g} s: {why}. {REPEAT}")
        time.sleep(AGAIN_S)
