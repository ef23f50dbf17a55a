"""Each kind of process ends with an error, and logs why, if one of its background tasks dies."""

import subprocess
import sys

import pytest

from tests.support.cluster.processes import ENVIRONMENT, Cluster

pytestmark = pytest.mark.e2e

WITH_A_BUG = """
import pkgutil, sys
from psephos.cli import main

async def buggy(*_):
    raise AttributeError("a planted bug")

setattr(pkgutil.resolve_name(sys.argv[1]), sys.argv[2], buggy)
sys.exit(main(sys.argv[3:]))
"""


@pytest.mark.parametrize(
    ("owner", "worker", "words"),
    [
        ("light.following.follower:Follower", "_run", "gateway --config gateway/gateway.toml"),
        ("node.p2p.network:PeerNetwork", "_tick_forever", "node --config validator-1/node.toml"),
        ("serving.http.connections:ConnectionGuard", "_sweep", "bootnode --config bootnode/bootnode.toml"),
        ("light.following.pool:Pool", "_watch", "mirror sqlite:///mirror.db --data-dir ."),
    ],
)
def test_a_dead_worker_ends_its_process(cluster: Cluster, owner: str, worker: str, words: str) -> None:
    cluster.psephos("init", *cluster.up_arguments[1:])
    command = [sys.executable, "-P", "-c", WITH_A_BUG, owner, worker, *words.split()]
    done = subprocess.run(
        command, cwd=cluster.data_dir, env=ENVIRONMENT, capture_output=True, text=True, timeout=90, check=False
    )
    assert done.returncode == 1, done.stderr
    assert "cannot go on: buggy ended unexpectedly: a planted bug" in done.stderr
