"""Knows which gateways have failed, and how long an attempt may take.

Nothing here does I/O. A call is a generator (`Steps`): it yields `Send` or `Pause`, and a client carries that out.
Threads share a pool without a lock, which a fork could leave held. A lost update costs at most one needless attempt.
"""

import json
import math
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any, NamedTuple, TypeVar

from psephos_client import shapes

T = TypeVar("T")

IDLE_TIMEOUT_S_MIN = 5.0  # the least covers two round trips of 2 s
IDLE_TIMEOUT_S_MAX = 60.0
UPLOAD_BYTES_PER_S = 16_000  # an upload that waits in the kernel looks like silence, so it may be as slow as this
GATEWAY_WAIT_S = 2  # how long a gateway waits for finality unless it is asked otherwise
BACKOFF_S_MIN = 1.0
BACKOFF_S_MAX = 300.0
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 2.0
DEPTH_MAX = 64  # of the arrays and objects in an answer
_NO_MARKS = bytes(set(range(256)) - set(b'"[]{}'))


@dataclass(eq=False)
class Gateway:
    """A gateway's health. `failures` counts the times in a row that it gave no answer."""

    url: str
    failures: int = 0
    backoff_until_s: float = -math.inf
    idle_timeout_s: float = IDLE_TIMEOUT_S_MIN  # how long it may be silent, besides an agreed wait

    def is_down(self, now_s: float) -> bool:
        """Whether it rests because it gave no answer."""
        return self.failures > 0 and now_s < self.backoff_until_s

    def note_failure(self, now_s: float, lost_s: float) -> None:
        """Let it rest: the longer, the more time the attempt has cost, and the more often it has failed."""
        backoff_s = max(4 * lost_s, BACKOFF_S_MIN) * 2 ** min(self.failures, 3)
        self.failures += 1
        self.backoff_until_s = now_s + min(backoff_s, BACKOFF_S_MAX)

    def note_delay(self, delay_s: float) -> None:
        """Allow twice this silence from now on. The limit rises at once, and falls slowly."""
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

    def claims_of(self, election_id: str | None) -> list[KeyClaim]:
        """The claims on an election's key. Other threads may change them meanwhile."""
        return [] if election_id is None else [one for one in self.key_claims.copy() if one.election_id == election_id]


class Request(NamedTuple):
    """A request for any gateway. `path` has the query, and `wait_s` is how long the gateway may wait for finality.

    A success counts only if its JSON has the `shape`.
    """

    method: str
    path: str
    shape: shapes.Shape
    body: bytes = b""
    wait_s: int = 0


class Send(NamedTuple):
    """A step: make one attempt. Give it up after `idle_timeout_s` without progress, and at the time `end_s`."""

    gateway: Gateway
    request: Request
    headers: dict[str, str]
    idle_timeout_s: float
    end_s: float


class Pause(NamedTuple):
    """A step: do nothing for a while."""

    seconds: float


class Response(NamedTuple):
    """A result of `Send`: an HTTP response, which may be a proxy's. `retry_after_s` is 0 without that header."""

    status: int
    content: bytes
    retry_after_s: float = 0.0


class NoAnswer(NamedTuple):
    """A result of `Send`. `was_sent` is False only if the request has surely not left."""

    reason: str
    was_sent: bool


class Answer(NamedTuple):
    """A gateway's JSON. From status 300 on it is a problem, and has `code` and `detail`."""

    status: int
    document: dict[str, Any]
    retry_after_s: float = 0.0


Steps = Generator[Send | Pause, Any, T]


def check_seconds(name: str, seconds: float) -> float:
    """Return a time limit. Raises ValueError unless it is a positive, finite number."""
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name}: {seconds!r}, expected a number of seconds above 0")
    return seconds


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
        return [one for one in self.pool.gateways if one is not gateway and not one.is_down(self.pool.clock())]

    def backoff_s(self, repeats: int) -> float:
        """The pause before a repeat: it doubles, with jitter, so that callers do not come back together."""
        return min(PAUSE_S_MIN * 2.0 ** min(repeats, 16), PAUSE_S_MAX) * (1 + self.pool.chance()) / 2

    def pause(self, repeats: int) -> Steps[None]:
        """Wait between two polls, but not beyond the deadline."""
        yield Pause(max(min(self.backoff_s(repeats), self.left_s), 0))

    def attempt(self, gateway: Gateway, request: Request) -> Steps[Answer | NoAnswer]:
        """Send a request once, and note what that shows of the gateway's health."""
        began_s = self.pool.clock()
        failures = gateway.failures
        if began_s >= self.end_s:
            return NoAnswer("no time was left", was_sent=False)
        share_s = (self.end_s - began_s) / (2 if self.others(gateway) else 1)  # leave time for another gateway
        wait_s = min(request.wait_s, int(share_s / 2))
        # A gateway that is not asked to wait answers at once under overload, and without a quorum.
        is_usual = not request.wait_s or request.wait_s == wait_s == GATEWAY_WAIT_S
        idle_timeout_s = min(wait_s + gateway.idle_timeout_s + len(request.body) / UPLOAD_BYTES_PER_S, share_s)
        if failures:  # one call finds out whether it is back, while the others stay away
            gateway.backoff_until_s = max(gateway.backoff_until_s, began_s + idle_timeout_s)
        result = yield Send(
            gateway, request, {} if is_usual else {"Prefer": f"wait={wait_s}"}, idle_timeout_s, self.end_s
        )
        answer: Answer | NoAnswer = _read(result, request.shape) if isinstance(result, Response) else result
        now_s = self.pool.clock()
        gateway.note_delay(now_s - began_s - wait_s)
        if isinstance(answer, Answer) and not answer.document.get("code", "").startswith("http-"):
            gateway.failures = 0
            backoff_s = min(max(answer.retry_after_s, BACKOFF_S_MIN), BACKOFF_S_MAX)
            gateway.backoff_until_s = now_s + backoff_s if answer.status >= 500 else -math.inf
        elif gateway.failures == failures:  # attempts that fail together count once
            gateway.note_failure(now_s, now_s - began_s)
        return answer


def _parse(content: bytes) -> Any:
    """The JSON in an answer; None if there is none, or if it is deeper than DEPTH_MAX.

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


def _read(response: Response, shape: shapes.Shape) -> Answer | NoAnswer:
    """Parse a response. An error that is no gateway's gets a code like `http-502`."""
    status = response.status
    document = _parse(response.content)
    if status < 300:
        is_ours = shape(document)
        return Answer(status, document) if is_ours else NoAnswer("its answer is no gateway's JSON", was_sent=True)
    if not shapes.problem(document):
        detail = f"A server that is no gateway, perhaps a proxy, answers {status}."
        document = {"status": status, "code": f"http-{status}", "detail": detail}
    return Answer(status, document, response.retry_after_s)
