"""Writes down what happens in a simulated network, for its report. It never changes the course of a run."""

from collections.abc import Mapping

from chain.contracts.elections.storage import read_log
from laboratory.heights import TracedHeights
from laboratory.plan import Plan
from laboratory.record import Accusation, HeightSample, Period, RunRecord
from laboratory.sim.clock import WALL_START_S
from laboratory.sim.foundation import ELECTION
from laboratory.sim.invariants import InvariantChecker
from laboratory.sim.scheduler import Scheduler
from node.consensus.evidence import Evidence
from node.monitoring.trace import Trace
from node.storage.ledger import Ledger

WARM_UP_US = 1_500_000  # by then all nodes have started, and are connected
LATE_HEIGHTS = 16  # a height's trace is taken this many heights later, so that it has the late messages
STAND_IN = (
    "The validators ran the real code on simulated clocks, links and disks. The gateway is a stand-in without a "
    "journal: it never answers `pending`, and after a kill its voters send their ballots again."
)


class Recorder:
    """Fills `record`. `names` maps the nodes' addresses to their names. The plan's time begins at `origin_us`."""

    def __init__(self, plan: Plan, scheduler: Scheduler, checker: InvariantChecker, names: Mapping[bytes, str]) -> None:
        self._scheduler = scheduler
        self._names = names
        self._traces: dict[str, tuple[bytes, Trace, Ledger]] = {}  # by the name of a running node
        self.is_tracing = False
        self._no_quorum_since_s: float | None = None
        self.origin_us = 0 if plan.cold_start else WARM_UP_US
        traces = TracedHeights(lambda height: {f"0x{one.hex()}": names[one] for one in checker.set_model.at(height)})
        self.record = RunRecord("sim", plan, plan.nodes[: plan.validators], traces, notes=[STAND_IN])

    def now_s(self) -> float:
        """The plan's time."""
        return (self._scheduler.now_us - self.origin_us) / 1e6

    def started(self, name: str, address: bytes, ledger: Ledger) -> Trace | None:
        """Note a node's start, and return the trace for it to keep. A twin keeps none: it would share a lane."""
        self._note_head(name, ledger)
        if not self.is_tracing or self._names[address] != name:
            return None
        trace = Trace(address, lambda: WALL_START_S * 1000 + self._scheduler.now_us // 1000)
        self._traces[name] = address, trace, ledger
        return trace

    def final(self, name: str, ledger: Ledger, height: int) -> None:
        """Note that a node has a new final block."""
        self._note_head(name, ledger)
        self._take_traces(name, range(height - LATE_HEIGHTS, height - LATE_HEIGHTS + 1))
        if self.now_s() < 0:
            self.record.traces.first = height + 1

    def note_quorum(self, has_quorum: bool) -> None:
        """Note whether there is a quorum now."""
        now_s = self.now_s()
        since_s = self._no_quorum_since_s
        if has_quorum:
            self._no_quorum_since_s = None
            if since_s is not None and since_s < now_s:
                self.record.without_quorum.append(Period(since_s, now_s))
        elif since_s is None and now_s >= 0:
            self._no_quorum_since_s = now_s

    def accused(self, name: str, evidence: Evidence) -> None:
        """Note the evidence that an honest node has found."""
        statement = evidence.first.statement
        byzantine = self._names[evidence.validator]
        if not self.record.evidence:
            self.record.traces.marked[statement.height] = f"where {byzantine} was first caught"
        self.record.evidence.append(Accusation(byzantine, statement.height, statement.round, statement.kind.name, name))

    def ended(self, name: str) -> None:
        """Take the last traces of a node that ends."""
        if name in self._traces:
            height = self._traces[name][2].head.number
            self._take_traces(name, range(height - LATE_HEIGHTS + 1, height + 2))
            del self._traces[name]

    def finish(self) -> RunRecord:
        """The record, at the end of the run."""
        for name in list(self._traces):
            self.ended(name)
        self.note_quorum(True)  # ends a period that is still open
        self.record.ended_s = max(0.0, self.now_s())
        return self.record

    def _note_head(self, name: str, ledger: Ledger) -> None:
        if self.is_tracing:
            record = self.record
            at_s = max(0.0, self.now_s())
            record.heights.append(HeightSample(at_s, name, ledger.head.number))
            record.disks[name] = ledger.head.number, (ballots := read_log(ledger.state(), ELECTION)[0])
            if not record.counted or ballots > record.counted[-1][1]:
                record.counted.append((at_s, ballots))

    def _take_traces(self, name: str, heights: range) -> None:
        if name in self._traces:
            address, trace, _ = self._traces[name]
            for height in heights:
                self.record.traces.add(f"0x{address.hex()}", trace.view(height))
