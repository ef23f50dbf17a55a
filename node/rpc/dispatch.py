"""Answers one JSON-RPC message: finds the method, reads its parameters, calls it, and encodes the result or error."""

import asyncio
import io
import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import nullcontext
from types import CoroutineType

from chain.errors import InvalidTransaction, NotAdmitted
from chain.hexes import parse_data
from node.rpc import jsonrpc
from node.rpc.anonymous_budget import UntrustedClients
from node.rpc.definitions import Method
from node.rpc.equivalents import advice_for
from node.rpc.jsonrpc import Invalid, Request, RpcError, setting
from node.rpc.limits import Limits
from node.rpc.stepping import run_until
from node.rpc.working_memory import Holder, Shed, WorkingMemory, hold
from serving.admission.fairness import Allowance
from serving.admission.pacing import READ_SLICE_S, Turns
from serving.monitoring.histogram import Calls
from serving.process.logs import REQUEST_ID
from serving.text.bounded_json import count_values, too_many_values

logger = logging.getLogger(__name__)

_TOO_LATE = ({"reason": NotAdmitted.ALREADY_KNOWN.name}, {"reason": NotAdmitted.NONCE_TOO_LOW.name})


# Messages above this size are queued like long reads, because parsing 16 MiB of JSON stalls the event loop for 0.1 s.
LARGE_BYTES = 256 << 10
# A parsed value takes up to 200 bytes for as long as its message is being answered. So the size of the pending messages
# says little about their memory if they are dense: larger than DENSE_BYTES, with less than VALUE_BYTES for each value.
DENSE_BYTES = 4 << 10
VALUE_BYTES = 32
DENSE_MESSAGES_MAX = 4  # the pending dense messages may have as many values as this many of the largest
UNKNOWN = "unknown"  # replaces unknown method names in metrics, to keep the number of labels small
_PARSED_VALUE_BYTES = 100  # the usual memory of a parsed value, beside its text
_TINY_BYTES = 256  # the values of a message up to this size fit into what every Holder counts
_ITEM_BYTES = 400  # the memory of a Request, or of an Invalid with its error
_WIDE_CHARACTER_BYTES = 4  # the most memory that a character of a string takes (PEP 393)
_POLL = b'"poa_getBlocks"'
_TIMER_RESOLUTION_S = 0.001  # uvloop rounds its timers, so one may fire this much before the clock shows its deadline


class _Reply:
    """The response to one message while it is built. If the work is shed, the results so far are still sent."""

    __slots__ = ("answered_count", "bulk", "holder", "message", "text")

    def __init__(self, holder: Holder) -> None:
        self.holder = holder
        self.message: jsonrpc.RpcMessage | None = None  # None until it is parsed
        self.bulk: dict[int, object] = {}  # a batch's outcomes of bulk methods, by position
        self.answered_count = 0
        self.text = io.BytesIO()  # a batch's JSON so far; unlike a list of parts, it need not be copied at the end

    def add(self, response: bytes | None) -> None:
        """Append the response to a batch's next item; None for a notification."""
        self.answered_count += 1
        if response is not None:
            self.text.write(b"," if self.text.tell() else b"[")
            self.text.write(response)

    def finish(self) -> bytes | None:
        """The response to the batch; None if it had only notifications."""
        if not self.text.tell():
            return None
        self.text.write(b"]")
        return self.text.getvalue()


class Dispatcher:
    """Answers JSON-RPC messages with a fixed registry of methods.

    Args:
        operator_only: names of methods that only the operators' listener answers.
        calls: the metrics object that records how long each call took.
        turns: the scheduler for long reads. Long batches use it too.
        values: limits the JSON values of all pending dense messages. A listener's dispatchers share it.
        untrusted: the budget of callers who are not members; None if all callers are trusted.
        memory: the budget for messages in progress. All dispatchers of a node share it.
    """

    def __init__(
        self,
        methods: Mapping[str, Method],
        limits: Limits,
        operator_only: Collection[str] = (),
        calls: Calls | None = None,
        turns: Turns | None = None,
        values: Allowance | None = None,
        untrusted: UntrustedClients | None = None,
        memory: WorkingMemory | None = None,
    ) -> None:
        self._methods = methods
        self._bulk_names = [name.encode() for name, method in methods.items() if method.bulk]
        self._limits = limits
        self._operator_only = operator_only
        self._calls = calls or Calls()
        self._untrusted = untrusted
        self._turns = turns or Turns()
        self._member_turns = Turns()  # a gateway's large submissions must not queue behind long reads
        self._memory = memory or WorkingMemory(limits)
        self._values = values or Allowance(DENSE_MESSAGES_MAX * limits.json_values_max)

    async def respond(self, body: bytes, is_connected: Callable[[], bool] = lambda: True) -> bytes | None:
        """The response to one message, or None if the message held only notifications.

        `is_connected` returns whether the caller is still connected. If not, a long batch ends early and returns None.
        """
        untrusted = self._untrusted if self._untrusted is not None and self._untrusted.is_calling else None
        is_submission = any(map(body.__contains__, self._bulk_names))
        is_poll = len(body) <= DENSE_BYTES and _POLL in body and body.startswith(b"{")
        holder = Holder(self._memory, len(body), untrusted is None, is_submission or is_poll)
        reply = _Reply(holder)
        try:
            with holder:
                if untrusted is None:
                    return await self._respond(body, reply, is_connected)
                if len(body) > DENSE_BYTES:
                    async with untrusted.submissions() if is_submission else nullcontext():
                        return await self._respond_in_turn(untrusted, body, reply, is_connected)
                await untrusted.wait()
                work = untrusted.charge(self._respond(body, reply, is_connected))
                return work.result if work.is_done else await work
        except Shed:
            pass  # leave this block first, since the exception keeps all that the cancelled work has built
        return await self._respond_shed(body, reply)

    async def _respond_shed(self, body: bytes, reply: _Reply) -> bytes | None:
        """Complete the response to a message that was shed: each call without an outcome gets the error."""
        error = Shed()
        if reply.message is None and len(body) > DENSE_BYTES:
            # Finding the ids takes time that no budget counts, and the message must not queue while it holds memory.
            # So only one such message is parsed in each pass of the event loop. The others get an error without an id.
            if len(body) > LARGE_BYTES or self._memory.shed_parsing.locked():
                return jsonrpc.write_error(None, error)
            await self._memory.shed_parsing.pass_through()
        items, is_batch = reply.message or self._read(body)
        for position in range(reply.answered_count, len(items)):
            response = _write(items[position], reply.bulk.get(position, error), self._limits.response_bytes_max)
            if not is_batch:
                return response
            reply.add(response)
        return reply.finish()

    async def _respond_in_turn(
        self, untrusted: UntrustedClients, body: bytes, reply: _Reply, is_connected: Callable[[], bool]
    ) -> bytes | None:
        """Let an untrusted client's large message wait before it is parsed, and drop it if the client leaves."""
        if is_connected():
            await untrusted.arrive()
            await untrusted.wait()
        return await untrusted.charge(self._respond(body, reply, is_connected)) if is_connected() else None

    def _turns_of(self, holder: Holder) -> Turns:
        return self._member_turns if holder.is_trusted and holder.is_urgent else self._turns

    async def _respond(self, body: bytes, reply: _Reply, is_connected: Callable[[], bool]) -> bytes | None:
        limits = self._limits
        if len(body) > LARGE_BYTES:
            async with self._turns_of(reply.holder).take():
                if not is_connected():
                    return None
                message, values = self._read_and_hold(body)
        else:
            message, values = self._read_and_hold(body)
        reply.message = message
        deadline_s = asyncio.get_running_loop().time() + limits.call_timeout_s
        try:
            if not message.is_batch:
                return await self._respond_to_one(message.items[0], reply.holder, limits.response_bytes_max, deadline_s)
            hold(_ITEM_BYTES * len(message.items))
            return await self._respond_to_batch(message.items, reply, deadline_s, is_connected)
        finally:
            self._values.give_back(values)

    def _read_and_hold(self, body: bytes) -> tuple[jsonrpc.RpcMessage, int]:
        """Parse a message. Also returns how many values it has taken from the allowance."""
        if len(body) <= DENSE_BYTES:
            if len(body) > _TINY_BYTES:
                hold(_PARSED_VALUE_BYTES * body.count(b","))
            return self._read(body), 0
        if not body.isascii() or b"\\" in body:
            # One emoji makes Python store a whole string with four bytes for each character, and escapes are slow to
            # scan. No method takes long free text: large parameters are hex.
            bytes_max = max(LARGE_BYTES, self._limits.body_bytes_max // _WIDE_CHARACTER_BYTES)
            if len(body) > bytes_max:
                text = f"too large: a message with escapes or non-ASCII text may have {bytes_max} bytes"
                return jsonrpc.refused(jsonrpc.INVALID_REQUEST, text + setting("body_bytes_max")), 0
            hold(_WIDE_CHARACTER_BYTES * len(body))
        values_max = self._limits.json_values_max
        values = count_values(body, values_max)
        if values > values_max:
            return jsonrpc.refused(
                jsonrpc.INVALID_REQUEST, str(too_many_values(values_max)) + setting("json_values_max")
            ), 0
        hold(_PARSED_VALUE_BYTES * values)
        if values * VALUE_BYTES <= len(body):
            values = 0
        if not self._values.take(values):
            text = "too many large messages are in progress: try again" + setting("json_values_max")
            return jsonrpc.refused(jsonrpc.LIMIT_EXCEEDED, text), 0
        return self._read(body, is_counted=True), values

    def read_bulk_call(self, body: bytes) -> Request | None:
        """Return the request in `body` if it calls a bulk method.

        Returns None for batches and for all other messages.
        """
        for name in self._bulk_names:
            if name in body:  # a cheap substring test first, so that calls of other methods are not parsed twice
                (item, *_), is_batch = self._read(body)
                if not is_batch and isinstance(item, Request) and item.method.encode() == name:
                    return item
        return None

    async def respond_together(self, requests: Sequence[Request]) -> list[bytes | None]:
        """Execute requests that `read_bulk_call` has parsed, as one batch.

        Returns one response per request. The response to a notification is None.
        """
        deadline_s = asyncio.get_running_loop().time() + self._limits.call_timeout_s
        outcomes = await self._bulk_outcomes(requests, deadline_s, is_batch=False)
        return [_write(request, outcomes[at], self._limits.response_bytes_max) for at, request in enumerate(requests)]

    def _read(self, body: bytes, *, is_counted: bool = False) -> jsonrpc.RpcMessage:
        """Parse a message. If its values are counted already, a limit that it cannot reach saves a second count."""
        limits = self._limits
        return jsonrpc.read(
            body,
            batch_items_max=limits.batch_items_max,
            depth_max=limits.json_depth_max,
            values_max=len(body) if is_counted else limits.json_values_max,
        )

    async def _respond_to_one(
        self, item: Request | Invalid, holder: Holder, bytes_max: int, deadline_s: float
    ) -> bytes | None:
        if isinstance(item, Invalid):
            return jsonrpc.write_error(item.id, item.error)
        if self._memory.is_pass_full:
            await self._memory.wait_to_build()
        holder.result_bytes = 0
        holder.result_bytes_max = bytes_max
        began_s = time.perf_counter()
        outcome = await self._call(item, deadline_s)
        name = item.method if item.method in self._methods else UNKNOWN
        self._record_metrics(name, began_s, int(_is_failure(outcome)), 1)
        response = _write(item, outcome, bytes_max)
        self._memory.note_built(len(response or b""))
        return response

    async def _respond_to_batch(
        self, items: Sequence[Request | Invalid], reply: _Reply, deadline_s: float, is_connected: Callable[[], bool]
    ) -> bytes | None:
        holder = reply.holder
        reply.bulk = await self._bulk_outcomes(items, deadline_s, is_batch=True)
        turns = self._turns_of(holder) if len(reply.bulk) == len(items) else self._turns
        request_bytes = holder.bytes_count
        resumed_s = time.monotonic()
        for position, item in enumerate(items):
            left = max(0, self._limits.response_bytes_max - reply.text.tell())
            if position in reply.bulk:
                reply.add(_write(item, reply.bulk[position], left))
            else:
                reply.add(await self._respond_to_one(item, holder, left, deadline_s))
                holder.resize(request_bytes + reply.text.tell())  # of all that the call held, only its text is left
            if time.monotonic() - resumed_s >= READ_SLICE_S:
                await turns.throttle()
                if self._untrusted is not None and self._untrusted.is_calling:
                    await self._untrusted.wait()
                if not is_connected():
                    return None
                resumed_s = time.monotonic()
        return reply.finish()

    def _record_metrics(self, name: str, began_s: float, failures: int, count: int, is_batch: bool = False) -> None:
        seconds = time.perf_counter() - began_s
        self._calls.note(name, seconds, failures=failures, times=1 if is_batch else count)
        if logger.isEnabledFor(logging.DEBUG) and REQUEST_ID.get():  # a call is logged only if it has a request id
            logger.debug("%d × %s in %.1f ms, %d failed", count, name, seconds * 1000, failures)

    async def _call(self, request: Request, deadline_s: float) -> object:
        """The result of a request, or the RpcError with which it failed."""
        try:
            method = self._find(request.method)
            arguments = method.arguments(request.params)
            if method.bulk:
                return (await self._call_bulk(method, [arguments], deadline_s))[0]
            # Check the deadline here, because a timeout cannot interrupt a handler that never awaits.
            if asyncio.get_running_loop().time() >= deadline_s - _TIMER_RESOLUTION_S:
                raise TimeoutError
            result = method.handler(*arguments)
            return await run_until(deadline_s, result) if isinstance(result, CoroutineType) else result
        except Exception as error:
            # A traceback would keep the method's frames, with all that they have built, until a garbage collection.
            return _as_rpc_error(error, request.method).with_traceback(None)

    async def _bulk_outcomes(
        self, items: Sequence[Request | Invalid], deadline_s: float, *, is_batch: bool
    ) -> dict[int, object]:
        """Group the requests of bulk methods by method, and call each handler once. Skip all other requests.

        Returns a dict that maps each request's index to its result or error. If `is_batch` is true, the metrics count
        each group as one call. Otherwise they count every request.
        """
        outcomes: dict[int, object] = {}
        groups: dict[str, list[tuple[int, list[object]]]] = {}
        for position, item in enumerate(items):
            if isinstance(item, Invalid) or (method := self._methods.get(item.method)) is None or not method.bulk:
                continue
            try:
                arguments = method.arguments(item.params)
            except RpcError as error:
                outcomes[position] = error
                self._calls.note(item.method, 0.0, failures=1, times=0 if is_batch else 1)
            else:
                groups.setdefault(item.method, []).append((position, arguments))
        for name, calls in groups.items():
            began_s = time.perf_counter()
            try:
                results = await self._call_bulk(self._methods[name], [arguments for _, arguments in calls], deadline_s)
            except Exception as error:
                results = [_as_rpc_error(error, name)] * len(calls)
            self._record_metrics(name, began_s, sum(map(_is_failure, results)), len(results), is_batch)
            outcomes.update({position: result for (position, _), result in zip(calls, results, strict=True)})
        return outcomes

    async def _call_bulk(
        self, method: Method, calls: Sequence[Sequence[object]], deadline_s: float
    ) -> Sequence[object]:
        results = await run_until(deadline_s, method.handler(calls))
        if self._untrusted is not None and self._untrusted.is_calling and isinstance(results[0], str):
            self._untrusted.note_accepted(parse_data(results[0]))  # the only bulk method returns transactions' hashes
        return [_as_rpc_error(result, method.name) if isinstance(result, Exception) else result for result in results]

    def _find(self, name: str) -> Method:
        if name in self._methods:
            return self._methods[name]
        problem = "does not exist/is not available"
        if name in self._operator_only:
            problem = "is for operators: call it at the address set in [rpc.operators], with a token"
        elif advice := advice_for(name):
            problem += f"; {advice}"
        raise RpcError(jsonrpc.METHOD_NOT_FOUND, f"the method {name[:80]} {problem}")


def _write(request: Request | Invalid, outcome: object, bytes_max: int) -> bytes | None:
    if isinstance(request, Invalid):
        return jsonrpc.write_error(request.id, request.error)
    if request.is_notification:
        return None
    if not isinstance(outcome, RpcError):
        response = jsonrpc.write_result(request.id, outcome)
    elif outcome.code == jsonrpc.REVERTED:  # a contract chooses the size of this error's data
        response = jsonrpc.write_error(request.id, outcome)
    else:
        return jsonrpc.write_error(request.id, outcome)
    if len(response) > bytes_max:
        return jsonrpc.write_error(request.id, jsonrpc.response_too_large(bytes_max))
    return response


def _is_failure(outcome: object) -> bool:
    """Whether a call has failed. It is normal that another node was faster with a transaction, or with its block."""
    return isinstance(outcome, RpcError) and outcome.data not in _TOO_LATE


def _as_rpc_error(error: Exception, method: str) -> RpcError:
    """The error to send to the caller. The details of an internal error go only to the log."""
    if isinstance(error, RpcError):
        return error
    if isinstance(error, InvalidTransaction):
        data = {"reason": error.reason.name} if isinstance(error.reason, NotAdmitted) else None
        return RpcError(jsonrpc.SERVER_ERROR, str(error), data)
    if isinstance(error, TimeoutError):
        return RpcError(jsonrpc.TIMED_OUT, "request timed out" + setting("call_timeout_s"))
    logger.error("JSON-RPC method %s failed", method, exc_info=error)
    return RpcError(jsonrpc.INTERNAL_ERROR, "internal error")
