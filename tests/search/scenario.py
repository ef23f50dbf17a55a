"""The bounds of one search, its steps, what must never happen, and the replay of a trace without any merging."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TypeAlias

from chain.domain import RecoveryPoint
from chain.finality import MessageKind
from node.consensus.codec import decode_message, encode_message
from node.consensus.events import MessageReceived, PeerStatus
from node.consensus.messages import authenticate
from tests.search.adversary import ByzantineValidator, gist, lost_block
from tests.search.validator import Disk, Said, Validator, empty_disk
from tests.support.node.engines import GENESIS, Signers, make_header

FORK = "fork: two blocks are certified"
REVIVED = "an honest validator signs for a lost block"
EQUIVOCATION = "an honest validator signs two statements at one step"
UNSEALED = "a block is final without a quorum of COMMITs"


@dataclass(frozen=True)
class Delivery:
    index: int
    heard: tuple[Said, ...]
    waits: bool


@dataclass(frozen=True)
class Restart:
    index: int


@dataclass(frozen=True)
class Loss:
    """All validators restart. The victims have lost their guards, and the searched height's block."""

    victims: tuple[int, ...]


Step: TypeAlias = Delivery | Restart | Loss


@dataclass(frozen=True)
class Scenario:
    """`validators` decide the block after `head`, in the rounds up to `last_round`.

    At any moments, there are up to `restarts` restarts, and one `Loss` with `lost` victims. If these are `resumed`, a
    block that was final is still on another disk, as the manual demands. `byzantine` is a Byzantine validator's index.
    If the network is `recovered`, `head` is the height of a recovery point, and the Byzantine validator has the lost
    statements.
    """

    validators: int = 3
    last_round: int = 1
    head: int = 3
    restarts: int = 0
    lost: int = 0
    resumed: bool = False
    byzantine: int | None = None
    recovered: bool = False

    @cached_property
    def signers(self) -> Signers:
        parent = GENESIS
        for _ in range(self.head):
            parent = make_header(parent, bytes(20))
        if not self.recovered:
            return Signers(self.validators, parent)
        signers = Signers(self.validators, replace(parent, timestamp=1))  # new blocks inherit this time
        signers.domain = replace(signers.domain, recoveries=(RecoveryPoint(self.head, 1),))
        return signers

    @property
    def honest(self) -> list[int]:
        return [index for index in range(self.validators) if index != self.byzantine]

    def start(self, index: int, before: Validator | None = None) -> tuple[Validator, list[Said]]:
        """Start or restart a validator, and let it hear every STATUS. Also returns what it signs then."""
        disk, life = (empty_disk(self.signers, index), 0) if before is None else (before.disk, before.life + 1)
        validator = Validator(self.signers, index, disk, life)
        statuses = [PeerStatus(each, self.head) for other, each in enumerate(self.signers.validators) if other != index]
        return validator, validator.take(statuses, waits=False)

    def start_after_loss(self, index: int, disk: Disk | None) -> Validator:
        """Start a validator with its disk, or without. From now on, each STATUS is a message like the others."""
        disk = disk or empty_disk(self.signers, index, lost=True, resumed=self.resumed)
        return Validator(self.signers, index, disk, self.restarts + 1)

    def lies(self, said: Sequence[Said]) -> Iterable[Said]:
        return (
            ()
            if self.byzantine is None
            else ByzantineValidator(self.signers, self.byzantine, self.last_round).lies(said)
        )

    def judge(self, said: Iterable[Said], finals: frozenset[bytes], before_loss: frozenset[bytes]) -> str:
        """Name the broken promise, or return "". `said` are the honest messages since the start, or since the loss."""
        signed = {(each.sender, each.message.statement) for each in said if isinstance(each, MessageReceived)}
        seals = Counter(statement for _, statement in signed if statement.kind is MessageKind.COMMIT)
        byzantine_nodes = self.validators - len(self.honest)
        certified = before_loss | {
            commit.block_hash for commit, count in seals.items() if 3 * (count + byzantine_nodes) >= 2 * self.validators
        }
        if len(certified) > 1:
            return FORK
        if self.recovered and any(each.block_hash == lost_block(self.signers).hash for _, each in signed):
            return REVIVED
        if len({(sender, each.kind, each.round) for sender, each in signed}) < len(signed):
            return EQUIVOCATION
        return "" if finals <= certified else UNSEALED

    def replay(self, trace: Sequence[Step]) -> str:
        """Play a trace on new engines, which hear only what this very run has signed. Returns as `judge` does."""
        validators: dict[int, Validator] = {}
        said: list[Said] = []
        before_loss: frozenset[bytes] = frozenset()
        for step in (*map(Restart, self.honest), *trace):
            match step:
                case Restart(index):
                    validators[index], signed = self.start(index, validators.get(index))
                    said += signed
                case Loss(victims):
                    before_loss, said = finals_of(validators.values()), []
                    for index, each in validators.items():
                        validators[index] = self.start_after_loss(index, None if index in victims else each.disk)
                case Delivery(index, heard, waits):
                    at_hand = {gist(each, self.signers.quorum): each for each in (*said, *self.lies(said))}
                    found = [at_hand[key] for each in heard if (key := gist(each, self.signers.quorum)) in at_hand]
                    said += validators[index].take(list(map(self._over_the_wire, found)), waits=waits)
            said += [each.status for each in validators.values()]
        return self.judge(said, finals_of(validators.values()), before_loss)

    def describe(self, step: Step) -> str:
        match step:
            case Restart(index):
                return f"{index} restarts"
            case Loss(victims):
                lost = f"all restart; lost is the disk of {' and '.join(map(str, victims))}"
                return lost + ("; `guard resume`" if self.resumed else "")
            case Delivery(index, heard, waits):
                return f"{index} gets " + ", ".join([*map(self._name, heard), *["a timeout"] * waits])

    def _name(self, said: Said) -> str:
        index = self.signers.validators.index
        if isinstance(said, PeerStatus):
            return f"STATUS of {index(said.peer)} (head {said.height}, may sign: {said.may_sign}, new: {said.is_new})"
        one = said.message.statement
        block = f"block {one.block_hash.hex()[:6]}" if one.block_hash else "no block"
        return f"{one.kind.name} of {index(said.sender)} (round {one.round}, {block})"

    def _over_the_wire(self, said: Said) -> Said:
        if isinstance(said, PeerStatus):
            return said
        message = decode_message(encode_message(said.message))
        return MessageReceived(message, authenticate(self.signers.domain, message))


def finals_of(validators: Iterable[Validator]) -> frozenset[bytes]:
    return frozenset(each.final for each in validators if each.final)
