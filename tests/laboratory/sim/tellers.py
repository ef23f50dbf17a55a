"""A secret election in a simulated network: voters, a cheating gateway, and three trustees, one of them faulty.

In half of the runs the voters also rank, so the trustees count on the board. Their clocks then make them race, and the
faulty one lies, stalls or vanishes.
"""

from collections import Counter
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import board, counting, storage
from chain.contracts.elections.records import ballot_by_nullifier, pack_record
from chain.contracts.elections.storage import ABI, Election, Flag
from chain.election.content import KIND_SECRET
from chain.election.state import ElectionState
from chain.genesis import Genesis
from chain.secret import group
from chain.secret.ballot import BallotForm
from chain.secret.board import upload_bytes
from chain.secret.packed import encrypt_and_pack
from chain.signing import SigningKey
from chain.state import State
from chain.transaction import sign_transaction
from laboratory.sim.clock import WALL_START_S
from laboratory.sim.foundation import CHAIN_ID
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.node import Machine, SimProcess
from laboratory.sim.world import World
from merkle.keccak import keccak256
from node.trustee.duties import TrusteeSecrets
from node.trustee.planner import Planner, elections_in
from tests.support.chain.elections import document, one_of, question
from tests.support.chain.trustees import RANK, plan_now, read_count

ID = 2
ORGANISER_KEY, CHEAT_KEY, *TRUSTEE_KEYS = (SigningKey(keccak256(b"sim secret %d" % number)) for number in range(5))
GAS = 200_000_000
WORK_US = 150_000
OPTIONS = ["a", "b"]
VOTERS = 3
# How many times the faulty trustee may lose its secrets. Each loss restarts the key ceremony, and a fourth restart
# would need a vote.
LOSSES_MAX = 2
DECRYPT, UPLOAD = ABI.functions["decrypt"].id, ABI.functions["upload"].id
# How much faster than the truth a trustee's clock runs. One with a fast clock waits for nobody's turn.
CLOCK_RATES = (10, 10, 10_000)
FALSE_COUNT = ABI.encode_call("count", ID, [VOTERS + 1, 0])


@dataclass
class SimTrustee:
    """A trustee and the machine that it uses. `kept` models its secrets file, which survives every crash."""

    key: SigningKey
    machine: Machine
    is_faulty: bool
    kept: TrusteeSecrets
    clock_rate: int
    losses_left: int = 0
    # What dies with the process: the planner, and the last block that it knows.
    process: SimProcess | None = None
    planner: Planner | None = None
    height: int = 0


class SecretElection:
    """Plays every role in the election. It reads a node's state to choose the next step, and retries failed steps."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._random = random = Random(f"secret {world.random.random()}")
        self._draw: group.Draw = lambda: random.randrange(group.ORDER)
        honest = [machine for machine in world.machines if machine.honest]
        faulty = random.choice(TRUSTEE_KEYS)
        self._trustees = [
            SimTrustee(key, random.choice(honest), key is faulty, TrusteeSecrets(), random.choice(CLOCK_RATES))
            for key in TRUSTEE_KEYS
        ]
        self._questions = (question(*OPTIONS), RANK)[: random.choice((1, 2))]
        # A trustee that loses its secrets soon has no share, and so vanishes from the count. Others stay to lie.
        for trustee in self._trustees:
            trustee.losses_left = random.choice((0, 0, LOSSES_MAX))
        self._choices = [random.randrange(len(OPTIONS)) for _ in range(VOTERS)]
        self._ballots: list[bytes] = []
        self._opened: set[bytes] = set()  # the encrypted sums that trustees have decrypted

    @staticmethod
    def amend(genesis: Genesis) -> Genesis:
        gateways = tuple(sorted((*genesis.gateways, ORGANISER_KEY.address, CHEAT_KEY.address)))
        members = tuple(sorted(key.address for key in TRUSTEE_KEYS))
        return replace(genesis, gateways=gateways, trustees=members, trustees_threshold=2, ballots_min=1)

    def start(self) -> None:
        """Start voting and counting; this goes on until the end of the run."""
        self._world.scheduler.after(WORK_US, self._work)

    def is_done(self, process: SimProcess) -> bool:
        """Whether the counts are on the chain. Raises BrokenInvariant if they differ from the votes."""
        state = process.ledger.state()
        secret = storage.read_election(state, ID)
        if secret is None or Flag.COUNTED not in secret.flags:
            return False
        if secret.is_shuffled:
            counts, opened = self._check_board(state, secret)
        else:
            counts, opened = storage.read_sums(state, secret).marks, _digest(state, secret)
        if (counts or ())[:2] != tuple(self._choices.count(option) for option in range(len(OPTIONS))):
            raise BrokenInvariant("secret count", f"{counts} are counted, and {self._choices} were cast")
        if self._opened - {opened}:
            raise BrokenInvariant("one sum", "a trustee decrypted something other than the one tally of all ballots")
        return True

    def _check_board(self, state: State, secret: Election) -> tuple[tuple[int, ...] | None, bytes]:
        """Verify the count on the board. Returns the marks' counts, and the hash of the list that was decrypted."""
        count = read_count(state, ID)
        if not count.is_complete or count.attested_hash() != board.read_board(state, secret).attested:
            raise BrokenInvariant("attested count", "the attested hash is not that of the uploads that count")
        if len({upload.trustee for upload in count.accepted if upload.step <= 2}) < 2:
            raise BrokenInvariant("two shuffles", "one trustee knows who cast which ranking")
        sums = count.sums()
        if sums.rows[0] != (Counter(one_of(choice, 2) for choice in self._choices), 0):
            raise BrokenInvariant("secret count", f"{sums.rows} are counted, and {self._choices} were cast")
        return sums.marks, count.list_hash()

    def _encrypt(self, form: BallotForm, credential: int, choice: int) -> bytes:
        return encrypt_and_pack(form, credential, one_of(choice, 2) * len(self._questions), self._draw)

    def _work(self) -> None:
        self._world.scheduler.after(self._random.randint(WORK_US // 2, 2 * WORK_US), self._work)
        processes = self._world.honest_processes()
        if processes:
            self._organise(self._random.choice(processes))
        for trustee in self._trustees:
            self._serve(trustee)

    # -- voters --------------------------------------------------------------------------------------------------

    def _organise(self, process: SimProcess) -> None:
        """Create the election, cast all ballots, and close the election when the faults are over."""
        state = process.ledger.state()
        election = storage.read_election(state, ID)
        if election is None:
            rules: dict[str, Any] = {"ballots_min": 1, "closes_at": WALL_START_S + 86_400, "delivery_grace_s": 0}
            written = document(self._world.foundation.domain, ID, questions=self._questions, kinds="secret", **rules)
            return self._send(process, ORGANISER_KEY, ELECTIONS, ABI.encode_call("create", ID, written))
        found = storage.read_paper(state, election).form
        if found is None or election.state_at(process.ledger.head.timestamp) is not ElectionState.OPEN:
            return None
        if not self._ballots:
            self._ballots = [self._encrypt(found, 1 + i, choice) for i, choice in enumerate(self._choices)]
        if missing := [one for one in self._ballots if ballot_by_nullifier(state, election, one[:32]) is None]:
            self._cheat(process, found)
            records = [pack_record(one[:32], self._random.randbytes(32), 0, KIND_SECRET, one) for one in missing[:2]]
            copied = pack_record(group.multiply_base(99), self._random.randbytes(32), 0, KIND_SECRET, self._ballots[0])
            data = ABI.encode_call("castBatch", ID, b"".join([*records, copied]))
            return self._send(process, ORGANISER_KEY, ELECTIONS, data)
        if self._world.faults_ended:
            return self._send(process, ORGANISER_KEY, ELECTIONS, ABI.encode_call("close", ID))
        return None

    def _cheat(self, process: SimProcess, found: BallotForm) -> None:
        """Cast a forged ballot: its ciphertext gives the first option one more vote than its proofs allow."""
        ballot = bytearray(self._encrypt(found, 77, 0))
        ballot[64:96] = group.add(bytes(ballot[64:96]), group.GENERATOR)
        record = pack_record(bytes(ballot[:32]), self._random.randbytes(32), 0, KIND_SECRET, bytes(ballot))
        self._send(process, CHEAT_KEY, ELECTIONS, ABI.encode_call("castBatch", ID, record))

    # -- trustees ------------------------------------------------------------------------------------------------

    def _serve(self, trustee: SimTrustee) -> None:
        if (
            trustee.machine.is_gone or not trustee.machine.honest
        ):  # the trustee moves to another computer, with a backup
            trustee.machine = self._random.choice(
                [one for one in self._world.machines if one.honest and not one.is_gone]
            )
            trustee.kept = TrusteeSecrets(shares=trustee.kept.shares)
        process = trustee.machine.process
        if process is None:
            return
        ledger, address = process.ledger, trustee.key.address
        state, timestamp = ledger.state(), ledger.head.timestamp
        nonce = state.nonce(address)
        if process.runtime.mempool.pending_nonce(address, nonce) > nonce or self._fails(trustee):
            return
        if trustee.planner is None or trustee.process is not process:
            trustee.process, trustee.planner, trustee.height = process, Planner(address, self._draw), ledger.head.number
        heights, trustee.height = range(trustee.height + 1, ledger.head.number + 1), ledger.head.number
        changed = [id_ for height in heights for id_ in elections_in(ledger.receipts(height) or ())]
        now_s = trustee.clock_rate * self._world.scheduler.now_us / 1e6
        plan = plan_now(trustee.planner, state, timestamp, trustee.kept, now_s=now_s, changed=changed)
        trustee.kept, secret = plan.kept, storage.read_election(state, ID)
        if secret is not None and secret.is_shuffled:
            self._opened.update(hashes[ID] for hashes in plan.kept.lists.values())
        calls = [(duty.to, duty.data) for duty in plan.duties if duty.to]
        if secret is not None and any(data[:4] == DECRYPT for _, data in calls):
            self._opened.add(_digest(state, secret))
        if trustee.is_faulty:
            calls = [(to, self._falsify(data)) for to, data in calls]
            if secret is not None and secret.is_shuffled and counting.may_decrypt(state, secret, timestamp):
                calls += self._lie() if Flag.COUNTED not in secret.flags and self._random.random() < 0.3 else []
        for ahead, (to, data) in enumerate(calls):
            self._send(process, trustee.key, to, data, ahead)

    def _falsify(self, data: bytes) -> bytes:
        """The calls that the faulty trustee sends in place of a call."""
        if data[:4] == FALSE_COUNT[:4]:
            return FALSE_COUNT
        if data[:4] == UPLOAD and self._random.random() < 0.5:  # the first two outputs trade halves
            id_, step, index, chunk = ABI.decode_call("upload", data)
            swapped = chunk[:32] + chunk[96:128] + chunk[64:96] + chunk[32:64] + chunk[128:]
            return ABI.encode_call("upload", id_, step, index, swapped)
        return _garble(data, self._random) if not self._world.faults_ended and self._random.random() < 0.3 else data

    def _lie(self) -> list[tuple[bytes, bytes]]:
        """A call that the faulty trustee makes out of turn: noise for any step, or a false attestation."""
        step = self._random.randint(0, 3)
        if not step:
            return [(ELECTIONS, ABI.encode_call("attest", ID, self._random.randbytes(32)))]
        noise = self._random.randbytes(upload_bytes(self._questions, VOTERS, 2, step))
        return [(ELECTIONS, ABI.encode_call("upload", ID, step, 0, noise))]

    def _fails(self, trustee: SimTrustee) -> bool:
        """Whether a faulty trustee does nothing this time. It may also lose its secrets."""
        if not trustee.is_faulty:
            return False
        if trustee.losses_left and self._random.random() < 0.1:
            trustee.losses_left -= 1
            trustee.kept = TrusteeSecrets()
        return self._random.random() < 0.3

    def _send(self, process: SimProcess, key: SigningKey, to: bytes, data: bytes, ahead: int = 0) -> None:
        nonce = process.ledger.state().nonce(key.address) + ahead
        transaction = sign_transaction(key, chain_id=CHAIN_ID, nonce=nonce, to=to, gas_limit=GAS, data=data)
        process.submit([transaction.raw], lambda _outcomes: None)


def _digest(state: State, secret: Election) -> bytes:
    return b"".join(point for one in storage.read_encrypted(state, secret) for point in one)


def _garble(data: bytes, random: Random) -> bytes:
    """The same call with one random bit of its arguments changed."""
    changed = bytearray(data)
    if len(changed) > 4:
        changed[random.randrange(4, len(changed))] ^= 1 << random.randrange(8)
    return bytes(changed)
