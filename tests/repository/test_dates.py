"""No test, and no example that a reader would run, names a moment that was still to come when it was written.

Such a moment passes, and then an election is over or a certificate has expired. Count from `time.time()`, or from the
head of the test's chain (`LoneNode.distant_end_s`). A simulated clock can as well begin in the past.
"""

import re
from collections.abc import Iterator

import pytest

from tests.support.cluster.processes import ROOT

# Seconds since 1970 from 2027 to 2100, and dates with a time of day from 2027 on.
FUTURE = re.compile(
    r"\b(?:1_?[89]\d|[23]_?\d\d|4_?[01]\d)\d(?:_?\d{3}){2}\b|\b20(?:2[7-9]|[3-9]\d)-\d\d-\d\d[T ]\d\d:",
)
OTHER_UNITS = re.compile("gas|wei|bytes", re.IGNORECASE)


def moments_in(text: str) -> list[str]:
    """The lines of `text` that name a future moment."""
    return [line.strip() for line in text.splitlines() if FUTURE.search(line) and not OTHER_UNITS.search(line)]


def texts() -> Iterator[tuple[str, str]]:
    """The name and text of each test's source, and of the documents' blocks of code."""
    for pattern in ("tests/**/*.py", "tests/clients/*.mjs", "tests/clients/backends/backend.*", "scripts/*.*"):
        for path in ROOT.glob(pattern):
            if "node_modules" not in path.parts and path.name != "test_dates.py":
                yield path.name, path.read_text()
    for path in (ROOT / "README.md", *ROOT.glob("docs/*/*.md")):
        for language, block in re.findall(r"(?ms)^ *```(\w*)\n(.*?)^ *```", path.read_text()):
            if language != "text":  # such as the test vectors, which meet no clock
                yield path.name, block


@pytest.mark.parametrize(
    ("line", "is_future"),
    [
        ("closes_at=2_000_000_000", True),
        ('"closes_at": 1800000000', True),
        ("--closes 2027-03-01T18:00", True),
        ("timestamp=1_700_000_000", False),
        ("closes_at=1_800_000_000_000", False),  # milliseconds, which are refused on any day
        ("gas_limit == 2_000_000_000", False),
    ],
)
def test_future_moments_are_recognised(line: str, is_future: bool) -> None:
    assert bool(moments_in(line)) == is_future


@pytest.mark.slow
def test_no_test_or_example_names_a_future_moment() -> None:
    assert [f"{name}: {line}" for name, text in texts() for line in moments_in(text)] == []
