"""A proposer puts transactions that run contract code last in a block, and leaves them out of some blocks."""

from dataclasses import replace

from chain.evm.terms import EvmSettings
from chain.rules import NEWEST
from node.building import ALONE_AFTER_MS, PAUSE, CodeTurns
from tests.support.assembler import creation_of
from tests.support.chain import GENESIS, POOR, RICH, STRANGER, Chain


def test_contracts_code_runs_behind_the_rest_and_beside_it_for_a_share_of_the_time() -> None:
    chain, now_ms = Chain(replace(GENESIS, rules=NEWEST, evm=EvmSettings())), 0
    code = chain.sign(RICH, b"", creation_of(b"\0"))
    behind_code = chain.sign(RICH, STRANGER.address, ahead=1)
    other = chain.sign(POOR, STRANGER.address)
    waiting, state = [code, behind_code, other], chain.state()
    turns = CodeTurns(lambda: now_ms)
    assert list(turns.put_code_last(waiting, state, 1)) == [other], "another round has failed"
    assert list(turns.put_code_last(waiting, state, 0)) == [other, code, behind_code]
    now_ms += 10  # the time that the contracts' code took
    turns.end(proposers=3)
    now_ms += 30 * PAUSE - 1
    assert list(turns.put_code_last(waiting, state, 0)) == [other]
    turns.end(proposers=3)
    now_ms += 1
    assert list(turns.put_code_last(waiting, state, 0)) == [other, code, behind_code]
    turns.end()
    turns.begin([other], state)
    now_ms += 10
    turns.end()
    assert list(turns.put_code_last(waiting, state, 0)) == [other, code, behind_code], "no code was in that block"
    turns.end()
    turns.begin([other, code], state)
    now_ms += ALONE_AFTER_MS
    turns.end()
    assert list(turns.put_code_last(waiting, state, 0)) == [other]
    assert list(turns.put_code_last(waiting[:2], state, 0)) == []
    now_ms += ALONE_AFTER_MS
    assert list(turns.put_code_last(waiting[:2], state, 0)) == [code, behind_code], "nothing else comes"
