"""A light client for tools and services. It reads a network over JSON-RPC, and verifies what it reads."""

import contextlib
import time
from collections.abc import AsyncIterator, Sequence

from chain.block import Header
from chain.genesis import Genesis, domain_of
from chain.override import Override
from light.following.agreed import AgreedChain, find_agreed
from light.following.follower import Follower
from light.following.loss_watch import ConfirmedBlocks, LossWatch
from light.following.pool import NoValidator, Pool, ValidatorNode
from light.following.rpc_client import RpcClient
from light.reading.reads import ChainReader
from light.reading.state import genesis_state
from serving.monitoring.forks import Forks

TIMEOUT_S = 10.0  # the idle timeout: a validator may take long to read many large blocks on a busy machine
PROBE_INTERVAL_S = 1.0
POLL_S = 2.0
RECHECK_S = 0.2
CATCH_UP_S = 60.0  # without a new block, and without one on its way
JUMP_HEIGHTS = 4  # if the client is behind by more blocks than this, it skips to the newest one
NEXT_STEP = "Ask the network's operators which history stands"


class Source:
    """Tracks a network's last final block and its history of validator sets. Both are verified from block 0."""

    def __init__(self, genesis: Genesis, nodes: Sequence[ValidatorNode], overrides: tuple[Override, ...] = ()) -> None:
        self.domain = domain_of(genesis)
        self._rpc = RpcClient(connections_max=4 * len(nodes), hosts=len(nodes), uses_proxy=True)
        self.pool = Pool(nodes, self._rpc, self.domain, timeout_s=TIMEOUT_S, probe_interval_s=PROBE_INTERVAL_S)
        state = genesis_state(None, self.domain, genesis, overrides)
        self.follower = Follower(
            self.pool,
            self.domain,
            state.head,
            state.sets,
            state.first_header,
            poll_s=POLL_S,
            on_block=lambda _: None,
            on_jump=lambda: None,
            wants_blocks=lambda: False,
            jump_heights=JUMP_HEIGHTS,
        )

    @contextlib.asynccontextmanager
    async def agreed(self) -> AsyncIterator[AgreedChain]:
        """Instead of following the network, yield the chain that a quorum has now. Raises NoValidator."""
        try:
            yield await find_agreed(self.pool, self.follower)
        finally:
            await self._rpc.close()

    @contextlib.asynccontextmanager
    async def running(
        self, forks: Forks | None = None, remembered: Sequence[ConfirmedBlocks] = ()
    ) -> AsyncIterator[LossWatch]:
        """Follow the network inside the `with` block. If no validator can be reached, wait for one.

        No validator is followed that has another block in the place of a `remembered` one. It is reported to `forks`.
        """
        loss_watch = LossWatch(self.pool, self.follower, forks or Forks(None, NEXT_STEP))
        loss_watch.remember(*remembered)
        await self.pool.start()
        try:
            await loss_watch.meet()
            await self.follower.start()
            yield loss_watch
        finally:
            await self.follower.stop()
            await self.pool.stop()
            await self._rpc.close()

    async def head(self) -> Header:
        """Wait until the client has the block that is the last final one now, and return its head's header.

        Raises NoValidator if no validator answers, if nothing arrives for CATCH_UP_S, or at a fork.
        """
        pool = self.pool
        follower = self.follower
        aim = pool.best_height()
        moved_s = time.monotonic()
        while not pool.verdict.is_forked:
            height = follower.head.header.number
            if aim < 0:
                errors = "; ".join(f"{validator.node.node_id}: {validator.last_error}" for validator in pool.validators)
                raise NoValidator(f"no node of this network answers: {errors}")
            if height >= aim or follower.caught_up:  # the aim may have been a boast
                return follower.head.header
            if await follower.wait_for(height + 1, RECHECK_S) or follower.is_receiving:
                moved_s = time.monotonic()
            elif time.monotonic() - moved_s > CATCH_UP_S:
                raise NoValidator(f"could not verify the chain in time: reached block {height} of {aim}")
        raise NoValidator(pool.verdict.doubt)

    @contextlib.asynccontextmanager
    async def newest(self) -> AsyncIterator[ChainReader]:
        """Catch up to the newest block, and yield a ChainReader. Raises like `head`."""
        async with self.running():
            await self.head()
            yield ChainReader(self.pool, self.follower)
