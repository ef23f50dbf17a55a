"""Attacks with contracts that burn all available gas, both in transactions and in calls.

A network without the EVM refuses these requests.
"""

from itertools import cycle

import orjson

from chain.evm.transaction import GAS_LIMIT_MAX
from laboratory.chaos.attacks.target import AttackTarget
from laboratory.chaos.attacks.transactions import from_new_account, send_transactions
from light.following.rpc_client import rpc_call

LANES = 8
BATCH = 20
_BODIES = {  # each value: a piece of EVM code, and how many times the loop's body repeats it
    "jumps": ("5b5f5b50", 50),  # JUMPDEST PUSH0 JUMPDEST POP
    "arithmetic": ("5f195f190a50", 50),  # (2^256 - 1) to the power of itself
    "memory": ("5f515f52", 50),
    "hashing": ("6104005f2050", 50),
    "calls": ("5f5f5f5f60045afa50", 40),  # STATICCALL of the precompiled contract `identity`
    "cold slots": ("5a5450", 50),  # SLOAD of a new slot each time: the slot's number is the remaining gas
    "cold accounts": ("5a3150", 50),
    "new slots": ("5a5a55", 20),
    "event logs": ("6104005fa0", 20),
    "creations": ("5f5f5ff050", 20),
}
# Each program is one endless loop. It runs as init code, so that no contract has to be deployed first.
PROGRAMS = tuple(bytes.fromhex("5b" + body * times + "5f56") for body, times in _BODIES.values())


async def send_endless_contracts(target: AttackTarget) -> None:
    """Send contract creations from new accounts. Each one uses up a block's whole gas allowance for contracts."""
    raws = (from_new_account(target, to=b"", gas=GAS_LIMIT_MAX, data=program) for program in cycle(PROGRAMS))
    await send_transactions(target, raws, batch=BATCH)


async def call_endless_contracts(target: AttackTarget) -> None:
    """Call eth_call and eth_estimateGas with the endless loops in PROGRAMS."""
    bodies = [
        orjson.dumps(rpc_call(method, {"data": "0x" + program.hex()}, "latest"))
        for program in PROGRAMS
        for method in ("eth_call", "eth_estimateGas")
    ]
    await target.post_to_nodes(cycle(bodies), lanes=LANES)
