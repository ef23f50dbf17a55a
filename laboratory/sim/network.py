"""Simulates the sessions between processes, and delays, throttles, drops, duplicates or holds back their messages.

This network is less reliable than TCP: even within a session, messages may be lost, repeated and reordered.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Protocol

from chain.rules import NEWEST
from laboratory.plan import LinkQuality
from laboratory.sim.scheduler import Scheduler
from laboratory.sim.wire import Line, WireEnd
from node.consensus import link_quality as measured
from node.p2p.events import Connected, Disconnected, FrameReceived, PeerEvent, PeerInfo, Transit
from node.p2p.kinds import URGENT_KINDS, FrameKind

DEAD_PEER_US = 5_000_000  # a silent session ends after this time
REDIAL_US = (5_000, 1_000_000)  # the time until two processes connect (again)
HELD_MAX = 2_000
_UNMEASURED = measured.Link()
Link = tuple[int, int]  # (index of the sending machine, index of the receiving machine)
Throttle = tuple[set[int], float]  # machines, and the Mbit/s of each link of any of them, in each direction


class SimEndpoint(Protocol):
    """The part of a process that the network uses."""

    machine_index: int
    address: bytes
    is_running: bool
    is_paused: bool

    def now_ms(self) -> int: ...

    def hear(self, event: PeerEvent) -> None: ...


@dataclass(eq=False)
class _Side:
    process: SimEndpoint
    wire: WireEnd | None = None
    is_open: bool = False  # True from the `Connected` event until the `Disconnected` event
    # The arrival time of the last message to this side, for the urgent lane (True) and the other lane (False).
    last_us: dict[bool, int] = field(default_factory=dict)
    held: list[FrameReceived] = field(default_factory=list)  # incoming messages held while the link is cut
    early: list[FrameReceived] = field(default_factory=list)  # messages that arrived before `Connected`


class SimSession:
    """One connection between two processes. The two sides learn of its beginning and its end at different times."""

    def __init__(self, first: _Side, second: _Side) -> None:
        self.sides = (first, second)
        self.is_over = False

    def side_of(self, process: SimEndpoint) -> _Side:
        return self.sides[0] if self.sides[0].process is process else self.sides[1]

    def other(self, process: SimEndpoint) -> _Side:
        return self.sides[1] if self.sides[0].process is process else self.sides[0]


class SimNetwork:
    """The network of all running processes. Links are between machines, and can be cut in one direction."""

    def __init__(self, scheduler: Scheduler, random: Random, link_quality: LinkQuality, *, has_wires: bool) -> None:
        """`has_wires` runs the nodes' real sessions, which costs time. Only then are links throttled and measured."""
        self.has_wires = has_wires
        self.sent_bytes = 0  # on all wires
        self.timeouts: list[str] = []  # the reasons for which sessions have given up
        self.link_quality = link_quality
        self._scheduler = scheduler
        self._random = random
        self._processes: dict[SimEndpoint, list[SimSession]] = {}  # each running process, and its sessions
        self._sessions: list[SimSession] = []
        self._cuts: dict[Link, int] = {}  # link → the number of active faults on that link
        self.delays: list[tuple[set[int], int]] = []  # machines, and the µs added once to each link of any of them
        self.throttles: list[Throttle] = []
        self.is_lost: Callable[[bytes, bytes, bytes], bool] | None = None  # (sender, receiver, payload) → is lost

    # -- processes -----------------------------------------------------------------------------------------------

    def join(self, process: SimEndpoint) -> None:
        """Add a process that has just started, and begin to connect it to all other processes."""
        self._processes[process] = []
        for other in self._processes:
            self._dial_later(process, other)

    def leave(self, process: SimEndpoint, *, silently: bool) -> None:
        """Remove a process that has ended. Its peers notice quickly, or only after a timeout if `silently` is set."""
        for session in self._processes.pop(process):
            session.side_of(process).is_open = False
            delay_us = DEAD_PEER_US if silently else self._random.randint(100, 50_000)
            self._end(session, delay_us)

    def peers_of(self, process: SimEndpoint) -> list[bytes]:
        """The addresses of the peers that this process believes it is connected to."""
        return [
            session.other(process).process.address
            for session in self._sessions_of(process)
            if session.side_of(process).is_open
        ]

    def paused(self, process: SimEndpoint) -> None:
        """Record that a process is paused: its peers close their sessions after a timeout."""
        for session in self._sessions_of(process):
            self._scheduler.after(DEAD_PEER_US, lambda session=session: self._end_if_paused(session, process))  # type: ignore[misc]

    def part(self, first: SimEndpoint, second: SimEndpoint) -> None:
        """End the session between two processes, if there is one."""
        for session in self._sessions_of(first):
            if session.other(first).process is second:
                self._end(session, 0)

    # -- links ---------------------------------------------------------------------------------------------------

    def cut(self, links: Iterable[Link]) -> None:
        """Cut these links. A link works again once each `cut` of it has been undone by a call to `heal`."""
        for link in links:
            self._cuts[link] = self._cuts.get(link, 0) + 1
        for session in self._sessions:
            if self._is_cut(session):
                delay_us = DEAD_PEER_US + self._random.randint(0, 500_000)
                self._scheduler.after(delay_us, lambda session=session: self._end_if_cut(session))  # type: ignore[misc]

    def heal(self, links: Iterable[Link]) -> None:
        """Undo one `cut` of these links, and deliver the messages that were held."""
        for link in links:
            self._cuts[link] -= 1
        for session in self._sessions:
            for side in session.sides:
                sender = session.other(side.process).process
                if side.held and not self._cuts.get((sender.machine_index, side.process.machine_index)):
                    held, side.held = side.held, []
                    for frame in held:
                        self._transmit(session, side, frame)

    def mbit_s(self, first: int, second: int) -> float:
        """The bandwidth between the machines with these indexes: that of their lowest throttle, or infinity."""
        return min((mbit_s for machines, mbit_s in self.throttles if machines & {first, second}), default=math.inf)

    def delay_us(self, first: int, second: int) -> int:
        """The sum of the delays between the machines with these indexes, one way."""
        return sum(added_us for machines, added_us in self.delays if first in machines or second in machines)

    def link(self, process: SimEndpoint, peer: bytes) -> measured.Link:
        """The figures that a process has measured of its link to a peer."""
        for session in self._sessions_of(process) if self.has_wires else ():
            if session.other(process).process.address == peer and (wire := session.side_of(process).wire):
                return wire.link()
        return _UNMEASURED

    def reset(self) -> None:
        """End every session, so that processes stop waiting for lost messages."""
        for session in list(self._sessions):
            self._end(session, 0)

    def is_fully_connected(self) -> bool:
        """Whether every running process believes that it is connected to all the others."""
        count = len(self._processes)
        return sum(len(self.peers_of(process)) for process in self._processes) == count * (count - 1)

    def reaches(self, sender: SimEndpoint, receiver: SimEndpoint) -> bool:
        """Whether no cut keeps a process from hearing another. While the way back is cut, no new session can begin."""
        if self._cuts.get((sender.machine_index, receiver.machine_index)):
            return False
        if self._cuts.get((receiver.machine_index, sender.machine_index)):
            return receiver.address in self._live_peers(sender)
        return True

    def _is_cut(self, session: SimSession) -> bool:
        first, second = (side.process.machine_index for side in session.sides)
        return bool(self._cuts.get((first, second)) or self._cuts.get((second, first)))

    # -- sessions ------------------------------------------------------------------------------------------------

    def _sessions_of(self, process: SimEndpoint) -> list[SimSession]:
        return list(self._processes.get(process, ()))

    def _dial_later(self, first: SimEndpoint, second: SimEndpoint) -> None:
        if first.address != second.address:
            self._scheduler.after(self._random.randint(*REDIAL_US), lambda: self._dial(first, second))

    def _dial(self, first: SimEndpoint, second: SimEndpoint) -> None:
        if not (first.is_running and second.is_running):
            return
        if any(session.other(first).process is second and not session.is_over for session in self._sessions_of(first)):
            return
        first_index = first.machine_index
        second_index = second.machine_index
        cut = self._cuts.get((first_index, second_index)) or self._cuts.get((second_index, first_index))
        busy = second.address in self._live_peers(first) or first.address in self._live_peers(second)
        if cut or busy or first.is_paused or second.is_paused:
            self._dial_later(first, second)
            return
        for process, peer in ((first, second), (second, first)):  # end each side's older session first
            self._forget_old(process, peer.address)
        session = SimSession(_Side(first), _Side(second))
        if self.has_wires:
            self._lay_wire(session)
        self._sessions.append(session)
        for side in session.sides:
            self._processes[side.process].append(session)
            self._scheduler.after(self._random.randint(0, 5_000), lambda side=side: self._open(session, side))  # type: ignore[misc]

    def _lay_wire(self, session: SimSession) -> None:
        def count(bytes_count: int) -> None:
            self.sent_bytes += bytes_count

        def give_up(reason: str) -> None:
            self.timeouts.append(reason)
            self._end(session, 0)

        def hear(side: _Side, kind: FrameKind, payload: bytes, transit: Transit) -> None:
            sender = session.other(side.process).process
            self._transmit(session, side, FrameReceived(sender.address, kind, payload, transit))

        first, second = session.sides
        ends = first.process.machine_index, second.process.machine_index
        mbit_s = partial(self.mbit_s, *ends)
        delay_us = partial(self.delay_us, *ends)
        line = Line(self._scheduler, mbit_s, delay_us, lambda: session.is_over, count, give_up)
        first.wire = WireEnd(line, first.process.now_ms, partial(hear, first))
        second.wire = WireEnd(line, second.process.now_ms, partial(hear, second))
        first.wire.connect(second.wire)
        second.wire.connect(first.wire)

    def _live_peers(self, process: SimEndpoint) -> list[bytes]:
        sessions = [session for session in self._sessions_of(process) if not session.is_over]
        return [session.other(process).process.address for session in sessions]

    def _forget_old(self, process: SimEndpoint, peer: bytes) -> None:
        for session in self._sessions_of(process):
            if session.other(process).process.address == peer:
                self._close(session, session.side_of(process), "replaced by another connection between these two nodes")

    def _open(self, session: SimSession, side: _Side) -> None:
        if session.is_over or not side.process.is_running:
            return
        side.is_open = True
        peer = session.other(side.process).process.address
        info = PeerInfo(peer, "", "", "out", 0, 0, 0, None, NEWEST)
        side.process.hear(Connected(peer, info))
        early, side.early = side.early, []
        for frame in early:
            self._deliver(session, side, frame)

    def _end_if_cut(self, session: SimSession) -> None:
        if not session.is_over and self._is_cut(session):
            self._end(session, 0)

    def _end_if_paused(self, session: SimSession, process: SimEndpoint) -> None:
        if not session.is_over and process.is_paused:
            self._end(session, 0)

    def _end(self, session: SimSession, delay_us: int) -> None:
        """End a session. Each side that is still connected notices within about `delay_us`."""
        if session.is_over:
            return
        session.is_over = True
        for side in session.sides:
            if side.is_open:
                after_us = delay_us + self._random.randint(0, 2_000)
                self._scheduler.after(after_us, lambda side=side: self._close(session, side, "gone"))  # type: ignore[misc]
        self._forget_if_closed(session)
        self._dial_later(session.sides[0].process, session.sides[1].process)

    def _close(self, session: SimSession, side: _Side, reason: str) -> None:
        if side.is_open:
            side.is_open = False
            side.process.hear(Disconnected(session.other(side.process).process.address, reason))
        if session.is_over:
            self._forget_if_closed(session)

    def _forget_if_closed(self, session: SimSession) -> None:
        if session in self._sessions and not any(side.is_open for side in session.sides):
            self._sessions.remove(session)
            for side in session.sides:
                if side.process in self._processes:
                    self._processes[side.process].remove(session)

    # -- messages ------------------------------------------------------------------------------------------------

    def transmit(self, sender: SimEndpoint, to: bytes | None, kind: FrameKind, payload: bytes) -> bool:
        """Send a message to one peer, or to all if `to` is None. Returns False if there is no session."""
        found = False
        for session in self._sessions_of(sender):
            side = session.other(sender)
            if session.side_of(sender).is_open and to in (None, side.process.address):
                if (wire := session.side_of(sender).wire) is not None:
                    found |= wire.send(kind, payload)
                else:
                    found = True
                    self._transmit(session, side, FrameReceived(sender.address, kind, payload))
        return found

    def drop(self, process: SimEndpoint, peer: bytes) -> None:
        """End a process's session with a peer."""
        for session in self._sessions_of(process):
            if session.other(process).process.address == peer:
                self._end(session, 0)

    def _hold(self, side: _Side, frame: FrameReceived) -> None:
        if len(side.held) < HELD_MAX:
            side.held.append(frame)

    def _transmit(self, session: SimSession, side: _Side, frame: FrameReceived) -> None:
        """Bring a message to `side`, after it has crossed the wire if there is one."""
        if self._cuts.get((session.other(side.process).process.machine_index, side.process.machine_index)):
            self._hold(side, frame)
            return
        random = self._random
        link_quality = self.link_quality
        kind = frame.kind
        payload = frame.payload
        loss = link_quality.loss
        if kind is FrameKind.CONSENSUS:  # the payload is msgpack [[step, …], …], so byte 2 is the step
            loss = max(loss, {2: link_quality.prepare_loss, 3: link_quality.commit_loss}.get(payload[2], 0.0))
            ends = session.other(side.process).process.address, side.process.address
            if self.is_lost is not None and self.is_lost(*ends, payload):
                return
        if session.is_over or (loss and random.random() < loss):
            return
        indexes = (side.process.machine_index, session.other(side.process).process.machine_index)
        copies = 2 if link_quality.duplication and random.random() < link_quality.duplication else 1
        for _ in range(copies):
            delay_us = 200 + int(random.expovariate(1.0) * link_quality.jitter_us)
            if link_quality.spike and random.random() < link_quality.spike:
                delay_us *= 100
            delay_us += 0 if self.has_wires else self.delay_us(*indexes)
            if link_quality.in_order:
                lane = kind in URGENT_KINDS
                arrival_us = max(self._scheduler.now_us + delay_us, side.last_us.get(lane, 0))
                side.last_us[lane] = arrival_us
                delay_us = arrival_us - self._scheduler.now_us
            self._scheduler.after(delay_us, lambda: self._deliver(session, side, frame))

    def _deliver(self, session: SimSession, side: _Side, frame: FrameReceived) -> None:
        sender = session.other(side.process).process
        if session.is_over or not side.process.is_running:
            return
        if self._cuts.get((sender.machine_index, side.process.machine_index)):
            self._hold(side, frame)
        elif not side.is_open:
            side.early.append(frame)
        else:
            side.process.hear(frame)


class SimPeers:
    """The simulated `Peers` of one process. Calls `watch` before each send, and `on_drop` before it drops a peer."""

    def __init__(
        self,
        network: SimNetwork,
        process: SimEndpoint,
        watch: Callable[[FrameKind, bytes], None],
        on_drop: Callable[[bytes, str], None],
    ) -> None:
        self._network = network
        self._process = process
        self._watch = watch
        self._on_drop = on_drop

    def send(self, peer: bytes, kind: FrameKind, payload: bytes) -> bool:
        self._watch(kind, payload)
        return self._network.transmit(self._process, peer, kind, payload)

    def broadcast(self, kind: FrameKind, payload: bytes) -> None:
        self._watch(kind, payload)
        self._network.transmit(self._process, None, kind, payload)

    def link(self, peer: bytes) -> measured.Link:
        return self._network.link(self._process, peer)

    def drop(self, peer: bytes, reason: str) -> None:
        self._on_drop(peer, reason)
        self._network.drop(self._process, peer)
