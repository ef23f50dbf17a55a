"""Ranked and scored secret ballots: their encoding, shuffles, decryptions, and the rule of the board."""

import json
import random
from collections import Counter
from collections.abc import Iterator
from functools import cache
from hashlib import sha256
from typing import NamedTuple

import pytest

from chain.election.question import Option, Question
from chain.election.result import Rows, Sums
from chain.secret import ballot as ballots
from chain.secret import batch, board, edwards, factors, group, points, shuffle
from chain.secret.ballot import BallotForm, InvalidBallot, ballot_text, election_text, read_ballot, read_election
from chain.secret.board import Count
from chain.secret.group import GENERATOR, IDENTITY, ORDER, multiply_base
from chain.secret.packed import check_and_pack, check_packed, encrypt_and_pack, packed_text, shape_of, unpack_ballot
from chain.secret.trustees import TrusteeGroup, decryption_prefix
from tests.support.chain.ballots import SECRETS, draws

OPTIONS = tuple(map(Option, "abc"))
RANK, CHOOSE = Question("Rank", OPTIONS, type="rank"), Question("Choose", OPTIONS[:2], blank=True)
SHARES = {number: SECRETS[0] + SECRETS[1] * number for number in (1, 2, 3)}
TRUSTEES = TrusteeGroup(2, multiply_base(SECRETS[0]), tuple(map(multiply_base, SHARES.values())))
HALF = (edwards.P - 1).to_bytes(32, "little")  # the point of order 2


class Upload(NamedTuple):
    trustee: int
    step: int
    hash: bytes


def form_of(*questions: Question, uuid: str = "P1ws6xpXWNbhWB") -> BallotForm:
    return read_election(election_text(uuid, "Name", "", TRUSTEES.key, questions))


RANKED, MIXED = form_of(RANK), form_of(RANK, CHOOSE, RANK)


def cast(form: BallotForm, voter: int, *marks: int) -> bytes:
    return encrypt_and_pack(form, 1000 + voter, bytes(marks), draws(int.from_bytes(bytes((voter, *marks)))))


def post(count: Count, trustee: int, data: bytes | None = None, step: int = 0) -> Count:
    """The count after an upload; by default the trustee's honest one."""
    data = count.make_upload(SHARES[trustee]) if data is None else data
    return count.after(Upload(trustee, step or count.step, sha256(data).digest()), data)


@cache
def stages() -> list[Count]:
    """Two ranked ballots before any upload, and after each of the four that count."""
    found = [board.begin(RANKED, TRUSTEES, [cast(RANKED, 1, 1, 2, 3), cast(RANKED, 2, 0, 0, 0)])]
    for trustee in (3, 1, 1, 2):
        found.append(post(found[-1], trustee))
    return found


@pytest.fixture(params=["libsodium", "WebAssembly"])
def verifier(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Make one verifier check everything, however small."""
    calls, real = [], edwards.sum_products

    def noted(products: edwards.Products, subsets: bytes) -> bytes | None:
        calls.append(products)
        return real(products, subsets) if request.param == "WebAssembly" else None

    monkeypatch.setattr(points, "POINTS_MIN", 1)
    monkeypatch.setattr(edwards, "sum_products", noted)
    yield
    assert calls


# --- ballots -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("marks", [b"\0", b"\1", bytes(30), b"\xff" * 30, bytes(range(30)), b"\0\0\5"])
def test_marks_become_a_point_of_the_group_and_return(marks: bytes) -> None:
    point = points.marks_point(marks)
    assert group.is_in_group(point)
    assert (point == IDENTITY) == (not any(marks))
    assert points.marks_in(point, len(marks)) == (marks, True)


def test_a_mixed_ballot_survives_packing_and_its_text() -> None:
    packed = cast(MIXED, 1, 3, 1, 2, 0, 1, 0, 0, 0, 0)
    text = packed_text(MIXED, packed)
    assert (shape_of(RANKED).bytes_count, len(packed)) == (224, shape_of(MIXED).bytes_count)
    assert text == ballot_text(MIXED, check_packed(MIXED, packed))
    assert check_and_pack(MIXED, read_ballot(MIXED, text)) == packed
    assert [list(answer)[1] for answer in json.loads(text)["answers"]] == ["proof", "individual_proofs", "proof"]


@pytest.mark.slow
def test_a_batch_refuses_a_change_in_any_word_of_a_mixed_ballot() -> None:
    good = [cast(MIXED, voter, 3, 1, 2, 0, 1, 0, 0, 0, 0) for voter in (1, 2)]
    assert batch._verify_batch(MIXED, good)
    for at in range(0, len(good[1]), 32):
        changed = good[1][:at] + good[0][at : at + 32] + good[1][at + 32 :]
        assert not batch._verify_batch(MIXED, [good[0], changed]), at
        with pytest.raises(InvalidBallot):
            check_packed(MIXED, changed)


def test_a_ranking_outside_the_group_is_refused_although_its_proof_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    """No proof multiplies its beta. If it got in, no shuffle of the election could ever be valid."""
    monkeypatch.setattr(ballots, "marks_point", lambda _: HALF)
    for voter in range(8):
        packed = cast(RANKED, voter, 1, 2, 3)
        assert not batch._verify_batch(RANKED, [packed])
    with pytest.raises(InvalidBallot, match="outside the group"):
        check_packed(RANKED, packed)


def test_a_ranking_cannot_be_copied_by_another_voter_or_into_another_election() -> None:
    copied, other = unpack_ballot(RANKED, cast(RANKED, 1, 1, 2, 3)), form_of(RANK, uuid="AnotherEection")
    for form, ballot in ((RANKED, copied._replace(credential=GENERATOR)), (other, copied)):
        with pytest.raises(InvalidBallot, match="ranked or scored answer"):
            ballots.check_proofs(form, ballot)
    with pytest.raises(InvalidBallot):
        board.begin(other, TRUSTEES, [cast(RANKED, 1, 1, 2, 3)])


# --- the count ---------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.usefixtures("verifier")
def test_each_voters_last_ballot_is_counted_and_nonsense_is_only_a_number(monkeypatch: pytest.MonkeyPatch) -> None:
    votes = [(1, 1, 1, 1, 1, 0, 0, 9, 9, 9), (2, 3, 1, 2, 0, 1, 0, 0, 0, 0), (3, 3, 1, 2, 0, 0, 1, 5, 0, 255)]
    cast_ballots = [cast(MIXED, *vote) for vote in [*votes, (1, 0, 0, 0, 0, 1, 0, 0, 0, 0)]]
    monkeypatch.setattr(ballots, "marks_point", lambda marks: points.marks_point(b"hidden text" + marks))
    count = board.begin(MIXED, TRUSTEES, [*cast_ballots, cast(MIXED, 4, 1, 2, 3, 1, 0, 0, 1, 2, 3)])
    for trustee in (2, 3, 3, 1):
        data = count.make_upload(SHARES[trustee])
        assert len(data) == board.upload_bytes(MIXED.questions, 4, 2, count.step)
        count = post(count, trustee, data)
    rows = Rows({b"\3\1\2": 2, bytes(3): 1}, 1), Rows({bytes(3): 2, b"\5\0\xff": 1}, 1)
    assert count.sums() == Sums((0, 0, 0, 1, 2, 1, 0, 0, 0), 4, 4, rows=rows)


@pytest.mark.slow
@pytest.mark.usefixtures("verifier")
@pytest.mark.parametrize("stage", [0, 2], ids=["shuffle", "decryption"])
def test_a_changed_byte_anywhere_in_an_upload_is_refused(stage: int) -> None:
    """Each word gets a changed byte, its top bit flipped, and a valid value, which only an equation can refuse."""
    count, source = stages()[stage], random.Random(stage)
    data = count.make_upload(SHARES[2])
    assert len(post(count, 2, data).accepted) == stage + 1
    scalars_at = len(data) - 32 * (8 if stage == 0 else 4)
    for at in range(0, len(data), 32):
        word, number = data[at : at + 32], int.from_bytes(data[at : at + 32], "little")
        numbers = [number ^ 1 << source.randrange(248), number ^ 1 << 255, *[number + ORDER] * (at >= scalars_at)]
        others = [group.add(word, GENERATOR), group.add(word, HALF)] if at < scalars_at else []
        for other in [*others, *(one.to_bytes(32, "little") for one in numbers)]:
            after = post(count, 2, data[:at] + other + data[at + 32 :])
            assert (after.accepted, after.tally, len(after.refused)) == (count.accepted, count.tally, 1), at
    assert post(count, 2, data[:-1]).refused
    assert post(count, 2, data + b"\0").refused


@pytest.mark.usefixtures("verifier")
def test_a_shuffle_of_another_list_is_refused() -> None:
    """This way a dishonest trustee could have a ballot of another election opened, or copy one ballot over another."""
    count, (first, _) = stages()[0], stages()[0].tally
    foreign = unpack_ballot(RANKED, cast(RANKED, 7, 3, 2, 1)).ciphertexts[0]
    for tally in ((first, first), (first, foreign)):
        assert not post(count, 1, count._replace(tally=tally).make_upload(SHARES[1])).accepted


@pytest.mark.usefixtures("verifier")
def test_a_forged_factor_that_belenios_accepts_fails_the_second_proof() -> None:
    count, share, draw = stages()[2], SHARES[1], draws(1)
    public, alpha, data = TRUSTEES.shares[0], count.tally[0].alpha, bytearray(count.make_upload(share))
    nonce, second = draw(), multiply_base(draw())
    challenge = factors._challenge(decryption_prefix(RANKED, public), multiply_base(nonce), second)
    response = (nonce - share * challenge) % ORDER
    forged = group.multiply(pow(challenge, -1, ORDER), group.subtract(second, group.multiply(response, alpha)))
    data[:32], data[64:128], data[192:224] = forged, multiply_base(nonce) + second, response.to_bytes(32, "little")
    prefix, _, folded = factors._fold(RANKED, public, count.tally, [forged, bytes(data[32:64])])
    data[-64:] = b"".join(
        n.to_bytes(32, "little") for n in group.prove_knowledge(prefix, share, draw, [GENERATOR, folded])
    )
    ((_, error),) = post(count, 1, bytes(data)).refused
    assert "do not match the trustee's key" in error


def test_only_the_next_step_of_a_new_trustee_is_wanted() -> None:
    def wanted(count: Count) -> list[tuple[int, int]]:
        return [(who, step) for who in range(5) for step in range(5) if count.wants(Upload(who, step, b""))]

    every = [[(1, 1), (2, 1), (3, 1)], [(1, 2), (2, 2)], [(1, 3), (2, 3), (3, 3)], [(2, 3), (3, 3)], []]
    assert list(map(wanted, stages())) == every
    assert post(stages()[1], 3) == stages()[1]  # valid, but its second one
    assert post(stages()[0], 1, step=2) == stages()[0]
    assert post(stages()[2], 1, stages()[2].make_upload(SHARES[2])).refused  # another's decryption


def test_an_upload_is_the_same_each_time_and_its_draws_differ_with_every_input() -> None:
    count = stages()[0]
    assert count.make_upload(SHARES[1]) == count.make_upload(SHARES[1])
    twice = board.begin(form_of(RANK, RANK), TRUSTEES, [])._replace(voters=2, tally=count.tally * 2)
    other_list, other_election = count._replace(tally=count.tally[::-1]), count._replace(form=form_of(RANK, uuid="x"))
    changed = [count, other_list, other_election, count._replace(accepted=stages()[1].accepted), twice]
    uploads = [(one.form, one.make_upload(SHARES[1])) for one in changed] + [(RANKED, count.make_upload(SHARES[2]))]
    first_nonces = [made.heads[0] for form, data in uploads for made in board.unpack_shuffles(form, 2, data)]
    assert len(set(first_nonces)) == len(first_nonces) == 7


def test_the_attested_hash_names_the_uploads_that_count_and_no_others() -> None:
    last = stages()[3]
    after_a_lie = post(post(last, 3, bytes(board.upload_bytes(RANKED.questions, 2, 2, 3))), 2)
    assert after_a_lie.attested_hash() == stages()[4].attested_hash() != post(last, 3).attested_hash()
    assert post(last, 3).sums() == stages()[4].sums()
    with pytest.raises(ValueError, match="1 decryptions count, but 2 are needed"):
        last.attested_hash()


def test_the_uploads_and_the_attested_hash_keep_their_bytes() -> None:
    """If a trustee must compute its uploads differently one day, `_DRAW_LABEL` must change, too."""
    assert stages()[4].attested_hash().hex() == "b40e81cb1d3981ba1de5586b022f1ed1ba9a812130667483fc5f3f9c7130132e"


def test_a_shuffle_moves_a_ballot_to_every_place() -> None:
    before = [ballots.encrypt(TRUSTEES.key, multiply_base(number), 5) for number in range(3)]
    orders = Counter[tuple[bytes, ...]]()
    for seed in range(30):
        after = shuffle.shuffle(RANKED, before, draws(seed)).ciphertexts
        assert not set(after) & set(before)
        orders[tuple(group.subtract(one.beta, group.multiply(SECRETS[0], one.alpha)) for one in after)] += 1
    assert len(orders) == 6


def test_a_sum_of_more_points_than_one_call_takes_equals_libsodiums() -> None:
    draw, bases = draws(1), [IDENTITY, GENERATOR, TRUSTEES.key]
    terms = [(draw(), bases[number % 3]) for number in range(edwards.POINTS_MAX + 1)]
    merged = [(sum(scalar for scalar, _ in terms[first::3]), base) for first, base in enumerate(bases)]
    assert points._fast_total(terms) == points.total(merged)
    with pytest.raises(ValueError, match="outside the group"):
        points.public_total([*terms[:100], (0, group.add(GENERATOR, HALF))])
