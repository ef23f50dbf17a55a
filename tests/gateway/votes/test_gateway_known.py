"""The gateway answers at once if its verified state shows the outcome; otherwise it waits for the chain."""

import time
from types import SimpleNamespace

import pytest

from chain.contracts.refusals import describe_error
from chain.contracts.registry import contracts_of
from chain.rules import NEWEST
from chain.signing import SigningKey
from light.following.follower import Follower
from tests.support.gateway.network import Caller, Network, until

NON_MEMBER = SigningKey(bytes([77] * 32))


async def create(api: Caller, **more: object) -> None:
    body = {"election_id": 1, "title": "t", "options": ["a", "b"]} | more
    created = await api.post("/api/elections", body, Prefer="wait=20")
    assert created.status_code == 201, created.text


async def test_a_vote_before_the_opening_is_refused_at_once(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        opens_at = int(time.time()) + 3600
        await create(api, opens_at=opens_at)
        early = await api.vote("ann", wait=0)
        assert early.status_code == 409
        shown = early.json()
        assert (shown["code"], shown["state"], shown["opens_at"]) == ("election-not-open", "scheduled", opens_at)
        batch = await api.post("/api/votes/batch", {"votes": [{"voter_id": "ann", "election_id": 1, "choice": 0}]})
        assert batch.json()["results"][0]["code"] == "election-not-open"
        assert gateway.outbox.pending_count == 0


@pytest.mark.slow
async def test_vote_waits_for_the_opening_if_the_gateways_clock_is_ahead(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway() as (_, api):
        opens_at = int(time.time()) + 3
        await create(api, opens_at=opens_at)
        monkeypatch.setattr(Follower, "now_s", lambda _: time.time() + 5)
        vote = await api.vote("ann", wait=20)
        assert (vote.status_code, vote.json()["status"]) == (200, "confirmed")
        assert network.node.chain.head.timestamp >= opens_at


@pytest.mark.slow
async def test_clock_jump_does_not_reject_a_vote_that_waits_for_the_opening(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway() as (gateway, api):
        opens_at = int(time.time()) + 4
        await create(api, opens_at=opens_at)
        monkeypatch.setattr(Follower, "now_s", lambda _: time.time() + 6)
        assert (await api.vote("ann", wait=0)).status_code == 202
        real = time.time_ns
        monkeypatch.setattr("gateway.outbox.delivery.time.time_ns", lambda: real() + 3600 * 10**9)
        await until(lambda: gateway.outbox.pending_count == 0, "its end is known", 20)
        assert (await api.vote("ann", wait=0)).json()["status"] == "confirmed"


async def test_vote_accepted_in_an_outage_long_before_the_opening_is_rejected(network: Network) -> None:
    async with network.gateway("one") as (_, api):
        await create(api, opens_at=int(time.time()) + 3600)
    network.kill_all()
    async with network.gateway("another") as (gateway, api):
        assert (await api.vote("ann", wait=0, transaction_id="early")).status_code == 202
        network.revive_all()
        await until(lambda: gateway.outbox.pending_count == 0, "its end is known", 20)
        told = (await api.get("/api/votes/transaction-status", election_id=1, transaction_id="early")).json()
        assert (told["status"], told["reason"]) == ("rejected", "ElectionNotOpen: election 1 has not opened yet")


async def test_a_wrong_clock_refuses_no_vote(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    async with network.gateway() as (gateway, api):
        await create(api, closes_at=int(time.time()) + 600)
        await until(lambda: gateway.health.level() == 1, "the validators have told their time")
        wrong = SimpleNamespace(time=lambda: time.time() + 3600, monotonic=time.monotonic)
        monkeypatch.setattr("light.following.follower.time", wrong)  # the validators keep their clocks
        assert (await api.vote("ann", wait=20)).status_code == 200
        monkeypatch.undo()


async def test_a_gateway_that_starts_with_a_wrong_clock_goes_by_the_validators(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s, error_s = int(time.time()), 3600
    async with network.gateway() as (_, api):
        await create(api, closes_at=now_s + 900)
    wrong = SimpleNamespace(time=lambda: time.time() + error_s, monotonic=time.monotonic)
    monkeypatch.setattr("light.following.follower.time", wrong)
    lie = {"timestamp": hex(now_s + error_s)}  # one validator has the same wrong clock
    network.proxies[0].tamper = lambda method, result: result | lie if method == "eth_getBlockByNumber" else result
    async with network.gateway() as (gateway, api):
        await until(lambda: gateway.health.level() == 1, "the validators answer")
        assert (await api.get("/api/elections/1")).json()["state"] == "open"
        assert (await api.vote("ann", wait=20)).json()["status"] == "confirmed"
        await create(api, election_id=2, closes_at=now_s + 900)


@pytest.mark.slow
async def test_election_state_follows_the_clock(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        closes_at = int(time.time()) + 4
        await create(api, closes_at=closes_at, delivery_grace_s=0)
        assert (await api.get("/api/elections/1")).json()["state"] == "open"
        network.mining = False  # so the gateway cannot learn from a new block that the election has closed
        await until(lambda: time.time() >= closes_at, "it closes")
        assert (await api.get("/api/elections/1")).json()["state"] == "closed"
        assert (await api.get("/api/elections")).json()["elections"][0]["state"] == "closed"
        results = (await api.get("/api/votes/results", election_id=1)).json()
        assert (results["state"], results["preliminary"]) == ("closed", True), "a ballot may still be in the next block"
        late = await api.vote("ann", wait=0)
        assert (late.status_code, late.json()["state"]) == (409, "closed")
        network.node.mine(closes_at)
        await until(lambda: gateway.follower.head.header.timestamp >= closes_at, "a block tells of it")
        assert not (await api.get("/api/votes/results", election_id=1)).json()["preliminary"]


async def test_gateway_without_permission_refuses_votes_and_anchors_at_once(network: Network) -> None:
    anchor = {"batch_id": "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11", "merkle_root": "ab" * 32, "product_count": 1}
    async with network.gateway() as (_, api):
        await create(api)
        await create(api, election_id=2, registrars=["0x" + NON_MEMBER.address.hex()])
        listed = await api.vote("ann", election_id=2, wait=0)
        assert (listed.status_code, listed.json()["code"]) == (403, "not-registrar")
    async with network.gateway("stranger", key=NON_MEMBER) as (gateway, api):
        await until(
            lambda: gateway.membership.is_gateway is False, "the proof"
        )  # no caller waits long for the first check
        for refused in (await api.vote("ann", wait=0), await api.post("/v1/anchor", anchor)):
            assert (refused.status_code, refused.json()["code"]) == (403, "not-gateway")
            assert "is not a gateway of this network" in refused.json()["detail"]
        assert gateway.outbox.pending_count == 0


async def test_existing_or_ended_election_is_reported_at_once(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await create(api)
        other = {"election_id": 1, "title": "another", "options": ["a", "b"]}
        assert (await api.post("/api/elections", other, Prefer="wait=0")).status_code == 409
        assert (await api.post("/api/elections/1/cancel", Prefer="wait=20")).status_code == 200
        closed = await api.post("/api/elections/1/close", Prefer="wait=0")
        assert (closed.status_code, closed.json()["state"]) == (409, "cancelled")
        assert "election 1 is cancelled" in closed.json()["detail"]
        assert gateway.outbox.pending_count == 0


async def test_duplicate_vote_in_a_batch_counts_once_and_is_marked_repeated(network: Network) -> None:
    async with network.gateway() as (_, api):
        votes = [
            {"voter_id": voter, "election_id": 1, "choice": choice} for voter, choice in (("a", 0), ("a", 0), ("a", 1))
        ]
        shown = (await api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=20")).json()
        first, again, other = shown["results"]
        assert [one["status"] for one in shown["results"]] == ["confirmed", "repeated", "rejected"]
        for standing in (again["standing"], other["standing"]):
            assert (standing["status"], standing["ballot_index"]) == ("confirmed", first["ballot_index"])
        counts = {"total": 3, "confirmed": 1, "pending": 0, "repeated": 1, "rejected": 1, "not_taken": 0}
        assert shown["summary"] == counts


def test_every_contract_error_has_a_message() -> None:
    samples = {"string": "why", "uint8": 1, "uint64": 7, "uint256": 7, "address": bytes(20), "bytes4": bytes(4)}
    for contract in contracts_of(NEWEST).values():
        for entry in contract.abi.json:
            if entry["type"] == "error":
                arguments = [samples.get(one["type"], bytes(32)) for one in entry["inputs"]]
                words = describe_error(entry["name"], arguments)
                assert words
                assert entry["name"] not in words


async def test_the_old_head_of_an_idle_chain_does_not_set_a_new_gateways_clock_back(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with network.gateway("one") as (first, api):
        await create(api)
        height = first.follower.head.header.number
    real = time.time
    monkeypatch.setattr("light.following.follower.time.time", lambda: real() + 50)  # no block has come for so long
    async with network.gateway("another") as (gateway, _):
        assert await gateway.follower.wait_for(height, 30)
        assert time.time() <= gateway.follower.now_s()


async def test_an_election_opens_by_the_validators_clocks_although_no_block_shows_it(network: Network) -> None:
    opens_at = int(time.time()) + 3600
    async with network.gateway() as (_, api):
        await create(api, opens_at=opens_at)
    later = {"timestamp": hex(opens_at + 1)}
    for proxy in network.proxies:
        proxy.tamper = lambda method, result: result | later if method == "eth_getBlockByNumber" else result
    async with network.gateway() as (gateway, api):
        await until(lambda: gateway.health.level() == 1, "the validators answer")
        assert (await api.get("/api/elections/1")).json()["state"] == "open"
