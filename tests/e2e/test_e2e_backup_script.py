"""The nightly backup, against real validators. Its hosts are folders; tests/netns runs it between machines."""

import hashlib
import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.support.cluster.processes import ENVIRONMENT, ROOT, Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(sys.platform != "linux", reason="NOT RUN: it needs GNU's tools")]

# Runs a command in a host's folder, after the shell code in FAULT. No health check is answered.
SSH = """#!/bin/bash
command=${*: -1}
exec bash -c "curl() { false; }; ${FAULT:-:}; ${command/\\/srv\\/psephos/$HOSTS/${*: -2:1}}"
"""
FAULTS = {
    "KiB free": "df() { echo 1000; }",
    "its checksums": 'psephos() { command psephos "$@"; echo >> "$2/chain/CURRENT"; }',
    "only 0 blocks": """psephos() { command psephos "$@"; sed -i 's/"height": [0-9]*/"height": 0/' "$2"/*.json; }""",
}


def back_up(folder: Path, code: int, **variables: str) -> str:
    settings = {"VALIDATORS": "a b", "GATEWAYS": "b", "KEEP": "2", "ARCHIVES": f"{folder}/saved"}
    places = {"METRICS": str(folder), "HOSTS": str(folder), "PATH": f"{folder}{os.pathsep}{ENVIRONMENT['PATH']}"}
    environment = ENVIRONMENT | settings | places | variables
    done = subprocess.run(
        [ROOT / "deploy/backup/backup.sh"], env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == code, done.stderr
    assert not list(folder.glob("?/.backup"))
    return done.stderr


def holding(folder: Path, member: str) -> list[Path]:
    found = []
    for path in folder.rglob("*.tgz"):
        with tarfile.open(path) as archive:
            if member in archive.getnames():
                found.append(path.relative_to(folder))
    return found


def test_it_saves_what_it_can_and_evicts_no_good_archive(cluster: Cluster, tmp_path: Path) -> None:
    cluster.up()
    election = {"election_id": 7, "title": "Keys", "options": ["a", "b"], "voter_key": "random"}
    cluster.http.post(f"{cluster.gateway_url}/api/elections", json=election, headers={"Prefer": "wait=20"})
    for place, name in (("a/validator", "validator-1"), ("b/validator", "validator-2"), ("b/gateway", "gateway")):
        (tmp_path / place).parent.mkdir(exist_ok=True)
        (tmp_path / place).symlink_to(cluster.data_dir / name)
    (tmp_path / "a/backups/monday").mkdir(parents=True)
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    saved = tmp_path / "saved"
    metric = tmp_path / "psephos-backup.prom"
    for _ in range(2):
        back_up(tmp_path, 0)
    cluster.verb("kill", "validator-1")
    assert "validator-1" in back_up(tmp_path, 0)
    assert [len(list((saved / name).iterdir())) for name in ("chain", "validators/a", "gateways/b")] == [2, 2, 2]
    assert {path.stat().st_mode & 0o777 for path in saved.rglob("*.tgz")} == {0o600}
    assert metric.stat().st_mode & 0o777 == 0o644
    assert holding(saved, "gateway/election-keys/7.key") == [Path("gateways/b.tgz")]
    assert {path.parts[0] for path in holding(saved, "gateway/master.secret")} == {"gateways"}
    assert not holding(saved, "backups/monday")
    by_hand = subprocess.check_output(["grep", "-Ef", ROOT / "deploy/backup.patterns"], input=b"backups/latest")
    assert by_hand, "the commands of release 2.1.0 would archive no chain"

    def last_good() -> dict[Path, bytes]:
        paths = (metric, saved / "chain.tgz", *saved.glob("chain/*"), *saved.glob("validators/a/*"))
        return {path: path.read_bytes() for path in paths}

    before = last_good()
    others = set(saved.glob("gateways/b/*"))
    (tmp_path / "a/validator/node.key").unlink()
    for reason, fault in FAULTS.items():
        told = back_up(tmp_path, 1, FAULT=fault)
        assert reason in told
        assert "NOT saved: a chain." in told
    assert last_good() == before
    assert others.isdisjoint(saved.glob("gateways/b/*"))


# Host `a` has a chain of one file. Host `hung` accepts connections, but its commands never end.
HOSTILE_SSH = r"""#!/bin/bash
echo "${*: -2:1}" >> "$HOSTS/called"
case "${*: -2}" in
    hung*) exec sleep 600 ;;
    *health*) echo '{"height": 424242, "height": 1}' ;;
    *"du -sk"*) echo 1 ;;
    *"df -k"*) echo 999999999 ;;
    *"psephos backup"*) cd "$HOSTS/a" && find * ! -type d | tar -czT - ;;
esac
"""


@pytest.fixture
def hostile_host(tmp_path: Path) -> Path:
    (tmp_path / "ssh").write_text(HOSTILE_SSH)
    (tmp_path / "ssh").chmod(0o755)
    copy = tmp_path / "a/backups/latest"
    (copy / "chain").mkdir(parents=True)
    (copy / "chain/CURRENT").touch()
    (copy / "backup.json").write_text(json.dumps({"height": 1, "sha256": "0x" + hashlib.sha256().hexdigest()}))
    return tmp_path / "a"


@pytest.mark.parametrize("planting", ["mkdir validator; touch validator/node.toml", "ln -s /etc backups/latest/chain"])
def test_a_chain_carries_no_other_files_to_a_new_host(hostile_host: Path, tmp_path: Path, planting: str) -> None:
    back_up(tmp_path, 1, VALIDATORS="a", GATEWAYS="")
    good = (tmp_path / "saved/chain.tgz").read_bytes()
    subprocess.run(["sh", "-c", planting], cwd=hostile_host, check=True)
    assert "not part of a chain" in back_up(tmp_path, 1, VALIDATORS="a", GATEWAYS="")
    assert (tmp_path / "saved/chain.tgz").read_bytes() == good


@pytest.mark.usefixtures("hostile_host")
def test_a_host_cannot_name_another_to_call(tmp_path: Path) -> None:
    back_up(tmp_path, 1, VALIDATORS="a", GATEWAYS="")
    assert set((tmp_path / "called").read_text().split()) == {"a"}


@pytest.mark.usefixtures("hostile_host")
def test_a_hung_host_does_not_stop_the_others(tmp_path: Path) -> None:
    impatient = '#!/bin/bash\n[[ ${*: -2:1} == hung ]] && set -- "${@/#10m/0.1}"\ncommand -p timeout "$@"\n'
    (tmp_path / "timeout").write_text(impatient)
    (tmp_path / "timeout").chmod(0o755)
    back_up(tmp_path, 1, VALIDATORS="hung a", GATEWAYS="")
    assert (tmp_path / "saved/chain.tgz").exists()
