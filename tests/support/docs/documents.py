"""Finds the documents, and their sections."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
_PLACES = ("*.md", "docs/**/*.md", "bench/*.md", "deploy/**/*.md", "tests/*/*.md")
DOCUMENTS = sorted(path for place in _PLACES for path in ROOT.glob(place) if "node_modules" not in path.parts)
_HEADING_OR_CODE = re.compile(r"^(?P<level>#+) (?P<title>[^\n]*)|^ *```.*?^ *```", re.MULTILINE | re.DOTALL)


def headings(text: str) -> list[re.Match[str]]:
    """The headings of a Markdown text, each with the groups `level` (its `#` signs) and `title`."""
    return [found for found in _HEADING_OR_CODE.finditer(text) if found["level"]]


def section(title: str) -> str:
    """The text under a heading, with its subsections. One guide or reference page must have that heading."""
    found = []
    for text in (path.read_text() for path in DOCUMENTS if path.parent.name in ("guides", "reference")):
        titles = headings(text)
        for index, heading in enumerate(titles):
            if heading["title"] == title:
                ends = (later.start() for later in titles[index + 1 :] if len(later["level"]) <= len(heading["level"]))
                found.append(text[heading.end() : next(ends, len(text))])
    assert len(found) == 1, f"expected one section {title!r} in the documents, but found {len(found)}"
    return found[0]
