"""A disk that loses power on command. `python -m tests.power.disk` fails aloud if this machine cannot mount one."""

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.cluster.processes import ROOT

NEEDS = "it needs /dev/fuse, the right to mount, and Debian's packages fuse3 and python3-pyfuse3"


@dataclass
class Disk:
    """The disk that is mounted at `root`."""

    root: Path
    server: subprocess.Popen[str]

    def ask(self, method: str, *arguments: object) -> Any:
        """Call a method of `tests.power.filesystem.Power`. Raises OSError if the file system has ended."""
        print(json.dumps([method, *arguments], default=str), file=self.server.stdin, flush=True)
        if not (line := self.server.stdout and self.server.stdout.readline()):
            raise OSError(f"the file system has ended: {NEEDS}")
        return json.loads(line)


@contextmanager
def mounted(root: Path, seed: int = 1) -> Iterator[Disk]:
    """Mount an empty disk at a new folder. Raises OSError."""
    root.mkdir()
    words, pipe = ["/usr/bin/python3", "-m", "tests.power.filesystem", str(root), str(seed)], subprocess.PIPE
    with subprocess.Popen(words, cwd=ROOT, stdin=pipe, stdout=pipe, text=True, start_new_session=True) as server:
        (disk := Disk(root, server)).ask("settle")
        yield disk


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, suppress(OSError), mounted(Path(folder, "disk")):
        sys.exit()
    sys.stderr.write(f"power cuts: NOT RUN: FUSE is missing: {NEEDS}\n")
    sys.exit(3)  # a crash exits with 1
