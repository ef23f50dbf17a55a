"""An open election in a simulated network, with weights, a roll that changes, and voters who vote again.

Two gateways with different clocks take the ballots. They have outages, replay their journals, and get late retries of
each other's ballots. In the end, each voter's last ballot must count, whatever order the chain saw.
"""

from dataclasses import dataclass, field, replace
from random import Random

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import roll, storage
from chain.contracts.elections.records import (
    Outcome,
    Record,
    ballot_at,
    ballot_by_nullifier,
    pack_record,
    read_cast_event,
)
from chain.contracts.elections.storage import ABI
from chain.election.question import marks_of
from chain.election.result import Sums
from chain.genesis import Genesis
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from laboratory.sim.clock import WALL_START_S
from laboratory.sim.foundation import CHAIN_ID
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.node import SimProcess
from laboratory.sim.world import World
from merkle.keccak import keccak256
from tests.support.chain.elections import document, question

ID = 3
MEETING_KEYS = tuple(SigningKey(keccak256(b"sim meeting %d" % number)) for number in range(3))
GAS = 20_000_000
WORK_US = 200_000
QUESTIONS = (question("a", "b", "c", min=0, max=2), question("yes", "no", blank=True))
BALLOTS_MIN, BALLOTS_MAX = 8, 30  # voting goes on after the faults until there are so many, and never beyond
VOTERS_MAX = 10
AHEAD_MS = 19_000  # how far a fast clock is ahead of the slowest node's: its ballots can be deferred for a few seconds


@dataclass
class SimGateway:
    """A gateway's journal, the part of it that is not settled, and the transaction that it waits for."""

    key: SigningKey
    journal: list[Record] = field(default_factory=list)
    owed: list[Record] = field(default_factory=list)
    sent: tuple[Transaction, list[Record]] | None = None
    down_until_us: int = 0


class Meeting:
    """Plays the organiser, the voters and both gateways. `outcomes` lists what the chain has answered."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._random = Random(f"meeting {world.random.random()}")
        self._organiser, *keys = MEETING_KEYS
        self._gateways = [SimGateway(key) for key in keys]
        self._cast: list[Record] = []  # the voters' ballots, without retries
        self._settled: list[Record] = []  # those that the chain has seen
        self.outcomes: set[Outcome] = set()

    @property
    def _is_voting(self) -> bool:
        return not self._world.faults_ended or len(self._cast) < BALLOTS_MIN

    @staticmethod
    def amend(genesis: Genesis) -> Genesis:
        return replace(genesis, gateways=tuple(sorted((*genesis.gateways, *(key.address for key in MEETING_KEYS)))))

    def start(self) -> None:
        """Start voting; this goes on until the end of the run."""
        self._world.scheduler.after(WORK_US, self._work)

    def is_done(self, process: SimProcess) -> bool:
        """Whether every ballot is settled. Raises BrokenInvariant unless the last ballot of each voter counts."""
        state = process.ledger.state()
        election = storage.read_election(state, ID)
        if election is None or self._is_voting or any(gateway.owed or gateway.sent for gateway in self._gateways):
            return False
        weights = self._roll(process)
        last = {ballot.nullifier: ballot for ballot in sorted(self._cast, key=lambda ballot: ballot.cast_at)}
        for voter, ballot in last.items():
            found = ballot_by_nullifier(state, election, voter)
            if (found and found.record) != (ballot if weights[voter] else None):
                raise BrokenInvariant("the last ballot counts", f"{found} counts, and the last is {ballot}")
        counted = [(weights[voter], ballot.content) for voter, ballot in last.items() if weights[voter]]
        marks = tuple(sum(weight * marks[at] for weight, marks in counted) for at in range(election.marks_count))
        expected = Sums(marks, len(counted), sum(weight for weight, _ in counted))
        if (sums := storage.read_sums(state, election)) != expected:
            raise BrokenInvariant("weighted tally", f"the chain has {sums}, and a recount {expected}")
        for index in range(storage.read_log(state, ID)[0]):
            logged = ballot_at(state, election, index)
            header = process.ledger.header(logged.block_number)
            if header is None or logged.cast_at > 1000 * header.timestamp + 15_000:
                raise BrokenInvariant("no ballot from the future", f"{logged} is over 15 s ahead of its block")
        return True

    def _work(self) -> None:
        world, random = self._world, self._random
        world.scheduler.after(random.randint(WORK_US // 2, 2 * WORK_US), self._work)
        processes = world.honest_processes()
        if not processes:
            return
        self._organise(random.choice(processes))
        for gateway in self._gateways:
            process = random.choice(processes)
            if self._is_voting:
                self._accept(gateway, process)
                self._fail(gateway)
            if world.faults_ended or world.scheduler.now_us >= gateway.down_until_us:
                self._deliver(gateway, process)

    def _roll(self, process: SimProcess) -> dict[bytes, int]:
        """The weight of everybody who was ever listed; 0 for the revoked."""
        state = process.ledger.state()
        election = storage.read_election(state, ID)
        return {} if election is None else dict(roll.unpack_entries(roll.entries_from(state, election, 0, 1_000)))

    def _organise(self, process: SimProcess) -> None:
        """Create the election, then add and revoke voters, even those whose ballot is on its way or has arrived."""
        random, weights = self._random, self._roll(process)
        if storage.read_election(process.ledger.state(), ID) is None:
            written = document(self._world.foundation.domain, ID, questions=QUESTIONS, roll=True, revote=True)
            data = ABI.encode_call("create", ID, written)
        elif not self._is_voting or (weights and random.random() < 0.7):
            return
        else:
            entries = [(random.randbytes(32), random.choice((1, 2, 1_000_000))) for _ in range(2)]
            if weights and (len(weights) >= VOTERS_MAX or random.random() < 0.5):
                entries = [(random.choice(list(weights)), 0)]
            data = ABI.encode_call("changeRoll", ID, False, roll.pack_entries(entries))
        process.submit([self._sign(process, self._organiser, data).raw], lambda _outcomes: None)

    def _accept(self, gateway: SimGateway, process: SimProcess) -> None:
        """Journal a voter's ballot, or the late retry of one that the chain has seen. A retry gets a new time."""
        random, voters = self._random, list(self._roll(process))  # it may not know of a revocation yet
        slowest_s = min((machine.skew_s for machine in self._world.plan.machines.values()), default=0)
        now_ms = 1000 * int(WALL_START_S + slowest_s) + self._world.scheduler.now_us // 1000
        now_ms += random.randint(-500, 500) + AHEAD_MS * (random.random() < 0.08)
        while any(ballot.cast_at == now_ms for ballot in self._cast):
            now_ms += 1
        if self._settled and random.random() < 0.15:
            ballot = random.choice(self._settled)._replace(cast_at=now_ms)
        elif voters and len(self._cast) < BALLOTS_MAX and random.random() < 0.5:
            answers = [random.sample(range(len(one.options)), random.randint(0, one.max)) for one in QUESTIONS]
            ballot = Record(random.choice(voters), random.randbytes(32), now_ms, 0, marks_of(QUESTIONS, answers))
            self._cast.append(ballot)
        else:
            return
        gateway.journal.append(ballot)
        gateway.owed.append(ballot)

    def _fail(self, gateway: SimGateway) -> None:
        chance = self._random.random()
        if chance < 0.05:
            gateway.down_until_us = self._world.scheduler.now_us + self._random.randint(500_000, 4_000_000)
        elif chance < 0.08:  # it starts from a back-up that marks nothing as settled
            gateway.owed, gateway.sent = list(gateway.journal), None

    def _deliver(self, gateway: SimGateway, process: SimProcess) -> None:
        """Read the outcomes of the last transaction once its nonce is used, and send what is still owed."""
        ledger = process.ledger
        if gateway.sent is not None and ledger.state().nonce(gateway.key.address) > gateway.sent[0].nonce:
            (transaction, ballots), gateway.sent = gateway.sent, None
            place = ledger.locate(transaction.hash)
            event = None if place is None else read_cast_event((ledger.receipts(place[0]) or ())[place[1]])
            for ballot, outcome in zip(ballots, map(Outcome, event.outcomes if event else b""), strict=False):
                self.outcomes.add(outcome)
                if outcome is not Outcome.DEFERRED:
                    gateway.owed.remove(ballot)
                    self._settled.append(ballot)
        if gateway.sent is None and gateway.owed:
            data = ABI.encode_call("castBatch", ID, b"".join(pack_record(*ballot) for ballot in gateway.owed))
            gateway.sent = self._sign(process, gateway.key, data), list(gateway.owed)
        if gateway.sent is not None:
            process.submit([gateway.sent[0].raw], lambda _outcomes: None)

    @staticmethod
    def _sign(process: SimProcess, key: SigningKey, data: bytes) -> Transaction:
        nonce = process.ledger.state().nonce(key.address)
        return sign_transaction(key, chain_id=CHAIN_ID, nonce=nonce, to=ELECTIONS, gas_limit=GAS, data=data)
