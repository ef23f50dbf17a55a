"""Feeds scripted messages to a single engine, to test rules that seldom matter in a healthy network."""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from chain.block import Block
from chain.domain import RecoveryPoint
from chain.finality import MessageKind, Statement
from node.consensus.engine import ECHOES_WAIT_MS_MAX, Engine
from node.consensus.events import (
    Behind,
    Build,
    Built,
    Event,
    Head,
    HeadAdvanced,
    Lagging,
    LinksMeasured,
    MessageReceived,
    PeerConnected,
    PeerGone,
    PeerStatus,
    Policy,
    Ready,
    Tick,
    Validated,
    WorkChanged,
)
from node.consensus.guard import create_records, replay
from node.consensus.link_quality import PORTION_BYTES_MIN
from node.consensus.messages import Attachments, Message, SignedStatement
from node.consensus.timing import RoundTiming
from tests.support.node.engines import GENESIS, RECOVER, Network, Signers, assert_proves_equivocation, make_header

POLICY = Policy(block_interval_empty_ms=5_000)


class EngineHarness:
    """Validator `me` at height 1, where the proposer of round r is validator (1 + r) % n."""

    def __init__(self, signers: Signers, me: int, *, connected: Iterable[int] | None = None) -> None:
        self.signers, self.me = signers, me
        key = signers.keys[me]
        guard, _ = replay(create_records(signers.domain, key.address), signers.domain, key.address)
        self.engine = Engine(
            domain=signers.domain,
            address=key.address,
            policy=POLICY,
            guard=guard,
            head=signers.head(),
            now_ms=0,
            recover=RECOVER,
        )
        self.now_ms = 0
        self.signed: list[Statement] = []
        self.valid = True
        self.is_slow = False  # if set, no execution ever ends
        for i in range(len(signers.keys)) if connected is None else connected:
            if i != me:
                self.step(PeerConnected(signers.validators[i]))
        for each in signers.validators:
            self.step(PeerStatus(each, 0))

    def step(self, event: Event) -> Ready:
        """Process an event and all events that follow from it; return the engine's answer to the first."""
        first = self.engine.step(event, now_ms=self.now_ms)
        queue = [first]
        while queue:
            ready = queue.pop(0)
            events: list[Event] = []
            for unsigned in ready.sign:
                self.signed.append(unsigned.statement)
                signature = self.signers.keys[self.me].sign(unsigned.digest(self.signers.domain))
                events.append(MessageReceived(unsigned.signed(signature), self.signers.validators[self.me]))
            events.extend(Validated(each.block.hash, self.valid) for each in ready.validate if not self.is_slow)
            queue.extend(self.engine.step(each, now_ms=self.now_ms) for each in events)
            if ready.decided is not None and ready is not first:
                first = replace(first, decided=ready.decided)
        return first

    def hear(self, who: int, message: Message) -> Ready:
        return self.step(MessageReceived(message, self.signers.validators[who]))

    def wait(self, duration_ms: int) -> None:
        """Advance the clock by `duration_ms`, and send the engine a Tick at each of its deadlines."""
        end_ms = self.now_ms + duration_ms
        for _ in range(1_000):
            deadline_ms = self.engine.deadline_ms()
            if deadline_ms is None or deadline_ms > end_ms:
                self.now_ms = end_ms
                return
            self.now_ms = max(self.now_ms, deadline_ms)
            self.step(Tick())
        raise AssertionError("the engine asks for ticks without end")

    def kinds(self) -> list[MessageKind]:
        return [statement.kind for statement in self.signed]

    @property
    def round(self) -> int:
        return self.engine.status().round


def bare_changes(signers: Signers, round_: int, who: Iterable[int]) -> tuple[SignedStatement, ...]:
    return tuple(signers.round_change(i, round_).signed for i in who)


def test_one_round_from_proposal_to_certificate(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.hear(1, signers.proposal(0, block))
    assert bench.kinds() == [MessageKind.PREPARE]
    bench.hear(1, signers.say(1, MessageKind.PREPARE, 0, block.hash))
    assert bench.kinds() == [MessageKind.PREPARE], "two of four are no quorum"
    bench.hear(2, signers.say(2, MessageKind.PREPARE, 0, block.hash))
    assert bench.kinds() == [MessageKind.PREPARE, MessageKind.COMMIT]
    assert bench.hear(1, signers.say(1, MessageKind.COMMIT, 0, block.hash)).decided is None
    decided = bench.hear(2, signers.say(2, MessageKind.COMMIT, 0, block.hash)).decided
    assert decided is not None
    assert len(decided.certificate.seals) == 3
    assert bench.engine.deadline_ms() is None, "waits for its disk"


def test_quorum_of_other_validators_commits_decides_without_own_commit(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.hear(1, signers.proposal(0, block))
    for who in (1, 2):
        assert bench.hear(who, signers.say(who, MessageKind.COMMIT, 0, block.hash)).decided is None
    assert bench.hear(3, signers.say(3, MessageKind.COMMIT, 0, block.hash)).decided is not None
    assert MessageKind.COMMIT not in bench.kinds()


def test_commit_quorum_must_be_from_one_round_but_may_be_from_an_earlier_one(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.hear(1, signers.proposal(0, block))
    bench.wait(POLICY.round_timeout_ms)
    assert bench.round == 1
    assert bench.hear(1, signers.say(1, MessageKind.COMMIT, 0, block.hash)).decided is None
    assert bench.hear(2, signers.say(2, MessageKind.COMMIT, 1, block.hash)).decided is None
    assert bench.hear(3, signers.say(3, MessageKind.COMMIT, 0, block.hash)).decided is None
    decided = bench.hear(2, signers.say(2, MessageKind.COMMIT, 0, block.hash)).decided
    assert decided is not None
    assert decided.certificate.round == 0


def test_a_proposal_that_comes_after_its_round_can_still_become_final(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.step(WorkChanged(True))
    bench.wait(2 * POLICY.round_timeout_ms)
    assert bench.round == 1
    for who in (1, 2, 3):
        ready = bench.hear(who, signers.say(who, MessageKind.COMMIT, 0, block.hash))
    assert ready.behind == Behind(signers.validators[1], 2), "final elsewhere, and the block was never received"
    assert bench.hear(1, signers.proposal(0, block)).decided is not None
    assert MessageKind.PREPARE not in bench.kinds(), "nothing is prepared below one's own ROUND-CHANGE"


def test_an_invalid_block_is_not_prepared(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.valid = False
    bench.hear(1, signers.proposal(0, block))
    for who in (1, 2, 3):
        bench.hear(who, signers.say(who, MessageKind.PREPARE, 0, block.hash))
    assert bench.kinds() == []
    bench.wait(POLICY.round_timeout_ms)
    assert bench.kinds() == [MessageKind.ROUND_CHANGE]


def test_a_block_refused_as_fresh_is_committed_once_a_quorum_has_prepared_it(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.valid = False  # by this validator's slow clock, the block is from the future
    assert [each.fresh for each in bench.hear(1, signers.proposal(0, block)).validate] == [True]
    bench.valid = True
    for who in (1, 2):
        assert not bench.hear(who, signers.say(who, MessageKind.PREPARE, 0, block.hash)).validate
    assert bench.signed == []
    ready = bench.hear(3, signers.say(3, MessageKind.PREPARE, 0, block.hash))
    assert [each.fresh for each in ready.validate] == [False]
    assert bench.kinds() == [MessageKind.PREPARE, MessageKind.COMMIT]


def test_a_block_refused_as_fresh_is_executed_again_once_a_quorum_vouches_for_it(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.valid = False  # for example, its timestamp is too far in the future
    ready = bench.hear(1, signers.proposal(0, block))
    assert [each.fresh for each in ready.validate] == [True]
    bench.valid = True
    changes = tuple(signers.round_change(i, 1, (0, block)).signed for i in (1, 2, 3))
    ready = bench.hear(2, signers.proposal(1, block, changes, signers.prepares(0, block, [1, 2, 3])))
    assert [each.fresh for each in ready.validate] == [False]
    assert bench.signed[-1] == Statement(MessageKind.PREPARE, 1, 1, block.hash)


def test_the_check_of_a_fresh_proposal_ends_with_its_round_and_resumes_for_a_quorum(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.is_slow = True
    assert not bench.hear(1, signers.proposal(0, block)).abandon
    bench.now_ms += POLICY.round_timeout_ms
    assert bench.step(Tick()).abandon == [block.hash]
    assert bench.kinds() == [MessageKind.ROUND_CHANGE]
    *_, ready = (bench.hear(who, signers.say(who, MessageKind.COMMIT, 0, block.hash)) for who in (1, 2, 3))
    assert [each.fresh for each in ready.validate] == [False]
    assert bench.step(Validated(block.hash, True)).decided is not None


@pytest.mark.parametrize("kind", [MessageKind.PREPARE, MessageKind.COMMIT])
@pytest.mark.parametrize("waited_ms", [0, POLICY.round_timeout_ms])
def test_the_check_of_a_prepared_or_final_block_is_never_abandoned(
    signers: Signers, kind: MessageKind, waited_ms: int
) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.is_slow = True
    bench.hear(1, signers.proposal(0, block))
    for who in (1, 2):
        bench.hear(who, signers.say(who, kind, 0, block.hash))
    bench.now_ms += waited_ms  # the quorum may be complete just as the round ends
    assert not bench.hear(3, signers.say(3, kind, 0, block.hash)).abandon
    bench.now_ms += POLICY.round_timeout_ms
    assert not bench.step(Tick()).abandon
    assert bench.engine.status().round == 1


@pytest.mark.parametrize("sender", [0, 2, 3])
def test_only_the_proposer_proposes(signers: Signers, sender: int) -> None:
    me = 1 if sender != 1 else 0
    bench = EngineHarness(signers, me)
    block = signers.block(0)
    statement = signers.say(sender, MessageKind.PROPOSAL, 0, block.hash)
    ready = bench.hear(sender, Message(statement.signed, Attachments(block)))
    assert "a validator that is not its proposer" in ready.refused[0].reason
    assert bench.engine.status().step == "waiting"


def test_a_justified_proposal_of_a_higher_round_is_followed_at_once(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(2)
    bench.hear(3, signers.proposal(2, block, bare_changes(signers, 2, (1, 2, 3))))
    assert bench.round == 2
    assert bench.signed == [Statement(MessageKind.PREPARE, 1, 2, block.hash)]


def test_validator_joins_a_higher_round_only_when_f_plus_one_are_ahead(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    bench.hear(1, signers.round_change(1, 9))
    assert (bench.round, bench.signed) == (0, [])
    bench.hear(2, signers.round_change(2, 4))
    assert bench.round == 4, "the highest round that f + 1 have reached"
    assert bench.signed == [Statement(MessageKind.ROUND_CHANGE, 1, 4, None)]


def test_timers_above_round_zero_wait_for_a_quorum(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    bench.step(WorkChanged(True))
    bench.wait(600_000)
    assert bench.round == 1, "alone it goes one round ahead and no further"
    bench.hear(1, signers.round_change(1, 1))
    bench.wait(600_000)
    assert bench.round == 1
    bench.hear(3, signers.round_change(3, 5))
    bench.wait(2 * POLICY.round_timeout_ms - 1)
    assert bench.round == 1
    bench.wait(1)
    assert bench.round == 2


def test_the_proposer_of_a_higher_round_reproposes_the_highest_prepared_block(signers: Signers) -> None:
    bench = EngineHarness(signers, 3)  # validator 3 proposes in round 2
    old, new = signers.block(0), signers.block(1)
    bench.hear(0, signers.round_change(0, 2, (0, old)))
    ready = bench.hear(1, signers.round_change(1, 2, (1, new)))
    assert ready.sign[0].statement.kind is MessageKind.ROUND_CHANGE, "drawn along; its own is the third"
    proposal = next(each for each in bench.signed if each.kind is MessageKind.PROPOSAL)
    assert proposal == Statement(MessageKind.PROPOSAL, 1, 2, new.hash)
    assert bench.signed[-1] == Statement(MessageKind.PREPARE, 1, 2, new.hash), (
        "its own justification passes its own check"
    )


def test_an_unjustified_claim_is_not_reproposed(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 3), signers.block(0)
    false = signers.round_change(0, 2, (1, signers.block(1)))
    forged = Message(false.signed, Attachments(false.attachments.block, (), signers.prepares(1, block)))
    assert bench.hear(0, forged).refused
    bench.hear(1, signers.round_change(1, 2, (0, block)))
    bench.hear(2, signers.round_change(2, 2))
    assert next(each for each in bench.signed if each.kind is MessageKind.PROPOSAL).block_hash == block.hash


def test_a_round_change_carries_what_was_prepared(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.hear(1, signers.proposal(0, block))
    for who in (1, 2):
        bench.hear(who, signers.say(who, MessageKind.PREPARE, 0, block.hash))
    bench.wait(POLICY.round_timeout_ms)
    assert bench.signed[-1] == Statement(MessageKind.ROUND_CHANGE, 1, 1, block.hash, 0)


def test_a_proposer_that_is_gone_or_has_left_the_round_gets_a_short_timer(signers: Signers) -> None:
    for connected, event in (((2, 3), None), ((1, 2, 3), PeerGone(signers.validators[1]))):
        bench = EngineHarness(signers, 0, connected=connected)
        bench.step(WorkChanged(True))
        bench.wait(POLICY.block_interval_min_ms)
        if event:
            bench.step(event)
        bench.wait(POLICY.dead_proposer_timeout_ms)
        assert bench.round == 1
    bench = EngineHarness(signers, 0)
    bench.hear(1, signers.round_change(1, 1))
    bench.wait(POLICY.dead_proposer_timeout_ms)
    assert bench.round == 1


def test_proposal_timeout_is_four_times_the_recent_proposal_delay(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    peers = bench.engine._peers
    assert peers.proposal_timeout_ms == POLICY.round_timeout_ms, "nothing is known yet"
    for _ in range(20):
        peers.note_proposal(5)
    assert peers.proposal_timeout_ms == POLICY.proposal_timeout_min_ms
    peers.note_proposal(100)
    assert peers.proposal_timeout_ms == 400
    bench.step(WorkChanged(True))
    bench.wait(POLICY.block_interval_min_ms + 399)
    assert bench.round == 0
    bench.wait(1)
    assert bench.round == 1
    assert peers.proposal_timeout_ms == POLICY.round_timeout_ms, "it may have been too soon"


def test_with_a_block_time_blocks_keep_their_period_although_work_waits_or_a_proposer_is_dead() -> None:
    network = Network(4, 1, Policy(block_time_ms=7_000))
    network.start()
    network.run(6_900)
    assert network.heights() == [0] * 4
    network.run(23_000)
    assert network.heights() == [4] * 4
    assert not network.changed, "no round timed out"
    network.crash(network.nodes[0], down_ms=10**9)
    network.run(28_000)
    assert network.heights()[1:] == [8] * 3


def test_proposer_retries_when_building_yields_no_block(signers: Signers) -> None:
    bench = EngineHarness(signers, 1)
    assert bench.engine.deadline_ms() == POLICY.block_interval_empty_ms
    bench.step(WorkChanged(True))
    bench.now_ms = POLICY.block_interval_min_ms
    assert bench.step(Tick()).build == Build(1, 0, PORTION_BYTES_MIN)
    assert bench.step(Tick()).build is None, "once is enough"
    assert bench.step(Built(1, 0, None)).build is None
    bench.now_ms += POLICY.block_interval_min_ms
    assert bench.step(Tick()).build == Build(1, 0, PORTION_BYTES_MIN)
    assert bench.step(Built(1, 1, signers.block(0))).sign == []
    bench.step(Built(1, 0, signers.block(0)))
    assert bench.kinds() == [MessageKind.PROPOSAL, MessageKind.PREPARE]


@pytest.mark.parametrize(("full", "due_ms"), [(0.25, 25), (1.0, 100), (9.0, 100)])
def test_block_interval_grows_with_the_parents_gas(full: float, due_ms: int) -> None:
    bench = EngineHarness(Signers(4, replace(GENESIS, gas_used=int(POLICY.block_gas_full * full))), 1)
    assert bench.step(WorkChanged(True)).build is None
    assert bench.engine.deadline_ms() == due_ms
    bench.now_ms = due_ms
    assert bench.step(Tick()).build == Build(1, 0, PORTION_BYTES_MIN)


def test_equivocation_is_kept_as_evidence_once_and_only_the_first_counts(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.hear(1, signers.proposal(0, block))
    other = signers.block(0, salt=1)
    ready = bench.hear(1, signers.proposal(0, other))
    (evidence,) = ready.evidence
    assert_proves_equivocation(evidence, signers.domain)
    assert evidence.validator == signers.validators[1]
    assert bench.hear(1, signers.proposal(0, signers.block(0, salt=2))).evidence == []
    bench.hear(3, signers.say(3, MessageKind.PREPARE, 0, other.hash))
    assert (
        bench.hear(3, signers.say(3, MessageKind.PREPARE, 0, block.hash)).evidence[0].validator == signers.validators[3]
    )
    bench.hear(2, signers.say(2, MessageKind.PREPARE, 0, block.hash))
    assert bench.kinds() == [MessageKind.PREPARE], "an equivocator's second PREPARE completes no quorum"


def test_proposal_with_correct_header_but_wrong_body_is_refused(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    wrong = Block(replace(signers.block(0).header, transactions_root=bytes(32)))
    ready = bench.hear(1, signers.proposal(0, wrong))
    assert "transactions" in ready.refused[0].reason
    assert ready.validate == []


def test_lagging_peer_is_sent_the_final_block_unless_its_commit_is_merely_late(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    block = signers.block(0)
    second = make_header(block.header, signers.validators[2])
    bench.step(HeadAdvanced(Head(block.header, signers.validators)))
    late = signers.say(1, MessageKind.COMMIT, 0, block.hash)
    assert bench.hear(1, late).lagging == []
    assert bench.hear(2, signers.round_change(2, 1)).lagging == [Lagging(signers.validators[2], 1)]
    assert bench.hear(2, signers.round_change(2, 1)).lagging == [], "not too often"
    bench.now_ms += POLICY.lagging_grace_ms
    assert bench.hear(1, late).lagging == [Lagging(signers.validators[1], 1)]
    bench.step(HeadAdvanced(Head(second, signers.validators)))
    assert bench.hear(3, signers.say(3, MessageKind.PREPARE, 0, block.hash)).lagging == [
        Lagging(signers.validators[3], 1)
    ]


def test_a_slower_validator_is_not_sent_blocks_that_it_is_about_to_finish(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    for header in (block.header, make_header(block.header, signers.validators[2])):
        bench.step(HeadAdvanced(Head(header, signers.validators)))
    assert bench.hear(3, signers.say(3, MessageKind.PREPARE, 0, block.hash)).lagging == []


def test_late_statement_skips_verification_if_its_sender_was_verified_at_that_height(signers: Signers) -> None:
    bench, block, slow = EngineHarness(signers, 0), signers.block(0), signers.validators[3]
    commit = signers.say(3, MessageKind.COMMIT, 0, block.hash)

    def can_skip_verification(message: Message) -> bool:
        return bench.engine.can_skip_verification(message.statement, slow, now_ms=bench.now_ms)

    bench.hear(3, signers.say(3, MessageKind.PREPARE, 0, block.hash))
    assert not can_skip_verification(commit), "the height is still to be decided"
    bench.now_ms = 5
    bench.step(HeadAdvanced(Head(block.header, signers.validators)))
    assert can_skip_verification(commit)
    assert bench.engine.status().heard_ms[slow] == 5
    assert not can_skip_verification(signers.round_change(3, 1)), "it has missed something"
    bench.now_ms += POLICY.lagging_grace_ms
    assert not can_skip_verification(commit), "it lags behind"


def test_messages_for_the_next_height_are_buffered_up_to_a_limit(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    after = Signers(4, block.header)
    child = after.block(0)
    ready = bench.hear(2, after.proposal(0, child))
    assert ready.behind == Behind(signers.validators[2], 2)
    assert bench.hear(2, after.say(2, MessageKind.PREPARE, 0, child.hash)).behind is None, "said once"
    for round_ in range(1, 200):
        bench.hear(3, after.round_change(3, round_))
    assert bench.signed == []
    held = bench.engine._future._held
    assert len(held[signers.validators[3]]) == POLICY.future_messages_max
    bench.step(HeadAdvanced(Head(block.header, signers.validators)))
    assert bench.signed == [Statement(MessageKind.PREPARE, 2, 0, child.hash)]
    assert not held


def test_messages_from_non_validators_are_ignored(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    seven = Signers(7)
    outsider = next(i for i in range(7) if seven.validators[i] not in signers.validators)
    message = seven.round_change(outsider, 9)
    before = bench.engine.status()
    ready = bench.step(MessageReceived(message, seven.validators[outsider]))
    assert ready == Ready()
    assert bench.engine.status() == before


def test_own_messages_are_resent_on_reconnect_and_when_the_round_is_slow(signers: Signers) -> None:
    bench, block = EngineHarness(signers, 0), signers.block(0)
    bench.hear(1, signers.proposal(0, block))
    sent = bench.step(PeerConnected(signers.validators[2])).send
    assert [(each.message.statement.kind, each.to) for each in sent] == [(MessageKind.PREPARE, signers.validators[2])]
    bench.now_ms = POLICY.round_timeout_ms
    ready = bench.step(Tick())
    assert ready.sign[0].statement.kind is MessageKind.ROUND_CHANGE
    bench.now_ms += POLICY.round_timeout_ms
    again = bench.step(Tick()).send
    assert [(each.message.statement.kind, each.to) for each in again] == [(MessageKind.ROUND_CHANGE, None)]


def test_the_time_until_a_resend_counts_from_the_first_sending(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    bench.hear(1, signers.proposal(0, signers.block(0)))
    (unsigned,) = bench.engine.step(Tick(), now_ms=POLICY.round_timeout_ms).sign
    bench.now_ms = POLICY.round_timeout_ms + 300  # the guard's sync was slow
    bench.hear(0, unsigned.signed(signers.keys[0].sign(unsigned.digest(signers.domain))))
    bench.now_ms += POLICY.round_timeout_ms - 1
    assert bench.step(Tick()).send == []
    bench.now_ms += 1
    assert [each.message.statement.kind for each in bench.step(Tick()).send] == [MessageKind.ROUND_CHANGE]


def test_non_validator_signs_nothing(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    others = Head(signers.block(0).header, signers.validators[1:])
    bench.step(HeadAdvanced(others))
    bench.step(WorkChanged(True))
    bench.wait(100_000)
    assert bench.signed == []
    assert bench.engine.status().signs is False


def test_rounds_that_fail_with_a_quorum_grow_beyond_the_largest_blocks_transfer() -> None:
    signers = Signers(4)
    bench = EngineHarness(signers, 0)
    for round_ in range(1, 10):
        for who in (1, 2, 3):  # the others are always a little earlier
            bench.hear(who, signers.round_change(who, round_))
        bench.wait(bench.engine.round_timeout_ms - 10)
    assert bench.engine.round_timeout_ms > 2 * 67_000


def test_an_outage_and_a_far_round_lengthen_no_wait() -> None:
    signers = Signers(4)
    bench = EngineHarness(signers, 0)
    bench.wait(3_600_000)
    for who in (1, 2):
        bench.hear(who, signers.round_change(who, 1_000))
    assert (bench.round, bench.engine.round_timeout_ms) == (1_000, 8_000)


def test_one_proposer_lengthens_no_wait_and_quick_rounds_undo_what_two_have_taught() -> None:
    timing, present = RoundTiming(POLICY), {b"liar", b"a", b"b", b"c"}
    timing.begin_height(present)
    for _ in range(9):
        timing.note_success(b"c", 1_999, 1_999, now_ms=0)
        timing.note_failure(b"c", 1, 1_000, present, now_ms=0)
    assert timing.block_bytes_max() < PORTION_BYTES_MIN
    timing.begin_height(present)
    assert (timing.needed_ms(), timing.block_bytes_max()) == (0, PORTION_BYTES_MIN)
    timing.note_failure(b"a", 1, 2_000, present, now_ms=0)
    waits_ms = []
    for took_ms in (3_000, 20, 20, 20, 20):
        timing.note_success(b"b", took_ms, took_ms, now_ms=0)
        timing.begin_height(present)
        waits_ms.append(timing.needed_ms())
    assert waits_ms == [4_000, 2_000, 1_000, 500, 0]


@pytest.mark.parametrize(("count", "tolerated"), [(3, 0), (4, 1), (7, 2)])
def test_byzantine_nodes_that_waste_their_turns_do_not_make_quick_links_count_as_low_bandwidth(
    count: int, tolerated: int
) -> None:
    timing, validators = RoundTiming(POLICY), Signers(count).validators
    timing.measured = LinksMeasured(pending_bytes=8 << 20)
    timing.begin_height(validators)
    for round_, proposer in enumerate(validators[: tolerated + 1]):
        assert timing.needed_ms(prepared_bytes=8 << 20) == 0
        timing.note_failure(proposer, round_, 1_000, set(validators), now_ms=0)
    assert timing.needed_ms(prepared_bytes=8 << 20) > 2 * 67_000


@pytest.mark.parametrize(("is_opening", "wait_ms"), [(False, POLICY.round_timeout_ms), (True, ECHOES_WAIT_MS_MAX)])
def test_a_validator_waits_for_the_echo_of_a_far_peer_but_not_of_a_dead_one(is_opening: bool, wait_ms: int) -> None:
    signers = Signers(3)
    own, near, far = signers.validators
    guard, _ = replay(create_records(signers.domain, own), signers.domain, own)
    engine = Engine(domain=signers.domain, address=own, policy=POLICY, guard=guard, head=signers.head(), now_ms=0)
    engine.step(
        PeerConnected(near), PeerStatus(near, 0), LinksMeasured(opening=(near, far)[: 1 + is_opening]), now_ms=0
    )
    for now_ms, signs in ((wait_ms - 100, False), (wait_ms, True)):
        engine.step(Tick(), now_ms=now_ms)
        assert engine.status().signs == signs


def test_the_votes_of_f_validators_start_no_timer(signers: Signers) -> None:
    bench = EngineHarness(signers, 0)
    for who, round_ in ((2, 0), (3, 1)):
        bench.hear(who, signers.say(who, MessageKind.PREPARE, 0, bytes(32)))
        bench.wait(POLICY.round_timeout_ms)
        assert bench.round == round_


def test_a_turn_missed_in_round_0_does_not_cut_round_1_short(signers: Signers) -> None:
    """Validator 3 claims a far round, while the honest proposer of round 0 has yet to join round 1."""
    bench = EngineHarness(signers, 0)
    bench.hear(3, signers.round_change(3, 9))
    bench.wait(POLICY.round_timeout_ms)
    bench.hear(2, signers.round_change(2, 1))
    bench.wait(POLICY.round_timeout_ms)
    assert bench.round == 1


@pytest.mark.parametrize(
    ("delay", "timeout_ms"), [("slow votes", 9_000), ("late proposal", 2_000), ("one has left", 2_000)]
)
def test_only_delays_that_no_bystander_can_cause_keep_a_long_timeout(
    signers: Signers, delay: str, timeout_ms: int
) -> None:
    bench = EngineHarness(signers, 0)
    block = signers.block(0)
    bench.engine._timing._learned_ms = 60_000
    bench.step(WorkChanged(True))
    bench.wait(3_000 if delay == "late proposal" else 0)
    bench.hear(1, signers.proposal(0, block))
    if delay == "one has left":
        bench.hear(2, signers.round_change(2, 1))
    bench.wait(0 if delay == "late proposal" else 3_000)
    bench.step(HeadAdvanced(Head(block.header, signers.validators)))
    assert bench.engine.round_timeout_ms == timeout_ms


def test_the_wait_for_a_withheld_lock_keeps_no_long_timeout() -> None:
    """Above a recovery point, the honest proposer of round 1 waits in vain for the ROUND-CHANGE of validator 3."""
    signers = Signers(4)
    signers.domain = replace(signers.domain, recoveries=(RecoveryPoint(0, GENESIS.timestamp),))
    bench = EngineHarness(signers, 0)
    block = signers.block(1)
    bench.engine._timing._learned_ms = 60_000
    for who in (1, 2):
        bench.hear(who, signers.round_change(who, 1))
    bench.wait(15_000)
    bench.hear(2, signers.proposal(1, block, bare_changes(signers, 1, (0, 1, 2))))
    assert bench.kinds()[-1] is MessageKind.PREPARE
    bench.step(HeadAdvanced(Head(block.header, signers.validators)))
    assert bench.engine.round_timeout_ms == 2_000
