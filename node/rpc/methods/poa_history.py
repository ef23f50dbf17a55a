"""`poa_` methods that report on the past: proposers, seals, equivocations, blocks with transactions, and failures."""

from collections import Counter
from functools import partial

from chain.domain import Domain
from chain.evm.budget import failure_of
from chain.finality import ROUND_MAX, sealers
from chain.hexes import data, quantity
from chain.processing import revert_data_of
from light.following.traces import KINDS
from node.consensus.evidence import Evidence
from node.consensus.messages import SignedStatement
from node.p2p.connection import monotonic_ms
from node.rpc.definitions import JsonType, Param, optional, rpc
from node.rpc.jsonrpc import SERVER_ERROR, RpcError
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.params import ADDRESS, BLOCK_NUMBER, BOOLEAN, COUNT, DATA, HASH, LATEST, QUANTITY, BlockRef
from node.rpc.methods.common.results import STRING, list_of, map_of, nullable, record
from node.rpc.methods.common.views import View

FILLED_MAX = 100
_FAILURE = record("failure", reason=STRING, revertData=DATA, dropped=BOOLEAN)
_FIRST = Param("fromBlock", BLOCK_NUMBER, "The first block.")
_LAST = Param("toBlock", BLOCK_NUMBER, "The last block.")
_OF_VALIDATOR = record(
    "validator's part",
    validator=ADDRESS,
    proposals=QUANTITY,
    seals=QUANTITY,
    turns=QUANTITY,
)
_STATISTICS = record(
    "statistics",
    fromBlock=QUANTITY,
    toBlock=QUANTITY,
    blocks=QUANTITY,
    transactions=QUANTITY,
    rounds=map_of(QUANTITY),
    validators=list_of(_OF_VALIDATOR),
)
_STATEMENT = record(
    "statement", blockHash=nullable(HASH), preparedRound=nullable(QUANTITY), digest=HASH, signature=DATA
)
_EVIDENCE = record(
    "evidence",
    validator=ADDRESS,
    height=QUANTITY,
    round=QUANTITY,
    step=STRING,
    mayStemFromRecovery=BOOLEAN,
    first=_STATEMENT,
    second=_STATEMENT,
)
_INTEGER = JsonType({"type": "integer"})
_CONSENSUS = record(
    "consensus",
    height=QUANTITY,
    round=QUANTITY,
    step=STRING,
    proposer=ADDRESS,
    preparedRound=nullable(QUANTITY),
    validators=list_of(record("validator heard", address=ADDRESS, heardMsAgo=nullable(_INTEGER))),
    signs=BOOLEAN,
    guardLost=BOOLEAN,
    guardFloor=QUANTITY,
    deadlineMs=nullable(_INTEGER),
)
EVENT_FIELDS = {
    "timeMs": QUANTITY,
    "kind": JsonType({"type": "string", "enum": list(KINDS)}),
    "round": QUANTITY,
    "validator": ADDRESS,
    "blockHash": nullable(HASH),
}
_TRACE = record("trace", height=QUANTITY, events=list_of(record("event of consensus", **EVENT_FIELDS)))


class HistoryMethods(MethodGroup):
    """Methods that report on past consensus decisions and on the current state of consensus."""

    @rpc(
        "poa_getProposer",
        Param("height", COUNT, "The height, from 1 to the head's height plus 1."),
        optional("round", COUNT, "The round.", 0),
        result=ADDRESS,
    )
    def proposer(self, height: int, round_: int) -> str:
        """The proposer at a height and round."""
        if not 1 <= height <= self._chain.head.number + 1:
            at_most = self._chain.head.number + 1
            raise RpcError(SERVER_ERROR, f"no validators are known for height {height}: expected 1 to {at_most}")
        if round_ > ROUND_MAX:
            raise RpcError(SERVER_ERROR, f"round {round_} does not exist: the last is {ROUND_MAX}")
        return data(self._chain.proposer(height, round_))

    @rpc("poa_getStatistics", _FIRST, _LAST, result=_STATISTICS)
    async def statistics(self, first_ref: BlockRef, last_ref: BlockRef) -> View:
        """Each validator's blocks, seals and turns as round-0 proposer, and how many blocks each round decided.

        `seals` and `rounds` are counted in this node's own certificates. A node keeps the first quorum of seals that it
        gets, so `seals` differs from node to node, and does not measure a validator's work. `rounds` differs only if a
        block was sealed in two rounds. All nodes agree on the other figures.
        """
        span = self._blocks.span(first_ref, last_ref, self._limits.statistics_blocks_max, "statistics_blocks_max")
        proposals: Counter[bytes] = Counter()
        seals: Counter[bytes] = Counter()
        turns: Counter[bytes] = Counter()
        rounds: Counter[int] = Counter()
        transactions = 0
        async with self._blocks.turns.take() as turn:
            for height in span:
                header = self._blocks.header(BlockRef(height=height))
                encoded = self._chain.encoded_block(height)
                certificate = self._chain.certificate(height)
                if header is None or encoded is None or certificate is None:
                    continue  # genesis: nobody proposed it
                proposals[header.miner] += 1
                turns[self._chain.proposer(height, 0)] += 1
                seals.update(sealers(certificate, self._chain.domain))
                rounds[certificate.round] += 1
                transactions += len(encoded[1])
                await turn.yield_to_loop()
        known = sorted({*proposals, *seals, *turns})
        return {
            "fromBlock": quantity(span.start),
            "toBlock": quantity(span.stop - 1),
            "blocks": quantity(rounds.total()),
            "transactions": quantity(transactions),
            "rounds": {str(number): quantity(count) for number, count in sorted(rounds.items())},
            "validators": [
                {
                    "validator": data(address),
                    "proposals": quantity(proposals[address]),
                    "seals": quantity(seals[address]),
                    "turns": quantity(turns[address]),
                }
                for address in known
            ],
        }

    @rpc(
        "poa_getFilledHeights",
        Param("count", COUNT, f"How many heights to return; at most {FILLED_MAX} are."),
        optional("toBlock", BLOCK_NUMBER, "The last block; by default, the head.", LATEST),
        result=list_of(QUANTITY),
    )
    def filled_heights(self, count: int, last_ref: BlockRef) -> list[str]:
        """The heights of the newest blocks that have transactions, newest first. Empty blocks between cost nothing."""
        last = self._blocks.known_header(last_ref).number
        return [quantity(height) for height in self._chain.filled_heights(last, min(count, FILLED_MAX))]

    @rpc("poa_getFailure", Param("transactionHash", HASH, "A final or dropped transaction."), result=nullable(_FAILURE))
    def failure(self, transaction_hash: bytes) -> View | None:
        """Why a transaction failed: the EVM's reason for stopping, or up to 512 bytes of revert data.

        `dropped` is true if the transaction is in no block, and is among the last 1,000 that this node has dropped as
        a proposer since its start. Another validator may still include it; then its final outcome is returned.

        The result is null if the transaction is unknown, is pending, has succeeded, or has failed with neither.
        """
        if self._blocks.locate(transaction_hash) is None:
            why = None if transaction_hash in self._node.mempool else self._node.dropped.reason(transaction_hash)
            return None if why is None else {"reason": why, "revertData": "0x", "dropped": True}
        state = self._chain.state()
        reason = failure_of(state, transaction_hash)
        output = revert_data_of(state, transaction_hash)
        return {"reason": reason, "revertData": data(output), "dropped": False} if reason or output else None

    @rpc("poa_getEvidence", _FIRST, _LAST, result=list_of(_EVIDENCE))
    async def evidence(self, first_ref: BlockRef, last_ref: BlockRef) -> list[View]:
        """Equivocations that this node has seen: two different statements that one validator signed at one step.

        `mayStemFromRecovery` is true above a recovery point: an honest validator may have signed one in lost blocks.
        """
        span = self._blocks.span(first_ref, last_ref, self._limits.statistics_blocks_max, "statistics_blocks_max")
        # If the range ends at a tag such as `latest`, include the next height, which may already have equivocations.
        last = span.stop if last_ref.tag else span.stop - 1
        return await self._blocks.read_in_thread(partial(self._evidence, span.start, last))

    def _evidence(self, first: int, last: int) -> list[View]:
        return [_evidence_view(evidence, self._chain.domain) for evidence in self._chain.evidence(first, last)]

    @rpc(
        "poa_getTrace",
        Param("block", BLOCK_NUMBER, "A height, `latest`, or `pending` for the height in progress."),
        result=nullable(_TRACE),
    )
    def trace(self, ref: BlockRef) -> View | None:
        """This node's trace of consensus at a height. It is the node's own word, and adds no check of a signature.

        `kind` is `proposal`, `prepare`, `commit`, `roundChange`, `timeout` or `final`. `validator` sent the message, or
        is this node. `timeMs` is Unix time by this node's clock: when it first sent the message, took it from its
        inbox, or had the block on disk. A `timeout` has the round that ended, a `roundChange` the round that it asks
        for, and the hash of its sender's prepared block, if any.

        The result is null unless the height is in progress, or among the last 256 since the node's start. Of each
        validator, the first 16 and the newest 32 events of a height are kept.
        """
        pending = self._chain.head.number + 1
        height = pending if ref.tag == "pending" or ref.height == pending else self._blocks.height_of(ref)
        return None if height is None else self._node.trace.view(height)

    @rpc("poa_consensus", result=_CONSENSUS)
    def consensus(self) -> View:
        """This node's consensus state: height, round, step, sign guard, and when it last heard from each validator."""
        status = self._node.consensus()
        now_ms = monotonic_ms()
        return {
            "height": quantity(status.height),
            "round": quantity(status.round),
            "step": status.step,
            "proposer": data(status.proposer),
            "preparedRound": None if status.prepared_round is None else quantity(status.prepared_round),
            "validators": [
                {
                    "address": data(address),
                    "heardMsAgo": now_ms - status.heard_ms[address] if address in status.heard_ms else None,
                }
                for address in status.validators
            ],
            "signs": status.signs,
            "guardLost": status.is_guard_recovering,
            "guardFloor": quantity(status.guard_floor),
            "deadlineMs": None if status.deadline_ms is None else status.deadline_ms - now_ms,
        }


def _evidence_view(evidence: Evidence, domain: Domain) -> View:
    statement = evidence.first.statement
    return {
        "validator": data(evidence.validator),
        "height": quantity(statement.height),
        "round": quantity(statement.round),
        "step": statement.kind.name,
        "mayStemFromRecovery": domain.is_above_recovery(statement.height),
        "first": _statement_view(evidence.first, domain),
        "second": _statement_view(evidence.second, domain),
    }


def _statement_view(signed: SignedStatement, domain: Domain) -> View:
    statement = signed.statement
    return {
        "blockHash": None if statement.block_hash is None else data(statement.block_hash),
        "preparedRound": None if statement.prepared_round is None else quantity(statement.prepared_round),
        "digest": data(statement.digest(domain)),
        "signature": data(signed.signature),
    }
