"""Asks a gateway which blocks were published in public chains, and checks each response: the gateway is not trusted."""

import asyncio
import json
import logging

import httpx

from chain.domain import Domain
from chain.errors import describe
from light.checking.publication import DOCUMENT_BYTES_MAX, Published, check_publication, parse_publication
from light.checking.receipt import InvalidReceipt
from serving.network.fetching import async_client_for, fetch_async
from serving.text.bounded_json import parse_json

log = logging.getLogger(__name__)

TIMEOUT_S = 10.0
PAGE_WITHIN_S = 60.0  # the mirror copies no block meanwhile. A full page takes some seconds at 1 Mbit/s.
FULL_PAGE = 100  # the page size of the gateway's list of publications
PAGE_BYTES_MAX = (FULL_PAGE + 1) * DOCUMENT_BYTES_MAX
PAGE_VALUES_MAX = FULL_PAGE * 32  # a publication has at most 24


class PublicationReader:
    """Reads new publications from one gateway."""

    def __init__(self, gateway: str, domain: Domain, api_key: str | None = None) -> None:
        headers = {} if api_key is None else {"X-API-Key": api_key}
        self._url = f"{gateway.rstrip('/')}/api/publications"
        self._domain = domain
        self._http = async_client_for(gateway, TIMEOUT_S, headers)
        self._after = 0

    async def close(self) -> None:
        """End all connections."""
        await self._http.aclose()

    async def read(self) -> list[Published]:
        """Fetch the next page of publications, oldest first. Returns an empty list if the request fails.

        A page that is not full is fetched again on the next call, because a publication of an older block may
        still arrive from a slow public chain.
        """
        url = f"{self._url}?after={self._after}"
        try:
            async with asyncio.timeout(PAGE_WITHIN_S):
                status, content, summary = await fetch_async(self._http, "GET", url, PAGE_BYTES_MAX)
            if status != 200:
                raise ValueError(f"{summary}: {content[:200].decode(errors='replace')}")
            documents = parse_json(content, PAGE_VALUES_MAX)["publications"]
            found = [check_publication(parse_publication(json.dumps(one).encode()), self._domain) for one in documents]
        except (httpx.HTTPError, TimeoutError, InvalidReceipt, ValueError, KeyError, TypeError) as error:
            may_be_ours = isinstance(error, KeyError | TypeError)
            log.warning("⚠ cannot read publications from the gateway: %s", describe(error), exc_info=may_be_ours)
            return []
        if len(found) >= FULL_PAGE:
            self._after = found[-1].named.height - 1
        return found
