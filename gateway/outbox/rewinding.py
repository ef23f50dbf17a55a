"""Makes the records of lost blocks pending again, in the journal of a stopped gateway.

This needs no event of its own. An ACCEPTED event that repeats a settled one, with the same time of receipt, takes the
outcome back: the record `is_rewound`. The order of these events is the order of delivery. They are written as one new
segment, which appears whole or not at all.
"""

import secrets
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from chain.domain import Domain
from gateway.outbox.disk import Disk
from gateway.outbox.format import Accepted, Start, encode_segment
from gateway.outbox.journal import newer_in_spool
from gateway.outbox.replay import Replayed, segment_name
from gateway.outbox.segments import Segments, copy_events
from light.checking.records import Refusal
from light.following.loss_watch import BlockId, ConfirmedBlocks
from serving.disk.files import write_atomically

WITHDRAWN = Refusal.unnamed("it was meant for a history that is lost")


class StoppedJournal:
    """A journal and its spool, whose locks the caller holds. Raises JournalCorrupt or OSError."""

    def __init__(self, folder: Path, spool: Path, domain: Domain) -> None:
        self._domain = domain
        self._main, self._spool = (Segments(path, domain, disk=Disk()).load() for path in (folder, spool))
        self._spooled = newer_in_spool(self._main.replay, self._spool.replay)
        self._records = list((self._main.replay.records | self._spooled).values())
        self.records = [record.accepted for record in self._records]
        self.pending = [record.accepted for record in self._records if record.pending and not record.is_rewound]
        self.loss = self._main.loss
        self.is_new = not self._main.replay.sizes and not self._main.is_unused()
        self.first = self._main.replay.first  # the oldest record that is kept
        self.has_deleted = bool(self.first.sequence if self.first else self._main.replay.next_sequence)

    def confirmed_histories(self) -> list[ConfirmedBlocks]:
        """The blocks from which the gateway would answer."""
        return self._main.replay.confirmed_histories() + self._spool.replay.confirmed_histories()

    def all_confirmed_histories(self) -> list[ConfirmedBlocks]:
        """All blocks that the journal names, also for records that were replaced, deleted or rewound since."""
        replays = self._main.replay, self._spool.replay
        return [confirmed for replay in replays for confirmed in replay.confirmed_histories(replay.settlings)]

    def lost(self, blocks: Collection[BlockId]) -> list[Accepted]:
        """The records of these blocks, in the chain's order; then those that an earlier rewind has left pending."""
        found = []
        waiting = []
        for record in self._records:
            first = None
            for settled, block in record.settled():
                if block not in blocks:
                    break
                first = block[0], settled.settling, settled.index, settled.accepted
            if first is not None:
                found.append(first)
            elif record.pending and record.is_rewound:
                waiting.append(record.accepted)
        return [item[3] for item in sorted(found, key=lambda item: item[:3])] + waiting

    def reaches_back(self, blocks: Collection[BlockId]) -> bool:
        """Whether the journal shows that all records from before its own are in none of these blocks."""
        replay = self._main.replay
        settled = (settled for record in replay.records.values() for settled, _ in record.settled())
        # Only an accepted record's block was the head when it was settled.
        first = min((record.settling for record in settled if record.outcome == "accepted"), default=None)
        if first is None:
            return False
        return not any(replay.settlings[at][1] in blocks for at in (first, *replay.orphans) if at >= first)

    def rewind(self, records: Sequence[Accepted], is_withdrawn: Callable[[Accepted], bool]) -> None:
        """Make `records` pending, in this order. Of these and of the pending ones, reject each that `is_withdrawn`."""
        if self._spool.replay.records:  # first, since a settled copy in the spool would outrank a pending one
            self._append(sorted(self._spooled.values(), key=lambda record: (record.pending, record.settling)))
            self._spool.clear()
        pending = [record.accepted for record in self._records if record.pending and is_withdrawn(record.accepted)]
        self._append(
            [
                Replayed(accepted, 0, refusal=WITHDRAWN if is_withdrawn(accepted) else None)
                for accepted in (*pending, *records)
            ]
        )

    def _append(self, records: Sequence[Replayed]) -> None:
        if not records:
            return
        if not self._main.sync_replayed():  # the new segment links to their last frame
            raise OSError(f"{self._main.folder} cannot be synced")
        replay = self._main.replay
        salt = secrets.randbits(32)
        start = Start(self._domain, replay.next_segment, replay.next_sequence, salt, replay.link)
        content, link = encode_segment(start, (events for events, _ in copy_events(records, replay.next_sequence)))
        write_atomically(self._main.folder / segment_name(start.segment), content, mode=0o600)
        replay.next_segment += 1
        replay.next_sequence += len(records)
        replay.link = link
