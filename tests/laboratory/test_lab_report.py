"""The report's judgement of handwritten records, and the heights that it keeps of a long run."""

import io
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from rich.console import Console

import laboratory
from laboratory import page, report
from laboratory.chaos.attacks.verdict import RULES
from laboratory.chaos.record import ChaosRecord, measure_quorum
from laboratory.heights import OPEN_MAX, TracedHeights
from laboratory.history import BallotRequest, Violation
from laboratory.plan import Fault, Plan, Runner
from laboratory.record import HeightSample, InjectedFault, RunRecord
from light.following.traces import Event, event_view

ADDRESS = "0x" + "11" * 20


def record_of(runner: Runner) -> RunRecord:
    return RunRecord(runner, Plan(), Plan().nodes, TracedHeights(lambda _: {ADDRESS: "validator-1"}), ended_s=30)


@pytest.mark.parametrize(("runner", "others"), [("chaos", "kept"), ("sim", "open")])
def test_a_violation_breaks_its_promise_and_is_shown_as_text(runner: Runner, others: str) -> None:
    record = record_of(runner)
    record.violations = [Violation("agreement", "<script>"), Violation("a new rule", "")]
    made = report.make(record)
    broken = {promise for promise, verdict in made["promises"].items() if verdict != others}
    assert (made["violations_count"], broken) == (2, {"The chain does not fork", report.BEHAVES})
    assert "&lt;script&gt;" in page.render(record, made | {"replay": ""})


def test_each_rule_of_a_promise_is_one_that_a_runner_checks() -> None:
    root = Path(laboratory.__file__).parent
    code = "".join(path.read_text() for path in (root / "history.py", *root.glob("sim/*.py")))
    assert [rule for rules in report.PROMISES.values() for rule in rules if f'"{rule}"' not in code] == [
        report.RECOVERS
    ]


def test_a_cut_and_a_kill_take_the_quorum_only_together() -> None:
    record = record_of("chaos")
    record.injected = [
        InjectedFault(Fault("partition", ("validator-1",)), 1, 20),
        InjectedFault(Fault("kill", ("validator-1", "gateway")), 2, 3, {"validator-1": 4, "gateway": 4}),
        InjectedFault(Fault("kill", ("validator-2", "gateway")), 6, 8, {"validator-2": 9, "gateway": 15}),
        InjectedFault(Fault("delay", ("validator-3",)), 7, 12),
    ]
    measure_quorum(record)
    assert record.without_quorum == [(6, 9)]


@pytest.mark.parametrize(
    ("confirmed_s", "is_repeat", "until_s", "ended_s"),
    [
        (7, False, 7, 7),  # while the call that undoes the pause has yet to return
        (8.5, False, 8.5, 8),  # before the process was seen to answer
        (4, False, 9, 8),  # under the fault itself: that must show
        (7, True, 9, 8),  # it may have been final before
    ],
)
def test_a_new_ballot_ends_a_fault_only_once_that_is_being_undone(
    confirmed_s: float, is_repeat: bool, until_s: float, ended_s: float
) -> None:
    record, names = record_of("chaos"), ("validator-1", "validator-2")
    record.injected = [InjectedFault(Fault("pause", names), 2, 8, dict.fromkeys(names, 9), end_asked_s=6)]
    record.requests = [BallotRequest("submit", b"id", b"", b"", 3, confirmed_s, "ok")]
    if is_repeat:
        record.requests.append(BallotRequest("submit", b"id", b"", b"", 1, 1.5, "pending"))
    measure_quorum(record)
    assert (record.without_quorum, record.injected[0].ended_s) == ([(2, until_s)], ended_s)


def test_an_interrupted_run_that_has_seen_a_violation_is_broken_and_claims_nothing_else() -> None:
    record = record_of("chaos")
    record.is_interrupted, record.violations = True, [Violation("no process ends by itself", "gateway ended")]
    record.requests = [BallotRequest("submit", b"id", b"", b"", 1, 1.5, "pending")]
    made = report.make(record)
    assert made["verdict"] == made["promises"][report.BEHAVES] == "broken"
    assert set(made["promises"].values()) == {"broken", "not checked"}
    assert "dot does not mean that there was no quorum" in page.render(record, made | {"replay": ""})


def test_the_slowest_height_outlasts_a_long_run_and_a_restart() -> None:
    def trace(height: int, kind: str, time_ms: int) -> dict[str, Any]:
        return {"height": hex(height), "events": [event_view(Event(time_ms, kind, 0, ADDRESS, None))]}

    traces = record_of("chaos").traces
    for height in range(10 * OPEN_MAX):
        traces.add(ADDRESS, trace(height, "proposal", 0))
        traces.add(ADDRESS, trace(height, "final", 900 if height == 5 else 10))
    why, slowest = traces.shown()[0]
    assert (why, slowest.height, slowest.duration_ms) == ("the slowest", 5, 900)
    assert len(traces.figures()) == 10 * OPEN_MAX
    assert len(traces._events) <= 2 * OPEN_MAX


def test_the_time_after_the_last_sample_of_a_long_run_is_no_wait_for_a_block(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("laboratory.chaos.record.SAMPLES_MAX", 5)
    load = Mock(tallies=[], anchors=[], sightings=[], gateway_urls=["url"])
    record = ChaosRecord("chaos", Plan(), Plan().nodes, record_of("chaos").traces, ended_s=30, load=load, usages=[])
    record.heights = [HeightSample(second, "validator-1", second) for second in range(5)]
    record.conclude([])
    made = report.make(record)
    assert made["longest_wait_for_a_block_s"] == 1
    assert "sampled until second 4" in made["notes"][0]


@pytest.mark.parametrize("is_lost", [False, True])
def test_the_verdict_tells_a_slow_run_from_a_lost_record(is_lost: bool) -> None:
    record = record_of("chaos")
    record.attacks = [{"attack": "calldata"}]
    record.violations = [Violation(report.BOUND + RULES["slow"], "")]
    record.violations += [Violation("an acknowledged ballot is on each disk exactly once", "")] * is_lost
    output = io.StringIO()
    report.show(Console(file=output), report.make(record) | {"replay": ""}, Path())
    (line,) = (line for line in output.getvalue().splitlines() if "No acknowledged record is lost" in line)
    assert line.startswith("BROKEN" if is_lost else "Kept")
