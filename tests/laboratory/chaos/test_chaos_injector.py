"""Ending one fault must not undo another, and a fault is dated by its effect, however slow the engine is."""

import asyncio
import threading
from contextlib import closing
from signal import SIGCONT, SIGSTOP
from unittest.mock import AsyncMock, Mock, create_autospec

import pytest

from chain.errors import CommandError
from cluster.control import Control
from cluster.network import Ports, local_network
from laboratory.chaos.injector import Injector
from laboratory.plan import KINDS, Fault

NAME = "validator-1"


@pytest.mark.parametrize("first", ["kill", "pause", "partition"])
@pytest.mark.parametrize(("second", "left"), [("kill", "stopped"), ("pause", "paused"), ("partition", "running")])
async def test_a_fault_outlasts_the_end_of_another(first: str, second: str, left: str) -> None:
    table, states, links = create_autospec(Control), ["running"], [0]
    after = {("running", SIGSTOP): "paused", ("paused", SIGCONT): "running"}
    table.state = lambda _: states[-1]
    table.kill_all = lambda _: states.append("stopped")
    table.start = lambda _: states.append("running")
    table.signal = lambda _, number: states.append(after.get((states[-1], number), states[-1]))
    table.set_link_faults = lambda _, faults: links.append(len(faults))
    injector = Injector(local_network(3, Ports(), chain_id=1, dev=True, block_interval_ms=100), table, float, print)
    try:
        await injector._begin(Fault(first, (NAME,)), print)
        await injector._begin(Fault(second, (NAME,)), print)
        await injector._end(Fault(first, (NAME,)), print)
        assert (states[-1], links[-1]) == (left, int(second == "partition"))
        await injector.heal()
        assert (states[-1], links[-1]) == ("running", 0)
    finally:
        injector.close()


class SlowEngine:
    """Each call that changes something takes three seconds, on a clock that nothing else moves."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.changes_s: list[float] = []
        self.is_called, self.may_return = threading.Event(), threading.Event()
        self.table = table = create_autospec(Control)
        table.kill_all = table.stop = table.signal = table.set_link_faults = table.start = self.change
        table.state = lambda _: "running" if len(self.changes_s) > 1 else "stopped"
        network = local_network(3, Ports(), chain_id=1, dev=True, block_interval_ms=100)
        self.injector = Injector(network, table, lambda: self.now_s, print)
        self.injector._await_back = AsyncMock()  # type: ignore[method-assign]

    def change(self, *_: object, **__: object) -> None:
        self.is_called.set()
        assert self.may_return.wait(60)
        self.now_s += 3
        self.changes_s.append(self.now_s)


@pytest.mark.parametrize("kind", [name for name, kind in KINDS.items() if kind.only != "sim"])
async def test_a_fault_is_dated_when_the_engine_has_obeyed(kind: str) -> None:
    engine = SlowEngine()
    engine.may_return.set()
    with closing(engine.injector) as injector:
        await injector.run([Fault(kind, (NAME,), 0, 0, mbit_s=1)])
    (one,) = injector.injected
    assert (one.asked_at_s, [one.began_s, one.ended_s]) == (0, engine.changes_s)


async def test_a_pause_that_the_engine_refuses_is_skipped() -> None:
    engine = SlowEngine()
    engine.table.signal = Mock(side_effect=CommandError("cannot freeze"))
    with closing(engine.injector) as injector:
        await injector.run([Fault("pause", (NAME,), 0, 0)])
    assert (injector.injected, [one.fault.nodes for one in injector.skipped]) == ([], [(NAME,)])


async def test_a_cancelled_run_notes_the_kill_that_was_under_way_and_makes_no_other() -> None:
    engine = SlowEngine()
    with closing(engine.injector) as injector:
        faults = [Fault("kill", (NAME,)), Fault("kill", ("validator-2",)), Fault("kill", ("gateway",), 3_600)]
        playing = asyncio.create_task(injector.run(faults))
        assert await asyncio.to_thread(engine.is_called.wait, 60)
        playing.cancel()
        await asyncio.wait([playing])
        engine.may_return.set()
        await injector.heal()
    assert [(one.fault.nodes, one.began_s, one.ended_s is not None) for one in injector.injected] == [
        ((NAME,), 3, True)
    ]
    assert [(one.fault.nodes, one.asked_at_s) for one in injector.skipped] == [
        (("validator-2",), 0),
        (("gateway",), None),
    ]
