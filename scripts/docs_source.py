"""Prepares the source of the documentation site in build/docs/source. `make docs` then builds it with Zensical.

The pages are written to be read in the repository, so three things change on the way:
- A file outside docs/ that a page links to is copied into `repository/`, and the link follows it.
- A link to a folder or to a file of code leads to a page that shows it.
- GitHub's Markdown becomes that of Zensical, which needs four spaces in nested lists.
"""

import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PICTURES = (".png", ".svg", ".webp")
UNSEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"
# The pattern also matches code, so that brackets in code are not taken for a link.
_CODE_OR_LINK = re.compile(r"(?ms)^ *```.*?^ *```|`[^`\n]*`|\]\((?!\w+:)(?P<path>[^)#\s]+)")


def place_of(path: Path, root: Path) -> Path:
    """The place of a file or folder of the repository `root` in the site's source, as a relative path."""
    docs = root / "docs"
    place = path.relative_to(docs) if path.is_relative_to(docs) else "repository" / path.relative_to(root)
    if path.is_dir():
        return place / "index.md"
    if path.suffix in (".md", *PICTURES):
        return place
    return place.with_name(place.name.lstrip(".") + ".md")  # Zensical leaves out names that begin with a dot


def page_for(path: Path, root: Path) -> str:
    """The Markdown that shows a document, a folder or a file of code. Its links are relative to the file or folder."""
    if path.suffix == ".md":
        return path.read_text()
    page = "# Decisions\n\n" if path == root / "docs/adr" else f"# `{path.relative_to(root).as_posix()}`\n\n"
    if path.is_file():
        return f"{page}````{path.suffix.lstrip('.')}\n{path.read_text()}````\n"
    files = sorted(file for file in path.rglob("*") if file.is_file() and "__pycache__" not in file.parts)
    for file in files:
        name = file.relative_to(path).as_posix()
        label = file.read_text().partition("\n")[0].removeprefix("# ") if file.suffix == ".md" else name
        page += f"- [{label}]({name})\n"
    return page


def move_links(text: str, path: Path, root: Path) -> tuple[str, list[Path]]:
    """The page for `path` with the site's links, and their targets. Raises ValueError for a broken link."""
    folder = path if path.is_dir() else path.parent
    targets = []

    def moved(found: re.Match[str]) -> str:
        if not found["path"]:
            return found[0]
        target = (folder / found["path"]).resolve()
        if not target.exists() or not target.is_relative_to(root):
            raise ValueError(f"{path.relative_to(root)} links to {found['path']}, which is not in the repository")
        targets.append(target)
        return "](" + os.path.relpath(place_of(target, root), place_of(path, root).parent)

    return _CODE_OR_LINK.sub(moved, text), targets


def prepare(root: Path, source: Path, convert: Callable[[str], str]) -> None:
    """Write all pages of `root`/docs into `source`, and all that they link to. `convert` changes a page's Markdown."""
    waiting = [path for path in (root / "docs").rglob("*.md") if "node_modules" not in path.parts]
    waiting += [root / "docs/adr"]
    while waiting:
        path = waiting.pop()
        copy = source / place_of(path, root)
        if copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix in PICTURES:
            shutil.copyfile(path, copy)
            continue
        text, targets = move_links(page_for(path, root), path, root)
        waiting += targets
        is_searched = path.suffix == ".md" and path.name != "CHANGELOG.md"
        copy.write_text(convert(text) if is_searched else UNSEARCHED + convert(text))


def main() -> None:
    """Write build/docs/source anew."""
    import mdformat  # type: ignore[import-not-found]  # only the site's own environment has it

    source = ROOT / "build/docs/source"
    shutil.rmtree(source, ignore_errors=True)
    prepare(ROOT, source, lambda text: mdformat.text(text, extensions={"gfm", "mkdocs"}))
    shutil.copyfile(ROOT / "docs/site.css", source / "site.css")


if __name__ == "__main__":
    main()
