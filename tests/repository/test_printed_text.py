"""Searches the product's code for text that would not be printed as it is, and for commands that cannot be pasted."""

import ast
import re
from collections.abc import Iterator

import pytest

from cluster.console import make_console
from tests.support.cluster.processes import ROOT

PACKAGES = "bootnode chain cluster connectors gateway laboratory light node portal psephos serving".split()  # noqa: SIM905
SOURCES = {path.relative_to(ROOT).as_posix(): path for package in PACKAGES for path in (ROOT / package).rglob("*.py")}
# A command up to a value that is filled in. A backquote, colon, comma, semicolon or full stop would have ended it.
OPEN_COMMAND = re.compile(r"(?:`|: |^\s*|\brun )(?:psephos|docker|kubectl|chmod|chown|mv|cp|rm) [^`:;,]*$")
# The names of values that may hold blanks or other characters that a shell reads.
FOREIGN = re.compile(r"path|folder|dir\b|file|\bout\b|config|plan|parent|\bkey\b|url|label|title|guard|database", re.I)


def unquoted(source: str) -> Iterator[str]:
    """The values that an f-string puts into a command without `shell_word` or `shlex`."""
    for text in ast.walk(ast.parse(source)):
        before = ""
        for part in text.values if isinstance(text, ast.JoinedStr) else ():
            if isinstance(part, ast.Constant):
                before += str(part.value)
                continue
            value = ast.unparse(part)
            if OPEN_COMMAND.search(before) and FOREIGN.search(value) and not re.search("shell_word|shlex", value):
                yield f"{part.lineno}: {before[-40:]}{value}"
            before += "X"


def test_the_search_finds_an_unquoted_path() -> None:
    assert next(unquoted('f"in {folder}: `psephos down --data-dir {folder}` or {path}"')).endswith("-dir {folder}")
    assert not list(unquoted('f"`psephos down --data-dir {shell_word(folder)}` stops {folder}"'))


@pytest.mark.slow
def test_every_path_in_a_printed_command_is_quoted() -> None:
    assert [f"{name}:{found}" for name, path in SOURCES.items() for found in unquoted(path.read_text())] == []


def test_only_one_place_makes_a_console_and_nothing_counts_on_markup() -> None:
    markup = re.compile(r"\b_?Console\(|markup=True|from_markup|\[/(bold|dim|red|green|yellow)\b")
    assert [name for name, path in SOURCES.items() if markup.search(path.read_text())] == ["cluster/console.py"]


def test_the_console_prints_text_as_it_is(capsys: pytest.CaptureFixture[str]) -> None:
    text = r"my data[old] [/red] \[x] :smile:"
    make_console().print(text)
    assert capsys.readouterr().out == f"{text}\n"
