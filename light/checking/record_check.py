"""Checks an election's record as a stream, offline. The reader only has to trust the genesis hash.

The validators' seals prove which definition, key, roll and ballots the network has. Nothing else is taken on their
word: every ballot is checked and counted again, and so is the decryption.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from hashlib import sha256
from itertools import zip_longest
from typing import NamedTuple

from chain.contracts.elections import board
from chain.contracts.elections import roll as rolls
from chain.contracts.elections.records import RECORD_HEAD_BYTES, Record, leaf, unpack_record
from chain.contracts.elections.storage import Election, Flag, parse_paper
from chain.domain import Domain
from chain.election.content import KIND_OPEN, KIND_SEALED, Paper, has_borrowed_tracker, kinds_taken, tracker
from chain.election.definition import DEFINITION_BYTES_MAX, uuid_of
from chain.election.question import marks_count
from chain.election.result import Result, Rows, Sums, rows_of
from chain.election.state import ElectionState
from chain.election.verdicts import shown_result
from chain.override import Override
from chain.secret import archive
from chain.secret.archive import BLOCK_BYTES, Entry, Event, InvalidArchive, Read, read_entry, read_exactly
from chain.secret.audit import BallotBox
from chain.secret.ballot import BallotForm, Ciphertext, UnsupportedElection
from chain.secret.batch import add_weighted
from chain.secret.board import Count, begin_checked, upload_bytes
from chain.secret.edwards import POINTS_MAX
from chain.secret.group import IDENTITY, fingerprint
from chain.secret.packed import shape_of
from chain.secret.trustees import (
    TRUSTEES_MAX,
    Decryption,
    InvalidDecryption,
    TrusteeGroup,
    check_counts,
    check_decryption,
    check_factors,
    read_trustees,
    unpack_decryption,
)
from light.checking import record_format
from light.checking.receipt import DOCUMENT_BYTES_MAX, LogHead, parse
from light.checking.receipt_check import verify_head
from light.checking.record_format import BoardCount, Facts
from merkle import rlp
from merkle.log import Frontier, leaf_hash

BALLOT_BYTES_MAX = 1 << 20  # far more than any rules allow
_BATCH_BYTES = 1 << 20


class CheckedRecord(NamedTuple):
    """A record in which nothing is false. It shows the election as it was in the block of `head`."""

    head: LogHead
    facts: Facts
    paper: Paper
    box: BallotBox

    @property
    def result(self) -> Result:
        """The result of the ballots so far. It has no counts until a secret election is counted."""
        cancelled = self.facts.state is ElectionState.CANCELLED
        return shown_result(self.paper.definition, self.facts.sums, self.facts.roll.weight, cancelled=cancelled)


def check_record(first: Entry, read: Read, trusted: Domain | None, overrides: Sequence[Override] = ()) -> CheckedRecord:
    """Check a record whose first header, `first`, was just read. Raises InvalidArchive at the first error.

    Raises UnsupportedElection if the election is proven to have newer rules than this program knows.

    Args:
        trusted: the network that the reader expects. Its chain id may be 0 if only the genesis hash is known. If it is
            None, the record is checked against the network that it names itself, which anybody could have made up.
        overrides: the overrides that the reader accepts: see `light.checking.receipt_check.iter_receipt_steps`.
    """
    try:
        return _check(_Entries(first, read), trusted, overrides)
    except (InvalidArchive, UnsupportedElection):
        raise
    except (ValueError, RuntimeError) as error:  # from a parser or a checker; or libsodium has refused a point
        raise InvalidArchive(str(error)) from None


class _Entries:
    """Reads a record's entries in their order."""

    def __init__(self, first: Entry, read: Read) -> None:
        self._read = read
        self._open = first
        self._left = 0
        self._timestamp = first.timestamp
        if (
            first.name != record_format.FIRST_NAME
            or archive.read_content(read, first, BLOCK_BYTES) != record_format.FORMAT
        ):
            raise InvalidArchive("this is not an election's record of version 1")

    def whole(self, name: str, bytes_max: int) -> bytes:
        return archive.read_content(self._read, self._next(name), bytes_max)

    def begin(self, name: str) -> None:
        """Open the next entry for `read`."""
        self._open = self._next(name)
        self._left = self._open.size

    def read(self, size: int) -> bytes:
        """Read from the open entry, and not beyond it."""
        data = read_exactly(self._read, min(size, self._left))
        self._left -= len(data)
        if data and not self._left:
            archive.read_padding(self._read, self._open)
        return data

    def end(self) -> None:
        if self._read(len(record_format.END) + 1) != record_format.END:
            raise InvalidArchive("the record is cut short, or has more after its last entry")

    def _next(self, name: str) -> Entry:
        entry = read_entry(self._read(BLOCK_BYTES))
        if (entry.name, entry.timestamp) != (name, self._timestamp):
            raise InvalidArchive(f"the record has the entry {entry.name!r}, expected {name!r} with the record's time")
        return entry


def _check(entries: _Entries, trusted: Domain | None, overrides: Sequence[Override]) -> CheckedRecord:
    head = parse(entries.whole(record_format.HEAD, DOCUMENT_BYTES_MAX))
    if not isinstance(head, LogHead) or head.election is None:
        raise InvalidArchive(f"{record_format.HEAD} is not the head of an election's log")
    named = Domain(head.chain_id, head.genesis_hash)
    domain = named if trusted is None else replace(trusted, chain_id=trusted.chain_id or head.chain_id)
    verify_head(head, domain, overrides=overrides)
    facts = _read_facts(entries.whole(record_format.STORAGE, DOCUMENT_BYTES_MAX), head, head.election)
    paper = _read_paper(entries.whole(record_format.DEFINITION, DEFINITION_BYTES_MAX), facts, domain)
    weights = _read_roll(entries.whole(record_format.ROLL, rolls.ENTRIES_MAX * rolls.ENTRY.size), facts, paper)
    box = BallotBox(weights, revote=paper.definition.revote, keeps_marks=facts.stored.is_shuffled)
    entries.begin(record_format.BALLOTS)
    rows = _count(entries.read, facts, paper, domain, box)
    facts = facts._replace(sums=facts.sums._replace(rows=rows))
    if facts.stored.is_shuffled:
        facts, last = _read_board(entries, facts, paper.form, box)
    else:
        size = 96 * len(facts.encrypted) + 64
        parts = _read_decryptions(entries.whole(record_format.DECRYPTIONS, TRUSTEES_MAX * size), size, facts, paper)
        last = () if paper.form is None else record_format.last_events(paper.form, facts, parts)
    if paper.form is not None:
        entries.begin(record_format.archive_name(paper.form.uuid))
        listed = record_format.archive_weights(weights, box.voters, facts)
        events = _read_archive(entries.read, facts, paper.text, listed)
        _compare_events(events, facts, box, last)
    entries.end()
    return CheckedRecord(head, facts, paper, box)


def _read_facts(written: bytes, head: LogHead, id_: int) -> Facts:
    nodes = rlp.decode(written)
    given = [node for node in nodes if isinstance(node, bytes)] if isinstance(nodes, list) else []
    facts, needed = record_format.prove_facts(head.header, id_, given)
    if written != needed:
        raise InvalidArchive(f"{record_format.STORAGE} has nodes that prove nothing, or has them out of order")
    return facts


def _read_paper(document: bytes, facts: Facts, domain: Domain) -> Paper:
    stored = facts.stored
    if sha256(document).digest() != stored.definition_hash:
        raise InvalidArchive("the definition is not the one whose hash is on the chain")
    paper = parse_paper(document, facts.key, stored.version)
    if paper.definition.uuid != uuid_of(domain, stored.id):
        raise InvalidArchive(f"the definition belongs to another network, or is not that of election {stored.id}")
    form = paper.definition.is_secret, paper.definition.is_shuffled, marks_count(paper.definition.questions)
    if form != (stored.is_secret, stored.is_shuffled, stored.marks_count):
        raise InvalidArchive("the election's slots contradict its definition")
    return paper


def _read_roll(packed: bytes, facts: Facts, paper: Paper) -> dict[bytes, int] | None:
    """The weight of each voter who is not revoked; None if the election has no roll."""
    roll = facts.roll
    if len(packed) != roll.entries * rolls.ENTRY.size or rolls.next_hash(bytes(32), packed) != roll.hash:
        raise InvalidArchive("the roll is not the one whose hash is on the chain")
    weights: dict[bytes, int] = {}
    for number, (key, weight) in enumerate(rolls.unpack_entries(packed), 1):
        if key in weights if weight else not weights.get(key):
            raise InvalidArchive(f"entry {number} of the roll lists a voter again, or revokes one who is not listed")
        weights[key] = weight
    listed = {key: weight for key, weight in weights.items() if weight}
    if (len(listed), sum(listed.values())) != (roll.voters, roll.weight):
        raise InvalidArchive(f"the roll does not have {roll.voters} voters of weight {roll.weight}, as the chain says")
    return listed if paper.definition.roll else None


# --- the ballots -------------------------------------------------------------------------------------------------


def _count(read: Read, facts: Facts, paper: Paper, domain: Domain, box: BallotBox) -> tuple[Rows, ...]:
    """Check every ballot, put it into the box, and compare the log's root and the sums with the chain's.

    Returns `Sums.rows` if the election is open.
    """
    weights = Counter[bytes]()
    has_rows = not paper.definition.is_summed and not paper.definition.is_secret
    frontier = Frontier()
    encrypted = [Ciphertext(IDENTITY, IDENTITY)] * len(facts.encrypted)
    plain = [0] * facts.stored.marks_count
    sealed_voters = 0
    sealed_weight = 0
    at_once = 1024 if paper.form is None else max(POINTS_MAX // shape_of(paper.form).points, 1)
    while batch := list(_read_batch(read, at_once)):
        frontier.extend(leaf_hash(leaf(domain, facts.stored.id, packed)) for packed in batch)
        _put_batch(list(map(unpack_record, batch)), facts, paper, box)
        if facts.stored.is_shuffled:
            box.take_terms()  # the chain has no sums of such an election
        elif paper.form is not None:
            encrypted = add_weighted(encrypted, box.take_terms())
        for weight, ballots in box.take_terms().items():
            for position, column in enumerate(zip(*filter(None, ballots), strict=True)):
                plain[position] += weight * sum(column)
            for ballot in ballots if has_rows else ():
                weights[ballot] += weight
            sealed = ballots.count(b"")
            sealed_voters += sealed if weight > 0 else -sealed
            sealed_weight += weight * sealed
    if frontier.size != facts.log_size:
        raise InvalidArchive(f"the record has {frontier.size} ballots, but the chain's log has {facts.log_size}")
    if frontier.root() != facts.log_root:
        raise InvalidArchive("the ballots are not those of the chain's log, or not in its order")
    marks = facts.sums.marks if facts.stored.is_secret else tuple(plain)
    recounted = Sums(marks, len(box.voters), box.weight, sealed_voters, sealed_weight)
    if recounted != facts.sums or tuple(encrypted) != facts.encrypted:
        raise InvalidArchive(f"the chain's sums are not the sums of the {len(box.voters)} ballots that count")
    return rows_of(paper.definition.questions, weights) if has_rows else ()


def _read_batch(read: Read, count: int) -> Iterator[bytes]:
    """Yield the next packed records: `count` of them, or fewer if they are long, or the last."""
    total = 0
    while count and total < _BATCH_BYTES and (head := read(RECORD_HEAD_BYTES)):
        size = int.from_bytes(head[-4:], "big")
        if size > BALLOT_BYTES_MAX:
            raise InvalidArchive(f"a ballot has {size} bytes, expected at most {BALLOT_BYTES_MAX}")
        count = count - 1
        total = total + size
        yield head + read(size)


def _put_batch(ballots: Sequence[Record], facts: Facts, paper: Paper, box: BallotBox) -> None:
    first = len(box.trackers) + 1
    kinds = kinds_taken(paper.definition)
    size = paper.signed_bytes
    for number, (voter, _, cast_at, kind, content) in enumerate(ballots, first):
        is_signed = kind not in (KIND_OPEN, KIND_SEALED)
        if kind not in kinds or (is_signed and (not size or len(content) != size or paper.signer(content) != voter)):
            raise InvalidArchive(f"ballot {number} has a kind or a length that is not allowed, or is another voter's")
        if facts.stored.refuses_from_ms is not None and cast_at >= _end_ms(facts.stored):
            raise InvalidArchive(f"ballot {number} was cast after the end")
    for place, error in paper.faults([ballot.content for ballot in ballots]) if size else ():
        raise InvalidArchive(f"ballot {first + place}: {error}")
    for number, (voter, record_id, cast_at, kind, content) in enumerate(ballots, first):
        marks = paper.marks(kind, content)
        if marks is None:
            raise InvalidArchive(f"ballot {number} breaks the rule of a question")
        found = tracker(paper.form, voter, record_id, kind, content)
        if has_borrowed_tracker(voter, record_id, kind, content):  # the ballot counts, but no tracker may find it
            found = f"borrowed {found}"
        box.put(voter, found, marks, cast_at)


def _end_ms(stored: Election) -> int:
    """The first `cast_at` that no ballot in the log can have.

    A gateway's clock may be ahead. So a ballot that the chain took before a close by hand can be dated after it.
    """
    return stored.end_ms + (Flag.CLOSED_EARLY in stored.flags) * stored.rules.cast_ahead_ms_max


# --- the decryption and the archive ------------------------------------------------------------------------------


def _read_decryptions(packed: bytes, size: int, facts: Facts, paper: Paper) -> dict[int, Decryption]:
    """Check both proofs of each trustee, and the counts if there are any. `size` is the length of one decryption."""
    parts = [packed[at : at + size] for at in range(0, len(packed), size)]
    if [sha256(part).digest() for part in parts] != [hash_ for _, hash_ in facts.decryptions]:
        raise InvalidArchive("the decryptions are not those whose hashes are on the chain")
    if not parts and not (facts.stored.is_secret and facts.sums.marks is not None):
        return {}
    form = paper.form
    group = facts.trustees
    sums = facts.encrypted
    counts = facts.sums.marks
    if form is None or group is None or not facts.is_closed or facts.sums.voters < paper.definition.ballots_min:
        raise InvalidArchive("the sums were decrypted although the election is not closed, or has too few voters")
    found = {
        number: _check_trustee(form, group, number, sums, part)
        for (number, _), part in zip(facts.decryptions, parts, strict=True)
    }
    if counts is not None:
        if max(counts) > facts.sums.weight:  # such a count could match, since points repeat with the group's order
            raise InvalidArchive(f"a count is {max(counts)}, but the weight that voted is {facts.sums.weight}")
        check_counts(form, [group], sums, found, counts)
    return found


def _check_trustee(
    form: BallotForm, group: TrusteeGroup, number: int, sums: Sequence[Ciphertext], packed: bytes
) -> Decryption:
    try:
        if number > len(group.shares):
            raise InvalidDecryption(f"there are only {len(group.shares)} trustees")
        decryption, second = unpack_decryption(packed, len(sums))
        check_decryption(form, group.shares[number - 1], sums, decryption)
        check_factors(form, group.shares[number - 1], sums, decryption.factors, second)
    except InvalidDecryption as error:
        raise InvalidArchive(f"trustee {number}: {error}") from None
    return decryption


def _read_board(
    entries: _Entries, facts: Facts, form: BallotForm | None, box: BallotBox
) -> tuple[Facts, Iterable[Event]]:
    """Apply the rule to the board of a shuffled election.

    Returns the facts with the decrypted ballots, if it is counted; and the events that must follow its ballots.
    """
    listed = entries.whole(record_format.BOARD, board.ENTRY.size * TRUSTEES_MAX * (TRUSTEES_MAX + 1))
    whole = listed[: len(listed) - len(listed) % board.ENTRY.size]
    uploads = tuple(board.Upload(*fields) for fields in board.ENTRY.iter_unpack(whole))
    is_counted = facts.board is not None and facts.board.attested is not None
    expected = facts.board.hash if facts.board is not None and is_counted else board.board_hash(())
    if listed != whole or board.board_hash(uploads) != expected or is_counted != (Flag.COUNTED in facts.stored.flags):
        raise InvalidArchive("the board's uploads are not those whose hash is on the chain, or not in its order")
    entries.begin(record_format.UPLOADS)
    found = None
    if form is not None and facts.trustees is not None:
        found = _follow(entries.read, begin_checked(form, facts.trustees, box.counted_marks()), uploads)
    if entries.read(1):
        raise InvalidArchive("the record has more uploads than the rule of the board wants")
    if found is None:
        if is_counted:
            raise InvalidArchive("the election is counted although its trustees have no key")
        return facts, ()
    return facts._replace(sums=found.attested_sums(facts)) if is_counted else facts, found.events()


def _follow(read: Read, first: Count, uploads: tuple[board.Upload, ...]) -> BoardCount:
    count = first
    contents = {}
    for upload in uploads:
        if count.wants(upload):
            size = upload_bytes(count.form.questions, count.voters, count.trustees.threshold, upload.step)
            data = contents[upload] = read(size)
            if (len(data), board.upload_hash(data)) != (upload.size, upload.hash):
                name = f"trustee {upload.trustee}'s upload for step {upload.step}"
                raise InvalidArchive(f"{name} is not the one whose hash is on the chain")
            count = count.after(upload, data)
    return BoardCount(first, count, uploads, contents)


def _read_archive(read: Read, facts: Facts, text: str, listed: Mapping[bytes, int]) -> Iterator[Event]:
    """Check the archive's first event. Returns the others."""
    first = read_entry(read(BLOCK_BYTES))
    if first.header != first._replace(timestamp=facts.stored.closes_at).header:
        raise InvalidArchive("the archive's time is not the election's end")
    events = archive.read_archive(first, read)
    setup = next(events, Event(""))
    trustees = setup.texts[1] if len(setup.texts) > 1 else ""
    if setup != archive.setup_event(text, trustees, listed):
        raise InvalidArchive("the archive's election, key or list of voters is not the chain's")
    if read_trustees(trustees) != (facts.trustees,):
        raise InvalidArchive("the archive's trustees are not the chain's")
    return events


def _compare_events(events: Iterator[Event], facts: Facts, box: BallotBox, after_ballots: Iterable[Event]) -> None:
    """Check that the archive says what the record has proven. A ballot's tracker is the hash of its text."""
    for number, expected in enumerate(box.trackers if facts.is_closed else (), 1):
        kind, texts = next(events, Event(""))
        if kind != "Ballot" or list(map(fingerprint, texts)) != [expected]:
            raise InvalidArchive(f"ballot {number} of the archive is not that of the chain's log")
    for event, last in zip_longest(events, after_ballots if facts.is_closed else ()):
        if event != last:
            raise InvalidArchive(f"the archive's event {(last or event).kind!r:.40} is not what the chain has")
