"""Vectors of ballots' and anchors' receipts."""

from dataclasses import replace
from hashlib import sha256
from typing import Any

from chain.contracts import anchors as anchors_contract
from chain.contracts.addresses import ANCHORS, TRUSTEES
from chain.contracts.elections.records import Outcome, Record
from chain.contracts.trustees import key_slots
from chain.election.content import KIND_OPEN, KIND_SEALED
from chain.election.signed import sign_ballot
from chain.secret import group as curve
from chain.secret.packed import packed_text
from chain.state import State
from light.checking.receipt import Receipt, without_record
from light.checking.receipt_check import leaf_data
from light.checking.records import Anchor, Ballot
from merkle import log
from tests.support.chain.elections import question
from tests.support.chain.meeting import MOTION, Meeting
from tests.support.chain.ranked import SCHULZE, STAR
from tests.support.readers.receipt_world import GENESIS, World, make_anchor, make_ballot
from tests.vectors.making.blocks import young_world
from tests.vectors.making.forging import ESCAPES, Group, NodeWorld, changed, forked, leaf_hashes, new_meeting, with_log

AYE = [[0]]
NAY = [[1]]
# Each way to borrow a tracker: its name, the `kinds` of the voter's election, and the kind of the borrowing ballot.
BORROWINGS = (
    ("Signed as sealed", "open", KIND_SEALED),
    ("Signed as open", "open", KIND_OPEN),
    ("Secret as sealed", "secret", KIND_SEALED),
)


def receipt_of(meeting: Meeting, ballot: Record) -> Receipt:
    """Cast a ballot, and return its receipt."""
    assert meeting.cast(ballot) == [Outcome.ACCEPTED]
    world = NodeWorld(meeting.node)
    return world.receipt(_as_ballot(meeting.id, ballot), world.head(meeting.id).size - 1)


def _as_ballot(election: int, record: Record) -> Ballot:
    return Ballot(election, record.nullifier, record.record_id, record.kind, record.content, record.cast_at)


def _forced(meeting: Meeting, ballot: Record) -> Receipt:
    """The receipt of a ballot that the rules refuse, but that a quorum has put into the log."""
    world = NodeWorld(meeting.node)
    (leaf_hash,) = leaf_hashes(world, meeting.id, [ballot])
    fork = with_log(world, meeting.id, 1, leaf_hash)
    head = fork.head(meeting.id)
    paper = fork.paper_proof(head.header, meeting.stored)
    return Receipt(head, 0, leaf_hash, (), _as_ballot(meeting.id, ballot), paper)


def tracked_bytes(meeting: Meeting, ballot: Record) -> bytes:
    """The bytes whose hash is the tracker of a signed or secret ballot."""
    form = meeting.paper.form
    return ballot.content if form is None else packed_text(form, ballot.content).encode()


def borrowing(meeting: Meeting, tracked: bytes, kind: int = KIND_SEALED) -> Record:
    """Create another election with the same title, and return a ballot whose tracker is the hash of `tracked`."""
    meeting.id += 1
    content = tracked[64:]
    if kind == KIND_SEALED:
        meeting.create("sealed", questions=(MOTION,))
    else:  # any bytes are scores from 0 to 255
        rows = [range(len(content))[at : at + 30] for at in range(0, len(content), 30)]
        scored = tuple(question(*map(str, row), type="score", method="star", max=255) for row in rows)
        meeting.create("open", questions=scored)
    return Record(tracked[:32], tracked[32:64], 1_700_000_000_000, kind, content)


def borrowed_trackers() -> Group:
    """A gateway drops a voter's ballot, and casts its bytes in a second election."""
    group = Group("trackers", new_meeting().node.chain.genesis)
    for name, kinds, kind in BORROWINGS:
        meeting = new_meeting().create(kinds, (1,) * 5, questions=(MOTION,))
        dropped = meeting.ballot(0, AYE)
        tracker = meeting.tracker(dropped)
        receipt = receipt_of(meeting, borrowing(meeting, tracked_bytes(meeting, dropped), kind))
        assert receipt.tracker == tracker
        needs = ["ed25519"] * (kinds == "open")
        group.invalid(
            f"{name}: the tracker is the voter's, but the ballot is not.", receipt, tracker=tracker, needs=needs
        )
        group.invalid(f"{name}, no tracker named: people compare by eye.", receipt, needs=needs)

    meeting = new_meeting()
    signed = sign_ballot(bytes(32), 7, b"\1", meeting.draw)

    def unreduced(at: int) -> bytes:
        scalar = int.from_bytes(signed[at:][:32], "little") + curve.ORDER
        return signed[:at] + scalar.to_bytes(32, "little") + signed[at:][32:]

    body = bytes(32) + curve.IDENTITY + bytes(17)
    proof = curve.prove_knowledge(f"open|{sha256(body).hexdigest()}|", 0, meeting.draw)
    for why, tracked in {
        "False signature": signed[:64] + b"\0" + signed[65:],
        "Unreduced challenge": unreduced(-64),
        "Unreduced response": unreduced(-32),
        "Identity as credential": body + b"".join(scalar.to_bytes(32, "little") for scalar in proof),
        "No marks": sign_ballot(bytes(32), 7, b"", meeting.draw),
    }.items():
        receipt = receipt_of(meeting, borrowing(meeting, tracked))
        group.valid(f"{why}: the sealed bytes resemble a signed ballot, but no voter's device makes them.", receipt)
    return group


def _true_receipts(group: Group) -> dict[str, tuple[Meeting, Receipt]]:
    """Add a valid receipt of each kind of ballot, and return some of them by their kinds."""
    found = {}
    ranked: dict[str, Any] = {"questions": (SCHULZE, MOTION, STAR)}
    answers: Any
    marks = [{"Bo": 1, "Ada": 2}, [], {"Cy": 5}]
    for why, kind, meeting, answers in (
        ("Open: cast by a voting service.", "open", new_meeting().create("open"), [[0, 2], [1]]),
        ("Signed: open, and cast with a code.", "signed", new_meeting().create("open", (3, 1), revote=True), [[1], []]),
        ("Secret: cast with a code.", "secret", new_meeting().create("secret", (1, 1)), [[0, 1], [0]]),
        ("Open ranks and scores: they have names.", "open", new_meeting().create("open", **ranked), marks),
        ("Secret ranks and scores: they have other proofs.", "secret", new_meeting().create(**ranked), marks),
        ("Secret under rules 1: its text lacks the definition's hash.", "secret", new_meeting(1).create(), [[], []]),
    ):
        receipt = receipt_of(meeting, meeting.ballot(0, answers))
        group.valid(why, receipt, shows=["election 1", kind, receipt.tracker], genesis=meeting.node.chain.genesis)
        if kind not in found:
            group.valid(why.replace(":", ", tracker named:"), receipt, tracker=receipt.tracker)
            found[kind] = meeting, receipt
    meeting = new_meeting().create(keyed=False)
    meeting.make_key()
    group.valid(
        "Older than the key: the election uses the network's first key.", receipt_of(meeting, meeting.ballot(0))
    )
    meeting = new_meeting()
    meeting.id = 1 << 200
    meeting.create("sealed", questions=(MOTION._replace(title=ESCAPES),))
    receipt = receipt_of(meeting, meeting.ballot(0, AYE)._replace(content=b"ciphertext"))
    group.valid("Sealed: the election has a large id.", receipt, shows=[f"election {1 << 200}", "sealed"])
    tracker = receipt.tracker or ""
    group.valid(
        "Sealed, tracker named: it was printed on two lines.", receipt, tracker=f"{tracker[:20]} {tracker[20:]}="
    )
    meeting = new_meeting().create("open", questions=(question(ESCAPES, "No", title=ESCAPES),))
    group.valid(
        "Escape codes: an organiser must not write on the terminal.", receipt_of(meeting, meeting.ballot(0, AYE))
    )
    return found


def ballots() -> Group:
    group = Group("ballots", new_meeting().node.chain.genesis)
    found = _true_receipts(group)
    for kind, (meeting, receipt) in found.items():
        other = meeting.ballot(1, [[2], [1]])
        tracker = meeting.tracker(other)
        group.invalid(f"Another voter's {kind} ballot: the tracker differs.", receipt, tracker=tracker)
        group.invalid(
            f"False tracker of a {kind} ballot: it is no hash of it.", changed(receipt, "record.tracker", tracker)
        )
        group.invalid(f"Dropped {kind} ballot: the log has another.", replace(receipt, record=_as_ballot(1, other)))
        group.invalid(
            f"False answers of a {kind} ballot: it has others.", changed(receipt, "record.answers", [[2], [1]])
        )
    meeting, receipt = found["open"]
    secret_meeting, secret = found["secret"]
    assert receipt.election is not None
    assert secret.election is not None
    group.valid("Without the ballot: it proves only an entry.", without_record(receipt), shows=["election 1"])
    group.invalid("Without the ballot, tracker named: it shows none.", without_record(receipt), tracker=receipt.tracker)
    group.invalid("Answers as booleans: they are numbers.", changed(receipt, "record.answers.1", [True]))
    group.invalid("Another time: the leaf has it.", changed(receipt, "record.castAt", lambda old: old + 1))
    renamed = replace(receipt.election, document=receipt.election.document.replace(b"Yes", b"Nay"))
    group.invalid("Renamed option: the definition has another hash.", replace(receipt, election=renamed))
    elsewhere = new_meeting().create("open", description="Yes means no.")
    paper = receipt_of(elsewhere, elsewhere.ballot(0)).election
    group.invalid("Definition of another history: this block does not have it.", replace(receipt, election=paper))
    elsewhere = new_meeting(seed=6).create("secret", (1, 1))
    theirs = receipt_of(elsewhere, elsewhere.ballot(0)).election
    assert theirs is not None
    false_key = replace(secret.election, trustees=theirs.trustees)
    group.invalid(
        "Another key: the tracker fits it, but this block does not have it.", replace(secret, election=false_key)
    )
    group.invalid("No key: a secret ballot's tracker needs it.", changed(secret, "record.election.trustees", None))
    keyed = new_meeting()
    keyed.make_key()
    unranked = receipt_of(keyed.create("open", questions=(SCHULZE,)), keyed.ballot(0, [{}]))
    assert unranked.election is not None
    group.valid("Nothing ranked: the answer is an empty object.", unranked)
    group.invalid("Number as answer: it is an object.", changed(unranked, "record.answers.0", 0))
    key = NodeWorld(keyed.node).prove(unranked.head.header, TRUSTEES, key_slots(1))
    group.invalid(
        "Spare key: an open election has none.", replace(unranked, election=replace(unranked.election, trustees=key))
    )
    forced = _forced(secret_meeting, meeting.ballot(0))
    group.invalid("Open ballot in a secret election: a quorum broke the rules.", forced)
    keyless = changed(forced, "record.election.trustees", None)
    group.invalid("Open ballot in a secret election, no key: a quorum broke the rules.", keyless)
    return group


def _with_anchor(world: World, anchor: Anchor) -> Receipt:
    """The receipt of an anchor that the rules refuse, but that a quorum has put into the log."""
    leaf_hash = log.leaf_hash(leaf_data(world.domain, anchor))

    def write(state: State) -> None:
        state.set_storage(ANCHORS, anchors_contract.ROOT_SLOT, int.from_bytes(leaf_hash, "big"))

    return Receipt(forked(world, write).head(None), 0, leaf_hash, (), anchor)


def entries() -> Group:
    """The place of a record in its log, and anchors."""
    group = Group("entries", GENESIS)
    world = young_world()
    receipt = world.receipt(make_ballot(1, 3), 3)
    dropped = make_ballot(1, 9)
    leaf_hash = log.leaf_hash(leaf_data(world.domain, dropped))
    group.invalid(
        "Not in the log: its proof leads to another root.", replace(receipt, record=dropped, leaf_hash=leaf_hash)
    )
    group.invalid("Another index: the proof is that of entry 3.", replace(receipt, index=2))
    bare = without_record(receipt)
    group.invalid("Root as entry: the proof is too short.", replace(bare, leaf_hash=bare.head.root, inclusion_proof=()))
    deeper = with_log(world, 1, 1, log.node_hash(bytes(32), leaf_hash)).head(1)
    group.invalid("Below an entry: the proof is too long.", Receipt(deeper, 0, leaf_hash, (bytes(32),), None))
    empty = with_log(world, 1, 0, leaf_hash).head(1)
    group.invalid("In an empty log: it has no entry 0.", Receipt(empty, 0, leaf_hash, (), None))
    anchor = world.receipt(make_anchor(1), 0)
    group.valid("Anchor: the only one.", anchor)
    group.valid("Without the anchor: it proves only an entry.", without_record(anchor))
    group.invalid("Beyond the log: it has one entry.", replace(anchor, index=1))
    group.invalid("Beyond the log, with a proof: it has four entries.", _beyond(world, leaf_hash))
    group.invalid("Anchor, tracker named: it has no ballot.", anchor, tracker=receipt.tracker)
    for name, value in (("batchId", "0x" + "11" * 32), ("merkleRoot", "0x" + "11" * 32), ("leafCount", "999")):
        group.invalid(f"Another {name}: the leaf has the true one.", changed(anchor, f"record.{name}", value))
    group.invalid("Another algorithm: the leaf has the true one.", changed(anchor, "record.algorithm", "unspecified"))
    group.valid(
        "Escape codes as algorithm: they must not write on the terminal.",
        _with_anchor(world, replace(make_anchor(1), algorithm=ESCAPES[:-3])),
    )
    group.invalid(
        "Algorithm beyond ASCII: it looks like a known one.",
        _with_anchor(world, replace(make_anchor(1), algorithm="rfc6962\u2011sha256")),
    )
    return group


def _beyond(world: World, leaf_hash: bytes) -> Receipt:
    """An entry whose index is the log's size, with a proof that leads to the root if nobody compares the two."""
    siblings = [bytes([number]) * 32 for number in range(3)]
    left = log.node_hash(log.node_hash(leaf_hash, siblings[0]), siblings[1])
    head = with_log(world, 1, 4, log.node_hash(siblings[2], left)).head(1)
    return Receipt(head, 4, leaf_hash, tuple(siblings), None)
