"""Handles a node's events one by one. A signed message is sent only after its guard record is on disk.

All I/O goes through interfaces, so the simulator can supply the clock, disk and network. `handle` pauses only when
it awaits one of these interfaces. Only the checks of proposed blocks run beside it.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial

from chain.block import Block
from chain.contracts import members
from chain.domain import RecoveryPoint
from chain.errors import PeerError
from chain.execution import HEADER_BYTES_MAX, NeedsNewerRules
from chain.finality import Certificate, Statement, pack_certificate, proposer, quorum, sealers
from chain.finality import MessageKind as Step
from chain.genesis import Genesis
from chain.rules import NEWEST, UnknownRules
from chain.signing import SigningKey
from chain.transaction import Transaction
from node.consensus import events as consensus
from node.consensus.clocks import Clocks, HostSleep
from node.consensus.codec import decode_message, encode_message
from node.consensus.engine import Engine
from node.consensus.guard import GuardState
from node.consensus.link_quality import Link, slowest_needed
from node.consensus.messages import Message, SignedStatement, authenticate
from node.consensus.sync import Fetched, FetchFailed, Syncer, SyncEvent, SyncPolicy
from node.mempool.bugs import TransactionBugs
from node.mempool.dropped import DroppedTransactions
from node.mempool.gossip import Offers, TransactionFetches, TransactionResponses
from node.mempool.intake import CheckBallots, Intake, RecoverSenders, check_no_ballots
from node.mempool.pool import Mempool, MempoolLimits
from node.monitoring.trace import Trace
from node.p2p import payloads
from node.p2p.events import Connected, Disconnected, FrameReceived, Transit
from node.p2p.kinds import FrameKind
from node.p2p.link_meter import LARGE_BYTES
from node.runtime.block_building import BuildTimeLimit, CodeThrottle, limit_bytes
from node.runtime.block_checks import SLICE_MS, BlockChecks, Spawn, refuse, spawn_task
from node.runtime.fork_detection import PeerChains
from node.runtime.inbox import InboxEvent, Woken
from node.runtime.interfaces import DurableDisk, Peers, RuntimeListener
from node.runtime.rules_upgrade import is_quorum_ready
from node.runtime.signer_cache import SignerCache
from node.storage.ledger import BlockBatch, Ledger
from serving.network.link_estimate import SLOWEST_BYTES_PER_S

log = logging.getLogger(__name__)

STATUS_AFTER_MS = 100  # delay before reporting a new head to validators, so that one STATUS covers several blocks
# An idle chain has few blocks, so STATUS shows that this node is alive, and replaces a lost one.
STATUS_EVERY_MS = 5_000
CLOCK_POLL_MS = 50  # the wall clock tells whole seconds, so it is read this often in the last second before a due block
AWAITED_AHEAD_MAX = 3  # a recovering guard needs at most this many blocks: see `Engine._recover_guard`
UPGRADE_AHEAD_MAX = 100  # the blocks up to a change of rules are made at once, if no more than these are left
QUEUED_MAX = 16  # maximum number of queued statements that are added to one step of the engine
MEASURE_EVERY_MS = 50  # the engine's figures of the links are never older than this
STRICT_TURNS = 2  # once each validator has had so many turns at a height, a block that lags is better than none
BUILD_SHARE = 0.25  # fraction of round 0's timeout allowed for building a block; checking it takes equally long


class Runtime:
    """The logic of one node, which uses the disk and peers through interfaces. `handle` takes one event at a time.

    Args:
        key: signs the consensus statements that the engine asks for.
        guard: the record of what this validator has signed. None for an observer, which signs nothing.
        now_ms: monotonic milliseconds.
        since_boot_ms: like `now_ms`, but it goes on while the host sleeps. By default, the host never sleeps.
        wall_clock_s: Unix time in whole seconds.
        clock_drift_max_s: how far a fresh proposal's timestamp may be ahead; with its round's timeout, behind.
        recover_senders: recovers the senders of all transactions with a valid signature; raises nothing.
        recover_submitted: does the same for submitted transactions, which are less urgent. Default: `recover_senders`.
        next_statement: takes the next consensus message out of the queue; returns None if there is none.
        check_ballots: checks the secret ballots of transactions in advance; by default, only execution checks them.
        wake: asks for `handle(WOKEN)`, because the check of a proposed block has ended.
        spawn: runs such a check in the background.
        listener: is told of final blocks, new transactions, evidence, forks and the progress of consensus.
        trace: records the messages, timeouts and final blocks. By default, a new one that tells time by `now_ms`.
        contains_bugs: whether a transaction that meets a bug is refused. By default, the exception escapes.
    """

    def __init__(
        self,
        *,
        ledger: Ledger,
        key: SigningKey,
        guard: GuardState | None,
        policy: consensus.Policy,
        mempool_limits: MempoolLimits,
        disk: DurableDisk,
        peers: Peers,
        now_ms: Callable[[], int],
        since_boot_ms: Callable[[], int] | None = None,
        wall_clock_s: Callable[[], int],
        clock_drift_max_s: int,
        recover_senders: RecoverSenders,
        recover_submitted: RecoverSenders | None = None,
        next_statement: Callable[[], FrameReceived | None] = lambda: None,
        check_ballots: CheckBallots = check_no_ballots,
        wake: Callable[[], None],
        spawn: Spawn = spawn_task,
        listener: RuntimeListener,
        trace: Trace | None = None,
        contains_bugs: bool = False,
    ) -> None:
        self._ledger = ledger
        self.peer_chains = PeerChains(ledger)
        self.mempool = _new_mempool(mempool_limits, ledger.genesis)
        self.dropped = DroppedTransactions(now_ms, log.warning)
        self.bugs = TransactionBugs(now_ms, are_contained=contains_bugs)
        recover = recover_submitted or recover_senders
        self.intake = Intake(ledger, self.mempool, self.bugs, recover, self._on_added, check_ballots)
        self._offers = Offers(self.mempool)
        self._requests = TransactionFetches(peers.link)
        self._responses = TransactionResponses(self.mempool.get, peers.link, peers.send)
        self._signers = SignerCache()
        head = self._head()
        domain = ledger.domain
        address = key.address if guard else None
        self.syncer = Syncer(domain=domain, policy=SyncPolicy(), head=head, recover=self._signers, link=peers.link)
        self._make_engine = partial(
            Engine,
            domain=domain,
            address=address,
            policy=policy,
            guard=guard,
            head=head,
            recover=self._signers,
        )
        self.engine = self._make_engine(now_ms=now_ms())
        self._key = key
        self._disk = disk
        self._peers = peers
        self.quorum_link = Link()  # the figures of the links to the fastest quorum
        self._measure_due_ms = now_ms()
        self._height_began_ms = now_ms()
        self._proposed: dict[bytes, tuple[Statement, int]] = {}  # each peer's last PROPOSAL, and when it began to come
        self._now_ms = now_ms
        self._since_boot_ms = since_boot_ms or now_ms  # only for the peers' clocks, which run on while this host sleeps
        self._sleep = HostSleep(self._since_boot_ms(), now_ms=now_ms())
        self._wall_clock_s = wall_clock_s
        self.trace = trace or Trace(key.address, now_ms)
        self._policy = policy
        self._build_ms_max = int(policy.round_timeout_ms * BUILD_SHARE)
        self._code_throttle = CodeThrottle(now_ms)
        self._clock_drift_max_s = clock_drift_max_s
        self._clocks = Clocks(key.address, clock_drift_max_s)
        self._next_statement = next_statement
        self._checks = BlockChecks(
            ledger, self._code_throttle, self.bugs, now_ms=now_ms, recover_senders=recover_senders,
            check_ballots=check_ballots, spawn=spawn, wake=wake,
        )  # fmt: skip
        self._listener = listener
        self._newest_rules = {key.address: NEWEST}  # the newest rules version of this node and of each connected peer
        self._position = (-1, -1, "")
        self.has_work = False  # whether the engine knows that a block is needed; if so, transactions need not wake it
        self._awaited: dict[bytes, int] = {}  # each connected peer's `Engine.awaited_height`
        self._clock_due_ms: int | None = None  # when to look whether the time for which a contract waits has come
        self._greeted: dict[bytes, None] = {}  # the connected peers to which a STATUS may be sent
        self._guard_told = self.engine.may_sign, self.engine.awaited_height  # peers are told when this changes
        self._status_due_ms = now_ms() + STATUS_EVERY_MS  # when to send the next STATUS to all peers
        self._followed = -1  # the number of member changes at the last `_follow_state`
        self._follow_state()

    def restart_timers(self) -> None:
        """Count the node's start from now. Call this only before the first event, just before peers can connect.

        A new engine waits a while for its peers to show that the sign guard is out of date. A slow start must not use
        up that time.
        """
        self.engine = self._make_engine(now_ms=self._now_ms())

    def abandon_checks(self) -> None:
        """Stop the checks of proposed blocks, which run beside `handle`. Call this before the database closes."""
        self._checks.abandon_all()

    # -- events --------------------------------------------------------------------------------------------------

    def deadline_ms(self) -> int | None:
        """When `handle(WOKEN)` is due, in monotonic milliseconds."""
        deadlines = (
            self.engine.deadline_ms(),
            self.syncer.deadline_ms(),
            self._offers.deadline_ms(),
            self._responses.deadline_ms(),
            self._status_due_ms,
            self._clock_due_ms,
        )
        return min((at for at in deadlines if at is not None), default=None)

    async def handle(self, event: InboxEvent) -> None:
        """Process one event completely. If a peer causes an error, that peer is dropped and the node continues."""
        match event:
            case Woken():
                await self._handle_wakeup()
            case Connected(peer=peer, info=info):
                await self._step(*self.peer_chains.forget(peer))
                self._newest_rules[peer] = info.newest_rules
                await self._step(consensus.PeerConnected(peer), *self._work_changes())
                self._greeted[peer] = None  # send STATUS only after `_step` has sent the peer its own newest statement
                self._peers.send(peer, FrameKind.STATUS, self._status())
                self._announce_mempool(peer)
            case Disconnected(peer=peer):
                await self._step(*self.peer_chains.forget(peer))
                self._greeted.pop(peer, None)
                self._newest_rules.pop(peer, None)  # the peer may come back with other software
                self._awaited.pop(peer, None)
                self._proposed.pop(peer, None)
                await self._step(consensus.PeerGone(peer), *self._work_changes())
                await self._sync(consensus.PeerGone(peer))
            case FrameReceived(peer=peer):
                try:
                    await self._receive(event)
                except PeerError as error:
                    self._drop(peer, str(error))

    def _drop(self, peer: bytes, reason: str) -> None:
        log.warning("dropping peer 0x%s: %s", peer.hex(), reason)
        self._peers.drop(peer, reason)

    async def _receive(self, event: FrameReceived) -> None:
        peer = event.peer
        payload = event.payload
        match event.kind:
            case FrameKind.CONSENSUS:
                await self._step(*self._statements_of(event), *self._queued_statements())
            case FrameKind.STATUS:
                await self._receive_status(peer, payload, self._transit_of(event))
            case FrameKind.GET_BLOCKS:
                from_height, count = payloads.unpack_get_blocks(payload)
                self._serve_blocks(peer, from_height, count)
            case FrameKind.BLOCKS:
                await self._receive_blocks(peer, payload)
            case FrameKind.TRANSACTION_HASHES:
                unknown = (digest for digest in payloads.unpack_hashes(payload) if self._is_unknown(digest))
                if missing := self._requests.choose(unknown, peer, now_ms=self._now_ms()):
                    self._peers.send(peer, FrameKind.GET_TRANSACTIONS, payloads.pack_hashes(missing))
            case FrameKind.GET_TRANSACTIONS:
                self._responses.put(peer, payloads.unpack_hashes(payload), now_ms=self._now_ms())
            case _:
                raise payloads.BadPayload(f"unexpected message of kind {event.kind.name}")

    def _transit_of(self, event: FrameReceived) -> Transit:
        return event.transit or Transit(self._now_ms(), self._now_ms())

    async def _receive_status(self, peer: bytes, payload: bytes, transit: Transit) -> None:
        height, block_hash, may_sign, round_, time_s, awaited = payloads.unpack_status(payload)
        if time_s and peer in self._ledger.next_validators:
            wall_s = self._wall_clock_s()
            since_boot_ms = self._since_boot_ms()
            self._sleep.note(since_boot_ms, now_ms=self._now_ms())
            sent_after_ms = self._sleep.earliest_since_boot_ms(transit.sent_after_ms)
            self._clocks.observe(peer, time_s, wall_s, sent_after_ms=sent_after_ms, now_ms=since_boot_ms)
        self.peer_chains.note_head(peer, height, block_hash)
        self._awaited[peer] = awaited
        status = consensus.PeerStatus(peer, height, may_sign, round_, awaited == payloads.NEW)
        await self._step(*self.peer_chains.release(peer, status), *(self._work_changes() if awaited else ()))
        await self._compare_or_sync(status)

    async def _receive_blocks(self, peer: bytes, payload: bytes) -> None:
        pairs = payloads.unpack_blocks(payload, self.intake.known.decode)
        if (parting := self.peer_chains.note_blocks(peer, pairs)) is not None:
            self._serve_blocks(peer, parting.height, 1)  # so that the peer has the proof, too
            if parting.fork is not None:
                log.warning("peer 0x%s has another block %d, with a valid certificate", peer.hex(), parting.height)
                self._listener.on_fork(parting.fork)
            else:
                log.warning(
                    "ignoring peer 0x%s: it has another block %d, without a valid certificate. It lies, has blocks "
                    "that a recovery has lost, or follows an override that this node lacks", peer.hex(), parting.height,
                )  # fmt: skip
        await self._step(*self.peer_chains.release(peer))
        await self._compare_or_sync(Fetched(peer, pairs))

    async def _compare_or_sync(self, event: consensus.PeerStatus | Fetched) -> None:
        """Go on comparing a peer's chain with ours, if needed. The syncer knows only peers that may have ours."""
        if (height := self.peer_chains.next_request(event.peer, now_ms=self._now_ms())) is not None:
            self._peers.send(event.peer, FrameKind.GET_BLOCKS, payloads.pack_get_blocks(height, 1))
        await self._sync(consensus.PeerGone(event.peer) if self.peer_chains.is_apart(event.peer) else event)

    def _statements_of(self, event: FrameReceived) -> Iterator[consensus.MessageReceived]:
        """Decode and authenticate a message. Yields nothing if it is outdated or of another chain. Raises PeerError."""
        if not self.peer_chains.is_heard(event.peer):
            return
        message = decode_message(event.payload, self.intake.known.decode)
        if self.engine.can_skip_verification(message.statement, event.peer, now_ms=self._now_ms()):
            self.trace.received(message.signed, event.peer)
            return
        sender = authenticate(self._ledger.domain, message, self._signers)
        if sender not in (event.peer, self._key.address):  # no relaying: a relay could alter the unsigned attachments
            raise payloads.BadPayload(f"a statement signed by 0x{sender.hex()}, not by this peer")
        self.trace.received(message.signed, sender)
        if sender != self._key.address:
            if message.statement.kind is Step.PROPOSAL:
                self._proposed[sender] = message.statement, self._transit_of(event).began_ms
            yield consensus.MessageReceived(message, sender)
            return
        guard = self.engine.guard
        echo = consensus.MessageReceived(message, sender, echoed_by=event.peer)
        if guard is None or guard.needs_floor or guard.covers(message.statement):
            yield echo
        else:
            self.peer_chains.hold(event.peer, echo)

    def _queued_statements(self) -> Iterator[consensus.MessageReceived]:
        """Yield up to QUEUED_MAX consensus messages that are already in the queue."""
        for _ in range(QUEUED_MAX):
            event = self._next_statement()
            if event is None:
                return
            try:
                yield from self._statements_of(event)
            except PeerError as error:
                self._drop(event.peer, str(error))

    async def _handle_wakeup(self) -> None:
        """Handle deadlines that have passed, and new work in the mempool."""
        now_ms = self._now_ms()
        self.mempool.tick(now_ms)
        self._responses.serve(now_ms=now_ms)
        for kind, payload in self._offers.tick(self.quorum_link, now_ms=now_ms):
            self._peers.broadcast(kind, payload)
        if now_ms >= self._status_due_ms:
            self._status_due_ms = now_ms + STATUS_EVERY_MS
            self._send_status(lambda _: True)
        await self._step(consensus.Tick(), *self._work_changes())
        await self._sync(consensus.Tick())

    def _work_changes(self) -> list[consensus.WorkChanged]:
        """Look whether the next block is needed now. Returns the event that tells the engine, if that has changed."""
        state = self.intake.state()
        had_work = self.has_work
        self.has_work = (
            self._is_contract_due()
            or self.mempool.has_work(state.nonce)
            or self._ledger.override is not None
            or members.is_changing(state)
            or self._is_upgrade_near()
            or self._is_guard_waiting()
        )
        return [] if self.has_work == had_work else [consensus.WorkChanged(self.has_work)]

    def _is_contract_due(self) -> bool:
        """Whether the time has come at which a contract needs a block. If not, sets when to look again."""
        self._clock_due_ms = None
        if self._ledger.due_s is None:
            return False
        left_s = self._ledger.due_s - self._time_s()
        if left_s > 0:
            self._clock_due_ms = self._now_ms() + max(1000 * (left_s - 1), CLOCK_POLL_MS)
        return left_s <= 0

    def _is_upgrade_near(self) -> bool:
        """Whether new rules wait for nothing but a few more blocks."""
        ledger = self._ledger
        upgrade = self._ledger.upgrade
        return (
            upgrade is not None
            and upgrade.version <= NEWEST
            and upgrade.height - ledger.head.number <= UPGRADE_AHEAD_MAX
            and is_quorum_ready(self._newest_rules, ledger.next_validators, upgrade.version)
        )

    def _is_guard_waiting(self) -> bool:
        """Whether a validator's sign guard, this node's or a peer's, needs a few more blocks to recover."""
        awaited = self._awaited | {self._key.address: self.engine.awaited_height}
        height = self._ledger.head.number
        return any(
            0 < awaited.get(validator, 0) - height <= AWAITED_AHEAD_MAX for validator in self._ledger.next_validators
        )

    # -- consensus -----------------------------------------------------------------------------------------------

    async def _step(self, *events: consensus.Event) -> None:
        """Step the engine until it is idle. Perform the actions that it returns, in the order that `Ready` requires.

        A signed message is sent only after its guard record is synced. To save syncs, the engine first processes that
        message and any queued statements, so that one sync can cover several signatures. A PROPOSAL is the exception:
        it is synced and sent at once, since all validators are waiting for it.
        """
        pending: deque[consensus.Event] = deque(events)
        unsent: list[Message] = []
        while pending:
            pending += self._checks.take_verdicts()
            ready = self.engine.step(*self._measure_links(), *pending, now_ms=self._now_ms())
            pending.clear()
            position = self.engine.position
            if position != self._position:
                self._position = position
                self._listener.on_progress(*position)
            for round_ in ready.timed_out:
                self.trace.timed_out(self.engine.height, round_)
            for unsigned in ready.sign:
                digest = unsigned.digest(self._ledger.domain)
                message = unsigned.signed(self._key.sign(digest))
                self._signers.note(digest, message.signed.signature, self._key.address)
                unsent.append(message)
                pending.append(consensus.MessageReceived(message, self._key.address))
            if unsent and not pending:
                pending.extend(self._queued_statements())
            if not (pending and ready.can_defer_sync):
                if self.engine.guard is not None and (record := self.engine.guard.flush()):
                    await self._disk.append_guard(record)
                for message in unsent:
                    self.trace.sent(message.signed)
                    self._send(consensus.Send(message, None))
                unsent = []
            for send in ready.send:
                self._send(send)
            if ready.build is not None:
                pending.append(self._build(ready.build))
            for validate in ready.validate:
                pending += self._validate(validate)
            for block_hash in ready.abandon:
                self._checks.abandon(block_hash)
            if ready.decided is not None and ready.decided.block.number > self._ledger.head.number:  # not yet applied
                batch = BlockBatch(self._ledger)
                await self._execute(batch, ready.decided.block, ready.decided.certificate)
                await self._finalise(batch, pending)
            self._report(ready)
            if (told := (self.engine.may_sign, self.engine.awaited_height)) != self._guard_told:
                self._guard_told = told
                self._status_due_ms = self._now_ms()
            if ready.behind is not None:
                self._step_syncer(consensus.PeerStatus(ready.behind.peer, ready.behind.height - 1))

    def doubters(self) -> list[bytes]:
        """The peers that show, from above a recovery point, a statement of this validator which its guard lacks."""
        peers = set(self.engine.doubters())
        for echo in self.peer_chains.held_echoes():
            if echo.echoed_by is not None and self._ledger.domain.is_above_recovery(echo.message.statement.height):
                peers.add(echo.echoed_by)
        return sorted(peers)

    def sealers(self, certificate: Certificate) -> tuple[bytes, ...]:
        """The signers of a certificate's seals. Signers that are already known from COMMITs are not recovered again."""
        return sealers(certificate, self._ledger.domain, self._signers)

    def _measure_links(self) -> list[consensus.LinksMeasured]:
        """The event that renews the engine's figures of the links, if that is due."""
        if self._now_ms() < self._measure_due_ms:
            return []
        self._measure_due_ms = self._now_ms() + MEASURE_EVERY_MS
        validators = self._ledger.next_validators
        links = {validator: self._peers.link(validator) for validator in validators if validator != self._key.address}
        height_age_ms = self._now_ms() - self._height_began_ms
        connected = [link.expire(height_age_ms) for validator, link in links.items() if validator in self._greeted]
        self.quorum_link = slowest_needed(connected, quorum(len(validators)) - (self._key.address in validators))
        opening = tuple(validator for validator, link in links.items() if link.is_opening)
        return [consensus.LinksMeasured(self.quorum_link, self.mempool.ready_bytes_count, opening)]

    def _send(self, send: consensus.Send) -> None:
        """Send a consensus message. A large block in it goes only to those who can use it."""
        payload = encode_message(send.message)
        statement = send.message.statement
        if send.to is None and len(payload) < LARGE_BYTES:
            self._peers.broadcast(FrameKind.CONSENSUS, payload)
            return
        for peer in self._greeted if send.to is None else [send.to]:
            if len(payload) < LARGE_BYTES or self._can_use_block(peer, statement):
                self._peers.send(peer, FrameKind.CONSENSUS, payload)
            elif statement.kind is Step.ROUND_CHANGE:
                self._peers.send(peer, FrameKind.CONSENSUS, encode_message(send.message.bare))

    def _can_use_block(self, peer: bytes, statement: Statement) -> bool:
        """Only the proposer needs a ROUND-CHANGE's block.

        Who is far behind on a low-bandwidth link needs final blocks first.
        """
        if statement.kind is Step.ROUND_CHANGE:
            return peer == proposer(self._ledger.next_validators, statement.height, statement.round)
        is_near = statement.height <= self.peer_chains.head_of(peer) + 1 + self._policy.future_heights_max
        return is_near or not ((link := self._peers.link(peer)).saturated_ms or link.has_backlog)

    def _report(self, ready: consensus.Ready) -> None:
        for lagging in ready.lagging:
            if self.peer_chains.is_with_us(lagging.peer):
                self._serve_blocks(lagging.peer, lagging.height, 1, if_small=True)
        for evidence in ready.evidence:
            self._listener.on_evidence(evidence)
        for refused in ready.refused:
            log.debug("refused a message of 0x%s: %s", refused.peer.hex(), refused.reason)

    def _build(self, request: consensus.Build) -> consensus.Built:
        genesis = self._ledger.genesis
        timestamp = self._next_timestamp()
        if self._ledger.domain.lost_by(request.height, timestamp):  # a node does not validate its own blocks
            return consensus.Built(request.height, request.round, None)
        selected = self.mempool.select(
            gas_max=genesis.gas_limit // 2,
            bytes_max=genesis.block_bytes_max - HEADER_BYTES_MAX,
            next_nonce=self.intake.state().nonce,
        )
        if genesis.evm is not None:
            selected = self._code_throttle.put_code_last(selected, self.intake.state(), request.round)
        ready = partial(is_quorum_ready, self._newest_rules, self._ledger.next_validators)
        time = BuildTimeLimit(self._now_ms, self._build_ms_max, genesis.evm.gas if genesis.evm else 0)
        built = self._ledger.build(
            time.limit(limit_bytes(selected, request.bytes_max)),
            miner=self._key.address,
            timestamp=timestamp,
            upgrade_ready=ready,
            on_tick=time.refuse_slow_code,
            on_bug=self.bugs.contain_and_ban,
        )
        self._code_throttle.end(len(self._ledger.next_validators))
        for transaction, refusal in built.dropped:
            if self.dropped.note_refusal(transaction.hash, refusal):
                self.mempool.remove(transaction.hash)
        return consensus.Built(request.height, request.round, built.executed.block)

    def _validate(self, request: consensus.Validate) -> list[consensus.Validated]:
        """Begin to check a proposed block. Returns the verdict if it is known at once."""
        block = request.block
        # Timestamps must never decrease, so the head's timestamp is allowed even if it is in the future.
        latest = max(self._ledger.head.timestamp, self._time_s() + self._clock_drift_max_s)
        if request.fresh and block.header.timestamp > latest:
            ahead = f"{block.header.timestamp - self._time_s()} s ahead of this node's clock"
            return [refuse(block, f"timestamp {block.header.timestamp} is too far in the future: {ahead}")]
        if request.fresh and self._lags(block):
            behind = f"{self._time_s() - block.header.timestamp} s behind this node's clock"
            behind += ". The proposer's disk or link is slow, or its clock is behind"
            return [refuse(block, f"timestamp {block.header.timestamp} is too far in the past: {behind}")]
        self._checks.begin(block, fresh=request.fresh)
        return []

    def _lags(self, block: Block) -> bool:
        """Whether a block of the current round is backdated, by this node's clock and by those of a connected quorum.

        A validator with a slow clock refuses the others' blocks. If the quorum needs it, its own blocks must pass.
        The block is judged as of the time when its signed hash arrived: from then on, nothing could be added to it.
        """
        validators = self._ledger.next_validators
        round_ = self.engine.position[1]
        present = [validator for validator in validators if validator in self._newest_rules]
        time_s = self._clocks.reached_s(present, quorum(len(validators)), self._time_s(), now_ms=self._since_boot_ms())
        lag_s_max = self._clock_drift_max_s + self.engine.round_timeout_ms / 1000
        if self.quorum_link.is_low_bandwidth:  # the block may have waited behind a frame of the largest size
            lag_s_max += self._ledger.genesis.block_bytes_max / max(self.quorum_link.bytes_per_s, SLOWEST_BYTES_PER_S)
        proposal, began_ms = self._proposed.get(block.header.miner, (None, 0))
        if proposal is not None and (proposal.round, proposal.block_hash) == (round_, block.hash):
            time_s -= (self._now_ms() - began_ms) // 1000
        return time_s - block.header.timestamp > lag_s_max and round_ < STRICT_TURNS * len(validators)

    @property
    def clock_error_s(self) -> int:
        """This node's clock minus the clock of most validators, in seconds. 0 if the difference is within tolerance."""
        return self._clocks.error_s(self._ledger.next_validators, self._wall_clock_s(), now_ms=self._since_boot_ms())

    def _time_s(self) -> int:
        """Unix time, corrected to match most validators' clocks, so that no block is refused because of clock skew."""
        return self._wall_clock_s() - self.clock_error_s

    def _next_timestamp(self) -> int:
        return max(self._ledger.head.timestamp, self._time_s())

    @property
    def awaited_recovery(self) -> RecoveryPoint | None:
        """A recovery point whose time has not come, so that this node builds no block yet."""
        return self._ledger.domain.lost_by(self._ledger.head.number + 1, self._next_timestamp())

    async def _execute(self, batch: BlockBatch, block: Block, certificate: Certificate) -> None:
        """Execute a final block, and add it to the batch. Raises PeerError if it is not valid.

        Raises UnknownRules, which ends the process, if a quorum follows rules that this program does not know.
        """
        try:
            batch.add(await self._checks.execute(block, batch), certificate)
        except NeedsNewerRules as error:
            raise error.reason from None

    async def _finalise(self, batch: BlockBatch, pending: deque[consensus.Event]) -> None:
        """Make the batch's blocks durable, then make them the head, and only then announce them."""
        self._checks.abandon_all()
        await self._disk.commit(batch.prepare_writes())
        for executed, certificate in batch.blocks:  # nothing here may pause: the index knows the whole batch at once
            self._ledger.advance(executed)
            # Use the executed block's transactions: a peer may have sent the right header with a wrong body.
            self.mempool.remove_finalised(executed.block.transactions, self.intake.state().nonce)
            self.trace.final(certificate)
            self._follow_state()
            self._listener.on_final(executed, certificate)
            pending.extend(self._unknown_seals(certificate))
        self._height_began_ms = self._now_ms()
        head = consensus.HeadAdvanced(self._head())
        self._step_syncer(head)
        pending.extend(self._work_changes())
        pending.append(head)
        # Validators learn of the block from consensus. The other peers would not, so they are told at once.
        # So are all, if the guard may resume at this head: they must see that happen (`PeerTable.has_resumed`).
        is_resuming = self.engine.guard is not None and self.engine.guard.resumption is not None
        self._send_status(lambda peer: is_resuming or peer not in head.head.validators)
        self._status_due_ms = min(self._status_due_ms, self._now_ms() + STATUS_AFTER_MS)

    def _unknown_seals(self, certificate: Certificate) -> list[consensus.MessageReceived]:
        """Return our seal in the certificate if the sign guard has no record of it, which means the guard is stale."""
        guard = self.engine.guard
        own = self._key.address
        commit = Statement(Step.COMMIT, certificate.height, certificate.round, certificate.block_hash)
        if guard is None or guard.covers(commit):
            return []
        signed = zip(certificate.seals, self.sealers(certificate), strict=True)
        return [
            consensus.MessageReceived(Message(SignedStatement(commit, seal)), own)
            for seal, sealer in signed
            if sealer == own
        ]

    # -- catching up ---------------------------------------------------------------------------------------------

    async def _sync(self, event: SyncEvent) -> None:
        """Pass an event to the syncer, send its requests, and apply any verified blocks that are ready."""
        self._step_syncer(event)
        while self.syncer.has_batch(self._ledger.next_validators):
            batch = BlockBatch(self._ledger)
            pending: deque[consensus.Event] = deque()
            try:
                await self._fill(batch)
            except UnknownRules:
                if not batch.blocks:  # else store them first; the next batch then begins with that block
                    raise
            if not batch.blocks:
                break
            await self._finalise(batch, pending)
            await self._step(*pending)
        self._step_syncer(consensus.Tick())  # lets the syncer drop any peer whose block failed verification

    async def _fill(self, batch: BlockBatch) -> None:
        """Verify and execute fetched blocks, until the batch is full, or the next block is missing or bad."""
        yield_at_ms = self._now_ms() + SLICE_MS
        while not batch.is_full():
            item = self.syncer.next_to_apply(consensus.Head(batch.head, batch.next_validators))
            if item is None:
                return
            peer, block, certificate = item
            try:
                await self._execute(batch, block, certificate)
            except PeerError as error:
                self._step_syncer(FetchFailed(peer, f"served block {block.number}, which is not valid: {error}"))
                return
            if self._now_ms() >= yield_at_ms:
                await asyncio.sleep(0)
                yield_at_ms = self._now_ms() + SLICE_MS

    def _step_syncer(self, event: SyncEvent) -> None:
        """Step the syncer and send its requests. Only `_sync` applies the blocks that arrive."""
        events = deque((event,))
        while events:
            ready = self.syncer.step(events.popleft(), now_ms=self._now_ms())
            for fetch in ready.fetch:
                payload = payloads.pack_get_blocks(fetch.from_height, fetch.count)
                if not self._peers.send(fetch.peer, FrameKind.GET_BLOCKS, payload):
                    # The peer is not connected, or its queue is full: do not wait for its response.
                    events.append(consensus.PeerGone(fetch.peer))
            for drop in ready.drop:
                self._drop(drop.peer, drop.reason)

    def _head(self) -> consensus.Head:
        ledger = self._ledger
        return consensus.Head(ledger.head, ledger.next_validators, ledger.override, ledger.idle_blocks)

    def _send_status(self, is_told: Callable[[bytes], bool]) -> None:
        for peer in filter(is_told, self._greeted):
            self._peers.send(peer, FrameKind.STATUS, self._status())

    def _status(self) -> bytes:
        head = self._ledger.head
        (height, round_, _) = self.engine.position
        guard = self.engine.guard
        may_sign = guard is not None and guard.allows(head.number + 1)  # the engine may not know this head yet
        round_ = round_ if height == head.number + 1 else 0
        awaited = self.engine.awaited_height
        if head.number == 0:
            awaited = payloads.NEW if self.engine.is_new else payloads.NOT_NEW
        return payloads.pack_status(head.number, head.hash, may_sign, round_, self._wall_clock_s(), awaited)

    def _serve_blocks(self, peer: bytes, from_height: int, count: int, *, if_small: bool = False) -> None:
        """Send what the link carries in a short time, and at least one block.

        `if_small` is for a block that the peer has not asked for, and that all validators may be sending to it.
        """
        items: list[tuple[bytes, list[bytes], object]] = []
        bytes_count = 0
        portion_bytes = self._peers.link(peer).portion_bytes
        bytes_max = min(portion_bytes, payloads.BLOCKS_BYTES_MAX, self._ledger.genesis.block_bytes_max)
        for height in range(max(from_height, 1), min(from_height + count, self._ledger.head.number + 1)):
            encoded = self._ledger.encoded_block(height)
            certificate = self._ledger.certificate(height)
            if encoded is None or certificate is None:
                break
            header, raws = encoded
            bytes_count += len(header) + sum(map(len, raws))
            if items and bytes_count > bytes_max:
                break
            items.append((header, raws, pack_certificate(certificate)))
        if not if_small or bytes_count < LARGE_BYTES:
            self._peers.send(peer, FrameKind.BLOCKS, payloads.pack_blocks(items))

    # -- transactions --------------------------------------------------------------------------------------------

    def _is_unknown(self, transaction_hash: bytes) -> bool:
        if transaction_hash in self.mempool or self.bugs.refusal(transaction_hash) is not None:
            return False
        return self._ledger.locate(transaction_hash) is None

    def _on_added(self, transactions: list[Transaction], from_client: bool) -> None:
        self._offers.put(transactions, now_ms=self._now_ms())
        self._listener.on_added(transactions, from_client)

    def _follow_state(self) -> None:
        """Begin the next height's trace. Update the mempool's validators and gateways if they have changed."""
        self.trace.begin(self._ledger.head.number + 1, self._ledger.next_validators)
        state = self.intake.state()
        changes = members.changes(state)
        if changes != self._followed:
            self._followed = changes
            self.mempool.set_members(frozenset((*members.next_validators(state), *members.gateways(state))))

    def _announce_mempool(self, peer: bytes) -> None:
        """Announce all executable transactions to a new peer, and schedule a repeat in case its queue is full."""
        hashes = [transaction.hash for transaction in self.mempool if self.mempool.should_announce(transaction.hash)]
        for kind, payload in payloads.announcement(hashes):
            self._peers.send(peer, kind, payload)
        self._offers.restart()


def _new_mempool(limits: MempoolLimits, genesis: Genesis) -> Mempool:
    return Mempool(limits, chain_id=genesis.chain_id, gas_max=genesis.gas_limit, runs_code=genesis.evm is not None)
