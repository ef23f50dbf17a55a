"""Cuts the power of real validators and a gateway under load. `psephos chaos`' checker judges what they have kept."""

import asyncio
import os
import random
import re
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path

import pytest
from rich.console import Console

from cluster.network import require
from cluster.probe import wait_for_start
from cluster.processes import ProcessTable, stop_all
from laboratory.chaos.chaos import Chaos
from laboratory.chaos.injector import Injector
from laboratory.chaos.load import Load
from laboratory.plan import Plan
from node.storage.leveldb import LevelDB
from node.storage.pruning import KEEP_MIN
from node.storage.store import Store
from serving.disk.files import write_atomically
from tests.power.disk import Disk
from tests.power.tree import LOSSES, Loss
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = [pytest.mark.power, pytest.mark.timeout(1_800)]

VALIDATORS = ("validator-1", "validator-2", "validator-3")
ALL = (*VALIDATORS, "gateway")
GUARD, LEVELDB, JOURNAL = r"/guard$", r"/chain/\d+\.log$", r"\.journal$"
ALARM = re.compile(r".*(?:lost or out of date|signed two different|is damaged|lacks its share|\bfork\b|Traceback).*")
WITHIN_S = 180


class Site:
    """A network on a disk that can lose power. Its logs lie beside the processes' folders, so no cut touches them."""

    def __init__(self, disk: Disk, cluster: Cluster) -> None:
        self.disk, self.cluster = disk, cluster
        self._network, self._table = require(cluster.data_dir), ProcessTable(cluster.data_dir)
        self._errors: list[str] = []

    def run(self, script: Callable[[], None]) -> list[str]:
        """Run `script` while ballots and anchors arrive. Returns each promise that was broken."""

        async def disturb(injector: Injector, load: Load) -> None:
            self._load = load
            with injector.holding(ALL):
                await asyncio.to_thread(self.wait_for, "ok")
                await asyncio.to_thread(script)

        chaos = Chaos(self._network, self._table, Console(quiet=True))
        try:
            result = asyncio.run(chaos.run(disturb, Plan(seed=1, duration_s=0, rate=30), clients=6, waits_s=(0, 0, 1)))
        finally:
            stop_all(self._table, self._network)
        return [*self._errors, *map(str, result.violations), *ALARM.findall(self.logs())]

    def logs(self) -> str:
        return "".join(self._table.log_file(name).read_text() for name in ALL)

    def wait_for(self, outcome: str) -> None:
        """Wait until ten more requests have had this outcome."""
        requests, first = self._load.requests, len(self._load.requests)
        until(lambda: sum(one.outcome == outcome for one in requests[first:]) >= 10, WITHIN_S, f"ten are {outcome}")

    def cut(self, names: Sequence[str], during: str = "", loss: Loss = "all", passed: int = 0) -> None:
        """Cut the power of these processes (see `Power.cut`). Each validator must keep the blocks that it has shown."""
        heights = {name: self.cluster.height(int(name[-1])) for name in names if name in VALIDATORS}
        alive = {name: identity for name in names if (identity := self._table.alive(name))}
        assert len(alive) == len(names), self.cluster.logs()
        pids = {f"data/{name}": identity.pid for name, identity in alive.items()}
        assert self.disk.ask("cut", during, pids, loss, passed), f"nothing syncs {during}"
        self._table.wait_gone(alive.values())
        self.disk.ask("restore")
        for name, height in heights.items():
            with tempfile.TemporaryDirectory() as folder:  # opening would repair what the node must repair itself
                copy = shutil.copytree(self.cluster.data_dir / name / "chain", Path(folder, "chain"))
                with closing(LevelDB(copy)) as database:
                    if height >= 0 and Store(database).header(height) is None:
                        self._errors.append(f"{name} has lost block {height}, which it had shown")

    def start(self, names: Sequence[str]) -> None:
        for name in names:
            self._table.start(self._network.named(name))

    def recover(self, names: Sequence[str]) -> None:
        """Start these processes, and wait until they are ready and records are confirmed."""
        self.start(names)
        wait_for_start(self._table, list(map(self._network.named, names)), lambda health: health.ready, WITHIN_S)
        self.wait_for("ok")

    def cut_one_validator(self) -> None:
        """Its peers remember what it has signed, so they find a guard that has forgotten something."""
        self.cut(VALIDATORS[:1], "validator-1" + GUARD)
        self.recover(VALIDATORS[:1])

    def cut_gateway_in_outage(self) -> None:
        """The gateway loses power while its journal alone has the records that it has acknowledged."""
        self.cut(VALIDATORS, LEVELDB, "some")
        self.wait_for("pending")
        self.cut(["gateway"], JOURNAL)
        self.recover(ALL)


@pytest.fixture
def site(disk: Disk) -> Iterator[Site]:
    """Three validators that prune and are trustees, and a gateway; all in their first life."""
    cluster = Cluster(disk.root / "data")
    in_process(None, "init", "--dev", *cluster.up_arguments[1:])
    for file in cluster.data_dir.glob("validator-*/node.toml"):
        write_atomically(file, file.read_text().replace("keep_states = 0", f"keep_states = {KEEP_MIN}"))
    try:
        cluster.up()
        yield Site(disk, cluster)
    finally:
        cluster.destroy()


class SecretElection:
    """Casts secret ballots, and counts those that the gateway has acknowledged. None of them is sent again."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self.organiser, self.counts = cluster, Organiser(cluster, 5).create(), [0, 0, 0]

    def cast(self) -> None:
        for choice in (0, 1, 1, 2, 2, 2):
            body = {"election_id": 5, "voter_id": f"voter {sum(self.counts)}", "choice": choice}
            url = self._cluster.gateway_url + "/api/votes/submit"
            self._cluster.http.post(url, json=body, headers={"prefer": "wait=0"}).raise_for_status()
            self.counts[choice] += 1


def test_nothing_acknowledged_is_lost(site: Site) -> None:
    def script() -> None:
        secret = SecretElection(site.cluster)
        site.cut_one_validator()
        secret.cast()
        site.cut_gateway_in_outage()
        assert secret.organiser.count() == secret.counts

    assert site.run(script) == []


@pytest.mark.long
def test_cuts_at_random_while_pruning_and_during_a_count(site: Site) -> None:
    def script() -> None:
        secret = SecretElection(site.cluster)
        for _ in range(int(os.environ.get("CUTS", "12"))):
            secret.cast()
            names = random.choice((ALL, ALL, VALIDATORS, ["gateway"], random.sample(ALL, 2)))
            site.cut(names, random.choice((GUARD, LEVELDB, JOURNAL, "")), random.choice(LOSSES))
            site.recover(names)
        until(lambda: site.cluster.height(1) > KEEP_MIN + 20, 2 * WITHIN_S, "there are states to prune")
        for passed in range(3):  # pruning writes its mark, deletes, and removes the mark
            site.cut(VALIDATORS[:1])
            site.start(VALIDATORS[:1])
            site.cut(VALIDATORS[:1], "validator-1" + LEVELDB, "some", passed)
            site.recover(VALIDATORS[:1])
        assert "pruned states below" in site.logs()
        secret.cast()
        closing_url = f"{site.cluster.gateway_url}{secret.organiser.path}/close"
        site.cut(VALIDATORS)  # so that the count cannot begin before the next cut waits for it
        site.cluster.http.post(closing_url, json={}, headers={"prefer": "wait=0"}).raise_for_status()
        site.start(VALIDATORS)
        site.cut(ALL, r"trustee\.json", "some", passed=1)
        site.recover(ALL)
        until(lambda: secret.organiser.results()["counted"], WITHIN_S, "the election is counted")
        assert [row["count"] for row in secret.organiser.results()["results"]] == secret.counts

    assert site.run(script) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("paths", "script", "error"),
    [
        (JOURNAL + r"|/\.?END", Site.cut_gateway_in_outage, "acknowledged"),  # an intact END would stop the start
        (GUARD, Site.cut_one_validator, "lost or out of date"),
        (LEVELDB, Site.cut_one_validator, "has lost block"),
    ],
    ids=["journal", "guard", "LevelDB"],
)
def test_a_missing_sync_is_caught(site: Site, paths: str, script: Callable[[Site], None], error: str) -> None:
    site.disk.ask("ignore", paths)
    assert error in "\n".join(site.run(lambda: script(site)))
