"""The methods that count ranked and scored ballots: Schulze, Scottish STV and Bloc STAR. All in whole numbers.

Each takes `Ballots`: the valid ballots of one question that are not blank. Options are known by their numbers, from 0.
`among` are the options that take part, by default all. docs/reference/counting-methods.md states the rules.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import sha256
from typing import NamedTuple

Ballots = Mapping[bytes, int]  # a row of marks, one for each option -> the weight of all ballots with that row
Table = list[list[int]]  # table[a][b] is the weight that prefers option a to option b

VOTE = 100_000  # STV counts in units of 0.00001 votes
_LANE_BITS = 64


def lot_order(ballots: Ballots, options: int) -> list[int]:
    """The options in the order in which the lot favours them.

    The seed is the SHA-256 of all different rows in ascending order, each followed by its weight in eight bytes,
    big-endian. The options are sorted by SHA-256(seed ‖ the option's number in one byte).
    """
    seed = sha256(b"".join(row + ballots[row].to_bytes(8, "big") for row in sorted(ballots))).digest()
    return sorted(range(options), key=lambda option: sha256(seed + bytes([option])).digest())


def preferences(row: bytes) -> list[int]:
    """The options that a row of ranks names, the best first."""
    return sorted(range(len(row)), key=row.__getitem__)[row.count(0) :]


def _pairs(rows: Iterable[tuple[bytes, int]], options: int, *, least: int) -> Table:
    """For each pair of options, the weight of the rows that give the first a higher mark. Marks below `least` are out.

    A line of the table is summed as one large number with a lane for each option, which is ten times as fast.
    """
    lanes, lines = [1 << _LANE_BITS * option for option in range(options)], [0] * options
    for row, weight in rows:
        lower = so_far = 0
        level = least
        for option in sorted(range(options), key=row.__getitem__):
            if (mark := row[option]) > level:
                lower, level = so_far, mark
            if mark >= least:
                lines[option] += lower
                so_far += weight * lanes[option]
    return [[(line >> _LANE_BITS * other) % (1 << _LANE_BITS) for other in range(options)] for line in lines]


# --- Schulze -----------------------------------------------------------------------------------------------------

_RANKS_AS_MARKS = bytes([0, *range(255, 0, -1)])  # the better the rank, the higher the mark; no rank is the lowest


class Schulze(NamedTuple):
    """`order` has groups of options that tie, the best first. `beats` has each (a, b) where a's path is stronger."""

    order: list[list[int]]
    beats: set[tuple[int, int]]

    def seated(self, seats: int) -> tuple[list[int], list[int]]:
        """The options that win however the ties are broken, the best first; and those that may win."""
        among = [one for group in self.order for one in group]
        sure = [a for a in among if len(among) - sum((a, b) in self.beats for b in among) <= seats]
        return sure, [a for a in sorted(among) if a not in sure and sum((b, a) in self.beats for b in among) < seats]


def pairs_of_ranks(ballots: Ballots, options: int, *, ignores_unranked: bool) -> Table:
    """Compare ranks. An option without one is below all ranked ones, or with `ignores_unranked` compared with none."""
    rows = ((row.translate(_RANKS_AS_MARKS), weight) for row, weight in ballots.items())
    return _pairs(rows, options, least=int(ignores_unranked))


def schulze(pairs: Table, among: Sequence[int] | None = None) -> Schulze:
    """Schulze's method with winning votes (Social Choice and Welfare 36, 2011). It draws no lots.

    Each group of the order has the options that no remaining option beats by a stronger path.
    """
    options = range(len(pairs))
    left = list(options if among is None else among)
    paths = [[pairs[a][b] if pairs[a][b] > pairs[b][a] else 0 for b in options] for a in options]
    for via in left:
        for a in left:
            paths[a] = [max(paths[a][b], min(paths[a][via], paths[via][b])) for b in options]
    order, beats = [], {(a, b) for a in left for b in left if paths[a][b] > paths[b][a]}
    while left:
        order.append([a for a in left if all(paths[a][b] >= paths[b][a] for b in left)])
        left = [a for a in left if a not in order[-1]]
    return Schulze(order, beats)


# --- STV ---------------------------------------------------------------------------------------------------------


class Stage(NamedTuple):
    """A stage of an STV count: the first preferences, or the transfer of one surplus or of one excluded option's votes.

    `totals` has each option's votes at its end, in units of 1 / `VOTE`. `elected` are the options that it elected, the
    highest total first. `lot` says whether the lot chose the option whose votes are transferred.
    """

    totals: tuple[int, ...]
    elected: tuple[int, ...]
    surplus_of: int | None = None
    excluded: int | None = None
    lot: bool = False


class Stv(NamedTuple):
    """The quota in whole votes, and the stages of the count."""

    quota: int
    stages: list[Stage]


def stv(ballots: Ballots, options: int, seats: int, among: Sequence[int] | None = None) -> Stv:
    """The single transferable vote by rules 45 to 52 of the Scottish Local Government Elections Order 2007, schedule 1.

    A ballot with the weight w counts as w ballot papers. The papers of the last excluded option are transferred too,
    as in the councils' published counts; that cannot change who is elected.
    """
    quota = sum(ballots.values()) // (seats + 1) + 1  # rule 46
    count, lot = _Parcels(options), lot_order(ballots, options)
    if among is not None:
        count.continuing, seats = set(among), min(seats, len(among))
    count.transfer((bytes(preferences(row)), VOTE, weight) for row, weight in ballots.items())  # rule 45
    stages: list[Stage] = []
    stage, totals = Stage((), ()), count.totals
    while True:
        elected = [one for one in count.continuing if totals[one] >= quota * VOTE]  # rule 47
        if len(count.continuing) == seats:  # rule 52
            elected = list(count.continuing)
        elected.sort(key=lambda one: (-totals[one], one))
        stages.append(stage._replace(totals=tuple(totals), elected=tuple(elected)))
        count.continuing.difference_update(elected)
        seats -= len(elected)
        if not seats:
            return Stv(quota, stages)
        if above := [one for one in range(options) if totals[one] > quota * VOTE]:  # rules 48 and 49
            source, by_lot = _choose(max, above, stages, lot)
            total, totals[source] = totals[source], quota * VOTE
            surplus = total - totals[source]
            count.transfer((rest, surplus * value // total, papers) for rest, value, papers in count.take(source))
            stage = Stage((), (), surplus_of=source, lot=by_lot)
        else:  # rules 50 and 51
            source, by_lot = _choose(min, count.continuing, stages, lot[::-1])
            count.continuing.remove(source)
            totals[source] = 0
            count.transfer(count.take(source))
            stage = Stage((), (), excluded=source, lot=by_lot)


_Papers = tuple[bytes, int, int]  # equal ballot papers: their preferences, the value of each, and their number


class _Parcels:
    """The ballot papers that each option has received, and the votes that it is credited with."""

    def __init__(self, options: int) -> None:
        self.continuing, self.totals = set(range(options)), [0] * options
        self._parcels: list[list[_Papers]] = [[] for _ in range(options)]

    def take(self, option: int) -> list[_Papers]:
        taken, self._parcels[option] = self._parcels[option], []
        return taken

    def transfer(self, parcel: Iterable[_Papers]) -> None:
        """Give papers to their next available preference. Those without one are not transferable."""
        out = bytes(set(range(len(self.totals))) - self.continuing)
        for wanted, value, papers in parcel:
            if rest := wanted.lstrip(out):
                self.totals[rest[0]] += value * papers
                self._parcels[rest[0]].append((rest, value, papers))


def _choose(
    extreme: Callable[[Iterable[int]], int], among: Iterable[int], stages: Sequence[Stage], lot: Sequence[int]
) -> tuple[int, bool]:
    """The option with the highest, or lowest, total; and whether it took the lot. Earlier stages break a tie."""
    tied = list(among)
    for stage in reversed(stages):
        total = extreme(stage.totals[one] for one in tied)
        tied = [one for one in tied if stage.totals[one] == total]
    return min(tied, key=lot.index), len(tied) > 1


# --- STAR --------------------------------------------------------------------------------------------------------


class Runoff(NamedTuple):
    """How one seat was filled. `preferred` is the weight that scored each of the `finalists` above the other.

    The last option that remains is the only finalist. `lot` says whether the lot chose a finalist or the winner.
    """

    finalists: tuple[int, ...]
    preferred: tuple[int, ...]
    winner: int
    lot: bool


class Star(NamedTuple):
    """Each option's total score, and a run-off for each seat."""

    scores: list[int]
    runoffs: list[Runoff]


def star(ballots: Ballots, options: int, seats: int, highest: int, among: Sequence[int] | None = None) -> Star:
    """Bloc STAR, with the Official Tiebreaker Protocol (https://www.starvoting.org/ties). `highest` is the top score.

    For each seat, the two highest totals among the remaining options meet in a run-off. A tie of totals eliminates
    those who lose the most match-ups among the tied, again and again; a tied run-off goes to the higher total. Then
    the weight that gave the top score decides, and then the lot.
    """
    pairs, lot = _pairs(ballots.items(), options, least=0), lot_order(ballots, options)
    left = list(range(options) if among is None else among)
    given: list[Counter[int]] = [Counter() for _ in range(options)]
    for row, weight in ballots.items():
        for counter, score in zip(given, row, strict=True):
            counter[score] += weight
    scores = [sum(score * weight for score, weight in counter.items()) for counter in given]
    tops = [counter[highest] for counter in given]
    runoffs = []
    for _ in range(min(seats, len(left))):
        finalists, by_lot = _finalists(left, scores, pairs, tops, lot)
        preferred = {one: sum(pairs[one][other] for other in finalists) for one in finalists}
        merits = {one: (preferred[one], scores[one], tops[one]) for one in finalists}
        best = [one for one in finalists if merits[one] == max(merits.values())]
        winner = min(best, key=lot.index)
        runoffs.append(Runoff(tuple(finalists), tuple(preferred.values()), winner, by_lot or len(best) > 1))
        left.remove(winner)
    return Star(scores, runoffs)


def _finalists(
    left: list[int], scores: Sequence[int], pairs: Table, tops: Sequence[int], lot: Sequence[int]
) -> tuple[list[int], bool]:
    """The two options that advance, the higher total first; and whether it took the lot."""
    through, tied = best_of(left, scores, 2)
    while tied:
        losses = {one: sum(pairs[other][one] > pairs[one][other] for other in tied) for one in tied}
        kept = [one for one in tied if losses[one] < max(losses.values())]
        if not kept:
            break
        if len(through) + len(kept) > 2:
            tied = kept
        else:
            through += kept
            tied = [one for one in tied if one not in kept] if len(through) < 2 else []
    if tied:
        more, tied = best_of(tied, tops, 2 - len(through))
        through += more
    return (through + sorted(tied, key=lot.index))[:2], bool(tied)


def best_of(among: list[int], merits: Sequence[int], places: int) -> tuple[list[int], list[int]]:
    """The options that are sure of one of so many places, the best first; and those that tie for the other places."""
    ranked = sorted(among, key=lambda one: -merits[one])
    first_out = merits[ranked[places]] if places < len(ranked) else -1
    sure = [one for one in ranked if merits[one] > first_out]
    return sure, [one for one in ranked if merits[one] == first_out] if len(sure) < places else []
