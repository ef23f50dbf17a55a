"""Simulates a user who calls a counter contract while ballots are cast. Each call must be counted exactly once."""

from chain.evm.calls import created_address
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from laboratory.sim.foundation import CHAIN_ID
from laboratory.sim.invariants import BrokenInvariant
from laboratory.sim.node import SimProcess
from merkle.keccak import keccak256

KEY = SigningKey(keccak256(b"sim researcher"))
CONTRACT = created_address(KEY.address, 0)
# Deploys the code PUSH0 SLOAD PUSH1 1 ADD PUSH0 SSTORE STOP.
CREATION = bytes.fromhex("61000880600a5f395ff35f546001015f5500")
GAS = 200_000


def send_next(process: SimProcess) -> None:
    """Submit a transaction with the user's next nonce. Nonce 0 creates the contract; later transactions call it."""
    nonce = process.runtime.intake.state().nonce(KEY.address)
    to, data = (CONTRACT, b"") if nonce else (b"", CREATION)
    transaction = sign_transaction(KEY, chain_id=CHAIN_ID, nonce=nonce, to=to, gas_limit=GAS, data=data)
    process.submit([transaction.raw], lambda _: None)


def check(process: SimProcess) -> int:
    """Check that the contract's counter equals the number of calls, and return the counter. Raises BrokenInvariant."""
    state = process.ledger.state()
    nonce = state.nonce(KEY.address)
    counted = state.storage(CONTRACT, 0)
    if counted != max(0, nonce - 1):
        raise BrokenInvariant("contracts", f"{nonce} transactions, and the counter is {counted}")
    return counted
