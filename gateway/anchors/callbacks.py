"""Sends callbacks: signed POSTs that tell a backend that its anchor has completed or failed. Retries failed POSTs."""

import asyncio
import hmac
import json
import logging
import re
import time
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from chain.errors import describe
from gateway.anchors import callback_files as files
from gateway.anchors.callback_files import Callback, Ended
from gateway.config import CallbacksConfig
from gateway.messages.problems import Conflict, Forbidden, Invalid, Problem, Unavailable, not_valid
from gateway.messages.responses import CallbackResponse
from gateway.outbox.entry import require_responsive_disk
from light.checking.identifiers import batch_text
from light.checking.records import Anchor
from serving.disk.keyfiles import read_or_make_secret
from serving.monitoring.warnings import WriteTimer
from serving.network.authorities import HTTPS
from serving.network.endpoint import Endpoint
from serving.process.tasks import BackgroundTasks, in_thread
from serving.text.urls import describe_status

if TYPE_CHECKING:
    import httpx

log = logging.getLogger(__name__)

WAITING_MAX = 50_000  # about 2 kB of memory each. A further callback fails at once, and can be sent again later
# Per-host quota: a host may occupy at most SHARE times the number of free slots in the queue. One host can therefore
# fill about 90% of the queue, and an unreachable host always leaves some slots for other hosts.
SHARE = 9
URL_BYTES_MAX = 2_048
BACKOFF_S_MAX = 3_600.0
AT_ONCE = 8  # callbacks that are sent to one host at the same time
BACKOFF_S = 0.1  # a sender's pause after a failure, so that a host which refuses connections costs little work
HOLD_S = 1.25  # the caller has a second to store the response to its anchor, and that response has time to travel
KEPT = {"delivered": 10_000, "failed": 100_000}  # the newest callbacks that have ended are remembered
WRITERS = 16
CALLBACK_EXISTS = (
    "The anchor stands, but this callback_url was not stored: an API key of another name has asked for this batch's "
    "callback, and that is not delivered yet. Leave out callback_url, and ask GET /v1/anchor/{batch_id} instead."
)
_UNCALLABLE = re.compile(r"^ |[\x00-\x1f\x7f]")  # `urlsplit` lets these pass, but httpx, which calls, does not
_PORTS = {"http": 80, "https": 443}


def _make_client() -> "httpx.AsyncClient":
    import httpx  # imported here: it is slow to load, and most gateways send no callbacks

    # There is no connection limit, so that one slow server does not delay callbacks to others.
    return httpx.AsyncClient(trust_env=False, verify=HTTPS, limits=httpx.Limits(max_connections=None))


class Callbacks:
    """Sends callbacks, and knows what became of them. Each host has its own queue and senders."""

    def __init__(self, config: CallbacksConfig, is_in_doubt: Callable[[], bool], writes: WriteTimer) -> None:
        """If callbacks are enabled, load the signing secret or create it. Raises SecretError.

        Nothing is sent while `is_in_doubt` returns True: a message may name a block that the validators have lost.
        """
        self._config = config
        self._writes = writes
        self._is_in_doubt = is_in_doubt
        self._http = _make_client() if config.hosts else None
        self._hosts = frozenset(config.hosts)
        self.secret = read_or_make_secret(config.secret, "the callbacks' secret") if self._hosts else b""
        self._open: dict[bytes, Callback] = {}  # those that have not ended, by batch id
        self._ended = {status: OrderedDict[bytes, Ended]() for status in KEPT}  # the oldest first
        self._by_host: Counter[str] = Counter()  # number of open callbacks to each host
        self._due: defaultdict[str, OrderedDict[Callback, None]] = defaultdict(OrderedDict)  # by host
        self._senders: Counter[str] = Counter()
        self._tasks = BackgroundTasks()
        self._writing = [asyncio.Lock() for _ in range(WRITERS)]  # one writer at a time for a batch's files
        self._is_stopped = False

    async def start(self) -> None:
        callbacks, ended = await in_thread(files.load, self._config.folder)
        for finished in ended:
            await self._remember(finished)
        for callback in callbacks:
            await self._forget_ended(callback.batch_id)
            self._put(callback)
            try:
                self.check(callback.url)
            except Problem:
                await self._give_up(callback, "its URL is not valid, or its host is no longer in `callbacks.hosts`")
            else:
                self._schedule(callback, HOLD_S)

    async def stop(self) -> None:
        self._is_stopped = True
        for callback in self._open.values():
            self._unschedule(callback)
        await self._tasks.stop()
        if self._http is not None:
            await self._http.aclose()

    def check(self, url: str) -> None:
        """Raise Invalid if this URL cannot be called, or Forbidden if a callback may not go there."""
        try:
            parts = urlsplit(url)
            port = parts.port or _PORTS.get(parts.scheme, 0)
        except ValueError:
            raise Invalid("not-valid", "callback_url is not a valid URL.") from None
        host = (parts.hostname or "").lower()
        usual = port == _PORTS.get(parts.scheme)
        plain = not (parts.username or parts.password or parts.fragment) and len(url) <= URL_BYTES_MAX
        allowed = (usual and host in self._hosts) or str(Endpoint(host, port)) in self._hosts
        if parts.scheme not in _PORTS or not plain or not allowed:
            detail = "callback_url must be an http or https URL whose host is in this gateway's `callbacks.hosts`."
            raise Forbidden("callback-not-allowed", detail)
        if _UNCALLABLE.search(url):
            raise not_valid("callback_url", url, "a URL without leading spaces or control characters")

    def __len__(self) -> int:
        """The number of callbacks that are still to be sent."""
        return len(self._open)

    def __contains__(self, batch_id: bytes) -> bool:
        """Whether a batch has a callback that has not ended."""
        return batch_id in self._open

    def failed_count(self) -> int:
        """The number of callbacks that were given up, and not sent again since."""
        return len(self._ended["failed"]) + sum(callback.status == "failed" for callback in self._open.values())

    def undelivered(self) -> list[bytes]:
        """The ids of the batches whose callbacks have failed, or still may."""
        return [*self._ended["failed"], *self._open]

    def waiting(self) -> list[bytes]:
        """Return the ids of batches that have no final outcome yet. This includes failed anchors, which are retried."""
        return [callback.batch_id for callback in self._open.values() if not callback.ended]

    def view(self, batch_id: bytes) -> CallbackResponse | None:
        """A batch's callback as callers see it; None if none is known."""
        known = self._find(batch_id)
        return None if known is None else {"status": known.status, "attempts": known.attempts}

    def asked_for(self, batch_id: bytes) -> Anchor | None:
        """The anchor whose caller waits for the batch's callback; None if nobody waits, or if that is not known."""
        callback = self._open.get(batch_id)
        return None if callback is None else callback.anchor

    async def failed(self, batch_id: bytes) -> Callback | None:
        """A batch's callback, if that has failed."""
        async with self._lock(batch_id):
            return await self._read_failed(batch_id)

    async def _read_failed(self, batch_id: bytes) -> Callback | None:
        if (known := self._find(batch_id)) is None or known.status != "failed":
            return None
        return await in_thread(files.read, self._path(known))

    async def register(self, anchor: Anchor, url: str, caller: str | None = None) -> None:
        """Store a batch's callback durably, in place of an earlier one, and `hold` it. Raises Conflict or Unavailable.

        `caller` is the name of the API key. Anybody can repeat a public anchor, so a callback that waits or has failed
        stays its owner's.
        """
        require_responsive_disk(self._writes)
        batch_id = anchor.batch_id
        async with self._lock(batch_id):
            owner = caller
            known = self._find(batch_id)
            earlier = self._open.get(batch_id) or await self._read_failed(batch_id)
            if earlier is not None and earlier.is_foreign_to(caller):
                if earlier.url != url:
                    raise Conflict("callback-exists", CALLBACK_EXISTS)
                if known is not None and known.status == "pending":
                    return
                owner = earlier.owner
            callback = Callback(batch_id, url, anchor, owner, attempts=0 if known is None else known.attempts)
            try:
                await in_thread(self._writes.run, files.write, self._config.folder, callback)
            except OSError as error:
                detail = f"The anchor is stored, but its callback cannot be: {error.strerror}. Send the request again."
                raise Unavailable("not-durable", detail) from None
            free = WAITING_MAX - len(self._open)
            has_room = batch_id in self._open or (free > 0 and self._by_host[callback.host] <= SHARE * free)
            self._put(callback)
            await self._forget_ended(batch_id)
            if not has_room:
                await self._give_up(callback, "too many callbacks wait for its host")
        self.hold(batch_id)

    def hold(self, batch_id: bytes, caller: str | None = None) -> None:
        """Send nothing about a batch for HOLD_S. Call this just before answering a request about it.

        Another name's requests hold nothing, or they could delay the callback for ever.
        """
        if (callback := self._open.get(batch_id)) is not None and not callback.is_foreign_to(caller):
            callback.held_until_s = asyncio.get_running_loop().time() + HOLD_S

    async def forget(self, batch_id: bytes) -> None:
        """Drop the callback of a batch."""
        async with self._lock(batch_id):
            if (callback := self._take_out(batch_id)) is not None:
                await self._change_file(self._path(callback).unlink)

    async def notify(self, batch_id: bytes, body: dict[str, Any], *, ended: bool) -> None:
        """Start to send a message about a batch. Set `ended` if this is the batch's last message."""
        async with self._lock(batch_id):
            callback = self._open.get(batch_id)
            if callback is None or callback.ended or callback.body == body:
                return
            self._unschedule(callback)
            callback.body = body
            callback.ended = ended
            callback.status = "pending"
            callback.failures = 0
            await self._change_file(files.write, self._config.folder, callback)
            self._schedule(callback, 0)

    def _find(self, batch_id: bytes) -> Callback | Ended | None:
        return self._open.get(batch_id) or self._ended["failed"].get(batch_id) or self._ended["delivered"].get(batch_id)

    def _put(self, callback: Callback) -> None:
        self._take_out(callback.batch_id)
        self._open[callback.batch_id] = callback
        self._by_host[callback.host] += 1

    def _take_out(self, batch_id: bytes) -> Callback | None:
        if (callback := self._open.pop(batch_id, None)) is not None:
            self._by_host[callback.host] -= 1
            self._unschedule(callback)
        return callback

    async def _remember(self, ended: Ended) -> None:
        await self._forget_ended(ended.batch_id)
        kept = self._ended[ended.status]
        kept[ended.batch_id] = ended
        if len(kept) > KEPT[ended.status]:
            await self._forget_ended(next(iter(kept)))

    async def _forget_ended(self, batch_id: bytes) -> None:
        for kept in self._ended.values():
            if (ended := kept.pop(batch_id, None)) is not None:
                await self._change_file(self._path(ended).unlink)

    def _schedule(self, callback: Callback, delay_s: float) -> None:
        if callback.body is not None and not self._is_stopped:
            callback.timer = asyncio.get_running_loop().call_later(delay_s, self._enqueue, callback)

    def _unschedule(self, callback: Callback) -> None:
        if callback.timer is not None:
            callback.timer.cancel()
            self._due[callback.host].pop(callback, None)

    def _enqueue(self, callback: Callback) -> None:
        host = callback.host
        self._due[host][callback] = None
        if self._senders[host] < AT_ONCE:
            self._senders[host] += 1
            self._tasks.spawn(self._send_due(host))

    async def _send_due(self, host: str) -> None:
        while self._due[host]:
            if self._is_in_doubt():
                await asyncio.sleep(BACKOFF_S)
                continue
            callback, _ = self._due[host].popitem(last=False)
            if (held_s := callback.held_until_s - asyncio.get_running_loop().time()) > 0:
                self._schedule(callback, held_s)
            elif (body := callback.body) is not None:
                error = await self._post(callback.url, body)
                async with self._lock(callback.batch_id):
                    if self._open.get(callback.batch_id) is callback and callback.body is body:
                        await self._note_attempt(callback, error)
                if error is not None:
                    await asyncio.sleep(BACKOFF_S)
        self._senders[host] -= 1

    async def _note_attempt(self, callback: Callback, error: str | None) -> None:
        callback.attempts += 1
        pause_s = None
        if error is not None:
            callback.since_s = callback.since_s if callback.failures else time.time()
            callback.failures += 1
            log.warning("callback of batch %s, attempt %d: %s", batch_text(callback.batch_id), callback.attempts, error)
            pause_s = next_pause_s(self._config, callback.failures, time.time() - callback.since_s)
        if pause_s is None:
            callback.body = None
            callback.status = "delivered" if error is None else "failed"
        if pause_s is not None or not callback.ended:
            await self._change_file(files.write, self._config.folder, callback)
            self._schedule(callback, pause_s or 0)
        elif error is None:
            await self._end(callback)
        else:
            limit = "attempts_max" if callback.failures == self._config.attempts_max else "give_up_s"
            await self._give_up(callback, f"{error}, and `callbacks.{limit}` is reached")

    async def _give_up(self, callback: Callback, why: str) -> None:
        batch = batch_text(callback.batch_id)
        log.error(
            "giving up on the callback of batch %s: %s. POST /v1/anchor/%s/retry sends it again", batch, why, batch
        )
        callback.status = "failed"
        await self._end(callback)

    async def _end(self, callback: Callback) -> None:
        """The new name is not synced: after a power cut, the callback is at worst sent once more."""
        ended = Ended(callback.batch_id, callback.attempts, callback.status)
        await self._change_file(self._path(callback).replace, self._path(ended))
        self._take_out(callback.batch_id)
        await self._remember(ended)

    async def _post(self, url: str, body: dict[str, Any]) -> str | None:
        """Send one POST. Returns an error message, or None on success."""
        if self._http is None:
            return "callbacks.hosts names no host"
        import httpx

        data = json.dumps(body).encode()
        headers = {"content-type": "application/json", "psephos-signature": sign(self.secret, data, int(time.time()))}
        try:
            target = httpx.URL(url)
            own = self._config.headers.get(str(Endpoint(target.host, target.port or _PORTS[target.scheme])), {})
            headers |= {name: value.get_secret_value() for name, value in own.items()}
            async with (
                # This timeout covers the whole request. The timeouts of httpx apply only to single operations.
                asyncio.timeout(self._config.timeout_ms / 1000),
                # A redirect would take the secret headers to another host.
                self._http.stream(
                    "POST", target, content=data, headers=headers, timeout=None, follow_redirects=False
                ) as response,
            ):  # the response's body is not needed, and may be long
                summary = describe_status(response.status_code, response.headers.get("Location"))
                return None if response.is_success else f"answered with {summary}"
        except TimeoutError:
            return f"no answer within {self._config.timeout_ms} ms (setting `callbacks.timeout_ms`)"
        except httpx.RemoteProtocolError:  # its text quotes the response, which may repeat the secret headers
            return "the server closed the connection, or its answer is not HTTP"
        # A caller chose the URL, and httpx passes on the errors of the libraries that encode its host and connect.
        except (httpx.HTTPError, httpx.InvalidURL, OSError, UnicodeError) as error:
            return describe(error)
        except Exception:
            log.exception("internal error while sending a callback")
            return "the gateway hit an internal error; see its log"

    def _lock(self, batch_id: bytes) -> asyncio.Lock:
        return self._writing[batch_id[0] % WRITERS]

    def _path(self, known: Callback | Ended) -> Path:
        return files.path_of(self._config.folder, known)

    async def _change_file(self, change: Callable[..., object], *arguments: object) -> None:
        try:
            await in_thread(self._writes.run, change, *arguments)
        except OSError as error:
            log.warning("a callback's file cannot be changed, so a restart may repeat the callback: %s", error)


def next_pause_s(config: CallbacksConfig, failures: int, failing_s: float) -> float | None:
    """Seconds until the next attempt, after `failures` (at least 1) in `failing_s` seconds; None to give up."""
    if failing_s >= config.give_up_s or (config.attempts_max is not None and failures >= config.attempts_max):
        return None
    return min(config.backoff_ms / 1000 * (1 << min(failures - 1, 32)), BACKOFF_S_MAX, config.give_up_s - failing_s)


def sign(secret: bytes, body: bytes, timestamp: int) -> str:
    """Return a callback's signature, in the form `t=SECONDS,v1=HEX`.

    HEX is the HMAC-SHA-256 of `SECONDS.BODY`. The timestamp lets the receiver detect replayed callbacks.
    """
    digest = hmac.digest(secret, str(timestamp).encode() + b"." + body, "sha256")
    return f"t={timestamp},v1={digest.hex()}"
