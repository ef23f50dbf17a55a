"""A checkout is the same on every system, and sends nobody to somebody else's package."""

import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.processes import ROOT

pytestmark = pytest.mark.skipif(not (shutil.which("git") and (ROOT / ".git").exists()), reason="this is no git clone")


def git(*words: str) -> str:
    done = subprocess.run(["git", "-c", "safe.directory=*", *words], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode in (0, 1), done.stderr  # 1: grep has found nothing
    return done.stdout


def test_a_checkout_on_windows_has_the_same_bytes(tmp_path: Path) -> None:
    windows, linux = tmp_path / "windows", tmp_path / "linux"
    git("-c", "core.autocrlf=true", "-c", "core.symlinks=false", "checkout-index", "--all", f"--prefix={windows}/")
    git("-c", "core.autocrlf=false", "-c", "core.symlinks=true", "checkout-index", "--all", f"--prefix={linux}/")
    names = git("ls-files", "-z").split("\0")[:-1]
    assert not [name for name in names if (windows / name).read_bytes() != (linux / name).read_bytes()]


def test_no_text_installs_psephos_by_its_name() -> None:
    """That name on PyPI is not ours."""
    assert not git("grep", "-nE", r"""(pipx?|tool) install ['"]?psephos""")
