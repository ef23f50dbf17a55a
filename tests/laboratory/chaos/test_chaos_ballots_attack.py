"""The attack `ballots` gets an election in which a validator may cast, although it may not create one."""

import asyncio

import pytest

from chain.contracts.elections import storage
from laboratory.chaos.attacks.ballots import send_small_secret_batches
from laboratory.chaos.attacks.target import AttackTarget, ListenAddress
from serving.process.tasks import cancel_and_wait
from tests.support.chain.meeting import Meeting
from tests.support.gateway.fixtures import *  # noqa: F403  # pytest finds fixtures by their names in this module
from tests.support.gateway.network import Network, until
from tests.support.node.lone_node import VALIDATOR_KEYS


@pytest.mark.slow
async def test_the_validators_ballots_get_into_blocks(network: Network) -> None:
    Meeting(network.node).make_key()
    key, chain = VALIDATOR_KEYS[0], network.node.chain
    nonce = chain.state().nonce(key.address)
    async with network.gateway() as (gateway, api):
        node, door = (ListenAddress("127.0.0.1", int(url.rpartition(":")[2])) for url in (network.rpc_url, api.url))
        account = "0x" + gateway.address.hex()
        target = AttackTarget((node,), (), door, (), account, chain.domain, 10**9, validator=key.secret)
        attack = asyncio.create_task(send_small_secret_batches(target))
        try:
            await until(lambda: chain.state().nonce(key.address) > nonce, "a batch is in a block")
        finally:
            await cancel_and_wait(attack)
    assert storage.is_registrar(chain.state(), storage.secret_at(chain.state(), 0), key.address)
