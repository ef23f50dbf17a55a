"""The batcher: a lone caller never waits, callers that arrive during a call share the next one, and none hangs."""

import asyncio

import pytest

from serving.process.batcher import Batcher, BatchFailed


async def test_items_that_arrive_during_a_call_share_the_next_calls_by_key_and_size() -> None:
    calls: list[list[int]] = []
    may_end = asyncio.Event()

    async def total(items: list[int]) -> int:
        calls.append(items)
        await may_end.wait()
        return sum(items)

    batcher = Batcher(total, size_max=3)
    batches = [batcher.add(1)]
    await asyncio.sleep(0)
    batches += [batcher.add(2), batcher.add(10, key="other"), batcher.add(3), batcher.add(4, 5)]
    await asyncio.sleep(0)
    assert calls == [[1]], "one call at a time"
    may_end.set()
    assert [await batch.result() for batch in batches] == [1, 5, 10, 5, 9]
    assert calls == [[1], [2, 3], [10], [4, 5]]


async def test_callers_learn_of_a_failed_or_cancelled_call_and_later_calls_go_on() -> None:
    async def inverse(items: list[int]) -> float:
        return 1 / items[0]

    reported: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(type(context["exception"])))
    batcher = Batcher(inverse)
    with pytest.raises(BatchFailed):
        await batcher.add(0).result()
    assert reported == [ZeroDivisionError]
    unstarted = batcher.add(1)
    await batcher.stop()
    with pytest.raises(BatchFailed):
        await unstarted.result()
    assert await batcher.add(2).result() == 0.5
