"""A gateway of a network that has no `psephos up`: the demonstration elections, and genesis."""

from chain.genesis import parse_genesis
from gateway.config import ApiKeyConfig, ElectionsConfig
from tests.support.gateway.network import Network, key_for, until

DEMOS = ElectionsConfig(auto_create=True, demos=True)


async def test_demo_is_created_once_validators_answer(network: Network) -> None:
    network.kill_all()
    async with network.gateway(elections=DEMOS) as (gateway, api):
        network.revive_all()
        await until(lambda: gateway.elections.known(1), "the demo exists", 60)
        assert (await api.get("/api/elections/1")).json()["title"] == "Demo"


async def test_election_of_an_older_network_keeps_its_id(network: Network) -> None:
    async with network.gateway() as (gateway, _):
        assert await gateway.elections.ensure(1)
    async with network.gateway("other", elections=DEMOS) as (gateway, api):
        await gateway.elections.make_demos()
        assert (await api.get("/api/elections/1")).json()["title"] == "Election 1"


async def test_genesis_needs_no_key_and_no_validator(network: Network) -> None:
    network.kill_all()
    async with network.gateway(api_keys=(ApiKeyConfig(**key_for("admin")[1]),)) as (_, api):
        assert parse_genesis((await api.get("/genesis.json")).json()) == network.node.chain.genesis
