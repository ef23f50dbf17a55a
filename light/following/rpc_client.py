"""A JSON-RPC 2.0 client with pools of connections, in which every call has an idle timeout."""

import asyncio
import contextlib
import itertools
import logging
import re
import uuid
from binascii import unhexlify
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, TypeVar, cast
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

import aiohttp
import orjson

from chain.errors import NotAdmitted, describe, short_repr
from chain.genesis import BLOCK_BYTES_MAX, Genesis
from light.following.call_meter import IDLE_TIMEOUT_S_MIN, UPLOAD_BYTES_MIN, Transfer
from serving.admission.fairness import Allowance, FairLock
from serving.admission.reads import is_for_reader
from serving.experiments.relays import Relays
from serving.http.content_length import declared_bytes
from serving.network.authorities import HTTPS
from serving.network.proxies import naming_proxy, proxy_for
from serving.process.logs import REQUEST_ID, REQUEST_ID_HEADER
from serving.text.bounded_json import BadDocument, parse_json
from serving.text.urls import describe_status


class RpcFailure(RuntimeError):
    """A validator gave no valid JSON-RPC response. `status` is the status code of an HTTP error, and otherwise 0."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class IdleTimeout(RpcFailure):
    """A response did not begin in time, stopped, or trickled."""


class RequestTooLarge(RpcFailure):
    """A server, or a proxy before it, has refused a request for its size, or for the size of the response.

    The refusal is the status 413 (RFC 9110, section 15.5.14), or a JSON-RPC error. The caller asks for half as much.
    """


class TooManyBytes(RpcFailure):
    """The responses that were arriving from one server were too long together."""


class _LeftUnread(Exception):
    """A response broke off after a long wait for memory. Servers hang up on clients who do not read: we ask again."""


class ValidatorRefusal(RuntimeError):
    """A validator's refusal: JSON-RPC error code, message, and the data of a reverted call."""

    def __init__(self, code: int, message: str, data: object = None) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.data = data

    @property
    def not_admitted(self) -> NotAdmitted | None:
        """Why a validator's mempool has turned down a sound transaction; None for any other refusal."""
        name = self.data.get("reason") if isinstance(self.data, dict) else None
        return NotAdmitted.__members__.get(name) if isinstance(name, str) else None


RESPONSE_BYTES_MAX = 256 << 20  # limits the memory that an untrusted server's response can take
RESPONSE_BLOCKS_MAX = 8  # with its receipts and in hex, a block of small transactions takes several times its size
RESPONSE_VALUES_MAX = 1_000_000  # the same for its JSON values: as many as there are hashes in 64 MiB
# Of all responses that are arriving from one server: for a gateway's readers, and for all else. One response always
# fits.
READERS_ARRIVING_BYTES = 64 << 20
ARRIVING_BYTES = 128 << 20
SMALL_RESPONSE_BYTES = 64 << 10  # less than a connection's buffer holds anyway
MESSAGE_CHARS_MAX = 500  # error messages are truncated to this length before they are logged or shown
Request = tuple[str, Sequence[object]]
T = TypeVar("T")

log = logging.getLogger(__name__)

_TOO_LARGE = re.compile("(batch |response )?too large")  # how the errors of our nodes and of geth begin
_QUANTITY = re.compile(r"0x[0-9a-fA-F]{1,64}", re.ASCII)


class _Connector(aiohttp.TCPConnector):
    """A pool of connections that can be invalidated: it never reuses those of an earlier `generation`."""

    def __init__(self, connections_max: int) -> None:
        super().__init__(limit=connections_max, ssl=HTTPS)
        self.generation = 0
        self._generation_of = WeakKeyDictionary[object, int]()

    async def connect(self, *given: Any, **named: Any) -> aiohttp.connector.Connection:
        while True:
            connection = await super().connect(*given, **named)
            if self._generation_of.setdefault(connection.protocol, self.generation) == self.generation:
                return connection
            connection.close()


class RpcClient:
    """Posts calls and batches of calls to a few URLs.

    A firewall that has forgotten one connection has usually forgotten all, and each would cost another timeout. So when
    a connection times out or breaks, the others to that URL are not reused. Uploads have connections of their own: if
    one took the only idle connection, the next probe would open a new one, and never notice that the old one is lost.
    """

    def __init__(
        self,
        *,
        connections_max: int,
        hosts: int = 1,
        user_agent: str | None = None,
        response_bytes_max: int = RESPONSE_BYTES_MAX,
        relays: Relays | None = None,
        uses_proxy: bool = False,
    ) -> None:
        """`connections_max` is divided among `hosts`, so that one unresponsive host cannot exhaust the pool.

        Uploads may open a quarter as many in addition.
        Set `user_agent` for public endpoints, which often require one. Validators do not require it.
        `relays` slow or cut the calls during experiments, and are closed with this client.
        Commands set `uses_proxy`, to obey HTTPS_PROXY.
        """
        self._headers = {} if user_agent is None else {"User-Agent": user_agent}
        self._relays = relays
        self._uses_proxy = uses_proxy
        self._response_bytes_max = response_bytes_max
        self._per_host_max = max(connections_max // hosts, 2)
        # By URL, by whether they carry uploads, and by whether they serve a gateway's readers: probing, sending and
        # following must never wait for a connection behind those. Each is created on first use, in a running loop.
        self._sessions: dict[tuple[str, bool, bool], aiohttp.ClientSession] = {}
        # The bytes of responses that are arriving, by URL and by whether they are for readers. Each server has its own
        # limit, or a Byzantine one could use up the memory for the responses of honest ones.
        self._arriving: dict[tuple[str, bool], Allowance] = {}
        self._parsing = FairLock()  # see `_content`
        self._is_closed = False
        self._name = uuid.uuid4().hex[:8]
        self._numbers = itertools.count(1)

    async def close(self) -> None:
        """End all connections."""
        self._is_closed = True
        for session in self._sessions.values():
            await session.close()
        if self._relays is not None:
            await self._relays.close()

    async def call(
        self,
        url: str,
        method: str,
        parameters: Sequence[object],
        idle_timeout_s: float,
        transfer: Transfer | None = None,
    ) -> Any:
        """The result of one call. Raises RpcFailure or ValidatorRefusal.

        The server may be idle for `idle_timeout_s`. With a `transfer` that is not short, the call may take longer while
        its response keeps the least rate. The caller must then see to it that a server which trickles holds nobody.
        """
        transfer = transfer or Transfer(is_short=True)
        response = await self._post(url, rpc_call(method, *parameters), idle_timeout_s, transfer)
        if not isinstance(response, dict):
            raise RpcFailure(f"answered a call of {method} with something other than an object")
        outcome = _outcome(response)
        if isinstance(outcome, ValidatorRefusal):
            if transfer.received_bytes > SMALL_RESPONSE_BYTES:  # a refusal is kept while other servers are asked
                outcome.data = None
            raise outcome
        return outcome

    async def batch(
        self, url: str, requests: Sequence[Request], idle_timeout_s: float, transfer: Transfer | None = None
    ) -> list[Any]:
        """Send several calls in one request, and return their results in order. Raises RpcFailure.

        If the server refuses a call, the list holds a ValidatorRefusal in place of that call's result.
        """
        if not requests:  # JSON-RPC refuses an empty batch
            return []
        body = [rpc_call(method, *parameters, number=number) for number, (method, parameters) in enumerate(requests)]
        responses = await self._post(url, body, idle_timeout_s, transfer or Transfer(is_short=True))
        if isinstance(responses, dict):  # the whole batch was refused
            raise RpcFailure(f"refused a batch of {len(requests)}: {str(_outcome(responses))[:MESSAGE_CHARS_MAX]}")
        if not isinstance(responses, list):
            raise RpcFailure("answered a batch with something other than a list")
        found = [
            response for response in responses if isinstance(response, dict) and isinstance(response.get("id"), int)
        ]
        by_id = {response["id"]: _outcome(response) for response in found}
        if any(number not in by_id for number in range(len(requests))):
            raise RpcFailure(f"answered {len(by_id)} calls of a batch of {len(requests)}")
        return [by_id[number] for number in range(len(requests))]

    async def _post(self, url: str, body: object, idle_timeout_s: float, transfer: Transfer) -> Any:
        server = url
        if self._relays is not None:
            url = await self._relays.route(url)
        # A call made on behalf of a client reuses the client's request id. Any other call gets a new id.
        request_id = REQUEST_ID.get() or f"{self._name}-{next(self._numbers)}"
        sent = orjson.dumps(body)
        try:
            while True:
                with contextlib.suppress(_LeftUnread):
                    async with transfer.limit(len(sent), idle_timeout_s):
                        await self._await_link(server)
                        response = await self._exchange(url, sent, request_id, transfer)
                        await self._await_link(server)  # a cut also holds back a long poll that began before it
                        return response
        except TimeoutError:
            self._invalidate_connections(url)
            stopped = f"its answer stopped or trickled after {transfer.received_bytes} bytes"
            failure: RpcFailure = IdleTimeout(
                stopped if transfer.answered_s else f"no answer within {idle_timeout_s:.3g} s"
            )
        except RpcFailure as error:
            failure = error
        failure.args = (naming_proxy(str(failure), self._proxy_for(url)),)
        log.debug("request %s to %s: %s", request_id, url, failure)
        raise failure

    async def _await_link(self, url: str) -> None:
        if self._relays is not None:
            await self._relays.await_link(url)

    def _proxy_for(self, url: str) -> str | None:
        return proxy_for(url) if self._uses_proxy else None

    async def _exchange(self, url: str, body: bytes, request_id: str, transfer: Transfer) -> Any:
        session = self._session_for(url, len(body) >= UPLOAD_BYTES_MIN)
        headers = {"Content-Type": "application/json", REQUEST_ID_HEADER: request_id}
        proxy = self._proxy_for(url)
        try:
            async with session.post(url, data=body, headers=headers, allow_redirects=False, proxy=proxy) as response:
                status = response.status
                content = await _content(
                    response, self._response_bytes_max, self._arriving_from(url), self._parsing, transfer
                )
        except aiohttp.ClientConnectorError as error:
            reason = f"cannot connect: {error.os_error.strerror or error.os_error}"
            raise RpcFailure(_without_address(reason, url)) from None
        except (aiohttp.ClientError, OSError) as error:
            if transfer.paused_s > IDLE_TIMEOUT_S_MIN:
                raise _LeftUnread from None
            self._invalidate_connections(url)
            raise RpcFailure(_without_address(describe(error), url)) from None
        if status == 413:
            raise RequestTooLarge(f"refused a request of {len(body)} bytes as too large (status 413)", status)
        if status != 200:
            # A gateway, which uses no proxy, shows failures to any caller. And a provider's path often holds a secret.
            location = response.headers.get("Location", "") if self._uses_proxy else ""
            if path := urlsplit(url).path.strip("/"):
                location = location.replace(path, "…")
            raise RpcFailure(f"returned {describe_status(status, location)}", status)
        if len(content) > self._response_bytes_max // 4 and not _is_plain(content):
            raise RpcFailure(f"answered with {len(content)} bytes that are not plain ASCII")
        try:
            return parse_json(content, RESPONSE_VALUES_MAX)
        except BadDocument as error:
            raise RpcFailure(f"answered with something other than JSON that can be used: {error}") from None

    def _arriving_from(self, url: str) -> Allowance:
        key = (url, is_for_reader())
        if key not in self._arriving:
            total = READERS_ARRIVING_BYTES if is_for_reader() else ARRIVING_BYTES
            self._arriving[key] = Allowance(max(total, self._response_bytes_max))
        return self._arriving[key]

    def _session_for(self, url: str, is_upload: bool) -> aiohttp.ClientSession:
        if self._is_closed:
            raise RpcFailure("was not asked, since this process is stopping")
        key = (url, is_upload, is_for_reader())
        if key not in self._sessions:
            # A call takes 180 µs of CPU with aiohttp, and 1,000 to 1,400 µs with httpx: docs/adr/0005.
            self._sessions[key] = aiohttp.ClientSession(
                connector=_Connector(max(self._per_host_max // 4, 2) if is_upload else self._per_host_max),
                headers=self._headers,
                timeout=aiohttp.ClientTimeout(),  # none: each `Transfer` has its own
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,  # guards against decompression bombs; compression is never requested
                skip_auto_headers=("Accept-Encoding", "User-Agent"),
            )
        return self._sessions[key]

    def _invalidate_connections(self, url: str) -> None:
        for (session_url, *_), session in self._sessions.items():
            if session_url == url and not session.closed:
                cast("_Connector", session.connector).generation += 1


def _without_address(text: str, url: str) -> str:
    """Remove URLs, socket addresses and the host from a library's error. A gateway shows failures to any caller."""
    host = re.escape(urlsplit(url).hostname or url)
    return re.sub(rf"\w+://[^\s']+|\('[^']*', \d[^)]*\)|\b{host}\b(:\d+)?", "…", text)


def _is_plain(content: bytes) -> bool:
    """Whether JSON has only printable ASCII in its strings, as blocks and proofs have.

    One other character can make Python store a whole string, or its `repr`, in four times as many bytes (PEP 393).
    """
    return content.isascii() and b"\\" not in content and b"\x7f" not in content


async def _content(
    response: aiohttp.ClientResponse, bytes_max: int, arriving: Allowance, parsing: FairLock, transfer: Transfer
) -> bytes:
    """The body of a response. Raises RpcFailure if it is longer than `bytes_max`.

    A long response is not read until `arriving` has room for its declared length. That wait is not idle time. A
    response without a length cannot wait, since it already holds bytes: it raises TooManyBytes if there is no room.

    Parsing and checking a full block takes about 0.15 s, and responses that share a link end together. So long
    responses for readers pass through `parsing`, one in a pass of the event loop, and votes and `/health` are served in
    between.
    """
    declared = declared_bytes(response.headers)
    transfer.note_response(declared)
    parts: list[bytes] = []
    borrowed = 0
    try:
        if declared is not None and declared > SMALL_RESPONSE_BYTES:
            with transfer.paused():
                await arriving.wait(min(declared, bytes_max))
            borrowed = min(declared, bytes_max)
        while part := await response.content.readany():
            transfer.note_bytes(len(part))
            if transfer.received_bytes > bytes_max:
                raise RpcFailure(f"answered with more than {bytes_max} bytes")
            if transfer.received_bytes > (declared or 0):
                if not arriving.take(len(part)):
                    raise TooManyBytes(f"sent answers of more than {arriving.total} bytes at once")
                borrowed += len(part)
            parts.append(part)
        if borrowed > SMALL_RESPONSE_BYTES and is_for_reader():
            with transfer.paused():
                await parsing.pass_through()
        return b"".join(parts)
    except RpcFailure:
        response.close()
        raise
    finally:
        arriving.give_back(borrowed)
        parts.clear()  # an error's traceback would keep them


def rpc_call(method: str, *parameters: object, number: int = 1) -> dict[str, object]:
    """The JSON object of a call with the id `number`."""
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": parameters}


def _outcome(response: dict[str, Any]) -> Any:
    error = response.get("error")
    if error is None:
        if "result" not in response:  # such as a proxy's notice of a rate limit; null would mean "there is none"
            raise RpcFailure(f"answered with neither a result nor an error: {str(response)[:MESSAGE_CHARS_MAX]}")
        return response["result"]
    if not isinstance(error, dict):
        return ValidatorRefusal(-32603, str(error)[:MESSAGE_CHARS_MAX])
    code = error.get("code")
    message = str(error.get("message", ""))[:MESSAGE_CHARS_MAX]
    if _TOO_LARGE.match(message):
        raise RequestTooLarge(f"refused a request: {message!a}")
    return ValidatorRefusal(code if type(code) is int else -32603, message, error.get("data"))


def block_response_bytes(genesis: Genesis) -> int:
    """The size of response that a network's nodes and gateways allow, so that any single block fits."""
    return RESPONSE_BLOCKS_MAX * max(genesis.block_bytes_max, BLOCK_BYTES_MAX)


async def halving(ask: Callable[[int], Awaitable[T]], count: int) -> T:
    """Ask for `count` items, and for half as many after each RequestTooLarge. Raises that error for a single item."""
    while count > 1:
        with contextlib.suppress(RequestTooLarge):
            return await ask(count)
        count //= 2
    return await ask(count)


async def in_parts(send: Callable[[Sequence[Request]], Awaitable[list[Any]]], requests: Sequence[Request]) -> list[Any]:
    """The results of a batch, which `send` gets in parts if it is too large. Raises like `halving`."""
    results: list[Any] = []
    count = len(requests)
    while len(results) < len(requests):
        part = await halving(lambda size: send(requests[len(results) :][:size]), count)
        results.extend(part)
        count = len(part)
    return results


async def gather_responses(calls: Iterable[Awaitable[Any]]) -> list[Any]:
    """Make calls concurrently. Returns the result of each, or the RpcFailure or ValidatorRefusal that it raised."""
    responses = await asyncio.gather(*calls, return_exceptions=True)
    for response in responses:
        if isinstance(response, BaseException) and not isinstance(response, (RpcFailure, ValidatorRefusal)):
            raise response
    return responses


def hex_int(value: object) -> int:
    """Parse a JSON-RPC quantity (a hex number of up to 256 bits) as an integer. Raises RpcFailure."""
    if isinstance(value, str) and _QUANTITY.fullmatch(value):
        return int(value, 16)
    raise RpcFailure(f"{str(value)[:80]!r} is not a quantity")


def hex_bytes(value: object) -> bytes:
    """Parse JSON-RPC data ("0x" and hex digits) as bytes. Raises RpcFailure."""
    if isinstance(value, str) and value.startswith("0x"):
        try:
            return unhexlify(value[2:])
        except ValueError:
            pass
    raise RpcFailure(f"{str(value)[:80]!r} is not hex data")


def hex_list(values: object) -> tuple[bytes, ...]:
    """Parse a list of hex strings. Raises RpcFailure."""
    return tuple(map(hex_bytes, as_list(values)))


def as_list(value: object, length: int | None = None) -> list[Any]:
    """Check that a part of a response is a list, of this `length` if one is given. Raises RpcFailure."""
    if isinstance(value, list) and length in (None, len(value)):
        return value
    raise RpcFailure(f"{short_repr(value)} is not a list" + ("" if length is None else f" of {length}"))


def field_of(value: object, name: str) -> Any:
    """A field of an object in a response. Raises RpcFailure, so that a KeyError or TypeError is always our own bug."""
    if isinstance(value, dict) and name in value:
        return value[name]
    raise RpcFailure(f"answered without the field {name!r}")
