"""Builds new blocks, and checks received blocks by executing them."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NoReturn, ParamSpec

from chain.block import DIFFICULTY, EMPTY_UNCLES_HASH, MIX_HASH, NONCE, Block, Header
from chain.contracts import members, registry, upgrade
from chain.contracts.context import BlockContext
from chain.contracts.elections.proofs import SignedBallots, unchecked_ballots
from chain.contracts.upgrade import Upgrade
from chain.domain import Domain
from chain.errors import InvalidBlock, InvalidTransaction, NotAdmitted
from chain.evm import settings
from chain.evm.budget import create_evm_budget, failure_of
from chain.evm.frame import Tracer
from chain.genesis import Genesis, validators_hash
from chain.outcome import BuiltBlock, CallResult, Executed
from chain.processing import BlockRun, run_transaction
from chain.receipt import BLOOM_BYTES
from chain.rules import NEWEST, UnknownRules, rules_of
from chain.state import Reader, State, StateValues
from chain.stored import block_key, pack_stored
from chain.transaction import Transaction, usable_gas
from merkle.patricia import EMPTY_ROOT, ordered_root

# A transaction refused for one of these reasons stays in the mempool for a later block.
_RETRY_REASONS = (NotAdmitted.NONCE_TOO_HIGH, "gas limit reached")
HEADER_BYTES_MAX = 700  # an upper bound on the size of an encoded header
_SKIPPED_MAX = 64
_P = ParamSpec("_P")

Steps = Generator[SignedBallots | None, None, Executed]
"""The execution of a block, which pauses before each transaction, and returns its result.

Each pause yields the secret ballots that the transaction is about to pay for, if they are unchecked. The caller may
check them in another thread before it goes on. Otherwise, the next step checks them.
"""

OnBug = Callable[[Transaction, Exception], InvalidTransaction]
"""Gets each exception of a transaction other than InvalidTransaction. Returns the transaction's refusal, or raises."""


def reraise(_transaction: Transaction, error: Exception) -> NoReturn:
    """The `OnBug` that contains nothing."""
    raise error


class NeedsNewerRules(InvalidBlock):
    """Raised for an empty block that seems to activate a rules version that this program does not know.

    If a quorum has sealed the block, then the block is valid and this program is too old.
    `reason` names the version needed.
    """

    def __init__(self, height: int, reason: UnknownRules) -> None:
        super().__init__(f"block {height}: {reason}")
        self.reason = reason


def check_header(parent: Header, header: Header, validators: Sequence[bytes]) -> None:
    """Run the header checks that do not need the state or the block's transactions. Raises InvalidBlock."""
    expected: tuple[tuple[str, object, object], ...] = (
        ("parentHash", header.parent_hash, parent.hash),
        ("number", header.number, parent.number + 1),
        ("gasLimit", header.gas_limit, parent.gas_limit),
        ("sha3Uncles", header.uncles_hash, EMPTY_UNCLES_HASH),
        ("difficulty", header.difficulty, DIFFICULTY),
        ("nonce", header.nonce, NONCE),
        ("mixHash", header.mix_hash, MIX_HASH),
        ("baseFeePerGas", header.base_fee_per_gas, 0),
    )
    for name, value, right in expected:
        if value != right:
            raise _mismatch(header, name, value, right)
    if header.timestamp < parent.timestamp:
        raise InvalidBlock(
            f"block {header.number}: timestamp is {header.timestamp}, expected at least its parent's {parent.timestamp}"
        )
    if header.gas_used > usable_gas(header.gas_limit):
        raise InvalidBlock(
            f"block {header.number}: gasUsed is {header.gas_used}, expected at most half of {header.gas_limit}"
        )
    if header.miner not in validators:
        raise InvalidBlock(f"block {header.number}: miner is 0x{header.miner.hex()}, expected one of the validators")


def apply_in_steps(
    reader: Reader,
    parent: Header,
    block: Block,
    *,
    genesis: Genesis,
    domain: Domain,
    validators: Sequence[bytes],
    override: Sequence[bytes] | None = None,
    known: StateValues | None = None,
    on_bug: OnBug = reraise,
) -> Steps:
    """Execute a block and check everything except its certificate. `parent` must be the head of `reader`'s database.

    `validators` is the validator set at this height. The proposer's turn depends on the round, and is not checked here.
    `override` is set if the validators come from an operator override. The block must then be empty.
    `known` caches values of the parent's state.

    Once an upgrade is due, any empty block may activate the new rules. Only the block's state root reveals an
    activation, so this function tries the block with the upgrade first, and then without it.

    Raises InvalidBlock or its subclass NeedsNewerRules, but never InvalidTransaction.
    """
    header = block.header
    check_header(parent, header, validators)
    if override is not None and block.transactions:
        raise InvalidBlock(f"block {header.number} activates an override, so it must not have transactions")
    if block.bytes_count > genesis.block_bytes_max:
        raise InvalidBlock(
            f"block {header.number}: {block.bytes_count} bytes, expected at most {genesis.block_bytes_max}"
        )
    due = None
    if not block.transactions and override is None:
        due = _due_upgrade(State(reader, parent.state_root, known), header.number)
    if due is not None and due.version <= NEWEST:
        run = _start(State(reader, parent.state_root, known), parent, header.timestamp, header.miner, domain, None, due)
        executed = _finish(run, parent, block.transactions, block.transactions_root)
        if executed.block.hash == header.hash:
            return replace(executed, block=block)
    run = _start(State(reader, parent.state_root, known), parent, header.timestamp, header.miner, domain, override)
    for position, transaction in enumerate(block.transactions):
        try:
            yield unchecked_ballots(run.context.state, transaction, run.gas_max - run.gas_used)
            run_transaction(run, transaction)
        except Exception as error:
            refusal = error if isinstance(error, InvalidTransaction) else _after_bug(run, transaction, error, on_bug)
            raise InvalidBlock(f"block {header.number}: transaction {position}: {refusal}") from None
    executed = _finish(run, parent, block.transactions, block.transactions_root)
    right = executed.block.header
    if right.hash != header.hash:
        # Only an empty block can activate new rules. Check the header for emptiness too: a certificate does not cover
        # the body, so a peer could strip the transactions from an ordinary block.
        if due is not None and due.version > NEWEST and header.transactions_root == EMPTY_ROOT:
            raise NeedsNewerRules(header.number, UnknownRules(due.version))
        for name in ("state_root", "transactions_root", "receipts_root", "logs_bloom", "gas_used", "extra_data"):
            if getattr(right, name) != getattr(header, name):
                raise _mismatch(header, name, getattr(header, name), getattr(right, name))
        raise InvalidBlock(f"block {header.number}: its header does not match the result of its transactions")
    return replace(executed, block=block)  # keep the caller's block, which caches its size and transactions root


def without_pauses(in_steps: Callable[_P, Steps]) -> Callable[_P, Executed]:
    """Turn a function that executes a block in steps into one that takes all steps at once."""

    def run(*arguments: _P.args, **named: _P.kwargs) -> Executed:
        steps = in_steps(*arguments, **named)
        try:
            while True:
                next(steps)
        except StopIteration as end:
            executed: Executed = end.value
            return executed

    return run


def build_block(
    reader: Reader,
    parent: Header,
    transactions: Iterable[Transaction],
    *,
    miner: bytes,
    timestamp: int,
    genesis: Genesis,
    domain: Domain,
    override: Sequence[bytes] | None = None,
    known: StateValues | None = None,
    upgrade_ready: Callable[[int], bool] = lambda _: True,
    on_tick: Callable[[], None] = lambda: None,
    on_bug: OnBug = reraise,
) -> BuiltBlock:
    """Build a block on `parent`, which must be the head of `reader`'s database.

    The block takes the `transactions` in the given order, and leaves out those that are invalid or do not fit.
    `timestamp` is in seconds, and is raised to the parent's timestamp if necessary.
    `override` and `known` are as in `apply_in_steps`. With an override, the block is empty and `transactions` is
    ignored.
    `upgrade_ready` says whether a quorum supports a rules version. If an upgrade is due and supported, the result is an
    empty block that activates the upgrade.
    `on_tick` is called several times per millisecond while EVM code runs. It may raise InvalidTransaction to drop the
    running transaction.

    A transaction that meets a bug may leave changes that cannot be undone (`BlockContext.appended`). So the block is
    then built again from the others. The first pass goes on after a bug, since a new pass for each would take quadratic
    time. For the same reason, a later pass ends at its first bug, and leaves the rest for the next block.
    It repeats only work that has kept the time limits, so it needs no `on_tick`.
    """
    state = State(reader, parent.state_root, known)
    due = None if override is not None else _due_upgrade(state, parent.number + 1)
    if due is not None and (due.version > NEWEST or not upgrade_ready(due.version)):
        due = None
    run = _start(state, parent, max(timestamp, parent.timestamp), miner, domain, override, due)
    if override is not None or due is not None:
        transactions = ()
    if run.evm_budget is not None:
        run.evm_budget.on_tick = on_tick
    bytes_max = genesis.block_bytes_max - HEADER_BYTES_MAX
    taken, dropped, has_met_bug = _fill(run, transactions, bytes_max, on_bug, ends_at_bug=False)
    while has_met_bug:
        run = _start(State(reader, parent.state_root, known), parent, run.context.timestamp, miner, domain, None)
        taken, also_dropped, has_met_bug = _fill(run, taken, bytes_max, on_bug, ends_at_bug=True)
        dropped += also_dropped
    transactions_root = ordered_root([transaction.raw for transaction in taken])
    return BuiltBlock(_finish(run, parent, tuple(taken), transactions_root), dropped)


def _fill(
    run: BlockRun, transactions: Iterable[Transaction], bytes_left: int, on_bug: OnBug, *, ends_at_bug: bool
) -> tuple[list[Transaction], list[tuple[Transaction, InvalidTransaction]], bool]:
    """One pass of `build_block`. Returns the transactions taken, those dropped, and whether any has met a bug."""
    taken: list[Transaction] = []
    dropped: list[tuple[Transaction, InvalidTransaction]] = []
    has_met_bug = False
    skipped = 0
    for transaction in transactions:
        if len(transaction.raw) > bytes_left:
            skipped += 1
        else:
            before = run.context.state.snapshot()
            try:
                run_transaction(run, transaction)
            except InvalidTransaction as error:
                if error.reason not in _RETRY_REASONS:
                    dropped.append((transaction, error))
                elif error.reason != NotAdmitted.NONCE_TOO_HIGH:
                    skipped += 1
            except Exception as error:
                dropped.append((transaction, _after_bug(run, transaction, error, on_bug)))
                run.context.state.revert(before)  # or its half-done changes could get innocent transactions dropped
                has_met_bug = True
            else:
                taken.append(transaction)
                bytes_left -= len(transaction.raw)
        if skipped > _SKIPPED_MAX or (has_met_bug and ends_at_bug):
            break
    return taken, dropped, has_met_bug


def _after_bug(run: BlockRun, transaction: Transaction, error: Exception, on_bug: OnBug) -> InvalidTransaction:
    """Empty the cache of state values, which outlives this block, and return the refusal that `on_bug` makes."""
    run.context.state.clear_cache()
    return on_bug(transaction, error)


def replay(
    reader: Reader,
    parent: Header,
    block: Block,
    tracers: Iterable[Tracer | None],
    *,
    domain: Domain,
    on_tick: Callable[[], None],
) -> Iterator[CallResult]:
    """Run the transactions of a final block again, each with the next of `tracers`, and yield their results.

    The replay ends when `tracers` does. `reader` has the state after `parent`, the previous block.
    `on_tick` is called regularly during the replay. It can yield to urgent work, or raise to abort the replay.
    """
    header = block.header
    run = _start(State(reader, parent.state_root), parent, header.timestamp, header.miner, domain, None)
    for transaction, tracer in zip(block.transactions, tracers, strict=False):
        if run.evm_budget is not None:
            run.evm_budget.on_tick, run.evm_budget.tracer = on_tick, tracer
        run.output, gas_before = b"", run.gas_used
        run_transaction(run, transaction)
        receipt = run.receipts[-1]
        reason = "" if receipt.succeeded else failure_of(run.context.state, transaction.hash)
        yield CallResult(
            receipt.succeeded, run.output, run.gas_used - gas_before, reason=reason, event_logs=receipt.event_logs
        )
        on_tick()


def _due_upgrade(state: State, height: int) -> Upgrade | None:
    """The upgrade that the block at `height` may activate; None if no upgrade is due."""
    decided = upgrade.decided(state)
    return decided if decided is not None and decided.height <= height else None


def _start(
    state: State,
    parent: Header,
    timestamp: int,
    miner: bytes,
    domain: Domain,
    override: Sequence[bytes] | None,
    upgraded: Upgrade | None = None,
) -> BlockRun:
    rules = rules_of(state)
    context = BlockContext(state, parent.number + 1, timestamp, domain, rules)
    registry.begin_block(context, override, upgraded)
    return BlockRun(
        context,
        registry.contracts_of(rules.version),
        miner,
        usable_gas(parent.gas_limit),
        parent.gas_limit,
        members.is_closed(state),
        create_evm_budget(context, miner, parent.gas_limit),
    )


def _finish(run: BlockRun, parent: Header, transactions: tuple[Transaction, ...], transactions_root: bytes) -> Executed:
    """Finish executing a block's transactions, and build the header that follows from them."""
    context = run.context
    registry.end_block(context)
    next_validators = members.next_validators(context.state)
    state_root, writes = context.state.commit()
    header = Header(
        parent_hash=parent.hash,
        miner=run.miner,
        state_root=state_root,
        transactions_root=transactions_root,
        receipts_root=ordered_root(run.encoded_receipts),
        logs_bloom=run.bloom_bits.to_bytes(BLOOM_BYTES, "big"),
        number=context.number,
        gas_limit=parent.gas_limit,
        gas_used=run.gas_used,
        timestamp=context.timestamp,
        extra_data=validators_hash(next_validators),
    )
    # The block itself is written too, because its transactions hold the only copy of the ballots' contents.
    writes[block_key(header.number)] = pack_stored(header.encoded, transactions)
    if run.evm_budget is not None:
        writes[settings.hash_key(header.number)] = header.hash
    receipts, encoded_receipts = tuple(run.receipts), tuple(run.encoded_receipts)
    block = Block(header, transactions)
    return Executed(block, receipts, encoded_receipts, writes, next_validators, context.state.changed)


def _mismatch(header: Header, name: str, value: object, right: object) -> InvalidBlock:
    shown, expected = (f"0x{item.hex():.64}" if isinstance(item, bytes) else item for item in (value, right))
    return InvalidBlock(f"block {header.number}: {name} is {shown}, expected {expected}")
