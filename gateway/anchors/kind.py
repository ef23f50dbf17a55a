"""Anchors as a kind of record: each has a transaction of its own, and is retried if validators refuse it."""

import logging
import struct
import time
from collections.abc import Callable, Sequence
from functools import partial

from chain.block import Header
from chain.contracts.addresses import ANCHORS
from gateway.config import AnchorsConfig
from gateway.outbox.delivery import WORDS_CHARS_MAX
from gateway.outbox.entry import Entry
from gateway.outbox.kind import ENTRY_BYTES, Kind, Queue
from gateway.outbox.membership import Membership
from gateway.outbox.queries import ASK_AGAIN_S
from gateway.outbox.sender import Included, PendingTransaction
from gateway.outbox.steps import Enqueue, FindRefusal, Later, Reject, Settle, Step
from light.checking.records import Anchor, Refusal, anchor_call, anchor_difference, anchored_index, call_gas
from light.reading.finding import Consistency
from light.reading.reads import ChainReader, ChainRecord

log = logging.getLogger(__name__)

_FIELDS = struct.Struct(">32s32sQ")  # batch id, root, leaf count; the algorithm follows


class AnchorKind(Kind[Anchor]):
    """An anchor's key is its batch id. `on_outcome` is called for each anchor that is final, refused or failed."""

    name = "anchor"
    record_type = Anchor

    def __init__(
        self,
        chain: ChainReader,
        membership: Membership,
        config: AnchorsConfig,
        on_outcome: Callable[[Entry[Anchor]], None],
    ) -> None:
        super().__init__()
        self._chain = chain
        self._membership = membership
        self._config = config
        self._on_outcome = on_outcome
        self._off_chain: dict[bytes, Entry[Anchor]] = {}  # by batch id

    def off_chain(self) -> list[Entry[Anchor]]:
        """The anchors of the batches that have none on the chain, as far as this gateway has heard; oldest first."""
        return sorted((entry for entry in self._off_chain.values() if not has_lost(entry)), key=anchor_order)

    def failed(self) -> list[Entry[Anchor]]:
        """The anchors that were refused too often, or that this gateway may not send."""
        return [entry for entry in self._off_chain.values() if entry.failed is not None]

    def on_added(self, entry: Entry[Anchor]) -> None:
        if entry.location is None:
            self._off_chain[entry.key] = entry

    def on_dropped(self, entry: Entry[Anchor]) -> None:
        if self._off_chain.get(entry.key) is entry:
            del self._off_chain[entry.key]

    def on_ended(self, entries: Sequence[Entry[Anchor]]) -> None:
        for entry in entries:
            if entry.location is not None:
                self.on_dropped(entry)
            self._on_outcome(entry)

    def describe(self, record: Anchor) -> tuple[bytes, None, int]:
        return record.batch_id, None, ENTRY_BYTES + 100

    def encode(self, record: Anchor) -> bytes:
        return _FIELDS.pack(record.batch_id, record.merkle_root, record.leaf_count) + record.algorithm.encode()

    def decode(self, data: bytes) -> Anchor:
        batch_id, root, count = _FIELDS.unpack_from(data)
        return Anchor(batch_id, root, count, data[_FIELDS.size :].decode())

    def due(self, in_flight: int) -> Queue[Anchor] | list[Step]:
        """A gateway that is not voted in sends no anchor, but still finds an outcome for each."""
        if self._membership.allows():
            return self.queues[None]
        return [Later([partial(self._end_unsent, entry) for entry in self.queues.pop(None)])]

    async def _end_unsent(self, entry: Entry[Anchor]) -> list[Step]:
        """Settle an anchor that another gateway has sent. Otherwise it fails, until this gateway is voted in."""
        if (steps := await self._outcome_on_chain(entry)) is not None:
            return steps
        await self._membership.await_refresh()  # after a start, the saved membership may be outdated
        if self._membership.allows():
            return [Enqueue([entry])]
        self._fail(entry, str(Refusal.of_error("NotGateway", self._membership.address)))
        return []

    def on_sender_refused(self, entries: list[Entry[Anchor]], refusal: Refusal) -> list[Step]:
        return [Enqueue(entries)]

    def pack(self, entries: list[Entry[Anchor]]) -> PendingTransaction:
        data = anchor_call(entries[0].record)
        return PendingTransaction(ANCHORS, data, call_gas(data), entries)

    def settle(self, included: Included) -> list[Step]:
        entries = included.pending.entries
        index = anchored_index(included.encoded_receipt, entries[0].key)
        if index is None:
            return [FindRefusal(included)]
        return [Settle(entries, included.location, first_index=index)]

    async def infer_refusal(self, pending: PendingTransaction, header: Header) -> Refusal | None:
        return None if self._membership.allows() else Refusal.of_error("NotGateway", self._membership.address)

    async def on_reverted(self, pending: PendingTransaction, refusal: Refusal, header: Header) -> list[Step]:
        """Check a validator's claim that a batch is anchored already; then settle, reject or retry the anchor."""
        (entry,) = pending.entries
        if refusal.name == "NotGateway":
            await self._membership.await_refresh()
            return [Enqueue([entry], ASK_AGAIN_S)]
        if refusal.name != "AnchorExists":
            return self.on_refused(entry, refusal)
        if (steps := await self._outcome_on_chain(entry)) is not None:
            return steps
        return self._back_off(entry, "one validator says that the batch is anchored, but a quorum says that it is not")

    async def _outcome_on_chain(self, entry: Entry[Anchor]) -> list[Step] | None:
        """Settle or reject an anchor whose batch the chain has. Returns None if a quorum says that it has not."""
        on_chain = await self.queries.ask(partial(self._chain.find_anchor, entry.key, Consistency.AT_HEAD))
        if on_chain is None:
            return None
        if (conflict := conflict_of(entry.record, on_chain)) is not None:
            return [Reject([entry], conflict)]
        return [Settle([entry], on_chain.location, "repeated", on_chain.index)]

    def on_refused(self, entry: Entry[Anchor], refusal: Refusal) -> list[Step]:
        if refusal.name == "InvalidAnchor":  # no later attempt can change this
            return [Reject([entry], refusal)]
        return self._back_off(entry, str(refusal))

    def _back_off(self, entry: Entry[Anchor], error: str) -> list[Step]:
        """Retry an anchor that validators refuse, with exponential back-off; after `attempts_max`, mark it failed."""
        entry.attempts += 1
        entry.updated_at_ms = time.time_ns() // 1_000_000
        entry.queued = False
        if entry.attempts < self._config.attempts_max:
            return [Enqueue([entry], self._config.backoff_ms / 1000 * 2 ** (entry.attempts - 1))]
        self._fail(entry, error)
        return []

    def _fail(self, entry: Entry[Anchor], error: str) -> None:
        """Tell the caller that an anchor has failed. The anchor stays in the journal, and is tried again later."""
        entry.updated_at_ms = time.time_ns() // 1_000_000
        entry.queued = False
        entry.failed = error[:WORDS_CHARS_MAX]
        log.warning("an anchor has failed after %d refusals: %s", entry.attempts, entry.failed)
        entry.wake()
        self._on_outcome(entry)


def conflict_of(anchor: Anchor, on_chain: Entry[Anchor] | ChainRecord) -> Refusal | None:
    """Why the chain cannot take an anchor, given the one that it has for this batch; None if they are the same."""
    difference = anchor_difference(on_chain.record, anchor)
    return None if difference is None else Refusal("AnchorExists", f"the batch is anchored with {difference}")


def has_lost(entry: Entry[Anchor]) -> bool:
    """Whether an anchor was refused because the chain was proven to have another for its batch."""
    return entry.refusal is not None and entry.refusal.name == "AnchorExists"


def anchor_order(entry: Entry[Anchor]) -> tuple[int, bytes]:
    """The sort key for listing pending anchors. The order is stable across restarts."""
    return entry.received_at_ms, entry.key
