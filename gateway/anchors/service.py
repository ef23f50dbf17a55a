"""Tracks anchors for the clients that submit them: ids, status, listings, statistics, retries and callbacks."""

import asyncio
import contextlib
import logging
import re
import statistics
import time
from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import TypedDict, get_args

from chain.domain import Domain
from gateway.anchors.callbacks import Callbacks
from gateway.anchors.kind import AnchorKind, anchor_order, conflict_of, has_lost
from gateway.anchors.lookups import LOOKUPS_MAX, AnchorLookups
from gateway.anchors.publications import Publications
from gateway.config import AnchorsConfig
from gateway.messages.problems import Invalid, anchor_exists, refused
from gateway.messages.responses import AnchorResponse, AnchorStats, AnchorStatus, CallbackResponse, RefusedAnchor
from gateway.messages.timestamps import format_time
from gateway.outbox.entry import Entry
from gateway.outbox.membership import Membership
from gateway.outbox.outbox import Outbox
from light.checking.identifiers import anchor_id, batch_text, job_id
from light.checking.publication import network_name
from light.checking.records import UNSPECIFIED, Anchor, Location, anchor_difference, anchor_fields
from light.following.pool import NoValidator, Pool
from light.reading.finding import Consistency
from light.reading.reads import ChainReader, ChainRecord
from serving.process.tasks import BackgroundTasks, wait_at_most

log = logging.getLogger(__name__)

IDS_KEPT = 100_000
TIMES_KEPT = 1_000
WINDOW_S = 600.0  # throughput is measured over the last ten minutes
ASK_AGAIN_S = 5.0
OVERTAKEN_S = 1.0  # how long a reader waits to hear whether the chain has the batches of waiting anchors
# Drop an anchor's callback after this many lookups in which a quorum of validators did not know the anchor.
DENIALS_MAX = 60
CURSOR_PATTERN = r"^(c\.[0-9]{1,15}|w\.[0-9]{1,15}\.[0-9a-f]{64})$"
STATUSES: tuple[AnchorStatus, ...] = get_args(AnchorStatus)


class _PublicFields(TypedDict, total=False):
    """The fields of an `AnchorResponse` that a publication on a public chain replaces."""

    status: AnchorStatus
    transaction_id: str | None
    block_number: int | None
    gas_used: int | None
    gas_price_gwei: float | None
    network: str
    updated_at: str | None
    anchored_at: str | None


# The API fields of an anchor that is final on this chain, but is not yet published on a public chain.
_UNPUBLISHED: _PublicFields = {
    "status": "processing",
    "transaction_id": None,
    "block_number": None,
    "gas_used": None,
    "gas_price_gwei": None,
    "anchored_at": None,
}


def status_of(entry: Entry[Anchor]) -> AnchorStatus:
    """The anchor's status: one of STATUSES."""
    if entry.location is not None:
        return "pending" if entry.waits else "completed"
    if entry.refusal is not None or entry.failed is not None:
        return "failed"
    return "processing" if entry.queued or entry.attempts else "pending"


def anchor_in(known: Entry[Anchor] | ChainRecord) -> Anchor:
    """The anchor of an entry, or of a record of the anchors' log."""
    assert isinstance(known.record, Anchor)
    return known.record


def _stands_in(entry: Entry[Anchor]) -> bool:
    """Whether an entry does not show by itself that the chain has an anchor for its batch."""
    return entry.proven is None and not has_lost(entry)


def _error_of(entry: Entry[Anchor]) -> str | None:
    return entry.failed if entry.refusal is None else str(entry.refusal)


class AnchorService:
    """Manages anchors: submission, status, statistics and callbacks. The outbox sends them to the chain."""

    def __init__(
        self,
        outbox: Outbox,
        pool: Pool,
        chain: ChainReader,
        membership: Membership,
        domain: Domain,
        config: AnchorsConfig,
        callbacks: Callbacks,
        publications: Publications,
    ) -> None:
        self._outbox = outbox
        self._chain = chain
        self._membership = membership
        self._chain_id = domain.chain_id
        self._publications = publications
        self._pool = pool
        self._config = config
        self._callbacks = callbacks
        self._batches: OrderedDict[str, bytes] = OrderedDict()  # anchor id → batch id
        self._times_s: deque[float] = deque(maxlen=TIMES_KEPT)
        self._completions: deque[float] = deque(maxlen=IDS_KEPT)
        self._completed: int | None = None
        self._tasks = BackgroundTasks()
        self.lookups = AnchorLookups(pool)
        # Anybody may read. In the same queue, readers would use up the time in which a new anchor hears of a conflict.
        self.reader_lookups = AnchorLookups(pool)
        self.kind = outbox.register(AnchorKind(chain, membership, config, self._on_outcome))

    async def start(self) -> None:
        for batch_id in (*self._callbacks.undelivered(), *(entry.key for entry in self.kind.off_chain())):
            self.remember(batch_id)
        self._tasks.spawn(self._retry_periodically(), forever=True)
        self._tasks.spawn(self._log_stats_periodically(), forever=True)
        for batch_id in self._callbacks.waiting():
            entry = self.entry(batch_id)
            # The anchor may have become final or failed just before the gateway stopped.
            if entry is None or not self._is_called_back(entry.record):
                self._tasks.spawn(self._notify_from_chain(batch_id))
            elif not entry.pending:
                self._on_outcome(entry)

    async def stop(self) -> None:
        await self._tasks.stop()
        await self.lookups.stop()
        await self.reader_lookups.stop()

    def entry(self, batch_id: bytes) -> Entry[Anchor] | None:
        """The batch's entry in the outbox, if it is pending or recent."""
        return self.kind.entries.get(batch_id)

    async def find(self, batch_id: bytes) -> Entry[Anchor] | ChainRecord | None:
        """A batch's anchor for readers: the chain's, or else the one that waits or has failed here.

        Returns None if there is neither. Raises NoValidator, but not for an anchor that waits.
        """
        entry = self.entry(batch_id)
        if entry is None or not entry.is_durable:
            return await self._chain.find_anchor(batch_id, Consistency.FRESH)
        if _stands_in(entry):
            if (on_chain := (await self._overtaken([entry])).get(batch_id)) is not None:
                return on_chain
            if _stands_in(entry):  # its outcome may have come meanwhile
                return entry
        on_chain = await self._chain.find_anchor(batch_id, Consistency.FRESH)
        return entry if on_chain is None and has_lost(entry) else on_chain  # the winner's block may be lost

    async def _overtaken(self, entries: Sequence[Entry[Anchor]]) -> dict[bytes, ChainRecord]:
        """The chain's anchors of these batches, by batch id: another gateway may have sent them.

        This has those that are proven within OVERTAKEN_S, of the first LOOKUPS_MAX.
        """
        found: dict[bytes, ChainRecord] = {}
        if not entries:
            return found
        with contextlib.suppress(NoValidator, TimeoutError):
            async with asyncio.timeout(OVERTAKEN_S):
                batch_ids = [entry.key for entry in entries[:LOOKUPS_MAX]]
                for batch_id in await self.reader_lookups.find_anchored(batch_ids, OVERTAKEN_S):
                    if (on_chain := await self._chain.find_anchor(batch_id, Consistency.BEST_EFFORT)) is not None:
                        found[batch_id] = on_chain
        return found

    def add(self, anchor: Anchor) -> tuple[Entry[Anchor], bool]:
        """Add an anchor to the outbox, for `submit` and for the fast lane. Returns (entry, whether it is new).

        If the batch has an anchor that was not refused, this returns that one, even if it differs. Otherwise it
        may raise Unavailable, or Forbidden if this gateway is not voted in.
        """
        self.remember(anchor.batch_id)
        known = self.entry(anchor.batch_id)
        if known is not None and known.refusal is None:
            return known, False
        self._membership.require()
        return self._outbox.add(anchor), True

    async def submit(
        self, anchor: Anchor, is_reported: bool, callback_url: str | None = None, caller: str | None = None
    ) -> tuple[AnchorStatus, bool]:
        """Store an anchor durably, unless it is known. Returns its status and whether it is new.

        Set `is_reported` if `lookups` has found this batch on the chain. `caller` is the name of the request's API key.
        Raises Problem or NoValidator.
        """
        known: Entry[Anchor] | ChainRecord | None = None
        earlier = self.entry(anchor.batch_id)
        is_new = False
        lost = earlier if earlier is not None and has_lost(earlier) else None
        if callback_url is not None and earlier is None and not self._is_called_back(anchor):
            # Another anchor's callback is still to be sent, and only the chain's word may put this one in its place.
            is_reported = await self._chain.find_anchor(anchor.batch_id, Consistency.AT_HEAD) is not None
        if is_reported or lost is not None:
            known = await self._read_from_chain(anchor, lost)
        if known is None:
            known, is_new = await self._store(anchor)
        if callback_url is not None:  # only now, so that a refused request cannot touch the batch's callback
            await self._call_back(anchor, known, callback_url, caller)
        self._callbacks.hold(anchor.batch_id, caller)
        return "pending" if is_new else self.status(known), is_new

    def retry(self, entry: Entry[Anchor]) -> None:
        """Send a failed anchor once more, as if it were new."""
        entry.failed = None
        entry.attempts = 0
        entry.updated_at_ms = time.time_ns() // 1_000_000
        self._outbox.delivery.enqueue([entry])

    async def retry_callback(self, known: Entry[Anchor] | ChainRecord, caller: str | None) -> bool:
        """Send a batch's callback anew if it has failed. Returns whether it had. Raises Forbidden or Unavailable."""
        anchor = anchor_in(known)
        if (failed := await self._callbacks.failed(anchor.batch_id)) is not None:
            self._callbacks.check(failed.url)
            await self._call_back(failed.anchor or anchor, known, failed.url, failed.owner)
        self._callbacks.hold(anchor.batch_id, caller)
        return failed is not None

    def _is_called_back(self, anchor: Anchor) -> bool:
        """False if the batch's callback was asked for with another anchor."""
        asked = self._callbacks.asked_for(anchor.batch_id)
        return asked is None or anchor_difference(asked, anchor) is None

    async def _read_from_chain(self, anchor: Anchor, lost: Entry[Anchor] | None) -> ChainRecord | None:
        """Fetch and verify the batch's anchor. Returns None if the chain has none, or if no validator answers.

        Raises Conflict if the chain has a different anchor for the batch. If no validator answers, that is known only
        for a repeat of the anchor that has `lost` against it.
        """
        try:
            existing = await self._chain.find_anchor(anchor.batch_id, Consistency.BEST_EFFORT)
        except NoValidator:
            if lost is None or lost.refusal is None or not self._pool.verdict.may_confirm():
                return None
            if anchor_difference(lost.record, anchor) is not None:
                return None
            raise refused(lost.refusal) from None
        if existing is not None and anchor_difference(existing.record, anchor) is not None:
            raise anchor_exists(existing.record, anchor, existing.location)
        return existing

    async def _store(self, anchor: Anchor) -> tuple[Entry[Anchor], bool]:
        entry, is_new = self.add(anchor)
        await entry.durable()  # a conflict is reported only with an anchor that a crash cannot lose
        if not is_new and anchor_difference(entry.record, anchor) is not None:
            raise anchor_exists(entry.record, anchor, entry.proven)
        return entry, is_new

    async def _call_back(
        self, anchor: Anchor, known: Entry[Anchor] | ChainRecord, url: str, caller: str | None
    ) -> None:
        """Register a callback, and begin its message if the anchor's outcome is known already."""
        self.remember(anchor.batch_id)
        await self._callbacks.register(anchor, url, caller)
        if self._is_called_back(anchor_in(known)):
            self._tasks.spawn(self._notify(known))
        else:
            self._tasks.spawn(self._notify_from_chain(anchor.batch_id))

    def on_published(self) -> None:
        """Send callbacks for newly published anchors. Does nothing unless the setting `completed` is "published"."""
        if self._config.completed == "published":
            for batch_id in self._callbacks.waiting():
                entry = self.entry(batch_id)
                if entry is None or not self._is_called_back(entry.record):
                    self._tasks.spawn(self._notify_from_chain(batch_id))
                elif entry.location is not None:
                    self._tasks.spawn(self._notify(entry))

    def status(self, known: Entry[Anchor] | ChainRecord) -> AnchorStatus:
        """The anchor's status: one of STATUSES. The setting `completed` says when an anchor counts as completed."""
        status: AnchorStatus = "completed" if isinstance(known, ChainRecord) else status_of(known)
        return "processing" if status == "completed" and self._public_fields(known.location) == _UNPUBLISHED else status

    def view(self, known: Entry[Anchor] | ChainRecord) -> AnchorResponse:
        """Format an anchor for the API, and add the fields from `_public_fields` if the anchor is final."""
        anchor = anchor_in(known)
        callback = self._callbacks.view(anchor.batch_id)
        if isinstance(known, Entry):
            return format_anchor(self._chain_id, anchor, known, None, callback)
        entry = self.entry(anchor.batch_id)
        attempt: RefusedAnchor | None = None
        if entry is not None and (conflict := conflict_of(entry.record, known)) is not None:
            attempt = {"merkle_root": entry.record.merkle_root.hex(), "reason": str(conflict)}
            entry = None  # its times and its attempts are not those of this anchor
        shown = format_anchor(self._chain_id, anchor, entry, known, callback)
        return {**shown, **self._public_fields(known.location), "refused": attempt}

    def _public_fields(self, location: Location | None) -> _PublicFields:
        """Return the API fields that describe an anchor's publication on a public chain.

        Returns {} if the setting `completed` is "final", or if the anchor is not in a block yet.
        """
        if self._config.completed == "final" or location is None:
            return {}
        published = self._publications.covering(location.block_number)
        if published is None:
            return _UNPUBLISHED
        when = format_time(published.timestamp)
        return {
            "transaction_id": "0x" + published.transaction_hash.hex(),
            "block_number": published.block_number,
            "gas_used": published.gas_used,
            "gas_price_gwei": published.gas_price / 10**9,
            "network": network_name(published.network),
            "updated_at": when,
            "anchored_at": when,
        }

    def remember(self, batch_id: bytes) -> None:
        """Cache this batch's anchor id, so that `self.batch_id()` can translate it back into the batch id."""
        self._batches[anchor_id(batch_id)] = batch_id
        if len(self._batches) > IDS_KEPT:
            self._batches.popitem(last=False)

    def batch_id(self, given: bytes) -> bytes:
        """Return the batch id if `given` is an anchor id in the cache. Otherwise return `given` unchanged."""
        return self._batches.get(batch_text(given), given)

    def _on_outcome(self, entry: Entry[Anchor]) -> None:
        if entry.location is not None:
            self._times_s.append(max(time.time() - entry.received_at_ms / 1000, 0.0))
            self._completions.append(time.monotonic())
        if entry.record.batch_id in self._callbacks:
            self._tasks.spawn(self._notify(entry))

    async def _notify(self, known: Entry[Anchor] | ChainRecord) -> None:
        """Give a batch's callback its message, if `known` tells the outcome of the anchor that its caller has sent."""
        batch_id = anchor_in(known).batch_id
        location = known.location
        anchor = self._callbacks.asked_for(batch_id) or anchor_in(known)
        conflict = conflict_of(anchor, known)
        error = None
        if location is not None and conflict is not None:
            location = None
            error = str(conflict)
        elif isinstance(known, Entry) and location is None:
            error = _error_of(known)
            if error is None or conflict is not None:
                return  # it has no outcome yet, or is another caller's failure
        status = "failed" if location is None else "completed"
        public = self._public_fields(location)
        if public == _UNPUBLISHED:
            return  # `on_published` sends the callback once the anchor is published
        body: dict[str, object] = {
            "event": f"anchor.{status}",
            "anchor_id": anchor_id(batch_id),
            "batch_id": batch_text(batch_id),
            **anchor_fields(anchor),
            "status": status,
            "transaction_id": None if location is None else "0x" + location.transaction_hash.hex(),
            "block_number": None if location is None else location.block_number,
            "block_hash": None if location is None else "0x" + location.block_hash.hex(),
            "error": error,
            "job_id": job_id(batch_id),
        }
        if public:
            body |= {name: public.get(name) for name in ("transaction_id", "block_number", "network")}
            body["block_hash"] = None
        may_change = isinstance(known, Entry) and known.failed is not None
        await self._callbacks.notify(anchor.batch_id, body, ended=not may_change)

    async def _notify_from_chain(self, batch_id: bytes) -> None:
        denials = 0
        while denials < DENIALS_MAX:
            try:
                on_chain = await self._chain.find_anchor(batch_id, Consistency.AT_HEAD)
                denials += on_chain is None
            except NoValidator:
                on_chain = None
            if on_chain is not None:
                await self._notify(on_chain)
                return
            await asyncio.sleep(ASK_AGAIN_S)
        # Neither the journal nor the chain has the anchor, so it was never acknowledged.
        log.warning("the callback for batch %s is dropped: the batch was never anchored", batch_text(batch_id))
        await self._callbacks.forget(batch_id)

    async def _retry_periodically(self) -> None:
        """Retry the failed anchors every `retry_failed_s`, and at once when this gateway is voted in again."""
        while True:
            await wait_at_most(self._config.retry_failed_s, self._membership.was_voted_in.wait())
            self._membership.was_voted_in.clear()
            failed = self.kind.failed()
            if failed:
                log.info("trying %d failed anchors again", len(failed))
            for entry in failed:
                self.retry(entry)

    async def _log_stats_periodically(self) -> None:
        while True:
            await asyncio.sleep(self._config.stats_refresh_s)
            log.info("anchors: %s", await self.stats())

    async def page(self, status: str | None, cursor: str | None, limit: int) -> tuple[list[AnchorResponse], str | None]:
        """One page of anchors, formatted for the API, and the next page's cursor.

        Anchors that are not on the chain come first, then final anchors. Both groups are sorted newest first. Raises
        Invalid for an invalid cursor, or NoValidator if the chain is needed and cannot be read.
        """
        waiting_below, index_below = _read_cursor(cursor)
        shown: list[AnchorResponse] = []
        if index_below is None and status != "completed":  # the cursor has not reached the final anchors yet
            waiting = await self._listed_off_chain(status, waiting_below)
            shown = [self.view(entry) for entry in waiting[:limit]]
            if len(waiting) > limit:
                received_ms, batch_id = anchor_order(waiting[limit - 1])
                return shown, f"w.{received_ms}.{batch_id.hex()}"
        if status not in (None, "completed"):
            return shown, None
        room = limit - len(shown)
        top = await self._chain.anchor_count()
        top = top if index_below is None else min(index_below, top)
        first = max(top - room, 0)
        found = await self._chain.anchors(first, top - first) if top > first else []
        # An anchor that has become final during this call is shown as such, and only once.
        final_ids = {batch_text(anchor_in(on_chain).batch_id) for on_chain in found}
        shown = [anchor for anchor in shown if anchor["batch_id"] not in final_ids]
        shown += [self.view(on_chain) for on_chain in reversed(found)]
        return shown, f"c.{first}" if first > 0 else None

    async def _listed_off_chain(self, status: str | None, below: tuple[int, bytes] | None) -> list[Entry[Anchor]]:
        """The anchors with this status that are not on the chain and come after the cursor `below`, newest first."""
        waiting = [entry for entry in reversed(self.kind.off_chain()) if status in (None, status_of(entry))]
        if below is not None:
            waiting = [entry for entry in waiting if anchor_order(entry) < below]
        overtaken = await self._overtaken(waiting)  # these are listed among the final ones
        return [entry for entry in waiting if entry.key not in overtaken and _stands_in(entry)]

    async def stats(self) -> AnchorStats:
        """The number of anchors in each status, and how long this gateway's recent anchors took to become final."""
        counts = dict.fromkeys(STATUSES, 0)
        off_chain = self.kind.off_chain()
        overtaken = await self._overtaken(off_chain)
        for entry in off_chain:
            if entry.key not in overtaken and _stands_in(entry):
                counts[status_of(entry)] += 1
        waiting = counts["pending"] + counts["processing"] + counts["failed"]
        stale = not await self._chain.barrier.passes()
        try:
            self._completed = await self._chain.anchor_count()
        except NoValidator:
            stale = True
            if not self._pool.verdict.may_confirm():
                self._completed = None
        times = sorted(self._times_s)
        since = time.monotonic() - WINDOW_S
        recent = sum(when >= since for when in self._completions)
        return {
            "pending": counts["pending"],
            "processing": counts["processing"],
            "failed": counts["failed"],
            "completed": self._completed,  # the number of anchors on the chain, or None if that is not known yet
            "total": None if self._completed is None else waiting + self._completed,
            "seconds_to_final": {
                "measured": len(times),
                "median": round(statistics.median(times), 4) if times else None,
                "p95": round(times[min(int(len(times) * 0.95), len(times) - 1)], 4) if times else None,
            },
            "completed_per_minute": round(recent * 60 / WINDOW_S, 3),
            "stale": stale,
            "timestamp": format_time(time.time()),
        }


def _read_cursor(cursor: str | None) -> tuple[tuple[int, bytes] | None, int | None]:
    """Return where a page begins: below a waiting anchor's `anchor_order`, or below an index of the anchor log."""
    if cursor is None:
        return None, None
    if not re.fullmatch(CURSOR_PATTERN, cursor):
        raise Invalid("not-valid", f"cursor {cursor[:64]!r} is not the `next_cursor` of any page.")
    _, number, *batch_id = cursor.split(".")
    return ((int(number), bytes.fromhex(batch_id[0])), None) if batch_id else (None, int(number))


def format_anchor(
    chain_id: int,
    anchor: Anchor,
    entry: Entry[Anchor] | None,
    on_chain: ChainRecord | None,
    callback: CallbackResponse | None,
) -> AnchorResponse:
    """Format an anchor for the API.

    `entry` is None if the anchor is not in this gateway's memory. In that case, `retry_count` is null, and every time
    field shows the block's timestamp.
    """
    batch_id = anchor.batch_id
    final = format_time(on_chain.timestamp) if on_chain is not None else None
    # Use the entry's last update or the block's timestamp, whichever is later. A block's timestamp has only whole
    # seconds, so it can seem earlier than the anchor's arrival.
    updated_s = max(0 if entry is None else entry.updated_at_ms / 1000, 0 if on_chain is None else on_chain.timestamp)
    return {
        "anchor_id": anchor_id(batch_id),
        "id": anchor_id(batch_id),
        "batch_id": batch_text(batch_id),
        "merkle_root": anchor.merkle_root.hex(),
        "product_count": anchor.leaf_count,
        "status": "completed" if on_chain is not None or entry is None else status_of(entry),
        "transaction_id": "0x" + on_chain.location.transaction_hash.hex() if on_chain is not None else None,
        "block_number": on_chain.location.block_number if on_chain is not None else None,
        "gas_used": on_chain.gas_used if on_chain is not None else None,
        "gas_price_gwei": on_chain.gas_price / 10**9 if on_chain is not None else None,
        "network": f"psephos-{chain_id}",
        "error": _error_of(entry) if entry is not None and on_chain is None else None,
        "retry_count": None if entry is None else entry.attempts,
        "created_at": final if entry is None else format_time(entry.received_at_ms / 1000),
        "updated_at": format_time(updated_s) if updated_s else None,
        "anchored_at": final,
        "anchored_by": "0x" + on_chain.sender.hex() if on_chain is not None else None,
        "job_id": job_id(batch_id),
        "algorithm": anchor.algorithm or UNSPECIFIED,
        "callback": callback,
        "refused": None,
    }
