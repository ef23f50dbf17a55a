"""Enforces the limits on EVM code: the gas budget of each block, and which accounts may create contracts."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache, partial
from typing import Protocol

from chain import keyspace
from chain.contracts import registry
from chain.contracts.context import BlockContext
from chain.contracts.layout import StorageReader
from chain.errors import InvalidTransaction
from chain.evm import settings
from chain.evm.calls import INITCODE_BYTES_MAX
from chain.evm.frame import BlockValues, Builtin, Tracer
from chain.evm.natives import natives_of
from chain.evm.precompiles import PRECOMPILES
from chain.evm.transaction import GAS_LIMIT_MAX, ContractMessage, ContractOutcome, execute, floor_gas_of
from chain.rules import NEWEST
from chain.state import State
from chain.transaction import Transaction

_NATIVES = registry.contracts_of(NEWEST).keys()
FAILURE_PREFIX = keyspace.RECORD + b"fail"  # ‖ transaction hash → the reason, in UTF-8


class CodeReader(StorageReader, Protocol):
    """Read access to the state: storage slots, and whether an account has code."""

    def has_code(self, address: bytes) -> bool:
        """Whether the account has code."""


@dataclass(slots=True)
class EvmBudget:
    """A block's remaining gas budgets for EVM code: one for computation and one for storing code.

    Running EVM code delays the ballots in the same block. The computation budget is therefore small, and independent of
    the block's gas limit. `gas_max` is the full computation budget; it also limits a single transaction.

    A transaction is charged the gas that it uses, not its gas limit. So whether it fits is known only once it has run.
    After one transaction has run in vain, no other one is tried that might do so too. Building a block, or refusing
    one, therefore never takes more than twice `gas_max`.
    """

    block: BlockValues
    builtins: Mapping[bytes, Builtin]
    gas_max: int
    gas_left: int
    code_gas_left: int = GAS_LIMIT_MAX
    on_tick: Callable[[], None] = lambda: None
    tracer: Tracer | None = None
    has_run_in_vain: bool = False

    def check(self, state: State, transaction: Transaction, gas_left: int) -> None:
        """Raise InvalidTransaction if the transaction may not run in this block.

        The argument `gas_left` is the block's total remaining gas, as opposed to its EVM budget (`self.gas_left`).
        """
        check_contract_transaction(state, transaction)
        if transaction.gas_limit > gas_left:
            raise InvalidTransaction("gas limit reached", f"tx gas {transaction.gas_limit}, left {gas_left}")
        if self.has_run_in_vain or not self.gas_left:
            gas = transaction.gas_limit - transaction.intrinsic_gas
            self._check_fit(min(gas, self.gas_max), gas)

    def run(self, state: State, transaction: Transaction) -> ContractOutcome:
        """Run a transaction that has passed `check`. The caller has increased the sender's nonce already.

        Raises InvalidTransaction if it has used more gas than the block has left, or if `on_tick` does. The caller must
        then revert the state.
        """
        try:
            outcome = self.execute(state, message_of(transaction))
            self._check_fit(outcome.computing_gas, outcome.code_gas)
        except InvalidTransaction:
            self.has_run_in_vain = True
            raise
        self.gas_left -= outcome.computing_gas
        self.code_gas_left -= outcome.code_gas
        if outcome.reason:
            state.set_record(FAILURE_PREFIX + transaction.hash, outcome.reason.encode())
        return outcome

    def _check_fit(self, computing_gas: int, code_gas: int) -> None:
        for needed, left, name in (
            (computing_gas, self.gas_left, "EVM gas left in the block"),
            (code_gas, self.code_gas_left, "gas left for storing code"),
        ):
            if needed > left:
                raise InvalidTransaction("gas limit reached", f"tx gas {needed}, {name} {left}")

    def execute(self, state: State, message: ContractMessage) -> ContractOutcome:
        """Run a message in this block, without checking how much gas the block has left."""
        may_deploy = settings.may_deploy(state, message.sender)
        return execute(
            state,
            self.block,
            message,
            computing_gas_max=self.gas_max,
            builtins=self.builtins,
            may_create=may_deploy,
            on_tick=self.on_tick,
            tracer=self.tracer,
        )


def create_evm_budget(
    context: BlockContext, miner: bytes, gas_limit: int, on_tick: Callable[[], None] = lambda: None
) -> EvmBudget | None:
    """Create a block's gas budget for EVM code. Returns None if the network has no EVM."""
    state = context.state
    gas = settings.contract_gas(state)
    if not gas:
        return None
    block = BlockValues(
        number=context.number,
        timestamp=context.timestamp,
        miner=int.from_bytes(miner, "big"),
        gas_limit=gas_limit,
        chain_id=context.domain.chain_id,
        block_hash=cache(partial(settings.block_hash_at, state, context.domain.genesis_hash)),
    )
    builtins = PRECOMPILES | natives_of(context, registry.contracts_of(context.rules.version))
    return EvmBudget(block, builtins, gas, gas, on_tick=on_tick)


def runs_evm_code(state: CodeReader, to: bytes) -> bool:
    """Whether a transaction to `to` runs in the EVM: `to` is an EVM contract, a precompile, or empty (a creation)."""
    return not to or to in PRECOMPILES or (to not in _NATIVES and state.has_code(to))


def failure_of(state: State, transaction_hash: bytes) -> str:
    """Why the code of a failed transaction stopped; "" if it reverted by itself, or if no EVM code ran.

    No hash covers this record, so its wording may change, and a restored database may hold any bytes there.
    """
    return (state.record(FAILURE_PREFIX + transaction_hash) or b"").decode(errors="replace")


def message_of(transaction: Transaction) -> ContractMessage:
    """Convert a transaction into the message that the EVM executes."""
    return ContractMessage(
        sender=transaction.sender,
        nonce=transaction.nonce,
        to=transaction.to,
        value=transaction.value,
        data=transaction.data,
        gas_limit=transaction.gas_limit,
        intrinsic_gas=transaction.intrinsic_gas,
        gas_price=transaction.effective_tip(0),
        access_list=transaction.access_list,
    )


def check_contract_transaction(state: StorageReader, transaction: Transaction) -> None:
    """Check the rules that apply only to EVM transactions. Raises InvalidTransaction, worded as in geth."""
    if transaction.gas_limit > GAS_LIMIT_MAX:
        raise InvalidTransaction(
            "transaction gas limit too high",
            f"cap {GAS_LIMIT_MAX}, tx {transaction.gas_limit}; only calls to native contracts may exceed the cap",
        )
    floor = floor_gas_of(transaction.data)
    if transaction.gas_limit < floor:
        raise InvalidTransaction(
            "insufficient gas for floor data gas cost", f"gas {transaction.gas_limit}, minimum {floor}"
        )
    if transaction.to:
        return
    if len(transaction.data) > INITCODE_BYTES_MAX:
        raise InvalidTransaction(
            "max initcode size exceeded", f"code size {len(transaction.data)}, limit {INITCODE_BYTES_MAX}"
        )
    if not settings.may_deploy(state, transaction.sender):
        raise InvalidTransaction(
            "sender account not authorized to create contracts",
            f"0x{transaction.sender.hex()} is not in the genesis field 'evm.deployers'",
        )
