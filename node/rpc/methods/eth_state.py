"""`eth_` methods that read state, at the head or at any unpruned height: accounts, storage, proofs, calls, fees."""

from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import accumulate
from typing import TypeVar

from orjson import Fragment

from chain.block import Header
from chain.calls import AccountOverride, CallMessage, CallRefused, call, estimate_gas
from chain.contracts.contract import Abi
from chain.contracts.registry import contracts_of
from chain.domain import Domain
from chain.evm.budget import runs_evm_code
from chain.evm.frame import OUT_OF_GAS
from chain.evm.reasons import solidity_reason
from chain.evm.transaction import GAS_LIMIT_MAX
from chain.hexes import data, quantity
from chain.rules import NEWEST
from chain.state import State, prove_account
from chain.transaction import TRANSACTION_GAS, usable_gas
from node.mempool.pool import insufficient_funds
from node.rpc.definitions import JsonType, Param, optional, rpc
from node.rpc.jsonrpc import REVERTED, SERVER_ERROR, RpcError, invalid_params, setting
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.loaded_block import LoadedBlock
from node.rpc.methods.common.params import (
    ADDRESS,
    BLOCK,
    BLOCK_NUMBER,
    BLOCK_OVERRIDES,
    CALL,
    COUNT,
    DATA,
    HASH,
    LATEST,
    OVERRIDES,
    PERCENTILES,
    QUANTITY,
    SLOT,
    BlockRef,
    CallRequest,
    Slot,
    array_of,
)
from node.rpc.methods.common.results import list_of, record
from node.rpc.methods.common.views import View
from node.rpc.working_memory import encoded, hold
from serving.admission.pacing import OnTick, Pace

PROOF_SLOTS_MAX = 1_024
# Calls within these limits take up to about 2 ms, and run on the event loop. Larger calls can take over 40 ms, so they
# run in a thread.
INLINE_CALL_GAS_MAX = 300_000  # gas that a call may use on the event loop, in addition to its intrinsic gas
INLINE_CALL_BYTES_MAX = 16 << 10
INLINE_PROOF_SLOTS_MAX = 16
_HEADER_BYTES = 2_000  # the memory of a decoded header

T = TypeVar("T")
Overrides = Mapping[bytes, AccountOverride]

_ADDRESS = Param("address", ADDRESS, "The account.")
_BLOCK = optional("block", BLOCK, "The block whose resulting state is read; the head if left out.", LATEST)
_CALL = Param("transaction", CALL, "The call or transaction to simulate.")
_OVERRIDES = optional("stateOverride", OVERRIDES, "Balances, nonces, code and storage to assume for some accounts.", {})
_BLOCK_OVERRIDES = optional("blockOverrides", BLOCK_OVERRIDES, "Must be null or empty, which geth's clients may send.")

_SLOT_PROOF = record("storage proof", key=SLOT, value=QUANTITY, proof=list_of(DATA))
_PROOF = record(
    "account proof",
    address=ADDRESS,
    balance=QUANTITY,
    nonce=QUANTITY,
    codeHash=HASH,
    storageHash=HASH,
    accountProof=list_of(DATA),
    storageProof=list_of(_SLOT_PROOF),
)
_FEES = record(
    "fee history",
    oldestBlock=QUANTITY,
    baseFeePerGas=list_of(QUANTITY),
    gasUsedRatio=JsonType({"type": "array", "items": {"type": "number"}}),
)


class StateMethods(MethodGroup):
    """Methods on the state after a block. `pending` means the head, except that nonces include waiting transactions."""

    @rpc("eth_getBalance", _ADDRESS, _BLOCK, result=QUANTITY)
    def balance(self, address: bytes, ref: BlockRef) -> str:
        """The balance of an account, in wei."""
        return quantity(self._state(ref).balance(address))

    @rpc("eth_getTransactionCount", _ADDRESS, _BLOCK, result=QUANTITY)
    def transaction_count(self, address: bytes, ref: BlockRef) -> str:
        """The nonce that an account's next transaction needs; `pending` also counts transactions in the mempool."""
        nonce = self._state(ref).nonce(address)
        return quantity(self._node.mempool.pending_nonce(address, nonce) if ref.tag == "pending" else nonce)

    @rpc("eth_getCode", _ADDRESS, _BLOCK, result=DATA)
    def code(self, address: bytes, ref: BlockRef) -> str:
        """The code of an account. A native contract's code is the EVM's INVALID opcode followed by its name."""
        return data(self._state(ref).code(address))

    @rpc("eth_getStorageAt", _ADDRESS, Param("slot", SLOT, "The storage slot."), _BLOCK, result=DATA)
    def storage_at(self, address: bytes, slot: Slot, ref: BlockRef) -> str:
        """The 32 bytes in a storage slot of a contract."""
        return data(self._state(ref).storage(address, slot.number).to_bytes(32, "big"))

    @rpc(
        "eth_getProof",
        _ADDRESS,
        optional("slots", array_of(SLOT, PROOF_SLOTS_MAX), "The storage slots to prove.", ()),
        _BLOCK,
        result=_PROOF,
    )
    async def proof(self, address: bytes, slots: Sequence[Slot], ref: BlockRef) -> Fragment:
        """An account and the requested storage slots, with Merkle proofs of their values or absence (EIP-1186)."""
        prove = partial(self._prove, self._blocks.state_header(ref), address, slots)
        return prove() if len(slots) <= INLINE_PROOF_SLOTS_MAX else await self._blocks.read_in_thread(prove)

    def _prove(self, header: Header, address: bytes, slots: Sequence[Slot]) -> Fragment:
        proved = prove_account(self._chain, header.state_root, address, [slot.number for slot in slots])
        return encoded(
            {
                "address": data(address),
                "balance": quantity(proved.account.balance),
                "nonce": quantity(proved.account.nonce),
                "codeHash": data(proved.account.code_hash),
                "storageHash": data(proved.account.storage_root),
                "accountProof": [data(node) for node in proved.proof],
                "storageProof": [
                    {"key": slot.key, "value": quantity(entry.value), "proof": [data(node) for node in entry.proof]}
                    for slot, entry in zip(slots, proved.storage, strict=True)
                ],
            }
        )

    @rpc("eth_call", _CALL, _BLOCK, _OVERRIDES, _BLOCK_OVERRIDES, result=DATA)
    async def call(self, request: CallRequest, ref: BlockRef, overrides: Overrides, _block: None = None) -> str:
        """Call a contract without changing state. A revert returns error 3, with the ABI-encoded reason in `data`."""
        header = self._blocks.state_header(ref)
        gas = header.gas_limit if request.gas is None else min(request.gas, header.gas_limit)
        self._check_funds(header, request, request.gas or 0, overrides)

        def simulate(message: CallMessage, on_tick: OnTick) -> bytes:
            result = call(self._chain, header, message, self._chain.domain, on_tick)
            if not result.succeeded:
                raise CallRefused(result.output, result.reason, result.gas_used)
            return result.output

        message = message_of(request, gas, overrides, self._chain.domain, self._limits.code_gas_max)
        return data(await self._simulate(simulate, header, message, is_estimate=False))

    @rpc("eth_estimateGas", _CALL, _BLOCK, _OVERRIDES, _BLOCK_OVERRIDES, result=QUANTITY)
    async def estimate_gas(self, request: CallRequest, ref: BlockRef, overrides: Overrides, _block: None = None) -> str:
        """The lowest gas limit at which a transaction succeeds. For EVM code, the estimate is up to 2 % too high."""
        header = self._blocks.state_header(ref)

        def simulate(message: CallMessage, on_tick: OnTick) -> int:
            return estimate_gas(self._chain, header, message, self._chain.domain, on_tick)

        # As in geth, a limit below the gas of a plain transfer stands for none.
        gas_max = request.gas if request.gas is not None and request.gas >= TRANSACTION_GAS else header.gas_limit
        message = message_of(request, gas_max, overrides, self._chain.domain, GAS_LIMIT_MAX)
        gas = await self._simulate(simulate, header, message, is_estimate=True)
        self._check_funds(header, request, gas, overrides)
        return quantity(gas)

    async def _simulate(
        self, simulate: Callable[[CallMessage, OnTick], T], header: Header, message: CallMessage, *, is_estimate: bool
    ) -> T:
        """Run `simulate` for a call. Cheap calls run on the event loop, expensive ones in a thread. Raises RpcError.

        Calls that execute EVM code always run in a dedicated thread, and have a time limit.
        """
        try:
            if self._chain.genesis.evm is not None and self._runs_evm_code(header, message):
                return await self._blocks.run_code(partial(simulate, message))
            inline_gas = message.intrinsic_gas + INLINE_CALL_GAS_MAX
            if len(message.data) <= INLINE_CALL_BYTES_MAX:
                try:
                    return simulate(replace(message, gas=min(message.gas, inline_gas)), lambda: None)
                except CallRefused as refusal:
                    # A failure without output may just mean that the reduced gas limit was too low.
                    # Such a call is repeated below with its full gas limit.
                    if refusal.output or message.gas <= inline_gas:
                        raise
            return await self._blocks.read_in_thread(partial(simulate, message, lambda: None))
        except CallRefused as refusal:
            raise _name_gas_limit(
                _refusal(message, refusal), refusal, *self._gas_limit(header, message, is_estimate)
            ) from None

    def _gas_limit(self, header: Header, message: CallMessage, is_estimate: bool) -> tuple[int, str]:
        """The lowest of the limits on a call's gas, and the end of a message that says where it is set."""
        of_block = usable_gas(header.gas_limit) if is_estimate else header.gas_limit
        limits = {message.gas: " (the request's field 'gas')", of_block: " (see the genesis field 'gasLimit')"}
        if (evm := self._chain.genesis.evm) is not None and self._runs_evm_code(header, message):
            whose = " (EIP-7825)" if is_estimate else setting("code_gas_max")
            limits[message.code_gas_max] = (
                f"{whose}; in a block, code gets {evm.gas} (genesis field 'evm.gas', --evm-gas)"
            )
        return min(limits.items())

    def _runs_evm_code(self, header: Header, message: CallMessage) -> bool:
        overridden = message.overrides.get(message.to)
        return runs_evm_code(State(self._chain, header.state_root), message.to) or (
            overridden is not None and bool(overridden.code)
        )

    def _check_funds(self, header: Header, request: CallRequest, gas: int, overrides: Overrides) -> None:
        """Raise InvalidTransaction if the sender cannot pay the gas price that the caller names."""
        if request.gas_price == 0:
            return
        balance = overrides.get(request.sender, AccountOverride()).balance
        if balance is None:
            balance = State(self._chain, header.state_root).balance(request.sender)
        cost = gas * request.gas_price + request.value
        if cost > balance:
            raise insufficient_funds(f"balance {balance}, tx cost {cost}", request.gas_price)

    @rpc("eth_gasPrice", result=QUANTITY)
    def gas_price(self) -> str:
        """The suggested price of gas, in wei: 0, since the base fee stays 0 and no tip is needed."""
        return quantity(0)

    @rpc("eth_maxPriorityFeePerGas", result=QUANTITY)
    def priority_fee(self) -> str:
        """The suggested tip per gas, in wei: 0."""
        return quantity(0)

    @rpc("eth_blobBaseFee", result=QUANTITY)
    def blob_base_fee(self) -> str:
        """The price of blob gas, in wei: 0, since blocks here carry no blobs."""
        return quantity(0)

    @rpc(
        "eth_feeHistory",
        Param("blockCount", COUNT, "How many blocks."),
        Param("newestBlock", BLOCK_NUMBER, "The last of these blocks."),
        optional("rewardPercentiles", PERCENTILES, "Percentiles of the tips, weighted by gas used."),
        result=_FEES,
    )
    async def fee_history(self, count: int, newest: BlockRef, percentiles: list[float] | None) -> View:
        """The base fees of a range of blocks, how much of the gas limit they used, and their tips."""
        last = self._blocks.height_of(newest)
        if last is None:
            raise RpcError(
                SERVER_ERROR, f"request beyond head block: requested {newest}, head {self._chain.head.number}"
            )
        first = last + 1 - min(count, last + 1, self._limits.fee_history_blocks_max)
        refs = (BlockRef(height=height) for height in range(first, last + 1))
        hold(_HEADER_BYTES * (last + 1 - first))
        headers = await self._blocks.turns.map(self._blocks.known_header, refs, immediate=True)
        history: View = {
            "oldestBlock": quantity(first),
            # This list has one entry per block, plus a last entry for the block that follows the range.
            "baseFeePerGas": [quantity(header.base_fee_per_gas) for header in headers] + ["0x0"] * bool(headers),
            "gasUsedRatio": [header.gas_used / header.gas_limit for header in headers],
        }
        if percentiles is not None:
            pace = Pace()
            history["reward"] = rewards = []
            for height in range(first, last + 1):
                rewards.append(encoded(await self._rewards(height, percentiles)))
                await pace.yield_to_loop()
        return history

    async def _rewards(self, height: int, percentiles: list[float]) -> list[str]:
        """The given percentiles of the tips in a block. Each transaction is weighted by the gas that it used."""
        loaded = await self._blocks.load(height, LoadedBlock.needs_of_transactions)
        header = loaded.header
        held_bytes = loaded.memory_bytes
        hold(held_bytes)
        tips = await self._blocks.turns.map(
            lambda index: (
                loaded.transactions.at(index).effective_tip(header.base_fee_per_gas),
                loaded.gas_used(index),
            ),
            loaded.indexes,
            immediate=True,
        )
        hold(-held_bytes)
        tips.sort()
        if not tips:
            return ["0x0"] * len(percentiles)
        gas_sums = list(accumulate(gas for _, gas in tips))
        positions = [
            bisect_left(gas_sums, header.gas_used * percentile / 100, hi=len(tips) - 1) for percentile in percentiles
        ]
        return [quantity(tips[position][0]) for position in positions]

    def _state(self, ref: BlockRef) -> State:
        return State(self._chain, self._blocks.state_header(ref).state_root)


def check_chain_id(request: CallRequest, chain_id: int) -> None:
    """Raise RpcError if the request is meant for another chain."""
    if request.chain_id not in (None, chain_id):
        wanted = f"chainId does not match node's (have={request.chain_id}, want={chain_id})"
        raise invalid_params(f"invalid argument 0 (transaction): field 'chainId': {wanted}")


def message_of(request: CallRequest, gas: int, overrides: Overrides, domain: Domain, code_gas_max: int) -> CallMessage:
    """Convert a JSON-RPC call request to a CallMessage, with `gas` as its gas limit. Raises RpcError."""
    check_chain_id(request, domain.chain_id)
    return CallMessage(
        sender=request.sender,
        to=request.to,
        data=request.data,
        value=request.value,
        gas=gas,
        code_gas_max=code_gas_max,
        gas_price=request.tip,
        access_list=request.access_list,
        overrides=overrides,
    )


def _refusal(message: CallMessage, refusal: CallRefused) -> RpcError:
    if refusal.reason and not refusal.output:
        return RpcError(SERVER_ERROR, refusal.reason)
    contract = contracts_of(NEWEST).get(message.to)
    text = describe_revert(refusal.output, contract.abi if contract else None)
    return RpcError(REVERTED, f"{text}; {refusal.reason}" if refusal.reason else text, data(refusal.output))


def _name_gas_limit(error: RpcError, refusal: CallRefused, limit: int, source: str) -> RpcError:
    """Add the limit to the error of a call that has run out of gas.

    An inner call that does so leaves each of its callers 1/64 of their gas, with which they usually revert.
    """
    if refusal.reason.endswith(OUT_OF_GAS):
        return RpcError(error.code, f"{error.message}: the limit is {limit}{source}", error.data)
    if not refusal.reason and 16 * refusal.gas_used > 15 * limit:
        return RpcError(
            error.code, f"{error.message}; it used {refusal.gas_used} gas, and the limit is {limit}{source}", error.data
        )
    return error


_TEXT_CHARS_MAX = 200


def describe_revert(output: bytes, abi: Abi | None) -> str:
    """Turn revert data into a readable error message. The response also carries the raw data, for clients to decode."""
    error = abi.decode_error(output) if abi else None
    if error is None:
        text = f"execution reverted: {reason}" if (reason := solidity_reason(output)) else "execution reverted"
    else:
        name, arguments = error
        text = f"execution reverted: {name}({', '.join(map(_format_argument, arguments))})"
    return text if len(text) <= _TEXT_CHARS_MAX else text[: _TEXT_CHARS_MAX - 3] + "..."


def _format_argument(value: object) -> str:
    return data(value) if isinstance(value, bytes) else str(value)
