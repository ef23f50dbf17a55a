"""Reads an organiser's list of voters, exactly as `portal/static/lib/voterlist.js` does. What is unclear is refused."""

import re
import unicodedata
from collections.abc import Iterator, Sequence
from pathlib import Path

from chain.contracts.elections.roll import WEIGHT_MAX
from chain.errors import as_command_error
from psephos.commands.election.votertable import SLIP_COLUMNS, TABLE_COLUMNS, Row, csv_lines, delimiter_of, read_text
from psephos.helpers.output import printable

SHOWN_MAX = 50
_HEADING = re.compile(
    "((full|first|last|member|voter)[ _]|sur)?names?|weight|votes|e-?mail"
    "|members?|voters?|shares|nom|nombre|mitglied(er)?"
)
_COLUMNS = {"votes": "weight", "e-mail": "email"} | {
    name: f"voter_{name}" for name in (*TABLE_COLUMNS, *SLIP_COLUMNS) if name not in ("name", "weight")
}
_NAME_COLUMNS = "Name the columns in a first line, like: name, votes, email"


def read_voters(path: Path) -> list[Row]:
    """Read a file with `parse_voters`. Raises CommandError, also if it has no voter."""
    with as_command_error(OSError, ValueError, prefix=f"{path}: "):
        if not (voters := parse_voters(read_text(path))):
            raise ValueError("expected one voter in each line, with a name and perhaps a weight")
    return voters


def parse_voters(text: str) -> list[Row]:
    """Each voter's `name`, `weight` and further columns (docs/ELECTIONS.md). Raises ValueError with the line."""
    first, head = next(csv_lines(text), (0, []))
    has_heading = any(_HEADING.fullmatch(cell.lower()) for cell in head)
    columns = _columns(first, head) if has_heading else []
    if len(columns) > 1:
        lines = list(csv_lines(text))[1:]
    else:
        columns, lines = ["name", "weight"], list(_typed_lines(text, first if has_heading else 0))
    voters, seen = [], {"name": first} if has_heading else {}  # a repeated heading is no voter
    for line, cells in lines:
        if stray := next((cell for at, cell in enumerate(cells) if cell and not any(columns[at : at + 1])), None):
            raise ValueError(f"line {line}: '{stray}' is in no column. Write weights without commas. {_NAME_COLUMNS}")
        row = {column: cells[at] if at < len(cells) else "" for at, column in enumerate(columns) if column}
        name, weight = row["name"], row.get("weight") or "1"
        if not name:
            raise ValueError(f"line {line}: the name is missing")
        if not re.fullmatch("[1-9][0-9]{0,10}", weight) or int(weight) > WEIGHT_MAX:
            raise ValueError(
                f"line {line}: the weight of '{name}' is '{weight}', expected plain digits without a leading zero, at "
                f"most {WEIGHT_MAX}. If it is no weight, name the columns in a first line, or put the name in quotes"
            )
        if (other := seen.setdefault(name_key(name), line)) != line:
            raise ValueError(f"line {line}: '{name}' is in line {other} too. Give two people different names")
        voters.append(row | {"weight": weight})
    return voters


def name_key(name: str) -> str:
    """The common form of two names that differ only in case, spaces or encoding."""
    return " ".join(unicodedata.normalize("NFKC", name).lower().split())


def _columns(line: int, head: Sequence[str]) -> list[str]:
    columns = [_COLUMNS.get(cell.lower(), cell.lower()) for cell in head]
    if "name" not in columns:
        raise ValueError(f"line {line}: this heading has no column 'name'. {_NAME_COLUMNS}")
    if twice := next((one for one in columns if one and columns.count(one) > 1), None):
        raise ValueError(f"line {line}: two columns give the {twice}. Rename one")
    return columns


def _typed_lines(text: str, skipped: int) -> Iterator[tuple[int, list[str]]]:
    """The lines of a list without columns. Each has its own delimiter, and "Lee, Ann" is one name."""
    for line, typed in enumerate(re.split("\r\n?|\n", text)[skipped:], skipped + 1):
        for _, cells in csv_lines(typed, line):
            if delimiter_of(typed) == "," and '"' not in typed:
                if number := re.search("[0-9]+(,[0-9]{3})+", typed):
                    raise ValueError(f"line {line}: '{number[0]}' is unclear. Write a weight like this: Ann Lee, 1500")
                if re.match("[^,]+, [^,0-9@]+(,|$)", typed) and cells[1][:1].isalpha() and not cells[1][0].islower():
                    cells[:2] = [", ".join(cells[:2])]
            yield line, cells


def voter_lines(voters: Sequence[Row]) -> Iterator[str]:
    """The list as it was understood: its totals, and a table of the first voters."""
    yield f"Read {len(voters):,} voters with the weight {sum(int(row['weight']) for row in voters):,}:"
    rows = [list(voters[0]), *(list(row.values()) for row in voters[:SHOWN_MAX])]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    yield from (printable("  " + "  ".join(map(str.ljust, row, widths)).rstrip()) for row in rows)
    if len(voters) > SHOWN_MAX:
        yield f"  and {len(voters) - SHOWN_MAX:,} more"
