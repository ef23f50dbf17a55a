"""Generates state tests, each with random contracts and one transaction. Most of the code is valid, but not all."""

from random import Random
from typing import Any

from chain.evm.opcodes import INSTRUCTIONS
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from merkle.keccak import keccak256

SENDER = SigningKey(keccak256(b"sender"))
CONTRACTS = tuple(bytes([0xC0 + number]) * 20 for number in range(4))
MINER = bytes(19) + b"\xaa"
ADDRESSES = (
    *CONTRACTS,
    SENDER.address,
    MINER,
    bytes(20),
    b"\xee" * 20,
    *(bytes(19) + bytes((n,)) for n in range(1, 6)),
)
NUMBERS = (0, 1, 2, 3, 31, 32, 33, 255, 256, 2**31, 2**64 - 1, 2**128, 2**255, 2**255 - 1, 2**256 - 2, 2**256 - 1)
OPCODES = {
    instruction.name: code for code, instruction in enumerate(INSTRUCTIONS) if "not defined" not in instruction.name
}
# For each instruction, the stack positions (0 is the top) of operands such as offsets and sizes. These operands are
# kept small, because a large value would just abort the contract.
PLACES = {
    **dict.fromkeys(("MLOAD", "MSTORE", "MSTORE8", "SLOAD", "SSTORE", "TLOAD", "TSTORE", "CALLDATALOAD"), (0,)),
    **dict.fromkeys(("KECCAK256", "RETURN", "REVERT", "LOG0", "LOG1", "LOG2", "LOG3", "LOG4"), (0, 1)),
    **dict.fromkeys(("CALLDATACOPY", "CODECOPY", "RETURNDATACOPY", "MCOPY"), (0, 1, 2)),
    **dict.fromkeys(("CALL", "CALLCODE"), (2, 3, 4, 5, 6)),
    **dict.fromkeys(("DELEGATECALL", "STATICCALL"), (2, 3, 4, 5)),
    "EXTCODECOPY": (1, 2, 3),
    "CREATE": (0, 1, 2),
    "CREATE2": (0, 1, 2, 3),
}
ACCOUNTS = {  # instruction → stack position of its address operand
    **dict.fromkeys(("BALANCE", "EXTCODESIZE", "EXTCODEHASH", "EXTCODECOPY", "SELFDESTRUCT"), 0),
    **dict.fromkeys(("CALL", "CALLCODE", "DELEGATECALL", "STATICCALL"), 1),
}
LEAVING = ("RETURN", "REVERT", "SELFDESTRUCT", "INVALID", "STOP", "JUMP", "JUMPI", "JUMPDEST")
STATEFUL = (
    "SSTORE",
    "SLOAD",
    "TSTORE",
    "TLOAD",
    "MSTORE",
    "LOG1",
    "CALL",
    "DELEGATECALL",
    "STATICCALL",
    "CREATE",
    "CREATE2",
)
ORDINARY = tuple(name for name in OPCODES if name not in LEAVING and not name.startswith(("PUSH", "DUP", "SWAP")))


def generate_case(seed: int) -> dict[str, Any]:
    """A state test with `env`, `pre` and `transaction`, and the signed transaction as `raw`."""
    random = Random(seed)
    contracts = {one: _account(random.randrange(3), random.randrange(1_000), _program(random, 30)) for one in CONTRACTS}
    for account in contracts.values():
        account["storage"] = {hex(slot): hex(random.randrange(1, 3)) for slot in range(random.randrange(4))}
    is_creation = random.random() < 0.2
    data = _program(random, 20) if is_creation else random.randbytes(random.randrange(100))
    to = b"" if is_creation else random.choice(CONTRACTS)
    fee, tip = 10 + random.randrange(10), random.randrange(5)
    sent = sign_transaction(
        SENDER, chain_id=1, nonce=7, to=to, gas_limit=random.choice((60_000, 500_000, 3_000_000)), data=data,
        value=random.randrange(3), max_fee_per_gas=fee, max_priority_fee_per_gas=tip,
        access_list=[(CONTRACTS[0], [bytes(32)])] if random.random() < 0.3 else (),
    )  # fmt: skip
    accesses = [
        {"address": _hex(one), "storageKeys": [_hex(slot) for slot in slots]} for one, slots in sent.access_list
    ]
    accounts = {**contracts, SENDER.address: _account(7, 10**18, b"")}
    return {
        "name": f"seed {seed}",
        "env": {
            "currentCoinbase": _hex(MINER),
            "currentGasLimit": hex(10**8),
            "currentNumber": hex(300),
            "currentTimestamp": hex(1_700_000_000),
            "currentRandom": _hex(random.randbytes(32)),
            "currentBaseFee": hex(7),
        },
        "pre": {_hex(one): account for one, account in accounts.items()},
        "transaction": {
            "nonce": hex(7),
            "maxFeePerGas": hex(fee),
            "maxPriorityFeePerGas": hex(tip),
            "to": _hex(to),
            "gasLimit": [hex(sent.gas_limit)],
            "value": [hex(sent.value)],
            "data": [_hex(data)],
            "accessLists": [accesses],
            "sender": _hex(SENDER.address),
        },
        "raw": _hex(sent.raw),
    }


def _account(nonce: int, balance: int, code: bytes) -> dict[str, Any]:
    return {"nonce": hex(nonce), "balance": hex(balance), "code": _hex(code), "storage": {}}


def _hex(data: bytes) -> str:
    return "0x" + data.hex()


def _program(random: Random, steps: int) -> bytes:
    """Random code: most instructions find valid operands on the stack, and their results are stored."""
    code, depth = b"", 0
    for _ in range(steps):
        kind = random.random()
        if kind < 0.003:
            code += random.randbytes(random.randrange(1, 4))
        elif kind < 0.15 and depth > 1:
            code += bytes((OPCODES[random.choice(("DUP", "SWAP")) + str(random.randrange(1, min(depth, 16)))],))
            depth += code[-1] < OPCODES["SWAP1"]
        elif kind < 0.25:
            code += _skip(random)
        elif kind < 0.35 and depth:
            code += bytes((OPCODES["PUSH1"], random.randrange(4), OPCODES["SSTORE"]))
            depth -= 1
        else:
            name = random.choice(STATEFUL if random.random() < 0.3 else ORDINARY)
            code += _operands(random, name) + bytes((OPCODES[name],))
            depth += INSTRUCTIONS[OPCODES[name]].pushes
    return code + _operands(random, name := random.choice(LEAVING[:5])) + bytes((OPCODES[name],))


def _operands(random: Random, name: str) -> bytes:
    values = []
    for place in range(INSTRUCTIONS[OPCODES[name]].pops):
        if place == ACCOUNTS.get(name):
            values.append(random.choice(ADDRESSES))
        elif place == 1 and name == "SSTORE":
            values.append(bytes((random.randrange(3),)))  # often the value that the slot already has
        elif place in PLACES.get(name, ()) and random.random() < 0.997:
            values.append(bytes((random.randrange(70) if place else random.randrange(4),)))
        elif place == 0 and name.endswith(("CALL", "CALLCODE")):
            values.append(random.randrange(100_000).to_bytes(3, "big"))
        else:
            value = random.choice(NUMBERS) if random.random() < 0.7 else random.getrandbits(256)
            values.append(value.to_bytes((value.bit_length() + 7) // 8, "big"))
    return b"".join(bytes((OPCODES["PUSH0"] + len(value),)) + value for value in reversed(values))


def _skip(random: Random) -> bytes:
    """Code that jumps over a few instructions, or runs them."""
    skipped = bytes((OPCODES["CALLER"], OPCODES["POP"])) * random.randrange(3)
    ahead = bytes((OPCODES["PUSH1"], 3 + len(skipped), OPCODES["PC"], OPCODES["ADD"], OPCODES["JUMPI"]))
    choice = bytes((random.choice((OPCODES["CALLVALUE"], OPCODES["GAS"])),))
    return choice + ahead + skipped + bytes((OPCODES["JUMPDEST"],))
