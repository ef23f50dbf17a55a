"""The factory's page and `psephos anchor` read the same products from a file, and give them the same labels."""

import argparse
import random
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from chain.errors import CommandError
from merkle import trees
from merkle.leaves import leaf_of
from psephos.helpers.batchfile import add_file_options, build_tree
from psephos.helpers.damage import damage_of
from psephos.helpers.labels import batch_id_of, labels_of
from psephos.helpers.leaffile import LeafFile
from psephos.helpers.treefile import TreeFile
from tests.support.pages.scripts import run

AWKWARD = [
    "serial,colour\r\nSN-1,blue\r\nSN-1,red\r\n\r\n,\r\n",
    'a;b\n"x;1";"say ""hi"""\n"two\r\nlines";6" nail\n',
    "é,e\u0301\r\U0001f600,\uff5e\r\uff5e,\U0001f600",  # names are sorted by UTF-16
    "\U0001f600,\uff5e,10,9,__proto__\n1,2,\x7f,\\\x01,\u2028\n",
    "a\n\nb\n",
    "\na\n",
    "a\n \x85\x1c\n",
    "a\n\ufeff\n",
    "a,b\n1\n",
    "a,a\n1,2\n",
    'a\n"open\n',
    'a\n"shut"x\n',
    'a\n"x""\n',
    " a , b \n 1 ,\n",
    "sep=;\r\na;b\r\n1;2\r\n",
    "sep=,\n",
    "sep=;",
    "a\nsep=;\n",
    "a\0\n",
    "a\n" + "x" * 131_073,
    "",
]
PIECES = ["a", "b", "1", "é", ",", ",", ";", '"', '""', "\n", "\r\n", "\r", " ", "\t"]


def commands_products(path: Path, reading: dict[str, Any]) -> list[str] | None:
    """The products that the command reads with the options that mean `reading`; None if it refuses the file."""
    delimiter, header = reading["delimiter"], reading["header"]
    source = LeafFile(path, "csv", None, header, delimiter) if delimiter else LeafFile(path, "lines")
    try:
        rows = list(source.read(lambda _: None))
        if rows and reading["column"] is not None:
            source.column = next(iter(rows[0])) if isinstance(rows[0], dict) else "1"
        return [leaf_of(one).decode() for one in source.read(lambda _: None)] or None
    except CommandError:
        return None


@pytest.mark.slow
def test_page_and_command_read_the_same_products_or_both_refuse(tmp_path: Path) -> None:
    dice = random.Random(1)
    files = [text.encode(how) for text in AWKWARD for how in ("utf-8", "utf-8-sig", "utf-16")]
    files += ["".join(dice.choices(PIECES, k=dice.randrange(12))).encode() for _ in range(400)]
    readings = [{"delimiter": "", "header": False, "column": None}]
    readings += [{"delimiter": d, "header": h, "column": c} for d, h, c in product(",;\t", (True, False), (None, 0))]
    cases = list(product(files, readings))
    outcomes = run(*({"job": "products", "file": file.hex(), "reading": reading} for file, reading in cases))
    path, read = tmp_path / "products", 0
    for (file, reading), outcome in zip(cases, outcomes, strict=True):
        path.write_bytes(file)
        assert outcome.get("made") == commands_products(path, reading), (file[:80], reading, outcome.get("refused"))
        read += "made" in outcome
    assert len(cases) / 4 < read < len(cases) * 3 / 4


def test_excels_separator_line_names_the_delimiter_and_is_no_product(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_bytes(b"sep=;\r\nSN-1;1,5\r\nSN-2;2,5\r\n")
    assert list(LeafFile(tmp_path / "a.csv", column="1", header=False).read(lambda _: None)) == ["SN-1", "SN-2"]


def test_the_page_guesses_how_to_read_common_files() -> None:
    cases = [
        ("a.csv", "colour,serial\nblue,A\nblue,B\n", (",", True, 1)),
        ("a.csv", "Preis;Nr\n1,5;7\n1,5;8\n", (";", None, 1)),
        ("a.csv", "SN-1\nSN-2\n", (",", None, 0)),
        ("a.csv", "ean13\n4006381333931\n", (",", None, 0)),
        ("a.csv", "ABC\nAB1\n", (",", None, 0)),
        ("a.CSV", "serial\nSN-1\n", (",", True, 0)),
        ("a.csv", "line 1,Serial No\nblue,A\nred,B\n", (",", True, 1)),
        ("a.tsv", "SN-1\tblue\n", ("\t", None, 0)),
        ("a.csv", "sep=;\r\nsize, colour, kind;serial\r\n1, red, a;A\r\n", (";", True, 1)),
        ("a.txt", "serial\nSN,1\n", ("", False, None)),
    ]
    guesses = run(*({"job": "guess", "name": name, "text": text} for name, text, _ in cases))
    assert [tuple(one["made"].values()) for one in guesses] == [reading for *_, reading in cases]
    (lists,) = run({"job": "lists", "file": 'Nr;Preis\r\n"Kö;1";1,5\r\n'.encode("cp1252").hex()})
    assert ["Kö;1"] in lists["made"]
    assert ['{"Nr":"Kö;1","Preis":"1,5"}'] in lists["made"]


def test_page_and_command_make_the_same_links_and_no_beginning_of_one_names_a_product(tmp_path: Path) -> None:
    products = ["SN-1", "SN-10", "a.b#c%d+e f", "名/é!*'()~", "=1+1", "SN-1", "\U0001f600"]
    (tmp_path / "list").write_text("\n".join(products))
    parser = argparse.ArgumentParser()
    add_file_options(parser)
    batch = build_tree(parser.parse_args([str(tmp_path / "list")]), trees.algorithm(trees.RFC6962))
    (page,) = run({"job": "labels", "products": products, "name": "Ma\u0308rz"})
    id_, fragments = page["made"]["id"], page["made"]["fragments"]
    assert id_ == batch_id_of(batch.root, "März") != batch_id_of(batch.root, "April")
    assert [one.link for one in labels_of(batch, "", id_)] == [f"/p/{id_}#{one}" for one in fragments]
    with TreeFile(batch.tree) as tree:
        assert page["made"]["lengths"] == [len(tree.prove(index)) for index in range(len(products))]
    cut = [one[:end] for one in fragments for end in range(len(one))]
    whole, parts = run({"job": "fragments", "fragments": fragments}, {"job": "fragments", "fragments": cut})
    assert (whole["made"], set(parts["made"])) == (products, {None})


def test_page_and_command_find_the_same_damage() -> None:
    damaged = [
        "4.00638E+12",
        "4,00638E+12",
        " 4e+12",
        "4.00638E12",
        "",
        "\xa0",
        "#N/A",
        "#DIV/0!",
        "####",
        "#¡VALOR!",
        "#BAŞV!",
        "#N/D",
        "Err:502",
        "12-Mar",
        "Mar-45",
        "4006381333931.0",
        ["a", "1E+15"],
    ]
    sound = ["12E4567", "1E5", "4006381333931", "1.5", "7E-12", "A4.1E+12", "#12", "MAR-45", ["a", ""], ["a", "12-Mar"]]
    products = [*damaged, *sound]
    page = run(*({"job": "damage", "cells": one if isinstance(one, list) else [one]} for one in products))
    assert [one["made"] for one in page] == list(map(damage_of, products))
    assert list(filter(damage_of, products)) == damaged
