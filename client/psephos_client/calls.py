"""The methods of both clients, each written once and without I/O.

Each function returns the steps of one call (see `pool`). `clients` turns it into a method, and passes the client's pool
as the first argument.

Each method may raise Refused or OutcomeUnknown, and takes `timeout_s` to replace the client's timeout. With
`wait=True`, a call that writes returns only once its record is final. Otherwise it may also return while the record is
`pending` on a gateway's disk.
"""

import unicodedata
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import count, cycle
from typing import Any, cast
from uuid import UUID

from psephos_client import responses, shapes
from psephos_client.bodies import AddedVoter, Answers, ElectionBody, ElectionId, ProofBody, RevokedVoter, VoteBody
from psephos_client.delivery import (
    POLL_WAIT_S,
    Delivery,
    VoteName,
    election_path,
    path_part,
    query,
    status_query,
    vote_ids,
)
from psephos_client.errors import NotFound, OutcomeUnknown, Refused
from psephos_client.failover import deliver, deliver_votes
from psephos_client.pool import (
    GATEWAY_WAIT_S,
    Call,
    Gateway,
    GatewayResponse,
    Pause,
    Pool,
    Request,
    Steps,
    check_seconds,
)
from psephos_client.values import choice_field, id_text, to_json

# A recount is begun anew if its gateway gives no response this many times in a row. The value is a guess.
RECOUNT_FAILURES_MAX = 3
# A longer id is not normalised, since that can take quadratic time. A gateway refuses ids of over 256 bytes anyway.
ID_CHARS_MAX = 256


def _post(path: str, shape: shapes.Shape, body: object) -> Request:
    return Request("POST", path, shape, to_json(body), GATEWAY_WAIT_S)


def _read(pool: Pool, request: Request, timeout_s: float | None) -> Steps[Any]:
    return deliver(Call(pool, timeout_s), Delivery(request))


def _id_text(id_: object) -> str:
    """An id as a gateway reads it: 17.0 is "17", and `é` is one code point."""
    if isinstance(id_, float) and id_.is_integer():
        id_ = int(id_)
    text = "" if id_ is None else str(id_)
    return unicodedata.normalize("NFC", text) if len(text) <= ID_CHARS_MAX else text


def _election_name(election_id: object) -> str:
    """One text for all the ways to write an election's id (docs/reference/requests.md#how-ids-are-written)."""
    text = _id_text(election_id).lower()
    try:
        if text.isdecimal():
            return str(int(text))
        return str(int(text, 16) if text.startswith("0x") else UUID(text).int)
    except ValueError:
        return text  # a gateway will say what is wrong with it


# -- votes


def _vote(vote: Mapping[str, Any], wait: bool) -> Delivery:
    given = _transaction_id("transaction_id", vote)
    ids = VoteName(_election_name(vote.get("election_id")), _id_text(vote.get("voter_id")), _id_text(given))
    return Delivery(_post("/api/votes/submit", shapes.taken, vote), writes=True, wait=wait, vote=ids)


def _transaction_id(name: str, vote: Mapping[str, Any]) -> object:
    given = vote.get("transaction_id")
    if given is None or (isinstance(given, str) and not given):
        raise ValueError(f"{name}: {given!r}, expected your own id of this vote, which tells a retry from a new vote")
    return given


def submit_vote(
    pool: Pool,
    voter_id: str,
    election_id: ElectionId,
    encrypted_vote: str | bytes,
    transaction_id: str,
    *,
    wait: bool = False,
    timeout_s: float | None = None,
) -> Steps[responses.VoteResponse]:
    """Cast a sealed ballot, or one that is encrypted for a secret election. See `submit_choice`.

    `encrypted_vote` is text, or its bytes in UTF-8. Encrypt once: a sealed ballot is a repeat only if its text is.
    """
    text = encrypted_vote.decode() if isinstance(encrypted_vote, bytes) else encrypted_vote
    vote = {"voter_id": voter_id, "election_id": election_id, "transaction_id": transaction_id, "encrypted_vote": text}
    return deliver(Call(pool, timeout_s), _vote(vote, wait))


def submit_choice(
    pool: Pool,
    voter_id: str,
    election_id: ElectionId,
    choice: int | str | Sequence[int | str],
    transaction_id: str,
    *,
    wait: bool = False,
    timeout_s: float | None = None,
) -> Steps[responses.VoteResponse]:
    """Cast a ballot for an option, by its name or its number from 0; or for a list of them, where [] is blank.

    `transaction_id` is this vote's idempotency key: the same each time that you send it. The response's `status` is
    `confirmed`, or without `wait` perhaps `pending`. Raises Refused or OutcomeUnknown. Raises TypeError for a choice
    of another type, such as a dict, bytes or a bool.
    """
    chosen = choice_field(choice)
    vote = {"voter_id": voter_id, "election_id": election_id, "transaction_id": transaction_id, **chosen}
    return deliver(Call(pool, timeout_s), _vote(vote, wait))


def submit_answers(
    pool: Pool,
    voter_id: str,
    election_id: ElectionId,
    answers: Answers,
    transaction_id: str,
    *,
    wait: bool = False,
    timeout_s: float | None = None,
) -> Steps[responses.VoteResponse]:
    """Cast a ballot with a list of chosen options for each question. See `submit_choice`.

    A question that ranks or scores takes a mapping instead, like `{"Ada": 1, "Bo": 2}`.
    """
    vote = {"voter_id": voter_id, "election_id": election_id, "transaction_id": transaction_id, "answers": answers}
    return deliver(Call(pool, timeout_s), _vote(vote, wait))


def submit_votes(
    pool: Pool, votes: Iterable[VoteBody], *, wait: bool = False, timeout_s: float | None = None
) -> Steps[responses.VoteBatch]:
    """Cast one or more votes, each like the body of `POST /api/votes/submit`, in as many batches as they need.

    The voters are sent in a random order, so that the chain does not show the order of your list.
    `results` has an outcome for each, in your order. `rejected` promises what Refused does, and none is `not_taken`.
    Raises OutcomeUnknown if some have no outcome: its `outcomes` has the others. Raises Refused if a gateway refuses
    the request as a whole, as for a wrong API key.
    """
    deliveries, unsendable = _rows(votes, wait)
    if not deliveries:
        raise ValueError("votes: empty, expected at least one vote")
    _keep_each_voters_order(deliveries)
    last = yield from deliver_votes(Call(pool, timeout_s), _shuffle_voters(pool, deliveries))
    results = [_outcome(index, one) for index, one in enumerate(deliveries)]
    for index, reason in unsendable.items():
        results[index] = _rejected(index, {"transaction_id": None, "code": "not-valid", "detail": reason})
    if unknown := [one.error for one in deliveries if isinstance(one.error, OutcomeUnknown)]:
        first = unknown[0]
        error = OutcomeUnknown(f"{len(unknown)} of {len(results)} votes are open. {first}", first.code, first.problem)
        error.outcomes = [one and one | {"transaction_id": None} for one in results]  # the id may name a voter
        raise error
    if not last and deliveries[0].error is not None:
        raise deliveries[0].error
    counts = Counter(one["status"] for one in results)
    summary = {name: counts[name] for name in last["summary"]} | {"total": len(results)}
    return cast("responses.VoteBatch", {**last, "results": results, "summary": summary})


def _rows(votes: Iterable[object], wait: bool) -> tuple[list[Delivery], dict[int, str]]:
    """Make a delivery for each row of the caller's list. Also returns, by index, why some rows cannot be sent as JSON.

    Such a row is sent as `null`, which a gateway rejects without harm to the other votes. So the call gets a gateway's
    response, from which to build its result, even if no row can be sent.
    """
    if hasattr(votes, "keys"):  # one vote, or a table of pandas: its rows would be the names of the fields
        raise TypeError(f"votes: {type(votes).__name__}, expected a list of votes")
    deliveries = []
    unsendable = {}
    for index, vote in enumerate(votes):
        if isinstance(vote, Mapping):
            _transaction_id(f"votes[{index}].transaction_id", vote)
            try:
                deliveries.append(_vote(vote, wait))
                continue
            except (TypeError, ValueError) as error:
                unsendable[index] = f"votes[{index}].{error}"
        else:
            unsendable[index] = f"votes[{index}]: {type(vote).__name__}, expected a dict"
        deliveries.append(Delivery(_post("/api/votes/submit", shapes.taken, None)))
    return deliveries, unsendable


def _keep_each_voters_order(deliveries: Sequence[Delivery]) -> None:
    """Make each vote wait for the same voter's previous vote in the list, unless the two are identical.

    If both went out together, a gateway might take only the second. The first would be sent again, and arrive last.
    """
    latest: dict[tuple[str, str], Delivery] = {}
    for one in deliveries:
        if (voter := _voter(one)) is not None:
            if (before := latest.get(voter)) is not None:
                one.after = before.after if before.request == one.request else before
            latest[voter] = one


def _shuffle_voters(pool: Pool, deliveries: Sequence[Delivery]) -> list[Delivery]:
    """The votes, with their voters in a random order. Each voter's votes keep their order.

    A gateway sorts each batch, but the chain would still show which part of a sorted list a ballot has come from.
    Votes without a `voter_id` may all be one voter's, so they keep their order, too.
    """
    by_voter: dict[tuple[str, str] | None, list[Delivery]] = {}
    for one in deliveries:
        by_voter.setdefault(_voter(one), []).append(one)
    voters = sorted(by_voter.values(), key=lambda _: pool.chance())
    return [one for votes in voters for one in votes]


def _voter(delivery: Delivery) -> tuple[str, str] | None:
    """A vote's election and `voter_id`; None if it has no `voter_id`."""
    vote = delivery.vote
    return (vote.election_id, vote.voter_id) if vote and vote.voter_id else None


def _outcome(index: int, delivery: Delivery) -> Any:
    """A vote's item in `results`; None if it is unknown."""
    if not isinstance(delivery.error, Refused):
        return delivery.response and {**delivery.response, "index": index}
    return _rejected(index, delivery.problem)


def _rejected(index: int, problem: Mapping[str, Any]) -> dict[str, Any]:
    fields = {name: value for name, value in problem.items() if name in responses.VoteOutcome.__annotations__}
    return {"election_id": None, **fields, "index": index, "status": "rejected", "reason": problem["detail"]}


def get_vote_confirmation_status(
    pool: Pool, transaction_id: str, election_id: ElectionId, *, timeout_s: float | None = None
) -> Steps[responses.VoteStatus]:
    """Get the status of the ballot with this transaction id or record id.

    Only the gateway that has accepted a vote says `pending`, `rejected` or `refused`, so this asks all that are not
    down. With `refused`, two ballots were sent under this id, and the one that is `confirmed` may be another's.
    """
    return _vote_status(Call(pool, timeout_s), status_query(election_id, transaction_id))


def _vote_status(call: Call, request: Request) -> Steps[Any]:
    """Ask every gateway that is up for a vote's status, and return the response that tells the caller the most.

    A response that shows a second, refused ballot under the same id comes first. Next comes a pending or rejected
    ballot that no gateway shows as confirmed. Otherwise `confirmed` beats `pending`, `rejected` and `unknown`, in this
    order.
    """
    first = Delivery(request)
    found = [(yield from deliver(call, first, reconsiders=False))]
    for gateway in call.others(first.home):
        if gateway not in first.not_before_s:  # else it was asked just now
            result = yield from call.attempt(gateway, request)
            if isinstance(result, GatewayResponse) and result.status == 200:
                found.append(result.document)
    confirmed = {one.get("tracker") for one in found if one["status"] == "confirmed"}

    def weight(status: Mapping[str, Any]) -> tuple[bool, bool, int]:
        is_rival = status["status"] in ("pending", "rejected") and status.get("tracker") not in confirmed
        return "refused" in status, is_rival, ("unknown", "rejected", "pending", "confirmed").index(status["status"])

    return max(found, key=weight)


def get_transaction_receipt(
    pool: Pool, transaction_id: str, election_id: ElectionId, *, timeout_s: float | None = None
) -> Steps[responses.VoteStatus | None]:
    """Get a ballot's place on the chain; None if it is not confirmed, or may be another's with the same id."""
    status = yield from get_vote_confirmation_status(pool, transaction_id, election_id, timeout_s=timeout_s)
    return status if status["status"] == "confirmed" and "refused" not in status else None


def wait_for_confirmation(
    pool: Pool, transaction_id: str, election_id: ElectionId, max_wait_seconds: float | None = None
) -> Steps[responses.VoteStatus]:
    """Poll until the ballot with this id is confirmed, by default for the client's `timeout_s`. This sends no vote.

    Raises Refused if the chain has rejected it for good. Raises OutcomeUnknown when the time is over, or if the id does
    not tell whether your vote counts: sending the vote again does.
    """
    call = _waiting(pool, max_wait_seconds)
    repeats = count()
    while True:
        status: responses.VoteStatus = yield from _poll(_vote_status(call, status_query(election_id, transaction_id)))
        if "refused" in status:
            raise OutcomeUnknown("Two ballots have this id, and one was refused. Send yours again to learn which.")
        if status["status"] == "confirmed":
            return status
        if status["status"] == "rejected":
            if status.get("final"):
                raise Refused(f"The ballot is rejected: {status['reason']}.", status.get("code"))
            raise OutcomeUnknown(f"One copy is rejected: {status['reason']}. Send the vote again.", status.get("code"))
        yield from _pause(call, next(repeats), f"The ballot is {status['status']}")


def _waiting(pool: Pool, max_wait_seconds: float | None) -> Call:
    return Call(pool, None if max_wait_seconds is None else check_seconds("max_wait_seconds", max_wait_seconds))


def _poll(lookup: Steps[Any]) -> Steps[Any]:
    """Run one lookup of a record that may still be on its way. If it is not found, its status is "unknown".

    A refused lookup, as with a wrong API key, raises OutcomeUnknown. Refused would claim that the record does not
    count.
    """
    try:
        return (yield from lookup)
    except NotFound:
        return {"status": "unknown"}
    except Refused as error:
        raise OutcomeUnknown(f"The record cannot be looked up: {error}", error.code, error.problem) from None


def _pause(call: Call, repeats: int, state: str) -> Steps[None]:
    """Wait for the next poll. Raises OutcomeUnknown at the deadline."""
    yield from call.pause(repeats)
    if call.left_s <= 0:
        raise OutcomeUnknown(f"{state} after {call.timeout_s:g} s. Wait longer, or send the same again.")


def get_vote_receipt(
    pool: Pool,
    transaction_id: str,
    election_id: ElectionId,
    *,
    choice: int | str | None = None,
    answers: Answers | None = None,
    checkpoint: str | None = None,
    timeout_s: float | None = None,
) -> Steps[responses.Receipt]:
    """Get the receipt of the ballot with this transaction id or record id (docs/guides/receipts.md).

    It shows an open ballot's content only if you give its `choice` or `answers`. `checkpoint` is the hash of a block
    that its reader trusts, or "published". This waits while the ballot is pending. Raises NotFound if no gateway
    that answers knows it; it may then still be pending at one that is down.
    """
    given = {"choice": choice, "answers": None if answers is None else to_json(answers), "checkpoint": checkpoint}
    request = query("/api/votes/receipt", shapes.receipt, **vote_ids(election_id, transaction_id), **given)
    return _receipt(Call(pool, timeout_s), request)


def _receipt(call: Call, request: Request) -> Steps[Any]:
    repeats = count(5)  # from the fifth repeat on, a pause lasts at least the 1 s that `Retry-After` asks for
    while (document := (yield from _find(call, request))).get("status") == "pending":
        yield from _pause(call, next(repeats), "The record is pending")
    return document


def _find(call: Call, request: Request) -> Steps[Any]:
    """Read something, and ask the other gateways too before raising NotFound.

    The record may be pending at another gateway, or be in a block that only another gateway has seen so far.
    """
    first = Delivery(request)
    try:
        return (yield from deliver(call, first))
    except NotFound:
        unasked = [gateway for gateway in call.others(None) if gateway not in first.not_before_s]
        if document := (yield from call.ask_once(unasked, request)):
            return document
        raise


# -- elections


def create_election(
    pool: Pool, election: ElectionBody, *, wait: bool = False, timeout_s: float | None = None
) -> Steps[responses.ElectionChanged]:
    """Create an election from the body of `POST /api/elections`. Creating the same one again changes nothing.

    With `"voter_key": "random"`, each gateway would make another key. So this client repeats the request only at the
    gateway that may have it, also in a later call. For other processes, OutcomeUnknown names that gateway.
    """
    delivery = _election_change("/api/elections", election, wait)
    name = _election_name(election.get("election_id"))
    if election.get("voter_key") == "random":
        delivery.key_of = name
    try:
        created: responses.ElectionChanged = yield from deliver(Call(pool, timeout_s), delivery)
    finally:
        is_created = delivery.response is not None and delivery.response["status"] == "confirmed"
        if is_created or (isinstance(delivery.error, Refused) and delivery.problem.get("final")):
            pool.key_claims.difference_update(pool.claims_of(delivery.key_of))
    pool.note_election(name, created)
    return created


def _election_change(path: str, body: object, wait: bool) -> Delivery:
    """The delivery of an election's creation or change.

    A gateway that cannot read the election at that moment answers `confirmed` without the election's fields. With
    `wait`, the client then asks again, until the response has the election's `state`.
    """
    return Delivery(_post(path, shapes.taken, body), writes=True, wait=wait, final_field="state")


def _change(
    pool: Pool, path: str, body: object, wait: bool, timeout_s: float | None
) -> Steps[responses.ElectionChanged]:
    return deliver(Call(pool, timeout_s), _election_change(path, body, wait))


def change_roll(
    pool: Pool,
    election_id: ElectionId,
    *,
    add: Iterable[AddedVoter] = (),
    revoke: Iterable[RevokedVoter] = (),
    freeze: bool = False,
    wait: bool = False,
    timeout_s: float | None = None,
) -> Steps[responses.ElectionChanged]:
    """Add and revoke up to 1,000 voters, such as `{"voter_id": "v17", "weight": 3}`: all of them or none."""
    body = {"add": list(add), "revoke": list(revoke), "freeze": freeze}
    return _change(pool, election_path(election_id, "/roll"), body, wait, timeout_s)


def extend_election(
    pool: Pool, election_id: ElectionId, closes_at: int, *, wait: bool = False, timeout_s: float | None = None
) -> Steps[responses.ElectionChanged]:
    """Move an election's end to a later time, in seconds since 1970."""
    return _change(pool, election_path(election_id, "/extend"), {"closes_at": closes_at}, wait, timeout_s)


def close_election(
    pool: Pool, election_id: ElectionId, *, wait: bool = False, timeout_s: float | None = None
) -> Steps[responses.ElectionChanged]:
    """End the voting now. The results are `preliminary` until the gateways have delivered their ballots."""
    return _change(pool, election_path(election_id, "/close"), {}, wait, timeout_s)


def cancel_election(
    pool: Pool, election_id: ElectionId, *, wait: bool = False, timeout_s: float | None = None
) -> Steps[responses.ElectionChanged]:
    """Cancel an election while nobody can know its result."""
    return _change(pool, election_path(election_id, "/cancel"), {}, wait, timeout_s)


def get_election(
    pool: Pool, election_id: ElectionId, *, timeout_s: float | None = None
) -> Steps[responses.ShownElection]:
    """Get an election's definition and state. Raises NotFound (`unknown-election`) if there is none."""
    request = query(election_path(election_id), shapes.election)
    election: responses.ShownElection = yield from _find(Call(pool, timeout_s), request)
    pool.note_election(_election_name(election_id), election)
    return election


def get_election_results(
    pool: Pool, election_id: ElectionId, *, final: bool = False, timeout_s: float | None = None
) -> Steps[responses.Results]:
    """Get the tally. It may change while it is `preliminary`, and is `stale` if no gateway reaches a quorum.

    With `final`, wait until it cannot change: it is final and `verified`, or the election is cancelled, has too few
    ballots (`reason`), or is `disputed`. Raises OutcomeUnknown if that takes longer than `timeout_s`, and NotFound.
    """
    call = Call(pool, timeout_s)
    name = id_text("election_id", election_id)
    request = query("/api/votes/results", shapes.election, election_id=name, final=final or None)
    repeats = count()
    while True:
        results: responses.Results = yield from _find(call, request._replace(wait_s=POLL_WAIT_S if final else 0))
        if not final or _is_settled(results):
            return results
        yield from _pause(call, next(repeats), "The results are not final")


def _is_settled(results: Mapping[str, Any]) -> bool:
    if results.get("state") == "cancelled" or results.get("reason") or results.get("disputed"):
        return True
    return results.get("verified") is True and not results.get("preliminary")


def verify_blockchain_integrity(
    pool: Pool, election_id: ElectionId, *, timeout_s: float | None = None
) -> Steps[responses.ChainCheck]:
    """Let a gateway recount an election from its blocks, and wait for `valid`. A large one needs a long `timeout_s`.

    The recount is polled where it began. Another begins only if that gateway has died, or has lost it in a restart.
    """
    call = Call(pool, timeout_s)
    repeats = count()
    while True:
        start = Delivery(_post("/api/votes/verify-blockchain", shapes.recount, {"election_id": election_id}))
        check = yield from deliver(call, start)
        while check["status"] == "running" and start.home and start.home.failures < RECOUNT_FAILURES_MAX:
            yield from _pause(call, next(repeats), "The recount is running")
            result = yield from call.attempt(start.home, query(check["progress_url"], shapes.recount))
            if isinstance(result, GatewayResponse):
                if result.status == 404:
                    break
                check = result.document if result.status == 200 else check
                yield Pause(max(min(result.retry_after_s, call.left_s), 0))
        if check["status"] != "running":
            return cast("responses.ChainCheck", check)


def refresh_validator_status(pool: Pool, *, timeout_s: float | None = None) -> Steps[list[responses.ValidatorHealth]]:
    """Let a gateway probe every validator now. This needs the scope `admin`."""
    request = Request("POST", "/api/admin/validators/refresh-status", shapes.validators)
    refreshed = yield from _read(pool, request, timeout_s)
    return list(refreshed["validators"])


# -- anchors


def _batch_path(template: str, batch_id: str | UUID) -> str:
    return template.format(path_part("batch_id", batch_id))


def anchor(
    pool: Pool,
    batch_id: str | UUID,
    merkle_root: str,
    product_count: int,
    algorithm: str | None = None,
    *,
    callback_url: str | None = None,
    wait: bool = False,
    timeout_s: float | None = None,
) -> Steps[responses.AnchorReceived]:
    """Anchor a batch's Merkle root (64 hex digits). `algorithm` names the kind of tree, like "rfc6962-sha256".

    With `wait`, the response's `status` is `completed`, and `get_anchor` has the block. Raises Refused
    (`anchor-exists`) if the chain has another root, count or algorithm for this batch.
    """
    body = {"batch_id": batch_id, "merkle_root": merkle_root, "product_count": product_count, "algorithm": algorithm}
    request = Request("POST", "/v1/anchor", shapes.anchor_taken, to_json({**body, "callback_url": callback_url}))
    # A repeat with the URL would ask for a second callback.
    return deliver(Call(pool, timeout_s), Delivery(request, writes=True, wait=wait, repeat_body=to_json(body)))


def get_anchor(pool: Pool, batch_id: str | UUID, *, timeout_s: float | None = None) -> Steps[responses.AnchorResponse]:
    """Get a batch's anchor, whoever has sent it. Raises NotFound (`unknown-anchor`) if there is none."""
    return _find(Call(pool, timeout_s), query(_batch_path("/v1/anchor/{}", batch_id), shapes.anchor))


def verify_anchor(
    pool: Pool, batch_id: str | UUID, merkle_root: str, *, timeout_s: float | None = None
) -> Steps[responses.BatchVerification]:
    """Let a gateway check that the batch is in a final block with this root: see `valid` and `reason`."""
    request = query(_batch_path("/v1/verify/{}", batch_id), shapes.verification, merkle_root=merkle_root)
    return _read(pool, request, timeout_s)


def wait_for_anchor(
    pool: Pool,
    batch_id: str | UUID,
    merkle_root: str,
    product_count: int,
    algorithm: str | None = None,
    *,
    max_wait_seconds: float | None = None,
) -> Steps[responses.AnchorResponse]:
    """Poll until an anchor is completed, by default for the client's `timeout_s`. Give what you gave to `anchor`.

    This sends no anchor. Raises Refused (`anchor-exists`) if the chain has another one for the batch, and
    OutcomeUnknown when the time is over.
    """
    call = _waiting(pool, max_wait_seconds)
    request = query(_batch_path("/v1/anchor/{}", batch_id), shapes.anchor)
    root = merkle_root.lower().removeprefix("0x")
    own = {"merkle_root": root, "product_count": product_count, "algorithm": algorithm or "unspecified"}
    repeats = count()
    turns = cycle(pool.gateways)  # poll the gateways in turn, since one may be cut off from the validators
    not_before_s: dict[Gateway, float] = {}  # shared by the polls, so that each obeys an earlier `Retry-After`
    while True:
        turn = next(turns)
        now_s = pool.clock()
        home = turn if not_before_s.get(turn, now_s) <= now_s else None
        shown = yield from _poll(deliver(call, Delivery(request, home=home, not_before_s=not_before_s)))
        if shown["status"] == "completed":
            break
        yield from _pause(call, next(repeats), f"The anchor is {shown['status']}")
    if others := [f"{name} {shown[name]}, not {value}" for name, value in own.items() if shown[name] != value]:
        raise Refused(f"The batch is anchored with {' and '.join(others)}.", "anchor-exists", {"standing": shown})
    return cast("responses.AnchorResponse", shown)


def get_anchor_receipt(
    pool: Pool, batch_id: str | UUID, *, checkpoint: str | None = None, timeout_s: float | None = None
) -> Steps[responses.Receipt]:
    """Get the receipt of a batch's anchor, whoever has sent it. See `get_vote_receipt`."""
    request = query(_batch_path("/v1/anchor/{}/receipt", batch_id), shapes.receipt, checkpoint=checkpoint)
    return _receipt(Call(pool, timeout_s), request)


def retry_anchor(pool: Pool, batch_id: str | UUID, *, timeout_s: float | None = None) -> Steps[responses.AnchorRetried]:
    """Retry a `failed` anchor, or its failed callback, now. Only the gateway that has it can, so each is asked in turn.

    Raises Refused if none can: `anchor-exists` if the anchor has lost to another root, else `not-failed` or
    `unknown-anchor`.
    """
    request = Request("POST", _batch_path("/v1/anchor/{}/retry", batch_id), shapes.anchor_retried)
    delivery = Delivery(request, writes=True)
    delivery.wrong_gateway += ("anchor-exists", "not-failed", "unknown-anchor")
    return deliver(Call(pool, timeout_s), delivery)


def build_tree(
    pool: Pool,
    leaves: Sequence[object] | None = None,
    *,
    leaf_hashes: Sequence[str] | None = None,
    algorithm: str = "rfc6962-sha256",
    expected_root: str | None = None,
    proofs: bool = True,
    timeout_s: float | None = None,
) -> Steps[responses.BuiltTree]:
    """Let a gateway compute the Merkle root of `leaves` (texts or JSON values), or of `leaf_hashes` (hex).

    The response has `proofs` for up to 1,000 leaves, and `matches` if you give an `expected_root`. Nothing is stored.
    """
    body = {"leaves": leaves, "leaf_hashes": leaf_hashes, "algorithm": algorithm, "expected_root": expected_root}
    return _read(pool, Request("POST", "/v1/merkle/build", shapes.tree, to_json({**body, "proofs": proofs})), timeout_s)


def verify_proof(pool: Pool, proof: ProofBody, *, timeout_s: float | None = None) -> Steps[responses.ProofVerdict]:
    """Let a gateway check a Merkle proof like `{"batch_id": …, "product_id": …, "proof": …}`: see `valid`, `reason`."""
    return _find(Call(pool, timeout_s), Request("POST", "/v1/verify/proof", shapes.proof_verdict, to_json(proof)))


# -- any other route


def get(pool: Pool, /, path: str, *, timeout_s: float | None = None, **parameters: object) -> Steps[Any]:
    """Read any route with failover, like `get("/v1/anchors", status="failed")`. Parameters that are None are left out.

    Returns its JSON object, or the bytes of a file such as an election's record. Raises NotFound after a gateway's 404.
    """
    if not (path.startswith("/") and path.isprintable()) or "?" in path or "#" in path:
        raise ValueError("path: expected one like /v1/anchors, and the query as keyword arguments")
    request = query(path, shapes.anything, **parameters)._replace(takes_file=True)
    document = yield from _find(Call(pool, timeout_s), request)
    return document["file"] if isinstance(document.get("file"), bytes) else document
