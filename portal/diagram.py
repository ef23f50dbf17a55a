"""Draws one height of consensus as a space-time diagram: a lane for each validator, and time to the right. Pure.

`drawing` gives the SVG's elements as data, for the pages, which never parse markup. `draw` gives the same as text, for
files. Neither needs a style sheet, a script or an id. Text has the colour of its surroundings, light or dark.
"""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from html import escape
from itertools import accumulate, pairwise
from statistics import median_low
from typing import NamedTuple

from light.following.traces import MESSAGES, Event, MergedTrace

# Lengths are in pixels.
# the widths of the names, of the time between, and of the outcomes
LEFT = 104
PLOT = 690
RIGHT = 206
TOP = 92  # the rounds' headings and the steps' names are above this
FOLD = 84  # a long wait is drawn this wide, at most
FOLD_MS_MIN = 20
CHARACTER = 6.8  # a generous estimate of a character's width
FEW = 7  # with more validators, lanes are narrow, and only the arrows that decide something have heads
COLOURS = {
    "roundChange": "#d97706",
    "proposal": "#a04fe0",
    "prepare": "#2f7fe0",
    "commit": "#12a06a",
    "timeout": "#e0403a",
    "final": "currentColor",
}
_OUTLINES = {  # relative to the mark's place on its lane. The forms differ, so that colours need not be told apart
    "roundChange": "m-5 -6l11 6l-11 6z",
    "proposal": "m-7 -7h14v14h-14z",
    "prepare": "m-4 0a4 4 0 1 0 8 0a4 4 0 1 0 -8 0",
    "commit": "m0 -6l6 6l-6 6l-6 -6z",
    "timeout": "m-5 -7h10l-10 14h10z",
    "final": "m-2 -9h4v18h-4z",
}


class Shape(NamedTuple):
    """An element of SVG. `text` is the content of a <text>, and the tooltip of any other element."""

    tag: str
    attributes: dict[str, str]
    text: str = ""


def _shape(tag: str, text: str = "", **attributes: object) -> Shape:
    shown = {name: f"{round(value, 2):g}" if type(value) is float else str(value) for name, value in attributes.items()}
    return Shape(tag, {name.replace("_", "-"): value for name, value in shown.items()}, text)


def _text(x: float, y: float, text: str, **more: object) -> Shape:
    return _shape("text", text, x=x, y=y, **more)


def _stroke(path: str, colour: str = "currentColor", tip: str = "", **more: object) -> Shape:
    return _shape("path", tip, d=path, fill="none", stroke=colour, **more)


def _mark(kind: str, x: float, y: float, tip: str = "") -> Shape:
    return _shape("path", tip, d=f"M{x:.0f} {y:.0f}{_OUTLINES[kind]}", fill=COLOURS[kind])


def _arrow(x1: float, y1: float, x2: float, y2: float, head: float) -> str:
    line = f"M{x1:.0f} {y1:.0f}L{x2:.0f} {y2:.0f}"
    angle = math.atan2(y2 - y1, x2 - x1)
    if not head:
        return line
    barbs = [f"{x2 - head * math.cos(one):.1f} {y2 - head * math.sin(one):.1f}" for one in (angle - 0.4, angle + 0.4)]
    return f"{line}M{barbs[0]}L{x2:.0f} {y2:.0f}L{barbs[1]}"


def _fitting(width: float, *texts: str) -> str:
    """The first of these texts that fits; else none."""
    return next((text for text in texts if len(text) * CHARACTER <= width), "")


def _duration(ms: int) -> str:
    return f"{ms:,} ms" if ms < 100_000 else f"{ms // 1000:,} s"


class _Axis:
    """Gives each time its x. All time has one scale, except for `folds`: waits that would leave no room for the rest.

    Time is cut at the first act of each step, and around the longest silences. A piece is folded if it is longer than
    all shorter pieces together and than three usual ones, or than the way from the last PROPOSAL to the block; and so
    is each longer piece. A piece is never folded if three usual messages would take as long.
    """

    def __init__(self, trace: MergedTrace, steps: list[Event], left: float, right: float) -> None:
        times = sorted({max(one.time_ms, trace.began_ms) for lane in trace.lanes.values() for one in lane}) or [0]
        flights: defaultdict[str, list[int]] = defaultdict(list)
        for _, event, sent_ms, _ in trace.arrivals:
            if sent_ms is not None:
                flights[event.kind].append(event.time_ms - sent_ms)
        long_ms = max(FOLD_MS_MIN, 3 * min(map(median_low, flights.values()), default=0))
        silences = sorted(pairwise(times), key=lambda pair: pair[0] - pair[1])[:6]
        cuts = {times[0], times[-1], *(max(step.time_ms, times[0]) for step in steps)}
        self.cuts = sorted(cuts.union(*(pair for pair in silences if pair[1] - pair[0] > long_ms)))
        pieces = [end - begin for begin, end in pairwise(self.cuts)]
        ways_ms = [
            final.time_ms - proposal.time_ms
            for final in trace.finals.values()
            if (proposal := trace.proposals.get(final.round))
        ]
        scaled_ms = longest_ms = 0
        for ms in sorted(pieces):
            if ms > max(long_ms, min([max(scaled_ms, 3 * median_low(pieces)), *ways_ms])):
                break
            scaled_ms = scaled_ms + ms
            longest_ms = ms
        self.folds = [pair for pair in pairwise(self.cuts) if pair[1] - pair[0] > longest_ms]
        count = len(self.folds)
        fold = min(FOLD, (right - left) / (count + 4))
        scale = (right - left - fold * count) / max(scaled_ms, 4)
        self._places = list(accumulate((fold if ms > longest_ms else ms * scale for ms in pieces), initial=left))

    def x(self, time_ms: int) -> float:
        at = bisect_right(self.cuts, time_ms) - 1
        if not 0 <= at < len(self.cuts) - 1:
            return self._places[max(at, 0)]
        share = (time_ms - self.cuts[at]) / (self.cuts[at + 1] - self.cuts[at])
        return self._places[at] + share * (self._places[at + 1] - self._places[at])


class _Diagram:
    """The places of everything. Each public method draws one layer."""

    def __init__(self, trace: MergedTrace) -> None:
        self._trace = trace
        self._is_small = len(trace.names) <= FEW
        self._lane = max(22, min(62, 340 // len(trace.names)))
        self._ys = {address: TOP + (at + 0.5) * self._lane for at, address in enumerate(trace.names)}
        self.bottom = TOP + self._lane * len(trace.names)
        self.right = LEFT + PLOT + 70 * min(max(len(trace.rounds) - 4, 0), 12)
        firsts: dict[tuple[str, int], Event] = {}
        for event in trace.acts:
            if event.kind != "prepare" or event.validator != trace.proposer(event.round):  # that goes with its PROPOSAL
                firsts.setdefault((event.kind, event.round), event)
        self._steps = list(firsts.values())
        # The wait for round 0's PROPOSAL began before the first event, and a wait may go on after the last one.
        before = 24 if 0 in trace.proposals else 160
        after = 16 if trace.is_final else 190
        self._axis = _Axis(trace, self._steps, LEFT + before, self.right - after)

    def _since(self, time_ms: int) -> str:
        return _duration(max(0, time_ms - self._trace.began_ms))

    def rounds(self) -> Iterator[Shape]:
        """A band for each round, from when the first validator entered it, and a gap where its PROPOSAL is missing."""
        trace = self._trace
        begins = {0: float(LEFT)}
        deciding = {final.round for final in trace.finals.values()}
        for step in self._steps:
            if step.round > max(begins):
                begins[step.round] = self._axis.x(step.time_ms)
        for round_, (left, right) in zip(begins, pairwise([*begins.values(), self.right]), strict=True):
            proposer = trace.proposer(round_)
            width = max(right - left - 2, 1)
            name = trace.names[proposer]
            is_over = round_ < min(deciding, default=trace.last_round)
            state = "fails" if is_over else "decides" if round_ in deciding else "is needless" if deciding else "waits"
            colour = COLOURS[{"fails": "timeout", "decides": "commit"}.get(state, "roundChange")]
            tip = f"round {round_} {state}; its proposer is {name}"
            yield _shape("rect", tip, x=left, y=0, width=width, height=40, rx=5, fill=colour, opacity=0.16)
            heading = _fitting(width - 14, f"round {round_} {state}", f"round {round_}", str(round_))
            yield _text(left + 6, 16, heading, font_weight="bold")
            yield _text(left + 6, 32, _fitting(width - 4, f"proposer {name}", name))
            if is_over and round_ not in trace.proposals and width > 24:
                y = self._ys[proposer]
                box = f"M{left + 4:.0f} {y - 9:.0f}h{width - 22:.0f}v18h{22 - width:.0f}z"
                yield _shape("path", d=box, fill=COLOURS["proposal"], opacity=0.14)
                yield _stroke(box, COLOURS["proposal"], f"no PROPOSAL of {name}", stroke_dasharray="3 3")
                yield _text(left + 10, y + 4, _fitting(width - 44, "no PROPOSAL", "none"))

    def time(self) -> Iterator[Shape]:
        """The folds, and the times at which steps and folds begin."""
        x = self._axis.x
        y = self.bottom + 4
        yield _stroke(_arrow(LEFT, y, self.right, y, 7), opacity=0.6)
        yield _text(self.right + 10, y + 4, "time since the first event", opacity=0.75)
        for begin, end in self._axis.folds:
            width = x(end) - x(begin)
            took = _duration(end - begin)
            yield _shape("rect", f"{took}, shortened", x=x(begin), y=TOP, width=width, height=y - TOP, opacity=0.07)
            yield _stroke(f"M{x(begin) + width / 2 - 5:.0f} {y + 5}l5 -10m0 10l5 -10")
            label = _fitting(width - 4, f"+{took}", f"+{(end - begin) / 1000:.1f} s")
            yield _text(x(begin) + width / 2, y + 34, label, text_anchor="middle", font_style="italic", opacity=0.75)
        taken: list[tuple[float, float]] = []
        for time_ms in [*(step.time_ms for step in self._steps), *self._axis.cuts] if self._steps else ():
            label = self._since(time_ms)
            half = len(label) * CHARACTER / 2 + 4
            if all(abs(x(time_ms) - place) > half + other for place, other in taken):
                taken.append((x(time_ms), half))
                yield _stroke(f"M{x(time_ms):.0f} {y}v5")
                yield _text(x(time_ms), y + 18, label, text_anchor="middle")

    def steps(self) -> Iterator[Shape]:
        """The name of each step, above its first act. If there is too little room, the last steps get it."""
        free = [math.inf] * 3  # up to where each row is free
        for step in reversed(self._steps):
            x = self._axis.x(step.time_ms)
            name = MESSAGES.get(step.kind, step.kind)
            width = len(name) * (8.5 if name.isupper() else 7.5) + 6
            left = x - width if step.kind == "timeout" else x
            row = next((at for at, end in enumerate(free) if left + width <= end + 0.5), None)
            if row is not None:
                free[row] = left
                y = TOP - 6 - 15 * row
                yield _stroke(f"M{x:.0f} {y - 10}V{self.bottom + 4}", COLOURS[step.kind], opacity=0.3)
                yield _text(left + 4, y, name, fill=COLOURS[step.kind], font_weight="bold", font_size=11)

    def lanes(self) -> Iterator[Shape]:
        """Each validator's name and line, and how the height has ended for it."""
        for address, y in self._ys.items():
            name = self._trace.names[address]
            is_known = address in self._trace.lanes
            yield _text(LEFT - 8, y + 4, _fitting(LEFT - 8, name, "…" + name[-12:]), text_anchor="end")
            yield _stroke(f"M{LEFT} {y:.0f}H{self.right}", opacity=0.3, stroke_dasharray="none" if is_known else "1 5")
            lines = self._outcome(address)[: 3 if self._is_small else 1]
            for at, line in enumerate(lines):
                yield _text(self.right + 10, y + 11 + 14 * at - 7 * len(lines), line, opacity=0.75 if at else 1)

    def _outcome(self, address: str) -> list[str]:
        trace = self._trace
        if final := trace.finals.get(address):
            if len({one.block_hash for one in trace.finals.values()}) > 1:
                return [f"FORK: {str(final.block_hash)[:8]}… is final", f"at {self._since(final.time_ms)}"]
            commits = sum(one.kind == "commit" and one.round == final.round for one in trace.lanes[address])
            return [f"{'final' if commits >= trace.quorum else 'fetched it'} at {self._since(final.time_ms)}"]
        wait = trace.wait(address)
        if wait is None:
            return ["no trace", "away, behind, or restarted"]
        who = _fitting(RIGHT - 10, trace.listed(wait.missing), trace.listed(wait.missing, 2)) or "the others"
        if wait.kind == "proposal":
            return ["is to propose"] if address in wait.missing else ["waits for the PROPOSAL", f"of {who}"]
        return [f"{wait.present} of {wait.needed} {MESSAGES[wait.kind]}s", "waits for more, from", who]

    def arrows(self) -> Iterator[Shape]:
        """An arrow for each message that has arrived. Arrows that look alike share one element."""
        paths: defaultdict[tuple[bool, str, bool], list[str]] = defaultdict(list)
        for receiver, event, sent_ms, completes_quorum in self._trace.arrivals:
            is_bold = completes_quorum or event.kind == "proposal"
            end = self._axis.x(event.time_ms)
            begin = end - 16 if sent_ms is None else min(self._axis.x(sent_ms), end)
            y1 = self._ys[event.validator]
            y2 = self._ys[receiver]
            head = 7 if is_bold or self._is_small else 0
            paths[is_bold, event.kind, sent_ms is None].append(
                _arrow(begin, y1, end, y2 + (4 if y1 > y2 else -4), head)
            )
        faint = min(0.7, 2.8 / len(self._ys))
        for (is_bold, kind, is_guess), arrows in sorted(paths.items()):
            yield _stroke(
                "".join(arrows),
                COLOURS[kind],
                stroke_width=(2 if is_bold else 1) * (1 if self._is_small else 0.55),
                opacity=0.9 if is_bold else faint,
                stroke_dasharray="6 2" if is_guess else "none",
            )

    def losses(self) -> Iterator[Shape]:
        """A dotted line for each message that is missed: a PROPOSAL, or one for which its receiver still waits."""
        trace = self._trace
        paths = defaultdict[str, list[str]](list)
        for receiver, lane in trace.lanes.items():
            got = {event[1:4] for event in lane}
            wait = trace.wait(receiver)
            for event in trace.acts:
                is_awaited = wait is not None and (wait.kind, wait.round) == (event.kind, event.round)
                if (is_awaited or event.kind == "proposal") and event[1:4] not in got:
                    x1 = self._axis.x(event.time_ms)
                    y1 = self._ys[event.validator]
                    y2 = self._ys[receiver]
                    x2 = self.right - 12 if is_awaited else min(x1 + 40, self.right)
                    paths[event.kind].append(_arrow(x1, y1, x2, y2, 0))
                    paths[""].append(f"M{x2 - 4:.0f} {y2 - 4:.0f}l8 8m0 -8l-8 8")
        crosses = dict.fromkeys(paths.pop("", ()))
        for kind, lines in paths.items():
            yield _stroke("".join(lines), COLOURS[kind], stroke_dasharray="2 4", opacity=min(1, 6 / len(self._ys)))
        if crosses:
            yield _stroke("".join(crosses), COLOURS["timeout"], "has not arrived", stroke_width=2)

    def marks(self) -> Iterator[Shape]:
        """A mark for each act. Acts of the same moment stand side by side, in their order."""
        free: dict[str, float] = {}
        for event in self._trace.acts:
            x = self._axis.x(event.time_ms)
            x = min(max(x, free.get(event.validator, 0)), x + 22)
            free[event.validator] = x + 11
            what = f"sends {MESSAGES[event.kind]}" if event.kind in MESSAGES else event.kind
            tip = f"{self._since(event.time_ms)}, round {event.round}, {self._trace.names[event.validator]}: {what}"
            yield _mark(event.kind, x, self._ys[event.validator], tip)

    def conflicts(self) -> Iterator[Shape]:
        """If a round has PROPOSALs of different blocks: which of them each validator got."""
        seen: defaultdict[int, defaultdict[str, list[Event]]] = defaultdict(lambda: defaultdict(list))
        for address, lane in self._trace.lanes.items():
            for event in lane:
                if event.kind == "proposal":
                    seen[event.round][address].append(event)
        for by_lane in seen.values():
            if len({event.block_hash for events in by_lane.values() for event in events}) > 1:
                for address, events in by_lane.items():
                    label = "block " + " and ".join(f"{str(event.block_hash)[:8]}…" for event in events[:2])
                    x = self._axis.x(events[0].time_ms) + 8
                    y = self._ys[address] - 9
                    yield _text(x, y, label, fill=COLOURS["timeout"], font_weight="bold")

    def legend(self) -> Iterator[Shape]:
        """The meaning of the signs, and whose word this is."""
        trace = self._trace
        x = float(LEFT)
        y = self.bottom + 64
        yield _text(LEFT - 8, 16, "height", text_anchor="end")
        yield _text(LEFT - 8, 32, str(trace.height), text_anchor="end", font_weight="bold")
        for kind in ("timeout", *MESSAGES, "final"):
            label = f"sends {MESSAGES[kind]}" if kind in MESSAGES else kind
            yield _mark(kind, x + 7, y - 4)
            yield _text(x + 20, y, label)
            x += 40 + len(label) * 7.4
        lines = (
            f"Arrows are messages. Bold: a PROPOSAL, or the one that completes a quorum ({trace.quorum} of "
            f"{len(trace.names)}, with one’s own). Dotted: it has not arrived.",
            "Dashed: sent at an unknown time. Grey: a long wait, shortened. Each lane is that validator’s own word.",
        )
        for at, line in enumerate(lines):
            yield _text(LEFT, y + 22 + 17 * at, line, opacity=0.75)


def drawing(trace: MergedTrace) -> list[Shape]:
    """The <svg> element, followed by its children."""
    one = _Diagram(trace)
    width = one.right + RIGHT
    height = one.bottom + 112
    root = _shape(
        "svg",
        viewBox=f"0 0 {width} {height}",
        width=width,
        height=height,
        role="img",
        aria_label=f"Space-time diagram of consensus at height {trace.height}",
        fill="currentColor",
        font_family="system-ui, sans-serif",
        font_size=12,
    )
    layers = one.time, one.lanes, one.rounds, one.steps, one.losses, one.arrows, one.marks, one.conflicts, one.legend
    return [root, *(shape for layer in layers for shape in layer() if shape.text or shape.tag != "text")]


def draw(trace: MergedTrace) -> str:
    """The diagram as an <svg> element, for HTML or for a file of its own."""

    def opening(shape: Shape) -> str:
        return f"<{shape.tag}" + "".join(f' {name}="{escape(value)}"' for name, value in shape.attributes.items())

    root, *shapes = drawing(trace)
    lines = [f'{opening(root)} xmlns="http://www.w3.org/2000/svg">']
    for shape in shapes:
        content = f"<title>{escape(shape.text)}</title>" if shape.text and shape.tag != "text" else escape(shape.text)
        lines.append(f"{opening(shape)}>{content}</{shape.tag}>")
    return "\n".join([*lines, "</svg>"])
