"""Keeps untrusted clients' calls from filling the event loop while ballots and anchors wait for a block.

Each kind of call has limits of its own, but many kinds at once would still add up to a whole core. Every step of
consensus would then wait for a long pass of the event loop.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar
from weakref import WeakValueDictionary

from node.mempool.pool import Mempool
from node.rpc.stepping import Started
from serving.admission.fairness import CLIENT, Budget, FairLock

BURST_S = 0.02
# Long reads go on once they have begun, within a budget of their own. Their debt must not lock out the others, since
# even a gateway is untrusted until it has sent something.
PAUSE_S_MAX = 0.25
KNOWN_MAX = 256
SUBMISSIONS_MAX = 4  # large messages with transactions that one untrusted client may have in progress

T = TypeVar("T")


class UntrustedClients:
    """One budget for all calls of untrusted clients. It throttles only while a member's transaction is pending.

    A member is a validator or a gateway. An untrusted client is one from whose IP address this node has not yet
    accepted a member's transaction.

    Args:
        share: the fraction of a core that untrusted clients may use together.
    """

    def __init__(self, mempool: Mempool, share: float) -> None:
        self._mempool = mempool
        self._budget = Budget(share, BURST_S, lambda: mempool.has_member_transactions, PAUSE_S_MAX)
        self._arrivals = FairLock()
        self._submissions: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._known: dict[str, None] = {}  # the addresses of members, the oldest first

    def note_accepted(self, transaction_hash: bytes) -> None:
        """Remember the current client if this transaction, which it was the first to send, is a member's."""
        transaction = self._mempool.get(transaction_hash)
        if transaction is not None and transaction.sender in self._mempool.members:
            self._known[CLIENT.get()] = None
            if len(self._known) > KNOWN_MAX:
                del self._known[next(iter(self._known))]

    @property
    def is_calling(self) -> bool:
        """Whether the current client is untrusted."""
        return CLIENT.get() not in self._known

    async def arrive(self) -> None:
        """Let one large message begin in each pass of the event loop. Clients take turns.

        A batch is parsed, and runs for a time slice, before it first queues. A crowd's batches must not do so at once.
        """
        await self._arrivals.pass_through()

    def submissions(self) -> asyncio.Semaphore:
        """The current client's slots for large messages with transactions.

        Once begun, such a message is finished even if its caller has left. So the others must wait before they begin.
        """
        return self._submissions.setdefault(CLIENT.get(), asyncio.Semaphore(SUBMISSIONS_MAX))

    async def wait(self) -> None:
        """Wait until the budget allows more work. Clients take turns. The caller must hold no lock."""
        if self._mempool.has_member_transactions:
            async with self._budget:
                pass

    def charge(self, work: Coroutine[Any, Any, T]) -> Started[T]:
        """Start `work`, and charge the time that it spends on the event loop. The caller must await it at once."""
        return Started(work, self._budget.spend)
