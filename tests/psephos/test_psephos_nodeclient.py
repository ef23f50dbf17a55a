"""Tests how the command line waits for a transaction, and reads responses."""

import gzip
import itertools
from contextlib import closing, nullcontext
from types import SimpleNamespace

import httpx
import pytest

from chain.errors import CommandError
from psephos.helpers.gatewayclient import RESPONSE_BYTES_MAX, GatewayClient, GatewayError
from psephos.helpers.nodeclient import NodeClient
from serving.network.fetching import fetch


def test_the_wait_for_a_receipt_outlasts_a_restart_and_a_rate_limit() -> None:
    receipt = {"status": "0x1", "logs": []}
    responses = [None, {"error": {"message": "too many requests"}}, {"result": None}, {"result": receipt}]

    def respond(_: httpx.Request) -> httpx.Response:
        if (body := responses.pop(0)) is None:
            raise httpx.ConnectError("refused")
        return httpx.Response(200, json=body)

    with closing(NodeClient("http://127.0.0.1:8001")) as client:
        client._http = httpx.Client(transport=httpx.MockTransport(respond))
        assert client._receipt("0x01") == receipt


@pytest.mark.parametrize(
    ("content", "headers", "reason"),
    [(bytes(101), {}, "more than 100 bytes"), (gzip.compress(b"{}"), {"Content-Encoding": "gzip"}, "is compressed")],
    ids=["long", "compressed"],
)
def test_a_response_cannot_fill_the_memory(content: bytes, headers: dict[str, str], reason: str) -> None:
    transport = httpx.MockTransport(lambda _: httpx.Response(200, content=content, headers=headers))
    with httpx.Client(transport=transport) as client, pytest.raises(httpx.ReadError, match=reason):
        fetch(client, "GET", "http://127.0.0.1:8001", 100)


def test_a_gateway_cannot_fill_the_memory() -> None:
    transport = httpx.MockTransport(lambda _: httpx.Response(200, content=b"{}" + b" " * RESPONSE_BYTES_MAX))
    with closing(GatewayClient("http://127.0.0.1:8000")) as client:
        client._http = httpx.Client(transport=transport)
        with pytest.raises(CommandError, match="has more than"):
            client.get("/health")


@pytest.mark.parametrize(("parts", "is_read"), [([4_000] * 60, True), ([10**6] + [2_000] * 60, False)])
def test_a_response_may_take_long_but_not_trickle(
    parts: list[int], is_read: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One part comes each second. A quick beginning buys no time in advance."""
    monkeypatch.setattr(f"{fetch.__module__}.time", SimpleNamespace(monotonic=itertools.count().__next__))
    transport = httpx.MockTransport(lambda _: httpx.Response(200, content=map(bytes, parts)))
    with (
        httpx.Client(transport=transport, timeout=10) as client,
        nullcontext() if is_read else pytest.raises(httpx.ReadTimeout, match="less than 3906 bytes/s"),
    ):
        assert fetch(client, "GET", "http://127.0.0.1:8001", 10**7)[:2] == (200, bytes(sum(parts)))


def test_a_change_is_awaited_while_the_network_works(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{GatewayClient.__module__}.AGAIN_S", 0)
    pending = {"status": "pending", "level": 2}
    responses = [
        pending,
        pending | {"status": "confirmed"},
        {"state": "open", "repeated": True},
        pending,
        pending | {"level": 3, "warning": "why"},
    ]
    with closing(GatewayClient("http://127.0.0.1:8000")) as client:
        client._http = httpx.Client(transport=httpx.MockTransport(lambda _: httpx.Response(200, json=responses.pop(0))))
        assert client.post("/api/elections", {}) == {"state": "open", "repeated": False}
        with pytest.raises(CommandError, match=r"no final result after \d+ s: why"):
            client.post("/api/elections", {})


def test_a_proxy_without_its_gateway_is_an_outage_and_not_a_wrong_url() -> None:
    transport = httpx.MockTransport(lambda _: httpx.Response(502, html="<h1>502 Bad Gateway</h1>"))
    with closing(GatewayClient("https://vote.example", advice="see to it on host-5")) as client:
        client._http = httpx.Client(transport=transport)
        with pytest.raises(GatewayError, match=r"status 502.*host-5"):
            client.get("/health")
