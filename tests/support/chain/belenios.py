"""Elections that the independent program `belenios-tool` made, and that program as a judge of ours."""

import io
import json
import shutil
import subprocess
import tarfile
import tempfile
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from chain.secret.archive import BLOCK_BYTES, Event, read_archive, read_entry

SAMPLES = Path(__file__).resolve().parents[2] / "data" / "belenios.tar.xz"  # its README.md describes the files


@cache
def _samples() -> dict[str, bytes]:
    """The content of each file in the archive, by its path."""
    with tarfile.open(SAMPLES) as archive:
        return {member.name: file.read() for member in archive if (file := archive.extractfile(member))}


def sample_names(folder: str, ending: str) -> list[str]:
    """The names of the sample files in a folder, without their ending."""
    names = sorted(Path(path).stem for path in _samples() if Path(path).match(f"{folder}/*.{ending}"))
    assert names, f"{SAMPLES.name} has no {folder}/*.{ending}"
    return names


def sample_bytes(path: str) -> bytes:
    return _samples()[path]


def sample_document(path: str) -> Any:
    return json.loads(sample_bytes(path))


def events_of(archive: bytes) -> list[Event]:
    """Raises InvalidArchive."""
    read = io.BytesIO(archive).read
    return list(read_archive(read_entry(read(BLOCK_BYTES)), read))


def ask_belenios(archive: bytes) -> str:
    """Fail if belenios-tool refuses the archive; return what it says. Skips the test unless version 2.5 is on PATH.

    Older versions lack the group Ed25519, and later ones do not wait for their check of the ballots.
    """
    tool = shutil.which("belenios-tool")
    if tool is None or not _run(tool, "--version").stdout.startswith("2.5"):
        pytest.skip("there is no belenios-tool 2.5.1 on PATH")
    with tempfile.TemporaryDirectory() as folder:  # the tool wants a folder with a single archive
        Path(folder, "election.bel").write_bytes(archive)
        done = _run(tool, "election", "verify", "--dir", folder)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
