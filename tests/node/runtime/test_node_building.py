"""A proposer puts transactions that run contract code last in a block, and leaves them out of some blocks."""

from dataclasses import replace

import pytest

from chain.errors import InvalidTransaction
from chain.evm.settings import CONTRACT_GAS, EvmSettings
from node.runtime.block_building import PAUSE_FACTOR, UNTHROTTLE_AFTER_MS, BuildTimeLimit, CodeThrottle
from tests.support.chain.assembler import creation_of
from tests.support.chain.memory_chain import GENESIS, NON_MEMBER, POOR, RICH, Chain


def test_contract_calls_go_last_and_are_throttled_while_other_transactions_wait() -> None:
    chain, now_ms = Chain(replace(GENESIS, evm=EvmSettings())), 0
    code = chain.sign(RICH, b"", creation_of(b"\0"))
    behind_code = chain.sign(RICH, NON_MEMBER.address, ahead=1)
    other = chain.sign(POOR, NON_MEMBER.address)
    waiting, state = [code, behind_code, other], chain.state()
    throttle = CodeThrottle(lambda: now_ms)
    assert list(throttle.put_code_last(waiting, state, 1)) == [other], "another round has failed"
    assert list(throttle.put_code_last(waiting, state, 0)) == [other, code, behind_code]
    now_ms += 10  # the time that the contracts' code took
    throttle.end(proposers=3)
    now_ms += 30 * PAUSE_FACTOR - 1
    assert list(throttle.put_code_last(waiting, state, 0)) == [other]
    throttle.end(proposers=3)
    now_ms += 1
    assert list(throttle.put_code_last(waiting, state, 0)) == [other, code, behind_code]
    throttle.end()
    throttle.note_executed([other], state, 10)
    assert list(throttle.put_code_last(waiting, state, 0)) == [other, code, behind_code], "no code was in that block"
    throttle.end()
    now_ms += UNTHROTTLE_AFTER_MS
    throttle.note_executed([other, code], state, UNTHROTTLE_AFTER_MS)
    assert list(throttle.put_code_last(waiting, state, 0)) == [other]
    assert list(throttle.put_code_last(waiting[:2], state, 0)) == []
    now_ms += UNTHROTTLE_AFTER_MS
    assert list(throttle.put_code_last(waiting[:2], state, 0)) == [code, behind_code], "nothing else comes"


@pytest.mark.parametrize(("evm_gas", "allowed_ms"), [(CONTRACT_GAS // 2, 400), (CONTRACT_GAS * 5, 2_000)])
def test_a_larger_gas_budget_gives_a_transaction_more_time(evm_gas: int, allowed_ms: int) -> None:
    now_ms = allowed_ms
    time = BuildTimeLimit(lambda: now_ms, 400, evm_gas)
    time.refuse_slow_code()
    now_ms += 1
    with pytest.raises(InvalidTransaction, match=f"longer than {allowed_ms} ms"):
        time.refuse_slow_code()
