"""The page and the command read a list of voters alike, and guess nothing."""

import random
from pathlib import Path
from typing import Any

import pytest

from psephos.commands.election.voterlist import mail_notes, parse_voters
from psephos.commands.election.votertable import Slip, read_table, write_table
from tests.support.pages.scripts import run

READ = {
    "Lee, Ann\n\n Flat 12 \nBo, 3\r\nCy\t40": [("Lee, Ann", 1, {}), ("Flat 12", 1, {}), ("Bo", 3, {}), ("Cy", 40, {})],
    'Name\nLee, Ann, 3\n"Berg; van",2': [("Lee, Ann", 3, {}), ("Berg; van", 2, {})],
    "Number\tNAME\tVotes\tE-Mail\n0042\tAnn\t1500\ta@b.c": [("Ann", 1500, {"voter_number": "0042", "email": "a@b.c"})],
    '\ufeffsep=;\r\nname;Weight;street;\r\n;;;\r\nZoë, B.;1;"a\nb";': [("Zoë, B.", 1, {"street": "a\nb"})],
    "name,votes\nFlat 1,500": [("Flat 1", 500, {})],
    "Name;Shares;Votes\nAnn;900;1": [("Ann", 1, {"shares": "900"})],
    "Name;Flat;Phone;Born;Note\nAnn;12;+49 30 1234;1.2.1980\nBo;12a": [
        ("Ann", 1, {"flat": "12", "phone": "+49 30 1234", "born": "1.2.1980", "note": ""}),
        ("Bo", 1, {"flat": "12a", "phone": "", "born": "", "note": ""}),
    ],
    "Ann,\nBo,": [("Ann", 1, {}), ("Bo", 1, {})],
    "E-Mail\na@b.c": [("a@b.c", 1, {})],
    "Votes,Email Address\n3,a@b.c": [("a@b.c", 3, {})],
    "Ann;5\nBo;5": [("Ann", 5, {}), ("Bo", 5, {})],
    "Ann;1\nBo;2\nTotal Oil Ltd;4": [("Ann", 1, {}), ("Bo", 2, {}), ("Total Oil Ltd", 4, {})],
    "First Name,Last Name,Email\nAnn,Lee,a@b.c\n,Bo": [
        ("Ann Lee", 1, {"first name": "Ann", "last name": "Lee", "email": "a@b.c"}),
        ("Bo", 1, {"first name": "", "last name": "Bo", "email": ""}),
    ],
    "sep=;\nNachname;Vorname\nLee;Ann": [("Ann Lee", 1, {"nachname": "Lee", "vorname": "Ann"})],
    # Release 2.4 accepted the next three, so they keep their names.
    "Name,First Name,Last Name\nA. L.,Ann,Lee": [("A. L.", 1, {"first name": "Ann", "last name": "Lee"})],
    "Vorname;Name\nAnn;Lee": [("Lee", 1, {"vorname": "Ann"})],
    "First, Last\nLee, Ann": [("First, Last", 1, {}), ("Lee, Ann", 1, {})],
}
for first, last in (
    ("first_name", "LAST_NAME"),
    ("FirstName", "LastName"),
    ("Given name", "Surname"),
    ("Given Names", "Family-Name"),
    ("Forename", "Last"),
    ("Prénom", "Nom"),
    ("Nombre", "Apellidos"),
):
    for between in ",;\t":
        text = f"{last},{first}\nLee,Ann".replace(",", between)
        READ[text] = [("Ann Lee", 1, {last.lower(): "Lee", first.lower(): "Ann"})]
# These are read, with one warning: its line, and some of its words.
WARNED = {
    "Name;Votes\nAnn;300\nBo;5\nHolding;305": (4, "as many votes as all others"),
    "Ann\nBo\nSummers, 2\n\n": (3, "as many votes as all others"),
    "Name;Votes\nAnn;300\nBo;5\nTotal;299": (4, "is read as a voter"),
    "Name;Votes\nAnn;3\nBo;5\nSubtotal;8\nCy;1": (4, "is read as a voter"),
    "Ann\nBo\nTotal:": (3, "is read as a voter"),
    "Name;Email\nAnn;a@b.c\nBo;\nCy;\nDi;A@B.c": (5, "'a@b.c' is in line 2 too"),
    "Name;Mail;Second\nAnn;a@b.c;a@b.c\nBo;b@b.c;Bo <a@b.c>": (3, "'a@b.c' is in line 2 too"),
    "Ann <a@b.c>\nBo <a@b.c>": (2, "'a@b.c' is in line 1 too"),
}
# For each sentence on where a list's mail would go, some of its words.
MAIL_NOTES = {
    "a@b.c\nb@b.c": ["the column 'name'"],
    "Ann <a@b.c>\nBo": ["the column 'name'", "1 voter without a valid address, such as 'Bo'"],
    "Name,Email Address\nAnn,a@b.c": ["the column 'email address'"],
    "Name;Courriel;Note;Social\nAnn;a@b.c;ask b@b.c;@ann": ["the column 'courriel'"],
    "Name;Manager;E-Mail\nAnn;boss@b.c;a@b.c": [],
    "Name;Manager;Email\nAnn;boss@b.c;": ["1 voter without a valid address"],
    "Name;Email\nAnn;a@b.c, b@b.c\nBo;mailto:c@b.c\nCy;c.b.c": ["3 voters without a valid address"],
    "Name;Manager;Mail\nAnn;boss@b.c;n/a\nBo;;b@b.c": ["not mailed: the columns 'manager' and 'mail' hold"],
    "Ann\nBo": ["not mailed: no column holds addresses"],
}
GAPS = ("", "-", "–", "?", "n/a", "#N/A", "#REF!")  # such a cell does not hide a column of numbers
SHARES = ("900", "0042", "1,500", "1.500,50", "1\xa0500", "12.5 %", "125/1000", "$50", *GAPS)
TOTALS = ("Total", "TOTAL:", "Grand total", "Total (2 members)", "Sum", "Summe", "Gesamt", "Suma", "Totaux", "Σ")
NO_WEIGHTS = ("1,500", "2.500", "0042", "0", "-1", "+2", "1e3", "1 500", "1,5", "٣", "two", "10000000001", "a@b.c")
REFUSED = {
    **{f"Bo\n\nAnn{between}{weight}": 3 for between in ("\t", ";", ",", ", ") for weight in NO_WEIGHTS},
    **{f"Name{between}Votes\nAnn{between}{weight}": 2 for between in "\t;," for weight in NO_WEIGHTS},
    **{f"Name;Shares;Email\nAnn;{shares};a@b.c\nBo;50;b@b.c": 1 for shares in SHARES},
    **{f"Name;Votes\nAnn;300\nBo;5\n{total};305\n;": 4 for total in TOTALS},
    "\nStimmen\tName\n3\tAnn": 2,
    "Ann\nBo\nCy\nTotal, 3": 4,
    "Name;Votes\nAnn;3\nBo;": 3,
    "Name;Votes\nAnn;3\nBo": 3,
    "Name;Weight;Shares\nAnn;;3": 2,
    "Bo\t\nAnn\t3": 1,
    "Ann 1,500": 1,
    "Zoë Lee\nBo\nzoe\u0308  LEE, 2": 3,
    "Member, Shares\nAnn, 3": 1,
    "Mitglied;Stimmen\nAnn;3": 1,
    "name,weight,votes\nAnn,1,2": 1,
    "name,votes\n,2": 2,
    "Voter Name, Voting Power\nAnn, 3": 1,
    "Mitglieder\nAnn": 1,
    "First Name,Email\nAnn,a@b.c": 1,
    "First Name,Given Name,Surname\nAnn,Anna,Lee": 1,
    "First Name,Last Name,Shares\nAnn,Lee,900": 1,
    "First Name,Last Name,Email\n,,a@b.c": 2,
    "First Name,Last Name\nAnn,Lee\nann,LEE": 3,
    "First Name,Last Name\nAnn,Lee\nFirst Name,Last Name": 3,
    "Name;Vorname\nLee;Ann\nLee;Bo": 3,
    "Name;Email\nAnn;a@b.c\nName;Email\nBo;b@b.c": 3,
    'name,votes\n"Ann,2\nBo,1': 2,
}


def by_command(text: str) -> Any:
    """The voters and the warnings, or the refusal; in sentences like the page's."""
    try:
        voters, warnings = parse_voters(text)
    except ValueError as error:
        return f"L{str(error)[1:]}."
    return [(row.pop("name"), int(row.pop("weight")), row) for row in voters], [f"L{one[1:]}." for one in warnings]


def by_page(texts: list[str]) -> list[Any]:
    return [
        one.get("refused") or ([tuple(voter.values()) for voter in one["made"]["voters"]], one["made"]["warnings"])
        for one in run(*({"job": "voters", "text": text} for text in texts))
    ]


def test_lists_are_read_or_refused_with_their_line() -> None:
    texts = [*READ, *WARNED, *REFUSED]
    for text, page in zip(texts, by_page(texts), strict=True):
        command = by_command(text)
        assert page == command or ("quotation mark" in page and "quotation mark" in command), text
        for read in (page, command):
            if text in READ:
                assert read == (READ[text], []), text
            elif text in WARNED:
                (line, words), (_, (warning,)) = WARNED[text], read
                assert warning.startswith(f"Line {line}: "), text
                assert words in warning, text
            else:
                assert str(read).startswith(f"Line {REFUSED[text]}: "), text


def test_page_and_command_say_where_mail_would_go() -> None:
    by_the_page = run(*({"job": "mail", "text": text} for text in MAIL_NOTES))
    for (text, expected), page in zip(MAIL_NOTES.items(), by_the_page, strict=True):
        notes = list(mail_notes(parse_voters(text).voters))
        assert notes == page["made"], text
        assert all(words in note for words, note in zip(expected, notes, strict=True)), text


def test_a_fault_of_many_lines_is_counted() -> None:
    assert "3 of 3 lines are refused" in by_command("Name;Votes\nAnn;1.00\nBo;2.00\nCy;1.00")
    assert "2 of 4 lines are refused" in by_command("Ann\nBo\n" * 2)


def test_only_a_column_name_that_repeats_gets_the_advice_to_join_columns() -> None:
    assert "join them" in by_command("Name;Vorname\nLee;Ann\nLee;Bo")
    assert "join them" not in by_command("First Name,Last Name\nAnn,Lee\nAnn,Lee")


def test_a_column_of_shares_is_refused_with_both_ways_out() -> None:
    refusal = by_command("Name;Shares\nAnn;900\nBo;50\nCy;50")
    assert all(words in refusal for words in ("'Shares'", "head it 'votes'", "add a column 'votes'"))


@pytest.mark.slow
def test_page_and_command_agree_on_random_lists() -> None:
    draw = random.Random(45)
    heads = [
        "",
        "",
        "Name\n",
        "name,Votes\n",
        "code;name;weight\n",
        "\nname\t\temail\r\n",
        "Last,First",
        "Surname;Forename\n",
    ]
    parts = ["Ann", "ann", "Ö", "李", "3", "500", "0", ", ", "\r\n", '"a,;"', "'=", *',;\t\n\n\r ".@\xa0']
    texts = [draw.choice(heads) + "".join(draw.choices(parts, k=draw.randrange(9))) for _ in range(3000)]
    names = ["Ann", "Bo", "Cy", "Di", "Ed", "Sum Li", "*", *TOTALS]
    cells = ["1", "1", "1", "2", "2", "3", "a@b.c", "A@b.c", "<a@b.c>", "@", "٣", "²", *SHARES]
    for _ in range(3000):
        lines = [f"{name};{draw.choice(cells)}" for name in draw.sample(names, draw.randrange(1, 5))]
        texts.append(draw.choice(["", "Name;Votes\n", "Name;Shares\n", "Name;Email\n"]) + "\n".join(lines))
    for text, page in zip(texts, by_page(texts), strict=True):
        command = by_command(text)
        assert page == command or ("quotation mark" in page and "quotation mark" in command), text


def test_further_columns_survive_in_the_table(tmp_path: Path) -> None:
    path, table = (
        tmp_path / "table.csv",
        {"a" * 64: Slip(1, "Ann", 3, "a" * 64, more=(("email", "a@b.c"), ("=x", "+1")))},
    )
    write_table(path, table)
    path.write_text(run({"job": "table", "text": path.read_text()})[0]["made"])
    assert read_table(path) == table


@pytest.mark.parametrize(("name", "start"), [("Miller", b"number,"), ("Müller", b"\xef\xbb\xbfnumber,")])
def test_a_file_has_a_byte_order_mark_unless_it_is_ascii(tmp_path: Path, name: str, start: bytes) -> None:
    path = tmp_path / "table.csv"
    table = {"a" * 64: Slip(7, name, 1, "a" * 64)}
    write_table(path, table)
    assert path.read_bytes().startswith(start)
    assert read_table(path) == table
    by_the_page = run({"job": "table", "text": path.read_text()})[0]["made"]
    path.write_text(by_the_page)  # without the mark, as release 2.4 wrote it
    assert read_table(path) == table
