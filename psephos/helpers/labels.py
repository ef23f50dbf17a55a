"""Makes a batch's id and its labels, as `portal/static/lib/batch.js` does. docs/guides/products.md specifies both."""

import codecs
import csv
import html
import unicodedata
from base64 import urlsafe_b64encode
from collections.abc import Iterable, Iterator
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import segno

from chain.errors import CommandError
from light.checking.identifiers import uuid_text
from merkle import trees
from merkle.leaves import leaf_of
from psephos.helpers.batchfile import Batch
from psephos.helpers.treefile import TreeFile
from serving.disk.files import writing_output
from serving.text.csv_escaping import inert

LENGTH_MAX = 0xFFFF
_UNESCAPED = "!*'()"  # as in JavaScript's encodeURIComponent
_HEAD = """\
<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>Labels</title>
<style>
body { font: 10pt system-ui, sans-serif; }
article { display: inline-block; vertical-align: top; width: 4.4cm; margin: .1cm; padding: .2cm; text-align: center;
  border: 1px dashed #999; border-radius: 8px; break-inside: avoid; overflow-wrap: anywhere; }
article > * { display: block; } strong { font-size: 12pt; }
</style>
"""


class Label(NamedTuple):
    """A product's text, and the link that checks it."""

    product: str
    link: str


def batch_id_of(root: bytes, name: str) -> str:
    """The id of the batch with this 32-byte root and this name: a UUID of version 8 (RFC 9562, 5.8)."""
    text = f"psephos:batch:{root.hex()}:{unicodedata.normalize('NFC', name)}"
    id_ = bytearray(sha256(text.encode()).digest()[:16])
    id_[6] = id_[6] & 0x0F | 0x80
    id_[8] = id_[8] & 0x3F | 0x80
    return uuid_text(id_.hex())


def labels_of(batch: Batch, site: str, batch_id: str) -> Iterator[Label]:
    """Read the batch's file again, and yield its labels in order. Raises CommandError if the file has changed."""
    leaf_hash = trees.algorithm(trees.RFC6962).leaf_hash
    index = -1
    changed = CommandError(f"{batch.source.path} has changed since it was anchored, so its labels cannot be written")
    with TreeFile(batch.tree) as tree:
        for index, leaf in enumerate(map(leaf_of, batch.source.read(lambda _: None))):
            if index == batch.size or leaf_hash(leaf) != tree.node(0, index):
                raise changed
            code = urlsafe_b64encode(b"".join(tree.prove(index)) + min(len(leaf), LENGTH_MAX).to_bytes(2, "big"))
            fragment = f"{index}.{code.decode().rstrip('=')}.{quote(leaf, safe=_UNESCAPED)}"
            yield Label(leaf.decode(), f"{site}/p/{batch_id}#{fragment}")
    if index + 1 != batch.size:
        raise changed


def write_links(path: Path, labels: Iterable[Label]) -> None:
    """Write a table with the columns number (from 1), product and link. Raises OSError."""
    with writing_output(path) as binary:
        file = codecs.getwriter("utf-8")(binary)
        table = csv.writer(file)
        table.writerow(("number", "product", "link"))
        table.writerows((number, inert(one.product), one.link) for number, one in enumerate(labels, 1))


def write_sheet(path: Path, labels: Iterable[Label], name: str) -> None:
    """Write a web page of labels to print, each with the batch's `name`. Raises OSError."""
    named = f'<span dir="auto">{html.escape(name)}</span>' if name else ""
    with writing_output(path) as binary:
        file = codecs.getwriter("utf-8")(binary)
        file.write(_HEAD)
        for product, link in labels:
            try:
                # Choosing the best mask would take most of the time, and scanners read all of them.
                code = segno.make(link, error="m", micro=False, mask=2).svg_inline(omitsize=True)
            except segno.DataOverflowError:
                code = "<em>Too long for a QR code</em>"
            text = f'<strong dir="auto">{html.escape(product)}</strong>{named}<span>Genuine? Scan it.</span>'
            file.write(f"<article>{code}{text}</article>\n")
