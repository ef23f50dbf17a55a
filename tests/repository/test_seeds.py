"""The suite tests the same examples in every run, unless it is given a seed."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
DRAWING = """
import random
from hypothesis import given, settings, strategies as st

@settings(max_examples=20)
@given(st.integers())
def test_property(number):
    print("drawn by Hypothesis", number)

def test_dice():
    print("drawn by random", random.random())
"""


@pytest.mark.slow
def test_examples_change_only_with_a_given_seed(tmp_path: Path) -> None:
    (tmp_path / "test_drawing.py").write_text(DRAWING)

    def drawn(*options: str) -> list[list[str]]:
        command = [sys.executable, "-m", "pytest", "-qs", "--disable-plugin-autoload", *options]
        command += ["-p", "pytest_randomly", "-p", "_hypothesis_pytestplugin", "-p", "tests.conftest", str(tmp_path)]
        lines = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
        return [[line for line in lines if f"drawn by {who}" in line] for who in ("Hypothesis", "random")]

    fixed, seeded = drawn(), drawn("--hypothesis-seed=7", "--randomly-seed=7")
    assert drawn() == fixed
    assert all(one != other for one, other in zip(fixed, seeded, strict=True))
