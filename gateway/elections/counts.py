"""Makes results from proven tallies. For questions that rank or score, that needs every ballot and a long count.

Anybody may ask for a result, so that work is bounded. It is done only when somebody asks and the election has changed,
and all who wait for it share it. Ballots are read once, and only the new ones are added. Methods run in a thread. All
this rests between its steps, and small elections have a lane of their own, so that they never wait for a large one.
"""

import asyncio
import sys
import time
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import NamedTuple

from chain.contracts.elections.records import unpack_record
from chain.election.content import open_marks
from chain.election.definition import Definition
from chain.election.result import Result, rows_of
from chain.election.state import ElectionState
from gateway.elections.registry import TallyResult
from gateway.messages.problems import Unavailable
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool
from light.reading.definitions import ProvenTally
from light.reading.logs import Logs
from light.reading.reads import ChainReader
from light.reading.recount import ROW_BYTES, VOTER_BYTES, rows_bytes
from merkle.log import Frontier
from serving.admission.fairness import CLIENT, Allowance, Budget, FairSlots
from serving.admission.reads import without_slot
from serving.process.tasks import cancel_and_wait, mark_retrieved

WAIT_S = 8.0  # for a count. It goes on if it takes longer
SMALL_BALLOTS_MAX = 20_000
LANE_SHARE = 0.3  # of a core
LANE_BURST_S = 3.0
COUNTS_AT_ONCE = 64
KEPT_BYTES_MAX = 128 << 20  # between counts, for all elections. The latest count stays even if it is larger
SMALL_COUNTS_BYTES_MAX = 32 << 20  # for the running counts of small elections. The others share that of the recounts


class CountedTally(NamedTuple):
    """A tally and its result. The tally's sums have their rows, if these are known."""

    found: TallyResult
    result: Result


class _OpenBallots:
    """The marks of the open ballots that count. `weights` has the weight of all ballots with the same marks."""

    def __init__(self, *, revote: bool) -> None:
        self.weights: Counter[bytes] = Counter()
        self._last: dict[bytes, bytes | None] | None = {} if revote else None  # by voter; None for a sealed ballot

    def bytes_count(self, marks_count: int) -> int:
        """About the memory that this takes, if a ballot has so many marks."""
        return (len(self.weights) + len(self._last or ())) * _item_bytes(marks_count)

    def add(self, records: Iterable[bytes], weight_of: Callable[[bytes], int]) -> None:
        """Add the next packed records of the log. `weight_of` gives a voter's weight, which never changes."""
        for voter, _, _, kind, content in map(unpack_record, records):
            marks = open_marks(kind, content)
            weight = weight_of(voter)
            if marks is not None:
                self.weights[marks] += weight
            if self._last is not None:
                if (before := self._last.get(voter)) is not None:
                    self.weights[before] -= weight
                    if not self.weights[before]:
                        del self.weights[before]
                self._last[voter] = marks


def _item_bytes(marks_count: int) -> int:
    """About the memory of one item in a dictionary of `_OpenBallots`."""
    return VOTER_BYTES + sys.getsizeof(bytes(marks_count))


@dataclass(slots=True, eq=False)
class _Kept:
    """The ballots and the last result of one election. `newest` is the tally that the next count is for."""

    log: Frontier
    ballots: _OpenBallots
    newest: TallyResult
    counted: CountedTally | None = None
    task: asyncio.Task[None] | None = None
    size: int = 0  # its part of `Counts._size`


class Counts:
    """The results of elections. A secret election's rows must come with its tally; an open one's are read here."""

    def __init__(self, pool: Pool, follower: Follower, chain: ChainReader, memory: Allowance) -> None:
        """Counts of large elections borrow their bytes from `memory`."""
        self._memories = Allowance(SMALL_COUNTS_BYTES_MAX), memory
        self._logs = Logs(pool, follower, chain, follower.domain)
        self._chain = chain
        self._kept: OrderedDict[int, _Kept] = OrderedDict()  # the one that was used longest ago comes first
        self._size = 0
        self._lanes = Budget(LANE_SHARE, LANE_BURST_S), Budget(LANE_SHARE, LANE_BURST_S)
        self._slots = FairSlots(COUNTS_AT_ONCE)
        self._tasks: set[asyncio.Task[None]] = set()

    async def stop(self) -> None:
        await cancel_and_wait(*self._tasks)

    def lane(self, tally: ProvenTally) -> Budget:
        """The budget for work that grows with an election's ballots."""
        return self._lanes[tally.log_size > SMALL_BALLOTS_MAX]

    async def result(self, found: TallyResult) -> CountedTally:
        """The result of a tally, or of a later one.

        If the ballots cannot be read or counted in time, this is the last result that was counted, and not `fresh`.
        Without one, the questions that rank or score stay uncounted in an outage. Otherwise it raises Unavailable.
        A result whose block may be lost is neither `fresh` nor `verified`.
        """
        counted = await self._counted(found)
        if self._chain.verdict.may_confirm(counted.found.tally.block_number):
            return counted
        return counted._replace(found=counted.found._replace(fresh=False, verified=False))

    async def _counted(self, found: TallyResult) -> CountedTally:
        definition = found.election.definition
        tally = found.tally
        if definition.is_summed or (definition.is_secret and not tally.sums.rows):
            return CountedTally(found, tally.result(definition))
        kept = self._use(found)
        end_s = time.monotonic() + WAIT_S
        is_slow = False
        while (counted := _usable(kept.counted, found)) is None:
            task = kept.task or self._start(kept)
            if task is not None:
                async with without_slot():
                    await asyncio.wait((task,), timeout=end_s - time.monotonic())
            if task is None or not task.done():
                is_slow = True
                break
            try:
                task.result()
            except NoValidator:
                break
        if counted is not None:
            return counted
        if kept.counted is not None:
            return kept.counted._replace(found=kept.counted.found._replace(fresh=False))
        if is_slow:
            raise Unavailable("counting", "The gateway is still counting the election's ballots: ask again.")
        return CountedTally(found._replace(fresh=False), tally.result(definition))

    def _use(self, found: TallyResult) -> _Kept:
        id_ = found.election.id
        definition = found.election.definition
        if (kept := self._kept.get(id_)) is None:
            kept = self._kept[id_] = _Kept(Frontier(), _OpenBallots(revote=definition.revote), found)
        self._kept.move_to_end(id_)
        if found.tally.block_number >= kept.newest.tally.block_number:
            kept.newest = found
        if not kept.size:
            self._make_room_for(kept)
        return kept

    def _make_room_for(self, kept: _Kept) -> None:
        """Measure what is kept of an election, and forget the least recently used others until all fit."""
        rows = () if kept.counted is None else kept.counted.found.tally.sums.rows
        election = kept.newest.election
        size = (100 + sum(len(question.weights) for question in rows)) * ROW_BYTES  # 100 stand for the result
        size += kept.ballots.bytes_count(election.stored.marks_count)
        if self._kept.get(election.id) is not kept:  # it was forgotten while its caller waited
            return
        self._size += size - kept.size
        kept.size = size
        while self._size > KEPT_BYTES_MAX:  # a count that is under way stays, or a second one could begin beside it
            idle = (id_ for id_, other in self._kept.items() if other.task is None and other is not kept)
            if (oldest := next(idle, None)) is None:
                break
            self._size -= self._kept.pop(oldest).size

    def _start(self, kept: _Kept) -> asyncio.Task[None] | None:
        """Start a count, unless the caller has started too many."""
        if not self._slots.take(client := CLIENT.get()):
            return None

        def forget(task: asyncio.Task[None]) -> None:
            self._slots.give_back(client)
            self._tasks.discard(task)
            kept.task = None
            mark_retrieved(task)

        task = kept.task = asyncio.create_task(self._count_within_budget(kept))
        task.add_done_callback(forget)
        self._tasks.add(task)
        return task

    async def _count_within_budget(self, kept: _Kept) -> None:
        """Wait for the memory that the new ballots may need. A result is never refused: a huge count runs alone."""
        found = kept.newest
        added = max(found.tally.log_size - kept.log.size, 0)
        needed = rows_bytes(found.election.definition, added) + added * _item_bytes(found.election.stored.marks_count)
        memory = self._memories[found.tally.log_size > SMALL_BALLOTS_MAX]
        async with memory.borrow(min(needed, memory.total), None):  # callers have a deadline of their own
            try:
                await self._count(kept, found)
            finally:
                self._make_room_for(kept)

    async def _count(self, kept: _Kept, found: TallyResult) -> None:
        definition = found.election.definition
        tally = found.tally
        lane = self.lane(found.tally)
        if not definition.is_secret:
            voters = await self._chain.voters(found.election.id, tally.roll) if definition.roll else None
            pages = self._logs.records(found.election.id, tally.log_size, tally.log_root, kept.log)
            records = [b""]
            while records:
                async with lane:
                    began_s = time.monotonic()
                    records = await anext(pages, [])
                    kept.ballots.add(records, (lambda _: 1) if voters is None else voters.weight_of)
                    lane.spend(time.monotonic() - began_s)
        tally, result = await lane.run(lambda: _result(definition, tally, kept.ballots))
        kept.counted = CountedTally(found._replace(tally=tally), result)


def _result(definition: Definition, tally: ProvenTally, ballots: _OpenBallots) -> tuple[ProvenTally, Result]:
    """The tally with its rows, and its result. The rows are sorted, so that their order says nothing about voters."""
    rows = tally.sums.rows or rows_of(definition.questions, ballots.weights)
    rows = tuple(
        question._replace(weights={row: question.weights[row] for row in sorted(question.weights)}) for question in rows
    )
    tally = replace(tally, sums=tally.sums._replace(rows=rows))
    return tally, tally.result(definition)


def _usable(counted: CountedTally | None, found: TallyResult) -> CountedTally | None:
    """The result to show for a tally, if one that was counted is later or has the same inputs."""
    if counted is None:
        return None
    known = counted.found.tally
    tally = found.tally
    if _inputs(known) == _inputs(tally):
        with_rows = replace(tally, sums=tally.sums._replace(rows=known.sums.rows))
        return counted._replace(found=found._replace(tally=with_rows))
    if known.block_number > tally.block_number:  # it was counted for another request, whose freshness says nothing here
        return counted._replace(found=counted.found._replace(fresh=found.fresh))
    return None


def _inputs(tally: ProvenTally) -> tuple[object, ...]:
    return tally.log_size, tally.roll.weight, tally.state is ElectionState.CANCELLED
