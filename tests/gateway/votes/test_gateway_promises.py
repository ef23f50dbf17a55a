"""Until a record is on disk, the gateway does not acknowledge it, and does not report conflicts with it."""

import asyncio
import errno
import os
import threading
import uuid

import pytest

from gateway.config import ValidatorCallsConfig
from gateway.elections.contents import Content
from gateway.outbox.disk import Disk
from gateway.outbox.entry import Entry
from gateway.votes import casting
from light.checking.records import Anchor
from tests.support.gateway.network import Network, until


class HeldDisk(Disk):
    """A real disk whose syncs can be blocked. A blocked sync fails when it is released."""

    def __init__(self) -> None:
        self.holds = False
        self.released = threading.Event()

    def sync(self, descriptor: int) -> None:
        if self.holds:
            assert self.released.wait(60)
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        super().sync(descriptor)


@pytest.mark.slow
@pytest.mark.parametrize("road", ["one", "batch"])
async def test_ballot_that_was_not_stored_causes_no_conflict(
    network: Network, road: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = HeldDisk()
    async with network.gateway(disk=disk) as (gateway, api):
        assert (await api.vote("early", wait=20)).status_code == 200
        await until(lambda: gateway.journal.oldest_received_at_ms() is None, "the disk has nothing to do")
        came, keep = list[Content](), casting._BallotBox.store

        def noted(box: casting._BallotBox, made: Content) -> casting.Cast:
            came.append(made)
            return keep(box, made)

        monkeypatch.setattr(casting._BallotBox, "store", noted)
        disk.holds = True
        first = asyncio.create_task(api.vote("ann", 0, wait=0, transaction_id="t"))
        await until(lambda: len(came) == 1, "the first is on its way to the disk")
        if road == "one":
            same_voter = api.vote("ann", 1, wait=0)
            same_name = api.vote("bob", 1, wait=0, transaction_id="t")
        else:
            same_voter, same_name = (
                api.post("/api/votes/batch", {"votes": [{"election_id": 1, "choice": 1} | vote]}, Prefer="wait=0")
                for vote in ({"voter_id": "ann"}, {"voter_id": "bob", "transaction_id": "t"})
            )
        others = [asyncio.create_task(one) for one in (same_voter, same_name)]
        await until(lambda: len(came) == 3, "the others have come")
        disk.released.set()
        responses = await asyncio.gather(first, *others)
        assert [(one.status_code, one.json()["code"]) for one in responses] == [(503, "not-durable")] * 3
        assert gateway.outbox.pending_count == 0
        disk.holds = False
        await until(lambda: gateway.health.level() <= 2, "the disk is back", 20)
        assert (await api.vote("ann", 1, wait=20)).status_code == 200


@pytest.mark.slow
async def test_root_that_was_not_stored_causes_no_conflict(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = HeldDisk()
    body = {"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
    async with network.gateway(disk=disk) as (gateway, api):
        came, take = list[Anchor](), gateway.anchors.add

        def noted(anchor: Anchor) -> tuple[Entry[Anchor], bool]:
            came.append(anchor)
            return take(anchor)

        monkeypatch.setattr(gateway.anchors, "add", noted)
        disk.holds = True
        first = asyncio.create_task(api.post("/v1/anchor", body))
        await until(lambda: gateway.outbox.pending_count == 1, "the first is on its way to the disk")
        other = asyncio.create_task(api.post("/v1/anchor", body | {"merkle_root": "cd" * 32}))
        await until(lambda: any(one.merkle_root[0] == 0xCD for one in came), "the other has come")
        disk.released.set()
        responses = await asyncio.gather(first, other)
        assert [(one.status_code, one.json()["code"]) for one in responses] == [(503, "not-durable")] * 2
        disk.holds = False
        await until(lambda: gateway.health.level() <= 2, "the disk is back", 20)
        assert (await api.post("/v1/anchor", body | {"merkle_root": "cd" * 32})).status_code == 202


@pytest.mark.slow
async def test_validators_that_hang_keep_no_caller_waiting(network: Network) -> None:
    """If validators accept calls but never answer, the gateway asks other validators or relies on its journal."""
    loop = asyncio.get_running_loop()
    rpc = ValidatorCallsConfig(probe_interval_ms=50, poll_ms=300, resend_ms=150, timeout_ms=1000)
    async with network.gateway(rpc=rpc) as (gateway, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        network.proxies[0].hangs = True
        await until(lambda: gateway.pool.reachable_count() == 2, "one is found to hang", 20)
        begin = loop.time()
        for _ in range(5):
            unknown = await api.get("/api/votes/transaction-status", election_id=1, transaction_id="nobody's")
            assert unknown.json()["status"] == "unknown"
        assert loop.time() - begin < 4, "who hangs is not asked each time"
        for proxy in network.proxies:
            proxy.hangs = True
        begin = loop.time()
        made = {"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
        assert (await api.post("/v1/anchor", made)).status_code == 202
        assert (await api.vote("bob", wait=0)).status_code == 202
        assert loop.time() - begin < 4, "what is durable is acknowledged, whatever the validators do"
        for proxy in network.proxies:
            proxy.hangs = False
        await until(lambda: gateway.outbox.pending_count == 0, "both are delivered", 40)


async def test_internal_error_details_appear_only_in_the_log(
    network: Network, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with network.gateway() as (gateway, api):
        monkeypatch.setattr(gateway.elections, "result", None)  # so the request below raises TypeError
        response = await network.client.get(f"{api.url}/api/votes/results?election_id=1")
        shown = response.json()
        assert (response.status_code, shown["code"], shown["request_id"]) == (
            500,
            "internal-error",
            response.headers["x-request-id"],
        )
        assert "TypeError" in caplog.text
        for word in ("TypeError", "Traceback", ".py", "NoneType"):
            assert word not in response.text


@pytest.mark.slow
async def test_a_batch_of_which_no_vote_is_taken_says_that_one_may_have_been_kept(network: Network) -> None:
    disk = HeldDisk()
    async with network.gateway(disk=disk, rates={"voter_per_minute": 0.01, "voter_burst": 1}) as (_, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        disk.released.set()
        disk.holds = True
        votes = [{"voter_id": voter, "election_id": 1, "choice": 0} for voter in ("ann", "bob")]
        response = await api.post("/api/votes/batch", {"votes": votes})
        disk.holds = False
        assert (response.status_code, response.json()["code"]) == (503, "not-durable")
