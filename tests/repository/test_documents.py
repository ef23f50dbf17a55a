"""Every link and every mention of a document leads somewhere."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.docs.documents import DOCUMENTS, ROOT, headings

# A mention is a path from the repository's root, like `docs/guides/forks.md` or `docs/guides/forks.md#at-a-node`.
MENTION = re.compile(r"(?<![\w/.-])(docs/[\w/-]+\.md|[A-Z_]{3,}\.md|docs/adr/\d{4})(?:#([\w-]+))?")
OTHER_TEXTS = ("Dockerfile", "Makefile", ".env.example", "*.toml", "*.yml", ".ci/*", ".github/**/*")
FOLDERS = ("client", "deploy", "docs", "examples", "scripts", "tests")
SUFFIXES = (".py", ".js", ".mjs", ".json", ".md", ".sh", ".sol", ".sql", ".toml", ".txt", ".yml", ".yaml", ".service")


def shown(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def links(document: Path) -> list[tuple[Path, str]]:
    """The file and the heading's anchor (or "") of each link and picture that stays within the project."""
    prose = re.sub(r"(?ms)^ *```.*?^ *```|`[^`\n]*`", "", document.read_text())
    found = re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", prose)
    return [((document.parent / name).resolve() if name else document, anchor) for name, anchor in found]


def anchors(document: Path) -> set[str]:
    """The anchors that GitHub makes of a document's headings."""
    titles = (heading["title"] for heading in headings(document.read_text()))
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("document", DOCUMENTS, ids=shown)
def test_links_lead_to_a_file_and_its_heading(document: Path) -> None:
    for target, anchor in links(document):
        assert target.exists(), f"{target} does not exist"
        assert not anchor or anchor in anchors(target), f"{target.name} has no heading #{anchor}"


def texts() -> Iterator[tuple[str, str]]:
    """The path and text of each file that may name a document. Python's adjacent strings are joined.

    The changelog uses the documents' names of its time.
    """
    folders = [*(path.parent for path in ROOT.glob("*/__init__.py")), *(ROOT / name for name in FOLDERS)]
    paths = {path for folder in folders for path in folder.rglob("*") if path.suffix in SUFFIXES}
    paths |= {*DOCUMENTS, *(path for pattern in OTHER_TEXTS for path in ROOT.glob(pattern))}
    for path in sorted(paths):
        if path.is_file() and "node_modules" not in path.parts and shown(path) != "CHANGELOG.md":
            yield shown(path), re.sub(r'"\n\s*f?"', "", path.read_text())


def test_messages_alerts_and_comments_name_pages_and_anchors_that_exist() -> None:
    mentions = [(where, page, anchor) for where, text in texts() for page, anchor in MENTION.findall(text)]
    wrong = [
        f"{where} names {page}#{anchor}"
        for where, page, anchor in mentions
        if not any(ROOT.glob(f"{page}*")) or (anchor and anchor not in anchors(ROOT / page))
    ]
    assert wrong == []
    assert len(mentions) >= 100, "the pattern no longer finds the mentions"
