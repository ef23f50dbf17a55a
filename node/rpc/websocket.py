"""JSON-RPC over one WebSocket: answers calls as they finish, and sends notifications of the client's subscriptions."""

import asyncio
import contextlib
import logging

import orjson
from aiohttp import WSCloseCode, WSMsgType, web

from node.rpc.dispatch import Dispatcher
from node.rpc.jsonrpc import setting
from node.rpc.limits import Limits
from node.rpc.methods.eth_subscribe import Subscriptions, TooSlow
from node.rpc.working_memory import Holder, Shed, WorkingMemory
from serving.http.connections import ConnectionGuard
from serving.process.tasks import cancel_and_wait

logger = logging.getLogger(__name__)

HEARTBEAT_S = 30.0  # a client that is quiet so long gets pings, since it may have left without closing the connection
CLOSING_S = 5.0  # how long a client may take to read why its connection is closed


class WebSocketCaller:
    """One client. Responses and notifications are written directly to the socket, and not queued."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        subscriptions: Subscriptions,
        limits: Limits,
        guard: ConnectionGuard,
        memory: WorkingMemory,
    ) -> None:
        self._dispatcher = dispatcher
        self._subscriptions = subscriptions
        self._limits = limits
        self._guard = guard
        self._memory = memory
        # Text stays encoded: as a string, a message with a single emoji would take four times its size.
        self._socket = web.WebSocketResponse(
            max_msg_size=limits.body_bytes_max, timeout=CLOSING_S, compress=False, decode_text=False
        )
        self._call_slots = asyncio.Semaphore(limits.calls_at_once_max)
        self._calls: set[asyncio.Task[None]] = set()
        self._end: asyncio.Future[tuple[int, str]] = asyncio.get_running_loop().create_future()

    async def serve(self, request: web.Request) -> web.StreamResponse:
        """Upgrade the request to a WebSocket, and serve it until either side ends the connection."""
        await self._socket.prepare(request)
        reader = asyncio.create_task(self._read(request))
        teller = asyncio.create_task(self._run_subscriptions())
        watcher = asyncio.create_task(self._watch_client(request))
        try:
            await asyncio.wait((reader, teller, self._end), return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_and_wait(reader, teller, watcher, *self._calls)
            await self._close(request)
        return self._socket

    def end(self, code: int, reason: str) -> None:
        """Close the connection, and tell the client why. Later calls have no effect."""
        if not self._end.done():
            self._end.set_result((code, reason))

    async def _read(self, request: web.Request) -> None:
        try:
            while await self._begin_call(request):
                pass
        except Shed as reason:
            self.end(WSCloseCode.POLICY_VIOLATION, str(reason))

    async def _begin_call(self, request: web.Request) -> bool:
        """Start to answer the next message; False if none will come. An idle connection then keeps no message."""
        kind, body, _ = await self._socket.receive()
        if kind not in (WSMsgType.TEXT, WSMsgType.BINARY):
            return False
        if self._call_slots.locked():
            with Holder(self._memory, len(body)):
                await self._wait_for_slot(request)
        else:
            await self._call_slots.acquire()
        call = asyncio.create_task(self._respond(body))
        self._calls.add(call)
        call.add_done_callback(self._on_call_done)
        return True

    async def _wait_for_slot(self, request: web.Request) -> None:
        """Apply back-pressure at once. aiohttp would first buffer one more whole message, which no limit counts."""
        if (connection := self._guard.connection_of(request)) is not None:
            connection.end_yield()
        transport = request.transport
        with contextlib.ExitStack() as paused:
            if transport is not None and transport.is_reading():
                transport.pause_reading()
                paused.callback(transport.resume_reading)
            await self._call_slots.acquire()

    def _on_call_done(self, call: asyncio.Task[None]) -> None:
        self._calls.discard(call)
        self._call_slots.release()
        if not call.cancelled() and (error := call.exception()) is not None:
            logger.debug("a WebSocket's answer could not be sent: %s", error)
            self.end(WSCloseCode.INTERNAL_ERROR, "the answer could not be sent")

    async def _respond(self, body: bytes) -> None:
        response = await self._dispatcher.respond(body)
        del body  # it is no longer counted, and sending may take long
        if response is not None:
            await self._send(response)
        self._subscriptions.start()

    async def _run_subscriptions(self) -> None:
        try:
            await self._subscriptions.run(self._notify)
        except (TooSlow, Shed) as reason:
            self.end(WSCloseCode.POLICY_VIOLATION, str(reason))
        except ConnectionError:
            self.end(WSCloseCode.GOING_AWAY, "the client is gone")
        except Exception:
            logger.exception("a WebSocket's subscriptions failed")
            self.end(WSCloseCode.INTERNAL_ERROR, "internal error")

    async def _notify(self, identifier: str, result: object) -> int:
        params = {"subscription": identifier, "result": result}
        message = orjson.dumps({"jsonrpc": "2.0", "method": "eth_subscription", "params": params})
        await self._send(message)
        return len(message)

    async def _send(self, message: bytes) -> None:
        """Hand a message to the socket; waits while the client reads more slowly than we write."""
        await self._socket.send_frame(message, WSMsgType.TEXT)

    async def _watch_client(self, request: web.Request) -> None:
        """End the connection once the client has stopped reading, or has left, however long it takes while it reads.

        aiohttp's own heartbeat would give up on a ping that waits behind a large message.
        """
        limit_s = self._limits.send_timeout_s
        step_s = HEARTBEAT_S / 3
        while (not_reading_s := self._guard.not_reading_s(request)) < limit_s:
            if (quiet_s := self._guard.quiet_s(request)) > 2 * HEARTBEAT_S:
                self.end(WSCloseCode.GOING_AWAY, f"the client has answered no ping for {HEARTBEAT_S:g} s")
            elif quiet_s > HEARTBEAT_S:
                with contextlib.suppress(TimeoutError, ConnectionError):
                    await asyncio.wait_for(self._socket.ping(), step_s)
            await asyncio.sleep(min(limit_s - not_reading_s, step_s))
        reason = f"too slow: the client has read nothing for {limit_s:g} s"
        self.end(WSCloseCode.POLICY_VIOLATION, reason + setting("send_timeout_s"))

    async def _close(self, request: web.Request) -> None:
        code, reason = self._end.result() if self._end.done() else (WSCloseCode.OK, "")
        try:
            async with asyncio.timeout(CLOSING_S):
                # The close frame is queued behind any unread data. The client has CLOSING_S seconds to read both.
                await self._socket.close(code=code, message=reason.encode()[:120], drain=False)
        except (TimeoutError, ConnectionError):
            pass
        finally:
            if request.transport is not None and code != WSCloseCode.OK:
                request.transport.abort()
