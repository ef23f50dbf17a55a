"""A failure is put down to its cause: a validator's response, the link, or a bug of our own."""

import asyncio
import contextlib
import random
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from light.checking.proofs import NotProven, check_final
from light.following.pool import OWN_ERROR, NoValidator, Pool, Validator
from light.following.rpc_client import RpcClient
from light.reading.finding import Consistency
from light.reading.logs import Logs
from tests.support.readers.lost_records import assert_confirmed, vote
from tests.support.readers.two_histories import Conduct, TwoHistories, play, soon

ODD_VALUES: list[Any] = [None, True, -1, 1.5, "", "0x", "0x0", "0x00", "0x" + "f" * 64, [], [None], ["0x"], {}, [{}]]


def tracebacks(caplog: pytest.LogCaptureFixture) -> list[BaseException | None]:
    return [record.exc_info[1] for record in caplog.records if record.exc_info]


def test_a_poll_that_times_out_accuses_nobody(tmp_path: Path) -> None:
    async def story(world: TwoHistories) -> None:
        world.go_on(3)
        world.byzantine_nodes = {host: Conduct(host, {"poa_getBlocks": ["never"]}) for host in range(4)}
        async with world.gateway() as gateway:
            await asyncio.sleep(10)
            world.byzantine_nodes = {}
            await soon(lambda: gateway.follower.head.header.number == 3, "the blocks arrive")
            assert [validator.faults for validator in gateway.pool.validators] == [0] * 4

    play(tmp_path, story)


@pytest.mark.parametrize(
    "place", ["following.pool.read_delays", "following.follower.check_next", "reading.reads.account_from_proof"]
)
def test_our_own_bug_is_logged_with_its_traceback_and_blamed_on_nobody(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, place: str
) -> None:
    bug = KeyError("a bug")

    def fail(*_given: object, **_named: object) -> None:
        raise bug

    async def story(world: TwoHistories) -> None:
        async with world.gateway() as gateway:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(f"light.{place}", fail)
                world.go_on(1)
                await asyncio.sleep(3)
                if place.startswith("reading"):
                    with pytest.raises(NoValidator, match="internal error in this process"):
                        await gateway.chain.anchor_count()
                for validator in gateway.pool.validators:
                    assert validator.faults == 0
                    assert validator.last_error in (None, OWN_ERROR)
            assert_confirmed(world, await vote(gateway, "afterwards"))

    play(tmp_path, story)
    assert set(tracebacks(caplog)) == {bug}


def test_our_own_bug_does_not_end_the_sending(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A validator's response may trigger it."""
    bug = KeyError("a bug")
    batch = Pool.batch
    failed: set[Validator] = set()

    async def fail_once(pool: Pool, validator: Validator, requests: Any) -> Any:
        if requests[0][0] == "eth_sendRawTransaction" and validator not in failed:
            failed.add(validator)
            raise bug
        return await batch(pool, validator, requests)

    async def story(world: TwoHistories) -> None:
        async with world.gateway() as gateway:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(Pool, "batch", fail_once)
                assert_confirmed(world, await vote(gateway, "ann"))

    play(tmp_path, story)
    assert set(tracebacks(caplog)) == {bug}


@pytest.mark.parametrize("part", ["transactions", "receipts"])
def test_an_empty_item_in_a_block_is_wrong_data(tmp_path: Path, part: str) -> None:
    async def story(world: TwoHistories) -> None:
        world.go_on(1)
        async with world.gateway() as gateway:
            follower = gateway.follower
            change: Any = {part: (b"",)}
            with pytest.raises(NotProven, match="empty"):
                check_final(replace(await follower.fetch(1), **change), follower.validators_at(1), follower.domain)

    play(tmp_path, story)


def damaged(value: Any, chance: random.Random) -> Any:
    """A JSON value in which one part is missing, cut or replaced."""
    if isinstance(value, dict | list) and value and chance.random() < 0.9:
        key: Any = chance.choice(list(value) if isinstance(value, dict) else range(len(value)))
        if chance.random() < 0.2:
            del value[key]
        else:
            value[key] = damaged(value[key], chance)
        return value
    if isinstance(value, str) and len(value) > 4 and chance.random() < 0.5:
        at = chance.randrange(2, len(value), 2)
        return value[:at] + chance.choice(["", "ff" + value[at + 2 :]])
    return chance.choice(ODD_VALUES)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [3])
def test_no_malformed_response_passes_for_our_own_bug(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, seed: int
) -> None:
    """Otherwise a Byzantine validator could fill the log with tracebacks."""
    chance = random.Random(seed)

    async def story(world: TwoHistories) -> None:
        async def exchange(_client: RpcClient, *given: Any) -> Any:
            response = await world.exchange(*given)
            for part in response if isinstance(response, list) else [response]:
                if "result" in part and chance.random() < 0.4:
                    part["result"] = damaged(part["result"], chance)
            return response

        async with world.gateway() as gateway:
            for voter in "abc":
                cast = await vote(gateway, voter)
            chain = gateway.chain
            logs = Logs(gateway.pool, gateway.follower, chain, gateway.follower.domain)
            transaction_hash = world.node.chain.block(world.height).transactions[0].hash  # type: ignore[union-attr]
            ballot = await chain.find_ballot_at(1, transaction_hash, 2)
            assert ballot is not None, cast
            head = await logs.head(1)
            reads: list[Callable[[], Any]] = [
                gateway.pool.probe_all,
                lambda: chain.election(1),
                lambda: anext(chain.blocks(1, 2)),
                lambda: chain.find_transaction(transaction_hash),
                lambda: chain.find_ballot(1, bytes(32), Consistency.FRESH),
                chain.barrier.wait,
                lambda: logs.receipt(ballot),
                lambda: logs.inclusion(1, 0, 2),
                lambda: logs.consistency(1, 1),
                lambda: logs.leaves(1, 0, 3),
                lambda: anext(logs.records(1, head.size, head.root)),
            ]
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(RpcClient, "_exchange", exchange)
                for _ in range(40):
                    world.go_on(1)
                    for read in reads:
                        chain.facts.shrink_to(0)
                        with contextlib.suppress(NoValidator):
                            await read()

    play(tmp_path, story)
    assert not tracebacks(caplog), caplog.text[caplog.text.find("Traceback") :][:3000]
