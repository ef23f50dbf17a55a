"""Changes the validator set by vote, one change at a time. The votes are resent until the change takes effect."""

from dataclasses import dataclass

from chain.contracts.addresses import VALIDATORS
from chain.contracts.proposals import NOBODY
from chain.contracts.validators import ABI
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from laboratory.sim.budget import FaultBudget
from laboratory.sim.foundation import CHAIN_ID
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.model import ADD, REMOVE, REPLACE
from laboratory.sim.node import Stage

GAS = 5_000_000
WORK_US = 400_000
NON_MEMBERS = 0.4  # the share of changes on which a non-member votes, too
Change = tuple[int, bytes, bytes]  # arguments of `propose`: kind, account, replacement


@dataclass
class Campaign:
    """A proposed change of validators. `target` is the new validator set, and `votes` are the votes to send."""

    target: tuple[bytes, ...]
    votes: list[Transaction]


class Governor:
    """Proposes changes that the network can tolerate, and submits enough validators' votes to pass them."""

    def __init__(self, world: Stage, budget: FaultBudget) -> None:
        self._world = world
        self._budget = budget
        self._campaign: Campaign | None = None
        self._is_retired = False
        self._nonces: dict[bytes, int] = {}
        self._non_members: list[Transaction] = []  # non-members' votes that are not on the chain yet
        self.changes_count = 0

    @property
    def is_done(self) -> bool:
        """Whether no change is being voted on."""
        return self._campaign is None

    def start(self) -> None:
        """Start sending votes; this goes on until the end of the run."""
        self._world.scheduler.after(self._world.random.randint(1, WORK_US), self._work)

    def retire(self) -> None:
        """Stop proposing changes. Abandon the change in progress, because its votes may have been lost."""
        self._campaign = None
        self._is_retired = True
        self._budget.proposed_set = None

    def ask(self) -> Campaign | None:
        """Propose a change that the network can tolerate now, and return it; None if there is none. One at a time."""
        if self._campaign is not None or self._is_retired:
            return None
        random = self._world.random
        members = set(self._world.checker.validators)
        changes = self._changes(members)
        random.shuffle(changes)
        for change in changes:
            _, account, replacement = change
            target = members ^ ({account} if replacement == NOBODY else {account, replacement})
            if target and self._budget.tolerates(target):
                self._begin(change, tuple(sorted(target)))
                return self._campaign
        return None

    def _changes(self, members: set[bytes]) -> list[Change]:
        there = [machine.key.address for machine in self._world.machines if machine.honest and not machine.is_gone]
        outside = sorted(set(there) - members)
        adds = [(ADD, address, NOBODY) for address in outside]
        removals = [(REMOVE, address, NOBODY) for address in sorted(members)]
        swaps = [(REPLACE, old, new) for old in sorted(members) for new in outside]
        return self._world.random.choice(([*adds, *swaps], removals, [*adds, *removals, *swaps]))

    def _begin(self, change: Change, target: tuple[bytes, ...]) -> None:
        members = self._world.checker.validators
        voters = self._world.random.sample(list(members), len(members) // 2 + 1)
        keys = {key.address: key for key in self._world.foundation.keys}
        self._campaign = Campaign(target, [self._vote(keys[voter], change) for voter in voters])
        self._budget.proposed_set = target
        outsiders = [address for address in keys if address not in members]
        if outsiders and self._world.random.random() < NON_MEMBERS:  # a former member or a candidate votes, too
            self._non_members.append(self._vote(keys[self._world.random.choice(outsiders)], change))
        self._submit_all(self._campaign)

    def _vote(self, key: SigningKey, change: Change) -> Transaction:
        nonce = self._nonces.get(key.address, 0)
        self._nonces[key.address] = nonce + 1
        data = ABI.encode_call("propose", *change)
        return sign_transaction(key, chain_id=CHAIN_ID, nonce=nonce, to=VALIDATORS, gas_limit=GAS, data=data)

    def _work(self) -> None:
        world = self._world
        campaign = self._campaign
        world.scheduler.after(world.random.randint(WORK_US // 4, 2 * WORK_US), self._work)
        if campaign is None:
            return
        if world.checker.validators == campaign.target:
            self._campaign = None
            self._budget.proposed_set = None
            self.changes_count += 1
            return
        if world.checker.are_final(campaign.votes):
            raise BrokenInvariant(
                "set changes", "a majority voted for a change, but the validator set does not match it"
            )
        self._submit_all(campaign)

    def _submit_all(self, campaign: Campaign) -> None:
        self._non_members = [vote for vote in self._non_members if not self._world.checker.are_final([vote])]
        for vote in (*self._non_members, *campaign.votes):
            self._submit(vote)

    def _submit(self, vote: Transaction) -> None:
        """Send a vote to an honest running node, preferably the voter's own. A resent vote is counted only once."""
        processes = self._world.honest_processes()
        own = [process for process in processes if process.address == vote.sender]
        if processes:
            self._world.random.choice(own or processes).submit([vote.raw], lambda _outcomes: None)
