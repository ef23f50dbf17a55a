"""The queues for the CPU, on fake time: whom they serve, whom they refuse, and what they take for no overload."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any, cast

import pytest

from serving.admission.overload import (
    LASTS_S,
    QUEUE_TIMEOUT_S,
    SLICE_BYTES,
    THREAD_SLOTS,
    TICKET,
    Overload,
    Overloaded,
    Ticket,
)
from serving.http.connections import GuardedConnection
from tests.support.harness.fake_time import run_on_fake_time

BATCH, VOTE = 50_000, 100  # bytes
BYTE_S = 0.02 / BATCH


class Server:
    """Works on requests in their turn. Work and pauses move the clock, and only work moves the CPU's."""

    def __init__(self) -> None:
        self.overload = Overload(lambda: None)
        self.cpu_s, self.share = 0.0, 1.0
        self.tasks = asyncio.TaskGroup()
        self.ends: list[tuple[str, str, float]] = []  # caller, outcome, and seconds until then

    def block(self, seconds: float) -> None:
        cast(Any, asyncio.get_running_loop())._jumping.now_s += seconds

    def work(self, cpu_s: float) -> None:
        self.cpu_s += cpu_s
        self.block(cpu_s / self.share)

    def send(
        self,
        caller: str,
        size: int = BATCH,
        *,
        stays_s: float = 99,
        queue_timeout_s: float = 0,
        cost_s: float = 0,
        again: int = 0,
    ) -> None:
        began_s = time.monotonic()
        transport = SimpleNamespace(is_closing=lambda: time.monotonic() > began_s + stays_s)
        connection = cast(GuardedConnection, SimpleNamespace(transport=transport))

        async def serve() -> None:
            TICKET.set(Ticket(caller, connection, queue_timeout_s))
            try:
                await self.overload.wait_for_loop(size)
                if again:
                    await self.overload.wait_for_loop(again, is_begun=True)
                self.work(cost_s or size * BYTE_S)
                outcome = "late" if transport.is_closing() else "served"
            except Overloaded:
                outcome = "refused"
            except ConnectionError:
                outcome = "gone"
            self.ends.append((caller, outcome, time.monotonic() - began_s))

        self.tasks.create_task(serve())

    async def offer(self, caller: Callable[[int], str] | str, per_s: float, seconds: float, **more: Any) -> None:
        began_s = time.monotonic()
        for number in range(int(per_s * seconds)):
            if (early_s := began_s + number / per_s - time.monotonic()) > 0:
                await asyncio.sleep(early_s)
            self.send(caller if isinstance(caller, str) else caller(number), **more)

    def outcomes(self, caller: str = "") -> Counter[str]:
        return Counter(outcome for name, outcome, _ in self.ends if name.startswith(caller))


def play(*scripts: Callable[[Server], Coroutine[Any, Any, None]]) -> Server:
    """Run the scripts side by side, until all requests have ended."""
    server = Server()

    async def main() -> None:
        clock = asyncio.create_task(server.overload.run())
        await asyncio.sleep(0)
        async with server.tasks:
            for script in scripts:
                server.tasks.create_task(script(server))
        clock.cancel()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.process_time", lambda: server.cpu_s)
        run_on_fake_time(main())
    return server


async def flood(server: Server) -> None:
    await server.offer("flood", 200, 5, stays_s=2)  # four times the capacity


def test_four_times_the_capacity_is_answered_in_time_without_idling_and_is_soon_over() -> None:
    async def then(server: Server) -> None:
        await flood(server)
        assert server.overload.is_on
        await asyncio.sleep(QUEUE_TIMEOUT_S + LASTS_S + 0.5)
        assert not server.overload.is_on

    server = play(then)
    assert server.outcomes().keys() == {"served", "refused"}
    assert server.outcomes()["served"] >= 5 * 50
    assert server.outcomes()["refused"] == server.overload.refused_count
    assert max(took_s for *_, took_s in server.ends) < 1.3
    assert max(took_s for *_, took_s in server.ends[-300:]) < 0.9, "later refusals come sooner"


def test_a_caller_who_was_refused_may_send_a_burst_again_later() -> None:
    async def then(server: Server) -> None:
        await flood(server)
        await asyncio.sleep(LASTS_S)
        server.ends.clear()
        for _ in range(43):
            server.send("flood")

    assert play(then).outcomes() == {"served": 43}


@pytest.mark.parametrize("queue_timeout_s", [0, 30])
def test_callers_who_give_up_early_get_their_newest_requests_served(queue_timeout_s: float) -> None:
    server = play(lambda one: one.offer("hasty", 200, 5, stays_s=0.5, queue_timeout_s=queue_timeout_s))
    assert server.outcomes()["served"] >= 0.9 * 5 * 50
    assert not server.overload.refused_count


@pytest.mark.parametrize(
    ("caller", "size", "per_s"), [("flood", VOTE, 20), ("other", BATCH, 20), ("other", BATCH // 10, 150)]
)
def test_a_lone_vote_and_a_caller_below_half_of_the_capacity_are_not_refused(
    caller: str, size: int, per_s: int
) -> None:
    server = play(flood, lambda one: one.offer(caller, per_s, 5, size=size))
    assert server.outcomes("other")["refused"] == 0
    assert server.outcomes(caller)["served"] >= 5 * per_s + (caller == "flood") * 240
    assert server.outcomes("flood")["refused"] > 500


def test_a_vote_does_not_wait_for_the_batches_of_many_addresses() -> None:
    server = play(lambda one: one.offer(str, 200, 5), lambda one: one.offer("voter", 10, 5, size=VOTE))
    assert max(took_s for name, _, took_s in server.ends if name == "voter") < 0.2


def test_the_caller_with_most_work_waiting_is_refused_first() -> None:
    async def bursts(server: Server) -> None:
        for caller, count in (("light", 30), ("heavy", 300)):
            for _ in range(count):
                server.send(caller)

    server = play(bursts)
    assert server.outcomes("light") == {"served": 30}
    assert max(took_s for name, _, took_s in server.ends if name == "light") > QUEUE_TIMEOUT_S
    assert server.outcomes("heavy")["refused"] > 200


def test_a_patient_burst_queues_as_long_as_it_asks_and_no_longer() -> None:
    async def burst(server: Server) -> None:
        for _ in range(400):
            server.send("patient", queue_timeout_s=5)

    assert 245 <= play(burst).outcomes()["served"] <= 260


def test_a_pause_and_all_that_arrives_after_it_cause_no_refusal() -> None:
    async def pause(server: Server) -> None:
        await asyncio.sleep(1)
        server.block(4)

    assert play(pause, lambda one: one.offer("steady", 25, 8)).outcomes() == {"served": 200}


def test_one_long_request_causes_no_refusal() -> None:
    async def behind_a_long_one(server: Server) -> None:
        server.send("one", cost_s=3)
        for _ in range(20):
            server.send("one")

    assert play(behind_a_long_one).outcomes() == {"served": 21}


def test_a_starved_process_refuses_no_burst_whose_callers_stay() -> None:
    async def burst(server: Server) -> None:
        server.share = 0.07
        for _ in range(40):
            server.send("one", cost_s=0.004)

    server = play(burst)
    assert server.outcomes() == {"served": 40}
    assert server.ends[-1][2] > 2


def test_the_loop_makes_passes_between_two_slices() -> None:
    served_in: list[int] = []

    async def count_passes(server: Server) -> None:
        for _ in range(5):
            server.send("one", SLICE_BYTES)
        while len(server.ends) < 5:
            served_in.append(len(server.ends))
            await asyncio.sleep(0)

    play(count_passes)
    assert all(served_in.count(done) >= 5 for done in range(1, 5))


def test_a_long_batch_blocks_no_other_in_the_threads_and_a_cancelled_one_leaves_no_slot_taken() -> None:
    async def script(server: Server) -> None:
        transport = SimpleNamespace(is_closing=lambda: False)

        async def hold(seconds: float) -> None:
            TICKET.set(Ticket("one", cast(GuardedConnection, SimpleNamespace(transport=transport))))
            async with server.overload.threads(100 * THREAD_SLOTS, is_batch=True):
                await asyncio.sleep(seconds)

        began_s = time.monotonic()
        long, short, queued = (asyncio.create_task(hold(seconds)) for seconds in (9, 0.5, 0))
        await asyncio.sleep(0.2)
        queued.cancel()
        await short
        await hold(0.5)
        assert server.overload._threads[True]._used == THREAD_SLOTS // 2
        assert time.monotonic() - began_s < 1.1
        await long

    play(script)


def test_one_callers_long_batches_leave_another_a_slot_in_the_threads() -> None:
    async def script(server: Server) -> None:
        connection = cast(GuardedConnection, SimpleNamespace(transport=SimpleNamespace(is_closing=lambda: False)))

        async def hold(caller: str, seconds: float, queue_timeout_s: float = 0) -> None:
            TICKET.set(Ticket(caller, connection, queue_timeout_s))
            async with server.overload.threads(100 * THREAD_SLOTS, is_batch=True):
                await asyncio.sleep(seconds)

        began_s, long = time.monotonic(), asyncio.gather(hold("one", 9), hold("one", 9, queue_timeout_s=30))
        await asyncio.sleep(0.2)
        await hold("other", 0.5)
        assert time.monotonic() - began_s < 1
        await long
        assert server.overload._threads[True]._used == 0

    play(script)


def test_the_second_turns_of_small_batches_do_not_shut_out_large_ones() -> None:
    server = play(
        lambda one: one.offer("flood", 800, 3, size=4_000, again=9_000, cost_s=0.004),
        lambda one: one.offer("other", 3, 3, again=BATCH),
    )
    assert server.outcomes("other") == {"served": 9}


def test_one_huge_request_does_not_lengthen_the_turns_of_a_flood() -> None:
    async def padded(server: Server) -> None:
        await asyncio.sleep(0.2)
        server.send("padded", 8 << 20, cost_s=0.01)

    server = play(flood, padded, lambda one: one.offer("other", 4, 5))
    assert server.outcomes("other") == {"served": 20}


def test_a_caller_with_huge_requests_gets_fewer_turns() -> None:
    server = play(lambda one: one.offer("huge", 20, 5, size=10 * BATCH), lambda one: one.offer("other", 20, 5))
    assert server.outcomes("other") == {"served": 100}


def test_requests_that_never_queue_do_not_have_a_lone_caller_refused() -> None:
    async def throttled(server: Server) -> None:
        for _ in range(40):
            server.work(0.6)  # a pass in which some thousand connections each get a 429
            await asyncio.sleep(0)

    server = play(throttled, lambda one: one.offer("lone", 0.2, 20, size=2 * BATCH, again=2 * BATCH))
    assert server.outcomes() == {"served": 4}
