"""A contract for tests of the explorer."""

from eth_abi.abi import encode

from tests.support.chain.assembler import assemble

ECHO = assemble(
    "CALLDATASIZE 0 0 CALLDATACOPY  0 CALLDATALOAD 248 SHR 8 EQ @refuse JUMPI  7 CALLDATASIZE 0 LOG1 STOP "
    "refuse: CALLDATASIZE 0 REVERT"
)
"""Reverts with its input if that begins with 0x08, and otherwise emits the input as an event with the topic 7."""
SOLD_OUT = bytes.fromhex("08c379a0") + encode(["string"], ["sold out"])  # Solidity's Error(string)
