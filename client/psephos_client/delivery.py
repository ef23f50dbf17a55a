"""The rules of docs/guides/failover.md: what a response means, and where and when a request goes next.

A caller waits for a pending record by sending it again to the gateway that has it. Unlike a lookup by id, that compares
the contents, so another's record is never taken for the caller's; and it needs no further scope.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from psephos_client import shapes
from psephos_client.errors import NotFound, OutcomeUnknown, PsephosError, Refused
from psephos_client.pool import Call, Gateway, GatewayResponse, KeyClaim, NoResponse, Request, Setback
from psephos_client.values import id_text

POLL_WAIT_S = 5  # longer would save requests, but a gateway that hangs would be noticed later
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
# A gateway that says these is not just busy: it may stay unable for minutes. A waiting record treats it as dead.
_UNABLE = ("starting", "no-validator")
# These refuse a gateway, not the request.
_WRONG_GATEWAY = ("key-mismatch", "not-gateway", "not-registrar", "host-not-listed", "http-")
# These rest on what a gateway knows of an election. Another may know more: a newer block, or a change that is pending.
_LOCAL_VIEW = ("unknown-election", "not-on-roll", "unknown-code", "unlisted-code", "election-not-open")
_LIST_THE_GATEWAYS = (
    "No URL has led to the gateway with this election's key. If one is a load balancer, an attempt may have counted: "
    "list the gateways themselves instead."
)


class VoteName(NamedTuple):
    """The ids of a vote, each in one spelling. `voter_id` is empty if the voter has a code."""

    election_id: str
    voter_id: str
    transaction_id: str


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
    """Whether a gateway may have the record despite this error. A proxy may have forwarded it, whatever it says.

    If a gateway of release 1.4.0 takes no vote of a batch, it names only the first vote's code. Another vote's code may
    have been `not-durable` if the level shows a failing disk.
    """
    is_sure = error.document["code"] in _KEPT_NOTHING and error.document.get("level") not in (4, 5)
    return error.is_foreign or (error.status >= 500 and not is_sure)


@dataclass(eq=False, repr=False)
class Delivery:
    """One request on its way, or one vote of a batch. It ends with a `response` or an `error`."""

    request: Request
    writes: bool = False
    wait: bool = False  # whether `pending` is not enough
    vote: VoteName | None = None
    after: "Delivery | None" = None  # the same voter's earlier vote in the batch, which this one must not overtake
    repeat_body: bytes | None = None  # for the gateway that has acknowledged the record, if that differs
    key_of: str | None = None  # the election whose random key it makes: only one gateway may ever have it
    wrong_gateway: tuple[str, ...] = _WRONG_GATEWAY  # after these codes, the next gateway is asked
    final_field: str = "status"  # with `wait`, only a response that has this field is enough

    holders: set[Gateway] = field(default_factory=set)  # the gateways that may have kept an attempt
    unfit: dict[Gateway, Mapping[str, Any]] = field(default_factory=dict)  # not to be asked again, and their problems
    not_before_s: dict[Gateway, float] = field(default_factory=dict)  # has each gateway that was asked
    home: Gateway | None = None  # the gateway to ask while it lives, since it has given the last real response
    acknowledged_by: Gateway | None = None
    may_move: bool = True  # False while a copy at another gateway could replace the voter's newer vote
    is_doubtful: bool = False  # the last response may be due to its gateway's being cut off
    detour: Gateway | None = None  # gets the next attempt, and only that
    fallback: Any = None  # the response to return unless the detour brings a better one
    half: object = None  # only votes with equal values share a request: see `batching.bisect`
    setback: Setback | None = None
    attempts: int = 0
    last_event: str = "No time was left to send it."
    problem: Mapping[str, Any] = field(default_factory=dict)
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
        """Whether it must stay with a gateway that is dead, or as good as dead."""
        if self.may_move or self.home is None:
            return False
        return self.home.failures > 0 or self.problem.get("code") in _UNABLE

    def follows_preference(self, call: Call) -> bool:
        """Whether it may go to another gateway just because that one is abler. `preference` has the reasons."""
        return call.pool.movable.get(self.vote.election_id, False) if self.vote else self.key_of is None

    def candidates(self, call: Call) -> list[Gateway]:
        """The gateways that may get the next attempt, in the caller's order."""
        if claims := call.pool.claims_of(self.key_of):
            return [claims[0].gateway]
        if self.detour is not None:
            return [self.detour]
        if self.home is not None and not (self.home.failures and self.may_move):
            return [self.home]
        return [gateway for gateway in call.pool.gateways if gateway not in self.unfit]

    def next_attempt(self, call: Call, now_s: float) -> tuple[float, Gateway]:
        """The time and the gateway of the next attempt."""
        candidates = self.candidates(call) or call.pool.gateways  # the last may go with another call's claim

        def due_s(gateway: Gateway) -> float:
            at_s = max(self.not_before_s.get(gateway, now_s), now_s)
            if gateway.is_down(now_s) and not all(one.is_down(now_s) for one in candidates):
                # Rather wait for one that is only busy. But that one may stay so, and this one may be back.
                return max(at_s, min(gateway.backoff_until_s, call.end_s - call.timeout_s / 2))
            return at_s

        def rank(gateway: Gateway) -> tuple[float, float, int]:
            return due_s(gateway), max(gateway.backoff_until_s, now_s), -gateway.ability if prefers else 0

        prefers = self.follows_preference(call)
        best = min(candidates, key=rank)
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

    def leave_for(self, abler: Sequence[Gateway]) -> None:
        """Go on at one of these gateways after a doubtful response.

        A record that waits moves as after a crash. In all other cases there is an outcome already, so each gateway gets
        at most one attempt to improve on it.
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
            self.unfit.clear()  # they may have caught up, or their proxies recovered
        else:
            self.detour = unasked[0]
            self.fallback = self.response
            self.response = self.error = None

    def note(
        self, call: Call, gateway: Gateway, result: GatewayResponse | NoResponse, skipped: Sequence[Gateway]
    ) -> None:
        """Take the result of an attempt. `skipped` are the gateways that were passed over for it as less able."""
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
        """Return to the first response, unless the abler gateway knows the record, or that the chain has refused it."""
        is_known = self.response is not None and self.response.get("status") != "unknown"
        if not (is_known or (self.error and self._is_final())):
            self.response = self.fallback
            self.error = None
        self.fallback = None

    def _note_problem(self, call: Call, gateway: Gateway, result: GatewayResponse, skipped: Sequence[Gateway]) -> None:
        self.problem = result.document
        code = self.problem["code"]
        self.setback = Setback(gateway, f"answered {code[:40]!r}")
        self.last_event = f"{gateway.url} answered {code}: {self.problem['detail']}"
        self._note_kept(call, gateway, may_have_kept(result))
        if result.status >= 500 or result.status in (408, 429):
            if self.may_move and (code in _UNABLE or not (self.writes and result.retry_after_s)):
                self.home = None  # only a record stays with a gateway that is just busy
        elif code.startswith(self.wrong_gateway):
            if self.may_move or not result.is_foreign:  # else a proxy has lost the gateway, which still has the vote
                self._rule_out(call, gateway)
        elif self.writes and code in _LOCAL_VIEW and not self._is_final():
            self._note_local_refusal(call, gateway, skipped if self.follows_preference(call) else ())
        else:
            self._note_refusal(call, gateway)

    def _note_kept(self, call: Call, gateway: Gateway, may_be_kept: bool) -> None:
        if self.writes and may_be_kept:
            self.holders.add(gateway)
        elif self.key_of is not None and gateway not in self.holders:
            call.pool.key_claims.discard(KeyClaim(self.key_of, gateway, call))

    def _note_success(self, gateway: Gateway, document: Mapping[str, Any]) -> None:
        self.home = self.acknowledged_by = gateway
        status = document.get("standing", document).get("status")  # a vote that a batch repeats has `standing`
        self.half = None
        self.problem = {}
        self.is_doubtful = status in ("pending", "processing") or document.get("stale") is True
        if not self.wait or (status in ("confirmed", "completed") and self.final_field in document):
            self.response = document
        else:
            self.may_move = self.vote is None
            self.last_event = f"The record is {status} at {gateway.url}."

    def _note_local_refusal(self, call: Call, gateway: Gateway, skipped: Sequence[Gateway]) -> None:
        """A skipped gateway may hold the election's creation or a change of its roll, so it has its say first.

        But if an abler gateway says that voting has ended, a skipped one that accepts the vote is only out of date.
        """
        unasked = [other for other in skipped if other not in self.not_before_s]
        if self.acknowledged_by in skipped:
            self._rule_out(call, gateway)  # and wait where the record is
        elif unasked and self.problem["code"] != "election-not-open":
            self.detour = unasked[0]
        else:
            self.is_doubtful = True
            self._note_refusal(call, gateway)

    def _rule_out(self, call: Call, gateway: Gateway) -> None:
        """Ask this gateway no more. If it was the last one, end with the problem that leaves the most open."""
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
        if self._is_final() is False:
            self.home = gateway  # another one would not know the record that came first, and let this one race it
        else:
            self._refuse(call)

    def _refuse(self, call: Call) -> None:
        if self.holders and not self._is_final():
            self.give_up(call, "An earlier attempt may have been kept.")
        else:
            error = NotFound if self.problem.get("status") == 404 and not self.writes else Refused
            self.error = error(f"{self.problem['code']}: {self.problem['detail']}", self.problem["code"], self.problem)

    def _is_final(self) -> bool | None:
        """Whether the chain has decided against every copy of the record; None if only this attempt is refused."""
        if "final" in self.problem:
            return bool(self.problem["final"])
        # Some `election-not-open` problems have only the election's state.
        by_state = {"delivering": False, "closed": True, "cancelled": True}
        return by_state.get(str(self.problem.get("state"))) if self.vote else None

    def give_up(self, call: Call, why: str) -> None:
        """End with OutcomeUnknown, unless an earlier response is good enough."""
        if self.fallback is not None:
            self.response = self.fallback
            return
        where = "".join(f", but only to {one.gateway.url}" for one in call.pool.claims_of(self.key_of)[:1])
        message = f"{why} {self.last_event} Send the same again{where}."
        self.error = OutcomeUnknown(message, self.problem.get("code"), self.problem)


def _certainty(problem: Mapping[str, Any]) -> tuple[bool, bool, bool, bool]:
    """Orders problems: a proxy's, `key-mismatch`, any other, `not-failed`, and last a 404."""
    code = problem["code"]
    return not code.startswith("http-"), code != "key-mismatch", problem.get("status") == 404, code == "not-failed"
