"""Gateways, mirrors, publishers and `rewind` with a recovery point, or without it; on fake time."""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from chain.domain import RecoveryPoint
from chain.genesis import parse_genesis
from connectors.mirror.mirror import HEAD, Mirror
from connectors.mirror.sqlite import SqliteStore
from connectors.mirror.store import MirrorError
from connectors.publish.rewind import rewind_publisher
from connectors.publish.service import publish
from connectors.publish.state import PublisherState, load_state
from gateway.extensions.evidence.genesis import genesis_file
from light.checking.proofs import NotProven
from light.checking.records import ELECTIONS_ABI, Refusal
from light.following.pool import NoValidator
from light.source import TIMEOUT_S, Source
from portal.explorer.live import network_view
from psephos.helpers.rewinding import rewind_gateway
from serving.process.tasks import cancel_and_wait, spawn
from tests.support.readers.lost_records import (
    BOUND_S,
    Case,
    assert_confirmed,
    lose_records,
    publish_config,
    reaches_head,
    vote,
    watched,
)
from tests.support.readers.publishing import KEY
from tests.support.readers.two_histories import INVENTED, Conduct, TwoHistories, play, soon

pytestmark = pytest.mark.slow

HONEST = Case(0, Conduct(0))
STALE = {"*": ["lost"]}


def story(test: Callable[[TwoHistories], Awaitable[None]]) -> Callable[[Path], None]:
    """Make a test of a story."""
    return lambda tmp_path: play(tmp_path, test)


async def copy_to_head(world: TwoHistories) -> None:
    async with asyncio.timeout(BOUND_S):
        await Mirror(world.source(), SqliteStore(world.folder / "mirror.db"), until=HEAD).run()


@contextlib.asynccontextmanager
async def publishing(world: TwoHistories) -> AsyncIterator[Source]:
    source = world.source()
    task = spawn(publish(publish_config(world), KEY, source, None), forever=True)
    try:
        yield source
    finally:
        await cancel_and_wait(task)


def publisher_state(world: TwoHistories) -> PublisherState:
    return load_state(publish_config(world).state, "0x" + KEY.address.hex(), 137)


@story
async def test_gateway_with_a_lost_head_is_forked_from_its_start(world: TwoHistories) -> None:
    await lose_records(world, HONEST)
    world.down = {0, 1, 2, 3}
    async with world.gateway() as gateway:
        assert (gateway.pool.verdict.status, (await vote(gateway, "lost", wait_s=0))["status"]) == ("forked", "pending")
        assert "lost in a recovery" in gateway.loss_watch.conditions()[0].message
        assert "psephos rewind" in gateway.loss_watch.conditions()[0].message
        assert network_view(gateway)["recoveries"] == [point._asdict() for point in world.points]
        assert parse_genesis(json.loads(genesis_file(gateway.genesis))).recoveries == world.points


@story
async def test_publisher_and_mirror_with_a_lost_head_stop_from_their_start(world: TwoHistories) -> None:
    world.go_on(5)
    await copy_to_head(world)
    async with publishing(world):
        await soon(lambda: publisher_state(world).sent, "block 5 is sent")
    await world.recover(2, is_declared=False)
    world.go_on(1)
    needed = (
        await rewind_publisher(publish_config(world), publisher_state(world), world.source(), apply=False)
    ).needed_point
    assert needed == (2, world.node.chain.head.timestamp)
    world.declare(RecoveryPoint(2, world.node.chain.head.timestamp))
    world.down = {0, 1, 2, 3}
    with pytest.raises(MirrorError, match="lost in a recovery"):
        await copy_to_head(world)
    async with publishing(world) as source:
        await soon(lambda: source.pool.verdict.is_forked, "it stops")
        await asyncio.sleep(BOUND_S)
    assert publisher_state(world).last is None
    world.down = set()
    await rewind_publisher(publish_config(world), publisher_state(world), world.source(), apply=True)
    async with publishing(world):
        await soon(lambda: (publish_config(world).folder / f"{3:012}.json").exists(), "the new head is published", 90)


@story
async def test_reader_that_lacks_the_point_stops_until_it_has_the_new_file(world: TwoHistories) -> None:
    await lose_records(world, HONEST)
    new_file, world.genesis = world.genesis, replace(world.genesis, recoveries=())
    assert (await rewind_gateway(world.config(), apply=True)).records, "rewind does not refuse"
    async with world.gateway() as gateway:
        await asyncio.sleep(1)
        world.down = {0, 1, 2, 3}
        await asyncio.sleep(BOUND_S)
        assert (gateway.pool.verdict.status, gateway.pool.verdict.may_confirm(1)) == ("forked", False)
        assert "needs the new file" in gateway.loss_watch.conditions()[0].message
        assert "new genesis.json" in gateway.health.meaning(gateway.health.level())
        assert gateway.domain.recoveries == (), "it adopts no point"
    world.down = set()
    with pytest.raises(MirrorError, match="needs the new file"):
        await copy_to_head(world)
    with pytest.raises(NoValidator, match="needs the new file"):
        await world.source().newest().__aenter__()
    async with publishing(world):
        await asyncio.sleep(BOUND_S)
    assert (publisher_state(world).standing(), world.node.chain.ballots_count) == ([], 1)
    world.genesis = new_file
    async with world.gateway() as gateway, watched(world, gateway.pool, gateway.follower):
        assert_confirmed(world, await vote(gateway, "lost"))
        assert gateway.loss_watch.conditions() == []


@pytest.mark.parametrize("points", [(), (INVENTED,)])
def test_one_validator_with_other_points_is_a_concern(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, points: tuple[RecoveryPoint, ...]
) -> None:
    async def main(world: TwoHistories) -> None:
        await lose_records(world, Case(2, Conduct(2, points=[points])))
        async with world.gateway("new") as gateway, watched(world, gateway.pool, gateway.follower):
            await asyncio.sleep(3)
            (concern,) = (condition.message for condition in gateway.loss_watch.conditions())
            assert concern.startswith("host-2 has other recovery points")
            assert caplog.text.count(concern) == 1

    play(tmp_path, main)


@story
async def test_impostors_and_a_byzantine_node_neither_stop_a_gateway_nor_its_rewind(world: TwoHistories) -> None:
    await lose_records(world, Case(3, Conduct(3, STALE)))
    world.byzantine_nodes |= {4: Conduct(0, STALE, points=[(INVENTED,)]), 5: Conduct(1, STALE, points=[(INVENTED,)])}
    assert len((await rewind_gateway(world.config(), apply=True)).records) == 3
    async with world.gateway() as gateway, watched(world, gateway.pool, gateway.follower):
        assert_confirmed(world, await vote(gateway, "new"))
        await asyncio.sleep(BOUND_S)
        assert gateway.loss_watch.forks.open == ()
        assert [one.message.partition(" claim ")[0] for one in gateway.concerns.conditions()] == [
            "host-0 and host-4",
            "host-1 and host-5",
        ]
        assert "lost in a recovery" in (gateway.pool.validators[4].last_error or "")


@story
async def test_rewind_names_the_point_that_is_needed_afterwards(world: TwoHistories) -> None:
    shared = await lose_records(world, HONEST._replace(new_blocks=0), is_declared=False)
    assert (await rewind_gateway(world.config(), apply=False)).loss.needed_point == (shared, None)
    first_s = int(time.time())
    for _ in range(20):
        world.go_on(1)
        await asyncio.sleep(1)
    assert (await rewind_gateway(world.config(), apply=False)).loss.needed_point == (shared, first_s)
    world.declare(RecoveryPoint(shared, first_s))
    assert (await rewind_gateway(world.config(), apply=False)).loss.needed_point is None


@story
async def test_rewind_needs_no_further_word_of_a_byzantine_node_that_had_the_newest_block(world: TwoHistories) -> None:
    """The third honest validator has fallen behind, or is down, while the head is agreed on."""
    await lose_records(world, Case(3, Conduct(3), new_blocks=16))
    world.down = {2}
    async with world.source().agreed() as chain:
        world.byzantine_nodes[3] = Conduct(3, STALE)
        assert world.is_true(6, await chain.hash_at(6))
        world.down = {1, 2}
        with pytest.raises(NoValidator, match="no quorum"):
            await chain.hash_at(6)


@story
async def test_a_claimed_address_replaces_nobody_in_a_rewind(world: TwoHistories) -> None:
    await lose_records(world, Case(3, Conduct(0), new_blocks=16))
    world.byzantine_nodes[4] = Conduct(1)
    async with world.source().agreed() as chain:
        world.byzantine_nodes |= {3: Conduct(0, STALE), 4: Conduct(1, STALE)}
        assert world.is_true(6, await chain.hash_at(6))


@story
async def test_a_claimed_height_does_not_vouch_for_remembered_blocks(world: TwoHistories) -> None:
    """The Byzantine validator first admits that it lacks them.

    Then it claims a great height, and is too busy to show anything.
    """
    shared = await lose_records(world, Case(0, Conduct(0), new_blocks=0))
    world.config().state.unlink()
    async with world.gateway() as gateway:
        world.byzantine_nodes[0] = Conduct(0, {"poa_getCertificate": ["refused"]}, heights=[10**6])
        await asyncio.sleep(3)
        assert not gateway.pool.verdict.may_confirm(shared + 1)


@story
async def test_a_byzantine_node_that_serves_one_block_a_second_holds_nobody_back(world: TwoHistories) -> None:
    world.go_on(60)
    world.byzantine_nodes[0] = Conduct(0, {"poa_getBlocks": ["one block"]}, heights=[1_500])
    async with world.gateway() as gateway:
        await reaches_head(world, gateway.follower)


@pytest.mark.parametrize("hosts", [(3, 4), (4, 5)])
def test_two_hosts_that_boast_and_refuse_hold_nobody_back(tmp_path: Path, hosts: tuple[int, int]) -> None:
    async def main(world: TwoHistories) -> None:
        world.go_on(5)
        world.byzantine_nodes = {
            host: Conduct(host % 4, {"poa_getBlocks": ["refused"]}, heights=[10**6]) for host in hosts
        }
        async with world.gateway() as gateway:
            assert_confirmed(world, await vote(gateway, "new"))
        await copy_to_head(world)

    play(tmp_path, main)


@story
async def test_a_byzantine_node_that_only_refuses_is_not_preferred_for_its_clean_record(world: TwoHistories) -> None:
    world.byzantine_nodes[0] = Conduct(0, {"poa_getBlocks": ["refused"]})
    async with world.gateway() as gateway:
        for honest in gateway.pool.validators[1:]:
            honest.faults = 1  # each was once too slow with a block
        await asyncio.sleep(BOUND_S)
        assert_confirmed(world, await vote(gateway, "new"))


@story
async def test_one_voice_does_not_say_why_a_transaction_failed(world: TwoHistories) -> None:
    """The reason decides whether ballots are sent again or rejected. Election 2 exists only in the lost history."""
    await lose_records(world, Case(0, Conduct(0, {"eth_call": ["lost"]}), new_blocks=8))
    call = ELECTIONS_ABI.encode_call("definition", 2)
    async with world.source().newest() as chain:
        told = await chain.revert_data(bytes(20), ELECTIONS_ABI.address, call, world.height)
        assert Refusal.of_revert(told or b"").name == "UnknownElection"
        world.down = {2, 3}
        with pytest.raises(NoValidator, match="too few"):
            await chain.revert_data(bytes(20), ELECTIONS_ABI.address, call, world.height)


@story
async def test_a_claimed_quorum_does_not_make_a_rewind_keep_a_lost_block(world: TwoHistories) -> None:
    await lose_records(world, Case(0, Conduct(0), new_blocks=16))
    world.byzantine_nodes |= {4: Conduct(1), 5: Conduct(2)}
    async with world.source().agreed() as chain:
        world.byzantine_nodes = {host: conduct._replace(lies=STALE) for host, conduct in world.byzantine_nodes.items()}
        assert world.is_true(6, await chain.hash_at(6))


@pytest.mark.parametrize("way", ["newest", "agreed"])
@pytest.mark.parametrize("stall_s", [1.5, 8.0])
def test_a_tool_outlasts_a_stall_that_is_longer_than_a_probe(tmp_path: Path, way: str, stall_s: float) -> None:
    """A gateway probes again and again, but a command has only one start."""

    async def main(world: TwoHistories) -> None:
        world.go_on(5)
        world.stalled_until_s = time.monotonic() + stall_s
        source = world.source()
        async with getattr(source, way)() as chain:
            assert (chain if way == "agreed" else source.follower).head.header.number == 5

    play(tmp_path, main)


@pytest.mark.parametrize("way", ["newest", "agreed"])
def test_a_tool_waits_no_longer_for_a_silent_validator_once_a_quorum_has_answered(tmp_path: Path, way: str) -> None:
    async def main(world: TwoHistories) -> None:
        world.go_on(5)
        world.byzantine_nodes[0] = Conduct(0, {"*": ["never"]})
        async with asyncio.timeout(TIMEOUT_S / 2), getattr(world.source(), way)():  # on fake time
            pass

    play(tmp_path, main)


@story
async def test_a_lone_great_height_draws_the_follower_into_no_jump(world: TwoHistories) -> None:
    world.go_on(1)
    world.byzantine_nodes[0] = Conduct(0, heights=[10**6])
    source = world.source()
    await source.pool.probe_all()
    await source.follower._step(source.pool.validators[0])
    assert source.follower.head.header.number == 1, "it was asked for the next block, like any other"


@story
async def test_a_block_of_another_height_is_refused(world: TwoHistories) -> None:
    world.go_on(5)
    world.byzantine_nodes[0] = Conduct(0, {"poa_getBlocks": ["another height"]})
    source = world.source()
    with pytest.raises(NotProven, match="served block 3 in the place of block 4"):
        await source.follower.blocks(source.pool.validators[0], 4, 1)


@pytest.mark.parametrize(
    ("claims", "verified", "aim"),
    [
        ((10**6, 9, 8, 7), 0, 9),
        ((0, 9, 9, 9), 0, 9),
        ((10**6, 7), 0, 7),
        ((7,), 0, 7),
        ((7, 7, 7), 8, 8),
        ((), 8, -1),
    ],
)
def test_readers_aim_at_a_height_that_no_byzantine_node_can_raise(
    tmp_path: Path, claims: tuple[int, ...], verified: int, aim: int
) -> None:
    source = TwoHistories(tmp_path).source()
    source.pool.note_head(verified, source.follower.head.validators)
    for validator, height in zip(source.pool.validators, claims, strict=False):
        validator.reachable, validator.height = True, height
    assert source.pool.best_height() == aim
