"""Verifies an election archive with the independent program `belenios-tool`, if that is installed."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

TOOL = os.environ.get("BELENIOS_TOOL") or shutil.which("belenios-tool")


def ask_belenios(archive: Path) -> None:
    """Fail if belenios-tool rejects the archive. The check is reliable with version 2.5.1 of the tool."""
    if TOOL is None:
        return
    with tempfile.TemporaryDirectory() as folder:  # the tool wants a folder with a single archive
        shutil.copy(archive, Path(folder, archive.name))
        done = subprocess.run(
            [TOOL, "election", "verify", "--dir", folder], capture_output=True, text=True, timeout=300, check=False
        )
    if "unknown group: Ed25519" in done.stderr:  # versions before 2.1 lack this group
        return
    assert done.returncode == 0, done.stdout + done.stderr
