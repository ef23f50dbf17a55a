"""The client prefers a gateway that can deliver. In these tests, `a` is cut off from the validators."""

from typing import Any

import pytest

from psephos_client import OutcomeUnknown, Refused, calls
from psephos_client.pool import ABILITY_S, Response
from tests.support.gateway.scripted_gateways import ANCHOR, DEAD, LOST, PAUSED, RANDOM_KEY, World, batches, ok, problem

STUCK = ok("pending", level=3)
CONFIRMED = ok(level=1)
PLAIN = ok(revote=False, voter_key="shared")


def cut_off(*, then: Any = CONFIRMED, election: Response = PLAIN) -> World:
    """`b` shows this election, and `then` gives this response to everything else."""

    def healthy(request: Any) -> Any:
        if request.path == "/api/elections/42":
            return election
        return then(request) if callable(then) else then

    world = World(a=[STUCK], b=[healthy])
    world.levels["a"] = 3
    return world


@pytest.mark.parametrize("wait", [False, True])
def test_votes_stay_away_until_the_gateway_has_recovered(wait: bool) -> None:
    world = cut_off()
    for _ in range(20):
        assert world.vote(wait=wait)["status"] == "confirmed"
        world.now_s += 1
    assert world.posts == "a" + 20 * "b"
    assert len(world.sent) == 22, "the election is looked up once"
    assert world.checks <= 20 / ABILITY_S + 1
    world.levels["a"] = 1
    world.results["a"] = [CONFIRMED]
    world.now_s += ABILITY_S
    world.vote()
    assert world.posts.endswith("ba")


def test_healthy_gateways_get_no_further_requests() -> None:
    world = World(a=[ok("pending", level=2)], b=[CONFIRMED])
    world.vote()
    assert (len(world.sent), world.checks) == (1, 0)


def test_a_proxy_that_hides_the_route_ready_makes_no_gateway_fail() -> None:
    world = cut_off()
    world.levels.clear()
    for _ in range(2):
        assert world.vote()["status"] == "confirmed"
        world.now_s += ABILITY_S
    assert world.posts == "abab"


def test_if_none_can_deliver_a_vote_is_pending_at_the_first_until_one_can() -> None:
    world = cut_off()
    world.levels["b"] = 3
    assert (world.vote()["status"], world.posts) == ("pending", "a")
    world.levels["b"] = 4
    assert world.vote(wait=True)["status"] == "confirmed"


@pytest.mark.parametrize(
    "election",
    [
        ok(revote=True, voter_key="shared"),
        problem(403, "scope-missing"),
        problem(404, "unknown-election"),
    ],
)
def test_votes_stay_unless_their_election_is_known_to_have_no_revote(election: Response) -> None:
    world = cut_off(election=election)
    assert world.vote()["status"] == "pending"
    with pytest.raises(OutcomeUnknown):
        world.vote(wait=True)
    world.run(calls.create_election, RANDOM_KEY)
    assert set(world.posts) == {"a"}


def test_votes_move_in_an_election_with_a_random_key() -> None:
    world = cut_off(election=ok(revote=False, voter_key="random"))
    assert (world.vote()["status"], world.posts) == ("confirmed", "ab")


@pytest.mark.parametrize(
    "then",
    [
        DEAD,
        LOST,
        PAUSED,
        Response(403, b""),
        problem(503, "overloaded", 99),
        problem(422, "not-on-roll"),
        problem(409, "key-mismatch"),
    ],
)
def test_a_vote_that_was_accepted_stays_pending_if_the_other_gateway_does_not_take_it(then: Any) -> None:
    world = cut_off(then=then)
    assert (world.vote()["status"], world.posts) == ("pending", "ab")
    world = cut_off(then=then)
    world.results["a"] = [STUCK, STUCK, CONFIRMED]
    assert world.vote(wait=True)["status"] == "confirmed"


@pytest.mark.parametrize("once", [Response(403, b""), problem(422, "not-on-roll")])
def test_a_waiting_vote_tries_the_abler_gateway_again(once: Response) -> None:
    responses = iter([once, CONFIRMED])
    assert cut_off(then=lambda _: next(responses)).vote(wait=True)["status"] == "confirmed"


@pytest.mark.parametrize("code", ["starting", "no-validator"])
def test_a_waiting_record_leaves_a_gateway_that_has_restarted_between_two_polls(code: str) -> None:
    def restarted(**named: Any) -> World:
        world = cut_off(**named)
        world.results["a"] = [ok("pending", level=1), problem(503, code, 1)]
        return world

    assert restarted().vote(wait=True)["status"] == "confirmed"
    assert restarted(then=ok("completed")).run(calls.anchor, *ANCHOR, wait=True)["status"] == "completed"
    world = restarted(then=ok("unknown"), election=ok(revote=True, voter_key="shared"))
    with pytest.raises(OutcomeUnknown):
        world.vote(wait=True)
    assert set(world.posts) == {"a"}, "a copy could replace the voter's newer vote"


def test_the_chains_refusal_outweighs_pending() -> None:
    with pytest.raises(Refused, match="already-cast"):
        cut_off(then=problem(409, "already-cast", final=True)).vote()


@pytest.mark.parametrize("refusal", [problem(404, "unknown-election"), problem(422, "not-on-roll")])
def test_a_refusal_by_what_one_gateway_knows_stands_only_after_the_skipped_one_was_asked(refusal: Response) -> None:
    world = cut_off(then=refusal)
    world.vote()
    assert (world.vote()["status"], world.posts) == ("pending", "ab" + "ba")
    for skipped in (refusal, problem(503, "no-validator", 1)):
        world.results["a"] = [skipped]
        world.sent.clear()
        with pytest.raises(Refused):
            world.vote()
        assert world.posts.count("a") == 1


@pytest.mark.parametrize("refusal", [problem(422, "not-on-roll"), problem(409, "election-not-open", final=False)])
def test_a_gateway_that_is_cut_off_does_not_refuse_by_its_old_state(refusal: Response) -> None:
    world = cut_off()
    world.results["a"] = [refusal]
    assert (world.vote()["status"], world.posts) == ("confirmed", "ab")


@pytest.mark.parametrize("wait", [False, True])
def test_a_batch_moves(wait: bool) -> None:
    world = cut_off(then=batches(lambda _: {"status": "confirmed"}))
    world.results["a"] = [batches(lambda _: {"status": "pending"})]
    votes = [{"election_id": 42, "voter_id": number, "transaction_id": number} for number in range(300)]
    assert world.run(calls.submit_votes, votes, wait=wait)["summary"]["confirmed"] == 300
    assert world.posts.count("a") == 1


def test_an_anchor_moves_although_its_response_has_no_level() -> None:
    world = cut_off(then=ok("completed"))
    world.results["a"] = [ok("processing")]
    assert (world.run(calls.anchor, *ANCHOR, wait=True)["status"], world.posts) == ("completed", "ab")


@pytest.mark.parametrize(("then", "is_stale"), [(ok(stale=False), False), (ok(stale=True), True), (DEAD, True)])
def test_results_are_stale_only_if_no_gateway_has_fresh_ones(then: Any, is_stale: bool) -> None:
    world = cut_off(then=then)
    world.results["a"] = [ok(stale=True)]
    assert world.run(calls.get_election_results, 42)["stale"] is is_stale
    assert len(world.sent) == 2
