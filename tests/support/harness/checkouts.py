"""Small checkouts and wheels, with which the installation is tested without a package index."""

import hashlib
import shutil
import zipfile
from pathlib import Path

from cluster.processes import ROOT

# In place of the product: what scripts/environment.sh imports, and a command that prints its arguments.
MODULES = {
    "portal/mount.py": "",
    "psephos/__init__.py": "",
    "psephos/cli.py": "def build_parser(): pass",
    "psephos/__main__.py": "import sys; print('psephos', *sys.argv[1:])",
}


def write_files(folder: Path, files: dict[str, str]) -> None:
    """Write texts by their relative paths."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def small_checkout(folder: Path) -> Path:
    """Make a checkout with our scripts and empty locks. It has no lock for uv, so pip takes over."""
    write_files(folder, MODULES | {"requirements.lock": "", "requirements-dev.lock": "# dev\n"})
    shutil.copytree(ROOT / "scripts/ours_first", folder / "scripts/ours_first")
    for name in ("Makefile", "scripts/environment.sh", "scripts/install_lock.py"):
        shutil.copy(ROOT / name, folder / name)
    return folder


def lock_line(folder: Path, name: str, script: str = "") -> str:
    """Write a wheel with an empty module and a script into `folder`, and return its line for a lock file."""
    path, info = folder / f"{name}-1-py3-none-any.whl", f"{name}-1.dist-info"
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr(f"{name}.py", "")
        wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n")
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
        executable = zipfile.ZipInfo(f"{name}-1.data/scripts/{name}")
        executable.external_attr = 0o100755 << 16
        wheel.writestr(executable, script)
    return f"{name}==1 --hash=sha256:{hashlib.sha256(path.read_bytes()).hexdigest()}\n"
