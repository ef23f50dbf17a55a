"""JSON schemas of the methods' results, for the OpenRPC document."""

from typing import Final

from node.rpc.definitions import JsonSchema, JsonType
from node.rpc.methods.common.params import ADDRESS, BOOLEAN, DATA, HASH, QUANTITY

STRING: Final = JsonType({"type": "string"})


def nullable(kind: JsonType) -> JsonType:
    """A value of `kind`, or null."""
    return JsonType({"oneOf": [kind.schema, {"type": "null"}]})


def list_of(kind: JsonType) -> JsonType:
    """An array of values of `kind`."""
    return JsonType({"type": "array", "items": kind.schema})


def map_of(kind: JsonType) -> JsonType:
    """An object with any keys, whose values are of `kind`."""
    return JsonType({"type": "object", "additionalProperties": kind.schema})


def record(title: str, **fields: JsonType) -> JsonType:
    """An object that has all these fields."""
    properties: JsonSchema = {name: kind.schema for name, kind in fields.items()}
    return JsonType({"type": "object", "title": title, "required": list(fields), "properties": properties})


HASHES: Final = list_of(HASH)
EVENT_LOG: Final = record(
    "event log",
    address=ADDRESS,
    topics=HASHES,
    data=DATA,
    blockNumber=QUANTITY,
    blockHash=HASH,
    blockTimestamp=QUANTITY,
    transactionHash=HASH,
    transactionIndex=QUANTITY,
    logIndex=QUANTITY,
    removed=BOOLEAN,
)
TRANSACTION: Final = record(
    "transaction",
    blockHash=nullable(HASH),
    blockNumber=nullable(QUANTITY),
    blockTimestamp=nullable(QUANTITY),
    transactionIndex=nullable(QUANTITY),
    hash=HASH,
    type=QUANTITY,
    **{"from": ADDRESS},
    to=nullable(ADDRESS),
    nonce=QUANTITY,
    value=QUANTITY,
    gas=QUANTITY,
    gasPrice=QUANTITY,
    input=DATA,
    chainId=QUANTITY,
    v=QUANTITY,
    r=QUANTITY,
    s=QUANTITY,
)
RECEIPT: Final = record(
    "receipt",
    transactionHash=HASH,
    transactionIndex=QUANTITY,
    blockHash=HASH,
    blockNumber=QUANTITY,
    **{"from": ADDRESS},
    to=nullable(ADDRESS),
    type=QUANTITY,
    status=QUANTITY,
    cumulativeGasUsed=QUANTITY,
    gasUsed=QUANTITY,
    effectiveGasPrice=QUANTITY,
    contractAddress=nullable(ADDRESS),
    logsBloom=DATA,
    logs=list_of(EVENT_LOG),
)
HEADER_FIELDS: Final = {
    "hash": nullable(HASH),
    "parentHash": HASH,
    "sha3Uncles": HASH,
    "miner": nullable(ADDRESS),
    "stateRoot": HASH,
    "transactionsRoot": HASH,
    "receiptsRoot": HASH,
    "logsBloom": DATA,
    "difficulty": QUANTITY,
    "number": QUANTITY,
    "gasLimit": QUANTITY,
    "gasUsed": QUANTITY,
    "timestamp": QUANTITY,
    "extraData": DATA,
    "mixHash": HASH,
    "nonce": nullable(DATA),
    "baseFeePerGas": QUANTITY,
}
BLOCK_VIEW: Final = record(
    "block",
    **HEADER_FIELDS,
    size=QUANTITY,
    transactions=JsonType({"type": "array", "items": {"oneOf": [HASH.schema, TRANSACTION.schema]}}),
    uncles=HASHES,
)
CERTIFICATE: Final = record("certificate", height=QUANTITY, round=QUANTITY, blockHash=HASH, seals=list_of(DATA))
PROGRESS: Final = record("progress", startingBlock=QUANTITY, currentBlock=QUANTITY, highestBlock=QUANTITY)
