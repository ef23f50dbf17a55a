"""Holds rewound records back until the chain has what they need: their election, and their voters on its roll.

This gateway's own calls come first anyway. But another gateway may have made them, and may be rewound a little later.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Any

from chain.contracts import members
from chain.contracts.elections import storage
from gateway.elections.calls import CHANGES, election_of
from gateway.elections.creations import fits
from gateway.elections.registry import Elections
from gateway.outbox.entry import Entry
from gateway.outbox.outbox import Outbox
from light.checking.records import Ballot, CallRecord, Refusal
from light.reading.definitions import ProvenSlots
from light.reading.reads import ChainReader

log = logging.getLogger(__name__)

TIMEOUT_S = 600.0  # for all records together, since newer ones wait behind them
ASK_AGAIN_S = 0.5


class Prerequisites:
    """`wait` is the outbox's `Prepare`. `address` is this gateway's account."""

    def __init__(self, chain: ChainReader, elections: Elections, outbox: Outbox, address: bytes) -> None:
        self._chain = chain
        self._elections = elections
        self._outbox = outbox
        self._address = address
        self._left_s = TIMEOUT_S

    async def wait(self, entries: Sequence[Entry[Any]]) -> Refusal | None:
        """Wait while another gateway may bring what is missing. Returns a refusal if the election does not exist.

        So `auto_create` never puts another election in its place. If somebody else has, that is refused, too: there
        the marks would count for other options, or the voters could vote again. Records that were still pending at the
        loss are only judged if this gateway's own `create` was lost, and is now refused. Raises NoValidator.
        """
        record = entries[0].record
        if isinstance(record, CallRecord):
            id_ = election_of(record, *CHANGES)
        else:
            id_ = record.election if isinstance(record, Ballot) else None
        if id_ is None or not (entries[0].is_rewound or self._refused(id_, "create")):
            return None
        if not await self._is_ready(id_, entries) and self._left_s > 0 and await self._may_come(id_):
            log.warning(
                "⚠ election %d, or a part of its roll, was in the lost blocks, and not in this journal: rewind and "
                "start the other gateways, or send it to one of them again. Its records are rejected in %.0f s",
                *(id_, self._left_s),
            )
            while self._left_s > 0 and not await self._is_ready(id_, entries):
                await asyncio.sleep(ASK_AGAIN_S)
                self._left_s -= ASK_AGAIN_S
        if (election := self._elections.known(id_)) is None:
            return Refusal.of_error("UnknownElection", id_)
        if all(fits(own, election.definition) for own in self._refused(id_, "create")):
            return None
        return Refusal("ElectionExists", "its election was in lost blocks, and another one has taken that id since")

    def _refused(self, id_: int, *functions: str) -> list[CallRecord]:
        """This gateway's rewound calls of these functions for an election, which the chain has refused."""
        calls = (
            entry.record
            for entry in self._outbox.kind(CallRecord).entries.values()
            if entry.refusal and entry.is_rewound
        )
        return [call for call in calls if election_of(call, *functions) == id_]

    async def _is_ready(self, id_: int, entries: Sequence[Entry[Any]]) -> bool:
        election = await self._elections.reread(id_)
        if election is None:
            return False
        if not election.definition.roll or election.is_frozen or not isinstance(entries[0].record, Ballot):
            return True
        voters = await self._elections.voters(election)
        keys = (entry.record.nullifier for entry in entries)
        return all(voters.weight_of(key) or voters.is_revoked(key) for key in keys)

    async def _may_come(self, id_: int) -> bool:
        """Whether another gateway has a journal, and the chain has not just refused this one's own call."""

        def has_others(slots: ProvenSlots) -> bool:
            return any(
                gateway != self._address and not storage.is_client(slots, gateway)
                for gateway in members.gateways(slots)
            )

        return not self._refused(id_, "create", "changeRoll") and await self._chain.read_storage(has_others)
