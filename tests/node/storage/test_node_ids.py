"""No nullifier, record id or batch id can be used twice.

The test includes restarts, blocks that never become final, lost database writes, and calls against old states.
"""

from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from chain import keyspace
from chain.calls import CallMessage, call
from chain.contracts import anchors
from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.elections import roll
from chain.contracts.elections.records import Outcome, ballot_by_nullifier, ballot_by_record_id, pack_record
from chain.contracts.elections.storage import ABI, require_election
from chain.finality import proposer
from chain.genesis import Genesis
from chain.transaction import Transaction, sign_transaction
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from tests.support.chain.elections import document, one_of
from tests.support.chain.ledgers import CHAIN_ID, GATEWAY_KEY, catch_up, certify

ELECTION = 5
GAS = 50_000_000
BLOCKS = 30
Ballot = tuple[bytes, bytes, int]  # nullifier, record id, option


class Expected:
    """A short model of the rules: which ids exist, and what happens to a new ballot."""

    def __init__(self) -> None:
        self.options: dict[bytes, int] = {}  # by nullifier
        self.record_ids: set[bytes] = set()

    def judge(self, ballot: Ballot) -> Outcome:
        nullifier, record_id, option = ballot
        if nullifier in self.options:
            return Outcome.REPEATED if self.options[nullifier] == option else Outcome.NULLIFIER_USED
        return Outcome.RECORD_ID_TAKEN if record_id in self.record_ids else Outcome.ACCEPTED

    def cast(self, ballot: Ballot) -> Outcome:
        outcome = self.judge(ballot)
        if outcome is Outcome.ACCEPTED:
            self.options[ballot[0]] = ballot[2]
            self.record_ids.add(ballot[1])
        return outcome

    def copy(self) -> "Expected":
        other = Expected()
        other.options, other.record_ids = dict(self.options), set(self.record_ids)
        return other


class RestartingNode:
    """A node that builds blocks, restarts, and loses unwritten data."""

    def __init__(self, path: Path, genesis: Genesis, random: Random) -> None:
        self.path, self.genesis, self.random = path, genesis, random
        self.run_keys = random.choice((1, 7, 30))
        self.database = LevelDB(path)
        self.filter_rebuild: Iterator[None] = iter(())
        self.ledger = Ledger(self.database, genesis, run_keys=self.run_keys)
        self.pool = [random.randbytes(32) for _ in range(150)]

    def restart(self) -> None:
        self.database.close()
        self.database = LevelDB(self.path)
        self.ledger = Ledger(self.database, self.genesis, run_keys=self.run_keys)
        self.filter_rebuild = self.ledger.rebuild_index_filters()

    def ballots(self) -> list[Ballot]:
        random = self.random
        count = random.choice((1, 5, 12))
        return [(random.choice(self.pool), random.choice(self.pool), random.randrange(2)) for _ in range(count)]

    def sign(self, ahead: int, to: bytes, data: bytes) -> Transaction:
        nonce = self.ledger.state().nonce(GATEWAY_KEY.address) + ahead
        return sign_transaction(GATEWAY_KEY, chain_id=CHAIN_ID, nonce=nonce, to=to, gas_limit=GAS, data=data)

    def make_final(self, transactions: list[Transaction], *, lost: bool = False) -> None:
        ledger, height = self.ledger, self.ledger.head.number + 1
        miner = proposer(ledger.next_validators, height, 0)
        executed = ledger.build(transactions, miner=miner, timestamp=ledger.head.timestamp + 1).executed
        writes = ledger.prepare_writes(executed, certify(ledger.domain, height, executed.block.hash))
        if lost:
            self.restart()
            return
        self.database.write(writes)
        if self.random.random() < 0.1:  # killed after the write, but before the ledger's memory is updated
            self.restart()
        else:
            ledger.advance(executed)

    def call(self, height: int, to: bytes, data: bytes) -> bool:
        header = self.ledger.header(height)
        assert header is not None
        message = CallMessage(sender=GATEWAY_KEY.address, to=to, data=data, gas=GAS)
        return call(self.ledger, header, message, self.ledger.domain).succeeded


def batch_of(ballots: list[Ballot]) -> bytes:
    records = [pack_record(nullifier, record_id, 0, 0, one_of(option)) for nullifier, record_id, option in ballots]
    return ABI.encode_call("castBatch", ELECTION, b"".join(records))


def cast_of(ballot: Ballot) -> bytes:
    return ABI.encode_call("cast", ELECTION, ballot[0], ballot[1], 0, one_of(ballot[2]))


def anchor_of(batch_id: bytes) -> bytes:
    return anchors.ABI.encode_call("anchor", batch_id, batch_id[::-1], 3, "")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_no_id_is_used_twice(tmp_path: Path, genesis: Genesis, seed: int) -> None:
    random = Random(seed)
    subject = RestartingNode(tmp_path / "chain", genesis, random)
    creation = ABI.encode_call("create", ELECTION, document(subject.ledger.domain, ELECTION))
    subject.make_final([subject.sign(0, ELECTIONS, creation)])
    expected, anchored = Expected(), set[bytes]()
    past: list[tuple[Expected, set[bytes]]] = []
    while len(past) < BLOCKS:
        if random.random() < 0.2:
            subject.make_final([subject.sign(0, ELECTIONS, batch_of(subject.ballots()))], lost=True)
        subject.ledger.build(  # a rival block, which never becomes final
            [subject.sign(0, ELECTIONS, batch_of(subject.ballots()))],
            miner=bytes(20),
            timestamp=subject.ledger.head.timestamp,
        )
        batches = [subject.ballots() for _ in range(3)]
        single = (random.choice(subject.pool), random.choice(subject.pool), random.randrange(2))
        batch_id = random.choice(subject.pool)
        transactions = [subject.sign(ahead, ELECTIONS, batch_of(ballots)) for ahead, ballots in enumerate(batches)]
        transactions += [subject.sign(3, ELECTIONS, cast_of(single)), subject.sign(4, ANCHORS, anchor_of(batch_id))]
        subject.make_final(transactions)
        receipts = subject.ledger.receipts(subject.ledger.head.number)
        assert receipts is not None
        for ballots, receipt in zip(batches, receipts, strict=False):
            outcomes = receipt.event_logs[0].data[4 * 32 :][: len(ballots)]
            assert list(outcomes) == [expected.cast(ballot) for ballot in ballots]
        assert receipts[3].succeeded == (expected.cast(single) is Outcome.ACCEPTED)
        assert receipts[4].succeeded == (batch_id not in anchored)
        anchored.add(batch_id)
        past.append((expected.copy(), set(anchored)))
        next(subject.filter_rebuild, None)
        height = random.randrange(len(past))
        then, anchored_then = past[height]
        for id_ in random.sample(subject.pool, 5):
            ballot = (id_, random.choice(subject.pool), 0)
            assert subject.call(height + 2, ELECTIONS, cast_of(ballot)) == (then.judge(ballot) is Outcome.ACCEPTED)
            assert subject.call(height + 2, ANCHORS, anchor_of(id_)) == (id_ not in anchored_then)
    assert len(list(subject.database.scan(keyspace.ID_RUN, keyspace.BLOCK))) > 3, "several runs were made"
    assert _matches_node_without_restarts(subject, tmp_path / "again")
    subject.database.close()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_log_with_several_ballots_of_one_voter_survives_restarts(tmp_path: Path, genesis: Genesis, seed: int) -> None:
    random = Random(seed)
    subject = RestartingNode(tmp_path / "chain", genesis, random)
    voters, written = subject.pool[:4], document(subject.ledger.domain, ELECTION, roll=True, revote=True)
    listed = ABI.encode_call("changeRoll", ELECTION, False, roll.pack_entries((voter, 2) for voter in voters))
    calls = ABI.encode_call("create", ELECTION, written), listed
    subject.make_final([subject.sign(ahead, ELECTIONS, data) for ahead, data in enumerate(calls)])
    records: list[bytes] = []
    last: dict[bytes, int] = {}
    for _ in range(12):
        for voter in random.choices(voters, k=6):
            last[voter] = len(records)
            records.append(pack_record(voter, random.randbytes(32), len(records), 0, one_of(len(records) % 3)))
        batch = b"".join([*records[-6:], *random.sample(records, 3)])  # with retries, which change nothing
        subject.make_final([subject.sign(0, ELECTIONS, ABI.encode_call("castBatch", ELECTION, batch))])
        if random.random() < 0.5:
            subject.restart()
            list(subject.filter_rebuild)
    state = subject.ledger.state()
    election = require_election(state, ELECTION)
    found = [ballot_by_record_id(state, election, record[32:64]) for record in records]
    assert [ballot and ballot.at for ballot in found] == list(range(len(records)))
    assert {voter: ballot_by_nullifier(state, election, voter) for voter in last} == {
        voter: found[index] for voter, index in last.items()
    }
    assert list(subject.database.scan(keyspace.ID_RUN, keyspace.BLOCK)), "runs were made"
    assert _matches_node_without_restarts(subject, tmp_path / "again")
    subject.database.close()


def _matches_node_without_restarts(subject: RestartingNode, path: Path) -> bool:
    """Whether a node that fetches this chain without any restart has the same database in the end."""
    database = LevelDB(path)
    ledger = Ledger(database, subject.genesis, run_keys=subject.run_keys)
    catch_up(ledger, database, subject.ledger)
    ends = b"", b"\xff"
    same = list(database.scan(*ends)) == list(subject.database.scan(*ends))
    database.close()
    return same
