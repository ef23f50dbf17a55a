"""Real gateways and readers on fake time: neither slow links nor a Byzantine validator stop them.

The goals are those of `python -m bench links`. The validators' own links are quick here.
"""

import asyncio
import contextlib
import random
import sqlite3
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from connectors.mirror.mirror import HEAD, Mirror
from connectors.mirror.sqlite import SqliteStore
from connectors.mirror.store import MirrorError
from connectors.publish.endpoints import Endpoints
from gateway.messages.problems import Forbidden
from gateway.messages.requests import read_vote
from gateway.service import Gateway
from gateway.votes.casting import cast_vote
from gateway.votes.views import vote_status
from light.following.call_meter import PORTION_S
from light.following.hedging import TRUST_S_MAX
from light.following.pool import STRAGGLER_S, NoValidator
from light.following.rpc_client import RpcFailure
from light.following.walk import Walk
from light.reading.reads import ChainReader
from serving.monitoring.warnings import LATELY_S
from tests.support.node.lone_node import ALICE
from tests.support.readers.lines import Line, Trickle
from tests.support.readers.lost_records import assert_confirmed, vote
from tests.support.readers.two_histories import KEYS, Conduct, TwoHistories, play, soon

pytestmark = pytest.mark.slow

Shape = tuple[float, float]  # Mbit/s, and the round trip in seconds
SHAPE = st.tuples(st.sampled_from((1, 3, 10, 100)), st.sampled_from((0.02, 0.1, 0.7, 1.2, 2.0)))
SHAPES = st.lists(SHAPE, min_size=4, max_size=4) | SHAPE.map(lambda shape: [shape] * 4)
LOW_BANDWIDTH, FAR, QUICK = [(1, 0.02)] * 4, [(1, 2.0)] * 4, [(1_000, 0.001)] * 4
SEALED_BYTES = 4_000
WORK = ("poa_getBlocks", "eth_call", "eth_getProof", "eth_sendRawTransaction", "poa_getLog")
TRICKLES = st.builds(
    Trickle,
    bytes_per_s=st.sampled_from((5, 5_000, 70_000, 1_000_000)),
    announced_bytes=st.sampled_from((None, 20_000, 1_000_000, 200_000_000)),
    methods=st.sampled_from((WORK, WORK, ("poa_getBlocks",), (*WORK, "poa_getCertificate"), ())),
)


def run(story: Callable[[TwoHistories], Awaitable[None]]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        play(Path(folder), story)


def shape(world: TwoHistories, shapes: Sequence[Shape]) -> None:
    """Give the hosts lines, or change those that they have."""
    for host, (mbit_s, round_trip_s) in enumerate(shapes):
        line = world.lines.setdefault(host, Line(mbit_s, round_trip_s))
        line.mbit_s, line.round_trip_s = mbit_s, round_trip_s


def moved_bytes(world: TwoHistories) -> int:
    return sum(line.up_bytes + line.down_bytes for line in world.lines.values())


def goal_s(shapes: Sequence[Shape], crossing_bytes: int) -> float:
    """The goal for a backlog, with room for the long round trips for which there is none."""
    bare_s = crossing_bytes / (125_000 * min(mbit_s for mbit_s, _ in shapes))
    longest_s = max(round_trip_s for _, round_trip_s in shapes)
    return 4 * bare_s + 30 + (30 * longest_s if longest_s > 0.1 else 0)


def fill(world: TwoHistories, sizes: Sequence[int]) -> int:
    """Make a block of about each size. Returns their bytes in JSON-RPC."""
    for size in sizes:
        data = bytes(min(size, 500_000))
        signed = [world.node.sign(ALICE, ALICE.address, data, gas_limit=6_000_000) for _ in range(size // len(data))]
        world.node._finalise(signed, int(time.time()))
    return 2 * sum(sizes)


async def confirm_backlog(gateway: Gateway, count: int, within_s: float) -> None:
    for number in range(count):
        sealed = random.Random(number).randbytes(SEALED_BYTES // 2).hex()
        await cast_vote(gateway, read_vote({"voter_id": f"v{number}", "election_id": 1, "encrypted_vote": sealed}))
    await soon(lambda: not gateway.outbox.pending_count, "the backlog is confirmed", within_s)


async def mirrored_height(world: TwoHistories, within_s: float) -> int:
    async with asyncio.timeout(within_s):
        await Mirror(world.source(), SqliteStore(world.folder / "mirror.db"), until=HEAD).run()
    with contextlib.closing(sqlite3.connect(world.folder / "mirror.db")) as database:
        return int(database.execute("SELECT max(number) FROM blocks").fetchone()[0] or 0)


@settings(max_examples=5)
@given(before=SHAPES, shapes=SHAPES)
@example(before=LOW_BANDWIDTH, shapes=LOW_BANDWIDTH)
@example(before=QUICK, shapes=FAR)
def test_a_backlog_is_confirmed_in_time_and_without_waste(before: list[Shape], shapes: list[Shape]) -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, before)
        async with world.gateway() as gateway:
            assert_confirmed(world, await vote(gateway, "first", wait_s=120))
            shape(world, shapes)
            payload_bytes, moved_before = 2 * 500 * SEALED_BYTES, moved_bytes(world)
            await confirm_backlog(gateway, 500, goal_s(shapes, 2 * payload_bytes))
            assert world.node.chain.ballots_count == 501
            assert moved_bytes(world) - moved_before <= 2 * 5 * payload_bytes
            # Only the calls that a sudden change has cut off are repeated.
            copies = 1.2 if before == shapes else 2.2
            assert max(line.up_bytes for line in world.lines.values()) <= copies * payload_bytes

    run(story)


def test_a_validator_that_has_a_large_transaction_gets_no_second_copy_and_one_that_lost_it_does() -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, [(10, 0.1)] * 4)
        async with world.gateway() as gateway:
            await vote(gateway, "first")
            world.is_mining = False
            confirming = asyncio.create_task(confirm_backlog(gateway, 100, 200))
            await asyncio.sleep(20)
            world.down = {0}
            await asyncio.sleep(5)
            world.down = set()
            await asyncio.sleep(35)
            assert max(line.up_bytes for line in world.lines.values()) < 1.2 * 2 * 100 * SEALED_BYTES
            for transaction in list(world.node.mempool):  # as after a restart
                world.node.mempool.remove(transaction.hash)
            world.is_mining = True
            await confirming

    run(story)


@settings(max_examples=5)
@given(before=SHAPES, shapes=SHAPES)
@example(before=QUICK, shapes=FAR)
@example(before=FAR, shapes=FAR)
@example(before=FAR, shapes=QUICK)
def test_a_lone_vote_takes_few_round_trips(before: list[Shape], shapes: list[Shape]) -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, before)
        async with world.gateway() as gateway:
            await vote(gateway, "first", wait_s=120)
            shape(world, shapes)
            await asyncio.sleep(60)
            for number in range(3):
                began_s = time.monotonic()
                assert_confirmed(world, await vote(gateway, f"v{number}"))
                # Three of the goal's eight round trips are the validators' own.
                assert time.monotonic() - began_s <= 5 * max(round_trip_s for _, round_trip_s in shapes) + 1
            assert gateway.health.level() == 1
            assert abs(gateway.follower.now_s() - time.time()) < 1
            for validator, (_, round_trip_s) in zip(gateway.pool.validators, shapes, strict=True):
                assert validator.link.round_trip_s == pytest.approx(round_trip_s, rel=0.5, abs=0.05)

    run(story)


@settings(max_examples=5)
@given(shapes=SHAPES, sizes=st.lists(st.sampled_from((100, 100, 50_000, 500_000)), min_size=1, max_size=10))
@example(shapes=LOW_BANDWIDTH, sizes=[100] * 5 + [3_500_000])
@example(shapes=FAR, sizes=[100, 8_000_000])
@example(shapes=[(100, 1.2)] * 4, sizes=[100])
def test_a_mirror_copies_the_whole_chain(shapes: list[Shape], sizes: list[int]) -> None:
    async def story(world: TwoHistories) -> None:
        payload_bytes = fill(world, sizes)
        shape(world, shapes)
        assert await mirrored_height(world, goal_s(shapes, payload_bytes)) == len(sizes)
        assert moved_bytes(world) <= 3 * payload_bytes + 1_000_000

    run(story)


@pytest.mark.parametrize("is_refused", [True, False])
def test_a_mirror_that_hears_nobody_does_not_take_block_0_for_the_head(is_refused: bool) -> None:
    async def story(world: TwoHistories) -> None:
        world.go_on(3)
        world.down, world.stalled_until_s = {0, 1, 2, 3}, 0 if is_refused else time.monotonic() + 1_000
        with pytest.raises(MirrorError, match="no node of this network answers: host-0: "):
            await mirrored_height(world, 60)

    run(story)


def test_the_head_is_not_that_of_a_near_validator_that_lags() -> None:
    async def story(world: TwoHistories) -> None:
        await world.recover(0, is_declared=False)
        world.go_on(3)
        world.byzantine_nodes[0] = Conduct(0, {"*": ["lost"]})  # it stands at block 0
        shape(world, [(100, 0.001), *FAR[1:]])
        async with world.gateway() as gateway:
            assert not gateway.follower.caught_up
        assert await mirrored_height(world, 120) == 3

    run(story)


def test_an_election_is_not_unknown_on_the_word_of_a_near_validator_that_lags() -> None:
    async def story(world: TwoHistories) -> None:
        await world.recover(0, is_declared=False)
        async with world.gateway() as gateway:
            await vote(gateway, "first")
        world.byzantine_nodes[0] = Conduct(0, {"*": ["lost"]})
        shape(world, [(100, 0.001), *FAR[1:]])
        async with world.gateway("new") as gateway:
            with contextlib.suppress(NoValidator):
                assert await gateway.chain.election(1) is not None

    run(story)


def test_requests_for_blocks_are_sized_by_the_last_ones() -> None:
    async def story(world: TwoHistories) -> None:
        fill(world, [100_000] * 12)
        shape(world, LOW_BANDWIDTH)
        source = world.source()
        async with source.running():
            await source.head()
            for validator in source.pool.validators:
                await source.follower.blocks(validator, 1, 1)
                assert validator.link.down.bytes_per_s == pytest.approx(125_000, rel=0.1)
            walk = Walk(source.pool, source.follower, source.follower.first_header)
            assert len(await walk.next(12)) == 1
            shape(world, QUICK)
            counts = []
            while walk.head.number < 12:
                counts.append(len(await walk.next(12)))
            assert max(counts) > 4

    run(story)


def test_impatient_callers_get_a_large_block_in_the_end() -> None:
    async def story(world: TwoHistories) -> None:
        fill(world, [2_000_000] + [100] * 6)
        shape(world, LOW_BANDWIDTH)
        async with world.source().newest() as chain:

            async def has_block(chain: ChainReader = chain) -> bool:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(10):
                        return (await chain.block(1)).header.number == 1
                return False

            assert [await has_block() for _ in range(4)] == [False, False, False, True]

    run(story)


def test_a_distant_gateway_that_is_not_voted_in_comes_to_say_so() -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, FAR)
        async with world.gateway(key=ALICE) as gateway:
            await gateway.membership.await_proof()  # the caller does not wait for the first check
            gateway.membership.require()
            await asyncio.sleep(20)
            with pytest.raises(Forbidden):
                gateway.membership.require()

    run(story)


@pytest.mark.parametrize("is_paused", [True, False])
def test_on_quick_links_a_validator_that_stops_delays_a_vote_by_a_moment(is_paused: bool) -> None:
    async def story(world: TwoHistories, host: int) -> None:
        shape(world, QUICK)
        async with world.gateway() as gateway:
            await vote(gateway, "first")
            if is_paused:
                world.byzantine_nodes[host] = Conduct(host, {"*": ["never"]})
            else:
                world.down = {host}
            for number in range(8):
                async with asyncio.timeout(0.4):  # a block takes 0.05 s here
                    assert_confirmed(world, await vote(gateway, f"v{number}"))

    for host in range(4):
        run(partial(story, host=host))


def test_a_public_endpoint_that_trickles_holds_no_publisher() -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, LOW_BANDWIDTH)
        fill(world, [2_000_000])
        world.lines[0].trickle = Trickle(70_000)
        endpoints = Endpoints([node.rpc_url for node in world.nodes()])
        async with asyncio.timeout(15):
            assert await endpoints.number("eth_blockNumber") == 1
        block = await endpoints.ask_large(endpoints.urls[1], "eth_getBlockByNumber", "0x1", True)
        assert len(block["transactions"]) == 4
        with pytest.raises(RpcFailure, match="has not finished its answer"):
            await endpoints.ask_large(endpoints.urls[0], "eth_getBlockByNumber", "0x1", True)

    run(story)


@settings(max_examples=4)
@given(shapes=SHAPES, byzantine=st.integers(0, 3), trickle=st.none() | TRICKLES)
@example(shapes=QUICK, byzantine=0, trickle=None)
@example(shapes=QUICK, byzantine=0, trickle=Trickle(70_000, None, WORK))
@example(shapes=LOW_BANDWIDTH, byzantine=0, trickle=Trickle(5_000, 200_000_000, WORK))
@example(shapes=LOW_BANDWIDTH, byzantine=0, trickle=Trickle(1_000_000, None, ()))
def test_a_validator_that_trickles_or_withholds_holds_nobody(
    shapes: list[Shape], byzantine: int, trickle: Trickle | None
) -> None:
    """The Byzantine validator has the quickest link, so it is asked first."""

    async def story(world: TwoHistories) -> None:
        shape(world, [QUICK[0] if host == byzantine else one for host, one in enumerate(shapes)])
        longest_s = max(round_trip_s for _, round_trip_s in shapes)
        async with world.gateway() as gateway:
            await vote(gateway, "first", wait_s=120)
            world.lines[byzantine].trickle = trickle
            world.byzantine_nodes[byzantine] = Conduct(
                byzantine, {} if trickle else {"*": ["never"], "poa_status": ["true"]}
            )
            for number in range(3):
                async with asyncio.timeout(2 * PORTION_S + 1 + 16 * longest_s):
                    assert_confirmed(world, await vote(gateway, f"lone-{number}"))
            async with asyncio.timeout(STRAGGLER_S / 2 + 16 * longest_s):
                assert (await vote_status(gateway, 1, "nobody's"))["status"] == "unknown"
            payload_bytes = 2 * 200 * SEALED_BYTES
            await confirm_backlog(gateway, 200, goal_s(shapes, 2 * payload_bytes))
            assert [one.faults for host, one in enumerate(gateway.pool.validators) if host != byzantine] == [0, 0, 0]
        assert await mirrored_height(world, goal_s(shapes, payload_bytes)) == world.height
        async with asyncio.timeout(goal_s(shapes, payload_bytes)), world.source().agreed() as agreed:
            assert agreed.head.header.number == world.height

    run(story)


def test_a_byzantine_node_that_promises_to_be_done_sooner_gains_only_the_time_of_an_honest_response() -> None:
    async def story(world: TwoHistories) -> None:
        fill(world, [1_000_000] + [100] * 6)
        shape(world, [QUICK[0], *LOW_BANDWIDTH[1:]])
        async with world.source().newest() as chain:
            world.lines[0].trickle = Trickle(100_000, 1_500_000, WORK, slows_after_s=10)
            async with asyncio.timeout(3 * 16):
                await chain.block(1)
            assert sum(world.lines[host].down_bytes for host in (1, 2, 3)) < 1.5 * 2_000_000

    run(story)


def test_a_gateway_behind_a_low_bandwidth_link_names_it_and_never_blames_the_validators() -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, LOW_BANDWIDTH)
        async with world.gateway() as gateway:
            assert_confirmed(world, await vote(gateway, "first", wait_s=120))
            causes, sentences = set[str | None](), set[str]()
            async with asyncio.TaskGroup() as tasks:
                backlog = tasks.create_task(confirm_backlog(gateway, 500, 600))
                while not backlog.done():
                    causes.add(gateway.diagnosis.cause())
                    sentences.update(condition.message for condition in gateway.diagnosis.delays())
                    await asyncio.sleep(0.5)
            assert {None, "lagging"} <= causes <= {None, "lagging", "undelivered"}
            rates = [float(each.split()[-2]) for each in sentences if "is slow: it carries about" in each]
            assert max(rates) == pytest.approx(1, rel=0.1)
            await asyncio.sleep(2 * LATELY_S)
            assert (gateway.diagnosis.cause(), gateway.diagnosis.delays()) == (None, [])

    run(story)


@pytest.mark.parametrize(("dead", "within_s"), [((), 2 * STRAGGLER_S), ((3,), TRUST_S_MAX + STRAGGLER_S)])
def test_a_byzantine_node_that_trickles_what_all_others_refuse_holds_no_read(
    dead: tuple[int, ...], within_s: float
) -> None:
    """A gateway that starts at an old head would otherwise never learn its nonce."""

    async def story(world: TwoHistories) -> None:
        world.go_on(1)
        shape(world, QUICK)
        world.down = set(dead)
        async with world.source().newest() as chain:
            world.lines[0].trickle = Trickle(5_000, None, WORK)
            world.byzantine_nodes = {host: Conduct(host, {"eth_getProof": ["refused"]}) for host in (1, 2, 3)}
            with pytest.raises(NoValidator, match="host-0: has not answered, long after the others"):
                async with asyncio.timeout(within_s):
                    await chain.anchor_count()

    run(story)


def test_a_byzantine_node_that_trickles_holds_no_rewind_while_a_distant_validator_completes_the_quorum() -> None:
    async def story(world: TwoHistories) -> None:
        world.go_on(2)
        shape(world, [*QUICK[1:], FAR[0]])
        world.lines[0].trickle = Trickle(5_000, None, WORK)
        async with asyncio.timeout(TRUST_S_MAX + STRAGGLER_S), world.source().agreed() as agreed:
            assert agreed.head.header.number == 2

    run(story)


def test_a_byzantine_node_that_ends_each_poll_at_once_does_not_keep_a_gateway_busy() -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, QUICK)
        world.byzantine_nodes[0] = Conduct(0, {"poa_getBlocks": ["empty"]})
        async with world.gateway():
            await asyncio.sleep(5)
        assert world.lines[0].up_bytes < 2 * world.lines[1].up_bytes

    run(story)


def test_links_that_come_back_distant_after_an_outage_are_measured_again() -> None:
    async def story(world: TwoHistories) -> None:
        shape(world, QUICK)
        async with world.gateway() as gateway:
            await asyncio.sleep(20)
            world.lines.clear()  # with their connections
            world.down = {0, 1, 2, 3}
            await asyncio.sleep(5)
            world.down = set()
            shape(world, FAR)
            await soon(lambda: gateway.health.level() == 1, "all validators take part", 60)
            assert_confirmed(world, await vote(gateway, "first", wait_s=60))

    run(story)


def test_a_vote_that_waits_for_the_fixed_block_time_is_no_stall() -> None:
    async def story(world: TwoHistories) -> None:
        world.status = {"blockTimeMs": hex(9_000)}
        async with world.gateway() as gateway:
            await vote(gateway, "first")
            world.is_mining = False
            await vote(gateway, "second", wait_s=9)
            assert (gateway.health.level(), gateway.diagnosis.cause()) == (1, None)
            await soon(lambda: gateway.health.level() == 3, "the block is overdue")

    run(story)


def test_a_peer_that_is_listed_many_times_counts_once() -> None:
    """Otherwise a Byzantine validator would choose how much work each response of a stalled gateway takes."""

    async def story(world: TwoHistories) -> None:
        world.status = {"peers": [{"address": "0x" + KEYS[0].address.hex()}] * 100}
        async with world.gateway() as gateway:
            assert len(gateway.pool.validators[1].delays.links) == 1

    run(story)


def test_a_near_validator_that_lags_does_not_lower_the_reported_height() -> None:
    async def story(world: TwoHistories) -> None:
        await world.recover(0, is_declared=False)
        world.go_on(3)
        world.byzantine_nodes[0] = Conduct(0, {"eth_blockNumber": ["lost"]})
        async with world.source().newest() as chain:
            assert await chain.reported_height() == 3

    run(story)
