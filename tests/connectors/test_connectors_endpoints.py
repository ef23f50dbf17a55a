"""Tests the publisher with endpoints that lag, lose receipts, limit requests, demand tips, or mine days later."""

from collections.abc import AsyncIterator, Callable
from typing import Any

import httpx
import pytest
from aiohttp import web

from connectors.publish import publisher
from connectors.publish.fees import GWEI
from connectors.publish.preflight import check_endpoints
from light.checking.publication import LATE_S_MAX
from tests.support.node.lone_node import LoneNode
from tests.support.readers.publishing import KEY, PublisherHarness

HOUR_S = 3600
NULL = {"result": None}
LIMITED = {"error": {"code": -32005, "message": "rate limit exceeded: see our pricing"}}
Begin = Callable[..., PublisherHarness]


class Endpoint:
    """A proxy to the public chain. For each method in `responses`, it gives that response, or that HTTP status."""

    def __init__(self, node: LoneNode, behind: str, client: httpx.AsyncClient) -> None:
        self.node, self._behind, self._client = node, behind, client
        self.responses: dict[str, dict[str, Any] | int] = {}
        self.url = ""

    async def respond(self, request: web.Request) -> web.Response:
        body = await request.json()
        said = self.responses.get(body["method"])
        if isinstance(said, int):
            return web.Response(status=said)
        return web.json_response(said or (await self._client.post(self._behind, json=body)).json())

    @property
    def payments(self) -> int:
        return self.node.chain.state().nonce(KEY.address)


@pytest.fixture
async def endpoint(public: tuple[LoneNode, str]) -> AsyncIterator[Endpoint]:
    async with httpx.AsyncClient(trust_env=False, timeout=30) as client:
        one, app = Endpoint(*public, client), web.Application()
        app.router.add_post("/", one.respond)
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        one.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        yield one
        await runner.cleanup()


@pytest.mark.slow
@pytest.mark.parametrize(
    "receipt", [NULL, LIMITED, 429, {"result": {"blockNumber": "0x0"}}], ids=["null", "error", "429", "outdated"]
)
async def test_a_transaction_without_a_receipt_is_found_in_the_blocks(
    endpoint: Endpoint, begin: Begin, receipt: Any, caplog: pytest.LogCaptureFixture
) -> None:
    endpoint.responses = {"eth_getTransactionReceipt": receipt, "eth_getTransactionByHash": NULL}
    harness = begin(endpoint.url, interval_s=HOUR_S)
    gas_used = 0
    for now_s in (0, 10, 20, 500, HOUR_S - 1):
        await harness.step(now_s)
        gas_used += endpoint.node.mine().block.header.gas_used
        harness.height += 1
        harness.open()
    (found,) = harness.published()
    assert (endpoint.payments, found.named.height, found.block_number) == (1, 1000, 1)
    assert found.gas_used == gas_used
    assert "somebody else" not in caplog.text
    assert (await harness.step(HOUR_S + 10)).startswith("sent")


async def test_the_search_waits_for_a_missing_block_and_resumes_after_a_restart(
    endpoint: Endpoint, begin: Begin, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publisher, "SEARCH_BLOCKS_MAX", 2)
    endpoint.responses = {"eth_getTransactionReceipt": NULL}
    harness = begin(endpoint.url, confirmations=1)
    await harness.step(0)
    for _ in range(3):
        endpoint.node.include()
    for _ in range(2):
        endpoint.node.mine()
    assert (await harness.step(1)).endswith("not in public blocks up to 2")
    endpoint.responses["eth_getBlockByNumber"] = NULL
    assert (await harness.step(2)).startswith("waiting for the endpoints")
    del endpoint.responses["eth_getBlockByNumber"]
    harness.open()
    assert (await harness.step(3)).startswith("✓ published block 1000 in block 4")


@pytest.mark.slow
@pytest.mark.parametrize("limit", [LIMITED, 429, {"message": "slow down"}], ids=["error", "429", "proxy"])
async def test_a_rate_limit_is_no_reason_to_raise_the_fee(endpoint: Endpoint, begin: Begin, limit: Any) -> None:
    endpoint.responses = {"eth_sendRawTransaction": limit}
    harness = begin(endpoint.url)
    assert "refused" in await harness.step(0)
    for now_s in (10, 500):
        assert (await harness.step(now_s)).startswith("waiting for the endpoints")
    endpoint.responses = {}
    for now_s in (510, 600):  # `raise_after_s` counts from the first of these
        assert (await harness.step(now_s)).startswith("waiting until a public block")
    assert len(harness.publisher.state.sent) == 1
    assert (await harness.step(610)).startswith("sent")


async def test_an_endpoint_that_lags_does_not_drive_the_fee_up(endpoint: Endpoint, begin: Begin) -> None:
    harness = begin(endpoint.url)
    for now_s in range(0, 500, 100):
        await harness.step(now_s)
    assert len(harness.publisher.state.sent) == 2
    endpoint.node.include()
    assert (await harness.step(500)).startswith("sent")


async def test_the_interval_counts_from_a_late_payment(endpoint: Endpoint, begin: Begin) -> None:
    start_s = endpoint.node.chain.head.timestamp
    harness = begin(endpoint.url, interval_s=HOUR_S)
    await harness.step(start_s)
    endpoint.node.mine(start_s + HOUR_S - 10)
    assert (await harness.step(start_s + HOUR_S)).startswith("✓")
    harness.height += 1
    assert await harness.step(start_s + 2 * HOUR_S - 11) == "block 1000 is published"
    assert (await harness.step(start_s + 2 * HOUR_S - 10)).startswith("sent")


async def test_a_nonce_that_went_to_another_transaction_counts_as_a_payment(endpoint: Endpoint, begin: Begin) -> None:
    harness = begin(endpoint.url, interval_s=HOUR_S)
    await harness.step(0)
    endpoint.node.include(endpoint.node.sign(KEY, KEY.address))
    assert "somebody else" in await harness.step(10)
    assert await harness.step(HOUR_S) == "waiting for the next interval"
    assert (await harness.step(HOUR_S + 10)).startswith("sent")


@pytest.mark.parametrize("late_s", [LATE_S_MAX, LATE_S_MAX + 1, -LATE_S_MAX, -LATE_S_MAX - 1])
async def test_only_a_publication_that_readers_accept_gets_a_file(
    endpoint: Endpoint, begin: Begin, late_s: int, caplog: pytest.LogCaptureFixture
) -> None:
    harness = begin(endpoint.url, interval_s=HOUR_S)
    mined_s = endpoint.node.chain.head.timestamp + 10
    harness.timestamp = mined_s - late_s
    assert (await harness.step(0)).startswith("sent")
    endpoint.node.mine(mined_s)
    harness.open()
    said = await harness.step(1)
    if abs(late_s) <= LATE_S_MAX:
        assert said.startswith("✓")
        assert list(harness.published()[0].steps(harness.timestamp))
        return
    assert f"over 48 hours {'late' if late_s > 0 else 'early'}" in said
    assert "would never verify" in caplog.text
    harness.open()
    assert await harness.step(2) == "waiting for the next interval"
    assert [one.height for one in harness.publisher.state.standing()] == [1000], "a fork below it is still noticed"
    harness.timestamp = mined_s  # a newer block with the same state, as on an idle network
    assert (await harness.step(HOUR_S + 1)).startswith("sent")
    endpoint.node.mine()
    assert (await harness.step(HOUR_S + 2)).startswith("✓")
    assert [one.block_number for one in harness.published()] == [2]


async def test_nothing_is_signed_for_a_halted_network(endpoint: Endpoint, begin: Begin) -> None:
    harness = begin(endpoint.url)
    harness.timestamp = endpoint.node.chain.head.timestamp
    assert (await harness.step(harness.timestamp + 9 * LATE_S_MAX)).startswith("sent"), "the host's clock is not asked"
    endpoint.node.include(timestamp=harness.timestamp + LATE_S_MAX + 1)
    assert "over 48 hours older" in await harness.step(harness.timestamp + 10 * LATE_S_MAX), "nor is it replaced"
    endpoint.node.mine()
    await harness.step(0)
    for now_s in (10, 20):
        assert "over 48 hours older" in await harness.step(now_s)
        endpoint.node.mine()
    assert (endpoint.payments, harness.published()) == (1, [])


async def test_an_idle_test_chain_is_usable(endpoint: Endpoint, begin: Begin) -> None:
    harness = begin(endpoint.url)
    harness.timestamp = endpoint.node.chain.head.timestamp + 9 * LATE_S_MAX
    assert (await harness.step(0)).startswith("sent")
    endpoint.node.mine(harness.timestamp)
    assert (await harness.step(1)).startswith("✓")


async def test_offers_that_have_climbed_to_the_cap_are_not_blamed_on_gas(endpoint: Endpoint, begin: Begin) -> None:
    endpoint.responses = {
        "eth_maxPriorityFeePerGas": {"result": hex(GWEI)},
        "eth_sendRawTransaction": {"error": {"code": -32000, "message": "transaction gas price below minimum"}},
    }
    harness = begin(endpoint.url, fee_max_gwei=1.2)
    said = [await harness.step(now_s) for now_s in range(3)]
    assert said[-1].startswith("the offers have reached fee_max_gwei = 1.2, although gas costs less")
    assert "tip_min_gwei = 0" in said[-1]
    harness.config = harness.config.model_copy(update={"tip_min_gwei": 1.3})
    harness.open()
    assert (await harness.step(3)).endswith("more than fee_max_gwei = 1.2, if the tip is at least tip_min_gwei = 1.3")
    harness.config = harness.config.model_copy(update={"fee_max_gwei": 1.2 * 9 / 8})
    harness.open()
    assert (await harness.step(4)).startswith("signed block 1000")


@pytest.mark.parametrize(
    ("fees", "tip_min_gwei", "gwei"),
    [({"baseFeePerGas": hex(GWEI)}, 0, 3), ({"baseFeePerGas": hex(GWEI)}, 25, 26), ({}, 0, 7), ({}, 25, 25)],
)
async def test_the_forecast_has_the_tip_that_would_be_offered(
    endpoint: Endpoint, begin: Begin, fees: dict[str, str], tip_min_gwei: int, gwei: int
) -> None:
    endpoint.responses = {
        "eth_getBlockByNumber": {"result": {"number": "0x0", "transactions": [], **fees}},
        "eth_maxPriorityFeePerGas": {"result": hex(2 * GWEI)},
        "eth_gasPrice": {"result": hex(7 * GWEI)},
    }
    config = begin(endpoint.url, tip_min_gwei=tip_min_gwei).config
    findings = [one async for one in check_endpoints(config, "0x" + KEY.address.hex())]
    assert f"at {gwei} gwei" in findings[-1].description
