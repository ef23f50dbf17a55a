"""Fetches the peers' endpoints from bootnodes, and announces our own. Every fetched record is verified."""

import asyncio
import logging
import random
import time
from collections.abc import Callable, Sequence

import aiohttp
import orjson
from aiohttp.http import HttpProcessingError

from bootnode.records import (
    RECORD_DOCUMENT_BYTES_MAX,
    RECORD_VALUES_MAX,
    PeerRecord,
    parse_record,
    record_document,
    sign_record,
)
from chain.domain import Domain
from chain.errors import PeerError, describe
from chain.signing import SigningKey
from node.p2p.policy import NetworkPolicy
from serving.network.authorities import HTTPS
from serving.network.link_estimate import SLOWEST_BYTES_PER_S
from serving.process.tasks import wait_at_most
from serving.text.bounded_json import BadDocument, parse_json
from serving.text.urls import describe_status, without_password

RECORDS_MAX = 1024
RESPONSE_BYTES_MAX = RECORDS_MAX * RECORD_DOCUMENT_BYTES_MAX  # the longest valid response of a bootnode
_log = logging.getLogger(__name__)


class BadBootnode(Exception):
    """A bootnode sent an invalid response. It is asked again later, like one that is down."""


class Discovery:
    """Announces our record to each bootnode and fetches the records of peers.

    Bootnodes are polled frequently after startup and after a peer disconnects. The interval then grows.
    """

    def __init__(
        self,
        key: SigningKey,
        domain: Domain,
        policy: NetworkPolicy,
        *,
        name: str,
        rpc_url: str,
        bootnodes: Sequence[str],
        learn: Callable[[PeerRecord], None],
    ) -> None:
        """`learn` is called with each verified peer record, and must check that the peer is a member.

        If `learn` gets a record with our own address, then another process is using our key.
        """
        self._key = key
        self._domain = domain
        self._policy = policy
        self._name = name
        self._rpc_url = rpc_url
        self._bootnodes = tuple(url.rstrip("/") for url in bootnodes)
        self._learn = learn
        self._endpoint = ""
        self.is_first_attempt = bool(bootnodes)  # until one bootnode has answered, or all have failed
        self._record: PeerRecord | None = None
        self._delay_ms = policy.announce_first_ms
        self._wakeup = asyncio.Event()
        self._failing: set[str] = set()
        self._announced: set[str] = set()  # the bootnodes that have accepted a record from this process

    def bootnodes(self) -> dict[str, bool]:
        """For each bootnode's URL, without any password in it: False if the last request has failed."""
        return {without_password(url): url not in self._failing for url in self._bootnodes}

    def wake(self) -> None:
        """Query the bootnodes again soon, because a peer has disconnected and may return at another endpoint."""
        self._delay_ms = self._policy.announce_first_ms
        self._wakeup.set()

    async def run(self, endpoint: str) -> None:
        """Poll the bootnodes until cancelled, and announce `endpoint` as the place where peers can dial us."""
        self._endpoint = endpoint
        if not self._bootnodes:
            return
        idle_timeout_s = self._policy.bootnode_ms_max / 1000
        total_s = 2 * idle_timeout_s + RESPONSE_BYTES_MAX / SLOWEST_BYTES_PER_S
        timeout = aiohttp.ClientTimeout(total=total_s, connect=idle_timeout_s, sock_read=idle_timeout_s)
        async with aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(ssl=HTTPS),
            timeout=timeout,
            auto_decompress=False,
            skip_auto_headers=("Accept-Encoding",),
        ) as client:
            while True:
                self._wakeup.clear()
                await asyncio.gather(*(self._ask(client, url) for url in self._bootnodes))
                self.is_first_attempt = False
                delay_s = self._delay_ms * (0.5 + 0.5 * random.random()) / 1000  # nosec B311 # jitter only
                self._delay_ms = min(self._delay_ms * 2, self._policy.announce_cap_ms)
                if await wait_at_most(delay_s, self._wakeup.wait()):
                    await asyncio.sleep(self._delay_ms / 1000)

    async def _ask(self, client: aiohttp.ClientSession, url: str) -> None:
        try:
            # Fetch first, to detect another process that uses our key: announcing would overwrite its record.
            await self._fetch(client, url)
            self.is_first_attempt = False
            await self._announce(client, url)
        except Exception as error:  # a bootnode may send anything, and must not be able to end this process
            if url not in self._failing:
                self._failing.add(url)
                if isinstance(error, BadBootnode | aiohttp.ClientError | HttpProcessingError | TimeoutError):
                    _log.warning("bootnode %s failed (keeping the peers already known): %s", url, describe(error))
                else:
                    _log.exception("internal error while asking bootnode %s", url)
            return
        if url in self._failing:
            self._failing.discard(url)
            _log.info("bootnode %s answers again", url)

    async def _announce(self, client: aiohttp.ClientSession, url: str) -> None:
        record = self._own_record(sequence_min=0)
        status, body = await self._post(client, url, record)
        if status == 409:  # the bootnode has a record that we made while our clock was ahead
            stored = body.get("sequence") if isinstance(body, dict) else None
            if type(stored) is not int or not record.sequence <= stored < 2**63:
                raise BadBootnode(f"refused our record as outdated, but sent no usable sequence number: {body!r:.200}")
            status, body = await self._post(client, url, self._own_record(sequence_min=stored + 1))
        if status != 200:
            raise BadBootnode(f"refused our record with status {status}: {str(body)[:200]}")
        self._announced.add(url)

    def _own_record(self, *, sequence_min: int) -> PeerRecord:
        """Return our signed peer record, renewing it if necessary.

        The record is renewed after half its lifetime, or if its sequence number is below `sequence_min`. It is also
        renewed if the clock was set back, because bootnodes refuse a record that expires too far in the future.
        """
        now_s = int(time.time())
        record = self._record
        life_s = self._policy.record_life_s
        is_young = record is not None and life_s // 2 < record.expires_at_s - now_s <= life_s
        if record is None or not is_young or record.sequence < sequence_min:
            record = self._record = sign_record(
                self._key,
                self._domain,
                endpoints=(self._endpoint,),
                sequence=max(time.time_ns() // 1_000_000, sequence_min, record.sequence + 1 if record else 0),
                expires_at_s=now_s + life_s,
                name=self._name,
                rpc_url=self._rpc_url,
            )
        return record

    async def _post(self, client: aiohttp.ClientSession, url: str, record: PeerRecord) -> tuple[int, object]:
        body = orjson.dumps(record_document(record))
        headers = {"Content-Type": "application/json"}
        async with client.post(f"{url}/records", data=body, headers=headers, allow_redirects=False) as response:
            return response.status, await _read_json(response)

    async def _fetch(self, client: aiohttp.ClientSession, url: str) -> None:
        async with client.get(f"{url}/records", allow_redirects=False) as response:
            if response.status != 200:
                summary = describe_status(response.status, response.headers.get("Location"))
                raise BadBootnode(f"answered GET /records with {summary}")
            body = await _read_json(response)
        documents = body.get("records") if isinstance(body, dict) else None
        if not isinstance(documents, list):
            raise BadBootnode("answered GET /records without a list of records")
        for document in documents[:RECORDS_MAX]:
            try:
                record = parse_record(document, self._domain)
            except PeerError as error:  # the other records may still be valid
                _log.debug("bootnode %s sent an invalid peer record: %s", url, error)
                continue
            is_ours = record.address == self._key.address and (
                url not in self._announced or self._record is None or record.sequence <= self._record.sequence
            )
            if not is_ours:
                self._learn(record)


async def _read_json(response: aiohttp.ClientResponse) -> object:
    body = bytearray()
    async for chunk in response.content.iter_chunked(65_536):
        body += chunk
        if len(body) > RESPONSE_BYTES_MAX:
            raise BadBootnode(f"answered with more than {RESPONSE_BYTES_MAX} bytes")
    try:
        return parse_json(bytes(body), RECORDS_MAX * RECORD_VALUES_MAX)
    except BadDocument as error:
        raise BadBootnode(f"answered with status {response.status} but not with JSON to use: {error}") from None
