"""QBFT's justification rules: each test breaks one rule in a message that is otherwise valid."""

from dataclasses import replace

import pytest

from chain.block import Block
from chain.finality import MessageKind, Statement
from node.consensus.justification import (
    Committee,
    check_body,
    check_proposal,
    check_round_change,
    highest_prepared,
)
from node.consensus.messages import Attachments, InvalidMessage, Message, SignedStatement
from tests.support.node.engines import RECOVER, Signers, make_header


def committee_of(signers: Signers) -> Committee:
    return Committee(signers.domain, signers.parent, signers.validators, RECOVER)


def changes(signers: Signers, round_: int, prepared: dict[int, tuple[int, Block]]) -> tuple[SignedStatement, ...]:
    return tuple(signers.round_change(i, round_, prepared.get(i)).signed for i in range(signers.quorum))


def with_attachments(message: Message, **fields: object) -> Message:
    return Message(message.signed, replace(message.attachments, **fields))  # type: ignore[arg-type]


def refused(message: Message, signers: Signers, reason: str) -> None:
    check = check_proposal if message.statement.kind is MessageKind.PROPOSAL else check_round_change
    with pytest.raises(InvalidMessage, match=reason):
        check(message, committee_of(signers))


def test_round_zero_takes_a_fresh_block_of_its_proposer(signers: Signers) -> None:
    proposal = signers.proposal(0, signers.block(0))
    assert check_proposal(proposal, committee_of(signers)).prepared_round is None
    refused(signers.proposal(0, signers.block(1)), signers, "was not the proposer of any round up to 0")
    stray = signers.round_change(0, 1).signed
    refused(signers.proposal(0, signers.block(0), (stray,)), signers, "must not carry a justification")
    refused(Message(proposal.signed), signers, "without its block")
    other = make_header(signers.block(0).header, signers.validators[2])
    refused(signers.proposal(0, Block(other)), signers, "does not extend the head")
    refused(with_attachments(proposal, block=signers.block(0, salt=9)), signers, "statement about another")


def test_higher_rounds_need_a_quorum_of_round_changes(signers: Signers) -> None:
    block = signers.block(2)
    justification = changes(signers, 2, {})
    justified = check_proposal(signers.proposal(2, block, justification), committee_of(signers))
    assert justified.prepared_round is None
    assert justified.round_changers == signers.validators[:3]
    refused(signers.proposal(2, block, justification[:2]), signers, "of 2 statements, expected 3 to 4")
    refused(signers.proposal(2, block, (*justification[:2], justification[0])), signers, "twice")
    refused(signers.proposal(2, block, changes(signers, 3, {})), signers, "carries a ROUND_CHANGE of round 3")
    refused(signers.proposal(2, block, (*justification, *justification)), signers, "of 6 statements")
    outsiders = Signers(7)
    outsider = next(i for i in range(7) if outsiders.validators[i] not in signers.validators)
    intruder = outsiders.sign(outsider, Statement(MessageKind.ROUND_CHANGE, 1, 2, None))
    refused(signers.proposal(2, block, (*justification[:2], intruder)), signers, "is not a validator")
    unreadable = SignedStatement(justification[0].statement, bytes(65))
    refused(signers.proposal(2, block, (*justification[:2], unreadable)), signers, "bad signature")


def test_fresh_block_in_a_higher_round_must_name_that_rounds_proposer_as_miner(signers: Signers) -> None:
    refused(signers.proposal(2, signers.block(1), changes(signers, 2, {})), signers, "is not the proposer of round 2")


def test_fresh_block_is_refused_if_any_round_change_claims_a_prepared_block(signers: Signers) -> None:
    prepared, fresh = signers.block(0), signers.block(3)
    justification = changes(signers, 3, {1: (0, prepared)})
    refused(signers.proposal(3, fresh, justification), signers, "is not the one prepared in round 0")
    again = signers.proposal(3, prepared, justification, signers.prepares(0, prepared))
    assert check_proposal(again, committee_of(signers)).prepared_round == 0
    refused(signers.proposal(3, prepared, justification), signers, "of 0 statements")
    refused(signers.proposal(3, prepared, justification, signers.prepares(1, prepared)), signers, "does not match")
    two = signers.prepares(0, prepared, [0, 1])
    refused(signers.proposal(3, prepared, justification, two), signers, "of 2 statements")
    refused(signers.proposal(3, prepared, justification, (*two, two[0])), signers, "twice")


def test_prepares_without_a_claim_are_refused(signers: Signers) -> None:
    block = signers.block(2)
    proposal = signers.proposal(2, block, changes(signers, 2, {}), signers.prepares(0, block))
    refused(proposal, signers, "none of its ROUND_CHANGEs names a block")


def test_the_highest_prepared_round_wins(signers: Signers) -> None:
    old, new = signers.block(0), signers.block(1)
    justification = changes(signers, 3, {0: (0, old), 2: (1, new)})
    refused(signers.proposal(3, old, justification, signers.prepares(0, old)), signers, "prepared in round 1")
    good = signers.proposal(3, new, justification, signers.prepares(1, new))
    assert check_proposal(good, committee_of(signers)).prepared_round == 1
    claims = highest_prepared(signed.statement for signed in justification)
    assert [claim.block_hash for claim in claims] == [new.hash]
    assert highest_prepared(signed.statement for signed in changes(signers, 3, {})) == []


def test_prepared_round_must_be_below_the_round_of_the_round_change(signers: Signers) -> None:
    block = signers.block(0)
    byzantine = signers.sign(0, Statement(MessageKind.ROUND_CHANGE, 1, 2, block.hash, 2))
    justification = (byzantine, *changes(signers, 2, {})[1:])
    refused(signers.proposal(2, block, justification, signers.prepares(2, block)), signers, "prepared in round 2")


def test_a_reproposed_block_keeps_the_miner_of_its_first_round(signers: Signers) -> None:
    """A block that was prepared in round 0 cannot have the proposer of round 2 as its miner."""
    late = signers.block(2)
    justification = changes(signers, 3, {0: (0, late)})
    proposal = signers.proposal(3, late, justification, signers.prepares(0, late))
    refused(proposal, signers, "was not the proposer of any round up to 0")


def test_round_change_must_prove_its_prepared_block(signers: Signers) -> None:
    committee, block = committee_of(signers), signers.block(0)
    check_round_change(signers.round_change(0, 1), committee)
    good = signers.round_change(0, 2, (1, block))
    check_round_change(good, committee)
    refused(Message(good.signed), signers, "does not carry it")
    refused(with_attachments(good, prepares=good.attachments.prepares[:2]), signers, "of 2 statements")
    refused(with_attachments(good, prepares=signers.prepares(0, block)), signers, "does not match")
    refused(with_attachments(good, block=signers.block(1)), signers, "statement about another")
    unprepared = signers.round_change(0, 2)
    refused(Message(unprepared.signed, Attachments(block)), signers, "claims to have prepared none")
    not_below = signers.say(0, MessageKind.ROUND_CHANGE, 1, block.hash, 1)
    attached = Attachments(block, (), signers.prepares(1, block))
    refused(Message(not_below.signed, attached), signers, "to round 1 cannot claim a block prepared in round 1")


def test_commits_are_not_accepted_as_prepares(signers: Signers) -> None:
    block = signers.block(0)
    commits = tuple(signers.say(i, MessageKind.COMMIT, 1, block.hash).signed for i in range(3))
    refused(with_attachments(signers.round_change(0, 2, (1, block)), prepares=commits), signers, "does not match")


def test_block_body_must_match_its_header(signers: Signers) -> None:
    block = signers.block(0)
    check_body(block)
    other = Block(replace(block.header, transactions_root=bytes(32)))
    with pytest.raises(InvalidMessage, match="do not match its header"):
        check_body(other)
