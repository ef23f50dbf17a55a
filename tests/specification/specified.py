"""Runs state tests on Ethereum's executable specification.

For each test (one line of JSON on stdin), it prints one line of JSON with the result.
It runs in a separate environment, without any code of this project.
"""

import json
import sys
from typing import Any

from ethereum.crypto.hash import keccak256
from ethereum.exceptions import EthereumException
from ethereum.forks.osaka import vm
from ethereum.forks.osaka.fork import process_transaction
from ethereum.forks.osaka.fork_types import Account, Address
from ethereum.forks.osaka.state import State, set_account, set_storage, state_root
from ethereum.forks.osaka.transactions import decode_transaction
from ethereum_rlp import rlp
from ethereum_types.bytes import Bytes, Bytes32
from ethereum_types.numeric import U64, U256, Uint


def number(text: str) -> int:
    """Parse a number in hex."""
    return int(text, 16)


def data(text: str) -> bytes:
    """Decode a hex string that starts with 0x."""
    return bytes.fromhex(text[2:])


def state_before(accounts: dict[str, Any]) -> State:
    """The state with a test's initial accounts."""
    state = State()
    for name, account in accounts.items():
        address = Address(data(name))
        code = Bytes(data(account["code"]))
        set_account(state, address, Account(Uint(number(account["nonce"])), U256(number(account["balance"])), code))
        for slot, value in account["storage"].items():
            set_storage(state, address, Bytes32(number(slot).to_bytes(32, "big")), U256(number(value)))
    return state


def expected(test: dict[str, Any]) -> dict[str, str]:
    """Run a test, and return the state root and the hash of the logs, or the reason why the transaction is invalid."""
    environment, state = test["env"], state_before(test["pre"])
    height = number(environment["currentNumber"])
    block = vm.BlockEnvironment(
        chain_id=U64(1),
        state=state,
        block_gas_limit=Uint(number(environment["currentGasLimit"])),
        block_hashes=[keccak256(str(one).encode()) for one in range(height - 256, height)],
        coinbase=Address(data(environment["currentCoinbase"])),
        number=Uint(height),
        base_fee_per_gas=Uint(number(environment["currentBaseFee"])),
        time=U256(number(environment["currentTimestamp"])),
        prev_randao=Bytes32(data(environment["currentRandom"])),
        excess_blob_gas=U64(0),
        parent_beacon_block_root=keccak256(b""),
    )
    output = vm.BlockOutput()
    try:
        process_transaction(block, output, decode_transaction(Bytes(data(test["raw"]))), Uint(0))
    except EthereumException as refusal:
        return {"expectException": type(refusal).__name__}
    logs = keccak256(rlp.encode(output.block_logs))
    return {"hash": "0x" + state_root(state).hex(), "logs": "0x" + logs.hex()}


if __name__ == "__main__":
    for line in sys.stdin:
        sys.stdout.write(json.dumps(expected(json.loads(line))) + "\n")
        sys.stdout.flush()
