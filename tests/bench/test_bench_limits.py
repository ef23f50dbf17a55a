"""`python -m bench limits`: each row runs from its first step to its last, and a missed limit is reported."""

import json
from dataclasses import replace

import pytest

from bench.__main__ import main
from bench.limits.command import ROWS, table
from bench.limits.trial import Figures


def test_each_limit_is_judged_at_its_documented_value() -> None:
    at_limits = Figures("row", {"gateway": 768 << 20}, health_s={"validator-1": 2.0}, votes_sent=100, votes_accepted=99)
    assert not at_limits.misses()
    beyond = replace(at_limits, resident_bytes={"gateway": 769 << 20}, health_s={"validator-1": 2.1}, votes_accepted=98)
    assert table([beyond]).endswith(
        "| **gateway took 769 MiB, more than 768**; **validator-1 did not answer /health for 2.1 s**; "
        "**only 98 of 100 votes were accepted** |"
    )
    assert not Figures("hall", result_s=30.0).misses()
    assert Figures("hall", result_s=31.0).misses() == ["a viewer had the result only 31 s after the count"]


def test_a_row_that_restarts_processes_is_refused_under_compose(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["limits", "--compose", "--row", "recount"]) == 1
    assert "--row recount: with --compose, expected one of" in capsys.readouterr().err


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Sending a large body directly:ResourceWarning")  # the attackers do, on purpose
@pytest.mark.parametrize("row", ROWS)
def test_a_row_runs_at_a_small_scale(row: str, capsys: pytest.CaptureFixture[str]) -> None:
    main(["limits", "--row", row, "--scale", "0.02", "--json"])  # its exit code also judges times
    (figures,) = json.loads(capsys.readouterr().out)
    assert figures["problems"] == []
    assert set(figures["health_s"]) == {"gateway", "validator-1", "validator-2", "validator-3"}
