"""Reads the steps of a tutorial, pastes them into a shell, and compares what they print with what the page shows."""

import re
import shlex
import sys
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.processes import ROOT, Cluster, command, run, with_cluster_ports

TUTORIALS = [
    ROOT / "docs" / "tutorials" / f"{name}.md"
    for name in ("cluster", "voting-backend", "anchoring", "node", "breaking")
]
_STEP = re.compile(r"^```sh\n(.*?)^```\n\n```text\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# What differs from one network to the next. Each pattern's first group stays, and the rest of its match is masked.
_VARIABLE = (
    r"()(0x)?[0-9a-f]{4,}…[0-9a-f]*|0x[0-9a-fA-F]{40,}",  # hashes and addresses, whole or shortened
    r'("tracker": )"[^"]+"',
    r'("validator": "validator-)\d',  # whichever has taken the transaction first
    r"(127\.0\.0\.1:)\d+",
    r'("round": "0x)\d',  # on a busy machine, a proposer can be late
    r"(is final: )[23](?= of its 3 )",  # a certificate has all seals that arrived in time
    r'((?:[Hh]eight|[Bb]lock|block_number|number|pid)"?:? "?)(0x[0-9a-f]+|\d+)',
    r"(?m)^(bootnode|validator-\d|gateway) +\d+ +(\d+|–)",  # the process id and height in `psephos status`
    r"()\d+(\.\d+)? m?s\b",
    r"()\d{4}-\d\d-\d\d[T ][\d:.]+",
)


class Step(NamedTuple):
    """A block of commands, and the output that the page shows for it. There, `…` stands for any text."""

    commands: str
    shown: str


def steps_of(tutorial: Path) -> list[Step]:
    """The steps of a tutorial, in order."""
    return [Step(*found) for found in _STEP.findall(tutorial.read_text())]


def is_as_shown(shown: str, printed: str) -> bool:
    """Whether an output is the shown one, but for hashes, addresses, heights, seals, times and white space."""
    for pattern in _VARIABLE:
        shown = re.sub(pattern, r"\1#", shown)
        printed = re.sub(pattern, r"\1#", printed)
    parts = (re.escape(" ".join(part.split())) for part in shown.split("…"))
    return re.fullmatch(".*".join(parts), " ".join(printed.split())) is not None


class Terminal:
    """A shell in a stand-in for the checkout: the folder that holds the `data` of a test's network."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._folder = cluster.data_dir.parent
        self._add_environment(".venv", python=[sys.executable], psephos=command())
        self._add_environment("build/backend", python=[sys.executable])
        (self._folder / "shell-state").write_text("")

    def _add_environment(self, name: str, **programs: list[str]) -> None:
        folder = self._folder / name / "bin"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "activate").write_text(f"PATH={shlex.quote(str(folder))}:$PATH\n")
        for program, words in programs.items():
            (folder / program).write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
            (folder / program).chmod(0o755)

    def paste(self, commands: str) -> str:
        """Run commands, and return all that they print. Variables and functions are kept for the next ones."""
        script = (
            "exec 2>&1; set -a; . ./shell-state\n"
            f"{with_cluster_ports(self._cluster, commands)}"
            "{ export -p; declare -f; } > shell-state"
        )
        return run(["bash", "-c", script], self._folder, within_s=280)
