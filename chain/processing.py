"""Checks whether a block may contain a transaction, and executes it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from chain import keyspace
from chain.contracts.addresses import ELECTIONS
from chain.contracts.context import BlockContext, Call, OutOfGas, Revert
from chain.contracts.contract import NativeContract
from chain.contracts.elections.proofs import check_signed_ballots
from chain.contracts.layout import StorageReader
from chain.contracts.members import may_send
from chain.contracts.trustees import is_trustee
from chain.errors import InvalidTransaction, NotAdmitted
from chain.evm.budget import EvmBudget, runs_evm_code
from chain.receipt import BLOOM_BYTES, EventLog, TransactionReceipt, logs_bits
from chain.state import Account, State
from chain.transaction import Transaction

CREATION_REFUSED = "contract creation is not supported"
NO_EVM = (
    "this network has no EVM; to run Solidity contracts, create a network with `psephos up --evm` "
    "(under Docker Compose, with PSEPHOS_EVM=1; on several hosts, with `psephos genesis --evm`)"
)
NONCE_MAX = (1 << 64) - 2  # EIP-2681
REVERT_BYTES_KEPT = 512
REVERT_PREFIX = keyspace.RECORD + b"revert"  # ‖ transaction hash → the beginning of its revert data
_NO_LOGS: Sequence[EventLog] = ()


class MessageOutcome(NamedTuple):
    """The outcome of a message. `gas_used` includes the intrinsic gas."""

    succeeded: bool
    output: bytes
    gas_used: int
    event_logs: Sequence[EventLog]


@dataclass(slots=True)
class BlockRun:
    """The running totals of a block that is being executed: gas used, receipts, encoded receipts, bloom filter."""

    context: BlockContext
    contracts: Mapping[bytes, NativeContract]
    miner: bytes
    gas_max: int  # gas that the block may use
    asked_gas_max: int  # `gas_used` plus the next transaction's gas limit must not exceed this
    is_closed: bool  # whether only known accounts may send transactions; fixed by genesis
    evm_budget: EvmBudget | None = None  # the gas budget for EVM code; None if the network has no EVM
    gas_used: int = 0
    output: bytes = b""  # the return data or revert data of the last transaction that ran a contract
    bloom_bits: int = 0
    receipts: list[TransactionReceipt] = field(default_factory=list)
    encoded_receipts: list[bytes] = field(default_factory=list)


def check_static(transaction: Transaction, *, chain_id: int, gas_max: int, may_create: bool = False) -> int:
    """Check everything that does not depend on the state, except the signature. Returns the intrinsic gas.

    `gas_max` is the highest gas limit allowed. `may_create` allows contract creation; set it if the network has an EVM.
    Raises InvalidTransaction with the same error texts as geth.
    """
    if transaction.chain_id != chain_id:
        raise InvalidTransaction("invalid chain id for signer", f"have {transaction.chain_id} want {chain_id}")
    if not transaction.to and not may_create:
        raise InvalidTransaction(CREATION_REFUSED, NO_EVM)
    if transaction.max_priority_fee_per_gas > transaction.max_fee_per_gas:
        raise InvalidTransaction(
            "max priority fee per gas higher than max fee per gas",
            f"maxPriorityFeePerGas: {transaction.max_priority_fee_per_gas}, "
            f"maxFeePerGas: {transaction.max_fee_per_gas}",
        )
    if transaction.nonce > NONCE_MAX:
        raise InvalidTransaction("nonce has max value", f"tx nonce {transaction.nonce}")
    if transaction.gas_limit > gas_max:
        raise InvalidTransaction("exceeds block gas limit", f"tx gas {transaction.gas_limit}, at most {gas_max}")
    gas = transaction.intrinsic_gas
    if gas > transaction.gas_limit:
        raise InvalidTransaction("intrinsic gas too low", f"gas {transaction.gas_limit}, minimum needed {gas}")
    return gas


def check_sender(state: StorageReader, sender: bytes) -> None:
    """Raise InvalidTransaction if `sender` may not send transactions on this network. The error imitates Besu's."""
    if not (may_send(state, sender) or is_trustee(state, sender)):
        raise InvalidTransaction(
            "sender account not authorized to send transactions",
            f"0x{sender.hex()} is not a validator, gateway or trustee, and is not in the genesis field 'accounts'",
        )


def cost_max(transaction: Transaction) -> int:
    """The balance that the sender needs, in wei: value + gas limit × maximum gas price."""
    return transaction.gas_limit * transaction.max_fee_per_gas + transaction.value


def run_transaction(run: BlockRun, transaction: Transaction) -> None:
    """Execute the next transaction of the block.

    Raises InvalidTransaction, and changes nothing, if the transaction is not valid at this position in the block.
    If the reason is "nonce too high" or "gas limit reached", the transaction may still be included later.
    """
    context = run.context
    state = context.state
    gas_limit = transaction.gas_limit
    gas = check_static(
        transaction, chain_id=context.domain.chain_id, gas_max=run.asked_gas_max, may_create=run.evm_budget is not None
    )
    if gas_limit > run.asked_gas_max - run.gas_used:
        raise InvalidTransaction("gas limit reached", f"tx gas {gas_limit}, left {run.asked_gas_max - run.gas_used}")
    gas_left = run.gas_max - run.gas_used
    if gas > gas_left:
        raise _block_gas_error(run)
    sender = transaction.sender
    if run.is_closed:
        check_sender(state, sender)
    account = state.account(sender)
    nonce = account.nonce
    if transaction.nonce != nonce:
        reason = NotAdmitted.NONCE_TOO_LOW if transaction.nonce < nonce else NotAdmitted.NONCE_TOO_HIGH
        raise InvalidTransaction(reason, f"next nonce {nonce}, tx nonce {transaction.nonce}")
    if transaction.max_fee_per_gas or transaction.value:
        cost = cost_max(transaction)
        if cost > account.balance:
            raise InvalidTransaction(
                "insufficient funds for gas * price + value", f"balance {account.balance}, tx cost {cost}"
            )
    to, value = transaction.to, transaction.value
    if to == ELECTIONS:
        check_signed_ballots(context, transaction, gas_left)
    succeeded, event_logs = True, _NO_LOGS
    contract = run.contracts.get(to)
    evm_budget = run.evm_budget if run.evm_budget is not None and runs_evm_code(state, to) else None
    if evm_budget is not None:
        evm_budget.check(state, transaction, gas_left)
    before = state.snapshot()
    paid = 0 if contract is not None or evm_budget is not None or to == sender else value
    state.set_account(sender, Account(nonce + 1, account.balance - paid, account.storage_root, account.code_hash))
    if evm_budget is not None:
        try:
            outcome = evm_budget.run(state, transaction)
        except InvalidTransaction:  # the code has exceeded the block's gas budget, or the proposer's time limit
            state.revert(before)
            raise
        succeeded, run.output, gas, event_logs = outcome.succeeded, outcome.output, outcome.gas_used, outcome.event_logs
    elif contract is not None:
        context.position = len(run.receipts)
        call = Call(context, sender, value, transaction.data, min(gas_limit, gas_left), True, gas)
        succeeded, run.output, gas, event_logs = call_native(contract, call)
        if gas_left < gas_limit and call.gas_used > gas_left:  # the call needs more gas than the block has left
            state.set_account(sender, account)
            raise _block_gas_error(run)
    elif paid:
        state.add_balance(to, paid)
    if transaction.max_priority_fee_per_gas and (tip := transaction.effective_tip(0)):
        state.transfer(sender, run.miner, tip * gas)
    run.gas_used += gas
    _keep_receipt(run, transaction, succeeded, event_logs)


def revert_data_of(state: State, transaction_hash: bytes) -> bytes:
    """The first REVERT_BYTES_KEPT bytes that a failed transaction returned; b"" if none. No hash covers this record."""
    return state.record(REVERT_PREFIX + transaction_hash) or b""


def _keep_receipt(run: BlockRun, transaction: Transaction, succeeded: bool, event_logs: Sequence[EventLog]) -> None:
    type_ = transaction.type
    if not succeeded and run.output:
        run.context.state.set_record(REVERT_PREFIX + transaction.hash, run.output[:REVERT_BYTES_KEPT])
    if event_logs:
        bits = logs_bits(event_logs)
        run.bloom_bits |= bits
        bloom = bits.to_bytes(BLOOM_BYTES, "big")
        receipt = TransactionReceipt(type_, succeeded, run.gas_used, tuple(event_logs), bloom)
    else:
        receipt = TransactionReceipt(type_, succeeded, run.gas_used)
    run.receipts.append(receipt)
    run.encoded_receipts.append(receipt.encoded())


def _block_gas_error(run: BlockRun) -> InvalidTransaction:
    """The error for a transaction that uses more gas than the block has left, or more than any block has."""
    reason = "gas limit reached" if run.gas_used else "exceeds block gas limit"
    return InvalidTransaction(reason, f"the transaction uses more than the {run.gas_max - run.gas_used} gas left")


def call_native(contract: NativeContract, call: Call) -> MessageOutcome:
    """Transfer the call's value and run the call. If the contract refuses, undo all changes of the state."""
    state = call.block.state
    snapshot = state.snapshot()
    if call.value:
        state.transfer(call.sender, contract.address, call.value)
    try:
        return MessageOutcome(True, contract.call(call), call.gas_used, call.event_logs)
    except Revert as refusal:
        state.revert(snapshot)
        return MessageOutcome(False, refusal.data, call.gas_used, _NO_LOGS)
    except OutOfGas:
        state.revert(snapshot)
        return MessageOutcome(False, b"", call.gas_limit, _NO_LOGS)
