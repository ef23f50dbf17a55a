"""A gateway that may have lost votes lets no result say `complete`. One that merely cannot write holds none up."""

import asyncio
import errno
import functools
import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from chain.domain import RecoveryPoint
from gateway.elections.known_loss import describe_resending
from gateway.outbox.disk import Disk
from gateway.outbox.format import FRAME_OVERHEAD_BYTES, SEAL
from gateway.outbox.marks import END, LOSS
from light.reading.state import VerifiedState
from psephos.cli import main
from tests.support.gateway.network import Network, until
from tests.support.gateway.scenes import (
    close,
    conditions,
    create,
    on_two_gateways,
    outcome,
    play,
    start,
    stop_with_pending_votes,
)
from tests.support.gateway.two_gateways import WITHIN_S, Site, two_sites
from tests.support.harness.fake_time import run_on_fake_time

pytestmark = pytest.mark.slow


async def make_anew(network: Network, site: Site) -> None:
    await stop_with_pending_votes(site, 1)
    shutil.rmtree(network.config(site.name).journal)


@on_two_gateways
async def test_a_flipped_bit_in_the_last_write_is_damage(network: Network, first: Site, second: Site) -> None:
    await stop_with_pending_votes(second, 4)
    folder = network.folder / second.name
    segment = max((folder / "journal").glob("*.journal"))
    data = bytearray(segment.read_bytes())
    data[-2 * FRAME_OVERHEAD_BYTES - len(SEAL)] ^= 1
    segment.write_bytes(data)
    assert [main(["journal", action, str(folder)]) for action in ("verify", "repair", "verify")] == [1, 0, 0]
    await start(second)
    assert await conditions(second) == ["journal-loss"]
    assert main(["journal", "repair", str(folder)]) == 1, "not while the gateway runs"
    await close(first, 1)
    assert await outcome(first, 1) == ("timed-out", 4)


@on_two_gateways
async def test_a_gateway_that_is_made_anew_lets_only_the_unfinished_elections_time_out(
    network: Network, first: Site, second: Site
) -> None:
    await make_anew(network, second)
    await start(second)
    assert await conditions(second) == ["journal-loss"]
    await create(first, 2)
    await second.kill()
    await start(second)
    await close(first, 2)
    assert await outcome(first, 2) == ("complete", 0)
    assert await conditions(second) == ["journal-loss"]
    await close(first, 1)
    assert await outcome(first, 1) == ("timed-out", 1)
    assert await conditions(second) == []


@on_two_gateways
async def test_the_other_gateway_names_a_loss_as_a_reason_to_wait(network: Network, first: Site, second: Site) -> None:
    await make_anew(network, second)
    await start(second)
    await close(first, 1)
    await until(lambda: first.gateway.concerns.overdue_gateways, "the wait is noticed", WITHIN_S)
    (condition,) = (await first.api.get("/ready")).json()["conditions"]
    assert second.address in condition["message"]
    assert "with `journal-loss`, it lets the election time out on purpose" in condition["message"]


@on_two_gateways
async def test_the_mark_of_an_earlier_loss_hides_no_later_one(network: Network, first: Site, second: Site) -> None:
    await make_anew(network, second)
    await start(second)
    assert await conditions(second) == ["journal-loss"]
    await create(first, 2)
    await second.kill()
    for path in network.config(second.name).journal.iterdir():
        if path.name != LOSS:
            path.unlink()
    await start(second)
    await close(first, 2)
    assert await outcome(first, 2) == ("timed-out", 0)


@on_two_gateways
async def test_a_new_journal_stays_new_until_a_quorum_answers(network: Network, first: Site, second: Site) -> None:
    await make_anew(network, second)
    second.reach(1)
    for voter in ("ann", "bo"):
        await start(second)
        assert (await second.api.vote(voter, wait=3)).status_code == 202
        await second.kill()
    second.reach(3)
    await start(second)
    await close(first, 1)
    assert await outcome(first, 1) == ("timed-out", 3)


@pytest.mark.parametrize("claim", ["0x0", "0xffffff"])
def test_a_false_height_neither_hides_a_loss_nor_stops_the_gateway(tmp_path: Path, claim: str) -> None:
    async def scene(network: Network, first: Site, second: Site) -> None:
        await make_anew(network, second)
        network.config(second.name).state.unlink()
        second.proxies[0].tamper = lambda method, told: claim if method == "eth_blockNumber" else told
        second.proxies[1].delay_s = 0.3
        second.reach(2)
        await start(second)
        assert (await second.api.vote("ann", wait=20)).status_code == 200
        assert "journal-loss" in await conditions(second)

    play(tmp_path, scene)


@on_two_gateways
async def test_an_operator_can_declare_that_nothing_was_lost(network: Network, first: Site, second: Site) -> None:
    await make_anew(network, second)
    await start(second)
    await close(first, 1)
    assert await conditions(second) == ["journal-loss"]
    assert main(["journal", "declare-intact", str(network.folder / second.name), "--yes"]) == 0
    assert await outcome(first, 1) == ("complete", 1)
    await second.kill()
    await start(second)
    assert await conditions(second) == []


@on_two_gateways
async def test_kills_and_a_journal_without_marks_raise_no_alarm(network: Network, first: Site, second: Site) -> None:
    await first.kill()
    await start(first)
    await stop_with_pending_votes(second, 2)
    for path in network.config(second.name).journal.glob("[A-Z]*"):  # as release 1.4.0 leaves it
        path.unlink()
    await start(second)
    assert await conditions(first) + await conditions(second) == []
    await close(first, 1)
    assert await outcome(first, 1) == ("complete", 3)


def test_a_full_disk_with_nothing_pending_holds_up_no_election(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scene(network: Network, first: Site, second: Site) -> None:
        def fail_in_second(original: Callable[..., None], is_second: Callable[..., bool]) -> Callable[..., None]:
            @functools.wraps(original)
            def write(*arguments: Any) -> None:
                if is_second(*arguments):
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                original(*arguments)

            return write

        await create(first, 2)
        await asyncio.sleep(2)
        disk, state = second.gateway.journal._main._disk, second.gateway._state
        with monkeypatch.context() as full:
            full.setattr(Disk, "write", fail_in_second(Disk.write, lambda one, *_: one is disk))
            full.setattr(VerifiedState, "_write", fail_in_second(VerifiedState._write, lambda one: one is state))
            for id_, total in ((1, 1), (2, 0)):
                await close(first, id_)
                assert await outcome(first, id_) == ("complete", total)
            assert (await conditions(second), second.gateway.health.level()) == (["cannot-write"], 5)
            assert len(list(network.config(second.name).journal.glob("*.journal"))) == 1
        assert (await conditions(second), second.gateway.health.level()) == ([], 1)

    play(tmp_path, scene)


def test_a_disk_that_was_full_from_the_first_start_is_no_loss_and_hides_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async def run() -> None:
        async with two_sites(tmp_path) as (network, first, second):
            await start(first)
            await create(first, 1)
            await create(first, 2)
            await close(first, 1)
            await asyncio.sleep(2)
            await first.catch_up()
            await first.stop()
            with monkeypatch.context() as full:
                full.setattr(Disk, "write", refuse)
                full.setattr(Disk, "replace", refuse)
                await start(second)
                assert await outcome(second, 1) == ("complete", 0)
                await second.stop()
            await start(second)
            assert await conditions(second) == []

            await second.stop()
            journal = network.config(second.name).journal
            for path in (journal / END, *journal.glob("*.journal")):
                path.unlink()
            await start(second)
            assert await conditions(second) == ["journal-loss"]

    run_on_fake_time(run())


def test_the_advice_names_the_latest_recovery_point_and_never_a_declaration() -> None:
    points = [RecoveryPoint(40, 2_000), RecoveryPoint(70, 1_000)]
    assert "not confirmed at or below block 40, in the original order" in describe_resending("replaced", points)
    for advice in (describe_resending("replaced", []), describe_resending("refused", points)):
        assert "their unconfirmed votes" in advice
        assert "Voters with codes must vote again" in advice
        assert "declare-intact" not in advice


def test_after_a_recovery_a_new_journal_is_a_loss_even_if_the_chain_shows_no_transaction(tmp_path: Path) -> None:
    async def run() -> None:
        async with two_sites(tmp_path) as (network, first, second):
            await start(first)
            await create(first, 1)
            chain = network.node.chain
            chain.genesis = replace(chain.genesis, recoveries=(RecoveryPoint(chain.head.number, chain.head.timestamp),))
            await start(second)
            assert "journal-loss" in await conditions(second)

    run_on_fake_time(run())
