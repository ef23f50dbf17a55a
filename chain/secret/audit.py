"""Checks a whole archived election: keys, credentials, every ballot, the encrypted tally, shuffles, decryption, result.

This audit is stricter than `belenios-tool election verify` 2.5.1. It also checks the order of events, the number of
ballots and the exact text of the encrypted sum, and it detects missing events. Ballots that rank or score must be
shuffled by as many trustees as it takes to decrypt.

An archive that passes is consistent, but its decryption is not proven: a trustee can forge Belenios' proofs of it. The
second proofs, which refuse that, are only in an election's record (`light.checking.record_check`).
"""

import json
import re
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, groupby, islice
from typing import Any, NamedTuple

from chain.election.box import Counted, LastBallots, NotCounted
from chain.election.question import marks_count
from chain.election.result import Sums
from chain.secret import trustees
from chain.secret.archive import Event, InvalidArchive, owned_event, result_event, setup_of, tally_event
from chain.secret.ballot import (
    BallotForm,
    Ciphertext,
    InvalidBallot,
    UnsupportedElection,
    check_proofs,
    check_signature,
    read_ballot,
    read_election,
    shuffled_places,
    summed_rows,
)
from chain.secret.batch import add_weighted
from chain.secret.board import first_tally, shuffled_tally, sums_of
from chain.secret.group import IDENTITY, fingerprint, is_valid_point, multiply_base, point_text, read_point
from chain.secret.shuffle import InvalidShuffle, parse_shuffles
from chain.secret.trustees import Decryption, InvalidDecryption, InvalidTrustees, TrusteeGroup

BALLOTS_AT_ONCE = 64
_TEXTS = {"Setup": 4, "Ballot": 1, "EndBallots": 0, "EncryptedTally": 2, "PartialDecryption": 2, "Result": 1}
_TEXTS |= {"Shuffle": 2, "EndShuffles": 0}
_AFTER = {
    None: ("Setup",),
    "Setup": ("Ballot", "EndBallots"),
    "Ballot": ("Ballot", "EndBallots"),
    "EndBallots": ("EncryptedTally",),
    "EncryptedTally": ("PartialDecryption", "Shuffle", "EndShuffles"),
    "Shuffle": ("Shuffle", "EndShuffles"),
    "EndShuffles": ("PartialDecryption",),
    "PartialDecryption": ("PartialDecryption", "Result"),
}

Spread = Callable[[Callable[[Any], Any], Iterable[Any]], Iterable[Any]]
"""Works like `map`, perhaps on several cores."""


class BallotBox:
    """Finds out which ballots count, as they come in order. It keeps what it needs to take a replaced ballot out.

    `trackers` has every ballot's tracker, in order, and says whether that ballot counts. `sealed` has those of the
    sealed ballots. `weight` has voted in all.
    """

    def __init__(self, weights: Mapping[bytes, int] | None, *, revote: bool, keeps_marks: bool = False) -> None:
        """`weights` has the weight of each voter's key. If it is None, every key may vote, with weight 1."""
        self._weights = weights
        self._revote = revote
        self._keeps_marks = revote or keeps_marks
        self._last = LastBallots()
        self._terms: defaultdict[int, list[bytes]] = defaultdict(list)
        self.trackers: dict[str, bool] = {}
        self.sealed: set[str] = set()
        self.weight = 0

    @property
    def voters(self) -> Mapping[bytes, Counted]:
        """The ballot that counts, by the key of each who has voted."""
        return self._last

    @property
    def has_unequal_weights(self) -> bool:
        """Whether those who may vote differ in weight."""
        return self._weights is not None and len(set(self._weights.values()) - {0}) > 1

    def weight_of(self, voter: bytes) -> int:
        """A voter's weight; 0 for one who may not vote."""
        return 1 if self._weights is None else self._weights.get(voter, 0)

    def put(self, voter: bytes, tracker: str, marks: bytes, cast_at: int | None = None) -> None:
        """Add the next ballot. `marks` are the bytes that it adds to the sums. Raises InvalidArchive."""
        name = f"ballot {len(self.trackers) + 1}"
        weight = self.weight_of(voter)
        if not weight:
            raise InvalidArchive(f"{name}: its voter {point_text(voter)} may not vote")
        if tracker in self.trackers:
            raise InvalidArchive(f"{name} repeats an earlier ballot")
        ballot = Counted(marks if self._keeps_marks else b"", cast_at, tracker)
        try:
            replaced = self._last.put(voter, ballot, revote=self._revote)
        except NotCounted as error:
            raise InvalidArchive(f"{name} {error}") from None
        if replaced is None:
            self.weight += weight
        else:
            self.trackers[replaced.tracker] = False
            self._terms[-weight].append(replaced.marks)
        self._terms[weight].append(marks)
        self.trackers[tracker] = True
        if not marks:
            self.sealed.add(tracker)

    def counted_marks(self) -> list[bytes]:
        """The marks of each ballot that counts. They are kept only with `revote` or `keeps_marks`."""
        return [ballot.marks for ballot in self._last.values()]

    def take_terms(self) -> dict[int, list[bytes]]:
        """The marks that came since the last call, by their weights. Those of a replaced ballot have a negative one."""
        terms, self._terms = self._terms, defaultdict(list)
        return terms


class AuditResult(NamedTuple):
    """A consistent election. `sums` has the archive's result; its marks are None if there is none.

    `has_ended` says whether the archive has the end of voting, after which it can get no more ballots.
    """

    election: BallotForm
    box: BallotBox
    has_ended: bool
    sums: Sums


def audit_election(events: Iterator[Event], spread: Spread = map) -> AuditResult:
    """Verify an election from the events of its archive. Raises InvalidArchive at the first error.

    Raises UnsupportedElection for an election that we cannot check, but only after all its events were read.
    """
    try:
        return _audit(_in_order(events), spread)
    except UnsupportedElection:
        deque(events, maxlen=0)
        raise
    except InvalidArchive:
        raise
    except (InvalidBallot, InvalidTrustees, InvalidDecryption) as error:
        raise InvalidArchive(str(error)) from None
    except (ValueError, KeyError, TypeError, IndexError, AttributeError, RuntimeError, RecursionError) as error:
        raise InvalidArchive(f"the archive has a malformed record: {type(error).__name__}: {error}") from None


def _in_order(events: Iterator[Event]) -> Iterator[Event]:
    last = None
    for height, event in enumerate(events):
        if event.kind not in _AFTER.get(last, ()):
            expected = " or ".join(_AFTER.get(last, ("the end",)))
            raise InvalidArchive(f"the events are out of order: event {height} is {event.kind!r:.40}, not {expected}")
        if len(event.texts) != (count := _TEXTS[event.kind]):
            raise InvalidArchive(f"event {height} ({event.kind}) has {len(event.texts)} texts, expected {count}")
        last = event.kind
        yield event
    if last is None:
        raise InvalidArchive("the archive has no events")


def _audit(events: Iterator[Event], spread: Spread) -> AuditResult:
    election, groups, weights = _read_setup(next(events))
    box = BallotBox(weights, revote=True)
    counting = _Counting(election, groups, box)
    has_ended = False
    for kind, group in groupby(events, lambda event: event.kind):
        while some := list(islice(group, BALLOTS_AT_ONCE if kind == "Ballot" else 1)):  # read only once
            if kind == "Ballot":
                for checked in spread(partial(_check_ballot, election), enumerate(some, len(box.trackers) + 1)):
                    box.put(*checked)
                counting.add_ballots()
            else:
                counting.take(some[0])
        has_ended = kind != "Ballot"
    return AuditResult(election, box, has_ended, counting.sums)


def _read_setup(event: Event) -> tuple[BallotForm, tuple[TrusteeGroup, ...], dict[bytes, int]]:
    """The election, its trustees, and the weight of each credential that may vote."""
    election_text, trustees_text, credentials_text, _ = event.texts
    if event != setup_of(election_text, trustees_text, credentials_text):
        raise InvalidArchive("the setup's hashes do not match its election, trustees and credentials")
    election = read_election(election_text)
    groups = trustees.read_trustees(trustees_text)
    if trustees.common_key(groups) != election.key:
        raise InvalidArchive("the election's public key is not the key of its trustees")
    weights: dict[bytes, int] = {}
    listed = json.loads(credentials_text)
    if not isinstance(listed, list):
        raise InvalidArchive("the credentials are not a list")
    for entry in listed:
        credential, comma, weight = entry.partition(",")
        point = read_point(credential)
        if not is_valid_point(point):
            raise InvalidArchive(f"credential {credential} is not a point of the group")
        weights[point] = _read_weight(weight) if comma else 1
    if len(weights) != len(listed):
        raise InvalidArchive("a credential is listed twice")
    return election, groups, weights


def _read_weight(value: object) -> int:
    """A weight or a count. It is far below the group's order, so no other number has the same point."""
    if type(value) not in (int, str) or not re.fullmatch("0|[1-9][0-9]{0,19}", str(value)):
        raise InvalidArchive(f"{value!r:.40} is not a valid weight or count")
    return int(str(value))


def _check_ballot(election: BallotForm, numbered: tuple[int, Event]) -> tuple[bytes, str, bytes]:
    """Check a ballot, and return its credential, tracker and ciphertexts. Belenios' form allows no check in batches."""
    number, (_, (text,)) = numbered
    try:
        ballot = read_ballot(election, text)
        check_signature(election, ballot)
        check_proofs(election, ballot)
    except InvalidBallot as error:
        raise InvalidArchive(f"ballot {number}: {error}") from None
    return ballot.credential, fingerprint(text), b"".join(chain(*ballot.ciphertexts))


class _Counting:
    """Follows an archive from the sum of its ballots to its result. `sums` has no marks until that is checked."""

    def __init__(self, election: BallotForm, groups: Sequence[TrusteeGroup], box: BallotBox) -> None:
        self._election = election
        self._groups = groups
        self._box = box
        self._shares = [share for group in groups for share in group.shares]
        self._awaits_shuffles = bool(shuffled_places(election))
        self._tally: Sequence[Ciphertext] = [Ciphertext(IDENTITY, IDENTITY)] * marks_count(election.questions)
        self._shufflers: set[int] = set()
        self._decryptions: dict[int, Decryption] = {}
        self.sums = Sums(None, 0, 0)

    def add_ballots(self) -> None:
        """Take the ballots that were put into the box since the last call."""
        terms = self._box.take_terms()
        self.sums = Sums(None, len(self._box.voters), self._box.weight)
        if not self._awaits_shuffles:
            self._tally = add_weighted(self._tally, terms)
        elif terms.keys() - {1, -1}:
            raise InvalidArchive("a ballot has a weight, but ballots that rank or score are shuffled and can have none")

    def take(self, event: Event) -> None:
        """Check one of the events after the ballots."""
        if "Shuffle" in event.kind and not self._awaits_shuffles:
            raise InvalidArchive(f"the archive has the event {event.kind!r}, but no question ranks or scores")
        if event.kind == "EncryptedTally":
            if self._awaits_shuffles:
                self._tally = first_tally(self._election, self._box.counted_marks())
            if event != tally_event(self._election, self._tally, self.sums.voters, self.sums.weight):
                raise InvalidArchive(f"the encrypted tally is not the sum of the {self.sums.voters} counted ballots")
        elif event.kind in ("Shuffle", "PartialDecryption"):
            owner = self._owner(event)
            try:
                (self._shuffle if event.kind == "Shuffle" else self._decrypt)(owner, event.texts[0])
            except (InvalidShuffle, InvalidDecryption) as error:
                raise InvalidArchive(f"trustee {owner}: {error}") from None
        elif event.kind == "EndShuffles":
            self._end_shuffles()
        elif event.kind == "Result":
            self._read_result(event)

    def _owner(self, event: Event) -> int:
        owner = json.loads(event.texts[1])["owner"]
        name = "shuffle" if event.kind == "Shuffle" else "decryption"
        if event != owned_event(event.kind, owner, event.texts[0]):
            raise InvalidArchive(f"a {name} does not match the hash in its event")
        if type(owner) is not int or not 1 <= owner <= len(self._shares) or owner in self._decryptions:
            raise InvalidArchive(
                f"a {name} is by trustee {owner!r:.40}, who is unknown or has already decrypted; "
                f"the trustees are numbered 1 to {len(self._shares)}"
            )
        return owner

    def _shuffle(self, owner: int, text: str) -> None:
        self._tally = shuffled_tally(self._election, self._tally, parse_shuffles(text))
        self._shufflers.add(owner)

    def _end_shuffles(self) -> None:
        """Those who could undo all shuffles together must be enough to decrypt anyway."""
        first = 1
        for group in self._groups:
            found = len(self._shufflers.intersection(range(first, first := first + len(group.shares))))
            if found < group.threshold:
                raise InvalidArchive(
                    f"{found} trustees have shuffled the ballots, but {group.threshold} of a group of "
                    f"{len(group.shares)} must, to keep them secret"
                )
        self._awaits_shuffles = False

    def _decrypt(self, owner: int, text: str) -> None:
        if self._awaits_shuffles:
            raise InvalidDecryption("it decrypts ballots that rank or score before the end of their shuffles")
        self._decryptions[owner] = trustees.parse_decryption(self._election, text, self.sums.voters)
        trustees.check_decryption(self._election, self._shares[owner - 1], self._tally, self._decryptions[owner])

    def _read_result(self, event: Event) -> None:
        election = self._election
        opened = trustees.decrypt_sums(self._groups, self._decryptions, self._tally)
        written = zip(election.questions, json.loads(event.texts[0])["result"], strict=False)
        counts = [_read_weight(count) for question, row in written if question.is_summed for count in row]
        if list(map(multiply_base, counts)) != [point for _, row in summed_rows(election, opened) for point in row]:
            raise InvalidArchive(f"the result {counts!s:.200} does not match the decrypted sums")
        self.sums = sums_of(election, opened, counts, self.sums.voters, self.sums.weight)
        if event != result_event(election, self.sums.marks or (), opened):
            raise InvalidArchive(f"the result {event.texts[0]:.200} does not match the decrypted sums and ballots")
