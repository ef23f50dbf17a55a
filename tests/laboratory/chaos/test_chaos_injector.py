"""Overlapping faults: ending one must not undo another."""

from signal import SIGCONT, SIGSTOP
from unittest.mock import create_autospec

import pytest

from cluster.control import Control
from cluster.network import Ports, local_network
from laboratory.chaos.injector import Injector
from laboratory.plan import Fault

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
        await injector._begin(Fault(first, (NAME,)))
        await injector._begin(Fault(second, (NAME,)))
        await injector._end(Fault(first, (NAME,)))
        assert (states[-1], links[-1]) == (left, int(second == "partition"))
        await injector.heal()
        assert (states[-1], links[-1]) == ("running", 0)
    finally:
        injector.close()
