"""Draws a run as SVG: its faults, heights, ballots and latencies above one axis of time. page.css colours it."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from html import escape

from laboratory.history import ACKNOWLEDGED, BallotRequest
from laboratory.record import LIE, InjectedFault, RunRecord
from laboratory.report import OUTCOMES

WIDTH = 1_000
LEFT = 92
RIGHT = 984
ROW = 22
PANEL = 112
GAP = 48
LETTER = 6.4  # about the width of a letter
COLOURS = 7  # page.css has so many for nodes

Points = Sequence[tuple[float, float]]


def draw(record: RunRecord) -> str:
    """The <svg> element. Its size does not grow with the number of requests: a pixel is drawn only once."""
    chart = _Chart(record)
    shapes = [*chart.faults(), *chart.heights(), *chart.ballots(), *chart.latencies()]
    label = "Faults, heights, ballots and latency over time"
    opening = f'<svg class="timeline" viewBox="0 0 {WIDTH} {chart.bottom + 26}" role="img" aria-label="{label}">'
    return "\n".join([opening, *shapes, *chart.axis(), "</svg>"])


def dots(record: RunRecord) -> dict[str, list[BallotRequest]]:
    """The requests that sent a ballot, by their dot's name: their outcome, or `repeated` for an `ok` to a repeat."""
    repeats = record.repeats()
    found: dict[str, list[BallotRequest]] = {name: [] for name in (*OUTCOMES, "repeated")}
    for request in record.requests:
        if request.kind == "submit":
            found["repeated" if request.outcome == "ok" and request in repeats else request.outcome].append(request)
    return {name: requests for name, requests in found.items() if requests}


def _power(request: BallotRequest) -> float:
    """The logarithm of the milliseconds that a request waited."""
    return math.log10(max(1, 1000 * (request.ended_s - request.started_s)))


def _text(x: float, y: float, text: str, classes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" class="{classes}">{escape(text)}</text>'


def _step(span: float, count: int) -> float:
    """A round distance between at most `count` marks."""
    power = 10.0 ** math.floor(math.log10(span / count))
    return next(factor * power for factor in (1, 2, 5, 10) if factor * power * count >= span)


class _Chart:
    """Each part is drawn below `bottom`, and moves that down."""

    def __init__(self, record: RunRecord) -> None:
        self._record = record
        self._end_s = max(record.ended_s, 0.1)
        self._stalls = record.without_quorum
        step_s = _step(self._end_s, 14)
        self._marks_s = [number * step_s for number in range(int(self._end_s / step_s) + 1)]
        self.bottom = -20

    def _x(self, at_s: float) -> float:
        return LEFT + (RIGHT - LEFT) * min(1, max(0, at_s) / self._end_s)

    def _box(self, from_s: float, to_s: float, top: float, height: float, classes: str, title: str = "") -> str:
        x = self._x(from_s)
        width = max(2, self._x(to_s) - self._x(from_s))
        place = f'x="{x:.1f}" y="{top}" width="{width:.1f}" height="{height}"'
        return f'<rect {place} class="{classes}"><title>{escape(title)}</title></rect>'

    def _frame(self, title: str, height: int, legend: Iterable[tuple[str, str]] = ()) -> Iterator[str]:
        top = self.bottom + GAP
        self.bottom = top + height
        yield _text(LEFT, top - 11, title, "title")
        keys = "".join(f'<tspan dx="14" class="key {colour}">●</tspan> {escape(name)}' for name, colour in legend)
        yield f'<text x="{RIGHT}" y="{top - 11}" class="end">{keys}</text>'
        yield self._box(0, self._end_s, top, height, "panel")
        for from_s, to_s in self._stalls:
            yield self._box(from_s, to_s, top, height, "stall", "no quorum")
        yield '<path class="grid" d="{}"/>'.format("".join(f"M{self._x(s):.0f} {top}v{height}" for s in self._marks_s))

    def _level(self, y: float, label: str) -> str:
        return f'<path class="grid" d="M{LEFT} {y:.0f}H{RIGHT}"/>' + _text(LEFT - 8, y + 4, label, "end")

    def axis(self) -> Iterator[str]:
        for at_s in self._marks_s:
            yield _text(self._x(at_s), self.bottom + 18, f"{at_s:g} s", "middle")

    def faults(self) -> Iterator[str]:
        """A row for each process that was hit, and further ones where its faults overlap."""
        record = self._record
        rows: dict[tuple[str, int], list[InjectedFault]] = {}
        for one in record.injected:
            for name in one.fault.nodes:
                depth = 0
                while (row := rows.setdefault((name, depth), [])) and row[-1].over_s(name, self._end_s) > one.began_s:
                    depth += 1
                row.append(one)
        others = {name: [(0.0, record.played_s, f"lies: {lie}")] for name, lie in record.plan.liars.items()}
        for attack in record.attacks[1:]:
            began_s = attack["began_s"]
            others.setdefault("attackers", []).append((began_s, began_s + attack["seconds"], attack["attack"]))
        if not (rows or others):
            return
        y = self.bottom + GAP + 5
        yield from self._frame("Faults", ROW * (len(rows) + len(others)) + 6)
        for name, spans in others.items():
            yield _text(LEFT - 8, y + 13, name, "end")
            yield from (self._bar(*span, y, "lie") for span in spans)
            y += ROW
        for name, depth in sorted(rows, key=lambda key: (len(key[0]), key)):
            yield _text(LEFT - 8, y + 13, "" if depth else name, "end")
            for one in rows[name, depth]:
                kind = one.fault.kind
                ended_s = self._end_s if one.ended_s is None else one.ended_s
                colour = "kill" if one.kind.stops else "other"
                if kind in ("pause", "partition", "delay", "throttle", LIE):
                    colour = kind
                yield self._box(
                    one.began_s, one.over_s(name, self._end_s), y, ROW - 4, f"bar pale {colour}", "not yet back"
                )
                label = f"{kind} {one.fault.strength}".rstrip()
                yield self._bar(one.began_s, ended_s, label, y, colour)
            y += ROW

    def _bar(self, from_s: float, to_s: float, label: str, y: float, colour: str) -> str:
        fits = self._x(to_s) - self._x(from_s) > LETTER * len(label) + 8
        box = self._box(from_s, to_s, y, ROW - 4, f"bar {colour}", f"{label}, {from_s:.1f} to {to_s:.1f} s")
        return box + (_text(self._x(from_s) + 6, y + 13, label, "on") if fits else "")

    def heights(self) -> Iterator[str]:
        points: dict[str, list[tuple[float, float]]] = {name: [] for name in self._record.validators}
        for at_s, name, height in self._record.heights:
            points.setdefault(name, []).append((at_s, height))
        curves = {(name, f"node{number % COLOURS}"): points[name] for number, name in enumerate(points)}
        yield from self._curves("Final height", curves)
        for from_s, to_s in self._stalls:
            if self._x(to_s) - self._x(from_s) > 10 * LETTER:
                yield _text(self._x((from_s + to_s) / 2), self.bottom - PANEL + 18, "no quorum", "middle stalled")

    def ballots(self) -> Iterator[str]:
        promised = {one.record_id for one in self._record.requests if one.outcome in ACKNOWLEDGED}
        first_s: dict[bytes, float] = {}
        for one in self._record.requests:
            if one.record_id in promised:
                first_s[one.nullifier] = min(one.started_s, first_s.get(one.nullifier, math.inf))
        sent = [(at_s, count) for count, at_s in enumerate([0.0, *sorted(first_s.values())])]
        curves = {
            ("sent, and acknowledged sooner or later", "other"): sent,
            ("in the tally", "ok"): self._record.counted,
        }
        yield from self._curves("Ballots", curves)

    def _curves(self, title: str, curves: Mapping[tuple[str, str], Points]) -> Iterator[str]:
        """Step lines, by their names and colours."""
        yield from self._frame(title, PANEL, curves if len(curves) <= COLOURS else ())
        values = [value for points in curves.values() for _, value in points] or [0]
        step = int(_step(max(4, max(values) - min(values)), 4))
        low = int(min(values)) // step * step
        high = max(*values, min(values) + 1)

        def y(value: float) -> float:
            return self.bottom - 4 - (PANEL - 12) * (value - low) / (high - low)

        yield from (self._level(y(value), f"{value:,}") for value in range(low, int(high) + 1, step))
        for (name, colour), points in curves.items():
            if pixels := list({round(self._x(at_s)): y(value) for at_s, value in points}.items()):
                steps = "M{} {:.1f}".format(*pixels[0]) + "".join(f"H{x}V{top:.1f}" for x, top in pixels[1:])
                yield f'<path class="curve {colour}" d="{steps}H{RIGHT}"><title>{escape(name)}</title></path>'

    def latencies(self) -> Iterator[str]:
        """A dot for each ballot that was sent, on a logarithmic scale."""
        by_name = dots(self._record)
        yield from self._frame("Latency: how long each request waited", PANEL + 28, [(name, name) for name in by_name])
        highest = math.ceil(max([2, *(_power(one) for requests in by_name.values() for one in requests)]))
        scale = (PANEL + 12) / highest
        for mark in range(highest + 1):
            yield self._level(self.bottom - 8 - scale * mark, f"{10**mark} ms" if mark < 3 else f"{10 ** (mark - 3)} s")
        for name, requests in by_name.items():
            pixels = {
                f"M{self._x(one.started_s):.0f} {self.bottom - 8 - scale * _power(one):.0f}h0" for one in requests
            }
            yield f'<path class="dots {name}" d="{"".join(sorted(pixels))}"/>'
