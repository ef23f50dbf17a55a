"""Generates schedules for real engines beside a Byzantine validator, over more rounds than the search can visit."""

from collections.abc import Iterable
from random import Random

from chain.block import Block
from chain.finality import MessageKind as Kind
from chain.finality import Statement, proposer
from node.consensus.events import MessageReceived
from node.consensus.messages import NOTHING_ATTACHED, Attachments, Message, SignedStatement
from tests.search.adversary import lost_block, lost_statements
from tests.search.progress import STALL, settles
from tests.search.scenario import Scenario, finals_of
from tests.search.validator import Said, Validator, build, sign

ROUNDS_MAX = 10
SCENARIOS = {recovered: Scenario(validators=4, recovered=recovered) for recovered in (False, True)}
Proof = tuple[int, Block, tuple[SignedStatement, ...]]  # a round, and a block with a quorum's PREPAREs of that round


class Schedule:
    """Four validators go through the rounds together. Chance picks who hears what, who restarts, and each lie.

    In three of four schedules, the height is above a recovery point, and the Byzantine validator has any statement of a
    lost history.
    """

    def __init__(self, seed: int) -> None:
        self._chance = chance = Random(f"schedule {seed}")
        self.last_round, self._byzantine = chance.randrange(1, ROUNDS_MAX), chance.randrange(4)
        self._reach, self._restarts = chance.choice((0.7, 0.9, 1.0)), chance.choice((0.0, 0.2, 0.5))
        self._quiet_rounds = chance.randrange(self.last_round + 1)
        self._scenario = Scenario(validators=4, byzantine=self._byzantine, recovered=bool(seed % 4))
        self._signers = SCENARIOS[self._scenario.recovered].signers  # shared, so that signatures are cached
        self._said: list[Said] = []
        self.validators: dict[int, Validator] = {}

    def play(self) -> str:
        """Name the broken promise, or return "". After the last round, all messages arrive, and a block must come."""
        for index in self._scenario.honest:
            self._restart(index)
        for round_ in range(self.last_round + 1):
            self._play_round(round_)
            if broken := self._scenario.judge(self._said, finals_of(self.validators.values()), frozenset()):
                return broken
        if not settles(self._signers, self._byzantine, list(self.validators.values()), self._said):
            return STALL
        finals = finals_of(self.validators.values())  # `settles` does not tell their COMMITs
        return self._scenario.judge(self._said, finals, finals)

    def _restart(self, index: int) -> None:
        self.validators[index], said = SCENARIOS[self._scenario.recovered].start(index, self.validators.get(index))
        self._said += said

    def _play_round(self, round_: int) -> None:
        chance = self._chance
        for index in self._some(self._restarts):
            self._restart(index)
        if round_:
            self._change_to(round_)
        is_byzantine_turn = proposer(self._signers.validators, self._signers.height, round_) == self._address
        proposals = [self._propose(round_)] if is_byzantine_turn else self._sent(Kind.PROPOSAL, round_)
        for index in self._some(self._reach):
            self._deliver(index, [self._propose(round_)] if is_byzantine_turn and chance.random() < 0.2 else proposals)
        for index in self._some(self._restarts / 2):
            self._restart(index)
        # Early PREPAREs mostly reach only the Byzantine validator, which can show them later.
        informed = chance.choice((0.0, 0.0, 0.4) if round_ < self._quiet_rounds else (0.4, 0.8, 1.0))
        for kind, share in ((Kind.PREPARE, informed), (Kind.COMMIT, 0.05)):
            for index in self._some(share):
                votes = self._sent(kind, round_)
                own = [each for each in votes if each.sender == self._signers.validators[index]]
                self._deliver(index, [*votes, *(self._say(each.message.statement) for each in own)])
        for index in self._some(0.2):
            self._deliver(index, chance.sample(self._said, min(3, len(self._said))))

    def _change_to(self, round_: int) -> None:
        """Let every timer end. Then each validator hears some of the ROUND-CHANGEs, and a proposer its wait's end."""
        for index, validator in self.validators.items():
            if not validator.final and validator.round < round_:
                heard = [*self._sent(Kind.ROUND_CHANGE, round_ - 1), self._round_change(round_)]
                self._deliver(index, heard)
                self._wait(validator, round_)
        for index, validator in self.validators.items():
            heard = [each for each in self._sent(Kind.ROUND_CHANGE, round_) if self._chance.random() < self._reach]
            self._deliver(index, [self._round_change(round_), *heard])
            is_its_turn = proposer(self._signers.validators, self._signers.height, round_) == self._address_of(index)
            if is_its_turn and not self._sent(Kind.PROPOSAL, round_):
                self._said += validator.wait(validator.due_in_ms)

    def _wait(self, validator: Validator, round_: int) -> None:
        for _ in range(ROUNDS_MAX):  # each signature ends a wait, be it only a late PROPOSAL
            if validator.round < round_:
                self._said += validator.take([], waits=True)

    def _some(self, share: float) -> list[int]:
        return [index for index in self.validators if self._chance.random() < share]

    def _deliver(self, index: int, heard: Iterable[Said]) -> None:
        others = [
            each for each in heard if isinstance(each, MessageReceived) and each.sender != self._address_of(index)
        ]
        self._chance.shuffle(others)
        if not self.validators[index].final:
            self._said += self.validators[index].take(others, waits=False)

    def _sent(self, kind: Kind, round_: int) -> list[MessageReceived]:
        """Each honest validator's message of this step, once."""
        messages = (each for each in self._said if isinstance(each, MessageReceived))
        at = kind, round_
        found = {one.sender: one for one in messages if (one.message.statement.kind, one.message.statement.round) == at}
        return list(found.values())

    def _address_of(self, index: int) -> bytes:
        return self._signers.validators[index]

    # -- the Byzantine validator
    # ------------------------------------------------------------------------------------------------

    @property
    def _address(self) -> bytes:
        return self._address_of(self._byzantine)

    def _say(self, statement: Statement, attached: Attachments = NOTHING_ATTACHED) -> MessageReceived:
        return MessageReceived(Message(sign(self._signers, self._byzantine, statement), attached), self._address)

    def _proofs(self, below: int) -> list[Proof]:
        """Each block for which the Byzantine validator's own PREPARE completes a quorum, in a round below this one."""
        signers, proofs = self._signers, list[Proof]()
        for round_ in range(below):
            prepares = [each.message.signed for each in self._sent(Kind.PREPARE, round_)]
            for block in self._blocks(round_):
                own = self._say(Statement(Kind.PREPARE, signers.height, round_, block.hash)).message.signed
                same = [each for each in prepares if each.statement == own.statement]
                if len(same) + 1 >= signers.quorum:
                    proofs.append((round_, block, (*same, own)))
        if self._scenario.recovered and self._chance.random() < 0.1:
            proofs.append((0, lost_block(signers), signers.prepares(0, lost_block(signers))))
        return proofs

    def _blocks(self, last_round: int) -> list[Block]:
        """The blocks that were proposed up to this round, or that the Byzantine validator could have proposed."""
        rounds = range(last_round + 1)
        blocks = [each.message.attachments.block for round_ in rounds for each in self._sent(Kind.PROPOSAL, round_)]
        blocks += [build(self._signers, round_, variant) for round_ in rounds for variant in (0, 1)]
        return list({block.hash: block for block in blocks if block is not None}.values())

    def _round_change(self, round_: int, claims: float = 0.1) -> MessageReceived:
        """A ROUND-CHANGE that claims no block or, with the chance `claims`, any that its sender can prove."""
        height, proofs = self._signers.height, self._proofs(round_) if self._chance.random() < claims else []
        if not proofs:
            return self._say(Statement(Kind.ROUND_CHANGE, height, round_, None))
        prepared, block, prepares = self._chance.choice(proofs)
        claim = Statement(Kind.ROUND_CHANGE, height, round_, block.hash, prepared)
        return self._say(claim, Attachments(block, (), prepares))

    def _propose(self, round_: int) -> MessageReceived:
        """A PROPOSAL of a new block or of one that was prepared, with the ROUND-CHANGEs that claim least."""
        signers, chance = self._signers, self._chance
        block, attached = build(signers, round_, int(chance.random() < 0.2)), NOTHING_ATTACHED
        changes: tuple[SignedStatement, ...] = ()
        if round_:
            own = self._round_change(round_, claims=0.7).message
            theirs = [each.message for each in self._sent(Kind.ROUND_CHANGE, round_)]
            if self._scenario.recovered:
                plain = Statement(Kind.ROUND_CHANGE, signers.height, round_, None)
                theirs = [each for each in lost_statements(signers, self._byzantine, round_) if each.statement == plain]
            quoted = sorted(theirs, key=_claimed_round)[: signers.quorum - 1]
            changes, attached = tuple(each.signed for each in (own, *quoted)), own.attachments
            if chance.random() < 0.7:
                attached = max((own, *quoted), key=_claimed_round).attachments
            block = attached.block or block
        proposal = Statement(Kind.PROPOSAL, signers.height, round_, block.hash)
        return self._say(proposal, Attachments(block, changes, attached.prepares))


def _claimed_round(change: Message) -> int:
    return -1 if change.statement.prepared_round is None else change.statement.prepared_round
