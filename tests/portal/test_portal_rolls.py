"""The page and the command read a list of voters alike, and guess nothing."""

import random
from pathlib import Path
from typing import Any

import pytest

from psephos.commands.election.voterlist import parse_voters
from psephos.commands.election.votertable import Slip, read_table, write_table
from tests.support.scripts import NEEDS_NODE, run

pytestmark = NEEDS_NODE

READ = {
    "Lee, Ann\n\n Flat 12 \nBo, 3\r\nCy\t40": [("Lee, Ann", 1, {}), ("Flat 12", 1, {}), ("Bo", 3, {}), ("Cy", 40, {})],
    'Name\nLee, Ann, 3\n"Berg; van",2': [("Lee, Ann", 3, {}), ("Berg; van", 2, {})],
    "Number\tNAME\tVotes\tE-Mail\n0042\tAnn\t1500\ta@b.c": [("Ann", 1500, {"voter_number": "0042", "email": "a@b.c"})],
    '\ufeffsep=;\r\nname;Weight;street;\r\n;;;\r\nZoë, B.;;"a\nb";': [("Zoë, B.", 1, {"street": "a\nb"})],
    "name,votes\nFlat 1,500": [("Flat 1", 500, {})],
}
NO_WEIGHTS = ("1,500", "2.500", "0042", "0", "-1", "+2", "1e3", "1 500", "1,5", "٣", "two", "10000000001", "a@b.c")
REFUSED = {
    **{f"Bo\n\nAnn{between}{weight}": 3 for between in ("\t", ";", ",", ", ") for weight in NO_WEIGHTS},
    **{f"Name{between}Votes\nAnn{between}{weight}": 2 for between in "\t;," for weight in NO_WEIGHTS},
    "Ann 1,500": 1,
    "Zoë Lee\nBo\nzoe\u0308  LEE, 2": 3,
    "Member, Shares\nAnn, 3": 1,
    "Mitglied;Stimmen\nAnn;3": 1,
    "name,weight,votes\nAnn,1,2": 1,
    "name,votes\n,2": 2,
    "Voter Name, Voting Power\nAnn, 3": 1,
    "Mitglieder\nAnn": 1,
    "Name;Email\nAnn;a@b.c\nName;Email\nBo;b@b.c": 3,
    'name,votes\n"Ann,2\nBo,1': 2,
}


def by_command(text: str) -> Any:
    try:
        return [(row.pop("name"), int(row.pop("weight")), row) for row in parse_voters(text)]
    except ValueError as error:
        return f"L{str(error)[1:]}."


def by_page(texts: list[str]) -> list[Any]:
    outcomes = run(*({"job": "voters", "text": text} for text in texts))
    return [one.get("refused") or [tuple(voter.values()) for voter in one["made"]] for one in outcomes]


def test_lists_are_read_or_refused_with_their_line() -> None:
    texts = [*READ, *REFUSED]
    for text, page in zip(texts, by_page(texts), strict=True):
        for read in (page, by_command(text)):
            assert read == READ[text] if text in READ else str(read).startswith(f"Line {REFUSED[text]}: "), text


@pytest.mark.slow
def test_page_and_command_agree_on_random_lists() -> None:
    draw = random.Random(45)
    heads = ["", "", "Name\n", "name,Votes\n", "code;name;weight\n", "\nname\t\temail\r\n"]
    parts = ["Ann", "ann", "Ö", "李", "3", "500", "0", ", ", "\r\n", '"a,;"', "'=", *',;\t\n\n\r ".@\xa0']
    texts = [draw.choice(heads) + "".join(draw.choices(parts, k=draw.randrange(9))) for _ in range(3000)]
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
