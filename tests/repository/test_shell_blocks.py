"""Every command in the documents' shell blocks is run by a test, or tests/shell_blocks.toml says why not.

That a test really runs its commands is checked while it runs, by `tests.support.docs.witness`.
"""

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
