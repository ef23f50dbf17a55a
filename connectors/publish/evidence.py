"""Re-encodes a public chain's block from JSON-RPC into the original bytes that were hashed. Has no I/O.

The fields and their order come from the schemas in Ethereum's execution-apis, and from the EIPs that added them. Every
encoding is checked against the hashes in the block, so nothing here depends on an endpoint's honesty.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from light.checking.publication import Publication
from merkle import patricia, rlp
from merkle.keccak import keccak256

_LONDON = """parentHash sha3Uncles miner stateRoot transactionsRoot receiptsRoot logsBloom difficulty number gasLimit
    gasUsed timestamp extraData mixHash nonce baseFeePerGas"""
_NEWER = "withdrawalsRoot blobGasUsed excessBlobGas parentBeaconBlockRoot requestsHash blockAccessListHash slotNumber"
_HEADER = (*_LONDON.split(), *_NEWER.split())
_NUMBERS = "difficulty number gasLimit gasUsed timestamp baseFeePerGas blobGasUsed excessBlobGas slotNumber"
_HEADER_NUMBERS = frozenset(_NUMBERS.split())
_SIGNATURE = "yParity r s"
_TRANSACTIONS = {  # by type
    0x0: "nonce gasPrice gas to value input v r s",
    0x1: f"chainId nonce gasPrice gas to value input accessList {_SIGNATURE}",
    0x2: f"chainId nonce maxPriorityFeePerGas maxFeePerGas gas to value input accessList {_SIGNATURE}",
    0x3: "chainId nonce maxPriorityFeePerGas maxFeePerGas gas to value input accessList maxFeePerBlobGas "
    f"blobVersionedHashes {_SIGNATURE}",
    0x4: "chainId nonce maxPriorityFeePerGas maxFeePerGas gas to value input accessList authorizationList "
    f"{_SIGNATURE}",
    0x7E: "sourceHash from to mint value gas isSystemTx input",  # deposits of the OP stack
}
_BYTES = frozenset(("to", "from", "input", "sourceHash"))


class BadEvidence(ValueError):
    """An endpoint's response fails verification, or has fields that this version does not know."""


def encode_header(block: Mapping[str, Any]) -> bytes:
    """The RLP of a block's header. Raises BadEvidence if its hash differs from the block's `hash` field."""
    names = [name for name in _HEADER if block.get(name) is not None]
    encoded = rlp.encode([_number(block[name]) if name in _HEADER_NUMBERS else _data(block[name]) for name in names])
    if keccak256(encoded) != _data(block["hash"]):
        raise BadEvidence("the block's header has fields that this version of psephos does not know")
    return encoded


def encode_transaction(shown: Mapping[str, Any]) -> bytes:
    """Encode a JSON-RPC transaction as signed bytes. Raises BadEvidence for an unknown type or a hash mismatch."""
    kind = kind_of(shown)
    if kind not in _TRANSACTIONS:
        raise BadEvidence(f"this version of psephos does not know transactions of type {kind:#x}")
    body = rlp.encode([_encode_field(name, shown) for name in _TRANSACTIONS[kind].split()])
    encoded = bytes((kind,)) + body if kind else body
    if keccak256(encoded) != _data(shown["hash"]):
        raise BadEvidence(f"transaction {shown['hash']} of type {kind:#x} does not match its hash when re-encoded")
    return encoded


def kind_of(shown: Mapping[str, Any]) -> int:
    """The type of a transaction (EIP-2718)."""
    return int(shown.get("type") or "0x0", 16)


def make_publication(
    network: int, block: Mapping[str, Any], transactions: Sequence[bytes], wanted: bytes, gas_used: int
) -> Publication:
    """Build the proof that a public block contains the transaction whose hash is `wanted`.

    `transactions` holds the signed bytes of every transaction in the block's transactions trie. Raises BadEvidence.
    """
    header = encode_header(block)
    hashes = [keccak256(raw) for raw in transactions]
    if wanted not in hashes:
        raise BadEvidence("the block does not contain the transaction")
    keys = [rlp.encode(rlp.encode_int(index)) for index in range(len(transactions))]
    root, nodes = patricia.update(lambda _: None, patricia.EMPTY_ROOT, dict(zip(keys, transactions, strict=True)))
    if root != _data(block["transactionsRoot"]):
        raise BadEvidence("the root of the block's transactions is not the one in its header")
    index = hashes.index(wanted)
    return Publication(network, header, index, tuple(patricia.prove(nodes.get, root, keys[index])), gas_used)


def _encode_field(name: str, shown: Mapping[str, Any]) -> rlp.Item:
    value = shown.get(name)
    if name == "accessList":
        return [[_data(one["address"]), [_data(slot) for slot in one["storageKeys"]]] for one in value or ()]
    if name == "blobVersionedHashes":
        return [_data(one) for one in value or ()]
    if name == "authorizationList":
        return [
            [_number(one["chainId"]), _data(one["address"]), _number(one["nonce"]), *_signature(one)]
            for one in value or ()
        ]
    if name == "yParity" and value is None:
        value = shown.get("v")  # older nodes give the parity as `v`
    return _data(value) if name in _BYTES else _number(value)


def _signature(shown: Mapping[str, Any]) -> list[rlp.Item]:
    return [_number(shown.get(name)) for name in _SIGNATURE.split()]


def _data(value: Any) -> bytes:
    if value is None:
        return b""
    if not isinstance(value, str) or not value.startswith("0x"):
        raise BadEvidence(f"{str(value)[:80]!r} is not 0x-prefixed hex data")
    return bytes.fromhex(value[2:])


def _number(value: Any) -> bytes:
    return rlp.encode_int(int(value, 16) if isinstance(value, str) else int(value or 0))
