"""Verifies publications: proofs that the hash of a Psephos block was written to a public chain.

The check works offline. Afterwards, the reader only has to look up the public block, at any explorer or node of
its chain, and compare the block's hash.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from chain.domain import Domain
from chain.hexes import data
from chain.transaction import Transaction, decode_transaction
from light.checking.identifiers import JSON_SAFE_MAX
from light.checking.receipt import InvalidReceipt, checking
from light.checking.receipt_check import Step
from light.checking.strictjson import Fields, loads
from merkle import patricia, rlp
from merkle.keccak import keccak256
from serving.text.plural import counted

FORMAT = "psephos-publication"
DOCUMENT_BYTES_MAX = 1 << 20
PROOF_NODES_MAX = 16
LATE_S_MAX = 2 * 86_400  # the longest accepted publication delay; a block published later could be a backdated forgery
_MAGIC = b"psephos\x01"
_STATEMENT_BYTES = 88
# Positions of the fields in a block header. All Ethereum-compatible chains share them (yellow paper, 4.3; EIP-1559).
_TRANSACTIONS_ROOT = 4
_NUMBER = 8
_TIMESTAMP = 11
_BASE_FEE = 15
_FIELDS_MIN = 15

NETWORKS = {  # chain id → (name used in API responses, URL of a block explorer)
    1: ("ethereum", "https://etherscan.io/block/"),
    10: ("optimism", "https://optimistic.etherscan.io/block/"),
    56: ("bsc", "https://bscscan.com/block/"),
    100: ("gnosis", "https://gnosisscan.io/block/"),
    137: ("polygon", "https://polygonscan.com/block/"),
    8453: ("base", "https://basescan.org/block/"),
    42161: ("arbitrum", "https://arbiscan.io/block/"),
    80002: ("polygon-amoy", "https://amoy.polygonscan.com/block/"),
    11155111: ("sepolia", "https://sepolia.etherscan.io/block/"),
}


class BlockName(NamedTuple):
    """Names one final block of one network: chain id, hash of block 0, height, and the block's hash."""

    chain_id: int
    genesis_hash: bytes
    height: int
    block_hash: bytes

    def encoded(self) -> bytes:
        """Calldata: magic (8 bytes) ‖ chain id (8) ‖ genesis hash (32) ‖ height (8) ‖ block hash (32)."""
        height = self.height.to_bytes(8, "big")
        return _MAGIC + self.chain_id.to_bytes(8, "big") + self.genesis_hash + height + self.block_hash


def decode_block_name(calldata: bytes) -> BlockName:
    """Decode a BlockName from a transaction's calldata. Raises ValueError."""
    if len(calldata) != _STATEMENT_BYTES or not calldata.startswith(_MAGIC):
        raise ValueError("the public transaction does not refer to a block of a Psephos network")
    chain_id = int.from_bytes(calldata[8:16], "big")
    height = int.from_bytes(calldata[48:56], "big")
    return BlockName(chain_id, calldata[16:48], height, calldata[56:])


def network_name(chain_id: int) -> str:
    """The name that API responses use for a public chain, such as "polygon". Unknown chains get "chain-ID"."""
    return NETWORKS.get(chain_id, (f"chain-{chain_id}", ""))[0]


@dataclass(frozen=True, slots=True)
class Publication:
    """Evidence of a transaction in a public block.

    `network` is the public chain's id, and `header` is the RLP-encoded block header.
    `proof` holds the trie nodes on the path from the header's transactions root to the transaction at `index`.
    `gas_used` is reported by the public chain's nodes, and is not proven.
    """

    network: int
    header: bytes
    index: int
    proof: tuple[bytes, ...]
    gas_used: int


def parse_publication(document: bytes) -> Publication:
    """Read a document. Raises InvalidReceipt if it is malformed."""
    with checking("reading the publication"):
        fields = Fields(loads(document, bytes_max=DOCUMENT_BYTES_MAX), "the document")
        fields.format(FORMAT, version=1)
        publication = Publication(
            fields.integer("network", 1, JSON_SAFE_MAX),
            fields.data("header"),
            fields.integer("index", 0, 1 << 32),
            fields.data_list("proof", 1, PROOF_NODES_MAX),
            fields.integer("gas_used", 0, JSON_SAFE_MAX),
        )
        fields.end()
    return publication


def publication_document(publication: Publication) -> dict[str, Any]:
    """The JSON object that `parse_publication` reads."""
    return {
        "format": FORMAT,
        "version": 1,
        "network": publication.network,
        "header": data(publication.header),
        "index": publication.index,
        "proof": [data(node) for node in publication.proof],
        "gas_used": publication.gas_used,
    }


@dataclass(frozen=True, slots=True)
class Published:
    """The facts that a publication proves, provided that the public block `block_number` has the hash `block_hash`.

    `timestamp` is in seconds since 1970. `gas_price` is in wei per unit of gas.
    """

    named: BlockName
    network: int
    sender: bytes
    transaction_hash: bytes
    block_hash: bytes
    block_number: int
    timestamp: int
    gas_price: int
    gas_used: int

    def steps(self, made_at: int) -> Iterator[Step]:
        """Yield the verification steps that link the Psephos block to the public block. Raises InvalidReceipt.

        `made_at` is the Psephos block's timestamp, and must be close to the time of publication. A quorum could forge
        an old block, but could not backdate its publication.
        """
        name, explorer = NETWORKS.get(self.network, (network_name(self.network), ""))
        late_s = self.timestamp - made_at
        if not -LATE_S_MAX <= late_s <= LATE_S_MAX:
            hours = f"{abs(late_s) // 3600} hours {'after' if late_s > 0 else 'before'}"
            raise InvalidReceipt("the publication", f"it is dated {hours} the Psephos block; the limit is 48 hours")
        yield Step(
            f"Account {data(self.sender)} wrote the Psephos block's hash into block {self.block_number} of {name}, "
            f"{counted(max(late_s, 0) // 60, 'minute')} after the Psephos block was created.",
            (("our block", data(self.named.block_hash)), ("public transaction", data(self.transaction_hash))),
        )
        where = f"{explorer}{self.block_number}" if explorer else f"ask any node of {name}"
        public = data(self.block_hash)
        yield Step(f"Look up block {self.block_number} of {name}, which must have the hash {public}: {where}")


def check_publication(publication: Publication, trusted: Domain) -> Published:
    """Verify a publication, and return the facts that it proves. Raises InvalidReceipt.

    The published block must belong to the Psephos network that `trusted` identifies.
    """
    with checking("the publication"):
        header = rlp.decode(publication.header)
        if not isinstance(header, list) or len(header) < _FIELDS_MIN:
            raise ValueError("the public block's header is malformed")
        number = rlp.decode_int(header[_NUMBER])
        timestamp = rlp.decode_int(header[_TIMESTAMP])
        base_fee = rlp.decode_int(header[_BASE_FEE]) if len(header) > _BASE_FEE else 0
        transaction = _transaction(publication, header[_TRANSACTIONS_ROOT])
        named = decode_block_name(transaction.data)
        sender = transaction.sender
    if (named.chain_id, named.genesis_hash) != (trusted.chain_id or named.chain_id, trusted.genesis_hash):
        raise InvalidReceipt("the publication", "it names a block of another network")
    return Published(
        named,
        publication.network,
        sender,
        transaction.hash,
        keccak256(publication.header),
        number,
        timestamp,
        transaction.effective_gas_price(base_fee),
        publication.gas_used,
    )


def _transaction(publication: Publication, root: rlp.Decoded) -> Transaction:
    """The transaction that the proof leads to. Raises ValueError or InvalidTransaction."""
    if not isinstance(root, bytes) or len(root) != 32:
        raise ValueError("the public block's header is malformed")
    raw = patricia.verify(root, rlp.encode(rlp.encode_int(publication.index)), publication.proof)
    if raw is None:
        raise ValueError("the public block has no such transaction")
    transaction = decode_transaction(raw)
    if transaction.chain_id != publication.network:
        raise ValueError(f"the public transaction has chain id {transaction.chain_id}, not {publication.network}")
    return transaction
