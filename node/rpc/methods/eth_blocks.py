"""Methods that read blocks, their transactions and their receipts, as JSON or in their consensus encodings."""

import time

from orjson import Fragment

from chain.execution import build_block
from chain.hexes import data, quantity
from node.rpc.definitions import Param, optional, rpc
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.loaded_block import LoadedBlock, encode_block
from node.rpc.methods.common.params import BLOCK, BLOCK_NUMBER, BOOLEAN, DATA, HASH, INDEX, QUANTITY, BlockRef
from node.rpc.methods.common.results import BLOCK_VIEW, RECEIPT, TRANSACTION, list_of, nullable
from node.rpc.methods.common.views import View, block_view, receipt_view, transaction_view
from node.rpc.working_memory import encoded

_BLOCK = Param("block", BLOCK, "The block.")
_NUMBER = Param("block", BLOCK_NUMBER, "The block's height, or a tag.")
_HASH = Param("blockHash", HASH, "The block's hash.")
_TRANSACTION = Param("transactionHash", HASH, "The transaction's hash.")
_INDEX = Param("index", INDEX, "Position in the block, from 0.")
_FULL = optional("full", BOOLEAN, "Whether to return whole transactions, not only hashes.", False)


class BlockMethods(MethodGroup):
    """Methods that return final blocks, their transactions and their receipts."""

    @rpc("eth_blockNumber", result=QUANTITY)
    def block_number(self) -> str:
        """The height of the last final block."""
        return quantity(self._chain.head.number)

    @rpc("eth_getBlockByNumber", _NUMBER, _FULL, result=nullable(BLOCK_VIEW))
    async def block(self, ref: BlockRef, full: bool) -> View | None:
        """The block at a height; for `pending`, the empty block that this node would build on the head now."""
        if ref.tag == "pending":
            return self._pending_block()
        height = self._blocks.height_of(ref)
        if height is None:
            return None
        if not full:
            loaded = await self._blocks.load(height, LoadedBlock.needs_of_hashes)
            return block_view(loaded.header, loaded.size, [data(loaded.hashes.at(index)) for index in loaded.indexes])
        async with self._blocks.whole(height, LoadedBlock.needs_of_transactions) as loaded:
            views = await self._blocks.turns.map(
                lambda index: encoded(transaction_view(loaded.transactions.at(index), loaded.header, index)),
                loaded.indexes,
            )
        return block_view(loaded.header, loaded.size, views)

    @rpc("eth_getBlockByHash", _HASH, _FULL, result=nullable(BLOCK_VIEW))
    async def block_by_hash(self, block_hash: bytes, full: bool) -> View | None:
        """The block with this hash."""
        return await self.block(BlockRef(hash=block_hash), full)

    def _pending_block(self) -> View:
        chain = self._chain
        built = build_block(
            chain,
            chain.head,
            [],
            miner=self._node.address,
            timestamp=max(int(time.time()), chain.head.timestamp),
            genesis=chain.genesis,
            domain=chain.domain,
        )
        header = built.executed.block.header
        size = len(encode_block(header.encoded, []))
        return block_view(header, size, []) | {"hash": None, "nonce": None, "miner": None}

    @rpc("eth_getBlockTransactionCountByNumber", _NUMBER, result=nullable(QUANTITY))
    async def transaction_count(self, ref: BlockRef) -> str | None:
        """The number of transactions in the block at this height."""
        if ref.tag == "pending":
            return quantity(0)
        height = self._blocks.height_of(ref)
        return None if height is None else quantity(len((await self._blocks.load(height)).indexes))

    @rpc("eth_getBlockTransactionCountByHash", _HASH, result=nullable(QUANTITY))
    async def transaction_count_by_hash(self, block_hash: bytes) -> str | None:
        """The number of transactions in the block with this hash."""
        return await self.transaction_count(BlockRef(hash=block_hash))

    @rpc("eth_getUncleCountByBlockNumber", _NUMBER, result=nullable(QUANTITY))
    def uncle_count_by_number(self, ref: BlockRef) -> str | None:
        """The number of uncles of the block at this height: always 0, since blocks here are final."""
        return None if self._blocks.height_of(ref) is None else quantity(0)

    @rpc("eth_getUncleCountByBlockHash", _HASH, result=nullable(QUANTITY))
    def uncle_count_by_hash(self, block_hash: bytes) -> str | None:
        """The number of uncles of the block with this hash: always 0, since blocks here are final."""
        return None if self._blocks.height_of(BlockRef(hash=block_hash)) is None else quantity(0)

    @rpc("eth_getUncleByBlockNumberAndIndex", _NUMBER, _INDEX, result=nullable(BLOCK_VIEW))
    def uncle_by_number(self, ref: BlockRef, index: int) -> None:
        """An uncle of the block at a height: always null."""

    @rpc("eth_getUncleByBlockHashAndIndex", _HASH, _INDEX, result=nullable(BLOCK_VIEW))
    def uncle_by_hash(self, block_hash: bytes, index: int) -> None:
        """An uncle of the block with this hash: always null."""

    @rpc("eth_getTransactionByHash", _TRANSACTION, result=nullable(TRANSACTION))
    async def transaction_by_hash(self, transaction_hash: bytes) -> View | None:
        """The transaction with this hash, whether it is in a final block or still in this node's mempool."""
        place = self._blocks.locate(transaction_hash)
        if place is not None:
            return await self.transaction_at(BlockRef(height=place[0]), place[1])
        waiting = self._node.mempool.get(transaction_hash)
        return None if waiting is None else transaction_view(waiting)

    @rpc("eth_getTransactionByBlockHashAndIndex", _HASH, _INDEX, result=nullable(TRANSACTION))
    async def transaction_by_block_hash(self, block_hash: bytes, index: int) -> View | None:
        """The transaction with this index in the block with this hash."""
        return await self.transaction_at(BlockRef(hash=block_hash), index)

    @rpc("eth_getTransactionByBlockNumberAndIndex", _NUMBER, _INDEX, result=nullable(TRANSACTION))
    async def transaction_at(self, ref: BlockRef, index: int) -> View | None:
        """The transaction with this index in the block at this height."""
        height = None if ref.tag == "pending" else self._blocks.height_of(ref)
        if height is None:
            return None
        loaded = await self._blocks.load(height, lambda loaded: loaded.needs_of_transactions(index))
        if index not in loaded.indexes:
            return None
        return transaction_view(loaded.transactions.at(index), loaded.header, index)

    @rpc("eth_getTransactionReceipt", _TRANSACTION, result=nullable(RECEIPT))
    async def receipt(self, transaction_hash: bytes) -> View | None:
        """The receipt of a final transaction."""
        place = self._blocks.locate(transaction_hash)
        if place is None:
            return None
        height, index = place
        loaded = await self._blocks.load(height, lambda loaded: loaded.needs_of_receipts(index))
        return receipt_view(self._chain, loaded, index)

    @rpc("eth_getBlockReceipts", _BLOCK, result=nullable(list_of(RECEIPT)))
    async def block_receipts(self, ref: BlockRef) -> list[Fragment] | None:
        """The receipts of all transactions of a block."""
        height = self._blocks.height_of(ref)
        if height is None:
            return None
        async with self._blocks.whole(height, LoadedBlock.needs_of_receipts) as loaded:
            return await self._blocks.turns.map(
                lambda index: encoded(receipt_view(self._chain, loaded, index)), loaded.indexes
            )


class RawMethods(MethodGroup):
    """Methods that return encodings exactly as they are hashed; null if the block or transaction does not exist."""

    @rpc("debug_getRawHeader", _BLOCK, result=nullable(DATA))
    def header(self, ref: BlockRef) -> str | None:
        """The RLP of a header; its Keccak-256 is the block's hash."""
        header = self._blocks.header(ref)
        return None if header is None else data(header.encoded)

    @rpc("debug_getRawBlock", _BLOCK, result=nullable(DATA))
    async def block(self, ref: BlockRef) -> str | None:
        """The RLP of a block: header, transactions and an empty list of uncles."""
        loaded = await self._load(ref)
        return None if loaded is None else data(encode_block(loaded.header.encoded, loaded.raws))

    @rpc("debug_getRawReceipts", _BLOCK, result=nullable(list_of(DATA)))
    def receipts(self, ref: BlockRef) -> list[str] | None:
        """A block's receipts, in the encoding from which the receipts root is computed."""
        height = self._blocks.height_of(ref)
        encoded = None if height is None else self._chain.encoded_receipts(height)
        return None if encoded is None else [data(receipt) for receipt in encoded]

    @rpc("debug_getRawTransaction", _TRANSACTION, result=nullable(DATA))
    async def transaction(self, transaction_hash: bytes) -> str | None:
        """The signed bytes of a final or pending transaction. The transaction hash is the Keccak-256 of these bytes."""
        place = self._blocks.locate(transaction_hash)
        if place is not None:
            return await self.transaction_at(BlockRef(height=place[0]), place[1])
        waiting = self._node.mempool.get(transaction_hash)
        return None if waiting is None else data(waiting.raw)

    @rpc("eth_getRawTransactionByHash", _TRANSACTION, result=nullable(DATA))
    async def transaction_by_hash(self, transaction_hash: bytes) -> str | None:
        """The signed bytes of a final or pending transaction."""
        return await self.transaction(transaction_hash)

    @rpc("eth_getRawTransactionByBlockHashAndIndex", _HASH, _INDEX, result=nullable(DATA))
    async def transaction_by_block_hash(self, block_hash: bytes, index: int) -> str | None:
        """The signed bytes of a transaction, selected by block hash and index in the block."""
        return await self.transaction_at(BlockRef(hash=block_hash), index)

    @rpc("eth_getRawTransactionByBlockNumberAndIndex", _NUMBER, _INDEX, result=nullable(DATA))
    async def transaction_at(self, ref: BlockRef, index: int) -> str | None:
        """The signed bytes of a transaction, selected by block height and index in the block."""
        loaded = await self._load(ref)
        return None if loaded is None or index not in loaded.indexes else data(loaded.raws[index])

    async def _load(self, ref: BlockRef) -> LoadedBlock | None:
        height = self._blocks.height_of(ref)
        return None if height is None else await self._blocks.load(height)
