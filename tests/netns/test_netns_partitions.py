"""Tests network partitions with real processes and packet filters.

The side with a quorum keeps making blocks while the other side waits. No record is lost, and recovery is fast.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable

import httpx
import pytest
from rich.console import Console

from chain.signing import SigningKey
from chain.transaction import sign_transaction
from cluster.network import NetworkLayout, require
from cluster.processes import ProcessTable
from laboratory.chaos.chaos import Chaos
from laboratory.chaos.injector import Injector
from laboratory.chaos.load import Load
from laboratory.chaos.record import ChaosRecord
from laboratory.plan import Plan
from tests.netns.namespaces import Namespaces

pytestmark = [pytest.mark.e2e, pytest.mark.netns, pytest.mark.timeout(300)]

# The first account of the well-known development mnemonic of Ethereum tools.
RICH = SigningKey(bytes.fromhex("ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"))
DEAD_PEER_S = 6.0  # long enough for every process to notice that a peer is cut off
GOES_ON_S = 15.0
HEALED_S = 15.0


class NetworkClient:
    """Access to the processes from connectors all namespaces."""

    def __init__(self, network: NetworkLayout) -> None:
        self.network = network
        self._http = httpx.AsyncClient(timeout=10, trust_env=False)
        self._nonce = 0

    async def close(self) -> None:
        await self._http.aclose()

    async def call(self, name: str, method: str, *parameters: object) -> object:
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": list(parameters)}
        response = (await self._http.post(self.network.named(name).url, json=body)).json()
        assert "error" not in response, response
        return response["result"]

    async def height(self, name: str) -> int:
        return int(str(await self.call(name, "eth_blockNumber")), 16)

    async def send(self, name: str) -> str:
        """Send a signed transfer to one validator; return its hash."""
        transaction = sign_transaction(
            RICH, chain_id=7770, nonce=self._nonce, to=b"\xaa" * 20, gas_limit=21_000, value=1
        )
        self._nonce += 1
        return str(await self.call(name, "eth_sendRawTransaction", "0x" + transaction.raw.hex()))

    async def final(self, name: str, transaction: str, within_s: float) -> float:
        """Wait until a transaction is final on one validator; return the seconds that it took."""
        return await until(lambda: self._is_final(name, transaction), within_s, f"{transaction} is final on {name}")

    async def _is_final(self, name: str, transaction: str) -> bool:
        return await self.call(name, "eth_getTransactionReceipt", transaction) is not None

    async def create_election(self) -> None:
        """Create election 5, in which `vote` casts ballots."""
        election = {"election_id": 5, "title": "Split", "options": ["a", "b"], "kinds": "open"}
        gateway = self.network.named("gateway")
        response = await self._http.post(f"{gateway.url}/api/elections", json=election, headers={"prefer": "wait=8"})
        assert response.status_code == 201, response.text

    async def vote(self, voter: str) -> httpx.Response:
        body = {"election_id": 5, "voter_id": voter, "choice": 0, "transaction_id": f"t-{voter}"}
        gateway = self.network.named("gateway")
        return await self._http.post(f"{gateway.url}/api/votes/submit", json=body, headers={"prefer": "wait=0"})

    async def confirmed(self, voter: str) -> bool:
        gateway = self.network.named("gateway")
        query = {"election_id": "5", "transaction_id": f"t-{voter}"}
        response = await self._http.get(f"{gateway.url}/api/votes/transaction-status", params=query)
        return bool(response.json().get("status") == "confirmed")

    async def ready(self) -> bool:
        """Whether each validator is connected to the other two, and the gateway is connected to all three."""
        try:
            for validator in self.network.of_kind("validator"):
                status = await self.call(validator.name, "poa_status")
                assert isinstance(status, dict)
                if int(str(status["peerCount"]), 16) < 2:
                    return False
            response = await self._http.get(f"{self.network.named('gateway').url}/ready")
            return bool(response.json().get("level") == 1)
        except httpx.HTTPError:
            return False


async def until(condition: Callable[[], Awaitable[bool]], within_s: float, what: str) -> float:
    """Wait for a condition; return the seconds that it took."""
    began = time.monotonic()
    while not await condition():
        assert time.monotonic() - began < within_s, f"within {within_s} s: {what}"
        await asyncio.sleep(0.1)
    return time.monotonic() - began


Scenario = Callable[[NetworkClient], Awaitable[None]]


async def play(table: ProcessTable, scenario: Scenario) -> ChaosRecord:
    """Run a scenario under load; then check the history and every disk."""
    network = require(table.data_dir)
    wire = NetworkClient(network)

    async def disturb(_: Injector, _load: Load) -> None:
        await scenario(wire)

    try:
        await until(wire.ready, 60, "everybody has found everybody")
        await wire.create_election()
        chaos = Chaos(network, table, Console(quiet=True))
        result = await chaos.run(disturb, Plan(seed=1, duration_s=0, rate=15), clients=4)
    finally:
        await wire.close()
    assert not result.violations, "\n".join(map(str, result.violations))
    assert not [request for request in result.load.requests if request.detail.startswith("5")]
    return result


async def test_majority_continues_when_one_validator_is_cut_off(namespaces: Namespaces, table: ProcessTable) -> None:
    async def scenario(wire: NetworkClient) -> None:
        namespaces.split(["validator-1", "validator-2", "bootnode"], ["validator-3", "gateway"])
        await asyncio.sleep(DEAD_PEER_S)
        height = await wire.height("validator-3")
        for number in range(3):  # validators 1 and 2 still make blocks
            transaction = await wire.send("validator-1")
            await wire.final("validator-2", transaction, GOES_ON_S)
            response = await wire.vote(f"cut-off-{number}")  # the gateway reaches only validator-3
            assert response.status_code == 202, response.text
            assert response.json()["status"] == "pending"
        assert await wire.height("validator-2") >= height + 3
        assert await wire.height("validator-3") == height
        namespaces.heal()
        await until(lambda: wire.confirmed("cut-off-2"), HEALED_S, "what the gateway kept is final")
        await wire.final("validator-3", transaction, HEALED_S)

    result = await play(table, scenario)
    assert {"pending", "ok"} <= {request.outcome for request in result.load.requests}


async def test_chain_halts_until_isolated_validators_reconnect(namespaces: Namespaces, table: ProcessTable) -> None:
    async def scenario(wire: NetworkClient) -> None:
        namespaces.split(["validator-1", "gateway"], ["validator-2"], ["validator-3", "bootnode"])
        await asyncio.sleep(DEAD_PEER_S)
        heights = [await wire.height(f"validator-{number}") for number in (1, 2, 3)]
        response = await wire.vote("alone")
        assert response.status_code == 202, response.text
        transaction = await wire.send("validator-2")
        await asyncio.sleep(DEAD_PEER_S)  # rounds pass, but no validator can decide alone
        assert [await wire.height(f"validator-{number}") for number in (1, 2, 3)] == heights
        namespaces.heal()
        await until(lambda: wire.confirmed("alone"), HEALED_S, "what the gateway kept is final")
        for number in (1, 2, 3):
            await wire.final(f"validator-{number}", transaction, HEALED_S)

    await play(table, scenario)


async def test_chain_continues_despite_one_way_cuts_and_packet_loss(
    namespaces: Namespaces, table: ProcessTable
) -> None:
    async def scenario(wire: NetworkClient) -> None:
        namespaces.cut(
            "validator-1", "validator-2"
        )  # validator-1's packets to validator-2 are lost, but not the reverse
        await asyncio.sleep(DEAD_PEER_S)
        for name in ("validator-1", "validator-2", "validator-3"):
            await wire.final("validator-3", await wire.send(name), GOES_ON_S)
        namespaces.heal()
        namespaces.cut("validator-3", "validator-1", share=0.3)
        namespaces.cut("validator-2", "validator-3", share=0.3)
        namespaces.cut("validator-1", "gateway", share=0.3)
        for name in ("validator-1", "validator-2", "validator-3"):
            await wire.final("validator-2", await wire.send(name), 2 * GOES_ON_S)
        await wire.vote("lossy")
        await until(lambda: wire.confirmed("lossy"), 2 * GOES_ON_S, "a ballot is final in spite of losses")
        namespaces.heal()
        transaction = await wire.send("validator-1")
        await wire.final("validator-2", transaction, HEALED_S)

    await play(table, scenario)
