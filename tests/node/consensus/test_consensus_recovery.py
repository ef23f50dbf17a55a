"""One engine after a restore: what a Byzantine validator's reports, echoes and quotes cannot do to it."""

from dataclasses import replace

import pytest

from chain.domain import RecoveryPoint
from chain.finality import MessageKind
from node.consensus.engine import Engine
from node.consensus.events import MessageReceived, PeerConnected, PeerStatus, Policy
from node.consensus.guard import create_records, replay
from tests.search.scenario import Scenario
from tests.search.validator import Said, Validator, empty_disk
from tests.support.node.engines import RECOVER, Signers

SIGNERS = Signers(4)
OWN, FIRST, SECOND, BYZANTINE = SIGNERS.validators
HONEST = PeerStatus(FIRST, 0), PeerStatus(SECOND, 0)


def resumed(*points: RecoveryPoint, above: int | None = 0) -> Engine:
    """Validator 0 after `guard resume`, connected to the others."""
    domain = replace(SIGNERS.domain, recoveries=points)
    guard, _ = replay(create_records(domain, OWN, lost=True), domain, OWN)
    guard.note_resumption(above)
    engine = Engine(
        domain=domain, address=OWN, policy=Policy(), guard=guard, head=SIGNERS.head(), now_ms=0, recover=RECOVER
    )
    engine.step(*map(PeerConnected, (FIRST, SECOND, BYZANTINE)), now_ms=0)
    return engine


def first_round(engine: Engine) -> int | None:
    """The round from which the guard allows it to sign the next block; None if it does not."""
    assert engine.guard is not None
    return engine.guard.round if engine.may_sign else None


@pytest.mark.parametrize(
    "lie",
    [
        PeerStatus(BYZANTINE, 10**6),
        PeerStatus(BYZANTINE, 0, may_sign=False, round=2**31),
        PeerStatus(BYZANTINE, 0, may_sign=True),
        MessageReceived(SIGNERS.say(0, MessageKind.ROUND_CHANGE, 9, None), OWN, echoed_by=BYZANTINE),
    ],
    ids=["a higher head", "a far round", "an offer to make blocks", "an old statement"],
)
def test_one_byzantine_node_holds_back_a_resumed_guard_only_without_a_point(lie: PeerStatus | MessageReceived) -> None:
    for points, is_prompt in (((RecoveryPoint(0, 1),), True), ((), False)):
        engine = resumed(*points)
        engine.step(lie, *HONEST, now_ms=0)
        assert (first_round(engine) == 1) == is_prompt


def test_a_higher_head_of_two_validators_is_awaited() -> None:
    engine = resumed(RecoveryPoint(0, 1))
    engine.step(PeerStatus(FIRST, 0), PeerStatus(SECOND, 5), PeerStatus(BYZANTINE, 5), now_ms=0)
    assert not engine.may_sign


def test_a_round_that_two_validators_have_echoed_is_skipped() -> None:
    engine = resumed(RecoveryPoint(0, 1))
    for peer, round_ in ((FIRST, 4), (BYZANTINE, 9)):
        engine.step(MessageReceived(SIGNERS.say(0, MessageKind.ROUND_CHANGE, round_, None), OWN, peer), now_ms=0)
    engine.step(*HONEST, now_ms=0)
    assert first_round(engine) == 5


def test_echoes_of_the_lost_history_do_not_accuse_their_signer() -> None:
    engine = resumed(RecoveryPoint(0, 1))
    engine.step(*HONEST, now_ms=0)
    old = (SIGNERS.say(0, MessageKind.PREPARE, 0, bytes([number]) * 32) for number in (1, 2))
    assert engine.step(*(MessageReceived(each, OWN, BYZANTINE) for each in old), now_ms=0).evidence == []


def test_a_validator_that_kept_its_guard_refutes_no_claim() -> None:
    """FIRST may have prepared a block with our and the Byzantine validator's PREPAREs, while SECOND was cut off."""
    for has_second_resumed in (False, True):
        engine = resumed(above=None)
        before = PeerStatus(SECOND, 0, may_sign=not has_second_resumed), PeerStatus(BYZANTINE, 0, may_sign=False)
        engine.step(PeerStatus(FIRST, 0, round=2**31), *before, now_ms=0)
        engine.step(PeerStatus(SECOND, 0, round=1), PeerStatus(BYZANTINE, 0, round=1), now_ms=10**9)
        assert first_round(engine) == (2 if has_second_resumed else None)


def test_one_claimed_head_does_not_keep_a_lost_guard_from_its_floor() -> None:
    signers = Scenario(validators=7).signers
    validator = Validator(signers, 0, empty_disk(signers, 0, lost=True), 0)
    _, byzantine, *honest = signers.validators
    validator.take([PeerStatus(byzantine, 10**6), *(PeerStatus(each, 3) for each in honest)], waits=False)
    assert replay(validator.disk.guard, signers.domain, signers.validators[0])[0].floor == 5


RECOVERED = Scenario(validators=4, recovered=True)  # validator r proposes in round r


def connected(scenario: Scenario, index: int) -> Validator:
    validator, _ = scenario.start(index)
    validator.take(list(map(PeerConnected, scenario.signers.validators)), waits=False)
    return validator


def proposal(signers: Signers, round_: int) -> MessageReceived:
    quoted = tuple(signers.round_change(index, round_).signed for index in range(3))
    return MessageReceived(signers.proposal(round_, signers.block(round_), quoted), signers.validators[round_ % 4])


def changes(signers: Signers, round_: int, *indexes: int) -> list[MessageReceived]:
    return [MessageReceived(signers.round_change(each, round_), signers.validators[each]) for each in indexes]


def kinds(said: list[Said]) -> list[MessageKind]:
    return [each.message.statement.kind for each in said if isinstance(each, MessageReceived)]


@pytest.mark.parametrize("round_", [1, 52, 2**31])
def test_quoted_round_changes_move_the_round_only_without_a_point(round_: int) -> None:
    for scenario, expected in ((RECOVERED, 0), (Scenario(validators=4), round_)):
        validator = connected(scenario, 3)
        validator.take([proposal(scenario.signers, round_)], waits=False)
        assert validator.round == expected


def test_quoted_round_changes_start_no_timer() -> None:
    validator = connected(RECOVERED, 3)
    validator.take([], waits=True)
    assert kinds(validator.take([proposal(RECOVERED.signers, 1)], waits=False)) == [MessageKind.PREPARE]
    validator.take([], waits=True)
    assert validator.round == 1


def test_an_early_proposal_is_kept_for_each_proposer_until_its_round_comes() -> None:
    validator, signers = connected(RECOVERED, 3), RECOVERED.signers
    validator.take([], waits=True)
    assert not validator.take([proposal(signers, 6), proposal(signers, 2)], waits=False)
    said = validator.take([proposal(signers, 52)], waits=False)  # now two have been heard in round 6 or above
    assert (validator.round, kinds(said)) == (6, [MessageKind.ROUND_CHANGE, MessageKind.PREPARE])


def test_a_proposer_that_joins_its_round_does_not_wait_for_the_one_that_missed_its_turn() -> None:
    signers = RECOVERED.signers
    assert MessageKind.PROPOSAL in kinds(connected(RECOVERED, 1).take(changes(signers, 1, 2, 3), waits=False))
    said = connected(RECOVERED, 1).take(changes(signers, 1, 0, 2), waits=False)
    assert MessageKind.PROPOSAL not in kinds(said), "validator 3 has missed no turn, and may hold a lock"
