"""A light client for tools and services. It reads a network over JSON-RPC, and verifies what it reads."""

import contextlib
from collections.abc import AsyncIterator, Sequence

from chain.block import Header
from chain.genesis import Genesis, domain_of
from chain.override import Override
from light.following.agreed import AgreedChain, find_agreed
from light.following.follower import Follower
from light.following.loss_watch import LossWatch, Trail
from light.following.pool import NoValidator, Pool, ValidatorNode
from light.following.rpc_client import RpcClient
from light.reading.reads import ChainReader
from light.reading.state import genesis_state
from serving.forks import Forks

TIMEOUT_S = 10.0  # a call for many large blocks may take long on a busy machine
PROBE_INTERVAL_S = 1.0
POLL_S = 2.0
RECHECK_S = 0.2
CATCH_UP_S = 60.0
JUMP_HEIGHTS = 4  # if the client is behind by more blocks than this, it skips to the newest one
NEXT_STEP = "Ask the network's operators which history stands"


class Source:
    """Tracks a network's last final block and its history of validator sets. Both are verified from block 0."""

    def __init__(self, genesis: Genesis, nodes: Sequence[ValidatorNode], overrides: tuple[Override, ...] = ()) -> None:
        self.domain = domain_of(genesis)
        self._rpc = RpcClient(connections_max=4 * len(nodes), hosts=len(nodes))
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
    async def running(self, forks: Forks | None = None, remembered: Sequence[Trail] = ()) -> AsyncIterator[LossWatch]:
        """Follow the network inside the `with` block. If no validator can be reached, wait for one.

        No validator is followed that has another block in the place of a `remembered` one. It is reported to `forks`.
        """
        loss_watch = LossWatch(self.pool, self.follower, forks or Forks(None, NEXT_STEP))
        loss_watch.remember(*remembered)
        await loss_watch.meet()
        await self.pool.start()
        await self.follower.start()
        try:
            yield loss_watch
        finally:
            await self.follower.stop()
            await self.pool.stop()
            await self._rpc.close()

    async def head(self) -> Header:
        """Wait until the client has caught up, and return the header of the last final block.

        Raises NoValidator if the client has stopped as at a fork.
        """
        while not self.pool.verdict.is_forked:
            if self.follower.caught_up:
                return self.follower.head.header
            await self.follower.wait_for(self.follower.head.header.number + 1, RECHECK_S)
        raise NoValidator(self.pool.verdict.doubt)

    @contextlib.asynccontextmanager
    async def newest(self) -> AsyncIterator[ChainReader]:
        """Catch up to the newest block, and yield a ChainReader. Raises NoValidator if catching up takes too long."""
        async with self.running():
            if self.pool.verdict.is_forked:
                raise NoValidator(self.pool.verdict.doubt)
            height = self.pool.best_height()
            if height < 0:
                faults = "; ".join(f"{one.node.node_id}: {one.last_error}" for one in self.pool.validators)
                raise NoValidator(f"no node of this network answers: {faults}")
            if not await self.follower.wait_for(height, CATCH_UP_S):
                verified = self.follower.head.header.number
                raise NoValidator(f"could not verify the chain in time: reached block {verified} of {height}")
            yield ChainReader(self.pool, self.follower)
