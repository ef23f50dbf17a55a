"""The validators that a gateway or reader calls: their health, whom to ask first, and how long to wait for the rest.

The problem: a process needs blocks and proofs from validators, of which some may be down, behind, far away or
Byzantine. Plain failover, which tries the next one after an error, is not enough. A Byzantine validator need not cause
any error: it can answer very slowly, deny that a record exists, or claim a height that nobody has.

`Pool` is a client-side load balancer with active health checks. A task *probes* each validator with `poa_status`, and
a failed call marks a validator as unreachable until its next good probe. There are two ways to ask:

- A *hedged request* (`first`, `first_proof`, `ask`) is for responses that can be verified, so that one is enough. It
  begins with the healthiest validator, and adds others if that one fails or is late (`light.following.hedging`).
- *Scatter-gather* (`each`, `ask_all`, `ask_quorum`) is for responses without a proof, such as "not found". It asks all
  at once. When a quorum has answered, the stragglers get only a limited time.

Invariants, while no more validators are Byzantine than the set tolerates, and the others answer:

- All that a probe reports is an unproven claim. The pool's height, clock and block time are medians or similar ranks
  of these claims, so Byzantine validators cannot choose them.
- Byzantine validators can delay `first` and `each`, but only for a bounded time.
- No response to a probe or a hedged request can end this process. A malformed one is that validator's failure. Any
  other exception is our own bug: it is logged with its traceback, and reported as OWN_ERROR.

Example: of four validators, A is Byzantine and claims height 9,000, while B, C and D report 100, 100 and 99.
`best_height` is the second highest claim, 100. A read asks A first, which sends nothing. After 0.3 s, B is asked, too.
Its proof is valid, so the call to A is cancelled. For the next 30 s, reads begin with the others.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum
from statistics import median_high, median_low
from typing import Any, Protocol, TypeVar

from chain.domain import Domain, RecoveryPoint
from chain.errors import PeerError, describe
from chain.finality import quorum, tolerance
from chain.genesis import RECOVERIES_MAX
from chain.override import OverrideError
from light.checking.identifiers import JSON_SAFE_MAX
from light.following.call_meter import IDLE_TIMEOUT_S_MIN, Link, Transfer
from light.following.delays import Delays, read_delays
from light.following.hedging import TRUST_S_MAX, Attempt, HedgedRequest
from light.following.rpc_client import (
    IdleTimeout,
    Request,
    RequestTooLarge,
    RpcClient,
    RpcFailure,
    TooManyBytes,
    ValidatorRefusal,
    as_list,
    field_of,
    hex_bytes,
    hex_int,
)
from light.following.verdict import ALL_BLOCKS, FinalityVerdict
from merkle.errors import InvalidProof
from serving.admission.reads import is_for_reader
from serving.network.link_estimate import SLOWEST_ROUND_TRIP_S
from serving.process.clock import since_boot_s
from serving.process.tasks import cancel_and_wait, spawn, wait_at_most
from serving.settings import BLOCK_TIME_S_MAX

log = logging.getLogger(__name__)

T = TypeVar("T")
Ask = Callable[["Validator"], Coroutine[Any, Any, T]]

LAG_S_MAX = 2.0  # a validator counts as behind if it lacks a block that was verified this long ago
CLOCK_INTERVAL_S = 10.0  # how often each validator's clock is read
_ANY_OFFSET_S = -math.inf, math.inf  # of a clock that has not been read
SLOW_MS = 1_000.0
READ_ROUND_TRIPS = 6  # for a few calls, one after the other
REVERTED = 3  # the JSON-RPC error code for a reverted contract call
_PRUNED = "historical state"  # how the error for a deleted state begins, as in geth
_NAMES_A_SETTING = (" in [rpc.limits])", " in [mempool])")  # how a node's errors about its limits end
FORKED = "has another history"
OWN_ERROR = "could not be checked, because of an internal error in this process (see its log)"
ADDRESS_BYTES = 20
SLOW_FOR_S = 30.0  # for so long, others are asked before a validator that has kept a reader waiting
STRAGGLER_S = 8 * SLOWEST_ROUND_TRIP_S  # how long the rest may take after a quorum that does not agree
_STRAGGLES = "has not answered, long after the others"
# Their responses are short, so a validator gains no time by trickling one.
SHORT_RESPONSES = frozenset(
    ("poa_getCertificate", "poa_getValidators", "eth_blockNumber", "eth_getTransactionCount", "eth_sendRawTransaction")
)
# The number of recent probe results to keep. A validator is degraded if at least a quarter of them are failures.
PROBE_RESULTS_KEPT = 8


class ValidatorStatus(Enum):
    """A validator's status. DEGRADED: the validator is cut off from the others, behind, slow or partly failing."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    UNREACHABLE = "unreachable"


@dataclass(frozen=True, slots=True)
class ValidatorNode:
    """A validator's name and URLs. `p2p_url` is only shown to people: a gateway never connects to it."""

    node_id: str
    rpc_url: str
    p2p_url: str


class NoValidator(RuntimeError):
    """No validator, or too few, gave a usable response. The message says what each one answered."""


class NewerElection(NoValidator):
    """No validator's response is usable, because the election keeps rules that this program does not know."""


class StatePruned(NoValidator):
    """No validator gave a proof, and at least one says that it has deleted the state that the proof needs."""


# The exceptions that a validator's response, or the lack of one, can cause. Any other is a bug or a local failure.
RESPONSE_ERRORS = (RpcFailure, ValidatorRefusal, PeerError, InvalidProof, OverrideError, NoValidator)


class AllFailed(NoValidator):
    """The attempt with each validator that was asked has raised one of these `errors`."""

    def __init__(self, errors: dict["Validator", Exception]) -> None:
        reasons = [
            f"{validator.node.node_id}: {describe(error) if isinstance(error, RESPONSE_ERRORS) else OWN_ERROR}"
            for validator, error in errors.items()
        ]
        super().__init__("; ".join(reasons))
        self.errors = list(errors.values())


@dataclass(frozen=True, slots=True)
class ClockReading:
    """The Unix `timestamp` of the block that a validator would have made between two moments of `since_boot_s`.

    The timestamp is rounded down, and was taken at some moment between request and response. So it gives a range,
    and a delayed response only widens that range: time in transit is never mistaken for a wrong clock.
    """

    timestamp: int
    asked_s: float
    received_s: float
    received_at: float  # the same moment by the local wall clock

    @property
    def offsets_s(self) -> tuple[float, float]:
        """The least and the most that the validator's Unix time can be ahead of `since_boot_s`."""
        return self.timestamp - self.received_s, self.timestamp + 1 - self.asked_s

    @property
    def is_old(self) -> bool:
        """Whether to read again. A jump of the local wall clock is a reason, too: the validator may share it."""
        return max(since_boot_s() - self.received_s, abs(time.time() - self.received_at)) >= CLOCK_INTERVAL_S


@dataclass(frozen=True, slots=True)
class LimitRefusal:
    """A refusal that names one of a validator's settings. `words` follow the validator's name. `at_s` is monotonic."""

    words: str
    at_s: float


@dataclass(eq=False)
class Validator:
    """A validator's last observed state. `latency_ms` is the duration of the last successful probe."""

    node: ValidatorNode
    status: ValidatorStatus = ValidatorStatus.UNREACHABLE
    height: int = -1
    peer_count: int = 0  # the nodes that it is connected to, as it claims
    address: bytes = b""  # as it claims, like its recovery points
    recoveries: frozenset[RecoveryPoint] = frozenset()
    block_time_s: float = 0.0
    round_trip_s: float = 0.0  # to the other validators, as it reports: their median
    clock: ClockReading | None = None  # the last one
    latency_ms: float | None = None
    delays: Delays = field(default_factory=Delays)
    last_error: str | None = None
    last_seen_at: float | None = None  # seconds since 1970
    probed: bool = False
    reachable: bool = False  # the last probe or call got a valid response
    is_silent: bool = False  # it is not reachable, and the last probe or call has run into its timeout
    inactive_reason: str | None = None  # why the validator cannot take part in consensus despite being reachable
    link: Link = field(default_factory=Link)  # from this process to it, as measured
    busy: int = 0  # calls under way
    recent: deque[bool] = field(default_factory=lambda: deque(maxlen=PROBE_RESULTS_KEPT))  # True: a probe was answered
    faults: int = 0  # how often this validator served an invalid block, or withheld a block
    lacks: bool = False  # it does not have all the blocks that this process remembers: see `loss_watch`
    is_forked: bool = False  # it even has another certified block in the place of one, so it is only probed
    limit_refusals: dict[str, LimitRefusal] = field(default_factory=dict)  # by method, if its last call met a limit

    def note_outcome(self, method: str, outcome: object) -> None:
        """Remember whether a call's result or error shows a limit. What readers ask for holds up no record."""
        if is_for_reader():
            return
        if isinstance(outcome, RequestTooLarge):
            setting = " (see body_bytes_max in [rpc.limits], and the limit of any proxy)" if outcome.status else ""
            self.limit_refusals[method] = LimitRefusal(f"{outcome}{setting}", time.monotonic())
        elif isinstance(outcome, ValidatorRefusal) and outcome.message.endswith(_NAMES_A_SETTING):
            self.limit_refusals[method] = LimitRefusal(f"refused a request: {outcome.message!a}", time.monotonic())
        else:
            self.limit_refusals.pop(method, None)

    @property
    def keeps_failing(self) -> bool:
        """Whether it has failed twice in a row. One failure may only show a busy moment, or a broken connection."""
        return list(self.recent)[-2:] == [False, False]

    @property
    def stays_silent(self) -> bool:
        return self.is_silent and self.keeps_failing


class Witness(Protocol):
    """Compares the validators' chains with the one that this process remembers, up to the height `newest`."""

    newest: int

    async def compare(self, validator: Validator, head: tuple[int, bytes], due: int, newest: int) -> None:
        """Called with the height and hash that a probe has found, before it counts. Raises like `Pool.call`.

        The validator must have reached `due`, or `newest` if it was out of reach. Both date from before the probe.
        """

    def judge(self) -> None:
        """Called after each probe and each failed call."""


class _StragglerDeadline:
    """When to stop waiting for the last validators of a request. At first there is no such time."""

    def __init__(self) -> None:
        self._began_s = time.monotonic()
        self._end_s = math.inf

    @property
    def left_s(self) -> float:
        return self._end_s - time.monotonic()

    def shorten(self, margin_s: float) -> None:
        """Allow at most the time that the request has taken so far, which grows on slow links, plus `margin_s`."""
        now_s = time.monotonic()
        self._end_s = min(self._end_s, now_s + (now_s - self._began_s) + margin_s)


class Pool:
    """Tracks the status of every validator by probing it. Sends each call to the healthiest, least busy one first."""

    def __init__(
        self,
        nodes: Iterable[ValidatorNode],
        rpc: RpcClient,
        domain: Domain,
        *,
        timeout_s: float,
        probe_interval_s: float,
    ) -> None:
        """`timeout_s` is the idle timeout of a call on a fast link. A slow link adds what it needs."""
        self.validators = [Validator(node) for node in nodes]
        self._rpc = rpc
        self._domain = domain
        self._work_s = timeout_s - IDLE_TIMEOUT_S_MIN  # what a call may take beyond a probe
        self._probe_interval_s = probe_interval_s
        self._tasks: list[asyncio.Task[None]] = []
        self._changed = asyncio.Event()
        self._summary = ""
        self._members: frozenset[bytes] = frozenset()  # addresses that decide the next height, once they are known
        self._heads: deque[tuple[float, int]] = deque()  # (time, height) of recently verified heads, oldest first
        self._clock_offsets_s = _ANY_OFFSET_S  # the bounds that a majority supports: see `_read_clock`
        self._taking_part = 0
        self._all_take_part = False
        self.witness: Witness | None = None
        self.verdict = FinalityVerdict()  # the witness renews it

    def require(self, height: float = ALL_BLOCKS) -> None:
        """Raise NoValidator, with the reason, unless `verdict.may_confirm(height)`."""
        if not self.verdict.may_confirm(height):
            raise NoValidator(self.verdict.doubt)

    async def start(self) -> None:
        self._tasks = [spawn(self._watch(validator), forever=True) for validator in self.validators]

    async def stop(self) -> None:
        await cancel_and_wait(*self._tasks)

    def reachable_count(self) -> int:
        return sum([validator.reachable for validator in self.validators])  # a list is faster than a generator

    @property
    def set_size(self) -> int:
        """The size of the current validator set, or the number of configured validators if the set is not yet known."""
        return len(self._members) or len(self.validators)

    @property
    def block_time_s(self) -> float:
        """The network's fixed time between blocks, or 0. A median, so that one validator cannot lengthen any wait."""
        told = sorted([validator.block_time_s for validator in self.validators if validator.address])
        return told[(len(told) - 1) // 2] if told else 0.0

    @property
    def round_trip_s(self) -> float:
        """The usual time of a round trip between two validators. A median, like `block_time_s`."""
        return median_low([validator.round_trip_s for validator in self.validators if validator.reachable] or [0.0])

    @property
    def block_s(self) -> float:
        """How long the links between the validators may take for a block. A median, like `block_time_s`."""
        transfer_s = median_low(
            [validator.delays.transfer_s for validator in self.validators if validator.reachable] or [0.0]
        )
        return 2 * self.round_trip_s + transfer_s

    @property
    def own_round_trip_s(self) -> float:
        """The round trip to the nearest quorum of those that answer; at most that of the slowest supported link."""
        measured = sorted([validator.link.round_trip_s or 0.0 for validator in self.validators if validator.reachable])
        return min(max(measured[: quorum(self.set_size)], default=0.0), SLOWEST_ROUND_TRIP_S)

    def allow_s(self, quick_s: float) -> float:
        """How long to wait for a few calls or the next block, if `quick_s` is enough on quick links."""
        return quick_s + READ_ROUND_TRIPS * self.own_round_trip_s

    def count_members(self, validators: Iterable[Validator]) -> int:
        """How many members of the current set these hosts claim to be. Two that claim one address count once."""
        return len(self._members.intersection([validator.address for validator in validators]))

    @property
    def spare_count(self) -> int:
        """How many of the hosts a quorum can do without; at least one."""
        return max(len(self.validators) - quorum(self.set_size), 1)

    @property
    def has_heard_enough(self) -> bool:
        """Whether a quorum answers, or else all the others have failed. Until then, `best_height` may be too low."""
        return self.reachable_count() >= quorum(self.set_size) or all(validator.probed for validator in self.validators)

    def time_s(self, own_s: float) -> float:
        """The Unix time `own_s`, moved only as far as the clocks of more than half of the validators demand."""
        now_s = since_boot_s()
        least_s, most_s = self._clock_offsets_s
        return min(max(own_s, now_s + least_s), now_s + most_s)

    def pending_timestamp(self, asked_from_s: float) -> float:
        """The earliest Unix time that the pending blocks of more than half of the validators did not exceed.

        Only readings count that were asked for at `asked_from_s` (of `since_boot_s`) or later. With too few of them,
        the result is infinite. A minority can neither lower it below an honest reading, nor raise it above all of them.
        """
        lowest: dict[bytes, int] = {}  # by address, so that a validator that is listed twice counts once
        for validator in self.validators:
            reading = validator.clock
            if reading is not None and reading.asked_s >= asked_from_s and validator.address in self._members:
                lowest[validator.address] = min(reading.timestamp, lowest.get(validator.address, reading.timestamp))
        half = self.set_size // 2
        return sorted(lowest.values())[half] if len(lowest) > half else math.inf

    def note_head(self, height: int, members: Iterable[bytes]) -> None:
        """Record a verified height and the next validator set. Both are used to judge each validator's status."""
        self._heads.append((time.monotonic(), height))
        self._required_height()
        if self._members != (deciding := frozenset(members)):
            self._members = deciding
            self._count()

    def _required_height(self) -> int:
        """The minimum height that a validator must have reached by now to count as active in consensus."""
        due_s = time.monotonic() - LAG_S_MAX
        while len(self._heads) > 1 and self._heads[1][0] <= due_s:
            self._heads.popleft()
        return self._heads[0][1] if self._heads and self._heads[0][0] <= due_s else 0

    def _explain_inactivity(self, height: int, due: int, connected: set[bytes]) -> str | None:
        """Explain why a validator at `height` cannot take part in consensus. Returns None if it can.

        It had to be at `due` when it was asked. `connected` holds the addresses of the validator and of its peers.
        """
        if height < due:
            return f"is behind: at height {height}, expected at least {due}"
        within_reach = len(connected & self._members)
        if self._members and within_reach < quorum(len(self._members)):
            return f"reaches {within_reach} of {len(self._members)} validators, but a quorum is {quorum(self.set_size)}"
        return None

    def taking_part(self) -> int:
        """The number of current validators that take part in consensus, as seen from this gateway."""
        return self._taking_part

    def _count(self) -> None:
        """Recount the validators that take part in consensus. The count is cached, so that reading `level` is cheap."""
        deciding = [
            validator
            for validator in self.validators
            if not (validator.address and self._members) or validator.address in self._members
        ]
        active = [validator for validator in deciding if validator.reachable and validator.inactive_reason is None]
        self._taking_part = len({validator.address or validator for validator in active})
        self._all_take_part = len(active) == len(deciding)

    def level(self) -> int:
        """The service level. 1: all validators take part; 2: a quorum does; 3: fewer do."""
        if self._taking_part < quorum(self.set_size):
            return 3
        return 1 if self._all_take_part else 2

    def best_height(self) -> int:
        """The height to catch up with, or -1 if no validator answers. It is at least the verified height.

        If the set tolerates f Byzantine validators, this is the (f+1)-th highest claim, which some honest validator has
        reached. If there are fewer claims, it is the lowest. A set that tolerates none believes the validators with the
        fewest faults. If more hosts answer than the set has members, the extra ones may be Byzantine, too. So one more
        claim is ignored for each, but never a whole quorum of claims.
        """
        asked = [validator for validator in self.validators if validator.reachable and not validator.is_forked]
        if not asked:
            return -1
        tolerated = tolerance(self.set_size)
        if tolerated == 0:
            least = min(validator.faults for validator in asked)
            asked = [validator for validator in asked if validator.faults == least]
        else:
            further_hosts = max(len(asked) - self.set_size, 0)
            tolerated = min(tolerated + further_hosts, quorum(self.set_size) - 1)
        highest = sorted([validator.height for validator in asked], reverse=True)[: tolerated + 1]
        verified = self._heads[-1][1] if self._heads else 0
        return max(highest[-1], verified)

    def quorum_height(self) -> int:
        """The greatest height that a quorum of validators claims to have reached, or -1 if no quorum answers."""
        claims = [validator.height for validator in self.validators if validator.reachable and not validator.is_forked]
        needed = quorum(self.set_size)
        return sorted(claims)[-needed] if len(claims) >= needed else -1

    def ordered(self) -> list[Validator]:
        """The validators in the order in which to ask them: by status, faults, last delay, and calls under way.

        Those with another history are left out, so the list may be empty.
        """
        rank = {ValidatorStatus.HEALTHY: 0, ValidatorStatus.DEGRADED: 1, ValidatorStatus.UNREACHABLE: 2}
        forgiven_s = time.monotonic() - SLOW_FOR_S
        return sorted(
            [] if self.verdict.is_forked else [validator for validator in self.validators if not validator.is_forked],
            key=lambda validator: (
                rank[validator.status],
                validator.faults,
                max(validator.link.slow_at_s, forgiven_s),
                validator.busy,
                -validator.height // 4,
                validator.latency_ms or 0.0,
            ),
        )

    def _is_worth_asking(self, validator: Validator) -> bool:
        """False for a validator that is known to be unreachable, unless all of them are."""
        return validator.reachable or not validator.probed or not self.reachable_count()

    def askable(self) -> list[Validator]:
        """Like `ordered`, but raises NoValidator instead of returning none.

        For a gateway's reader, it also does so while all stay silent: it had better try another gateway at once.
        """
        if is_for_reader() and all(validator.stays_silent for validator in self.validators):
            raise NoValidator("no validator answers: the last calls to each have timed out")
        if not (ordered := self.ordered()):
            raise NoValidator(self.verdict.doubt or "every validator has another history")
        return ordered

    async def changed(self) -> None:
        """Return at the next change of any validator's status or height."""
        await self._changed.wait()

    async def call(
        self, validator: Validator, method: str, parameters: Sequence[object], transfer: Transfer | None = None
    ) -> Any:
        """Ask one validator. Raises ValidatorRefusal or RpcFailure. A `transfer` shows the call's progress.

        An RpcFailure also marks the validator as unreachable. A Byzantine validator can drag a response out for hours,
        so whoever needs one asks through `first` or `each`.
        """
        transfer = transfer or Transfer(is_short=method in SHORT_RESPONSES)
        with self._calling(validator, method, transfer) as idle_timeout_s:
            result = await self._rpc.call(validator.node.rpc_url, method, parameters, idle_timeout_s, transfer)
        validator.note_outcome(method, result)
        return result

    async def batch(self, validator: Validator, requests: Sequence[Request]) -> list[Any]:
        """Send a batch of calls to one validator, and return the results. See `RpcClient.batch`. Raises RpcFailure."""
        if not requests:
            return []
        first_method, _ = requests[0]
        transfer = Transfer(is_short=all(method in SHORT_RESPONSES for method, _ in requests))
        with self._calling(validator, first_method, transfer) as idle_timeout_s:
            results = await self._rpc.batch(validator.node.rpc_url, requests, idle_timeout_s, transfer)
        validator.note_outcome(first_method, results[-1])  # the first calls may still have been within a limit
        return results

    @contextlib.contextmanager
    def _calling(self, validator: Validator, method: str, transfer: Transfer) -> Iterator[float]:
        """Count and measure a call, and note its failure. Yields its idle timeout in seconds."""
        link = validator.link
        # In an outage, the probes' timeout backs off, to find a link that has become slow. Other calls fail fast.
        is_lost = validator.probed and not validator.reachable
        idle_timeout_s = link.reconnect_s if is_lost else link.idle_timeout_s
        validator.busy += 1
        link.begin(transfer)
        try:
            yield idle_timeout_s + self._work_s
        except (RequestTooLarge, ValidatorRefusal) as refusal:
            validator.note_outcome(method, refusal)
            raise  # the validator works, and takes other requests
        except RpcFailure as failure:
            # Anybody can make a gateway ask for something slow or large, so only the probes judge that.
            if not (isinstance(failure, (IdleTimeout, TooManyBytes)) and is_for_reader()):
                self._failed(validator, failure)
            raise
        finally:
            validator.busy -= 1
            link.end(transfer)

    async def first(self, validators: Iterable[Validator], ask: Ask[T]) -> T:
        """The first result of `ask`. The next validator is asked when the others fail or are late (`HedgedRequest`).

        Raises AllFailed. Even after an exception of our own, the next validator is asked: an odd response may have
        triggered the bug, and one validator must not be able to fail every read in that way.

        Once nobody is left to ask, the attempts that still run may all be Byzantine, and never end. If a quorum has
        failed, they get STRAGGLER_S. If fewer have, one of them may be honestly sending the largest block, so they get
        TRUST_S_MAX.
        """
        waiting = list(validators)
        errors: dict[Validator, Exception] = {}
        hedged = HedgedRequest[Validator, T]()
        deadline = _StragglerDeadline()
        try:
            while True:
                following = next(filter(self._is_worth_asking, waiting), None)
                if following is not None:
                    silent_count = sum([attempt.validator.is_silent for attempt in hedged.attempts])  # they use no link
                    if hedged.is_due(following, self.spare_count + 1 + silent_count):
                        waiting.remove(following)
                        hedged.start(following, ask(following))
                elif len(errors) >= quorum(self.set_size):
                    deadline.shorten(STRAGGLER_S)
                elif errors and len(hedged.attempts) <= self.spare_count:
                    deadline.shorten(TRUST_S_MAX)
                if not hedged.attempts or deadline.left_s <= 0:
                    raise AllFailed(errors | {attempt.validator: RpcFailure(_STRAGGLES) for attempt in hedged.attempts})
                attempts = hedged.attempts.copy()
                ended = await hedged.wait()
                self._note_slow(attempts)
                results = []
                for attempt in ended:
                    try:
                        results.append(attempt.task.result())
                    except asyncio.CancelledError:
                        waiting.append(attempt.validator)  # it was no quicker, but the other may still fail
                    except Exception as error:
                        errors[attempt.validator] = error
                        if not isinstance(error, RESPONSE_ERRORS):
                            log.exception("internal error while reading from %s", attempt.validator.node.node_id)
                        _drop_traceback(error)
                if results:
                    return results[0]
        finally:
            await hedged.stop()

    def _note_slow(self, attempts: Iterable[Attempt[Validator, T]]) -> None:
        """Remember which validators keep a reader waiting, so that `ordered` puts them last for a while."""
        for attempt in attempts:
            if attempt.delay_s(0.0) > 0 and attempt.delay_s(self.own_round_trip_s) > 0:  # the first test is cheaper
                attempt.validator.link.slow_at_s = time.monotonic()

    async def each(self, validators: Sequence[Validator], ask: Ask[T]) -> list[T | RpcFailure | ValidatorRefusal]:
        """Ask all these validators at once. Returns the result of each, or the RpcFailure or ValidatorRefusal.

        Stragglers get a margin that depends on how much they can still matter, and then count as failed:

        - 1 s, if a quorum has given the same response;
        - STRAGGLER_S, if a quorum has answered, but not alike;
        - TRUST_S_MAX, if no quorum has answered, and so few are left that all of them may be Byzantine.
        """

        async def ask_one(validator: Validator) -> None:
            try:
                outcomes[validator] = await ask(validator)
            except (RpcFailure, ValidatorRefusal) as error:
                _drop_traceback(error)
                outcomes[validator] = error

        outcomes: dict[Validator, T | RpcFailure | ValidatorRefusal] = {}
        deadline = _StragglerDeadline()
        needed = quorum(self.set_size)
        pending = {asyncio.create_task(ask_one(validator)) for validator in validators}
        try:
            while pending and deadline.left_s > 0:
                if len(pending) <= self.spare_count < len(self.validators):
                    deadline.shorten(TRUST_S_MAX)
                timeout_s = None if deadline.left_s == math.inf else deadline.left_s
                done, _ = await asyncio.wait(pending, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    task.result()
                pending -= done
                said = [_comparable(outcome) for outcome in outcomes.values() if not isinstance(outcome, RpcFailure)]
                if len(said) >= needed:
                    is_agreed = max(map(said.count, said)) >= needed
                    deadline.shorten(IDLE_TIMEOUT_S_MIN if is_agreed else STRAGGLER_S)
        finally:
            await cancel_and_wait(*pending)
        return [outcomes.get(validator, RpcFailure(_STRAGGLES)) for validator in validators]

    async def ask(
        self, method: str, parameters: Sequence[object], *, read: Callable[[Any], T] = lambda response: response
    ) -> T:
        """Ask the validators as `first` does, and return `read(response)` for the first usable response.

        `read` rejects a response by raising RpcFailure. A contract revert (code 3) is raised immediately. After any
        other error, the next validator is asked. If no response is usable, this raises the last ValidatorRefusal, or
        NoValidator if there was no refusal.
        """

        async def ask_one(validator: Validator) -> T | ValidatorRefusal:
            try:
                return read(await self.call(validator, method, parameters))
            except ValidatorRefusal as error:
                if error.code == REVERTED:
                    return error
                raise

        try:
            result = await self.first(self.askable(), ask_one)
        except AllFailed as failed:
            refusals = [error for error in failed.errors if isinstance(error, ValidatorRefusal)]
            raise refusals[-1] if refusals else NoValidator(f"no validator answers: {failed}") from None
        if isinstance(result, ValidatorRefusal):
            raise result
        return result

    async def first_proof(self, what: str, ask: Ask[T]) -> T:
        """Ask the validators as `first` does, and return the first result. `ask` raises if a proof is invalid.

        Raises NoValidator if no validator gives a valid proof. `what` describes the requested item in that error.
        """
        try:
            return await self.first(self.askable(), ask)
        except AllFailed as failed:
            is_pruned = any(
                isinstance(error, ValidatorRefusal) and str(error).startswith(_PRUNED) for error in failed.errors
            )
            raise (StatePruned if is_pruned else NoValidator)(f"no validator proves {what}: {failed}") from None

    async def ask_all(
        self, method: str, parameters: Sequence[object], read: Callable[[Any], Any] = lambda response: response
    ) -> list[Any]:
        """All validators' responses, as `each` gets them; a refusal is a ValidatorRefusal. Raises NoValidator if none.

        Reachable validators are asked first. If fewer than a quorum answer, the unreachable validators are tried too.
        Only `read(response)` is kept of each. A caller who goes on to wait for something must reduce the responses with
        it, since a Byzantine validator can pad its own. `read` rejects a response by raising RpcFailure.
        """

        async def ask(validator: Validator) -> Any:
            return read(await self.call(validator, method, parameters))

        asked = sorted(self.askable(), key=self.validators.index)
        rest = [validator for validator in asked if validator.probed and not validator.reachable]
        responses = await self.each([validator for validator in asked if validator not in rest], ask)
        if sum(not isinstance(response, RpcFailure) for response in responses) < quorum(self.set_size):
            responses += await self.each(rest, ask)
        given = [response for response in responses if not isinstance(response, RpcFailure)]
        if not given:
            raise NoValidator("no validator answers: " + "; ".join(map(str, responses)))
        return given

    async def ask_quorum(self, method: str, parameters: Sequence[object]) -> list[Any]:
        """Like `ask_all`, but raises NoValidator if fewer than a quorum answer. A refusal is no response."""
        responses = await self.ask_all(method, parameters)
        given = [response for response in responses if not isinstance(response, ValidatorRefusal)]
        needed = quorum(self.set_size)
        if len(given) < needed:
            raise NoValidator(
                f"only {len(given)} of {len(self.validators)} validators answered, but a quorum is {needed}"
            )
        return given

    async def probe_all(self, *, is_hasty: bool = False) -> None:
        """Probe every validator now. After a quorum, the rest get a margin of STRAGGLER_S, or 1 s if `is_hasty`."""

        async def probe(validator: Validator) -> Validator | None:
            await self.probe(validator)
            if not validator.reachable:
                raise RpcFailure("does not count towards the quorum")
            return None if is_hasty else validator  # `each` waits less after equal results

        await self.each(self.validators, probe)

    async def await_first_probes(self) -> None:
        """After `start`, wait until this pool `has_heard_enough`. The rest get as long again, and a second more."""

        async def until(condition: Callable[[], bool]) -> None:
            while not condition():
                await self.changed()

        began_s = time.monotonic()
        await until(lambda: self.has_heard_enough)
        more_s = time.monotonic() - began_s + IDLE_TIMEOUT_S_MIN
        await wait_at_most(more_s, until(lambda: all(validator.probed for validator in self.validators)))

    async def probe(self, validator: Validator) -> None:
        """Ask one validator for its status, and update what the pool knows of it."""
        # The validator is judged by what we knew when we asked: the chain may grow while its response travels.
        due = self._required_height()
        newest = self.witness.newest if self.witness else 0
        try:
            status, took_s = await self._fetch_status(validator)
            height, connected = self._read_status(validator, status)
            if self.witness is not None:
                await self.witness.compare(validator, (height, hex_bytes(status.get("blockHash"))), due, newest)
        except ValidatorRefusal as error:
            self._failed(validator, RpcFailure(f"refuses poa_status: {error}"))
        except RpcFailure as failure:
            self._failed(validator, failure)
        except RESPONSE_ERRORS as error:
            self._failed(validator, RpcFailure(describe(error)))
        except Exception:
            if validator.last_error != OWN_ERROR:  # not at every probe
                log.exception("internal error while probing %s", validator.node.node_id)
            validator.last_error = OWN_ERROR
            validator.reachable = False  # its chain was not compared with ours, so we cannot rely on it
            self._set(validator, ValidatorStatus.DEGRADED)
        else:
            validator.height = height
            validator.latency_ms = took_s * 1000
            if not validator.reachable or validator.clock is None or validator.clock.is_old:
                await self._read_clock(validator)
            reason = FORKED if validator.is_forked else self._explain_inactivity(height, due, connected)
            self._answered(validator, reason, is_slow=validator.latency_ms > SLOW_MS)

    async def _fetch_status(self, validator: Validator) -> tuple[dict[str, Any], float]:
        """Call `poa_status`, and measure the link by it. Returns the response and its seconds. Raises like `call`."""
        began_s = time.monotonic()
        status = await self.ask_briefly(validator, "poa_status")
        took_s = time.monotonic() - began_s
        if validator.status is ValidatorStatus.UNREACHABLE:
            validator.link.note_recovery(took_s)
        # The first response after an outage may have waited for its end, so it is no sample (as in Karn's algorithm).
        if validator.reachable or validator.link.round_trip_s is None:
            validator.link.note_round_trip(took_s)
        if not isinstance(status, dict) or "height" not in status:
            raise RpcFailure("answered poa_status with something other than a status")
        return status, took_s

    def _read_status(self, validator: Validator, status: dict[str, Any]) -> tuple[int, set[bytes]]:
        """Store a validator's claims. Returns its height, and its own and its peers' addresses. Raises RpcFailure."""
        genesis_hash = hex_bytes(status.get("genesisHash"))
        if genesis_hash != self._domain.genesis_hash:
            raise RpcFailure(f"belongs to another network (genesis 0x{genesis_hash.hex()})")
        height = hex_int(status["height"])
        address = hex_bytes(status.get("address"))
        if height > JSON_SAFE_MAX or len(address) != ADDRESS_BYTES:
            raise RpcFailure("answered poa_status with an impossible height or address")
        # By address, since a Byzantine validator may list one peer many times.
        peers = {hex_bytes(field_of(peer, "address")): peer for peer in as_list(field_of(status, "peers"))}
        validator.recoveries = _recoveries(status)
        validator.address = address
        validator.peer_count = len(peers)
        validator.block_time_s = min(hex_int(status.get("blockTimeMs", "0x0")), BLOCK_TIME_S_MAX * 1000) / 1000
        members = [peer for peer_address, peer in peers.items() if peer_address in self._members]
        validator.delays = read_delays(status, members)
        trips_ms = [hex_int(told) for peer in members if (told := peer.get("roundTripMs")) is not None]
        validator.round_trip_s = min(median_low(trips_ms or [0]), SLOWEST_ROUND_TRIP_S * 1000) / 1000
        return height, {address, *peers}

    def _answered(self, validator: Validator, inactive_reason: str | None, *, is_slow: bool) -> None:
        """Set a validator's status after a good probe."""
        if validator.last_seen_at is None:
            validator.recent.clear()  # it has only started later than this process
        validator.last_seen_at = time.time()
        validator.recent.append(True)
        validator.reachable = True
        validator.is_silent = False
        validator.inactive_reason = inactive_reason
        fails_often = validator.recent.count(False) * 4 >= PROBE_RESULTS_KEPT
        is_degraded = inactive_reason is not None or fails_often or is_slow
        if inactive_reason is not None or not is_degraded:
            validator.last_error = inactive_reason
        self._set(validator, ValidatorStatus.DEGRADED if is_degraded else ValidatorStatus.HEALTHY)

    async def ask_briefly(self, validator: Validator, method: str, *parameters: object, extra_s: float = 0.0) -> Any:
        """Make a call that takes no work, and has a short response. Its failure does not mark the validator.

        The validator has the time that its link needs, and `extra_s` more.
        """
        link = validator.link
        transfer = Transfer(is_short=True)
        link.begin(transfer)
        try:
            return await self._rpc.call(
                validator.node.rpc_url, method, parameters, link.idle_timeout_s + extra_s, transfer
            )
        finally:
            link.end(transfer)

    async def _read_clock(self, validator: Validator) -> None:
        """Learn a validator's time from the block that it would make now. Validators of every version show that."""
        with contextlib.suppress(RpcFailure, ValidatorRefusal):
            asked_s = since_boot_s()
            block = await self.ask_briefly(validator, "eth_getBlockByNumber", "pending", False)
            if isinstance(block, dict):
                validator.clock = ClockReading(hex_int(block.get("timestamp")), asked_s, since_boot_s(), time.time())
                ranges_s = [listed.clock.offsets_s if listed.clock else _ANY_OFFSET_S for listed in self.validators]
                least_s, most_s = zip(*ranges_s, strict=True)
                self._clock_offsets_s = median_low(least_s), median_high(most_s)

    async def _watch(self, validator: Validator) -> None:
        pause_s = self._probe_interval_s
        while True:
            await self.probe(validator)
            # Back off exponentially while the validator is down, up to 8 probe intervals or 2 s, whichever is less.
            down = not validator.reachable
            pause_s = min(pause_s * 2, self._probe_interval_s * 8, 2.0) if down else self._probe_interval_s
            await asyncio.sleep(pause_s)

    def _failed(self, validator: Validator, failure: RpcFailure) -> None:
        validator.is_silent = isinstance(failure, IdleTimeout)
        if validator.is_silent:
            validator.link.back_off()
        validator.last_error = str(failure)
        validator.recent.append(False)
        validator.reachable = False
        # An HTTP error shows that the validator's host still answers, so the validator counts as degraded.
        status = ValidatorStatus.DEGRADED if failure.status else ValidatorStatus.UNREACHABLE
        self._set(validator, status)

    def _set(self, validator: Validator, status: ValidatorStatus) -> None:
        before, validator.status = validator.status, status
        first = not validator.probed
        validator.probed = True
        self._count()
        if self.witness is not None:
            self.witness.judge()
        self._changed.set()
        self._changed = asyncio.Event()
        if before is status and not first:
            return
        name = validator.node.node_id
        if status is ValidatorStatus.HEALTHY:
            log.info("✓ %s is healthy", name)
        elif status is ValidatorStatus.DEGRADED:
            log.warning("⚠ %s %s", name, validator.last_error or "is slow")
        else:
            log.warning("✗ %s is unreachable: %s", name, validator.last_error)
        healthy = sum(validator.status is ValidatorStatus.HEALTHY for validator in self.validators)
        summary = f"{healthy}/{len(self.validators)}"
        if summary != self._summary and all(validator.probed for validator in self.validators):
            self._summary = summary
            log.info("Validator health check: %s healthy", summary)


def _drop_traceback(error: Exception) -> None:
    """An error is kept while other validators are asked. Its frames and causes would keep the whole response, too."""
    error.__traceback__ = error.__context__ = error.__cause__ = None


def _comparable(outcome: object) -> object:
    return (outcome.code, outcome.message, outcome.data) if isinstance(outcome, ValidatorRefusal) else outcome


def _recoveries(status: dict[str, Any]) -> frozenset[RecoveryPoint]:
    """The recovery points in a response to `poa_status`. Raises RpcFailure."""
    listed = status.get("recoveries", [])
    if (
        not isinstance(listed, list)
        or len(listed) > RECOVERIES_MAX
        or not all(isinstance(point, dict) for point in listed)
    ):
        raise RpcFailure(f"answered poa_status without a list of at most {RECOVERIES_MAX} recovery points")
    return frozenset(RecoveryPoint(hex_int(point.get("height")), hex_int(point.get("timestamp"))) for point in listed)
