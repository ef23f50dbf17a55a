"""Holds each test to the commands of the documents that tests/shell_blocks.toml says it runs.

While such a test runs, every process that it starts is noted, and every `psephos` command that it runs in its own
process. Afterwards, each of its commands must be among these, with all its subcommands, options and URLs' paths.
Values (files, hosts, numbers) are not compared, since a test must put in its own.
"""

import os
import re
import subprocess
import tomllib
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any, NamedTuple

import pytest

from psephos import cli
from tests.support.cluster.processes import ROOT
from tests.support.docs.shell_blocks import ShellBlock, all_blocks
from tests.support.harness.system import needs_curl

LIST = "tests/shell_blocks.toml"


class Entry(NamedTuple):
    """A line of the list. `runner` is the test that runs the commands which `key` selects; None if they are excused."""

    key: str
    runner: str | None


@cache
def entries() -> tuple[Entry, ...]:
    """All lines of the list."""
    listed = tomllib.loads((ROOT / LIST).read_text())
    run = [Entry(key, runner) for runner, keys in listed["run"].items() for key in keys]
    return (*run, *(Entry(key, None) for key in listed["not-run"]))


def commands_in(script: str) -> list[str]:
    """The lines of a shell script, joined where they are continued, without prompts, comments and loops' frames."""
    lines = (re.sub(r"^[\w-]*\$ |(^|\s)#.*", "", line).strip() for line in script.replace("\\\n", " ").splitlines())
    return [line.replace(".venv/bin/", "") for line in lines if not re.fullmatch(r"|for .*; do|done", line)]


def entry_of(block: ShellBlock, command: str, among: Sequence[Entry]) -> Entry | None:
    """The entry that selects a command: that with the longest beginning, and then a document before a heading."""
    places = ("*", block.heading, block.document)
    ranks = {}
    for entry in among:
        place, _, beginning = entry.key.partition(" $ ")
        if place in places and command.startswith(beginning):
            ranks[entry] = (len(beginning), places.index(place))
    return max(ranks, key=ranks.__getitem__, default=None)


def _words(command: str) -> set[str]:
    """The programs, subcommands, options and URLs' paths of a command."""
    parts = re.split(r"""[\s$()"';=]+""", command)
    paths = re.findall(r"://[^/\s]+(/[a-z/.-]*)", command)
    return {part for part in parts if re.fullmatch(r"-{0,2}[a-z][a-z-]*", part)} | set(paths)


def is_among(command: str, seen: Sequence[str]) -> bool:
    """Whether one of the `seen` command lines is this command of a document."""
    if not (wanted := _words(command)):  # such as `parts=()`, or the last line of a JSON body
        return any(command in line for line in seen)
    # A test's own value may hold the document's: `validator` in /tmp/validator-1.
    return any(wanted <= _words(line).union(re.findall("[a-z]+", line), re.findall("[a-z-]+", line)) for line in seen)


@contextmanager
def noting_commands() -> Iterator[list[str]]:
    """Collect the command lines that this process runs. A shell's script counts line by line."""
    seen: list[str] = []
    start, run_here = subprocess.Popen.__init__, cli._report_errors

    def noted_start(self: subprocess.Popen[Any], args: Any, *more: Any, **options: Any) -> None:
        start(self, args, *more, **options)
        words = [str(args)] if isinstance(args, str | os.PathLike) else [str(word) for word in args]
        if os.path.basename(words[0]) in ("sh", "bash"):
            seen.extend(commands_in(words[-1]))
        else:
            seen.append(" ".join(words))

    def noted_run(command: str, words: Sequence[str], *more: Any) -> int:
        seen.append(" ".join(("psephos", *words)))
        return run_here(command, words, *more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess.Popen, "__init__", noted_start)
        patch.setattr(cli, "_report_errors", noted_run)
        yield seen


def _commands_of(runner: str) -> Iterator[tuple[ShellBlock, str]]:
    for block in all_blocks():
        for command in commands_in(block.text):
            if (entry := entry_of(block, command, entries())) and entry.runner == runner:
                yield block, command


@contextmanager
def witness(runner: str) -> Iterator[None]:
    """Raise AssertionError if the body ends without having run each command that the list gives to `runner`."""
    with noting_commands() as seen:
        yield
    missing = [
        f"{block.document}, {block.heading}: {command}"
        for block, command in _commands_of(runner)
        if not is_among(command, seen)
    ]
    assert not missing, f"{LIST} says that {runner} runs these commands, but it has not:\n" + "\n".join(missing)


def _runner_of(item: pytest.Item) -> str | None:
    """A test with parameters is held to its commands in each case, unless the list names one case."""
    names = (item.nodeid, item.nodeid.partition("[")[0])
    return next((entry.runner for entry in entries() if entry.runner in names), None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, None, None]:
    if (runner := _runner_of(item)) and any("curl" in _words(command) for _, command in _commands_of(runner)):
        item.add_marker(needs_curl)
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    runner = _runner_of(item)
    if runner is None:
        return (yield)
    with witness(runner):
        return (yield)
