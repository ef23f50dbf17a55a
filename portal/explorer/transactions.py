"""Shows all of one transaction: its ballots, input and events, the contract that it created, and why it failed."""

import contextlib

from chain.contracts.contract import CALLDATA_BYTES_MAX
from chain.contracts.elections.records import read_cast_event
from chain.contracts.refusals import describe_error
from chain.evm.calls import created_address
from chain.evm.reasons import ERROR_SELECTOR, solidity_reason
from chain.hexes import data as hex_of
from chain.receipt import EventLog
from chain.transaction import Transaction
from gateway.service import Gateway
from light.checking.proofs import FinalBlock, events_at, receipt_at
from light.checking.records import ballots_of
from portal.explorer import responses
from portal.explorer.ballots import ballots_view
from portal.explorer.blocks import CONTRACTS, EVENTS_MAX, cut, function_called, named, native_event, transaction_view
from portal.explorer.live import seals_view

RAW_BYTES_MAX = 64 << 10
VALUE_CHARS_MAX = 2_050  # of an argument, an event's data or a reason: 1 KiB in hex


async def whole_transaction(
    gateway: Gateway, block: FinalBlock, index: int, *, first_ballot: int, with_bytes: bool
) -> responses.ShownTransaction:
    """The transaction at `index` of a verified block. Raises NoValidator.

    Without `with_bytes`, the result has nothing that could be part of a ballot, except its kind: no choice, no input,
    and no bytes that a contract has chosen. The list of ballots begins at position `first_ballot`.
    """
    raw = block.transactions[index]
    (receipt, gas_used) = receipt_at(block, index)
    transaction = block.transaction_at(index)
    is_creation = receipt.succeeded and not transaction.to
    ballots = ballots_of(transaction.to, transaction.data, block.header.timestamp)
    cast = read_cast_event(receipt)
    events, event_count = events_at(block, index, EVENTS_MAX)
    return {
        **await transaction_view(gateway, block, index),
        "events": [native_event(log) or _foreign_event(log, with_bytes) for log in events],
        "event_count": event_count,
        "ballots": await ballots_view(gateway, ballots, cast, first_ballot, with_choices=with_bytes),
        "ballot_count": len(ballots),
        "nonce": transaction.nonce,
        "value": str(transaction.value),
        "input": hex_of(transaction.data[:RAW_BYTES_MAX]) if with_bytes else None,
        "input_bytes": len(transaction.data),
        "call": _call(transaction, receipt.succeeded, with_bytes),
        "created_contract": hex_of(created_address(transaction.sender, transaction.nonce)) if is_creation else None,
        "revert_reason": None if receipt.succeeded else await _reason(gateway, transaction, gas_used, with_bytes),
        "raw": hex_of(raw) if with_bytes and len(raw) <= RAW_BYTES_MAX else None,
        "block": seals_view(gateway, block.header, block.certificate),
    }


def _foreign_event(log: EventLog, with_bytes: bool) -> responses.ShownEvent:
    arguments = {f"topic{at}": hex_of(topic) for at, topic in enumerate(log.topics)}
    arguments["data"] = cut(hex_of(log.data), VALUE_CHARS_MAX)
    return {"address": hex_of(log.address), "event": None, "arguments": arguments if with_bytes else {}}


def _call(transaction: Transaction, succeeded: bool, with_bytes: bool) -> responses.ShownCall | None:
    contract = CONTRACTS.get(transaction.to)
    data = transaction.data
    if contract is None or (name := function_called(contract.abi, data)) is None:
        return None
    arguments = None
    if with_bytes and (succeeded or len(data) <= CALLDATA_BYTES_MAX):  # decode no more than the contract would
        with contextlib.suppress(ValueError):
            arguments = named(contract.abi, "function", name, contract.abi.decode_call(name, data), VALUE_CHARS_MAX)
    return {"function": name, "arguments": arguments}


async def _reason(gateway: Gateway, transaction: Transaction, gas_used: int, with_bytes: bool) -> str:
    """Say why a transaction failed."""
    stopped, output = await gateway.chain.reported_failure(transaction.hash)
    contract = CONTRACTS.get(transaction.to)
    if contract is not None and (error := contract.abi.decode_error(output)) is not None:
        return cut(f"{error[0]}: {describe_error(*error)}", VALUE_CHARS_MAX) if with_bytes else error[0]
    if contract is not None and transaction.value:
        return "a built-in contract takes no coins"
    if not stopped and not output:
        return "out of gas" if gas_used == transaction.gas_limit else "execution reverted"
    if not with_bytes:
        return "execution failed" if stopped else "execution reverted"
    return cut(stopped or solidity_reason(output) or _other_reason(output), VALUE_CHARS_MAX)


def _other_reason(output: bytes) -> str:
    """Describe revert data that has no whole reason. Validators keep only the beginning of a long one."""
    if not output.startswith(ERROR_SELECTOR + (32).to_bytes(32)):
        return f"custom error {hex_of(output)}"
    length = int.from_bytes(output[36:68])
    text = output[68:][:length]
    return text.decode(errors="replace") + "…" * (len(text) < length) or "execution reverted"
