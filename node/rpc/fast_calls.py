"""JSON-RPC in the fast lane (`serving.http.fast_requests`).

Each call or batch is answered in its own task, with one exception. If a client submits several transactions at the same
time in separate requests, these requests share a task, and the transactions enter the mempool as one batch
(docs/adr/0007).
"""

import asyncio
from collections.abc import Callable
from typing import Any

from aiohttp import hdrs
from aiohttp.http import RawRequestMessage
from multidict import istr

from node.rpc.dispatch import Dispatcher
from node.rpc.jsonrpc import Request
from serving.admission.fairness import CLIENT
from serving.admission.pacing import SMALL_BATCH_MAX
from serving.http.connections import ConnectionGuard
from serving.http.cors import Cors
from serving.http.fast_requests import FastHandler, PendingRequest
from serving.http.hosts import Hosts
from serving.process.logs import REQUEST_ID, REQUEST_ID_HEADER, read_request_id

# Calls above this size are not grouped, because checking a large call could delay the other calls in its group.
GROUPED_BYTES_MAX = 2_048

_REQUEST_ID = istr(REQUEST_ID_HEADER)  # an `istr` makes look-ups in the headers faster

_Group = list[tuple[FastHandler, PendingRequest, Request]]


class CallGroups:
    """Groups the transactions that one client submits in separate requests during one pass of the event loop.

    A group is processed in the next pass. An ungrouped call also waits for the next pass, so grouping adds no delay.
    """

    def __init__(self, dispatcher: Dispatcher) -> None:
        self.dispatcher = dispatcher
        self._open: dict[str, tuple[_Group, asyncio.Task[None]]] = {}  # client -> its group that has not started yet

    def add(self, client: str, handler: FastHandler, call: PendingRequest, request: Request) -> asyncio.Task[None]:
        """Add a call to the client's group, and return the group's task. If the group is full, start a new group."""
        group, task = self._open.get(client) or ([], None)
        if task is None or len(group) == SMALL_BATCH_MAX:
            group = []
            task = asyncio.create_task(self._serve(client, group))
            self._open[client] = group, task
        group.append((handler, call, request))
        return task

    async def _serve(self, client: str, group: _Group) -> None:
        self._open.pop(client, None)
        CLIENT.set(client)
        try:
            responses = await self.dispatcher.respond_together([request for _, _, request in group])
            for (handler, call, _), response in zip(group, responses, strict=True):
                _send(handler, call, response)
        except BaseException:  # close the connections: otherwise, the client would wait for responses
            for handler, _, _ in group:
                handler.force_close()
            raise


class FastCallHandler(FastHandler):
    """Handles one connection, and answers simple JSON-RPC requests directly.

    A request is simple if it arrives in one piece, has an allowed Host header, and needs no CORS headers.
    aiohttp handles all others.
    """

    __slots__ = ("_body_bytes_max", "_cors", "_dispatcher", "_groups", "_hosts", "_is_starting")

    def __init__(
        self,
        guard: ConnectionGuard,
        hosts: Hosts,
        cors: Cors,
        groups: CallGroups,
        body_bytes_max: int,
        is_starting: Callable[[], bool],
        *arguments: Any,
        **settings: Any,
    ) -> None:
        super().__init__(guard, ("/",), *arguments, **settings)
        self._hosts = hosts
        self._cors = cors
        self._body_bytes_max = body_bytes_max
        self._is_starting = is_starting
        self._groups = groups
        self._dispatcher = groups.dispatcher

    def begin(self, message: RawRequestMessage, body: bytes) -> PendingRequest | None:
        """Start a task that answers the request.

        Returns None if the request is too large or not simple. aiohttp then handles the request.
        """
        if len(body) > self._body_bytes_max or not self._hosts.allow(message.headers.get(hdrs.HOST)):
            return None
        if self._is_starting() or self._cors.allows(message.headers.get(hdrs.ORIGIN)):
            return None
        call = PendingRequest(self, message)
        client = "" if call.connection is None else call.connection.address
        # A call with a request id needs its own task, so that its log lines show this id.
        may_join = len(body) <= GROUPED_BYTES_MAX and _REQUEST_ID not in message.headers
        if may_join and (request := self._dispatcher.read_bulk_call(body)):
            call.task = self._groups.add(client, self, call, request)
        else:
            call.task = asyncio.create_task(self._serve(client, call, body))
        return call

    async def _serve(self, client: str, call: PendingRequest, body: bytes) -> None:
        REQUEST_ID.set(read_request_id(call.message.headers.get(_REQUEST_ID)))
        CLIENT.set(client)
        try:
            _send(self, call, await self._dispatcher.respond(body, lambda: self.transport is not None))
        except BaseException:  # close the connection: otherwise, the client would wait for a response
            self.force_close()
            raise


def _send(handler: FastHandler, call: PendingRequest, response: bytes | None) -> None:
    handler.respond(call, 204 if response is None else 200, response or b"")
