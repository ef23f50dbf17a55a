"""An option's time is one moment, or it is refused."""

import os
import time
from collections.abc import Iterator

import pytest

from chain.errors import CommandError
from psephos.commands.election.times import date_text, parse_time


@pytest.fixture(autouse=True)
def _in_berlin() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize("text", ["2021-03-01T18:00", "2021-03-01 17:00:00Z", "2021-03-01T12:00-05:00", "90m"])
def test_a_moment_is_read(text: str) -> None:
    assert parse_time("--closes", text, 1_614_612_600) == 1_614_618_000


@pytest.mark.parametrize("text", ["2021-03-01", "20210301", "2021-W09", "2021-03-01+01:00", "2021-03-01 18.30", "7"])
def test_the_time_of_day_is_not_guessed(text: str) -> None:
    with pytest.raises(CommandError, match=r"--opens .* time of day"):
        parse_time("--opens", text, 0)


@pytest.mark.parametrize("text", ["2021-03-28T02:30", "2021-10-31T02:30"])
def test_a_time_at_which_the_clocks_change_needs_its_zone(text: str) -> None:
    with pytest.raises(CommandError, match="clocks change"):
        parse_time("--closes", text, 0)
    assert parse_time("--closes", f"{text}+01:00", 0) - parse_time("--closes", f"{text}+02:00", 0) == 3600


@pytest.mark.parametrize(
    ("zone", "text"),
    [
        ("CST-8", "2021-03-02 01:00:00 CST (UTC+08:00)"),
        ("CST6", "2021-03-01 11:00:00 CST (UTC-06:00)"),
        ("IST-5:30", "2021-03-01 22:30:00 IST (UTC+05:30)"),
    ],
)
def test_a_printed_time_has_its_offset(zone: str, text: str) -> None:
    os.environ["TZ"] = zone  # `_in_berlin` restores it
    time.tzset()
    assert date_text(1_614_618_000) == text
