"""Tests the benchmarks' tables: the medians of runs, and the comparison with anvil."""

import time
from pathlib import Path
from typing import Any

import pytest

from bench import peers, releases, tables, targets
from chain.errors import CommandError


def test_target_table_compares_each_median_with_its_bound() -> None:
    (row,) = [row for row in targets.ROWS if row.name == "growth"]
    medians: dict[str, Any] = {
        "ratio": 1.3,
        "bytes_a_record": {"validator-1": 400.0, "validator-2": 449.0},
        "resident_bytes": {"validator-1": 200e6},
        "restarted_bytes": 251e6,
    }
    found = targets.RowResults([medians, {**medians, "ratio": 1.1}, {**medians, "ratio": 1.4}])
    cells = [[cell.strip() for cell in line.split("|")] for line in targets.lines_of(row, found, {})]
    assert [line[5] for line in cells] == ["✗", "✓", "✗", "–"]  # "–": this target was not measured
    assert cells[0][3:5] == ["**1.30×**", "1.10 – 1.40×"]
    before = {row.targets[3].what: "| as it was |", row.targets[0].what: "| replaced |"}
    lines = list(targets.lines_of(row, found, before))
    assert [line for line in lines if "as it was" in line or "replaced" in line] == ["| as it was |"]


def test_a_figure_without_a_target_is_shown_but_not_judged() -> None:
    (row,) = [row for row in targets.ROWS if row.name == "anchors"]
    (line,) = targets.lines_of(row, targets.RowResults([{"per_second": 1_800}]), {})
    assert [cell.strip() for cell in line.split("|")][2:6] == ["none", "**1,800/s**", "1,800 – 1,800/s", ""]


def test_a_row_that_names_its_size_runs_at_that_size() -> None:
    assert [row.name for row in targets.ROWS if targets.scaled(row, 0.5) == row] == ["ranked", "growth"]


def test_run_series_alternates_rows_records_failures_and_keeps_its_deadline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rate = targets.Target("x", lambda figures: figures["rate"], 1.0, True)
    one, two = (targets.Row(name, ("--count", "1000"), (rate,)) for name in ("one", "two"))
    now_s, begun, told = 0.0, [], []

    def run_once(row: targets.Row, number: int) -> dict[str, Any]:
        nonlocal now_s
        now_s += 10 if row.name == "one" else 15
        begun.append((row.name, number))
        if row.name == "one" and number == 2:
            raise targets.FailedRun("it fell over")
        return {"rate": float(number)}

    monkeypatch.setattr(targets, "run_once", run_once)
    monkeypatch.setattr(time, "monotonic", lambda: now_s)
    session = targets.RunSeries([one, two], 3, 84.0, lambda: told.append(len(begun)))
    session.run()
    # The five runs in `turns` take 60 s, and the third run of `two` ends at 75 s. The second run of `one` fails.
    # Retrying it would take until 85 s, which is past the limit of 84 s.
    turns = [("one", 1), ("two", 1), ("one", 2), ("two", 2), ("one", 3)]
    assert begun == [*turns, ("two", 3)]
    assert told == list(range(1, 7))  # results are saved after each run, so that an interruption loses none
    assert session.found["one"].failures == ["run 2: it fell over"]
    # No time was left to repeat the failed run.
    assert (session.found["one"].left_out, session.found["two"].left_out) == (1, 0)
    text = targets.text_of(session.found, [one, two], "Machine: this.", {})
    assert "| 2 on " in text.splitlines()[2]
    assert "| 3 on " in text.splitlines()[3]
    assert "- one: run 2: it fell over" in text
    assert "- one: only 2 of 3 runs fit" in text
    assert targets.scaled(one, 0.25).command == ("--count", "250")


@pytest.mark.slow
def test_run_that_times_out_or_fails_raises_with_the_reason(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(targets, "OUT", tmp_path)
    monkeypatch.setattr(targets, "RUN_WITHIN_S", 0.5)
    sleeps = targets.Row("sleeps", ("-c", "import time; time.sleep(60)"), ())
    with pytest.raises(targets.FailedRun, match="did not finish within"):
        targets.run_once(sleeps, 1)
    with pytest.raises(targets.FailedRun, match="exit code 3: what happened"):
        targets.run_once(targets.Row("falls", ("-c", "print('what  happened'); exit(3)"), (), plots=False), 1)


def figures_of(rate: float, *, spent_us: float = 1.0) -> dict[str, Any]:
    processes = {"node": {"us_a_record": spent_us}, "generator": {"us_a_record": 1e9}}
    return {"per_second": rate, "processes": processes, "generator_was_limit": False}


def test_anvil_comparison_pairs_runs_and_lists_failures() -> None:
    found = peers.Comparison(versions={peers.ANVIL: "anvil/v1"})
    for number, (own, other) in enumerate([(100.0, 50.0), (10.0, 100.0), (90.0, 100.0)], 1):
        found.runs[peers.THREE, "single", number] = figures_of(own)
        found.runs[peers.ANVIL, "single", number] = figures_of(other, spent_us=7.0)
    found.runs[peers.THREE, "batch", 1] = figures_of(20.0)
    found.failures.append("anvil: run 1, batch: it fell")
    found.runs[peers.ONE, "a cold receipt", 1] = {"cpu_us": 6, "per_second": 10}
    found.runs[peers.ANVIL, "a cold receipt", 1] = {"cpu_us": 2, "per_second": 20}
    text = peers.text_of(found, 400, "Machine: this.")
    assert "| a cold receipt | **6** (6 – 6) | **2** (2 – 2) | **3.00** (3.00 – 3.00) | **10.0** " in text
    assert "| anvil (anvil/v1) | single | **100** (50 – 100) |  | **7** (7 – 7) |  |" in text
    assert "three validators (not run) | single | **90** (10 – 100) | **0.90** (0.10 – 2.00) |" in text
    assert "one validator (not run) | single | – | – | – | – |" in text
    assert "- anvil: run 1, batch: it fell." in text
    assert "same requests" not in text
    assert peers.document(found)["psephos_ratio"] == {"single": 0.9}
    found.signed["batch"] |= {"aa", "bb"}
    assert "✗ the nodes did not get the same requests" in peers.text_of(found, 400, "")


def test_releases_are_compared_by_the_median_of_each_pairs_ratio() -> None:
    pairs = [({"a vote": other}, {"a vote": ours}) for other, ours in ((100.0, 50.0), (10.0, 100.0), (90.0, 99.0))]
    assert releases.text_of(pairs).endswith("| a vote | 90 | 99 | 1.10 | 0.50 – 10.00 |")


async def test_anvil_startup_failure_is_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(peers, "MODULES", tmp_path)
    with pytest.raises(FileNotFoundError, match="anvil"):
        async with peers.anvil():
            pass
    binary = tmp_path / "@foundry-rs" / "anvil-linux-amd64" / "bin" / "anvil"
    binary.parent.mkdir(parents=True)
    binary.write_text("#!/bin/sh\necho no such thing; exit 3\n")
    binary.chmod(0o755)
    with pytest.raises(CommandError, match="exit code 3: no such thing"):
        async with peers.anvil():
            pass


def test_replacing_a_table_keeps_the_surrounding_text(tmp_path: Path) -> None:
    path = tmp_path / "x.md"
    path.write_text("# Head\n\n<!-- a -->\nold\n<!-- b -->\n\n## Prose\n")
    for _ in range(2):
        tables.replace_between_markers(path, "<!-- a -->", "<!-- b -->", "| new |\n")
        assert path.read_text() == "# Head\n\n<!-- a -->\n\n| new |\n\n<!-- b -->\n\n## Prose\n"
    assert tables.read_between_markers(path, "<!-- a -->", "<!-- b -->") == "| new |"
    with pytest.raises(ValueError, match="expected the markers"):
        tables.replace_between_markers(path, "<!-- a -->", "<!-- c -->", "x")
    assert list(tmp_path.iterdir()) == [path]
    assert tables.row(["a|b", "c\nd"]) == "| a/b | c d |"
    for report, begins, ends in (
        (targets.REPORT, targets.TABLE_BEGINS, targets.TABLE_ENDS),
        (peers.REPORT, peers.TABLE_BEGINS, peers.TABLE_ENDS),
    ):
        text = report.read_text()
        assert (text.count(begins), text.count(ends)) == (1, 1), report
