"""Chooses the quick tests, the slow ones or a sample, and says in a few lines what a run has left out."""

import hashlib
import math
from collections import Counter

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="leave out the slow tests")
    parser.addoption("--slow", action="store_true", help="run only the tests that --quick leaves out")
    parser.addoption("--sample", type=int, default=1, metavar="N", help="run one test function in N")
    parser.addoption("--sample-seed", default="", metavar="TEXT", help="the same text draws the same sample")


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.get_closest_marker("e2e") and not item.get_closest_marker("essential"):
        item.add_marker("slow")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.sample < 1:
        raise pytest.UsageError(f"--sample is {config.option.sample}, expected 1 or more")
    for option, wanted in (("quick", "not slow"), ("slow", "slow")):
        if config.getoption(option):
            config.option.markexpr = f"({config.option.markexpr or wanted}) and {wanted}"


def _rank(item: pytest.Item) -> bytes:
    """The hash of the seed and a test function's name. So a seed's sample hardly changes when tests are added."""
    function = item.name.partition("[")[0]
    return hashlib.sha256(f"{item.config.option.sample_seed}/{function}".encode()).digest()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Take the sample from the tests that the other options have left, and add those marked `always`."""
    ranks = sorted(set(map(_rank, items)))
    chosen = set(ranks[: math.ceil(len(ranks) / config.option.sample)])
    chosen |= {_rank(item) for item in items if item.get_closest_marker("always")}
    config.hook.pytest_deselected(items=[item for item in items if _rank(item) not in chosen])
    items[:] = [item for item in items if _rank(item) in chosen]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Write one line for each reason to skip. pytest then ends with the failures and the result."""
    skips = terminalreporter.stats.get("skipped", [])
    reasons = Counter(skip.longrepr[2].removeprefix("Skipped: ").removeprefix("NOT RUN: ") for skip in skips)
    for reason, count in sorted(reasons.items()):
        terminalreporter.write_line(f"NOT RUN ({count}): {reason}", yellow=True)
    if config.option.quick:
        terminalreporter.write_line("These were the quick tests. `make test-all` also runs the slow ones.")
    if config.option.sample > 1:
        options = f"--sample={config.option.sample} --sample-seed={config.option.sample_seed}"
        terminalreporter.write_line(f"This was a sample of the test functions. To repeat it, give pytest {options}")
