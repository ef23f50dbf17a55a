"""Tracers that record a transaction's instructions or its calls. They are modelled on geth's tracers."""

from dataclasses import dataclass, field
from typing import NamedTuple

from chain.evm.frame import Frame, FramelessCall, FrameStatus
from chain.evm.opcodes import INSTRUCTIONS
from chain.receipt import EventLog

ITEMS_MAX = 500_000  # size limit of a trace, in words of stack, memory, storage, call data, output and event logs


class TraceTooLong(Exception):
    """The trace exceeds ITEMS_MAX, the size limit for one RPC response."""


class TraceSize:
    """The size of the traces in one response. The tracers of all transactions of a block share it."""

    def __init__(self) -> None:
        self._items_count = 0

    def add(self, items_count: int, *contents: bytes | bytearray | memoryview) -> None:
        """Count some items, and one more for each word of `contents`. Raises TraceTooLong."""
        self._items_count += items_count + sum(map(len, contents)) // 32
        if self._items_count > ITEMS_MAX:
            raise TraceTooLong


@dataclass(frozen=True, slots=True)
class TraceChoice:
    """The options of a trace. If `calls` is set, it lists calls. Otherwise, it lists instructions.

    `inner_calls` and `event_logs` apply to calls. The other fields apply to instructions: they select the data that is
    shown for each one, and `steps_max` is how many are recorded.
    """

    calls: bool = False
    inner_calls: bool = True
    event_logs: bool = False
    stack: bool = True
    memory: bool = False
    storage: bool = True
    return_data: bool = False
    steps_max: int = ITEMS_MAX


class TracedStep(NamedTuple):
    """One executed instruction.

    `gas` is the gas left before the instruction. `cost` includes any gas that the instruction passes on to a call.
    """

    pc: int
    name: str
    gas: int
    cost: int
    depth: int
    stack: tuple[int, ...]
    memory: bytes
    storage: dict[int, int]
    return_data: bytes
    refund: int
    error: str = ""


class StepTracer:
    """Records every instruction, with the requested parts of its frame. Raises TraceTooLong."""

    sees_instructions = True

    def __init__(self, choice: TraceChoice, size: TraceSize) -> None:
        self.steps: list[TracedStep] = []
        self._choice = choice
        self._size = size
        self._slots: dict[bytes, dict[int, int]] = {}
        self._before: TracedStep | None = None

    def enter(self, frame: Frame) -> None:
        """Do nothing: only instructions are recorded."""

    def frameless(self, frame: Frame, call: FramelessCall) -> None:
        """Do nothing: only instructions are recorded."""

    def before(self, frame: Frame, pc: int) -> None:
        """Record the frame before the instruction."""
        choice = self._choice
        stack = frame.stack
        if len(self.steps) >= choice.steps_max:
            self._before = None
            return
        name = INSTRUCTIONS[frame.code[pc] if pc < len(frame.code) else 0].name
        storage: dict[int, int] = {}
        if choice.storage and stack and name in ("SLOAD", "SSTORE"):
            slots = self._slots.setdefault(frame.address, {})
            if name == "SLOAD":
                slots[stack[-1]] = frame.execution.state.storage(frame.address, stack[-1])
            elif len(stack) > 1:
                slots[stack[-1]] = stack[-2]
            storage = dict(slots)
        memory = bytes(frame.memory) if choice.memory else b""
        returned = frame.returned if choice.return_data else b""
        shown = tuple(stack) if choice.stack else ()
        self._size.add(4 + len(shown) + len(storage), memory, returned)
        self._before = TracedStep(pc, name, frame.gas, 0, frame.depth + 1, shown, memory, storage, returned, 0)

    def after(self, frame: Frame, error: str) -> None:
        """Record the gas that the instruction took. As in geth, the refund includes the instruction's own."""
        if self._before is not None:
            cost = self._before.gas - frame.gas
            refund = frame.execution.counters["refund"]
            self.steps.append(self._before._replace(cost=cost, refund=refund, error=error))

    def leave(self, frame: Frame) -> None:
        """Do nothing: only instructions are recorded."""


class TracedLog(NamedTuple):
    """An event log. `number` is its index in the transaction. `position` counts the calls that its emitter had made."""

    log: EventLog
    number: int
    position: int


@dataclass(slots=True)
class TracedCall:
    """A call or a creation, and the calls that it made. As in geth, `to` is the account whose code runs.

    `event_logs` are those that the call's own code emitted, even if a caller's failure undid them later.
    """

    kind: str
    caller: bytes
    to: bytes
    value: int
    gas: int
    data: bytes
    gas_used: int = 0
    output: bytes = b""
    error: str = ""
    event_logs: list[TracedLog] = field(default_factory=list)
    calls: list["TracedCall"] = field(default_factory=list)


class CallTracer:
    """Records the calls as a tree. `top` stays None if no frame runs. Raises TraceTooLong."""

    sees_instructions = False

    def __init__(self, choice: TraceChoice, size: TraceSize) -> None:
        self.top: TracedCall | None = None
        self._choice = choice
        self._size = size
        self._open: list[TracedCall | None] = []  # None stands for a call that is not recorded
        self._logs_count = 0  # how many of the transaction's event logs are assigned to their calls

    def enter(self, frame: Frame) -> None:
        """Record a new call as a child of the call that is currently running."""
        call = None
        if self._choice.inner_calls or not self._open:
            data = frame.code if frame.is_creation else bytes(frame.data)
            caller = frame.address if frame.kind == "DELEGATECALL" else frame.caller
            call = TracedCall(frame.kind, caller, frame.code_address, frame.value, frame.gas, data)
        self._add(frame, call)
        self._open.append(call)

    def frameless(self, frame: Frame, call: FramelessCall) -> None:
        """Record the call as a child of the call that is currently running."""
        if self._choice.inner_calls:
            kind, to, value, gas, data, error, gas_used = call
            self._add(frame, TracedCall(kind, frame.address, to, value, gas, data, gas_used, error=error))

    def before(self, frame: Frame, pc: int) -> None:
        """Do nothing: only calls are recorded."""

    def after(self, frame: Frame, error: str) -> None:
        """Do nothing: only calls are recorded."""

    def leave(self, frame: Frame) -> None:
        """Record the result of the call that has just ended."""
        self._assign_logs(frame)
        if (call := self._open.pop()) is not None:
            self._size.add(0, frame.output)
            call.gas_used = call.gas - frame.gas
            call.output = frame.output
            if frame.status is not FrameStatus.SUCCEEDED:
                call.error = frame.reason or frame.status.value

    def _add(self, frame: Frame, call: TracedCall | None) -> None:
        self._assign_logs(frame)
        if call is None:
            return
        self._size.add(8, call.data)
        if not self._open:
            self.top = call
        elif (parent := self._open[-1]) is not None:
            parent.calls.append(call)

    def _assign_logs(self, frame: Frame) -> None:
        """Give the running call the event logs that were emitted since a call last began or ended."""
        logs = frame.execution.event_logs
        if self._choice.event_logs and self._open and (call := self._open[-1]) is not None:
            for number in range(self._logs_count, len(logs)):
                self._size.add(4 + len(logs[number].topics), logs[number].data)
                call.event_logs.append(TracedLog(logs[number], number, len(call.calls)))
        self._logs_count = len(logs)
