"""Tells the chain when this gateway has delivered all its ballots of an election, so that its result is final soon."""

import asyncio
import contextlib
import heapq
import logging
from collections import OrderedDict
from functools import partial
from itertools import islice
from typing import NamedTuple

from chain.contracts import layout, members
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import storage
from chain.election.state import ElectionState
from chain.receipt import bloom_bits
from gateway.elections.known_loss import KnownLoss
from gateway.elections.registry import CANCELLED_BITS, CLOSED_BITS, Elections, election_bits
from gateway.messages.problems import Problem, Unavailable
from gateway.outbox.entry import Entry
from gateway.outbox.membership import DECIDED_BITS
from gateway.outbox.outbox import Outbox
from gateway.outbox.sender import PendingTransaction, Sender
from light.checking.proofs import FinalBlock, receipt_at
from light.checking.records import CallRecord, call_gas, election_call
from light.following.follower import JUMP_HEIGHTS, Follower
from light.following.pool import NewerElection, NoValidator
from light.reading.definitions import ProvenSlots
from light.reading.reads import ChainReader
from light.reading.state import VerifiedState, Watch
from serving.admission.pacing import Pace

log = logging.getLogger(__name__)

INTERVAL_S = 0.5
AT_ONCE = 64  # this many elections, and blocks, are read in one interval
ASK_AGAIN_S = 2.0
CATCH_UP_S = 60.0
_ENDINGS = [storage.ABI.events[name].id for name in ("ElectionClosed", "ElectionCancelled")]
_DELIVERED_BITS = bloom_bits(storage.ABI.events["Delivered"].id)


class Awaited(NamedTuple):
    """An election that was `delivering` at the block `height`, and the addresses of the gateways that it waited for."""

    election: storage.Election
    gateways: list[bytes]
    height: int
    countdown: storage.Countdown

    def is_step_due(self, timestamp: int) -> bool:
        """Whether a block with this Unix time can count a step of the grace, or is past the whole grace."""
        return timestamp >= self.countdown.next_step_at(self.election)


async def clear_client_mark(chain: ChainReader, follower: Follower, outbox: Outbox, address: bytes) -> None:
    """Take the mark `isClient` from this gateway's account, if it has one: no election waits for a marked account."""
    while True:
        with contextlib.suppress(NoValidator, Problem):
            await follower.wait_for(await chain.reported_height(), CATCH_UP_S)  # the saved head may be old
            if await chain.read_storage(partial(storage.is_client, account=address)):
                await outbox.add(election_call("markClient", False)).durable()
            return
        await asyncio.sleep(ASK_AGAIN_S)


def read_awaited(slots: ProvenSlots, election: storage.Election) -> list[bytes]:
    """The addresses of the registrars that have a journal, and have not said `delivered` for this election."""
    registrars = layout.read_addresses(slots, ELECTIONS, election.base + storage.REGISTRARS) or members.gateways(slots)
    return [
        account
        for account in registrars
        if not storage.has_delivered(slots, election, account) and not storage.is_client(slots, account)
    ]


class Endings:
    """Watches the ends of all elections on the chain, also of those for which this gateway has never had a vote.

    `delivered` is a promise to accept no further ballot. It is given only when a verified block shows that voting has
    ended, which nothing can undo, and when that is saved. So neither a wrong clock nor a restart can break the promise,
    and an extension always comes before it. A gateway whose disk or journal is full gives it all the same: otherwise
    every election would time out. A gateway with a `KnownLoss` does not give it.

    Each election's end is read once, and again when it has come. A closing by hand shows in its block's bloom filter. A
    gateway that is new, or has missed many blocks, reads the ends of all elections, the newest first.

    An election is then watched until it is closed, even after this gateway's `delivered`. The contract asks whether
    anybody is still awaited only during that call. So if the last awaited gateway is voted out, or is marked as a
    client, another registrar must repeat the call. And a gateway that is voted in meanwhile is awaited, too.

    Since version 3 of the rules, the grace runs out only through calls of `countDown`. Every gateway sends each step,
    even one that has pending ballots or a known loss, or is no registrar: it may be the only gateway that runs. A step
    promises nothing, so it is not journaled.
    """

    def __init__(
        self,
        chain: ChainReader,
        follower: Follower,
        state: VerifiedState,
        elections: Elections,
        outbox: Outbox,
        sender: Sender,
        loss: KnownLoss,
    ) -> None:
        self._chain = chain
        self._follower = follower
        self._state = state
        self._elections = elections
        self._outbox = outbox
        self._sender = sender
        self._address = sender.address
        self._loss = loss
        self._withheld: set[int] = set()  # the elections that wait for this gateway in vain, because of the loss
        self._quiet: set[int] = set()  # heights after `state.watch` at which no election was ended by hand
        self._coming = sorted((end, id_) for id_ in list(state.ends) if (end := state.ends.find(id_)))  # a heap
        self._due: OrderedDict[int, Entry[CallRecord] | None] = OrderedDict()  # each with its call of `delivered`
        self._listed_at = -1  # the height at which all elections were seen
        self.awaited: OrderedDict[int, Awaited] = OrderedDict()  # by election; the one read longest ago is first

    async def run(self) -> None:
        """Watch until cancelled. `note_block` must be one of the follower's watchers."""
        while True:
            await asyncio.sleep(INTERVAL_S)
            for step in (self._read_news, self._report_due):
                try:
                    await step()
                except (NoValidator, Problem, OSError) as error:
                    log.debug("the ends of elections will be checked again: %s", error)

    def note_block(self, block: FinalBlock) -> None:
        """Note what a new head may have changed. This asks no validator."""
        may_have_logged = self._follower.may_have_logged
        if not (may_have_logged(CLOSED_BITS) or may_have_logged(CANCELLED_BITS)):
            self._quiet.add(block.header.number)
        has_new_members = may_have_logged(DECIDED_BITS)
        if has_new_members or may_have_logged(_DELIVERED_BITS):
            for id_ in self.awaited:
                if has_new_members or may_have_logged(election_bits(id_)):
                    self._due.setdefault(id_)

    def watch(self, election: storage.Election) -> None:
        """Make sure that a `delivering` election is watched. The state that 1.3.0 or older saved may lack it."""
        if election.id not in self._state.ends:
            self._expect(election.id, election.closes_at)

    def unreported(self) -> list[int]:
        """The elections whose end has come by the clock, and for which this gateway may still have to say `delivered`.

        Unlike `awaited`, this needs no block that shows the end.
        """
        return [
            id_ for id_, call in self._due.items() if id_ not in self.awaited or (call is not None and call.pending)
        ]

    async def _read_news(self) -> None:
        state = self._state
        height = self._follower.head.header.number
        if state.watch is None or height - state.watch.height > JUMP_HEIGHTS:  # too much was missed: begin again
            self._quiet = {quiet_height for quiet_height in self._quiet if quiet_height > height}
            total, _ = await self._chain.election_ids(lambda _: ())
            state.watch = Watch(height, total, total)
            self._listed_at = -1
        if self._listed_at != height:
            _, first, end = state.watch
            total, ids = await self._chain.election_ids(lambda total: range(end, min(end + AT_ONCE, total)))
            older = range(max(first - AT_ONCE + len(ids), 0), first)
            await self._read_ends(ids + (await self._chain.election_ids(lambda _: older))[1] if older else ids)
            state.watch = state.watch._replace(first=first - len(older), end=end + len(ids))
            self._listed_at = height if state.watch[1:] == (0, total) else -1
        # The closings come last: a closed election is due at once, although its stored end may be seconds ahead.
        state.watch = state.watch._replace(height=await self._read_closings(state.watch.height, height))

    async def _read_closings(self, seen: int, last: int) -> int:
        """Find the elections that were closed or cancelled after block `seen`. Returns the last height seen now."""
        wanted = list(
            islice(
                (quiet_height for quiet_height in range(seen + 1, last + 1) if quiet_height not in self._quiet), AT_ONCE
            )
        )
        pace = Pace()
        for height in wanted:
            block = await self._chain.block(height)
            for position, encoded in enumerate(block.receipts):
                await pace.yield_to_loop()
                if not any(topic in encoded for topic in _ENDINGS):
                    continue
                receipt, _ = receipt_at(block, position)
                for event in receipt.event_logs:
                    if event.address == ELECTIONS and event.topics[0] in _ENDINGS:
                        self._expect(int.from_bytes(event.topics[1], "big"), block.header.timestamp)
        last = max(seen, wanted[-1] if len(wanted) == AT_ONCE else last)
        self._quiet = {quiet_height for quiet_height in self._quiet if quiet_height > last}
        return last

    async def _read_ends(self, ids: list[int]) -> None:
        header = self._follower.head.header

        def reading(slots: ProvenSlots) -> list[int | None]:
            return [storage.read_awaited_end(slots, id_, header.timestamp) for id_ in ids]

        for id_, end in zip(ids, await self._chain.read_storage(reading, header), strict=True):
            if end:
                self._expect(id_, end)

    def _expect(self, id_: int, end: int) -> None:
        """Look at an election again when this time has come."""
        self._due.pop(id_, None)
        self._state.ends[id_] = end
        heapq.heappush(self._coming, (end, id_))

    def _now_s(self) -> float:
        return max(self._follower.now_s(), self._follower.head.header.timestamp)

    async def _report_due(self) -> None:
        now_s = self._now_s()
        while self._coming and self._coming[0][0] <= now_s:
            end, id_ = heapq.heappop(self._coming)
            if self._state.ends.find(id_) == end:
                self._due.setdefault(id_)
        self._review_awaited()
        for id_ in [id_ for id_ in self._withheld if id_ not in self.awaited or not self._loss.affects(id_)]:
            self._withheld.remove(id_)
            if id_ in self.awaited:
                self._due.setdefault(id_)
        for id_ in list(islice(self._due, AT_ONCE)):
            self._due.move_to_end(id_)
            awaited = self.awaited.get(id_)
            may_need_step = awaited is None or awaited.is_step_due(self._follower.head.header.timestamp)
            if may_need_step or not self._is_delivering(id_):
                try:
                    await self._report(id_)
                except NewerElection:
                    del self._due[id_]  # `state.ends` keeps it for the upgraded program

    def _is_delivering(self, id_: int) -> bool:
        """Whether ballots of a due election, or its `delivered`, are pending at this gateway."""
        call = self._due[id_]
        return self._elections.pending_ballots(id_) > 0 or (call is not None and call.pending)

    def _review_awaited(self) -> None:
        """Look for the changes that have no event: a due step of a grace, and an account that was marked as a client.

        For the latter, one election is read again in each interval, however many are waiting.
        """
        header = self._follower.head.header
        for id_, awaited in list(self.awaited.items()):
            if awaited.election.state_at(header.timestamp) is ElectionState.CLOSED:
                del self.awaited[id_]
            if awaited.is_step_due(header.timestamp):
                self._due.setdefault(id_)
        idle = (id_ for id_, awaited in self.awaited.items() if awaited.height < header.number and id_ not in self._due)
        if (oldest := next(idle, None)) is not None:
            self._due[oldest] = None

    async def _report(self, id_: int) -> None:
        election = await self._elections.reread(id_)
        if election is None:
            return
        if election.state > ElectionState.DELIVERING:
            del self._due[id_], self._state.ends[id_]
            self.awaited.pop(id_, None)
        elif election.state is ElectionState.DELIVERING:
            await self._report_delivery(election.stored)
        elif election.stored.closes_at > max(self._now_s(), self._state.ends[id_]):
            # Either it was extended, or the read has failed, and this is the cached election from before an early
            # close. Only a new proof may postpone the next look.
            await self._read_ends([id_])

    async def _report_delivery(self, election: storage.Election) -> None:
        """Say `delivered` if the election waits for this gateway, or for nobody. Send a step that is due."""
        id_ = election.id
        me = self._address
        header = self._follower.head.header

        def reading(slots: ProvenSlots) -> tuple[bool, bool, Awaited]:
            is_over = storage.read_awaited_end(slots, id_, header.timestamp) is None
            may_report = storage.is_registrar(slots, election, me) and members.may_send(slots, me)
            countdown = storage.read_countdown(slots, election)
            return is_over, may_report, Awaited(election, read_awaited(slots, election), header.number, countdown)

        is_over, may_report, awaited = await self._chain.read_storage(reading, header)
        self.awaited.pop(id_, None)
        if is_over:  # since `election` was read
            return
        self.awaited[id_] = awaited
        if not self._is_delivering(id_):
            await self._finish_delivery(awaited, may_report)
        if awaited.is_step_due(header.timestamp):
            self._offer(election_call("countDown", id_))

    async def _finish_delivery(self, awaited: Awaited, may_report: bool) -> None:
        id_ = awaited.election.id
        is_awaited = self._address in awaited.gateways
        if is_awaited and self._loss.affects(id_):
            self._withheld.add(id_)
            del self._due[id_]
        elif may_report and (is_awaited or not awaited.gateways):
            await self._say_delivered(awaited.election)
        else:
            del self._due[id_]

    def _offer(self, call: CallRecord) -> None:
        self._sender.offer(PendingTransaction(call.to, call.data, call_gas(call.data)))

    async def _say_delivered(self, election: storage.Election) -> None:
        with contextlib.suppress(OSError):  # `Concerns` reports it
            await self._state.save()
        if self._elections.pending_ballots(election.id):
            return
        call = election_call("delivered", election.id, election.closes_at)
        try:
            entry = self._outbox.add(call)
            await entry.durable()
        except Unavailable:  # the election stays due, so this is repeated until the chain shows the call
            self._offer(call)
        else:
            self._due[election.id] = entry
