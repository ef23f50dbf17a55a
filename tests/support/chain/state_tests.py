"""Runs Ethereum's public state tests on `chain.evm`: each has one transaction and the expected state root."""

import json
import lzma
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from chain.evm.calls import INITCODE_BYTES_MAX
from chain.evm.frame import BlockValues
from chain.evm.transaction import GAS_LIMIT_MAX, ContractMessage, ContractOutcome, execute, floor_gas_of
from chain.state import State
from chain.transaction import AccessList, intrinsic_gas_of
from merkle import rlp
from merkle.keccak import keccak256
from merkle.patricia import EMPTY_ROOT

FILE = Path(__file__).parents[2] / "data" / "osaka-state-tests.jsonl.xz"
_BLOB_BASE_FEE_FRACTION = 5_007_716  # EIP-7691


class Case(NamedTuple):
    """One transaction of a state test. `expected` has the state root (`hash`) and the logs' hash, or an exception."""

    name: str
    test: dict[str, Any]
    expected: dict[str, Any]


class Refused(Exception):
    """The transaction is invalid, so no block may contain it."""


def cases() -> Iterator[Case]:
    """All cases in the file, in order."""
    with lzma.open(FILE, "rt") as lines:
        for line in lines:
            test = json.loads(line)
            for index, expected in enumerate(test["post"]["Osaka"]):
                yield Case(f"{test['name']}[{index}]", test, expected)


def reason_to_skip(case: Case) -> str:
    """The reason why this node does not support the case, or ""."""
    transaction = case.test["transaction"]
    if "maxFeePerBlobGas" in transaction or "authorizationList" in transaction:
        return "transactions of types 3 and 4 are refused"
    if any(account["code"].startswith("0xef0100") for account in case.test["pre"].values()):
        return "accounts that delegate come of transactions of type 4"
    return ""


def check(case: Case) -> str:
    """Run a case. Return "" if it passes, "skipped: <reason>" if it needs a missing feature, or else the error."""
    state = _state_before(case.test["pre"])
    try:
        outcome = _transact(state, case)
    except Refused as refusal:
        return "" if "expectException" in case.expected else f"refused: {refusal}"
    if outcome.reason.startswith("the precompiled contract"):
        return f"skipped: {outcome.reason}"
    if "expectException" in case.expected:
        return f"accepted, and expected {case.expected['expectException']}"
    root, _ = state.commit()
    if root != _data(case.expected["hash"]):
        return "another state root"
    logs: list[rlp.Item] = [[log.address, list(log.topics), log.data] for log in outcome.event_logs]
    return "" if keccak256(rlp.encode(logs)) == _data(case.expected["logs"]) else "other event logs"


def _number(text: str) -> int:
    return int(text, 16) if text not in ("", "0x") else 0


def _data(text: str) -> bytes:
    return bytes.fromhex(text[2:])


def _state_before(accounts: dict[str, Any]) -> State:
    state = State({}, EMPTY_ROOT)
    for name, account in accounts.items():
        address = _data(name)
        state.set_balance(address, _number(account["balance"]))
        state.set_nonce(address, _number(account["nonce"]))
        if account["code"] != "0x":
            state.set_code(address, _data(account["code"]))
        for slot, value in account["storage"].items():
            state.set_storage(address, _number(slot), _number(value))
    root, writes = state.commit()
    return State(dict(writes), root)


def _blob_base_fee(excess: int) -> int:
    """The exponential function of EIP-4844, computed by its series."""
    index, total, term = 1, 0, _BLOB_BASE_FEE_FRACTION
    while term > 0:
        total += term
        term = term * excess // (_BLOB_BASE_FEE_FRACTION * index)
        index += 1
    return total // _BLOB_BASE_FEE_FRACTION


def _block(environment: dict[str, str]) -> BlockValues:
    return BlockValues(
        number=_number(environment["currentNumber"]),
        timestamp=_number(environment["currentTimestamp"]),
        miner=_number(environment["currentCoinbase"]),
        gas_limit=_number(environment["currentGasLimit"]),
        chain_id=1,
        block_hash=lambda height: int.from_bytes(keccak256(str(height).encode()), "big"),
        base_fee=_number(environment.get("currentBaseFee", "0x0")),
        random=_number(environment.get("currentRandom", "0x0")),
        blob_base_fee=_blob_base_fee(_number(environment.get("currentExcessBlobGas", "0x0"))),
    )


def _access_list(transaction: dict[str, Any], index: int) -> AccessList:
    lists = transaction.get("accessLists")
    entries = (lists[index] if lists else None) or []
    return tuple((_data(entry["address"]), tuple(map(_data, entry["storageKeys"]))) for entry in entries)


def _transact(state: State, case: Case) -> ContractOutcome:
    """Run the transaction and charge its fees, which `execute` does not do. Raises Refused if it is invalid."""
    transaction, at, block = case.test["transaction"], case.expected["indexes"], _block(case.test["env"])
    sender, to = _data(transaction["sender"]), _data(transaction["to"] or "0x")
    fee_max = _number(transaction.get("gasPrice") or transaction["maxFeePerGas"])
    tip_max = _number(transaction.get("gasPrice") or transaction["maxPriorityFeePerGas"])
    data, access_list = _data(transaction["data"][at["data"]]), _access_list(transaction, at["data"])
    message = ContractMessage(
        sender=sender,
        nonce=_number(transaction["nonce"]),
        to=to,
        value=_number(transaction["value"][at["value"]]),
        data=data,
        gas_limit=_number(transaction["gasLimit"][at["gas"]]),
        intrinsic_gas=intrinsic_gas_of(data, access_list, is_creation=not to),
        gas_price=min(fee_max, block.base_fee + tip_max),
        access_list=access_list,
    )
    account = state.account(sender)
    refusals = {
        "initcode": not to and len(data) > INITCODE_BYTES_MAX,
        "intrinsic gas": message.gas_limit < max(message.intrinsic_gas, floor_gas_of(data)),
        "gas limit": message.gas_limit > min(GAS_LIMIT_MAX, block.gas_limit),
        "fee": fee_max < block.base_fee or tip_max > fee_max,
        "nonce": account.nonce != message.nonce or message.nonce >= (1 << 64) - 1,
        "code": state.code(sender) != b"",
        "funds": account.balance < message.gas_limit * fee_max + message.value,
    }
    for name, is_refused in refusals.items():
        if is_refused:
            raise Refused(name)
    state.set_nonce(sender, message.nonce + 1)
    outcome = execute(state, block, message)
    state.add_balance(sender, -outcome.gas_used * message.gas_price)
    if message.gas_price > block.base_fee:
        state.add_balance(block.miner.to_bytes(20, "big"), outcome.gas_used * (message.gas_price - block.base_fee))
    return outcome
