"""scripts/install_lock.py gives uv the settings of pip, and lets pip take over. install-check.sh runs the real uv."""

import json
import os
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from scripts import install_lock
from tests.support.harness.checkouts import lock_line

pytestmark = pytest.mark.slow

# It notes how it was called, and fails.
UV = """#!python
import json, os, sys
with open("called.json", "w") as file:
    json.dump([sys.argv, dict(os.environ)], file)
sys.exit(2)
"""
PIP_CONF = """[global]
index-url = https://overruled.invalid/simple
proxy = http://proxy.invalid:3128
no-index = yes
[install]
index-url = https://user:secret@index.invalid/simple
extra-index-url =
    https://one.invalid/simple
    https://two.invalid/simple
cert = overruled.pem
[download]
proxy = http://not-for-install.invalid
"""


@pytest.mark.parametrize("has_hash", [True, False])
def test_uv_gets_the_settings_of_pip_and_pip_takes_over_with_hashes(tmp_path: Path, has_hash: bool) -> None:
    (tmp_path / "requirements-installer.lock").write_text(lock_line(tmp_path, "uv", UV))
    line = lock_line(tmp_path, "thing")
    (tmp_path / "requirements.lock").write_text(line if has_hash else line.split()[0])
    (tmp_path / "pip.conf").write_text(PIP_CONF)
    environment = {
        "PATH": os.environ["PATH"],
        "PIP_CONFIG_FILE": str(tmp_path / "pip.conf"),
        "PIP_CERT": "ours.pem",
        "PIP_FIND_LINKS": f"{tmp_path} {tmp_path / 'missing'}",
    }
    venv.create(tmp_path / "venv", symlinks=True)
    command = ["venv/bin/python", install_lock.__file__, "requirements.lock", "--target", "installed"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "pip takes over" in done.stdout
    assert (done.returncode == 0) == (tmp_path / "installed/thing.py").exists() == has_hash, done.stderr

    words, variables = json.loads((tmp_path / "called.json").read_text())
    assert {"--require-hashes", "--no-index", "--no-config", "--target"} <= set(words)
    assert "secret" not in " ".join(words)
    expected = {
        "UV_INDEX_URL": "https://user:secret@index.invalid/simple",
        "UV_EXTRA_INDEX_URL": "https://one.invalid/simple https://two.invalid/simple",
        "UV_FIND_LINKS": str(tmp_path),
        "HTTPS_PROXY": "http://proxy.invalid:3128",
        "SSL_CERT_FILE": "ours.pem",
    }
    assert {name: variables.get(name) for name in expected} == expected


def test_pips_settings_are_read_although_its_python_prints(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sitecustomize.py").write_text("import atexit; print('hello', end=''); atexit.register(print, 'bye')")
    (tmp_path / "pip.conf").write_text("[global]\nretries = 17\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.delenv("PIP_RETRIES", raising=False)
    assert install_lock.pip_environment(sys.executable)["PIP_RETRIES"] == "17"
