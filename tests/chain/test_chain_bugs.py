"""A block that is built among transactions which meet a bug has no trace of them, and takes linear work."""

from collections.abc import Callable, Sequence
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain import execution
from chain.errors import InvalidBlock, InvalidTransaction
from chain.outcome import BuiltBlock
from chain.processing import BlockRun, run_transaction
from chain.state import EMPTY_ACCOUNT, StateValues
from chain.transaction import Transaction
from tests.support.chain.memory_chain import ABIS, ELECTIONS, KEYS, POOR, RICH, Chain, create_election, pack, word
from tests.support.chain.planted_bug import MARK, plant, trigger


def build(chain: Chain, transactions: Sequence[Transaction], known: StateValues | None = None) -> BuiltBlock:
    return execution.build_block(
        chain.database, chain.head, iter(transactions), miner=chain.validators[0], timestamp=chain.now,
        genesis=chain.genesis, domain=chain.domain, known=known, on_bug=lambda *_: InvalidTransaction("a bug"),
    )  # fmt: skip


@settings(max_examples=20)
@given(st.lists(st.booleans(), min_size=len(KEYS), max_size=len(KEYS)))
def test_the_block_is_that_of_the_innocent_transactions(meet_bug: list[bool]) -> None:
    chain = Chain()
    assert create_election(chain, kinds="sealed", registrars=[key.address for key in KEYS]).succeeded
    transactions = []
    for number, (key, meets_bug) in enumerate(zip(KEYS, meet_bug, strict=True), 1):
        ballot = pack((word(number), word(number), 1, MARK if meets_bug else b"innocent"))
        transactions.append(chain.sign(key, ELECTIONS, ABIS[ELECTIONS].encode_call("castBatch", 1, ballot)))
    with pytest.MonkeyPatch.context() as patch:
        plant(patch.setattr)
        built = build(chain, transactions)
    assert built.executed == chain.build(each for each in transactions if MARK not in each.data)
    assert all(receipt.succeeded for receipt in built.executed.receipts)
    assert [each for each, _ in built.dropped] == [each for each in transactions if MARK in each.data]


def test_many_bugs_cost_one_more_pass_and_later_nonces_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = Chain()
    plant(monkeypatch.setattr)
    runs = Mock(wraps=run_transaction)
    monkeypatch.setattr(execution, "run_transaction", runs)
    innocent = [chain.sign(RICH, POOR.address, ahead=ahead) for ahead in range(20)]
    of_one_sender = [chain.sign(POOR, ELECTIONS, MARK, ahead=ahead) for ahead in range(2)]
    built = build(chain, [*innocent[:10], *map(trigger, range(100)), *of_one_sender, *innocent[10:]])
    assert (built.executed.block.transactions, len(built.dropped)) == (tuple(innocent), 101)
    assert runs.call_count == 122 + 20


def test_a_bug_that_hides_behind_its_own_traces_costs_two_more_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    passes: list[BlockRun] = []

    def fail_once_in_each_pass(run: BlockRun, transaction: Transaction) -> None:
        if len(run.receipts) == 3 and not any(run is each for each in passes):
            passes.append(run)
            raise KeyError
        run_transaction(run, transaction)

    monkeypatch.setattr(execution, "run_transaction", fail_once_in_each_pass)
    chain = Chain()
    transactions = [trigger(number) for number in range(50)]
    built = build(chain, transactions)
    assert (built.executed, len(built.dropped)) == (chain.build(transactions[:3]), 2)


def spoiling(known: StateValues, error: Exception) -> Callable[[BlockRun, Transaction], None]:
    """A `run_transaction` in which a marked transaction spoils POOR's cached balance, and then raises `error`."""

    def run_or_spoil(run: BlockRun, transaction: Transaction) -> None:
        if MARK in transaction.data:
            known.accounts[POOR.address] = EMPTY_ACCOUNT._replace(balance=1_000)
            known.slots[POOR.address, 0] = 1_000
            raise error
        run_transaction(run, transaction)

    return run_or_spoil


def test_a_bug_leaves_nothing_in_the_cache_from_which_the_block_is_built(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = Chain()
    innocent = chain.sign(RICH, POOR.address, value=1)
    right = chain.build([innocent])
    known = StateValues({}, {})
    monkeypatch.setattr(execution, "run_transaction", spoiling(known, KeyError()))
    assert build(chain, [trigger(0), innocent], known).executed == right
    assert (POOR.address, 0) not in known.slots


@pytest.mark.parametrize("error", [KeyError(), InvalidTransaction("an ordinary refusal")], ids=["bug", "refusal"])
@pytest.mark.parametrize("work", ["building", "checking"])
def test_only_a_bug_empties_the_cache(monkeypatch: pytest.MonkeyPatch, work: str, error: Exception) -> None:
    chain = Chain()
    block = chain.build([trigger(0)]).block
    known = StateValues({}, {})
    monkeypatch.setattr(execution, "run_transaction", spoiling(known, error))
    if work == "building":
        build(chain, block.transactions, known)
    else:
        with pytest.raises(InvalidBlock):
            execution.without_pauses(execution.apply_in_steps)(
                chain.database, chain.head, block, genesis=chain.genesis, domain=chain.domain,
                validators=chain.validators, known=known, on_bug=lambda *_: InvalidTransaction("a bug"),
            )  # fmt: skip
    is_kept = isinstance(error, InvalidTransaction)
    assert (POOR.address in known.accounts, (POOR.address, 0) in known.slots) == (is_kept, is_kept)
