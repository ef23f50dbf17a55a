"""Tests how trustees count a ranked election on the board: turns, restarts, and what they refuse to decrypt."""

import asyncio
import threading
from collections.abc import Mapping, Sequence
from copy import deepcopy
from pathlib import Path
from typing import cast

import pytest

from chain.contracts.elections import board, proofs, records, storage
from chain.contracts.elections.records import pack_record
from chain.contracts.elections.storage import ABI, Flag
from chain.errors import InvalidTransaction
from chain.secret.ballot import InvalidBallot
from chain.secret.board import Count
from chain.secret.packed import encrypt_and_pack
from chain.transaction import decode_transaction
from node.storage.ledger import Ledger
from node.trustee import role
from node.trustee.planner import Planner, elections_in
from node.trustee.secretsfile import write_trustee_secrets
from tests.support.chain.memory_chain import ELECTIONS, GATEWAY, KEYS, VALIDATORS, word
from tests.support.chain.trustees import RANK, TRUSTED, Trustees, plan_now, read_count
from tests.support.node.mempools import pool

ID, CHOICES, ROWS = 7, [0, 1, 1], {b"\1\0": 1, b"\0\1": 2}


class Board(Trustees):
    """Three trustees with a key. In the first election that is created, they stand in the order 2, 3, 1."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.work()
        self.jobs = dict.fromkeys((1, 2, 3), 0)

    def run(self, *numbers: int) -> float:
        """Let these trustees run side by side until the count is over or stuck. Returns the seconds of waiting."""
        planners = {number: Planner(VALIDATORS[number - 1], self.draw) for number in numbers}
        chain, now_s, changed = self.chain, 0.0, list[int]()
        while storage.due_ids(chain.state()):
            sent = []
            for number, planner in planners.items():
                address = VALIDATORS[number - 1]
                plan = plan_now(planner, chain.state(), chain.now, self.kept(address), now_s=now_s, changed=changed)
                write_trustee_secrets(self.path(address), plan.kept)
                self.jobs[number] += len(plan.jobs)
                sent += [chain.sign(TRUSTED[address], one.to, one.data, ahead=n) for n, one in enumerate(plan.duties)]
            changed = list(elections_in(chain.take(sent)))
            if not sent:
                if not (deadlines := [one.deadline_s for one in planners.values() if one.deadline_s is not None]):
                    break
                now_s = min(deadlines)
        return now_s

    def count(self) -> Count:
        return read_count(self.chain.state(), ID)

    def made_by(self, number: int, count: Count | None = None) -> bytes:
        return (count or self.count()).make_upload(self.kept(VALIDATORS[number - 1]).shares[1])

    def post(self, number: int, step: int, data: bytes) -> None:
        for index, chunk in enumerate(board.chunks_of(data)):
            assert self.chain.send(KEYS[number - 1], ELECTIONS, "upload", ID, step, index, chunk).succeeded

    def posted(self, number: int, step: int) -> int:
        return board.read_upload(self.chain.state(), self.stored(), number, step).size

    def stored(self, id_: int = ID) -> storage.Election:
        return storage.require_election(self.chain.state(), id_)

    def verified(self, rows: Mapping[bytes, int] = ROWS) -> list[tuple[int, int]]:
        """Check that the true result is attested. Returns the trustee and step of each upload that counts."""
        count = self.count()
        assert board.read_board(self.chain.state(), self.stored()).attested == count.attested_hash()
        assert count.sums().rows == ((rows, 0),)
        return [(one.trustee, one.step) for one in count.accepted]


@pytest.fixture
def network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Board:
    monkeypatch.setattr(board, "CHUNK_BYTES", 128)  # so that an upload takes more than one block
    return Board(tmp_path)


@pytest.fixture
def ended(network: Board) -> Board:
    network.vote(ID, CHOICES, questions=(RANK,))
    return network


@pytest.mark.slow
def test_two_trustees_count_without_waiting_and_the_third_does_no_work(ended: Board) -> None:
    assert ended.run(1, 2, 3) == 0
    assert ended.verified() == [(2, 1), (3, 2), (2, 3), (3, 3)]
    assert len(board.completed(ended.chain.state(), ended.stored())) == 4
    assert ended.jobs[1] == 0


def test_only_the_last_ballot_of_a_voter_is_shuffled(network: Board) -> None:
    network.cast(ID, [0, 0, 1], questions=(RANK,), revote=True)
    chain, form = network.chain, network.count().form
    first, again = (encrypt_and_pack(form, 5, marks, network.draw) for marks in (b"\1\0", b"\0\1"))
    for time, one in enumerate((first, again), 1):
        assert chain.send(
            GATEWAY, ELECTIONS, "castBatch", ID, pack_record(one[:32], word(time), time, 2, one)
        ).succeeded
    chain.now += 16
    network.run(1, 2, 3)
    network.verified({b"\1\0": 2, b"\0\1": 2})


@pytest.mark.slow
@pytest.mark.parametrize("dead", [1, 2, 3])
def test_a_dead_trustee_is_waited_for_at_most_once(ended: Board, dead: int) -> None:
    assert ended.run(*{1, 2, 3} - {dead}) < 4
    assert dead not in dict(ended.verified())


def test_nobody_waits_for_a_trustee_whose_shuffle_was_false(ended: Board, caplog: pytest.LogCaptureFixture) -> None:
    honest = ended.made_by(2)
    ended.post(2, 1, honest[64:128] + honest[:64] + honest[128:])
    ended.run(1, 3)
    assert ended.verified()[:2] == [(3, 1), (1, 2)]
    assert "trustee 2's upload for step 1 of election 7 does not count" in caplog.text


@pytest.mark.slow
def test_a_restarted_trustee_goes_on_with_its_upload(ended: Board) -> None:
    """`work` starts a trustee anew for every chunk."""
    done = ended.work(*VALIDATORS[1:])
    assert done[:2] == [f"uploads chunk {n} of 8 of its shuffle 1 for election 7" for n in (1, 2)]
    assert ended.verified() == [(2, 1), (3, 2), (2, 3), (3, 3)]


def test_a_trustee_does_not_go_on_with_other_bytes(ended: Board, caplog: pytest.LogCaptureFixture) -> None:
    ended.post(2, 1, ended.made_by(1)[:256])
    ended.run(2, 3)
    assert ended.posted(2, 1) == 256
    assert ended.verified()[:2] == [(3, 1), (2, 2)]
    assert "leaves step 1 of election 7 to the others" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("false_step", [1, 2])
def test_no_trustee_opens_a_ballot_that_a_shuffle_brings_from_another_election(ended: Board, false_step: int) -> None:
    """Two trustees shuffle, with true proofs, a list into which they have put a ballot of an election that is open."""
    ended.cast(8, [0, 1], questions=(RANK,))
    count, foreign = ended.count(), read_count(ended.chain.state(), 8).tally[0]
    for step, byzantine in ((1, 2), (2, 3)):
        count = count._replace(tally=(foreign, *count.tally[1:])) if step == false_step else count
        ended.post(byzantine, step, data := ended.made_by(byzantine, count))
        count = count.after(board.Upload(byzantine, step, len(data), board.upload_hash(data)), data)
    assert count.is_shuffled
    ended.run(1)
    assert ended.posted(1, false_step) > 0
    if false_step == 1:
        assert (ended.posted(1, 3), ended.kept(VALIDATORS[0]).lists) == (0, {})
    else:  # its own shuffle was the second, so it has decrypted the true list
        ended.run(1, 2)
        assert ended.verified()[:3] == [(2, 1), (1, 2), (1, 3)]


def test_no_trustee_opens_a_ballot_that_validators_let_in_from_another_election(
    network: Board, monkeypatch: pytest.MonkeyPatch
) -> None:
    network.cast(ID, CHOICES, questions=(RANK,))
    network.cast(8, [0], questions=(RANK,))
    foreign = records.ballot_at(network.chain.state(), network.stored(8), 0).content
    monkeypatch.setattr(proofs, "check_ballots", lambda *_: None)
    network.chain.send(GATEWAY, ELECTIONS, "castBatch", ID, pack_record(foreign[:32], word(1), 0, 2, foreign))
    assert storage.read_turnout(network.chain.state(), network.stored()).voters == 4
    network.chain.now += 16
    with pytest.raises(InvalidBallot):
        network.run(1, 2, 3)
    assert network.posted(2, 1) == 0


def test_no_trustee_decrypts_a_second_list(ended: Board, caplog: pytest.LogCaptureFixture) -> None:
    """A quorum of validators replaces the chain by one on which other, equally valid shuffles come first."""
    fork = deepcopy(ended.chain)
    ended.run(2, 3)
    ended.verified()
    ended.chain = fork
    for step, number in ((1, 3), (2, 1)):
        ended.post(number, step, ended.made_by(number))
    ended.run(1, 2, 3)
    assert [ended.posted(number, 3) > 0 for number in (1, 2, 3)] == [True, False, False]
    assert "refuses to decrypt election 7" in caplog.text


async def test_a_long_shuffle_holds_up_no_other_count_and_no_stop(
    network: Board, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Three real `Trustee`s, whose transactions are final at once. Each saves a list's hash before it decrypts."""
    network.cast(8, [0] * 4, questions=(RANK,))
    network.cast(9, CHOICES)
    network.vote(ID, CHOICES, questions=(RANK,))
    chain, make, is_over, is_stuck = network.chain, Count.make_upload, threading.Event(), threading.Event()
    left, saved = asyncio.Queue[list[int]](), list[bytes | None]()

    def make_slowly(count: Count, share: int) -> bytes:
        if count.voters == 4:
            is_stuck.set()
            is_over.wait()
        return make(count, share)

    async def submit(raws: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        sent = list(map(decode_transaction, raws))
        uploads = [one for one in sent if one.data[:4] == ABI.functions["upload"].id]
        senders = [one.sender for one in uploads if ABI.decode_call("upload", one.data)[1] == 3]
        saved.extend(network.kept(sender).lists.get(1, {}).get(ID) for sender in senders)
        receipts = chain.take(sent)
        for trustee in running:
            trustee.head_advanced(receipts)
        left.put_nowait(storage.due_ids(chain.state()))
        return [one.hash for one in sent]

    monkeypatch.setattr(Count, "make_upload", make_slowly)
    monkeypatch.setattr(role, "LANE_SIZES", (3,))
    monkeypatch.setattr(chain, "get", chain.database.get, raising=False)
    running = [
        role.Trustee(network.path(address), key, cast(Ledger, chain), pool(), submit, lambda: False)
        for address, key in TRUSTED.items()
    ]
    try:
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            started = [tasks.create_task(trustee.run()) for trustee in running]
            while await left.get() != [8]:
                pass
            assert await asyncio.to_thread(is_stuck.wait, 30)
            for task in started:
                task.cancel()
    finally:
        is_over.set()
    network.verified()
    assert network.counts(9) == (1, 2)
    assert set(saved) == {network.count().list_hash()}
    assert Flag.COUNTED not in network.stored(8).flags
