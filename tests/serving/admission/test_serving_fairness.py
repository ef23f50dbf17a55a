"""Clients share a limited part of the CPU time, and a limited amount of memory."""

import asyncio
import random
import threading
import time
from contextlib import suppress

import pytest

from serving.admission.fairness import CLIENT, SLICE_S, Allowance, Budget
from tests.support.harness.fake_time import run_on_fake_time

ROUNDING_S = 0.002  # an event loop's timer may fire up to this many seconds early


async def test_budget_throttles_long_work_to_its_share() -> None:
    budget, began_s = Budget(0.25, burst_s=0.0), time.monotonic()
    for done in range(4):
        async with budget:
            assert time.monotonic() - began_s >= done * 0.04 - ROUNDING_S
            budget.spend(0.01)


async def test_budget_allows_a_burst_after_a_pause() -> None:
    budget = Budget(0.001, burst_s=1.0)
    async with asyncio.timeout(60):
        for _ in range(3):
            async with budget:
                # All three uses fit into the 1 s burst. Without it, each use would cause a pause of five minutes.
                budget.spend(0.3)


async def test_failed_work_in_a_thread_is_charged_to_the_budget() -> None:
    budget = Budget(1e-9, burst_s=0.0)
    with pytest.raises(ZeroDivisionError):
        await budget.run(lambda: sum(range(10_000)) // 0)
    assert not budget.locked()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await budget.acquire()
    assert not budget.locked()


async def test_waiter_cancelled_during_a_budget_pause_releases_the_lock() -> None:
    budget = Budget(1e-6, burst_s=0.0)
    async with budget:
        budget.spend(1)
    waiters = [asyncio.create_task(budget.acquire()) for _ in range(3)]
    await asyncio.sleep(0)
    assert budget.locked()
    for waiter in waiters:
        waiter.cancel()
    await asyncio.wait(waiters)
    assert not budget.locked()
    assert all(waiter.cancelled() for waiter in waiters)


async def test_clients_borrow_in_turns_and_small_requests_do_not_starve_a_large_one() -> None:
    allowance = Allowance(10)
    served = []

    async def borrow(name: str, amount: int) -> None:
        CLIENT.set(name[0])
        async with allowance.borrow(amount, None):
            served.append(name)
            await asyncio.sleep(0)

    await asyncio.gather(borrow("a1", 6), borrow("a2", 10), borrow("a3", 1), borrow("a4", 1), borrow("b1", 1))
    assert served == ["a1", "a2", "b1", "a3", "a4"]
    with pytest.raises(ValueError, match="at most 10, not 11"):
        await allowance.wait(11)


async def test_a_waiter_who_gives_up_lets_the_next_one_in() -> None:
    allowance = Allowance(10)
    assert allowance.take(5)
    large, small = (asyncio.create_task(allowance.wait(amount)) for amount in (10, 5))
    await asyncio.sleep(0)
    large.cancel()
    await asyncio.wait((large, small), timeout=10)
    assert allowance.left == 0


@pytest.mark.parametrize("seed", range(5))
def test_an_allowance_is_never_exceeded_and_timeouts_lose_nothing_of_it(seed: int) -> None:
    generator = random.Random(seed)
    allowance = Allowance(10)
    held: list[int] = []

    async def borrow_often(client: str) -> None:
        CLIENT.set(client)
        for amount in generator.choices(range(11), k=30):
            with suppress(TimeoutError):
                async with allowance.borrow(amount, generator.randrange(4)):  # whole seconds, so that events coincide
                    held.append(amount)
                    assert sum(held) <= 10
                    await asyncio.sleep(generator.randrange(3))
                    held.remove(amount)

    async def main() -> None:
        await asyncio.gather(*map(borrow_often, "aaabbc"))

    run_on_fake_time(main())
    assert allowance.left == 10


async def test_a_caller_who_leaves_does_not_let_a_second_thread_start() -> None:
    budget = Budget(1.0)
    may_end = threading.Event()
    caller = asyncio.create_task(budget.run(lambda: may_end.wait(10)))
    await asyncio.sleep(0)
    caller.cancel()
    await asyncio.wait((caller,))
    assert budget.locked()
    may_end.set()
    assert await budget.run(lambda: "next") == "next"


async def test_long_work_in_a_thread_runs_up_debt_even_if_nothing_competes() -> None:
    budget = Budget(1e-9, burst_s=0.0, is_contended=lambda: False)
    await budget.run(lambda: time.sleep(2 * SLICE_S))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await budget.acquire()
