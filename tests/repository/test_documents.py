"""The index names every document, and every link between documents leads somewhere."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
INDEX = ROOT / "docs" / "README.md"
DOCUMENTS = sorted(path for place in ("*.md", "docs/*.md", "docs/adr/*.md", "bench/*.md") for path in ROOT.glob(place))


def prose(document: Path) -> str:
    """The text of a document without its blocks of code."""
    return re.sub(r"(?ms)^ *```.*?^ *```", "", document.read_text(encoding="utf-8"))


def links(document: Path) -> list[tuple[Path, str]]:
    """The file and the heading's anchor (or "") of each link and picture that stays within the project."""
    found = re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", re.sub(r"`[^`\n]*`", "", prose(document)))
    return [((document.parent / name).resolve() if name else document, anchor) for name, anchor in found]


def anchors(document: Path) -> set[str]:
    """The anchors that GitHub makes of a document's headings."""
    headings = re.findall(r"(?m)^#+ (.*)", prose(document))
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_the_index_names_every_document() -> None:
    """The link to the folder of decision records stands for all of them."""
    named = {INDEX} | {target for target, _ in links(INDEX)}
    missing = [str(one.relative_to(ROOT)) for one in DOCUMENTS if not {one, one.parent} & named]
    assert not missing, f"add {missing} to docs/README.md"


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_links_lead_to_a_file_and_its_heading(document: Path) -> None:
    for target, anchor in links(document):
        assert target.exists(), f"{target} does not exist"
        assert not anchor or anchor in anchors(target), f"{target.name} has no heading #{anchor}"


def texts_outside_documents() -> Iterator[tuple[str, str]]:
    """The path and text of each file of the product or its deployment. Python's adjacent strings are joined."""
    packages = [path.parent for path in ROOT.glob("*/__init__.py")]
    for path in (path for package in packages for path in package.rglob("*.py")):
        yield str(path.relative_to(ROOT)), re.sub(r'"\n\s*f?"', "", path.read_text())
    for path in (*ROOT.glob("deploy/**/*"), *ROOT.glob("portal/static/*/*.js"), ROOT / "docker-compose.yml"):
        if path.is_file():
            yield str(path.relative_to(ROOT)), path.read_text()


def test_messages_and_alerts_name_sections_that_exist() -> None:
    """They cite a page as `docs/PAGE.md`, and a section as `docs/PAGE.md, Heading`, with or without quotes."""
    sections = 0
    for where, text in texts_outside_documents():
        for page, cited in re.findall(r"""(docs/\w+\.md)(?:, \\?["']?([A-Z][a-z][^\n]*))?""", text):
            assert (ROOT / page).is_file(), f"{where} names {page}"
            if cited:
                sections += 1
                headings = re.findall(r"(?m)^#+ (.*)", prose(ROOT / page))
                assert cited.startswith(tuple(headings)), f"{where}: {page} has no section {cited!r}"
    assert sections >= 15, "the pattern no longer finds the citations"
