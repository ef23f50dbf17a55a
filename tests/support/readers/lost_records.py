"""The steps and checks that the stories of readers in `TwoHistories` share."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import NamedTuple

from connectors.publish.config import PublishConfig
from gateway.messages.requests import read_vote
from gateway.messages.responses import VoteResponse
from gateway.service import Gateway
from gateway.votes.casting import cast_vote, response_for
from light.checking.records import Anchor
from light.following.follower import Follower
from light.following.pool import Pool, ValidatorStatus
from serving.process.tasks import cancel_and_wait, spawn
from tests.support.readers.two_histories import PUBLIC_URL, Conduct, TwoHistories, soon

BOUND_S = 30  # of fake time, for anything that a reader does
ANCHOR = Anchor(bytes(31) + b"\7", bytes([171] * 32), 7, "sha256")


class Case(NamedTuple):
    """Host `byzantine` lies. Beside the blocks with records, each history has so many more."""

    byzantine: int
    conduct: Conduct
    is_lost: bool = True
    old_blocks: int = 8
    new_blocks: int = 2
    block_every_s: float | None = None
    keeps_head: bool = True  # whether the gateway that is rewound still has its verified.json


async def vote(gateway: Gateway, voter: str, election: int = 1, wait_s: float = BOUND_S) -> VoteResponse:
    request = read_vote({"voter_id": voter, "election_id": election, "choice": 0, "transaction_id": voter})
    cast = await cast_vote(gateway, request)
    await cast.entry.final(wait_s)
    return await response_for(gateway, cast)


async def lose_records(world: TwoHistories, case: Case, *, is_declared: bool = True) -> int:
    """Let a gateway confirm a ballot, and then three records that the case may lose. Returns the height between."""
    async with world.gateway() as gateway:
        await vote(gateway, "kept")
        shared = world.height
        await vote(gateway, "lost")
        await vote(gateway, "lost", election=2)
        await gateway.anchors.add(ANCHOR)[0].final(BOUND_S)
        world.go_on(case.old_blocks)
        await gateway.follower.wait_for(world.height, BOUND_S)
    if case.is_lost:
        await world.recover(shared, is_declared=is_declared)
    world.go_on(case.new_blocks)
    world.byzantine_nodes[case.byzantine], world.block_every_s = case.conduct, case.block_every_s
    return shared


@contextlib.asynccontextmanager
async def watched(world: TwoHistories, pool: Pool, follower: Follower) -> AsyncIterator[None]:
    """Check all the time that a reader is on the true chain, has not stopped, and blames nobody honest."""
    honest = [validator for number, validator in enumerate(pool.validators) if number not in world.byzantine_nodes]

    async def watch() -> None:
        while True:
            assert world.is_true(follower.head.header.number, follower.head.header.hash)
            assert pool.verdict.status == "", pool.verdict.doubt
            assert [(one.faults, one.is_forked) for one in honest] == [(0, False)] * len(honest)
            assert all(one.status is ValidatorStatus.HEALTHY for one in honest if one.probed)
            await asyncio.sleep(0.1)

    watching = spawn(watch(), forever=True)
    try:
        yield
    finally:
        await cancel_and_wait(watching)


async def reaches_head(world: TwoHistories, follower: Follower) -> None:
    await soon(lambda: follower.caught_up and follower.head.header.number == world.height, "the true head", BOUND_S)


def assert_confirmed(world: TwoHistories, response: VoteResponse) -> None:
    assert response["status"] == "confirmed"
    assert world.is_true(response["block_number"] or 0, bytes.fromhex((response["block_hash"] or "")[2:]))


def publish_config(world: TwoHistories) -> PublishConfig:
    files = world.folder / "publisher.json", world.folder / "publications"
    return PublishConfig(endpoints=(PUBLIC_URL,), chain_id=137, interval_s=1, state=files[0], folder=files[1])
