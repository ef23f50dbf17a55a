"""Reads the blocks of shell commands in the documents, and runs them against a test network."""

import re
import shlex
import subprocess
import textwrap
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster, command, run, with_cluster_ports
from tests.support.docs.documents import DOCUMENTS

SHELLS = ("", "sh", "bash", "shell", "console")  # so a block of anything else must name its language, such as `text`
INTERACTIVE = {"bash": ("bash", "--norc", "-i"), "zsh": ("zsh", "-f", "-i")}
_PART = re.compile(
    r"^#+ (?P<heading>[^\n]*)"
    r"|^ *```(?P<language>\w*)[^\n]*\n(?P<fenced>.*?)^ *```"
    r"|(?<=\n\n)(?P<indented>(?:    [^\n]*\n)+)",
    re.MULTILINE | re.DOTALL,
)


class ShellBlock(NamedTuple):
    """A block of commands. `document` is a path from the repository's root, and `heading` the last one above it."""

    document: str
    heading: str
    text: str


def blocks_in(document: str, text: str) -> Iterator[ShellBlock]:
    """The shell blocks of a Markdown text, fenced or indented."""
    heading = ""
    for part in _PART.finditer(text):
        if part["heading"]:
            heading = part["heading"]
        elif part["indented"] or part["language"] in SHELLS:
            yield ShellBlock(document, heading, textwrap.dedent(part["indented"] or part["fenced"]))


@cache
def all_blocks() -> tuple[ShellBlock, ...]:
    """The shell blocks of all documents."""
    return tuple(
        block for path in DOCUMENTS for block in blocks_in(path.relative_to(ROOT).as_posix(), path.read_text())
    )


def blocks_under(heading: str) -> list[str]:
    """The texts of the shell blocks under a heading, in whichever document that is."""
    found = [block for block in all_blocks() if block.heading == heading]
    documents = {block.document for block in found}
    assert len(documents) == 1, f"expected one document with commands under {heading!r}, but found {documents}"
    return [block.text for block in found]


def run_block(text: str, cluster: Cluster, folder: Path) -> str:
    """Run commands in bash, up to the first that fails, and return what they print.

    The default ports become those of `cluster`, and `psephos up` returns once its network runs.
    """
    ports = " ".join(f"--{name}-port {port}" for name, port in cluster.ports.items())
    ours = shlex.join(command())
    psephos = f'psephos() {{ if [ "$1" = up ]; then {ours} "$@" --detach {ports}; else {ours} "$@"; fi; }}\n'
    return run(["bash", "-euo", "pipefail", "-c", psephos + with_cluster_ports(cluster, text)], folder, within_s=280)


def paste(
    text: str, shell: str, folder: Path, environment: Mapping[str, str] = ENVIRONMENT
) -> subprocess.CompletedProcess[str]:
    """Type commands into a new interactive `shell`, "bash" or "zsh". As for a reader, a failure does not end it.

    The result has the exit code of the last command. Prompts are in its `stderr`.
    """
    return subprocess.run(
        INTERACTIVE[shell],
        input=text,
        cwd=folder,
        env={**environment, "HISTFILE": ""},
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
        start_new_session=True,  # or the shell would take over the terminal of the tests
    )
