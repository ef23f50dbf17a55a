"""Decides what a trustee does next. Its work grows with what happens on the chain, not with the number of elections.

An election gets a look only if a block has an event about it, if its end has come, or if the trustee has set a timer
for it. At the start, the contract's list of due elections says which ones matter.
"""

import heapq
import logging
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from chain.contracts import trustees
from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.elections import counting, storage
from chain.contracts.elections.storage import Election, Flag
from chain.receipt import TransactionReceipt
from chain.secret.group import Draw
from chain.state import State
from merkle.keccak import keccak256
from node.consensus.link_quality import Link
from node.trustee.concerns import describe_missing, describe_refusal
from node.trustee.duties import Duty, SecondDecryption, TrusteeSecrets, key_duty, lacks_share, sums_duty
from node.trustee.search import Search
from node.trustee.shuffler import Next, Shuffler, Work
from serving.monitoring.conditions import Condition, ConditionLog

log = logging.getLogger(__name__)

_CAST = storage.ABI.events["BallotsCast"].id
RETRY_AFTER_S = 10.0  # delay before retrying a duty, so that repeated failures do not cause many useless blocks
BLOCK_GAS = 200_000_000  # a trustee adds duties to a block until they use this much, which takes about 50 ms to execute


class Job(NamedTuple):
    """Slow work for the election `id`, about as much as for `size` shuffled answers. `number` is the election's."""

    size: int
    number: int
    id: int
    work: Work


@dataclass(slots=True)
class Plan:
    """Save `kept`, then carry out the `duties` in their order. Run the `jobs` meanwhile."""

    kept: TrusteeSecrets
    duties: list[Duty] = field(default_factory=list)
    jobs: list[Job] = field(default_factory=list)


def elections_in(receipts: Iterable[TransactionReceipt]) -> Iterator[int]:
    """The ids of the elections that a block's events are about."""
    for receipt in receipts:
        for event in receipt.event_logs:
            if event.address == ELECTIONS:
                yield int.from_bytes(event.topics[1], "big")


def has_only_records(receipts: Iterable[TransactionReceipt]) -> bool:
    """Whether a block has events, and all of them are about ballots and anchors."""
    events = [event for receipt in receipts for event in receipt.event_logs]
    return bool(events) and all(event.address == ANCHORS or event.topics[:1] == (_CAST,) for event in events)


class Planner:
    """Plans the duties of the trustee with this `address`. It does no I/O, so the simulator can run it, too."""

    def __init__(self, address: bytes, draw: Draw, link: Callable[[], Link] = Link) -> None:
        """`link` tells the figures of the links to a quorum."""
        self._address = address
        self._draw = draw
        self._link = link
        self._is_started = False
        self._waiting: set[int] = set()  # the elections that need a look
        self._ends: list[tuple[int, int]] = []  # a heap of (the block time from which an election is closed, its id)
        self._known_ends: set[tuple[int, int]] = set()
        self._timers: list[tuple[float, int]] = []  # a heap of (monotonic time, id)
        self._counts: dict[int, Shuffler | Search] = {}  # the counts under way
        self._busy: set[int] = set()  # the elections whose job has not ended
        self._unfinished: dict[int, int] = {}  # see `_is_needed`
        self._key_sent: tuple[str, float] | None = None  # the last duty for a key, and when it may be repeated
        self._lacks: dict[int, bool] = {}  # `lacks_share`, by ceremony: a confirmed key's share never changes
        self._unshared: dict[int, int] = {}  # for each due election whose share is missing, its ceremony
        self._refused: set[int] = set()  # the due elections for which the trustee has decrypted something else
        self._condition_log = ConditionLog()
        self.conditions: tuple[Condition, ...] = ()  # as of the last plan

    @property
    def deadline_s(self) -> float | None:
        """The monotonic time at which `plan` is due even without a new block or the end of a job."""
        times = [at_s for at_s, _ in self._timers[:1]] + ([self._key_sent[1]] if self._key_sent else [])
        return min(times, default=None)

    def plan(
        self,
        state: State,
        timestamp: int,
        kept: TrusteeSecrets,
        *,
        now_s: float,
        changed: Iterable[int] = (),
        ended: Iterable[int] = (),
        may_count: bool = True,
    ) -> Plan:
        """Plan the next block. Call this only while none of the trustee's transactions is pending.

        `state` is the state after the head, and `timestamp` the head's Unix time. Since the last call, blocks had
        events about the elections `changed` (see `elections_in`), and the jobs of the elections `ended` have ended.
        Unless the trustee `may_count`, all elections wait, and the plan has only the duties for keys.
        """
        self._busy -= (ended := set(ended))
        self._waiting.update(changed, ended)
        if not self._is_started:
            self._waiting.update(storage.due_ids(state))
            self._is_started = True
        while self._ends and self._ends[0][0] <= timestamp:
            self._known_ends.remove(end := heapq.heappop(self._ends))
            self._waiting.add(end[1])
        while self._timers and self._timers[0][0] <= now_s:
            self._waiting.add(heapq.heappop(self._timers)[1])
        plan = Plan(kept)
        gas = 0
        if (duty := self._key_duty(state, timestamp, kept, now_s)) is not None:
            plan.kept = duty.kept
            plan.duties = [duty]
            gas = BLOCK_GAS if duty.to else 0  # a step of a ceremony may use the whole block
        # Each trustee has an order of its own, so that in a crowd few elections get more decryptions than they need.
        for id_ in sorted(self._waiting, key=lambda id_: keccak256(self._address + id_.to_bytes(32, "big"))):
            if gas >= BLOCK_GAS or not may_count:
                break
            self._waiting.remove(id_)
            gas += self._add(plan, state, timestamp, id_, now_s)
        self._update_conditions(state, plan.kept)
        return plan

    def _update_conditions(self, state: State, kept: TrusteeSecrets) -> None:
        keys = {trustees.key_in_force(state), *self._unshared.values()}
        missing = [key for key in sorted(keys) if self._lacks_share(state, key, kept)]
        self.conditions = (*map(describe_missing, missing), *map(describe_refusal, sorted(self._refused)))
        self._condition_log.update(self.conditions)

    def _lacks_share(self, state: State, ceremony: int, kept: TrusteeSecrets) -> bool:
        if ceremony not in self._lacks:
            self._lacks[ceremony] = lacks_share(state, ceremony, self._address, kept.shares.get(ceremony))
        return self._lacks[ceremony]

    def _add(self, plan: Plan, state: State, timestamp: int, id_: int, now_s: float) -> int:
        """Add what an election needs to the plan. Returns the gas of its duties."""
        try:
            election = self._ready(state, timestamp, id_, plan.kept)
            if election is None or election.ceremony not in plan.kept.shares or id_ in self._busy:
                return 0
            duties, work, at_s = self._look(state, election, plan.kept, now_s)
        except SecondDecryption:
            self._refused.add(id_)
            self._counts.pop(id_, None)
            return 0
        except Exception:  # one election must not hold up the others
            log.exception("the trustee failed at election %d, and will try again in %.0f s", id_, RETRY_AFTER_S)
            heapq.heappush(self._timers, (now_s + RETRY_AFTER_S, id_))
            return 0
        if work is not None:
            self._busy.add(id_)
            plan.jobs.append(Job(self._counts[id_].size, election.number, id_, work))
        if duties:  # a transaction that fails, or is lost, causes no event
            plan.kept = duties[-1].kept
            at_s = now_s + RETRY_AFTER_S
            plan.duties += duties
        if at_s is not None:
            heapq.heappush(self._timers, (at_s, id_))
        return sum(duty.gas or 0 for duty in duties)

    def _ready(self, state: State, timestamp: int, id_: int, kept: TrusteeSecrets) -> Election | None:
        """The election, if this trustee can count it now. If that comes later, its end is noted."""
        if not storage.is_due(state, id_):
            self._counts.pop(id_, None)
            self._unshared.pop(id_, None)
            self._refused.discard(id_)
            return None
        if id_ in self._refused:
            return None
        election = storage.require_election(state, id_)
        if self._lacks_share(state, election.ceremony, kept):
            self._unshared[id_] = election.ceremony
            return None
        if counting.may_decrypt(state, election, timestamp):
            return election
        if Flag.COUNTS_DOWN in election.flags:  # only a call can close it, and that has an event
            return None
        if (end := (election.closes_at + election.delivery_grace_s, id_)) not in self._known_ends:
            self._known_ends.add(end)
            heapq.heappush(self._ends, end)
        return None

    def _look(self, state: State, election: Election, kept: TrusteeSecrets, now_s: float) -> Next:
        if election.id not in self._counts:
            key = trustees.read_ceremony(state, election.ceremony)
            form = storage.read_paper(state, election).form
            if key is None or form is None or self._address not in key.members:
                return Next()
            number = key.members.index(self._address) + 1
            share = kept.shares[election.ceremony]
            if election.is_shuffled:
                self._counts[election.id] = Shuffler(
                    state, election, key, form, number=number, share=share, link=self._link
                )
            elif len(said := counting.decrypters(election)) >= key.threshold:
                self._counts[election.id] = Search(state, election, key, form)
            else:
                return Next() if number in said else Next((sums_duty(state, election, form, kept, self._draw),))
        return self._counts[election.id].look(state, kept, now_s)

    def _key_duty(self, state: State, timestamp: int, kept: TrusteeSecrets, now_s: float) -> Duty | None:
        """The `key_duty`, unless it was sent a moment ago."""
        sent, self._key_sent = self._key_sent, None
        duty = key_duty(state, self._address, kept, partial(self._is_needed, state, timestamp), self._draw)
        if duty is None or not duty.to:
            return duty
        if sent is not None and sent[0] == duty.description and now_s < sent[1]:
            self._key_sent = sent
            return None
        self._key_sent = duty.description, now_s + RETRY_AFTER_S
        return duty

    def _is_needed(self, state: State, timestamp: int, ceremony: int) -> bool:
        """Whether an unfinished election has this key, which is no longer in force.

        Such a key gets no new elections, and a finished election stays so. So the search goes back from the key's last
        election, stops at an unfinished one, and goes on from there the next time.
        """
        position = self._unfinished.get(ceremony)
        if position is None:
            positions = range(storage.secret_count(state))
            position = bisect_right(positions, ceremony, key=lambda at: storage.secret_at(state, at).ceremony) - 1
        while position >= 0 and (election := storage.secret_at(state, position)).ceremony == ceremony:
            if not counting.is_finished(state, election, timestamp):
                self._unfinished[ceremony] = position
                return True
            position -= 1
        return False
