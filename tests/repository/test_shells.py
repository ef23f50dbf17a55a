"""`make up`, `make test` and `.venv/bin/psephos` work in shells that are set up for other projects."""

import os
import shlex
import subprocess
import sys
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest

from cluster.processes import ROOT
from tests.support.cluster.organiser import Organiser
from tests.support.cluster.processes import ENVIRONMENT, Cluster, command
from tests.support.harness.checkouts import lock_line, small_checkout, write_files

pytestmark = pytest.mark.slow

UV = Path(sys.executable).with_name("uv")
# The files of another project. It has another version of `thing`, and claims to have ours too.
PROJECT = {
    "uv.toml": '[pip]\ntarget = "elsewhere"\n',
    "versions.txt": "thing==2\nuv==2\n",
    "psephos/__init__.py": "raise SystemExit('not ours')",
    "thing.py": "raise SystemExit('not ours')",
    "ast.py": "raise SystemExit('not ours')",
    "thing-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: thing\nVersion: 1\n",
    "uv-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: uv\nVersion: 1\n",
}
# In these settings, @ stands for that project's folder.
PIP_SHELLS = {
    "user": {"user": "yes", "break-system-packages": "yes"},
    "target": {"target": "@/packages", "platform": "win_amd64", "python-version": "3.8"},
    "prefix": {"prefix": "@/prefix", "root": "@/root"},
    "python": {"python": "@/gone/bin/python", "require-virtualenv": "yes"},
    "versions": {"constraint": "@/versions.txt", "requirement": "@/versions.txt", "no-binary": ":all:"},
    "quiet": {"dry-run": "yes", "quiet": "2"},
}
OTHER_SHELLS = {
    "path": {"PYTHONPATH": "@"},
    "home": {"PYTHONHOME": "@", "PYTHONPLATLIBDIR": "lib128", "PYTHONUSERBASE": "@"},
    "debugging": {"PYTHONINSPECT": "1", "PYTHONWARNINGS": "error", "PYTHONOPTIMIZE": "2", "PYTHONSAFEPATH": "1"},
    "environment": {"VIRTUAL_ENV": "@", "CONDA_PREFIX": "@", "UV_PYTHON": "@/python", "UV_SYSTEM_PYTHON": "1"},
    "uv": {"UV_CONSTRAINT": "@/versions.txt", "UV_OVERRIDE": "@/versions.txt", "UV_EXCLUDE": "@/versions.txt"},
    "uv's file": {"UV_CONFIG_FILE": "@/uv.toml", "UV_NO_BINARY": "1"},
}


def make_up(tmp_path: Path, variables: dict[str, str], in_file: dict[str, str], *, has_uv: bool = True) -> None:
    """Run `make up` in a small checkout. Only the user's pip.conf says where the packages are."""
    project = tmp_path / "project"
    write_files(project, PROJECT)
    checkout = small_checkout(tmp_path / 'it\'s a "clone" for $5')
    starts_uv = f'#!/bin/sh\nexec {shlex.quote(str(UV)) if has_uv else "false"} "$@"\n'
    files = {
        "requirements-installer.lock": lock_line(tmp_path, "uv", starts_uv),
        "requirements.lock": lock_line(tmp_path, "thing"),
        "psephos/__main__.py": "import ast, thing; print(thing.__file__)",
    }
    write_files(checkout, files)
    settings = {"no-index": "yes", "find-links": str(tmp_path)} | in_file
    lines = [f"{name} = {value.replace('@', str(project))}\n" for name, value in settings.items()]
    write_files(tmp_path / "home", {".pip/pip.conf": "[global]\n" + "".join(lines)})
    shell = {name: value.replace("@", str(project)) for name, value in variables.items()}
    shell |= {"PATH": os.defpath, "HOME": str(tmp_path / "home"), "PYTHON": sys.executable}
    before = sorted(project.rglob("*"))

    done = subprocess.run(["make", "up"], cwd=checkout, env=shell, input="", capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[-1].startswith(f"{checkout}/.venv/lib/")
    assert ("pip takes over" not in done.stderr) == has_uv, (checkout / ".venv/install.log").read_text()
    launched = subprocess.run([checkout / ".venv/bin/psephos"], env=shell, input="", capture_output=True, text=True)
    assert (launched.stdout.strip(), launched.stderr) == (done.stdout.splitlines()[-1], "")
    assert sorted(project.rglob("*")) == before
    assert not (tmp_path / "home/.local/lib").exists()


@pytest.mark.parametrize("name", PIP_SHELLS)
def test_pips_variables_choose_neither_place_nor_versions(tmp_path: Path, name: str) -> None:
    variables = {f"PIP_{key.upper().replace('-', '_')}": value for key, value in PIP_SHELLS[name].items()}
    make_up(tmp_path, variables, {})


@pytest.mark.parametrize("has_uv", [True, False], ids=["uv", "pip takes over"])
def test_nor_do_its_files(tmp_path: Path, has_uv: bool) -> None:
    make_up(tmp_path, {}, {key: value for shell in PIP_SHELLS.values() for key, value in shell.items()}, has_uv=has_uv)


def test_pips_files_keep_their_precedence(tmp_path: Path) -> None:
    """`pip config list` would name the system's file last, since it sorts by name."""
    write_files(tmp_path / "system", {"pip/pip.conf": "[global]\nfind-links = /nowhere\n"})
    make_up(tmp_path, {"XDG_CONFIG_DIRS": str(tmp_path / "system")}, {})


@pytest.mark.parametrize("name", OTHER_SHELLS)
def test_variables_of_python_and_uv_do_no_harm(tmp_path: Path, name: str) -> None:
    make_up(tmp_path, OTHER_SHELLS[name], {})


@pytest.fixture
def backend(tmp_path: Path) -> Path:
    """A project with a module for each of ours, of the standard library and of the lock, and with a plugin of pytest.

    Its `sitecustomize` notes the command of each process in which it runs.
    """
    ours = {path.name for path in ROOT.iterdir() if path.is_dir() and any(path.glob("*.py"))} | {"psephos_client"}
    locked = {name for name in packages_distributions() if name.isidentifier()}
    library = {name for name in sys.stdlib_module_names if name in sys.modules}
    names = (ours | locked | library) - {"encodings", "_distutils_hack"}  # these load before any `sitecustomize`
    files = {f"{name}/__init__.py": f"raise SystemExit('the {name} of the backend')" for name in names}
    files["plugin-1.dist-info/METADATA"] = "Metadata-Version: 2.1\nName: plugin\nVersion: 1\n"
    files["plugin-1.dist-info/entry_points.txt"] = "[pytest11]\nplugin = a_missing_module\n"
    files["only_theirs.py"] = ""
    files["sitecustomize.py"] = f"import only_theirs, sys\nwith open({str(tmp_path / 'started')!r}, 'a') as file:\n"
    files["sitecustomize.py"] += "    print(*sys.orig_argv, file=file)\n"
    write_files(tmp_path / "a backend's", files)
    return tmp_path / "a backend's"


def test_a_network_runs_beside_a_backends_modules(backend: Path) -> None:
    with_backend = Cluster(backend.with_name("data"), validators=1)
    with_backend.environment = ENVIRONMENT | {"PYTHONPATH": f"{backend}{os.pathsep}{ROOT}"}
    with with_backend as cluster:
        assert Organiser(cluster, 1).vote(voter_id="ann", choice=0).json()["status"] == "confirmed"
    started = backend.with_name("started").read_text()
    assert [f"psephos {name} " in started for name in ("up", "node", "gateway")] == [True] * 3


def test_make_test_runs_beside_a_backends_modules_and_settings(backend: Path) -> None:
    shell = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "PYTEST"))}
    shell |= {"PYTHONPATH": str(backend), "PYTEST_ADDOPTS": "--cov=backend", "PYTEST_PLUGINS": "a_missing_module"}
    tests = "TESTS=tests/repository/test_samples.py tests/repository/test_site.py -p no:cacheprovider"
    make = ["make", "--assume-old=environment-dev", "test", tests]
    done = subprocess.run(make, cwd=ROOT, env=shell, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "-m pytest" in backend.with_name("started").read_text()


def test_pythonpath_still_chooses_the_release_for_plain_python(tmp_path: Path) -> None:
    release = small_checkout(tmp_path / "release")
    plain = [sys.executable, "-P", "-m", "psephos", "of another release"]
    printed = subprocess.check_output(plain, env=os.environ | {"PYTHONPATH": str(release)}, text=True)
    assert printed == "psephos of another release\n"


def test_commands_print_in_any_locale() -> None:
    assert "…" in subprocess.check_output(command("--help"), env=ENVIRONMENT | {"PYTHONIOENCODING": "ascii"}).decode()
