"""The organiser's CSV files: the list of voters, and the table of their slips, which never holds a code.

The table has the same columns as the one that the organiser's page saves, so either can continue the other's work.
"""

import csv
import io
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from chain.contracts.elections.roll import WEIGHT_MAX
from chain.errors import CommandError, as_command_error
from psephos.helpers.output import FORMULA, inert, printable
from serving.files import write_atomically

Row = dict[str, str]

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

    def __str__(self) -> str:
        return f"slip {self.number} ({printable(self.name)})" if self.name else f"slip {self.number}"


def read_rows(path: Path, known: str, columns: Sequence[str] = ()) -> list[Row]:
    """Read a CSV file as spreadsheets save it: with commas, semicolons or tabs. Raises CommandError.

    The first line names the columns if it has the cell `known`. Otherwise the file must have just `columns`.
    """
    with as_command_error(OSError, ValueError, csv.Error, prefix=f"{path} cannot be read as CSV in UTF-8: "):
        text = path.read_text(encoding="utf-8-sig")
        delimiter = next((one for one in "\t;" if one in text.partition("\n")[0]), ",")
        lines = [list(map(_plain, line)) for line in csv.reader(io.StringIO(text), delimiter=delimiter) if any(line)]
    if lines and known in (head := [cell.lower() for cell in lines[0]]):
        columns, lines = head, lines[1:]
    elif not columns:
        raise CommandError(f"{path} is not the expected file: its first line names no column `{known}`")
    if long := next((line for line in lines if any(line[len(columns) :])), None):
        raise CommandError(f"{path}: {long[0]!r} has {len(long)} cells, expected {', '.join(columns)}")
    return [dict.fromkeys(columns, "") | dict(zip(columns, line, strict=False)) for line in lines]


def _plain(cell: str) -> str:
    return (cell[1:] if cell.startswith("'") and FORMULA.match(cell) else cell).strip()


def write_rows(path: Path, columns: Sequence[str], rows: Iterable[Mapping[str, str]]) -> None:
    """Replace a CSV file that only its owner can read, and sync it to disk."""
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(columns)
    writer.writerows([inert(row[name]) for name in columns] for row in rows)
    write_atomically(path, text.getvalue(), mode=0o600)


def whole_number(path: Path, row: Row, column: str, default: int = 1) -> int:
    """The number in a row's cell, or `default` if the cell is empty. Raises CommandError."""
    text = row.get(column) or str(default)
    if not _NUMBER.fullmatch(text) or not 1 <= int(text) <= WEIGHT_MAX:
        expected = f"a whole number from 1 to {WEIGHT_MAX:,}, without separators"
        raise CommandError(f"{path}: the {column} of {row.get('name', '')!r} is {text!r}, expected {expected}")
    return int(text)


def read_voters(path: Path) -> list[Row]:
    """Read a list of voters: a `name` and perhaps a `weight` for each, and any other columns. Raises CommandError."""
    rows = read_rows(path, "name", ("name", "weight"))
    if not rows or not all(row["name"] for row in rows):
        raise CommandError(f"{path}: expected one voter in each line, with a name and perhaps a weight")
    return [row | {"weight": str(whole_number(path, row, "weight"))} for row in rows]


def read_table(path: Path) -> dict[str, Slip]:
    """Read the organiser's table. Returns its slips by credential. Raises CommandError."""
    table = {}
    for place, row in enumerate(read_rows(path, "credential"), 1):
        credential = row["credential"]
        if not CREDENTIAL.fullmatch(credential) or credential in table:
            raise CommandError(f"{path}: the credential {credential!r} is repeated, or does not have 64 hex digits")
        number, weight = whole_number(path, row, "number", place), whole_number(path, row, "weight")
        revoked, pending = (row.get(name, "").lower() not in ("", "no", "false", "0") for name in Slip._fields[4:])
        table[credential] = Slip(number, row.get("name", ""), weight, credential, revoked, pending)
    return table


def write_table(path: Path, table: Mapping[str, Slip]) -> None:
    """Replace the organiser's table, and sync it to disk."""
    cells = ((str(slip.number), slip.name, str(slip.weight), slip.credential, *slip[4:]) for slip in table.values())
    texts = ([cell if isinstance(cell, str) else "yes" * cell for cell in line] for line in cells)
    write_rows(path, Slip._fields, (dict(zip(Slip._fields, line, strict=True)) for line in texts))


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
