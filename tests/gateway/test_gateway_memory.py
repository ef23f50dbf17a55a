"""A gateway's caches and counts are bounded in bytes, and its responses do not show it."""

import pytest

from light.checking.records import ContentDigest
from light.reading.recount import recount_bytes
from tests.support.gateway.network import Network
from tests.support.readers.held_meeting import Meeting

pytestmark = pytest.mark.slow

RECOUNT = "/api/votes/verify-blockchain"


async def test_a_retry_of_a_shrunk_ballot_is_recognised_in_an_outage(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gateway.outbox.outbox.WHOLE_BYTES_MAX", 0)
    async with network.gateway() as (_, api):
        first = (await api.vote("ann", None, encrypted_vote="a" * 9_000, wait=30)).json()
    network.kill_all()
    async with network.gateway() as (gateway, api):
        assert [type(entry.record.content) for entry in gateway.ballots.entries.values()] == [ContentDigest]
        again = (await api.vote("ann", None, encrypted_vote="a" * 9_000, wait=0)).json()
        for name in ("status", "tracker", "record_id", "block_hash"):
            assert again[name] == first[name]
        assert (await api.vote("ann", None, encrypted_vote="b" * 9_000, wait=0)).json()["code"] == "already-cast"


async def test_a_shrunk_secret_ballot_keeps_its_tracker(network: Network) -> None:
    meeting = Meeting(network.node, "secret")
    meeting.make_key()
    ballot = meeting.ballot(1, [0], [0])
    async with network.gateway() as (gateway, _):
        assert await gateway.follower.wait_for(network.node.chain.head.number, 30)
        form = (await gateway.elections.require(1)).paper.form
        shrunk = gateway.ballots.shrink(ballot)
    assert len(shrunk.content) < 100
    assert shrunk.tracker(form) == ballot.tracker(form)
    assert shrunk.has_content(ballot.content)
    assert not shrunk.has_content(meeting.ballot(1, [0], [0]).content)


async def test_recounts_share_a_budget_and_one_that_cannot_fit_names_the_setting(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await api.vote("ann", wait=30)
        memory = gateway.count_memory
        memory.total = memory.left = recount_bytes((await gateway.elections.require(1)).definition, 1, 0)
        async with memory.borrow(1, None):
            assert (await api.post(RECOUNT, {"election_id": 1})).json()["code"] == "busy"
        for _ in range(2):  # the first gives its memory back
            assert (await api.post(RECOUNT, {"election_id": 1}, Prefer="wait=30")).json()["valid"]
        await api.vote("bob", wait=30)
        refusal = await api.post(RECOUNT, {"election_id": 1})
        assert (refusal.status_code, refusal.json()["code"]) == (422, "recount-too-large")
        assert "limits.recount_bytes_max" in refusal.json()["detail"]


async def test_large_blocks_leave_the_cache_early(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("light.reading.reads.BLOCK_BYTES_KEPT", 50_000)
    async with network.gateway() as (gateway, api):
        responses = [await api.vote(voter, None, encrypted_vote="a" * 20_000, wait=30) for voter in "abcd"]
        heights = [response.json()["block_number"] for response in responses]
        for height in heights:
            await gateway.chain.block(height)
        assert list(gateway.chain._blocks) == heights[-2:]


async def test_definitions_are_bounded_in_bytes_also_after_a_restart(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("light.reading.state.DEFINITION_BYTES_KEPT", 20_000)
    body = {"title": "Long", "description": "x" * 8_000, "options": ["Yes", "No"]}
    for ids in ((1, 2, 3), (4,)):
        async with network.gateway() as (gateway, api):
            for id_ in ids:
                await api.post("/api/elections", {"election_id": id_, **body}, Prefer="wait=30")
                await gateway.elections.require(id_)
            assert len(gateway._state.elections) == 2
            assert (await api.vote(f"voter-{ids[0]}", wait=30)).json()["status"] == "confirmed"


async def test_rolls_are_saved_only_while_they_fit(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("light.reading.state.ROLL_BYTES_KEPT", 400)
    for id_ in (1, 2, 3):
        Meeting(network.node, "signed", id_).change_roll({1: 1, 2: 1})
    async with network.gateway() as (gateway, _):
        assert await gateway.follower.wait_for(network.node.chain.head.number, 30)
        for id_ in (1, 2, 3, 1):
            assert len(await gateway.elections.voters(await gateway.elections.require(id_))) == 2
        assert list(gateway._state.rolls) == [1, 2]
