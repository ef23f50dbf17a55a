"""The four QBFT messages: a signed statement, and the attachments that justify it."""

from dataclasses import dataclass
from functools import cached_property

from chain import signing
from chain.block import Block
from chain.domain import Domain
from chain.errors import PeerError
from chain.finality import Recover, Statement


class InvalidMessage(PeerError):
    """A consensus message that breaks a rule of the protocol or of its encoding."""


@dataclass(frozen=True, slots=True)
class SignedStatement:
    """A statement and its 65-byte recoverable, low-s signature. A COMMIT's signature is the seal of its block."""

    statement: Statement
    signature: bytes

    def signer(self, domain: Domain, recover: Recover = signing.recover) -> bytes:
        """The 20-byte address that signed. Raises InvalidSignature."""
        return recover(self.statement.digest(domain), self.signature)


@dataclass(frozen=True)
class Attachments:
    """The justification of a statement. It is not signed as a whole, since each part has its own signatures.

    A PROPOSAL carries its block. In rounds above 0, it also carries a quorum of ROUND-CHANGEs. If any of these claim
    a prepared block, the PROPOSAL also carries the PREPAREs of the block that was prepared in the highest round.
    A ROUND-CHANGE carries its prepared block, if any, and that block's PREPAREs. PREPARE and COMMIT carry nothing.
    """

    block: Block | None = None
    round_changes: tuple[SignedStatement, ...] = ()
    prepares: tuple[SignedStatement, ...] = ()


NOTHING_ATTACHED = Attachments()


@dataclass(frozen=True)
class Message:
    """A signed statement with its attachments, as validators send it to each other.

    A statement may also be sent bare, that is, without attachments. A bare statement can prove equivocation, or show
    its signer that the signer's guard is stale. Receivers do not otherwise act on a bare PROPOSAL, or on a bare
    ROUND-CHANGE that claims a prepared block.
    """

    signed: SignedStatement
    attachments: Attachments = NOTHING_ATTACHED

    @property
    def statement(self) -> Statement:
        return self.signed.statement

    @property
    def bare(self) -> "Message":
        """The same statement and signature with nothing attached."""
        return self if self.attachments is NOTHING_ATTACHED else Message(self.signed)

    @cached_property
    def bytes_count(self) -> int:
        """The approximate size of the message in bytes, for the limits of buffers."""
        parts = 1 + len(self.attachments.round_changes) + len(self.attachments.prepares)
        return 160 * parts + (self.attachments.block.bytes_count if self.attachments.block else 0)


@dataclass(frozen=True, slots=True)
class Unsigned:
    """A statement that this validator is about to sign, with its attachments."""

    statement: Statement
    attachments: Attachments = NOTHING_ATTACHED

    def digest(self, domain: Domain) -> bytes:
        """The 32 bytes to sign."""
        return self.statement.digest(domain)

    def signed(self, signature: bytes) -> Message:
        """The complete message. `signature` is the key's signature of `digest`."""
        return Message(SignedStatement(self.statement, signature), self.attachments)


def authenticate(domain: Domain, message: Message, recover: Recover = signing.recover) -> bytes:
    """The 20-byte address that signed the message's statement. The attachments are checked later, by the engine.

    Raises InvalidSignature.
    """
    return message.signed.signer(domain, recover)
