"""Checks the invariants after every step: no forks, no breach of the sign guard's rules, durability, correct counts."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from chain import keyspace, signing
from chain.block import Block, Header
from chain.contracts import members
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import ballot_by_nullifier
from chain.contracts.elections.storage import LOG_ROOT, read_sums, require_election
from chain.domain import Domain, RecoveryPoint
from chain.errors import InvalidSignature
from chain.finality import Certificate, MessageKind, Recover, Statement
from chain.fork import Fork
from chain.receipt import TransactionReceipt
from chain.state import State
from chain.transaction import Transaction
from laboratory.sim.forks import ForkModel
from laboratory.sim.foundation import CAST_BATCH, ELECTION, OPTIONS
from laboratory.sim.model import ElectionModel, ValidatorSetModel
from merkle import rlp
from merkle.keccak import keccak256
from merkle.log import leaf_hash
from merkle.log import root as log_root
from merkle.patricia import EMPTY_ROOT
from node.consensus.messages import SignedStatement
from node.storage.ledger import Ledger

NODE_SPECIFIC = (keyspace.CERTIFICATE, keyspace.EVIDENCE)  # prefixes of entries that may differ between nodes
NAMED_WITHIN_US = 2_000_000  # the time in which a node must name a fork, if its links are sound


class BrokenInvariant(AssertionError):
    """A broken invariant. `invariant` is its short name, and `height` the block at which it broke, if known."""

    def __init__(self, invariant: str, detail: str, height: int | None = None) -> None:
        super().__init__(f"{invariant}: {detail}")
        self.invariant = invariant
        self.detail = detail
        self.height = height


@dataclass
class Promise:
    """The statements that an honest validator has signed at one height."""

    steps: dict[tuple[MessageKind, int], Statement] = field(default_factory=dict)
    round: int = -1  # the round of its highest ROUND-CHANGE
    committed: Statement | None = None  # its latest COMMIT


class InvariantChecker:
    """Tracks the chain that all honest nodes must agree on, and every statement that honest validators have signed."""

    def __init__(
        self, domain: Domain, validators: tuple[bytes, ...], first: list[Block], recover: Recover = signing.recover
    ) -> None:
        self.domain = domain
        self._recover = recover
        self.blocks = list(first)
        self._points: list[RecoveryPoint] = []
        self.on_new_block: Callable[[], None] = lambda: None
        self._receipts: list[tuple[TransactionReceipt, ...]] = []  # of the blocks after `first`
        self.forks = ForkModel(block.header for block in first)
        self._shown_us: dict[tuple[str, Fork], int] = {}  # when each machine was first shown each fork
        self.set_model = ValidatorSetModel(validators, len(first) + 1)
        self.election_model = ElectionModel(domain, ELECTION, OPTIONS)
        self.acknowledged: dict[bytes, bytes] = {}  # nullifier → content
        self.faulty: set[bytes] = set()  # validators that may behave arbitrarily
        self._promises: dict[bytes, dict[int, Promise]] = {}
        # For each validator whose sign guard file was lost: the highest height that it had signed until then.
        self._forgotten: dict[bytes, int] = {}
        self._transactions: set[bytes] = set()
        self._said: dict[tuple[MessageKind, int, int, bytes | None], set[bytes]] = {}  # statement → its signers
        self._headers: dict[bytes, Header] = {}  # hash → header of each proposed block
        # The contents of the first up-to-date database that `audit` saw. All other up-to-date databases must match it.
        self._stored: dict[bytes, bytes] = {}
        # For each state root, the next-height validator sets that `_compare` has already checked.
        self._agreed: dict[bytes, list[tuple[bytes, ...]]] = {}

    @property
    def height(self) -> int:
        """The height of the newest block that an honest node holds."""
        return len(self.blocks) - 1

    @property
    def validators(self) -> tuple[bytes, ...]:
        """The validators of the next height, sorted by address."""
        return self.set_model.at(self.height + 1)

    def are_final(self, transactions: Iterable[Transaction]) -> bool:
        """Whether all these transactions are on the chain."""
        return all(transaction.hash in self._transactions for transaction in transactions)

    def override(self, validators: Iterable[bytes]) -> None:
        """Replace the validators of the next height, as an override does. Statements for that height are void."""
        self.set_model.override(validators)
        self._said = {key: signers for key, signers in self._said.items() if key[1] <= self.height}
        for promises in self._promises.values():
            if self.height + 1 in promises:
                promises[self.height + 1].committed = None

    def forgets(self, signer: bytes) -> None:
        """Record that a validator has lost its guard, and with it all earlier promises."""
        self._forgotten[signer] = max(self._promises.get(signer, ()), default=0)

    def resumes(self, signer: bytes) -> None:
        """Record that an operator lets a validator sign the next block. Its forgotten promises for it are void."""
        self._forgotten[signer] = self.height
        self._promises[signer] = {}
        for (kind, height, _, _), signers in self._said.items():
            if kind is MessageKind.COMMIT and height > self.height:
                signers.discard(signer)

    # -- final blocks --------------------------------------------------------------------------------------------

    def final(
        self,
        name: str,
        ledger: Ledger,
        durable_height: int,
        block: Block,
        receipts: tuple[TransactionReceipt, ...],
        certificate: Certificate,
    ) -> None:
        """Check a block that an honest node reports as final."""
        if durable_height < block.number or ledger.head.hash != block.hash:
            raise BrokenInvariant("durable before shown", f"{name} shows {block.number}; on disk is {durable_height}")
        self._check_certificate(name, block, certificate)
        if any(block.number > point.height and block.header.timestamp < point.timestamp for point in self._points):
            raise BrokenInvariant("agreement", f"{name} takes the lost block {block.number} for final", block.number)
        if block.number < len(self.blocks):
            if self.blocks[block.number].hash != block.hash:
                ours, theirs = (f"0x{one.hash.hex()[:16]}…" for one in (block, self.blocks[block.number]))
                detail = f"the chain forked at block {block.number}: {name} has {ours}, another honest node {theirs}"
                raise BrokenInvariant("agreement", detail, block.number)
        elif block.number > len(self.blocks):
            raise BrokenInvariant("agreement", f"{name} has block {block.number}, but no node has its parent")
        else:
            self._append_block(name, block, receipts)
        if block.number == self.height:
            self._compare(name, ledger)

    def booted(self, name: str, ledger: Ledger, durable_height: int) -> None:
        """Check an honest node at startup.

        The node may be one block ahead of the invariant checker's chain, if it wrote that block just before a crash.
        """
        height = ledger.head.number
        block = ledger.block(height)
        receipts = ledger.receipts(height)
        certificate = ledger.certificate(height)
        if height == self.height + 1 and block is not None and receipts is not None and certificate is not None:
            self.final(name, ledger, durable_height, block, receipts, certificate)
        elif height > self.height or ledger.head.hash != self.blocks[height].hash:
            raise BrokenInvariant(
                "agreement", f"{name} starts with a block {height} that differs from the other nodes'"
            )

    def _check_certificate(self, name: str, block: Block, certificate: Certificate) -> None:
        numbers = (3, self.domain.chain_id, block.number, certificate.round)
        kind, chain_id, height, round_ = map(rlp.encode_int, numbers)
        encoded = [kind, chain_id, self.domain.genesis_hash, height, round_, block.hash]
        digest = keccak256(b"\x19psephos" + rlp.encode([*encoded]))
        try:
            signers = {self._recover(digest, seal) for seal in certificate.seals}
        except InvalidSignature as error:
            raise BrokenInvariant("certificates", f"{name}, block {block.number}: {error}") from None
        validators = self.set_model.at(block.number)
        if 3 * len(signers.intersection(validators)) < 2 * len(validators):
            raise BrokenInvariant(
                "certificates", f"{name}: block {block.number} has seals of {len(signers)} validators"
            )
        turn = validators.index(block.header.miner) if block.header.miner in validators else None
        if turn is None or (turn - block.number) % len(validators) > certificate.round:
            raise BrokenInvariant("proposers", f"{name}: the miner of block {block.number} was not its proposer")

    def _append_block(self, name: str, block: Block, receipts: tuple[TransactionReceipt, ...]) -> None:
        if (
            block.header.parent_hash != self.blocks[-1].hash
            or block.header.timestamp < self.blocks[-1].header.timestamp
        ):
            raise BrokenInvariant("chain", f"{name}: block {block.number} does not follow its parent")
        if block.number in self.set_model.overridden and block.transactions:
            raise BrokenInvariant("override", f"{name}: block {block.number} applies an override, but is not empty")
        self.blocks.append(block)
        self._receipts.append(receipts)
        wrong = self.set_model.grow(block, receipts)
        if wrong or block.header.extra_data != self.set_model.committed(block.number + 1):
            raise BrokenInvariant(
                "set changes", f"{name}, block {block.number}: {wrong or 'it names other validators'}"
            )
        for transaction, receipt in zip(block.transactions, receipts, strict=True):
            if transaction.hash in self._transactions:
                raise BrokenInvariant("once", f"transaction 0x{transaction.hash.hex()} is on the chain twice")
            self._transactions.add(transaction.hash)
            if transaction.to == ELECTIONS and transaction.data.startswith(CAST_BATCH) and receipt.succeeded:
                self.election_model.cast(transaction.data)
        self.on_new_block()

    def _compare(self, name: str, ledger: Ledger) -> None:
        """Compare the node's newest tally and validator sets with the invariant checker's own models.

        A state root is not checked again for the same validators; `audit` checks every node's database after the run.
        """
        header = ledger.head
        if ledger.validators(header.number + 1) not in self._agreed.get(header.state_root, ()):
            self._compare_tally(name, ledger)
            self._compare_sets(name, ledger)
            self._agreed.setdefault(header.state_root, []).append(ledger.validators(header.number + 1))

    def _compare_tally(self, name: str, ledger: Ledger) -> None:
        state = State(ledger, ledger.head.state_root)  # read from the database, not from the ledger's cache
        counts = read_sums(state, require_election(state, ELECTION)).marks
        if counts != tuple(self.election_model.counts):
            raise BrokenInvariant(
                "tally", f"{name} counts {counts}, a recount of the chain {self.election_model.counts}"
            )

    def _compare_sets(self, name: str, ledger: Ledger) -> None:
        height = ledger.head.number
        state = State(ledger, ledger.head.state_root)
        here = (members.current_validators(state), members.next_validators(state), ledger.validators(height))
        named = self.set_model.at(height + 1) if height + 1 not in self.set_model.overridden else here[1]
        if here != (self.set_model.at(height), named, self.set_model.at(height)):
            raise BrokenInvariant("set changes", f"{name} has wrong validators for height {height} or {height + 1}")
        if ledger.validators(height + 1) not in (here[1], self.set_model.at(height + 1)):
            raise BrokenInvariant(
                "set changes", f"{name} expects validators at height {height + 1} that were not elected"
            )

    # -- forks ---------------------------------------------------------------------------------------------------

    def roll_back(self, height: int) -> None:
        """Record that an operator gives up the blocks above `height`, on a chain without overrides.

        Their acknowledged ballots must still be on the chain in the end.
        """
        first = len(self.blocks) - len(self._receipts)
        kept = list(zip(self.blocks[first : height + 1], self._receipts, strict=False))
        self.blocks = self.blocks[:first]
        self._receipts = []
        self._transactions = set()
        self.set_model = ValidatorSetModel(self.set_model.at(0), first + 1)
        self.election_model = ElectionModel(self.domain, ELECTION, OPTIONS)
        for block, receipts in kept:
            self._append_block("the restored chain", block, receipts)

    def declare(self, point: RecoveryPoint) -> None:
        """Record a recovery point. What was signed above it is void, and its lost blocks are no fork."""
        self._points.append(point)
        self._said = {key: signers for key, signers in self._said.items() if key[1] <= point.height}
        self.forks = ForkModel(block.header for block in self.blocks)

    def shown(self, name: str, head: bytes, peers_head: bytes, now_us: int) -> None:
        """Check a node that gets a STATUS after the faults: if that shows a fork, it must name it in time."""
        fork = self.forks.between(head, peers_head)
        if fork is None or fork in self.forks.named[name]:
            return
        if now_us - self._shown_us.setdefault((name, fork), now_us) > NAMED_WITHIN_US:
            raise BrokenInvariant("a fork is named", f"{name} is silent about the {fork}", fork.height)

    def names(self, name: str, head: bytes, fork: Fork) -> None:
        """Check that a fork which a node names is where its chain parts from one that was final elsewhere."""
        if self.forks.between(head, fork.theirs) != fork:
            raise BrokenInvariant("no fork is named without cause", f"{name} tells of a {fork}", fork.height)
        self.forks.named[name].add(fork)

    # -- signatures ----------------------------------------------------------------------------------------------

    def said(self, signer: bytes, statement: Statement, block: Block | None) -> None:
        """Record a statement sent by any node, honest or not, and the header of the attached block, if any."""
        what = None if statement.kind is MessageKind.ROUND_CHANGE else statement.block_hash
        if signer in self.set_model.at(statement.height):
            self._said.setdefault((statement.kind, statement.height, statement.round, what), set()).add(signer)
        if block is not None:
            self._headers[block.hash] = block.header

    def proposes(self, name: str, proposal: Statement, changes: tuple[SignedStatement, ...]) -> None:
        """Check that an honest proposer re-proposes the block with the highest prepared round among `changes`."""
        claims = [each.statement for each in changes if each.statement.prepared_round is not None]
        highest = max((claim.prepared_round or 0 for claim in claims), default=0)
        blocks = {claim.block_hash for claim in claims if claim.prepared_round == highest}
        if blocks and proposal.block_hash not in blocks:
            raise BrokenInvariant(
                "highest prepared", f"{name} signs {proposal}, and round {highest} prepared another block"
            )
        header = self._headers.get(proposal.block_hash or b"")
        if header is not None and proposal.height in self.set_model.overridden:
            placed = (header.transactions_root, header.extra_data)
            if placed != (EMPTY_ROOT, self.set_model.committed(proposal.height)):
                raise BrokenInvariant("override", f"{name} must propose an empty block that applies the override")

    def _quorum_may_have_signed(
        self, kind: MessageKind, height: int, round_: int, block_hash: bytes | None = None
    ) -> bool:
        """Whether a quorum may have signed this statement. Faulty validators are assumed to have signed everything."""
        validators = set(self.set_model.at(height))
        signers = (self._said.get((kind, height, round_, block_hash), set()) | self.faulty) & validators
        return 3 * len(signers) >= 2 * len(validators)

    def may_byzantine_hold_next_block(self) -> bool:
        """Whether faulty validators could complete a certificate for a block that no honest node has."""
        seals = (key for key in self._said if key[0] is MessageKind.COMMIT and key[1] > self.height)
        return bool(self.faulty) and any(self._quorum_may_have_signed(*key) for key in seals)

    def _proposer(self, statement: Statement) -> bytes:
        validators = self.set_model.at(statement.height)
        return validators[(statement.height + statement.round) % len(validators)]

    def _check_justified(self, name: str, prepare: Statement) -> None:
        """Check a PREPARE: an honest validator prepares only a justified proposal of the round's proposer."""
        height = prepare.height
        round_ = prepare.round
        block_hash = prepare.block_hash
        proposer = self._proposer(prepare)
        if proposer not in self._said.get((MessageKind.PROPOSAL, height, round_, block_hash), set()):
            raise BrokenInvariant("proposers", f"{name} signs {prepare}, which the proposer did not propose")
        if round_ == 0:
            return
        may_be_lost = any(height > point.height for point in self._points)  # the ROUND-CHANGEs of a lost history
        if not may_be_lost and not self._quorum_may_have_signed(MessageKind.ROUND_CHANGE, height, round_):
            raise BrokenInvariant(
                "justified rounds", f"{name} signs {prepare}, and no quorum has changed to that round"
            )
        earlier = range(round_)
        header = self._headers.get(block_hash or b"")
        again = header is None or header.miner != proposer
        if again and not any(
            self._quorum_may_have_signed(MessageKind.PREPARE, height, each, block_hash) for each in earlier
        ):
            raise BrokenInvariant("justified blocks", f"{name} signs {prepare}, which no quorum has prepared before")
        for (kind, of_height, of_round, other), signers in self._said.items():
            is_rival = (kind, of_height) == (MessageKind.COMMIT, height) and of_round < round_ and other != block_hash
            if is_rival and 3 * len(signers - self.faulty) >= 2 * len(self.set_model.at(height)):
                raise BrokenInvariant(
                    "locked blocks", f"{name} signs {prepare}; another is final since round {of_round}"
                )

    def signed(self, name: str, signer: bytes, statement: Statement, durable_height: int, *, is_noted: bool) -> None:
        """Check a statement that an honest validator has signed.

        `is_noted` is True if the sign guard on the validator's disk contains the statement.
        """
        if not is_noted:
            raise BrokenInvariant(
                "noted before signed", f"{name} signs {statement}, and its guard on disk does not know it"
            )
        if durable_height < statement.height - 1:
            raise BrokenInvariant(
                "durable before signed", f"{name} signs {statement}; its disk ends at {durable_height}"
            )
        if signer not in self.set_model.at(statement.height):
            raise BrokenInvariant("only validators sign", f"{name} signs {statement}, but is not a validator there")
        heights = self._promises.setdefault(signer, {})
        promise = heights.setdefault(statement.height, Promise())
        step = (statement.kind, statement.round)
        first = promise.steps.get(step)
        if first == statement:
            # A validator may repeat a statement even after losing its guard: a peer may have returned the statement.
            return
        if statement.height <= self._forgotten.get(signer, 0):
            raise BrokenInvariant(
                "guard: nothing where promises are forgotten", f"{name}, its guard lost, signs {statement}"
            )
        if first is not None:
            raise BrokenInvariant("guard: no two things at one step", f"{name} signs {statement} after {first}")
        promise.steps[step] = statement
        if statement.kind is MessageKind.ROUND_CHANGE:
            self._check_carries_lock(name, statement, promise)
            promise.round = max(promise.round, statement.round)
        elif statement.round < promise.round:
            raise BrokenInvariant(
                "guard: nothing below a ROUND-CHANGE", f"{name} signs {statement} after {promise.round}"
            )
        elif statement.kind is MessageKind.COMMIT:
            promise.committed = statement
        elif statement.kind is MessageKind.PREPARE and signer != self._proposer(statement):
            self._check_justified(name, statement)

    @staticmethod
    def _check_carries_lock(name: str, change: Statement, promise: Promise) -> None:
        locked = promise.committed
        if locked is None:
            return
        carried = -1 if change.prepared_round is None else change.prepared_round
        if carried < locked.round or (carried == locked.round and change.block_hash != locked.block_hash):
            raise BrokenInvariant(
                "guard: a ROUND-CHANGE carries what is prepared", f"{name} signs {change} after {locked}"
            )

    def accused(self, name: str, validator: bytes) -> None:
        """Check that evidence held by an honest node accuses no honest validator."""
        if validator not in self.faulty:
            raise BrokenInvariant("evidence", f"{name} holds evidence against the honest 0x{validator.hex()}")

    # -- clients -------------------------------------------------------------------------------------------------

    def acknowledge(self, nullifier: bytes, content: bytes) -> None:
        """Check that a ballot is on the chain, after a client has been told that the ballot is final."""
        if self.election_model.ballots.get(nullifier, (b"", b""))[1] != content:
            raise BrokenInvariant(
                "acknowledged is on the chain", f"ballot 0x{nullifier.hex()} is acknowledged and not there"
            )
        self.acknowledged[nullifier] = content

    # -- after the run -------------------------------------------------------------------------------------------

    def audit(self, name: str, ledger: Ledger, image: Mapping[bytes, bytes]) -> None:
        """Compare a node's whole database with the agreed chain. `image` holds the database's keys and values."""
        for height, block in enumerate(self.blocks[: ledger.head.number + 1]):
            found = ledger.header(height)
            if found is None or found.hash != block.hash:
                raise BrokenInvariant("agreement", f"{name}'s database has another block {height}")
        if ledger.head.number < self.height:
            return
        stored = {key: value for key, value in image.items() if key[:1] not in NODE_SPECIFIC}
        self._stored = self._stored or stored
        if stored != self._stored:
            key = min(key for key in stored | self._stored if stored.get(key) != self._stored.get(key))
            raise BrokenInvariant("one chain, one database", f"{name} differs from other nodes at key 0x{key.hex()}")
        self._compare_tally(name, ledger)
        self._compare_sets(name, ledger)
        state = State(ledger, ledger.head.state_root)
        election = require_election(state, ELECTION)
        root = state.storage(ELECTIONS, election.base + LOG_ROOT).to_bytes(32, "big")
        if root != log_root(map(leaf_hash, self.election_model.leaves)):
            raise BrokenInvariant("tally", f"{name}'s log root differs from the recount")
        for nullifier, content in self.acknowledged.items():
            ballot = ballot_by_nullifier(state, election, nullifier)
            if ballot is None or ballot.content != content:
                raise BrokenInvariant("acknowledged is on the chain", f"{name} lacks ballot 0x{nullifier.hex()}")
