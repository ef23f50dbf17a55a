"""Reads the HTTP responses of servers that are not trusted, within limits of size, idle time and rate."""

import asyncio
import json
import queue
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

import httpx

from chain.errors import describe
from serving.network.authorities import HTTPS
from serving.network.link_estimate import LEAST_BYTES_PER_S, SLOWEST_ROUND_TRIP_S, UPLOAD_BYTES_PER_S, idle_since
from serving.network.proxies import naming_proxy, proxy_for
from serving.text.urls import describe_status

CONNECTING_S = 3 * SLOWEST_ROUND_TRIP_S  # TCP and TLS 1.2


class Fetched(NamedTuple):
    """A response's status and body. `summary` has the status in words, and where a redirect leads."""

    status: int
    content: bytes
    summary: str


def client_for(url: str, timeout_s: float, headers: dict[str, str] | None = None) -> httpx.Client:
    """A command's client for `fetch` from the server of `url`. It obeys HTTPS_PROXY. Raises like `proxy_for`."""
    return httpx.Client(timeout=timeout_s, headers=headers, proxy=proxy_for(url), trust_env=False, verify=HTTPS)


def async_client_for(url: str, timeout_s: float, headers: dict[str, str] | None = None) -> httpx.AsyncClient:
    """Like `client_for`, for `fetch_async`."""
    return httpx.AsyncClient(timeout=timeout_s, headers=headers, proxy=proxy_for(url), trust_env=False, verify=HTTPS)


@contextmanager
def _errors_name_proxy(url: str) -> Iterator[None]:
    try:
        yield
    except (httpx.HTTPError, TimeoutError) as error:
        error.args = (naming_proxy(describe(error), proxy_for(url)),)
        raise


def fetch(client: httpx.Client, method: str, url: str, bytes_max: int, body: object = None) -> Fetched:
    """Send a request, with `body` as JSON unless it is None. It follows no redirect.

    The client's timeout is an idle timeout. A response may take longer while it keeps the least rate.
    Raises httpx.HTTPError, also if `url` is malformed, or the response exceeds `bytes_max` or is compressed.
    """
    sent = _encoded(body)
    limit_s = _idle_timeout_s(client, sent)
    outcomes = queue.SimpleQueue[Fetched | BaseException | None]()  # None reports progress

    def receive() -> None:
        try:
            with client.stream(method, _parsed(url), content=sent, headers=_headers(body), timeout=limit_s) as response:
                download = _Download(response, bytes_max, limit_s)
                outcomes.put(None)
                for part in response.iter_bytes():
                    download.append(part)
                    outcomes.put(None)
            outcomes.put(download.fetched())
        except BaseException as error:  # the caller's thread raises it
            outcomes.put(error)

    # httpx waits as long as headers trickle, and cannot be interrupted. An abandoned thread ends with the client,
    # whose limit of connections bounds the number of such threads.
    threading.Thread(target=receive, name="fetch", daemon=True).start()
    outcome = None
    while outcome is None:
        try:
            outcome = outcomes.get(timeout=CONNECTING_S + limit_s)
        except queue.Empty:
            outcome = httpx.ReadTimeout("timed out: the answer makes no progress")
    if isinstance(outcome, BaseException):
        with _errors_name_proxy(url):
            raise outcome
    return outcome


async def fetch_async(client: httpx.AsyncClient, method: str, url: str, bytes_max: int, body: object = None) -> Fetched:
    """Like `fetch`, on the event loop. Also raises TimeoutError, if headers trickle, such as a chunk's."""
    sent = _encoded(body)
    limit_s = _idle_timeout_s(client, sent)
    loop = asyncio.get_running_loop()
    with _errors_name_proxy(url):
        async with (
            asyncio.timeout(CONNECTING_S + limit_s) as for_progress,
            client.stream(method, _parsed(url), content=sent, headers=_headers(body), timeout=limit_s) as response,
        ):
            for_progress.reschedule(loop.time() + CONNECTING_S + limit_s)
            download = _Download(response, bytes_max, limit_s)
            async for part in response.aiter_bytes():
                download.append(part)
                for_progress.reschedule(loop.time() + CONNECTING_S + limit_s)
    return download.fetched()


class _Download:
    """The body of a response, as far as it has arrived."""

    def __init__(self, response: httpx.Response, bytes_max: int, idle_timeout_s: float) -> None:
        if response.headers.get("Content-Encoding", "identity") != "identity":
            raise httpx.ReadError("the answer is compressed, which was not asked for")
        self._response = response
        self.content = bytearray()
        self._bytes_max = bytes_max
        self._idle_timeout_s = idle_timeout_s
        self._since_s = time.monotonic()

    def append(self, part: bytes) -> None:
        self.content += part
        if len(self.content) > self._bytes_max:
            raise httpx.ReadError(f"the answer has more than {self._bytes_max} bytes")
        now_s = time.monotonic()
        self._since_s = idle_since(self._since_s, len(part), now_s)
        if now_s - self._since_s > self._idle_timeout_s:
            raise httpx.ReadTimeout(f"timed out: the answer comes at less than {LEAST_BYTES_PER_S} bytes/s")

    def fetched(self) -> Fetched:
        status = self._response.status_code
        return Fetched(status, bytes(self.content), describe_status(status, self._response.headers.get("Location")))


def _idle_timeout_s(client: httpx.Client | httpx.AsyncClient, sent: str | None) -> float:
    if client.timeout.read is None:
        raise ValueError("the client's timeout is None; expected the seconds for which a server may be silent")
    return client.timeout.read + len(sent or "") / UPLOAD_BYTES_PER_S


def _parsed(url: str) -> httpx.URL:
    try:
        return httpx.URL(url)
    except httpx.InvalidURL as error:  # which is no HTTPError, and may quote a part of the password
        reason = "in a password, write / ? # as %2F %3F %23" if "@" in url else error
        raise httpx.UnsupportedProtocol(f"not a valid URL: {reason}") from None


def _encoded(body: object) -> str | None:
    # `json.dumps` escapes all non-ASCII characters. So even a string that cannot be encoded as UTF-8 reaches the
    # server, which answers with a clear error.
    return None if body is None else json.dumps(body, separators=(",", ":"))


def _headers(body: object) -> dict[str, str]:
    return {"Accept-Encoding": "identity"} | ({} if body is None else {"Content-Type": "application/json"})
