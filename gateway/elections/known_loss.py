"""Keeps a gateway whose journal may lack accepted ballots from telling an election that it has delivered them all.

A loss is known after `psephos journal repair`, after a `psephos rewind` that lacked records, and if a journal is new
although its account has sent transactions. Nobody knows what the missing records were. So the loss affects every
election that is unfinished when the gateway next reaches a quorum, and those that the command has named. They wait out
their grace, and say `timed-out`. Later elections are not affected.

A new journal sends nothing until its account's nonce is proven. Otherwise it could not tell, after a restart, whether
the account's transactions were its own.
"""

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import islice

from chain.contracts.elections import storage
from chain.domain import RecoveryPoint
from chain.finality import quorum
from chain.genesis import Genesis
from gateway.outbox.journal import Journal
from gateway.outbox.marks import Cause, LossMark
from gateway.outbox.sender import Sender
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool
from light.following.rpc_client import hex_int
from light.reading.definitions import ProvenSlots
from light.reading.reads import ChainReader, prove_account
from serving.monitoring.conditions import Code, Condition
from serving.process.tasks import wait_at_most

log = logging.getLogger(__name__)

INTERVAL_S = 1.0
CLAIM_WAIT_S = 5.0  # so long a gateway waits for a block that only a few validators claim to have
AT_ONCE = 64  # so many elections are read in one request
NAMED_MAX = 10
CAUSES = {
    "replaced": "its journal is new, but its account is not",
    "repair": "its journal was damaged, and has been repaired",
    "rewind": "blocks were lost, and its journal did not hold all their records",
    "refused": "the validators have refused a ballot that it had accepted",  # only in marks from before 2.4
    "unknown": "the file LOSS in its journal's folder says so, and is itself damaged",
}


def _name_elections(ids: Sequence[int]) -> str:
    """The first of these elections for a message, like "1, 2, 3 and 40 more"."""
    more = f" and {len(ids) - NAMED_MAX} more" if len(ids) > NAMED_MAX else ""
    return ", ".join(map(str, ids[:NAMED_MAX])) + more


def recovered_height(points: Sequence[RecoveryPoint]) -> int:
    """The height of the latest recovery, which may be lower than that of an earlier one. `points` is not empty."""
    return max(points, key=lambda point: point.timestamp).height


def describe_resending(cause: Cause, points: Sequence[RecoveryPoint]) -> str:
    """Say who must send what again. With a recovery point, even confirmed records may be gone from the chain."""
    records = "their unconfirmed votes"
    if points and cause != "refused":
        records = f"every record that was not confirmed at or below block {recovered_height(points)}"
    return (
        f"Let the backends resend {records}, in the original order. Voters with codes must vote again, unless their "
        "link shows that their last ballot counts. See docs/guides/restore-gateway.md#a-damaged-or-lost-journal"
    )


class KnownLoss:
    """Completes the journal's `LossMark`, and keeps it current. Call `hold_sender` and `run` after `Journal.load`."""

    def __init__(
        self, pool: Pool, follower: Follower, chain: ChainReader, journal: Journal, sender: Sender, genesis: Genesis
    ) -> None:
        self._genesis = genesis
        self._pool = pool
        self._follower = follower
        self._chain = chain
        self._journal = journal
        self._sender = sender
        self._count: int | None = None  # of the elections at the quorum's head
        self._read_at: dict[int, int] = {}  # the height at which each affected election was read, the oldest first

    @property
    def _mark(self) -> LossMark | None:
        return self._journal.loss.mark

    def affects(self, election: int) -> bool:
        """Whether this gateway cannot say that it has delivered all its ballots of an election."""
        mark = self._mark
        return mark is not None and (mark.height is None or election in mark.elections)

    def conditions(self) -> list[Condition]:
        """One condition, until the affected elections are closed."""
        mark = self._mark
        if mark is None or not mark.is_open:
            return []
        named = _name_elections(mark.unfinished)
        which = f"these unfinished elections ({named})" if named else "the elections that are unfinished now"
        message = (
            f"this gateway may have lost accepted votes: {CAUSES[mark.cause]}. So {which} will wait out their grace, "
            f"and say `timed-out`. {describe_resending(mark.cause, self._genesis.recoveries)}"
        )
        return [Condition(Code.JOURNAL_LOSS, message)]

    def hold_sender(self) -> None:
        """Let nothing be sent until the head is known to which the loss refers."""
        if self._mark is not None and self._mark.height is None:
            self._sender.may_begin.clear()

    async def run(self) -> None:
        """Work until no loss is known, and the disk says so."""
        self._read_at = dict.fromkeys(self._mark.elections if self._mark else (), -1)
        while True:
            try:
                is_saved = await self._journal.refresh_loss()
                if (mark := self._mark) is not None:
                    await (self._list_elections(mark) if mark.height is None else self._watch_elections())
            except NoValidator as error:
                log.debug("the journal's mark will be checked again: %s", error)
                await wait_at_most(INTERVAL_S, self._pool.changed())
                continue
            if mark is None:
                self._sender.may_begin.set()
                if is_saved:
                    return
            await asyncio.sleep(INTERVAL_S)

    async def _update(self, mark: LossMark | None) -> None:
        """Replace the mark, unless the operator has removed it meanwhile. `run` tries again if the disk refuses."""
        await self._journal.refresh_loss()
        if self._mark is not None:
            self._journal.loss.mark = mark
            await self._journal.refresh_loss()

    async def _list_elections(self, mark: LossMark) -> None:
        """Decide whether there is a loss, and which elections it affects. Raises NoValidator."""
        if self._count is None:
            await self._reach_current_head()
            if mark.cause == "new":
                if not await self._has_had_journal():
                    await self._journal.note_first()
                    await self._update(None)
                    self._sender.may_begin.set()
                    return
                mark = replace(mark, cause="replaced")
                await self._update(mark)
            self._count, _ = await self._chain.election_ids(lambda _: ())
            self._sender.may_begin.set()
        found: dict[int, bool] = {}
        for first in range(0, self._count, AT_ONCE):
            found |= await self._read_states_at(range(first, min(first + AT_ONCE, self._count)))
        unfinished = [id_ for id_, is_over in found.items() if not is_over]
        affected = (*unfinished, *(id_ for id_ in mark.elections if id_ not in found))
        self._read_at = dict.fromkeys(affected, -1)
        await self._update(LossMark(mark.cause, self._follower.head.header.number, affected, tuple(unfinished)))

    async def _reach_current_head(self) -> None:
        """Wait until the verified head is as new as a quorum of validators says. Raises NoValidator.

        A Byzantine validator may claim too little, to hide the account's transactions. So the highest claim counts.
        It may also claim too much, to stop this gateway. So after CLAIM_WAIT_S, those of a minority are given up.
        """
        pool = self._pool
        responses = await pool.ask_all("eth_blockNumber", (), hex_int)
        claims = sorted((height for height in responses if isinstance(height, int)), reverse=True)
        needed = min(quorum(pool.set_size), len(pool.validators))  # a gateway may list fewer than a quorum
        if len(claims) < needed:
            raise NoValidator("no quorum of validators tells its height")
        await self._follower.wait_for(claims[0], CLAIM_WAIT_S)
        minority = max(pool.set_size, len(claims)) - quorum(pool.set_size)
        least = min(claims[: minority + 1])
        if self._follower.head.header.number < least or not pool.verdict.may_confirm():
            raise NoValidator("this gateway has not verified the validators' head yet")

    async def _has_had_journal(self) -> bool:
        """Whether the account has sent transactions. One that is marked as a client has done so without a journal.

        A gateway of the genesis may have sent all its transactions in blocks that a recovery has given up.
        """
        address = self._sender.address
        if self._genesis.recoveries and address in self._genesis.gateways:
            return True
        account, _ = await prove_account(self._pool, self._follower.head.header, address)
        return account.nonce > 0 and not await self._chain.read_storage(partial(storage.is_client, account=address))

    async def _watch_elections(self) -> None:
        """Read some affected elections again, since they may have been created or closed. Raises NoValidator."""
        height = self._follower.head.header.number
        ids = list(islice((id_ for id_, read_at in self._read_at.items() if read_at < height), AT_ONCE))
        found = await self._read_states(ids)
        for id_ in ids:
            del self._read_at[id_]
            if not found.get(id_):
                self._read_at[id_] = height
        if (mark := self._mark) is not None:
            is_over = dict.fromkeys(mark.unfinished, False) | found
            await self._update(replace(mark, unfinished=tuple(id_ for id_ in is_over if not is_over[id_])))

    async def _read_states_at(self, positions: range) -> dict[int, bool]:
        _, ids = await self._chain.election_ids(lambda _: positions)
        return await self._read_states(ids)

    async def _read_states(self, ids: list[int]) -> dict[int, bool]:
        """For each of these elections that exists: whether it is closed or cancelled. Raises NoValidator."""
        header = self._follower.head.header

        def reading(slots: ProvenSlots) -> dict[int, bool]:
            existing = [id_ for id_ in ids if storage.read_election(slots, id_) is not None]
            return {id_: storage.read_awaited_end(slots, id_, header.timestamp) is None for id_ in existing}

        return await self._chain.read_storage(reading, header)
