"""A gateway checks the count of a shuffled election itself, once, and never shows a false one."""

import asyncio
from typing import Any

import pytest

from chain.contracts.elections import board, counting
from chain.election.result import Sums
from gateway.elections import boards
from light.reading.board import BoardReader
from light.reading.definitions import ProvenElection
from tests.support.chain.boards import ORDER, SCORES, Ranking
from tests.support.chain.meeting import NO, YES, Meeting
from tests.support.gateway.meetings import results
from tests.support.gateway.network import Network

BALLOTS = "/api/elections/1/ballots"


@pytest.fixture
def checks(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The elections whose counts were checked."""
    ids: list[int] = []
    check = BoardReader.check

    async def noted(self: BoardReader, election: ProvenElection) -> Sums:
        ids.append(election.id)
        return await check(self, election)

    monkeypatch.setattr(BoardReader, "check", noted)
    return ids


def flags(shown: dict[str, Any]) -> set[str]:
    return {name for name in ("counted", "verified", "disputed", "preliminary") if shown[name]}


@pytest.mark.slow
async def test_the_count_is_checked_once_and_kept_across_restarts(network: Network, checks: list[int]) -> None:
    ranking = Ranking(network.node).shuffle_and_decrypt()
    async with network.gateway() as (_, api):
        early = await results(api, state="closed")
        assert (flags(early), early["questions"][0]["winners"]) == ({"preliminary"}, [])
        assert (await api.get(BALLOTS)).status_code == 409
        ranking.attest()
        shown, *_ = await asyncio.gather(*(results(api, counted=True) for _ in range(5)))
        assert flags(shown) == {"counted", "verified"}
        chair, motion, council = shown["questions"]
        assert (chair["order"], motion["passed"], council["scores"]) == (ORDER, True, SCORES)
        assert len((await api.get(BALLOTS, question=2)).text.splitlines()) == 1 + 5
        assert (await api.get("/api/elections/1")).json()["trustees_done"] == 2
    network.kill_all()
    async with network.gateway() as (_, api):
        again = await results(api)
        assert (flags(again), again["questions"], again["stale"]) == ({"counted", "verified"}, shown["questions"], True)
    assert checks == [1]
    network.revive_all()
    (kept,) = (network.folder / "gateway" / "verdicts").iterdir()
    kept.write_bytes(kept.read_bytes().replace(b'"020100": 2', b'"020100": 3'))
    async with network.gateway() as (_, api):
        assert (await results(api, counted=True))["questions"] == shown["questions"]
    assert checks == [1, 1]


@pytest.mark.slow
async def test_a_false_attestation_is_disputed_and_shows_no_result(network: Network, checks: list[int]) -> None:
    Ranking(network.node).shuffle_and_decrypt().attest(b"\1" * 32)
    for _ in range(2):
        async with network.gateway() as (_, api):
            shown = await results(api, disputed=True)
            assert (flags(shown), "attested another count" in shown["reason"]) == ({"disputed"}, True)
            assert {option["count"] for one in shown["questions"] for option in one["results"]} == {None}
            assert (await api.get(BALLOTS)).status_code == 409
    assert checks == [1]


async def test_false_sums_that_validators_accept_are_disputed_too(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(counting, "_hash", lambda _: b"\1" * 32)
    meeting = Meeting(network.node).create()
    meeting.vote(YES, YES, YES, NO, NO)
    meeting.finish([2, 2, 3, 0, 2, 3])
    async with network.gateway() as (_, api):
        assert flags(await results(api, counted=True)) == {"counted", "disputed"}


@pytest.mark.slow
@pytest.mark.parametrize("part", ["the list", "a chunk"])
async def test_a_lying_validator_cannot_make_a_count_disputed(
    network: Network, part: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(boards, "WAIT_S", 60)
    ranking = Ranking(network.node).shuffle_and_decrypt()
    ranking.attest()
    upload = board.completed(network.node.chain.state(), ranking.stored)[1]
    content = board.read_content(network.node.chain.state(), ranking.stored, upload)
    true, lies = (upload.hash if part == "the list" else content[:32]).hex(), []

    def tamper(method: str, result: Any) -> Any:
        if method != "eth_call" or true not in result:
            return result
        lies.append(result)
        return result.replace(true, "00" * 32)

    async with network.gateway() as (_, api):
        for proxy in network.proxies:
            proxy.tamper = tamper
        assert flags(await results(api, state="closed")) == {"preliminary"}
        assert lies
        network.proxies[2].tamper = None
        assert flags(await results(api, preliminary=False)) == {"counted", "verified"}


@pytest.mark.slow
async def test_the_audit_of_the_chain_passes(network: Network) -> None:
    Ranking(network.node).shuffle_and_decrypt().attest()
    async with network.gateway() as (gateway, api):
        await results(api, counted=True)
        election = await gateway.elections.require(1)
        audit = gateway.auditor.start(election, await gateway.chain.tally(election))
        await audit.done.wait()
        assert (audit.valid, audit.error, audit.ballots) == (True, None, 6)


@pytest.mark.slow
async def test_a_check_of_sums_outlasts_a_caller_who_leaves(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    async def check_count(*_: object) -> None:
        begun.put_nowait(None)
        await released.wait()

    begun = asyncio.Queue[None]()
    released = asyncio.Event()
    monkeypatch.setattr(counting, "_hash", lambda _: b"\1" * 32)
    meeting = Meeting(network.node).create()
    meeting.vote(YES, YES, YES, NO, NO)
    meeting.finish([2, 2, 3, 0, 2, 3])
    async with network.gateway() as (gateway, _), asyncio.timeout(60):
        await gateway.follower.wait_for(network.node.chain.head.number, 60)
        monkeypatch.setattr(gateway.chain, "check_count", check_count)
        leaving = asyncio.create_task(gateway.elections.result(1))
        await begun.get()
        leaving.cancel()
        released.set()
        await gateway.elections.result(1)
        assert begun.empty()
