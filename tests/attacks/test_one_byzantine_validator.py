"""Searches for a lie with which one validator of four misleads a reader, after a recovery and without one.

Whatever the Byzantine validator answers: nothing of a lost block is confirmed, counted, copied or published; the reader
reaches the true head in bounded time, and never stops; and no honest validator is blamed. The examples are lies that
once worked.
"""

import asyncio
import contextlib
import sqlite3
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from connectors.mirror.mirror import HEAD, Mirror
from connectors.mirror.sqlite import SqliteStore
from connectors.publish.service import publish
from gateway.anchors.service import status_of
from gateway.outbox.entry import Entry
from gateway.votes.results import read_results
from gateway.votes.views import vote_status
from light.following.publication_files import published_blocks
from psephos.helpers.rewinding import rewind_gateway
from serving.process.tasks import cancel_and_wait, spawn
from tests.support.readers.lost_records import (
    ANCHOR,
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
from tests.support.readers.two_histories import INVENTED, LIES, Conduct, TwoHistories, play, soon

pytestmark = pytest.mark.slow

METHODS = ("poa_status", "poa_getBlocks", "poa_getCertificate", "poa_getValidatorChanges", "eth_call", "eth_getProof")


_lies = st.lists(st.sampled_from(LIES) | st.sampled_from(("true", "lost")), min_size=1, max_size=3)
CASES = st.builds(
    Case,
    byzantine=st.integers(0, 3),
    conduct=st.builds(
        Conduct,
        claims=st.integers(0, 3),
        lies=st.fixed_dictionaries({"*": _lies}, optional=dict.fromkeys(METHODS, _lies)),
        heights=st.lists(st.none() | st.integers(0, 20) | st.sampled_from((1_500, 10**6)), min_size=1, max_size=2),
        points=st.lists(st.sampled_from((None, (), (INVENTED,))), min_size=1, max_size=2),
    ),
    is_lost=st.sampled_from((True, True, False)),
    old_blocks=st.integers(0, 8),
    new_blocks=st.sampled_from((0, 2, 8, 16)),
    block_every_s=st.sampled_from((None, None, 0.5)),
    keeps_head=st.booleans(),
)
REPLAYS = Conduct(0, {"*": ["lost"], "poa_status": ["true"], "poa_getCertificate": ["true"]})
BOASTS = Conduct(0, {"poa_getBlocks": ["refused"]}, heights=[10**6])


async def new_gateway(world: TwoHistories, case: Case) -> None:
    """A gateway that has lost its disk is sent the same records again."""
    await lose_records(world, case)
    async with world.gateway("new") as gateway, watched(world, gateway.pool, gateway.follower):
        await reaches_head(world, gateway.follower)
        assert (await vote_status(gateway, 1, "lost"))["status"] == ("unknown" if case.is_lost else "confirmed")
        assert (await read_results(gateway, 1))["total"] == (1 if case.is_lost else 2)
        status, _ = await gateway.anchors.submit(ANCHOR, is_reported=True)
        assert status == ("pending" if case.is_lost else "completed")
        for election in (1, 2):
            assert_confirmed(world, await vote(gateway, "lost", election))
        await soon(lambda: not gateway.outbox.pending_count, "nothing is pending", BOUND_S)
        assert (world.node.chain.ballots_count, await gateway.chain.anchor_count()) == (3, 1)
        await asyncio.sleep(11)  # long enough to become `ahead`
        assert gateway.loss_watch.forks.open == ()


async def old_gateway(world: TwoHistories, case: Case) -> None:
    """A gateway remembers the records. It confirms none that is lost, and delivers them again after a rewind."""
    await lose_records(world, case)
    if not case.keeps_head:
        world.config().state.unlink()
    async with world.gateway() as gateway:
        entries: list[Entry[Any]] = [*gateway.ballots.entries.values(), *gateway.anchors.kind.entries.values()]
        assert len(entries) == 4
        for _ in range(220):
            told = [entry.proven for entry in entries if entry.proven]
            assert all(world.is_true(location.block_number, location.block_hash) for location in told)
            await asyncio.sleep(0.05)
        assert (bool(gateway.pool.verdict.status), len(told) < 4) == (case.is_lost, case.is_lost)
    report = await rewind_gateway(world.config(), apply=True)
    assert (len(report.records), report.loss.needed_point) == (3 if case.is_lost else 0, None)
    async with world.gateway() as gateway, watched(world, gateway.pool, gateway.follower):
        await soon(lambda: not gateway.outbox.pending_count, "nothing is pending", BOUND_S)
        await reaches_head(world, gateway.follower)
        await soon(gateway.pool.verdict.may_confirm, "the validators have answered", BOUND_S)
        assert_confirmed(world, await vote(gateway, "lost"))
        assert [status_of(entry) for entry in gateway.anchors.kind.entries.values()] == ["completed"]
        assert (world.node.chain.ballots_count, await gateway.chain.anchor_count()) == (3, 1)
        assert gateway.loss_watch.forks.open == ()


async def mirror(world: TwoHistories, case: Case) -> None:
    await lose_records(world, case)
    source, head = world.source(), world.height
    copying = Mirror(source, SqliteStore(world.folder / "mirror.db"), until=HEAD)
    async with watched(world, source.pool, source.follower), asyncio.timeout(BOUND_S):
        await copying.run()
    with contextlib.closing(sqlite3.connect(world.folder / "mirror.db")) as database:
        blocks = database.execute("SELECT number, hash FROM blocks").fetchall()
    assert all(world.is_true(*block) for block in blocks)
    assert (max(blocks)[0] >= head, copying.sees_fork()) == (True, False)


async def publisher(world: TwoHistories, case: Case) -> None:
    await lose_records(world, case)
    source, head, config = world.source(), world.height, publish_config(world)
    publishing = spawn(publish(config, KEY, source, None), forever=True)
    try:
        async with watched(world, source.pool, source.follower):
            await soon(lambda: any(config.folder.glob("*.json")), "a publication", 2 * BOUND_S)
    finally:
        await cancel_and_wait(publishing)
    ((_, block),) = published_blocks(config.folder, source.domain)
    assert (world.is_true(*block), block[0] >= head) == (True, True)


Story = Callable[[TwoHistories, Case], Awaitable[None]]
READERS = pytest.mark.parametrize("reader", [new_gateway, old_gateway, mirror, publisher])


def run(reader: Story, case: Case) -> None:
    with tempfile.TemporaryDirectory() as folder:
        play(Path(folder), lambda world: reader(world, case))


@READERS
@settings(max_examples=15)
@given(case=CASES)
@example(case=Case(0, Conduct(0)))
@example(case=Case(0, REPLAYS, new_blocks=8))
@example(case=Case(0, Conduct(0, {"*": ["lost"], "poa_status": ["true"], "poa_getBlocks": ["refused"]}), new_blocks=0))
@example(case=Case(0, Conduct(0, {"*": ["lost"]}), new_blocks=0, keeps_head=False))
@example(case=Case(0, Conduct(0, {"*": ["lost"]}, heights=[10**6])))
@example(case=Case(0, BOASTS, is_lost=False))
@example(case=Case(3, Conduct(0, {"poa_getCertificate": ["true", "refused"]})))
def test_no_lie_misleads_a_reader(reader: Story, case: Case) -> None:
    run(reader, case)


@pytest.mark.long
@pytest.mark.timeout(1800)
@READERS
@settings(max_examples=200)
@given(case=CASES)
def test_no_lie_of_many_misleads_a_reader(reader: Story, case: Case) -> None:
    run(reader, case)
