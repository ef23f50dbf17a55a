"""Any unexpected end of a background task is logged, and ends the main task."""

import asyncio
import gc
import threading
from collections.abc import Callable

import pytest

from serving.process import tasks
from serving.process.logs import REQUEST_ID
from serving.process.tasks import WorkerFailed, call_later, cancel_and_wait, in_thread, spawn, supervise


def fail() -> None:
    raise KeyError


async def failing() -> None:
    fail()


async def returning() -> None:
    pass


async def awaiting_something_cancelled() -> None:
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    await future


@pytest.mark.parametrize(
    ("start", "message"),
    [
        (lambda: spawn(failing()), "failing ended unexpectedly: KeyError"),
        (lambda: spawn(returning(), forever=True), "returning ended unexpectedly: it returned"),
        (lambda: spawn(awaiting_something_cancelled()), "cancelled ended unexpectedly: CancelledError"),
        (lambda: call_later(0, fail), "fail ended unexpectedly: KeyError"),
        (lambda: call_later(0.001, fail), "fail ended unexpectedly: KeyError"),
    ],
)
async def test_an_unexpected_end_stops_everything(
    start: Callable[[], object], message: str, caplog: pytest.LogCaptureFixture
) -> None:
    cleaned = asyncio.Event()

    async def main() -> None:
        try:
            _kept = start()
            await asyncio.Event().wait()
        finally:
            cleaned.set()

    with pytest.raises(WorkerFailed, match=message):
        await asyncio.wait_for(supervise(main()), 30)
    assert cleaned.is_set()
    (record,) = [record for record in caplog.records if record.name == tasks.__name__]
    assert (record.levelname, message in record.getMessage(), bool(record.exc_info)) == ("CRITICAL", True, True)


async def test_expected_ends_and_errors_of_a_connection_stop_nothing() -> None:
    async def main() -> str:
        await spawn(returning())
        await cancel_and_wait(spawn(asyncio.sleep(3600), forever=True))
        asyncio.get_running_loop().call_exception_handler({"message": "a protocol failed", "exception": KeyError()})
        await asyncio.sleep(0)
        return "done"

    assert await supervise(main()) == "done"


async def test_a_clean_up_that_hangs_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "CLEAN_UP_S_MAX", 0.01)
    released = asyncio.Event()

    async def main() -> None:
        try:
            _kept = spawn(failing())
            await released.wait()
        finally:
            await released.wait()

    with pytest.raises(WorkerFailed):
        await asyncio.wait_for(supervise(main()), 30)
    released.set()


async def test_a_main_task_that_ends_by_a_stray_cancellation_is_a_failure() -> None:
    with pytest.raises(WorkerFailed, match="cancelled unexpectedly"):
        await supervise(awaiting_something_cancelled())


async def test_work_in_a_thread_has_its_callers_context_and_gives_its_outcome() -> None:
    REQUEST_ID.set("ann's")
    assert await in_thread(REQUEST_ID.get) == "ann's"
    with pytest.raises(KeyError):
        await in_thread(fail)


@pytest.mark.parametrize("cancellations", [1, 3])
async def test_a_cancelled_caller_waits_for_its_thread(cancellations: int, caplog: pytest.LogCaptureFixture) -> None:
    has_begun, may_end = threading.Event(), threading.Event()

    def work() -> None:
        has_begun.set()
        may_end.wait(30)
        fail()

    gc.collect()  # the garbage of earlier tests may log something
    caplog.clear()
    task = asyncio.create_task(in_thread(work))
    assert await asyncio.to_thread(has_begun.wait, 30)
    for _ in range(cancellations):
        task.cancel()
        assert not (await asyncio.wait((task,), timeout=0.05))[0]
    may_end.set()
    await asyncio.wait((task,), timeout=30)
    assert task.cancelled()
    del task
    gc.collect()
    assert not caplog.records  # asyncio would log an error that nobody has read
