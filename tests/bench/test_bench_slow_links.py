"""`python -m bench links`: its goals are the documented ones, and its proxy really slows and counts."""

import json
import shutil
from dataclasses import replace

import pytest

from bench.__main__ import main
from bench.slow_links import table, with_goals
from bench.toxiproxy import PROGRAM, Link


def test_a_cell_is_bold_if_it_misses_a_goal_that_binds() -> None:
    near, far = (with_goals("batch", Link(10, round_trip_ms), 2) for round_trip_ms in (100, 300))
    assert near.goal_s == pytest.approx(2 + 4 * 2 * 6.52 + 30)
    assert near.goal_bytes == 3 * 4 * 8_150_000 + 10**6
    cells = [replace(cell, seconds=101, moved_bytes=49_400_000) for cell in (near, far)]
    cells.append(replace(with_goals("vote", Link(10, 300), 0), seconds=6.8))
    assert table(cells).splitlines()[2:] == [
        "| 10 Mbit/s, 100 ms | **101 s: 1.20, 0.50** |  |",
        "| 10 Mbit/s, 300 ms | 101 s: (1.20), 0.50 | **6.8 s: 2.00** |",
    ]
    assert replace(far, moved_bytes=10**8).is_missed
    assert replace(far, problem="not done").is_missed


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.skipif(not shutil.which(PROGRAM), reason=f"needs {PROGRAM}")
def test_a_backlog_takes_at_least_its_bare_transfer(capsys: pytest.CaptureFixture[str]) -> None:
    main(["links", "--load", "backlog", "--mbit-s", "10", "--round-trip-ms", "20", "--json"])
    _, cell = json.loads(capsys.readouterr().out)
    assert not cell["problem"]
    assert 8_150_000 < cell["moved_bytes"] <= cell["goal_bytes"]
    assert cell["seconds"] > 6.52
