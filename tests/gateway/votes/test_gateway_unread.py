"""A gateway accepts a vote only if it has read the election, or holds its creation in its journal."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.support.gateway.network import Network, until
from tests.support.gateway.two_gateways import WITHIN_S, Site, two_sites
from tests.support.harness.fake_time import run_on_fake_time

pytestmark = pytest.mark.slow

Story = Callable[[Network, Site, Site], Awaitable[None]]
ELECTION = {"election_id": 1, "title": "Board", "options": ["Ada", "Grace"]}


def play(folder: Path, story: Story) -> None:
    """Run a story with two gateways, on fake time."""

    async def run() -> None:
        async with two_sites(folder) as (network, first, second):
            await first.start()
            await second.start()
            await story(network, first, second)

    run_on_fake_time(run())


async def create(site: Site, *, wait_s: int = 30, **fields: Any) -> None:
    response = await site.api.post("/api/elections", ELECTION | fields, Prefer=f"wait={wait_s}")
    assert response.status_code == (201 if wait_s else 202), response.text


def told(response: httpx.Response) -> tuple[int, str]:
    document = response.json()
    return response.status_code, document.get("code") or document["status"]


async def counts(site: Site) -> list[int]:
    await site.catch_up()
    results = (await site.api.get("/api/votes/results", election_id=1)).json()
    return [option["count"] for option in results["results"]]


@pytest.mark.parametrize("voter_key", ["random", "shared"])
def test_a_gateway_that_is_cut_off_takes_no_vote_for_an_unread_election(tmp_path: Path, voter_key: str) -> None:
    async def story(_: Network, first: Site, second: Site) -> None:
        await second.cut_off()
        await create(first, voter_key=voter_key)
        assert told(await second.api.vote("ann", 0)) == (503, "no-validator")
        assert told(await second.api.vote("bob", None, encrypted_vote="sealed")) == (503, "no-validator")
        batch = {"votes": [{"election_id": 1, "voter_id": "cy", "choice": 0}]}
        assert told(await second.api.post("/api/votes/batch", batch)) == (503, "no-validator")
        assert second.gateway.outbox.pending_count == 0

    play(tmp_path, story)


@pytest.mark.parametrize("loses_its_state", [False, True])
def test_the_creator_takes_votes_while_all_validators_are_down(tmp_path: Path, loses_its_state: bool) -> None:
    """Nobody waits for the creation, and another gateway fills the roll. So the creator has only seen it empty."""

    async def story(network: Network, first: Site, second: Site) -> None:
        await create(first, wait_s=0, roll=True)
        await until(lambda: first.gateway.elections.known(1), "the creator reads its election", WITHIN_S)
        await asyncio.sleep(5)
        await first.cut_off()
        voters = [{"voter_id": voter} for voter in ("ann", "bob")]
        assert (await second.api.post("/api/elections/1/roll", {"add": voters}, Prefer="wait=30")).status_code == 200
        network.lose_quorum(0)
        assert told(await first.api.vote("ann", "Ada", wait=0)) == (202, "pending")
        await first.kill()
        if loses_its_state:
            network.config(first.name).state.unlink()
        await first.start()
        assert told(await first.api.vote("ann", "Ada", wait=0)) == (202, "pending")
        assert told(await first.api.vote("ann", "Grace", wait=0)) == (409, "already-cast")
        assert told(await first.api.vote("bob", "Grace", wait=0)) == (202, "pending")
        network.regain_quorum()
        assert await counts(first) == [1, 1]

    play(tmp_path, story)


@pytest.mark.parametrize("running_count", [0, 1])
def test_a_vote_is_checked_against_a_pending_creation(tmp_path: Path, running_count: int) -> None:
    async def story(network: Network, first: Site, second: Site) -> None:
        network.lose_quorum(running_count)
        await create(first, wait_s=0, kinds="open", voter_key="random")
        await create(first, wait_s=0, election_id=2, registrars=[second.address])
        await create(first, wait_s=0, election_id=3, roll=True)
        assert told(await first.api.vote("ann", "Grace", wait=0)) == (202, "pending")
        await first.kill()
        await first.start()
        assert told(await first.api.vote("bob", 1, wait=0)) == (202, "pending")
        assert told(await first.api.vote("cy", 2, wait=0)) == (422, "choice-outside")
        assert told(await first.api.vote("cy", None, encrypted_vote="sealed", wait=0)) == (422, "not-allowed")
        assert told(await first.api.vote("cy", 0, election_id=2, wait=0)) == (403, "not-registrar")
        assert told(await first.api.vote("cy", 0, election_id=3, wait=0)) == (503, "no-validator")
        network.regain_quorum()
        assert await counts(first) == [0, 2]

    play(tmp_path, story)


@pytest.mark.parametrize("options", [["Ada", "Grace"], ["Grace", "Ada"]], ids=["same", "other"])
def test_a_ballot_never_counts_in_another_election_that_took_the_id(tmp_path: Path, options: list[str]) -> None:
    async def story(_: Network, first: Site, second: Site) -> None:
        await first.cut_off()
        await create(first, wait_s=0)
        accepted = (await first.api.vote("ann", "Ada", wait=0)).json()
        await create(second, options=options)
        is_same = options == ELECTION["options"]
        assert await counts(first) == [int(is_same), 0]
        status = await first.api.get("/api/votes/transaction-status", election_id=1, record_id=accepted["record_id"])
        assert told(status) == (200, "confirmed" if is_same else "election-exists")
        assert told(await first.api.vote("bob", "Ada")) == (200, "confirmed")

    play(tmp_path, story)


def test_a_restart_lets_no_ballot_count_in_another_election_that_took_the_id(tmp_path: Path) -> None:
    """The gateway is stopped after it has read the other election, and before it has rejected the ballot."""

    async def story(_: Network, first: Site, second: Site) -> None:
        await first.cut_off()
        await create(first, wait_s=0)
        accepted = (await first.api.vote("ann", "Ada", wait=0)).json()
        await create(second, options=["Grace", "Ada"])
        await first.gateway.outbox.delivery.stop()
        first.reach(3)
        async with asyncio.timeout(WITHIN_S):
            while (await first.api.get("/api/elections/1")).status_code != 200:  # noqa: ASYNC110
                await asyncio.sleep(1)
        assert told(await first.api.vote("bob", "Ada", wait=0)) == (202, "pending")
        await first.stop()
        await first.start()
        assert await counts(first) == [0, 1]
        status = await first.api.get("/api/votes/transaction-status", election_id=1, record_id=accepted["record_id"])
        assert told(status) == (200, "election-exists")

    play(tmp_path, story)


def test_a_ballot_that_was_accepted_blindly_is_still_recognised_and_delivered(tmp_path: Path) -> None:
    """With `auto_create`, a gateway writes the journal that releases before 2.0 wrote in any outage."""

    async def story(network: Network, first: Site, second: Site) -> None:
        await first.stop()
        await create(second)
        network.lose_quorum(0)
        async with network.gateway(first.name) as (_, api):
            assert told(await api.vote("ann", 1, wait=0)) == (202, "pending")
        await first.start()
        assert told(await first.api.vote("ann", 1, wait=0)) == (202, "pending")
        assert told(await first.api.vote("ann", 0, wait=0)) == (503, "no-validator")
        assert told(await first.api.vote("bob", 1, wait=0)) == (503, "no-validator")
        network.regain_quorum()
        assert await counts(first) == [0, 1]

    play(tmp_path, story)


async def test_a_vote_that_has_created_its_election_says_so(network: Network, fast_lane: list[str]) -> None:
    """The fast lane knows no such election, so it must leave the vote to the route that warns."""
    async with network.gateway() as (_, api):
        alone = (await api.vote("ann", wait=20)).json()
        later = (await api.vote("bob", wait=20)).json()
        votes = [{"election_id": id_, "voter_id": "cy", "choice": 0} for id_ in (1, 2)]
        old, new = (await api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=20")).json()["results"]
    assert (alone["status"], new["status"], fast_lane) == ("confirmed", "confirmed", ["bob"])
    assert "election 1 did not exist" in alone["warning"]
    assert "election 2 did not exist" in new["warning"]
    assert "warning" not in later | old
