"""Tracers that record a transaction's instructions or its calls. They are modelled on geth's tracers."""

from dataclasses import dataclass, field
from typing import NamedTuple

from chain.evm.frame import Frame, FrameStatus
from chain.evm.opcodes import INSTRUCTIONS
from chain.receipt import EventLog

ITEMS_MAX = 500_000  # size limit of a trace, in words of stack, memory, storage and call data
CALLS_DEPTH_MAX = 100  # deeper calls are omitted from the trace, because the JSON encoder limits nesting


class TraceTooLong(Exception):
    """The trace exceeds ITEMS_MAX, the size limit for one RPC response."""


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
    error: str


class StepTracer:
    """Records every instruction, with the requested parts of its frame. Raises TraceTooLong."""

    def __init__(self, *, with_stack: bool = True, with_memory: bool = False, with_storage: bool = True) -> None:
        self.steps: list[TracedStep] = []
        self.output = b""  # the output of the outermost frame
        self._with_stack, self._with_memory, self._with_storage = with_stack, with_memory, with_storage
        self._slots: dict[bytes, dict[int, int]] = {}
        self._before: TracedStep | None = None
        self._items_count = 0

    def enter(self, frame: Frame) -> None:
        """Do nothing: only instructions are recorded."""

    def before(self, frame: Frame, pc: int) -> None:
        """Record the frame before the instruction."""
        stack = frame.stack
        name = INSTRUCTIONS[frame.code[pc] if pc < len(frame.code) else 0].name
        storage: dict[int, int] = {}
        if self._with_storage and stack and name in ("SLOAD", "SSTORE"):
            slots = self._slots.setdefault(frame.address, {})
            if name == "SLOAD":
                slots[stack[-1]] = frame.execution.state.storage(frame.address, stack[-1])
            elif len(stack) > 1:
                slots[stack[-1]] = stack[-2]
            storage = dict(slots)
        memory = bytes(frame.memory) if self._with_memory else b""
        shown = tuple(stack) if self._with_stack else ()
        self._items_count += 4 + len(shown) + len(memory) // 32 + len(storage)
        if self._items_count > ITEMS_MAX:
            raise TraceTooLong
        self._before = TracedStep(pc, name, frame.gas, 0, frame.depth + 1, shown, memory, storage, "")

    def after(self, frame: Frame, error: str) -> None:
        """Record the gas that the instruction took."""
        if self._before is not None:
            self.steps.append(self._before._replace(cost=self._before.gas - frame.gas, error=error))

    def leave(self, frame: Frame) -> None:
        """Record the frame's output. The outermost frame ends last, so its output remains."""
        self.output = frame.output


@dataclass(slots=True)
class TracedCall:
    """A call or a creation, and the calls that it made. As in geth, `to` is the account whose code runs."""

    kind: str
    caller: bytes
    to: bytes
    value: int
    gas: int
    data: bytes
    gas_used: int = 0
    output: bytes = b""
    error: str = ""
    event_logs: tuple[EventLog, ...] = ()
    calls: list["TracedCall"] = field(default_factory=list)


class CallTracer:
    """Records the calls as a tree. Raises TraceTooLong."""

    def __init__(self) -> None:
        self.top: TracedCall | None = None
        self._open: list[TracedCall] = []
        self._items_count = 0

    def enter(self, frame: Frame) -> None:
        """Record a new call as a child of the call that is currently running."""
        data = frame.code if frame.is_creation else bytes(frame.data)
        self._items_count += 8 + len(data) // 32
        if self._items_count > ITEMS_MAX:
            raise TraceTooLong
        value = 0 if frame.kind == "STATICCALL" else frame.value
        caller = frame.address if frame.kind == "DELEGATECALL" else frame.caller
        call = TracedCall(frame.kind, caller, frame.code_address, value, frame.gas, data)
        if 0 < len(self._open) < CALLS_DEPTH_MAX:
            self._open[-1].calls.append(call)
        elif not self._open:
            self.top = call
        self._open.append(call)

    def before(self, frame: Frame, pc: int) -> None:
        """Do nothing: only calls are recorded."""

    def after(self, frame: Frame, error: str) -> None:
        """Do nothing: only calls are recorded."""

    def leave(self, frame: Frame) -> None:
        """Record the result of the call that has just ended."""
        call = self._open.pop()
        call.gas_used, call.output = call.gas - frame.gas, frame.output
        if frame.status is not FrameStatus.SUCCEEDED:
            call.error = frame.reason or frame.status.value
        logs = frame.execution.event_logs[frame.logs_count :]
        call.event_logs = tuple(log for log in logs if log.address == frame.address)
