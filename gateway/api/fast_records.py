"""The fast lane for votes and anchors. It calls the same functions as `votes.submit` and `anchors.submit`.

These requests fall back to the regular `submit` handlers: requests from web pages, votes whose ballot is refused or
already final, and anchors that are already known or have a callback.
"""

import contextlib
import logging
import time
from abc import abstractmethod
from collections.abc import Awaitable
from typing import Any, cast

import orjson
from aiohttp import hdrs, web
from aiohttp.http import RawRequestMessage
from multidict import CIMultiDictProxy, istr

from gateway.access import CALLER, Need
from gateway.anchors.lookups import LOOKUPS_MAX
from gateway.api import anchors
from gateway.api.callers import api_key_of, key_settings_of
from gateway.api.common import (
    CALLS,
    GATEWAY,
    GUARD,
    PROBLEM_JSON,
    overloaded,
    problems,
    respond,
    ticket_for,
    wait_left_s,
)
from gateway.api.csrf import HOSTS, is_from_web_page
from gateway.api.operations import Handler
from gateway.api.unreadable import RequestHandler
from gateway.api.votes import with_status
from gateway.messages.problems import Problem
from gateway.messages.requests import BALLOT_BODY_BYTES_MAX, AnchorBody, VoteBody, read_plain_vote
from gateway.messages.responses import AnchorReceived, VoteResponse
from gateway.outbox.entry import Entry, NotDurable
from gateway.service import Gateway
from gateway.votes.casting import Cast, cast_at_once, response_for
from gateway.votes.views import vote_response
from light.checking.records import Anchor
from serving.admission.overload import RETRY_AFTER_S, Ticket, WaitOutcome
from serving.http.fast_requests import FastHandler, PendingRequest
from serving.process.batcher import UNLIMITED, Batcher, BatchFailed
from serving.process.logs import REQUEST_ID, REQUEST_ID_HEADER, new_request_id, read_request_id

log = logging.getLogger(__name__)

SUBMIT = "/api/votes/submit"
ANCHOR = "/v1/anchor"
# What a request costs besides its body, in the weights of `serving.admission.overload`. Each anchor is a transaction.
WEIGHTS = {SUBMIT: 256, ANCHOR: 1_024}
# Header keys are `istr`. A plain `str` would be case-folded at each lookup.
_REQUEST_ID = istr(REQUEST_ID_HEADER)


class FastRecords:
    """Accepts votes and anchors in the fast lane. All HTTP connections of the application share one instance."""

    def __init__(self, app: web.Application) -> None:
        self.gateway = app[GATEWAY]
        self.guard = app[GUARD]
        self.calls = app[CALLS]
        self._hosts = app[HOSTS]
        most = self.gateway.config.limits.body_bytes_max
        self.bytes_max = {SUBMIT: min(BALLOT_BODY_BYTES_MAX, most), ANCHOR: min(AnchorBody.bytes_max, most)}
        self.anchor_groups = AnchorGroups(self.gateway)
        self.hurried = Batcher(_respond_once_durable, calls_max=UNLIMITED)

    def admits(self, headers: CIMultiDictProxy[str], need: Need) -> bool:
        """Whether a request with these headers may use the fast lane."""
        keeper = self.gateway.gatekeeper
        # Rate limits disable the fast lane, because a request that falls back to `submit` would be counted twice.
        if keeper.has_rate_limits or self.gateway.is_starting or is_from_web_page(headers):
            return False
        if keeper.requires_keys:
            try:
                keeper.admit(api_key_of(headers, keeper), "", need)
            except Problem:
                return False
            return True
        return self._hosts.allow(headers.get(hdrs.HOST))

    def take(self, raw: bytes, headers: CIMultiDictProxy[str]) -> Cast | None:
        """Accept a vote. Returns None if `submit` has to handle it."""
        try:
            vote = read_plain_vote(VoteBody.parse(raw))
            caller = key_settings_of(headers, self.gateway.gatekeeper)
            if vote is None or (made := cast_at_once(self.gateway, vote, caller)) is None:
                return None
            return made if made.entry.pending else None
        except Problem:
            return None
        except Exception:
            log.exception("the fast lane failed for a vote; aiohttp handles the request instead")
            return None

    def read_anchor(self, raw: bytes) -> Anchor | None:
        """Parse an anchor from a request body. Returns None if `anchors.submit` has to handle the request."""
        try:
            body = AnchorBody.read(AnchorBody.parse(raw))
        except Problem:
            return None
        return anchors.anchor_of(body) if body.callback_url is None else None


class PendingRecord(PendingRequest):
    """A vote or anchor that has no response yet."""

    __slots__ = ("began_s", "handler", "request_id")

    def __init__(self, handler: "FastRecordHandler", message: RawRequestMessage, began_s: float) -> None:
        super().__init__(handler, message)
        self.handler = handler
        self.began_s = began_s
        self.request_id = read_request_id(message.headers.get(_REQUEST_ID)) or new_request_id()

    @abstractmethod
    async def finish(self, request: web.Request) -> web.StreamResponse:
        """Answer a request that the fast lane has handed over to aiohttp."""


class PendingAnchor(PendingRecord):
    """A submitted anchor that has no response yet. The gateway checks for a duplicate, and then stores the anchor."""

    __slots__ = ("anchor", "caller", "is_reported", "refusal")

    def __init__(
        self, handler: "FastRecordHandler", message: RawRequestMessage, began_s: float, anchor: Anchor
    ) -> None:
        super().__init__(handler, message, began_s)
        self.anchor = anchor
        self.caller = CALLER.get()
        self.is_reported = False  # whether a validator reports an anchor of this batch
        self.refusal: Exception | None = None

    def refuse(self, refusal: Exception) -> None:
        """Let aiohttp answer with this error."""
        self.refusal = refusal
        self.handler.hand_over(self)

    async def finish(self, request: web.Request) -> web.StreamResponse:
        """Answer a request whose batch already has an anchor.

        If `refusal` is set, raise it instead, so that the `problems` middleware turns it into the response.
        """
        if self.refusal is None:
            return respond(*await anchors.store(request, self.anchor, self.is_reported))
        try:
            raise self.refusal
        finally:
            self.refusal = None  # breaks a reference cycle: the exception's traceback holds this object


class AnchorGroups:
    """Groups the anchors that arrive during one pass of the event loop. A group shares one task and one lookup."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._groups = Batcher(self._serve, size_max=LOOKUPS_MAX, calls_max=UNLIMITED)

    def add(self, pending: PendingAnchor) -> None:
        pending.task = self._groups.add(pending).task

    async def _serve(self, group: list[PendingAnchor]) -> None:
        REQUEST_ID.set(group[0].request_id if len(group) == 1 else "")
        try:
            for pending, entry in await self._accept_new(group):
                try:
                    await entry.durable()
                    pending.handler.send(pending, anchors.acknowledgement(pending.anchor, "pending"), 202)
                except Exception as refusal:
                    pending.refuse(refusal)
        except BaseException:  # the task was cancelled, and nothing else would answer the requests
            for pending in group:
                pending.handler.force_close()
            raise

    async def _accept_new(self, group: list[PendingAnchor]) -> list[tuple[PendingAnchor, Entry[Anchor]]]:
        """Add the group's new anchors to the outbox, and return them with their entries.

        Requests for anchors that are already known, or that are refused, are handed over to aiohttp.
        """
        try:
            reported = await anchors.look_up(self._gateway, [pending.anchor.batch_id for pending in group])
        except Exception as refusal:
            for pending in group:
                pending.refuse(refusal)
            return []
        accepted = []
        for pending in group:
            pending.is_reported = pending.anchor.batch_id in reported
            CALLER.set(pending.caller)
            try:
                if not pending.is_reported:
                    entry, is_new = self._gateway.anchors.add(pending.anchor)
                    if is_new:
                        accepted.append((pending, entry))
                        continue
                pending.handler.hand_over(pending)
            except Exception as refusal:
                pending.refuse(refusal)
        return accepted


class PendingVote(PendingRecord):
    """A vote whose caller waits for the ballot's outcome."""

    __slots__ = ("due", "found")

    def __init__(
        self,
        handler: "FastRecordHandler",
        message: RawRequestMessage,
        began_s: float,
        found: Cast,
    ) -> None:
        super().__init__(handler, message, began_s)
        self.found = found
        self.due: set[Any] = set()

    def on_record_final(self) -> None:
        """Answer the request, now that the ballot's outcome is known."""
        self.due.discard(self)
        self.end()

    def on_timeout(self) -> None:
        """Answer the request, because the caller's wait has timed out."""
        self.due = set()  # breaks a reference cycle: the old set contains `self`
        self.found.entry.waiters.remove(self)
        self.end()

    def end(self) -> None:
        """Answer the vote, or hand it over to aiohttp if its ballot was refused or is not durable yet."""
        entry = self.found.entry
        handler = self.handler
        try:
            if entry.refusal is None and entry.is_durable:
                shown = vote_response(handler.records.gateway, entry, self.found.transaction_id)
                handler.send(self, *with_status(shown))
            else:
                handler.hand_over(self)
        except Exception:  # do not re-raise, because the code that called this method must notify other waiters
            log.exception("a request failed")
            handler.force_close()

    async def finish(self, _: web.Request) -> web.StreamResponse:
        """Answer the request once the ballot is durable. Raises Problem if the ballot is refused."""
        shown = await response_for(self.handler.records.gateway, self.found)
        return respond(*with_status(shown))


async def _respond_once_durable(votes: list[PendingVote]) -> None:
    """Answer votes whose callers do not wait for the outcome."""
    for vote in votes:
        with contextlib.suppress(NotDurable, BatchFailed):  # `end` lets aiohttp report that
            await vote.found.entry.durable()
        vote.end()


class QueuedRecord(PendingRequest):
    """A vote or anchor that waits for its turn. Its body is not parsed yet, so nothing of it is stored."""

    __slots__ = ("began_s", "body", "caller", "handler", "ticket")

    def __init__(self, handler: "FastRecordHandler", message: RawRequestMessage, began_s: float, body: bytes) -> None:
        super().__init__(handler, message)
        self.handler = handler
        self.began_s = began_s
        self.body = body
        self.caller = CALLER.get()
        self.ticket = ticket_for(message.path, message.headers, self.connection, handler.records.gateway)

    def on_outcome(self, outcome: WaitOutcome) -> None:
        """Begin the request, or refuse it. If its caller has hung up, `hand_over` only ends it."""
        handler = self.handler
        CALLER.set(self.caller)
        try:
            if outcome is WaitOutcome.REFUSE:
                handler.refuse(self)
            elif outcome is WaitOutcome.SERVE and (
                begun := handler.begin_in_turn(self.message, self.body, self.began_s, self.ticket)
            ):
                handler.replace(self, begun)
            else:
                handler.hand_over(self, self.body)
        except Exception:  # do not re-raise, because the queue must go on
            log.exception("a request failed")
            handler.force_close()


class FastRecordHandler(RequestHandler, FastHandler):
    """Extends aiohttp's connection handler with a fast lane for typical vote and anchor requests."""

    __slots__ = ("records",)

    def __init__(self, records: FastRecords, *arguments: Any, **settings: Any) -> None:
        super().__init__(records.guard, (SUBMIT, ANCHOR), *arguments, **settings)
        self.records = records

    def begin(self, message: RawRequestMessage, body: bytes) -> PendingRequest | None:
        """Start processing a vote or an anchor, or queue it. Returns None if aiohttp has to handle the request."""
        began_s = time.perf_counter()
        records = self.records
        if len(body) > records.bytes_max[message.path]:
            return None
        if not records.admits(message.headers, "anchor" if message.path == ANCHOR else "vote"):
            return None
        queue = records.gateway.overload.on_loop(len(body))
        weight = WEIGHTS[message.path] + len(body)
        if queue.take(weight):
            return self.begin_in_turn(message, body, began_s, None)
        queued = QueuedRecord(self, message, began_s, body)
        queue.put(queued.ticket, weight, queued.on_outcome)
        return queued

    def begin_in_turn(
        self, message: RawRequestMessage, body: bytes, began_s: float, ticket: Ticket | None
    ) -> PendingRecord | None:
        """Do the work of `begin` for a request that is admitted, and whose turn has come."""
        if message.path == ANCHOR:
            return self._begin_anchor(message, body, began_s)
        records = self.records
        timeout_s = wait_left_s(message.headers, records.gateway, ticket)
        if timeout_s <= 0 and not records.gateway.waits.is_hurried:
            return None
        if (found := records.take(body, message.headers)) is None:
            return None
        vote = PendingVote(self, message, began_s, found)
        if timeout_s > 0:
            vote.due = found.entry.add_waiter(vote, timeout_s)
        else:
            vote.task = records.hurried.add(vote).task
        return vote

    def refuse(self, queued: QueuedRecord) -> None:
        """Answer that the gateway is overloaded. Through aiohttp, this would cost more than to accept a vote."""
        request_id = read_request_id(queued.message.headers.get(_REQUEST_ID)) or new_request_id()
        headers = f"{REQUEST_ID_HEADER}: {request_id}\r\n{hdrs.RETRY_AFTER}: {RETRY_AFTER_S}\r\n"
        self.respond(queued, 503, orjson.dumps(overloaded().document(request_id)), headers, PROBLEM_JSON)
        route = f"{hdrs.METH_POST} {queued.message.path}"
        self.records.calls.note(route, time.perf_counter() - queued.began_s, failures=1)

    def _begin_anchor(self, message: RawRequestMessage, body: bytes, began_s: float) -> PendingAnchor | None:
        if (anchor := self.records.read_anchor(body)) is None:
            return None
        if self.records.gateway.anchors.entry(anchor.batch_id) is not None:
            return None  # leave a known batch to `anchors.submit`, which usually needs no chain lookup for it
        pending = PendingAnchor(self, message, began_s, anchor)
        self.records.anchor_groups.add(pending)
        return pending

    def send(self, pending: PendingRecord, document: VoteResponse | AnchorReceived, status: int) -> None:
        """Answer a request with a JSON document."""
        self.respond(pending, status, orjson.dumps(document), f"{REQUEST_ID_HEADER}: {pending.request_id}\r\n")
        self.records.calls.note(f"{hdrs.METH_POST} {pending.message.path}", time.perf_counter() - pending.began_s)


@web.middleware
def handle_or_finish(request: web.Request, handler: Handler) -> Awaitable[web.StreamResponse]:
    """Run the handler inside the `problems` middleware.

    If the fast lane has begun the request, `PendingRecord.finish` runs instead of the handler, and never queues.
    """
    connection = request.protocol
    if not isinstance(connection, FastRecordHandler) or (record := connection.handed_over) is None:
        return problems(request, handler)
    connection.handed_over = None
    record.release()  # `problems` marks the connection as busy again
    if isinstance(record, QueuedRecord):
        return problems(request, handler, record.began_s, ticket=record.ticket)
    begun = cast(PendingRecord, record)
    return problems(request, begun.finish, begun.began_s, begun.request_id)
