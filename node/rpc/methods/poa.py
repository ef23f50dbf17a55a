"""The `poa_` methods that return validators, certificates, native contracts, this node's state, and encoded blocks."""

import time

from chain.contracts import members
from chain.contracts.registry import contracts_of
from chain.finality import sealers
from chain.hexes import data, quantity
from chain.rules import NEWEST
from chain.state import State
from node.monitoring.interfaces import NodePort, count_anchors
from node.rpc.definitions import JsonType, Param, optional, rpc
from node.rpc.jsonrpc import SERVER_ERROR, RpcError
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.params import ADDRESS, BLOCK, BOOLEAN, COUNT, DATA, HASH, LATEST, QUANTITY, BlockRef
from node.rpc.methods.common.results import CERTIFICATE, STRING, list_of, map_of, nullable, record
from node.rpc.methods.common.views import View, certificate_view, syncing_view
from node.rpc.working_memory import hold
from serving.admission.fairness import CLIENT, FairSlots
from serving.admission.pacing import Turns

TIGHT_PAGE_BYTES = 256 << 10  # while memory is tight, poa_getBlocks ends a page after this size, so as not to be shed

_VALIDATORS = record(
    "validators",
    height=QUANTITY,
    validators=list_of(ADDRESS),
    quorum=QUANTITY,
    next=list_of(ADDRESS),
    gateways=nullable(list_of(ADDRESS)),
)
_CERTIFICATE = record(
    "certificate",
    height=QUANTITY,
    round=QUANTITY,
    blockHash=HASH,
    seals=list_of(record("seal", validator=ADDRESS, signature=DATA)),
)
_ABI = JsonType({"type": "array", "title": "Solidity's JSON ABI", "items": {"type": "object"}})
_CONTRACTS = map_of(record("contract", address=ADDRESS, abi=_ABI))
_STATUS = record(
    "status",
    name=STRING,
    address=ADDRESS,
    clientVersion=STRING,
    chainId=QUANTITY,
    genesisHash=HASH,
    recoveries=list_of(record("recovery point", height=QUANTITY, timestamp=QUANTITY)),
    height=QUANTITY,
    blockHash=HASH,
    round=QUANTITY,
    blockTimeMs=QUANTITY,
    overdueMs=QUANTITY,
    slowWriteMs=QUANTITY,
    peers=list_of(
        record(
            "peer",
            address=ADDRESS,
            name=STRING,
            endpoint=STRING,
            height=nullable(QUANTITY),
            newestRules=QUANTITY,
            roundTripMs=nullable(QUANTITY),
            thinBytesPerS=QUANTITY,
        )
    ),
    peerCount=QUANTITY,
    bootnodes=list_of(record("bootnode", url=STRING, reachable=BOOLEAN)),
    mempool=QUANTITY,
    ballots=QUANTITY,
    anchors=QUANTITY,
    rules=record(
        "rules",
        version=QUANTITY,
        newest=QUANTITY,
        decided=nullable(record("upgrade", version=QUANTITY, height=QUANTITY)),
    ),
    syncing=JsonType({"oneOf": [{"const": False}, {"type": "object"}]}),
    validator=BOOLEAN,
)
_ENCODED_BLOCK = record(
    "encoded block",
    header=DATA,
    transactions=list_of(DATA),
    receipts=list_of(DATA),
    certificate=nullable(CERTIFICATE),
)


class PoaMethods(MethodGroup):
    """The `poa_` methods, which are specific to Psephos."""

    def __init__(self, node: NodePort, blocks: Blocks, limits: Limits) -> None:
        super().__init__(node, blocks, limits)
        self._waiting = FairSlots(limits.polls_waiting_max)
        self._turns = Turns()  # following the chain does not queue behind other reads

    @rpc(
        "poa_getValidators", optional("block", BLOCK, "The block; the head when left out.", LATEST), result=_VALIDATORS
    )
    def validators(self, ref: BlockRef) -> View:
        """The validators and quorum size at a block, and the validators and gateways for the next block.

        `gateways` is null if this node has pruned the block's state.
        """
        header = self._blocks.known_header(ref)
        is_kept = header.number >= self._chain.oldest_state
        gateways = members.gateways(State(self._chain, header.state_root)) if is_kept else None
        return {
            "height": quantity(header.number),
            "validators": [data(address) for address in self._chain.validators(header.number)],
            "quorum": quantity(self._chain.quorum(header.number)),
            "next": [data(address) for address in self._chain.validators(header.number + 1)],
            "gateways": None if gateways is None else [data(address) for address in gateways],
        }

    @rpc("poa_getCertificate", Param("block", BLOCK, "The block."), result=nullable(_CERTIFICATE))
    def certificate(self, ref: BlockRef) -> View | None:
        """A block's certificate: a quorum's seals from one round, which prove that it is final. Null for genesis."""
        certificate = self._chain.certificate(self._blocks.known_header(ref).number)
        if certificate is None:
            return None
        signers = sealers(certificate, self._chain.domain)
        seals = [
            {"validator": data(signer), "signature": data(seal)}
            for signer, seal in zip(signers, certificate.seals, strict=True)
        ]
        return certificate_view(certificate) | {"seals": seals}

    @rpc("poa_getContracts", result=_CONTRACTS)
    def contracts(self) -> View:
        """The address and ABI of each native contract in the current rules version, keyed by contract name."""
        return {
            contract.name: {"address": data(address), "abi": contract.abi.json}
            for address, contract in contracts_of(self._chain.rules.version).items()
        }

    @rpc("poa_status", result=_STATUS)
    def status(self) -> View:
        """A summary of this node's state. `blockTimeMs` is the fixed time between blocks, or 0 if there is none.

        `recoveries` are the recovery points in this node's genesis file. Their timestamps are in seconds.
        `overdueMs` is how long the next block has been due. `slowWriteMs` is the time of a slow write to the disk, and
        `thinBytesPerS` the rate of a link that has held up transfers. Both are 0 after a minute without one.
        """
        chain = self._chain
        head = self._chain.head
        peers = self._node.peers()
        consensus = self._node.consensus()
        return {
            "name": self._node.name,
            "address": data(self._node.address),
            "clientVersion": self._node.client_version,
            "chainId": quantity(chain.domain.chain_id),
            "genesisHash": data(chain.domain.genesis_hash),
            "recoveries": [
                {"height": quantity(point.height), "timestamp": quantity(point.timestamp)}
                for point in chain.domain.recoveries
            ],
            "height": quantity(head.number),
            "blockHash": data(head.hash),
            "round": quantity(consensus.round),
            "blockTimeMs": quantity(consensus.block_time_ms),
            "overdueMs": quantity(consensus.overdue_ms(time.monotonic_ns() // 1_000_000)),
            "slowWriteMs": quantity(round(1000 * self._node.slow_write_s())),
            "peers": [
                {
                    "address": data(peer.address),
                    "name": peer.name,
                    "endpoint": peer.endpoint,
                    "height": quantity(consensus.heads[peer.address]) if peer.address in consensus.heads else None,
                    "newestRules": quantity(peer.newest_rules),
                    "roundTripMs": None if peer.round_trip_ms is None else quantity(peer.round_trip_ms),
                    "thinBytesPerS": quantity(peer.saturated_bytes_per_s),
                }
                for peer in peers
            ],
            "peerCount": quantity(len(peers)),
            "bootnodes": [{"url": url, "reachable": is_up} for url, is_up in self._node.bootnodes().items()],
            "mempool": quantity(len(self._node.mempool)),
            "ballots": quantity(chain.ballots_count),
            "anchors": quantity(count_anchors(chain)),
            "rules": {
                "version": quantity(chain.rules.version),
                "newest": quantity(NEWEST),
                "decided": chain.upgrade and {name: quantity(value) for name, value in chain.upgrade._asdict().items()},
            },
            "syncing": syncing_view(self._node.syncing()),
            "validator": self._node.address in chain.validators(head.number + 1),
        }

    @rpc("poa_getCommitHeight", result=QUANTITY)
    def commit_height(self) -> str:
        """The highest height at which this validator may have signed a COMMIT: usually its head, or one more.

        A block can be final before this node has stored it. If a quorum of validators names at most h, no block above h
        was final when they were asked. A node refuses this call if it has no sign guard, or has lost it.
        """
        height = self._node.commit_height()
        if height is None:
            raise RpcError(SERVER_ERROR, "this node has no sign guard, or has lost it: ask the other validators")
        return quantity(height)

    @rpc(
        "poa_getBlocks",
        Param("fromHeight", COUNT, "The first height."),
        Param("count", COUNT, "The maximum number of blocks to return."),
        optional("waitMs", COUNT, "How long to wait, in milliseconds, for the first block to be final.", 0),
        result=list_of(_ENCODED_BLOCK),
    )
    async def encoded_blocks(self, first: int, count: int, wait_ms: int) -> list[View]:
        """Final blocks with receipts and certificates, in their consensus encodings. Set `waitMs` to long-poll."""
        if self._chain.head.number < first and wait_ms:
            await self._wait(first, min(wait_ms, self._limits.poll_wait_ms_max))
            await self._blocks.memory.wait_to_build()  # a new block wakes all polls at once
        blocks: list[View] = []
        size = 0
        stop = min(first + min(count, self._limits.poll_blocks_max), self._chain.head.number + 1)
        async with self._turns.take(immediate=True) as turn:
            for height in range(first, stop):
                view, view_bytes = self._encoded_block(height)
                size += view_bytes
                if blocks and size > self._limits.poll_bytes_max:
                    break
                blocks.append(view)
                if height == stop - 1 or (size > TIGHT_PAGE_BYTES and self._blocks.memory.is_tight):
                    break
                hold(2 * view_bytes)  # as hex digits
                await turn.yield_to_loop()
        return blocks

    async def _wait(self, height: int, wait_ms: int) -> None:
        client = CLIENT.get()
        if not self._waiting.take(client):
            return  # too many calls are already waiting, so answer immediately; the client can poll again
        try:
            await self._node.wait_for_height(height, wait_ms / 1000)
        finally:
            self._waiting.give_back(client)

    def _encoded_block(self, height: int) -> tuple[View, int]:
        block = self._chain.encoded_block(height)
        receipts = self._chain.encoded_receipts(height)
        if block is None or receipts is None:
            raise RpcError(SERVER_ERROR, f"block {height} is not kept")
        header, transactions = block
        certificate = self._chain.certificate(height)
        view = {
            "header": data(header),
            "transactions": [data(raw) for raw in transactions],
            "receipts": [data(receipt) for receipt in receipts],
            "certificate": None if certificate is None else certificate_view(certificate),
        }
        return view, len(header) + sum(map(len, transactions)) + sum(map(len, receipts))
