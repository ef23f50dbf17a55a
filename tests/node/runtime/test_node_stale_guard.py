"""A validator restored from an old copy: its peers have forgotten its messages, but the chain still has its seals."""

from chain.genesis import Genesis
from chain.signing import SigningKey
from tests.support.node.runtime_network import MemoryDatabase, RuntimeNetwork

KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 5)), key=lambda key: key.address)


async def test_own_seal_in_a_fetched_certificate_reveals_a_stale_guard() -> None:
    """One validator is restored from an old copy, and fetches the chain from the others.

    The others have restarted, so they no longer remember the messages that the restored validator sent.
    """
    net = RuntimeNetwork(
        Genesis(chain_id=7770, timestamp=1_700_000_000, validators=tuple(k.address for k in KEYS)), KEYS
    )
    victim = next(iter(net.nodes.values()))
    guard_of_the_copy = victim.guard_file
    net.start()
    assert await net.run(net.all_reach(6))
    for node in net.nodes.values():
        node.stop()
    victim.guard_file, victim.database = guard_of_the_copy, MemoryDatabase()
    signed_before = max(height for height, _ in victim.signed)
    victim.signed.clear()
    net.start()
    assert await net.run(net.all_reach(signed_before + 6))
    assert min(height for height, _ in victim.signed) > signed_before
    assert victim.runtime is not None
    status = victim.runtime.engine.status()
    assert (status.guard_lost, status.signs) == (False, True)
    assert status.guard_floor >= signed_before
    assert net.evidence == []
    net.check()
