"""One engine above a recovery point: what a liar's reports and echoes cannot do to its guard."""

from dataclasses import replace

import pytest

from chain.domain import RecoveryPoint
from chain.finality import MessageKind
from node.consensus.engine import Engine
from node.consensus.events import MessageReceived, PeerConnected, PeerStatus, Policy
from node.consensus.guard import create_records, replay
from tests.support.engines import RECOVER, Signers

SIGNERS = Signers(4)
OWN, FIRST, SECOND, LIAR = SIGNERS.validators
HONEST = PeerStatus(FIRST, 0), PeerStatus(SECOND, 0)


def resumed(*points: RecoveryPoint) -> Engine:
    """Validator 0 after `guard resume --above 0`, connected to the others."""
    domain = replace(SIGNERS.domain, recoveries=points)
    guard, _ = replay(create_records(domain, OWN, lost=True), domain, OWN)
    guard.note_resumption(0)
    engine = Engine(
        domain=domain, address=OWN, policy=Policy(), guard=guard, head=SIGNERS.head(), now_ms=0, recover=RECOVER
    )
    engine.step(*map(PeerConnected, (FIRST, SECOND, LIAR)), now_ms=0)
    return engine


def first_round(engine: Engine) -> int | None:
    """The round from which the guard allows it to sign the next block; None if it does not."""
    assert engine.guard is not None
    return engine.guard.round if engine.may_sign else None


@pytest.mark.parametrize(
    "lie",
    [
        PeerStatus(LIAR, 10**6),
        PeerStatus(LIAR, 0, may_sign=False, round=2**31),
        PeerStatus(LIAR, 0, may_sign=True),
        MessageReceived(SIGNERS.say(0, MessageKind.ROUND_CHANGE, 9, None), OWN, echoed_by=LIAR),
    ],
    ids=["a higher head", "a far round", "an offer to make blocks", "an old statement"],
)
def test_one_liar_holds_back_a_resumed_guard_only_without_a_point(lie: PeerStatus | MessageReceived) -> None:
    for points, is_prompt in (((RecoveryPoint(0, 1),), True), ((), False)):
        engine = resumed(*points)
        engine.step(lie, *HONEST, now_ms=0)
        assert (first_round(engine) == 1) == is_prompt


def test_a_higher_head_of_two_validators_is_awaited() -> None:
    engine = resumed(RecoveryPoint(0, 1))
    engine.step(PeerStatus(FIRST, 0), PeerStatus(SECOND, 5), PeerStatus(LIAR, 5), now_ms=0)
    assert not engine.may_sign


def test_a_round_that_two_validators_have_echoed_is_skipped() -> None:
    engine = resumed(RecoveryPoint(0, 1))
    for peer, round_ in ((FIRST, 4), (LIAR, 9)):
        engine.step(MessageReceived(SIGNERS.say(0, MessageKind.ROUND_CHANGE, round_, None), OWN, peer), now_ms=0)
    engine.step(*HONEST, now_ms=0)
    assert first_round(engine) == 5


def test_echoes_of_the_lost_history_do_not_accuse_their_signer() -> None:
    engine = resumed(RecoveryPoint(0, 1))
    engine.step(*HONEST, now_ms=0)
    old = (SIGNERS.say(0, MessageKind.PREPARE, 0, bytes([number]) * 32) for number in (1, 2))
    assert engine.step(*(MessageReceived(each, OWN, LIAR) for each in old), now_ms=0).evidence == []
