"""Starts, supervises and stops background tasks, and waits with a time limit.

Nobody awaits a background task, so nobody would notice its end: the process would look healthy, and never answer. Start
such tasks with `spawn`, and their timers with `call_later`. If one fails, `supervise` ends the whole process. Use
`asyncio.create_task` only for a task whose result is awaited, or that serves a single connection.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any, ParamSpec, TypeVar

from chain.errors import OperatorError, describe

log = logging.getLogger(__name__)

P = ParamSpec("P")
T = TypeVar("T")

CLEAN_UP_S_MAX = 10.0  # after a failure, clean-up may wait for the very task that has failed


class WorkerFailed(OperatorError):
    """A background task ended unexpectedly, so the process cannot go on. The message names the task and the cause."""


def spawn(work: Coroutine[Any, Any, None], *, forever: bool = False) -> asyncio.Task[None]:
    """Start a background task. The caller must keep the task, and stop it with `cancel_and_wait`.

    Any exception of `work` is fatal (see `supervise`), so `work` must handle every error that a peer can cause. With
    `forever`, it is also fatal if `work` returns.
    """
    task = asyncio.create_task(work, name=getattr(work, "__qualname__", None))
    task.add_done_callback(partial(_check_end, forever))
    return task


def _check_end(forever: bool, task: asyncio.Task[None]) -> None:
    try:
        task.result()
    except asyncio.CancelledError as error:
        if not task.cancelling():  # nobody stopped this task: it awaited something that was cancelled
            _report(task.get_name(), error)
    except BaseException as error:
        _report(task.get_name(), error)
    else:
        if forever and not task.cancelling():
            _report(task.get_name(), RuntimeError("it returned, but must run until it is stopped"))


def call_later(delay_s: float, callback: Callable[[], object]) -> None:
    """Call `callback` after `delay_s` seconds, or in the event loop's next pass if that is 0. Its errors are fatal."""
    loop = asyncio.get_running_loop()
    if delay_s > 0:
        loop.call_later(delay_s, _call, callback)
    else:
        loop.call_soon(_call, callback)


def _call(callback: Callable[[], object]) -> None:
    try:
        callback()
    except Exception as error:
        _report(getattr(callback, "__qualname__", "a timer"), error)


def _report(worker: str, error: BaseException) -> None:
    """Pass a failure to the event loop's exception handler. If `supervise` has not set one, asyncio logs it."""
    message = f"{worker} ended unexpectedly: {describe(error)}"
    asyncio.get_running_loop().call_exception_handler({"message": message, "exception": error, "worker": worker})


async def supervise(main: Coroutine[Any, Any, T]) -> T:
    """Run the main coroutine of an event loop, and return its result or raise its exception.

    If a background task of this loop fails, logs the failure, cancels `main`, waits up to CLEAN_UP_S_MAX seconds for
    it to clean up, and raises WorkerFailed.
    """
    loop = asyncio.get_running_loop()
    failed: asyncio.Future[WorkerFailed] = loop.create_future()

    def handle(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        # Concerns one connection only, and must not let an untrusted client end the process.
        if "worker" not in context:
            loop.default_exception_handler(context)
            return
        log.critical("cannot go on: %s", context["message"], exc_info=context["exception"])
        if not failed.done():
            failed.set_result(WorkerFailed(context["message"]))

    before = loop.get_exception_handler()
    loop.set_exception_handler(handle)
    task = asyncio.create_task(main)
    try:
        await asyncio.wait((task, failed), return_when=asyncio.FIRST_COMPLETED)
    finally:
        if task.cancel():
            await asyncio.wait((task,), timeout=CLEAN_UP_S_MAX if failed.done() else None)
        loop.set_exception_handler(before)
        error = task.exception() if task.done() and not task.cancelled() else None
        if failed.done():
            raise failed.result() from error
        if error is not None:  # also an error of the clean-up after a signal
            raise error
    if task.cancelled():
        raise WorkerFailed(f"{getattr(main, '__qualname__', 'the main task')} was cancelled unexpectedly")
    return task.result()


async def cancel_and_wait(*tasks: asyncio.Task[Any] | None) -> None:
    """Cancel the tasks, and wait until they have ended. Skips None, and ignores the tasks' errors."""
    started = [task for task in tasks if task is not None]
    for task in started:
        task.cancel()
    await asyncio.gather(*started, return_exceptions=True)


def mark_retrieved(shared: asyncio.Future[Any]) -> None:
    """Call this when a task that outlives its callers is done. If all have left, asyncio would log its error."""
    if not shared.cancelled():
        shared.exception()


async def in_thread(function: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    """Run a function in a thread, and return its result. If the caller is cancelled, it still waits for the function.

    Use this instead of `asyncio.to_thread` for work on files and databases. A thread cannot be stopped, so a cancelled
    caller would release its lock, or close the file, under that work. LevelDB crashes the process if that happens.
    """
    work = partial(function, *arguments, **named)
    running = asyncio.get_running_loop().run_in_executor(None, copy_context().run, work)
    try:
        await asyncio.wait((running,))
    except asyncio.CancelledError:
        while not running.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait((running,))
        running.exception()  # nobody wants the outcome any more; unless it is read, asyncio logs an error
        raise
    return running.result()


async def wait_at_most(timeout_s: float | None, work: Awaitable[object]) -> bool:
    """Await `work`, but cancel it after `timeout_s` seconds (None means no limit). Returns whether it ended in time.

    Use this instead of `asyncio.wait_for`, which can swallow a cancellation in Python 3.11.
    """
    try:
        async with asyncio.timeout(timeout_s):
            await work
    except TimeoutError:
        return False
    return True


class BackgroundTasks:
    """Keeps a reference to each running task, which the event loop does not, and stops them all together."""

    def __init__(self) -> None:
        self._running: set[asyncio.Task[None]] = set()

    def __len__(self) -> int:
        return len(self._running)

    def spawn(self, work: Coroutine[Any, Any, None], *, forever: bool = False) -> asyncio.Task[None]:
        """Start a background task, as the function `spawn` does."""
        task = spawn(work, forever=forever)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task

    async def stop(self) -> None:
        await cancel_and_wait(*self._running)
