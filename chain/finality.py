"""Certificates, which prove that a block is final. Each holds a height, a round, a block hash and a quorum of seals."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum

from chain import signing
from chain.block import Header
from chain.domain import Domain
from chain.errors import InvalidSignature, PeerError
from merkle import rlp
from merkle.keccak import keccak256


def quorum(count: int) -> int:
    """The quorum size for n validators: ceil(2n/3). At this size, any two quorums share an honest validator.

    For example, three validators tolerate one crash, but no Byzantine validator. It takes four validators to tolerate
    one Byzantine validator, and six to tolerate two crashes.
    """
    return -(-2 * count // 3)


def tolerance(count: int) -> int:
    """The number of Byzantine validators that n validators tolerate: f = floor((n - 1) / 3)."""
    return max(0, (count - 1) // 3)


def crash_tolerance(count: int) -> int:
    """How many of n validators may be down while the others still make blocks."""
    return count - quorum(count)


def proposer(validators: Sequence[bytes], height: int, round_: int) -> bytes:
    """The proposer at (height, round): round-robin over the sorted validators of that height."""
    return validators[(height + round_) % len(validators)]


def proposed_by_round(validators: Sequence[bytes], miner: bytes, height: int, round_: int) -> bool:
    """Whether `miner` was the proposer at this height in round `round_` or in an earlier round.

    A block that was prepared in one round is proposed again unchanged in a later one. So its miner is the proposer of
    the round in which it was first proposed, not of the round in which it becomes final.
    """
    if miner not in validators:
        return False
    return (validators.index(miner) - height) % len(validators) <= round_


# No transaction begins with 0x19, so a signed consensus message can never be mistaken for a signed transaction.
PREFIX = b"\x19psephos"
HEIGHT_MAX = 2**63 - 1
ROUND_MAX = 2**32 - 1
Recover = Callable[[bytes, bytes], bytes]
"""A function that takes a digest and a signature, and returns the signer's address. Raises InvalidSignature.

The checks take this function as a parameter, so that callers can pass a version that caches its results.
"""


class MessageKind(IntEnum):
    """The kinds of QBFT messages. A message's signature also covers the number of its kind."""

    PROPOSAL = 1
    PREPARE = 2
    COMMIT = 3
    ROUND_CHANGE = 4


@dataclass(frozen=True, slots=True)
class Statement:
    """The signed part of a consensus message. `block_hash` has 32 bytes.

    In a ROUND-CHANGE, `block_hash` and `prepared_round` identify the block that the sender has prepared. Both are None
    if there is no such block. In all other messages, `prepared_round` is None.
    """

    kind: MessageKind
    height: int
    round: int
    block_hash: bytes | None
    prepared_round: int | None = None

    def digest(self, domain: Domain) -> bytes:
        """The 32 bytes to sign: keccak256(0x19 ‖ "psephos" ‖ rlp([kind, chain id, genesis hash, …]))."""
        items = [
            rlp.encode_int(self.kind),
            rlp.encode_int(domain.chain_id),
            domain.genesis_hash,
            rlp.encode_int(self.height),
            rlp.encode_int(self.round),
        ]
        if self.kind is MessageKind.ROUND_CHANGE:
            items.append(rlp.encode_int(0 if self.prepared_round is None else self.prepared_round + 1))
        items.append(self.block_hash or b"")
        return keccak256(PREFIX + rlp.encode(items))


SEALS_MAX = 1024


class InvalidCertificate(PeerError):
    """Malformed bytes, or a certificate that does not prove that its block is final."""


class LostBlock(InvalidCertificate):
    """A recovery point rules the block out. Its seals may be valid, but it is not final, and it proves no fork."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """The proof that a block is final: the COMMIT signatures (65 bytes each) of a quorum of validators in one round.

    It is stored beside the block, and the block's hash does not cover it. Two certificates of one block may differ in
    round and seals.
    """

    height: int
    round: int
    block_hash: bytes
    seals: tuple[bytes, ...]


def seal_digest(domain: Domain, height: int, round_: int, block_hash: bytes) -> bytes:
    """The 32 bytes that a seal signs: the digest of the COMMIT."""
    return Statement(MessageKind.COMMIT, height, round_, block_hash).digest(domain)


def sealers(certificate: Certificate, domain: Domain, recover: Recover = signing.recover) -> tuple[bytes, ...]:
    """The address that signed each seal, in the seals' order. Raises InvalidSignature."""
    digest = seal_digest(domain, certificate.height, certificate.round, certificate.block_hash)
    return tuple(recover(digest, seal) for seal in certificate.seals)


def verify_certificate(
    certificate: Certificate,
    header: Header,
    validators: Sequence[bytes],
    domain: Domain,
    recover: Recover = signing.recover,
) -> None:
    """Check that `certificate` proves that `header` is final. Raises InvalidCertificate.

    `validators` is the validator set at the header's height. The certificate must match the header's height and hash.
    Each seal must come from a different validator, and the seals must form a quorum. The header's miner must have been
    the proposer in the certificate's round or in an earlier round. If a recovery point of `domain` rules the header
    out, the error is a LostBlock, whatever the certificate.
    """
    if point := domain.lost_by(header.number, header.timestamp):
        raise LostBlock(
            f"block {header.number} was lost in a recovery: its timestamp is {header.timestamp}, "
            f"and blocks above height {point.height} are final only from timestamp {point.timestamp} on"
        )
    if (certificate.height, certificate.block_hash) != (header.number, header.hash):
        raise InvalidCertificate(
            f"the certificate is for height {certificate.height} and block 0x{certificate.block_hash.hex()}, "
            f"but the header is for height {header.number} and block 0x{header.hash.hex()}"
        )
    count = len(certificate.seals)
    needed = quorum(len(validators))
    if not needed <= count <= len(validators):
        raise InvalidCertificate(f"{count} seals at height {header.number}, expected {needed} to {len(validators)}")
    if not proposed_by_round(validators, header.miner, header.number, certificate.round):
        raise InvalidCertificate(
            f"miner 0x{header.miner.hex()} was not a proposer at height {header.number} "
            f"in round {certificate.round} or earlier"
        )
    try:
        signers = sealers(certificate, domain, recover)
    except InvalidSignature as error:
        raise InvalidCertificate(f"a seal at height {header.number} is invalid: {error}") from None
    if len(set(signers)) != count:
        raise InvalidCertificate(f"a validator sealed height {header.number} twice in one certificate")
    for signer in signers:
        if signer not in validators:
            raise InvalidCertificate(
                f"0x{signer.hex()} sealed the block but is not a validator at height {header.number}"
            )


def pack_certificate(certificate: Certificate) -> list[object]:
    """The certificate as a list for msgpack: [height, round, block hash, [seals]]."""
    return [certificate.height, certificate.round, certificate.block_hash, list(certificate.seals)]


def unpack_certificate(packed: object) -> Certificate:
    """Decode the output of `pack_certificate`. Checks only its form, not the seals. Raises InvalidCertificate."""
    if not isinstance(packed, (list, tuple)) or len(packed) != 4:
        raise InvalidCertificate("a packed certificate must be [height, round, block hash, seals]")
    height, round_, block_hash, seals = packed
    if type(height) is not int or not 0 <= height <= HEIGHT_MAX:
        raise InvalidCertificate(f"certificate height {height!r:.40}, expected 0 to {HEIGHT_MAX}")
    if type(round_) is not int or not 0 <= round_ <= ROUND_MAX:
        raise InvalidCertificate(f"certificate round {round_!r:.40}, expected 0 to {ROUND_MAX}")
    if not isinstance(block_hash, bytes) or len(block_hash) != 32:
        raise InvalidCertificate("a certificate's block hash: expected 32 bytes")
    if not isinstance(seals, (list, tuple)) or len(seals) > SEALS_MAX:
        raise InvalidCertificate(f"a certificate must have a list of at most {SEALS_MAX} seals")
    if not all(isinstance(seal, bytes) and len(seal) == signing.SIGNATURE_BYTES for seal in seals):
        raise InvalidCertificate(f"a seal: expected {signing.SIGNATURE_BYTES} bytes")
    return Certificate(height, round_, block_hash, tuple(seals))
