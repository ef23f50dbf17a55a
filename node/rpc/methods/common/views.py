"""Blocks, transactions, receipts and event logs as the execution API specification and geth show them."""

from typing import Any

from chain.block import Header
from chain.evm.budget import failure_of
from chain.evm.calls import created_address
from chain.finality import Certificate
from chain.hexes import data, quantity
from chain.receipt import EventLog
from chain.state import Reader, State
from chain.transaction import Transaction
from node.monitoring.interfaces import Syncing
from node.rpc.methods.common.loaded_block import LoadedBlock

View = dict[str, Any]


def header_view(header: Header) -> View:
    """A header's hash and its sixteen fields (London fork)."""
    return {
        "hash": data(header.hash),
        "parentHash": data(header.parent_hash),
        "sha3Uncles": data(header.uncles_hash),
        "miner": data(header.miner),
        "stateRoot": data(header.state_root),
        "transactionsRoot": data(header.transactions_root),
        "receiptsRoot": data(header.receipts_root),
        "logsBloom": data(header.logs_bloom),
        "difficulty": quantity(header.difficulty),
        "number": quantity(header.number),
        "gasLimit": quantity(header.gas_limit),
        "gasUsed": quantity(header.gas_used),
        "timestamp": quantity(header.timestamp),
        "extraData": data(header.extra_data),
        "mixHash": data(header.mix_hash),
        "nonce": data(header.nonce),
        "baseFeePerGas": quantity(header.base_fee_per_gas),
    }


def block_view(header: Header, size: int, transactions: list[Any]) -> View:
    """A block in JSON form. `size` is the length of its RLP. `transactions` are hashes, or in JSON form."""
    view = header_view(header)
    view["size"] = quantity(size)
    view["transactions"] = transactions
    view["uncles"] = []
    return view


def transaction_view(transaction: Transaction, header: Header | None = None, index: int = 0) -> View:
    """A transaction in JSON form. `header` and `index` give its block and position. A pending one has no `header`."""
    price = transaction.effective_gas_price(header.base_fee_per_gas) if header else transaction.max_fee_per_gas
    parity = transaction.signature[64]
    view: View = {
        "blockHash": data(header.hash) if header else None,
        "blockNumber": quantity(header.number) if header else None,
        "blockTimestamp": quantity(header.timestamp) if header else None,
        "transactionIndex": quantity(index) if header else None,
        "hash": data(transaction.hash),
        "type": quantity(transaction.type),
        "from": data(transaction.sender),
        "to": data(transaction.to) if transaction.to else None,
        "nonce": quantity(transaction.nonce),
        "value": quantity(transaction.value),
        "gas": quantity(transaction.gas_limit),
        "gasPrice": quantity(price),
        "input": data(transaction.data),
        "chainId": quantity(transaction.chain_id),
        "v": quantity(parity if transaction.type else 35 + 2 * transaction.chain_id + parity),
        "r": quantity(int.from_bytes(transaction.signature[:32], "big")),
        "s": quantity(int.from_bytes(transaction.signature[32:64], "big")),
    }
    if transaction.type:
        view["yParity"] = quantity(parity)
        view["accessList"] = [
            {"address": data(address), "storageKeys": [data(slot) for slot in slots]}
            for address, slots in transaction.access_list
        ]
    if transaction.type == 2:
        view["maxFeePerGas"] = quantity(transaction.max_fee_per_gas)
        view["maxPriorityFeePerGas"] = quantity(transaction.max_priority_fee_per_gas)
    return view


def receipt_view(chain: Reader, loaded: LoadedBlock, index: int) -> View:
    """The receipt of transaction `index` of a block. `chain` has the reason why a failed one's EVM code stopped."""
    header = loaded.header
    transaction = loaded.transactions.at(index)
    receipt = loaded.receipts.at(index)
    view: View = {
        "transactionHash": data(transaction.hash),
        "transactionIndex": quantity(index),
        "blockHash": data(header.hash),
        "blockNumber": quantity(header.number),
        "from": data(transaction.sender),
        "to": data(transaction.to) if transaction.to else None,
        "type": quantity(receipt.type),
        "status": quantity(int(receipt.succeeded)),
        "cumulativeGasUsed": quantity(receipt.cumulative_gas_used),
        "gasUsed": quantity(loaded.gas_used(index)),
        "effectiveGasPrice": quantity(transaction.effective_gas_price(header.base_fee_per_gas)),
        "contractAddress": None if transaction.to else data(created_address(transaction.sender, transaction.nonce)),
        "logsBloom": data(receipt.bloom),
        "logs": [
            log_view(log, header, transaction.hash, index, loaded.first_log[index] + position)
            for position, log in enumerate(receipt.event_logs)
        ],
    }
    if not receipt.succeeded and (reason := failure_of(State(chain, header.state_root), transaction.hash)):
        view["failureReason"] = reason
    return view


def log_view(log: EventLog, header: Header, transaction_hash: bytes, index: int, log_index: int) -> View:
    """An event log in JSON form.

    `index` is the position of the transaction in the block, and `log_index` is the position of the log in the block.
    `removed` is always false, because final blocks are never reverted.
    """
    return {
        "address": data(log.address),
        "topics": [data(topic) for topic in log.topics],
        "data": data(log.data),
        "blockNumber": quantity(header.number),
        "blockHash": data(header.hash),
        "blockTimestamp": quantity(header.timestamp),
        "transactionHash": data(transaction_hash),
        "transactionIndex": quantity(index),
        "logIndex": quantity(log_index),
        "removed": False,
    }


def certificate_view(certificate: Certificate) -> View:
    """A certificate as it is stored: its seals do not name their signers."""
    return {
        "height": quantity(certificate.height),
        "round": quantity(certificate.round),
        "blockHash": data(certificate.block_hash),
        "seals": [data(seal) for seal in certificate.seals],
    }


def syncing_view(progress: Syncing | None) -> View | bool:
    """The progress of syncing, or False if the node is not syncing."""
    if progress is None:
        return False
    return {
        "startingBlock": quantity(progress.starting),
        "currentBlock": quantity(progress.current),
        "highestBlock": quantity(progress.highest),
    }
