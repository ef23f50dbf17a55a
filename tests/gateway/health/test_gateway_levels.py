"""Degradation levels 1 (healthy) to 5 (no disk) under load: no vote is lost, counted twice or confirmed early."""

import asyncio
import errno
import logging
import os
import shutil
from collections import Counter
from pathlib import Path

import pytest

from chain.contracts.elections import storage
from gateway.outbox import journal as durability
from gateway.outbox.check import check_journal
from gateway.outbox.disk import Disk
from tests.support.gateway.network import Caller, Network, until


class FailingDisk(Disk):
    """A real disk whose folders can be made to fail."""

    def __init__(self) -> None:
        self.failing: set[str] = set()
        self._open: dict[int, Path] = {}

    def _check(self, path: Path) -> None:
        if path.parent.name in self.failing:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    def create(self, path: Path) -> int:
        self._check(path)
        descriptor = super().create(path)
        self._open[descriptor] = path
        return descriptor

    def sync(self, descriptor: int) -> None:
        self._check(self._open[descriptor])
        super().sync(descriptor)


class Load:
    """Sends votes without a pause, and remembers the responses."""

    def __init__(self, api: Caller) -> None:
        self._api = api
        self._number = 0
        self.statuses: dict[str, str] = {}  # voter → the status that the gateway returned
        self.levels: Counter[int] = Counter()
        self.refused = 0
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> "Load":
        self._tasks = [asyncio.create_task(self._vote()) for _ in range(4)]
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        for outcome in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome

    async def _vote(self) -> None:
        while True:
            self._number += 1
            voter = f"v{self._number}"
            response = await self._api.vote(voter, 0, wait=0.2, transaction_id=f"t-{voter}")
            shown = response.json()
            if response.status_code == 503:
                assert shown["code"] == "not-durable", shown
                self.refused += 1
            else:
                assert response.status_code in (200, 202), response.text
                self.statuses[voter] = shown["status"]
                self.levels[shown["level"]] += 1
                assert ("warning" in shown) == (shown["level"] >= 3)
            await asyncio.sleep(0.01)


async def enter(api: Caller, load: Load, level: int) -> None:
    """Wait until `/ready` shows `level`. For levels 1 to 4, also wait until responses to new votes show that level."""
    seen = load.levels[level]
    deadline = asyncio.get_running_loop().time() + 30
    while True:
        ready = await api.get("/ready")
        if ready.json()["level"] == level and (level == 5 or load.levels[level] > seen + 3):
            break
        assert asyncio.get_running_loop().time() < deadline, f"level {level} is not seen: {ready.text}"
        await asyncio.sleep(0.02)
    assert ready.status_code == (503 if level == 5 else 200)
    for most in range(1, 5):
        response = await api.get("/ready", max_level=most)
        if response.json()["level"] == level:
            assert response.status_code == (200 if level <= most else 503)


@pytest.mark.slow
async def test_every_level_is_entered_and_left_under_load(
    network: Network, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(durability, "RECOVER_INTERVAL_S", 0.1)
    monkeypatch.setattr(durability, "RETRY_INTERVAL_S", 0.1)
    caplog.set_level(logging.INFO)
    disk = FailingDisk()
    async with network.gateway(disk=disk) as (gateway, api):
        assert (await api.vote("first", wait=20)).status_code == 200
        async with Load(api) as load:
            await enter(api, load, 1)
            network.proxies[2].alive = False
            await enter(api, load, 2)
            network.proxies[1].alive = False
            network.mining = False  # no quorum, so the chain stops
            await enter(api, load, 3)
            disk.failing = {"journal"}
            await enter(api, load, 4)
            disk.failing = {"journal", "spool"}
            await enter(api, load, 5)
            await until(lambda: load.refused > 3, "votes are refused", 20)
            disk.failing = {"journal"}
            await enter(api, load, 4)
            disk.failing = set()
            await enter(api, load, 3)
            network.proxies[1].alive = network.mining = True
            await enter(api, load, 2)
            network.proxies[2].alive = True
            await enter(api, load, 1)
        await until(lambda: gateway.outbox.pending_count == 0, "everything is delivered", 30)
        for voter in load.statuses:
            status = await api.get("/api/votes/transaction-status", transaction_id=f"t-{voter}", election_id=1)
            assert status.json()["status"] == "confirmed", status.text
    state = network.node.chain.state()
    election = storage.read_election(state, 1)
    assert election is not None
    total = storage.read_turnout(state, election).voters
    # Each of the 4 callers may have been cancelled with a vote in flight, and those votes may be counted too.
    assert len(load.statuses) + 1 <= total <= len(load.statuses) + 1 + 4
    said = [record.getMessage() for record in caplog.records if record.name == "gateway.health.level"]
    assert {line.split(":")[0] for line in said} == {f"level {level}" for level in range(1, 6)}
    report = check_journal(network.folder / "gateway" / "journal")
    assert report.waiting == 0
    assert report.records["ballot final"] > 0


@pytest.mark.slow
async def test_vote_stays_pending_while_only_one_of_three_validators_runs(
    network: Network,
) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("first", wait=20)
        network.proxies[1].alive = network.proxies[2].alive = network.mining = False
        await until(lambda: gateway.health.level() == 3, "level 3", 20)
        response = await api.vote("ann", wait=0.3, transaction_id="ann's")
        assert (response.status_code, response.json()["status"]) == (202, "pending")
        await until(lambda: len(network.node.mempool) == 1, "it is in the living one's mempool", 20)
        status = await api.get("/api/votes/transaction-status", transaction_id="ann's", election_id=1)
        assert (status.json()["status"], status.json()["source"]) == ("pending", "journal")
        assert check_journal(network.folder / "gateway" / "journal").waiting == 1
        result = (await api.get("/api/votes/results", election_id=1)).json()
        assert (result["total"], result["pending"]) == (1, 1), "what waits is counted apart"
        network.proxies[1].alive = network.proxies[2].alive = network.mining = True
        await until(lambda: gateway.outbox.pending_count == 0, "delivered", 20)
        assert (await api.vote("ann", transaction_id="ann's")).json()["status"] == "confirmed"


async def test_results_without_validators_are_the_last_proven_ones(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("ann", 1, wait=20)
        fresh = (await api.get("/api/votes/results", election_id=1)).json()
        network.kill_all()
        await until(lambda: gateway.health.level() == 3, "level 3", 20)
        old = (await api.get("/api/votes/results", election_id=1)).json()
        assert (old["stale"], old["source"], old["as_of_block"]) == (True, "journal", fresh["as_of_block"])
        assert old["results"] == fresh["results"]
    async with network.gateway() as (_, api):  # starts without validators, and remembers its records
        again = (await api.get("/api/votes/results", election_id=1)).json()
        assert (again["stale"], again["total"]) == (True, 1)
        unknown = await api.get("/api/votes/transaction-status", transaction_id="?", election_id=1)
        assert unknown.status_code == 503, "nobody can know"
    shutil.rmtree(network.folder / "gateway")
    async with network.gateway() as (_, api):
        assert (await api.get("/api/votes/results", election_id=1)).status_code == 503
