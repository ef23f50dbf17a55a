"""Knows which gateways have failed or cannot deliver, and how long an attempt may take.

Nothing here does I/O. A call is a generator (`Steps`): it yields `Send`, `Share` or `Pause` to a client.
Threads share a pool without a lock, which a fork could leave held. A lost update costs at most one needless attempt.
"""

import json
import math
from collections.abc import Callable, Generator, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, IntEnum, auto
from itertools import accumulate
from typing import Any, NamedTuple, TypeVar

from psephos_client import shapes
from psephos_client.pace import Pace

T = TypeVar("T")

IDLE_TIMEOUT_S_MIN = 5.0  # the least covers two round trips of 2 s
IDLE_TIMEOUT_S_MAX = 60.0
UPLOAD_BYTES_PER_S = 16_000  # an upload that waits in the kernel looks like silence, so it may be as slow as this
GATEWAY_WAIT_S = 2  # how long a gateway waits for finality unless it is asked otherwise
BACKOFF_S_MIN = 1.0
BACKOFF_S_MAX = 300.0
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 2.0
ABILITY_S = 5.0  # what a gateway has said of its level is believed for this long
ELECTIONS_MAX = 4_096  # that a client remembers
FILE_TYPES = ("application/x-tar", "application/octet-stream", "text/csv", "text/plain")  # of a gateway's downloads
DEPTH_MAX = 64  # of the arrays and objects in a response
_NO_MARKS = bytes(set(range(256)) - set(b'"[]{}'))


class Ability(IntEnum):
    """Whether a gateway can get records into blocks. A greater value is better."""

    CANNOT_DELIVER = 0
    UNSURE = 1  # level 4 says that its journal's disk has failed, and hides whether it reaches a quorum
    DELIVERS = 2


@dataclass(eq=False)
class Gateway:
    """A gateway's health. `failures` counts the times in a row that it gave no response."""

    url: str
    failures: int = 0
    backoff_until_s: float = -math.inf
    idle_timeout_s: float = IDLE_TIMEOUT_S_MIN  # how long it may be silent, besides an agreed wait
    ability: Ability = Ability.DELIVERS
    ability_at_s: float = -math.inf  # when that was last learnt
    is_reported: bool = False  # whether the log has warned of it since its last success

    def note_response(self, now_s: float, response: "GatewayResponse") -> None:
        """It has answered. Back off only after a server error."""
        self.failures = 0
        if response.status < 300:
            self.is_reported = False
        self._note_ability(now_s, response.document)
        # A back-off diverts all votes, so being cut off must cause none: see `preference`.
        if response.status >= 500 and response.document["code"] != "no-validator":
            self.backoff_until_s = now_s + min(max(response.retry_after_s, BACKOFF_S_MIN), BACKOFF_S_MAX)
        else:
            self.backoff_until_s = -math.inf

    def _note_ability(self, now_s: float, document: Mapping[str, Any]) -> None:
        """Learn from any of its responses whether it can deliver."""
        level = document.get("level")
        if level in (3, 5) or document.get("stale") is True or document.get("code") == "no-validator":
            self.ability = Ability.CANNOT_DELIVER
        elif level in (1, 2, 4):
            self.ability = Ability.UNSURE if level == 4 else Ability.DELIVERS
        else:
            return
        self.ability_at_s = now_s

    def is_down(self, now_s: float) -> bool:
        """Whether the client is backing off from it, because it gave no response."""
        return self.failures > 0 and now_s < self.backoff_until_s

    def note_failure(self, now_s: float, lost_s: float) -> None:
        """Back off: the longer, the more time the attempt has cost, and the more often it has failed."""
        backoff_s = max(4 * lost_s, BACKOFF_S_MIN) * 2 ** min(self.failures, 3)
        self.failures += 1
        self.backoff_until_s = now_s + min(backoff_s, BACKOFF_S_MAX)

    def note_delay(self, delay_s: float) -> None:
        """Set the idle timeout to twice this delay. It rises at once, and falls slowly."""
        self.idle_timeout_s = min(max(2 * delay_s, 0.9 * self.idle_timeout_s, IDLE_TIMEOUT_S_MIN), IDLE_TIMEOUT_S_MAX)


class KeyClaim(NamedTuple):
    """A call's note that a gateway may have made an election's random key, or is being asked to."""

    election_id: str
    gateway: Gateway
    call: "Call"


@dataclass
class Pool:
    """All that a client's calls share. `clock` gives monotonic seconds, and `chance` a number from 0 to 1."""

    gateways: Sequence[Gateway]
    timeout_s: float
    clock: Callable[[], float]
    chance: Callable[[], float]
    key_claims: set[KeyClaim] = field(default_factory=set)  # of creations that the chain is not known to have decided
    movable: dict[str, bool] = field(default_factory=dict)  # by election: it has no `revote`
    paces: dict[str, Pace] = field(default_factory=dict)  # by election: of the requests that calls share

    def note_election(self, election_id: str, election: Mapping[str, Any]) -> None:
        """Remember whether an election's votes may follow the preference, if this response shows its definition."""
        if "revote" in election:
            if len(self.movable) >= ELECTIONS_MAX:
                self.movable.clear()
            self.movable[election_id] = election["revote"] is False

    def claims_of(self, election_id: str | None) -> list[KeyClaim]:
        """The claims on an election's key. Other threads may change them meanwhile."""
        return [] if election_id is None else [one for one in self.key_claims.copy() if one.election_id == election_id]


class Lane(Enum):
    """The queue in which an attempt waits for a connection. The first two kinds may hold a connection for long."""

    LONG_POLL = auto()  # asks the gateway for more than the usual wait
    VOTES = auto()
    OTHER = auto()


class Request(NamedTuple):
    """A request for any gateway. `path` has the query, and `wait_s` is how long the gateway may wait for finality.

    A success counts only if its JSON has the `shape`, or if it is a file and the request `takes_file`.
    `work_s` is how long the gateway is expected to compute, which does not count as idle time.
    """

    method: str
    path: str
    shape: shapes.Shape
    body: bytes = b""
    wait_s: int = 0
    work_s: float = 0.0
    takes_file: bool = False

    @property
    def lane(self) -> Lane:
        if self.wait_s > GATEWAY_WAIT_S:
            return Lane.LONG_POLL
        return Lane.VOTES if self.path in ("/api/votes/submit", "/api/votes/batch") else Lane.OTHER


class Setback(NamedTuple):
    """Why an attempt has not ended its call. This is logged, so `what` never quotes a request or a problem's detail."""

    gateway: Gateway
    what: str


class Send(NamedTuple):
    """A step: make one attempt. Give it up after `idle_timeout_s` without progress, and at the time `end_s`."""

    gateway: Gateway
    request: Request
    headers: dict[str, str]
    idle_timeout_s: float
    end_s: float
    after: Setback | None = None  # set for a retry or a failover


class Pause(NamedTuple):
    """A step: do nothing for a while."""

    seconds: float


class Response(NamedTuple):
    """A result of `Send`: an HTTP response, which may be a proxy's. `retry_after_s` is 0 without that header."""

    status: int
    content: bytes
    retry_after_s: float = 0.0
    media_type: str = ""
    location: str = ""  # where a redirect leads, without password and query
    waited_until_s: float = -math.inf  # for a free connection


class NoResponse(NamedTuple):
    """A result of `Send`. `was_sent` is False only if the request has surely not left."""

    reason: str
    was_sent: bool
    is_own: bool = False  # the cause lies in this client, so it says nothing about the gateway
    waited_until_s: float = -math.inf  # for a free connection

    @property
    def what(self) -> str:
        """The words that follow the gateway's URL in a log line or an error."""
        is_asked = self.was_sent or not self.is_own
        return f"did not answer ({self.reason})" if is_asked else f"was not asked ({self.reason})"

    @property
    def question(self) -> str:
        """A sentence to add if no connection could be made; otherwise empty."""
        return "" if self.was_sent or self.is_own else " Does a gateway run there?"


class GatewayResponse(NamedTuple):
    """A gateway's JSON. From status 300 on it is a problem, and has `code` and `detail`. A file is in `file`."""

    status: int
    document: dict[str, Any]
    retry_after_s: float = 0.0
    took_s: float = 0.0  # without the wait for a free connection

    @property
    def is_foreign(self) -> bool:
        """Whether this stands for an error response that is not a gateway's."""
        return str(self.document.get("code")).startswith("http-")


class SendAlone(NamedTuple):
    """A result of `Share`: the vote needs a request of its own. It `may_be_kept` by the gateway from the shared one."""

    may_be_kept: bool


SharedResult = GatewayResponse | NoResponse | SendAlone


class Share(NamedTuple):
    """A step: join the concurrent calls that have the same `key`, and wait at most `left_s` for this vote's result.

    The first of them sets the group's `votes_max`, and its `send` makes the attempt for all, once a connection to
    `gateway` is free.
    """

    gateway: Gateway
    key: Hashable
    vote: bytes
    votes_max: int
    left_s: float
    send: Callable[[Sequence[bytes]], "Steps[list[SharedResult]]"]
    after: Setback | None = None  # as in `Send`


Step = Send | Share | Pause
Steps = Generator[Step, Any, T]
_READY = Request("GET", "/ready", shapes.readiness)


def check_seconds(name: str, seconds: float) -> float:
    """Return a time limit. Raises ValueError unless it is a positive, finite number."""
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name}: {seconds!r}, expected a number of seconds above 0")
    return float(seconds)


class Call:
    """One call of a client's method, which ends after `timeout_s`; by default, after the client's."""

    def __init__(self, pool: Pool, timeout_s: float | None) -> None:
        self.pool = pool
        self.timeout_s = pool.timeout_s if timeout_s is None else check_seconds("timeout_s", timeout_s)
        self.end_s = pool.clock() + self.timeout_s

    @property
    def left_s(self) -> float:
        return self.end_s - self.pool.clock()

    def others(self, gateway: Gateway | None) -> list[Gateway]:
        """The other gateways that are not down."""
        return [other for other in self.pool.gateways if other is not gateway and not other.is_down(self.pool.clock())]

    def backoff_s(self, repeats: int) -> float:
        """The pause before a repeat: it doubles, with jitter, so that callers do not come back together."""
        return min(PAUSE_S_MIN * 2.0 ** min(repeats, 16), PAUSE_S_MAX) * (1 + self.pool.chance()) / 2

    def pause(self, repeats: int) -> Steps[None]:
        """Wait between two polls, but not beyond the deadline."""
        yield Pause(max(min(self.backoff_s(repeats), self.left_s), 0))

    def attempt(
        self, gateway: Gateway, request: Request, after: Setback | None = None
    ) -> Steps[GatewayResponse | NoResponse]:
        """Send a request once, and note what that shows of the gateway's health."""
        began_s = self.pool.clock()
        failures = gateway.failures
        if began_s >= self.end_s:
            return NoResponse("no time was left", was_sent=False, is_own=True)
        share_s = (self.end_s - began_s) / (2 if self.others(gateway) else 1)  # leave time for another gateway
        wait_s = min(request.wait_s, int(share_s / 2))
        # A gateway that is not asked to wait answers at once under overload, and without a quorum.
        is_usual = not request.wait_s or request.wait_s == wait_s == GATEWAY_WAIT_S
        headers = {} if is_usual else {"Prefer": f"wait={wait_s}"}
        excused_s = wait_s + request.work_s
        idle_timeout_s = min(excused_s + gateway.idle_timeout_s + len(request.body) / UPLOAD_BYTES_PER_S, share_s)
        if failures:  # one call finds out whether it is back, while the others stay away
            gateway.backoff_until_s = max(gateway.backoff_until_s, began_s + idle_timeout_s)
        result = yield Send(gateway, request, headers, idle_timeout_s, self.end_s, after)
        response: GatewayResponse | NoResponse = _read(result, request) if isinstance(result, Response) else result
        if isinstance(response, NoResponse) and response.is_own:
            return response
        now_s = self.pool.clock()
        took_s = now_s - max(began_s, result.waited_until_s)
        gateway.note_delay(took_s - excused_s)
        if isinstance(response, GatewayResponse) and not response.is_foreign:
            gateway.note_response(now_s, response)
        elif request is _READY and isinstance(result, Response):
            # A gateway that is not ready says 503. Anything else is from a proxy that does not pass this route on.
            gateway.ability = Ability.CANNOT_DELIVER if result.status == 503 else Ability.DELIVERS
        elif gateway.failures == failures:  # attempts that fail together count once
            gateway.note_failure(now_s, took_s)
        return response._replace(took_s=took_s) if isinstance(response, GatewayResponse) else response

    def check_ability(self, gateway: Gateway) -> Steps[None]:
        """Ask a gateway for its level, unless it has told that lately."""
        if self.pool.clock() - gateway.ability_at_s >= ABILITY_S:
            if gateway.ability < Ability.DELIVERS:  # one call finds out whether it is back, while the others go on
                gateway.ability_at_s = self.pool.clock()
            yield from self.attempt(gateway, _READY)
            gateway.ability_at_s = self.pool.clock()

    def ask_once(self, gateways: Sequence[Gateway], request: Request) -> Steps[dict[str, Any]]:
        """The first successful response, with one attempt at each of these gateways; {} if there is none."""
        for gateway in gateways:
            result = yield from self.attempt(gateway, request)
            if isinstance(result, GatewayResponse) and result.status < 300:
                return result.document
        return {}


def _parse(content: bytes) -> Any:
    """The JSON in a response; None if there is none, or if it is deeper than DEPTH_MAX.

    RecursionError is no guard: web3's libraries raise the limit so far that deep JSON would crash the process.
    """
    marks = content.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NO_MARKS)
    brackets = b"".join(marks.replace(b'""', b"").split(b'"')[::2])  # those outside of strings
    if any(depth > DEPTH_MAX for depth in accumulate(1 if one in b"[{" else -1 for one in brackets)):
        return None
    try:
        return json.loads(content.decode())
    except ValueError:
        return None


def _read(response: Response, request: Request) -> GatewayResponse | NoResponse:
    """Parse a response. An error that is no gateway's gets a code like `http-502`."""
    status = response.status
    if status == 200 and request.takes_file and response.media_type in FILE_TYPES:
        return GatewayResponse(status, {"file": response.content})
    document = _parse(response.content)
    if status < 300:
        is_ours = request.shape(document)
        return (
            GatewayResponse(status, document)
            if is_ours
            else NoResponse("its answer is no gateway's JSON", was_sent=True)
        )
    if not shapes.problem(status, document):
        redirect = f", a redirect to {response.location}" if response.location else ""
        detail = f"A server that is no gateway, perhaps a proxy, answers {status}{redirect}."
        document = {"status": status, "code": f"http-{status}", "detail": detail}
    return GatewayResponse(status, document, response.retry_after_s)
