"""The documentation site has every page, and all that its pages link to. `make docs` itself checks the built site."""

import re
import tomllib
from pathlib import Path

import pytest

from scripts.docs_source import prepare
from tests.support.docs.documents import DOCUMENTS, ROOT


def test_the_navigation_has_every_page_once() -> None:
    """Decision records are left out: the site lists them on a page that it makes from their folder."""
    navigation = tomllib.loads((ROOT / "zensical.toml").read_text())["project"]["nav"]
    listed = re.findall(r"'(?!repository/|adr/)([\w/-]+\.md)'", str(navigation))
    docs = ROOT / "docs"
    pages = [path.relative_to(docs).as_posix() for path in DOCUMENTS if path.is_relative_to(docs)]
    assert sorted(listed) == sorted(page for page in pages if not page.startswith("adr/")), "see nav in zensical.toml"


def test_no_page_shows_a_picture_from_another_host() -> None:
    assert [path.name for path in DOCUMENTS if re.search(r"!\[[^\]]*\]\(\w+:|```mermaid", path.read_text())] == []


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_linked_files_are_copied_in_and_links_follow_them(tmp_path: Path) -> None:
    guide = "[threats](../../SECURITY.md#top), [all](../../examples), `x[0](y)`, [web](https://a.example)"
    write(tmp_path / "docs", {"adr/1.md": "# First\n", "guides/a.md": guide})
    write(tmp_path, {"examples/service.py": "print(1)\n", ".env.example": "A=1\n", "unlinked.md": ""})
    write(tmp_path, {"SECURITY.md": "[back](./docs/guides/a.md), [settings](.env.example)"})
    source = tmp_path / "source"
    prepare(tmp_path, source, str)
    pages = {path.relative_to(source).as_posix(): path.read_text() for path in source.rglob("*.md")}
    assert pages["guides/a.md"] == (
        "[threats](../repository/SECURITY.md#top), [all](../repository/examples/index.md), `x[0](y)`, "
        "[web](https://a.example)"
    )
    assert pages["repository/SECURITY.md"] == "[back](../guides/a.md), [settings](env.example.md)"
    assert "[service.py](service.py.md)" in pages["repository/examples/index.md"]
    assert "print(1)" in pages["repository/examples/service.py.md"]
    assert "[First](1.md)" in pages["adr/index.md"]
    assert "repository/unlinked.md" not in pages


def test_a_link_to_nothing_ends_the_build(tmp_path: Path) -> None:
    write(tmp_path / "docs", {"adr/1.md": "# First\n\n[gone](../gone.md)"})
    with pytest.raises(ValueError, match=r"adr/1\.md links to \.\./gone\.md"):
        prepare(tmp_path, tmp_path / "source", str)
