"""Keeps a spreadsheet from running other people's texts in a CSV file as formulas.

A spreadsheet that splits lines at semicolons or tabs ignores our quotes. So a cell can also begin within a text.
"""

import re

_BEFORE_FORMULA = r"""(?:^(?='*[\t\r])|(?<![^;\t\r\n])(?=['" ]*[=+\-@]))"""
_PLACE = re.compile(_BEFORE_FORMULA)
_APOSTROPHE = re.compile(_BEFORE_FORMULA + "'")


def inert(text: str) -> str:
    """A cell for this text, with an apostrophe wherever a formula could begin."""
    return _PLACE.sub("'", text)


def plain(cell: str) -> str:
    """The text from which `inert` made a cell."""
    return _APOSTROPHE.sub("", cell)
