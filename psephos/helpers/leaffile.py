"""Reads the products of a batch from a plain text, JSON or CSV file.

The reader yields the products in order, in one pass and with bounded memory. It never skips a product silently, and
never mistakes a heading for a product. If a file is ambiguous, the user must pass an option or answer a prompt.
"""

import csv
import io
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import IO

from chain.errors import CommandError
from light.checking.strictjson import loads
from serving.text.encoding import encoding_of

LINE_CHARS_MAX = 16 << 20
ARRAY_BYTES_MAX = 1 << 30
FORMAT_BY_SUFFIX = {".jsonl": "jsonl", ".ndjson": "jsonl", ".json": "json", ".csv": "csv", ".tsv": "csv"}
_WORKBOOK_STARTS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1")  # .xlsx and .ods are ZIP archives; then .xls
_SEPARATOR_LINE = re.compile(r"sep=([,;\t|])(?:\r\n?|\n)")  # tells Excel the delimiter of the lines below


@dataclass(slots=True)
class LeafFile:
    """A file of products, and the options for reading it; an option that was not given is None."""

    path: Path
    format: str | None = None
    column: str | None = None
    header: bool | None = None
    delimiter: str | None = None
    encoding: str | None = None
    line: int = 0  # of the leaf that was read last; 0 in a JSON array

    def read(self, watch: Callable[[int], None]) -> Iterator[object]:
        """Yield each leaf as a string or another JSON value.

        Calls `watch` periodically with the number of bytes read. Raises OSError, or a CommandError that names the line
        of an invalid leaf.
        """
        kind = self.format or FORMAT_BY_SUFFIX.get(self.path.suffix.lower(), "lines")
        with open(self.path, "rb") as file:
            start = file.peek(8)
            if start.startswith(_WORKBOOK_STARTS):
                raise CommandError(f'{self.path} looks like a workbook or a ZIP file. Save the list as "CSV UTF-8"')
            if kind != "csv" and (self.column, self.header, self.delimiter) != (None, None, None):
                raise CommandError("--column, --header and --delimiter are only for CSV")
            encoding = self.encoding or encoding_of(start)
            if encoding.lower() in ("utf-8", "utf8"):
                encoding = "utf-8-sig"  # removes a byte order mark, which is not part of the first product
            try:
                if kind == "json":
                    yield from self._array(file, encoding)
                    return
                lines = _Lines(file, encoding, watch)
                for leaf in self._rows(lines) if kind == "csv" else self._lines(lines, kind):
                    self.line = lines.number
                    yield leaf
            except (UnicodeError, LookupError) as error:
                hint = "give the file's encoding, such as --encoding latin-1 or utf-16-le"
                raise CommandError(f"{self.path} cannot be read as text: {error}; {hint}") from None

    def _array(self, file: IO[bytes], encoding: str) -> Iterator[object]:
        try:
            values = loads(file.read(ARRAY_BYTES_MAX + 1).decode(encoding).encode(), bytes_max=ARRAY_BYTES_MAX)
            if not isinstance(values, list):
                raise ValueError("expected an array; for one value per line, use --format jsonl")
        except UnicodeError:
            raise
        except ValueError as error:
            raise CommandError(f"{self.path}: {error}") from None
        yield from values

    def _lines(self, lines: "_Lines", kind: str) -> Iterator[object]:
        blank = 0
        for text in lines:
            text = text.rstrip("\r\n")
            if not text.strip():
                blank = blank or lines.number
                continue
            if blank:
                raise CommandError(f"{self.path}:{blank}: an empty line cannot be a leaf")
            if kind == "lines":
                yield text
                continue
            try:
                yield loads(text.encode(), bytes_max=4 * LINE_CHARS_MAX)
            except ValueError as error:
                raise CommandError(f"{self.path}:{lines.number}: {error}") from None

    def _rows(self, lines: "_Lines") -> Iterator[object]:
        texts = iter(lines)
        top = list(islice(texts, 1))
        if top and (hint := _SEPARATOR_LINE.fullmatch(top[0])):
            self.delimiter = self.delimiter or hint[1]
            top = []
        rows = csv.reader(chain(top, texts), delimiter=self._delimiter(), strict=True)
        try:
            first = next(rows, None)
            if first is None:
                return
            make = self._make_row_parser(first)
            width = len(first)
            blank = 0
            for row in rows if self.header else chain([first], rows):
                if not "".join(row).strip():
                    blank = blank or lines.number
                    continue
                if blank:
                    raise CommandError(f"{self.path}:{blank}: an empty row cannot be a leaf")
                if len(row) != width:
                    words = f"the row has {len(row)} fields, but the first line has {width}"
                    raise CommandError(f"{self.path}:{lines.number}: {words}")
                yield make(row)
        except csv.Error as error:
            raise CommandError(f"{self.path}:{lines.number}: {error}") from None

    def _make_row_parser(self, first: list[str]) -> Callable[[list[str]], object]:
        """Return a function that converts a row to a leaf. Also decides whether the first line is a heading."""
        separator = next((one for one in ";\t|" if one in first[0]), None) if len(first) == 1 else None
        if self.delimiter is None and separator is not None:
            raise CommandError(
                f"{self.path}:1: the line contains {separator!r} but no comma. Pass --delimiter {separator!r}, "
                "or --delimiter ',' if each line is a single field"
            )
        if self.header is None:
            is_named = self.column is not None and (self.column in first or not self.column.isdecimal())
            self.header = is_named or self._ask_if_heading(first)
        if self.header:
            if len(set(first)) != len(first):
                raise CommandError(f"{self.path}:1: the heading has the same name twice: {', '.join(first)}")
            if self.column is None:
                return lambda row: dict(zip(first, row, strict=True))
            if self.column not in first:
                raise CommandError(f"{self.path} has no column {self.column!r}; it has {', '.join(first)}")
            place = first.index(self.column)
        elif self.column is None:
            return lambda row: row[0] if len(row) == 1 else row
        elif not self.column.isdecimal() or not 1 <= int(self.column) <= len(first):
            raise CommandError(
                f"the file has no heading, so --column must be a number from 1 to {len(first)}, not {self.column!r}"
            )
        else:
            place = int(self.column) - 1
        return lambda row: row[place]

    def _delimiter(self) -> str:
        default = "\t" if self.path.suffix.lower() == ".tsv" else ","
        delimiter = {None: default, "tab": "\t", r"\t": "\t"}.get(self.delimiter, self.delimiter) or ""
        if len(delimiter) != 1:
            raise CommandError(f"--delimiter {self.delimiter!r}: expected one character, or tab")
        return delimiter

    def _ask_if_heading(self, first: list[str]) -> bool:
        """Ask the user whether the first line is a heading, since the file does not say."""
        shown = ", ".join(first)[:80]
        if not sys.stdin.isatty():
            raise CommandError(
                f"{self.path}:1: is {shown!r} a heading, or the first product? Pass --header or --no-header"
            )
        print(f"The first line is {shown!r}. Is it a heading, not a product? [y/n] ", end="", file=sys.stderr)
        while (answer := sys.stdin.readline().strip().lower()) not in ("y", "yes", "n", "no"):
            if not answer:
                raise CommandError("no answer: pass --header or --no-header")
            print("y or n? ", end="", file=sys.stderr)
        return answer.startswith("y")


class _Lines:
    """Iterates over a file's lines, including their line endings. `number` is the current line number."""

    def __init__(self, file: IO[bytes], encoding: str, watch: Callable[[int], None]) -> None:
        self._file = file
        self._watch = watch
        self._text = io.TextIOWrapper(file, encoding=encoding, newline="")
        self.number = 0

    def __iter__(self) -> Iterator[str]:
        while line := self._text.readline(LINE_CHARS_MAX + 1):
            self.number += 1
            if len(line) > LINE_CHARS_MAX:
                raise CommandError(f"line {self.number} has more than {LINE_CHARS_MAX} characters")
            if "\0" in line:
                raise CommandError(f"line {self.number} contains a NUL character: try --encoding utf-16-le")
            if self.number % 10_000 == 0:
                self._watch(self._file.tell())
            yield line
