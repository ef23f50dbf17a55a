"""The rules of docs/INTEGRATION.md, Failover: what an answer means, and where and when a request goes next.

A caller waits for a pending record by sending it again to the gateway that has it. Unlike a lookup by id, that compares
the contents, so another's record is never taken for the caller's; and it needs no further scope.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from psephos_client import shapes
from psephos_client.errors import OutcomeUnknown, PsephosError, Refused
from psephos_client.pool import GATEWAY_WAIT_S, Answer, Call, Gateway, KeyClaim, NoAnswer, Pause, Request, Steps

POLL_WAIT_S = 5  # longer would save requests, but a gateway that hangs would be noticed later
BATCH_VOTES_MAX = 1_000
BATCH_BYTES_MAX = 130_000  # every gateway takes this much, and it passes 1 Mbit/s in a second
# After another error of a server, the record may be there. Even `not-durable`: a failed sync may have reached the disk.
_KEPT_NOTHING = (
    "overloaded",
    "journal-full",
    "no-validator",
    "rewinding",
    "starting",
    "too-many-keys",
    "too-many-requests",
)
# These refuse a gateway, not the request.
_WRONG_GATEWAY = ("key-mismatch", "not-gateway", "not-registrar", "host-not-listed", "http-")


class VoteName(NamedTuple):
    """The ids of a vote, each in one spelling. `voter_id` is empty if the voter has a code."""

    election_id: str
    voter_id: str
    transaction_id: str


def path_part(name: str, id_: object) -> str:
    """An id for use in a path. Raises ValueError for "." and "..": httpx or a proxy would make another path of them."""
    if str(id_) in (".", ".."):
        raise ValueError(f"{name}: {id_!r}, expected an id")
    return quote(str(id_), safe="")


def election_path(election_id: object, action: str = "") -> str:
    """The path of an election, or of an action like "/close"."""
    return f"/api/elections/{path_part('election_id', election_id)}{action}"


def query(path: str, shape: shapes.Shape, **parameters: object) -> Request:
    """A GET request, without the parameters that are None."""
    given = urlencode({name: value for name, value in parameters.items() if value is not None})
    return Request("GET", f"{path}?{given}" if given else path, shape)


def status_query(election_id: object, transaction_id: str) -> Request:
    """The request for a vote's status."""
    path = "/api/votes/transaction-status"
    return query(path, shapes.vote_status, election_id=election_id, transaction_id=transaction_id)


@dataclass(eq=False, repr=False)
class Delivery:
    """One request on its way, or one vote of a batch. It ends with an `answer` or an `error`."""

    request: Request
    writes: bool = False
    wait: bool = False  # whether `pending` is not enough
    vote: VoteName | None = None
    after: "Delivery | None" = None  # the same voter's earlier vote in the batch, which this one must not overtake
    repeat_body: bytes | None = None  # for the gateway that has acknowledged the record, if that differs
    key_of: str | None = None  # the election whose random key it makes: only one gateway may ever have it

    holders: set[Gateway] = field(default_factory=set)  # the gateways that may have kept an attempt
    unfit: set[Gateway] = field(default_factory=set)
    not_before_s: dict[Gateway, float] = field(default_factory=dict)
    home: Gateway | None = None  # the gateway to ask while it lives, since it has given the last real answer
    acknowledged_by: Gateway | None = None
    may_move: bool = True  # False while a copy at another gateway could replace the voter's newer vote
    attempts: int = 0
    last_event: str = "No time was left to send it."
    problem: Mapping[str, Any] = field(default_factory=dict)
    answer: Any = None
    error: PsephosError | None = None

    @property
    def is_open(self) -> bool:
        return self.answer is None and self.error is None

    def candidates(self, call: Call) -> list[Gateway]:
        """The gateways that may get the next attempt, in the caller's order."""
        if claims := call.pool.claims_of(self.key_of):
            return [claims[0].gateway]
        if self.home is not None and not (self.home.failures and self.may_move):
            return [self.home]
        return [one for one in call.pool.gateways if one not in self.unfit]

    def next_attempt(self, call: Call, now_s: float) -> tuple[float, Gateway]:
        """The time and the gateway of the next attempt."""
        candidates = self.candidates(call) or call.pool.gateways  # the last may go with another call's claim

        def due_s(gateway: Gateway) -> float:
            at_s = max(self.not_before_s.get(gateway, now_s), now_s)
            if gateway.is_down(now_s) and not all(one.is_down(now_s) for one in candidates):
                # Rather wait for one that is only busy. But that one may stay so, and this one may be back.
                return max(at_s, min(gateway.backoff_until_s, call.end_s - call.timeout_s / 2))
            return at_s

        best = min(candidates, key=lambda one: (due_s(one), max(one.backoff_until_s, now_s)))
        return due_s(best), best

    def claim(self, call: Call, gateway: Gateway) -> bool:
        """Bind a random key to the gateway before an attempt. Returns False if another call has chosen another one.

        The claim comes before the look, so of two threads at least one sees the other's.
        """
        if self.key_of is not None:
            call.pool.key_claims.add(KeyClaim(self.key_of, gateway, call))
            if any(one.gateway is not gateway for one in call.pool.claims_of(self.key_of)):
                self._note_kept(call, gateway, False)
                return False
        return True

    def request_for(self, gateway: Gateway) -> Request:
        if gateway is not self.acknowledged_by:
            return self.request
        wait_s = POLL_WAIT_S if self.request.wait_s else 0
        return self.request._replace(body=self.repeat_body or self.request.body, wait_s=wait_s)

    def note(self, call: Call, gateway: Gateway, result: Answer | NoAnswer) -> None:
        """Take the result of an attempt."""
        self.attempts += 1
        if isinstance(result, NoAnswer):
            self.last_event = f"{gateway.url} did not answer ({result.reason})."
            self._note_kept(call, gateway, result.was_sent)
        elif result.status < 300:
            self._note_kept(call, gateway, True)
            self._note_success(gateway, result.document)
        else:
            self.problem = result.document
            code = result.document["code"]
            self.last_event = f"{gateway.url} answered {code}: {self.problem['detail']}"
            if result.status >= 500 or result.status in (408, 429):
                self._note_kept(call, gateway, result.status >= 500 and code not in _KEPT_NOTHING)
                if self.may_move and not (self.writes and result.retry_after_s):
                    self.home = None  # only a record stays with a gateway that is just busy
            else:
                self._note_kept(call, gateway, False)
                self._note_refusal(call, gateway, code)

    def _note_kept(self, call: Call, gateway: Gateway, may_be_kept: bool) -> None:
        if self.writes and may_be_kept:
            self.holders.add(gateway)
        elif self.key_of is not None and gateway not in self.holders:
            call.pool.key_claims.discard(KeyClaim(self.key_of, gateway, call))

    def _note_success(self, gateway: Gateway, document: Mapping[str, Any]) -> None:
        self.home = self.acknowledged_by = gateway
        status = document.get("standing", document).get("status")  # a vote that a batch repeats has `standing`
        if not self.wait or status in ("confirmed", "completed"):
            self.answer = document
        else:
            self.may_move = self.vote is None
            self.last_event = f"The record is {status} at {gateway.url}."
            self.problem = {}

    def _note_refusal(self, call: Call, gateway: Gateway, code: str) -> None:
        is_final = self._is_final()
        if code.startswith(_WRONG_GATEWAY):
            if code.startswith("http-") and not self.may_move:
                return  # a proxy has lost the gateway, which still has the vote
            self.unfit.add(gateway)
            self.home = None
            self.may_move = True
            if self.candidates(call):
                return
        elif is_final is False:
            self.home = gateway  # another one would not know the record that came first, and let this one race it
            return
        if is_final or not self.holders:
            self.error = Refused(f"{code}: {self.problem['detail']}", code, self.problem)
        else:
            self.give_up(call, "An earlier attempt may have been kept.")

    def _is_final(self) -> bool | None:
        """Whether the chain has decided against every copy of the record; None if only this attempt is refused."""
        if "final" in self.problem:
            return bool(self.problem["final"])
        # Gateways before 1.3 lack that field.
        if status := self.problem.get("standing", {}).get("status"):
            return bool(status != "pending")
        by_state = {"delivering": False, "closed": True, "cancelled": True}
        return by_state.get(str(self.problem.get("state"))) if self.vote else None

    def give_up(self, call: Call, why: str) -> None:
        """End with OutcomeUnknown."""
        where = "".join(f", but only to {one.gateway.url}" for one in call.pool.claims_of(self.key_of)[:1])
        message = f"{why} {self.last_event} Send the same again{where}."
        self.error = OutcomeUnknown(message, self.problem.get("code"), self.problem)


def deliver(call: Call, delivery: Delivery) -> Steps[Any]:
    """Send one request until it has an outcome, and return the answer's JSON. Raises Refused or OutcomeUnknown."""
    while due := (yield from _wait_for_turn(call, [delivery])):
        gateway, _ = due
        if not delivery.claim(call, gateway):
            continue
        result = yield from call.attempt(gateway, delivery.request_for(gateway))
        _back_off(call, gateway, [delivery], result)
        delivery.note(call, gateway, result)
    if delivery.error is not None:
        raise delivery.error
    return delivery.answer


def deliver_votes(call: Call, votes: Sequence[Delivery]) -> Steps[dict[str, Any]]:
    """Send votes in batches until each has ended. Returns the last answer to a whole batch, or {} if none came."""
    last: dict[str, Any] = {}
    while due := (yield from _wait_for_turn(call, votes)):
        gateway = due[0]
        batch = list(_one_batch(due[1]))
        body = b'{"votes":[%b]}' % b",".join(one.request.body for one in batch)
        wait_s = POLL_WAIT_S if all(one.acknowledged_by is gateway for one in batch) else GATEWAY_WAIT_S
        request = Request("POST", "/api/votes/batch", partial(shapes.batch, len(batch)), body, wait_s)
        result = yield from call.attempt(gateway, request)
        _back_off(call, gateway, due[1] if isinstance(result, Answer) and result.retry_after_s else batch, result)
        results = [result] * len(batch)
        if isinstance(result, Answer) and result.status < 300:
            last = result.document
            results = [_as_answer(outcome) for outcome in last["results"]]
        for vote, own in zip(batch, results, strict=True):
            vote.note(call, gateway, own)
    return last


def _one_batch(votes: Sequence[Delivery]) -> Iterator[Delivery]:
    """As many votes as one request takes. Those with the fewest attempts go first, so that all get a turn."""
    size = 0
    for count, vote in enumerate(sorted(votes, key=lambda one: one.attempts)[:BATCH_VOTES_MAX]):
        size += len(vote.request.body) + 1
        if count and size > BATCH_BYTES_MAX:
            return
        yield vote


def _as_answer(outcome: dict[str, Any]) -> Answer:
    """A vote's outcome in a batch, as if the vote had been sent alone."""
    status = {"rejected": 409, "not_taken": 503}.get(outcome["status"])
    return Answer(200, outcome) if status is None else Answer(status, {**outcome, "detail": outcome["reason"]})


def _back_off(call: Call, gateway: Gateway, sent: Sequence[Delivery], result: Answer | NoAnswer) -> None:
    asked_s = result.retry_after_s if isinstance(result, Answer) else 0
    at_s = call.pool.clock() + asked_s + call.backoff_s(sent[0].attempts)
    for one in sent:
        one.not_before_s[gateway] = at_s


def _wait_for_turn(call: Call, deliveries: Sequence[Delivery]) -> Steps[tuple[Gateway, list[Delivery]] | None]:
    """Wait until some are due, and return them with their gateway. Returns None once all have ended."""
    waiting = [one for one in deliveries if one.is_open]
    ready = [one for one in waiting if one.after is None or one.after.answer or isinstance(one.after.error, Refused)]
    yield from _release_stranded(call, ready)
    while ready:
        now_s = call.pool.clock()
        plans = [one.next_attempt(call, now_s) for one in ready]
        at_s, gateway = first = min(plans, key=lambda plan: plan[0])
        if at_s >= call.end_s:
            break
        if at_s <= now_s:
            return gateway, [one for one, plan in zip(ready, plans, strict=True) if plan == first]
        yield Pause(at_s - now_s)
    for one in waiting:
        one.give_up(call, f"There is no outcome within {call.timeout_s:g} s.")
    return None


def _release_stranded(call: Call, deliveries: Sequence[Delivery]) -> Steps[None]:
    """Let votes that are pending at a dead gateway go to another, if a second copy cannot replace a newer vote.

    It cannot in an election without `revote`; nor once the chain has the vote's id, since it then ignores each repeat.
    """
    stranded: dict[str, list[tuple[Delivery, str]]] = {}
    for one in deliveries:
        if one.vote and not one.may_move and one.home is not None and one.home.failures:
            stranded.setdefault(one.vote.election_id, []).append((one, one.vote.transaction_id))
    for election_id, votes in stranded.items():
        dead = votes[0][0].home
        election = yield from _ask_another(call, dead, query(election_path(election_id), shapes.election))
        for one, transaction_id in votes:
            if election.get("revote") is not False:
                status = yield from _ask_another(call, dead, status_query(election_id, transaction_id))
                if status.get("status") != "confirmed":
                    break
            one.may_move = True


def _ask_another(call: Call, dead: Gateway | None, request: Request) -> Steps[dict[str, Any]]:
    """The first answer of another gateway, with one attempt at each; {} if none has one."""
    for gateway in call.others(dead) or [one for one in call.pool.gateways if one is not dead]:
        result = yield from call.attempt(gateway, request)
        if isinstance(result, Answer) and result.status == 200:
            return result.document
    return {}
