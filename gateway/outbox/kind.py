"""The base class of a kind of record. Everything that the outbox needs to know about a record, it asks the kind."""

from abc import ABC, abstractmethod
from collections import defaultdict, deque
from collections.abc import Hashable, Iterator, Sequence
from typing import Generic, TypeVar

from chain.block import Header
from gateway.outbox.entry import Entry
from gateway.outbox.queries import Queries
from gateway.outbox.sender import Included, PendingTransaction
from gateway.outbox.steps import FindRefusal, Reject, Settle, Split, Step
from light.checking.records import Refusal

R = TypeVar("R")

ENTRY_BYTES = 600  # about the memory that an entry takes, apart from its record's content


class TooMuchGas(Refusal):
    """The gateway's own refusal of a transaction that no block has room for. No validator has seen it."""

    @classmethod
    def of_limit(cls, gas_limit: int, gas_max: int) -> Refusal:
        """The refusal of a transaction with this `gas_limit`, where a block can use only `gas_max`."""
        room = f"a block of this network has only {gas_max}, which is half of `gasLimit` in genesis"
        return cls.unnamed(f"the transaction may need {gas_limit} gas, but {room}")


class Queue(deque[Entry[R]]):
    """The durable entries of one group that wait to be sent, oldest first. `since_s`: when it began, in loop time."""

    def __init__(self, group: Hashable, since_s: float) -> None:
        super().__init__()
        self.group = group
        self.since_s = since_s


class Kind(ABC, Generic[R]):
    """A kind of record: its key, its bytes in the journal, its packing into transactions, and its settling.

    A new kind sets `name` and `record_type`, implements the four abstract methods, and is passed to `Outbox.register`.
    By default, each record is sent at once in a transaction of its own. It is settled if that transaction succeeds, and
    rejected otherwise. A kind overrides the other methods to change that, and returns what should happen as `steps`.

    A record may be sent more than once, for example after a crash. So the chain must count a repeated record only once.
    """

    name: str  # in the journal and in metrics: up to 255 bytes
    record_type: type[R]
    version = 1  # raise it (up to 255) if `encode` changes, so that an older journal is refused, not misread
    is_barrier = False  # whether other records depend on these: after a rewind, none is in flight together with one
    queries: Queries  # set by `Outbox.register`

    def __init__(self) -> None:
        self.entries: dict[bytes, Entry[R]] = {}  # by key: all that are pending, and the most recent others
        self.queues: dict[Hashable, Queue[R]] = {}  # by group; none is empty
        self.held: dict[Hashable, list[Entry[R]]] = {}  # by group: see `steps.Hold`
        self.pending_counts: defaultdict[Hashable, int] = defaultdict(int)  # by group
        self.charged_bytes: defaultdict[Hashable, int] = defaultdict(int)  # by group

    def pending(self) -> Iterator[Entry[R]]:
        """The pending entries, oldest first."""
        return (entry for entry in self.entries.values() if entry.pending)

    def pending_in(self, group: Hashable) -> int:
        """The number of pending entries in a group."""
        return self.pending_counts.get(group, 0)

    @abstractmethod
    def describe(self, record: R) -> tuple[bytes, Hashable, int]:
        """Return a record's key, its group, and about how many bytes of memory its entry takes.

        Two records with the same key (up to 255 bytes) are the same record. The records of a group share a queue and a
        quota, and only they can share a transaction.
        """

    @abstractmethod
    def encode(self, record: R) -> bytes:
        """A record's bytes in the journal. Runs in the journal's thread."""

    @abstractmethod
    def decode(self, data: bytes) -> R:
        """The reverse of `encode`. Raises ValueError or struct.error."""

    @abstractmethod
    def pack(self, entries: list[Entry[R]]) -> PendingTransaction:
        """Build the transaction for the entries that `take` has returned, or for a part of them."""

    def due(self, in_flight: int) -> Queue[R] | float | list[Step]:
        """Return one of `queues` to send from now, or else the seconds to wait (infinite: until something happens).

        Called only if there is a queue. `in_flight`: how many of the gateway's transactions are sent and not final.
        If a queue needs work first, return the steps for that. They are taken, and this is called again.
        """
        return next(iter(self.queues.values()))

    def take(self, queue: Queue[R]) -> list[Entry[R]]:
        """Remove and return the entries for one transaction: at least one."""
        return [queue.popleft()]

    def settle(self, included: Included) -> list[Step]:
        """Read the outcomes from a transaction in a final block.

        The steps must settle, reject or queue each of its entries, now or `Later`; or else be one `FindRefusal`.
        """
        if not included.receipt.succeeded:
            return [FindRefusal(included)]
        return [Settle(included.pending.entries, included.location)]

    async def infer_refusal(self, pending: PendingTransaction, header: Header) -> Refusal | None:
        """Why a transaction failed in the block `header`, as far as proven state shows, if validators do not say.

        With None, it is sent again, and is finally refused. So name each reason that is not the records' fault.
        """
        return None

    async def on_reverted(self, pending: PendingTransaction, refusal: Refusal, header: Header) -> list[Step]:
        """Handle a transaction that failed in the block `header`. `refusal` is one validator's unproven claim."""
        return [Split(pending, refusal)]

    def on_refused(self, entry: Entry[R], refusal: Refusal) -> list[Step]:
        """Handle an entry that was refused although it was alone in its transaction."""
        return [Reject([entry], refusal)]

    def on_sender_refused(self, entries: list[Entry[R]], refusal: Refusal) -> list[Step]:
        """Handle entries that cannot be sent, because a closed network excludes this gateway's account.

        A kind that queues them again must `Hold` them in `due` for as long as the exclusion lasts.
        """
        return [Reject(entries, refusal)]

    def on_sent(self, pending: PendingTransaction) -> None:
        """Called when a transaction is passed to the sender."""

    def on_returned(self, pending: PendingTransaction) -> None:
        """Called when a transaction is no longer in flight, before its outcome is handled."""

    def on_ended(self, entries: Sequence[Entry[R]]) -> None:
        """Called when entries have been settled or rejected."""

    def shrink(self, record: R) -> R:
        """A small stand-in for a large record that has ended. It must serve to answer callers, but is never sent.

        A kind whose records can take more than a few hundred bytes must override this.
        """
        return record

    def on_added(self, entry: Entry[R]) -> None:
        """Called when an entry is new, or was read from the journal. A kind can keep further indexes here."""

    def on_dropped(self, entry: Entry[R]) -> None:
        """Called when the outbox forgets an entry, possibly more than once."""
