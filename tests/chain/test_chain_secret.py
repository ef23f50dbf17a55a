"""Tests secret ballots: decryption of sums, corrupted bytes, and forgeries."""

import base64
import json
from typing import Any

import nacl.bindings as sodium
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.secret import ceremony, group
from chain.secret.ballot import (
    BallotForm,
    Ciphertext,
    InvalidBallot,
    add_ciphertexts,
    ballot_text,
    check_proofs,
    check_signature,
    read_ballot,
    read_ballot_leniently,
)
from chain.secret.packed import check_and_pack, check_packed, decode_packed, shape_of
from chain.secret.trustees import (
    Decryption,
    InvalidDecryption,
    InvalidTrustees,
    TrusteeGroup,
    check_counts,
    check_decryption,
    check_factors,
    common_key,
    counts_of,
    decrypt,
    decrypt_sums,
    decryption_text,
    parse_decryption,
    prove_factors,
    read_trustees,
    share_key,
)
from tests.support.chain.ballots import SECRETS, draws, election, encrypt_ballot


def test_a_packed_ballot_of_five_options_has_1696_bytes() -> None:
    assert shape_of(election(options=5)).bytes_count == 32 * (9 * 5 + 8) == 1696


# --- what we make ------------------------------------------------------------------------------------------------


@st.composite
def elections_with_votes(draw: st.DrawFn) -> tuple[BallotForm, list[list[int]]]:
    options = draw(st.integers(1, 4))
    low = draw(st.integers(0, options))
    found = election(low=low, high=draw(st.integers(low, options)), blank=draw(st.booleans()), options=options)
    (question,) = found.questions
    votes = st.lists(st.integers(0, options - 1), min_size=low, max_size=question.max, unique=True)
    return found, draw(st.lists(votes | st.just([]) if question.blank else votes, min_size=1, max_size=3))


@pytest.mark.slow
@settings(max_examples=20, deadline=None)
@given(elections_with_votes(), st.integers())
def test_the_sum_of_any_ballots_decrypts_to_their_count(made: tuple[BallotForm, list[list[int]]], seed: int) -> None:
    """Two of three trustees decrypt the sum of checked ballots, and the counts match the voters' choices."""
    found, votes = made
    draw, question = draws(seed), found.questions[0]
    sums = [Ciphertext(group.IDENTITY, group.IDENTITY)] * question.marks_count
    expected = [0] * question.marks_count
    for number, choices in enumerate(votes, 1):
        ballot = read_ballot(found, ballot_text(found, encrypt_ballot(found, number, choices, draw)))
        check_signature(found, ballot)
        check_proofs(found, ballot)
        sums = list(map(add_ciphertexts, sums, ballot.ciphertexts))
        for option in choices or ([-1] if question.blank else []):
            expected[option + question.blank] += 1
    shares = {number: SECRETS[0] + SECRETS[1] * number for number in (1, 2, 3)}
    polynomial = list(map(group.multiply_base, SECRETS))
    publics = {number: group.multiply_base(share) for number, share in shares.items()}
    assert publics == {number: share_key(polynomial, number) for number in shares}
    parts = {number: decrypt(found, shares[number], publics[number], sums, draw) for number in (3, 1)}
    for number, part in parts.items():
        check_decryption(found, publics[number], sums, part)
    trustees = [TrusteeGroup(2, found.key, tuple(publics.values()))]
    assert counts_of(decrypt_sums(trustees, parts, sums), len(votes), 4 * len(votes)) == expected
    check_counts(found, trustees, sums, parts, expected)
    with pytest.raises(InvalidDecryption, match="do not give the counts"):
        check_counts(found, trustees, sums, parts, [expected[0] + 1, *expected[1:]])


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.data())
def test_any_changed_byte_of_a_packed_ballot_is_refused(data: st.DataObject) -> None:
    found = election(blank=data.draw(st.booleans()))
    packed = check_and_pack(found, encrypt_ballot(found, 5, [1], draws(1)))
    assert check_packed(found, packed).credential == group.multiply_base(5)
    at, change = data.draw(st.integers(0, len(packed) - 1)), data.draw(st.integers(1, 255))
    changed = packed[:at] + bytes([packed[at] ^ change]) + packed[at + 1 :]
    with pytest.raises(InvalidBallot):
        check_packed(found, changed)


def reversed_fields(document: Any) -> Any:
    if isinstance(document, dict):
        return {name: reversed_fields(document[name]) for name in reversed(document)}
    return list(map(reversed_fields, document)) if isinstance(document, list) else document


def test_ballot_json_may_have_any_whitespace_and_field_order() -> None:
    found = election(blank=True)
    ballot = encrypt_ballot(found, 5, [1], draws(1))
    text = ballot_text(found, ballot)
    document = json.loads(text)
    for written in (
        text + "\n",  # as belenios-tool prints it
        "\ufeff" + text + "\r\n",
        json.dumps(document, indent=2),
        json.dumps(document, sort_keys=True),
        json.dumps(reversed_fields(document)),
        text.replace("/", "\\/"),
    ):
        assert read_ballot_leniently(found, written) == ballot
        with pytest.raises(InvalidBallot):  # `read_ballot` is for archives, and accepts only canonical JSON
            read_ballot(found, written)


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"election_uuid": "another"}, "the ballot is for another election"),
        ({"election_hash": "abc"}, "exact text in 'encryption'"),
        ({"signature": {"hash": "abc"}}, "no spaces, the fields in order"),
        ({"weight": 2}, "fields that do not belong in a Belenios ballot"),
        ({"credential": "00"}, "is not a point"),
        ({"answers": []}, "not a Belenios ballot"),
    ],
)
def test_malformed_ballot_json_gets_a_specific_error(change: dict[str, Any], error: str) -> None:
    found = election()
    document = json.loads(ballot_text(found, encrypt_ballot(found, 5, [1], draws(1))))
    if "signature" in change:
        change = {"signature": document["signature"] | change["signature"]}
    with pytest.raises(InvalidBallot, match=error):
        read_ballot_leniently(found, json.dumps(document | change))


def test_packed_ballot_is_accepted_in_base64() -> None:
    found = election()
    ballot = encrypt_ballot(found, 5, [1], draws(1))
    packed = check_and_pack(found, ballot)
    written = base64.b64encode(packed).decode()
    assert decode_packed(found, written + "\n") == packed
    assert decode_packed(found, "\ufeff" + ballot_text(found, ballot)) is None
    for bad, error in ((written[:-4], "bytes, expected"), (written[1:], "in Base64"), ("é", "in Base64")):
        with pytest.raises(InvalidBallot, match=error):
            decode_packed(found, bad)


def test_ballot_is_bound_to_its_election_and_credential() -> None:
    found = election()
    ballot = encrypt_ballot(found, 5, [1], draws(1))
    other = found._replace(fingerprint="another text, the same key")
    with pytest.raises(InvalidBallot):
        read_ballot(other, ballot_text(found, ballot))
    with pytest.raises(InvalidBallot):
        check_proofs(other, ballot)
    copied = ballot._replace(credential=group.multiply_base(6))
    signed = copied._replace(signature=encrypt_ballot(found, 6, [1], draws(2)).signature)
    with pytest.raises(InvalidBallot, match="signature"):
        check_signature(found, signed)
    with pytest.raises(InvalidBallot, match="proof 0"):
        check_proofs(found, signed)


@pytest.mark.parametrize("choices", [[], [0, 1], [3], [-1], [1, 1]])
def test_a_choice_that_the_question_forbids_is_not_encrypted(choices: list[int]) -> None:
    with pytest.raises(ValueError, match=r"chosen|choices"):
        encrypt_ballot(election(), 5, choices, draws(1))


# --- the trustees' key -------------------------------------------------------------------------------------------


def rounds(count: int, threshold: int, seed: int) -> tuple[list[ceremony.Secrets], list[str], list[ceremony.Dealing]]:
    """Run the first two rounds of a key ceremony, and return the trustees' secrets, certificates and dealings."""
    draw = draws(seed)
    secrets = [ceremony.new_secrets(number, count, threshold, draw) for number in range(1, count + 1)]
    certificates = [ceremony.certificate(one, draw) for one in secrets]
    dealings = [ceremony.deal(one, certificates, draw) for one in secrets]
    for number, (one, certificate, dealing) in enumerate(zip(secrets, certificates, dealings, strict=True), 1):
        ceremony.check_certificate(certificate, number, count, threshold)
        ceremony.check_dealing(dealing, certificate, number, ceremony.commitment(one))
    return secrets, certificates, dealings


@pytest.mark.parametrize(("count", "threshold"), [(1, 1), (3, 2), (4, 4)])
def test_a_ceremony_makes_a_key_whose_shares_decrypt(count: int, threshold: int) -> None:
    secrets, certificates, dealings = rounds(count, threshold, seed=count)
    draw = draws(0)
    shares = [ceremony.receive(one, dealings) for one in secrets]
    confirmed = [ceremony.confirm(*pair, certificates, draw) for pair in zip(secrets, shares, strict=True)]
    points = [dealing.points for dealing in dealings]
    publics = [ceremony.check_confirmation(one, n, certificates, points) for n, one in enumerate(confirmed, 1)]
    assert publics == list(map(group.multiply_base, shares))
    text = ceremony.trustees_text(certificates, points, confirmed)
    groups = read_trustees(text)
    assert common_key(groups) == ceremony.common_key_of(points)
    found = election()._replace(key=common_key(groups))
    sums = list(encrypt_ballot(found, 5, [1], draw).ciphertexts)
    enough = range(count - threshold + 1, count + 1)
    parts = {n: decrypt(found, shares[n - 1], groups[0].shares[n - 1], sums, draw) for n in enough}
    assert counts_of(decrypt_sums(groups, parts, sums), 1, 1) == [0, 1, 0]
    del parts[count]
    with pytest.raises(InvalidDecryption):
        decrypt_sums(groups, parts, sums)


def test_forged_belenios_decryption_proof_fails_the_second_proof() -> None:
    """Belenios' proof does not hash the ciphertext or the factor, so a trustee can forge one for a false factor."""
    found, draw, share, nonce = election(), draws(4), 99, 7
    public, alpha = group.multiply_base(share), group.multiply_base(50)
    one = Ciphertext(alpha, group.multiply_base(51))
    commitments = [group.multiply_base(nonce), group.multiply_base(1234)]
    prefix = f"decrypt|{found.fingerprint}|{group.point_text(public)}|"
    challenge = group.hash_to_scalar(prefix + ",".join(map(group.point_text, commitments)))
    proof = group.Proof(challenge, (nonce - share * challenge) % group.ORDER)
    rest = group.subtract(commitments[1], group.multiply(proof.response, alpha))
    false = group.multiply(pow(challenge, -1, group.ORDER), rest)
    assert false != group.multiply(share, alpha)
    check_decryption(found, public, [one], Decryption((false,), (proof,)))
    with pytest.raises(InvalidDecryption):
        check_factors(found, public, [one], [false], prove_factors(found, share, public, [one], [false], draw))
    true = group.multiply(share, alpha)
    check_factors(found, public, [one], [true], prove_factors(found, share, public, [one], [true], draw))


def test_bad_share_or_broken_commitment_is_detected() -> None:
    secrets, certificates, dealings = rounds(3, 2, seed=1)
    other = rounds(3, 2, seed=2)[2][1]
    swapped = [dealings[0], ceremony.Dealing(dealings[1].points, other.shares), dealings[2]]
    with pytest.raises(ceremony.BadShare, match="trustee 2") as raised:
        ceremony.receive(secrets[0], swapped)
    assert raised.value.dealer == 2
    changed = ceremony.deal(secrets[1]._replace(polynomial=(1, 2)), certificates, draws(3))
    with pytest.raises(InvalidTrustees, match="committed"):
        ceremony.check_dealing(changed, certificates[1], 2, ceremony.commitment(secrets[1]))


def test_non_canonical_trustee_messages_are_refused() -> None:
    """These messages are validly signed but oddly formatted. belenios-tool would refuse any election that used them."""
    (secrets, *_), (certificate, *_), (dealing, *_) = rounds(3, 2, seed=1)

    def signed(message: str, **more: object) -> str:
        signature = group.proof_document(group.prove_knowledge(f"sigmsg|{message}|", secrets.signer, draws(2)))
        return group.compact_json({"message": message, "signature": signature} | more)

    keys, points = (json.loads(text)["message"] for text in (certificate, dealing.points))
    ceremony.check_certificate(signed(keys), 1, 3, 2)
    for odd in (signed(keys, name="Ada"), signed(keys[:-1] + ',"name":"Ada"}'), signed(keys.replace(":1}", ":1.0}"))):
        with pytest.raises(InvalidTrustees, match="exactly the fields that Belenios writes"):
            ceremony.check_certificate(odd, 1, 3, 2)
    for odd in (signed(points, name="Ada"), signed(points.replace(",", ", "))):
        with pytest.raises(InvalidTrustees, match="exactly the fields that Belenios writes"):
            ceremony.check_dealing(ceremony.Dealing(odd, dealing.shares), certificate, 1, ceremony.commitment(secrets))


def changed_text(data: st.DataObject, text: str) -> str:
    """The text with one character changed."""
    at = data.draw(st.integers(0, len(text) - 1))
    return text[:at] + data.draw(st.characters(codec="ascii").filter(lambda other: other != text[at])) + text[at + 1 :]


@pytest.mark.slow
@settings(max_examples=30, deadline=None)
@given(st.data())
def test_any_changed_byte_of_a_key_is_refused(data: st.DataObject) -> None:
    secrets, certificates, dealings = rounds(3, 2, seed=1)
    shares = [ceremony.receive(one, dealings) for one in secrets]
    confirmed = [ceremony.confirm(*pair, certificates, draws(3)) for pair in zip(secrets, shares, strict=True)]
    text = ceremony.trustees_text(certificates, [dealing.points for dealing in dealings], confirmed)
    with pytest.raises(InvalidTrustees):
        read_trustees(changed_text(data, text))


@pytest.mark.parametrize(
    ("field", "name"),
    [("certs", "certificate"), ("coefexps", "polynomial"), ("signatures", "consent"), ("verification_keys", "key")],
)
def test_each_message_needs_its_own_trustees_signature(field: str, name: str) -> None:
    secrets, certificates, dealings = rounds(3, 2, seed=1)
    confirmed = [ceremony.confirm(one, ceremony.receive(one, dealings), certificates, draws(3)) for one in secrets]
    text = ceremony.trustees_text(certificates, [dealing.points for dealing in dealings], confirmed)
    ((_, document),) = json.loads(text)
    first, second, _ = (message.get("signature", message)["response"] for message in document[field])
    with pytest.raises(InvalidTrustees, match=f"the signature of trustee 2's {name} is invalid"):
        read_trustees(text.replace(second, first))


def test_renamed_signature_field_is_not_accepted_as_an_older_format() -> None:
    secrets, certificates, dealings = rounds(3, 2, seed=1)
    shares = [ceremony.receive(one, dealings) for one in secrets]
    confirmed = [ceremony.confirm(*pair, certificates, draws(3)) for pair in zip(secrets, shares, strict=True)]
    text = ceremony.trustees_text(certificates, [dealing.points for dealing in dealings], confirmed)
    at = text.index('"signature"', text.index('"verification_keys"'))
    with pytest.raises(InvalidTrustees, match="unknown field 'Signature'"):
        read_trustees(text[: at + 1] + "S" + text[at + 2 :])


@settings(max_examples=30, deadline=None)
@given(st.data())
def test_any_changed_byte_of_a_factor_is_refused(data: st.DataObject) -> None:
    found, share, draw = election(), 99, draws(5)
    public, sums = group.multiply_base(share), encrypt_ballot(found, 5, [1], draw).ciphertexts
    part = decrypt(found, share, public, sums, draw)
    second = prove_factors(found, share, public, sums, part.factors, draw)

    def check(text: str) -> None:
        read = parse_decryption(found, text)
        check_decryption(found, public, sums, read)
        check_factors(found, public, sums, read.factors, second)

    text = decryption_text(found, part)
    check(text)
    with pytest.raises(InvalidDecryption):
        check(changed_text(data, text))


# --- the group ---------------------------------------------------------------------------------------------------


def test_points_outside_the_subgroup_and_second_encodings_are_refused() -> None:
    order_two = (2**255 - 20).to_bytes(32, "little")  # y = -1
    prime = 2**255 - 19
    assert group.is_valid_point(group.GENERATOR)
    assert not group.is_valid_point(group.IDENTITY)
    assert not group.is_valid_point(order_two)
    assert not group.is_valid_point(sodium.crypto_core_ed25519_add(group.GENERATOR, order_two))
    assert not group.is_valid_point((prime + 1).to_bytes(32, "little"))  # a second encoding of the identity
    assert not group.is_valid_point(group.GENERATOR[:-1])


@given(st.integers(0, group.ORDER - 1), st.integers(0, group.ORDER - 1))
@settings(max_examples=30, deadline=None)
def test_multiplication_distributes_also_where_the_result_is_the_identity(left: int, right: int) -> None:
    for a, b in ((left, right), (left, -left), (0, right)):
        assert group.add(group.multiply_base(a), group.multiply_base(b)) == group.multiply_base(a + b)
        assert group.multiply(a, group.multiply_base(b)) == group.multiply_base(a * b)


@pytest.mark.parametrize(("count", "most"), [(0, 0), (0, 10), (10, 10), (99_999, 100_000), (7, 6)])
def test_discrete_logarithm_is_found_only_within_its_bound(count: int, most: int) -> None:
    points = [group.multiply_base(count), group.IDENTITY, group.multiply_base(most)]
    for total_most in (most // 100, 2 * most):  # it only sizes the table
        assert counts_of(points, most, total_most) == ([count, 0, most] if count <= most else None)
