"""Remembers the health of a client's gateways, and sets the time limits of each attempt.

A gateway that hangs looks just like one that is slow. If the client waits too long, a call has no time left for another
gateway. If it gives up too soon, nothing gets through on a slow link. And once one call has found a gateway dead, the
other calls should not each lose the same time on it. So all calls of a client share a `Pool`, which knows for each
gateway how slow it has been, whether it has failed, and whether it can deliver records to the validators.

For example, a vote goes to gateway A, which hangs. A may take 2 s to wait for finality, and may be silent for 5 s more.
So the attempt is given up after 7 s. The client then *backs off* from A for four times that long: for 28 s, calls go to
gateway B first. After that, one call tries A again, while the others stay with B. This attempt allows 10 s of silence
instead of 5 s, in case A was only slow.

This module also defines the *steps*, which let the blocking client and the asyncio client run the same rules. A call is
a generator (`Steps`) that does no I/O. It yields a step: `Send` a request, `Share` one with other calls, or `Pause`.
The client carries out the step, and sends the result back into the generator.

Threads use a pool without a lock, because a process that forks while a lock is held leaves it held for ever in the
child. If two threads overwrite each other's update, that costs at most one needless attempt.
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

# The bounds of a gateway's idle timeout: how long it may be silent, beyond its expected waiting and work. The minimum
# covers two round trips of 2 s, the slowest that we support (docs/reference/slow-links.md). The maximum is a guess.
IDLE_TIMEOUT_S_MIN = 5.0
IDLE_TIMEOUT_S_MAX = 60.0
# The client cannot see an upload's progress once the kernel has buffered it, so a slow upload looks like silence. An
# attempt therefore gets one more second for each so many bytes of its body. The value is a guess: about an eighth of
# the slowest link that we support, 1 Mbit/s.
UPLOAD_BYTES_PER_S = 16_000
# How long a gateway waits for finality before it answers `pending`. This is the default of its setting `limits.wait_s`.
GATEWAY_WAIT_S = 2
# The bounds of the time for which all calls avoid a gateway that has failed. Without a maximum, one huge `Retry-After`
# could put a gateway last for the client's whole life. Both values are guesses.
BACKOFF_S_MIN = 1.0
BACKOFF_S_MAX = 300.0
# The first and the longest pause before one call repeats a request, without the jitter. Both values are guesses.
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 2.0
# For this long after a gateway has shown whether it can deliver, the client does not ask its `/ready`. It is a guess.
ABILITY_S = 5.0
# The client remembers facts about at most this many elections, so that its memory is bounded. The value is a guess.
ELECTIONS_MAX = 4_096
# The media types of the files that a gateway offers for download.
FILE_TYPES = ("application/x-tar", "application/octet-stream", "text/csv", "text/plain")
# A response whose arrays and objects are nested deeper is not parsed: see `_parse`. The value is a guess, and the
# same as in the server's own parser.
DEPTH_MAX = 64
_ALL_BUT_QUOTES_AND_BRACKETS = bytes(set(range(256)) - set(b'"[]{}'))


class Ability(IntEnum):
    """Whether a gateway can get records into blocks. A greater value is better, and such a gateway is called *abler*.

    The client learns this mainly from the `level` in a gateway's responses (docs/concepts/promises.md#levels).
    """

    CANNOT_DELIVER = 0  # level 3 or 5: its records wait in the journal, or it cannot store any
    UNSURE = 1  # level 4: its journal's disk has failed, and this level does not say whether it reaches a quorum
    DELIVERS = 2  # level 1 or 2: it reaches all validators, or a quorum of them


@dataclass(eq=False)
class Gateway:
    """What a client knows about one gateway. Points in time are on the pool's clock."""

    url: str
    failures: int = 0  # how many times in a row it has given no response
    backoff_until_s: float = -math.inf  # until then, calls prefer other gateways
    idle_timeout_s: float = IDLE_TIMEOUT_S_MIN  # how long it may be silent, beyond its expected waiting and work
    ability: Ability = Ability.DELIVERS
    ability_at_s: float = -math.inf  # when `ability` was last learnt or asked for
    is_reported: bool = False  # whether the log has warned of this gateway since its last success

    def note_response(self, now_s: float, response: "GatewayResponse") -> None:
        """Note that the gateway has answered. After a status from 500, back off as its `Retry-After` asks."""
        self.failures = 0
        if response.status < 300:
            self.is_reported = False
        self._note_ability(now_s, response.document)
        # `no-validator` means that the gateway is cut off. A back-off would then send all votes elsewhere, even those
        # that are not safe to move because their election has `revote`. `preference` moves only the safe ones.
        if response.status >= 500 and response.document["code"] != "no-validator":
            self.backoff_until_s = now_s + min(max(response.retry_after_s, BACKOFF_S_MIN), BACKOFF_S_MAX)
        else:
            self.backoff_until_s = -math.inf

    def _note_ability(self, now_s: float, document: Mapping[str, Any]) -> None:
        """Update `ability` if this response shows whether the gateway can deliver."""
        level = document.get("level")
        if level in (3, 5) or document.get("stale") is True or document.get("code") == "no-validator":
            self.ability = Ability.CANNOT_DELIVER
        elif level in (1, 2, 4):
            self.ability = Ability.UNSURE if level == 4 else Ability.DELIVERS
        else:
            return
        self.ability_at_s = now_s

    def is_down(self, now_s: float) -> bool:
        """Whether the gateway's last attempt got no response, and the back-off has not yet ended."""
        return self.failures > 0 and now_s < self.backoff_until_s

    def note_failure(self, now_s: float, lost_s: float) -> None:
        """Back off after an attempt that has cost `lost_s` seconds, and brought no response.

        The back-off is four times the lost time, so a gateway that hangs is tried less often than one that fails at
        once. It doubles with each further failure in a row, up to three times. For a gateway that refuses connections,
        that gives 1, 2, 4, 8, 8 … seconds. The factors are guesses.
        """
        backoff_s = max(4 * lost_s, BACKOFF_S_MIN) * 2 ** min(self.failures, 3)
        self.failures += 1
        self.backoff_until_s = now_s + min(backoff_s, BACKOFF_S_MAX)

    def note_delay(self, delay_s: float) -> None:
        """Adapt the idle timeout to an attempt that took `delay_s` seconds longer than its expected waiting and work.

        The timeout rises at once to twice the delay, but falls by only a tenth with each attempt. After a delay of 6 s
        it is 12 s, and quick responses then bring it to 10.8 s, 9.7 s and so on, down to the minimum. The factors are
        guesses.
        """
        self.idle_timeout_s = min(max(2 * delay_s, 0.9 * self.idle_timeout_s, IDLE_TIMEOUT_S_MIN), IDLE_TIMEOUT_S_MAX)


class KeyClaim(NamedTuple):
    """Says that a call is asking a gateway to make an election's random key, or that the gateway may have made it."""

    election_id: str
    gateway: Gateway
    call: "Call"


@dataclass
class Pool:
    """What all calls of one client share. `clock` gives monotonic seconds, and `chance` a number in [0, 1)."""

    gateways: Sequence[Gateway]
    timeout_s: float
    clock: Callable[[], float]
    chance: Callable[[], float]
    # A claim stays until the chain is known to have decided on the creation, or the gateway surely has kept nothing.
    key_claims: set[KeyClaim] = field(default_factory=set)
    # By election id: True if the election has no `revote`, so that its votes may safely move to another gateway.
    movable: dict[str, bool] = field(default_factory=dict)
    # By election id: how many votes fit into a request that concurrent calls share.
    paces: dict[str, Pace] = field(default_factory=dict)

    def note_election(self, election_id: str, election: Mapping[str, Any]) -> None:
        """Remember whether an election's votes are `movable`, if the response `election` shows its `revote`."""
        if "revote" in election:
            if len(self.movable) >= ELECTIONS_MAX:
                self.movable.clear()
            self.movable[election_id] = election["revote"] is False

    def claims_of(self, election_id: str | None) -> list[KeyClaim]:
        """The claims on an election's key. This reads a copy of the set, since other threads may change the set."""
        return [] if election_id is None else [one for one in self.key_claims.copy() if one.election_id == election_id]


class Lane(Enum):
    """The queue in which an attempt waits for a connection.

    Long polls and votes may hold a connection for seconds, so `connections` keeps them from taking all connections.
    """

    LONG_POLL = auto()  # asks the gateway for more than the usual wait
    VOTES = auto()
    OTHER = auto()


class Request(NamedTuple):
    """An HTTP request that can be sent to any gateway.

    `path` includes the query. `wait_s` is how long the gateway may wait for finality before it answers, and `work_s` is
    how long it is expected to compute. Silence during those times is not held against the gateway.

    A response with a status below 300 counts only if its JSON passes the check `shape`, or if it is a file and the
    request `takes_file`. Any other such response may come from a proxy, and is treated as no response.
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
    """Why an attempt has not ended its call, such as "did not answer (ReadTimeout)".

    `what` goes into the log. So it never quotes a request or a problem's detail, which could name a voter or a choice.
    """

    gateway: Gateway
    what: str


class Send(NamedTuple):
    """A step: make one attempt. Give it up after `idle_timeout_s` without progress, or at the time `end_s`."""

    gateway: Gateway
    request: Request
    headers: dict[str, str]
    idle_timeout_s: float
    end_s: float
    after: Setback | None = None  # why the previous attempt was not enough, for the log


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
    waited_until_s: float = -math.inf  # when the attempt's wait for a free connection ended, if it had to wait


class NoResponse(NamedTuple):
    """A result of `Send`: no usable response came. `was_sent` is False only if the request has surely not left."""

    reason: str
    was_sent: bool
    is_own: bool = False  # whether the cause lies in this client, so that the gateway is not to blame
    waited_until_s: float = -math.inf  # as in `Response`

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
    """A parsed response.

    From status 300 on, `document` is a problem, and has `code` and `detail`. For a download, it is `{"file": content}`.
    """

    status: int
    document: dict[str, Any]
    retry_after_s: float = 0.0
    took_s: float = 0.0  # how long the attempt took, not counting its wait for a free connection

    @property
    def is_foreign(self) -> bool:
        """Whether this error came from a server that is no gateway, such as a proxy. `_read` has made its problem."""
        return str(self.document.get("code")).startswith("http-")


class SendAlone(NamedTuple):
    """A result of `Share`: the shared request has not settled this vote, so the vote needs a request of its own.

    `may_be_kept` says whether the gateway may have stored the vote from the shared request.
    """

    may_be_kept: bool


SharedResult = GatewayResponse | NoResponse | SendAlone


class Share(NamedTuple):
    """A step: send `vote` together with those of the concurrent calls that have the same `key`.

    The call waits at most `left_s` for its vote's result. The first call of a group decides how many votes the group
    may hold (`votes_max`). Once a connection to `gateway` is free, that call's `send` makes the attempt for all of
    them.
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
    """One call of a client's method, with its deadline `end_s`. With `timeout_s=None`, the client's timeout applies."""

    def __init__(self, pool: Pool, timeout_s: float | None) -> None:
        self.pool = pool
        self.timeout_s = pool.timeout_s if timeout_s is None else check_seconds("timeout_s", timeout_s)
        self.end_s = pool.clock() + self.timeout_s

    @property
    def left_s(self) -> float:
        return self.end_s - self.pool.clock()

    def others(self, gateway: Gateway | None) -> list[Gateway]:
        """The gateways that are not down, except for `gateway`. With None, all gateways that are not down."""
        return [other for other in self.pool.gateways if other is not gateway and not other.is_down(self.pool.clock())]

    def backoff_s(self, repeats: int) -> float:
        """The seconds to pause before a repeat: 0.1 for `repeats=0`, then 0.2, 0.4 and so on, up to 2.

        Each pause is shortened at random by up to half, so that calls which failed together do not all come back
        together.
        """
        return min(PAUSE_S_MIN * 2.0 ** min(repeats, 16), PAUSE_S_MAX) * (1 + self.pool.chance()) / 2

    def pause(self, repeats: int) -> Steps[None]:
        """Wait between two polls, but not beyond the deadline."""
        yield Pause(max(min(self.backoff_s(repeats), self.left_s), 0))

    def attempt(
        self, gateway: Gateway, request: Request, after: Setback | None = None
    ) -> Steps[GatewayResponse | NoResponse]:
        """Send a request once, and note what the result shows of the gateway's health.

        While another gateway is up, this one may be silent for at most half of the call's remaining time, so that a
        failover is still possible. The gateway's wait for finality may take at most half of that budget. With 6 s left,
        for example, the gateway is asked to wait 1 s instead of 2 s, and is given up after 3 s of silence.
        """
        began_s = self.pool.clock()
        failures = gateway.failures
        if began_s >= self.end_s:
            return NoResponse("no time was left", was_sent=False, is_own=True)
        budget_s = (self.end_s - began_s) / (2 if self.others(gateway) else 1)
        wait_s = min(request.wait_s, int(budget_s / 2))
        # The usual wait is not asked for with `Prefer`. Without that header, a gateway is free to answer early when it
        # is overloaded or has no quorum, so that the call can go on elsewhere.
        is_usual = not request.wait_s or request.wait_s == wait_s == GATEWAY_WAIT_S
        headers = {} if is_usual else {"Prefer": f"wait={wait_s}"}
        excused_s = wait_s + request.work_s
        idle_timeout_s = min(excused_s + gateway.idle_timeout_s + len(request.body) / UPLOAD_BYTES_PER_S, budget_s)
        if failures:  # this attempt finds out whether the gateway is back; other calls stay away until it ends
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
        elif gateway.failures == failures:  # concurrent attempts that fail together count as one failure
            gateway.note_failure(now_s, took_s)
        return response._replace(took_s=took_s) if isinstance(response, GatewayResponse) else response

    def check_ability(self, gateway: Gateway) -> Steps[None]:
        """Ask a gateway's `/ready` whether it can deliver, unless that was learnt within the last ABILITY_S."""
        if self.pool.clock() - gateway.ability_at_s >= ABILITY_S:
            if gateway.ability < Ability.DELIVERS:  # keep other calls from asking too while this one waits
                gateway.ability_at_s = self.pool.clock()
            yield from self.attempt(gateway, _READY)
            gateway.ability_at_s = self.pool.clock()

    def ask_once(self, gateways: Sequence[Gateway], request: Request) -> Steps[dict[str, Any]]:
        """Try each of these gateways once, in turn. Returns the first successful response, or {} if there is none."""
        for gateway in gateways:
            result = yield from self.attempt(gateway, request)
            if isinstance(result, GatewayResponse) and result.status < 300:
                return result.document
        return {}


def _parse(content: bytes) -> Any:
    """Parse a response's JSON. Returns None if it is no JSON, or is nested deeper than DEPTH_MAX.

    The depth is checked before parsing, because catching RecursionError is not enough. web3's libraries raise Python's
    recursion limit to 100,000. In a backend that imports them, deep JSON would overflow the stack and crash the
    process.
    """
    # Drop the escaped backslashes and quotes, and then all bytes but quotes and brackets.
    marks = content.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _ALL_BUT_QUOTES_AND_BRACKETS)
    brackets = b"".join(marks.replace(b'""', b"").split(b'"')[::2])  # the brackets outside of strings
    if any(depth > DEPTH_MAX for depth in accumulate(1 if one in b"[{" else -1 for one in brackets)):
        return None
    try:
        return json.loads(content.decode())
    except ValueError:
        return None


def _read(response: Response, request: Request) -> GatewayResponse | NoResponse:
    """Parse an HTTP response, and check that it comes from a gateway.

    Another server's success counts as no response. Another server's error gets a problem with a code like `http-502`.
    """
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
