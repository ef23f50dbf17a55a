"""Judges progress from a state of the search: once messages arrive in time, the next honest proposer must succeed."""

from collections.abc import Sequence
from itertools import count

from chain.finality import MessageKind as Kind
from chain.finality import Statement, proposer
from node.consensus.events import MessageReceived, PeerConnected
from node.consensus.messages import Message
from tests.search.adversary import sender_of
from tests.search.validator import Said, Validator, sign
from tests.support.node.engines import Signers

STALL = "stall: an honest proposer's round fails, although all honest messages arrive in time"
_WAITS_MAX = 200


def settles(signers: Signers, byzantine: int, validators: Sequence[Validator], sent: Sequence[Said]) -> bool:
    """Run the honest validators on, which changes them. Returns whether they decide when they should.

    `sent` is all that they have sent so far. The Byzantine validator gives no vote, but it is the first with each
    ROUND-CHANGE, and claims no block in it. The ROUND-CHANGEs that do claim one arrive last.
    """
    next_round = max(each.round for each in validators) + 1
    last_round = next(
        round_
        for round_ in count(next_round)
        if proposer(signers.validators, signers.height, round_) != signers.validators[byzantine]
    )
    queue = list(sent)
    for validator in validators:
        queue += validator.take(list(map(PeerConnected, signers.validators)), waits=False)
    for _ in range(_WAITS_MAX):
        while queue:
            queue.sort(key=_claims_a_block)
            said = queue.pop(0)
            for validator in validators:
                if sender_of(said) != signers.validators[validator.index] and not validator.final:
                    queue += validator.take([*_round_change_before(said, signers, byzantine), said], waits=False)
        if any(each.final for each in validators):
            return True
        if any(each.round > last_round for each in validators):
            return False
        wait_ms = min(each.due_in_ms for each in validators)
        for validator in validators:
            queue += validator.wait(wait_ms)
    return False


def _claims_a_block(said: Said) -> bool:
    return isinstance(said, MessageReceived) and said.message.statement.prepared_round is not None


def _round_change_before(said: Said, signers: Signers, byzantine: int) -> list[Said]:
    if not isinstance(said, MessageReceived) or said.message.statement.kind is not Kind.ROUND_CHANGE:
        return []
    statement = Statement(Kind.ROUND_CHANGE, signers.height, said.message.statement.round, None)
    return [MessageReceived(Message(sign(signers, byzantine, statement)), signers.validators[byzantine])]
