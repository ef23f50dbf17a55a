"""Runs each process of a network with a release of its own: the last one from the history, or this checkout."""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.cluster.processes import ENVIRONMENT, ROOT
from tests.support.harness.environments import BUILD, install

LAST_RELEASE = "2.5.3"
LAST_COMMIT = "0b22bbc07da406da984db8d193f875710c8c65ac"
WITHIN_S = 180


@dataclass(frozen=True)
class Release:
    """An installed psephos."""

    name: str
    python: Path
    source: Path

    @property
    def environment(self) -> dict[str, str]:
        return ENVIRONMENT | {"PYTHONPATH": f"{self.source}{os.pathsep}{self.source / 'client'}"}

    def run(self, *words: object, code: int = 0) -> str:
        """Run `psephos`, check its exit code, and return all that it printed."""
        return self.run_python("-m", "psephos", *words, code=code)

    def run_python(self, *words: object, code: int = 0) -> str:
        """Run Python with this release's packages, check its exit code, and return all that it printed."""
        line = [str(word) for word in (self.python, "-P", *words)]
        done = subprocess.run(line, env=self.environment, capture_output=True, text=True, timeout=WITHIN_S, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr


CHECKOUT = Release("this checkout", Path(sys.executable), ROOT)


def install_last_release() -> Release:
    """Install it with its own lock file into `build/`, once. Skips the test in a clone without its commit."""
    version = LAST_RELEASE
    commit = LAST_COMMIT
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT)]  # CI runs as root
    if not shutil.which("git") or subprocess.run([*git, "cat-file", "-e", commit], check=False).returncode:
        pytest.skip(f"NOT RUN: git finds no commit {commit[:8]} (release {version}) here: run `git fetch --unshallow`")
    if not (source := BUILD / f"source-{commit[:8]}").is_dir():
        (unpacked := source.with_suffix(".new")).mkdir(parents=True, exist_ok=True)
        archive = subprocess.run([*git, "archive", commit], stdout=subprocess.PIPE, check=True).stdout
        subprocess.run(["tar", "-x", "-f", "-", "-C", unpacked], input=archive, check=True)
        unpacked.rename(source)
    lock = source / "requirements.lock"
    if lock.read_bytes() == (ROOT / "requirements.lock").read_bytes():
        return Release(version, CHECKOUT.python, source)  # these very packages are installed already
    return Release(version, install(lock, f"release-{version}"), source)


class Services:
    """Starts and stops processes by name, as a service manager does. `lines` has the arguments of each one's Python."""

    def __init__(self, logs: Path) -> None:
        self.lines: dict[str, tuple[object, ...]] = {}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.releases: dict[str, Release] = {}  # at each one's last start
        self._logs = logs

    def start(self, name: str, release: Release) -> None:
        self.releases[name] = release
        self._logs.mkdir(exist_ok=True)
        with (self._logs / f"{name}.log").open("a") as log:
            print(f"--- {release.name}", file=log, flush=True)
            line = [str(word) for word in (release.python, "-P", *self.lines[name])]
            # Linux shares the CPU among sessions. In a single one, the whole network would starve on a busy machine.
            self.running[name] = subprocess.Popen(
                line, env=release.environment, stdout=log, stderr=log, start_new_session=True
            )

    def stop(self, name: str) -> None:
        assert self.running[name].poll() is None, f"{name} has ended by itself"
        self.running[name].terminate()
        self.running[name].wait(WITHIN_S)
        del self.running[name]

    def close(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()
