"""Methods about the node itself: `web3_`, `net_`, `admin_`, `txpool_`, `eth_chainId` and `eth_syncing`."""

from collections import Counter
from collections.abc import Callable, Iterator

from chain.address import with_checksum
from chain.hexes import data, quantity
from chain.state import State
from chain.transaction import Transaction
from merkle.keccak import keccak256
from node.rpc.definitions import JsonType, Param, rpc
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.params import ADDRESS, BOOLEAN, DATA, HASH, QUANTITY
from node.rpc.methods.common.results import PROGRESS, STRING, TRANSACTION, list_of, map_of, record
from node.rpc.methods.common.views import View, syncing_view, transaction_view
from node.rpc.working_memory import encoded
from serving.admission.pacing import Pace


class NodeMethods(MethodGroup):
    """Methods about this node: its identity, its network, and how far it has caught up."""

    @rpc("web3_clientVersion", result=STRING)
    def client_version(self) -> str:
        """Name and version of the node's software."""
        return self._node.client_version

    @rpc("web3_sha3", Param("data", DATA, "The data to hash."), result=HASH)
    def sha3(self, value: bytes) -> str:
        """The Keccak-256 hash of the data."""
        return data(keccak256(value))

    @rpc("net_version", result=STRING)
    def network_id(self) -> str:
        """The network id, in decimal; the same number as the chain id."""
        return str(self._chain.domain.chain_id)

    @rpc("net_listening", result=BOOLEAN)
    def listening(self) -> bool:
        """Always true: the node accepts connections from peers."""
        return True

    @rpc("net_peerCount", result=QUANTITY)
    def peer_count(self) -> str:
        """How many peers are connected."""
        return quantity(len(self._node.peers()))

    @rpc("eth_chainId", result=QUANTITY)
    def chain_id(self) -> str:
        """The chain id that transactions are signed for (EIP-155)."""
        return quantity(self._chain.domain.chain_id)

    @rpc("eth_syncing", result=JsonType({"oneOf": [{"const": False}, PROGRESS.schema]}))
    def syncing(self) -> View | bool:
        """The progress of syncing, or false if this node has reached the highest block that it knows of."""
        return syncing_view(self._node.syncing())


_NUMBER = JsonType({"type": "integer", "minimum": 0})
_CHAIN = record("chain", network=_NUMBER, genesis=HASH, head=HASH, height=_NUMBER)
_NODE = record("node", id=ADDRESS, name=STRING, moniker=STRING, protocols=record("protocols", psephos=_CHAIN))
_PEER = record("peer", id=ADDRESS, name=STRING, network=record("connection", remoteAddress=STRING))


class AdminMethods(MethodGroup):
    """Methods for the operator of a running node. They only read."""

    @rpc("admin_nodeInfo", result=_NODE)
    def node_info(self) -> View:
        """This node: its address, its software, its name, and the chain that it is on."""
        chain = self._chain
        network = {
            "network": chain.domain.chain_id,
            "genesis": data(chain.domain.genesis_hash),
            "head": data(chain.head.hash),
            "height": chain.head.number,
        }
        return {
            "id": data(self._node.address),
            "name": self._node.client_version,
            "moniker": self._node.name,
            "protocols": {"psephos": network},
        }

    @rpc("admin_peers", result=list_of(_PEER))
    def peers(self) -> list[View]:
        """The peers that are connected now, with their addresses, names and endpoints."""
        return [
            {"id": data(peer.address), "name": peer.name, "network": {"remoteAddress": peer.endpoint}}
            for peer in self._node.peers()
        ]


_BY_NONCE = map_of(TRANSACTION)
_BY_SENDER = map_of(_BY_NONCE)
_TEXTS = map_of(JsonType({"type": "object"}))
ClassifiedTransaction = tuple[str, Transaction]  # "pending" or "queued", and the transaction


class MempoolMethods(MethodGroup):
    """Waiting transactions: `pending` ones could be in the next block, `queued` ones wait for an earlier nonce."""

    @rpc("txpool_status", result=record("counts", pending=QUANTITY, queued=QUANTITY))
    def status(self) -> View:
        """The number of transactions in the mempool."""
        counts = Counter(group for group, _ in self._classify_transactions())
        return {"pending": quantity(counts["pending"]), "queued": quantity(counts["queued"])}

    @rpc("txpool_content", result=record("content", pending=_BY_SENDER, queued=_BY_SENDER))
    async def content(self) -> View:
        """All waiting transactions, by sender (in the mixed case of EIP-55, as in geth) and nonce."""
        return await self._by_sender(transaction_view)

    @rpc(
        "txpool_contentFrom",
        Param("address", ADDRESS, "The sender."),
        result=record("content", pending=_BY_NONCE, queued=_BY_NONCE),
    )
    def content_from(self, address: bytes) -> View:
        """The waiting transactions of one sender, by nonce."""
        content: View = {"pending": {}, "queued": {}}
        for group, transaction in self._classify_transactions():
            if transaction.sender == address:
                content[group][str(transaction.nonce)] = encoded(transaction_view(transaction))
        return content

    @rpc("txpool_inspect", result=record("texts", pending=_TEXTS, queued=_TEXTS))
    async def inspect(self) -> View:
        """One line of text about each waiting transaction, by sender and nonce, in geth's format."""
        return await self._by_sender(_summary)

    async def _by_sender(self, show: Callable[[Transaction], object]) -> View:
        pace = Pace()
        content: View = {"pending": {}, "queued": {}}
        for group, transaction in self._classify_transactions():
            of_sender = content[group].setdefault(with_checksum(transaction.sender), {})
            of_sender[str(transaction.nonce)] = encoded(show(transaction))
            await pace.yield_to_loop()
        return content

    def _classify_transactions(self) -> Iterator[ClassifiedTransaction]:
        """Yield each transaction with its group. Iterates over a copy, since the mempool may change between items."""
        chain = self._chain
        mempool = self._node.mempool
        state = State(chain, chain.head.state_root)
        next_nonces: dict[bytes, int] = {}
        for transaction in list(mempool):
            sender = transaction.sender
            if sender not in next_nonces:
                next_nonces[sender] = mempool.pending_nonce(sender, state.nonce(sender))
            yield "pending" if transaction.nonce < next_nonces[sender] else "queued", transaction


def _summary(transaction: Transaction) -> str:
    to = with_checksum(transaction.to) if transaction.to else "contract creation"
    return f"{to}: {transaction.value} wei + {transaction.gas_limit} gas × {transaction.max_fee_per_gas} wei"
