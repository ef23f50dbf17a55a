"""Finds the trustees for whom the result of a secret election has been waiting too long.

The chain does not store when a step of the count became due. So the time counts from the election's end, or from the
last moment at which this gateway saw an earlier step. Uploads are not verified here: the list is a hint, not a proof.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from chain.contracts import trustees
from chain.contracts.elections import board, counting, storage
from chain.contracts.elections.storage import Election, Flag
from chain.contracts.layout import StorageReader
from chain.election.state import ElectionState
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection, ProvenTally
from light.reading.reads import ChainReader

OVERDUE_S = 30.0
ELECTIONS_KEPT = 1_000


class _Step(NamedTuple):
    """A step of a count, the trustees who could take it, and the earliest Unix time at which the count could begin."""

    number: int = 0
    awaited: tuple[bytes, ...] = ()
    ended_at: int = 0


@dataclass(slots=True)
class _Seen:
    """The `step` in the block `block_hash`. It was last seen at the Unix time `at_s`, and another at `before_s`."""

    step: _Step
    block_hash: bytes = b""
    at_s: float = 0.0
    before_s: float = 0.0


class OverdueTrustees:
    """Follows the counts that callers ask about. It reads a count again only after a new block."""

    def __init__(self, chain: ChainReader) -> None:
        self._chain = chain
        self._seen: dict[int, _Seen] = {}

    async def find(self, election: ProvenElection, tally: ProvenTally, now_s: float) -> tuple[bytes, ...]:
        """The addresses of the trustees whose part has been due for OVERDUE_S at the Unix time `now_s`."""
        seen = self._seen.pop(election.id, None) or _Seen(_Step())
        is_encrypted = election.stored.is_secret and not election.is_counted and tally.sums.marks is None
        if not is_encrypted or tally.sums.voters < election.definition.ballots_min:
            return ()
        self._seen[election.id] = seen
        if len(self._seen) > ELECTIONS_KEPT:
            del self._seen[next(iter(self._seen))]
        if tally.state is not ElectionState.CLOSED:
            seen.at_s = now_s
            return ()
        if seen.block_hash != tally.block_hash:
            with suppress(NoValidator):
                step = await self._chain.read_storage(lambda slots: _read_step(slots, election.id))
                if step.number != seen.step.number:
                    seen.before_s = seen.at_s
                seen.step = step
                seen.block_hash = tally.block_hash
        seen.at_s = now_s
        return seen.step.awaited if now_s - max(seen.step.ended_at, seen.before_s) >= OVERDUE_S else ()


def _read_step(state: StorageReader, id_: int) -> _Step:
    election = storage.read_election(state, id_)
    key = None if election is None else trustees.read_ceremony(state, election.ceremony)
    if election is None or key is None or Flag.COUNTED in election.flags:
        return _Step()
    if election.is_shuffled:
        number, done = _read_board(state, election, key)
    elif election.decrypted.bit_count() < key.threshold:
        number = 1
        done = counting.decrypters(election)
    else:  # any trustee can publish the counts
        number = 2
        done = []
    awaited = tuple(member for trustee, member in enumerate(key.members, 1) if trustee not in done)
    grace_s = 0 if Flag.DELIVERED in election.flags else election.delivery_grace_s
    return _Step(number, awaited, max(election.closes_at + grace_s, storage.read_countdown(state, election).counted_at))


def _read_board(state: StorageReader, election: Election, key: trustees.Ceremony) -> tuple[int, list[int]]:
    """The step of a shuffled election, and the numbers of the trustees who have done their part for it."""
    shufflers: list[int] = []
    uploads = board.completed(state, election)
    for upload in uploads:
        if upload.step == len(shufflers) + 1 <= key.threshold:
            shufflers.append(upload.trustee)
    if len(shufflers) < key.threshold:
        return len(shufflers) + 1, shufflers
    if len(decrypters := [upload.trustee for upload in uploads if upload.step > key.threshold]) < key.threshold:
        return key.threshold + 1, decrypters
    numbers = range(1, len(key.members) + 1)
    return key.threshold + 2, [number for number in numbers if board.attestation(state, election, number)]
