"""A ballot that the validators refuse stays pending until the gateway's next start, or its election's end."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from chain.errors import InvalidTransaction
from chain.transaction import Transaction
from gateway.outbox.disk import Disk
from gateway.outbox.marks import LossFile, LossMark
from psephos.helpers.rewinding import rewind_gateway
from tests.support.chain.planted_bug import MARK
from tests.support.gateway.network import Network, gateway_files, until
from tests.support.gateway.scenes import close, conditions, create, on_two_gateways, outcome, play, start
from tests.support.gateway.two_gateways import WITHIN_S, Site

pytestmark = pytest.mark.slow


@contextmanager
def refusing(words: str = "a bug") -> Iterator[list[Transaction]]:
    """Let the validators refuse marked transactions meanwhile. Yields those that they have refused."""
    refused: list[Transaction] = []

    def check(transaction: Transaction, **_: object) -> None:
        if MARK in transaction.data:
            refused.append(transaction)
            raise InvalidTransaction(words)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.mempool.pool.check_static", check)
        yield refused


async def vote(site: Site, voter: str, content: bytes) -> Any:
    ballot: dict[str, Any] = {"election_id": 2, "transaction_id": voter, "encrypted_vote": content.decode()}
    return (await site.api.vote(voter, None, **ballot)).json()["status"]


@pytest.mark.parametrize("words", ["a bug", "invalid secret ballot", "ElectionNotOpen"])
def test_only_the_next_start_sends_it_again(tmp_path: Path, words: str) -> None:
    async def scene(network: Network, first: Site, second: Site) -> None:
        await create(first, 2, kinds="sealed", delivery_grace_s=600)
        with refusing(words) as refused:
            assert await vote(first, "ann", MARK) == "pending"
            refused.clear()
            assert await vote(first, "ann", MARK) == "pending"
            assert await vote(first, "bob", b"innocent") == "confirmed"
            await asyncio.sleep(60)
            assert (await conditions(first), first.gateway.health.level(), refused) == (["ballots-kept"], 1, [])
            await close(first, 2)
        await first.kill()
        await start(first)
        assert await outcome(second, 2) == ("complete", 2)
        assert await conditions(first) == []

    play(tmp_path, scene)


@on_two_gateways
async def test_it_is_rejected_when_its_election_times_out(network: Network, first: Site, second: Site) -> None:
    await create(first, 2, kinds="sealed")
    with refusing():
        assert await vote(first, "ann", MARK) == "pending"
        await first.kill()
        await start(first)
        assert await vote(first, "bob", MARK) == "pending"
        await close(first, 1)
        await close(first, 2)
        assert [await outcome(second, id_) for id_ in (1, 2)] == [("complete", 1), ("timed-out", 0)]
        await first.catch_up()
    status = (await first.api.get("/api/votes/transaction-status", election_id=2, transaction_id="ann")).json()
    assert (status["status"], status["code"]) == ("rejected", "election-not-open")
    assert (await conditions(first), first.gateway.ballots.rejected["election-closed"]) == ([], 2)


@on_two_gateways
async def test_a_rewind_neither_waits_for_it_nor_says_delivered(network: Network, first: Site, second: Site) -> None:
    await second.stop()
    await create(first, 2, kinds="sealed", delivery_grace_s=600, registrars=[first.address])
    kept_height = network.node.chain.head.number
    assert [await vote(first, "ann", MARK), await vote(first, "bob", b"innocent")] == ["confirmed"] * 2
    await close(first, 2)
    assert await outcome(first, 2) == ("complete", 2)
    await first.stop()
    await network.lose_blocks(kept_height)
    for proxy in first.proxies:
        proxy.behind = network.proxies[0].behind
    network.go_on(20)
    await rewind_gateway(network.config(first.name, **gateway_files(network)), apply=True)
    with refusing():
        await start(first)
        await until(lambda: first.gateway.outbox.pending_count == 1, "the other records are final", WITHIN_S)
        assert (await first.api.vote("newer")).status_code == 200
        assert "ballots-kept" in await conditions(first)
        assert (await first.api.get("/api/elections/2")).json()["state"] == "delivering"
    await first.kill()
    await start(first)
    assert await outcome(first, 2) == ("complete", 2)


@on_two_gateways
async def test_an_older_releases_mark_still_counts(network: Network, first: Site, second: Site) -> None:
    await create(first, 2)
    await second.stop()
    file = LossFile(network.config(second.name).journal, Disk())
    file.mark = LossMark("refused", network.node.chain.head.number, (2,), (2,))
    file.save()
    await start(second)
    assert await conditions(second) == ["journal-loss"]
    await close(first, 1)
    await close(first, 2)
    assert [await outcome(first, id_) for id_ in (1, 2)] == [("complete", 1), ("timed-out", 0)]


@on_two_gateways
async def test_ballots_outlast_the_refusal_of_their_creation(network: Network, first: Site, second: Site) -> None:
    election = {"election_id": 2, "title": MARK.decode(), "options": ["a", "b"], "kinds": "sealed"}
    await first.cut_off()
    assert (await first.api.post("/api/elections", election)).status_code == 202
    assert await vote(first, "ann", b"innocent") == "pending"
    with refusing():
        first.reach(3)
        await until(lambda: first.gateway.ballots.kept, "the ballot is kept", WITHIN_S)
    await first.stop()
    await start(first)
    await until(lambda: first.gateway.ballots.kept, "a restart before the creation keeps it, too", WITHIN_S)
    assert await vote(first, "ann", b"innocent") == "pending", "a retry is not refused"
    assert await vote(first, "bob", b"innocent") == 503, "a new vote is not stored"
    await create(first, 2, title=MARK.decode(), kinds="sealed")
    await first.kill()
    await start(first)
    await close(first, 2)
    assert await outcome(second, 2) == ("complete", 1)


@on_two_gateways
async def test_ballots_of_a_refused_creation_can_be_given_up(network: Network, first: Site, second: Site) -> None:
    election = {"election_id": 2, "title": MARK.decode(), "options": ["a", "b"], "voter_key": "random"}
    await first.cut_off()
    await first.api.post("/api/elections", election)
    assert (await first.api.vote("ann", "a", election_id=2)).json()["status"] == "pending"
    with refusing():
        first.reach(3)
        await until(lambda: first.gateway.ballots.kept, "the ballot is kept", WITHIN_S)
    for choice in ("a", 0):
        retry = await first.api.vote("ann", choice, election_id=2)
        assert not retry.is_client_error, retry.text
    await create(first, 2)
    await first.api.post("/api/elections/2/cancel", Prefer="wait=30")
    await until(lambda: not first.gateway.ballots.kept, "the ballot is given up", WITHIN_S)
