"""The organiser's CSV files: how they are read and written, and the table of slips, which never holds a code.

The table has the same columns as the one that the organiser's page saves, so either can continue the other's work.
"""

import csv
import io
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from chain.contracts.elections.roll import WEIGHT_MAX
from chain.errors import CommandError, as_command_error
from serving.disk.files import write_atomically
from serving.text.csv_escaping import inert, plain
from serving.text.encoding import as_utf8

Row = dict[str, str]

TABLE_COLUMNS = ("number", "name", "weight", "credential", "revoked", "pending")
SLIP_COLUMNS = ("code", "link", "election", "network")  # only the file of slips has these
CREDENTIAL = re.compile("[0-9a-f]{64}")
_NUMBER = re.compile(r"\d{1,11}", re.ASCII)


class Slip(NamedTuple):
    """A line of the table. `credential` is in Belenios' hex. It is `pending` until its code is in the file of slips."""

    number: int
    name: str
    weight: int
    credential: str
    revoked: bool = False
    pending: bool = False
    more: tuple[tuple[str, str], ...] = ()  # the voter's further columns, such as `email`

    @property
    def voter(self) -> Row:
        """The slip's line in a list of voters."""
        return {"name": self.name, "weight": str(self.weight), **dict(self.more)}

    def __str__(self) -> str:
        return f"slip {self.number} ({self.name})" if self.name else f"slip {self.number}"


def further(row: Row) -> tuple[tuple[str, str], ...]:
    """The cells of a row that are the organiser's own, with their columns."""
    return tuple((name, cell) for name, cell in row.items() if name not in ("", *TABLE_COLUMNS, *SLIP_COLUMNS))


def read_text(path: Path) -> str:
    """Read a file in UTF-8, or in UTF-16 with a byte order mark. Raises OSError or ValueError."""
    with suppress(UnicodeError):
        text = as_utf8(path.read_bytes()).decode()
        if "\0" not in text:
            return text
    raise ValueError('this is not a text in UTF-8. Save the table as "CSV UTF-8"')


def delimiter_of(text: str) -> str:
    """The tab, semicolon or comma between the cells of a text's first line."""
    first = next(filter(str.strip, re.split("[\r\n]", re.sub('"[^"]*"', "x", text))), "")
    return next((one for one in "\t;" if one in first), ",")


def csv_lines(text: str, first: int = 1) -> Iterator[tuple[int, list[str]]]:
    """The rows that are not empty, each after its line's number, counted from `first`. Raises ValueError."""
    rest = re.sub(r"^\ufeff?(sep=[,;\t|](?=[\r\n]))?", "", text)  # Excel's line that names the delimiter
    reader = csv.reader(io.StringIO(rest, newline=""), delimiter=delimiter_of(text), strict=True)
    line = first - 1
    try:
        for row in reader:
            line = first - 1 + reader.line_num
            if any(cells := list(map(_plain, row))):
                yield line, cells
    except csv.Error as error:
        raise ValueError(f"line {line + 1}: check the quotation marks ({error})") from None


def read_rows(path: Path, known: str | None = None) -> list[Row]:
    """Read a CSV file whose first line names the columns, with any `known` among them. Raises CommandError."""
    with as_command_error(OSError, ValueError, prefix=f"{path} cannot be read as CSV: "):
        lines = [cells for _, cells in csv_lines(read_text(path))]
    columns = [cell.lower() for cell in lines.pop(0)] if lines else []
    if known and known not in columns:
        raise CommandError(f"{path} is not the expected file: its first line names no column `{known}`")
    if long := next((line for line in lines if any(line[len(columns) :])), None):
        raise CommandError(f"{path}: {long[0]!r} has {len(long)} cells, expected {', '.join(columns)}")
    return [dict.fromkeys(columns, "") | dict(zip(columns, line, strict=False)) for line in lines]


def _plain(cell: str) -> str:
    return plain(cell).strip()


def write_rows(path: Path, first: Iterable[str], rows: Sequence[Row]) -> None:
    """Replace a CSV file that only its owner can read, and sync it. It has the columns `first`, then the others."""
    columns = dict.fromkeys([*first, *(name for row in rows for name in row)])
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(map(inert, columns))
    writer.writerows([inert(row.get(name, "")) for name in columns] for row in rows)
    content = text.getvalue()
    mark = "" if content.isascii() else "\ufeff"  # without the byte order mark, Excel does not read UTF-8
    write_atomically(path, mark + content, mode=0o600)


def whole_number(path: Path, row: Row, column: str, default: int = 1) -> int:
    """The number in a row's cell, or `default` if the cell is empty. Raises CommandError."""
    text = row.get(column) or str(default)
    if not _NUMBER.fullmatch(text) or not 1 <= int(text) <= WEIGHT_MAX:
        expected = f"a whole number from 1 to {WEIGHT_MAX:,}, without separators"
        raise CommandError(f"{path}: the {column} of {row.get('name', '')!r} is {text!r}, expected {expected}")
    return int(text)


def read_table(path: Path) -> dict[str, Slip]:
    """Read the organiser's table. Returns its slips by credential. Raises CommandError."""
    table = {}
    for place, row in enumerate(read_rows(path, "credential"), 1):
        credential = row["credential"]
        if not CREDENTIAL.fullmatch(credential) or credential in table:
            raise CommandError(f"{path}: the credential {credential!r} is repeated, or does not have 64 hex digits")
        number = whole_number(path, row, "number", place)
        weight = whole_number(path, row, "weight")
        revoked, pending = (row.get(name, "").lower() not in ("", "no", "false", "0") for name in TABLE_COLUMNS[4:])
        table[credential] = Slip(number, row.get("name", ""), weight, credential, revoked, pending, further(row))
    return table


def write_table(path: Path, table: Mapping[str, Slip]) -> None:
    """Replace the organiser's table, and sync it to disk."""
    rows = []
    for slip in table.values():
        cells = (*map(str, slip[:4]), "yes" * slip.revoked, "yes" * slip.pending)
        rows.append(dict(zip(TABLE_COLUMNS, cells, strict=True)) | dict(slip.more))
    write_rows(path, TABLE_COLUMNS, rows)


def differences(table: Mapping[str, Slip], roll: Mapping[str, int]) -> list[str]:
    """How a roll differs from the table, in sentences. `roll` has the weight of each credential that is not revoked."""
    found = [
        f"somebody else has added the voter {credential}, with the weight {weight}"
        for credential, weight in roll.items()
        if credential not in table
    ]
    for slip in table.values():
        weight = roll.get(slip.credential)
        if slip.revoked:
            found += [f"{slip} is revoked in the table, but not on the roll"] if weight else []
        elif slip.pending:
            found.append(f"{slip} was begun by a command that did not finish, so nobody has its code")
        elif weight != slip.weight:
            wrong = f"has the weight {weight} on the roll, not {slip.weight}" if weight else "is not on the roll"
            found.append(f"{slip} {wrong}")
    return found
