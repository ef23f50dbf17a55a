"""Decides what a gateway's response means for a request, and where and when the request goes next.

A call that writes must tell its caller the truth: the record is accepted, or it will never count (`Refused`), or nobody
knows yet (`OutcomeUnknown`). The last response alone does not say which, because an earlier attempt may have been kept
although its response was lost. So a `Delivery` remembers what has happened to one request at each gateway. It applies
the rules of docs/guides/failover.md, and `failover` makes the attempts.

For example, a vote goes to gateway A, which stays silent for 7 s. A may have stored the vote all the same. The vote
then goes to gateway B, and what follows depends on B's response:

- 200: the call returns. If A delivers its copy too, the chain counts only one.
- 503 with `Retry-After: 2`: B is busy, and is not asked again for 2 s.
- 409 with `final: true`: the chain has decided against every copy, so the call raises `Refused`.
- 401: B refuses this attempt, but A's copy may still count, so the call raises `OutcomeUnknown`. If A had refused the
  connection, it could have no copy, and the call would raise `Refused`.

With `wait=True`, the response `pending` is not enough. The client then sends the same request again to the gateway that
has the record, until the record is final. It does not look the record up by its id, for two reasons. A repeat makes the
gateway compare the contents, so another record with the same id is never mistaken for the caller's. And a repeat works
with an API key that may not read.

A *problem* is the JSON of an error response (RFC 9457). docs/reference/errors.md explains each problem's `code`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from psephos_client import shapes
from psephos_client.errors import NotFound, OutcomeUnknown, PsephosError, Refused
from psephos_client.pool import Call, Gateway, GatewayResponse, KeyClaim, NoResponse, Request, Setback
from psephos_client.values import id_text

# How long a gateway may hold a request that only waits for a record or a result to become final. A longer wait would
# save requests, but a gateway that hangs would be noticed later. The exact value is a guess.
POLL_WAIT_S = 5
# With these codes, a gateway says that it has stored nothing of the attempt. After any other status from 500, it may
# have the record. That holds even for `not-durable`, because data can reach the disk although the sync has failed.
_KEPT_NOTHING = (
    "overloaded",
    "journal-full",
    "no-validator",
    "rewinding",
    "starting",
    "too-many-keys",
    "too-many-requests",
)
# A gateway that answers with these codes is not just busy: it may stay unable to work for minutes. So a record that
# waits there treats the gateway as dead.
_UNABLE = ("starting", "no-validator")
# Codes that begin like this say that the request has reached the wrong server, so another gateway may accept it.
# The client itself makes codes like `http-403`, for errors that come from a proxy or another server that is no gateway.
_WRONG_GATEWAY = ("key-mismatch", "not-gateway", "not-registrar", "host-not-listed", "http-")
# These refusals depend on what one gateway knows of an election. Another gateway may know more, because it has a newer
# block, or holds a pending change of the election.
_LOCAL_VIEW = ("unknown-election", "not-on-roll", "unknown-code", "unlisted-code", "election-not-open")
_LIST_THE_GATEWAYS = (
    "No URL has led to the gateway with this election's key. If one is a load balancer, an attempt may have counted: "
    "list the gateways themselves instead."
)


class VoteName(NamedTuple):
    """The ids of a vote, normalised so that equal ids are equal texts. `voter_id` is empty if the voter has a code."""

    election_id: str
    voter_id: str
    transaction_id: str


class Half(NamedTuple):
    """Names one half of a batch that `batching.bisect` has split.

    The first two fields identify the batch. Its first vote is not enough, because the front half begins with the same
    vote, and may be split in its turn.
    """

    batch_start: "Delivery"
    batch_size: int
    is_front: bool


def path_part(name: str, id_: object) -> str:
    """An id for use in a path. Raises ValueError for "." and "..": httpx or a proxy would make another path of them."""
    text = id_text(name, id_)
    if text in (".", ".."):
        raise ValueError(f"{name}: {id_!r}, expected an id")
    return quote(text, safe="")


def election_path(election_id: object, action: str = "") -> str:
    """The path of an election, or of an action like "/close"."""
    return f"/api/elections/{path_part('election_id', election_id)}{action}"


def query(path: str, shape: shapes.Shape, /, **parameters: object) -> Request:
    """A GET request, without the parameters that are None."""
    spelt = {name: str(value).lower() if isinstance(value, bool) else value for name, value in parameters.items()}
    given = urlencode({name: value for name, value in spelt.items() if value is not None})
    return Request("GET", f"{path}?{given}" if given else path, shape)


def status_query(election_id: object, transaction_id: str) -> Request:
    """The request for a vote's status."""
    return query("/api/votes/transaction-status", shapes.vote_status, **vote_ids(election_id, transaction_id))


def vote_ids(election_id: object, transaction_id: object) -> dict[str, str]:
    """The parameters of a query that name a vote. Raises TypeError."""
    ids = {"election_id": election_id, "transaction_id": transaction_id}
    return {name: id_text(name, id_) for name, id_ in ids.items()}


def may_have_kept(error: GatewayResponse) -> bool:
    """Whether a gateway may have stored the record, although the response is an error.

    A proxy's error proves nothing, because the proxy may have forwarded the request first. A gateway's own error leaves
    the question open if its status is 500 or more, unless its code is in _KEPT_NOTHING.

    Even such a code is not trusted at the levels 4 and 5, which mean that a disk is failing. If a gateway of release
    1.4.0 takes no vote of a batch, it reports only the first vote's code. Another vote's code may have been
    `not-durable`.
    """
    is_sure = error.document["code"] in _KEPT_NOTHING and error.document.get("level") not in (4, 5)
    return error.is_foreign or (error.status >= 500 and not is_sure)


@dataclass(eq=False, repr=False)
class Delivery:
    """The state of one request, or of one vote of a batch, over all its attempts.

    `next_attempt` says when and where to send it, and `note` takes the result. It has ended once it has a `response` or
    an `error`.
    """

    # What is to be delivered. `calls` sets these fields.
    request: Request
    writes: bool = False  # whether a gateway stores something for this request
    wait: bool = False  # whether to go on after `pending`, until the record is final
    vote: VoteName | None = None  # None unless the request is a vote
    after: "Delivery | None" = None  # the same voter's earlier vote in the list, which this one must not overtake
    repeat_body: bytes | None = None  # replaces the body in repeats to the gateway that has acknowledged the record
    key_of: str | None = None  # the election's id, if the request creates one with a random key: see `claim`
    wrong_gateway: tuple[str, ...] = _WRONG_GATEWAY  # after these codes, the next gateway is asked
    final_field: str = "status"  # with `wait`, only a response that has this field is enough

    # What the attempts have shown so far, and where the next one may go.
    holders: set[Gateway] = field(default_factory=set)  # the gateways that may have stored the record
    unfit: dict[Gateway, Mapping[str, Any]] = field(default_factory=dict)  # ruled out, each with its problem
    # For each gateway that has been asked, the earliest time at which it may be asked again.
    not_before_s: dict[Gateway, float] = field(default_factory=dict)
    home: Gateway | None = None  # the gateway to stay with, usually because the record is pending there
    acknowledged_by: Gateway | None = None  # the gateway that gave the last successful response
    may_move: bool = True  # False while a copy at another gateway could replace the voter's newer vote
    is_doubtful: bool = False  # whether the last response might differ at a gateway that is not cut off
    detour: Gateway | None = None  # a gateway that gets just the next attempt, for a second opinion
    fallback: Any = None  # the response to return unless the detour brings a better one
    half: Half | None = None  # set when its batch is split; only votes of the same half then share a request
    setback: Setback | None = None  # why another attempt is needed, for the log
    attempts: int = 0
    last_event: str = "No time was left to send it."  # a sentence for the message of OutcomeUnknown
    problem: Mapping[str, Any] = field(default_factory=dict)  # the last problem; a success clears it

    # The outcome.
    response: Any = None
    error: PsephosError | None = None

    @property
    def is_open(self) -> bool:
        return self.response is None and self.error is None

    @property
    def election_id(self) -> str:
        return self.vote.election_id if self.vote else ""

    @property
    def is_stranded(self) -> bool:
        """Whether this vote may not leave its gateway, although that gateway has failed or is unable to work."""
        if self.may_move or self.home is None:
            return False
        return self.home.failures > 0 or self.problem.get("code") in _UNABLE

    def follows_preference(self, call: Call) -> bool:
        """Whether the request may go to another gateway just because that one is better able to deliver.

        A vote may do so only if its election is known to have no `revote`: a copy at a second gateway could otherwise
        replace the voter's newer vote. The creation of an election with a random key never may. All other requests may.
        """
        return call.pool.movable.get(self.vote.election_id, False) if self.vote else self.key_of is None

    def candidates(self, call: Call) -> list[Gateway]:
        """The gateways that may get the next attempt, in the order of the client's list."""
        if claims := call.pool.claims_of(self.key_of):
            return [claims[0].gateway]
        if self.detour is not None:
            return [self.detour]
        if self.home is not None and not (self.home.failures and self.may_move):
            return [self.home]
        return [gateway for gateway in call.pool.gateways if gateway not in self.unfit]

    def next_attempt(self, call: Call, now_s: float) -> tuple[float, Gateway]:
        """Choose the next attempt. Returns its time on the pool's clock, and its gateway.

        The candidate that can be asked soonest wins. Among equals, the choice goes to the one whose back-off ends
        first, then to the one best able to deliver (if the request `follows_preference`), and then to the first in the
        client's list.
        """
        # The candidates for a random key change with other calls' claims. Should none be left, take any gateway.
        candidates = self.candidates(call) or call.pool.gateways

        def due_s(gateway: Gateway) -> float:
            at_s = max(self.not_before_s.get(gateway, now_s), now_s)
            if gateway.is_down(now_s) and not all(one.is_down(now_s) for one in candidates):
                # Waiting for a busy gateway is better than trying one that is down. But the busy one may stay busy, and
                # this one may be back. So this one is avoided only during the first half of the call's time.
                return max(at_s, min(gateway.backoff_until_s, call.end_s - call.timeout_s / 2))
            return at_s

        def rank(gateway: Gateway) -> tuple[float, float, int]:
            return due_s(gateway), max(gateway.backoff_until_s, now_s), -gateway.ability if prefers else 0

        prefers = self.follows_preference(call)
        best = min(candidates, key=rank)
        return due_s(best), best

    def claim(self, call: Call, gateway: Gateway) -> bool:
        """Reserve the gateway that makes an election's random key. Returns False if another gateway is reserved.

        Each gateway would make a different key, so all attempts to create such an election must go to one gateway. For
        any other request, this does nothing and returns True.

        There is no lock. A call first adds its own claim, and then looks for others. So if two threads claim at the
        same moment, at least one of them sees the other's claim, and withdraws.
        """
        if self.key_of is not None:
            call.pool.key_claims.add(KeyClaim(self.key_of, gateway, call))
            if any(one.gateway is not gateway for one in call.pool.claims_of(self.key_of)):
                self._note_kept(call, gateway, False)
                return False
        return True

    def request_for(self, gateway: Gateway) -> Request:
        """The request to send to this gateway. If the gateway has the record already, the request is a poll for it."""
        if gateway is not self.acknowledged_by:
            return self.request
        wait_s = POLL_WAIT_S if self.request.wait_s else 0
        return self.request._replace(body=self.repeat_body or self.request.body, wait_s=wait_s)

    def leave_for(self, abler: Sequence[Gateway]) -> None:
        """Go on at one of the `abler` gateways, after a doubtful response from a gateway that is less able to deliver.

        A record that waits to become final moves on, as if its gateway had crashed. Any other request already has a
        response or a refusal. It makes a detour to get a better one, but only to a gateway that it has not yet asked.
        """
        unasked = [gateway for gateway in abler if gateway not in self.not_before_s]
        is_waiting = self.is_open and not self.problem
        if not (is_waiting or unasked):
            return
        if self.home is not None:
            self.setback = Setback(self.home, "cannot deliver")
        self.home = None
        self.may_move = True
        if is_waiting:
            self.unfit.clear()  # the gateways that were ruled out may have caught up, or their proxies recovered
        else:
            self.detour = unasked[0]
            self.fallback = self.response
            self.response = self.error = None

    def note(
        self, call: Call, gateway: Gateway, result: GatewayResponse | NoResponse, skipped: Sequence[Gateway]
    ) -> None:
        """Take the result of an attempt, and either end the delivery or prepare its next attempt.

        `skipped` are the gateways that come earlier in the client's list, but were passed over as less able to deliver.
        """
        self.attempts += 1
        self.is_doubtful = False
        self.detour = self.setback = None
        if isinstance(result, NoResponse):
            self.setback = Setback(gateway, result.what)
            self.last_event = f"{gateway.url} {result.what}.{result.question}"
            self._note_kept(call, gateway, result.was_sent)
        elif result.status < 300:
            self._note_kept(call, gateway, True)
            self._note_success(gateway, result.document)
        else:
            self._note_problem(call, gateway, result, skipped)
        if self.fallback is not None:
            self._end_detour()

    def _end_detour(self) -> None:
        """Fall back on the first response, unless the detour has found the record, or a final refusal of it."""
        is_known = self.response is not None and self.response.get("status") != "unknown"
        if not (is_known or (self.error and self._is_final())):
            self.response = self.fallback
            self.error = None
        self.fallback = None

    def _note_problem(self, call: Call, gateway: Gateway, result: GatewayResponse, skipped: Sequence[Gateway]) -> None:
        """Handle an error response. It may be temporary, be due to this gateway, or refuse the request itself."""
        self.problem = result.document
        code = self.problem["code"]
        self.setback = Setback(gateway, f"answered {code[:40]!r}")
        self.last_event = f"{gateway.url} answered {code}: {self.problem['detail']}"
        self._note_kept(call, gateway, may_have_kept(result))
        if result.status >= 500 or result.status in (408, 429):
            if self.may_move and (code in _UNABLE or not (self.writes and result.retry_after_s)):
                self.home = None  # any gateway may be next; only a write stays with one that is merely busy
        elif code.startswith(self.wrong_gateway):
            # A proxy's error does not release a vote that must stay: the gateway behind the proxy still has the vote.
            if self.may_move or not result.is_foreign:
                self._rule_out(call, gateway)
        elif self.writes and code in _LOCAL_VIEW and not self._is_final():
            self._note_local_refusal(call, gateway, skipped if self.follows_preference(call) else ())
        else:
            self._note_refusal(call, gateway)

    def _note_kept(self, call: Call, gateway: Gateway, may_be_kept: bool) -> None:
        """Remember that the gateway may have the record. If it surely has none, withdraw this call's claim on it."""
        if self.writes and may_be_kept:
            self.holders.add(gateway)
        elif self.key_of is not None and gateway not in self.holders:
            call.pool.key_claims.discard(KeyClaim(self.key_of, gateway, call))

    def _note_success(self, gateway: Gateway, document: Mapping[str, Any]) -> None:
        """End with this response, unless the caller waits for a record that is not yet final."""
        self.home = self.acknowledged_by = gateway
        status = document.get("standing", document).get("status")  # a batch has a repeat's status in `standing`
        self.half = None
        self.problem = {}
        self.is_doubtful = status in ("pending", "processing") or document.get("stale") is True
        if not self.wait or (status in ("confirmed", "completed") and self.final_field in document):
            self.response = document
        else:
            self.may_move = self.vote is None  # a pending vote stays here until a move is known to be safe
            self.last_event = f"The record is {status} at {gateway.url}."

    def _note_local_refusal(self, call: Call, gateway: Gateway, skipped: Sequence[Gateway]) -> None:
        """Handle a refusal, such as `unknown-election`, that may only mean that this gateway knows too little.

        A `skipped` gateway may hold the election's creation, or a change of its roll, which it could not yet deliver.
        So it is asked before the refusal stands. The exception is `election-not-open`: if the abler gateway says that
        voting has ended, a skipped gateway would accept the vote only because it is out of date.
        """
        unasked = [other for other in skipped if other not in self.not_before_s]
        if self.acknowledged_by in skipped:
            self._rule_out(call, gateway)  # a skipped gateway has accepted the record, so wait there
        elif unasked and self.problem["code"] != "election-not-open":
            self.detour = unasked[0]
        else:
            self.is_doubtful = True
            self._note_refusal(call, gateway)

    def _rule_out(self, call: Call, gateway: Gateway) -> None:
        """Stop asking this gateway. If no candidate is left, end with the least conclusive of their problems."""
        self.unfit[gateway] = self.problem
        self.home = None
        self.may_move = True
        if any(candidate not in self.unfit for candidate in self.candidates(call)):
            return
        gateway, self.problem = min(self.unfit.items(), key=lambda item: _certainty(item[1]))
        code = self.problem["code"]
        self.last_event = f"{gateway.url} answered {code}: {self.problem['detail']}"
        if code.startswith("http-"):
            self.give_up(call, "A response that is not a gateway's proves nothing.")
        elif code == "key-mismatch":
            self.give_up(call, _LIST_THE_GATEWAYS)
        else:
            self._refuse(call)

    def _note_refusal(self, call: Call, gateway: Gateway) -> None:
        """End with this refusal, unless the gateway says that it may still change. Then ask the same gateway again."""
        if self._is_final() is False:
            # The conflict may be with a record that is pending here. Another gateway would not know that record, and
            # would accept this one, which could then reach the chain first.
            self.home = gateway
        else:
            self._refuse(call)

    def _refuse(self, call: Call) -> None:
        """End with Refused or NotFound; or with OutcomeUnknown, if a copy from an earlier attempt may still count."""
        if self.holders and not self._is_final():
            self.give_up(call, "An earlier attempt may have been kept.")
        else:
            error = NotFound if self.problem.get("status") == 404 and not self.writes else Refused
            self.error = error(f"{self.problem['code']}: {self.problem['detail']}", self.problem["code"], self.problem)

    def _is_final(self) -> bool | None:
        """How lasting the last refusal is.

        True means that the chain has decided against every copy of the record. False means that the response may still
        change. None means that this attempt is refused, which says nothing about other copies.
        """
        if "final" in self.problem:
            return bool(self.problem["final"])
        # Some `election-not-open` problems lack `final`. The election's state then gives the answer.
        by_state = {"delivering": False, "closed": True, "cancelled": True}
        return by_state.get(str(self.problem.get("state"))) if self.vote else None

    def give_up(self, call: Call, why: str) -> None:
        """End with OutcomeUnknown, whose message begins with `why`. During a detour, end with the first response."""
        if self.fallback is not None:
            self.response = self.fallback
            return
        where = "".join(f", but only to {one.gateway.url}" for one in call.pool.claims_of(self.key_of)[:1])
        message = f"{why} {self.last_event} Send the same again{where}."
        self.error = OutcomeUnknown(message, self.problem.get("code"), self.problem)


def _certainty(problem: Mapping[str, Any]) -> tuple[bool, bool, bool, bool]:
    """A key that sorts problems from the least conclusive to the most conclusive.

    The order is: a proxy's error, `key-mismatch`, any problem not named here, `not-failed`, and a 404. For example, if
    one gateway does not know an anchor (404) and a proxy hides the other (`http-403`), the caller is told of the proxy.
    The hidden gateway might have the anchor.
    """
    code = problem["code"]
    return not code.startswith("http-"), code != "key-mismatch", problem.get("status") == 404, code == "not-failed"
