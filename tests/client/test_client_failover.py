"""The client's rules, on a fake clock and a scripted network."""

import json
import pickle
import random
import traceback
from itertools import pairwise
from typing import Any

import hypothesis
import pytest
from hypothesis import strategies as st

from psephos_client import NotFound, OutcomeUnknown, PsephosError, Refused, calls
from psephos_client.pool import BACKOFF_S_MAX, DEPTH_MAX, Response
from tests.support.gateway.scripted_gateways import (
    ANCHOR,
    DEAD,
    LOST,
    PAUSED,
    RANDOM_KEY,
    VOTE,
    World,
    batches,
    ok,
    problem,
)


@pytest.mark.parametrize("timeout_s", [2, 60])
def test_a_paused_gateway_costs_one_timeout_and_is_used_again_after_its_rest(timeout_s: float) -> None:
    world = World(a=[PAUSED, ok()], b=[ok()])
    for _ in range(100):
        world.vote(timeout_s=timeout_s)
    world.now_s += 300
    world.vote()
    assert world.posts == "a" + 100 * "b" + "a"
    assert len({one.step.request.body for one in world.sent}) == 1


def test_a_resting_gateway_is_spared_while_the_other_is_busy_but_not_for_ever() -> None:
    busy = problem(503, "overloaded", 1)
    world = World(a=[PAUSED, ok()], b=[busy, ok(), busy])
    world.vote()
    assert world.posts == "abb"
    assert world.vote(timeout_s=10)["status"] == "confirmed"


@pytest.mark.parametrize("busy", [problem(503, "overloaded", 3), problem(429, "too-many-requests", 3)])
def test_retries_obey_retry_after_have_jitter_and_end_at_the_deadline(busy: Response) -> None:
    world = World(a=[busy])
    with pytest.raises(OutcomeUnknown) as error:
        world.vote()
    gaps = [round(later.at_s - earlier.at_s, 6) for earlier, later in pairwise(world.sent)]
    assert min(gaps) >= 3
    assert len(set(gaps)) == len(gaps) > 10
    assert 54 < world.now_s <= 60
    assert error.value.code == json.loads(busy.content)["code"]
    assert not any(one.step.headers for one in world.sent[:-2]), "with `Prefer`, a busy gateway would queue it"


KEEP_NOTHING = [DEAD, problem(503, "overloaded", 1), problem(429, "too-many-requests"), problem(408, "slow-body")]
MAY_KEEP = [LOST, PAUSED, problem(500, "internal-error"), problem(503, "not-durable")]
MAY_KEEP += [
    Response(503, b"<html>"),
    Response(504, b""),
    Response(200, b"<html>"),
    Response(429, b""),
    Response(408, b""),
]


@pytest.mark.parametrize("first", KEEP_NOTHING + MAY_KEEP)
@pytest.mark.parametrize(
    ("refusal", "is_final"),
    [
        (problem(409, "record-id-taken", final=True), True),
        (problem(409, "already-cast", standing={"status": "confirmed"}, final=True), True),
        (problem(409, "election-not-open", state="closed"), True),
        (problem(409, "election-not-open", state="scheduled"), False),
        (problem(409, "election-not-open", state=[]), False),
        (problem(422, "not-on-roll"), False),
        (problem(404, "unknown-election"), False),
        (problem(401, "no-api-key"), False),
        (problem(403, "not-gateway"), False),
    ],
)
def test_after_an_attempt_that_may_be_kept_only_the_chain_refuses(first: Any, refusal: Any, is_final: bool) -> None:
    world = World(a=[first, problem(503, "overloaded", 1), refusal])
    with pytest.raises(Refused if is_final or first in KEEP_NOTHING else OutcomeUnknown):
        world.vote()
    assert world.posts == "aaa"


@pytest.mark.parametrize("sign", [{"final": False}, {"state": "delivering"}])
def test_a_conflict_that_may_change_is_asked_again_at_the_same_gateway(sign: dict[str, Any]) -> None:
    conflict = problem(409, "conflict", **sign)
    assert World(a=[conflict, ok()]).vote()["status"] == "confirmed"
    world = World(a=[conflict], b=[ok()])
    with pytest.raises(OutcomeUnknown):
        world.vote()
    assert set(world.posts) == {"a"}


def test_key_mismatch_goes_to_the_next_gateway_and_leaves_the_outcome_open_if_all_say_so() -> None:
    mismatch = problem(409, "key-mismatch")
    assert World(a=[mismatch], b=[DEAD, ok()]).vote()["status"] == "confirmed"
    with pytest.raises(OutcomeUnknown):
        World(a=[mismatch], b=[DEAD]).vote()
    for other in (mismatch, problem(403, "not-gateway")):
        world = World(a=[mismatch], b=[other])
        with pytest.raises(OutcomeUnknown, match="list the gateways") as error:
            world.vote()
        assert (error.value.code, world.posts) == ("key-mismatch", "ab")
    with pytest.raises(OutcomeUnknown, match="list the gateways"):
        World(a=[batches(lambda _: {"status": "rejected", "code": "key-mismatch"})]).run(calls.submit_votes, ONE_VOTE)


@pytest.mark.parametrize("status", [302, 400, 403, 404, 413, 499])
@pytest.mark.parametrize("content", [b"<html>", b'{"code": "denied", "detail": "by policy"}'])
def test_a_response_that_is_not_a_gateways_proves_nothing(status: int, content: bytes) -> None:
    foreign = Response(status, content)
    assert World(a=[foreign], b=[ok()]).vote()["status"] == "confirmed"
    with pytest.raises(OutcomeUnknown, match="may have been kept"):
        World(a=[foreign], b=[problem(422, "not-on-roll")]).vote()
    cases: list[Any] = [(calls.submit_choice, *VOTE), (calls.submit_votes, ONE_VOTE), (calls.get_anchor, "batch")]
    for case in cases:
        world = World(a=[foreign], b=[problem(403, "host-not-listed")])
        with pytest.raises(OutcomeUnknown, match=str(status)) as error:
            world.run(*case)
        assert (error.value.problem["status"], len(world.sent)) == (status, 2)


def test_only_a_lookup_raises_not_found() -> None:
    with pytest.raises(NotFound):
        World(a=[DEAD], b=[problem(404, "unknown-ballot")]).run(calls.get_vote_receipt, "t", 42)
    with pytest.raises(Refused) as error:
        World(a=[problem(404, "unknown-election")]).vote()
    assert type(error.value) is Refused


def test_an_anchor_is_retried_at_the_gateway_where_it_has_failed() -> None:
    unknown = problem(404, "unknown-anchor")
    not_failed = problem(400, "not-failed")
    world = World(a=[unknown], b=[not_failed], c=[ok(anchor_id="", job_id="j")])
    assert world.run(calls.retry_anchor, "batch")["job_id"] == "j"
    with pytest.raises(Refused, match="not-failed"):
        World(a=[not_failed], b=[unknown]).run(calls.retry_anchor, "batch")
    lost = problem(409, "anchor-exists", final=True)
    assert World(a=[lost], b=[ok(anchor_id="", job_id="j")]).run(calls.retry_anchor, "batch")["job_id"] == "j"
    for first, second in ((lost, not_failed), (not_failed, lost)):
        with pytest.raises(Refused, match="anchor-exists"):
            World(a=[first], b=[second]).run(calls.retry_anchor, "batch")


@pytest.mark.parametrize("end", [{"verified": True}, {"state": "cancelled"}, {"reason": "few"}, {"disputed": True}])
def test_final_results_are_awaited(end: dict[str, Any]) -> None:
    early = [ok(verified=True, preliminary=True), ok(verified=False, preliminary=False)]
    assert World(a=[*early, ok(total=7, **end)]).run(calls.get_election_results, 42, final=True)["total"] == 7
    with pytest.raises(OutcomeUnknown, match="not final"):
        World(a=early).run(calls.get_election_results, 42, final=True)


def test_a_change_that_was_awaited_shows_the_election() -> None:
    assert World(a=[ok(), ok(state="closed")]).run(calls.close_election, 42, wait=True)["state"] == "closed"


@pytest.mark.parametrize("path", ["@elsewhere/", "v1/anchors", "/v1/anchors?limit=1", "/\n"])
def test_get_takes_only_a_path(path: str) -> None:
    with pytest.raises(ValueError, match="path: expected"):
        World(a=[ok()]).run(calls.get, path)


@pytest.mark.parametrize(
    ("runs", "round_trip_s", "requests_max"),
    [
        pytest.param([(1_000, 0.054)], 0.01, 14, id="secret"),
        pytest.param([(5_000, 0.00002)], 0.01, 6, id="open"),
        pytest.param([(5_000, 0.00002)], 4, 9, id="slow link"),
        pytest.param([(49, 0.00002), (600, 0.054)], 0.01, 9, id="open, then secret"),
        pytest.param([(40, 0.054)] * 20, 0.01, 12, id="many elections"),
    ],
)
def test_batches_start_small_and_grow_by_their_time(
    runs: list[tuple[int, float]], round_trip_s: float, requests_max: int
) -> None:
    """`runs` has, for each election, its number of votes and the seconds that a gateway needs for one."""

    def work(vote: dict[str, Any]) -> dict[str, Any]:
        world.now_s += runs[vote["election_id"]][1]
        return TAKEN

    world = World(a=[batches(work)], b=[batches(work)], delay_s=round_trip_s)
    votes = [{"election_id": id_, "transaction_id": n} for id_, (count, _) in enumerate(runs) for n in range(count)]
    assert world.run(calls.submit_votes, votes)["summary"]["confirmed"] == len(votes)
    sent = [[vote["election_id"] for vote in json.loads(attempt.step.request.body)["votes"]] for attempt in world.sent]
    assert sum(map(len, sent)) == len(votes), "no vote is encrypted twice"
    assert len(sent) <= requests_max
    for id_ in range(len(runs)):
        assert next(batch.count(id_) for batch in sent if id_ in batch) <= 50


@pytest.mark.parametrize("end", [DEAD, PAUSED, Response(502, b""), Response(404, b"")])
@pytest.mark.parametrize(
    ("election", "status", "moves"),
    [
        (ok(revote=False), "unknown", True),
        (ok(revote=True), "unknown", False),
        (problem(503, "no-validator"), "unknown", False),
        (ok(revote=True), "confirmed", True),
    ],
)
def test_a_pending_vote_leaves_a_dead_gateway_only_if_it_can_replace_none(
    end: Any, election: Response, status: str, moves: bool
) -> None:
    def other(request: Any) -> Response:
        return ok() if request.body else election if "elections" in request.path else ok(status)

    world = World(a=[ok("pending"), problem(503, "overloaded", 1), ok("pending"), end], b=[other])
    if moves:
        assert (world.vote(wait=True)["status"], world.posts) == ("confirmed", "aaaab")
    else:
        with pytest.raises(OutcomeUnknown):
            world.vote(wait=True)
        assert "b" not in world.posts


def test_an_anchor_asks_each_gateway_for_one_callback() -> None:
    world = World(a=[ok("pending"), ok("failed"), DEAD], b=[ok("pending"), ok("completed")])
    assert world.run(calls.anchor, *ANCHOR, callback_url="http://me", wait=True)["status"] == "completed"
    assert world.posts == "aaabb"
    assert [one.to for one in world.sent if b"http://me" in one.step.request.body] == ["a", "b"]


@pytest.mark.parametrize("first", [LOST, ok("pending")])
def test_a_random_key_is_made_at_one_gateway_also_in_a_later_call(first: Any) -> None:
    world = World(a=[first, DEAD], b=[ok()])
    for _ in range(2):
        with pytest.raises(OutcomeUnknown, match="only to a"):
            world.run(calls.create_election, RANDOM_KEY, wait=True)
    assert "b" not in world.posts
    world.run(calls.create_election, RANDOM_KEY | {"election_id": 2})
    assert world.posts.endswith("b")
    world.results["a"] = [ok()]
    world.run(calls.create_election, RANDOM_KEY)
    assert not world.pool.key_claims


def test_a_recount_is_polled_where_it_began_until_that_gateway_is_gone() -> None:
    running = ok("running", progress_url="/job")
    world = World(a=[running, LOST, running, ok("complete")], b=[ok("complete")])
    world.run(calls.verify_blockchain_integrity, 1)
    assert [(one.to, one.step.request.path) for one in world.sent[1:]] == [("a", "/job")] * 3
    for end, posts in (([DEAD], "ab"), ([problem(404, "unknown-job"), ok("complete")], "aa")):
        world = World(a=[running, *end], b=[ok("complete")])
        assert (world.run(calls.verify_blockchain_integrity, 1)["status"], world.posts) == ("complete", posts)


def test_waiting_only_polls_and_takes_no_other_record_for_the_callers() -> None:
    own = {"merkle_root": "ab" * 32, "product_count": 3, "algorithm": "unspecified"}
    world = World(a=[ok("processing")], b=[problem(404, "unknown-anchor"), ok("completed", **own)])
    assert (world.run(calls.wait_for_anchor, *ANCHOR)["status"], world.posts) == ("completed", "")
    for name in own:
        with pytest.raises(Refused, match=name):
            World(a=[ok("completed", **own | {name: "other"})]).run(calls.wait_for_anchor, *ANCHOR)
    world = World(a=[ok("unknown"), ok(tracker="t")], b=[ok("pending", tracker="t")])
    assert (world.run(calls.wait_for_confirmation, "id", 1)["status"], world.posts) == ("confirmed", "")
    for rival in (ok(tracker="t", refused={}), ok("pending", tracker="mine")):
        world = World(a=[ok(tracker="t")], b=[rival])
        assert world.run(calls.get_transaction_receipt, "id", 1) is None
        with pytest.raises(OutcomeUnknown):
            world.run(calls.wait_for_confirmation, "id", 1)
    for is_final, error in ((True, Refused), (False, OutcomeUnknown)):
        with pytest.raises(error):
            World(a=[ok("rejected", reason="", final=is_final)]).run(calls.wait_for_confirmation, "id", 1)


@pytest.mark.parametrize("delay_s", [4.9, 12, 17])
def test_the_idle_timeout_grows_until_a_slow_response_passes_and_is_remembered(delay_s: float) -> None:
    world = World(a=[ok()], b=[ok()], delay_s=delay_s)
    world.run(calls.get_election, 1)
    world.sent.clear()
    for _ in range(20):
        world.run(calls.get_election, 1)
    assert len(world.sent) <= 21


@pytest.mark.parametrize("size", [1, 500])
def test_a_batch_resends_only_what_was_not_taken_and_keeps_each_voters_order(size: int) -> None:
    chance, taken = random.Random(1), list[int]()

    def take(vote: dict[str, Any]) -> dict[str, Any]:
        if chance.random() < 0.3:
            return {"status": "not_taken", "code": "overloaded"}
        taken.append(vote["transaction_id"])
        return {"status": "confirmed"} if taken[-1] % 7 else {"status": "rejected", "code": "not-on-roll"}

    votes = [{"voter_id": n // 2, "transaction_id": n, "encrypted_vote": "x" * size} for n in range(2_100)]
    response = World(a=[batches(take)], b=[batches(take)]).run(calls.submit_votes, votes)
    assert [(one["index"], one["transaction_id"]) for one in response["results"]] == [(n, n) for n in range(2_100)]
    assert response["summary"] == {"total": 2_100, "confirmed": 1_800, "rejected": 300}
    assert sorted(taken, key=lambda n: n // 2) == list(range(2_100))


def test_a_batch_that_may_be_kept_names_its_open_votes() -> None:
    outcomes: list[dict[str, Any]] = [
        {"status": "pending"},
        {"status": "rejected", "code": "not-on-roll"},
        {"status": "rejected", "code": "already-cast", "final": True},
    ]
    votes = [{"voter_id": n, "transaction_id": f"of-voter-{n}"} for n in range(3)]
    with pytest.raises(OutcomeUnknown, match="1 of 3") as error:
        World(a=[LOST], b=[batches(lambda vote: outcomes[vote["voter_id"]])]).run(calls.submit_votes, votes)
    stored = pickle.dumps(error.value)
    assert [one and one["status"] for one in pickle.loads(stored).outcomes] == ["pending", None, "rejected"]
    assert b"voter-" not in stored
    with pytest.raises(Refused, match="no-api-key"):
        World(a=[problem(401, "no-api-key")]).run(calls.submit_votes, votes)


@pytest.mark.parametrize("is_final", [True, False])
def test_errors_survive_a_task_queue_and_name_no_voter(is_final: bool) -> None:
    with pytest.raises(PsephosError) as raised:
        World(a=[problem(409, "already-cast", final=is_final, transaction_id=VOTE[3])]).vote()
    error = raised.value
    for copy in (pickle.loads(pickle.dumps(error)), type(error)(*error.args)):
        assert (type(copy), str(copy), copy.code) == (type(error), str(error), "already-cast")
    assert VOTE[0] not in f"{pickle.dumps(error)!r} {traceback.format_exception(error)}"


def test_no_retry_after_makes_a_gateway_rest_longer_than_a_failure_can() -> None:
    world = World(a=[problem(503, "overloaded", 10**9)], b=[ok()])
    world.vote()
    assert world.pool.gateways[0].backoff_until_s <= world.pool.clock() + BACKOFF_S_MAX


def test_a_vote_without_an_id_is_not_sent() -> None:
    world = World(a=[ok()])
    with pytest.raises(ValueError, match="transaction_id: None"):
        world.run(calls.submit_choice, *VOTE[:3], None)
    with pytest.raises(ValueError, match=r"votes\[1\]"):
        world.run(calls.submit_votes, [{"transaction_id": "t"}, {}])
    assert world.sent == []


ONE_VOTE = [{"voter_id": "v", "election_id": 42, "transaction_id": "t"}]
FOREIGN = [b"{}", b'{"message":"ok"}', b'{"status":"error"}', b'{"status":"failed"}', b'{"status":[]}', b"[" * 100_000]


@hypothesis.given(st.text('"\\[]{}a'), st.integers(DEPTH_MAX - 2, DEPTH_MAX + 2))
def test_a_response_is_not_parsed_if_it_is_too_deep_whatever_its_strings_hold(text: str, depth: int) -> None:
    nested: Any = text
    for _ in range(depth - 1):
        nested = [text, nested]
    world = World(a=[ok(more=nested)], b=[ok()])
    world.vote()
    assert [one.to for one in world.sent] == (["a"] if depth <= DEPTH_MAX else ["a", "b"])


@pytest.mark.parametrize("content", FOREIGN, ids=lambda content: content[:20].decode())
def test_a_success_that_is_no_gateways_is_no_response(content: bytes) -> None:
    anchored = ok("completed", merkle_root="ab" * 32, product_count=3, algorithm="unspecified")
    cases: list[tuple[Any, Any, Any]] = [
        (calls.submit_choice, VOTE, ok()),
        (calls.submit_votes, [ONE_VOTE], batches(lambda _: {"status": "confirmed"})),
        (calls.wait_for_confirmation, ("t", 42), ok()),
        (calls.get_vote_receipt, ("t", 42), ok(format="", record={}, state={})),
        (calls.create_election, [{}], ok()),
        (calls.close_election, [42], ok()),
        (calls.get_election, [42], ok()),
        (calls.get_election_results, [42], ok()),
        (calls.verify_blockchain_integrity, [42], ok("complete")),
        (calls.refresh_validator_status, [], ok(validators=[])),
        (calls.anchor, ANCHOR, anchored),
        (calls.wait_for_anchor, ANCHOR, anchored),
        (calls.get_anchor, ANCHOR[:1], anchored),
        (calls.verify_anchor, ANCHOR[:2], ok(batch_id="", valid=True)),
    ]
    for call, given, real in cases:
        world = World(a=[Response(200, content)], b=[real])
        world.run(call, *given)
        assert [one.to for one in world.sent] == ["a", "b"], call
        assert [one.failures for one in world.pool.gateways] == [1, 0], call
    with pytest.raises(OutcomeUnknown, match="may have been kept"):
        World(a=[Response(200, content)], b=[problem(422, "not-on-roll")]).vote()


TAKEN = {"status": "confirmed", "election_id": 42}


@pytest.mark.parametrize(
    "response",
    [
        ok(results=[TAKEN]),
        *(ok(results=rows, summary={}) for rows in ([], [TAKEN] * 2, [1], [TAKEN | {"standing": 1}])),
        ok(results=[TAKEN | {"status": "rejected"}], summary={}),
        problem(409, "conflict", standing=1),
        Response(502, b"[" * 100_000),
    ],
)
def test_a_batch_goes_to_the_next_gateway_after_a_malformed_response(response: Response) -> None:
    world = World(a=[response], b=[batches(lambda _: TAKEN)])
    assert (world.run(calls.submit_votes, ONE_VOTE)["summary"]["confirmed"], world.posts) == (1, "ab")


UUID = "0f8e7d6c-5b4a-4f3e-8d2c-1b0a9f8e7d6c"


@pytest.mark.parametrize(
    ("field", "older", "newer"),
    [
        *(("election_id", 42, other) for other in ("0X2a", "042", 42.0)),
        *(("election_id", UUID, other) for other in (f"URN:UUID:{UUID.upper()}", "0x" + UUID.replace("-", ""))),
        ("voter_id", "\u00e9", "e\u0301"),
        ("voter_id", "17", 17.0),
    ],
)
def test_a_voters_order_is_kept_however_the_ids_are_written(field: str, older: object, newer: object) -> None:
    world = World(a=[batches(lambda _: TAKEN)])
    world.run(calls.submit_votes, [ONE_VOTE[0] | {field: id_, "transaction_id": repr(id_)} for id_ in (older, newer)])
    assert [json.loads(one.step.request.body)["votes"][0][field] for one in world.sent] == [older, newer]


@pytest.mark.parametrize("refusal", [Response(404, b""), problem(401, "no-api-key"), problem(403, "not-gateway")])
def test_a_refusal_that_is_not_final_does_not_free_a_random_key(refusal: Response) -> None:
    world = World(a=[ok("pending"), refusal], b=[ok()])
    with pytest.raises(OutcomeUnknown, match="only to a"):
        world.run(calls.create_election, RANDOM_KEY, wait=True)
    world.pool.gateways[0].note_failure(world.now_s, 60)
    with pytest.raises(PsephosError):
        world.run(calls.create_election, RANDOM_KEY | {"election_id": "0x1"})
    assert "b" not in world.posts


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_random_key_is_bound_while_its_first_attempt_is_under_way(is_cancelled: bool) -> None:
    world = World(a=[DEAD], b=[ok()])
    first = calls.create_election(world.pool, RANDOM_KEY)
    next(first)
    if is_cancelled:
        first.close()
    for _ in range(2):
        with pytest.raises(OutcomeUnknown, match="only to a"):
            world.run(calls.create_election, RANDOM_KEY)
    assert "b" not in world.posts


def test_of_two_threads_that_choose_different_gateways_for_a_random_key_one_gives_way() -> None:
    class Raced(set[Any]):
        def add(self, claim: Any) -> None:
            if not self:  # the other thread comes between this one's choice and its claim
                super().add(claim._replace(gateway=world.pool.gateways[1], call=None))
            super().add(claim)

    world = World(a=[ok()], b=[ok()])
    world.pool.key_claims = Raced()
    world.run(calls.create_election, RANDOM_KEY)
    assert world.posts == "b"


@pytest.mark.parametrize("first", [*KEEP_NOTHING, problem(403, "not-gateway")])
def test_an_attempt_that_kept_nothing_does_not_bind_a_random_key(first: Any) -> None:
    world = World(a=[first], b=[problem(422, "not-valid")])
    with pytest.raises(Refused, match="not-valid"):
        world.run(calls.create_election, RANDOM_KEY)
    assert not world.pool.key_claims


@pytest.mark.parametrize("busy", [problem(503, "overloaded", 30), problem(429, "too-many-requests", 30)])
def test_waiting_for_an_anchor_leaves_a_busy_gateway_alone(busy: Response) -> None:
    own = {"merkle_root": "ab" * 32, "product_count": 3, "algorithm": "unspecified"}
    world = World(a=[busy], b=[*[ok("processing")] * 3, ok("completed", **own)])
    assert world.run(calls.wait_for_anchor, *ANCHOR)["status"] == "completed"
    assert "".join(one.to for one in world.sent) == "abbbb"


@pytest.mark.parametrize("id_", [".", ".."])
@pytest.mark.parametrize("call", [calls.get_election, calls.close_election, calls.get_anchor])
def test_an_id_cannot_lead_to_another_route(call: Any, id_: str) -> None:
    with pytest.raises(ValueError, match=r"(election|batch)_id: '\."):
        World(a=[ok("pending")]).run(call, id_)


@pytest.mark.parametrize("url", ["@elsewhere/job", ".elsewhere/job", "/\n", 1])
def test_a_recount_is_polled_only_at_a_path(url: object) -> None:
    world = World(a=[ok("running", progress_url=url), ok("complete")], b=[ok("complete")])
    world.run(calls.verify_blockchain_integrity, 1)
    assert (world.posts, len(world.sent)) == ("ab", 2)
