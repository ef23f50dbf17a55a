"""The adversary's choices: which messages arrive together, and what a Byzantine validator signs."""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import combinations, product
from typing import TypeAlias

from chain.block import Block
from chain.finality import MessageKind as Kind
from chain.finality import Statement, proposer
from node.consensus.events import MessageReceived, PeerStatus
from node.consensus.messages import NOTHING_ATTACHED, Attachments, Message, SignedStatement
from tests.search.validator import Said, build, sign
from tests.support.node.engines import RECOVER, Signers

Topic: TypeAlias = tuple[Kind | None, int, bytes | None]  # a kind (None for STATUS), a round, and a block's hash


def sender_of(said: Said) -> bytes:
    return said.peer if isinstance(said, PeerStatus) else said.sender


def gist(said: Said, quorum: int) -> Hashable:
    """Messages with the same gist are merged: it matters what a justification proves, but not who has signed it."""
    if isinstance(said, PeerStatus):
        return said
    changes, prepares = said.message.attachments.round_changes, said.message.attachments.prepares
    claims = frozenset(each.statement for each in changes if each.statement.block_hash)
    proven = frozenset(each.statement for each in prepares)
    return said.sender, said.message.statement, claims, len(changes) >= quorum, proven, len(prepares) >= quorum


def topic_of(said: Said) -> Topic:
    """Messages of one topic can make a quorum together."""
    if isinstance(said, PeerStatus):
        return None, 0, None
    one = said.message.statement
    return one.kind, one.round, None if one.kind is Kind.ROUND_CHANGE else one.block_hash


def batches(kind: Kind | None, messages: Mapping[int, Said], quorum: int) -> Iterator[tuple[tuple[int, ...], bool]]:
    """Each batch of one topic's numbered messages, the smallest first, and whether time passes after it.

    A batch has statements of up to a quorum of validators, or STATUS of any of them. COMMITs also come with their
    block, if its PROPOSAL is among `messages`. Time passes after the messages that start a timer.
    """
    by_sender = defaultdict[bytes, list[int]](list)
    proposals: list[int] = []
    for number, said in messages.items():
        (by_sender[sender_of(said)] if topic_of(said)[0] is kind else proposals).append(number)
    sizes = range(1, (quorum if kind else len(by_sender)) + 1)
    for batch in (each for n in sizes for some in combinations(by_sender.values(), n) for each in product(*some)):
        yield batch, False
        if kind in (None, Kind.ROUND_CHANGE):
            yield batch, True
        for proposal in proposals:
            yield (proposal, *batch), False


@cache
def lost_block(signers: Signers) -> Block:
    """The block of round 0 in a history that was lost before timestamp 1."""
    return Block(replace(signers.block().header, timestamp=0))


@cache
def lost_statements(signers: Signers, byzantine: int, last_round: int) -> tuple[Message, ...]:
    """The statements of the others in a lost history: in each round, its PREPAREs and either ROUND-CHANGE."""
    height, block_hash = signers.height, lost_block(signers).hash
    statements = [Statement(Kind.PREPARE, height, round_, block_hash) for round_ in range(last_round + 1)]
    for round_ in range(1, last_round + 1):
        statements.append(Statement(Kind.ROUND_CHANGE, height, round_, None))
        statements.append(Statement(Kind.ROUND_CHANGE, height, round_, block_hash, round_ - 1))
    others = [index for index in range(len(signers.validators)) if index != byzantine]
    return tuple(Message(sign(signers, index, statement)) for statement in statements for index in others)


class ByzantineValidator:
    """A Byzantine validator. It builds two blocks in each of its rounds, and forges no signature.

    After a recovery, it also quotes the lost history. It cannot send another's statement alone: nodes refuse relays.
    """

    def __init__(self, signers: Signers, index: int, last_round: int) -> None:
        self._signers, self._index, self._rounds = signers, index, range(last_round + 1)
        self._address = signers.validators[index]
        self._turns = [
            each for each in self._rounds if proposer(signers.validators, signers.height, each) == self._address
        ]

    def lies(self, heard: Sequence[Said]) -> Iterator[MessageReceived]:
        """Every statement for every known block, with each justification that the honest messages allow, fit or not."""
        honest = [each.message for each in heard if isinstance(each, MessageReceived)]
        others = self._signers.quorum - 1
        known = [build(self._signers, round_, variant) for round_ in self._turns for variant in (0, 1)]
        known += [each.attachments.block for each in honest if each.attachments.block]
        if self._signers.domain.recoveries:
            known.append(lost_block(self._signers))
            honest += lost_statements(self._signers, self._index, self._rounds[-1])
        blocks = {block.hash: block for block in known}
        proofs: list[tuple[int, bytes, tuple[SignedStatement, ...]]] = []
        for round_, block_hash in product(self._rounds, blocks):
            yield self._say(Kind.COMMIT, round_, block_hash)
            yield (prepare := self._say(Kind.PREPARE, round_, block_hash))
            same = [each.signed for each in honest if each.statement == prepare.message.statement]
            proofs.append((round_, block_hash, (*same[:others], prepare.message.signed)))
        if 0 in self._turns:
            yield from (self._say(Kind.PROPOSAL, 0, block.hash, Attachments(block)) for block in blocks.values())
        for round_ in self._rounds[1:]:
            earlier = [proof for proof in proofs if proof[0] < round_]
            changes = [self._say(Kind.ROUND_CHANGE, round_, None)] + [
                self._say(
                    Kind.ROUND_CHANGE, round_, block_hash, Attachments(blocks[block_hash], (), prepares), prepared
                )
                for prepared, block_hash, prepares in earlier
            ]
            yield from changes
            if round_ not in self._turns:
                continue
            theirs = [m.signed for m in honest if (m.statement.kind, m.statement.round) == (Kind.ROUND_CHANGE, round_)]
            quorums = [some for some in combinations(theirs, others) if self._are_of_different_signers(some)]
            for some, own, block in product([(), *quorums], changes, blocks.values()):
                for prepares in [(), *(proof[2] for proof in earlier if proof[1] == block.hash)]:
                    attached = Attachments(block, (*some, own.message.signed), prepares)
                    yield self._say(Kind.PROPOSAL, round_, block.hash, attached)

    def _are_of_different_signers(self, statements: Sequence[SignedStatement]) -> bool:
        return len({each.signer(self._signers.domain, RECOVER) for each in statements}) == len(statements)

    def _say(
        self,
        kind: Kind,
        round_: int,
        block_hash: bytes | None,
        attached: Attachments = NOTHING_ATTACHED,
        prepared_round: int | None = None,
    ) -> MessageReceived:
        statement = Statement(kind, self._signers.height, round_, block_hash, prepared_round)
        return MessageReceived(Message(sign(self._signers, self._index, statement), attached), self._address)
