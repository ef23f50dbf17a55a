"""A gateway's response cannot fill the memory of a mirror or a publisher, or hold them for ever."""

import asyncio
import gzip
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import httpx
import pytest

from connectors.mirror import publications
from connectors.publish import delivery
from tests.support.gateway.records import DOMAIN


async def endless(part: bytes, pause_s: float) -> AsyncIterator[bytes]:
    while True:
        await asyncio.sleep(pause_s)
        yield part


RESPONSES: dict[str, Callable[[], httpx.Response]] = {
    "has more than 65536 bytes": lambda: httpx.Response(200, content=endless(b" " * 50_000, 0)),
    "is compressed": lambda: httpx.Response(200, content=gzip.compress(b"{}"), headers={"Content-Encoding": "gzip"}),
    "values": lambda: httpx.Response(200, json=[0] * 10_000),
    "status 307": lambda: httpx.Response(307),
    "timed out": lambda: httpx.Response(200, content=endless(b" ", 0.01)),
}


@pytest.mark.parametrize("reason", RESPONSES)
async def test_hostile_response_is_given_up_with_its_reason(
    reason: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(publications, "PAGE_BYTES_MAX", delivery.RESPONSE_BYTES_MAX)
    reader = publications.PublicationReader("http://gateway", DOMAIN)
    deliveries = delivery.Deliveries(("http://gateway",), 137, None)
    async with httpx.AsyncClient(transport=httpx.MockTransport(lambda _: RESPONSES[reason]()), timeout=0.05) as http:
        reader._http = deliveries._clients["http://gateway"] = http
        assert await reader.read() == []
        await deliveries.deliver([Path("7.json")])
    assert [reason in message for message in caplog.messages if "cannot" in message] == [True, True]
