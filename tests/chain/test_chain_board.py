"""The contract's part of a secret election that ranks: its limits, the board, and the list of due elections."""

import random
from collections.abc import Sequence
from typing import Any

import pytest

from chain.contracts.elections import board, roll, storage
from chain.contracts.elections.records import Outcome, read_cast_event
from chain.contracts.elections.storage import ABI, Flag
from chain.errors import InvalidTransaction
from chain.secret import group
from chain.secret.board import upload_bytes
from chain.secret.packed import encrypt_and_pack
from tests.support.chain.elections import question
from tests.support.chain.memory_chain import ELECTIONS, GATEWAY, KEYS, NON_MEMBER, pack, word
from tests.support.chain.secret_chain import TRUSTED, SecretChain

RANK = question("a", "b", "c", type="rank", method="stv")
CHOOSE = question("yes", "no")
MARKS = bytes((2, 1, 3, 1, 0))
CHUNK = 512


class RankedChain(SecretChain):
    """Election 1 has a question that ranks and one that chooses."""

    def __init__(self, **fields: Any) -> None:
        super().__init__()
        self.propose(KEYS[:2])
        self.make_key()
        assert self.create(**{"questions": (RANK, CHOOSE)} | fields).succeeded

    def packed(self, voter: int, id_: int = 1) -> bytes:
        return encrypt_and_pack(self.election(id_), voter, MARKS, self.draw)

    def put(self, ballots: Sequence[bytes], id_: int = 1, cast_at: int = 0) -> list[int]:
        """Cast ballots in one transaction, and return their outcomes."""
        records = pack(*((one[:32], one[32:64], 2, one) for one in ballots), cast_at=cast_at)
        data = ABI.encode_call("castBatch", id_, records)
        receipts = self.take([self.sign(GATEWAY, ELECTIONS, data, gas_limit=900_000_000)])
        event = read_cast_event(receipts[0]) if receipts else None
        return [] if event is None else list(event.outcomes)

    def vote(self, voters: Sequence[int], id_: int = 1, cast_at: int = 0) -> list[int]:
        return self.put([self.packed(voter, id_) for voter in voters], id_, cast_at)

    def noise(self, step: int) -> bytes:
        """Bytes that are as long as an upload for `step`."""
        return random.Random(self.head.number).randbytes(upload_bytes((RANK, CHOOSE), 5, 2, step))

    def post(self, trustee: int, step: int, data: bytes, chunks: slice = slice(None)) -> None:
        for index, chunk in list(enumerate(board.chunks_of(data)))[chunks]:
            assert self.send(TRUSTED[trustee - 1], ELECTIONS, "upload", 1, step, index, chunk).succeeded


@pytest.fixture
def closed(monkeypatch: pytest.MonkeyPatch) -> RankedChain:
    """Five voters have voted, and the election is closed. Chunks are small, so that an upload has several."""
    monkeypatch.setattr(board, "CHUNK_BYTES", CHUNK)
    chain = RankedChain()
    assert chain.vote(range(1, 6)) == [Outcome.ACCEPTED] * 5
    chain.close()
    return chain


def test_one_slot_proves_the_uploads_in_the_order_of_their_completion(closed: RankedChain) -> None:
    slow, quick, last = closed.noise(1), closed.noise(1)[::-1], closed.noise(3)
    closed.post(1, 1, slow, slice(1))
    before = closed.head.number
    closed.post(3, 1, quick)
    closed.post(2, 3, last)
    closed.post(1, 1, slow, slice(1, None))
    closed.post(2, 2, closed.noise(2), slice(1))
    listed, hash_, attested = closed.view(ELECTIONS, "board", 1)
    uploads = [board.Upload(*one) for one in listed]
    expected = [(3, 1, quick), (2, 3, last), (1, 1, slow)]
    assert uploads == [(trustee, step, len(data), board.upload_hash(data)) for trustee, step, data in expected]
    assert board.read_board(closed.state(), closed.stored()) == (3, board.board_hash(uploads), None)
    assert (hash_, attested) == (board.board_hash(uploads), bytes(32))
    assert hash_ != board.board_hash(uploads[::-1])
    for trustee, step, data in expected:
        assert b"".join(closed.view(ELECTIONS, "chunk", 1, trustee, step, index) for index in range(9)) == data
    past = [closed.call_raw(ELECTIONS, ABI.encode_call("chunk", 1, 1, 1, index), height=before) for index in (0, 1)]
    assert [ABI.decode_result("chunk", one.output)[0] for one in past] == [slow[:CHUNK], b""]


def test_a_trustee_has_one_upload_of_the_exact_length_for_each_step(closed: RankedChain) -> None:
    chunks = board.chunks_of(data := closed.noise(1))
    last = len(chunks) - 1

    def refusal(step: int, index: int, chunk: bytes) -> tuple[str, Any]:
        name, arguments = closed.refusal(TRUSTED[0], ELECTIONS, "upload", 1, step, index, chunk)
        return name, arguments[-1]

    assert refusal(0, 0, chunks[0]) == ("InvalidUpload", "step: 0, expected 1 to 3")
    assert refusal(4, 0, chunks[0]) == ("InvalidUpload", "step: 4, expected 1 to 3")
    assert refusal(1, 1, chunks[1]) == ("InvalidUpload", "index: 1, expected 0")
    for length in (0, CHUNK - 1, CHUNK + 1):
        assert refusal(1, 0, bytes(length)) == ("InvalidUpload", f"chunk: {length} bytes, expected {CHUNK}")
    closed.post(1, 1, data, slice(last))
    assert refusal(1, 0, chunks[0]) == ("InvalidUpload", f"index: 0, expected {last}")
    assert refusal(1, last, chunks[last] + b"\0")[0] == refusal(1, last, chunks[last][1:])[0] == "InvalidUpload"
    closed.post(1, 1, data, slice(last, None))
    assert refusal(1, last + 1, b"") == ("NotNow", "this trustee's upload for step 1 is complete")


def test_only_trustees_post_and_only_after_the_end() -> None:
    chain = RankedChain()
    chain.create(2, questions=(RANK, CHOOSE))
    chain.create(3)
    chain.vote(range(1, 6))
    chain.vote(range(1, 5), 2)
    chain.cast(*(chain.ballot(voter, [0], 3) for voter in range(1, 6)), id_=3)
    calls = (("upload", 1, 0, chain.noise(1)), ("attest", word(1)))
    assert [chain.refusal(TRUSTED[0], ELECTIONS, name, 1, *rest)[0] for name, *rest in calls] == ["NotNow"] * 2
    for id_ in (1, 2, 3):
        chain.close(id_)
    for name, *rest in calls:
        assert chain.refusal(NON_MEMBER, ELECTIONS, str(name), 1, *rest)[0] == "NotTrustee"
        assert "fewer than 5 voters" in chain.refusal(TRUSTED[0], ELECTIONS, str(name), 2, *rest)[1][1]
        assert "by `decrypt` and `count`" in chain.refusal(TRUSTED[0], ELECTIONS, str(name), 3, *rest)[1][1]
    assert "on the board" in chain.refusal(TRUSTED[0], ELECTIONS, "decrypt", 1, bytes(96 * 5 + 64))[1][1]
    assert "on the board" in chain.refusal(TRUSTED[0], ELECTIONS, "count", 1, [0] * 5)[1][1]


def test_an_election_is_counted_when_enough_trustees_attest_the_same_hash(closed: RankedChain) -> None:
    assert closed.refusal(TRUSTED[0], ELECTIONS, "attest", 1, bytes(32))[0] == "InvalidCalldata"
    for key, hash_ in ((TRUSTED[0], word(7)), (TRUSTED[1], word(8))):
        assert closed.send(key, ELECTIONS, "attest", 1, hash_).succeeded
        assert closed.refusal(key, ELECTIONS, "attest", 1, word(8)) == (
            "NotNow",
            (1, "this trustee has attested already"),
        )
    assert Flag.COUNTED not in closed.stored().flags
    receipt = closed.send(TRUSTED[2], ELECTIONS, "attest", 1, word(7))
    events = [ABI.decode_event(one) for one in receipt.event_logs]
    assert events == [("Attested", (1, TRUSTED[2].address, word(7), 2, 2)), ("Counted", (1, ()))]
    assert Flag.COUNTED in closed.stored().flags
    assert board.read_board(closed.state(), closed.stored()).attested == word(7)
    assert "already counted" in closed.refusal(TRUSTED[0], ELECTIONS, "upload", 1, 1, 0, bytes(CHUNK))[1][1]
    # The contract has no counts, so no other contract may take its zeros for the result.
    assert closed.view(ELECTIONS, "questionTally", 1, 1) == ((0, 0), 0, 5, 5, False)
    assert storage.read_sums(closed.state(), closed.stored())[:5] == (None, 5, 5, 0, 0)


def test_a_roll_has_no_weights_and_at_most_ten_thousand_answers() -> None:
    chain = RankedChain(questions=(RANK,) * 32, credentials="codes")
    keys = [group.multiply_base(voter) for voter in range(1, 315)]

    def change(*entries: tuple[bytes, int]) -> bool:
        data = ABI.encode_call("changeRoll", 1, False, roll.pack_entries(entries))
        return chain.take([chain.sign(GATEWAY, ELECTIONS, data, gas_limit=900_000_000)])[0].succeeded

    weighted = roll.pack_entries([(keys[0], 1), (keys[1], 2)])
    assert chain.refusal(GATEWAY, ELECTIONS, "changeRoll", 1, False, weighted) == ("WeightNotAllowed", (1, 2))
    assert change(*((key, 1) for key in keys[:312]))
    one_more = roll.pack_entries([(keys[312], 1)])
    assert chain.refusal(GATEWAY, ELECTIONS, "changeRoll", 1, False, one_more) == ("TooManyVoters", (1, 312))
    assert change((keys[313], 1), (keys[0], 0))
    assert [chain.create(n, questions=(RANK,) * 32, ballots_min=n).succeeded for n in (312, 313)] == [True, False]


@pytest.mark.parametrize("revote", [False, True])
def test_without_a_roll_only_a_new_voter_finds_the_election_full(monkeypatch: pytest.MonkeyPatch, revote: bool) -> None:
    chain = RankedChain(revote=revote)
    monkeypatch.setattr(storage, "SHUFFLED_ANSWERS_MAX", 3)
    first, again = chain.packed(1), Outcome.ACCEPTED if revote else Outcome.NULLIFIER_USED
    assert chain.put([first, chain.packed(2)], cast_at=1) == [Outcome.ACCEPTED] * 2
    assert chain.vote([2, 3, 4, 5], cast_at=2) == [again, Outcome.ACCEPTED, Outcome.FULL, Outcome.FULL]
    assert chain.put([first, chain.packed(3), chain.packed(4)], cast_at=3) == [Outcome.REPEATED, again, Outcome.FULL]
    assert storage.read_turnout(chain.state(), chain.stored()) == (3, 3, 0, 0)


@pytest.mark.parametrize("count", [1, 12], ids=["one by one", "in a batch"])
def test_a_copied_ranking_makes_its_transaction_invalid(count: int) -> None:
    chain = RankedChain()
    *good, forged = [chain.packed(voter) for voter in range(1, count + 1)]
    assert chain.put([*good, forged[:32] + chain.packed(99)[32:96] + forged[96:]]) == []
    ((_, error),) = chain.dropped
    assert isinstance(error, InvalidTransaction)
    assert "invalid secret ballot" in str(error)


def test_an_election_is_due_from_its_fifth_voter_until_it_is_counted_or_cancelled() -> None:
    chain = RankedChain()
    for id_ in (2, 3, 4):
        chain.create(id_, questions=(RANK, CHOOSE))
    for id_, voters in ((1, range(1, 5)), (2, range(1, 7)), (3, range(1, 6)), (1, [5]), (1, [6]), (4, [1])):
        chain.vote(voters, id_)
    assert storage.due_ids(chain.state()) == [2, 3, 1]
    for id_, left in ((4, [2, 3, 1]), (2, [1, 3])):
        assert chain.send(GATEWAY, ELECTIONS, "cancel", id_).succeeded
        assert storage.due_ids(chain.state()) == left
    chain.close()
    for key in TRUSTED[:2]:
        chain.send(key, ELECTIONS, "attest", 1, word(1))
    assert [id_ for id_ in range(6) if storage.is_due(chain.state(), id_)] == storage.due_ids(chain.state()) == [3]
    chain.send(GATEWAY, ELECTIONS, "cancel", 3)
    assert storage.due_ids(chain.state()) == []
    assert not storage.is_due(chain.state(), 3)
