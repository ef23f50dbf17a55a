"""Tests the publisher under every known kind of failure, with Foundry's anvil as the public chain."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable
from typing import Any

import httpx
import pytest
from aiohttp import web

from chain.signing import SigningKey
from chain.transaction import decode_transaction
from connectors.publish.fees import GWEI
from merkle.keccak import keccak256
from tests.support.cluster.processes import ROOT, free_ports
from tests.support.readers.publishing import KEY, PublisherHarness

BINARY = ROOT / "tests/clients/node_modules/@foundry-rs/anvil-linux-amd64/bin/anvil"
ACCOUNT = "0x" + KEY.address.hex()
Lie = Callable[[Any], Any]
Begin = Callable[..., PublisherHarness]


class Anvil:
    """A new public chain that makes a block on request. Each block is final two blocks later."""

    def __init__(self, url: str, client: httpx.AsyncClient) -> None:
        self.url, self._client = url, client

    async def __call__(self, method: str, *parameters: object) -> Any:
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}
        response = (await self._client.post(self.url, json=body)).json()
        assert "error" not in response, response
        return response["result"]

    async def mine(self, count: int = 1, base_fee_gwei: int | None = None) -> None:
        if base_fee_gwei is not None:
            await self("anvil_setNextBlockBaseFeePerGas", hex(base_fee_gwei * GWEI))
        await self("anvil_mine", hex(count))


@pytest.fixture
async def anvil(request: pytest.FixtureRequest) -> AsyncIterator[Anvil]:
    """A running anvil. A test can pass extra command-line arguments to it with `parametrize(..., indirect=True)`."""
    binary = BINARY if BINARY.is_file() else shutil.which("anvil")
    if binary is None:
        pytest.skip("anvil is not installed (`make test-clients` installs it), so no publication is tried in it")
    port = free_ports(1)
    arguments = ["--port", str(port), "--chain-id", "137", "--no-mining", "--slots-in-an-epoch", "2"]
    process = await asyncio.create_subprocess_exec(
        str(binary), *arguments, *getattr(request, "param", ()), stdout=asyncio.subprocess.DEVNULL
    )
    async with httpx.AsyncClient(trust_env=False, timeout=30) as client:
        one = Anvil(f"http://127.0.0.1:{port}", client)
        deadline = asyncio.get_running_loop().time() + 60
        while True:
            try:
                await one.mine(10)
                break
            except httpx.TransportError:
                assert asyncio.get_running_loop().time() < deadline, "anvil does not answer"
                await asyncio.sleep(0.05)
        yield one
    process.kill()
    await process.wait()


@pytest.fixture
async def front(anvil: Anvil) -> AsyncIterator[Callable[..., Any]]:
    """A factory for proxies to anvil. Each keyword maps an RPC method to a function that falsifies its result."""
    runners = []

    async def make(**lies: Lie) -> tuple[str, web.AppRunner]:
        async def respond(request: web.Request) -> web.Response:
            body = await request.json()
            async with httpx.AsyncClient(trust_env=False, timeout=30) as client:
                said = (await client.post(anvil.url, json=body)).json()
            if body["method"] in lies:
                said = {"jsonrpc": "2.0", "id": body["id"], "result": lies[body["method"]](said.get("result"))}
            return web.json_response(said)

        app = web.Application()
        app.router.add_post("/", respond)
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        runners.append(runner)
        return f"http://127.0.0.1:{runner.addresses[0][1]}", runner

    yield make
    for runner in runners:
        await runner.cleanup()


async def test_block_is_published_and_its_evidence_is_written(anvil: Anvil, begin: Begin) -> None:
    harness = begin(anvil.url)
    assert (await harness.step(0)).startswith("sent block 1000")
    assert await harness.step(1) == "waiting until a public block includes the hash of block 1000"
    await anvil.mine()
    assert "not final yet" in await harness.step(2)
    await anvil.mine(6)
    assert (await harness.step(3)).startswith("✓ published block 1000")
    (found,) = harness.published()
    assert found.named.height == 1000
    assert found.sender == KEY.address
    block = await anvil("eth_getBlockByNumber", hex(found.block_number), False)
    assert (block["hash"], block["timestamp"]) == ("0x" + found.block_hash.hex(), hex(found.timestamp))
    receipt = await anvil("eth_getTransactionReceipt", "0x" + found.transaction_hash.hex())
    assert (receipt["gasUsed"], receipt["effectiveGasPrice"]) == (hex(found.gas_used), hex(found.gas_price))
    assert "no new records" in await harness.step(4)
    harness.height = 1001
    assert (await harness.step(5)).startswith("sent block 1001")


async def test_publisher_raises_its_offer_and_waits_when_fees_exceed_the_cap(anvil: Anvil, begin: Begin) -> None:
    harness = begin(anvil.url)
    await harness.step(0)
    harness.height = 1500  # the replacement transaction will publish the hash of our block 1500
    assert await harness.step(50) == "waiting until a public block includes the hash of block 1000"
    assert (await harness.step(100)).startswith("sent block 1500")
    await anvil.mine(1, base_fee_gwei=200)
    harness.height = 2000
    assert (await harness.step(101)).startswith(
        "sent block 2000"
    )  # anvil dropped the transaction whose fee was too low
    await anvil.mine(7, base_fee_gwei=180)
    assert (await harness.step(102)).startswith("✓ published block 2000")
    await anvil.mine(1, base_fee_gwei=600)
    harness.height = 3000
    assert "fee_max_gwei = 500" in await harness.step(200)
    await anvil.mine(1, base_fee_gwei=10)
    assert (await harness.step(201)).startswith("sent block 3000")
    await anvil.mine(7)
    await harness.step(202)
    assert [one.named.height for one in harness.published()] == [2000, 3000]


async def test_crash_between_signing_and_sending_does_not_pay_twice(
    anvil: Anvil, begin: Begin, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = begin(anvil.url)

    async def die(_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(harness.publisher, "_broadcast", die)
    with pytest.raises(KeyboardInterrupt):
        await harness.step(0)
    harness.open()
    await harness.step(1)  # sends the same bytes again
    await anvil.mine(7)
    harness.open()
    assert (await harness.step(2)).startswith("✓ published block 1000")
    assert await anvil("eth_getTransactionCount", ACCOUNT, "latest") == "0x1"


async def test_publisher_replaces_its_pending_transaction_after_losing_its_state(anvil: Anvil, begin: Begin) -> None:
    harness = begin(anvil.url)
    await harness.step(0)
    harness.config.state.unlink()
    harness.height = 1600
    harness.open()
    # The forgotten transaction is still pending with the same nonce, so step 1 is refused. Step 2 raises the fee.
    assert "refused" in await harness.step(1)
    assert (await harness.step(2)).startswith("sent block 1600")
    await anvil.mine(7)
    await harness.step(3)
    assert [one.named.height for one in harness.published()] == [1600]


async def test_transaction_is_resent_after_a_mempool_drop_or_a_reorganisation(anvil: Anvil, begin: Begin) -> None:
    harness = begin(anvil.url)
    await harness.step(0)
    await anvil("anvil_dropAllTransactions")
    await harness.step(1)
    await anvil.mine(2)
    assert "not final yet" in await harness.step(2)
    await anvil("anvil_reorg", 2, [])
    await harness.step(3)
    await anvil.mine(7)
    assert (await harness.step(4)).startswith("✓ published block 1000")
    assert len(harness.published()) == 1


async def test_publisher_waits_until_its_account_is_funded(anvil: Anvil, begin: Begin) -> None:
    key = SigningKey(keccak256(b"poor"))
    harness = begin(anvil.url, key=key)
    assert "waiting for money" in await harness.step(0)
    assert harness.publisher.affordable == 0
    await anvil("anvil_setBalance", "0x" + key.address.hex(), hex(10**18))
    assert (await harness.step(1)).startswith("sent")
    assert harness.publisher.affordable > 10


async def test_publisher_reports_and_skips_a_nonce_that_somebody_else_used(
    anvil: Anvil, begin: Begin, caplog: pytest.LogCaptureFixture
) -> None:
    harness = begin(anvil.url)
    await harness.step(0)
    await anvil("anvil_dropAllTransactions")
    await anvil("eth_sendTransaction", {"from": ACCOUNT, "to": ACCOUNT, "value": "0x1", "gas": "0x5208"})
    await anvil.mine(7)
    assert "somebody else" in await harness.step(1)
    assert "use a new key" in caplog.text
    await harness.step(2)
    await anvil.mine(7)
    assert (await harness.step(3)).startswith("✓ published")


async def test_publisher_tolerates_one_faulty_endpoint_of_three_but_not_two(
    anvil: Anvil, front: Callable[..., Any], begin: Begin
) -> None:
    byzantine, lying = await front(
        eth_getTransactionReceipt=lambda _: {"blockHash": "0x" + "11" * 32, "gasUsed": "0x1"},
        eth_getTransactionCount=lambda _: "0xff",
        eth_maxPriorityFeePerGas=lambda _: hex(10**15),
        eth_estimateGas=lambda _: "0x1",
        eth_getBalance=lambda _: "0x0",
    )
    honest, other = await front()
    harness = begin(byzantine, honest, anvil.url)
    await harness.step(0)
    await lying.cleanup()
    await anvil.mine(7)
    assert (await harness.step(1)).startswith("✓ published")
    harness.height = 1001
    await other.cleanup()
    assert "waiting for the endpoints: only 1 of 3" in await harness.step(5)
    assert len(harness.published()) == 1


async def test_unknown_header_field_delays_the_evidence_but_not_the_publication(
    anvil: Anvil, front: Callable[..., Any], begin: Begin
) -> None:
    """A hard fork adds an unknown header field. Publishing still works, but the evidence must wait for an upgrade."""

    def strange(block: Any) -> Any:
        return block and block | {"gasLimit": hex(int(block["gasLimit"], 16) + 1)}  # no longer matches the block's hash

    odd, _ = await front(eth_getBlockByHash=strange)
    harness = begin(odd)
    await harness.step(0)
    await anvil.mine(7)
    assert (await harness.step(1)).startswith("✓ published")
    assert harness.published() == []
    harness.config = harness.config.model_copy(update={"endpoints": (anvil.url,)})
    harness.open()
    await harness.step(2)
    assert len(harness.published()) == 1


@pytest.mark.parametrize("anvil", [("--hardfork", "berlin")], indirect=True)
async def test_publisher_supports_chains_without_base_fees_or_the_finalized_tag(anvil: Anvil, begin: Begin) -> None:
    harness = begin(anvil.url, confirmations=5)
    await harness.step(0)
    assert decode_transaction(bytes.fromhex(harness.publisher.state.sent[0].raw[2:])).type == 0
    await anvil.mine(3)
    assert "not final yet" in await harness.step(1)
    await anvil.mine(5)
    assert (await harness.step(2)).startswith("✓ published")
    assert len(harness.published()) == 1
