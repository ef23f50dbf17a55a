"""scripts/environment.sh must reject an unsuitable Python with a clear error, and do nothing if nothing has changed."""

import os
import platform
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import pytest
from packaging.specifiers import SpecifierSet

from cluster.processes import ROOT
from tests.support.harness.checkouts import small_checkout

WITHOUT_VENV = f'case "$2" in *ensurepip*) exit 1 ;; esac; exec "{sys.executable}" "$@"'


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A small checkout, whose name contains a space and a quote."""
    return small_checkout(tmp_path / "it's a clone")


def run(checkout: Path, python: str, kind: str = "runtime") -> subprocess.CompletedProcess[str]:
    """Run the script with only the system's tools, and those that the test has put beside the checkout."""
    environment = {**os.environ, "PYTHON": python, "PIP_NO_INDEX": "1", "PATH": f"{checkout.parent}/bin:{os.defpath}"}
    script = checkout / "scripts" / "environment.sh"
    return subprocess.run(["sh", script, kind], env=environment, capture_output=True, text=True, check=False)


def fake(folder: Path, script: str) -> str:
    path = folder / "python"
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return str(path)


def tool(checkout: Path, name: str, script: str) -> None:
    (folder := checkout.parent / "bin").mkdir(exist_ok=True)
    Path(fake(folder, script)).rename(folder / name)


@pytest.mark.parametrize(
    ("system", "library", "name"),
    [("MINGW64_NT-10.0 x86_64", "", "Windows"), ("Darwin x86_64", "", "Intel Mac"), ("Linux x86_64", "musl", "Alpine")],
)
def test_a_platform_without_wheels_is_sent_to_docker(checkout: Path, system: str, library: str, name: str) -> None:
    tool(checkout, "uname", f"echo {system}")
    tool(checkout, "ldd", f"echo {library} libc >&2; exit 1")
    done = run(checkout, sys.executable)
    (line,) = done.stderr.splitlines()
    assert (done.returncode, name in line, "docker compose up" in line) == (1, True, True)


@pytest.mark.parametrize("lacking", ["venv", "Python"])
def test_uv_steps_in_and_demands_hashes(checkout: Path, tmp_path: Path, lacking: str) -> None:
    folder = Path(sys.executable).parent
    if not (folder / "uv").exists():
        pytest.skip("uv is not installed")
    pythons = Path(sys.executable).resolve().parent  # only uv finds these
    tool(checkout, "uv", f'PATH="{pythons}" UV_OFFLINE=1 UV_NO_CACHE=1 exec "{folder}/uv" "$@"')
    for name in ("python3.11", "python3.12", "python3.13", "python3.14", "python3", "python"):
        tool(checkout, name, "exit 1")
    python = fake(tmp_path, WITHOUT_VENV) if lacking == "venv" else ""
    (checkout / "requirements-installer.lock").write_text("")
    done = run(checkout, python)
    assert done.stdout.endswith("/uv\npsephos: .venv is ready\n"), done.stderr
    (checkout / "requirements.lock").write_text("six==1.16.0\n")
    assert "--require-hashes" in run(checkout, python).stderr


def test_missing_python_is_reported_in_one_line(checkout: Path) -> None:
    tool(checkout, "uname", "echo Linux x86_64")
    done = run(checkout, "/nowhere/python3.11")
    assert done.returncode == 1
    assert done.stderr.startswith("psephos: Python 3.11 to 3.14 is needed and was not found: install it")
    assert "uv python install 3.13" in done.stderr
    assert done.stderr.count("\n") == 1


def test_a_wrong_python_is_named_with_its_version(checkout: Path, tmp_path: Path) -> None:
    python = fake(tmp_path, 'case "$2" in *write*) echo 3.9.2 >&3 ;; *) exit 1 ;; esac')
    done = run(checkout, python)
    assert done.returncode == 1
    assert f"was not found ({python} is 3.9.2)" in done.stderr
    assert done.stderr.count("\n") == 1


@pytest.mark.skipif(bool(shutil.which("uv", path=os.defpath)), reason="the system's uv cannot be hidden")
def test_missing_venv_module_is_reported_with_its_package(checkout: Path, tmp_path: Path) -> None:
    python = fake(tmp_path, WITHOUT_VENV)
    done = run(checkout, python)
    assert done.returncode == 1
    assert f"{python} lacks the venv module" in done.stderr
    assert f"apt install python{sys.version_info[0]}.{sys.version_info[1]}-venv" in done.stderr
    assert done.stderr.count("\n") == 1


@pytest.mark.slow
def test_environment_is_built_once_works_anywhere_and_is_rebuilt_when_moved(checkout: Path, tmp_path: Path) -> None:
    (checkout / "requirements.lock").write_text(f"six==1.16.0 --hash=sha256:{'0' * 64}\n")
    done = run(checkout, sys.executable)  # fails, since no package index is available
    assert "making .venv" in done.stdout
    for failed in (done, run(checkout, sys.executable)):  # an incomplete environment must not pass as complete
        assert failed.returncode == 1
        assert "installing the locked packages failed" in failed.stderr

    (checkout / "requirements.lock").write_text("")
    done = run(checkout, sys.executable)
    assert done.returncode == 0, done.stderr
    assert "making .venv" not in done.stdout
    called = subprocess.run([checkout / ".venv/bin/psephos", "up", "a b"], capture_output=True, text=True, cwd=tmp_path)
    assert called.stdout == "psephos up a b\n", called.stderr

    assert run(checkout, sys.executable).stdout == ""
    assert "making" not in run(checkout, sys.executable, "dev").stdout
    assert run(checkout, sys.executable).stdout == "", "what serves the tests serves the network"

    moved = checkout.rename(tmp_path / "elsewhere")
    assert "making .venv" in run(moved, sys.executable).stdout
    called = subprocess.run([moved / ".venv/bin/psephos", "x"], capture_output=True, text=True, cwd=tmp_path)
    assert called.stdout == "psephos x\n"
    assert "making .venv" in run(moved, pretending(tmp_path, (3, 13, 99))).stdout, "PYTHON names another version"


@pytest.mark.slow
def test_the_environment_is_ready_only_once_our_imports_succeed(checkout: Path) -> None:
    (checkout / "portal/mount.py").write_text("import a_missing_package")
    for failed in (run(checkout, sys.executable), run(checkout, sys.executable)):
        assert (failed.returncode, "is ready" in failed.stdout) == (1, False)
        assert "No module named 'a_missing_package'" in failed.stderr
    (checkout / "portal/mount.py").write_text("")
    assert run(checkout, sys.executable).stdout == "psephos: .venv is ready\n"


def test_a_link_to_the_environment_of_another_tree_is_left_alone(checkout: Path, tmp_path: Path) -> None:
    """If `.venv` is a symlink to another checkout's environment, rebuilding it would destroy that environment."""
    theirs = tmp_path / "theirs"
    (theirs / "bin").mkdir(parents=True)
    (checkout / ".venv").symlink_to(theirs)
    done = run(checkout, sys.executable)
    assert (done.returncode, done.stdout) == (1, "")
    assert "is a symlink, but not to a virtual environment" in done.stderr
    python = theirs / "bin" / "python"
    python.symlink_to(sys.executable)
    done = run(checkout, sys.executable)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert python.is_symlink()


@pytest.mark.slow
def test_symlinked_environment_of_this_checkout_is_kept_up_to_date(checkout: Path, tmp_path: Path) -> None:
    assert run(checkout, sys.executable).returncode == 0
    elsewhere = (checkout / ".venv").rename(tmp_path / "elsewhere")
    (checkout / ".venv").symlink_to(elsewhere)
    assert run(checkout, sys.executable).stdout == ""
    (checkout / "requirements.lock").write_text(f"six==1.16.0 --hash=sha256:{'0' * 64}\n")
    assert [run(checkout, sys.executable).returncode for _ in range(2)] == [1, 1], "half-made, it is not whole"
    (checkout / "requirements.lock").write_text("# another\n")
    done = run(checkout, sys.executable)
    assert (done.returncode, done.stdout) == (0, "psephos: .venv is ready\n"), done.stderr
    assert (checkout / ".venv").is_symlink()


def test_python_3_11_is_refused_where_leveldb_has_no_wheel_for_it(checkout: Path, tmp_path: Path) -> None:
    tool(checkout, "uname", "echo Darwin arm64")
    done = run(checkout, pretending(tmp_path, (3, 11, 99)))
    assert done.returncode == 1
    assert done.stderr.startswith("psephos: Python 3.12 to 3.14 is needed")


@pytest.mark.slow
@pytest.mark.parametrize("minor", [10, 11, 12, 13, 14, 15])
def test_exactly_the_declared_pythons_are_accepted(checkout: Path, tmp_path: Path, minor: int) -> None:
    tool(checkout, "uname", "echo Linux x86_64")
    declared = SpecifierSet(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"])
    assert ("making .venv" in run(checkout, pretending(tmp_path, (3, minor, 99))).stdout) == (f"3.{minor}" in declared)


def free_threaded(folder: Path) -> str:
    """A Python that claims to be free-threaded."""
    claim = "import sysconfig; sysconfig.get_config_vars()['Py_GIL_DISABLED'] = 1"
    claim += f"; sysconfig.get_path = lambda _: '{folder}'"  # else a faulty script would install into a real Python
    return fake(folder, f'[ "$1" = -c ] && exec "{sys.executable}" -c "{claim}; $2"; [ "$2" = pip ]')


def test_a_free_threaded_python_does_not_fit(checkout: Path, tmp_path: Path) -> None:
    python = free_threaded(tmp_path)
    done = run(checkout, python)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"was not found ({python} is {platform.python_version()} free-threaded)" in done.stderr


@pytest.mark.slow
def test_a_free_threaded_environment_is_replaced_and_uv_makes_none(checkout: Path, tmp_path: Path) -> None:
    (checkout / ".venv/bin").mkdir(parents=True)
    python = free_threaded(tmp_path)
    shutil.copy(python, checkout / ".venv/bin")
    for name in ("python3.11", "python3.12", "python3.13", "python3.14", "python3", "python"):
        tool(checkout, name, "exit 1")
    venv = shlex.quote(str(checkout / ".venv"))
    with_gil = f'"{sys.executable}" -m venv --clear --without-pip {venv}'
    tool(checkout, "uv", f'case "$*" in *+gil*) {with_gil} ;; venv*) cp "{python}" {venv}/bin ;; esac')
    done = run(checkout, "")
    assert done.stdout.endswith("/uv\npsephos: .venv is ready\n"), done.stderr
    assert (checkout / ".venv/pyvenv.cfg").exists()


@pytest.mark.slow
def test_a_python_that_prints_is_understood(checkout: Path, tmp_path: Path) -> None:
    """A usercustomize.py runs in the Python that makes .venv, and a sitecustomize.py also in .venv."""
    prints = "import atexit; print('hello', end=''); atexit.register(print, 'bye')\n"
    python = fake(tmp_path, f'echo hello; "{sys.executable}" "$@" && echo bye')
    assert f"({platform.python_version()})\n" in run(checkout, python).stdout
    assert run(checkout, python).stdout == "", "it is the same Python, so .venv stays"
    (site,) = checkout.glob(".venv/lib/*/site-packages")
    (site / "prints.pth").write_text(prints)
    (site / "psephos.pth").unlink()
    (checkout / "requirements.lock").write_text("# another\n")
    done = run(checkout, python)
    assert (done.returncode, (site / "psephos.pth").exists()) == (0, True), done.stderr


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can be two users")
def test_another_users_environment_is_named() -> None:
    with tempfile.TemporaryDirectory() as folder:  # other users cannot enter `tmp_path`
        checkout = small_checkout(Path(folder))
        (checkout / ".venv/lib").mkdir(parents=True)
        for path in (checkout, checkout / ".venv"):
            os.chown(path, 12345, 12345)
        script = ["sh", str(checkout / "scripts/environment.sh")]
        done = subprocess.run(script, user=12345, group=12345, cwd=folder, capture_output=True, text=True)
    assert f"{checkout}/.venv/lib belongs to user root: " in done.stderr
    assert done.stderr.endswith(f"sudo chown -R 12345:12345 '{checkout}/.venv/'\n")


def pretending(folder: Path, version: tuple[int, int, int]) -> str:
    """A Python that claims this version, and fails to make an environment."""
    return fake(folder, f'[ "$1" = -c ] && exec "{sys.executable}" -c "import sys; sys.version_info = {version}; $2"')
