"""Tests the checker of `psephos chaos` with handwritten histories. It must name the rule that each bad one breaks."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from laboratory.history import (
    FRESH_TALLIES,
    TRUE_ABSENCES,
    AnchorRequest,
    BallotRequest,
    DiskContents,
    ItemKind,
    LoggedAnchor,
    LoggedBallot,
    Outcome,
    ReceiptPlace,
    Sighting,
    TallyRead,
    check,
)
from tests.support.chain.elections import one_of

HASHES = tuple(bytes([height]) * 32 for height in range(1, 8))


def id_of(name: str, kind: str) -> bytes:
    return f"{kind} {name}".encode().ljust(32, b".")


def ballot(name: str, block: int, choice: int = 0, *, voter: str = "") -> LoggedBallot:
    return LoggedBallot(
        id_of(voter or name, "voter"), id_of(name, "record"), one_of(choice), block, bytes([block]) * 32
    )


def request(
    name: str, times: tuple[float, float], outcome: Outcome, place: ReceiptPlace | None = None, **more: str
) -> BallotRequest:
    kind = more.get("kind", "submit")
    return BallotRequest(
        kind="ask" if kind == "ask" else "submit",
        record_id=id_of(name, "record"),
        nullifier=id_of(more.get("voter", name), "voter"),
        content=one_of(int(more.get("choice", "0"))),
        started_s=times[0],
        ended_s=times[1],
        outcome=outcome,
        place=place,
    )


def place(block: int, index: int) -> ReceiptPlace:
    return ReceiptPlace(bytes([block]) * 32, block, HASHES[block], index)


class Run:
    """A correct history and the three matching disks; each test breaks one thing."""

    def __init__(self) -> None:
        self.requests = [
            request("a", (0.0, 1.0), "ok", place(1, 0)),
            request("b", (0.5, 1.5), "pending"),
            request("c", (1.2, 1.3), "unknown"),  # no response came, but the ballot is on the disks
            request("d", (1.2, 1.4), "unknown"),  # no response came, and the ballot is not on the disks
            request("a", (1.5, 1.6), "ok", place(1, 0)),  # a retry
            request("e", (1.7, 1.8), "refused", voter="a", choice="1"),  # a second ballot of voter `a`
            request("f", (2.0, 2.1), "pending", voter="c", choice="2"),  # also a second ballot, refused only later
            request("f", (3.0, 3.1), "refused", voter="c", choice="2", kind="ask"),
            request("g", (2.5, 3.0), "ok", place(4, 3), choice="2"),
            request("g", (3.2, 3.3), "ok", place(4, 3), choice="2", kind="ask"),
            request("h", (3.4, 3.5), "absent", kind="ask"),
        ]
        self.ballots = [ballot("a", 1), ballot("c", 2), ballot("b", 3), ballot("g", 4, 2)]
        self.counts = (3, 0, 1)
        self.tallies = [
            TallyRead(0.0, 0.1, 0, HASHES[0], (0, 0, 0)),
            TallyRead(1.0, 1.1, 1, HASHES[1], (1, 0, 0)),
            TallyRead(1.05, 1.2, 2, HASHES[2], (2, 0, 0)),
            TallyRead(3.5, 3.6, 4, HASHES[4], (3, 0, 1)),
        ]
        self.others = [self.disk("validator-2"), replace(self.disk("validator-3"), hashes=HASHES[:5])]

    def disk(self, name: str) -> DiskContents:
        return DiskContents(name, HASHES, tuple(self.ballots), self.counts)

    def broken(self) -> set[str]:
        """The rules that the checker finds broken."""
        found = check(self.requests, self.tallies, [self.disk("validator-1"), *self.others])
        assert all(violation.detail for violation in found)
        return {violation.rule for violation in found}


def test_a_good_history_passes() -> None:
    assert Run().broken() == set()


def test_an_acknowledged_anchor_is_on_each_disk_once() -> None:
    anchor, other = LoggedAnchor(b"b" * 32, b"r" * 32), LoggedAnchor(b"c" * 32, b"r" * 32)
    run = Run()
    told = [AnchorRequest(anchor, 0.0, 0.1, "pending"), AnchorRequest(other, 0.0, 0.1, "unknown")]

    def broken(*anchors: LoggedAnchor) -> list[str]:
        disks = [replace(run.disk("validator-1"), anchors=(anchor,)), replace(run.disk("validator-2"), anchors=anchors)]
        return [f"{one.rule}: {one.detail}" for one in check(run.requests, run.tallies, disks, told)]

    assert broken(anchor, other) == []
    for anchors in ((), (anchor, anchor), (LoggedAnchor(anchor.batch_id, b"s" * 32),)):
        (found,) = broken(*anchors)
        assert found.startswith("an acknowledged anchor is on each disk exactly once: validator-2: batch 0x6262")


def test_check_without_any_disk_reports_a_violation() -> None:
    run = Run()
    assert [violation.rule for violation in check(run.requests, [], [])] == ["each disk can be read and is consistent"]


ACKNOWLEDGED = "an acknowledged ballot is on each disk exactly once"
UNIQUE = "each voter and each record counts once"
SENT = "every ballot on a disk was sent by a client"
COUNTED = "the tally matches the ballots in the log"
REFUSED = "a refused ballot is on no disk"
RECEIPT = "a receipt names the record's place on the chain"
DENIED = "no answer contradicts an earlier acknowledgement"
ORDER = "a new ballot never lands in an earlier block than a confirmed one"
GROW = "tallies never fall"
TOLD = "a reported tally matches the ballots up to its block"
ONE = "all validators have the same chain"


def _drop_confirmed(run: Run) -> None:
    run.ballots[3:], run.counts, run.tallies[3:] = [], (3, 0, 0), []


def _drop_pending(run: Run) -> None:
    run.ballots[2:3], run.counts, run.tallies[3:] = [], (2, 0, 1), []
    run.requests[8:10] = [request("g", (2.5, 3.0), "ok", place(4, 2), choice="2")]


def _twice(run: Run) -> None:
    run.ballots.append(ballot("a", 5))


def _record_under_two_voters(run: Run) -> None:
    run.ballots.append(ballot("a", 5, voter="x"))
    run.counts = (4, 0, 1)
    run.requests.append(request("a", (0.0, 9.0), "unknown", voter="x"))


def _phantom(run: Run) -> None:
    run.ballots.append(ballot("x", 5))
    run.counts = (4, 0, 1)


def _changed_content(run: Run) -> None:
    run.ballots[1] = ballot("c", 2, 1)
    run.counts, run.tallies[2:] = (2, 1, 1), []


def _wrong_counts(run: Run) -> None:
    run.counts = (3, 1, 1)


def _refused_is_there(run: Run) -> None:
    run.requests.append(request("i", (4.0, 4.1), "refused"))
    run.ballots.append(ballot("i", 5))
    run.counts = (4, 0, 1)


def _receipt_names(**wrong: object) -> Callable[[Run], None]:
    def spoil(run: Run) -> None:
        run.requests[0] = replace(run.requests[0], place=replace(place(1, 0), **wrong))  # type: ignore[arg-type]

    return spoil


def _no_receipt(run: Run) -> None:
    run.requests[8] = replace(run.requests[8], place=None)


def _denied(run: Run) -> None:
    run.requests.append(request("b", (1.6, 1.7), "absent", kind="ask"))


def _refused_after_final(run: Run) -> None:
    run.requests.append(request("g", (3.4, 3.6), "refused", choice="2", kind="ask"))


def _out_of_order(run: Run) -> None:
    """Put ballot `g` in block 3, although it was sent after ballot `a` had been confirmed in block 4."""
    run.ballots = [ballot("c", 2), ballot("g", 3, 2), ballot("a", 4), ballot("b", 4)]
    run.requests[0] = run.requests[4] = request("a", (0.0, 1.0), "ok", place(4, 2))
    run.requests[8:10] = [request("g", (2.5, 3.0), "pending", choice="2")]
    run.tallies = []


def _shrinking_count(run: Run) -> None:
    run.tallies[3:] = [TallyRead(3.5, 3.6, 4, HASHES[4], (1, 0, 1))]


def _shrinking_height(run: Run) -> None:
    run.tallies.append(TallyRead(4.0, 4.1, 3, HASHES[3], (3, 0, 0)))


def _tally_of_another_block(run: Run) -> None:
    run.tallies[1] = replace(run.tallies[1], block_hash=HASHES[6])


def _early_tally(run: Run) -> None:
    run.tallies[1] = replace(run.tallies[1], counts=(2, 0, 0))


def _tally_beyond_the_chain(run: Run) -> None:
    run.tallies.append(TallyRead(4.0, 4.1, 50, HASHES[6], (3, 0, 1)))


def _fork(run: Run) -> None:
    run.others[0] = replace(run.others[0], hashes=(*HASHES[:6], bytes(32)))


def _unreadable(run: Run) -> None:
    run.others[0] = replace(run.others[0], problems=("block 3 has no certificate",))


@pytest.mark.parametrize(
    ("spoil", "rules"),
    [
        (_drop_confirmed, {ACKNOWLEDGED, RECEIPT}),
        (_drop_pending, {ACKNOWLEDGED}),
        (_twice, {ACKNOWLEDGED, UNIQUE}),
        (_record_under_two_voters, {ACKNOWLEDGED, UNIQUE}),
        (_phantom, {SENT}),
        (_changed_content, {SENT}),
        (_wrong_counts, {COUNTED}),
        (_refused_is_there, {REFUSED}),
        (_receipt_names(block_number=2), {RECEIPT}),
        (_receipt_names(block_number=99), {RECEIPT, ORDER, FRESH_TALLIES}),
        (_receipt_names(block_hash=HASHES[3]), {RECEIPT}),
        (_receipt_names(index=1), {RECEIPT}),
        (_receipt_names(transaction_hash=bytes(32)), {RECEIPT}),
        (_no_receipt, {RECEIPT}),
        (_denied, {DENIED}),
        (_refused_after_final, {DENIED, REFUSED}),
        (_out_of_order, {ORDER}),
        (_shrinking_count, {GROW, TOLD}),
        (_shrinking_height, {GROW, FRESH_TALLIES}),
        (_tally_of_another_block, {TOLD}),
        (_early_tally, {TOLD}),
        (_tally_beyond_the_chain, {TOLD}),
        (_fork, {ONE}),
        (_unreadable, {"each disk can be read and is consistent"}),
    ],
)
def test_each_bad_history_reports_the_rules_it_breaks(spoil: Callable[[Run], None], rules: set[str]) -> None:
    run = Run()
    spoil(run)
    run.others = [replace(disk, ballots=tuple(run.ballots), counts=run.counts) for disk in run.others]
    assert run.broken() == rules


def test_a_loss_on_one_disk_alone_is_found() -> None:
    run = Run()
    run.others[1] = replace(run.others[1], ballots=tuple(run.ballots[:3]), counts=(3, 0, 0))
    assert ACKNOWLEDGED in run.broken()
    details = [violation.detail for violation in check(run.requests, [], [run.disk("validator-1"), *run.others])]
    assert all(detail.startswith("validator-3") for detail in details)


def test_only_the_gateway_that_acknowledged_a_ballot_must_know_it() -> None:
    run = Run()
    run.requests.append(replace(request("b", (1.6, 1.7), "absent", kind="ask"), gateway=1))
    run.tallies.append(TallyRead(4.0, 4.1, 3, HASHES[3], (3, 0, 0), gateway=1, stale=True))
    assert run.broken() == set()


LAST = "a voter's last ballot counts"
Told = tuple[str, float, Outcome]  # a submission of one voter's ballot `a` or `b`: its start, and its outcome


@pytest.mark.parametrize(
    ("told", "log", "rules"),
    [
        ([("a", 0, "pending"), ("b", 1, "pending")], "ab", set()),
        ([("a", 0, "pending"), ("b", 1, "pending")], "b", set()),  # `a` arrived later, and stayed out of the log
        ([("a", 0, "unknown"), ("b", 1, "pending")], "ba", set()),  # a paused gateway accepted `a` later
        ([("a", 0, "pending"), ("b", 1, "pending"), ("a", 2, "pending")], "ba", set()),  # a retry at another gateway
        ([("a", 0, "pending"), ("b", 1, "unknown")], "a", set()),
        ([("a", 0, "pending"), ("b", 1, "pending")], "a", {LAST}),
        ([("a", 0, "pending"), ("b", 1, "pending")], "ba", {LAST}),
        ([("a", 0, "pending"), ("b", 1, "pending")], "aba", {LAST, UNIQUE}),  # a replayed journal brought `a` back
        ([("a", 0, "pending"), ("b", 0, "replaced")], "ab", {LAST}),
        ([("a", 0, "pending"), ("b", 1, "replaced")], "", {ACKNOWLEDGED}),
    ],
)
def test_with_voting_again_the_last_ballot_must_count(told: list[Told], log: str, rules: set[str]) -> None:
    choices = {"a": 0, "b": 1}
    requests = [request(name, (at, at + 0.5), end, voter="v", choice=str(choices[name])) for name, at, end in told]
    ballots = [ballot(name, at, choices[name], voter="v")._replace(cast_at=at) for at, name in enumerate(log, 1)]
    counts = [(0, 0, 0), *(tuple(one.content) for one in ballots)]
    tallies = [TallyRead(at, at + 0.5, at, HASHES[at], one) for at, one in enumerate(counts)]

    def broken(disk: DiskContents) -> set[str]:
        return {violation.rule for violation in check(requests, tallies, [disk], revote=True)}

    disk = DiskContents("validator-1", HASHES, tuple(ballots), counts[-1])
    assert broken(disk) == rules
    if len(log) > 1:
        assert broken(replace(disk, counts=(1, 1, 0))) == rules | {COUNTED}
        assert broken(replace(disk, ballots=tuple(one._replace(cast_at=1) for one in ballots))) == rules | {LAST}


@pytest.mark.parametrize(
    ("started_s", "stale", "is_broken"), [(2.1, False, True), (2.1, True, False), (1.9, False, False)]
)
def test_a_fresh_tally_has_what_another_gateway_had_shown(started_s: float, stale: bool, is_broken: bool) -> None:
    old = TallyRead(started_s, 3, 1, HASHES[1], (0,), gateway=1, stale=stale)
    for found in (
        check([request("a", (1, 2), "ok", place(2, 0))], [old], []),
        check([], [TallyRead(1, 2, 2, HASHES[2], (1,), stale=True), old], []),
        check([], [old], [], [], [Sighting("anchor", "a", 1, 2, True, 2)]),
    ):
        assert (FRESH_TALLIES in {violation.rule for violation in found}) == is_broken


@pytest.mark.parametrize("kind", ["election", "ballot", "anchor"])
@pytest.mark.parametrize(("started_s", "block", "is_broken"), [(2.1, 2, True), (2.1, 3, False), (1.9, 2, False)])
def test_nothing_in_a_shown_block_is_unknown(kind: ItemKind, started_s: float, block: int, is_broken: bool) -> None:
    sightings = [Sighting(kind, "a", started_s, 3, False, gateway=1), Sighting(kind, "a", 8, 9, True, block)]
    found = check([], [TallyRead(1, 2, 2, HASHES[2], (1,))], [], [], sightings)
    assert (TRUE_ABSENCES in {violation.rule for violation in found}) == is_broken
