"""Finds the counts in an election's decrypted sums. With large weights that takes many seconds, so it is a job."""

from math import isqrt

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import counting, storage
from chain.contracts.elections.storage import ABI, Election
from chain.contracts.trustees import Ceremony
from chain.secret.ballot import BallotForm
from chain.secret.trustees import counts_of
from chain.state import State
from node.trustee.duties import Duty, TrusteeSecrets
from node.trustee.shuffler import Next

ADDITIONS_AN_ANSWER = 50  # so many additions of points are about as much work as one shuffled answer


class Search:
    """The search in one election that enough trustees have decrypted. It is used like a `Shuffler`."""

    def __init__(self, state: State, election: Election, key: Ceremony, form: BallotForm) -> None:
        self._election = election
        self._key = key
        self._weight = storage.read_turnout(state, election).weight
        self._total_most = self._weight * sum(question.max for question in form.questions)
        self.size = election.marks_count + 2 * isqrt(self._total_most) // ADDITIONS_AN_ANSWER
        self._counts: list[int] | None = None

    def look(self, _state: State, kept: TrusteeSecrets, _now_s: float) -> Next:
        """Ask for the search; after it, for the counts to be published."""
        if self._counts is None:
            return Next(work=self._search)
        if not self._counts:  # this can happen only if a quorum of validators accepted false proofs
            return Next()
        id_ = self._election.id
        gas = counting.count_gas(self._election)
        data = ABI.encode_call("count", id_, self._counts)
        return Next((Duty(kept, f"publishes the counts of election {id_}", ELECTIONS, data, gas),))

    def _search(self, state: State) -> None:
        if storage.is_due(state, self._election.id):  # else another trustee was quicker
            points = counting.open_sums(state, self._election, self._key)
            self._counts = counts_of(points, self._weight, self._total_most) or []
