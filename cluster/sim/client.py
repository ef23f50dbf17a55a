"""A simulated gateway. It casts ballots, resends them until they are final, and signs them again if needed.

It acknowledges a ballot when a node shows the ballot as final. The gateway can also crash. After a crash, it knows only
which ballots it still has to cast.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import ballot_by_nullifier, pack_record
from chain.contracts.elections.storage import ABI, require_election
from chain.election.question import marks_of
from chain.errors import InvalidTransaction
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from cluster.sim.foundation import CHAIN_ID, ELECTION, OPTIONS, QUESTIONS
from cluster.sim.node import Process
from cluster.sim.referee import Referee
from cluster.sim.scheduler import Scheduler

GAS = 400_000
BATCH_MAX = 4
IN_FLIGHT_MAX = 3
RESEND_AFTER_US = 1_500_000


@dataclass
class Ballot:
    """An unencrypted ballot that has yet to be cast. `content` has its marks."""

    nullifier: bytes
    record_id: bytes
    content: bytes


@dataclass
class InFlight:
    """A signed transaction that is not known to be final."""

    transaction: Transaction
    ballots: list[Ballot]
    sent_us: int


class Client:
    """A gateway with one key. `processes` returns the honest nodes that can be called now."""

    def __init__(
        self,
        key: SigningKey,
        scheduler: Scheduler,
        random: Random,
        referee: Referee,
        processes: Callable[[], list[Process]],
        *,
        ballots_max: int,
        interval_us: int,
    ) -> None:
        self.key = key
        self.owed: list[Ballot] = []  # neither final nor in flight
        self.in_flight: dict[int, InFlight] = {}  # by nonce
        self._scheduler = scheduler
        self._random = random
        self._referee = referee
        self._processes = processes
        self._ballots_left = ballots_max
        self._interval_us = interval_us

    @property
    def is_done(self) -> bool:
        """Whether all ballots that the client had to cast are acknowledged."""
        return not (self.owed or self.in_flight or self._ballots_left)

    def start(self) -> None:
        """Start casting ballots; this goes on until the end of the run."""
        self._scheduler.after(self._random.randint(0, self._interval_us), self._work)

    def crash(self) -> None:
        """Forget the transactions that were sent, but keep the ballots, as a gateway's journal does."""
        for each in self.in_flight.values():
            self.owed.extend(each.ballots)
        self.in_flight.clear()

    def cast_another(self) -> None:
        """Add one more ballot to cast."""
        self._ballots_left += 1

    def _work(self) -> None:
        self._scheduler.after(self._random.randint(1, 2 * self._interval_us), self._work)
        if self._ballots_left and self._random.random() < 0.7:
            self._ballots_left -= 1
            self.owed.append(self._new_ballot())
        processes = self._processes()
        if not processes:
            return
        process = self._random.choice(processes)
        self._look(process)
        self._send_owed(process)
        self._send_again(processes)

    def _new_ballot(self) -> Ballot:
        random = self._random
        known = list(self._referee.election_model.ballots)
        votes_again = known and random.random() < 0.1
        voter = random.choice(known) if votes_again else random.randbytes(32)
        return Ballot(voter, random.randbytes(32), marks_of(QUESTIONS, [[random.randrange(OPTIONS)]]))

    def _look(self, process: Process) -> None:
        """Acknowledge final ballots. If another transaction took a batch's nonce, queue the batch again."""
        next_nonce = process.runtime.intake.state().nonce(self.key.address)
        for nonce, sent in list(self.in_flight.items()):
            if nonce >= next_nonce:
                continue
            del self.in_flight[nonce]
            if process.ledger.locate(sent.transaction.hash) is None:
                self.owed.extend(sent.ballots)
            else:
                self._acknowledge(process, sent)

    def _acknowledge(self, process: Process, sent: InFlight) -> None:
        """Acknowledge each ballot of a final transaction, unless another ballot with its nullifier came first."""
        state = process.ledger.state()
        election = require_election(state, ELECTION)
        for ballot in sent.ballots:
            standing = ballot_by_nullifier(state, election, ballot.nullifier)
            if standing is None or standing.content == ballot.content:
                self._referee.acknowledge(ballot.nullifier, ballot.content)

    def _send_owed(self, process: Process) -> None:
        if not self.owed or len(self.in_flight) >= IN_FLIGHT_MAX:
            return
        nonce = process.runtime.intake.state().nonce(self.key.address)
        while nonce in self.in_flight:
            nonce += 1
        if any(other > nonce for other in self.in_flight):
            return  # this node lags behind, so the nonce from its state may be used already
        ballots, self.owed = self.owed[:BATCH_MAX], self.owed[BATCH_MAX:]
        packed = b"".join(pack_record(each.nullifier, each.record_id, 0, 0, each.content) for each in ballots)
        data = ABI.encode_call("castBatch", ELECTION, packed)
        transaction = sign_transaction(self.key, chain_id=CHAIN_ID, nonce=nonce, to=ELECTIONS, gas_limit=GAS, data=data)
        now_us = self._scheduler.now_us
        self.in_flight[nonce] = InFlight(transaction, ballots, now_us)
        self._submit(process, self.in_flight[nonce])

    def _send_again(self, processes: list[Process]) -> None:
        """Resend each overdue transaction to all nodes. It is sent unchanged, so it can become final only once."""
        for sent in self.in_flight.values():
            if self._scheduler.now_us - sent.sent_us > RESEND_AFTER_US:
                sent.sent_us = self._scheduler.now_us
                for process in processes:
                    self._submit(process, sent)

    def _submit(self, process: Process, sent: InFlight) -> None:
        process.submit([sent.transaction.raw], self._answered)

    def _answered(self, _outcomes: list[bytes | InvalidTransaction]) -> None:
        """Ignore the answers: only the chain shows which transactions become final."""
