"""Visits every order of messages, timeouts and restarts at one height, breadth first, so that traces are shortest.

The network is the set of all messages that were ever sent: each may arrive at any time, again, or never. Similar
validators and messages are merged, so the real engine runs only once for each pair of a validator and a batch. A batch
after which a validator has made no progress is undone. Because of this merging and batching, **the search is no
proof.** Nor does it cover malformed messages, catching up, or the runtime: the simulator does. It judges progress only
after a recovery, where validators have locks.
"""

import io
import pickle
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from itertools import combinations
from typing import NamedTuple, TypeAlias

from chain.finality import MessageKind as Kind
from tests.search.adversary import Topic, batches, gist, sender_of, topic_of
from tests.search.progress import STALL, settles
from tests.search.scenario import Delivery, Loss, Restart, Scenario, Step, finals_of
from tests.search.validator import Said, Validator
from tests.support.node.engines import Signers

PROGRESS_STATES = 50_000
KINDS = (None, Kind.ROUND_CHANGE, Kind.PROPOSAL, Kind.PREPARE, Kind.COMMIT)  # votes are tried last
Move: TypeAlias = tuple[Step, Validator, int]  # a step, the validator after it, and the messages that this has sent


class State(NamedTuple):
    validators: tuple[Validator, ...]  # the honest ones; these objects never change
    sent: int  # bit n is set if message n has been sent
    before_loss: frozenset[bytes] | None = None  # the blocks that were final at the loss; None until then


@dataclass(frozen=True)
class Outcome:
    """`broken` is "" if all states were visited, and none breaks a promise. In `decided` of them, a block was final."""

    states: int
    decided: int
    broken: str = ""
    trace: tuple[str, ...] = ()


class _Copier(pickle.Pickler):
    """Makes copies of a validator, which share its immutable parts. That is many times as fast as `deepcopy`."""

    def __init__(self, validator: Validator) -> None:
        self._shared: list[object] = []
        super().__init__(file := io.BytesIO())
        self.dump(validator)
        self._data = file.getvalue()
        self.clear_memo()

    def persistent_id(self, value: object) -> int | None:
        is_frozen = getattr(getattr(value, "__dataclass_params__", None), "frozen", False)
        if not (is_frozen or callable(value) or isinstance(value, Signers)):
            return None
        self._shared.append(value)
        return len(self._shared) - 1

    def copy(self) -> Validator:
        reader = _Reader(io.BytesIO(self._data))
        reader.shared = self._shared
        validator: Validator = reader.load()
        return validator


class _Reader(pickle.Unpickler):
    shared: list[object]

    def persistent_load(self, number: int) -> object:
        return self.shared[number]


class Explorer:
    """The search of one scenario."""

    def __init__(self, scenario: Scenario) -> None:
        self._scenario = scenario
        self._validators: dict[Hashable, Validator] = {}
        self._progress: dict[Validator, Hashable] = {}
        self._of_topic = {kind: defaultdict[Topic, int](int) for kind in KINDS}  # sets of messages, as in `State.sent`
        self._of_sender = defaultdict[bytes, int](int)
        self._numbers: dict[Hashable, int] = {}
        self._messages: list[Said] = []
        self._settled: set[Hashable] = set()  # the validators' rounds and locks from which progress was seen
        self._copier = cache(_Copier)
        for name in ("_judge", "_start", "_start_after_loss", "_deliveries", "_try_topic", "_deliver", "_lies"):
            setattr(self, name, cache(getattr(self, name)))  # these caches end with the search

    def run(self, on_progress: Callable[[int], None] = lambda _states: None) -> Outcome:
        """Search until a promise is broken. Raises AssertionError if plain engines do not break it in the same way."""
        validators, sent = zip(*(self._start(index, None) for index in self._scenario.honest), strict=True)
        first = State(validators, sum(sent))
        came_from: dict[State, tuple[State, Step] | None] = {first: None}
        queue, decided = deque([first]), 0
        while queue:
            for step, state in self._successors(before := queue.popleft()):
                if state in came_from:
                    continue
                finals = finals_of(state.validators)
                if broken := self._judge(state.sent, finals, state.before_loss) or self._judge_progress(state):
                    trace = [step]
                    while (link := came_from[before]) is not None:
                        before = link[0]
                        trace.insert(0, link[1])
                    lines = tuple(map(self._scenario.describe, trace))
                    is_replayed = broken == STALL or self._scenario.replay(trace) == broken
                    assert is_replayed, f"the search merges too much; no replay of {lines}"
                    return Outcome(len(came_from), decided, broken, lines)
                if self._has_decided(before, state):
                    decided += 1
                    # A right decision changes nothing for the others, unless it is the first, and a loss follows.
                    if not self._scenario.lost or state.before_loss is not None or finals_of(before.validators):
                        continue
                came_from[state] = (before, step)
                queue.append(state)
                if len(came_from) % PROGRESS_STATES == 0:
                    on_progress(len(came_from))
        return Outcome(len(came_from), decided)

    @staticmethod
    def _has_decided(before: State, after: State) -> bool:
        return any(new.final and not old.final for old, new in zip(before.validators, after.validators, strict=True))

    def _successors(self, state: State) -> Iterator[tuple[Step, State]]:
        validators, sent, before_loss = state
        may_restart = sum(each.life for each in validators) < self._scenario.restarts
        for place, validator in enumerate(validators):
            if validator.final:
                continue
            moves = self._deliveries(validator, sent)
            if may_restart:
                moves = [*moves, (Restart(validator.index), *self._start(validator.index, validator))]
            for step, after, more in moves:
                yield step, State((*validators[:place], after, *validators[place + 1 :]), sent | more, before_loss)
        if self._scenario.lost and before_loss is None:
            for victims in combinations(self._scenario.honest, self._scenario.lost):
                started = [self._start_after_loss(each, each.index in victims) for each in validators]
                left, statuses = zip(*started, strict=True)
                if not self._scenario.resumed or finals_of(left) == finals_of(validators):
                    yield Loss(victims), State(left, sum(statuses), finals_of(validators))

    def _judge(self, sent: int, finals: frozenset[bytes], before_loss: frozenset[bytes] | None) -> str:
        return self._scenario.judge(self._unpack(sent).values(), finals, before_loss or frozenset())

    def _judge_progress(self, state: State) -> str:
        scenario = self._scenario
        if not scenario.recovered or scenario.byzantine is None or finals_of(state.validators):
            return ""
        position = tuple((each.round, each.lock) for each in state.validators)
        if position in self._settled:
            return ""
        self._settled.add(position)
        copies = [self._copier(each).copy() for each in state.validators]
        return (
            ""
            if settles(scenario.signers, scenario.byzantine, copies, list(self._unpack(state.sent).values()))
            else STALL
        )

    def _start(self, index: int, before: Validator | None) -> tuple[Validator, int]:
        return self._merge(*self._scenario.start(index, before))

    def _start_after_loss(self, before: Validator, is_victim: bool) -> tuple[Validator, int]:
        return self._merge(self._scenario.start_after_loss(before.index, None if is_victim else before.disk), [])

    def _deliveries(self, validator: Validator, sent: int) -> list[Move]:
        """One delivery for each different effect: the first, which brings few votes. The others can still come."""
        sent |= self._lies(sent & ~sum(self._of_topic[Kind.COMMIT].values()))  # no lie quotes a COMMIT
        sent &= ~self._of_sender[self._scenario.signers.validators[validator.index]]
        moves = [self._deliver(validator, (), True)]
        for kind, topics in self._of_topic.items():
            for (_, round_, block_hash), messages in list(topics.items()):
                if sent & messages:
                    proposals = self._of_topic[Kind.PROPOSAL].get((Kind.PROPOSAL, round_, block_hash), 0)
                    moves += self._try_topic(validator, kind, sent & (messages | proposals * (kind is Kind.COMMIT)))
        return self._distinct(moves)

    def _try_topic(self, validator: Validator, kind: Kind | None, sent: int) -> list[Move]:
        choices = batches(kind, self._unpack(sent), self._scenario.signers.quorum)
        return self._distinct(self._deliver(validator, *each) for each in choices)

    def _distinct(self, moves: Iterable[Move | None]) -> list[Move]:
        found: dict[Hashable, Move] = {}
        for move in filter(None, moves):
            found.setdefault((self._progress[move[1]], move[2]), move)
        return list(found.values())

    def _deliver(self, validator: Validator, batch: tuple[int, ...], waits: bool) -> Move | None:
        copy, heard = self._copier(validator).copy(), tuple(self._messages[each] for each in batch)
        said = copy.take(heard, waits=waits)
        if (not said and copy.progress == self._progress[validator]) or copy.status.round > self._scenario.last_round:
            return None
        return Delivery(validator.index, heard, waits), *self._merge(copy, said)

    def _lies(self, sent: int) -> int:
        return self._pack(self._scenario.lies(list(self._unpack(sent).values())))

    def _merge(self, validator: Validator, said: list[Said]) -> tuple[Validator, int]:
        is_after_loss = validator.life > self._scenario.restarts
        sent = self._pack([*said, validator.status] if is_after_loss else said)
        merged = self._validators.setdefault((progress := validator.progress, validator.votes), validator)
        self._progress[merged] = progress
        return merged, sent

    def _pack(self, said: Iterable[Said]) -> int:
        sent = 0
        for each in said:
            number = self._numbers.setdefault(gist(each, self._scenario.signers.quorum), len(self._messages))
            if number == len(self._messages):
                self._messages.append(each)
                topic = topic_of(each)
                self._of_topic[topic[0]][topic] |= 1 << number
                self._of_sender[sender_of(each)] |= 1 << number
            sent |= 1 << number
        return sent

    def _unpack(self, sent: int) -> dict[int, Said]:
        return {number: self._messages[number] for number in range(sent.bit_length()) if sent >> number & 1}
