"""One validator of the search: the real engine and sign guard with users' settings, driven as the runtime does it."""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Protocol, TypeAlias

from chain.block import Block
from chain.finality import MessageKind, Statement
from node.consensus.engine import Engine
from node.consensus.events import (
    Built,
    EngineStatus,
    Event,
    MessageReceived,
    PeerStatus,
    Policy,
    Ready,
    Tick,
    Validated,
    WorkChanged,
)
from node.consensus.guard import create_records, replay
from node.consensus.messages import Message, SignedStatement
from tests.support.node.engines import RECOVER, Signers

Said: TypeAlias = MessageReceived | PeerStatus
LONG_MS = 10**9  # longer than any timer
TIMERS_MAX = 2  # the end of one timer may only start another


class SearchedEngine(Protocol):
    """All that the search knows of the engine. The runtime uses the same, so the engine has no code for the search."""

    @property
    def may_sign(self) -> bool: ...

    @property
    def is_new(self) -> bool: ...

    def status(self) -> EngineStatus: ...

    def step(self, *events: Event, now_ms: int) -> Ready: ...


@cache
def sign(signers: Signers, index: int, statement: Statement) -> SignedStatement:
    return signers.sign(index, statement)


@cache
def build(signers: Signers, round_: int, variant: int) -> Block:
    return signers.block(round_, salt=1_000 * variant + round_)


@dataclass(frozen=True)
class Disk:
    """The sign guard's file, and the hash of the final block of the searched height, if it is there."""

    guard: bytes
    final: bytes | None = None


def empty_disk(signers: Signers, index: int, *, lost: bool = False, resumed: bool = False) -> Disk:
    """A disk after `psephos init`, or after a restore without the guard, or after `psephos guard resume` then."""
    domain, address = signers.domain, signers.validators[index]
    guard, _ = replay(create_records(domain, address, lost=lost), domain, address)
    if resumed:
        guard.note_resumption()
    return Disk(guard.snapshot_records())


class Validator:
    """One process. `life` counts its restarts: each time, it builds other blocks."""

    def __init__(self, signers: Signers, index: int, disk: Disk, life: int) -> None:
        self.index, self.life, self.final = index, life, disk.final
        self._signers, self._address, self._file = signers, signers.validators[index], disk.guard
        self._guard, _ = replay(disk.guard, signers.domain, self._address)
        self._heard: list[MessageReceived] = []
        self._now_ms = Policy().block_interval_min_ms  # a block is due
        self._engine: SearchedEngine = Engine(
            domain=signers.domain,
            address=self._address,
            policy=Policy(),
            guard=self._guard,
            head=signers.head(),
            now_ms=0,
            recover=RECOVER,
        )
        self._run([WorkChanged(True)])

    @property
    def disk(self) -> Disk:
        return Disk(self._file, self.final)

    @property
    def status(self) -> PeerStatus:
        """Its STATUS."""
        engine, height = self._engine, self._signers.height
        if self.final:
            return PeerStatus(self._address, height, self._guard.allows(height + 1))
        return PeerStatus(self._address, height - 1, engine.may_sign, engine.status().round, engine.is_new)

    @property
    def votes(self) -> frozenset[tuple[bytes, Statement]]:
        """The PREPAREs and COMMITs that it has heard since its start, and that can still make a quorum."""
        if self.final:
            return frozenset()
        status = self._engine.status()
        open_from = status.round + (status.prepared_round == status.round)
        return frozenset(
            (each.sender, one)
            for each in self._heard
            if (one := each.message.statement).kind is MessageKind.COMMIT
            or (one.kind is MessageKind.PREPARE and one.round >= open_from)
        )

    @property
    def progress(self) -> Hashable:
        """Its promises, and how far it has come. Validators with the same progress and votes are merged."""
        status, guard = self._engine.status(), self._guard
        locks = tuple(each and (each.round, each.block.hash) for each in (guard.prepared, guard.carried))
        promised = (frozenset(guard.signed.values()), locks, guard.needs_floor, guard.floor, guard.floor_round)
        reached = (status.round, status.step, status.prepared_round, status.signs)
        return self.index, self.life, self.final or (promised, reached)

    @property
    def round(self) -> int:
        return self._engine.status().round

    @property
    def lock(self) -> tuple[int, bytes] | None:
        """The round and the hash of the block that it has prepared last."""
        prepared = self._guard.prepared
        return None if prepared is None else (prepared.round, prepared.block.hash)

    @property
    def due_in_ms(self) -> int:
        """The time until its next timer ends."""
        deadline_ms = self._engine.status().deadline_ms
        return LONG_MS if deadline_ms is None else max(0, deadline_ms - self._now_ms)

    def wait(self, duration_ms: int) -> list[Said]:
        """Let time pass. Returns what it signs then."""
        self._now_ms += duration_ms
        return self._run([Tick()])

    def take(self, heard: Sequence[Event], *, waits: bool) -> list[Said]:
        """Deliver messages at once. If it `waits`, time then passes until it signs. Returns what it has signed."""
        said = self._run(list(heard))
        for _ in range(TIMERS_MAX if waits else 0):
            if not said:
                said = self.wait(LONG_MS)
        return said

    def _run(self, events: list[Event]) -> list[Said]:
        said: list[Said] = []
        while events:
            ready = self._engine.step(*events, now_ms=self._now_ms)
            self._heard += [each for each in events if isinstance(each, MessageReceived)]
            self._file += self._guard.flush()
            messages = [Message(sign(self._signers, self.index, one.statement), one.attachments) for one in ready.sign]
            own = [MessageReceived(message, self._address) for message in messages]
            said += own
            events = [*own, *(Validated(each.block.hash, True) for each in ready.validate)]
            if (asked := ready.build) is not None:
                events.append(Built(asked.height, asked.round, build(self._signers, asked.round, self.life)))
            if ready.decided is not None:
                self.final = ready.decided.block.hash
        return said
