"""The `debug_trace` methods, which list the instructions or the inner calls of an execution, in geth's formats."""

import math
import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from typing import Any, NamedTuple

import orjson

from chain.block import Block
from chain.calls import CallMessage, call
from chain.errors import short_repr
from chain.evm.reasons import solidity_reason
from chain.evm.tracers import (
    ITEMS_MAX,
    CallTracer,
    StepTracer,
    TraceChoice,
    TracedCall,
    TracedLog,
    TracedStep,
    TraceSize,
    TraceTooLong,
)
from chain.execution import replay
from chain.hexes import data, quantity
from chain.outcome import CallResult
from chain.transaction import Transaction
from node.rpc.definitions import BadValue, JsonSchema, JsonType, Param, optional, rpc
from node.rpc.jsonrpc import SERVER_ERROR, RpcError
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.loaded_block import Need
from node.rpc.methods.common.params import (
    BLOCK,
    BLOCK_NUMBER,
    BLOCK_OVERRIDES,
    BOOLEAN,
    CALL,
    COUNT,
    HASH,
    LATEST,
    OVERRIDES,
    BlockRef,
    CallRequest,
    read_field,
    read_object,
)
from node.rpc.methods.common.results import list_of, record
from node.rpc.methods.common.views import View
from node.rpc.methods.eth_state import Overrides, message_of
from node.rpc.working_memory import hold
from serving.admission.pacing import OnTick

_FLAGS = ("disableStack", "enableMemory", "disableMemory", "disableStorage", "enableReturnData", "disableReturnData")
_CALL_FLAGS = ("onlyTopCall", "withLog")
# These options change what is executed. A method that ignored them would return the trace of something else.
_OVERRIDES = ("stateOverrides", "blockOverrides", "txIndex")
_SECONDS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_DURATION_PART = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,9})?)(ns|us|µs|ms|s|m|h)")
_STEP_BYTES_MIN = 40  # no instruction has a shorter JSON form
_VIEWS_PER_TICK = 64


class TraceConfig(NamedTuple):
    """A caller's options. As in geth, the list of instructions ends once its JSON has more than `bytes_max` bytes."""

    choice: TraceChoice
    bytes_max: float
    timeout_s: float
    overrides: Overrides


def _object(value: object, names: Collection[str]) -> dict[str, Any]:
    """The options in `names`. As in geth, other keys are ignored, since tools send those of other nodes."""
    options = read_object(value, (*names, *_OVERRIDES), "an object")
    for name in _OVERRIDES:
        if name not in names and options.get(name, {}) != {}:
            raise BadValue(f"option {short_repr(name)} is not supported; expected some of {', '.join(names)}")
    return {name: option for name, option in options.items() if name in names}


def _duration_s(value: object) -> float:
    """Parse a duration in the notation of Go's `time.ParseDuration`."""
    if not isinstance(value, str) or not 0 < len(value) <= 64 or _DURATION_PART.sub("", value):
        raise BadValue(f'expected a duration such as "300ms" or "1m30s", not {short_repr(value)}')
    return sum(float(number) * _SECONDS[unit] for number, unit in _DURATION_PART.findall(value))


def _config(value: object, names: Collection[str]) -> TraceConfig:
    options = _object(value, names)
    if (tracer := options.get("tracer") or "structLog") not in ("structLog", "callTracer"):
        raise BadValue(
            f"tracer {short_repr(tracer)} is not available; use callTracer, or omit the tracer to trace instructions"
        )
    call_options = read_field(options, "tracerConfig", lambda given: _object(given, _CALL_FLAGS), {})
    flags = {name: read_field(options, name, BOOLEAN.parse, False) for name in _FLAGS}
    flags |= {name: read_field(call_options, name, BOOLEAN.parse, False) for name in _CALL_FLAGS}
    limit = read_field(options, "limit", COUNT.parse, 0)
    choice = TraceChoice(
        calls=tracer == "callTracer",
        inner_calls=not flags["onlyTopCall"],
        event_logs=flags["withLog"],
        stack=not flags["disableStack"],
        memory=flags["enableMemory"] and not flags["disableMemory"],
        storage=not flags["disableStorage"],
        return_data=flags["enableReturnData"] and not flags["disableReturnData"],
        steps_max=limit // _STEP_BYTES_MIN + 1 if limit else ITEMS_MAX,
    )
    read_field(options, "blockOverrides", BLOCK_OVERRIDES.parse, None)
    timeout_s = read_field(options, "timeout", _duration_s, math.inf)
    return TraceConfig(choice, limit or math.inf, timeout_s, read_field(options, "stateOverrides", OVERRIDES.parse, {}))


def _config_param(**more: JsonSchema) -> Param:
    options: JsonSchema = {
        "tracer": {"enum": ["callTracer"]},
        "tracerConfig": {"type": "object", "properties": dict.fromkeys(_CALL_FLAGS, BOOLEAN.schema)},
        "timeout": {"type": "string"},
        "limit": COUNT.schema,
        "reexec": COUNT.schema,  # has no effect: a state that this node has deleted is never computed again
        **dict.fromkeys(_FLAGS, BOOLEAN.schema),
        **more,
    }
    kind = JsonType({"type": "object", "properties": options}, lambda value: _config(value, options))
    return optional(
        "config", kind, "Selects the tracer and its output fields (docs/guides/contracts.md).", kind.parse({})
    )


_CONFIG = _config_param()
_TRACE = JsonType({"type": "object", "title": "trace"})
_TRACES = list_of(record("trace of a transaction", txHash=HASH, result=_TRACE))


class TraceMethods(MethodGroup):
    """Executes transactions and calls again, with a tracer that records each step."""

    @rpc("debug_traceTransaction", Param("transactionHash", HASH, "A final transaction."), _CONFIG, result=_TRACE)
    async def transaction(self, transaction_hash: bytes, config: TraceConfig) -> orjson.Fragment:
        """Trace a final transaction, as geth's `structLog` or `callTracer` does."""
        place = self._blocks.locate(transaction_hash)
        if place is None:
            raise RpcError(SERVER_ERROR, "transaction not found")
        return await self._replay(*place, config)

    @rpc("debug_traceBlockByNumber", Param("block", BLOCK_NUMBER, "The block."), _CONFIG, result=_TRACES)
    async def block(self, ref: BlockRef, config: TraceConfig) -> orjson.Fragment:
        """Trace every transaction of the block at a height."""
        height = self._blocks.known_header(ref).number
        if not height:
            raise RpcError(SERVER_ERROR, "genesis is not traceable")
        return await self._replay(height, None, config)

    @rpc("debug_traceBlockByHash", Param("blockHash", HASH, "The block's hash."), _CONFIG, result=_TRACES)
    async def block_by_hash(self, block_hash: bytes, config: TraceConfig) -> orjson.Fragment:
        """Trace every transaction of the block with this hash."""
        return await self.block(BlockRef(hash=block_hash), config)

    @rpc(
        "debug_traceCall",
        Param("transaction", CALL, "The call to trace."),
        optional("block", BLOCK, "The call runs on the state after this block.", LATEST),
        _config_param(stateOverrides=OVERRIDES.schema, blockOverrides=BLOCK_OVERRIDES.schema),
        result=_TRACE,
    )
    async def call(self, request: CallRequest, ref: BlockRef, config: TraceConfig) -> orjson.Fragment:
        """Trace a call on the state after a block, as geth's `structLog` or `callTracer` does."""
        header = self._blocks.state_header(ref)
        domain = self._chain.domain
        gas_max = self._limits.code_gas_max
        message = message_of(request, min(request.gas or gas_max, gas_max), config.overrides, domain, gas_max)

        def trace(on_tick: OnTick) -> bytes:
            recording = _Recording(config, on_tick)
            result = call(self._chain, header, message, domain, on_tick, recording.begin())
            return recording.end(message, message.gas, result, 0)

        return await self._run(trace, config)

    async def _replay(self, height: int, position: int | None, config: TraceConfig) -> orjson.Fragment:
        """Trace the transaction at `position` of a block. If `position` is None, list the traces of all of them."""
        parent = self._blocks.state_header(BlockRef(height=height - 1))
        loaded = await self._blocks.load(
            height, lambda loaded: [*loaded.needs_of_transactions(), Need(loaded.log_counts, loaded.indexes)]
        )
        hold(loaded.memory_bytes)
        block = Block(loaded.header, tuple(map(loaded.transactions.at, loaded.indexes)))
        domain = self._chain.domain
        first, end = (0, len(block.transactions)) if position is None else (position, position + 1)

        def trace(on_tick: OnTick) -> bytes:
            recording = _Recording(config, on_tick)
            tracers = (recording.begin() if index >= first else None for index in range(end))
            results = replay(self._chain, parent, block, tracers, domain=domain, on_tick=on_tick)
            traces = [
                recording.end(transaction, transaction.gas_limit, result, first_log)
                for index, transaction, first_log, result in zip(
                    range(end), block.transactions, loaded.first_log, results, strict=False
                )
                if index >= first
            ]
            if position is not None:
                return traces[0]
            pairs = zip(block.transactions, traces, strict=True)
            return orjson.dumps(
                [{"txHash": data(transaction.hash), "result": orjson.Fragment(text)} for transaction, text in pairs]
            )

        return await self._run(trace, config)

    async def _run(self, trace: Callable[[OnTick], bytes], config: TraceConfig) -> orjson.Fragment:
        """Trace in the thread for EVM code, within its time limit and its share of the processor. Raises RpcError."""
        try:
            return orjson.Fragment(await self._blocks.run_code(trace, config.timeout_s))
        except TraceTooLong:
            advice = "set onlyTopCall" if config.choice.calls else "set limit or disableStack, or use callTracer"
            raise RpcError(SERVER_ERROR, f"the trace is too long: {advice}") from None


class _Recording:
    """Records the traces of one response, one after another, and writes each as JSON. Raises TraceTooLong."""

    def __init__(self, config: TraceConfig, on_tick: OnTick) -> None:
        self._config = config
        self._on_tick = on_tick
        self._size = TraceSize()
        self._views_count = 0
        self._tracer: CallTracer | StepTracer

    def begin(self) -> CallTracer | StepTracer:
        """Return the tracer for the next message."""
        choice = self._config.choice
        self._tracer = (CallTracer if choice.calls else StepTracer)(choice, self._size)
        return self._tracer

    def end(self, message: CallMessage | Transaction, gas: int, result: CallResult, first_log: int) -> bytes:
        """The trace of the message, whose gas limit is `gas`. `first_log` counts the block's earlier event logs."""
        if isinstance(self._tracer, StepTracer):
            self._size.add(4, result.output)
            steps = list(self._steps(self._tracer))
            view = {"gas": result.gas_used, "failed": not result.succeeded, "returnValue": data(result.output)}
            return orjson.dumps(view | {"structLogs": steps} | ({"error": result.reason} if result.reason else {}))
        top = self._tracer.top or self._frameless(message, result)
        error = "" if result.succeeded else result.reason or "execution reverted"
        return b"".join(self._calls(replace(top, gas=gas, gas_used=result.gas_used, error=error), first_log))

    def _frameless(self, message: CallMessage | Transaction, result: CallResult) -> TracedCall:
        """The only call of a message that ran no EVM code, such as a transfer or a call of a native contract."""
        logs = result.event_logs if self._config.choice.event_logs else ()
        self._size.add(8 + 8 * len(logs), message.data, result.output, *(log.data for log in logs))
        kind = "CALL" if message.to else "CREATE"
        top = TracedCall(kind, message.sender, message.to, message.value, 0, message.data, output=result.output)
        top.event_logs = [TracedLog(log, number, 0) for number, log in enumerate(logs)]
        return top

    def _steps(self, tracer: StepTracer) -> Iterator[orjson.Fragment]:
        bytes_count = 0
        for step in tracer.steps:
            text = self._encode(_step_view(step, self._config.choice))
            yield orjson.Fragment(text)
            bytes_count += len(text)
            if bytes_count > self._config.bytes_max:
                return

    def _calls(self, top: TracedCall, first_log: int) -> Iterator[bytes]:
        """Yield the JSON of a tree of calls in pieces. Calls nest 1,024 deep, which is too deep for the encoder."""
        waiting: list[tuple[TracedCall, bool] | bytes] = [(top, False)]
        while waiting:
            item = waiting.pop()
            if isinstance(item, bytes):
                yield item
                continue
            traced = item[0]
            is_undone = item[1] or bool(item[0].error)
            view = _call_view(traced)
            if traced.event_logs and not is_undone:
                view["logs"] = [orjson.Fragment(self._encode(_log_view(log, first_log))) for log in traced.event_logs]
            if not traced.calls:
                yield self._encode(view)
                continue
            yield self._encode(view)[:-1] + b',"calls":['
            waiting.append(b"]}")
            for inner in reversed(traced.calls):
                waiting += [(inner, is_undone), b","]
            waiting.pop()  # no comma goes before the first call

    def _encode(self, view: View) -> bytes:
        self._views_count += 1
        if not self._views_count % _VIEWS_PER_TICK:
            self._on_tick()
        return orjson.dumps(view)


def _call_view(traced: TracedCall) -> View:
    """A call without its event logs and inner calls. It lacks the same fields as in geth."""
    view: View = {
        "type": traced.kind,
        "from": data(traced.caller),
        "gas": quantity(traced.gas),
        "gasUsed": quantity(traced.gas_used),
        "input": data(traced.data),
    }
    if not (traced.error and traced.kind.startswith("CREATE")):
        view["to"] = data(traced.to)
    if traced.kind != "STATICCALL":
        view["value"] = quantity(traced.value)
    if traced.output:
        view["output"] = data(traced.output)
    if traced.error:
        view["error"] = traced.error
        if reason := solidity_reason(traced.output):
            view["revertReason"] = reason
    return view


def _log_view(traced: TracedLog, first_log: int) -> View:
    return {
        "address": data(traced.log.address),
        "topics": [data(topic) for topic in traced.log.topics],
        "data": data(traced.log.data),
        "index": quantity(first_log + traced.number),
        "position": quantity(traced.position),
    }


def _step_view(step: TracedStep, choice: TraceChoice) -> View:
    view: View = {"pc": step.pc, "op": step.name, "gas": step.gas, "gasCost": step.cost, "depth": step.depth}
    if choice.stack:
        view["stack"] = [quantity(item) for item in step.stack]
    if choice.memory:
        view["memory"] = [step.memory[at : at + 32].hex() for at in range(0, len(step.memory), 32)]
    if step.storage:
        view["storage"] = {f"{slot:064x}": f"{value:064x}" for slot, value in step.storage.items()}
    if step.return_data:
        view["returnData"] = data(step.return_data)
    if step.refund:
        view["refund"] = step.refund
    if step.error:
        view["error"] = step.error
    return view
