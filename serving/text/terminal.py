"""Keeps control characters out of messages for people.

A message may quote a file, a gateway or a node. With an escape code or a line break, their text could hide the true
message, and show a forged one instead. So a command's output is filtered as a whole, and no message can be forgotten.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast

# Characters that end a line, move the cursor or reverse the text after them; and those that UTF-8 cannot encode.
CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def printable(text: str) -> str:
    """The text with a space for each control character."""
    return CONTROL.sub(" ", text)


def one_line(text: str) -> str:
    """Like `printable`, but keeps line breaks at the text's start and end, where they cannot split a message."""
    line = text.strip("\n")
    return text.replace(line, printable(line), 1)


class _Filtered:
    """A text stream that applies `one_line` to each write."""

    def __init__(self, stream: TextIO) -> None:
        self.unfiltered = stream

    def write(self, text: str) -> int:
        return self.unfiltered.write(one_line(text))

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unfiltered, name)


@contextmanager
def filtered_output() -> Iterator[None]:
    """Within the block, each argument of `print` is one line. To print several, give each as an argument, and `sep`."""
    output = cast(TextIO, _Filtered(sys.stdout))
    errors = cast(TextIO, _Filtered(sys.stderr))
    with redirect_stdout(output), redirect_stderr(errors):
        yield


def unfiltered(stream: TextIO) -> TextIO:
    """The stream behind the filter: for data, such as JSON, and for our own colours."""
    return stream.unfiltered if isinstance(stream, _Filtered) else stream
