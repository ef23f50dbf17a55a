"""A stranger who knows the sorted list of members tries to read their choices from the order of public data."""

import random
from collections.abc import Sequence

import pytest

from chain.contracts.elections.roll import pack_entries
from chain.secret.group import point_text
from gateway.elections.contents import voter_key
from gateway.service import Gateway
from light.checking.records import Ballot, ballots_of, roll_call
from tests.support.chain.meeting import Meeting
from tests.support.gateway.fixtures import *  # noqa: F403  # pytest finds fixtures by their names in this module
from tests.support.gateway.meetings import change, create, roll
from tests.support.gateway.network import Caller, Network

pytestmark = pytest.mark.slow

MEMBERS = [f"member-{number:03}" for number in range(200)]
CHOICES = random.Random(1).choices(range(4), k=len(MEMBERS))
QUESTIONS = [{"title": "Tree", "options": ["ash", "elm", "fir", "oak"]}]
VOTES = [
    {"election_id": 1, "voter_id": member, "transaction_id": f"t{place}", "choice": CHOICES[place]}
    for place, member in enumerate(MEMBERS)
]
BY_LUCK_MAX = 85  # guessing gives 50 of 200, with a standard deviation of 6


def public_ballots(network: Network) -> list[Ballot]:
    chain = network.node.chain
    blocks = filter(None, map(chain.block, range(1, chain.head.number + 1)))
    return [ballot for block in blocks for one in block.transactions for ballot in ballots_of(one.to, one.data, 0)]


def recovered(ballots: Sequence[Ballot]) -> int:
    """How many choices the stranger gets right by taking the first ballot for the first member's, and so on."""
    return sum(ballot.content[choice] for ballot, choice in zip(ballots, CHOICES, strict=True))


async def keys_of(gateway: Gateway, members: Sequence[str]) -> list[bytes]:
    paper = (await gateway.elections.require(1)).paper
    return [voter_key(gateway.elections.key(1), paper, member) for member in members]


async def public_roll(gateway: Gateway) -> list[bytes]:
    voters = await gateway.elections.voters(await gateway.elections.require(1))
    return [key for key, _ in voters.listed()]


async def cast(api: Caller, votes: Sequence[object]) -> list[dict[str, int | str]]:
    return list((await api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=30")).json()["results"])


async def test_neither_a_batch_nor_a_roll_shows_the_callers_order(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        await create(api, questions=QUESTIONS, kinds="open", roll=True)
        await roll(api, dict.fromkeys(MEMBERS, 1))
        outcomes = await cast(api, VOTES)
        ballots = public_ballots(network)
        by_key = {ballot.nullifier: ballot for ballot in ballots}
        assert recovered([ballots[int(one["ballot_index"])] for one in outcomes]) == 200, "the caller knows the order"
        assert recovered(ballots) < BY_LUCK_MAX
        assert recovered([by_key[key] for key in await public_roll(gateway)]) < BY_LUCK_MAX
        assert ballots == sorted(ballots, key=lambda ballot: ballot.cast_at), "the dates tell no other order"


async def test_secret_ballots_are_sorted_and_a_voters_last_vote_counts(network: Network) -> None:
    Meeting(network.node).make_key()
    async with network.gateway() as (gateway, api):
        await create(api, questions=QUESTIONS, kinds="secret", roll=True, revote=True)
        await roll(api, dict.fromkeys(MEMBERS[:10], 1))
        again = [vote | {"transaction_id": f"again-{place}"} for place, vote in enumerate(VOTES[:10])]
        outcomes = await cast(api, [*VOTES[:11], *again])
        assert [one.get("superseded") or one.get("code") for one in outcomes] == [
            *[True] * 10,
            "not-on-roll",
            *[None] * 10,
        ]
        keys = await keys_of(gateway, MEMBERS[:10])
        assert await public_roll(gateway) == sorted(keys, key=point_text)
        assert [ballot.nullifier for ballot in public_ballots(network)] == sorted(keys * 2)


async def test_an_error_names_the_entry_by_the_callers_position(network: Network) -> None:
    async with network.gateway() as (_, api):
        await create(api, roll=True)
        weights = dict.fromkeys(MEMBERS[:6], 1)
        await roll(api, weights)
        for place, member in enumerate(weights):
            assert (await roll(api, weights | {member: 2})).json()["field"] == f"add.{place}"
        assert (await roll(api, weights, ["stranger"])).json()["field"] == "revoke.0"


@pytest.mark.parametrize("since", ["nothing", "pending", "freeze", "revocation", "close"])
async def test_a_roll_call_of_release_2_1_is_recognised_and_never_sent_again(network: Network, since: str) -> None:
    async with network.gateway() as (gateway, api):
        await create(api, roll=True)
        weights = dict.fromkeys(MEMBERS[:20], 1)
        keys = await keys_of(gateway, MEMBERS[:20])
        entries = [(key, 1) for key in keys]
        freeze = since in ("freeze", "pending")
        await gateway.outbox.add(roll_call(1, entries, freeze=freeze)).final(0 if since == "pending" else 20)
        if since == "nothing":
            assert await public_roll(gateway) == keys, "the control: that release shows the order"
        elif since == "revocation":
            await roll(api, revoke=MEMBERS[:1])
        elif since == "close":
            await change(api, "close")
        assert (await roll(api, weights, freeze=freeze)).status_code == 200
        another = await roll(api, weights | {"newcomer": 1}, freeze=freeze)
        assert another.status_code == (200 if since == "nothing" else 409)
    chain = network.node.chain
    blocks = filter(None, map(chain.block, range(1, chain.head.number + 1)))
    assert sum(pack_entries(entries) in one.data for block in blocks for one in block.transactions) == 1
