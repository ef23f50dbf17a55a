"""Python environments for tools whose dependencies must stay apart from ours."""

import shutil
import subprocess
import sys
from pathlib import Path

from scripts.install_lock import pip_environment

BUILD = Path(__file__).resolve().parents[3] / "build"


def install(requirements: Path, name: str) -> Path:
    """Install exactly these packages into `build/NAME`, once; return the environment's Python interpreter."""
    stamp, python = BUILD / name / "installed.txt", BUILD / name / "bin" / "python"
    if not stamp.is_file() or stamp.read_bytes() != requirements.read_bytes():
        subprocess.run([sys.executable, "-m", "venv", "--clear", BUILD / name], check=True)
        pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--only-binary=:all:"]
        settings = pip_environment(str(python)) | {"PYTHONPATH": ""}  # pip would take the packages there as installed
        subprocess.run([python, *pip, "--require-hashes", "--no-deps", "-r", requirements], check=True, env=settings)
        shutil.copyfile(requirements, stamp)
    return python
