"""Flooding the mempools with transactions does not delay votes or transfers from ordinary accounts."""

import pytest

from chain.genesis import Genesis
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from tests.support.node.runtime_network import RuntimeNetwork

KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 6)), key=lambda key: key.address)
VALIDATORS, GATEWAY, ORDINARY = KEYS[:3], KEYS[3], KEYS[4]
GENESIS = Genesis(
    chain_id=7770,
    timestamp=1_700_000_000,
    validators=tuple(key.address for key in VALIDATORS),
    gateways=(GATEWAY.address,),
    alloc={ORDINARY.address: 1},
)
FLOODS = {
    "nonces that never come": {"nonce": 1, "gas_limit": 21_000},
    "more gas than is used": {"nonce": 0, "gas_limit": GENESIS.gas_limit // 2},
    "new accounts": {"nonce": 0, "gas_limit": 21_000},
}


def make(key: SigningKey, *, nonce: int = 0, gas_limit: int = 21_000) -> Transaction:
    return sign_transaction(key, chain_id=GENESIS.chain_id, nonce=nonce, to=bytes(20), gas_limit=gas_limit)


async def submit(network: RuntimeNetwork, transactions: list[Transaction]) -> int:
    """Send the transactions to every validator; return how many the last one accepted."""
    taken = 0
    for node in network.running():
        assert node.runtime is not None
        outcomes = await node.runtime.intake.submit([each.raw for each in transactions], from_client=True)
        taken = sum(isinstance(outcome, bytes) for outcome in outcomes)
    return taken


@pytest.mark.slow
@pytest.mark.parametrize("flood", FLOODS)
async def test_flood_does_not_delay_other_senders(flood: str) -> None:
    network = RuntimeNetwork(GENESIS, VALIDATORS)
    network.start()
    assert await network.run(network.all_reach(1))
    outsiders = [SigningKey(number.to_bytes(32, "big")) for number in range(10**6, 10**6 + 3_000)]
    assert await submit(network, [make(key, **FLOODS[flood]) for key in outsiders]) >= 2_500
    before = max(node.height for node in network.running())
    others = [make(GATEWAY), make(VALIDATORS[0]), make(ORDINARY)]
    assert await submit(network, others) == len(others)
    ledger = network.running()[0].ledger
    assert await network.run(lambda: all(ledger.locate(each.hash) for each in others))
    places = [ledger.locate(each.hash) for each in others]
    assert max(place[0] for place in places if place) <= before + 2, "one block may be on its way"
