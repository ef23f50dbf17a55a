"""No native call takes much more CPU time or memory for a unit of gas than an honest call of the same run does.

The calls are found from the ABIs. Time is this thread's CPU time, which other processes hardly change, and a call is
over its budget only if it is in each of several attempts.
"""

import gc
import time
import tracemalloc
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

import pytest

from chain.calls import CallMessage, call, estimate_gas
from chain.contracts.elections import proofs, storage
from chain.execution import build_block
from chain.secret import edwards
from chain.state import StateValues
from chain.transaction import intrinsic_gas_of
from tests.chain.costly_calls import GAS, SCHEDULED, SMALL, CostlyChain, NativeCall, records_of
from tests.support.chain.memory_chain import ABIS, ANCHORS, ELECTIONS, GATEWAY, NON_MEMBER, word

FACTOR = 5  # how much more than an honest call any call may cost for a unit of gas
ATTEMPTS = 5


class Cost(NamedTuple):
    amount: float  # CPU seconds, or bytes
    gas: int


Run = Callable[[], int]  # makes a call, and returns the gas that it used
Meter = Callable[[Run], Cost]


@pytest.fixture(scope="module")
def chain() -> CostlyChain:
    edwards.is_available()  # compiles the module, which a node does once
    return CostlyChain()


@pytest.fixture(autouse=True)
def _no_collections() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


def cpu_time(run: Run) -> Cost:
    began_s = time.thread_time()
    gas = run()
    return Cost(time.thread_time() - began_s, gas)


def memory(run: Run) -> Cost:
    tracemalloc.start()
    try:
        gas = run()
        return Cost(tracemalloc.get_traced_memory()[1], gas)
    finally:
        tracemalloc.stop()


def in_block(made: NativeCall, gas: int = GAS) -> Run:
    """Execute the call as the only transaction of a block. Only what every block reads is in the cache."""
    chain, known = made.chain, StateValues({}, {})
    transaction = chain.sign(made.key, made.to, made.data, gas_limit=gas, value=made.value)
    build = partial(
        build_block, chain.database, chain.head, miner=chain.validators[0], timestamp=chain.now, genesis=chain.genesis,
        domain=chain.domain,
    )  # fmt: skip
    build([], known=known)

    def run() -> int:
        transaction.checked_for = ""
        storage.parse_paper.cache_clear()
        built = build([transaction], known=StateValues(*map(dict, known)))  # type: ignore[arg-type]
        if built.dropped:  # invalid proofs make a whole block invalid; they were checked only because the gas sufficed
            return chain.call_raw(made.to, made.data, sender=made.key.address).gas_used
        return built.executed.block.header.gas_used

    return run


def in_eth_call(made: NativeCall, gas: int = GAS) -> Run:
    message = CallMessage(sender=made.key.address, to=made.to, data=made.data, gas=gas)

    def run() -> int:
        storage.parse_paper.cache_clear()
        return call(made.chain.database, made.chain.head, message, made.chain.domain).gas_used

    return run


class Budget:
    """FACTOR times the cost of the smallest honest call, plus the same gas spent on large honest calls."""

    def __init__(self, meter: Meter, small: Run, large: Run) -> None:
        self._meter, self._small, self._large = meter, small, large
        self._measure_honest()

    def _measure_honest(self) -> None:
        large = self._meter(self._large)
        self._fixed, self._per_gas = self._meter(self._small).amount, large.amount / large.gas

    def excess(self, run: Run) -> float:
        """The call's cost divided by its budget."""
        for _ in range(ATTEMPTS):
            cost = self._meter(run)
            excess = cost.amount / (FACTOR * (self._fixed + self._per_gas * cost.gas))
            if excess <= 1:
                break
            self._measure_honest()  # the machine may have become slower
        return excess


@pytest.fixture(scope="module")
def budgets(chain: CostlyChain) -> dict[bool, list[Budget]]:
    """For views and for other calls. The honest calls anchor a batch, cast ballots, and read a page of anchors."""
    encode = ABIS[ANCHORS].encode_call
    anchor = NativeCall(chain, GATEWAY, ANCHORS, encode("anchor", word(1 << 30), word(1), 1, ""))
    reads = [in_eth_call(anchor._replace(data=encode("anchors", 0, count))) for count in (1, 256)]
    return {
        is_view: [Budget(meter, *honest) for meter in (cpu_time, memory)]
        for is_view, honest in ((True, reads), (False, [in_block(anchor), in_block(chain.honest)]))
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("to", "name"),
    [pytest.param(to, name, id=f"{abi.name}.{name}") for to, abi in ABIS.items() for name in abi.functions],
)
def test_no_call_costs_more_than_its_gas(
    chain: CostlyChain, budgets: dict[bool, list[Budget]], to: bytes, name: str
) -> None:
    function = ABIS[to].functions[name]
    kept = [each for each in chain.calls if (each.to, each.data[:4]) == (to, function.id)]
    assert function.view or kept, "add the costliest valid call of this function to CostlyChain"
    time_budget, memory_budget = budgets[function.view]
    over = []
    for number, made in enumerate(chain.hostile_calls(to, function)):
        make = in_eth_call if function.view else in_block
        # With little gas, work that is done before it is paid shows.
        runs = {"all gas": make(made), "little gas": make(made, intrinsic_gas_of(made.data) + 40_000)}
        if made in kept:
            runs["eth_call"] = in_eth_call(made)
        over += [(number, how, "time", time_budget.excess(run)) for how, run in runs.items()]
        if made in kept or made.chain is chain:  # tracing is slow, and a spoiled copy needs no more than its original
            over.append((number, "all gas", "memory", memory_budget.excess(runs["all gas"])))
    assert [each for each in over if each[-1] > 1] == []


def batch_of(chain: CostlyChain, id_: int, ballots: list[bytes]) -> NativeCall:
    return NativeCall(chain, GATEWAY, ELECTIONS, ABIS[ELECTIONS].encode_call("castBatch", id_, records_of(ballots)))


@pytest.mark.slow
@pytest.mark.parametrize("id_", [SMALL, SCHEDULED], ids=["open", "not open"])
def test_small_batches_of_secret_ballots_pay_as_much_for_their_time_as_large_ones(chain: CostlyChain, id_: int) -> None:
    large = in_block(batch_of(chain, SMALL, chain.packed_ballots(SMALL, 1) * 200))
    budget = Budget(cpu_time, lambda: 0, large)
    ballots = chain.packed_ballots(id_, 4)
    for count in (1, 2, 3, 4, 24):
        assert budget.excess(in_block(batch_of(chain, id_, (ballots * 6)[:count]))) <= 1, f"{count} ballots"


@pytest.mark.slow
def test_no_proof_is_checked_for_a_call_that_will_not_pay(chain: CostlyChain, monkeypatch: pytest.MonkeyPatch) -> None:
    made, checked = batch_of(chain, SCHEDULED, chain.packed_ballots(SCHEDULED, 4)), list[object]()
    monkeypatch.setattr(proofs, "check_ballots", lambda *arguments: checked.append(arguments))
    price = in_block(made)()
    assert len(checked) == 1
    assert price > 100_000_000, "the call reverts, and pays all the same"
    for unpaid in (
        in_block(made, price - 1),
        in_block(made._replace(value=1)),
        in_block(made._replace(key=NON_MEMBER)),
    ):
        unpaid()
    assert len(checked) == 1
    block = chain.build(chain.sign(GATEWAY, ELECTIONS, made.data, ahead=n, gas_limit=price) for n in range(20)).block
    assert len(checked) == 1 + len(block.transactions) == 1 + chain.genesis.gas_limit // 2 // price


@pytest.mark.slow
def test_an_estimate_is_exact_for_secret_ballots_that_are_no_points(chain: CostlyChain) -> None:
    (ballot,) = chain.packed_ballots(SMALL, 1)
    estimates = []
    for made in (batch_of(chain, SMALL, [one]) for one in (ballot, ballot[:32] + word(2)[::-1] * 2 + ballot[96:])):
        message = CallMessage(sender=GATEWAY.address, to=ELECTIONS, data=made.data, gas=GAS)
        estimates.append(estimate_gas(chain.database, chain.head, message, chain.domain) - message.intrinsic_gas)
    valid = batch_of(chain, SMALL, [ballot])
    assert estimates == [in_block(valid)() - intrinsic_gas_of(valid.data)] * 2
