"""Draws a chart of a run: time series at the top, and below them a timeline of each process's injected faults."""

import io
from collections.abc import Sequence
from dataclasses import dataclass

from chain.errors import CommandError

COLOURS = ("#1f77b4", "#2ca02c", "#9467bd", "#8c564b", "#e377c2", "#17a0b4", "#bc9622")


@dataclass(frozen=True, slots=True)
class Curve:
    """A time series of (seconds, value) points in time order. It is drawn as a step line."""

    name: str
    points: Sequence[tuple[float, float]]
    colour: str


@dataclass(frozen=True, slots=True)
class Panel:
    """Curves that share an axis."""

    title: str
    curves: Sequence[Curve]


@dataclass(frozen=True, slots=True)
class Band:
    """A fault injected into one process, with its start and end times."""

    lane: str
    begins_s: float
    ends_s: float
    colour: str


def require_library() -> None:
    """Raise CommandError if matplotlib is missing. Call this before a long run, so that it fails early."""
    try:
        import matplotlib  # noqa: F401
    except ImportError:
        raise CommandError("charts need matplotlib; install it with `.venv/bin/pip install matplotlib`") from None


def draw(
    title: str,
    panels: Sequence[Panel],
    lanes: Sequence[str],
    bands: Sequence[Band],
    legend: Sequence[tuple[str, str]],
    ends_s: float,
) -> bytes:
    """Draw the chart as a PNG image. The time axis runs from 0 to `ends_s` seconds.

    `legend` gives a label for each colour that marks a period of time.

    Raises CommandError if the optional dependency matplotlib is not installed.
    """
    require_library()
    from matplotlib.figure import Figure
    from matplotlib.patches import Patch

    heights = [2.6] * len(panels) + [0.3 * len(lanes)] * bool(lanes)
    figure = Figure(figsize=(12.8, sum(heights) + 1.2), layout="constrained")
    figure.suptitle(title)
    rows = figure.subplots(len(heights), sharex=True, height_ratios=heights, squeeze=False)[:, 0]
    rows[0].set_xlim(0, max(ends_s, 1.0))
    rows[-1].set_xlabel("seconds")
    for axes, panel in zip(rows, panels, strict=False):
        axes.set_title(panel.title, loc="left", fontsize="medium")
        axes.grid(alpha=0.3)
        for curve in panel.curves:
            axes.step(
                *zip(*curve.points or [(0.0, 0.0)], strict=True), where="post", color=curve.colour, label=curve.name
            )
        for band in bands:
            axes.axvspan(band.begins_s, band.ends_s, color=band.colour, alpha=0.12)
        if len(panel.curves) > 1:
            axes.legend(loc="upper left", fontsize="small")
    if lanes:
        rows[-1].set_yticks(range(len(lanes)), lanes)
        rows[-1].set_ylim(len(lanes) - 0.5, -0.5)
        for band in bands:
            if band.lane in lanes:
                span = (band.begins_s, max(band.ends_s - band.begins_s, ends_s / 500))
                rows[-1].broken_barh([span], (lanes.index(band.lane) - 0.35, 0.7), color=band.colour)
    if legend:
        handles = [Patch(color=colour, label=name) for name, colour in legend]
        figure.legend(handles=handles, loc="outside lower center", ncols=len(handles))
    written = io.BytesIO()
    figure.savefig(written, format="png", dpi=100)
    return written.getvalue()
