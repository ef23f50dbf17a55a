"""One trustee's part in the count of one shuffled election: verify the board, wait for a turn, upload, and attest.

One key serves many elections, so a single unverified shuffle could make the trustee open any ballot of any of them.
It therefore decrypts only a list that it has verified itself, from the ballots' proofs on, and never a second list.

The chain knows no turns: any trustee may upload at any time, and `chain.secret.board` decides what counts. Trustees
wait for each other only to save work. They stand in a ring, and each lets those before it go first until the board has
been still for a while. So a trustee that is dead, or stalls, only delays the count.
"""

import logging
from collections.abc import Callable
from typing import NamedTuple

from chain.contracts import flatlog, trustees
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import board, records, storage
from chain.contracts.elections.storage import ABI, Election
from chain.contracts.trustees import Ceremony
from chain.secret.ballot import BallotForm, ciphertexts_count
from chain.secret.board import Count, begin, upload_bytes
from chain.state import State
from node.consensus.link_quality import Link
from node.trustee.duties import Duty, TrusteeSecrets

log = logging.getLogger(__name__)

# A trustee waits this long for each one before it: about twice the time that a step takes.
TIMEOUT_S = 3.0
TIMEOUT_PER_ANSWER_S = 0.0025
SUMMED_MARKS_AN_ANSWER = 20  # so many marks of questions that choose are as much work as one shuffled answer
CHUNKS_AT_ONCE = 4  # for one block, so that ballots do not wait behind megabytes
# On slow links, it waits longer: so many round trips for each such block, and so many times the upload's transfer.
# That is also twice the need, since an upload travels first as gossip and then in a block.
TIMEOUT_ROUND_TRIPS = 8
TIMEOUT_TRANSFERS = 4

Work = Callable[[State], None]


class Next(NamedTuple):
    """The needs of a `Shuffler`: to have `duties` done, to have `work` run, or another look at the time `at_s`."""

    duties: tuple[Duty, ...] = ()
    work: Work | None = None
    at_s: float | None = None


class Shuffler:
    """Holds what the trustee has verified and computed. All of it can be made again, so a restart loses only time.

    `look` is quick. The `Work` that it returns may take many seconds, and `look` must not be called meanwhile.
    """

    def __init__(
        self,
        state: State,
        election: Election,
        key: Ceremony,
        form: BallotForm,
        *,
        number: int,
        share: int,
        link: Callable[[], Link],
    ) -> None:
        """`number` is the trustee's, from 1, among the members of `key`. The election must be ready for counting.

        `link` tells the figures of the links to a quorum.
        """
        self._election = election
        self._form = form
        self._number = number
        self._share = share
        self._group = trustees.group_of(state, key)
        summed = ciphertexts_count(form.questions, 0) // SUMMED_MARKS_AN_ANSWER
        voters = storage.read_turnout(state, election).voters
        self.size = voters * (election.shuffled + summed)
        self._link = link
        self._shuffle_bytes = upload_bytes(form.questions, voters, key.threshold, step=1)
        self._count: Count | None = None
        self._verified = 0  # how many of the board's uploads `_count` has seen
        self._made: tuple[int, bytes] = 0, b""  # the trustee's own upload, and its step
        self._still: tuple[int, float] = -1, 0.0  # the number of complete uploads, and since when it is known

    def look(self, state: State, kept: TrusteeSecrets, now_s: float) -> Next:
        """Decide what to do next. `now_s` is monotonic. Raises SecondDecryption."""
        uploads = board.completed(state, self._election)
        count = self._count
        if len(uploads) != self._still[0]:
            self._still = len(uploads), now_s
        if count is None:  # t trustees suffice, so the others do not even verify while these make progress
            place = self._ring(self._election.number).index(self._number)
            return self._in_turn(place + 1 - self._group.threshold, self._verify, now_s)
        if self._verified < len(uploads):
            return Next(work=self._verify)
        if count.is_complete:
            return self._attest(state, count, kept)
        waiting, missing = self._candidates(count, uploads)
        if self._number not in waiting:
            return Next()
        posted = board.read_upload(state, self._election, self._number, count.step)
        if self._made[0] == count.step:
            return self._post(count, posted, kept)
        return self._in_turn(0 if posted.size else waiting.index(self._number) + 1 - missing, self._make, now_s)

    def _ring(self, after: int) -> list[int]:
        """The numbers of all trustees, beginning with the one that follows `after`."""
        size = len(self._group.shares)
        return [(after + place) % size + 1 for place in range(size)]

    def _candidates(self, count: Count, uploads: list[board.Upload]) -> tuple[list[int], int]:
        """The trustees whose upload for the next step could count, in their order; and how many of them are needed."""
        order = self._ring(count.accepted[-1].trustee if count.accepted else self._election.number)
        missing = 1
        if count.is_shuffled:  # the shufflers go first: they were there a moment ago, and have verified the list
            shufflers = [upload.trustee for upload in count.accepted[: self._group.threshold]]
            order = shufflers + [number for number in self._ring(self._election.number) if number not in shufflers]
            missing = self._group.threshold - len(count.decryptions)
        done = {upload.trustee for upload in uploads if upload.step == count.step}
        return [number for number in order if count.needs(number) and number not in done], missing

    def _in_turn(self, before: int, work: Work, now_s: float) -> Next:
        """Work once so many trustees `before` this one have had their time."""
        link = self._link()
        blocks = 1 + self._shuffle_bytes // (CHUNKS_AT_ONCE * board.CHUNK_BYTES)
        transit_ms = TIMEOUT_ROUND_TRIPS * blocks * link.round_trip_ms
        transit_ms += TIMEOUT_TRANSFERS * link.transfer_ms(self._shuffle_bytes)
        at_s = self._still[1] + before * (TIMEOUT_S + TIMEOUT_PER_ANSWER_S * self.size + transit_ms / 1000)
        return Next(work=work) if at_s <= now_s else Next(at_s=at_s)

    def _post(self, count: Count, posted: board.Upload, kept: TrusteeSecrets) -> Next:
        """The next chunks of the upload that was made."""
        election = self._election
        (step, data) = self._made
        if board.upload_hash(data[: posted.size]) != posted.hash:
            log.warning(
                "the trustee leaves step %d of election %d to the others: it has begun another upload for it",
                step, election.id,
            )  # fmt: skip
            return Next()
        if count.is_shuffled:
            kept = kept.decrypting(election, count.list_hash())
        chunks = board.chunks_of(data)
        what = "decryption" if count.is_shuffled else f"shuffle {step}"
        duties = (
            Duty(
                kept,
                f"uploads chunk {index + 1} of {len(chunks)} of its {what} for election {election.id}",
                ELECTIONS,
                ABI.encode_call("upload", election.id, step, index, chunks[index]),
                board.upload_gas(election, len(chunks[index])),
            )
            for index in range(posted.chunks, len(chunks))[:CHUNKS_AT_ONCE]
        )
        return Next(tuple(duties))

    def _attest(self, state: State, count: Count, kept: TrusteeSecrets) -> Next:
        id_ = self._election.id
        if board.attestation(state, self._election, self._number) is not None:
            return Next()
        data = ABI.encode_call("attest", id_, count.attested_hash())
        return Next((Duty(kept, f"attests the count of election {id_}", ELECTIONS, data, board.ATTEST_GAS),))

    # -- the slow work -------------------------------------------------------------------------------------------

    def _verify(self, state: State) -> None:
        """Check the ballots if that is not done yet, and apply the rule to the uploads that are new."""
        election = self._election
        if self._count is None:
            size = storage.read_log(state, election.id)[0]
            last = {flatlog.entry_at(state, election.number, index)[:32]: index for index in range(size)}  # by voter
            ballots = (records.ballot_at(state, election, index).content for index in sorted(last.values()))
            self._count = begin(self._form, self._group, ballots)
        for upload in board.completed(state, election)[self._verified :]:
            before = self._count
            if before.wants(upload):
                self._count = before.after(upload, board.read_content(state, election, upload))
                for _, error in self._count.refused[len(before.refused) :]:
                    log.warning(
                        "trustee %d's upload for step %d of election %d does not count: %s",
                        upload.trustee, upload.step, election.id, error,
                    )  # fmt: skip
            self._verified += 1

    def _make(self, state: State) -> None:
        """Compute the upload for the next step, unless the board has moved on while this work was waiting."""
        if self._count is not None and board.read_board(state, self._election).uploads == self._verified:
            self._made = self._count.step, self._count.make_upload(self._share)
