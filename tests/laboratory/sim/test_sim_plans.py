"""`psephos sim --plan`: the experiments show what the guide says, and faults do what a plan says."""

import math
import os
import re
import shlex
import subprocess
import sys
from dataclasses import fields
from pathlib import Path
from statistics import median
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from bench.laboratory import simulated_row
from laboratory.plan import KINDS, LIES, Fault, Hardware, LinkQuality, Plan
from laboratory.planfile import SHIPPED, dump_plan, parse_plan, read_plan
from laboratory.report import make as report_of
from laboratory.sim.clock import WALL_START_S
from laboratory.sim.run import SeedResult, record_plan
from laboratory.sim.world import World
from psephos.cli import main
from tests.support.docs.laboratory import TOUR, check_low_bandwidth_links, check_split, commands, read_run

pytestmark = pytest.mark.slow
ONE = ("validator-1",)


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def play(out: str, exit_code: int = 0) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Run the tour's command that writes to `out`."""
    (command,) = [one for one in commands("sim") if one[-1] == out]
    assert main(command) == exit_code
    return read_run(Path(out))


def test_a_dead_proposer_costs_one_round() -> None:
    report, _ = play("dead-proposer")
    assert {one["round"] for one in report["slowest_heights"]} == {1}
    assert "no PROPOSAL of validator-2" in Path("dead-proposer/report.html").read_text()


def test_a_split_stops_the_chain_until_it_heals() -> None:
    report, history = play("split")
    check_split(Path("split"))
    assert report["without_quorum_s"] == 8
    assert "stand-in without a journal" in report["notes"][0]
    assert {line["outcome"] for line in history if 7 < line["at_s"] < 8} == {"unknown"}
    assert parse_plan(TOUR.split("```toml")[1].split("```")[0], "sim") == read_plan("split", "sim")


def test_a_lost_site_confirms_nothing_until_it_heals() -> None:
    report, history = play("lost-site")
    assert report["without_quorum_s"] == 0
    assert min(line["ended_s"] for line in history if "outcome" in line and line["at_s"] > 5) >= 17


def test_a_slow_link_hurts_most_when_the_quorum_needs_it() -> None:
    _, history = play("slow-link")
    responses = [(line["at_s"], line["ended_s"] - line["at_s"]) for line in history if "outcome" in line]
    near, far, needed = (median(took for at_s, took in responses if 0 < at_s - begin < 3) for begin in (0, 4, 9))
    assert near <= far < 0.2 < needed


def test_low_bandwidth_links_slow_ballots_down_and_stop_nothing() -> None:
    play("thin-links")
    check_low_bandwidth_links(Path("thin-links"))


def test_a_byzantine_node_among_four_is_caught() -> None:
    report, _ = play("liar-among-four")
    assert {one["validator"] for one in report["evidence"]} == {"validator-4"}
    assert not report["beyond_tolerance"]


def test_a_byzantine_node_among_three_forks_the_chain() -> None:
    report, _ = play("liar-among-three", 1)
    assert report["beyond_tolerance"]
    assert [one["promise"] for one in report["violations"]] == ["The chain does not fork"]


def test_a_failure_writes_a_smaller_plan_that_fails_too() -> None:
    plan = Plan(3, 5, 5, faults=[Fault("pause", ONE, 4, 0.5)], liars={"validator-2": "equivocate"})
    Path("plan.toml").write_text(text := "# mine\n" + dump_plan(plan))
    assert main(["sim", "--plan", "plan.toml", "--out", "."]) == 1
    assert Path("plan.toml").read_text() == text
    assert read_plan("shrunk.toml", "sim").kinds == {"equivocate"}
    assert main(["sim", "--plan", "shrunk.toml"]) == 1


@pytest.mark.parametrize("first", ["generated", "liar-among-four"])
def test_a_written_plan_gives_the_same_bytes_in_a_process_without_test_libraries(first: str) -> None:
    assert len(play(first)[1]) > 10
    absent = ("tests", "hypothesis", "pytest", "matplotlib")
    script = f"import sys; sys.modules.update(dict.fromkeys({absent})); from psephos.cli import main; sys.exit(main())"
    again = [word.replace("generated", first) for word in commands("sim")[-1]]
    subprocess.run([sys.executable, "-c", script, *again], env={**os.environ, "PYTHONHASHSEED": "12345"}, check=True)
    for name in ("plan.toml", "history.jsonl"):
        assert Path(first, name).read_bytes() == Path("again", name).read_bytes(), name
    replay = "<code>[^<]*psephos[^< ]* sim [^<]*</code>"  # off the PATH, the command has its folder
    pages = [re.sub(replay, "", Path(out, "report.html").read_text()) for out in (first, "again")]
    assert pages[0] == pages[1], "only the command that plays it again names the folder"


@pytest.mark.parametrize("kinds", [("kill", "kill"), ("pause", "pause"), ("kill", "pause"), ("pause", "kill")])
def test_a_process_stays_away_until_its_last_fault_ends(kinds: tuple[str, str]) -> None:
    _, record = record_plan(Plan(1, duration_s=4, faults=[Fault(kinds[0], ONE, 0, 2), Fault(kinds[1], ONE, 1)]))
    assert not record.violations
    assert [one.back_s for one in record.injected] == pytest.approx([4, 4], abs=0.02)
    assert min(one.ended_s for one in record.requests) > 4


@pytest.mark.parametrize("kind", [name for name, kind in KINDS.items() if kind.only != "chaos"])
def test_each_kind_can_last_until_the_end(kind: str) -> None:
    nodes = ("validator-1", "validator-2") if "nodes" in KINDS[kind].fields else ()
    _, record = record_plan(Plan(duration_s=2, rate=4, observers=1, faults=[Fault(kind, nodes, 1, ms=60_000)]))
    assert not record.violations
    assert report_of(record)["faults"] == {kind: 1}


def test_too_many_byzantine_nodes_that_do_no_harm_break_no_promise() -> None:
    _, record = record_plan(Plan(duration_s=1, liars={"validator-1": "bad-blocks", "validator-2": "bad-blocks"}))
    assert not record.violations


@pytest.mark.parametrize("validators", [4, pytest.param(31, marks=pytest.mark.long)])
def test_the_table_is_what_the_simulator_says(validators: int) -> None:
    def numbers(row: str) -> list[int]:
        return [int(cell.replace(",", "").split()[0]) for cell in row.strip("|").split("|")]

    (row,) = [line for line in TOUR.splitlines() if line.startswith(f"| {validators}, simulated")]
    assert numbers(row) == pytest.approx(numbers(simulated_row(validators)), abs=3), "run bench.laboratory"


def test_the_tour_explains_every_plan_field_kind_and_lie() -> None:
    names = {one.name for shape in (Plan, Fault, LinkQuality, Hardware) for one in fields(shape)}
    assert [name for name in names if not re.search(rf"`\[*{name}[].`]", TOUR)] == []
    for name, kind in KINDS.items():
        taken, runner = ", ".join(f"`{one}`" for one in kind.fields), f"`{kind.only}`" if kind.only else "both"
        assert f"| `{name}` | {taken} | {runner} | {kind.meaning} |" in TOUR
    assert set(SHIPPED) <= {command[2] for command in commands("sim")}
    assert [name for name in (*KINDS, *LIES) if f"`{name}`" not in TOUR] == []


@pytest.mark.parametrize("is_checked", [True, False])
def test_a_backdated_block_is_final_only_without_the_check(is_checked: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The Byzantine validator proposes block 2, whose parent is 999 s old."""
    if not is_checked:
        monkeypatch.setattr("node.runtime.loop.STRICT_TURNS", 0)
    world = World(Plan(duration_s=1, liars={"validator-3": "backdate"}))
    if not is_checked:
        monkeypatch.setattr(world.timer_watch, "start", lambda: None)  # it would end the run at that block
    world.run()
    header = world.honest_processes()[0].ledger.header(2)
    assert world.has_recovered
    assert header is not None
    assert (header.timestamp >= WALL_START_S) == is_checked


@pytest.mark.parametrize("kind", ["set-change", "quorum-lost"])
def test_the_report_admits_a_fault_that_could_not_happen(kind: str) -> None:
    _, record = record_plan(parse_plan(f'validators = 1\nduration_s = 1\nfaults = [{{kind = "{kind}"}}]', "sim"))
    made = report_of(record)
    assert made["faults"] == {}
    assert f"`{kind}` of second 0 was skipped" in made["notes"][-2]
    assert made["notes"][-1].startswith("No fault was played")


def test_an_interrupted_run_leaves_its_evidence_and_a_command_that_plays_it_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def interrupt(world: World) -> None:
        if world.recorder.now_s() > 1.5:
            raise KeyboardInterrupt

    Path("my plan.toml").write_text(
        dump_plan(Plan(1, duration_s=3, faults=[Fault("pause", ONE, 1), Fault("kill", ONE, 2)]))
    )
    with monkeypatch.context() as patch:
        patch.setattr(World, "measure_quorum", interrupt)
        assert main(["sim", "--plan", "my plan.toml", "--out", "my run"]) == 130
    report, history = read_run(Path("my run"))
    assert (report["verdict"], set(report["promises"].values())) == ("interrupted", {"not checked"})
    assert (report["faults"], round(report["duration_s"], 1)) == ({"pause": 1}, 1.5)
    assert "The run ended before the time of 1 fault." in report["notes"]
    assert [(line["fault"], line["event"]) for line in history if "fault" in line] == [
        ("pause", "begin"),
        ("kill", "skipped"),
    ]
    assert main(shlex.split(report["replay"])[1:]) == 0
    assert read_run(Path("my run"))[0]["faults"] == {"pause": 1, "kill": 1}


def test_ctrl_c_while_a_failed_seed_is_played_again_ends_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    workers = MagicMock()
    failed = [SeedResult(seed, 1, "agreement", "", 0, 0, 0) for seed in (0, 1)]
    workers.return_value.__enter__.return_value.imap_unordered.return_value = failed
    monkeypatch.setattr("psephos.commands.sim.workers", workers)
    monkeypatch.setattr(World, "run", Mock(side_effect=KeyboardInterrupt))
    assert main(["sim", "--seeds", "2", "--nodes", "1", "--out", "runs"]) == 130
    assert [path.name for path in Path("runs").iterdir()] == ["seed-0"]


@pytest.mark.parametrize(("for_s", "is_noted"), [(math.inf, True), (0.5, False)])
def test_a_verdict_without_a_ballot_under_the_faults_has_a_note(for_s: float, is_noted: bool) -> None:
    faults = [Fault("kill", ("gateway",), 0, for_s), Fault("slow", ONE, 0)]
    made = report_of(record_plan(Plan(duration_s=2, faults=faults))[1])
    assert made["verdict"] == "kept"
    assert ["No ballot was acknowledged" in caveat for caveat in made["caveats"]] == [True] * is_noted
