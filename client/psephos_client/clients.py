"""The two clients, which carry out the steps of `calls` with httpx: `Client` blocks, and `AsyncClient` uses asyncio.

All rules for retries and failover are in generators that do no I/O (see `pool`). A client's `_run` takes a step from
such a generator, sends the request or sleeps, and passes the result back. So both clients follow the same rules.

Each attempt has an httpx transport to itself, which it borrows from `connections`. In a shared transport, httpx may
close a connection that another thread is using.
"""

import asyncio
import contextlib
import logging
import os
import random
import re
import ssl
import threading
import time
import warnings
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from email.utils import parsedate_to_datetime
from functools import partial, wraps
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

import httpx

from psephos_client import calls, overloads
from psephos_client.connections import IDLE_S_MAX, Connections
from psephos_client.groups import TaskGroups, ThreadGroups
from psephos_client.pool import (
    Gateway,
    Lane,
    NoResponse,
    Pause,
    Pool,
    Response,
    Send,
    Share,
    Step,
    Steps,
    check_seconds,
)
from psephos_client.responses import ChangedElection, ElectionChanged

Arguments = ParamSpec("Arguments")
T = TypeVar("T")
SomeAsyncClient = TypeVar("SomeAsyncClient", bound="AsyncClient")  # Python 3.10 lacks `Self`
_FinalChange = Coroutine[Any, Any, ChangedElection]
_AnyChange = Coroutine[Any, Any, ElectionChanged]
_Sender = Callable[[Send], Response | NoResponse]
_AsyncSender = Callable[[Send], Awaitable[Response | NoResponse]]

log = logging.getLogger("psephos_client")  # it has no NullHandler, so warnings reach stderr unless logging is set up

# A larger response counts as no response, so that a server cannot fill the client's memory. The limit is four times the
# largest receipt that a verifier reads. The largest election results stay below half of it: they have 32 STV counts,
# which repeat 128 KiB of escaped names twice in each of 30 rounds.
RESPONSE_BYTES_MAX = 64 << 20
_LIMITS = httpx.Limits(keepalive_expiry=IDLE_S_MAX)
_OWN_HEADERS = ("accept-encoding", "content-length", "content-type", "prefer", "transfer-encoding")
_FAILURES = (httpx.RequestError, OSError)


class _Base:
    """The settings of both clients."""

    _clock: Callable[[], float]  # monotonic seconds

    def __init__(
        self,
        gateways: str | Iterable[str],
        api_key: str | None = None,
        *,
        timeout_s: float = 60.0,
        verify: ssl.SSLContext | bool | None = None,
        headers: Mapping[str, str] | None = None,
        proxy: str | None = None,
    ) -> None:
        """Make a client. It connects at its first call. Raises ValueError.

        Args:
            gateways: one or more URLs, like "http://gateway-1:8000". A call goes to the first that is healthy.
            api_key: a key that all of them know, if they ask for one.
            timeout_s: the deadline of each call, with all its attempts.
            verify: the TLS settings; by default httpx's, which obey SSL_CERT_FILE. False only causes a warning:
                certificates are always verified.
            headers: sent with every request. `api_key` replaces an `Authorization` among them, unless that is a proxy's
                password (`Basic …`).
            proxy: the URL of an HTTP proxy, like "http://user:password@proxy:3128". The environment's is never used.
        """
        if verify is False:
            advice = "For your own authority, set SSL_CERT_FILE or pass an ssl.SSLContext"
            warnings.warn(f"verify=False is ignored: certificates are still verified. {advice}", stacklevel=2)
        self._proxy = None if proxy is None else _check_proxy(proxy)
        given = [gateways] if isinstance(gateways, str) else gateways
        urls = dict.fromkeys(_check_url(index, url) for index, url in enumerate(given))
        if not urls:
            raise ValueError("gateways: empty, expected at least one URL")
        chance = random.SystemRandom().random  # unlike a `random.Random`, it gives each forked worker other numbers
        self._pool = Pool(list(map(Gateway, urls)), check_seconds("timeout_s", timeout_s), self._clock, chance)
        self._headers = httpx.Headers({"Content-Type": "application/json", "User-Agent": "psephos-client"})
        # Responses are never decompressed, because a few compressed bytes could fill the memory.
        self._headers["Accept-Encoding"] = "identity"
        self._headers.update(_check_headers(headers or {}))
        if api_key:
            if not re.fullmatch(r"[!-~]+", api_key.strip()):
                raise ValueError("api_key: has spaces or unusual characters, expected what `psephos api-key` prints")
            if self._headers.get("Authorization", "").lower().startswith("basic "):  # a proxy's password
                self._headers["X-API-Key"] = api_key.strip()
            else:
                self._headers["Authorization"] = f"Bearer {api_key.strip()}"
        # Loading the certificate authorities takes longer than a vote, so it is done only if a URL needs them.
        needs_authorities = any(url.startswith("https:") for url in urls)
        self._tls = (None if isinstance(verify, bool) else verify) or (
            httpx.create_ssl_context() if needs_authorities else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        )
        # Connections belong to a process, or to an event loop in it. A forked child leaves its parent's alone.
        self._connections: dict[Any, Any] = {}
        self._groups: dict[int, Any] = {}

    def _groups_of_process(self, kind: type[T]) -> T:
        """This process's groups. A forked child gets new ones, or it would wait for its parent's threads and locks."""
        pid = os.getpid()
        return cast("T", self._groups.get(pid) or self._groups.setdefault(pid, kind()))

    def _request(self, step: Send) -> httpx.Request:
        url = step.gateway.url + step.request.path
        request = httpx.Request(step.request.method, url, headers=self._headers, content=step.request.body)
        request.headers.update(step.headers)
        request.extensions = {"timeout": httpx.Timeout(step.idle_timeout_s).as_dict()}
        return request


class _Wait:
    """An attempt's wait for a free connection. The time that it takes is not held against the gateway."""

    def __init__(self, gateway: Gateway, left_s: float, clock: Callable[[], float]) -> None:
        self._gateway = gateway
        self._clock = clock
        self._failures = gateway.failures
        self._ended_s: float | None = None  # stays None if there is no need to wait
        self.limit_s = left_s / 2  # the other half is for the request itself, or for another gateway
        self.unsent: NoResponse | None = None  # why the request is not to be sent

    def end(self, *, has_slot: bool) -> None:
        self._ended_s = self._clock()
        if self._gateway.failures > self._failures:
            self.unsent = NoResponse("it has just failed to answer other calls", was_sent=False, is_own=True)
        elif not has_slot:
            self.unsent = NoResponse("all of this client's connections to it were in use", was_sent=False, is_own=True)

    def excuse(self, step: Send, result: Response | NoResponse) -> Response | NoResponse:
        """Note in the result when the wait ended. If the call's time has run out after a wait, blame the client."""
        if self._ended_s is None:
            return result
        if isinstance(result, NoResponse) and self._clock() >= step.end_s:
            return result._replace(is_own=True)
        return result._replace(waited_until_s=self._ended_s)


def _check_url(index: int, text: str) -> str:
    """Return a gateway's URL without a final slash. The ValueError does not quote the URL, which may hold a key."""
    with contextlib.suppress(httpx.InvalidURL):
        url = httpx.URL(text.strip())
        if url.scheme in ("http", "https") and url.host and not (url.userinfo or url.query or url.fragment):
            return str(url).rstrip("/")
    raise ValueError(f"gateways[{index}]: expected a URL like http://gateway-1:8000. A key belongs in `api_key`")


def _check_proxy(text: str) -> httpx.Proxy:
    """Parse a proxy's URL. The ValueError does not quote the URL, which may hold a password."""
    with contextlib.suppress(httpx.InvalidURL):
        url = httpx.URL(text)
        if url.scheme in ("http", "https") and url.host:
            return httpx.Proxy(url)
    raise ValueError("proxy: expected a URL like http://proxy:3128")


def _check_headers(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Return the caller's headers, or raise a ValueError that quotes no header's value.

    Without this check, a malformed header would fail each attempt, and look like an outage.
    """
    for name, value in headers.items():
        if name.lower() in _OWN_HEADERS:
            raise ValueError(f"headers[{name!r}]: expected none of the client's own ({', '.join(_OWN_HEADERS)})")
        is_text = isinstance(value, str) and re.fullmatch(r"[ -~]*", value) and value == value.strip()
        if not (is_text and re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", name, re.ASCII)):
            raise ValueError(f"headers[{name!r}]: expected a header's name, and printable ASCII without outer spaces")
    return headers


def _log_step(method: str, step: Step) -> None:
    """Log a retry or a failover. The line names the method and not the path, which may hold ids and a choice.

    The line is a warning if the gateway has given no response, or if the call moves to another gateway. After one
    warning, further lines about that gateway are at INFO until it succeeds again.
    """
    if isinstance(step, Pause) or step.after is None:
        return
    gateway, what = step.after
    is_left = gateway is not step.gateway
    level = logging.INFO
    if (is_left or gateway.failures) and not gateway.is_reported:
        gateway.is_reported = True
        level = logging.WARNING
    next_step = f"failing over to {step.gateway.url}" if is_left else "retrying"
    log.log(level, "%s: %s %s; %s", method, gateway.url, what, next_step)


class ResponseTooLarge(OSError):
    """A response has more than RESPONSE_BYTES_MAX."""


def _append(content: bytearray, chunk: bytes) -> None:
    if len(content) + len(chunk) > RESPONSE_BYTES_MAX:
        raise ResponseTooLarge
    content += chunk


def _response(response: httpx.Response, content: bytes) -> Response:
    """Convert httpx's response. Its `Retry-After` may hold seconds or a date (RFC 9110, 10.2.3)."""
    text = response.headers.get("Retry-After", "0")
    seconds = 0.0
    with contextlib.suppress(ValueError, OverflowError):
        seconds = float(text) if text[:1].isdigit() else parsedate_to_datetime(text).timestamp() - time.time()
    media_type = response.headers.get("Content-Type", "").partition(";")[0]
    location = (
        re.sub(r"(?<=//)[^/]*@|\?.*|[^ -~]", "", response.headers["Location"]) if response.has_redirect_location else ""
    )
    return Response(response.status_code, content, max(seconds, 0), media_type, location[:200])


def _no_response(error: Exception) -> NoResponse:
    """Describe a failed attempt. Only a failure to connect keeps its text: a later error may quote the request."""
    if isinstance(error, httpx.ConnectError | httpx.ConnectTimeout):
        return NoResponse(str(error) or type(error).__name__, was_sent=False)
    return NoResponse(type(error).__name__, was_sent=True)


def _blocking(call: Callable[Concatenate[Pool, Arguments], Steps[T]]) -> Callable[Concatenate["Client", Arguments], T]:
    @wraps(call)
    def method(self: "Client", /, *given: Arguments.args, **named: Arguments.kwargs) -> T:
        return self._run(call.__name__, call(self._pool, *given, **named))

    return method


def _awaitable(
    call: Callable[Concatenate[Pool, Arguments], Steps[T]],
) -> Callable[Concatenate["AsyncClient", Arguments], Coroutine[Any, Any, T]]:
    @wraps(call)
    async def method(self: "AsyncClient", /, *given: Arguments.args, **named: Arguments.kwargs) -> T:
        return await self._run(call.__name__, call(self._pool, *given, **named))

    return method


def _real_time_s() -> float:
    """Monotonic seconds that go on while a test has frozen `time.monotonic`, as the timeouts of sockets do."""
    return time.clock_gettime(time.CLOCK_MONOTONIC) if hasattr(time, "CLOCK_MONOTONIC") else time.monotonic()


def _loop_time_s() -> float:
    """The seconds by which the running event loop sleeps. A test may give it a clock of its own."""
    return asyncio.get_running_loop().time()


class _Transport(httpx.HTTPTransport):
    """A blocking transport that keeps a deadline for the whole request.

    httpx limits only the time of each read. A server that sends one byte every second would never exceed that limit.
    """

    _end_s = 0.0

    def send(self, request: httpx.Request, end_s: float) -> httpx.Response:
        self._end_s = end_s
        limits = request.extensions["timeout"]

        def keep_deadline(event: str, info: dict[str, Any]) -> None:
            """Shorten the limits before each phase, and those of a new connection before each of its reads."""
            limits.update({name: min(one, max(end_s - _real_time_s(), 0.001)) for name, one in limits.items()})
            if event.endswith((".connect_tcp.complete", ".start_tls.complete")):
                stream = info["return_value"]
                stream.read = partial(self._read, stream.read)

        request.extensions["trace"] = keep_deadline
        return self.handle_request(request)

    def _read(self, read: Callable[[int, float], bytes], max_bytes: int, timeout: float) -> bytes:
        left_s = self._end_s - _real_time_s()
        if left_s <= 0:
            raise TimeoutError
        return read(max_bytes, min(timeout, left_s))


def _close_idle(pid: int, connections: Connections[_Transport]) -> None:
    """Close the idle connections, unless this is a forked child of their process."""
    if os.getpid() == pid:
        for transport in connections.take_idle():
            transport.close()


class Client(_Base):
    """Calls gateways, with failover. One client serves all threads, and the workers that are forked from its process.

    It has no thread, holds no record after a call, and trusts what a gateway says. A method returns the API's JSON
    (`psephos_client.responses`), or raises Refused or OutcomeUnknown.
    """

    _clock = staticmethod(_real_time_s)

    submit_vote = _blocking(calls.submit_vote)
    submit_choice = _blocking(calls.submit_choice)
    submit_answers = _blocking(calls.submit_answers)
    submit_votes = _blocking(calls.submit_votes)
    get_vote_confirmation_status = _blocking(calls.get_vote_confirmation_status)
    get_transaction_receipt = _blocking(calls.get_transaction_receipt)
    wait_for_confirmation = _blocking(calls.wait_for_confirmation)
    get_vote_receipt = _blocking(calls.get_vote_receipt)
    create_election = cast(overloads.Create[ChangedElection, ElectionChanged], _blocking(calls.create_election))
    change_roll = cast(overloads.ChangeRoll[ChangedElection, ElectionChanged], _blocking(calls.change_roll))
    extend_election = cast(overloads.Extend[ChangedElection, ElectionChanged], _blocking(calls.extend_election))
    close_election = cast(overloads.End[ChangedElection, ElectionChanged], _blocking(calls.close_election))
    cancel_election = cast(overloads.End[ChangedElection, ElectionChanged], _blocking(calls.cancel_election))
    get_election = _blocking(calls.get_election)
    get_election_results = _blocking(calls.get_election_results)
    verify_blockchain_integrity = _blocking(calls.verify_blockchain_integrity)
    refresh_validator_status = _blocking(calls.refresh_validator_status)
    anchor = _blocking(calls.anchor)
    get_anchor = _blocking(calls.get_anchor)
    verify_anchor = _blocking(calls.verify_anchor)
    wait_for_anchor = _blocking(calls.wait_for_anchor)
    get_anchor_receipt = _blocking(calls.get_anchor_receipt)
    retry_anchor = _blocking(calls.retry_anchor)
    build_tree = _blocking(calls.build_tree)
    verify_proof = _blocking(calls.verify_proof)
    get = _blocking(calls.get)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Close this process's idle connections. Nothing is lost without this, and a later call opens new ones."""
        _close_idle(os.getpid(), self._of_this_process())

    def _of_this_process(self) -> Connections[_Transport]:
        pid = os.getpid()
        if pid not in self._connections:
            connections = self._connections.setdefault(pid, Connections(self._pool.gateways, self._clock))
            weakref.finalize(self, _close_idle, pid, connections)  # for a client that is never closed
        return cast("Connections[_Transport]", self._connections[pid])

    def _run(self, method: str, steps: Steps[T], send: _Sender | None = None) -> T:
        """Carry out steps. Each attempt waits for a slot, unless the caller has one, and passes its `send`."""
        result: object = None
        with contextlib.closing(steps):
            while True:
                try:
                    step = steps.send(result)
                except StopIteration as end:
                    return cast("T", end.value)
                _log_step(method, step)
                if isinstance(step, Share):
                    run = partial(self._run_shared, method, step)
                    result = self._groups_of_process(ThreadGroups).share(step, run)
                elif isinstance(step, Send):
                    result = (send or self._send)(step)
                else:
                    time.sleep(step.seconds)
                    result = None

    def _run_shared(self, method: str, first: Share, steps: Steps[T]) -> T:
        with self._slot(first.gateway, Lane.VOTES, first.left_s) as send:
            return self._run(method, steps, send)

    def _send(self, step: Send) -> Response | NoResponse:
        with self._slot(step.gateway, step.request.lane, step.end_s - self._clock()) as send:
            return send(step)

    @contextlib.contextmanager
    def _slot(self, gateway: Gateway, lane: Lane, left_s: float) -> Iterator[_Sender]:
        """Wait for a slot. Yields a function that makes an attempt in it, or says why the wait was in vain."""
        connections = self._of_this_process()
        wait = _Wait(gateway, left_s, self._clock)
        turn = threading.Event()
        try:
            connections.enter(gateway, turn, lane)
            if not turn.is_set():
                if not connections.serves_this_thread(gateway):  # otherwise the call pauses, and tries again
                    turn.wait(wait.limit_s)
                wait.end(has_slot=turn.is_set())
            yield lambda step: wait.unsent or wait.excuse(step, self._exchange(connections, step))
        finally:
            for transport in connections.leave(gateway, turn):
                transport.close()

    def _exchange(self, connections: Connections[_Transport], step: Send) -> Response | NoResponse:
        transport = connections.borrow(step.gateway) or _Transport(verify=self._tls, limits=_LIMITS, proxy=self._proxy)
        content = bytearray()
        try:
            with contextlib.closing(transport.send(self._request(step), step.end_s)) as response:
                for chunk in response.iter_raw():
                    _append(content, chunk)
        except BaseException as error:  # also KeyboardInterrupt, or a timeout of gevent
            transport.close()
            if isinstance(error, _FAILURES):
                return _no_response(error)
            raise
        connections.keep(step.gateway, transport)
        return _response(response, bytes(content))


_AsyncConnections = Connections[httpx.AsyncHTTPTransport]


async def _close_all(transports: Iterable[httpx.AsyncHTTPTransport]) -> None:
    """Close each of them, even if this task is cancelled meanwhile."""
    async with contextlib.AsyncExitStack() as stack:
        for transport in transports:
            stack.push_async_callback(transport.aclose)


async def _close_with_the_loop(connections: _AsyncConnections) -> AsyncGenerator[None, None]:
    """Once started, close the idle connections when the event loop shuts down.

    An event loop has no other way to tell of its end: `asyncio.run` finalises its asynchronous generators (PEP 525).
    """
    try:
        yield
    finally:
        await _close_all(connections.take_idle())


def _leave_loop(
    pid: int, loop: asyncio.AbstractEventLoop, connections: _AsyncConnections, closer: AsyncGenerator[None, None]
) -> None:
    """End an event loop's `_close_with_the_loop`, and have the loop close its idle connections when it next runs.

    If that generator were only dropped, Python 3.13 would warn of each loop that never runs again.
    """
    if pid != os.getpid():
        return
    idle = connections.take_idle()
    with contextlib.suppress(StopIteration, RuntimeError):  # RuntimeError: the loop is already closing `closer`
        closer.aclose().send(None)  # it has nothing left to close, so it needs no event loop
    with contextlib.suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(lambda: loop.create_task(_close_all(idle)))


async def _within(seconds: float, work: Coroutine[Any, Any, T]) -> T | None:
    """Await `work`, and return its result. After `seconds`, cancel it and return None.

    `asyncio.wait_for` is not used, because before Python 3.12 it can swallow a cancellation.
    """
    task = asyncio.create_task(work)
    try:
        await asyncio.wait([task], timeout=seconds)
    finally:
        if task.cancel():
            await asyncio.wait([task])
    return None if task.cancelled() else task.result()


class AsyncClient(_Base):
    """A `Client` for asyncio, whose methods are awaited. The outcome of a call that you cancel is unknown."""

    _clock = staticmethod(_loop_time_s)

    submit_vote = _awaitable(calls.submit_vote)
    submit_choice = _awaitable(calls.submit_choice)
    submit_answers = _awaitable(calls.submit_answers)
    submit_votes = _awaitable(calls.submit_votes)
    get_vote_confirmation_status = _awaitable(calls.get_vote_confirmation_status)
    get_transaction_receipt = _awaitable(calls.get_transaction_receipt)
    wait_for_confirmation = _awaitable(calls.wait_for_confirmation)
    get_vote_receipt = _awaitable(calls.get_vote_receipt)
    create_election = cast(overloads.Create[_FinalChange, _AnyChange], _awaitable(calls.create_election))
    change_roll = cast(overloads.ChangeRoll[_FinalChange, _AnyChange], _awaitable(calls.change_roll))
    extend_election = cast(overloads.Extend[_FinalChange, _AnyChange], _awaitable(calls.extend_election))
    close_election = cast(overloads.End[_FinalChange, _AnyChange], _awaitable(calls.close_election))
    cancel_election = cast(overloads.End[_FinalChange, _AnyChange], _awaitable(calls.cancel_election))
    get_election = _awaitable(calls.get_election)
    get_election_results = _awaitable(calls.get_election_results)
    verify_blockchain_integrity = _awaitable(calls.verify_blockchain_integrity)
    refresh_validator_status = _awaitable(calls.refresh_validator_status)
    anchor = _awaitable(calls.anchor)
    get_anchor = _awaitable(calls.get_anchor)
    verify_anchor = _awaitable(calls.verify_anchor)
    wait_for_anchor = _awaitable(calls.wait_for_anchor)
    get_anchor_receipt = _awaitable(calls.get_anchor_receipt)
    retry_anchor = _awaitable(calls.retry_anchor)
    build_tree = _awaitable(calls.build_tree)
    verify_proof = _awaitable(calls.verify_proof)
    get = _awaitable(calls.get)

    async def __aenter__(self: SomeAsyncClient) -> SomeAsyncClient:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close this event loop's idle connections. Nothing is lost without this, and a later call opens new ones."""
        connections = await self._of_this_loop()
        await _close_all(connections.take_idle())

    async def _of_this_loop(self) -> _AsyncConnections:
        owner = os.getpid(), asyncio.get_running_loop()
        if kept := self._connections.get(owner):
            return cast("_AsyncConnections", kept[0])
        self._forget_old_loops()
        connections = _AsyncConnections(self._pool.gateways, self._clock)
        closer = _close_with_the_loop(connections)
        leave = weakref.finalize(self, _leave_loop, *owner, connections, closer)  # runs once at most
        self._connections[owner] = connections, leave, threading.get_ident()
        await anext(closer)
        return connections

    def _forget_old_loops(self) -> None:
        """Drop the connections of closed event loops, and of stopped ones whose thread has ended or has a new loop.

        Some programs make a loop for each call, and never close it. The garbage collector frees such a loop with its
        sockets once we let go of it. If a dropped loop does run again, it closes its old connections, and opens others.
        """
        other_threads = {thread.ident for thread in threading.enumerate()} - {threading.get_ident()}
        for (pid, loop), (_, leave, thread) in self._connections.copy().items():
            is_left = pid == os.getpid() and thread not in other_threads and not loop.is_running()
            if is_left or loop.is_closed():
                self._connections.pop((pid, loop), None)
                leave()

    async def _run(self, method: str, steps: Steps[T], send: _AsyncSender | None = None) -> T:
        """Carry out steps. Each attempt waits for a slot, unless the caller has one, and passes its `send`."""
        result: object = None
        with contextlib.closing(steps):
            while True:
                try:
                    step = steps.send(result)
                except StopIteration as end:
                    return cast("T", end.value)
                _log_step(method, step)
                if isinstance(step, Share):
                    run = partial(self._run_shared, method, step)
                    result = await self._groups_of_process(TaskGroups).share(step, run)
                elif isinstance(step, Send):
                    result = await (send or self._send)(step)
                else:
                    await asyncio.sleep(step.seconds)
                    result = None

    async def _run_shared(self, method: str, first: Share, steps: Steps[T]) -> T:
        async with self._slot(first.gateway, Lane.VOTES, first.left_s) as send:
            return await self._run(method, steps, send)

    async def _send(self, step: Send) -> Response | NoResponse:
        async with self._slot(step.gateway, step.request.lane, step.end_s - self._clock()) as send:
            return await send(step)

    @contextlib.asynccontextmanager
    async def _slot(self, gateway: Gateway, lane: Lane, left_s: float) -> AsyncIterator[_AsyncSender]:
        """Wait for a slot. Yields a function that makes an attempt in it, or says why the wait was in vain."""
        connections = await self._of_this_loop()
        wait = _Wait(gateway, left_s, self._clock)
        turn = asyncio.Event()

        async def send(step: Send) -> Response | NoResponse:
            if wait.unsent:
                return wait.unsent
            result = await _within(step.end_s - self._clock(), self._exchange(connections, step))
            return wait.excuse(step, result or _no_response(TimeoutError()))

        try:
            connections.enter(gateway, turn, lane)
            if not turn.is_set():
                await _within(wait.limit_s, turn.wait())
                wait.end(has_slot=turn.is_set())
            yield send
        finally:
            await _close_all(connections.leave(gateway, turn))

    async def _exchange(self, connections: _AsyncConnections, step: Send) -> Response | NoResponse:
        transport = connections.borrow(step.gateway) or httpx.AsyncHTTPTransport(
            verify=self._tls, limits=_LIMITS, proxy=self._proxy
        )
        content = bytearray()
        try:
            async with contextlib.aclosing(await transport.handle_async_request(self._request(step))) as response:
                async for chunk in response.aiter_raw():
                    _append(content, chunk)
        except BaseException as error:  # also a cancellation
            await transport.aclose()
            if isinstance(error, _FAILURES):
                return _no_response(error)
            raise
        connections.keep(step.gateway, transport)
        return _response(response, bytes(content))
