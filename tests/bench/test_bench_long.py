"""Each benchmark of `python -m bench` runs from its first step to its last, at a small size."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from bench import gateways
from bench.__main__ import main
from bench.age import NEW_BLOCKS, NEW_ELECTIONS, ROWS

ROOT = Path(__file__).resolve().parents[2]


def bench(*arguments: str) -> "subprocess.CompletedProcess[str]":
    command = [sys.executable, "-m", "bench", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["ranked", "--count", "10001"], "--count 10001: must be from 5 to 10000"),
        (["growth", "--scratch", "/nowhere/at/all"], "there is no such folder"),
        (["growth", "--ballot-bytes", "75"], "--ballot-bytes 75: must be from 76 to 4000"),
        (["age", "--validators", "2"], "--validators 2: must be at least 3"),
    ],
)
def test_invalid_options_are_explained(arguments: list[str], told: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(arguments) == 1
    assert told in capsys.readouterr().err


@pytest.mark.e2e
def test_catch_up_benchmark_measures_and_checks_a_wiped_validator(tmp_path: Path) -> None:
    picture = tmp_path / "run.png"
    done = bench("catch-up", "--count", "1000", "--json", "--plot", str(picture))
    assert done.returncode == 0, done.stdout + done.stderr
    median = json.loads(done.stdout)["median"]
    assert median["records"] == 1_000
    assert median["heights"][-1][1] >= median["blocks"]
    assert picture.read_bytes().startswith(b"\x89PNG")
    assert median["checked"] is True
    assert median["per_second"] == pytest.approx(1_000 / median["seconds"])


@pytest.mark.e2e
def test_overload_benchmark_offers_four_loads_and_draws_them(tmp_path: Path) -> None:
    picture = tmp_path / "run.png"
    done = bench("overload", "--seconds", "1", "--json", "--plot", str(picture))
    assert done.returncode == 0, done.stdout + done.stderr
    steps = json.loads(done.stdout)["median"]["steps"]
    assert [step["factor"] for step in steps] == [0.5, 1, 2, 4]
    assert steps[0]["offered"] < steps[-1]["offered"]
    assert sum(step["acknowledged"] for step in steps) > 0
    assert picture.read_bytes().startswith(b"\x89PNG")


@pytest.mark.e2e
def test_ranked_benchmark_times_the_count_and_the_votes_beside_it(tmp_path: Path) -> None:
    picture = tmp_path / "run.png"
    done = bench("ranked", "--count", "30", "--validators", "1", "--json", "--plot", str(picture))
    assert done.returncode == 0, done.stdout + done.stderr
    median = json.loads(done.stdout)["median"]
    assert (median["records"], median["checked"]) == (30, True)
    assert 0 < median["counted_s"] <= median["verified_s"]
    assert median["other_votes"] == pytest.approx(50 * median["verified_s"], abs=1)
    assert median["latency_ms"]["p99"] > 0
    assert picture.read_bytes().startswith(b"\x89PNG")


@pytest.mark.e2e
async def test_gateways_benchmark_measures_validators_and_gateways() -> None:
    cost = await gateways.measure(*max(gateways.CASES), rate=100, seconds=1)
    assert min(cost) > 0


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_an_old_network_has_every_figure() -> None:
    done = bench("age", "--blocks", "2000", "--elections", "60", "--evm", "--json")
    assert done.returncode == 0, done.stderr
    new, old = (json.loads(done.stdout)["median"][age] for age in ("new", "old"))
    assert new.keys() == old.keys() == {row.name for row in ROWS}
    assert (old["elections"], old["closed"]) == (NEW_ELECTIONS + 60, 3)
    assert old["blocks"] >= new["blocks"] + 2_000 >= NEW_BLOCKS + 2_000
    assert old["idle_gb_a_year"] <= 0.5  # these two figures are counts, and do not depend on the machine
    assert old["blocks_a_sync"] >= 50


def test_every_program_cleans_up_after_sigterm_and_sighup_as_after_ctrl_c() -> None:
    texts = {path.name: path.read_text() for path in (ROOT / "bench").glob("*.py")}
    endings = {name: text.splitlines()[-1].strip() for name, text in texts.items() if '== "__main__"' in text}
    assert "releases.py" in endings
    assert endings == dict.fromkeys(endings, "sys.exit(run_interruptibly(main))")
