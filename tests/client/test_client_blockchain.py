"""`BlockchainClient` keeps the interface that backends were written for, and is configured by the environment."""

import asyncio
import json
from pathlib import Path

import pytest

import psephos_client
from psephos_client import BlockchainClient, NotFound, Refused, blockchain_client
from tests.support.cluster.processes import Cluster
from tests.support.gateway.fixtures import network  # noqa: F401
from tests.support.gateway.network import Network, key_for, until


@pytest.fixture(autouse=True)
def _no_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PSEPHOS_GATEWAYS", raising=False)
    monkeypatch.delenv("PSEPHOS_API_KEY", raising=False)
    monkeypatch.setattr(blockchain_client, "_client", None)


@pytest.mark.e2e
@pytest.mark.essential
async def test_all_eight_methods_work_while_a_validator_is_dead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The arguments are passed by name, since backends may do so."""
    key, entry = key_for("admin")
    cluster = Cluster(tmp_path / "data")
    cluster.environment = cluster.environment | {"PSEPHOS_GATEWAY_API_KEYS": json.dumps([entry])}
    with cluster:
        cluster.kill("validator-1")
        monkeypatch.setenv("PSEPHOS_GATEWAYS", cluster.gateway_url)
        monkeypatch.setenv("PSEPHOS_API_KEY", key)
        async with BlockchainClient() as client:
            vote = await client.submit_vote(voter_id="ann", election_id=77, encrypted_vote="§", transaction_id="tx")
            assert vote["status"] in ("pending", "confirmed")
            final = await client.wait_for_confirmation(transaction_id="tx", election_id=77, max_wait_seconds=60)
            assert (final["status"], final["record_id"]) == ("confirmed", vote["record_id"])
            status = await client.get_vote_confirmation_status(transaction_id="tx", election_id=77)
            assert (status["status"], status["block_hash"]) == ("confirmed", final["block_hash"])
            receipt = await client.get_transaction_receipt(transaction_id="tx", election_id=77)
            assert receipt is not None
            assert receipt["block_hash"] == final["block_hash"]
            results = await client.get_election_results(election_id=77)
            assert (results["sealed_count"], results["verified"], results["stale"]) == (1, True, False)
            recount = await client.verify_blockchain_integrity(election_id=77)
            assert (recount["valid"], recount["ballots_counted"]) == (True, 1)
            validators = await client.refresh_validator_status()
            assert [one["status"] == "unreachable" for one in validators] == [True, False, False]
            state = await client.get_blockchain_state(election_id=77)
        assert state["height"] >= (final["block_number"] or 0) > 0
        assert (state["level"], state["validators_taking_part"]) == (2, 2)
        assert (state["election_id"], state["election_state"], state["total"], state["pending"]) == (77, "open", 1, 0)


@pytest.mark.parametrize(
    ("variable", "urls"),
    [
        (None, ["http://127.0.0.1:8000"]),
        ("", ["http://127.0.0.1:8000"]),
        ("http://a:1,http://b:2", ["http://a:1", "http://b:2"]),
        (" http://a:1, http://b:2 http://c:3\n", ["http://a:1", "http://b:2", "http://c:3"]),
    ],
)
def test_the_gateways_are_those_of_the_environment_unless_they_are_given(
    monkeypatch: pytest.MonkeyPatch, variable: str | None, urls: list[str]
) -> None:
    if variable is not None:
        monkeypatch.setenv("PSEPHOS_GATEWAYS", variable)
    assert [gateway.url for gateway in BlockchainClient()._pool.gateways] == urls
    assert [gateway.url for gateway in BlockchainClient("http://given")._pool.gateways] == ["http://given"]


@pytest.mark.slow
async def test_a_backends_key_gets_the_state_in_an_outage_but_cannot_refresh_validators(
    network: Network,  # noqa: F811
) -> None:
    key, entry = key_for("vote", "read")
    async with network.gateway(api_keys=[entry]) as (gateway, api), BlockchainClient(api.url, key) as client:
        await client.submit_vote("ann", 1, "§", "ann's", wait=True)
        assert (await client.get_blockchain_state(1))["total"] == 1
        with pytest.raises(NotFound):
            await client.get_blockchain_state(2)
        with pytest.raises(Refused, match="admin"):
            await client.refresh_validator_status()
        network.kill_all()
        await until(lambda: gateway.pool.taking_part() == 0, "the gateway has noticed the outage")
        assert (await client.submit_vote("bob", 1, "§", "bob's"))["status"] == "pending"
        state = await client.get_blockchain_state(1)
        assert (state["level"], state["total"], state["pending"], state["stale"]) == (3, 1, 1, True)


async def test_a_process_shares_one_client_among_its_event_loops() -> None:
    with pytest.raises(RuntimeError, match="init_blockchain_client"):
        psephos_client.get_blockchain_client_sync()
    first = await psephos_client.get_blockchain_client()
    assert await asyncio.to_thread(asyncio.run, psephos_client.get_blockchain_client()) is first
    second = await psephos_client.init_blockchain_client("http://given", timeout_s=5)
    assert psephos_client.get_blockchain_client_sync() is second is not first
    await psephos_client.close_blockchain_client()
    await psephos_client.close_blockchain_client()
    with pytest.raises(RuntimeError):
        psephos_client.get_blockchain_client_sync()
