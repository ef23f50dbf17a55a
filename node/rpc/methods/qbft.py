"""The `qbft_` methods of Besu that read the validator set, with Besu's parameters and results."""

from collections import Counter

from chain.contracts import proposals
from chain.contracts.members import Role
from chain.hexes import data, quantity
from node.rpc.definitions import JsonType, Param, optional, rpc
from node.rpc.methods.common.group import MethodGroup
from node.rpc.methods.common.params import ADDRESS, BLOCK_NUMBER, BOOLEAN, COUNT, HASH, LATEST, QUANTITY, BlockRef
from node.rpc.methods.common.results import list_of, map_of, nullable, record
from node.rpc.methods.common.views import View

METRICS_BLOCKS = 100  # Besu's default range of `qbft_getSignerMetrics`


def _besu_block(value: object) -> BlockRef:
    """Parse a height or a tag. Unlike geth, Besu also takes a decimal height, and its guides use that form."""
    is_decimal = isinstance(value, int) or (isinstance(value, str) and value.isdecimal())
    ref: BlockRef = BlockRef(height=COUNT.parse(value)) if is_decimal else BLOCK_NUMBER.parse(value)
    return ref


_BLOCK = JsonType({"anyOf": [BLOCK_NUMBER.schema, COUNT.schema], "title": "height or tag"}, _besu_block)
_VALIDATORS = nullable(list_of(ADDRESS))
_METRIC = record("signer metric", address=ADDRESS, proposedBlockCount=QUANTITY, lastProposedBlockNumber=QUANTITY)


class QbftMethods(MethodGroup):
    """Lets tools and tutorials that were written for Besu read who validates."""

    @rpc("qbft_getValidatorsByBlockNumber", Param("block", _BLOCK, "The block."), result=_VALIDATORS)
    def validators(self, ref: BlockRef) -> list[str] | None:
        """The validators that decided a block; for `pending`, those that decide the next. Null for an unknown block."""
        height = self._chain.head.number + 1 if ref.tag == "pending" else self._blocks.height_of(ref)
        return None if height is None else [data(address) for address in self._chain.validators(height)]

    @rpc("qbft_getValidatorsByBlockHash", Param("blockHash", HASH, "The block's hash."), result=_VALIDATORS)
    def validators_by_hash(self, block_hash: bytes) -> list[str] | None:
        """The validators that decided the block with this hash. Null for an unknown block."""
        return self.validators(BlockRef(hash=block_hash))

    @rpc(
        "qbft_getSignerMetrics",
        optional("fromBlock", _BLOCK, f"The first block; by default, {METRICS_BLOCKS} below the head."),
        optional("toBlock", _BLOCK, "The range ends before this block; by default and at most, the head.", LATEST),
        result=list_of(_METRIC),
    )
    async def signer_metrics(self, first_ref: BlockRef | None, end_ref: BlockRef) -> list[View]:
        """How many blocks of a range each validator proposed, and the last of them.

        As in Besu, `toBlock` itself is not counted, and its validators are listed even if they proposed nothing.
        """
        if first_ref is None:
            first_ref = BlockRef(height=max(0, self._chain.head.number - METRICS_BLOCKS))
        if self._blocks.height_of(end_ref) is None:
            end_ref = LATEST
        span = self._blocks.span(first_ref, end_ref, self._limits.statistics_blocks_max, "statistics_blocks_max")
        end = span[-1]
        heights = range(max(1, span.start), end)  # nobody proposed genesis
        proposers = await self._blocks.turns.map(self._proposer_of, heights)
        counts = Counter(proposers)
        last_heights = dict(zip(proposers, heights, strict=True))
        return [
            {
                "address": data(address),
                "proposedBlockCount": quantity(counts[address]),
                "lastProposedBlockNumber": quantity(last_heights.get(address, 0)),
            }
            for address in sorted({*proposers, *self._chain.validators(end)})
        ]

    def _proposer_of(self, height: int) -> bytes:
        return self._blocks.known_header(BlockRef(height=height)).miner

    @rpc("qbft_getPendingVotes", result=map_of(BOOLEAN))
    async def pending_votes(self) -> dict[str, bool]:
        """This node's own votes in open proposals, by address: true to add that validator, false to remove it.

        Votes are transactions here, so they appear once they are final.
        """
        state = self._chain.state()
        timestamp = self._chain.head.timestamp
        votes: dict[str, bool] = {}
        async with self._blocks.turns.take() as turn:
            for index in reversed(range(proposals.proposal_count(state))):
                proposal = proposals.read(state, index)
                if proposal is None or proposal.opened_at + proposals.LIFETIME_S < timestamp:
                    break  # all earlier proposals have expired, too
                if (
                    proposal.kind.role is Role.VALIDATOR
                    and proposal.status(state, timestamp) is proposals.ProposalStatus.OPEN
                    and self._node.address in proposals.counted_voters(state, index)
                ):
                    votes |= {data(address): True for address in proposal.added}
                    votes |= {data(address): False for address in proposal.removed}
                await turn.yield_to_loop()
        return votes
