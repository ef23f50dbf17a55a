"""Empty blocks back off, and whatever needs a block still gets one at once. The clock is simulated."""

from itertools import pairwise

import pytest

from chain.contracts import members
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.storage import ABI
from chain.contracts.proposals import ProposalKind
from node.consensus.events import Policy
from node.consensus.guard import create_records
from tests.support.chain.elections import document
from tests.support.node.runtime_network import KEYS, MemoryDatabase, RuntimeNetwork, network

IDLE_S = 100  # by then, empty blocks are a minute apart


async def idle_network(policy: Policy | None = None) -> RuntimeNetwork:
    net = network(3, observers=0)
    net.policy = policy or Policy()
    net.start()
    await pass_time(net, IDLE_S + 1)
    return net


async def pass_time(net: RuntimeNetwork, seconds: int) -> None:
    await net.run(lambda: False, within_ms=seconds * 1000)


def times_s(net: RuntimeNetwork, first: int = 0) -> list[int]:
    """The times of the blocks from height `first` on, in seconds since genesis. All must come from round 0."""
    ledger = net.running()[0].ledger
    heights = range(first, ledger.head.number + 1)
    assert not any(one.round for one in map(ledger.certificate, heights) if one)
    return [one.timestamp - net.genesis.timestamp for one in map(ledger.header, heights) if one]


def gaps_s(net: RuntimeNetwork, first: int = 0) -> list[int]:
    return [after - before for before, after in pairwise(times_s(net, first))]


async def final(net: RuntimeNetwork, name: str, *arguments: object) -> int:
    """Call the Elections contract, and return the height of the call's block."""
    height = net.running()[0].height + 1
    await net.send(KEYS[0], ELECTIONS, ABI.encode_call(name, *arguments))
    assert await net.run(net.all_reach(height), within_ms=200)
    assert all(receipt.succeeded for receipt in net.running()[0].ledger.receipts(height) or ())
    return height


async def test_six_empty_blocks_follow_a_transaction_and_then_the_interval_doubles() -> None:
    net = await idle_network()
    height = net.running()[0].height + 1
    await net.send(KEYS[0], b"\xaa" * 20)
    await pass_time(net, 225)
    assert times_s(net, height)[0] == IDLE_S + 1
    assert gaps_s(net, height) == [5, 5, 5, 5, 5, 5, 10, 20, 40, 60, 60]


@pytest.mark.parametrize("policy", [Policy(block_time_ms=7_000), Policy(block_interval_empty_ms=2_000)])
async def test_a_fixed_period_or_a_short_interval_never_grows(policy: Policy) -> None:
    assert set(gaps_s(await idle_network(policy))) == {7 if policy.block_time_ms else 2}


async def test_a_validator_that_starts_again_does_not_hurry_the_others() -> None:
    net = await idle_network()
    node, height = net.running()[1], net.running()[1].height
    node.stop()
    node.start()
    await pass_time(net, 55)
    assert node.height == height
    assert node.runtime is not None
    status = node.runtime.engine.status()
    assert (status.round, status.due_since_ms) == (0, None)
    assert [net.now_ms - heard_ms <= 5_000 for heard_ms in status.heard_ms.values()] == [True, True]


async def test_a_block_is_overdue_only_from_when_it_is_needed() -> None:
    net = await idle_network()
    left, *others = net.running()
    for node in others:
        node.stop()
    await pass_time(net, 20)
    sent_ms = net.now_ms
    await net.send(KEYS[0], b"\xaa" * 20)
    await pass_time(net, 20)
    assert left.runtime is not None
    assert left.runtime.engine.status().due_since_ms == sent_ms


async def test_an_election_gets_a_block_at_its_opening_its_end_and_after_its_grace_also_after_a_restart() -> None:
    net = await idle_network()
    zero = net.genesis.timestamp
    times = {"opens_at": zero + 333, "closes_at": zero + 444, "delivery_grace_s": 77}
    written = document(net.domain, 1, registrars=(KEYS[0].address,), **times)
    await final(net, "create", 1, written)
    await pass_time(net, 150)
    for node in net.running():
        node.stop()
    net.start()
    await pass_time(net, 300)
    assert {333, 444, 521} <= set(times_s(net))
    assert min(gaps_s(net, 12)) > 0, "one block is enough for each"


async def test_a_moved_end_and_the_grace_after_closing_by_hand_get_their_blocks() -> None:
    net = await idle_network()
    zero = net.genesis.timestamp
    for id_ in (1, 2):
        fields = {"closes_at": zero + 200, "delivery_grace_s": 123, "registrars": (KEYS[0].address,)}
        await final(net, "create", id_, document(net.domain, id_, **fields))
    await final(net, "extend", 1, zero + 277)
    (closed_s,) = times_s(net, await final(net, "close", 2))
    await pass_time(net, 310)
    assert {277, 400, closed_s + 123} <= set(times_s(net))


async def test_a_wiped_validator_signs_again_at_once_and_then_the_network_rests() -> None:
    net = await idle_network()
    node, height = net.running()[1], net.running()[1].height
    node.stop()
    node.database, node.guard_file = MemoryDatabase(), create_records(net.domain, node.address, lost=True)
    node.signed.clear()
    node.start()
    assert await net.run(lambda: bool(node.signed), within_ms=2_000)
    await pass_time(net, 50)
    assert node.height == height + 3


async def test_chosen_validators_are_activated_at_once() -> None:
    net = await idle_network()
    ledger = net.running()[0].ledger
    for key in KEYS[:3]:
        await net.submit(key, "propose", int(ProposalKind.REMOVE_VALIDATOR), KEYS[2].address, bytes(20))
    assert await net.run(lambda: len(ledger.next_validators) == 2, within_ms=1_000)
    assert await net.run(lambda: not members.is_changing(ledger.state()), within_ms=1_000)
