"""`debug_traceTransaction` and `debug_traceCall`, which list the instructions or the inner calls of an execution."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from chain.calls import call
from chain.evm.reasons import solidity_reason
from chain.evm.tracers import CallTracer, StepTracer, TracedCall, TracedStep, TraceTooLong
from chain.execution import replay
from chain.hexes import data, quantity
from node.rpc.eth_state import message_of
from node.rpc.group import MethodGroup
from node.rpc.jsonrpc import SERVER_ERROR, RpcError
from node.rpc.methods import BadValue, JsonSchema, JsonType, Param, optional, rpc, short_repr
from node.rpc.pacing import OnTick
from node.rpc.params import BLOCK, CALL, HASH, LATEST, BlockRef, CallRequest
from node.rpc.views import View

Traced = Callable[[StepTracer | CallTracer, OnTick], tuple[bool, int]]  # returns (success, gas used)
_FLAGS = ("disableStack", "enableMemory", "disableMemory", "disableStorage", "enableReturnData", "disableReturnData")
_OTHERS = ("tracer", "tracerConfig", "timeout", "reexec", "limit")


@dataclass(frozen=True, slots=True)
class TraceChoice:
    """The options of a trace. If `calls` is set, it lists inner calls. Otherwise, it lists instructions.

    The other fields select the data that is shown for each instruction.
    """

    calls: bool = False
    stack: bool = True
    memory: bool = False
    storage: bool = True


def _choice(value: object) -> TraceChoice:
    if not isinstance(value, dict) or not value.keys() <= {*_FLAGS, *_OTHERS}:
        raise BadValue(f"expected an object with some of {', '.join((*_OTHERS, *_FLAGS))}, not {short_repr(value)}")
    if (tracer := value.get("tracer") or "structLog") not in ("structLog", "callTracer"):
        raise BadValue(
            f"tracer {short_repr(tracer)} is not available; use callTracer, or omit the tracer to trace instructions"
        )
    return TraceChoice(
        calls=tracer == "callTracer",
        stack=not value.get("disableStack"),
        memory=bool(value.get("enableMemory")) and not value.get("disableMemory"),
        storage=not value.get("disableStorage"),
    )


_SCHEMA: JsonSchema = {
    "type": "object",
    "properties": {"tracer": {"enum": ["callTracer"]}} | {name: {"type": "boolean"} for name in _FLAGS},
}
_CONFIG = optional("config", JsonType(_SCHEMA, _choice), "Selects the tracer and its output fields.", TraceChoice())
_TRACE = JsonType({"type": "object", "title": "trace"})


class TraceMethods(MethodGroup):
    """Executes transactions and calls again, with a tracer that records each step."""

    @rpc("debug_traceTransaction", Param("transactionHash", HASH, "A final transaction."), _CONFIG, result=_TRACE)
    async def transaction(self, transaction_hash: bytes, choice: TraceChoice) -> View:
        """Trace a final transaction, as geth's `structLog` or `callTracer` does."""
        place = self._blocks.locate(transaction_hash)
        if place is None:
            raise RpcError(SERVER_ERROR, "transaction not found")
        height, position = place
        parent = self._blocks.state_header(BlockRef(height=height - 1))
        loaded = await self._blocks.load(height)
        transaction, gas = loaded.block.transactions[position], loaded.gas_used(position)

        def run(tracer: StepTracer | CallTracer, on_tick: OnTick) -> tuple[bool, int]:
            domain = self._chain.domain
            receipt = replay(self._chain, parent, loaded.block, position, domain=domain, tracer=tracer, on_tick=on_tick)
            return receipt.succeeded, gas

        outer = TracedCall(
            "CALL", transaction.sender, transaction.to, transaction.value, transaction.gas_limit, transaction.data
        )
        return await self._trace(choice, run, outer)

    @rpc(
        "debug_traceCall",
        Param("transaction", CALL, "The call to trace."),
        optional("block", BLOCK, "The call runs on the state after this block.", LATEST),
        _CONFIG,
        result=_TRACE,
    )
    async def call(self, request: CallRequest, ref: BlockRef, choice: TraceChoice) -> View:
        """Trace a call on the state after a block, as geth's `structLog` or `callTracer` does."""
        header = self._blocks.state_header(ref)
        message = message_of(request, request.gas or header.gas_limit, {})

        def run(tracer: StepTracer | CallTracer, on_tick: OnTick) -> tuple[bool, int]:
            result = call(self._chain, header, message, self._chain.domain, on_tick, tracer)
            return result.succeeded, result.gas_used

        outer = TracedCall("CALL", message.sender, message.to, message.value, message.gas, message.data)
        return await self._trace(choice, run, outer)

    async def _trace(self, choice: TraceChoice, run: Traced, outer: TracedCall) -> View:
        """Run a trace in a thread, and return the tracer's record. Raises RpcError.

        `outer` is the outermost call. It supplies the gas limit, and is shown if the tracer records no call.
        """
        tracer = (
            CallTracer()
            if choice.calls
            else StepTracer(with_stack=choice.stack, with_memory=choice.memory, with_storage=choice.storage)
        )
        try:
            succeeded, gas_used = await self._blocks.run_code(partial(run, tracer))
        except TraceTooLong:
            raise RpcError(
                SERVER_ERROR, "the trace is too long: set disableStack and disableStorage, or use callTracer"
            ) from None
        if isinstance(tracer, CallTracer):
            top = tracer.top or outer
            top.gas, top.gas_used = outer.gas, gas_used
            if not succeeded and not top.error:
                top.error = "execution reverted"
            return _call_view(top)
        return {
            "gas": gas_used,
            "failed": not succeeded,
            "returnValue": data(tracer.output),
            "structLogs": [_step_view(step, choice) for step in tracer.steps],
        }


def _call_view(traced: TracedCall) -> View:
    view: View = {
        "type": traced.kind,
        "from": data(traced.caller),
        "to": data(traced.to),
        "value": quantity(traced.value),
        "gas": quantity(traced.gas),
        "gasUsed": quantity(traced.gas_used),
        "input": data(traced.data),
        "output": data(traced.output),
    }
    if traced.error:
        view["error"] = traced.error
        if reason := solidity_reason(traced.output):
            view["revertReason"] = reason
    if traced.event_logs:
        view["logs"] = [
            {"address": data(log.address), "topics": [data(topic) for topic in log.topics], "data": data(log.data)}
            for log in traced.event_logs
        ]
    if traced.calls:
        view["calls"] = [_call_view(each) for each in traced.calls]
    return view


def _step_view(step: TracedStep, choice: TraceChoice) -> View:
    view: View = {"pc": step.pc, "op": step.name, "gas": step.gas, "gasCost": step.cost, "depth": step.depth}
    if choice.stack:
        view["stack"] = [quantity(item) for item in step.stack]
    if choice.memory:
        view["memory"] = [step.memory[at : at + 32].hex() for at in range(0, len(step.memory), 32)]
    if step.storage:
        view["storage"] = {f"{slot:064x}": f"{value:064x}" for slot, value in step.storage.items()}
    if step.error:
        view["error"] = step.error
    return view
