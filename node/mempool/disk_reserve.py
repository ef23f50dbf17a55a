"""Keeps the last part of a node's disk for elections and anchors.

On an open network, accounts and transactions cost nothing, and every node stores each block for good. So anybody could
fill the disk, and a node with a full disk stops. While free space is below the reserve, this node therefore admits and
proposes only the transactions that the network exists for.

This is policy, not validity: the node still checks, seals and stores whatever other validators propose.
"""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

from chain.contracts import members
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.storage import is_registrar, read_election
from chain.contracts.layout import StorageReader
from chain.contracts.trustees import is_trustee
from chain.errors import InvalidTransaction, NotAdmitted
from chain.transaction import Transaction
from node.mempool.pool import Mempool
from serving.admission.pacing import Pace
from serving.monitoring.conditions import Code, Condition

MEASURE_EVERY_S = 1.0
_SETTING = "see disk_reserve_bytes in [chain]"


def may_use_reserve(state: StorageReader, transaction: Transaction) -> bool:
    """Whether a non-member's transaction is taken below the reserve. `state` is the head's.

    That is so for a sender whom a closed network allows, for a trustee, and for a registrar who calls its own election.
    """
    if members.is_closed(state):  # its rules already keep outsiders out
        return True
    if transaction.to == ELECTIONS:
        election = read_election(state, int.from_bytes(transaction.data[4:36], "big"))  # the call's first argument
        if election is not None and is_registrar(state, election, transaction.sender):
            return True
    return is_trustee(state, transaction.sender)


class DiskReserve:
    """Watches the free space of the database's disk, and restricts the mempool while it is below the reserve.

    Args:
        folder: the database's folder.
        reserve_bytes: the reserve; with 0, nothing is ever restricted.
        state: returns the state after the head.
    """

    def __init__(self, folder: Path, reserve_bytes: int, mempool: Mempool, state: Callable[[], StorageReader]) -> None:
        self._folder = folder
        self._reserve_bytes = reserve_bytes
        self._mempool = mempool
        self._state = state
        self._free_bytes = reserve_bytes

    @property
    def _is_low(self) -> bool:
        return self._free_bytes < self._reserve_bytes

    def conditions(self) -> list[Condition]:
        """The condition `disk-low` while free space is below the reserve."""
        if not self._is_low:
            return []
        message = (
            f"the disk has {self._free_bytes >> 20} MiB free, less than the reserve of {self._reserve_bytes >> 20} MiB "
            f"({_SETTING}). Outsiders' transactions are refused. Add space: this node stops when its disk is full"
        )
        return [Condition(Code.DISK_LOW, message)]

    async def watch(self) -> None:
        """Measure the free space again and again, unless there is no reserve."""
        while self._reserve_bytes:
            await asyncio.sleep(MEASURE_EVERY_S)
            await self.measure()

    async def measure(self) -> None:
        """Measure the free space, and begin or end the restriction."""
        was_low = self._is_low
        try:
            self._free_bytes = shutil.disk_usage(self._folder).free
        except OSError:  # keep the last figure: if the disk has failed, the next write says so
            return
        self._mempool.check_non_member = self._check if self._is_low else None
        if self._is_low and not was_low:
            await self._drop_waiting()

    def _check(self, transaction: Transaction) -> None:
        if not may_use_reserve(self._state(), transaction):
            # Gateways of every release take this reason as temporary, and keep their records pending.
            detail = f"this node's disk is nearly full, so it refuses outsiders for now; try again later ({_SETTING})"
            raise InvalidTransaction(NotAdmitted.POOL_FULL, detail)

    async def _drop_waiting(self) -> None:
        """Drop what would be refused now. If it stayed, the node would ask for blocks, and leave them empty."""
        pace = Pace()
        for transaction in list(self._mempool):
            if transaction.sender not in self._mempool.members and not may_use_reserve(self._state(), transaction):
                self._mempool.remove(transaction.hash)
            await pace.yield_to_loop()
