"""An entry of the outbox: one record and its state. Callers wait here until a record is durable, or final."""

import asyncio
from collections.abc import Hashable, Sequence
from typing import Any, Generic, Protocol, TypeVar
from weakref import WeakKeyDictionary

from gateway.messages.problems import Unavailable
from gateway.outbox.queries import Queries
from light.checking.records import Location, Refusal
from serving.monitoring.warnings import DISK_STALLED, WriteTimer
from serving.process.batcher import Batch
from serving.process.tasks import call_later

R = TypeVar("R")
R_contra = TypeVar("R_contra", contravariant=True)

FOREVER_S = 1e9
TICK_S = 0.02  # timer resolution: a timeout may fire up to this much too late


class NotDurable(Unavailable):
    """The record cannot be acknowledged. Yet a write that has failed or stalled may still have stored it."""

    def __init__(self, why: str, **extra: Any) -> None:
        detail = f"The record is not safely stored: {why}. An attempt may still count, so send the same request again."
        super().__init__("not-durable", detail, **extra)


def require_responsive_disk(writes: WriteTimer) -> None:
    """Raise NotDurable while a write is stalled, so that a new request does not wait behind it."""
    if writes.is_stalled():
        raise NotDurable(DISK_STALLED, level=5)


class Waiter(Protocol):
    """A caller that waits until records are on the chain or refused."""

    def on_record_final(self) -> None:
        """Called when one of the records is on the chain, is refused, or could not be stored."""

    def on_timeout(self) -> None:
        """Called if the caller's timeout expires while some records are still pending."""


class EntryKind(Protocol[R_contra]):
    """The part of a `Kind` that is needed to make an entry and to journal it."""

    name: str
    version: int
    queries: Queries

    def describe(self, record: R_contra) -> tuple[bytes, Hashable, int]: ...

    def encode(self, record: R_contra) -> bytes: ...


class Entry(Generic[R]):
    """A record and its delivery state. Entries are compared by identity.

    An entry is pending until `location` or `refusal` is set. `location` is the record's verified location on the chain,
    and is set together with `outcome` (the kind's word for what the chain did) and the log `index`. `refusal` says why
    the record was rejected. The journal keeps these four fields, `record`, `note` and `received_at_ms`.

    `failed` holds the last error of a record that has used up its attempts. A failed record still counts as pending,
    in memory and in the journal. A retry clears `failed`. A ballot has one attempt for each start of the gateway.

    `is_rewound`: the record was final in a block that is lost, and `psephos rewind` has made it pending again.
    """

    __slots__ = (
        "attempts",
        "caller",
        "commit",
        "failed",
        "group",
        "index",
        "is_rewound",
        "key",
        "kind",
        "location",
        "note",
        "outcome",
        "queued",
        "received_at_ms",
        "record",
        "refusal",
        "sequence",
        "size",
        "taken_by",
        "updated_at_ms",
        "waiters",
    )

    def __init__(self, kind: EntryKind[R], record: R, received_at_ms: int, caller: str = "") -> None:
        self.kind = kind
        self.record = record
        self.key, self.group, self.size = kind.describe(record)
        self.caller = caller  # the API key's name or the client's address; may be empty
        self.note = b""  # anything that the kind wants to keep with the record: see `steps.Amend`
        self.received_at_ms = self.updated_at_ms = received_at_ms
        self.sequence = -1  # the record's number in the journal
        # The group commit that writes the record; None once the record is durable. Its result says why it has failed.
        self.commit: Batch[Entry[Any], str | None] | None = None
        self.location: Location | None = None
        self.outcome = ""
        self.index = 0
        self.is_rewound = False
        self.refusal: Refusal | None = None
        self.failed: str | None = None
        self.attempts = 0  # how many times the record was refused and tried again, if its kind counts that
        self.queued = False  # whether the record is on its way to the chain
        self.taken_by: str | None = None  # the first validator that accepted its transaction
        self.waiters: list[Waiter] = []

    @property
    def pending(self) -> bool:
        return self.location is None and self.refusal is None

    @property
    def proven(self) -> Location | None:
        """The `location` that callers are told: none while the validators may have lost its block."""
        location = self.location
        return location if location is not None and self.kind.queries.may_confirm(location.block_number) else None

    @property
    def waits(self) -> bool:
        """Whether callers are told that the record is pending."""
        return self.refusal is None and self.proven is None

    @property
    def is_durable(self) -> bool:
        return self.commit is None

    async def durable(self) -> None:
        """Wait until the record survives a crash. Only then may it be acknowledged. Raises NotDurable."""
        if self.commit is not None and (error := await self.commit.result()) is not None:
            raise NotDurable(error, level=5)

    async def final(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` seconds until the record is on the chain or refused.

        Even after a timeout, this returns only once the record is durable. Raises NotDurable.
        """
        await wait_until_final((self,), timeout_s)
        await self.durable()

    def add_waiter(self, waiter: Waiter, timeout_s: float) -> set[Waiter]:
        """Register a waiter for a pending record's outcome, with a timeout. This needs no task, unlike `final`.

        In `on_record_final`, the waiter must remove itself from the returned set. Otherwise `on_timeout` is called.
        """
        self.waiters.append(waiter)
        return _schedule_timeout(waiter, timeout_s)

    def wake(self) -> None:
        """Notify every caller that waits for this record."""
        if self.waiters:
            waiters, self.waiters = self.waiters, []
            for waiter in waiters:
                waiter.on_record_final()


class _OutcomeWaiter:
    """Counts the records that one caller still waits for. Resolves `future` when none are left, or on timeout."""

    __slots__ = ("future", "left")

    def __init__(self, future: asyncio.Future[None], left: int) -> None:
        self.future = future
        self.left = left

    def on_record_final(self) -> None:
        self.left -= 1
        if self.left <= 0:
            self.on_timeout()

    def on_timeout(self) -> None:
        if not self.future.done():
            self.future.set_result(None)


class _Deadlines:
    """Times out waiters. All deadlines within one tick share a timer, which fires at the end of that tick.

    Thousands of callers wait at a time, and very few time out. A timer for each would cost several microseconds.
    """

    def __init__(self) -> None:
        self._due: dict[int, set[Waiter]] = {}  # by tick

    def add(self, waiter: Waiter, over_at_s: float) -> set[Waiter]:
        """Schedule a timeout at the loop time `over_at_s`. To cancel it, remove the waiter from the returned set."""
        tick = int(over_at_s / TICK_S) + 1
        due = self._due.get(tick)
        if due is None:
            due = self._due[tick] = set()
            call_later(tick * TICK_S - asyncio.get_running_loop().time(), lambda: self._expire(tick))
        due.add(waiter)
        return due

    def _expire(self, tick: int) -> None:
        for waiter in self._due.pop(tick, ()):
            waiter.on_timeout()

    def expire_until(self, at_s: float) -> None:
        """Time out now all waiters whose deadline is the loop time `at_s` or earlier."""
        for tick in [tick for tick in self._due if tick <= at_s / TICK_S + 1]:
            self._expire(tick)


_DEADLINES: WeakKeyDictionary[asyncio.AbstractEventLoop, _Deadlines] = WeakKeyDictionary()


def _schedule_timeout(waiter: Waiter, timeout_s: float) -> set[Waiter]:
    """Schedule a timeout in `timeout_s` seconds. To cancel it, remove the waiter from the returned set."""
    loop = asyncio.get_running_loop()
    deadlines = _DEADLINES.get(loop)
    if deadlines is None:
        deadlines = _DEADLINES[loop] = _Deadlines()
    return deadlines.add(waiter, loop.time() + min(timeout_s, FOREVER_S))


def end_short_waits(within_s: float) -> None:
    """End now each wait for a record's outcome that would time out within `within_s` seconds."""
    loop = asyncio.get_running_loop()
    if (deadlines := _DEADLINES.get(loop)) is not None:
        deadlines.expire_until(loop.time() + within_s)


async def wait_until_final(entries: Sequence[Entry[Any]], timeout_s: float) -> None:
    """Wait until all these records are on the chain or refused, but no longer than `timeout_s` seconds."""
    waiting = [entry for entry in entries if entry.pending]
    if not waiting or timeout_s <= 0:
        return
    waiter = _OutcomeWaiter(asyncio.get_running_loop().create_future(), len(waiting))
    for entry in waiting:
        entry.waiters.append(waiter)
    due = _schedule_timeout(waiter, timeout_s)
    try:
        await waiter.future
    finally:
        due.discard(waiter)
        if waiter.left > 0:  # timed out or cancelled: remove this waiter from the records that are still pending
            for entry in waiting:
                if waiter in entry.waiters:
                    entry.waiters.remove(waiter)
