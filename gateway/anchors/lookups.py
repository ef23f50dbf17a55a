"""Asks validators whether batches are anchored, so that a conflict is reported before an anchor is acknowledged."""

import asyncio
import contextlib
from collections.abc import Sequence

from light.checking.records import Anchor, anchor_call
from light.following.pool import NoValidator, Pool
from light.following.rpc_client import RpcFailure, ValidatorRefusal
from serving.process.batcher import Batcher

LOOKUPS_MAX = 250  # the maximum number of batch ids to look up in one RPC call
# After an RPC call with n batch ids, pause for (n - 1) * LOOKUP_PAUSE_S, so that more lookups can join the next call.
# The pause wastes no time, because the gateway needs more than LOOKUP_PAUSE_S to process each anchor.
LOOKUP_PAUSE_S = 0.000_15
LOOKUP_PAUSE_S_MAX = 0.015  # a longer pause could use up the time that the next caller is willing to wait
WARM_UP_S = 0.5


class AnchorLookups:
    """Makes one RPC call at a time. Lookups that arrive meanwhile are combined into the next call."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._calls = Batcher(self._query_validators, size_max=LOOKUPS_MAX, pause_s=_pause_s)

    async def warm_up(self) -> None:
        """Create the codecs and the connection that would otherwise delay the first anchor."""
        nothing = Anchor(bytes(32), bytes(32), 0, "")
        anchor_call(nothing)
        await self.find_anchored([nothing.batch_id], WARM_UP_S)

    async def stop(self) -> None:
        await self._calls.stop()

    async def find_anchored(self, batch_ids: Sequence[bytes], within_s: float) -> set[bytes]:
        """Return the batch ids for which a validator reports an anchor. The report is not proven.

        Pass at most LOOKUPS_MAX ids. The result is empty if no validator answers within `within_s` seconds.
        """
        call = self._calls.add(*batch_ids)
        try:
            async with asyncio.timeout(within_s):
                return (await call.result()).intersection(batch_ids)
        except TimeoutError:
            return set()
        finally:
            if not call.has_started:  # otherwise lookups would pile up while validators are slow
                for batch_id in batch_ids:
                    call.items.remove(batch_id)

    async def _query_validators(self, wanted: list[bytes]) -> set[bytes]:
        """Return the batch ids that have an anchor. The result is empty if no validator answers.

        This queries the anchor log directly. Calling the contract would be twenty times as much work for a validator.
        """
        batch_ids = list(dict.fromkeys(wanted))
        ids = ["0x" + batch_id.hex() for batch_id in batch_ids]

        def read(indexes: object) -> set[bytes]:
            if not isinstance(indexes, list) or len(indexes) != len(ids):
                raise RpcFailure(f"did not answer poa_getLogIndexes with a list of {len(ids)}")
            return {batch_id for batch_id, index in zip(batch_ids, indexes, strict=True) if index is not None}

        if ids and (self._pool.reachable_count() or not self._pool.has_heard_enough):
            with contextlib.suppress(NoValidator, ValidatorRefusal):
                return await self._pool.ask("poa_getLogIndexes", ("anchors", ids), read=read)
        return set()


def _pause_s(count: int) -> float:
    return min(LOOKUP_PAUSE_S * (count - 1), LOOKUP_PAUSE_S_MAX)
