"""Sends publications to gateways, oldest first, so that delivery can resume after a gateway's newest publication."""

import json
import logging
import time
from pathlib import Path

import httpx

from chain.errors import describe
from connectors.publish.endpoints import host_of
from light.checking.identifiers import JSON_SAFE_MAX
from serving.network.fetching import async_client_for, fetch_async
from serving.text.bounded_json import parse_json

log = logging.getLogger(__name__)

TIMEOUT_S = 10.0
RETRY_AFTER_S = 60.0
RESPONSE_BYTES_MAX = 64 << 10  # the responses list no publications
RESPONSE_VALUES_MAX = 256
FOR_GOOD = (400, 409, 413, 422)  # statuses that concern the publication itself, not the gateway or the API key


class Refused(ValueError):
    """A gateway will never take this request."""


class Deliveries:
    """Caches the height of each gateway's newest publication. After a restart or a failure, asks the gateway again."""

    def __init__(self, gateways: tuple[str, ...], network: int, api_key: str | None) -> None:
        headers = {} if api_key is None else {"X-API-Key": api_key}
        self._clients = {gateway: async_client_for(gateway, TIMEOUT_S, headers) for gateway in gateways}
        self._network = network
        self._latest: dict[str, int | None] = dict.fromkeys(gateways)  # gateway -> height of its newest publication
        self._retry_at_s = dict.fromkeys(gateways, 0.0)

    async def close(self) -> None:
        """End all connections."""
        for client in self._clients.values():
            await client.aclose()

    async def deliver(self, documents: list[Path]) -> None:
        """Send each gateway the publications it lacks; failures are retried later. Each file is named by its height."""
        newest = int(documents[-1].stem) if documents else 0
        for gateway, latest in self._latest.items():
            if time.monotonic() < self._retry_at_s[gateway] or (latest is not None and latest >= newest):
                continue
            try:
                await self._send_missing(gateway, documents)
            except (httpx.HTTPError, TimeoutError, ValueError, KeyError, TypeError) as error:
                may_be_ours = isinstance(error, KeyError | TypeError)
                log.warning(
                    "⚠ cannot deliver publications to gateway %s: %s",
                    host_of(gateway),
                    describe(error),
                    exc_info=may_be_ours,
                )
                self._latest[gateway] = None
                self._retry_at_s[gateway] = time.monotonic() + RETRY_AFTER_S

    async def _send_missing(self, gateway: str, documents: list[Path]) -> None:
        url = f"{gateway.rstrip('/')}/api/publications"
        if (latest := self._latest[gateway]) is None:
            content = await self._ask(gateway, "GET", f"{url}?network={self._network}&after={JSON_SAFE_MAX}")
            latest = parse_json(content, RESPONSE_VALUES_MAX)["latest_height"] or 0
        for path in documents:
            if (height := int(path.stem)) > latest:
                try:
                    await self._ask(gateway, "POST", url, json.loads(path.read_bytes()))
                except Refused as error:
                    log.warning("⚠ gateway %s refuses %s, which is skipped: %s", host_of(gateway), path.name, error)
                latest = height
        self._latest[gateway] = latest

    async def _ask(self, gateway: str, method: str, url: str, body: object = None) -> bytes:
        """The body of a successful response. Raises httpx.HTTPError, TimeoutError or ValueError."""
        status, content, summary = await fetch_async(self._clients[gateway], method, url, RESPONSE_BYTES_MAX, body)
        if not 200 <= status < 300:
            error = Refused if status in FOR_GOOD else ValueError
            raise error(f"{summary}: {content[:200].decode(errors='replace')}")
        return content
