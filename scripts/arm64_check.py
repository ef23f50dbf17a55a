"""Holds a secret election on a network of x86-64 and arm64 validators: `arm64_check.py ARM64_PYTHON`."""

import subprocess  # nosec B404 # it asks the other Python for its processor
import sys
import tempfile
from pathlib import Path

from cluster.network import Process, require
from cluster.processes import ProcessTable
from gateway.elections.demos import SECRET_ELECTION
from scripts.compose_check import hold_secret_election, verify_record
from tests.support.cluster.processes import Cluster, until

BALLOTS = 40
WITHIN_S = 600  # emulation is slow


class Arm64Table(ProcessTable):
    """Starts processes with the Python of the command line."""

    def command(self, process: Process, config: Path) -> list[str]:
        return [sys.argv[1], *super().command(process, config)[1:]]


def check(cluster: Cluster) -> None:
    """With one validator of each kind left, every block needs both, and so does the count. A failed check raises."""
    cluster.psephos("init", "--dev", *cluster.up_arguments[1:])
    table = Arm64Table(cluster.data_dir)
    url = cluster.gateway_url
    emulated = table.start(require(cluster.data_dir).named("validator-2"))
    try:
        until(lambda: cluster.height(2) >= 0, WITHIN_S, "the arm64 validator answers")
        cluster.up("--ready-timeout-s", str(WITHIN_S))
        demo = f"{url}/api/elections/{SECRET_ELECTION}"
        until(lambda: cluster.http.get(demo).json().get("takes_ballots"), WITHIN_S, "the trustees have their key")
        cluster.kill("validator-3")
        verify_record(url, cluster.http.get(f"{url}/genesis.json").text, hold_secret_election(url, BALLOTS))
        if table.alive("validator-2") != emulated:
            sys.exit("arm64: validator-2 is no longer the emulated process")
    except Exception as error:
        error.add_note(cluster.logs())
        raise
    finally:
        table.stop(["validator-2"])
        cluster.destroy()


if __name__ == "__main__":
    machine = subprocess.check_output([sys.argv[1], "-c", "import os; print(os.uname().machine)"])  # nosec B603 # no shell
    if machine != b"aarch64\n":
        sys.exit(f"arm64: {sys.argv[1]} runs on {machine.decode().strip()}, expected aarch64")
    with tempfile.TemporaryDirectory() as folder:
        check(Cluster(Path(folder, "data")))
    print("arm64: validators of both processors have counted a secret election together")  # noqa: T201
