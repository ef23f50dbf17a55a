"""Sends callbacks: signed POSTs that tell a backend that its anchor has completed or failed. Retries failed POSTs."""

import asyncio
import hmac
import json
import logging
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from chain.errors import describe
from gateway.config import CallbacksConfig
from gateway.problems import Forbidden, Invalid, Problem, Unavailable
from serving.files import make_folder, write_atomically
from serving.keyfiles import read_or_make_secret
from serving.tasks import cancel_and_wait, in_thread, spawn

if TYPE_CHECKING:
    import httpx

log = logging.getLogger(__name__)

WAITING_MAX = 10_000
# Per-host quota: a host may occupy at most SHARE times the number of free slots in the queue. One host can therefore
# fill about 90% of the queue, and an unreachable host always leaves some slots for other hosts.
SHARE = 9
URL_BYTES_MAX = 2_048
BACKOFF_S_MAX = 3_600.0
AT_ONCE = 8  # callbacks that are sent to one host at the same time
WRITERS = 16
_PORTS = {"http": 80, "https": 443}


@dataclass(eq=False, slots=True)
class _Entry:
    """The callback for one anchor batch. `body` is the message to send, and `ended` marks it as the last message."""

    batch_id: bytes
    url: str
    body: dict[str, Any] | None = None
    ended: bool = False
    task: asyncio.Task[None] | None = None

    @property
    def host(self) -> str:
        """The host of the callback's URL."""
        return urlsplit(self.url).netloc.lower()


def _make_client() -> "httpx.AsyncClient":
    import httpx  # imported here: with its certificates it takes 0.2 s, and most gateways send no callbacks

    # There is no connection limit, so that one slow server does not delay callbacks to others.
    return httpx.AsyncClient(trust_env=False, limits=httpx.Limits(max_connections=None))


class Callbacks:
    """Sends callbacks. Each is kept in a small file until it has been sent, so that a restart loses none."""

    def __init__(self, config: CallbacksConfig) -> None:
        """If callbacks are enabled, load the signing secret or create it. Raises SecretError."""
        self._config = config
        self._http = _make_client() if config.hosts else None
        self._hosts = frozenset(config.hosts)
        self._secret = read_or_make_secret(config.secret, "the callbacks' secret") if self._hosts else b""
        self._entries: dict[bytes, _Entry] = {}  # callbacks that are still to be sent, by batch id
        self._by_host: Counter[str] = Counter()  # number of callbacks to each host
        self._at_once: defaultdict[str, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(AT_ONCE))
        self._writing = [asyncio.Lock() for _ in range(WRITERS)]  # one writer at a time for a batch's file

    async def start(self) -> None:
        for entry in await in_thread(self._load):
            self._put(entry)
            self._begin(entry)

    async def stop(self) -> None:
        await cancel_and_wait(*(entry.task for entry in self._entries.values()))
        if self._http is not None:
            await self._http.aclose()

    def check(self, url: str) -> None:
        """Raise Forbidden unless a callback may go to this URL."""
        try:
            parts = urlsplit(url)
            port = parts.port or _PORTS.get(parts.scheme, 0)
        except ValueError:
            raise Invalid("not-valid", "callback_url is not a valid URL.") from None
        host = (parts.hostname or "").lower()
        usual = port == _PORTS.get(parts.scheme)
        plain = not (parts.username or parts.password or parts.fragment) and len(url) <= URL_BYTES_MAX
        allowed = (usual and host in self._hosts) or f"{host}:{port}" in self._hosts
        if parts.scheme not in _PORTS or not plain or not allowed:
            detail = "callback_url must be an http or https URL whose host is in this gateway's `callbacks.hosts`."
            raise Forbidden("callback-not-allowed", detail)

    def __len__(self) -> int:
        """The number of callbacks that are still to be sent."""
        return len(self._entries)

    def waiting(self) -> list[bytes]:
        """Return the ids of batches that have no final outcome yet. This includes failed anchors, which are retried."""
        return [entry.batch_id for entry in self._entries.values() if not entry.ended]

    async def register(self, batch_id: bytes, url: str) -> None:
        """Store the callback URL of a batch durably. Raises Unavailable if that is not possible."""
        entry = _Entry(batch_id, url)
        free = WAITING_MAX - len(self._entries)
        if batch_id not in self._entries and (free <= 0 or self._by_host[entry.host] > SHARE * free):
            raise Unavailable("too-many-callbacks", "Too many callbacks are pending; try again later.")
        async with self._lock(batch_id):
            await self._keep(entry)
            old = self._put(entry)
        if old is not None and old.task is not None:
            old.task.cancel()

    def _put(self, entry: _Entry) -> _Entry | None:
        """Add an entry. Returns the entry that it replaces."""
        old = self._entries.get(entry.batch_id)
        if old is not None:
            self._by_host[old.host] -= 1
        self._entries[entry.batch_id] = entry
        self._by_host[entry.host] += 1
        return old

    def url(self, batch_id: bytes) -> str | None:
        """The callback URL of a batch; None if there is none."""
        entry = self._entries.get(batch_id)
        return None if entry is None else entry.url

    async def restore(self, batch_id: bytes, url: str | None) -> None:
        """Undo `register` after an anchor was refused. `url` is the batch's previous callback URL, if any."""
        if url is not None:
            await self.register(batch_id, url)
        else:
            await self.forget(batch_id)

    async def forget(self, batch_id: bytes) -> None:
        """Drop the callback of a batch."""
        if (entry := self._entries.get(batch_id)) is not None:
            await self._drop(entry)

    async def _drop(self, entry: _Entry) -> None:
        """Delete an entry and its file, unless a newer entry has replaced it."""
        async with self._lock(entry.batch_id):
            if self._entries.get(entry.batch_id) is entry:
                del self._entries[entry.batch_id]
                self._by_host[entry.host] -= 1
                try:
                    await in_thread(self._path(entry).unlink, missing_ok=True)
                except OSError as error:
                    log.warning("a callback's file cannot be deleted, so a restart may repeat the callback: %s", error)

    async def notify(self, batch_id: bytes, body: dict[str, Any], *, ended: bool) -> None:
        """Start to send a message about a batch. Set `ended` if this is the batch's last message."""
        entry = self._entries.get(batch_id)
        if entry is None or entry.ended:
            return
        entry.body, entry.ended = body, ended
        try:
            async with self._lock(batch_id):
                if self._entries.get(batch_id) is not entry:
                    return  # a newer callback has replaced it
                await self._keep(entry)
        except Problem as problem:
            log.warning("could not save a callback's message to disk: %s", problem.detail)
        self._begin(entry)

    def _begin(self, entry: _Entry) -> None:
        if entry.body is None:
            return
        if entry.task is not None:
            entry.task.cancel()
        entry.task = spawn(self._deliver(entry, entry.body))

    async def _deliver(self, entry: _Entry, body: dict[str, Any]) -> None:
        pause_s = self._config.backoff_ms / 1000
        for attempt in range(1, self._config.attempts_max + 1):
            async with self._at_once[entry.host]:
                fault = await self._post(entry.url, body)
            if fault is None:
                break
            log.warning("callback of batch %s, attempt %d: %s", body["batch_id"], attempt, fault)
            if attempt == self._config.attempts_max:
                log.error("giving up on the callback of batch %s", body["batch_id"])
                break
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * 2, BACKOFF_S_MAX)
        if entry.ended:
            await self._drop(entry)
        else:
            entry.body = None

    async def _post(self, url: str, body: dict[str, Any]) -> str | None:
        """Send one POST. Returns an error message, or None on success."""
        if self._http is None:
            return "callbacks.hosts names no host"
        import httpx

        data = json.dumps(body).encode()
        headers = {"content-type": "application/json", "psephos-signature": sign(self._secret, data, int(time.time()))}
        try:
            target = httpx.URL(url)
            own = self._config.headers.get(f"{target.host}:{target.port or _PORTS[target.scheme]}", {})
            headers |= {name: value.get_secret_value() for name, value in own.items()}
            async with (
                # This timeout covers the whole request. The timeouts of httpx apply only to single operations.
                asyncio.timeout(self._config.timeout_ms / 1000),
                # A redirect would take the secret headers to another host.
                self._http.stream(
                    "POST", target, content=data, headers=headers, timeout=None, follow_redirects=False
                ) as response,
            ):  # the answer's body is not needed, and may be long
                return None if response.is_success else f"answered {response.status_code}"
        except TimeoutError:
            return f"no answer within {self._config.timeout_ms} ms"
        except httpx.RemoteProtocolError:  # its text quotes the answer, which may repeat the secret headers
            return "the server closed the connection, or its answer is not HTTP"
        except Exception as error:  # a caller chose the URL, and httpx passes on errors of the libraries below it
            return describe(error)

    def _lock(self, batch_id: bytes) -> asyncio.Lock:
        return self._writing[batch_id[0] % WRITERS]

    def _path(self, entry: _Entry) -> Path:
        return self._config.folder / f"{entry.batch_id.hex()}.json"

    async def _keep(self, entry: _Entry) -> None:
        try:
            await in_thread(self._write, entry)
        except OSError as error:
            raise Unavailable("not-durable", f"The callback cannot be stored: {error.strerror}.") from None

    def _write(self, entry: _Entry) -> None:
        path = self._path(entry)
        make_folder(path.parent)
        document = {"batch_id": entry.batch_id.hex(), "url": entry.url, "body": entry.body, "ended": entry.ended}
        write_atomically(path, json.dumps(document))

    def _load(self) -> list[_Entry]:
        entries = []
        for path in sorted(self._config.folder.glob("*.json"))[:WAITING_MAX]:
            try:
                found = json.loads(path.read_text(encoding="utf-8"))
                entry = _Entry(bytes.fromhex(found["batch_id"]), found["url"], found["body"], found["ended"])
                self.check(entry.url)  # the list of hosts may have changed
            except (ValueError, KeyError, TypeError, OSError, Problem) as error:
                log.warning("callback file %s is ignored: %s", path, error)
            else:
                entries.append(entry)
        return entries


def sign(secret: bytes, body: bytes, timestamp: int) -> str:
    """Return a callback's signature, in the form `t=SECONDS,v1=HEX`.

    HEX is the HMAC-SHA-256 of `SECONDS.BODY`. The timestamp lets the receiver detect replayed callbacks.
    """
    digest = hmac.digest(secret, str(timestamp).encode() + b"." + body, "sha256")
    return f"t={timestamp},v1={digest.hex()}"
