"""Accepted votes outlast a halted chain (since version 3 of the rules), and a missing key (in all versions)."""

import asyncio
import itertools
import time
from pathlib import Path
from typing import Any

import pytest

from gateway.config import LimitsConfig
from psephos.helpers.rewinding import rewind_gateway
from tests.support.chain.meeting import Meeting, verify
from tests.support.gateway.network import Network, gateway_files, until
from tests.support.gateway.scenes import GRACE_S, close, conditions, create, on_two_gateways, outcome, play, start
from tests.support.gateway.two_gateways import WITHIN_S, Site
from tests.support.harness.fake_time import sleep_all_hosts
from tests.support.node.lone_node import ALICE

pytestmark = pytest.mark.slow

SHUFFLED = {
    "kinds": "secret",
    "options": None,
    "questions": [{"title": "t", "options": ["a", "b"], "type": "rank", "method": "stv"}],
}
RANKS = {"choice": None, "answers": [{"a": 1}]}
SEALED = {"choice": None, "encrypted_vote": "sealed"}


async def vote_once(site: Site, **vote: Any) -> None:
    await site.catch_up()
    assert (await site.api.vote("first", election_id=2, transaction_id="first", **vote)).status_code == 200


async def hold_five_votes(site: Site, **vote: Any) -> None:
    for voter in map(str, range(5)):
        assert (await site.api.vote(voter, election_id=2, transaction_id=voter, wait=0, **vote)).status_code == 202


@pytest.mark.parametrize("twist", ["none", "version 2", "closed", "shuffled", "restart", "backdating", "censoring"])
def test_votes_outlast_a_halt_from_before_the_end_until_after_the_grace(tmp_path: Path, twist: str) -> None:
    async def scene(network: Network, first: Site, second: Site) -> None:
        fields, vote = (SHUFFLED, RANKS) if twist == "shuffled" else ({}, {})
        if twist == "shuffled":
            Meeting(network.node).make_key()
        end = int(time.time()) + 20
        await create(first, 2, closes_at=end, delivery_grace_s=40, **fields)
        await vote_once(second, **vote)
        network.lose_quorum()
        await hold_five_votes(second, **vote)
        if twist == "restart":
            await first.stop()
            await second.kill()
        sleep_all_hosts(3_600)
        if twist == "censoring":  # the first proposer leaves the ballots out, and sends all the steps itself
            steps = [network.node.call_contract(ALICE, "Elections", "countDown", 2) for _ in range(4)]
            network.node.include(*steps, timestamp=end + 10)
        if twist == "backdating":
            network.backdating = itertools.cycle([True, False])
        network.regain_quorum()
        if twist == "restart":
            await start(first)
            await asyncio.sleep(15)
            await start(second)
        assert await outcome(first, 2) == (("timed-out", 1) if twist == "version 2" else ("complete", 6))

    play(tmp_path, scene, rules=2 if twist == "version 2" else 3, closed=twist == "closed")


@pytest.mark.parametrize("closed", [False, True])
def test_a_gateway_that_is_no_registrar_times_a_dead_one_out_after_about_the_grace(
    tmp_path: Path, closed: bool
) -> None:
    async def scene(network: Network, first: Site, second: Site) -> None:
        end = int(time.time()) + 3
        await create(second, 2, closes_at=end, registrars=[second.address])
        await second.kill()
        nonce = network.node.chain.state().nonce(first.gateway.address)
        journaled = first.gateway.journal.accepted_count
        assert await outcome(first, 2) == ("timed-out", 0)
        assert GRACE_S <= network.node.chain.head.timestamp - end <= GRACE_S + 4
        assert network.node.chain.state().nonce(first.gateway.address) == nonce + 4
        assert first.gateway.journal.accepted_count == journaled

    play(tmp_path, scene, closed=closed)


@on_two_gateways
async def test_a_gateway_that_is_cut_off_takes_votes_after_a_close(network: Network, first: Site, second: Site) -> None:
    await create(first, 2, revote=True, delivery_grace_s=3_600)
    await vote_once(second)
    second.reach(0)
    await close(first, 2)
    sleep_all_hosts(60)
    await hold_five_votes(second)
    second.reach(3)
    assert await outcome(first, 2) == ("complete", 6)
    record = await first.api.get("/api/elections/2/record")
    assert verify(network.folder, record.content)["verdict"] == "valid"


@on_two_gateways
async def test_a_rewind_names_the_ended_elections_of_pending_secret_ballots(
    network: Network, first: Site, second: Site
) -> None:
    Meeting(network.node).make_key()
    await create(first, 2, kinds="secret", closes_at=int(time.time()) + 60)
    await vote_once(first)
    first.reach(0)
    await hold_five_votes(first)
    await first.stop()
    config = network.config(first.name, **gateway_files(network))
    assert (await rewind_gateway(config, apply=False)).exposed == []
    sleep_all_hosts(3_600)
    assert (await rewind_gateway(config, apply=False)).exposed == [2]
    await asyncio.sleep(2 * GRACE_S)
    assert (await rewind_gateway(config, apply=False)).exposed == [], "it has timed out"


@on_two_gateways
async def test_a_gateway_that_may_have_missed_an_extension_refuses_no_credential(
    network: Network, first: Site, second: Site
) -> None:
    async def status() -> int:
        return (await second.api.post("/api/elections/2/credential", {"voter_id": "ann"})).status_code

    Meeting(network.node).make_key()
    end = int(time.time()) + 60
    await create(first, 2, kinds="secret", closes_at=end)
    await vote_once(second)
    await second.cut_off()
    (await first.api.post("/api/elections/2/extend", {"closes_at": end + 600}, Prefer="wait=30")).raise_for_status()
    assert await status() == 200
    sleep_all_hosts(100)
    assert await status() == 503
    await second.catch_up()
    assert await status() == 200
    sleep_all_hosts(600)
    await second.catch_up()
    assert await status() == 409


async def start_without_keys(network: Network, site: Site, **vote: Any) -> Path:
    """Five votes of election 2 are pending when the random keys go missing. Returns the folder that has them now."""
    await create(site, 2, voter_key="random", kinds="both", registrars=[site.address])
    await vote_once(site, **vote)
    site.reach(0)
    await hold_five_votes(site, **vote)
    await site.stop()
    site.reach(3)
    keys = network.config(site.name).election_keys.rename(network.folder / "elsewhere")
    await start(site)
    assert await conditions(site) == []
    return keys


@pytest.mark.parametrize(("rules", "vote"), [(1, {}), (2, SEALED), (3, {})])
def test_accepted_votes_count_although_their_key_is_gone(tmp_path: Path, rules: int, vote: dict[str, Any]) -> None:
    async def scene(network: Network, first: Site, second: Site) -> None:
        await start_without_keys(network, second, **vote)
        await close(second, 2)
        assert await outcome(first, 2) == ("complete", 6)

    play(tmp_path, scene, rules=rules)


@on_two_gateways
async def test_a_restored_key_works_after_the_advised_restart(network: Network, first: Site, second: Site) -> None:
    keys = await start_without_keys(network, second)
    refused = await second.api.vote("new", election_id=2)
    assert (refused.status_code, "restart the gateway" in refused.json()["detail"]) == (409, True)
    keys.rename(network.config(second.name).election_keys)
    await second.stop()
    await start(second)
    await second.catch_up()
    assert (await second.api.vote("new", election_id=2)).status_code == 200
    assert (await second.api.vote("0", election_id=2, transaction_id="0")).status_code == 200
    await close(second, 2)
    assert await outcome(first, 2) == ("complete", 7)


@on_two_gateways
async def test_a_stray_key_holds_no_vote_up(network: Network, first: Site, second: Site) -> None:
    await create(first, 2)
    await vote_once(second)
    second.reach(0)
    await hold_five_votes(second)
    await second.gateway.elections.keys.make(2)  # as a refused creation leaves it
    await second.stop()
    second.reach(3)
    await start(second)
    await until(lambda: second.gateway.elections.keys.random(2) is None, "the stray key is erased", WITHIN_S)
    await close(first, 2)
    assert await outcome(first, 2) == ("complete", 6)


@pytest.mark.parametrize("way_out", ["close", "cancel"])
def test_a_full_journal_lets_an_election_end(tmp_path: Path, way_out: str) -> None:
    async def scene(network: Network, first: Site, second: Site) -> None:
        await second.stop()
        await second.start(limits=LimitsConfig(pending_max=1))
        await create(second, 2)
        second.reach(0)
        assert (await second.api.vote("ann", election_id=2, wait=0)).status_code == 202
        assert (await second.api.vote("bob", election_id=2, wait=0)).json()["code"] == "journal-full"
        assert (await second.api.post(f"/api/elections/2/{way_out}", Prefer="wait=0")).status_code == 202

    play(tmp_path, scene)
