"""Limits the ballots of a voter who needs no API key, so that one code cannot take the room of all other voters."""

import time
from collections.abc import Iterable

from gateway.elections.ballots import REPEATS
from gateway.messages.problems import RateLimited
from gateway.outbox.entry import Entry
from light.checking.records import Ballot

PENDING_MAX = 4
PER_MINUTE = 20  # unless the operator has set `rates.voter_per_minute`
PENDING_RETRY_S = 5.0


def require_room(known: Iterable[Entry[Ballot]], *, has_own_rate: bool) -> None:
    """Raise RateLimited if a voter whose ballots so far are `known` may not add another now.

    Anybody can copy a ballot from the chain. So one that the chain has called a repeat does not count.
    """
    own = [entry for entry in known if entry.outcome not in REPEATS]
    if sum(entry.pending for entry in own) >= PENDING_MAX:
        detail = f"This voter already has {PENDING_MAX} ballots that are not final. This one was not taken: try later."
        raise RateLimited("too-many-requests", detail, retry_after_s=PENDING_RETRY_S)
    if not has_own_rate and len(own) >= PER_MINUTE:
        wait_ms = sorted(entry.received_at_ms for entry in own)[-PER_MINUTE] + 60_000 - 1000 * time.time()
        if wait_ms > 0:
            detail = f"This voter has cast {PER_MINUTE} ballots within a minute (setting `rates.voter_per_minute`)."
            raise RateLimited("too-many-requests", detail, retry_after_s=wait_ms / 1000)
