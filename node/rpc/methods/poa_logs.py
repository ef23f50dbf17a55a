"""`poa_` methods that serve the RFC 6962 logs of ballots and anchors, and the changes of the validator set.

With `eth_getProof`, these methods suffice to verify receipts and to monitor the logs. The caller chooses the block.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from chain.block import Header
from chain.contracts import anchors, flatlog
from chain.contracts.elections import records, storage, voters
from chain.errors import short_repr
from chain.hexes import data, quantity
from chain.state import State
from merkle.log import consistency_proof, inclusion_proof
from node.rpc.definitions import BadValue, JsonType, Param, optional, rpc
from node.rpc.jsonrpc import SERVER_ERROR, RpcError
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.params import BLOCK, COUNT, DATA, HASH, LATEST, QUANTITY, BlockRef, array_of
from node.rpc.methods.common.results import CERTIFICATE, STRING, list_of, nullable, record
from node.rpc.methods.common.views import View, certificate_view
from node.rpc.working_memory import hold

LEAVES_MAX = 1_024
IDS_MAX = 1_024
LEAVES_BYTES_MAX = 4 << 20
CHANGES_MAX = 256
_VIEW_BYTES = 400  # the memory of a leaf's view, beside its hex digits
ANCHORS_NAME: Final = "anchors"


def _log(value: object) -> int | None:
    """Parse the name of a log. Returns an election's id, or None for the log of anchors."""
    if value == ANCHORS_NAME:
        return None
    try:
        return int(COUNT.parse(value) if isinstance(value, int) else QUANTITY.parse(value))
    except ValueError as error:
        raise BadValue(f"{error}; expected '{ANCHORS_NAME}' or an election's id, not {short_repr(value)}") from None


_LOG_KIND = JsonType({"anyOf": [{"const": ANCHORS_NAME}, QUANTITY.schema, {"type": "integer", "minimum": 0}]}, _log)
_LOG = Param("log", _LOG_KIND, "The log: 'anchors', or the id of an election.")
_BLOCK = optional("block", BLOCK, "Read the state after this block; by default, after the head.", LATEST)

_HEAD = record("log head", log=STRING, size=QUANTITY, root=HASH, blockNumber=QUANTITY, blockHash=HASH)
_INCLUSION = record("inclusion proof", index=QUANTITY, size=QUANTITY, leafHash=HASH, proof=list_of(HASH))
_CONSISTENCY = record("consistency proof", **{"from": QUANTITY, "to": QUANTITY}, proof=list_of(HASH))
_LEAF = record("leaf", index=QUANTITY, blockNumber=QUANTITY, leaf=DATA)
_CHANGE = record("change of the validators", header=DATA, certificate=CERTIFICATE, validators=list_of(DATA))


@dataclass(frozen=True, slots=True)
class OpenLog:
    """A Merkle log as it was at one block.

    `number` identifies the log in the database. `leaf(index)` returns a leaf's block number and its data. `find(id)`
    returns the index of the entry with a batch id, or of a voter's ballot that counts.
    """

    number: int
    size: int
    root: bytes
    header: Header
    state: State
    leaf: Callable[[int], tuple[int, bytes]]
    find: Callable[[bytes], int | None]


class ProofMethods(MethodGroup):
    """Methods that read a Merkle log as it was at a given block. Leaves that were added later cannot be requested."""

    @rpc("poa_getLog", _LOG, _BLOCK, result=_HEAD)
    def head(self, election_id: int | None, ref: BlockRef) -> View:
        """The size and Merkle root of a log at a given block. Both can be verified with `eth_getProof`."""
        log = self._open(election_id, ref)
        return {
            "log": ANCHORS_NAME if election_id is None else quantity(election_id),
            "size": quantity(log.size),
            "root": data(log.root),
            "blockNumber": quantity(log.header.number),
            "blockHash": data(log.header.hash),
        }

    @rpc(
        "poa_getLogProof",
        _LOG,
        Param("index", COUNT, "The leaf's index."),
        optional("size", COUNT, "The log size that the proof refers to; by default, the size after `block`."),
        _BLOCK,
        result=_INCLUSION,
    )
    def inclusion(self, election_id: int | None, index: int, size: int | None, ref: BlockRef) -> View:
        """The proof that a leaf is in a log of the given size (RFC 9162, 2.1.3)."""
        log = self._open(election_id, ref)
        size = _bounded("size", log.size if size is None else size, log.size)
        if index >= size:
            raise RpcError(SERVER_ERROR, f"leaf {index} is not in a log of {size} leaves")
        get_node = flatlog.node_reader(log.state, log.number)
        return {
            "index": quantity(index),
            "size": quantity(size),
            "leafHash": data(get_node(0, index)),
            "proof": [data(part) for part in inclusion_proof(index, size, get_node)],
        }

    @rpc(
        "poa_getLogConsistency",
        _LOG,
        Param("from", COUNT, "The old size."),
        optional("to", COUNT, "The new size; by default, the log's size after `block`."),
        _BLOCK,
        result=_CONSISTENCY,
    )
    def consistency(self, election_id: int | None, old_size: int, new_size: int | None, ref: BlockRef) -> View:
        """The proof that the log at its old size is a prefix of the log at its new size (RFC 9162, 2.1.4)."""
        log = self._open(election_id, ref)
        new_size = _bounded("to", log.size if new_size is None else new_size, log.size)
        _bounded("from", old_size, new_size)
        proof = consistency_proof(old_size, new_size, flatlog.node_reader(log.state, log.number))
        return {"from": quantity(old_size), "to": quantity(new_size), "proof": [data(part) for part in proof]}

    @rpc(
        "poa_getLogLeaves",
        _LOG,
        Param("from", COUNT, "The first leaf."),
        Param("count", COUNT, "The maximum number of leaves to return."),
        _BLOCK,
        result=list_of(_LEAF),
    )
    async def leaves(self, election_id: int | None, first: int, count: int, ref: BlockRef) -> list[View]:
        """One page of a log's leaves, with their data. For the next page, start after the last index returned."""
        log = self._open(election_id, ref)
        _bounded("from", first, log.size)
        page: list[View] = []
        bytes_count = 0
        async with self._blocks.turns.take(immediate=True) as turn:
            for index in range(first, min(log.size, first + min(count, LEAVES_MAX))):
                number, leaf = log.leaf(index)
                bytes_count += len(leaf)
                if page and bytes_count > LEAVES_BYTES_MAX:
                    break
                page.append({"index": quantity(index), "blockNumber": quantity(number), "leaf": data(leaf)})
                hold(_VIEW_BYTES + 2 * len(leaf))
                await turn.yield_to_loop()
        return page

    @rpc(
        "poa_getLogIndexes",
        _LOG,
        Param("ids", array_of(HASH, IDS_MAX), "Nullifiers for an election's log; batch ids for the log of anchors."),
        _BLOCK,
        result=list_of(nullable(QUANTITY)),
    )
    async def indexes(self, election_id: int | None, ids: list[bytes], ref: BlockRef) -> list[str | None]:
        """The indexes of entries in a log, in the order of the given ids; null for ids that are not in the log.

        If a voter has several ballots in the log, this is the index of the last one, which counts.
        """
        found = await self._blocks.turns.map(self._open(election_id, ref).find, ids, immediate=True)
        return [None if index is None else quantity(index) for index in found]

    @rpc(
        "poa_getValidatorChanges",
        Param("from", COUNT, "The first height."),
        optional("block", BLOCK, "The last block; by default, the head.", LATEST),
        result=list_of(_CHANGE),
    )
    async def validator_changes(self, first: int, ref: BlockRef) -> list[View]:
        """Blocks that change the validator set, each with the new set. For more, start after the last one returned."""
        last = self._blocks.known_header(ref).number
        _bounded("from", first, last + 1)
        heights = self._chain.validator_changes(max(first, 1), last)[:CHANGES_MAX]
        return await self._blocks.turns.map(self._change, heights, immediate=True)

    def _change(self, height: int) -> View:
        header = self._blocks.known_header(BlockRef(height=height))
        certificate = self._chain.certificate(height)
        if certificate is None:
            raise RpcError(SERVER_ERROR, f"the certificate of block {height} is not kept")
        return {
            "header": data(header.encoded),
            "certificate": certificate_view(certificate),
            "validators": [data(address) for address in self._chain.validators(height + 1)],
        }

    def _open(self, election_id: int | None, ref: BlockRef) -> OpenLog:
        header = self._blocks.state_header(ref)
        state = State(self._chain, header.state_root)
        domain = self._chain.domain
        if election_id is None:
            size, root = anchors.read_log(state)

            def anchor(index: int) -> tuple[int, bytes]:
                _, batch_id, merkle_root, count, algorithm, number = anchors.anchor_at(state, index)
                return number, anchors.leaf(domain, batch_id, merkle_root, count, algorithm.encode())

            find = partial(flatlog.index_of, state, flatlog.ANCHORS_LOG, size=size)
            return OpenLog(flatlog.ANCHORS_LOG, size, root, header, state, anchor, find)
        election = storage.read_election(state, election_id)
        if election is None:
            raise RpcError(SERVER_ERROR, f"there is no election {election_id} as of block {header.number}")

        def ballot(index: int) -> tuple[int, bytes]:
            ballot = records.ballot_at(state, election, index)
            packed = records.pack_record(*ballot.record)
            return ballot.block_number, records.leaf(domain, election.id, packed)

        size, root = storage.read_log(state, election.id)
        return OpenLog(election.number, size, root, header, state, ballot, partial(voters.index_of, state, election))


def _bounded(name: str, value: int, most: int) -> int:
    if value > most:
        raise RpcError(SERVER_ERROR, f"'{name}' is {value}, but may be at most {most} here")
    return value
