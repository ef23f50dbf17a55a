"""Takes the validators' traces while a run goes on, and keeps figures of every height and the traces of a few."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from light.following.traces import MergedTrace, merge

SLOWEST = 3
OPEN_MAX = 64  # so many of the newest heights still take traces; so do those that are kept

Events = dict[str, list[dict[str, Any]]]  # a validator's address → its events, as `poa_getTrace` gives them


class HeightFigures(NamedTuple):
    """One height, with the duration of its `MergedTrace`.

    `messages` counts those of consensus that the validators received. `round` is None if it never became final.
    """

    duration_ms: int
    height: int
    round: int | None
    messages: int


class TracedHeights:
    """The heights from `first` on. `names_at(height)` maps the address (0x-hex) of each validator to its name.

    A height in `marked` is shown whatever its duration, with that reason.
    """

    def __init__(self, names_at: Callable[[int], Mapping[str, str]], first: int = 0) -> None:
        self._names_at = names_at
        self._events: dict[int, Events] = {}
        self.first = first
        self._figures: dict[int, HeightFigures] = {}
        self._changed: set[int] = set()  # heights whose figures are out of date
        self.marked: dict[int, str] = {}

    def add(self, address: str, trace: Mapping[str, Any] | None) -> None:
        """Take a response of `poa_getTrace`. It adds to that validator's earlier ones, which a restart has erased."""
        if trace is None or not trace["events"]:
            return
        height = int(trace["height"], 16)
        is_dropped = height in self._figures and height not in self._events
        if height < self.first or is_dropped or address not in self._names_at(height):
            return
        events = self._events.setdefault(height, {})
        known = events.setdefault(address, [])
        seen = {tuple(event.values()) for event in known}
        known.extend(event for event in trace["events"] if tuple(event.values()) not in seen)
        self._changed.add(height)
        if len(self._events) > 2 * OPEN_MAX:
            kept = {*self._chosen(), *sorted(self._events)[-OPEN_MAX:]}
            self._events = {height: events for height, events in self._events.items() if height in kept}

    def figures(self) -> list[HeightFigures]:
        """The figures of every height that has a trace."""
        self._measure()
        return list(self._figures.values())

    def slowest(self) -> list[HeightFigures]:
        """The slowest heights, the slowest first."""
        return self._measure()[:SLOWEST]

    def shown(self) -> list[tuple[str, MergedTrace]]:
        """The marked heights, the slowest, one with a round change and an ordinary one, each with the reason."""
        return [(why, self._merged(height)) for height, why in self._chosen().items()]

    def _chosen(self) -> dict[int, str]:
        ranked = self._measure()
        chosen = {height: why for height, why in self.marked.items() if height in self._events}
        for place, one in enumerate(ranked[:SLOWEST]):
            chosen.setdefault(one.height, "among the slowest" if place else "the slowest")
        # A trace begins with the timeout if no PROPOSAL came, so such a height may look quick.
        if changed := [one for one in ranked if one.round]:
            chosen.setdefault(changed[0].height, "the slowest with a round change")
        if smooth := [one for one in ranked if one.round == 0]:
            chosen.setdefault(smooth[len(smooth) // 2].height, "an ordinary one, to compare")
        return chosen

    def _merged(self, height: int) -> MergedTrace:
        responses = {one: {"height": hex(height), "events": events} for one, events in self._events[height].items()}
        return merge(height, self._names_at(height), responses)

    def _measure(self) -> list[HeightFigures]:
        """Update all figures. Returns those of the heights whose traces are still held, the slowest first."""
        while self._changed:
            trace = self._merged(self._changed.pop())
            round_ = min((event.round for event in trace.finals.values()), default=None)
            self._figures[trace.height] = HeightFigures(trace.duration_ms, trace.height, round_, len(trace.arrivals))
        return sorted((self._figures[height] for height in self._events), reverse=True)
