"""CI's sample of the tests changes with its seed, and has each test that is marked `always`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.docs.documents import ROOT


@pytest.mark.slow
def test_a_seed_repeats_its_sample_and_other_seeds_reach_the_other_tests(tmp_path: Path) -> None:
    functions = "".join(f"def test_{number}(): pass\n" for number in range(6))
    (tmp_path / "test_some.py").write_text("import pytest\n@pytest.mark.always\n" + functions)

    def sample(seed: int) -> set[str]:
        options = ["--disable-plugin-autoload", "-p", "tests.support.harness.tiers", "-q", "--collect-only"]
        command = [sys.executable, "-m", "pytest", *options, "--sample=2", f"--sample-seed={seed}", str(tmp_path)]
        printed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
        assert f"--sample=2 --sample-seed={seed}" in printed
        return {line.partition("::")[2] for line in printed.splitlines() if "::" in line}

    samples = [sample(seed) for seed in range(5)]
    assert sample(0) == samples[0]
    assert all("test_0" in one and len(one) <= 4 for one in samples)
    assert len(set().union(*samples)) == 6
