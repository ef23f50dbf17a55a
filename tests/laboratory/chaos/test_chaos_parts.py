"""Tests the parts of `psephos chaos` that need no network: fault plans, the disk reader, the chart, the arguments."""

import io
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from matplotlib.colors import to_rgb
from matplotlib.image import imread
from rich.console import Console

from chain import keyspace
from chain.contracts.elections.storage import ABI
from chain.errors import CommandError
from cluster.creation import create
from cluster.network import NetworkLayout, Ports, local_network
from cluster.processes import ProcessTable
from cluster.program import program
from gateway.elections.nullifier import ElectionKey
from laboratory.bench.chart import Band, Curve, Panel, draw
from laboratory.chaos.chaos import Chaos
from laboratory.chaos.disks import read_disk
from laboratory.chaos.faults import GENERATORS, generate_faults, parse_kinds
from laboratory.chaos.load import Load
from laboratory.history import LoggedBallot
from laboratory.plan import Plan
from laboratory.planfile import dump_plan, parse_plan
from tests.support.chain.elections import one_of
from tests.support.node.disk_chain import ELECTION, Chain, number

RED, BLUE = "#cc0000", "#0000cc"


@pytest.fixture
def network() -> NetworkLayout:
    return local_network(3, Ports(), chain_id=1, dev=True, block_interval_ms=100)


# -- plans -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(20))
def test_fault_plan_depends_on_its_seed_and_stays_within_bounds(network: NetworkLayout, seed: int) -> None:
    plan = generate_faults(seed, 100.0, tuple(GENERATORS), network, every_s=2.0)
    assert plan == generate_faults(seed, 100.0, tuple(GENERATORS), network, every_s=2.0)
    assert plan != generate_faults(seed + 1, 100.0, tuple(GENERATORS), network, every_s=2.0)
    assert len(plan) > 10
    assert parse_plan(dump_plan(Plan(duration_s=100, faults=plan)), "chaos").faults == plan
    held: dict[str, float] = {}
    for fault in plan:
        assert 0 <= fault.at_s <= fault.at_s + fault.for_s <= 100.01
        for target in fault.nodes or [one.name for one in network.of_kind("validator")]:
            assert (fault.kind, network.named(target).kind) in {
                (generator.kind, generator.of) for generator in GENERATORS.values()
            }
            assert held.get(target, 0.0) <= fault.at_s, f"{target} is disturbed twice at {fault}"
            held[target] = fault.at_s + fault.for_s


def test_fault_plan_contains_only_the_requested_kinds(network: NetworkLayout) -> None:
    plan = generate_faults(1, 200.0, parse_kinds("pause, blackout"), network, every_s=1.0)
    assert {fault.kind for fault in plan} == {"pause", "blackout"}
    with pytest.raises(CommandError, match="expected a comma-separated list of kill, pause"):
        parse_kinds("kill,meteor")
    without_bootnode = replace(network, processes=network.processes[1:])
    assert generate_faults(1, 50.0, ("bootnode",), without_bootnode, every_s=1.0) == []


# -- disks -----------------------------------------------------------------------------------------------------------


def test_read_disk_returns_the_ballots_of_an_intact_chain(tmp_path: Path) -> None:
    chain = Chain(tmp_path / "chain")
    chain.create()
    first = chain.cast([(number(1), number(11), 0), (number(2), number(12), 2), (number(1), number(13), 1)])
    chain.grow()
    second = chain.grow(ABI.encode_call("cast", ELECTION, number(3), number(14), 0, one_of(2)))
    chain.database.close()
    disk = read_disk("validator-1", chain.folder, chain.genesis, ELECTION)
    assert disk.problems == ()
    assert len(disk.hashes) == 5
    assert disk.counts == (1, 0, 2)
    assert disk.ballots == (
        LoggedBallot(number(1), number(11), one_of(0), 2, first),
        LoggedBallot(number(2), number(12), one_of(2), 2, first),
        LoggedBallot(number(3), number(14), one_of(2), 4, second, 1000 * chain.ledger.head.timestamp),
    )


def test_read_disk_reports_each_problem(tmp_path: Path) -> None:
    chain = Chain(tmp_path / "chain")
    chain.create()
    chain.cast([(number(1), number(11), 0), (number(2), number(12), 2)])
    chain.grow(sealers=1)
    locked = read_disk("validator-1", chain.folder, chain.genesis, ELECTION)
    assert "another process uses" in locked.problems[0]
    # Damage two database entries. The first holds a ballot's position in its block. The second maps the newest
    # block's hash to its height.
    records = chain.database.scan(keyspace.RECORD, b"\xff")
    ((key, row),) = [pair for pair in records if pair[1].startswith(number(1) + number(11))]
    assert row[81] != 1
    chain.database.write({key: row[:81] + b"\x01" + row[82:], b"h" + chain.ledger.head.hash: number(1)[-8:]})
    chain.database.close()
    problems = "\n".join(read_disk("validator-1", chain.folder, chain.genesis, ELECTION).problems)
    assert "ballot 0 differs between the log and block 2" in problems
    assert "block 3 is not found by its hash" in problems
    assert "block 3: " in problems.replace("block 3 is", "")  # block 3's certificate has one seal, and needs two
    assert read_disk("v", chain.folder, chain.genesis, 77).problems[-1] == "there is no election 77"
    outsider = replace(chain.genesis, chain_id=8)
    assert "block 0 is another network's" in read_disk("v", chain.folder, outsider, ELECTION).problems


# -- the chart -------------------------------------------------------------------------------------------------------


def count_pixels(picture: bytes, colour: str) -> int:
    """How many pixels of a PNG have exactly this colour."""
    pixels = imread(io.BytesIO(picture))[:, :, :3]
    return int((abs(pixels - to_rgb(colour)) < 0.002).all(axis=2).sum())


@pytest.mark.slow
def test_chart_shows_curves_and_fault_bands() -> None:
    panel = Panel("height", [Curve("v", [(0, 5), (50, 10), (100, 20)], RED)])
    without = draw("t", [panel], ["v"], [], [], 100.0)
    marked = draw("t", [panel], ["v"], [Band("v", 20.0, 40.0, BLUE)], [("pause", BLUE)], 100.0)
    assert count_pixels(without, RED) > 200
    assert count_pixels(marked, BLUE) > count_pixels(without, BLUE) == 0
    assert draw("nothing", [Panel("empty", [])], [], [], [], 0.0)


def test_chart_without_matplotlib_says_how_to_install_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    with pytest.raises(CommandError, match="pip install matplotlib"):
        draw("t", [], [], [], [], 1.0)


# -- the command -----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_chaos_explains_a_missing_network_and_invalid_options(tmp_path: Path) -> None:
    def psephos(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-P", "-m", "psephos", *arguments, "--data-dir", str(tmp_path / "d")]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert "holds no network yet" in psephos("chaos").stderr
    assert psephos("init").returncode == 0
    idle = psephos("chaos", "--duration", "5")
    assert idle.returncode == 1
    assert f"the network is not running: `{program()} up --data-dir" in idle.stderr
    assert "--duration 1: must be at least 5" in psephos("chaos", "--duration", "1").stderr
    assert "--faults meteor: expected a comma-separated list" in psephos("chaos", "--faults", "meteor").stderr


async def test_a_run_that_an_error_ends_says_so(
    network: NetworkLayout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = ProcessTable(tmp_path / "data")
    monkeypatch.setattr(table, "advice", lambda _: [])
    monkeypatch.setattr(table, "state", lambda _: "running")
    chaos = Chaos(create(table.data_dir, network), table, Console(quiet=True))
    monkeypatch.setattr(chaos, "_create_election", AsyncMock(side_effect=CommandError("no election")))
    monkeypatch.setattr(chaos, "_await_ready", AsyncMock(return_value=[]))
    with pytest.raises(CommandError):
        await chaos.run(AsyncMock(), Plan(), clients=1)
    assert chaos.record is not None
    assert chaos.record.notes[0] == "An error ended the run, not a signal: no election"


@pytest.mark.parametrize("stale", [False, True])
async def test_only_a_fresh_tally_shows_a_recovery(monkeypatch: pytest.MonkeyPatch, stale: bool) -> None:
    results = {"results": [], "block_hash": "0x00", "block_number": 1, "stale": stale}
    monkeypatch.setattr(Load, "_ask", AsyncMock(return_value=(200, results)))
    load = Load(("http://127.0.0.1:1",), ElectionKey(bytes(32), 1), seed=0, rate=1, clients=1)
    has_recovered = await load.read_tally(0)
    await load.close()
    assert has_recovered is not stale
