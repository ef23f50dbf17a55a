"""Finds the level of degradation: 1 if all validators take part, down to 5 if no record can be stored."""

import logging

from gateway.health.cause import CAUSES, Diagnosis
from gateway.messages.responses import Degradation
from gateway.outbox.delivery import Delivery
from gateway.outbox.journal import Journal, Storage
from gateway.outbox.sender import Sender
from light.following.pool import Pool
from serving.admission.overload import Overload
from serving.monitoring.conditions import ConditionLog
from serving.monitoring.warnings import DISK_STALLED
from serving.process.logs import fields
from serving.process.tasks import wait_at_most

log = logging.getLogger(__name__)

LEVELS = {  # level 3 has one of the CAUSES
    1: "all validators",
    2: "a quorum of validators",
    4: "the journal's disk has failed: records wait in the spool",
    5: "neither the journal nor the spool can be written: new records are refused",
}
STOPPED = {
    "forked": "the validators have another history: records wait until `psephos rewind` has accepted it",
    "ahead": "the validators lack blocks that were final: records wait until they have them, or for `psephos rewind`",
}
NEEDS_GENESIS = "the validators name a recovery point: records wait until this gateway has the new genesis.json"


class Health:
    """Tells the level of degradation, as a number and in words. It asks no validator."""

    def __init__(
        self, pool: Pool, journal: Journal, sender: Sender, delivery: Delivery, overload: Overload, diagnosis: Diagnosis
    ) -> None:
        self._pool = pool
        self._journal = journal
        self._sender = sender
        self._delivery = delivery
        self._overload = overload
        self._diagnosis = diagnosis

    def level(self) -> int:
        """The level of degradation, from 1 to 5: see LEVELS.

        A gateway that is voted out and holds records is at level 3, so that clients send them to another gateway.
        """
        level = self.level_for_new_records()
        return max(level, 3) if self._delivery.held_count else level

    def level_for_new_records(self) -> int:
        """The level without regard to held records, which delay no others."""
        if self._journal.writes.is_stalled():
            return 5
        if self._journal.storage is not Storage.JOURNAL:
            return 4 if self._journal.storage is Storage.SPOOL else 5
        # A stalled sender also means level 3. Validators that cannot reach each other still answer this gateway's
        # probes, although they cannot finalise blocks. Under overload, the delay may be this gateway's own.
        is_stalled = self._sender.stalled and not self._overload.is_on
        return 3 if is_stalled or not self._pool.verdict.may_confirm() else self._pool.level()

    def meaning(self, level: int) -> str:
        """The present level in words."""
        verdict = self._pool.verdict
        if level == 5 and self._journal.writes.is_stalled():
            return f"{DISK_STALLED}: new records are refused"
        if level != 3:
            return LEVELS[level]
        if verdict.status:
            return NEEDS_GENESIS if verdict.missing_point else STOPPED[verdict.status]
        return f"{CAUSES[self._diagnosis.cause() or 'no_quorum']}: records wait in the journal"

    def level_fields(self) -> Degradation:
        """The `level` of degradation for a response. At level 3 and above, there is also a `warning`."""
        level = self.level()
        return {"level": level} if level < 3 else {"level": level, "warning": self.meaning(level)}

    async def run(self) -> None:
        """Log each change of the level and of its cause, and each delay, and end the waits for a stalled disk."""
        before: int | None = None
        said = ""
        delays = ConditionLog()
        while True:
            self._diagnosis.look()
            self._journal.release_stalled_callers()
            level = self.level()
            if (meaning := self.meaning(level)) != said:
                changed = f" (before: {before})" if before else ""
                importance = logging.INFO if level <= 2 else logging.WARNING
                extra = fields(event="level", gateway_level=level, before=before, cause=self._diagnosis.cause())
                log.log(importance, "level %d: %s%s", level, meaning, changed, extra=extra)
                before = level
                said = meaning
            delays.update(self._diagnosis.delays())
            await wait_at_most(1.0, self._pool.changed())
