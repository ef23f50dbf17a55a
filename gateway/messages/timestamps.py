"""Formats times for responses and callbacks."""

from datetime import UTC, datetime

_CYCLE_YEARS = 4 * 100  # the calendar repeats after four centuries
_CYCLE_S = 146_097 * 86_400


def format_time(seconds: float) -> str:
    """A time in seconds since 1970, as ISO 8601 text in UTC. A year after 9999 is written like `+010680`."""
    cycles, rest = divmod(seconds, _CYCLE_S)
    moment = datetime.fromtimestamp(rest, UTC)
    year = moment.year + _CYCLE_YEARS * int(cycles)
    return format(year, "04" if year <= 9999 else "+07") + moment.isoformat()[4:].replace("+00:00", "Z")


def quote_time(seconds: int) -> str:
    """A time for a refusal: the number that requests and responses have, and its date."""
    return f"{seconds} = {format_time(seconds)}"
