"""If a ballot is resent after the election has ended, every gateway returns its position on the chain."""

import asyncio
from typing import Any

import pytest

from gateway.service import LATE_LOOKUPS_MAX
from tests.support.gateway.network import Caller, Network, until

ENDED = {"close": "The election has closed.", "cancel": "The election was cancelled."}


async def ended(api: Caller, how: str, **fields: object) -> dict[str, Any]:
    """Cast one ballot, then close or cancel the election, as `how` says. Return the response to the ballot."""
    election = {"election_id": 1, "title": "t", "options": ["a", "b"], "delivery_grace_s": 0, **fields}
    assert (await api.post("/api/elections", election, Prefer="wait=20")).status_code == 201
    first = await api.vote("ann", 1, transaction_id="ann's", wait=20)
    assert first.status_code == 200
    assert (await api.post(f"/api/elections/1/{how}", Prefer="wait=20")).status_code == 200
    return {**first.json(), "validator": None}


@pytest.mark.slow
@pytest.mark.parametrize("how", ENDED)
async def test_vote_resent_after_the_election_ends_gets_its_original_record(network: Network, how: str) -> None:
    async with network.gateway("one") as (_, api):
        first = await ended(api, how)
        again = await api.vote("ann", 1, transaction_id="ann's")
        assert (again.status_code, {**again.json(), "validator": None}) == (200, first)
    async with network.gateway("without that disk") as (gateway, api):
        again = await api.vote("ann", 1, transaction_id="ann's")
        assert (again.status_code, again.json()) == (200, first)
        other = await api.vote("ann", 0, transaction_id="another")
        assert (other.status_code, other.json()["code"]) == (409, "already-cast")
        standing = {name: first[name] for name in ("record_id", "transaction_hash", "block_number", "block_hash")}
        assert other.json()["standing"] == {"status": "confirmed", "ballot_index": 0, **standing}
        new = await api.vote("bob", 1)
        assert (new.status_code, new.json()["code"]) == (409, "election-not-open")
        assert new.json()["detail"] == ENDED[how]
        votes = [{"voter_id": voter, "election_id": 1, "choice": 1} for voter in ("ann", "bob")]
        votes.append({"voter_id": "ann", "election_id": 1, "choice": 0})
        batch = (await api.post("/api/votes/batch", {"votes": votes})).json()
        told = [(one["status"], one.get("code")) for one in batch["results"]]
        assert told == [("confirmed", None), ("rejected", "election-not-open"), ("rejected", "already-cast")]
        assert gateway.outbox.pending_count == 0
        network.kill_all()
        assert (await api.vote("ann", 1)).status_code == 503, "nobody can say that it does not stand"


async def test_a_late_vote_is_not_confirmed_by_another_voters_transaction_id(network: Network) -> None:
    async with network.gateway() as (_, api):
        await ended(api, "close", revote=True)
    async with network.gateway("without that disk") as (_, api):
        late = await api.vote("bob", 1, transaction_id="ann's")
        assert (late.status_code, late.json().get("code")) == (409, "election-not-open")


@pytest.mark.slow
async def test_no_new_ballot_counts_if_accepted_in_an_outage_after_the_end(network: Network) -> None:
    """During an outage, a gateway with an empty disk accepts ballots for an election that has ended.

    After the outage, none of the new ballots is counted.
    """
    async with network.gateway("one") as (_, api):
        first = await ended(api, "cancel")
    network.kill_all()
    async with network.gateway("without that disk") as (gateway, api):
        for voter, choice in (("ann", 1), ("bob", 1)):
            unseen = await api.vote(voter, choice, transaction_id=f"{voter}'s", wait=0)
            assert unseen.status_code == 202
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "their ends are known", 20)

        async def status(voter: str) -> dict[str, Any]:
            found = await api.get("/api/votes/transaction-status", election_id=1, transaction_id=f"{voter}'s")
            return dict(found.json())

        ann, bob = await status("ann"), await status("bob")
        assert (ann["status"], ann["block_hash"], ann["ballot_index"]) == ("confirmed", first["block_hash"], 0)
        assert (bob["status"], bob["reason"].partition(":")[0]) == ("rejected", "ElectionNotOpen")
    network.kill_all()
    async with network.gateway("nor that one") as (gateway, api):
        assert (await api.vote("ann", 0, transaction_id="another", wait=0)).status_code == 202
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "its end is known", 20)
        other = (await api.get("/api/votes/transaction-status", election_id=1, transaction_id="another")).json()
        assert (other["status"], other["reason"].partition(":")[0]) == ("rejected", "NULLIFIER_USED")


@pytest.mark.slow
async def test_many_late_votes_leave_connections_for_other_requests(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway() as (gateway, api):
        await ended(api, "cancel")
        look, looking, most = gateway.chain.find_current_ballot, 0, 0

        async def watched(*given: Any, **more: Any) -> Any:
            nonlocal looking, most
            looking += 1
            most = max(most, looking)
            try:
                return await look(*given, **more)
            finally:
                looking -= 1

        monkeypatch.setattr(gateway.chain, "find_current_ballot", watched)
        votes = [{"voter_id": f"many-{n}", "election_id": 1, "choice": 1} for n in range(20)]
        batch, *alone = await asyncio.gather(
            api.post("/api/votes/batch", {"votes": votes}), *(api.vote(f"alone-{n}", 1) for n in range(30))
        )
        assert {one["code"] for one in batch.json()["results"]} == {"election-not-open"}
        assert {(one.status_code, one.json()["code"]) for one in alone} == {(409, "election-not-open")}
        assert 1 < most <= LATE_LOOKUPS_MAX
        assert looking == 0


async def test_pending_election_has_a_warning_with_the_reason(network: Network) -> None:
    async with network.gateway() as (_, api):
        network.kill_all()
        await api.post("/api/admin/validators/refresh-status")
        election = {"election_id": 1, "title": "t", "options": ["a", "b"]}
        waits = await api.post("/api/elections", election, Prefer="wait=0")
        assert (waits.status_code, waits.json()["level"]) == (202, 3)
        assert "no quorum" in waits.json()["warning"]
