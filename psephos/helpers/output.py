"""The output of commands: with --json, one JSON object instead of text."""

import argparse
import io
import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from typing import Any

from serving.text.terminal import unfiltered

Document = dict[str, Any]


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


def print_data(text: str, end: str = "\n") -> None:
    """Print a text for programs as it is. `print` would make one line of it (`serving.text.terminal`)."""
    print(text, end=end, file=unfiltered(sys.stdout))
