"""For any questions, weights and order of ballots, the open, signed and secret counts equal a slow recount."""

from copy import deepcopy
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.contracts.context import READ_GAS, BlockContext, Call
from chain.contracts.elections import ballots, roll, storage, views
from chain.contracts.elections.records import Outcome, Record, ballot_by_nullifier, pack_record
from chain.contracts.elections.storage import ABI
from chain.election.content import KIND_OPEN, KIND_SECRET, KIND_SIGNED
from chain.election.definition import DEFINITION_BYTES_MAX, REGISTRARS_MAX
from chain.election.question import MARKS_MAX, QUESTIONS_MAX, Question, marks_of
from chain.election.result import Sums, result_of
from chain.election.signed import sign_ballot
from chain.errors import InvalidBlock
from chain.processing import call_native
from chain.receipt import TransactionReceipt
from chain.rules import rules_of
from chain.secret import group
from chain.secret.packed import encrypt_and_pack
from chain.transaction import intrinsic_gas_of, usable_gas
from tests.support.chain.elections import at_every_limit, document, question, questions
from tests.support.chain.memory_chain import ELECTIONS, GATEWAY, START, word
from tests.support.chain.secret_chain import HOUR, TRUSTED, SecretChain

KINDS = ("open", "signed", "secret")
NOW_MS = 1000 * START
VOTERS = range(1, 5)


class Box:
    """Election 1 of one of KINDS on a chain. Voters are numbers from 1."""

    def __init__(self, keyed: SecretChain, kind: str, *, is_largest: bool = False, **fields: Any) -> None:
        self.chain, self.kind = deepcopy(keyed), kind
        fields = {"kinds": "open", "closes_at": START + HOUR, "delivery_grace_s": 0} | fields
        fields |= {"kinds": "secret", "ballots_min": 5} if kind == "secret" else {}
        fields |= {"credentials": "codes", "roll": True} if kind == "signed" else {}
        self.send("create", (at_every_limit if is_largest else document)(self.chain.domain, 1, **fields))
        self.paper = storage.read_paper(self.chain.state(), self.chain.stored())
        self.marks: dict[bytes, bytes] = {}  # by content

    def send(self, name: str, *arguments: object, key: Any = GATEWAY) -> TransactionReceipt:
        """Make a call that must succeed, and fit into a block."""
        data, gas = ABI.encode_call(name, 1, *arguments), usable_gas(self.chain.genesis.gas_limit)
        (receipt,) = self.chain.take([self.chain.sign(key, ELECTIONS, data, gas_limit=gas)])
        assert receipt.succeeded
        return receipt

    def key(self, voter: int) -> bytes:
        return word(voter) if self.kind == "open" else group.multiply_base(voter)

    def list_voters(self, weights: dict[int, int]) -> None:
        self.send("changeRoll", False, roll.pack_entries((self.key(voter), weights[voter]) for voter in weights))

    def ballot(self, voter: int, record: int, cast_at: int, marks: bytes) -> Record:
        kind, content = KIND_OPEN, marks
        if self.paper.form is not None:
            kind, content = KIND_SECRET, encrypt_and_pack(self.paper.form, voter, marks, self.chain.draw)
        elif self.kind == "signed":
            kind, content = KIND_SIGNED, sign_ballot(self.paper.hash, voter, marks, self.chain.draw)
        self.marks[content] = marks
        return Record(self.key(voter), word(record), cast_at, kind, content)

    def cast(self, *records: Record) -> list[int]:
        return outcomes_in(self.send("castBatch", packed(*records)))

    def has_counts(self, counts: list[int], height: int = -1) -> bool:
        """Whether these are the sums. Encrypted ones are opened with the key that two shares give."""
        state = self.chain.state(height)
        election = storage.require_election(state, 1)
        if self.kind != "secret":
            return storage.read_sums(state, election).marks == tuple(counts)
        secret = 2 * self.chain.shares[0] - self.chain.shares[1]
        sums = storage.read_encrypted(state, election)
        opened = [group.subtract(one.beta, group.multiply(secret, one.alpha)) for one in sums]
        return opened == list(map(group.multiply_base, counts))


def packed(*records: Record) -> bytes:
    return b"".join(pack_record(*record) for record in records)


def outcomes_in(done: Any) -> list[int] | Any:
    """The outcomes of a batch; for a change of the roll, whether it succeeded."""
    event = ABI.decode_event(done.event_logs[0]) if done.event_logs else None
    return list(event[1][3]) if event and event[0] == "BallotsCast" else done.succeeded


@pytest.fixture(scope="module")
def keyed() -> SecretChain:
    made = SecretChain()
    made.propose(TRUSTED[:2])
    made.make_key()
    return made


@dataclass
class Recount:
    """The rules of docs/reference/protocol.md, slowly. It keeps every ballot that it has seen, and no sums."""

    revote: bool
    weights: dict[bytes, int] | None  # 0 for the revoked
    seen: list[Record] = field(default_factory=list)

    def counting(self) -> dict[bytes, Record]:
        """Each voter's ballot with the latest time; of those with equal times, the one that came first."""
        ordered = sorted(enumerate(self.seen), key=lambda pair: (pair[1].cast_at, -pair[0]))
        return {one.nullifier: one for _, one in ordered}

    def weight(self, voter: bytes) -> int:
        return 1 if self.weights is None else self.weights.get(voter, 0)

    def step(self, action: list[Record] | tuple[bytes, int]) -> list[int] | bool:
        return list(map(self._cast, action)) if isinstance(action, list) else self._change(*action)

    def _change(self, voter: bytes, weight: int) -> bool:
        assert self.weights is not None
        if weight:
            return self.weights.setdefault(voter, weight) == weight
        if voter not in self.weights or voter in self.counting():
            return False
        self.weights[voter] = 0
        return True

    def _cast(self, new: Record) -> int:
        if not self.weight(new.nullifier):
            return Outcome.NOT_ON_ROLL
        current = self.counting().get(new.nullifier)
        if current and not self.revote:
            return Outcome.REPEATED if current.content == new.content else Outcome.NULLIFIER_USED
        if any(old.record_id == new.record_id and old.nullifier != new.nullifier for old in self.seen):
            return Outcome.RECORD_ID_TAKEN
        same = [old for old in self.seen if old.record_id == new.record_id or (new.kind and old.content == new.content)]
        if same:
            return Outcome.REPEATED if current in same else Outcome.SUPERSEDED
        if new.cast_at >= NOW_MS + 1000 * HOUR:
            return Outcome.TOO_LATE
        if self.revote and new.cast_at > NOW_MS + 15_000:
            return Outcome.DEFERRED
        self.seen.append(new)
        return Outcome.ACCEPTED if self.counting()[new.nullifier] is new else Outcome.SUPERSEDED


class Script:
    """Generates batches of new ballots and retries, and changes of the roll."""

    def __init__(self, box: Box, random: Random) -> None:
        self._box, self._random = box, random
        self._made: list[Record] = []

    def action(self) -> list[Record] | tuple[bytes, int]:
        random = self._random
        if self._box.paper.definition.roll and random.random() < 0.25:
            return self._box.key(random.choice(VOTERS)), random.choice((0, 0, 1, 7, 10**9))
        return [self._ballot() for _ in range(random.randint(1, 4))]

    def calldata(self, action: list[Record] | tuple[bytes, int]) -> bytes:
        if isinstance(action, list):
            return ABI.encode_call("castBatch", 1, packed(*action))
        # The bytes at the end keep the call from being an exact repeat.
        return ABI.encode_call("changeRoll", 1, False, roll.pack_entries([action])) + self._random.randbytes(8)

    def _ballot(self) -> Record:
        random, asked = self._random, self._box.paper.definition.questions
        record = random.randrange(40)
        cast_at = NOW_MS + random.choice((*range(12), 15_000, 15_001, 1000 * HOUR - 1, 1000 * HOUR))
        if self._made and random.random() < 0.35:
            old = random.choice(self._made)
            later = old._replace(cast_at=cast_at)
            return random.choice((old, later, later._replace(record_id=word(record))))
        sizes = [random.choice([0] * one.blank + list(range(one.min, one.max + 1))) for one in asked]
        answers = [random.sample(range(len(one.options)), size) for one, size in zip(asked, sizes, strict=True)]
        self._made.append(self._box.ballot(random.choice(VOTERS), record, cast_at, marks_of(asked, answers)))
        return self._made[-1]


@pytest.mark.slow
@pytest.mark.parametrize("revote", [False, True], ids=["first", "last"])
@pytest.mark.parametrize("kind", KINDS)
def test_counts_equal_a_slow_recount_at_every_height(keyed: SecretChain, kind: str, revote: bool) -> None:
    @settings(max_examples=8 if kind == "secret" else 30, deadline=None)
    @given(st.lists(questions(options_max=3), min_size=1, max_size=3), st.booleans(), st.integers(0, 1 << 32))
    def check(asked: list[Question], has_roll: bool, seed: int) -> None:
        box = Box(keyed, kind, questions=tuple(asked), roll=has_roll, revote=revote)
        chain, script, recount = box.chain, Script(box, Random(seed)), Recount(revote, None)
        if box.paper.definition.roll:
            box.list_voters({1: 1, 2: 10**9, 3: 7})
            recount.weights = {box.key(1): 1, box.key(2): 10**9, box.key(3): 7}
        past = {chain.head.number: deepcopy(recount)}
        for size in (1, 3, 2, 2):
            actions = [script.action() for _ in range(size)]
            receipts = chain.take(
                chain.sign(GATEWAY, ELECTIONS, script.calldata(action), ahead=ahead, gas_limit=300_000_000)
                for ahead, action in enumerate(actions)
            )
            assert list(map(outcomes_in, receipts)) == list(map(recount.step, actions))
            past[chain.head.number] = deepcopy(recount)
        for height, then in past.items():
            _check_height(box, height, then)
            action = script.action()  # a call at a past height sees nothing that came later
            assert outcomes_in(_simulate(chain, height, script.calldata(action))) == then.step(action)

    check()


def _check_height(box: Box, height: int, recount: Recount) -> None:
    state, counting = box.chain.state(height), recount.counting()
    election = storage.require_election(state, 1)
    rows = [[recount.weight(voter) * mark for mark in box.marks[one.content]] for voter, one in counting.items()]
    assert box.has_counts([sum(row[at] for row in rows) for at in range(election.marks_count)], height)
    assert storage.read_turnout(state, election) == (len(counting), sum(map(recount.weight, counting)), 0, 0)
    for voter in map(box.key, VOTERS):
        found = ballot_by_nullifier(state, election, voter)
        assert (found and found.record) == counting.get(voter)


def _simulate(chain: SecretChain, height: int, data: bytes) -> Any:
    """Like `eth_call`, but the result has the events."""
    state = chain.state(height)
    block = BlockContext(state, height, START, chain.domain, rules_of(state), is_simulated=True)
    return call_native(views.CONTRACT, Call(block, GATEWAY.address, 0, data, 10**9, False))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_an_election_at_every_limit_at_once_is_counted(keyed: SecretChain, kind: str) -> None:
    registrars = (GATEWAY.address, *(word(n)[12:] for n in range(1, REGISTRARS_MAX)))
    box = Box(keyed, kind, is_largest=True, registrars=registrars, roll=True, revote=True, quorum="1/1")
    chain, election, asked = box.chain, box.chain.stored(), box.paper.definition.questions
    assert (election.definition_bytes, len(asked), election.marks_count) == (
        DEFINITION_BYTES_MAX,
        QUESTIONS_MAX,
        MARKS_MAX,
    )
    weights = {1: roll.WEIGHT_MAX - 14, 2: 2, 3: 3, 4: 4, 5: 5}
    box.list_voters(weights)
    marks = {voter: marks_of(asked, [range(one.max // voter) for one in asked]) for voter in weights}
    assert box.cast(box.ballot(1, 0, 1, marks[5])) == [Outcome.ACCEPTED]
    for voter in weights:  # the first of these is the costliest ballot that there is: it has a weight, and replaces one
        record = packed(box.ballot(voter, voter, 2, marks[voter]))
        most = ballots.batch_gas_max(election, rules_of(chain.state()), 1, len(record))
        most += intrinsic_gas_of(ABI.encode_call("castBatch", 1, record))
        assert box.send("castBatch", record).cumulative_gas_used <= most <= usable_gas(chain.genesis.gas_limit)
    box.send("close")
    counts = [sum(weight * marks[voter][at] for voter, weight in weights.items()) for at in range(MARKS_MAX)]
    if kind == "secret":
        for place in (0, 2):
            box.send("decrypt", chain.part(place), key=TRUSTED[place])
        box.send("count", counts)
    sums = storage.read_sums(chain.state(), chain.stored())
    assert sums == Sums(tuple(counts), 5, roll.WEIGHT_MAX)
    result = result_of(box.paper.definition, sums, roll.WEIGHT_MAX)
    assert (result.quorum_met, result.questions[0].winners) == (True, asked[0].names[:64])


def test_a_sealed_ballot_replaces_an_open_one_and_back(keyed: SecretChain) -> None:
    box = Box(keyed, "open", kinds="both", roll=True, revote=True)
    box.list_voters({1: 5})
    for time, (kind, content, sums) in enumerate(
        [
            (0, b"\1\0\0", ((5, 0, 0), 1, 5, 0, 0)),
            (1, b"x", ((0, 0, 0), 1, 5, 1, 5)),
            (0, b"\0\1\0", ((0, 5, 0), 1, 5, 0, 0)),
        ]
    ):
        assert box.cast(Record(word(1), word(time), time, kind, content)) == [Outcome.ACCEPTED]
        assert storage.read_sums(box.chain.state(), box.chain.stored()) == Sums(*sums)


def test_a_deferred_ballot_counts_later_even_after_a_close_by_hand(keyed: SecretChain) -> None:
    box = Box(keyed, "open", revote=True, delivery_grace_s=HOUR, questions=(question("a"),))
    early = box.ballot(1, 1, NOW_MS + 16_000, b"\1")
    assert box.cast(early) == [Outcome.DEFERRED]
    box.chain.now += 16
    box.send("close")
    late = [box.ballot(voter, voter, NOW_MS + 16_997 + voter, b"\1") for voter in (2, 3)]
    assert box.cast(early, *late) == [Outcome.ACCEPTED] * 3


def test_a_past_height_finds_a_voter_s_ballot_without_reading_all_later_ones(keyed: SecretChain) -> None:
    box = Box(keyed, "open", revote=True, questions=(question("a"),))
    for times in (range(3), range(3, 1_024)):
        box.cast(*(box.ballot(1, time, time, b"\1") for time in times))
    then, now = (box.chain.run(ELECTIONS, "ballotByNullifier", 1, word(1), height=height) for height in (-2, -1))
    assert [ABI.decode_result("ballotByNullifier", result.output)[1][0] for result in (then, now)] == [2, 1_023]
    assert then.gas_used < 25 * READ_GAS + 30_000


def _unreduced(content: bytes) -> bytes:
    return content[:-32] + (int.from_bytes(content[-32:], "little") + group.ORDER).to_bytes(32, "little")


def test_no_gateway_or_validator_forges_a_signed_ballot(keyed: SecretChain) -> None:
    box = Box(keyed, "signed", revote=True)
    chain = box.chain
    box.list_voters({1: 1, 2: 1})
    good = box.ballot(1, 1, 1, b"\1\0\0")
    unsigned, stolen = good._replace(kind=KIND_OPEN, content=b"\1\0\0"), good._replace(nullifier=box.key(2))
    outcomes = box.cast(unsigned, stolen, box.ballot(1, 1, 1, b"\1\1\0"), box.ballot(3, 3, 1, b"\1\0\0"))
    assert outcomes == [Outcome.NOT_ALLOWED, Outcome.NOT_ALLOWED, Outcome.CHOICE_OUTSIDE, Outcome.NOT_ON_ROLL]
    other_marks = good.content[:64] + b"\0\1\0" + good.content[67:]
    for content in (other_marks, _unreduced(good.content), sign_ballot(bytes(32), 1, b"\1\0\0", chain.draw)):
        forged = chain.sign(GATEWAY, ELECTIONS, ABI.encode_call("castBatch", 1, packed(good._replace(content=content))))
        assert chain.take([forged]) == ()
        forged.checked_for = box.paper.fingerprint  # as a dishonest validator would do
        block = chain.build([forged]).block
        forged.checked_for = ""
        with pytest.raises(InvalidBlock, match="invalid signed ballot"):
            chain.check(block)
    assert box.cast(good) == [Outcome.ACCEPTED]
