"""Vectors of elections' records. A forger has a quorum, and keeps all of a record consistent but for one thing."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Any

from chain import keyspace
from chain.contracts import trustees as trustees_contract
from chain.contracts.addresses import ELECTIONS, TRUSTEES
from chain.contracts.elections import board, counting, roll, storage
from chain.contracts.elections.records import (
    RECORD_HEAD_BYTES,
    Outcome,
    Record,
    leaf,
    pack_record,
    unpack_records,
)
from chain.contracts.elections.storage import Election, Flag, Turnout
from chain.domain import RecoveryPoint
from chain.election.content import KIND_OPEN, KIND_SEALED, open_marks
from chain.election.definition import uuid_of, write_definition
from chain.election.signed import sign_ballot
from chain.election.verdicts import shown_result
from chain.hexes import data as hex_of
from chain.override import override_document
from chain.secret import group as curve
from chain.secret import trustees
from chain.secret.archive import Event, setup_event, setup_of, write_archive, write_entry
from chain.secret.packed import packed_text
from chain.state import State
from light.checking import record_format
from light.checking.record_check import BALLOT_BYTES_MAX
from light.checking.record_format import END, Facts
from merkle import log, rlp
from tests.support.chain.belenios import events_of
from tests.support.chain.boards import Ranking
from tests.support.chain.elections import question
from tests.support.chain.meeting import MOTION, Meeting, entries_of, forged_decryption
from tests.support.chain.ranked import SCHULZE
from tests.support.node.lone_node import LoneNode
from tests.support.readers.receipt_world import World
from tests.vectors.making.ballots import AYE, BORROWINGS, NAY, borrowing, receipt_of, tracked_bytes
from tests.vectors.making.blocks import STRANGERS
from tests.vectors.making.forging import (
    ESCAPES,
    RULES,
    Group,
    NodeWorld,
    as_file,
    changed,
    forked,
    leaf_hashes,
    new_meeting,
    with_log,
)

YES_OR_NO = question("Yes", "No")
FIVE = (AYE, AYE, AYE, NAY, NAY)
ARCHIVE = ".bel"


@dataclass(frozen=True)
class Draft:
    """A record in the making. Each method returns a changed copy, whose head and proofs are those of its chain."""

    world: World
    id: int
    entries: Mapping[str, bytes]

    @classmethod
    def of(cls, meeting: Meeting) -> "Draft":
        """The record that an honest gateway writes."""
        return cls(NodeWorld(meeting.node), meeting.id, entries_of(asyncio.run(meeting.record()))).on(None)

    @property
    def stored(self) -> Election:
        return storage.require_election(self.world.state(), self.id)

    @property
    def facts(self) -> Facts:
        facts = record_format.read_facts(self.world.state(), self.id, self.world.headers[-1].timestamp)
        assert facts is not None
        return facts

    @property
    def nodes(self) -> list[bytes]:
        """All trie nodes of the chain."""
        return [node for key, node in sorted(self.world.database.items()) if key[:1] == keyspace.TRIE_NODE]

    @property
    def events(self) -> list[Event]:
        return events_of(self[ARCHIVE])

    def __getitem__(self, ending: str) -> bytes:
        return self.entries[self._name(ending)]

    def _name(self, ending: str) -> str:
        return next(name for name in self.entries if name.endswith(ending))

    def file(self) -> bytes:
        timestamp = self.world.headers[-1].timestamp
        return b"".join(write_entry(name, data, timestamp) for name, data in self.entries.items()) + END

    def having(self, ending: str, data: bytes) -> "Draft":
        """With another content of the entry whose name ends so."""
        return replace(self, entries={**self.entries, self._name(ending): data})

    def on(self, world: World | None) -> "Draft":
        """With the head and the proofs of a chain's last block."""
        draft = replace(self, world=world or self.world)
        _, proofs = record_format.prove_facts(draft.world.headers[-1], self.id, draft.nodes)
        return draft.having("head.json", as_file(draft.world.head(self.id))).having("storage.rlp", proofs)

    def sealing(self, change: Callable[[State], None]) -> "Draft":
        return self.on(forked(self.world, change))

    def with_slots(self, slots: Iterable[int], values: Iterable[int | bytes]) -> "Draft":
        def write(state: State) -> None:
            for slot, value in zip(slots, values, strict=True):
                state.set_storage(ELECTIONS, slot, value if isinstance(value, int) else int.from_bytes(value, "big"))

        return self.sealing(write)

    def with_election(self, **fields: Any) -> "Draft":
        return self.sealing(lambda state: storage.write_election(state, replace(self.stored, **fields)))

    def with_turnout(self, turnout: Turnout) -> "Draft":
        return self.sealing(lambda state: storage.write_turnout(state, self.stored, turnout))

    def with_counts(self, counts: Sequence[int]) -> "Draft":
        return self.with_slots(storage.count_slots(self.stored), counts)

    def with_definition(self, meeting: Meeting, **fields: Any) -> "Draft":
        document = write_definition(replace(meeting.paper.definition, **fields))
        return self.with_election(definition_hash=sha256(document).digest()).having("definition.json", document)

    def with_roll(self, entries: Iterable[tuple[bytes, int]], /, **fields: Any) -> "Draft":
        listed = list(entries)
        packed = roll.pack_entries(listed)
        weights = [weight for weight in dict(listed).values() if weight]
        stored = storage.Roll(len(listed), len(weights), sum(weights), 0, roll.next_hash(bytes(32), packed))
        sealed = self.sealing(lambda state: storage.write_roll(state, self.stored, stored._replace(**fields)))
        return sealed.having("roll", packed)

    def showing(self, ballots: Iterable[Record]) -> "Draft":
        """With other ballots in the file, but not on the chain."""
        return self.having("ballots", b"".join(pack_record(*ballot) for ballot in ballots))

    def with_log(self, ballots: Sequence[Record]) -> "Draft":
        root = log.root(leaf_hashes(self.world, self.id, ballots))
        return self.on(with_log(self.world, self.id, len(ballots), root)).showing(ballots)

    def with_open_ballots(self, *ballots: Record) -> "Draft":
        """With these ballots of weight 1 in the log, and their sums."""
        last = {ballot.nullifier: open_marks(ballot.kind, ballot.content) for ballot in ballots}
        rows = [marks for marks in last.values() if marks is not None]
        sealed = len(last) - len(rows)
        counted = self.with_counts([sum(marks[at] for marks in rows) for at in range(self.stored.marks_count)])
        return counted.with_turnout(Turnout(len(last), len(last), sealed, sealed)).with_log(ballots)

    def with_events(self, events: Iterable[Event]) -> "Draft":
        return self.having(ARCHIVE, b"".join(write_archive(self.stored.closes_at, events)))

    def with_decryptions(
        self, meeting: Meeting, parts: Mapping[int, tuple[trustees.Decryption, curve.Proof]]
    ) -> "Draft":
        """With these trustees' decryptions on the chain, and an archive that says what the chain says."""
        packed = [trustees.pack_decryption(*part) for part in parts.values()]
        slots = [counting.decryption_slot(self.stored, number) for number in parts]
        draft = self.with_election(decrypted=sum(1 << number - 1 for number in parts))
        draft = draft.with_slots(slots, [sha256(one).digest() for one in packed]).having(
            "decryptions", b"".join(packed)
        )
        assert meeting.paper.form is not None
        first = [event for event in self.events if event.kind in ("Setup", "Ballot")]
        last = record_format.last_events(meeting.paper.form, draft.facts, {at: part[0] for at, part in parts.items()})
        return draft.with_events([*first, *last] if draft.facts.is_closed else first[:1])


def _held(kinds: str, weights: Sequence[int] = (), seed: int = 5, **fields: Any) -> tuple[Meeting, list[Record]]:
    """A finished election in which three have said yes, and two no."""
    meeting = new_meeting(seed=seed).create(kinds, weights, questions=(YES_OR_NO,), **fields)
    ballots = meeting.vote(*FIVE)
    meeting.finish()
    return meeting, ballots


def _adder(verdict: Callable[..., None]) -> Callable[..., None]:
    """A group's method that takes the record after `why`."""
    return lambda why, record, **named: verdict(
        why, record=record if isinstance(record, bytes) else record.file(), **named
    )


def record_files() -> Group:
    """The file, its head, the definition and the roll."""
    group = Group("records", new_meeting().node.chain.genesis)
    valid, invalid, unproven = map(_adder, (group.valid, group.invalid, group.unproven))
    meeting, ballots = _held("open", (1, 1, 1, 1, 1, 2, 3), credentials="derived")
    true = Draft.of(meeting)
    file = true.file()
    head = true.world.head(1)
    valid("Open: five of seven have voted.", file, shows=["Election 1"])
    group.invalid("Record as receipt: it is no JSON.", file)
    invalid("Receipt as record: it is no tar file.", as_file(head))
    invalid("Newer version: no checker knows its rules.", true.having("PSEPHOS", true["PSEPHOS"].replace(b"1", b"2")))
    for name in ("PSEPHOS", "roll"):
        renamed = {ESCAPES if old == name else old: data for old, data in true.entries.items()}
        invalid(f"Renamed entry {name}: its name must not write on the terminal.", replace(true, entries=renamed))
    timestamp = head.header.timestamp
    redated = file.replace(write_entry("roll", true["roll"], timestamp), write_entry("roll", true["roll"], 1))
    invalid("Entry of another time: a record has one form.", redated)
    invalid("Cut short: its end is missing.", file[:-1])
    invalid(
        "Entry after the end: tar would unpack it.", file[: -len(END)] + write_entry("result", b"No", timestamp) + END
    )
    other = new_meeting().create("open")
    invalid(
        "Receipt as head: a record has a log head.",
        true.having("head.json", as_file(receipt_of(other, other.ballot(0)))),
    )
    invalid("Head of the anchors: it names no election.", true.having("head.json", as_file(true.world.head(None))))
    one_seal = changed(head, "block.certificate.seals", lambda old: old[:1])
    invalid("Not final: the block has one seal.", true.having("head.json", as_file(one_seal)))
    genesis = true.world.genesis
    invalid("Another network: the user names its twin.", file, genesis=replace(genesis, timestamp=1))
    invalid(
        "Lost block: a recovery point rules it out.",
        file,
        genesis=replace(genesis, recoveries=(RecoveryPoint(1, timestamp + 1),)),
    )
    recovered = NodeWorld(meeting.node)
    override = override_document(recovered.override(*STRANGERS))
    valid("Override: the user accepts the new validators.", true.on(recovered), override=override)
    invalid("No override: nobody has elected the sealers.", true.on(recovered))

    nodes: Any = list(rlp.decode(true["storage.rlp"]))
    all_nodes = rlp.encode(true.nodes)
    invalid("Missing node: a slot is not proven.", true.having("storage.rlp", rlp.encode(nodes[1:])))
    invalid("Spare nodes: they prove nothing.", true.having("storage.rlp", all_nodes))
    absent = true.world.prove(head.header, ELECTIONS, [replace(true.stored, id=9).base + storage._ORIGIN])
    proofs = rlp.encode(sorted({*absent.account_proof, *absent.slots[0].proof}))
    invalid(
        "No such election: the state lacks it.",
        true.having("storage.rlp", proofs).having("head.json", as_file(true.world.head(9))),
    )
    newer = replace(
        true, world=forked(true.world, lambda state: storage.write_election(state, replace(true.stored, version=999)))
    )
    newer = newer.having("storage.rlp", rlp.encode(newer.nodes)).having("head.json", as_file(newer.world.head(1)))
    unproven("Newer rules: no checker knows them.", newer)
    invalid(
        "Renamed option: the definition has another hash.",
        true.having("definition.json", true["definition.json"].replace(b"Yes", b"Nay")),
    )
    invalid(
        "Definition of another election: its uuid differs.",
        true.with_definition(meeting, uuid=uuid_of(true.world.domain, 2)),
    )
    secret = new_meeting().create(questions=(YES_OR_NO,), keyed=False)
    opened = Draft.of(secret).with_definition(secret, kinds="open", ballots_min=0)
    invalid("Open definition of a secret election: the slots contradict it.", opened)

    keys = [meeting.key_of(voter) for voter in range(8)]
    listed = list(roll.unpack_entries(true["roll"]))
    swapped = [*listed[:5], (keys[5], 3), (keys[6], 2)]
    invalid("Swapped weights: the roll has another hash.", true.having("roll", roll.pack_entries(swapped)))
    invalid("Hidden change of the roll: the chain has one more entry.", true.with_roll(listed, entries=8))
    invalid("Listed again: a weight never changes.", true.with_roll([*listed, (keys[6], 9)]))
    invalid("Revoked stranger: the voter was never listed.", true.with_roll([*listed, (keys[7], 0)]))
    invalid("False size of the roll: it has seven voters.", true.with_roll(listed, voters=6))
    invalid("False weight of the roll: a quorum would be easier.", true.with_roll(listed, weight=5))

    extra = meeting.ballot(5, AYE)
    for why, shown in {
        "Ballot left out: the log has five.": ballots[1:],
        "Ballot added: the log has five.": [*ballots, extra],
        "Ballots reordered: the log has another root.": ballots[::-1],
        "Ballot replaced: the sums are the same.": [meeting.ballot(0, AYE), *ballots[1:]],
    }.items():
        invalid(why, true.showing(shown))
    invalid("False size of the log: its root is that of five.", true.on(with_log(true.world, 1, 6, head.root)))
    invalid("False sums: a quorum has swapped them.", true.with_counts([2, 3]))
    invalid(
        "Sealed ballot: the election takes only open ones.",
        true.with_open_ballots(ballots[0]._replace(kind=KIND_SEALED)),
    )
    spoilt = true.with_open_ballots(ballots[0]._replace(content=b"\1\1")).with_counts([0, 0])
    invalid("Two marks that are not counted: the ballot still raises the turnout.", spoilt)
    invalid("False turnout: five have voted.", true.with_turnout(Turnout(6, 6, 0, 0)))
    return group


def open_records() -> Group:
    """Ballots that a quorum has let into the log, and the trackers that users name."""
    group = Group("open-records", new_meeting().node.chain.genesis)
    valid, invalid, unproven = map(_adder, (group.valid, group.invalid, group.unproven))
    meeting, ballots = _held("open", (1,) * 6, revote=True)
    true = Draft.of(meeting)
    first = ballots[0]
    other = meeting.ballot(5, NAY)
    again = meeting.ballot(0, NAY)
    tracker = meeting.tracker(first)
    valid("Signed: the ballot with the tracker counts.", true, tracker=tracker, shows=["Election 1", "signed"])
    valid("Voted again: the later ballot counts.", true.with_open_ballots(first, again), tracker=meeting.tracker(again))
    invalid("Replaced ballot: its voter has a later one.", true.with_open_ballots(first, again), tracker=tracker)
    invalid("Dropped ballot: no ballot has the tracker.", true, tracker=meeting.tracker(other))

    def signed(marks: bytes, hash_: bytes = meeting.paper.hash) -> Record:
        return other._replace(content=sign_ballot(hash_, meeting.secret_of(5), marks, meeting.draw))

    for why, false in {
        "Forged ballot: its signature is another's.": other._replace(content=other.content[:-32] + first.content[-32:]),
        "Unsigned ballot: this election has codes.": other._replace(kind=KIND_OPEN, content=b"\0\1"),
        "Ballot of another election: it is signed for that.": signed(b"\0\1", bytes(32)),
        "Ballot in another's name: a stranger has signed it.": meeting.ballot(9, NAY)._replace(
            nullifier=other.nullifier
        ),
        "Two marks: one is allowed.": signed(b"\1\1"),
        "Three marks: there are two options.": signed(b"\0\1\0"),
        "Unlisted voter: the roll lacks the key.": meeting.ballot(9, NAY),
        "Repeated ballot: it has only a new date.": meeting.anew(first),
        "Older ballot last: it must not replace a newer one.": again._replace(cast_at=first.cast_at),
    }.items():
        invalid(why, true.with_open_ballots(first, false))

    meeting = new_meeting().create("both", questions=(question(ESCAPES, "No", title=ESCAPES),), closes_at=1_700_000_100)
    (first,) = meeting.vote(AYE)
    sealed = meeting.ballot(1, NAY)._replace(kind=KIND_SEALED)
    assert meeting.cast(sealed) == [Outcome.ACCEPTED]
    unproven("Still open: more ballots may come.", old := Draft.of(meeting))
    meeting.node.mine(1_700_000_100)
    meeting.do("delivered", meeting.stored.closes_at)
    true = Draft.of(meeting)
    valid(
        "Open ballot: the organiser must not write on the terminal.",
        true,
        tracker=meeting.tracker(first),
        shows=["open ballot"],
    )
    valid(
        "Sealed ballot: its tracker is that of an open one.",
        true,
        tracker=meeting.tracker(sealed),
        shows=["sealed ballot"],
    )
    invalid("Old state as final: the head is newer than the proofs.", old.having("head.json", true["head.json"]))
    invalid("Second ballot: nobody may vote again.", true.with_open_ballots(first, meeting.ballot(0, NAY)))
    invalid("Late ballot: it is dated at the end.", true.with_open_ballots(first._replace(cast_at=true.stored.end_ms)))
    invalid(
        "Huge ballot: no rules allow it.", true.with_open_ballots(sealed._replace(content=bytes(BALLOT_BYTES_MAX + 1)))
    )
    invalid("Cut ballot: its content is missing.", true.having("ballots", true["ballots"][:RECORD_HEAD_BYTES]))
    meeting = new_meeting().create("open")
    meeting.do("cancel")
    unproven("Cancelled: it has no result.", Draft.of(meeting))

    for name, kinds, kind in BORROWINGS:
        meeting = new_meeting().create(kinds, (1,) * 5, questions=(MOTION,))
        dropped = meeting.ballot(0, AYE)
        tracker = meeting.tracker(dropped)
        assert meeting.cast(borrowing(meeting, tracked_bytes(meeting, dropped), kind)) == [Outcome.ACCEPTED]
        meeting.finish()
        second = Draft.of(meeting)
        valid(f"{name}: a ballot with a borrowed tracker spoils no record.", second)
        invalid(f"{name}, tracker named: the voter's ballot is not in it.", second, tracker=tracker)
    return group


def _add_false_archives(group: Group, true: Draft, other: Draft) -> None:
    """Add copies of a true record in which only the archive is false. `other` is the record of another history."""
    invalid = _adder(group.invalid)
    setup, *rest = true.events
    for at, name in enumerate(("election", "trustees", "credentials")):
        texts = [(other.events[0] if place == at else setup).texts[place] for place in range(3)]
        invalid(
            f"Archive with another history's {name}: the chain has its own.",
            true.with_events([setup_of(*texts), *rest]),
        )
    for why, events in {
        "Archive without events: it needs its setup.": [],
        "Archive without ballots: the election is closed.": [setup],
        "Archive with reordered ballots: the log has the order.": [setup, rest[1], rest[0], *rest[2:]],
        "Archive with a renamed event: it is a ballot.": [setup, rest[0]._replace(kind="Note"), *rest[1:]],
        "Archive without a result: the chain has one.": [setup, *rest[:-1]],
        "Archive with another result: the chain has its own.": [setup, *rest[:-1], other.events[-1]],
        "Archive with a spare event: the result is the last.": [setup, *rest, Event("EndBallots")],
    }.items():
        invalid(why, true.with_events(events))
    invalid(
        "Archive of another time: it is that of the end.", true.having(ARCHIVE, b"".join(write_archive(1, true.events)))
    )


def secret_records() -> Group:
    group = Group("secret-records", new_meeting().node.chain.genesis)
    valid, invalid, unproven = map(_adder, (group.valid, group.invalid, group.unproven))
    meeting, ballots = _held("secret", (1,) * 6)
    form = meeting.paper.form
    assert form is not None
    true = Draft.of(meeting)
    other = Draft.of(_held("secret", (1, 1, 1, 1, 9), seed=6)[0])
    parts = {number: meeting.decryption(number - 1) for number in (1, 3)}
    valid(
        "Counted: the ballot with the tracker counts.",
        true,
        tracker=meeting.tracker(ballots[0]),
        shows=["secret ballot"],
    )
    invalid("Dropped ballot: no ballot has the tracker.", true, tracker=meeting.tracker(meeting.ballot(5, AYE)))
    unproven("Bare archive: it shows neither the network nor the second proofs.", true[ARCHIVE])
    uncounted = true.with_election(flags=true.stored.flags & ~Flag.COUNTED)
    unproven("Not counted: one trustee has decrypted.", uncounted.with_decryptions(meeting, {1: parts[1]}))
    for name in ("storage.rlp", "roll", "decryptions", ARCHIVE):
        invalid(
            f"Another history's {name}: it has other trustees, weights and ballots.", true.having(name, other[name])
        )
    invalid("Ballots reordered: the log has another root.", true.showing(ballots[::-1]))

    def with_last_ballot(false: Record) -> Draft:
        events = true.events
        events[5] = Event("Ballot", (packed_text(form, false.content),))
        return true.with_log([*ballots[:4], false]).with_events(events)

    invalid(
        "Forged ballot: its signature is another's.",
        with_last_ballot(ballots[4]._replace(content=ballots[4].content[:-32] + ballots[0].content[-32:])),
    )
    invalid("False encrypted sums: one ballot has changed since.", with_last_ballot(meeting.ballot(4, AYE)))
    invalid(
        "Long ballot: a word follows it.",
        true.with_log([*ballots[:4], ballots[4]._replace(content=ballots[4].content + bytes(32))]),
    )
    keyless = Draft.of(new_meeting().create(questions=(YES_OR_NO,), keyed=False))
    unproven("No key yet: nobody can have voted.", keyless)
    invalid(
        "Ballot without a key: nothing could check it.",
        keyless.with_log([ballots[0]._replace(content=b"", nullifier=b"\0" * 32)]),
    )
    invalid(
        "Count without a key: nobody could decrypt.", keyless.with_election(flags=keyless.stored.flags | Flag.COUNTED)
    )

    renewed = true.with_decryptions(meeting, parts)
    invalid(
        "Another true decryption: the chain has another hash.",
        true.having("decryptions", renewed["decryptions"]).with_events(renewed.events),
    )
    invalid("False counts: a quorum has swapped them.", true.with_counts([2, 3]).with_decryptions(meeting, parts))
    invalid(
        "Huge count: it has the same point as the true one.",
        true.with_counts([3, 2 + curve.ORDER]).with_decryptions(meeting, parts),
    )
    invalid("No decryptions: the counts are not proven.", true.with_decryptions(meeting, {}))
    invalid("One decryption: two are needed.", true.with_decryptions(meeting, {1: parts[1]}))
    invalid(
        "Forged decryption: only Belenios' proof holds.",
        uncounted.with_decryptions(meeting, {1: forged_decryption(meeting, 0)}),
    )
    unproved = parts[1][0]._replace(proofs=parts[1][0].proofs[::-1]), parts[1][1]
    invalid("False first proof: only the second one holds.", uncounted.with_decryptions(meeting, {1: unproved}))
    invalid("Fourth trustee: there are three.", uncounted.with_decryptions(meeting, {4: parts[1]}))
    still_open = uncounted.with_election(
        flags=Flag.SECRET | Flag.CODES | Flag.ROLL, closes_at=meeting.node.distant_end_s()
    )
    invalid("Decrypted early: the election is open.", still_open.with_decryptions(meeting, parts))
    few = new_meeting().create(questions=(YES_OR_NO,))
    few.vote(AYE)
    few.close()
    invalid("Decrypted for one voter: five are needed.", Draft.of(few).with_decryptions(few, {1: few.decryption(0)}))

    _add_false_archives(group, true, other)
    members = trustees_contract._base(true.stored.ceremony) + trustees_contract._MEMBERS
    endless = replace(true, world=forked(true.world, lambda state: state.set_storage(TRUSTEES, members, 5_000)))
    endless = endless.having("storage.rlp", rlp.encode(endless.nodes)).having(
        "head.json", as_file(endless.world.head(1))
    )
    invalid("Endless state: it lists 5,000 trustees.", endless)
    return group


def shuffled_records() -> Group:
    group = Group("shuffled-records", new_meeting().node.chain.genesis)
    valid, invalid, unproven = map(_adder, (group.valid, group.invalid, group.unproven))
    ranking = Ranking(LoneNode(rules=RULES), (1,) * 5)
    waiting = Draft.of(ranking)
    ranking.shuffle_and_decrypt().attest()
    true = Draft.of(ranking)
    stored = true.stored
    base = stored.base
    uploads = [board.Upload(*fields) for fields in board.ENTRY.iter_unpack(true["board"])]
    valid("Counted: one trustee has lied twice, to no effect.", true, tracker=ranking.tracker(ranking.last))
    unproven("Not counted: the trustees have not begun.", waiting)
    invalid("Byte after the board: an upload has 38.", true.having("board", true["board"] + b"\0"))
    without_late = b"".join(board.ENTRY.pack(*upload) for upload in uploads[:2] + uploads[3:])
    invalid("Upload left out: the board has another hash.", true.having("board", without_late))
    invalid("Spare upload: the rule does not want it.", true.having("uploads", true["uploads"] + b"\0"))
    invalid(
        "Changed lie: the upload has another hash.",
        true.having("uploads", true["uploads"][32:64] * 3 + true["uploads"][96:]),
    )
    invalid("Flag without a count: nothing is attested.", waiting.with_election(flags=stored.flags))
    invalid("Another attested count: the board gives its own.", true.with_slots([base + storage.ATTESTED], [1]))
    invalid("Too few voters: six are needed.", true.with_election(ballots_min=6))
    still_open = true.with_election(
        flags=stored.flags & ~(Flag.CLOSED_EARLY | Flag.DELIVERED), closes_at=ranking.node.distant_end_s()
    )
    invalid("Decrypted early: the election is open.", still_open.with_events(true.events[:1]))
    weights = dict(roll.unpack_entries(true["roll"])) | {ranking.key_of(0): 2}
    setup, *rest = true.events
    weighted = true.with_roll(weights.items()).with_turnout(Turnout(5, 6, 0, 0))
    invalid(
        "Weights: a shuffle loses them.",
        weighted.with_events([setup_event(setup.texts[0], setup.texts[1], weights), *rest]),
    )
    longer = [uploads[0]._replace(size=uploads[0].size + 1), *uploads[1:]]
    listed = true.with_slots([base + storage.BOARD_HASH], [board.board_hash(longer)])
    invalid(
        "False size of an upload: its hash is true.",
        listed.having("board", b"".join(board.ENTRY.pack(*one) for one in longer)),
    )
    attested = waiting.with_election(flags=stored.flags).with_slots([base + storage.ATTESTED], [1])
    invalid("Attested without uploads: nobody has shuffled.", attested)
    keyless = Draft.of(new_meeting().create(questions=(SCHULZE,), keyed=False))
    keyless = keyless.with_election(flags=keyless.stored.flags | Flag.COUNTED)
    invalid("Count without a key: nobody could decrypt.", keyless.with_slots([base + storage.ATTESTED], [1]))

    ranking = Ranking(LoneNode(rules=RULES))
    ranking.count = ranking.count._replace(tally=(ranking.count.tally[1], *ranking.count.tally[1:]))
    for trustee in (1, 2, 1, 2):
        ranking.upload(trustee)
    ranking.attest()
    invalid("Ballot replaced in a shuffle: enough trustees have agreed on it.", Draft.of(ranking))
    ranking = Ranking(LoneNode(rules=RULES))
    ranking.upload(1)
    once = ranking.count._replace(accepted=ranking.count.accepted * 2)
    for trustee in (1, 2):
        ranking.upload(trustee, once.make_upload(ranking.shares[trustee - 1]), step=3)
    ranking.attest(b"\1" * 32)
    invalid("One shuffle: its trustee could undo it.", Draft.of(ranking))
    return group


def _served(draft: Draft, meeting: Meeting) -> dict[str, Any]:
    """What a gateway would tell the result page of an open election with this record."""
    packed = draft["ballots"]
    ballots = [packed[begin:end] for begin, end in unpack_records(packed)]
    entries = [
        {"credential": curve.point_text(key), "weight": weight} for key, weight in roll.unpack_entries(draft["roll"])
    ]
    result = shown_result(meeting.paper.definition, draft.facts.sums, draft.facts.roll.weight, cancelled=False)
    return {
        "/api/elections/1": {"definition": draft["definition.json"].decode(), "rules_version": RULES},
        "/api/elections/1/voters": {"entries": entries, "total": len(entries)},
        "/api/votes/results": result._asdict() | {"questions": [one.document() for one in result.questions]},
        "/log/1/head": {"log": {"size": draft.facts.log_size, "root": hex_of(draft.facts.log_root)}},
        "/log/1/leaves": {"leaves": [{"leaf": hex_of(leaf(draft.world.domain, 1, ballot))} for ballot in ballots]},
    }


def recounts() -> Group:
    """The result page counts again. It trusts the gateway for the log's root, but not for the result."""
    group = Group("recounts", new_meeting().node.chain.genesis)
    fields: Any
    for name, fields in (("Codes", {"weights": (1,) * 6, "revote": True}), ("No roll", {})):
        meeting, ballots = _held("open", **fields)
        true = Draft.of(meeting)
        again = meeting.ballot(0, NAY)
        cases = [
            (group.valid, "true: the ballots give the result.", true),
            (group.invalid, "false sums: they are swapped.", true.with_counts([2, 3])),
            (group.invalid, "ballots reordered: the log has another root.", true.showing(ballots[::-1])),
            (group.invalid, "ballot left out: the log has five.", true.showing(ballots[:-1])),
            (
                group.valid if fields else group.invalid,
                "voted again: only `revote` allows it.",
                true.with_open_ballots(*ballots, again),
            ),
        ]
        if fields:
            unlisted = true.with_log([*ballots, meeting.ballot(9, NAY)]).with_turnout(Turnout(6, 5, 0, 0))
            cases.append((group.invalid, "unlisted voter: the ballot has raised the turnout.", unlisted))
            older = true.with_open_ballots(*ballots, again._replace(cast_at=ballots[0].cast_at))
            cases.append((group.invalid, "older ballot last: it must not replace a newer one.", older))
        for verdict, why, draft in cases:
            verdict(f"{name}, {why}", election="1", responses=_served(draft, meeting))
    return group
