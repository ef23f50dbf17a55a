"""Calls without a transaction (`eth_call`), and estimates of a transaction's gas (`eth_estimateGas`)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from chain.block import Header
from chain.contracts import registry
from chain.contracts.context import BlockContext, Call
from chain.domain import Domain
from chain.errors import BalanceOutOfRange, InvalidTransaction, PeerError
from chain.evm.access import STIPEND
from chain.evm.budget import EvmBudget, create_evm_budget, runs_evm_code
from chain.evm.frame import Tracer
from chain.evm.precompiles import PRECOMPILES
from chain.evm.transaction import GAS_LIMIT_MAX, ContractMessage
from chain.outcome import CallResult
from chain.processing import CREATION_REFUSED, NO_EVM, call_native
from chain.rules import rules_of
from chain.state import Reader, State
from chain.transaction import AccessList, intrinsic_gas_of, usable_gas

CODE_GAS_MAX = 50_000_000
_ESTIMATE_PRECISION = 64  # an estimate may be up to 1/64 too high


class CallRefused(PeerError):
    """The call fails, so its gas cannot be estimated.

    `output` is the revert data. If there is none (for example, when gas ran out), `reason` says why the code stopped.
    """

    def __init__(self, output: bytes, reason: str, gas_used: int) -> None:
        super().__init__("execution reverted")
        self.output = output
        self.reason = reason
        self.gas_used = gas_used


@dataclass(frozen=True, slots=True)
class AccountOverride:
    """Replacement values for an account during one call. A field that is None keeps its value from the state.

    `storage` replaces the account's entire storage. `slots` replaces only the listed slots.
    """

    balance: int | None = None
    nonce: int | None = None
    code: bytes | None = None
    storage: Mapping[int, int] | None = None
    slots: Mapping[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class CallMessage:
    """A call to the address `to` (20 bytes); an empty `to` creates a contract. `value` and `gas_price` are in wei."""

    sender: bytes
    to: bytes
    data: bytes
    value: int = 0
    gas: int
    gas_price: int = 0
    code_gas_max: int = CODE_GAS_MAX  # the most gas that `call` may spend if it runs EVM code
    access_list: AccessList = ()
    overrides: Mapping[bytes, AccountOverride] = field(default_factory=dict)

    @property
    def intrinsic_gas(self) -> int:
        """The intrinsic gas: what the message costs before any code runs."""
        return intrinsic_gas_of(self.data, self.access_list, is_creation=not self.to)


def call(
    reader: Reader,
    header: Header,
    message: CallMessage,
    domain: Domain,
    on_tick: Callable[[], None] = lambda: None,
    tracer: Tracer | None = None,
) -> CallResult:
    """Run a message on the state at the end of `header`'s block, and discard its changes.

    The message sees that block's number and timestamp.

    Every fraction of a millisecond, the EVM calls `on_tick`. This callback can yield to urgent work, or raise to abort
    the call.

    Raises InvalidTransaction if the message has too little gas, sends more value than the sender owns, makes an
    overridden balance overflow, overrides the code of a built-in contract, or needs an EVM that the network lacks.
    """
    return _simulate(reader, header, message, domain, on_tick, in_transaction=False, tracer=tracer)


def estimate_gas(
    reader: Reader, header: Header, message: CallMessage, domain: Domain, on_tick: Callable[[], None] = lambda: None
) -> int:
    """Find the lowest gas limit with which a transaction succeeds on this state.

    If EVM code runs, the estimate may be slightly too high. It never exceeds `message.gas` or a block's usable gas.

    Raises CallRefused if the transaction fails even with the most gas allowed. Raises InvalidTransaction in the same
    cases as `call`.
    """

    def tried(gas: int) -> CallResult:
        return _simulate(reader, header, replace(message, gas=gas), domain, on_tick, in_transaction=True)

    high = min(message.gas, usable_gas(header.gas_limit))
    result = tried(high)
    if not result.succeeded:
        raise CallRefused(result.output, result.reason, result.gas_used)
    if not result.ran_code:
        return result.gas_used  # this is exact: no EVM code ran, so no gas was refunded or held back
    # The limit cannot be derived from the gas used: contracts pass on at most 63/64 of their gas (EIP-150), and can
    # read how much gas is left. So find the limit by binary search.
    high = min(high, GAS_LIMIT_MAX)
    low = result.gas_used - 1
    # The limit must also cover the extra gas (stipend) of a call that transfers ether, even if that gas stays unused.
    guess = (result.gas_needed + STIPEND) * 64 // 63
    while high - low > 1 and (high - low) * _ESTIMATE_PRECISION > high:
        middle = guess if low < guess < high else (low + high) // 2
        guess = 0
        if tried(middle).succeeded:
            high = middle
        else:
            low = middle
    return high


def _simulate(
    reader: Reader,
    header: Header,
    message: CallMessage,
    domain: Domain,
    on_tick: Callable[[], None],
    *,
    in_transaction: bool,
    tracer: Tracer | None = None,
) -> CallResult:
    sender = message.sender
    to = message.to
    value = message.value
    data = message.data
    gas = message.gas
    state = State(reader, header.state_root)
    context = BlockContext(state, header.number, header.timestamp, domain, rules_of(state), is_simulated=True)
    budget = create_evm_budget(context, header.miner, header.gas_limit, on_tick)
    _check_supported(message, budget)
    for address, override in message.overrides.items():
        _apply(state, address, override)
    if budget is not None and runs_evm_code(state, to):
        gas = min(gas, GAS_LIMIT_MAX if in_transaction else message.code_gas_max)
        budget.tracer = tracer
        if not in_transaction:
            budget.gas_max = message.code_gas_max
    else:
        budget = None
    intrinsic_gas = message.intrinsic_gas
    if gas < intrinsic_gas:
        raise InvalidTransaction("intrinsic gas too low", f"gas {gas}, minimum needed {intrinsic_gas}")
    if value and state.balance(sender) < value:
        raise InvalidTransaction("insufficient funds for transfer", f"balance {state.balance(sender)}, value {value}")
    contract = registry.contracts_of(context.rules.version).get(to)
    try:
        if contract is not None:
            outcome = call_native(contract, Call(context, sender, value, data, gas, in_transaction, intrinsic_gas))
            return CallResult(outcome.succeeded, outcome.output, outcome.gas_used, event_logs=outcome.event_logs)
        if budget is None:
            state.transfer(sender, to, value)
            return CallResult(True, b"", intrinsic_gas)
        nonce = state.nonce(sender)
        state.set_nonce(sender, nonce + 1)
        found = budget.execute(
            state,
            ContractMessage(sender, nonce, to, value, data, gas, intrinsic_gas, message.gas_price, message.access_list),
        )
    except BalanceOutOfRange as error:
        raise InvalidTransaction("balance overflow", str(error)) from error
    return CallResult(found.succeeded, found.output, found.gas_used, found.gas_needed, found.reason, ran_code=True)


def _check_supported(message: CallMessage, budget: EvmBudget | None) -> None:
    """Raise InvalidTransaction for a message whose code would not run, since it would seem to succeed."""
    with_code = [address for address, override in message.overrides.items() if override.code is not None]
    if budget is not None:
        for address in with_code:
            if address in budget.builtins:
                raise InvalidTransaction(
                    "code override is not supported", f"0x{address.hex()} is a precompiled or native contract"
                )
    elif not message.to:
        raise InvalidTransaction(CREATION_REFUSED, NO_EVM)
    elif with_code:
        raise InvalidTransaction("code override is not supported", NO_EVM)
    elif message.to in PRECOMPILES and (message.data or not message.value):
        raise InvalidTransaction(f"the precompiled contract at 0x{message.to.hex()} is not available", NO_EVM)


def _apply(state: State, address: bytes, override: AccountOverride) -> None:
    account = state.account(address)
    if override.storage is not None:
        state.forget_storage(address)
    for slot, value in {**(override.storage or {}), **override.slots}.items():
        state.set_storage(address, slot, value)
    if override.code is not None:
        state.set_code(address, override.code)
    if override.nonce is not None:
        state.set_nonce(address, override.nonce)
    state.set_balance(address, account.balance if override.balance is None else override.balance)
