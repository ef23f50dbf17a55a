"""Tests the gateway's whole API on a real network: with schemathesis, and under crashes."""

import asyncio
import itertools
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from rich.console import Console

from cluster.network import require
from cluster.processes import ProcessTable, stop_all
from laboratory.chaos.chaos import Chaos
from laboratory.chaos.injector import Injector
from laboratory.chaos.load import Load
from laboratory.plan import Fault, Plan
from tests.support.cluster.processes import ROOT, Cluster, until

pytestmark = pytest.mark.e2e

ORDERS = list(itertools.permutations(("gateway", "validator-1", "validator-2")))
STEP_S = 0.7  # time between two kills, and between two starts
EXAMPLES = os.environ.get("PSEPHOS_SCHEMATHESIS_EXAMPLES", "15")  # use 1000 for a thorough run


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    one = Cluster(tmp_path_factory.mktemp("gateway") / "data")
    one.up()
    yield one
    one.destroy()


def level(cluster: Cluster) -> int:
    try:
        return int(cluster.http.get(f"{cluster.gateway_url}/ready").json()["level"])
    except httpx.HTTPError:
        return 0


@pytest.mark.hypothesis
def test_schemathesis_finds_nothing(shared: Cluster, pytestconfig: pytest.Config) -> None:
    until(lambda: level(shared) == 1, 30, "all validators are there")
    command = [str(Path(sys.executable).with_name("st")), "--config-file", str(ROOT / "tests" / "schemathesis.toml")]
    command += ["run", f"{shared.gateway_url}/openapi.json", "-c", "all", "-n", EXAMPLES]
    command += ["--phases", "examples,coverage,fuzzing", "--request-timeout", "30"]
    seed = pytestconfig.getoption("hypothesis_seed")
    command += ["--generation-deterministic"] if seed is None else ["--seed", seed, "--generation-database", "none"]
    folder = shared.data_dir.parent
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=3600, check=False)
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-1000:]


async def test_guarantees_hold_in_each_order_of_killing_gateway_and_validators(cluster: Cluster) -> None:
    """The gateway and the validators are killed in each order, under load, and restarted in reverse order.

    Each response to a caller is compared with each validator's disk. By default, the test runs three of the six orders.
    If PSEPHOS_LONG is set, it runs all six.
    """
    await asyncio.to_thread(cluster.up)
    network, table = require(cluster.data_dir), ProcessTable(cluster.data_dir)
    orders = ORDERS if os.environ.get("PSEPHOS_LONG") else [ORDERS[0], ORDERS[2], ORDERS[3]]

    async def disturb(injector: Injector, _: Load) -> None:
        for order in orders:
            await asyncio.to_thread(until, lambda: level(cluster) == 1, 60, "all are back")
            now_s = injector._now_s()
            begins = [now_s + STEP_S * place for place in range(1, len(order) + 1)]
            plan = [
                Fault("kill", (name,), at_s, STEP_S * (2 * (len(order) - place) + 1))
                for place, (name, at_s) in enumerate(zip(order, begins, strict=True), 1)
            ]
            await injector.run(plan)

    try:
        chaos = Chaos(network, table, Console(quiet=True))
        result = await chaos.run(disturb, Plan(seed=5, duration_s=1, rate=20), clients=4)
        folder = str(cluster.data_dir / "gateway")
        await asyncio.to_thread(until, lambda: level(cluster) == 1, 60, "all are back")
    finally:
        await asyncio.to_thread(stop_all, table, network)
    assert not result.violations, "\n".join(map(str, result.violations))
    assert [one.fault.nodes[0] for one in sorted(result.injected, key=lambda one: one.ended_s or 0)] == [
        name for order in orders for name in reversed(order)
    ]
    assert len({request.outcome for request in result.load.requests}) > 2, "answers were of several kinds"
    await asyncio.to_thread(cluster.psephos, "journal", "verify", folder)
