"""What each `Consistency` of a lookup needs and promises, and who may wait for the read barrier."""

import asyncio
import uuid
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from eth_abi.abi import encode

from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text, read_point
from light.following.pool import NoValidator
from light.reading.finding import Consistency
from tests.support.gateway.network import Caller, until
from tests.support.gateway.replicas import Host, Replicas, replicas
from tests.support.harness.fake_time import on_fake_time

pytestmark = pytest.mark.slow


async def levels_that_deny(world: Replicas) -> set[Consistency]:
    """The levels at which the reader says that an invented ballot, voter and anchor are missing."""
    chain = world.gateway.chain
    election = await world.gateway.elections.require(1)
    levels = set()
    for level in Consistency:
        outcomes = await asyncio.gather(
            chain.find_ballot(1, bytes(32), level),
            chain.find_current_ballot(election, bytes(32), level),
            chain.find_anchor(bytes(32), level),
            return_exceptions=True,
        )
        if not all(isinstance(outcome, NoValidator) for outcome in outcomes):
            assert list(outcomes) == [None] * 3
            levels.add(level)
    return levels


@on_fake_time
async def test_each_level_needs_more_than_the_one_before(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        assert await levels_that_deny(world) == set(Consistency)
        for host in world.hosts:
            host.ignores = {"poa_getCommitHeight"}
        assert await levels_that_deny(world) == {Consistency.BEST_EFFORT, Consistency.AT_HEAD}
        await world.lose_site()
        assert await levels_that_deny(world) == {Consistency.BEST_EFFORT}
        world.hosts[-1].is_dead = True
        assert await levels_that_deny(world) == set()


@on_fake_time
async def test_best_effort_tries_silent_validators_and_no_kept_anchor(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        chain = world.gateway.chain
        batch_id = uuid.UUID(await world.anchor()).bytes + bytes(16)
        anchor = await chain.find_anchor(batch_id, Consistency.FRESH)
        assert anchor is not None
        world.hosts[-1].lies["eth_call"] = lambda _: {"error": {"code": 3, "message": "reverted"}}
        for host in world.hosts[:-1]:
            host.ignores = {"poa_status"}
        await until(lambda: world.gateway.pool.reachable_count() == 1, "the probes time out")
        assert await chain.find_anchor(batch_id, Consistency.BEST_EFFORT) == anchor
        for host in world.hosts:
            host.is_dead = True
        assert await chain.find_anchor(batch_id, Consistency.FRESH) == anchor
        for level in (Consistency.BEST_EFFORT, Consistency.AT_HEAD):
            with pytest.raises(NoValidator):
                await chain.find_anchor(batch_id, level)


@on_fake_time
async def test_records_are_accepted_and_delivered_while_the_barrier_hangs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with replicas(tmp_path) as world:
        await world.create(2, revote=True)
        await world.vote("bob", choice=0)
        anchored = await world.anchor()
        await world.settle()
        barrier = world.gateway.chain.barrier
        wait = barrier.wait
        released = asyncio.Event()

        async def hang() -> Any:
            await released.wait()
            return await wait()

        monkeypatch.setattr(barrier, "wait", hang)
        refusal = asyncio.create_task(world.reader.vote("ann", election_id=99))
        async with asyncio.timeout(5):
            for name in ("first", "second", "second"):
                assert (await world.reader.vote("ann", election_id=2, transaction_id=name)).status_code == 200
            assert (await world.reader.vote("bob", choice=1)).json()["standing"]["ballot_index"] == 0
            for batch_id in (anchored, str(uuid.uuid4())):
                body = {"batch_id": batch_id, "merkle_root": "ab" * 32, "product_count": 1}
                assert (await world.reader.post("/v1/anchor", body)).is_success
            await until(lambda: not world.gateway.outbox.pending_count, "all are delivered")
        assert await world.gateway.chain.anchor_count() == 2
        assert not refusal.done()
        released.set()
        assert (await refusal).json()["code"] == "unknown-election"


async def register_voter(world: Replicas) -> str:
    """Create election 2, in which one code may vote again and again. Returns the code's credential."""
    name = (await world.create(2, credentials="codes", kinds="open", revote=True, delivery_grace_s=0))["uuid"]
    credential = point_text(public_credential(name, write_code(0)))
    await world.change("/2/roll", {"add": [{"credential": credential}]})
    return credential


async def vote_by_code(api: Caller, choice: int) -> Any:
    body = {"code": write_code(0), "choice": choice, "transaction_id": str(uuid.uuid4())}
    response = await api.post("/api/elections/2/ballot", body)
    assert response.is_success, response.text
    return response.json()


async def tracker_of(world: Replicas, credential: str) -> Any:
    """The tracker that the voting page gets from the reader, or else the error's code."""
    shown = (await world.reader.get(f"/api/elections/2/voters/{credential}")).json()
    return shown.get("code") or shown["tracker"]


def point_to(host: Host, height: int) -> None:
    """Make a validator claim that each ballot is in this block."""
    ballot = 0, bytes(32), bytes(32), 0, 0, b"", height
    result = encode(["bool", "(uint256,bytes32,bytes32,uint64,uint8,bytes,uint64)"], [True, ballot])
    host.lies["eth_call"] = lambda _: {"result": "0x" + result.hex()}


@on_fake_time
async def test_a_lost_site_shows_no_replaced_tracker_and_still_takes_a_vote(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        credential = await register_voter(world)
        assert await tracker_of(world, credential) is None
        first = await vote_by_code(world.writer, 0)
        assert await tracker_of(world, credential) == first["tracker"]
        await world.lose_site()
        await vote_by_code(world.writer, 1)
        assert await tracker_of(world, credential) == "no-validator"
        assert (await vote_by_code(world.reader, 0))["status"] == "pending"


@on_fake_time
async def test_a_lost_site_shows_the_tracker_of_a_closed_election(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        credential = await register_voter(world)
        await vote_by_code(world.writer, 0)
        last = await vote_by_code(world.writer, 1)
        await world.change("/2/close")
        await asyncio.sleep(20)
        await world.vote("a block that shows the end")
        await world.lose_site()
        assert await tracker_of(world, credential) == last["tracker"]


@pytest.mark.parametrize("trouble", ["the others lag", "the others lag for long", "the block is withheld"])
@on_fake_time
async def test_one_liar_of_four_cannot_show_a_replaced_tracker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, trouble: str
) -> None:
    async with replicas(tmp_path, 4) as world:
        credential = await register_voter(world)
        first = await vote_by_code(world.writer, 0)
        assert await tracker_of(world, credential) == first["tracker"]
        liar, *others = world.hosts
        point_to(liar, first["block_number"])
        for host in others:
            host.stores_after_s = 60 if trouble == "the others lag for long" else 1.5
        last = await vote_by_code(world.writer, 1)
        if trouble == "the block is withheld":
            await world.settle()
            monkeypatch.setattr(world.gateway.follower, "fetch", AsyncMock(side_effect=NoValidator("withheld")))
        expected = last["tracker"] if trouble == "the others lag" else "no-validator"
        assert await tracker_of(world, credential) == expected


@on_fake_time
async def test_one_honest_validator_shows_that_a_ballot_was_replaced(tmp_path: Path) -> None:
    async with replicas(tmp_path, 4) as world:
        credential = await register_voter(world)
        first = await vote_by_code(world.writer, 0)
        await vote_by_code(world.writer, 1)
        unrelated = await world.vote("ann")
        await world.settle()
        election = await world.gateway.elections.require(2)
        point_to(world.hosts[0], first["block_number"])
        point_to(world.hosts[1], unrelated["block_number"])
        world.hosts[2].lies["eth_call"] = lambda _: {"result": "0x01"}
        for level in Consistency:
            current = await world.gateway.chain.find_current_ballot(election, read_point(credential), level)
            assert current is not None
            assert current.index == 1
