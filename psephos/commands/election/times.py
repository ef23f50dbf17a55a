"""The times of an election, as an organiser types and reads them."""

import re
from contextlib import suppress
from datetime import datetime

from chain.errors import CommandError
from gateway.messages.timestamps import format_time

WHEN = "a local time like 2027-03-01T18:00, one with a zone like 2027-03-01T18:00+01:00, or a delay: 90m, 12h, 7d"
_SECONDS = {"m": 60, "h": 3_600, "d": 86_400}
_DURATION = re.compile(r"(\d{1,6})([mhd])", re.ASCII)
# `fromisoformat` alone would take a day as its 00:00, "2027-03-01+01:00" as 01:00, and "18.30" as 18:00.
_MOMENT = re.compile(r"[\dW-]{8,10}[Tt ]\d\d(:?\d\d(:?\d\d([.,]\d+)?)?)?(Z| ?[+-]\d\d(:?\d\d)?)?", re.ASCII)


def parse_time(option: str, text: str, now: float) -> int:
    """Convert an option's time, or its delay after `now`, to Unix time. Raises CommandError unless it is one moment."""
    if found := _DURATION.fullmatch(text):
        return int(now) + int(found[1]) * _SECONDS[found[2]]
    with suppress(ValueError, OverflowError):
        if _MOMENT.fullmatch(text):
            moment = datetime.fromisoformat(text)
            if moment.timestamp() != moment.replace(fold=1).timestamp():
                raise CommandError(
                    f"{option} {text!r}: the clocks change then, so this time comes twice or never. "
                    f"Add its zone, like {moment.astimezone().isoformat()}"
                )
            return int(moment.timestamp())
    raise CommandError(f"{option} {text!r} is not a day with a time of day: expected {WHEN}")


def date_text(timestamp: int | None) -> str:
    """A Unix time as local time with its zone, and with the offset, since "CST" is both Shanghai's and Chicago's."""
    if not timestamp:
        return "none"
    if timestamp >> 37:  # `datetime` ends with the year 9999, and an election may end later
        return format_time(timestamp)
    moment = datetime.fromtimestamp(timestamp).astimezone()
    return f"{moment:%Y-%m-%d %H:%M:%S %Z} (UTC{moment.isoformat()[19:]})"
