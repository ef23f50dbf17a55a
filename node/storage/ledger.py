"""This node's copy of the chain: reads final blocks and their state, and builds and executes the next block."""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence

from chain.block import Block, Header
from chain.contracts import members
from chain.contracts.elections.records import read_cast_event
from chain.contracts.upgrade import Upgrade, decided
from chain.domain import Domain
from chain.errors import LedgerError
from chain.execution import OnBug, Steps, apply_in_steps, build_block, reraise, without_pauses
from chain.finality import Certificate, proposer, quorum
from chain.genesis import Genesis, build_genesis
from chain.outcome import BuiltBlock, Executed
from chain.override import Override, OverrideError, override_after, verify_override
from chain.receipt import TransactionReceipt
from chain.rules import Rules, rules_of
from chain.state import State, StateValues
from chain.transaction import Transaction
from node.storage.pruning import oldest_state
from node.storage.recordindex import RUN_KEYS, RecordIndex, id_keys
from node.storage.store import BALLOTS_KEY, Database, Store, block_writes

# Maximum number of cached execution results for one height. Each round usually adds one.
EXECUTED_MAX = 8
STATE_CACHE_MAX = 8_192  # the state cache is cleared when it holds more accounts or storage slots than this
RECENT_MAX = 64  # number of recent blocks that are cached in decoded form, for clients that follow the head
# Maximum total encoded size of the recent blocks. Small transactions take ten times as much memory once decoded.
RECENT_BYTES_MAX = 8 << 20
BATCH_BLOCKS_MAX = 256
BATCH_BYTES_MAX = 4 << 20  # of blocks and of their other writes
IDLE_BLOCKS_MAX = 32  # idle blocks are counted up to here, where the interval between them would be years


class Ledger(Store):
    """Final blocks and the state after them. A block becomes visible to readers only once it is on disk.

    It extends `Store` with the head, the state, the execution of blocks, and a cache of recent blocks.
    Use `head.number` for the height: `head_height()` reads the database, which is ahead until `advance` is called.

    Args:
        database: where the blocks are stored; if it is empty, block 0 is written.
        genesis: the network's parameters.
        overrides: the operator's overrides; see `chain.override`.
        run_keys: the number of ids per sorted run in `RecordIndex`; it must never change for a database.

    Raises:
        OverrideError: an override belongs to another network, or contradicts a final block.
        LedgerError: the database belongs to another network, lacks data, or needs a newer program.
    """

    def __init__(
        self,
        database: Database,
        genesis: Genesis,
        overrides: Sequence[Override] = (),
        *,
        run_keys: int = RUN_KEYS,
    ) -> None:
        super().__init__(database)
        self.genesis = genesis
        self._recent: OrderedDict[int, tuple[Block, tuple[TransactionReceipt, ...]]] = OrderedDict()
        self._recent_bytes = 0
        self._executed: OrderedDict[bytes, Executed] = OrderedDict()
        self._state_cache = StateValues(
            {}, {}
        )  # cached values of the state after the head; a new object for each state
        first = build_genesis(genesis)
        self.domain = Domain(genesis.chain_id, first.block.hash, genesis.recoveries)
        found = self.genesis_hash()
        self._index = RecordIndex(database, run_keys=run_keys)
        self.get = self._index.get
        self._later_in_batch = range(0)  # the heights whose ids the index takes together with an earlier block's
        if found is None:
            database.write(block_writes(first, None, validators_changed=True))
        elif found != first.block.hash:
            raise LedgerError(
                f"the database belongs to another network: it begins with block 0x{found.hex()}, "
                f"but the genesis file gives block 0x{first.block.hash.hex()}"
            )
        head = self.header(self.head_height())
        if head is None:
            raise LedgerError("the database lacks the block that it names as its head")
        self.oldest_state = oldest_state(database)  # the first height whose state is kept
        self.head: Header = head
        self._overrides = tuple(overrides)
        for override in self._overrides:
            self._check_override(override)
        # The operator override that sets the validators of the next height, if there is one.
        self.override: Override | None = None
        self.next_validators: tuple[bytes, ...] = ()
        self._choose_next(super().validators(head.number + 1))
        self._changes = -1  # the value of `members.changes` when the rules were last read
        self.rules: Rules  # the rules for the next block's transactions
        self.upgrade: Upgrade | None  # an upgrade that the validators have agreed on but that is not in force yet
        self._read_rules()
        self.ballots_count = self.stored_ballots()  # in all elections
        self.idle_blocks = self._count_idle_blocks()  # how many of the newest blocks have changed no state
        self.due_s = self.due_after(head.timestamp)  # the Unix time at which a contract next needs a block

    # -- adding blocks -------------------------------------------------------------------------------------------

    def build(
        self,
        transactions: Iterable[Transaction],
        *,
        miner: bytes,
        timestamp: int,
        upgrade_ready: Callable[[int], bool] = lambda _: True,
        on_tick: Callable[[], None] = lambda: None,
        on_bug: OnBug = reraise,
    ) -> BuiltBlock:
        """Build a block on top of the head. The result's `dropped` lists the transactions that could not be included.

        See `build_block` for `upgrade_ready`, `on_tick` and `on_bug`.
        """
        built = build_block(
            self,
            self.head,
            transactions,
            miner=miner,
            timestamp=timestamp,
            genesis=self.genesis,
            domain=self.domain,
            override=self.override.validators if self.override else None,
            known=self._values(),
            upgrade_ready=upgrade_ready,
            on_tick=on_tick,
            on_bug=on_bug,
        )
        self._remember(built.executed)
        return built

    def executed(self, block_hash: bytes) -> Executed | None:
        """The cached result of `build` or `execute` for this block, if any. Each new head clears the cache."""
        return self._executed.get(block_hash)

    def execute(self, block: Block) -> Executed:
        """Validate and execute the next block, and cache the result. Raises InvalidBlock or InvalidTransaction."""
        return without_pauses(self.execute_in_steps)(block)

    def execute_in_steps(self, block: Block, on_bug: OnBug = reraise) -> Steps:
        """Like `execute`, with pauses. Take no further step once the writes of another block have begun."""
        executed = self._executed.get(block.hash)
        if executed is None:
            executed = yield from apply_in_steps(
                self,
                self.head,
                block,
                genesis=self.genesis,
                domain=self.domain,
                validators=self.next_validators,
                override=self.override.validators if self.override else None,
                known=self._values(),
                on_bug=on_bug,
            )
            self._remember(executed)
        return executed

    def prepare_writes(self, executed: Executed, certificate: Certificate) -> dict[bytes, bytes]:
        """`BlockBatch.prepare_writes` for a single block."""
        batch = BlockBatch(self)
        batch.add(executed, certificate)
        return batch.prepare_writes()

    def rebuild_index_filters(self) -> Iterator[None]:
        """Rebuild the index's Bloom filters, yielding after each small step. Look-ups are very slow without them."""
        return self._index.rebuild_filters()

    def advance(self, executed: Executed) -> None:
        """Make this block the head. Its writes must be on disk already."""
        block = executed.block
        if block.header.parent_hash != self.head.hash:
            raise LedgerError(f"block {block.number} does not follow the head (block {self.head.number})")
        if block.number not in self._later_in_batch:
            self._index.add(block.number)
        is_idle = block.header.state_root == self.head.state_root
        self.idle_blocks = min(self.idle_blocks + 1, IDLE_BLOCKS_MAX) if is_idle else 0
        if not is_idle:
            self.ballots_count = self.stored_ballots()
        if not is_idle or (self.due_s is not None and self.due_s <= block.header.timestamp):
            self.due_s = self.due_after(block.header.timestamp)
        self.head = block.header
        self._choose_next(executed.next_validators)
        self._executed.clear()
        self._keep_recent(block, executed.receipts)
        self._state_cache = self._state_cache.with_changes(executed.changed)
        self._read_rules()

    def _count_idle_blocks(self) -> int:
        """Count from the chain, so that a node that has just started expects the next block when the others do."""
        count = 0
        while count < min(IDLE_BLOCKS_MAX, self.head.number):
            header = self.header(self.head.number - count - 1)
            if header is None or header.state_root != self.head.state_root:
                break
            count += 1
        return count

    def _read_rules(self) -> None:
        """Reload the rules and the pending upgrade if the counter `members.changes` has increased."""
        state = self.state()
        changes = members.changes(state)
        if changes != self._changes:
            self._changes = changes
            self.rules = rules_of(state)
            self.upgrade = decided(state)

    def _choose_next(self, named: tuple[bytes, ...]) -> None:
        """Set the next height's validators to `named`, the set that the head specifies, unless an override applies."""
        self.override = override_after(self.head, self._overrides)
        self.next_validators = self.override.validators if self.override else named

    def _check_override(self, override: Override) -> None:
        verify_override(override)
        if override.domain != self.domain:
            raise OverrideError(f"the override of height {override.height} belongs to another network")
        parent = self.header(override.height)
        block = self.header(override.height + 1)
        if parent is not None and parent.hash != override.parent_hash:
            raise OverrideError(
                f"the override names the parent block 0x{override.parent_hash.hex()}, "
                f"but the final block {override.height} here is 0x{parent.hash.hex()}"
            )
        if block is not None and block.extra_data != override.committed:
            raise OverrideError(
                f"remove the override: block {block.number} became final without it, which shows that "
                "no quorum was lost"
            )

    def _remember(self, executed: Executed) -> None:
        self._executed[executed.block.hash] = executed
        if len(self._executed) > EXECUTED_MAX:
            self._executed.popitem(last=False)

    def _keep_recent(self, block: Block, receipts: tuple[TransactionReceipt, ...]) -> None:
        self._recent[block.number] = (block, receipts)
        self._recent_bytes += block.bytes_count
        while len(self._recent) > 1 and (len(self._recent) > RECENT_MAX or self._recent_bytes > RECENT_BYTES_MAX):
            _, (oldest, _) = self._recent.popitem(last=False)
            self._recent_bytes -= oldest.bytes_count

    # -- reading -------------------------------------------------------------------------------------------------

    def state(self) -> State:
        """A copy of the state after the head block. Changing the copy does not affect the ledger."""
        return State(self, self.head.state_root, self._values())

    def _values(self) -> StateValues:
        """The cache of accounts and storage slots in the head's state.

        The cache is cleared when it exceeds STATE_CACHE_MAX, because it is copied for each new block.
        """
        if max(len(self._state_cache.accounts), len(self._state_cache.slots)) > STATE_CACHE_MAX:
            self._state_cache = StateValues({}, {})
        return self._state_cache

    def header(self, height: int) -> Header | None:
        """The final header at `height`."""
        recent = self._recent.get(height)
        return recent[0].header if recent else super().header(height)

    def block(self, height: int) -> Block | None:
        """The final block at `height`."""
        recent = self._recent.get(height)
        return recent[0] if recent else super().block(height)

    def receipts(self, height: int) -> tuple[TransactionReceipt, ...] | None:
        """The receipts of the final block at `height`."""
        recent = self._recent.get(height)
        return recent[1] if recent else super().receipts(height)

    def encoded_receipts(self, height: int, blooms: Sequence[bytes] | None = None) -> list[bytes] | None:
        """The consensus encodings of the receipts of the block at `height`. Reuses a recent block's blooms."""
        recent = self._recent.get(height)
        return super().encoded_receipts(height, [receipt.bloom for receipt in recent[1]] if recent else blooms)

    def quorum(self, height: int) -> int:
        """How many seals the certificate of `height` needs."""
        return quorum(len(self.validators(height)))

    def proposer(self, height: int, round_: int) -> bytes:
        """The proposer at this height and round."""
        return proposer(self.validators(height), height, round_)

    def validators(self, height: int) -> tuple[bytes, ...]:
        """The validators for the block at `height`, sorted."""
        return self.next_validators if height > self.head.number else super().validators(height)

    def validator_changes(self, first: int, last: int) -> list[int]:
        """The heights of the blocks from `first` to `last` that change the validator set, in ascending order."""
        return super().validator_changes(first, min(last, self.head.number))


class BlockBatch:
    """Consecutive final blocks on top of the ledger's head, which are executed first, and then stored in one write.

    The ledger and its readers see none of them until `Ledger.advance`. The database ends up exactly as if each block
    had been stored by itself. `head`, `next_validators` and `override` are the ledger's, as after the last block added.
    """

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.blocks: list[tuple[Executed, Certificate]] = []
        self.head = ledger.head
        self.next_validators = ledger.next_validators
        self.override = ledger.override
        self._writes: dict[bytes, bytes] = {}
        self._known = ledger._values()
        self._ballots_count = ledger.ballots_count
        self._bytes_count = self._ids_count = 0
        self._settled = 0  # so many blocks are in `_known` and in the counts of bytes and ids

    def get(self, key: bytes) -> bytes | None:
        """The value that the database will have under `key`."""
        value = self._writes.get(key)
        return self._ledger.get(key) if value is None else value

    def execute_in_steps(self, block: Block, on_bug: OnBug = reraise) -> Steps:
        """Like the ledger's method, for the block after `head`."""
        self._settle()
        return apply_in_steps(
            self,
            self.head,
            block,
            genesis=self._ledger.genesis,
            domain=self._ledger.domain,
            validators=self.next_validators,
            override=self.override.validators if self.override else None,
            known=self._known,
            on_bug=on_bug,
        )

    def add(self, executed: Executed, certificate: Certificate) -> None:
        """Append the block after `head`, whose certificate the caller has checked. The batch must not be full."""
        changed = executed.next_validators != self.next_validators
        overridden = self.override is not None
        self._writes |= block_writes(executed, certificate, validators_changed=changed, overridden=overridden)
        if count := sum(cast.count for cast in map(read_cast_event, executed.receipts) if cast is not None):
            self._ballots_count += count
            self._writes[BALLOTS_KEY] = self._ballots_count.to_bytes(8, "big")
        self.blocks.append((executed, certificate))
        self.head = executed.block.header
        self.override = override_after(self.head, self._ledger._overrides)
        self.next_validators = self.override.validators if self.override else executed.next_validators

    def is_full(self) -> bool:
        """Whether the batch must be stored before another block is added."""
        self._settle()
        return (
            len(self.blocks) >= BATCH_BLOCKS_MAX
            or self._bytes_count >= BATCH_BYTES_MAX
            or self._ids_count >= self._ledger._index.room
        )

    def prepare_writes(self) -> dict[bytes, bytes]:
        """The database writes that make the blocks final. Commit them together, sync, then `advance` by each."""
        first = self.blocks[0][0].block.number
        self._ledger._later_in_batch = range(first + 1, self.head.number + 1)
        return self._ledger._index.pack(first, self._writes)

    def _settle(self) -> None:
        """Do the accounting that only a further block needs. Consensus stores its blocks singly, and so saves it."""
        for executed, _ in self.blocks[self._settled :]:
            self._known = self._known.with_changes(executed.changed)
            if max(len(self._known.accounts), len(self._known.slots)) > STATE_CACHE_MAX:
                self._known = StateValues({}, {})
            self._bytes_count += sum(map(len, executed.writes.values())) + sum(map(len, executed.encoded_receipts))
            self._ids_count += len(id_keys(executed.writes))
        self._settled = len(self.blocks)
