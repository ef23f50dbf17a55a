"""Real nodes and sessions on simulated slow and distant links: everything is slower, and nothing stops."""

from unittest.mock import patch

import pytest

from chain.finality import MessageKind
from laboratory import report
from laboratory.plan import Fault, Plan
from laboratory.sim.faults import generate_slow_links
from laboratory.sim.filler import DATA_BYTES_MAX
from laboratory.sim.run import record_plan, run_plan
from node.consensus.timing import RoundTiming
from node.monitoring.warnings import list_slow_links
from tests.laboratory.sim.scripted import Network

SLOW = pytest.mark.slow


def goal_s(sizes: list[int], mbit_s: float) -> float:
    return 4 * (8 * sum(sizes) / mbit_s / 1e6) + 30


@pytest.mark.parametrize(
    ("count", "mbit_s", "sizes", "given"),
    [
        (3, 1, [DATA_BYTES_MAX], 3),
        pytest.param(3, 5, [200_000] * 40, 3, marks=SLOW),
        pytest.param(4, 1, [100_000] * 20, 1, marks=SLOW),
    ],
)
def test_a_backlog_is_confirmed_within_the_goals(count: int, mbit_s: int, sizes: list[int], given: int) -> None:
    world = Network(count, 100)
    world.network.throttles.append((world.everyone, mbit_s))
    world.filler.send(sizes, world.honest_processes()[:given])
    world.settle(within_s=goal_s(sizes, mbit_s))
    assert world.network.sent_bytes <= 3 * sum(sizes) * (count - 1 + count - given) + 1e6
    first, *others = world.honest_processes()
    named = list_slow_links({each.address: world.network.link(first, each.address) for each in others})
    assert named
    for condition in named:
        assert float(condition.message.split()[-2]) == pytest.approx(mbit_s, rel=0.2), condition


@SLOW
def test_a_validator_that_is_8_mb_behind_catches_up_and_keeps_its_peers(caplog: pytest.LogCaptureFixture) -> None:
    world, sizes = Network(4), [200_000] * 40
    world.machines[0].down_us = 10**12
    world.machines[0].kill()
    world.confirm(sizes, within_s=5)
    world.network.throttles.append(({0}, 2))
    world.network.sent_bytes = 0
    world.machines[0].start()
    world.settle(within_s=goal_s(sizes, 2))
    assert world.network.sent_bytes <= 3 * sum(sizes) + 1e6
    assert "dropping" not in caplog.text


@pytest.mark.parametrize("count", [3, 4])
def test_a_lone_transaction_takes_two_round_trips_of_2_s(count: int) -> None:
    world = Network(count, 2_000)
    world.confirm([100], within_s=30)
    for _ in range(count):
        world.confirm([100], within_s=4.2)


@pytest.mark.parametrize(
    ("count", "restarts"), [pytest.param(3, 1, marks=SLOW), pytest.param(4, 4, marks=pytest.mark.long)]
)
def test_a_prepared_block_of_8_mib_passes_at_1_mbit_s_after_a_restart(count: int, restarts: int) -> None:
    world = Network(count)
    height = world.checker.height + 1
    world.network.is_lost = lambda _sender, _receiver, payload: payload[2] == MessageKind.COMMIT
    with patch.object(RoundTiming, "block_bytes_max", return_value=8 << 20):  # as after a time of heavy load
        world.filler.send([DATA_BYTES_MAX] * 8, world.honest_processes())
        engines = [process.runtime.engine for process in world.honest_processes()]
        world.run_until(lambda: all(engine.position[2] == "prepared" for engine in engines), within_s=1)
    world.network.throttles.append((world.everyone, 1))
    world.run_until(lambda: all(engine.position[1] > 0 for engine in engines), within_s=5)
    crash_us = world.scheduler.now_us + 20_000_000
    world.run_until(lambda: world.scheduler.now_us > crash_us, within_s=21)
    world.network.is_lost = None
    for machine in world.machines[:restarts]:
        machine.kill()
        machine.start()
    world.settle(within_s=goal_s([8 << 20], 1))
    assert world.checker.blocks[height].bytes_count > 8_380_000


@SLOW
def test_a_validator_that_trickles_neither_holds_rounds_nor_keeps_blocks_small() -> None:
    world = Network(4)
    world.network.throttles.append(({0}, 0.05))
    for _ in range(12):
        world.filler.send([60_000] * 6, world.honest_processes())
        world.settle(within_s=1.3, at=slice(1, None))
    assert [len(block.transactions) for block in world.checker.blocks[-4:]] == [6] * 4


@SLOW
def test_a_validator_whose_link_is_slower_than_the_chain_keeps_gaining_blocks() -> None:
    world = Network(3)
    world.network.throttles.append(({0}, 1))
    slow = world.honest_processes()[0]
    for second in range(2, 32):
        world.confirm([250_000], within_s=2, at=slice(1, None))
        world.run_until(lambda: world.scheduler.now_us > second * 1e6, within_s=2)  # noqa: B023
    assert world.filler.pending_bytes(slow) < 30 * (250_000 - 100_000), "it gains nearly what one link carries"
    world.settle(within_s=60)


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=pytest.mark.long if seed else SLOW) for seed in range(20)])
def test_generated_slow_links_stop_nothing(seed: int) -> None:
    result = run_plan(generate_slow_links(seed))
    assert not result.invariant, result


@SLOW
def test_the_invariant_checker_finds_timers_that_do_not_grow() -> None:
    plan = Plan(4, duration_s=200, rate=0.1, filler_mbit_s=0.5)
    plan.faults = [Fault("throttle", tuple(plan.nodes), mbit_s=1)]
    with patch.object(RoundTiming, "needed_ms", return_value=0):
        assert run_plan(plan).invariant == "progress on slow links"


def test_the_lowest_throttle_slows_ballots_while_it_lasts() -> None:
    faults = [Fault("throttle", ("validator-1",), 1, 2, mbit_s=mbit_s) for mbit_s in (100, 0.05)]
    _, record = record_plan(Plan(2, duration_s=4, rate=3, faults=faults))
    throttled, healed = (
        [one.ended_s - one.started_s for one in record.requests if 0 < one.started_s - begin_s < 0.8]
        for begin_s in (1, 3.2)
    )
    assert min(throttled) > 0.1 > min(healed)
    assert report.make(record)["violations"] == []
