"""Stand-ins for the gateway and its voters. They resend ballots until they are final, and sign them again if needed.

A ballot is acknowledged only when a node shows it as final. There is no journal: after a kill, the voters who have no
response send their ballots again.
"""

from collections import Counter
from dataclasses import dataclass

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import ballot_by_nullifier, pack_record
from chain.contracts.elections.storage import ABI, require_election
from chain.election.question import marks_of
from chain.errors import InvalidTransaction
from chain.transaction import Transaction, sign_transaction
from laboratory.history import BallotRequest, Outcome, ReceiptPlace
from laboratory.sim.foundation import CHAIN_ID, ELECTION, GATEWAY_KEYS, OPTIONS, QUESTIONS
from laboratory.sim.node import SimProcess, Stage

GAS = 400_000
BALLOT_GAS = 20_000
IN_FLIGHT_MAX = 3
POLL_US = 50_000
RESEND_AFTER_US = 1_500_000


@dataclass
class OwedBallot:
    """An unencrypted ballot that has yet to be cast. `content` has its marks."""

    nullifier: bytes
    record_id: bytes
    content: bytes
    sent_s: float  # when its voter last sent it


@dataclass
class InFlight:
    """A signed transaction that is not known to be final."""

    transaction: Transaction
    ballots: list[OwedBallot]
    sent_us: int


class Client:
    """The gateway with this `number`. About every `interval_us` it calls any honest node, however far behind."""

    batch_max = 4

    def __init__(self, world: Stage, number: int, *, ballots_max: int, interval_us: int) -> None:
        self.key = GATEWAY_KEYS[number]
        self.owed: list[OwedBallot] = []  # neither final nor in flight
        self.in_flight: dict[int, InFlight] = {}  # by nonce
        self.is_dead = self.is_frozen = False
        self.cuts: Counter[str] = Counter()  # for each node, how many partitions part it from this gateway
        self._world = world
        self._number = number
        self._scheduler = world.scheduler
        self._random = world.random
        self._checker = world.checker
        self._now_s = world.recorder.now_s
        self._ballots_left = ballots_max
        self._interval_us = interval_us

    @property
    def is_done(self) -> bool:
        """Whether all ballots that the client had to cast are acknowledged."""
        return not (self.owed or self.in_flight or self._ballots_left)

    def start(self) -> None:
        """Start casting ballots; this goes on until the end of the run."""
        self._scheduler.after(self._random.randint(0, self._interval_us), self._work)

    @property
    def is_up(self) -> bool:
        """Whether the gateway is neither killed nor paused."""
        return not (self.is_dead or self.is_frozen)

    def kill(self) -> None:
        """Forget the transactions that were sent, and leave all who wait without a response."""
        for each in self.in_flight.values():
            self.owed.extend(each.ballots)
        self.in_flight.clear()
        if not self.is_dead:
            for ballot in self.owed:
                self._respond(ballot, "unknown")
        self.is_dead = True

    def revive(self) -> None:
        """Start again after `kill`."""
        self.is_dead = False
        for ballot in self.owed:
            ballot.sent_s = self._now_s()

    def rewind(self, voters: set[bytes]) -> None:
        """Forget the transactions that were sent, and the ballots of these voters: their lost ones must come first."""
        was_dead = self.is_dead
        self.kill()
        self.owed = [ballot for ballot in self.owed if ballot.nullifier not in voters]
        if not was_dead:
            self.revive()

    def hear_of_block(self) -> None:
        """Ignore that an honest node has a new block: this gateway asks."""

    def cast_another(self) -> None:
        """Add one more ballot to cast."""
        self._ballots_left += 1

    def _work(self) -> None:
        self._scheduler.after(self._random.randint(1, 2 * self._interval_us), self._work)
        if self._ballots_left and self._random.random() < 0.7:
            self._ballots_left -= 1
            self._take_ballot()
        processes = self._processes()
        if not processes or not self.is_up:
            return
        process = self._random.choice(processes)
        self._look(process)
        self._send_owed(process)
        self._send_again(processes)

    def _processes(self) -> list[SimProcess]:
        """The honest nodes that this gateway can reach."""
        return [process for process in self._world.honest_processes() if not self.cuts[process.machine.name]]

    def _take_ballot(self) -> None:
        self.owed.append(ballot := self._new_ballot())
        if self.is_dead:
            self._respond(ballot, "unknown")

    def _respond(self, ballot: OwedBallot, outcome: Outcome, place: ReceiptPlace | None = None) -> None:
        sent = (ballot.record_id, ballot.nullifier, ballot.content, ballot.sent_s)
        request = BallotRequest("submit", *sent, self._now_s(), outcome, place, gateway=self._number)
        self._world.recorder.record.requests.append(request)

    def _new_ballot(self) -> OwedBallot:
        random = self._random
        known = list(self._checker.election_model.ballots)
        votes_again = known and random.random() < 0.1
        voter = random.choice(known) if votes_again else random.randbytes(32)
        return OwedBallot(
            voter, random.randbytes(32), marks_of(QUESTIONS, [[random.randrange(OPTIONS)]]), self._now_s()
        )

    def _look(self, process: SimProcess) -> None:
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

    def _acknowledge(self, process: SimProcess, sent: InFlight) -> None:
        """Acknowledge each ballot of a final transaction, unless another ballot with its nullifier came first."""
        state = process.ledger.state()
        election = require_election(state, ELECTION)
        for ballot in sent.ballots:
            standing = ballot_by_nullifier(state, election, ballot.nullifier)
            if standing is None or standing.content == ballot.content:
                self._checker.acknowledge(ballot.nullifier, ballot.content)
            if standing is None or standing.record_id != ballot.record_id:
                self._respond(ballot, "refused")
            else:
                block = self._checker.blocks[standing.block_number]
                cast = next(one for one in block.transactions if ballot.record_id in one.data)
                self._respond(ballot, "ok", ReceiptPlace(cast.hash, block.number, block.hash, standing.at))

    def _send_owed(self, process: SimProcess) -> None:
        if not self.owed or len(self.in_flight) >= IN_FLIGHT_MAX:
            return
        nonce = process.runtime.intake.state().nonce(self.key.address)
        while nonce in self.in_flight:
            nonce += 1
        if any(other > nonce for other in self.in_flight):
            return  # this node lags behind, so the nonce from its state may be used already
        ballots = self.owed[: self.batch_max]
        self.owed = self.owed[self.batch_max :]
        packed = b"".join(pack_record(each.nullifier, each.record_id, 0, 0, each.content) for each in ballots)
        data = ABI.encode_call("castBatch", ELECTION, packed)
        gas = max(GAS, BALLOT_GAS * len(ballots))
        transaction = sign_transaction(self.key, chain_id=CHAIN_ID, nonce=nonce, to=ELECTIONS, gas_limit=gas, data=data)
        now_us = self._scheduler.now_us
        self.in_flight[nonce] = InFlight(transaction, ballots, now_us)
        self._submit(process, self.in_flight[nonce])

    def _send_again(self, processes: list[SimProcess]) -> None:
        """Resend each overdue transaction to all nodes. It is sent unchanged, so it can become final only once."""
        for sent in self.in_flight.values():
            if self._scheduler.now_us - sent.sent_us > RESEND_AFTER_US:
                sent.sent_us = self._scheduler.now_us
                for process in processes:
                    self._submit(process, sent)

    def _submit(self, process: SimProcess, sent: InFlight) -> None:
        process.submit([sent.transaction.raw], self._answered)

    def _answered(self, _outcomes: list[bytes | InvalidTransaction]) -> None:
        """Ignore the responses: only the chain shows which transactions become final."""


class SteadyClient(Client):
    """Gets `rate` ballots a second until the faults end. Like the real gateway, it follows and calls every node."""

    batch_max = 1_000

    def __init__(self, world: Stage, rate: float) -> None:
        super().__init__(world, 0, ballots_max=0, interval_us=round(1e6 / rate))

    def start(self) -> None:
        super().start()
        self._poll()

    def hear_of_block(self) -> None:
        if self.in_flight:
            self._scheduler.after(0, self._deliver)

    def cast_another(self) -> None:
        self._take_ballot()

    def _work(self) -> None:
        if not self._world.faults_ended:
            self._scheduler.after(self._random.randint(self._interval_us // 2, 3 * self._interval_us // 2), self._work)
            self._take_ballot()
            self._deliver()

    def _poll(self) -> None:
        self._scheduler.after(POLL_US, self._poll)
        self._deliver()

    def _deliver(self) -> None:
        if self.is_up and (awake := [process for process in self._processes() if not process.is_paused]):
            newest = max(awake, key=lambda process: process.ledger.head.number)
            self._look(newest)
            self._send_owed(newest)
            self._send_again([newest])

    def _submit(self, process: SimProcess, sent: InFlight) -> None:
        for machine in self._world.machines:
            if machine.process is not None and not machine.process.is_paused and not self.cuts[machine.name]:
                super()._submit(machine.process, sent)
