"""Tests batch verification of secret ballots. Each verdict must match that of a single check with libsodium."""

import json
import random
from collections.abc import Callable
from itertools import chain

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.secret import ballot as ballots
from chain.secret import batch, edwards, group
from chain.secret import packed as packing
from chain.secret.ballot import BallotForm, InvalidBallot
from chain.secret.batch import check_all_packed
from chain.secret.edwards import COEFFICIENT_BYTES, P, Products, verify_zero_sum
from chain.secret.group import ORDER
from chain.secret.packed import check_packed, encrypt_and_pack, shape_of, unpack_ballot
from chain.secret.points import POINTS_MIN
from tests.support.chain.ballots import draws, election
from tests.support.chain.elections import one_of

TORSION = bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05")  # a point of order 8
HALF = (P - 1).to_bytes(32, "little")  # the point of order 2: its double is the identity


def word(number: int) -> bytes:
    return number.to_bytes(32, "little")


def products(points: list[bytes], scalars: list[int], size: int) -> Products:
    return Products(b"".join(points), b"".join(scalar.to_bytes(size, "little") for scalar in scalars), size)


def randomness() -> bytes:
    return random.randbytes(COEFFICIENT_BYTES * 8 * (32 + 16))


# --- points ------------------------------------------------------------------------------------------------------


def test_webassembly_module_is_available() -> None:
    assert edwards.is_available()


@pytest.mark.slow
@settings(max_examples=30, deadline=None)
@given(st.lists(st.integers(1, ORDER - 1), min_size=1, max_size=30), st.data())
def test_sums_of_products_match_libsodium(secrets_: list[int], data: st.DataObject) -> None:
    """`verify_zero_sum` accepts only the sum that libsodium computes. The scalars include 0 and the maximum."""
    scalars = [data.draw(st.integers(0, 2**128 - 1) | st.sampled_from((0, 1, 2**128 - 1))) for _ in secrets_]
    points = list(map(group.multiply_base, secrets_))
    total = group.IDENTITY
    for scalar, point in zip(scalars, points, strict=True):
        total = group.add(total, group.multiply(scalar, point))
    if not group.is_valid_point(total):
        return
    for times, expected in ((ORDER - 1, True), (ORDER - 2, False), (8 * ORDER - 1, True)):
        assert (
            bool(verify_zero_sum(products([total], [times], 32), products(points, scalars, 16), randomness()))
            is expected
        )


def is_accepted_point(point: bytes) -> bool:
    """Whether a batch accepts `point` as a point of the group.

    The two products below add up to 8 · ORDER × `point`, which is the identity for every point on the curve. So the
    equation always holds, and only the check for group membership can fail.
    """
    scalar = random.getrandbits(128)
    return bool(
        verify_zero_sum(products([point], [8 * ORDER - scalar], 32), products([point], [scalar], 16), randomness())
    )


@pytest.mark.slow
@pytest.mark.parametrize("y", [*range(20), *range(P - 2, P + 19)])
@pytest.mark.parametrize("sign", [0, 1])
def test_validity_of_edge_case_points_matches_libsodium(y: int, sign: int) -> None:
    point = word(y | sign << 255)
    assert is_accepted_point(point) == (group.is_valid_point(point) or point == group.IDENTITY)


@pytest.mark.slow
def test_validity_of_random_and_torsion_points_matches_libsodium() -> None:
    """Tries random byte strings (1 in 16 is a valid point), and a valid point plus each multiple of TORSION."""
    samples = [random.randbytes(32) for _ in range(100)]
    point = group.multiply_base(random.randrange(ORDER))
    for _ in range(8):
        samples.append(point)
        point = group.add(point, TORSION)
    verdicts = list(map(is_accepted_point, samples))
    assert verdicts == list(map(group.is_valid_point, samples))
    assert verdicts[-8:] == [True] + [False] * 7


# --- ballots -----------------------------------------------------------------------------------------------------


def errors_one_by_one(found: BallotForm, packed: list[bytes]) -> dict[int, str]:
    errors = {}
    for place, one in enumerate(packed):
        try:
            check_packed(found, one)
        except InvalidBallot as error:
            errors[place] = str(error)
    return errors


def errors_together(found: BallotForm, packed: list[bytes]) -> dict[int, str]:
    return {place: str(error) for place, error in check_all_packed(found, packed)}


@pytest.mark.slow
@settings(max_examples=12, deadline=None)
@given(st.booleans(), st.integers(1, 3), st.data())
def test_batch_check_accepts_valid_ballots_and_locates_invalid_ones(
    blank: bool, options: int, data: st.DataObject
) -> None:
    low = data.draw(st.integers(0, options))
    found = election(low=low, high=data.draw(st.integers(max(low, 1), options)), blank=blank, options=options)
    count = POINTS_MIN // shape_of(found).points + 2
    (asked,) = found.questions
    chosen = (st.integers(low, asked.max).map(range) | st.just(range(0 if blank else low))).map(asked.marks_of)
    packed = [encrypt_and_pack(found, voter, data.draw(chosen), draws(voter)) for voter in range(1, count + 1)]
    assert batch._verify_batch(found, packed)
    assert errors_together(found, packed) == {}
    place, at = data.draw(st.integers(0, count - 1)), data.draw(st.integers(0, len(packed[0]) - 1))
    spoiled = bytearray(packed[place])
    spoiled[at] ^= data.draw(st.integers(1, 255))
    packed[place] = bytes(spoiled)
    assert errors_together(found, packed) == errors_one_by_one(found, packed)
    assert list(errors_together(found, packed)) == [place]


def honest(found: BallotForm) -> bytes:
    return encrypt_and_pack(found, random.randrange(ORDER), one_of(0), draws(random.getrandbits(64)))


def with_torsion(found: BallotForm) -> bytes:
    """Forge a ballot whose equations all hold, although HALF was added to its first ciphertext.

    Retries until HALF occurs in the equations only in even multiples, which equal the identity.
    """
    encrypt = ballots.encrypt

    def shifted(key: bytes, point: bytes, random_: int) -> ballots.Ciphertext:
        made = encrypt(key, point, random_)
        return made._replace(alpha=group.add(made.alpha, HALF)) if point == group.GENERATOR else made

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ballots, "encrypt", shifted)
        while True:
            packed = honest(found)
            proofs = unpack_ballot(found, packed).proofs
            if not any(proof.challenge % 2 for row in (proofs[0], proofs[-1]) for proof in row):
                return packed


def with_randomness(found: BallotForm, *numbers: int) -> bytes:
    """Encrypt a ballot, using `numbers` as the first random scalars."""
    drawn = chain(numbers, iter(draws(random.getrandbits(64)), None))
    return encrypt_and_pack(found, random.randrange(ORDER), one_of(0), lambda: next(drawn))


def with_identity(found: BallotForm) -> bytes:
    """Encrypt a ballot whose first ciphertext has randomness 0, so that anybody can read its value."""
    return with_randomness(found, 0)


def with_large_scalar(found: BallotForm) -> bytes:
    """Make a ballot and add ORDER to its last scalar. That is a non-canonical encoding of the same scalar."""
    packed = honest(found)
    return packed[:-32] + word(int.from_bytes(packed[-32:], "little") + ORDER)


def with_two_choices(found: BallotForm) -> bytes:
    """Forge a ballot that chooses two options where one is allowed. Its sum proof uses a fake total of 1."""
    draw, credential = draws(random.getrandbits(64)), random.randrange(ORDER)
    made, commitments = ballots.encrypt_with_commitments(election(high=2), credential, b"\1\1\0", draw)
    total = ballots.encrypt(found.key, group.GENERATOR, 5)
    texts = [",".join(map(group.point_text, one)) for one in (*made.ciphertexts, total)]
    claim = ballots.statements(found, group.point_text(made.credential), texts)[-1]
    proof, more = ballots._prove(found.key, claim, [0, 0, 0, 1], [0, 0, 0, 5], draw)
    unsigned = made._replace(proofs=(*made.proofs[:-1], proof))
    signature = group.prove_knowledge(ballots.signed_text(found, unsigned), credential, draw)
    each = 2 * sum(len(row) for row in made.proofs[:-1])
    packed = packing._pack(found, unsigned._replace(signature=signature), commitments[:each] + more)
    at = 32 * (1 + 2 * len(made.ciphertexts))
    return packed[:at] + b"".join(total) + packed[at + 64 :]


@pytest.mark.parametrize("make", [with_torsion, with_identity, with_large_scalar, with_two_choices])
def test_forged_ballots_are_refused_even_if_their_errors_cancel_out(make: Callable[[BallotForm], bytes]) -> None:
    found = election()
    packed = [honest(found) for _ in range(8)]
    packed[2], packed[5] = make(found), make(found)
    expected = errors_one_by_one(found, packed)
    assert list(expected) == [2, 5]
    assert not batch._verify_batch(found, packed)
    assert errors_together(found, packed) == expected


@pytest.mark.parametrize("numbers", [(5, 7, ORDER - 12), (5, 7, 9, 1, 2, 3, 4, 0)])
def test_batch_check_accepts_the_identity_point_where_libsodium_does(numbers: tuple[int, ...]) -> None:
    """A ballot is valid even if its ciphertext sum or a commitment is the identity. It must pass the batch check."""
    found = election()
    packed = [with_randomness(found, *numbers), *(honest(found) for _ in range(7))]
    points = packed[0][: 32 * shape_of(found).points]
    assert group.IDENTITY in [points[at : at + 32] for at in range(0, len(points), 32)]
    assert batch._verify_batch(found, packed)
    assert errors_one_by_one(found, packed) == {}


def test_first_invalid_ballot_is_reported_before_the_rest_are_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    found = election()
    packed = [honest(found)[:-32] + word(5)] * 32
    errors = check_all_packed(found, packed)
    assert next(errors)[0] == 0
    monkeypatch.setattr(batch, "check_packed", None)
    with pytest.raises(TypeError):  # `check_packed` is called only now, for the second ballot
        next(errors)


@settings(max_examples=10, deadline=None)
@given(st.integers(0, 12), st.integers(1, 3))
def test_sums_of_ciphertexts_match_libsodium(count: int, options: int) -> None:
    found = election(options=options)
    ciphertexts = [
        [ballots.encrypt(found.key, group.GENERATOR, 1 + row * 7 + i) for i in range(options)]
        for row in range(count + 1)
    ]
    expected = ciphertexts[0]
    for row in ciphertexts[1:]:
        expected = list(map(ballots.add_ciphertexts, expected, row))
    rows = [b"".join(point for one in row for point in one) for row in ciphertexts[1:]]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(edwards, "POINTS_MAX", 8)
        patch.setattr(batch, "POINTS_MAX", 8)
        assert batch.add_to_sums(ciphertexts[0], rows) == expected


def test_sums_of_verified_batches_come_from_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    found = election()
    packed = [honest(found) for _ in range(8)]
    points = [one[32 : 32 * 7] for one in packed]
    start = [ballots.Ciphertext(group.GENERATOR, found.key)] * 3
    expected = batch.add_to_sums(start, points)
    assert errors_together(found, packed) == {}
    monkeypatch.setattr(batch, "add_up", None)
    assert batch.add_to_sums(start, points) == expected
    for sums, others in ((start, points[1:]), (start * 2, list(map(bytes.__add__, points[::2], points[1::2])))):
        # The sum is cached only for the list that was checked. Any other list needs `add_up`, even a list that holds
        # the same bytes split differently.
        with pytest.raises(TypeError):
            batch.add_to_sums(sums, others)


def test_batch_check_falls_back_to_libsodium_without_webassembly(monkeypatch: pytest.MonkeyPatch) -> None:
    found = election()
    packed = [honest(found) for _ in range(8)]
    packed[3] = packed[3][:-32] + word(5)
    monkeypatch.setattr(batch, "is_available", lambda: False)
    monkeypatch.setattr(batch, "_verify_batch", None)
    assert list(dict(check_all_packed(found, packed))) == [3]


def test_batch_check_falls_back_to_libsodium_when_memory_is_short(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each WebAssembly instance reserves 4 GiB of address space, which `ulimit -v` may forbid."""
    found = election()
    packed = [honest(found) for _ in range(8)]
    points = [one[32 : 32 * 7] for one in packed]
    sums = batch.add_to_sums([ballots.Ciphertext(group.GENERATOR, found.key)] * 3, points)
    monkeypatch.setattr(edwards, "_idle", [])
    monkeypatch.setattr(edwards, "_Instance", None)
    assert not batch._verify_batch(found, packed)
    assert errors_together(found, packed) == {}
    assert batch.add_to_sums([ballots.Ciphertext(group.GENERATOR, found.key)] * 3, points) == sums


def test_a_uuid_may_contain_the_placeholders_of_the_ballot_template() -> None:
    found = election()._replace(uuid='%s "%d" 100%')
    assert json.loads(ballots.ballot_text(found, check_packed(found, honest(found))))["election_uuid"] == found.uuid
