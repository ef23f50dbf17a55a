"""Evidence of equivocation: two different statements that one validator signed at one height, round and step."""

from dataclasses import dataclass

from node.consensus.codec import pack_signed, unpack_signed
from node.consensus.messages import InvalidMessage, SignedStatement


@dataclass(frozen=True, slots=True)
class Evidence:
    """Two conflicting statements by one validator. Nodes report the evidence, but do not punish the validator."""

    validator: bytes
    first: SignedStatement
    second: SignedStatement

    @property
    def key(self) -> tuple[bytes, int, int, int]:
        """(validator, height, round, kind). One piece of evidence for each key is enough."""
        statement = self.first.statement
        return (self.validator, statement.height, statement.round, int(statement.kind))


def pack_evidence(evidence: Evidence) -> list[object]:
    """The evidence as [validator, first statement, second statement], for storage."""
    return [evidence.validator, pack_signed(evidence.first), pack_signed(evidence.second)]


def unpack_evidence(packed: object) -> Evidence:
    """Unpack a result of `pack_evidence`. Checks its form, not its signatures. Raises InvalidMessage."""
    if not isinstance(packed, list) or len(packed) != 3:
        raise InvalidMessage("packed evidence: expected [validator, first, second]")
    validator = packed[0]
    if not isinstance(validator, bytes) or len(validator) != 20:
        raise InvalidMessage("evidence must name a validator by an address of 20 bytes")
    return Evidence(validator, unpack_signed(packed[1]), unpack_signed(packed[2]))
