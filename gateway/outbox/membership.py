"""Knows whether the validators have voted this gateway in, and so which records it may accept and send.

Membership changes only in a block that decides a proposal. So it is proven once at the start, and again after each such
block. Until that read has ended, the last proven answer serves. The answer is also saved, so that a gateway which has
seen its removal refuses new records even after a restart during an outage.
"""

import asyncio
import contextlib
import logging
from collections.abc import Sequence

from chain.contracts import members, validators
from chain.errors import InvalidTransaction
from chain.processing import check_sender
from chain.receipt import bloom_bits
from gateway.messages.problems import refused
from gateway.outbox.queries import ASK_AGAIN_S
from gateway.outbox.sender import Sender
from light.checking.proofs import FinalBlock
from light.checking.records import Refusal
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool
from light.reading.definitions import ProvenSlots
from light.reading.reads import ChainReader
from light.reading.state import VerifiedState
from serving.process.tasks import wait_at_most

log = logging.getLogger(__name__)

CHECK_S = 0.1  # how long a request waits for the very first proof
RECHECK_S = 5.0  # how long a refusal waits for newer blocks or a newer proof, which may show that it is outdated
DECIDED_BITS = bloom_bits(validators.ABI.events["Decided"].id)


class Membership:
    """The rights of the account of `sender`. Whatever is not proven to be forbidden counts as allowed."""

    def __init__(
        self, pool: Pool, follower: Follower, chain: ChainReader, state: VerifiedState, sender: Sender
    ) -> None:
        self._pool = pool
        self._follower = follower
        self._chain = chain
        self._state = state
        self._sender = sender
        self._is_wanted = asyncio.Event()  # another read must begin
        self._is_current = asyncio.Event()  # no read is wanted or under way
        self._is_wanted.set()
        self.address = sender.address
        self.was_voted_in = asyncio.Event()  # set when the account regains its rights; its one reader clears it
        follower.watchers.append(self._note_block)

    @property
    def is_gateway(self) -> bool | None:
        """Whether the last proof lists this account as a gateway; None if there has been none."""
        return self._state.is_gateway

    @property
    def may_send(self) -> bool:
        """False if the network is closed, and takes no transaction of this account."""
        return self._sender.exclusion is None

    def allows(self, registrars: Sequence[bytes] = ()) -> bool:
        """Whether the account may anchor; or act in an election that names these `registrars`, if it is among them.

        A named registrar need not be a gateway, unless a closed network admits it only as one.
        """
        return self._state.is_gateway is not False or (bool(registrars) and self.may_send)

    def require(self, registrars: Sequence[bytes] = ()) -> None:
        """Raise Forbidden unless `allows(registrars)`."""
        if not self.allows(registrars):
            raise refused(Refusal.of_error("NotGateway", self.address))

    async def await_proof(self, registrars: Sequence[bytes] = ()) -> None:
        """Give a read that is under way a moment, before a request is judged by `allows`. A member never waits."""
        if self._is_current.is_set() or self._pool.level() >= 3:
            return
        if not self.allows(registrars):
            await self.await_refresh()
        elif self.is_gateway is None and not registrars:
            await wait_at_most(CHECK_S, self._is_current.wait())

    async def await_refresh(self) -> None:
        """Wait until the answers take all verified blocks into account, but at most RECHECK_S on quick links."""
        await wait_at_most(self._chain.allow_s(RECHECK_S), self._is_current.wait())

    def _note_block(self, _: FinalBlock) -> None:
        if self._follower.may_have_logged(DECIDED_BITS):
            self._is_current.clear()
            self._is_wanted.set()

    async def run(self) -> None:
        """Keep the answers up to date, until cancelled."""
        while True:
            await self._is_wanted.wait()
            # An old block may be from before this gateway was voted in. So first follow the blocks that are known.
            while (height := self._pool.best_height()) < 0:
                await self._pool.changed()
            await self._follower.wait_for(height, RECHECK_S)
            self._is_wanted.clear()
            try:
                await self._read()
            except NoValidator as error:
                log.debug("this gateway's membership will be read again: %s", error)
                self._is_wanted.set()
                await asyncio.sleep(ASK_AGAIN_S)
            if not self._is_wanted.is_set():
                self._is_current.set()

    async def _read(self) -> None:
        was_allowed = self.allows()
        self._state.is_gateway, exclusion = await self._chain.read_storage(self._read_rights)
        self._sender.set_exclusion(exclusion)
        if self.allows() and not was_allowed:
            self.was_voted_in.set()
        if self.allows() != was_allowed:
            with contextlib.suppress(OSError):  # the periodic save reports it
                await self._state.save()

    def _read_rights(self, slots: ProvenSlots) -> tuple[bool, Refusal | None]:
        """Whether the account is a gateway, and why it may send nothing, if so."""
        if members.is_gateway(slots, self.address):
            return True, None
        try:
            check_sender(slots, self.address)
        except InvalidTransaction as error:
            return False, Refusal.unnamed(str(error))
        return False, None
