"""Transactions reach the validators over any number of hops, in any order, even if messages are lost."""

import pytest

from chain.genesis import Genesis
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from node.p2p.kinds import FrameKind
from tests.support.node.runtime_network import Node, RuntimeNetwork

KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 8)), key=lambda key: key.address)
VALIDATORS, OBSERVERS, CLIENT = KEYS[:3], KEYS[3:6], KEYS[6]
GENESIS = Genesis(chain_id=7770, timestamp=1_700_000_000, validators=tuple(key.address for key in VALIDATORS))


def make(nonce: int) -> Transaction:
    return sign_transaction(CLIENT, chain_id=GENESIS.chain_id, nonce=nonce, to=bytes(20), gas_limit=21_000)


class LineNetwork(RuntimeNetwork):
    """Three validators, with a line of observers attached to one of them. An observer reaches only its neighbours."""

    def __init__(self) -> None:
        super().__init__(GENESIS, [*VALIDATORS, *OBSERVERS])
        self.line = [VALIDATORS[0].address, *(key.address for key in OBSERVERS)]
        self.delivers = self.are_linked

    def are_linked(self, sender: Node, receiver: Node, _kind: FrameKind, _payload: bytes) -> bool:
        observers = {sender.address, receiver.address}.difference(key.address for key in VALIDATORS)
        if not observers:
            return True
        if not {sender.address, receiver.address}.issubset(self.line):
            return False
        return abs(self.line.index(sender.address) - self.line.index(receiver.address)) == 1

    async def submit_to(self, key: SigningKey, transaction: Transaction) -> None:
        runtime = self.nodes[key.address].runtime
        assert runtime is not None
        assert await runtime.intake.submit([transaction.raw], from_client=True) == [transaction.hash]

    def are_final(self, *transactions: Transaction) -> bool:
        return all(self.nodes[KEYS[0].address].ledger.locate(transaction.hash) for transaction in transactions)


async def test_a_transaction_crosses_observers_to_the_validators() -> None:
    network = LineNetwork()
    network.start()
    assert await network.run(network.all_reach(1))
    await network.submit_to(OBSERVERS[2], make(0))
    assert await network.run(lambda: network.are_final(make(0)))
    assert network.drops == []


async def test_nonces_submitted_out_of_order_to_different_nodes_become_final() -> None:
    network = LineNetwork()
    network.start()
    assert await network.run(network.all_reach(1))
    await network.submit_to(OBSERVERS[1], make(2))
    await network.submit_to(VALIDATORS[1], make(1))
    assert await network.run(network.all_reach(3))
    waiting = [len(node.runtime.mempool) for node in network.running() if node.runtime]
    assert sum(waiting) == 2, "what cannot run is told to nobody"
    await network.submit_to(OBSERVERS[2], make(0))
    assert await network.run(lambda: network.are_final(make(0), make(1), make(2)))


@pytest.mark.slow
async def test_transaction_lost_in_gossip_is_sent_again() -> None:
    network = LineNetwork()
    network.start()
    assert await network.run(network.all_reach(1))
    lost: list[FrameKind] = []

    def delivers(sender: Node, receiver: Node, kind: FrameKind, payload: bytes) -> bool:
        if not network.are_linked(sender, receiver, kind, payload):
            return False
        about = kind in (FrameKind.TRANSACTION_HASHES, FrameKind.GET_TRANSACTIONS, FrameKind.TRANSACTIONS)
        if about and lost.count(kind) < 3:
            lost.append(kind)
            return False
        return True

    network.delivers = delivers
    await network.submit_to(OBSERVERS[0], make(0))
    assert await network.run(lambda: network.are_final(make(0)), within_ms=120_000)
    assert len(lost) == 9
