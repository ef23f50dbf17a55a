"""Checks a network's guarantees by comparing the responses that clients received with the validators' disks.

A history lists all requests of all clients, each with its start, end and outcome. A disk is the database of one
validator, read while the validator is stopped. Times are seconds on one clock; heights are block numbers.
"""

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, chain, zip_longest
from typing import Literal, NamedTuple

# The outcome of a request:
#   ok       the record is final
#   pending  the gateway has acknowledged the record
#   replaced the chain has seen the ballot, but a later one of its voter counts
#   refused  the record will not be counted
#   absent   the network does not have the record
#   unknown  the request got no response, or a response that promises nothing (429, 5xx)
Outcome = Literal["ok", "pending", "replaced", "refused", "absent", "unknown"]
ACKNOWLEDGED: tuple[Outcome, ...] = ("ok", "pending", "replaced")


@dataclass(frozen=True, slots=True)
class ReceiptPlace:
    """The place of a ballot on the chain, according to its receipt."""

    transaction_hash: bytes
    block_number: int
    block_hash: bytes
    index: int


@dataclass(frozen=True, slots=True)
class BallotRequest:
    """One request about one ballot: a submission, or a query of its status. Only the outcome `ok` has a `place`.

    `content` is the ballot's marks. `gateway` is the number of the gateway that was asked, from 0.
    """

    kind: Literal["submit", "ask"]
    record_id: bytes
    nullifier: bytes
    content: bytes
    started_s: float
    ended_s: float
    outcome: Outcome
    place: ReceiptPlace | None = None
    detail: str = ""
    gateway: int = 0


@dataclass(frozen=True, slots=True)
class TallyRead:
    """One reading of the tally: the count of each option, and the block at which they were counted."""

    started_s: float
    ended_s: float
    block_number: int
    block_hash: bytes
    counts: tuple[int, ...]
    gateway: int = 0
    stale: bool = False


ItemKind = Literal["election", "ballot", "anchor"]


@dataclass(frozen=True, slots=True)
class Sighting:
    """A gateway's word on an item: that it `is_known`, or that there is no such item.

    `block_number` is set if the gateway has confirmed the item in that block. A ballot's `id` is its record id (0x…).
    """

    kind: ItemKind
    id: str
    started_s: float
    ended_s: float
    is_known: bool
    block_number: int | None = None
    gateway: int = 0


class LoggedAnchor(NamedTuple):
    """A Merkle root in the log of one validator."""

    batch_id: bytes
    merkle_root: bytes


@dataclass(frozen=True, slots=True)
class AnchorRequest:
    """One request to anchor a Merkle root, and its outcome."""

    anchor: LoggedAnchor
    started_s: float
    ended_s: float
    outcome: Outcome


class LoggedBallot(NamedTuple):
    """A ballot in the log of one validator."""

    nullifier: bytes
    record_id: bytes
    content: bytes
    block_number: int
    transaction_hash: bytes
    cast_at: int = 0


@dataclass(frozen=True, slots=True)
class DiskContents:
    """The data read from one validator's disk.

    It includes the block hashes by height, the election's ballots in log order, the contract's tally, and the anchors.
    """

    name: str
    hashes: tuple[bytes, ...]
    ballots: tuple[LoggedBallot, ...]
    counts: tuple[int, ...]
    problems: tuple[str, ...] = ()  # found while reading the disk
    anchors: tuple[LoggedAnchor, ...] = ()


class Violation(NamedTuple):
    """A rule that was broken, and where."""

    rule: str
    detail: str


ViolationDetails = Iterator[str]
NO_DISK = "no disk was read"
STORED_ONCE = "an acknowledged ballot is on each disk exactly once"
REFUSED_ABSENT = "a refused ballot is on no disk"
FRESH_TALLIES = "a tally that is not stale has every block that any gateway had shown"
TRUE_ABSENCES = "nothing in a block that any gateway had shown is called unknown"


def check(
    requests: Sequence[BallotRequest],
    tallies: Sequence[TallyRead],
    disks: Sequence[DiskContents],
    anchors: Sequence[AnchorRequest] = (),
    sightings: Sequence[Sighting] = (),
    *,
    revote: bool = False,
) -> list[Violation]:
    """All violations of all rules; the list is empty if there are none. With `revote`, voters may vote again."""
    by_gateway = [[one for one in tallies if one.gateway == number] for number in {one.gateway for one in tallies}]
    sightings = [*sightings, *_sightings_in(requests)]
    shown = _ShownBlocks([*tallies, *sightings])
    rules: list[tuple[str, ViolationDetails]] = [
        ("each disk can be read and is consistent", _check_readable(disks)),
        ("all validators have the same chain", _check_same_chain(disks)),
        ("each voter and each record counts once", _check_unique(disks, revote)),
        ("a voter's last ballot counts", _check_last_counts(requests, disks) if revote else iter(())),
        ("the tally matches the ballots in the log", _check_tally(disks)),
        ("every ballot on a disk was sent by a client", _check_sent(requests, disks)),
        (STORED_ONCE, _check_acknowledged(requests, disks)),
        ("an acknowledged anchor is on each disk exactly once", _check_anchors(anchors, disks)),
        (REFUSED_ABSENT, _check_refused(requests, disks)),
        ("a receipt names the record's place on the chain", _check_receipts(requests, disks)),
        ("no answer contradicts an earlier acknowledgement", _check_never_denied(requests)),
        ("a new ballot never lands in an earlier block than a confirmed one", _check_order(requests, disks)),
        ("tallies never fall", chain(*(_check_tallies_grow(one, revote) for one in by_gateway))),
        ("a reported tally matches the ballots up to its block", _check_reported_tallies(tallies, disks)),
        (FRESH_TALLIES, _check_fresh_tallies(tallies, shown)),
        (TRUE_ABSENCES, _check_absences(sightings, disks, shown)),
    ]
    return [Violation(rule, detail) for rule, details in rules for detail in details]


def count_lost(
    requests: Sequence[BallotRequest], anchors: Sequence[AnchorRequest], disks: Sequence[DiskContents]
) -> int:
    """The number of acknowledged ballots and anchors that a disk lacks or has twice, summed over all disks."""
    return sum(1 for _ in chain(_check_acknowledged(requests, disks), _check_anchors(anchors, disks)))


def _short(data: bytes) -> str:
    return f"0x{data.hex()[:16]}…"


def _check_readable(disks: Sequence[DiskContents]) -> ViolationDetails:
    if not disks:
        yield NO_DISK
    for disk in disks:
        for problem in disk.problems:
            yield f"{disk.name}: {problem}"


def _check_same_chain(disks: Sequence[DiskContents]) -> ViolationDetails:
    """All disks have the same block at each height. Only the last blocks may be missing on some disks."""
    for disk in disks[1:]:
        first = disks[0]
        for height, (one, other) in enumerate(zip(first.hashes, disk.hashes, strict=False)):
            if one != other:
                yield f"height {height}: {first.name} has block {_short(one)}, but {disk.name} has {_short(other)}"
                break  # all later blocks differ, too


def _check_unique(disks: Sequence[DiskContents], revote: bool) -> ViolationDetails:
    for disk in disks:
        for what, values in (
            ("voter", Counter(ballot.nullifier for ballot in disk.ballots if not revote)),
            ("record", Counter(ballot.record_id for ballot in disk.ballots)),
        ):
            for value, count in values.items():
                if count > 1:
                    yield f"{disk.name}: {what} {_short(value)} is in the log {count} times"


def _check_last_counts(requests: Sequence[BallotRequest], disks: Sequence[DiskContents]) -> ViolationDetails:
    """No acknowledged ballot was first sent after the time of its voter's counted ballot was fixed.

    That time is fixed once the chain is known to have seen the ballot, or once every submission of it is acknowledged.
    A submission without a response may still get its time much later, so it fixes nothing.
    """
    begun: dict[bytes, float] = defaultdict(lambda: math.inf)
    seen: dict[bytes, float] = defaultdict(lambda: math.inf)
    answered: dict[bytes, float] = defaultdict(float)
    acknowledged: dict[bytes, set[bytes]] = defaultdict(set)
    for request in requests:
        id_ = request.record_id
        if request.kind == "submit":
            begun[id_] = min(begun[id_], request.started_s)
            answered[id_] = max(answered[id_], math.inf if request.outcome == "unknown" else request.ended_s)
        if request.outcome in ("ok", "replaced"):
            seen[id_] = min(seen[id_], request.ended_s)
        if request.outcome in ACKNOWLEDGED:
            acknowledged[request.nullifier].add(id_)
    replaced = {request.record_id for request in requests if request.outcome == "replaced"}
    for disk in disks:
        last: dict[bytes, LoggedBallot] = {}
        for ballot in disk.ballots:
            if ballot.nullifier in last and ballot.cast_at <= last[ballot.nullifier].cast_at:
                yield f"{disk.name}: record {_short(ballot.record_id)} replaced a ballot that was not cast before it"
            last[ballot.nullifier] = ballot
        for voter, ballot in last.items():
            counts = f"{disk.name}: record {_short(ballot.record_id)} counts"
            if ballot.record_id in replaced:
                yield f"{counts}, but was reported as replaced"
            fixed_s = min(seen[ballot.record_id], answered[ballot.record_id])
            for later in (one for one in acknowledged[voter] if fixed_s < begun[one]):
                yield f"{counts}, but its voter sent record {_short(later)} after it, at {begun[later]:.3f} s"


class _Count:
    """Adds up the marks of each voter's last ballot."""

    def __init__(self, options: int) -> None:
        self.counts = (0,) * options
        self._last: dict[bytes, bytes] = {}

    def add(self, ballots: Iterable[LoggedBallot]) -> tuple[int, ...]:
        """Count the next ballots of the log, and return the count of each option."""
        for ballot in ballots:
            before = self._last.get(ballot.nullifier, b"")
            self._last[ballot.nullifier] = ballot.content
            marks = zip_longest(self.counts, ballot.content, before, fillvalue=0)
            self.counts = tuple(count + new - old for count, new, old in marks)
        return self.counts


def _check_tally(disks: Sequence[DiskContents]) -> ViolationDetails:
    for disk in disks:
        counts = _Count(len(disk.counts)).add(disk.ballots)
        if counts != disk.counts:
            yield f"{disk.name}: the contract's tally is {disk.counts}, but the ballots in the log add up to {counts}"


def _check_sent(requests: Sequence[BallotRequest], disks: Sequence[DiskContents]) -> ViolationDetails:
    sent = {(request.nullifier, request.record_id, request.content) for request in requests if request.kind == "submit"}
    for disk in disks:
        for ballot in disk.ballots:
            if (ballot.nullifier, ballot.record_id, ballot.content) not in sent:
                yield f"{disk.name}: nobody sent record {_short(ballot.record_id)} with content {ballot.content.hex()}"


def _check_acknowledged(requests: Sequence[BallotRequest], disks: Sequence[DiskContents]) -> ViolationDetails:
    """Each disk has every ballot that was acknowledged.

    A `pending` or `replaced` ballot may be missing if another ballot of the same voter was recorded instead.
    """
    told = {request.record_id: request for request in requests if request.outcome in ACKNOWLEDGED}
    told |= {request.record_id: request for request in requests if request.outcome == "ok"}
    for disk in disks:
        records = Counter(ballot.record_id for ballot in disk.ballots)
        voters = {ballot.nullifier for ballot in disk.ballots}
        for record_id, request in told.items():
            if records[record_id] == 1 or (request.outcome != "ok" and request.nullifier in voters):
                continue
            yield (
                f"{disk.name}: record {_short(record_id)} got the answer `{request.outcome}` at "
                f"{request.ended_s:.3f} s, but is stored {records[record_id]} times instead of once"
            )


def _check_anchors(requests: Sequence[AnchorRequest], disks: Sequence[DiskContents]) -> ViolationDetails:
    for disk in disks:
        counts = Counter(disk.anchors)
        for request in requests:
            if request.outcome in ACKNOWLEDGED and counts[request.anchor] != 1:
                yield (
                    f"{disk.name}: batch {_short(request.anchor.batch_id)} got the answer `{request.outcome}` at "
                    f"{request.ended_s:.3f} s, but is stored {counts[request.anchor]} times instead of once"
                )


def _check_refused(requests: Sequence[BallotRequest], disks: Sequence[DiskContents]) -> ViolationDetails:
    refused = {request.record_id: request for request in requests if request.outcome == "refused"}
    for disk in disks:
        for ballot in disk.ballots:
            if (request := refused.get(ballot.record_id)) is not None:
                yield (
                    f"{disk.name}: record {_short(ballot.record_id)} was refused at {request.ended_s:.3f} s "
                    f"({request.detail}), but is in block {ballot.block_number}"
                )


def _check_receipts(requests: Sequence[BallotRequest], disks: Sequence[DiskContents]) -> ViolationDetails:
    for request in requests:
        if request.outcome != "ok":
            continue
        place = request.place
        if place is None:
            yield f"record {_short(request.record_id)} was confirmed at {request.ended_s:.3f} s without a receipt"
            continue
        for disk in disks:
            wrong = _misplaced(request.record_id, place, disk)
            if wrong:
                yield f"{disk.name}: record {_short(request.record_id)}: {wrong}"


def _misplaced(record_id: bytes, place: ReceiptPlace, disk: DiskContents) -> str:
    if not 0 <= place.block_number < len(disk.hashes):
        return f"the receipt names block {place.block_number}, but the chain ends at {len(disk.hashes) - 1}"
    if disk.hashes[place.block_number] != place.block_hash:
        return f"the receipt's hash of block {place.block_number} differs from the chain's"
    if not 0 <= place.index < len(disk.ballots) or disk.ballots[place.index].record_id != record_id:
        return f"the log has another record, or none, at the receipt's index {place.index}"
    ballot = disk.ballots[place.index]
    if (ballot.block_number, ballot.transaction_hash) != (place.block_number, place.transaction_hash):
        return f"the record is in block {ballot.block_number}, but not in the transaction that the receipt names"
    return ""


def _check_never_denied(requests: Sequence[BallotRequest]) -> ViolationDetails:
    """An acknowledged record is never reported as `absent` later. A final record is never `refused` later.

    Only the gateway that has acknowledged a record must know it: another one cannot see that gateway's journal.
    """
    acknowledged: dict[tuple[bytes, int], float] = {}
    final: dict[bytes, float] = {}
    for request in requests:
        if request.outcome in ACKNOWLEDGED:
            key = request.record_id, request.gateway
            acknowledged[key] = min(acknowledged.get(key, request.ended_s), request.ended_s)
        if request.outcome == "ok":
            final[request.record_id] = min(final.get(request.record_id, request.ended_s), request.ended_s)
    for request in requests:
        since = {
            "absent": acknowledged.get((request.record_id, request.gateway)),
            "refused": final.get(request.record_id),
        }
        known_s = since.get(request.outcome)
        if known_s is not None and known_s < request.started_s:
            yield (
                f"record {_short(request.record_id)} was acknowledged at {known_s:.3f} s, but a request sent at "
                f"{request.started_s:.3f} s got the answer `{request.outcome}` ({request.detail})"
            )


def _check_order(requests: Sequence[BallotRequest], disks: Sequence[DiskContents]) -> ViolationDetails:
    """If ballot A was confirmed before ballot B was first sent, then B is not in an earlier block than A."""
    begun: dict[bytes, float] = {}
    for request in requests:
        if request.kind == "submit":
            begun[request.record_id] = min(begun.get(request.record_id, request.started_s), request.started_s)
    confirmed = sorted(
        (request.ended_s, request.place.block_number, request.record_id)
        for request in requests
        if request.outcome == "ok" and request.place is not None
    )
    for disk in disks:
        blocks = {ballot.record_id: ballot.block_number for ballot in disk.ballots}
        position = 0
        highest = -1
        holder = b""
        for record_id, started_s in sorted(begun.items(), key=lambda item: item[1]):
            while position < len(confirmed) and confirmed[position][0] < started_s:
                if confirmed[position][1] > highest:
                    _, highest, holder = confirmed[position]
                position += 1
            block = blocks.get(record_id)
            if block is not None and block < highest:
                yield (
                    f"{disk.name}: record {_short(record_id)} is in block {block}, but when it was first sent (at "
                    f"{started_s:.3f} s), record {_short(holder)} was already confirmed in the later block {highest}"
                )


def _check_tallies_grow(tallies: Sequence[TallyRead], revote: bool) -> ViolationDetails:
    """If reading A ended before reading B began, then B shows neither lower counts nor a lower height than A.

    With `revote`, voters move between options, so only the sum of the counts must not fall.
    """
    if revote:
        tallies = [replace(tally, counts=(sum(tally.counts),)) for tally in tallies]
    by_end = sorted(tallies, key=lambda tally: tally.ended_s)
    most: list[int] = []
    height = -1
    position = 0
    for tally in sorted(tallies, key=lambda tally: tally.started_s):
        while position < len(by_end) and by_end[position].ended_s < tally.started_s:
            earlier = by_end[position]
            most = [max(pair) for pair in zip_longest(most, earlier.counts, fillvalue=0)]
            height = max(height, earlier.block_number)
            position += 1
        shrunk = len(tally.counts) < len(most)
        if shrunk or any(now < before for now, before in zip(tally.counts, most, strict=False)):
            yield f"at {tally.started_s:.3f} s, the tally fell from {tuple(most)} to {tally.counts}"
        if tally.block_number < height:
            yield f"at {tally.started_s:.3f} s, the tally went back from block {height} to block {tally.block_number}"


def _check_reported_tallies(tallies: Sequence[TallyRead], disks: Sequence[DiskContents]) -> ViolationDetails:
    """Each disk agrees with every tally that clients read. At least one disk must have the tally's block."""
    longest = max((len(disk.hashes) for disk in disks), default=0)
    for disk in disks:
        ballots: dict[int, list[LoggedBallot]] = defaultdict(list)
        for ballot in disk.ballots:
            ballots[ballot.block_number].append(ballot)
        counted = _Count(len(disk.counts))
        height = -1
        for tally in sorted(tallies, key=lambda tally: tally.block_number):
            if tally.block_number >= len(disk.hashes):
                if tally.block_number >= longest:
                    yield f"a tally was reported for block {tally.block_number}, but {disk.name} has no such block"
                continue
            while height < tally.block_number:
                height += 1
                counted.add(ballots[height])
            if disk.hashes[tally.block_number] != tally.block_hash:
                yield f"{disk.name}: the hash of block {tally.block_number} differs from the hash reported with a tally"
            elif counted.counts != tally.counts:
                yield f"{disk.name}: the tally at block {height} is {counted.counts}, but {tally.counts} was reported"


def _sightings_in(requests: Sequence[BallotRequest]) -> Iterator[Sighting]:
    """The requests that have confirmed a ballot, or have called it unknown."""
    for request in requests:
        if request.outcome in ("ok", "absent"):
            height = None if request.place is None else request.place.block_number
            times_s = request.started_s, request.ended_s
            yield Sighting(
                "ballot", "0x" + request.record_id.hex(), *times_s, request.outcome == "ok", height, request.gateway
            )


class _ShownBlocks:
    """The blocks that gateways have confirmed, or shown a tally from, over time."""

    def __init__(self, responses: Iterable[TallyRead | Sighting]) -> None:
        shown = sorted((response.ended_s, response.block_number or 0) for response in responses)
        self._times_s = [ended_s for ended_s, _ in shown]
        self._highest = list(accumulate((height for _, height in shown), max, initial=0))

    def highest_before(self, at_s: float) -> int:
        return self._highest[bisect_left(self._times_s, at_s)]


def _check_fresh_tallies(tallies: Sequence[TallyRead], shown: _ShownBlocks) -> ViolationDetails:
    for tally in tallies:
        if not tally.stale and tally.block_number < (highest := shown.highest_before(tally.started_s)):
            yield (
                f"at {tally.started_s:.3f} s, gateway {tally.gateway + 1} gave the tally of block {tally.block_number} "
                f"with `stale: false`, but block {highest} had been shown"
            )


def _check_absences(
    sightings: Sequence[Sighting], disks: Sequence[DiskContents], shown: _ShownBlocks
) -> ViolationDetails:
    heights = {(seen.kind, seen.id): seen.block_number for seen in sightings if seen.block_number is not None}
    heights |= {
        ("ballot", "0x" + ballot.record_id.hex()): ballot.block_number for disk in disks for ballot in disk.ballots
    }
    for seen in sightings:
        height = heights.get((seen.kind, seen.id), math.inf)
        if not seen.is_known and height <= (highest := shown.highest_before(seen.started_s)):
            yield (
                f"at {seen.started_s:.3f} s, gateway {seen.gateway + 1} called {seen.kind} {seen.id} unknown, but it "
                f"is in block {height}, and block {highest} had been shown"
            )
