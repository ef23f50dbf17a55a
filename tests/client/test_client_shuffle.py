"""`submit_votes` hides the order of a list from the chain, and keeps the orders that decide which ballot counts."""

from typing import Any

from psephos_client import calls
from tests.support.gateway.scripted_gateways import World, batches


def order_sent(voters: list[str | None]) -> list[int]:
    """Submit a vote for each voter, and return their positions in the order in which a gateway gets them."""
    sent = []

    def confirm(vote: dict[str, Any]) -> dict[str, Any]:
        sent.append(int(vote["transaction_id"]))
        return {"status": "confirmed"}

    votes = [{"election_id": 42, "voter_id": voter, "transaction_id": str(at)} for at, voter in enumerate(voters)]
    results = World(a=[batches(confirm)]).run(calls.submit_votes, votes)["results"]
    assert [int(one["transaction_id"]) for one in results] == list(range(len(votes)))
    return sent


def test_the_first_batch_is_not_the_beginning_of_the_list() -> None:
    sent = order_sent([f"member-{number:03}" for number in range(200)])
    assert sum(position < 50 for position in sent[:50]) < 25  # 12.5 by chance


def test_one_voters_votes_and_those_without_a_voter_id_keep_their_order() -> None:
    voters = ["ann", None, "bo"] * 10
    sent = order_sent(voters)
    for first in range(3):
        assert [position for position in sent if position % 3 == first] == list(range(first, 30, 3))
