"""Remembers the elections that this gateway has been asked to create, until it has read them from the chain.

A gateway accepts a vote only if it knows the election's definition. Usually it has read that from the chain. But if it
has journaled the call `create` itself, the definition is in that call, and votes can be accepted during an outage.

Such a call can lose to another gateway's call with the same id. If that is the same election, nothing is lost. If it
has other questions, the marks of the ballots would count for other options there, so these ballots are rejected. To
tell that even after a restart, each such ballot is journaled with the `digest_of` the definition that it was made for.
"""

import hashlib
import json
from collections.abc import Callable
from functools import lru_cache

from chain.contracts.elections.storage import parse_paper
from chain.election.content import Paper
from chain.election.definition import Definition, question_document
from chain.rules import NEWEST
from gateway.outbox.entry import Entry
from light.checking.records import ELECTIONS_ABI, Ballot, CallRecord, Refusal

SHRUNK_BYTES = 36  # what `CallKind.shrink` keeps of a call's data: the function and the election
DIGEST_BYTES = 16  # shorter than a record id, which is the other thing that a ballot's note can hold
ID_TAKEN = Refusal("ElectionExists", "another election has taken the id of the one that this ballot was made for")


class Creations:
    """This gateway's calls of `create` for elections that it has not read yet, by election id.

    `on_final` is called with an election's id when its call has succeeded.
    """

    def __init__(self) -> None:
        self.on_final: Callable[[int], None] = lambda _: None
        self._calls: dict[int, Entry[CallRecord]] = {}
        self._papers: dict[int, Paper] = {}  # of the calls that a vote has asked for

    def add(self, id_: int, call: Entry[CallRecord]) -> None:
        """Note a call that is new, or was read from the journal. Of two calls with one id, the first will succeed."""
        earlier = self._calls.get(id_)
        if earlier is None or earlier.refusal is not None:
            self._calls[id_] = call
            self._papers.pop(id_, None)

    def drop(self, id_: int, call: Entry[CallRecord]) -> None:
        """Forget a call, because the outbox has."""
        if self._calls.get(id_) is call:
            self.forget(id_)

    def forget(self, id_: int) -> None:
        """Forget the call for an election, if there is one. Call this when the election has been read."""
        self._calls.pop(id_, None)
        self._papers.pop(id_, None)

    def is_pending(self, id_: int) -> bool:
        """Whether the chain has not decided on this gateway's creation of an election yet."""
        return id_ in self._calls and self._calls[id_].pending

    def is_unjudged(self, id_: int) -> bool:
        """Whether the creation was refused without a reason from the contract, as happens if it meets a bug."""
        refusal = self._calls[id_].refusal if id_ in self._calls else None
        return refusal is not None and refusal == Refusal.unnamed(refusal.words)

    def paper(self, id_: int) -> Paper | None:
        """The ballot paper of an election whose creation is in the journal, and was not refused; otherwise None."""
        call = self._calls.get(id_)
        if call is None or call.refusal is not None or not call.is_durable:
            return None
        if id_ not in self._papers and len(call.record.data) > SHRUNK_BYTES:
            self._papers[id_] = paper_in(call.record)
        return self._papers.get(id_)


def document_of(create: CallRecord) -> bytes:
    """The definition's document in a call of `create`."""
    begin, end = ELECTIONS_ABI.tail_bytes(create.data, 2)
    return create.data[begin:end]


def paper_in(create: CallRecord) -> Paper:
    """The ballot paper in a call of `create`. That of a secret election lacks the trustees' key."""
    return parse_paper(document_of(create), None, NEWEST)


def fits(create: CallRecord, found: Definition) -> bool:
    """Whether ballots for the election of a `create` mean the same in the one that was `found` in its place."""
    return digest_of(paper_in(create).definition) == digest_of(found)


@lru_cache(maxsize=16)
def digest_of(definition: Definition) -> bytes:
    """A hash of what gives a ballot its meaning: the title, the questions and the key. Journals store it."""
    questions = [question_document(question) for question in definition.questions]
    text = json.dumps([definition.title, questions, definition.key_check.hex()], sort_keys=True)
    return hashlib.sha256(text.encode()).digest()[:DIGEST_BYTES]


def is_orphan(ballot: Entry[Ballot], found: Definition) -> bool:
    """Whether a ballot was made for this gateway's own election, and the different one `found` has taken the id."""
    return len(ballot.note) == DIGEST_BYTES and ballot.note != digest_of(found)
