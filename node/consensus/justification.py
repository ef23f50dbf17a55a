"""QBFT's justification rules: which ROUND-CHANGEs and PROPOSALs a correct validator may act on.

The rules come from Algorithm 4 of the IBFT paper, arXiv 2002.03613 (JustifyRoundChange, JustifyPrePrepare,
HighestPrepared), and from the EEA specification (isProposalJustification, validRoundChange). Where the paper says
"value", this module uses a block's hash.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from chain import signing
from chain.block import Block, Header
from chain.domain import Domain
from chain.errors import InvalidSignature
from chain.finality import MessageKind, Recover, Statement, proposed_by_round, proposer, quorum, tolerance
from chain.override import Override
from merkle.patricia import EMPTY_ROOT
from node.consensus.messages import InvalidMessage, Message, SignedStatement


@dataclass(frozen=True, slots=True)
class Committee:
    """The context for checking the messages of one height: its validators and the parent block."""

    domain: Domain
    parent: Header
    validators: tuple[bytes, ...]
    recover: Recover = signing.recover
    override: Override | None = None

    @property
    def height(self) -> int:
        return self.parent.number + 1

    @property
    def quorum(self) -> int:
        return quorum(len(self.validators))

    @property
    def tolerance(self) -> int:
        return tolerance(len(self.validators))

    def proposer(self, round_: int) -> bytes:
        return proposer(self.validators, self.height, round_)

    def signers(self, statements: Sequence[SignedStatement]) -> tuple[bytes, ...]:
        """The statements' signers, in order. Raises InvalidMessage unless they are a quorum without duplicates."""
        if not self.quorum <= len(statements) <= len(self.validators):
            raise InvalidMessage(
                f"a justification consists of {len(statements)} statements, "
                f"expected {self.quorum} to {len(self.validators)}"
            )
        try:
            signers = tuple(signed.signer(self.domain, self.recover) for signed in statements)
        except InvalidSignature as error:
            raise InvalidMessage(f"a justification has a bad signature: {error}") from None
        if len(set(signers)) != len(signers):
            raise InvalidMessage("a validator appears twice in one justification")
        for signer in signers:
            if signer not in self.validators:
                raise InvalidMessage(f"0x{signer.hex()} signed a justification but is not a validator")
        return signers


def check_round_change(message: Message, committee: Committee) -> None:
    """Raise InvalidMessage unless a ROUND-CHANGE may count towards a proposal.

    If the sender claims a prepared block, it must attach that block and a quorum of PREPAREs from the claimed round.
    This is the second case of JustifyRoundChange in Algorithm 4 of the IBFT paper, applied to one sender. The EEA
    specification calls it validRoundChange.
    """
    statement = message.statement
    attached = message.attachments
    if statement.prepared_round is None:
        if attached.block is not None or attached.prepares:
            raise InvalidMessage("a ROUND_CHANGE carries a block but claims to have prepared none")
        return
    if attached.block is None:
        raise InvalidMessage("a ROUND_CHANGE claims a prepared block but does not carry it")
    if statement.prepared_round >= statement.round:
        raise InvalidMessage(
            f"a ROUND_CHANGE to round {statement.round} cannot claim a block prepared in round "
            f"{statement.prepared_round}"
        )
    check_prepares(attached.prepares, statement.prepared_round, statement.block_hash, committee)
    check_block(attached.block, statement.block_hash, statement.prepared_round, committee)


def check_prepares(
    prepares: Sequence[SignedStatement], round_: int, block_hash: bytes | None, committee: Committee
) -> None:
    """Raise InvalidMessage unless a quorum of distinct validators has prepared this block in this round.

    This is the condition "received a quorum of valid PREPARE messages such that …" of JustifyRoundChange and
    JustifyPrePrepare, in Algorithm 4 of the IBFT paper.
    """
    expected = Statement(MessageKind.PREPARE, committee.height, round_, block_hash)
    if any(signed.statement != expected for signed in prepares):
        raise InvalidMessage(f"a PREPARE does not match the block prepared in round {round_}")
    committee.signers(prepares)


def highest_prepared(round_changes: Iterable[Statement]) -> list[Statement]:
    """Select the ROUND-CHANGEs that claim the highest prepared round. Empty if none claims a prepared block.

    This is HighestPrepared in Algorithm 4 of the IBFT paper. The result is a list because a faulty validator may claim
    a different block for the same round. Only one of those blocks can have a quorum of PREPAREs.
    """
    claims = [statement for statement in round_changes if statement.prepared_round is not None]
    highest = max((claim.prepared_round or 0 for claim in claims), default=0)
    return [claim for claim in claims if claim.prepared_round == highest]


@dataclass(frozen=True, slots=True)
class Justified:
    """The justification of a proposal.

    `prepared_round` is the round in which its block was prepared; None for a fresh block. `round_changers` are the
    validators whose ROUND-CHANGEs led to the round (none in round 0).
    """

    prepared_round: int | None
    round_changers: tuple[bytes, ...]


def check_proposal(message: Message, committee: Committee) -> Justified:
    """Raise InvalidMessage unless a PROPOSAL may be accepted. Its block is not executed here.

    This is JustifyPrePrepare in Algorithm 4 of the IBFT paper (isProposalJustification in the EEA specification).

    In round 0, the block must be fresh, that is, newly built by the proposer. A later round needs a quorum of
    ROUND-CHANGEs for exactly this height and round. If none of them claims a prepared block, the block must be fresh.
    Otherwise, the PROPOSAL must repeat the block that was prepared in the highest round, and attach that block's
    quorum of PREPAREs.
    """
    statement = message.statement
    attached = message.attachments
    if attached.block is None:
        raise InvalidMessage("a PROPOSAL without its block")
    if statement.round == 0:
        if attached.round_changes or attached.prepares:
            raise InvalidMessage("a PROPOSAL of round 0 must not carry a justification")
        _check_fresh(attached.block, statement, committee)
        return Justified(None, ())
    for signed in attached.round_changes:
        _check_embedded(signed.statement, statement)
    changers = committee.signers(attached.round_changes)
    claims = highest_prepared(signed.statement for signed in attached.round_changes)
    if not claims:
        if attached.prepares:
            raise InvalidMessage("a PROPOSAL carries PREPAREs, but none of its ROUND_CHANGEs names a block")
        _check_fresh(attached.block, statement, committee)
        return Justified(None, changers)
    if all(claim.block_hash != statement.block_hash for claim in claims):
        raise InvalidMessage(f"a PROPOSAL's block is not the one prepared in round {claims[0].prepared_round}")
    prepared_round = claims[0].prepared_round or 0
    check_prepares(attached.prepares, prepared_round, statement.block_hash, committee)
    check_block(attached.block, statement.block_hash, prepared_round, committee)
    return Justified(prepared_round, changers)


def check_block(block: Block, block_hash: bytes | None, round_: int, committee: Committee) -> None:
    """Raise InvalidMessage unless `block` has this hash, extends the head, is not lost, and has a valid miner.

    The miner must be the proposer of `round_` or of an earlier round. These checks need no execution. `check_body`
    checks that the transactions match the header.
    """
    header = block.header
    if header.hash != block_hash:
        raise InvalidMessage(f"block 0x{header.hash.hex()} is attached to a statement about another block")
    if header.number != committee.height or header.parent_hash != committee.parent.hash:
        raise InvalidMessage(f"block {header.number} (parent 0x{header.parent_hash.hex()}) does not extend the head")
    if point := committee.domain.lost_by(header.number, header.timestamp):  # even if a quorum has prepared it
        raise InvalidMessage(f"block {header.number} was lost in a recovery ({point})")
    if not proposed_by_round(committee.validators, header.miner, committee.height, round_):
        raise InvalidMessage(f"miner 0x{header.miner.hex()} was not the proposer of any round up to {round_}")
    # Under an override, the only valid block is an empty one that installs the new validators. This rules out any block
    # that the old validators prepared at this height.
    override = committee.override
    if override is not None and (header.transactions_root, header.extra_data) != (EMPTY_ROOT, override.committed):
        raise InvalidMessage(f"block {header.number} must be empty and name the override's validators")


def check_body(block: Block) -> None:
    """Raise InvalidMessage unless the block's transactions match the root in its header.

    Blocks are cached by header hash. Without this check, a forged body could be cached in place of the real one.
    """
    if block.transactions_root != block.header.transactions_root:
        raise InvalidMessage(f"the transactions of block 0x{block.hash.hex()} do not match its header")


def _check_fresh(block: Block, statement: Statement, committee: Committee) -> None:
    check_block(block, statement.block_hash, statement.round, committee)
    if block.header.miner != committee.proposer(statement.round):
        raise InvalidMessage(f"the miner of a fresh block is not the proposer of round {statement.round}")


def _check_embedded(round_change: Statement, proposal: Statement) -> None:
    if (round_change.height, round_change.round) != (proposal.height, proposal.round):
        raise InvalidMessage(
            f"a PROPOSAL of round {proposal.round} at height {proposal.height} carries a ROUND_CHANGE of round "
            f"{round_change.round} at height {round_change.height}"
        )
    if round_change.prepared_round is not None and round_change.prepared_round >= proposal.round:
        raise InvalidMessage(
            f"a ROUND_CHANGE to round {proposal.round} cannot claim a block prepared in round "
            f"{round_change.prepared_round}"
        )
