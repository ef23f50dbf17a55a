"""Runs Ethereum's public state tests for Osaka. The normal test run covers a sample; `make test-evm` runs them all."""

from collections import Counter

import pytest

from tests.support.chain.state_tests import Case, cases, check, reason_to_skip

SAMPLE = 23  # the sample skips the SLOW tests, and takes every 23rd of the others
SLOW = ("LoopCalls", "Spam", "Return50000", "run_until_out_of_gas")


def run(chosen: list[Case]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for case in chosen:
        error = f"skipped: {reason}" if (reason := reason_to_skip(case)) else check(case)
        assert not error or error.startswith("skipped"), f"{error}: {case.name}"
        counts["skipped" if error else "passed"] += 1
    return counts


@pytest.mark.slow
def test_sample_of_ethereum_state_tests_passes() -> None:
    chosen = [case for case in cases() if not any(name in case.name for name in SLOW)][::SAMPLE]
    assert run(chosen)["passed"] > 300


@pytest.mark.states
@pytest.mark.timeout(1_800)  # takes 15 s on an idle machine, but far longer on a busy one
def test_all_ethereum_state_tests_pass() -> None:
    assert run(list(cases())) == {"passed": 7_360, "skipped": 2_310}
