"""Tests the bytes that validators sign, the encoding of messages, and the verification of certificates."""

import contextlib
from dataclasses import replace
from typing import Any

import msgpack
import pytest
import rlp
from eth_utils.crypto import keccak
from hypothesis import given
from hypothesis import strategies as st

from chain.domain import Domain, RecoveryPoint
from chain.errors import InvalidSignature, PeerError
from chain.finality import (
    Certificate,
    InvalidCertificate,
    LostBlock,
    MessageKind,
    Statement,
    crash_tolerance,
    pack_certificate,
    proposed_by_round,
    proposer,
    quorum,
    tolerance,
    unpack_certificate,
    verify_certificate,
)
from node.consensus.codec import STATEMENTS_MAX, decode_message, encode_message
from node.consensus.evidence import Evidence, pack_evidence, unpack_evidence
from node.consensus.messages import InvalidMessage, Message, SignedStatement, Unsigned, authenticate
from tests.support.node.engines import RECOVER, Signers, assert_proves_equivocation, make_domain

hashes = st.binary(min_size=32, max_size=32)
heights = st.integers(1, 2**63 - 1)


@st.composite
def statements(draw: st.DrawFn) -> Statement:
    kind = draw(st.sampled_from(MessageKind))
    if kind is not MessageKind.ROUND_CHANGE:
        return Statement(kind, draw(heights), draw(st.integers(0, 2**32 - 1)), draw(hashes))
    round_ = draw(st.integers(1, 2**32 - 1))
    if draw(st.booleans()):
        return Statement(kind, draw(heights), round_, None)
    return Statement(kind, draw(heights), round_, draw(hashes), draw(st.integers(0, round_ - 1)))


@given(statements(), st.binary(min_size=65, max_size=65))
def test_statements_round_trip(statement: Statement, signature: bytes) -> None:
    message = Message(SignedStatement(statement, signature))
    assert decode_message(encode_message(message)) == message


def test_messages_with_attachments_round_trip(signers: Signers) -> None:
    block = signers.block(0)
    round_changes = tuple(signers.round_change(i, 2, (1, block)).signed for i in range(3))
    for message in (
        signers.proposal(0, block),
        signers.proposal(2, block, round_changes, signers.prepares(1, block)),
        signers.round_change(0, 2, (1, block)),
    ):
        assert decode_message(encode_message(message)) == message
        assert message.bytes_count > len(encode_message(message)) // 2


@given(st.binary(max_size=200))
def test_arbitrary_bytes_decode_or_raise_peer_error(data: bytes) -> None:
    with contextlib.suppress(PeerError):
        decode_message(data)


@given(st.data())
def test_damaged_messages_decode_or_raise_peer_error(data: st.DataObject) -> None:
    signers = Signers(4)
    raw = bytearray(encode_message(signers.round_change(0, 2, (1, signers.block(0)))))
    for _ in range(data.draw(st.integers(1, 3))):
        raw[data.draw(st.integers(0, len(raw) - 1))] = data.draw(st.integers(0, 255))
    with contextlib.suppress(PeerError):
        decode_message(bytes(raw))


@pytest.mark.parametrize(
    ("field", "value"),
    [(0, 0), (0, 5), (0, True), (1, 0), (1, 2**63), (1, -1), (2, 2**32), (2, 1.0), (3, b"x" * 31), (4, 1), (5, b"")],
)
def test_a_wrong_field_is_refused(signers: Signers, field: int, value: object) -> None:
    packed: list[Any] = msgpack.unpackb(encode_message(signers.say(0, MessageKind.PREPARE, 0, bytes(32))))
    packed[0][field] = value
    with pytest.raises(InvalidMessage):
        decode_message(msgpack.packb(packed))


HASH, SIGNATURE = bytes(32), bytes(65)
PREPARE = [int(MessageKind.PREPARE), 1, 0, HASH, 0, SIGNATURE]
ROUND_CHANGE = int(MessageKind.ROUND_CHANGE)


@pytest.mark.parametrize(
    ("packed", "reason"),
    [
        ([PREPARE, None, []], "a consensus message must be"),
        ([None, None, [], []], "a signed statement must be"),
        ([PREPARE[:5], None, [], []], "a signed statement must be"),
        ([[ROUND_CHANGE, 1, 1, None, 0, SIGNATURE], None, [], []], "block hash must be bytes"),
        ([[ROUND_CHANGE, 1, 1, HASH, True, SIGNATURE], None, [], []], "prepared round an integer"),
        ([[ROUND_CHANGE, 1, 0, b"", 0, SIGNATURE], None, [], []], "must not lead to round 0"),
        ([[ROUND_CHANGE, 1, 2, HASH, 3, SIGNATURE], None, [], []], "must name an earlier prepared round"),
        ([[ROUND_CHANGE, 1, 2, HASH, 0, SIGNATURE], None, [], []], "must name an earlier prepared round"),
        ([[ROUND_CHANGE, 1, 2, b"", 1, SIGNATURE], None, [], []], "must name an earlier prepared round"),
        ([PREPARE, None, None, []], "a justification must be a list"),
        ([PREPARE, None, [], [PREPARE] * (STATEMENTS_MAX + 1)], f"at most {STATEMENTS_MAX} statements"),
    ],
)
def test_a_malformed_message_is_refused_with_its_reason(packed: list[object], reason: str) -> None:
    with pytest.raises(InvalidMessage, match=reason):
        decode_message(msgpack.packb(packed))


def test_attachments_out_of_place_are_refused(signers: Signers) -> None:
    block = signers.block(0)
    prepare = signers.say(0, MessageKind.PREPARE, 0, block.hash)
    proposal = signers.proposal(0, block)
    change = signers.round_change(0, 2, (1, block))
    for wrong in (
        Message(prepare.signed, proposal.attachments),
        Message(change.signed, replace(change.attachments, block=None)),
        Message(change.signed, replace(change.attachments, round_changes=(change.signed,))),
        Message(change.signed, replace(change.attachments, prepares=(change.signed,))),
        Message(change.signed, replace(change.attachments, block=signers.block(1))),
    ):
        with pytest.raises(InvalidMessage):
            decode_message(encode_message(wrong))


@given(statements())
def test_statement_digest_matches_the_documented_format(statement: Statement) -> None:
    domain = make_domain()
    items: list[object] = [int(statement.kind), domain.chain_id, domain.genesis_hash, statement.height, statement.round]
    if statement.kind is MessageKind.ROUND_CHANGE:
        items.append(0 if statement.prepared_round is None else statement.prepared_round + 1)
    items.append(statement.block_hash or b"")
    assert statement.digest(domain) == keccak(b"\x19psephos" + rlp.encode(items))


@given(statements(), statements())
def test_different_statements_and_networks_have_different_digests(one: Statement, other: Statement) -> None:
    domain = make_domain()
    assert (one.digest(domain) == other.digest(domain)) == (one == other)
    assert one.digest(domain) != one.digest(Domain(domain.chain_id + 1, domain.genesis_hash))
    assert one.digest(domain) != one.digest(Domain(domain.chain_id, bytes(32)))


def test_authenticate_recovers_the_signer(signers: Signers) -> None:
    unsigned = Unsigned(Statement(MessageKind.COMMIT, 1, 0, bytes(32)))
    message = unsigned.signed(signers.keys[2].sign(unsigned.digest(signers.domain)))
    assert authenticate(signers.domain, message) == signers.validators[2]
    high_s = Message(SignedStatement(unsigned.statement, message.signed.signature[:32] + b"\xff" * 32 + b"\x00"))
    with pytest.raises(InvalidSignature):
        authenticate(signers.domain, high_s)


@given(st.integers(1, 200))
def test_quorums_share_a_correct_validator_and_survive_the_faulty(count: int) -> None:
    needed, faulty = quorum(count), tolerance(count)
    assert 2 * needed - count >= faulty + 1, "two quorums share a correct validator"
    assert count - faulty >= needed, "the correct ones alone are a quorum"
    assert needed == -(-2 * count // 3)
    assert needed + crash_tolerance(count) == count


def test_quorum_and_tolerance_of_small_networks_match_the_design() -> None:
    assert [(quorum(n), crash_tolerance(n), tolerance(n)) for n in (1, 2, 3, 4, 5, 6, 7)] == [
        (1, 0, 0), (2, 0, 0), (2, 1, 0), (3, 1, 1), (4, 1, 1), (4, 2, 1), (5, 2, 2),
    ]  # fmt: skip


@given(st.integers(1, 7), st.integers(0, 50), st.integers(0, 20), st.integers(0, 6))
def test_proposed_by_round_agrees_with_a_brute_force_search(count: int, height: int, round_: int, who: int) -> None:
    validators = tuple(bytes([i]) for i in range(count))
    miner = bytes([who])
    slow = any(proposer(validators, height, each) == miner for each in range(round_ + 1))
    assert proposed_by_round(validators, miner, height, round_) == slow


def certify(signers: Signers, round_: int, who: list[int]) -> Certificate:
    block = signers.block(0)
    seals = tuple(signers.say(i, MessageKind.COMMIT, round_, block.hash).signed.signature for i in who)
    return Certificate(1, round_, block.hash, seals)


def test_valid_certificate_round_trips_and_invalid_ones_are_refused(signers: Signers) -> None:
    header = signers.block(0).header
    good = certify(signers, 2, [3, 0, 1])
    verify_certificate(good, header, signers.validators, signers.domain, RECOVER)
    verify_certificate(certify(signers, 0, [0, 1, 2, 3]), header, signers.validators, signers.domain)
    assert unpack_certificate(pack_certificate(good)) == good
    outsider = next(i for i, each in enumerate(Signers(7).validators) if each not in signers.validators)
    seal = Signers(7).say(outsider, MessageKind.COMMIT, 2, header.hash).signed.signature
    prepare = signers.say(2, MessageKind.PREPARE, 2, header.hash).signed.signature
    for bad, reason in (
        (certify(signers, 2, [0, 1]), "2 seals"),
        (certify(signers, 2, [0, 1, 1]), "twice"),
        (replace(good, round=3), "not a validator"),
        (replace(good, height=2), "but the header is"),
        (replace(good, block_hash=bytes(32)), "but the header is"),
        (replace(good, seals=(*good.seals[:2], seal)), "not a validator"),
        (replace(good, seals=(*good.seals[:2], prepare)), "not a validator"),
        (replace(good, seals=(*good.seals[:2], bytes(65))), "a seal"),
    ):
        with pytest.raises(InvalidCertificate, match=reason):
            verify_certificate(bad, header, signers.validators, signers.domain, RECOVER)
    late = signers.block(1).header
    seals = tuple(signers.say(i, MessageKind.COMMIT, 0, late.hash).signed.signature for i in range(3))
    with pytest.raises(InvalidCertificate, match="not a proposer"):
        verify_certificate(Certificate(1, 0, late.hash, seals), late, signers.validators, signers.domain, RECOVER)


def test_a_recovery_point_rules_out_only_earlier_blocks_above_its_height(signers: Signers) -> None:
    header, certificate = signers.block(0).header, certify(signers, 0, [0, 1, 2])

    def verify(*points: RecoveryPoint) -> None:
        verify_certificate(certificate, header, signers.validators, replace(signers.domain, recoveries=points), RECOVER)

    harmless = RecoveryPoint(0, header.timestamp), RecoveryPoint(1, header.timestamp + 1)
    verify(*harmless)
    with pytest.raises(LostBlock, match="block 1 was lost in a recovery"):
        verify(*harmless, RecoveryPoint(0, header.timestamp + 1))


@pytest.mark.parametrize(
    "packed", [None, [], [1, 0, bytes(32)], [-1, 0, bytes(32), []], [1, True, bytes(32), []], [1, 0, b"", []],
               [1, 0, bytes(32), [b"short"]], [1, 0, bytes(32), None], [1, 0, bytes(32), [bytes(65)] * 1025]]
)  # fmt: skip
def test_malformed_certificates_are_refused(packed: object) -> None:
    with pytest.raises(InvalidCertificate):
        unpack_certificate(packed)


def test_evidence_round_trips(signers: Signers) -> None:
    first = signers.say(1, MessageKind.PREPARE, 0, bytes(32)).signed
    second = signers.say(1, MessageKind.PREPARE, 0, b"\x01" * 32).signed
    evidence = Evidence(signers.validators[1], first, second)
    assert_proves_equivocation(evidence, signers.domain)
    assert unpack_evidence(pack_evidence(evidence)) == evidence
