"""A gateway tells the chain when it has delivered an election's ballots, and keeps that promise."""

import asyncio
import time
from pathlib import Path
from typing import Any

import pytest

from chain.contracts.elections import storage
from chain.election.definition import TIME_MAX
from gateway.elections import endings
from gateway.elections.upkeep import Upkeep
from gateway.service import Gateway
from light.checking.records import CallRecord, election_call
from tests.support.gateway.meetings import MEETING, answer, change, create, final_results, results
from tests.support.gateway.network import Network, until
from tests.support.gateway.two_gateways import two_sites
from tests.support.harness.fake_time import on_fake_time
from tests.support.node.lone_node import BOB, GATEWAY_KEY

BOTH = ["0x" + key.address.hex() for key in (GATEWAY_KEY, BOB)]
ADA = [[0], []]


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endings, "INTERVAL_S", 0.02)


def has_delivered(network: Network, gateway: Gateway) -> bool:
    state = network.node.chain.state()
    return storage.has_delivered(state, storage.require_election(state, 1), gateway.address)


@pytest.mark.slow
async def test_result_waits_for_a_gateway_that_was_down_and_for_its_ballots(network: Network) -> None:
    async with network.gateway("two", key=BOB) as (other, api):
        async with network.gateway("one") as (_, first):
            await create(first, registrars=BOTH)
        await results(api, state="open")
        network.kill_all()
        assert (await answer(api, "ann", ADA, wait=0)).status_code == 202
    network.revive_all()
    async with network.gateway("one") as (gateway, api):
        await change(api, "close")
        await until(lambda: has_delivered(network, gateway), "the first gateway has said it")
        assert (await results(api, state="delivering"))["preliminary"] is True
        assert (await change(api, "cancel")).status_code == 409
        async with network.gateway("two", key=BOB):
            assert (await results(api, preliminary=False))["total"] == 1
        assert has_delivered(network, other)


@pytest.mark.slow
async def test_gateway_reports_for_an_election_that_it_was_never_asked_about(network: Network) -> None:
    async with network.gateway("one") as (_, api), network.gateway("two", key=BOB):
        await create(api, registrars=BOTH)
        assert (await final_results(api))["state"] == "closed"
        assert (await answer(api, "late", ADA)).json()["state"] == "closed"


@pytest.mark.slow
async def test_promise_outlives_a_crash_an_outage_and_a_wrong_clock(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def nothing(_: Upkeep) -> None:
        """As in a crash, the state is saved neither periodically nor at the end."""

    async with network.gateway() as (_, api):
        await create(api, registrars=BOTH)
    monkeypatch.setattr(Upkeep, "save", nothing)
    async with network.gateway() as (gateway, api):
        await change(api, "close")
        await until(lambda: has_delivered(network, gateway), "it has said so")
    network.kill_all()
    async with network.gateway() as (gateway, api):
        monkeypatch.setattr(gateway.follower, "now_s", lambda: time.time() - 600)
        assert (await answer(api, "ann", ADA, wait=0)).status_code == 503
        assert not gateway.ballots.entries


@pytest.mark.slow
async def test_idle_chain_closes_an_election_at_its_time(network: Network) -> None:
    async with network.gateway() as (_, api):
        await create(api, closes_at=int(time.time()) + 5)
        await results(api, preliminary=False)


@pytest.mark.slow
async def test_extension_reopens_a_gateway_whose_clock_had_passed_the_end(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = MEETING["closes_at"]
    async with network.gateway("one") as (_, api), network.gateway("fast", key=BOB) as (fast, fast_api):
        await create(api, registrars=BOTH)
        monkeypatch.setattr(fast.follower, "now_s", lambda: end + 1)
        assert (await answer(fast_api, "ann", ADA)).json()["code"] == "election-not-open"
        assert (await change(api, "extend", {"closes_at": end - 1})).json()["code"] == "end-not-later"
        for _ in range(2):
            moved = (await change(api, "extend", {"closes_at": end + 60})).json()
            assert (moved["closes_at"], moved["extensions"]) == (end + 60, 1)
        assert (await answer(fast_api, "ann", ADA)).status_code == 200
        assert not has_delivered(network, fast)
        assert (await api.post("/api/elections", MEETING | {"registrars": BOTH[::-1]})).status_code == 200
        await change(api, "close")
        assert (await change(api, "extend", {"closes_at": end + 120})).status_code == 409


@pytest.mark.slow
async def test_gateway_that_is_no_registrar_says_nothing(network: Network) -> None:
    async with network.gateway("one") as (_, api), network.gateway("two", key=BOB) as (other, other_api):
        await create(api, registrars=[BOTH[0], "0x" + "11" * 20])
        await change(api, "close")
        await until(lambda: (known := other.elections.known(1)) and known.state.name == "DELIVERING", "it has looked")
        await create(api, election_id=2)
        await results(other_api, state="delivering")
        assert not other.outbox.kind(CallRecord).entries


@pytest.mark.slow
async def test_open_elections_cost_nothing_for_each_block_or_at_a_restart(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endings, "AT_ONCE", 8)
    node, read, original = network.node, list[int](), storage.read_awaited_end

    def counted(slots: Any, id_: int, timestamp: int) -> int | None:
        read.append(id_)
        return original(slots, id_, timestamp)

    async def catch_up(gateway: Gateway) -> None:
        height = node.mine(int(time.time())).block.header.number
        await until(lambda: gateway._state.watch == (height, 0, 30), "it has seen all", 30)

    monkeypatch.setattr(storage, "read_awaited_end", counted)
    ends = {id_: id_ % 2 * (int(time.time()) + 86_400) for id_ in range(1, 31)}
    node.include(*(node.create_election(id_, closes_at=end, delivery_grace_s=3600) for id_, end in ends.items()))
    async with network.gateway() as (gateway, _):
        await catch_up(gateway)
        assert set(read) == set(ends)
        read.clear()
        await catch_up(gateway)
    node.include(node.call_contract(GATEWAY_KEY, "Elections", "close", 1))  # while the gateway is down
    async with network.gateway() as (gateway, _):
        await until(lambda: has_delivered(network, gateway), "it has noticed the closing")
        await catch_up(gateway)
        await until(lambda: set(gateway._state.ends) == set(range(3, 31, 2)), "it waits for the others only")
    assert set(read) == {1}, "only the one that has ended"


@pytest.mark.slow
@on_fake_time
async def test_a_gateway_that_sees_creation_and_close_together_does_not_wait_for_the_stored_end(tmp_path: Path) -> None:
    async with two_sites(tmp_path) as (network, site, other):
        await site.start()
        await other.start()
        await asyncio.sleep(2)
        await other.cut_off()
        await create(site.api, closes_at=0)
        await site.stop()
        close = election_call("closeAt", 1, TIME_MAX)  # the end is 15 s after its block
        network.node.include(network.node.sign(GATEWAY_KEY, close.to, close.data))
        other.reach(3)
        await until(lambda: has_delivered(network, other.gateway), "it has said so", 30)
        assert time.time() < storage.require_election(network.node.chain.state(), 1).closes_at
