"""Computes a benchmark's percentiles, rates and gaps from a time series of final records. Has no I/O."""

import statistics
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import pairwise
from math import ceil
from typing import Any, TypeGuard

Series = Sequence[tuple[float, int]]  # (time in seconds, number of records final by then), in ascending order
PERCENTILES = (50, 90, 99)


def percentile(ordered: Sequence[float], percent: float) -> float:
    """The percentile of `ordered` by the nearest-rank method. `ordered` must be sorted and not empty."""
    return ordered[max(0, ceil(len(ordered) * percent / 100) - 1)]


def latencies_ms(seconds: Sequence[float]) -> dict[str, float] | None:
    """Percentiles, mean and maximum in milliseconds; None if nothing was measured."""
    if not seconds:
        return None
    ordered = sorted(seconds)
    shown = {f"p{percent}": round(percentile(ordered, percent) * 1e3, 2) for percent in PERCENTILES}
    mean = statistics.fmean(ordered)
    worst = ordered[-1]
    return shown | {"mean": round(mean * 1e3, 2), "max": round(worst * 1e3, 2)}


def final_at(series: Series, at_s: float) -> int:
    """The number of records that were final at a given time."""
    place = bisect_right(series, at_s, key=lambda point: point[0])
    return series[place - 1][1] if place else 0


def reached_s(series: Series, records: int) -> float:
    """The time at which the number of final records reached `records`; infinity if it never did."""
    place = bisect_right(series, records - 1, key=lambda point: point[1])
    return series[place][0] if place < len(series) else float("inf")


def longest_gap_s(series: Series, begins_s: float, ends_s: float) -> float:
    """The longest interval between `begins_s` and `ends_s` during which no record became final."""
    moments = [begins_s, *(at_s for at_s, _ in series if begins_s < at_s < ends_s), ends_s]
    return max((after - before for before, after in pairwise(moments)), default=0.0)


def per_second(series: Series, begins_s: float, ends_s: float) -> float:
    """How many records became final per second between `begins_s` and `ends_s`; 0 if that interval is empty."""
    if ends_s <= begins_s:
        return 0.0
    return (final_at(series, ends_s) - final_at(series, begins_s)) / (ends_s - begins_s)


def failover_figures(
    series: Series, begins_s: float, killed_s: float, ends_s: float, settle_s: float
) -> dict[str, float]:
    """The rates before and after a validator was killed, their ratio, and the longest times without a final record.

    `ratio` excludes the first `settle_s` seconds after the kill. `ratio_with_settling` includes them.
    """
    before = per_second(series, begins_s, killed_s)
    settled_s = min(killed_s + settle_s, ends_s)
    after = per_second(series, settled_s, ends_s)
    whole = per_second(series, killed_s, ends_s)
    return {
        "killed_after_s": killed_s - begins_s,
        "per_second_before": before,
        "per_second_after": after,
        "ratio": after / before if before else 0.0,
        "ratio_with_settling": whole / before if before else 0.0,
        "longest_gap_s": longest_gap_s(series, killed_s, ends_s),
        "longest_gap_settled_s": longest_gap_s(series, settled_s, ends_s),
    }


def medians(runs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Merge the results of several runs into one dict, taking the median of each number.

    Lists of dicts, such as the chunks of a large election, are merged element by element if they are equally long.
    A merged flag is true if it was true in every run. The exception is `generator_was_limit`, where one run is enough.
    All other values come from the first run.
    """
    merged: dict[str, Any] = {}
    for name, value in runs[0].items():
        values = [run.get(name) for run in runs]
        if isinstance(value, Mapping):
            merged[name] = medians([each for each in values if isinstance(each, Mapping)])
        elif _is_document_list(value) and all(_is_document_list(each) and len(each) == len(value) for each in values):
            merged[name] = [medians(group) for group in zip(*values, strict=True)]
        elif isinstance(value, bool):
            merged[name] = any(values) if name == "generator_was_limit" else all(values)
        elif isinstance(value, (int, float)):
            merged[name] = statistics.median(each for each in values if isinstance(each, (int, float)))
        else:
            merged[name] = value
    return merged


def _is_document_list(value: object) -> TypeGuard[list[Mapping[str, Any]]]:
    return isinstance(value, list) and all(isinstance(each, Mapping) for each in value)
