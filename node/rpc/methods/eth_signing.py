"""Methods that sign for the caller with the accounts of a development network. Other networks have no such accounts."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from chain.errors import InvalidTransaction
from chain.hexes import data
from chain.signing import SigningKey
from chain.state import State
from chain.transaction import Transaction, sign_legacy, sign_transaction
from merkle.keccak import keccak256
from node.monitoring.interfaces import NodePort
from node.rpc.definitions import JsonType, Param, optional, rpc
from node.rpc.jsonrpc import SERVER_ERROR, RpcError
from node.rpc.methods.common.dev_accounts import DevAccounts
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.params import (
    ADDRESS,
    CALL,
    DATA,
    HASH,
    LATEST,
    QUANTITY,
    CallRequest,
    read_field,
    transaction_fields,
)
from node.rpc.methods.common.results import STRING, TRANSACTION, list_of, record
from node.rpc.methods.common.typed_data import TYPED_DATA
from node.rpc.methods.common.views import View, transaction_view
from node.rpc.methods.eth_state import StateMethods, check_chain_id


@dataclass(frozen=True, slots=True)
class TransactionRequest:
    """A transaction as a caller describes it. The node fills in fields that are None. Amounts are in wei."""

    call: CallRequest
    nonce: int | None
    gas_price: int | None
    fee_cap: int | None
    tip: int | None


def _parse(value: object) -> TransactionRequest:
    call: CallRequest = CALL.parse(value)
    fields = transaction_fields(value)

    def quantity(name: str) -> int | None:
        number: int | None = read_field(fields, name, QUANTITY.parse, None)
        return number

    return TransactionRequest(
        call=call,
        nonce=quantity("nonce"),
        gas_price=quantity("gasPrice"),
        fee_cap=quantity("maxFeePerGas"),
        tip=quantity("maxPriorityFeePerGas"),
    )


_REQUEST_SCHEMA = {
    **CALL.schema,
    "required": ["from"],
    "properties": {**CALL.schema["properties"], "nonce": QUANTITY.schema},
}
_REQUEST = Param(
    "transaction",
    JsonType(_REQUEST_SCHEMA, _parse),
    "The transaction to sign. The node fills in fields that are left out.",
)
_ADDRESS = Param("address", ADDRESS, "An account that eth_accounts lists.")
_PASSWORD = optional("password", STRING, "Has no effect: these accounts are never locked.")
_SIGNED = record("signed transaction", raw=DATA, tx=TRANSACTION)


class SigningMethods:
    """Methods of a development node that holds its callers' accounts, as ganache, hardhat and anvil do."""

    def __init__(self, node: NodePort, accounts: DevAccounts, state: StateMethods) -> None:
        self._node = node
        self._accounts = accounts
        self._state = state
        self._turn = asyncio.Lock()  # prevents two transactions from getting the same nonce

    @rpc("eth_accounts", result=list_of(ADDRESS))
    def accounts(self) -> list[str]:
        """The accounts that this node signs for. Only a development node on loopback or under compose has any."""
        return [data(address) for address in self._accounts]

    @rpc("eth_sendTransaction", _REQUEST, result=HASH)
    async def send(self, request: TransactionRequest) -> str:
        """Sign a transaction with one of the node's accounts and add it to the mempool. Returns its hash."""
        async with self._turn:
            transaction = await self._sign(request)
            (outcome,) = await self._node.submit([transaction.raw])
        if isinstance(outcome, InvalidTransaction):
            raise outcome
        return data(outcome)

    @rpc("eth_signTransaction", _REQUEST, result=_SIGNED)
    async def sign_transaction(self, request: TransactionRequest) -> View:
        """Sign a transaction with one of the node's accounts and do not send it."""
        transaction = await self._sign(request)
        return {"raw": data(transaction.raw), "tx": transaction_view(transaction)}

    @rpc("eth_sign", _ADDRESS, Param("message", DATA, "The message."), result=DATA)
    def sign_message(self, address: bytes, message: bytes) -> str:
        """Sign a message with one of the node's accounts (EIP-191, version 0x45). This never signs a transaction."""
        text = b"\x19Ethereum Signed Message:\n" + str(len(message)).encode() + message
        return self._signature(address, keccak256(text))

    @rpc("personal_sign", Param("message", DATA, "The message."), _ADDRESS, _PASSWORD, result=DATA)
    def personal_sign(self, message: bytes, address: bytes, _password: object) -> str:
        """Sign a message with one of the node's accounts. Like eth_sign, but the account is the second parameter."""
        return self.sign_message(address, message)

    @rpc("eth_signTypedData", _ADDRESS, Param("typedData", TYPED_DATA, "Types, domain and message."), result=DATA)
    def sign_typed_data(self, address: bytes, digest: bytes) -> str:
        """Sign structured data with one of the node's accounts (EIP-712)."""
        return self._signature(address, digest)

    @rpc("eth_signTypedData_v4", _ADDRESS, Param("typedData", TYPED_DATA, "An object, or its JSON text."), result=DATA)
    def sign_typed_data_v4(self, address: bytes, digest: bytes) -> str:
        """Sign structured data (EIP-712). This is the name that wallets use for eth_signTypedData."""
        return self._signature(address, digest)

    def _signature(self, address: bytes, digest: bytes) -> str:
        signature = self._key(address).sign(digest)
        return data(signature[:64] + bytes([27 + signature[64]]))

    def _key(self, address: bytes) -> SigningKey:
        key = self._accounts.get(address)
        if key is None:
            raise RpcError(SERVER_ERROR, "unknown account")
        return key

    async def _sign(self, request: TransactionRequest) -> Transaction:
        call = request.call
        key = self._key(call.sender)
        chain = self._node.chain
        chain_id = chain.domain.chain_id
        check_chain_id(call, chain_id)
        nonce = request.nonce
        if nonce is None:
            account_nonce = State(chain, chain.head.state_root).nonce(key.address)
            nonce = self._node.mempool.pending_nonce(key.address, account_nonce)
        gas = call.gas if call.gas is not None else int(await self._state.estimate_gas(call, LATEST, {}), 16)
        fields: dict[str, Any] = {"nonce": nonce, "to": call.to, "gas_limit": gas, "data": call.data}
        fields |= {"value": call.value, "chain_id": chain_id}
        if request.gas_price is not None and not call.access_list:
            return sign_legacy(key, gas_price=request.gas_price, **fields)
        tip = request.tip if request.tip is not None else request.gas_price or 0
        fee_cap = request.fee_cap if request.fee_cap is not None else max(tip, request.gas_price or 0)
        return sign_transaction(
            key, **fields, max_fee_per_gas=fee_cap, max_priority_fee_per_gas=tip, access_list=call.access_list
        )


class TransactionMethods(MethodGroup):
    """Methods that take transactions signed by their senders."""

    @rpc("eth_sendRawTransaction", Param("transaction", DATA, "The signed bytes."), result=HASH, bulk=True)
    async def send(self, calls: Sequence[Sequence[bytes]]) -> list[str | InvalidTransaction]:
        """Add a signed transaction to the mempool. Returns its hash.

        All transactions of a batch are submitted as one list, so that their signatures are recovered together.
        """
        outcomes = await self._node.submit([raw for (raw,) in calls])
        return [data(outcome) if isinstance(outcome, bytes) else outcome for outcome in outcomes]
