"""The output of commands: with --json, one JSON object instead of text; and other people's texts, made harmless."""

import argparse
import io
import json
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from typing import Any

Document = dict[str, Any]

_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def add_json(parser: argparse.ArgumentParser) -> None:
    """Add --json."""
    parser.add_argument("--json", action="store_true", help="print the result as JSON, for programs")


@contextmanager
def result(options: argparse.Namespace, *, has_progress: bool = False) -> Iterator[Document]:
    """Yield an empty document. The block fills it, and also prints its text for people.

    With --json, the document is printed after the block, unless the block raises. The text is then dropped, or goes to
    standard error if it tells more than the document does (`has_progress`).
    """
    document: Document = {}
    if not getattr(options, "json", False):
        yield document
        return
    with redirect_stdout(sys.stderr if has_progress else io.StringIO()):
        yield document
    print(json.dumps(document), flush=True)


def printable(text: str) -> str:
    """A text from a file without control characters, with which it could forge lines on a terminal."""
    return _CONTROL.sub(" ", text)
