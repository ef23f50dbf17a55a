"""The steps with which a kind says what should happen to its entries. The delivery takes them at once, in order."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, NamedTuple, TypeAlias

from gateway.outbox.entry import Entry
from gateway.outbox.sender import Included, PendingTransaction
from light.checking.records import Location, Refusal


class Settle(NamedTuple):
    """These entries of one transaction are on the chain. In a log, they follow each other from `first_index` on."""

    entries: list[Entry[Any]]
    location: Location
    outcome: str = "accepted"
    first_index: int | None = None


class Reject(NamedTuple):
    """These entries will never be on the chain. `outcome` labels them in the metrics."""

    entries: Sequence[Entry[Any]]
    refusal: Refusal
    outcome: str = "refused"


class Amend(NamedTuple):
    """Give a pending entry another record with the same key, and a note. Both are journaled before its outcome."""

    entry: Entry[Any]
    record: Any
    note: bytes


class Enqueue(NamedTuple):
    """Queue these entries again: at once, or after `pause_s` seconds. They stay pending meanwhile."""

    entries: Sequence[Entry[Any]]
    pause_s: float | None = None


class Hold(NamedTuple):
    """Set the queue of a group aside until `until` returns, and then queue its entries again.

    They stay pending, take no nonce, and block no other record. While a group is held, its further entries join the
    same wait, and their `until` is not called.
    """

    entries: Sequence[Entry[Any]]
    until: Callable[[], Awaitable[None]]


class Resend(NamedTuple):
    """Send a failed transaction again, before all others. If it fails too often, it is split."""

    pending: PendingTransaction
    refusal: Refusal


class Split(NamedTuple):
    """Send a transaction again in two halves, so that one bad record does not fail the others.

    A lone entry is passed to its kind's `on_refused`.
    """

    pending: PendingTransaction
    refusal: Refusal


class FindRefusal(NamedTuple):
    """Find out why a transaction failed in its block. If its records are the reason, the kind's `on_reverted` hears."""

    included: Included


class Later(NamedTuple):
    """Run these jobs in the background, one after the other, and take the steps that each returns."""

    jobs: Sequence[Callable[[], Awaitable["list[Step]"]]]


Step: TypeAlias = Settle | Reject | Amend | Enqueue | Hold | Resend | Split | FindRefusal | Later
