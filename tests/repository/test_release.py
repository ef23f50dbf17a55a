"""A release names one version everywhere, its package is complete, and its lock files serve each supported platform."""

import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from itertools import product
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from serving.version import VERSION

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
PACKAGES = sorted({path.parent.name for path in ROOT.glob("*/__init__.py")} - {"tests", "bench", "scripts"})


@pytest.mark.parametrize(
    ("name", "pattern"),
    [
        ("pyproject.toml", r'^version = "(.*)"'),
        ("client/pyproject.toml", r'^version = "(.*)"'),
        ("Dockerfile", r'image\.version="(.*)"'),
        ("deploy/helm/Chart.yaml", r"^(?:version|appVersion): (.*)"),
        ("docs/guides/kubernetes.md", r"docker build -t psephos:(\S+)"),
    ],
)
def test_every_place_names_the_same_version(name: str, pattern: str) -> None:
    assert set(re.findall(pattern, (ROOT / name).read_text(), re.MULTILINE)) == {VERSION}


@pytest.mark.slow
def test_the_package_holds_every_file_of_the_product(tmp_path: Path) -> None:
    """`pipx install .` and `uv tool install .` install this wheel, while `make up` runs the checkout."""
    for package in PACKAGES:
        shutil.copytree(
            ROOT / package, tmp_path / package, ignore=shutil.ignore_patterns("__pycache__", "node_modules")
        )
    wanted = {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()}
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    build = "from setuptools.build_meta import build_wheel; build_wheel('dist')"
    done = subprocess.run([sys.executable, "-c", build], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    (wheel,) = (tmp_path / "dist").glob(f"psephos-{VERSION}-*.whl")
    with zipfile.ZipFile(wheel) as archive:
        assert wanted - set(archive.namelist()) == set()


@pytest.mark.parametrize("source", ["pyproject.toml", "requirements.lock", "requirements-dev.lock"])
def test_the_fork_of_plyvel_is_used_only_where_it_alone_has_a_wheel(source: str) -> None:
    locked = re.findall(r"^(\w.*) \\$", (ROOT / source).read_text(), re.MULTILINE)
    needs = [Requirement(text) for text in (PROJECT["dependencies"] if source == "pyproject.toml" else locked)]
    platforms = [("linux", "x86_64"), ("linux", "aarch64"), ("darwin", "arm64")]
    for python, (system, machine) in product(("3.11", "3.12", "3.13", "3.14"), platforms):
        here = {"python_version": python, "python_full_version": f"{python}.1"}
        here |= {"sys_platform": system, "platform_machine": machine}
        names = [need.name for need in needs if need.marker is None or need.marker.evaluate(here)]
        is_forked = python >= "3.13" or (python == "3.12" and machine != "x86_64")
        assert [name for name in names if "plyvel" in name] == ["plyvel-next" if is_forked else "plyvel"], here
