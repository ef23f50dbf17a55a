"""Reads an organiser's list of voters, exactly as `portal/static/lib/voterlist.js` does. What is unclear is refused."""

import re
import unicodedata
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from chain.contracts.elections.roll import WEIGHT_MAX
from chain.errors import as_command_error
from psephos.commands.election.votertable import SLIP_COLUMNS, TABLE_COLUMNS, Row, csv_lines, delimiter_of, read_text
from serving.text.plural import counted

SHOWN_MAX = 50
_HEADING = re.compile(
    "((full|first|last|member|voter)[ _]|sur)?names?|weight|votes|e-?mail( address)?"
    "|members?|voters?|shares|nom|nombre|mitglied(er)?"
)
_NAME_PARTS = (
    re.compile("(first|given|fore)[-_ ]?names?|first|vorname|prénom|prenom|nombre"),
    re.compile("(last|family|sur)[-_ ]?names?|last|(nach|familien)name|nom( de famille)?|apellidos?"),
)
_COLUMNS = {"votes": "weight", "e-mail": "email"} | {
    name: f"voter_{name}" for name in (*TABLE_COLUMNS, *SLIP_COLUMNS) if name not in ("name", "weight")
}
_CHECK_THE_WHOLE = "first check the columns and their format, and that no part of the list is there twice"
_JOIN_COLUMNS = ". If a name is spread over two columns, join them, or head them 'first name' and 'last name'"
_NAME_COLUMNS = "Name the columns in a first line, like: name, votes, email"
# As spreadsheets show numbers: 900, 1,500.5, 1 500, 12.5 %, $50 or 125/1000. A date or a phone number is none.
_NUMBER = re.compile("[-$€£]? ?([0-9]{1,3}([ .,'’][0-9]{3})+|[0-9]+)([.,/][0-9]+)? ?[%‰$€£]?")
_NO_VALUE = re.compile("[-–—?]*|n/?a|#.*[!?]|#n/a")  # as spreadsheets show a zero, a gap, or a formula that has failed
_TOTAL = re.compile(
    "(grand|sub)?tota(ls?|le|les|al|ux)|sum|sum(a|me)|somm[ae]|soma|(ins)?gesamt|(gesamt|zwischen)summe|σ|∑"
)
_BETWEEN_WORDS = re.compile("[- .,:=()*_]+")
_BETWEEN_ADDRESSES = re.compile('[ <>,;"]+')
_DOTTED = r'[^ <>@,;:".]+(\.[^ <>@,;:".]+)*'
_ADDRESS = re.compile(f"([^<>@]*<)?{_DOTTED}@{_DOTTED}>?")  # ann@club.example, or Ann <ann@club.example>


class VoterList(NamedTuple):
    """Each voter's `name`, `weight` and further columns. `warnings` say what may be a mistake, each with its line."""

    voters: list[Row]
    warnings: list[str]


def read_voters(path: Path) -> VoterList:
    """Read a file with `parse_voters`. Raises CommandError, also if it has no voter."""
    with as_command_error(OSError, ValueError, prefix=f"{path}: "):
        listed = parse_voters(read_text(path))
        if not listed.voters:
            raise ValueError("expected one voter in each line, with a name and perhaps a weight")
    return listed


def parse_voters(text: str) -> VoterList:
    """Read a list as docs/guides/voter-list.md describes it. Raises ValueError with the line."""
    first, head = next(csv_lines(text), (0, []))
    has_heading = _is_heading(head, text)
    columns = _columns(first, head) if has_heading else []
    is_table = len(columns) > 1
    if is_table:
        lines = list(csv_lines(text))[1:]
        has_weights = "weight" in columns
    else:
        columns = ["name", "weight"]
        lines = list(_typed_lines(text, first if has_heading else 0))
        has_weights = any(any(cells[1:2]) for _, cells in lines)
    voters: dict[int, Row] = {}  # by line
    name_columns = _name_columns(columns)
    seen = {name_key(" ".join(name_columns)): first} if has_heading else {}  # a repeated heading is no voter
    advice = "Give two people different names" + _JOIN_COLUMNS * ("name" in map(str.lower, head))
    faults = []
    for line, cells in lines:
        try:
            voter = _voter(
                line, columns, name_columns, cells, needs_weight=has_weights and (is_table or len(cells) > 1)
            )
        except ValueError as error:
            faults.append(str(error))
            continue
        if (other := seen.setdefault(name_key(voter["name"]), line)) != line:
            faults.append(f"line {line}: '{voter['name']}' is in line {other} too. {advice}")
        voters[line] = voter
    if faults:
        whole = f". In all, {len(faults)} of {len(lines)} lines are refused: {_CHECK_THE_WHOLE}"
        raise ValueError(faults[0] + whole * (len(faults) > 1))
    if is_table and not has_weights:
        _refuse_unread_numbers(first, head, columns, list(voters.values()))
    return VoterList(list(voters.values()), [*_totals(voters), *_shared_addresses(voters)])


def _is_heading(head: Sequence[str], text: str) -> bool:
    """Whether `head`, the first line of `text`, names columns."""
    if any(_HEADING.fullmatch(cell.lower()) for cell in head):
        return True
    # "First, Last" could be a voter like "Lee, Ann", so it stays one.
    return bool(_name_columns(head)) and next(_typed_lines(text, 0))[1][0] != ", ".join(head[:2])


def _name_columns(columns: Sequence[str]) -> list[str]:
    """The column `name`, or else the columns of the first and the last name. Empty if these are missing or unclear."""
    if "name" in columns:
        return ["name"]
    first, last = ([column for column in columns if part.fullmatch(name_key(column))] for part in _NAME_PARTS)
    return first + last if len(first) == len(last) == 1 else []


def _voter(
    line: int, columns: Sequence[str], name_columns: Sequence[str], cells: Sequence[str], *, needs_weight: bool
) -> Row:
    if stray := next((cell for at, cell in enumerate(cells) if cell and not any(columns[at : at + 1])), None):
        raise ValueError(f"line {line}: '{stray}' is in no column. Write weights without commas. {_NAME_COLUMNS}")
    row = {column: cells[at] if at < len(cells) else "" for at, column in enumerate(columns) if column}
    name = " ".join(row[column] for column in name_columns if row[column])
    weight = row.get("weight") or "1"
    if not name:
        raise ValueError(f"line {line}: the name is missing")
    if needs_weight and not row["weight"]:
        raise ValueError(f"line {line}: the weight of '{name}' is empty. Write 1 for one vote, or remove the line")
    if not re.fullmatch("[1-9][0-9]{0,10}", weight) or int(weight) > WEIGHT_MAX:
        raise ValueError(
            f"line {line}: the weight of '{name}' is '{weight}', expected plain digits without a leading zero, at "
            f"most {WEIGHT_MAX}. If it is no weight, name the columns in a first line, or put the name in quotes"
        )
    return row | {"name": name, "weight": weight}


def _refuse_unread_numbers(line: int, head: Sequence[str], columns: Sequence[str], voters: Sequence[Row]) -> None:
    """In a list without weights, a column of numbers may be meant as the weights. Raises ValueError if there is one."""
    for heading, column in zip(head, columns, strict=True):
        if column in ("", "name"):
            continue
        cells = [name_key(voter[column]) for voter in voters if not _NO_VALUE.fullmatch(name_key(voter[column]))]
        if cells and all(map(_NUMBER.fullmatch, cells)):
            raise ValueError(
                f"line {line}: the column '{heading}' holds only numbers, and no column gives weights. If these are "
                "the weights, head it 'votes'. If not, add a column 'votes' with a 1 for each voter"
            )


def _totals(voters: dict[int, Row]) -> Iterator[str]:
    """Warnings of lines that may be a spreadsheet's total. Raises ValueError if name and weight both say so."""
    last = max(voters, default=0)
    weight = sum(int(voter["weight"]) for voter in voters.values())
    for line, voter in voters.items():
        name = voter["name"]
        is_total_word = [bool(_TOTAL.fullmatch(word)) for word in _BETWEEN_WORDS.split(name_key(name)) if word]
        is_sum = line == last and len(voters) > 2 and 2 * int(voter["weight"]) == weight
        if is_sum and any(is_total_word):
            raise ValueError(f"line {line}: '{name}' is the total of the lines above, and no voter. Remove this line")
        if is_sum:
            yield f"line {line}: '{name}' has as many votes as all others together. If this is a total, remove it"
        elif is_total_word and all(is_total_word):
            yield f"line {line}: '{name}' is read as a voter. If this is a total, remove it"


def _shared_addresses(voters: dict[int, Row]) -> Iterator[str]:
    seen: dict[str, int] = {}
    for line, voter in voters.items():
        for address in addresses_in(voter.values()):
            if (other := seen.setdefault(address, line)) != line:
                yield f"line {line}: the address '{address}' is in line {other} too. Its reader can vote for both"


def addresses_in(cells: Iterable[str]) -> list[str]:
    """The different mail addresses in these cells, in lower case."""
    words = (word for cell in cells for word in _BETWEEN_ADDRESSES.split(name_key(cell)))
    return list(dict.fromkeys(word for word in words if "@" in word[1:-1]))


def address_columns(voters: Sequence[Row]) -> list[str]:
    """The column `email`, or else all columns in which a cell is a mail address. Mail needs exactly one."""
    columns = dict.fromkeys(column for voter in voters for column in voter)
    if "email" in columns:
        return ["email"]
    return [column for column in columns if any(_ADDRESS.fullmatch(voter.get(column, "")) for voter in voters)]


def mail_notes(voters: Sequence[Row]) -> Iterator[str]:
    """Sentences on where these voters' mail would go, and who would get none. None if all have an `email`."""
    columns = address_columns(voters)
    if len(columns) != 1:
        found = " and ".join(f"'{column}'" for column in columns)
        reason = f"the columns {found} hold addresses" if columns else "no column holds addresses"
        yield f"This list can be printed, but not mailed: {reason}. For mail, head the voters' own addresses 'email'."
        return
    (column,) = columns
    if column != "email":
        yield f"Mail goes to the addresses in the column '{column}'. Check that they are the voters' own."
    if lacking := [voter["name"] for voter in voters if not _ADDRESS.fullmatch(voter.get(column, ""))]:
        yield f"No mail can go to {counted(len(lacking), 'voter')} without a valid address, such as '{lacking[0]}'."


def name_key(name: str) -> str:
    """The common form of two names that differ only in case, spaces or encoding."""
    return " ".join(unicodedata.normalize("NFKC", name).lower().split())


def _columns(line: int, head: Sequence[str]) -> list[str]:
    columns = [_COLUMNS.get(cell.lower(), cell.lower()) for cell in head]
    labels = [column for column in columns if column != "weight"]
    if re.fullmatch("e-?mail( address)?", ",".join(labels)):  # the addresses serve as names
        columns[columns.index(labels[0])] = "name"
    if not _name_columns(columns):
        raise ValueError(
            f"line {line}: this heading has no column 'name', nor one 'first name' and one 'last name'. {_NAME_COLUMNS}"
        )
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


def voter_lines(listed: VoterList) -> Iterator[str]:
    """The list as it was understood: its totals, a table of the first voters, and the first warnings."""
    voters, warnings = listed
    yield f"Read {counted(len(voters), 'voter')} with the weight {sum(int(row['weight']) for row in voters):,}:"
    rows = [list(voters[0]), *(list(row.values()) for row in voters[:SHOWN_MAX])]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    yield from ("  " + "  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)
    if len(voters) > SHOWN_MAX:
        yield f"  and {len(voters) - SHOWN_MAX:,} more"
    yield from (f"Warning: {warning}." for warning in warnings[:SHOWN_MAX])
    if len(warnings) > SHOWN_MAX:
        yield f"There are {len(warnings) - SHOWN_MAX:,} more warnings."
