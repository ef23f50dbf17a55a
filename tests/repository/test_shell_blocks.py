"""Every command in the documents' shell blocks is run by a test, or tests/shell_blocks.toml says why not.

That a test really runs its commands is checked while it runs, by `tests.support.docs.witness`.
"""

import re
import subprocess
import tomllib
from collections import defaultdict
from pathlib import Path

import pytest

from psephos.cli import main
from tests.support.cluster.processes import ROOT
from tests.support.docs import witness
from tests.support.docs.shell_blocks import ShellBlock, all_blocks, blocks_in
from tests.support.docs.witness import LIST, Entry, commands_in, entries, entry_of

PAGE = """# Start

```toml
# a comment, and no heading
```

1. Then:

   ```
   host-1$ .venv/bin/psephos keys list \\
       --json   # a comment
   ```

## Other

    true --indented

```text
a picture
```
"""
# Text that a shell takes as it is: a here-document, an escaped character, or a string in quotes.
LITERAL = re.compile(r"""<<'(\w+)'\n.*?^\1$|\\.|'[^']*'|"(?:\\.|[^"\\])*\"""", re.MULTILINE | re.DOTALL)


def unfit_for_zsh(script: str) -> list[str]:
    """The comments of a script, and its URLs with an unquoted `?`."""
    return re.findall(r"(?<![^\s;&|(])#.*|\S*/\S*(?<!\$)\?\S*", LITERAL.sub("_", script))


def blocks_by_entry() -> dict[Entry | None, dict[ShellBlock, str]]:
    """For each entry, the blocks of which it selects a command, and one such command. None has what nothing selects."""
    found: dict[Entry | None, dict[ShellBlock, str]] = defaultdict(dict)
    for block in all_blocks():
        for command in commands_in(block.text):
            found[entry_of(block, command, entries())].setdefault(block, command)
    return found


def test_every_command_is_run_or_excused() -> None:
    unlisted = [f"{block.document}, {block.heading} $ {line}" for block, line in blocks_by_entry()[None].items()]
    advice = f"let a test run these, and enter it in {LIST}; or begin a block that has no commands with ```text"
    assert not unlisted, "\n".join((advice, *unlisted))


def test_every_entry_selects_something_and_no_excuse_covers_new_blocks() -> None:
    found, keys = blocks_by_entry(), [entry.key for entry in entries()]
    assert len(set(keys)) == len(keys)
    assert [entry.key for entry in entries() if not found[entry]] == [], f"remove these from {LIST}"
    wide = [one.key for one in entries() if one.runner is None and " $ " not in one.key and len(found[one]) > 1]
    assert wide == [], "these excuses cover several blocks: say how their commands begin"
    assert all(tomllib.loads((ROOT / LIST).read_text())["not-run"].values())


def test_every_runner_exists_and_is_watched() -> None:
    for runner in {entry.runner for entry in entries() if entry.runner}:
        file, _, test = runner.partition("[")[0].partition("::")
        wanted = f"def {test}(" if test else f'witness("{file}")'
        assert wanted in (ROOT / file).read_text(), f"{LIST} names {runner}, but {file} has no {wanted}"


def test_no_block_has_a_comment_or_an_unquoted_question_mark() -> None:
    unfit = [f"{one.document}, {one.heading}: {text}" for one in all_blocks() for text in unfit_for_zsh(one.text)]
    advice = "zsh refuses these: move a comment into the text, and quote a URL (CONTRIBUTING.md#blocks-of-commands)"
    assert not unfit, "\n".join((advice, *unfit))


@pytest.mark.parametrize(
    ("script", "unfit"),
    [
        ("psephos status  # each process's state", ["# each process's state"]),
        ("# first\nls", ["# first"]),
        ("ls;# glued", ["# glued"]),
        ("host-5$ curl http://host/ready?max_level=1", ["http://host/ready?max_level=1"]),
        ('curl "$url"/ready?max_level=1', ["_/ready?max_level=1"]),
        ("curl 'http://host/ready?max_level=1' \"http://host/v?id=$id\" http://host/a\\?b", []),
        ('echo ${addresses#,} https://vote.example/v/7#CODE \' # quoted\' "a \\" # quoted" $?', []),
        ("python - <<'END'\nprint(1)  # Python's\nEND\nls # ours", ["# ours"]),
    ],
)
def test_comments_and_question_marks_are_told_from_quoted_text(script: str, unfit: list[str]) -> None:
    assert unfit_for_zsh(script) == unfit


def test_blocks_are_found_however_they_are_written() -> None:
    found = [(block.heading, commands_in(block.text)) for block in blocks_in("page.md", PAGE)]
    assert [(heading, [line.split() for line in lines]) for heading, lines in found] == [
        ("Start", [["psephos", "keys", "list", "--json"]]),
        ("Other", [["true", "--indented"]]),
    ]


@pytest.mark.slow
def test_the_witness_misses_a_command_or_option_that_was_not_run(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(witness, "all_blocks", lambda: tuple(blocks_in("page.md", PAGE)))
    monkeypatch.setattr(witness, "entries", lambda: (Entry("page.md", "runner"),))

    def follow(script: str, *options: str) -> None:
        with witness.witness("runner"):
            subprocess.run(["sh", "-c", script], check=True)
            main(["keys", "list", str(tmp_path), *options])

    follow("true --indented", "--json")
    with pytest.raises(AssertionError, match="Start: psephos keys list"):
        follow("true --indented")
    with pytest.raises(AssertionError, match="Other: true --indented"):
        follow("true  # --indented", "--json")
