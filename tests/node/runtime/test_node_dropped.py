"""A proposer on a busy machine tries slow contract code three times, and then says that it has dropped it."""

from dataclasses import replace

import pytest

from chain.errors import InvalidTransaction
from chain.evm.settings import EvmSettings
from node.mempool.dropped import EXECUTION_TIMEOUT, LOG_EVERY_MS, DroppedTransactions
from node.runtime.block_building import BuildTimeLimit
from tests.support.node.runtime_network import KEYS, RuntimeNetwork, network

SLOW_CODE = bytes.fromhex("61abe05b80800250600190038060035700")  # a loop that uses 1.75 million gas


@pytest.mark.parametrize("busy_attempts", [2, 3])
async def test_slow_code_gets_three_attempts(monkeypatch: pytest.MonkeyPatch, busy_attempts: int) -> None:
    net = RuntimeNetwork(replace(network(1).genesis, evm=EvmSettings()), KEYS[:1])
    stalls_ms = [net.policy.round_timeout_ms // 2] * busy_attempts
    check = BuildTimeLimit.refuse_slow_code

    def stall_and_check(limit: BuildTimeLimit) -> None:
        if stalls_ms:
            net.now_ms += stalls_ms.pop()
        check(limit)

    monkeypatch.setattr(BuildTimeLimit, "refuse_slow_code", stall_and_check)
    net.start()
    (node,) = net.running()
    runtime = node.runtime
    assert runtime is not None
    slow = await net.send(KEYS[5], b"", SLOW_CODE)
    following = await net.send(KEYS[5], KEYS[6].address)
    assert await net.run(lambda: slow.hash not in runtime.mempool)
    assert not stalls_ms
    if busy_attempts == 3:
        assert "execution timeout" in (runtime.dropped.reason(slow.hash) or "")
        assert node.ledger.locate(slow.hash) is None
        await runtime.intake.submit([slow.raw], from_client=True)
    assert await net.run(lambda: node.ledger.locate(following.hash) is not None)
    assert runtime.dropped.count == (busy_attempts == 3)


async def test_an_observer_offers_a_dropped_transaction_again(monkeypatch: pytest.MonkeyPatch) -> None:
    net = RuntimeNetwork(replace(network(1).genesis, evm=EvmSettings()), KEYS[:2])
    attempts = 0

    def time_out_five_times(_limit: BuildTimeLimit) -> None:
        nonlocal attempts
        if attempts < 5:
            attempts += 1
            raise InvalidTransaction(EXECUTION_TIMEOUT)

    monkeypatch.setattr(BuildTimeLimit, "refuse_slow_code", time_out_five_times)
    net.start()
    validator, observer = net.running()
    await net.send(KEYS[5], b"", SLOW_CODE)
    following = await net.send(KEYS[5], KEYS[6].address)
    assert await net.run(lambda: observer.ledger.locate(following.hash) is not None)
    assert validator.runtime is not None
    assert validator.runtime.dropped.count == 3, "after the first drop, each offer gets a single attempt"


def test_all_drops_are_counted_but_memory_and_log_are_bounded() -> None:
    now_ms = 0
    lines: list[str] = []
    dropped = DroppedTransactions(lambda: now_ms, lines.append)
    hashes = [number.to_bytes(32) for number in range(1_001)]
    for digest in hashes:
        assert dropped.note_refusal(digest, InvalidTransaction("insufficient funds"))
    assert dropped.count == len(hashes)
    assert [dropped.reason(digest) for digest in hashes[:2]] == [None, "insufficient funds"]
    assert len(lines) == 1
    now_ms += LOG_EVERY_MS
    dropped.note_refusal(hashes[0], InvalidTransaction("insufficient funds"))
    assert len(lines) == 2
