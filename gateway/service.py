"""The `Gateway` class: wires the outbox and the services to the validators."""

import asyncio
import contextlib
import logging
import time
from functools import cached_property
from typing import cast

import orjson

from chain.genesis import BLOCK_BYTES_MAX, Genesis, domain_of, genesis_document
from chain.signing import SigningKey
from gateway.access import Gatekeeper
from gateway.anchors.callbacks import Callbacks
from gateway.anchors.publications import Publications
from gateway.anchors.service import AnchorService
from gateway.config import GatewayConfig
from gateway.elections.ballots import BallotKind
from gateway.elections.boards import Boards
from gateway.elections.calls import CallKind
from gateway.elections.counts import Counts
from gateway.elections.deadlines import describe_pending
from gateway.elections.endings import Endings, clear_client_mark
from gateway.elections.keys import ElectionKeys
from gateway.elections.prerequisites import Prerequisites
from gateway.elections.registry import Elections
from gateway.health.cause import CAUSES, Diagnosis
from gateway.health.conditions import Concerns
from gateway.messages.responses import Degradation
from gateway.outbox.disk import FileLock, shut_out_first_release
from gateway.outbox.entry import end_short_waits
from gateway.outbox.journal import Journal, Storage
from gateway.outbox.membership import Membership
from gateway.outbox.outbox import Outbox
from gateway.outbox.sender import Sender
from gateway.outbox.shared_key import warn_of_shared_key
from light.checking.proofs import FinalBlock
from light.checking.records import Anchor, anchor_call
from light.following.follower import PAUSE_S, Follower
from light.following.loss_watch import LossWatch
from light.following.overrides import load_overrides
from light.following.pool import NoValidator, Pool, ValidatorNode
from light.following.rpc_client import RpcClient
from light.reading.reads import ChainReader
from light.reading.recount import Auditor
from light.reading.state import VerifiedState, load_state
from serving.admission.fairness import Allowance, Budget
from serving.admission.overload import Overload
from serving.experiments.relays import Relays
from serving.experiments.switch import Switch
from serving.monitoring.conditions import ConditionLog
from serving.monitoring.forks import Forks
from serving.process.logs import fields
from serving.process.stopping import StopSignal
from serving.process.tasks import BackgroundTasks, in_thread, wait_at_most

log = logging.getLogger(__name__)

NEW_NETWORK_S = 45.0
FIRST_PROBE_S = 1.0
FAR_HEIGHTS = 16  # a gateway that starts more blocks behind a quorum than this is not ready until it has caught up,
CATCH_UP_S = 30.0  # but at most for so long
ANSWER_BLOCKS_MAX = 8  # a validator's answer may be as long as this many full blocks
CONNECTIONS_MAX = 256
LATE_LOOKUPS_MAX = 16  # limit on concurrent lookups for votes that are late or repeated. Addresses take turns
SAVE_INTERVAL_S = 2.0
WARM_UP_S = 0.5
# The fraction of a CPU core for Merkle tree requests. It is small, since callers can build trees themselves.
LONG_WORK_SHARE = 0.2
TALLIES_AT_ONCE = 32
# The delivery is behind if so many records are pending, and the oldest has been for this share of the usual wait.
BACKLOG_MIN = 200
BEHIND_SHARE = 0.7
LEVELS = {  # level 3 has one of the CAUSES
    1: "all validators",
    2: "a quorum of validators",
    4: "the journal's disk has failed: records wait in the spool",
    5: "neither the journal nor the spool can be written: new records are refused",
}
STOPPED = {
    "forked": "the validators have another history: records wait until `psephos rewind` has accepted it",
    "ahead": "the validators lack blocks that were final: records wait until they have them, or for `psephos rewind`",
}
CATCHING_UP = "this gateway has just started, and is still catching up with the chain"
NEEDS_GENESIS = "the validators name a recovery point: records wait until this gateway has the new genesis.json"
AT_A_FORK = "To accept the history of a quorum of validators, stop this gateway and run `psephos rewind FOLDER`"


class Gateway:
    """A gateway without its HTTP API."""

    def __init__(
        self, config: GatewayConfig, genesis: Genesis, key: SigningKey, secret: bytes, journal: Journal
    ) -> None:
        """`secret` is the gateways' master secret. Raises OverrideError, SecretError or OSError."""
        self.config = config
        self.journal = journal
        self._genesis = genesis
        self.domain = domain_of(genesis)
        self.address = key.address
        self.stop_signal: StopSignal | None = None  # None until the gateway starts serving requests
        self._state = state = self._load_state(genesis)
        relays = Relays(Switch(config.faults_file, key.address)) if config.faults_file else None
        # Parsing takes several times an answer's size. By default, this limit equals a validator's for its responses.
        answer_bytes_max = ANSWER_BLOCKS_MAX * max(genesis.block_bytes_max, BLOCK_BYTES_MAX)
        self._rpc = RpcClient(
            connections_max=CONNECTIONS_MAX,
            hosts=len(config.validators),
            answer_bytes_max=answer_bytes_max,
            relays=relays,
        )
        self.pool = self._make_pool(config)
        self.follower = Follower(
            self.pool,
            self.domain,
            state.head,
            state.sets,
            state.first_header,
            poll_s=config.rpc.poll_ms / 1000,
            on_block=lambda block: self.sender.on_block(block),
            on_jump=lambda: self.sender.on_jump(),
            wants_blocks=lambda: self.sender.wants_blocks,
        )
        forks = Forks(config.state.parent, AT_A_FORK)
        self.loss_watch = LossWatch(self.pool, self.follower, forks)
        self.chain = ChainReader(self.pool, self.follower)
        self.count_memory = Allowance(config.limits.recount_bytes_max)
        self.auditor = Auditor(self.pool, self.follower, self.chain, self.count_memory, state.checked)
        self.sender: Sender = Sender(
            key,
            self.domain,
            self.pool,
            self.follower,
            resend_s=config.rpc.resend_ms / 1000,
            in_flight_max=config.batch.in_flight_max,
            in_flight_bytes_max=config.batch.in_flight_bytes_max,
        )
        self.membership = Membership(self.pool, self.follower, self.chain, state, self.sender)
        self.outbox = Outbox(journal, self.sender, self.chain, config.limits)
        self.outbox.register(CallKind(self.chain, lambda: self.elections.rules))
        self.callbacks = Callbacks(config.callbacks, lambda: not self.pool.verdict.may_confirm())
        self.publications = Publications(config.publications, self.domain)
        self.anchors = AnchorService(
            self.outbox,
            self.pool,
            self.chain,
            self.membership,
            self.domain,
            config.anchors,
            self.callbacks,
            self.publications,
        )
        keys = ElectionKeys(secret, self.domain, config.election_keys)
        boards = Boards(self.pool, self.follower, self.chain, config.state.with_name("verdicts"))
        self.elections: Elections = Elections(
            self.chain, self.follower, state, keys, self.outbox, config.elections, genesis.ballots_min, boards
        )
        self.endings = Endings(self.chain, self.follower, state, self.elections, self.outbox, self.address)
        self.counts = Counts(self.pool, self.follower, self.chain, self.count_memory)
        self.ballots = self.outbox.register(BallotKind(self.chain, self.elections, self.membership, config.batch))
        self.overload = Overload(self._decide_on_hurry)
        self.is_catching_up = False  # see `_catch_up`
        self.is_hurried = False  # whether callers without `Prefer: wait` get their answer once a record is durable
        self.concerns = Concerns(self.pool, self.follower, self.membership, self.overload, self.endings)
        self.diagnosis = Diagnosis(self.pool, self.follower, self.sender, self.outbox.delivery, journal)
        self.gatekeeper = Gatekeeper(config.api_keys, config.rates)
        self.long_work = Budget(LONG_WORK_SHARE)
        self.touched: set[int] = set()  # elections with new ballots since their tallies were last read
        # Ballots that arrive after their election has ended are looked up on the chain. Without this limit, these
        # lookups could use up all connections, and validators would seem unreachable.
        self.late_lookup_slots = Allowance(LATE_LOOKUPS_MAX)
        self.has_recovered = asyncio.Event()  # set once the outbox has the journal's records
        self.is_starting = True  # until `start` has returned
        self._locks: list[FileLock] = []
        self._tasks = BackgroundTasks()

    @cached_property
    def genesis_json(self) -> bytes:
        """The network's genesis.json."""
        return orjson.dumps(genesis_document(self._genesis), option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)

    def _make_pool(self, config: GatewayConfig) -> Pool:
        return Pool(
            tuple(
                ValidatorNode(validator.name, validator.rpc_url, validator.p2p_url) for validator in config.validators
            ),
            self._rpc,
            self.domain,
            timeout_s=config.rpc.timeout_ms / 1000,
            probe_interval_s=config.rpc.probe_interval_ms / 1000,
        )

    def _load_state(self, genesis: Genesis) -> VerifiedState:
        overrides = load_overrides(self.config.overrides, self.domain.genesis_hash)
        return load_state(self.config.state, self.domain, genesis, overrides)

    def hold(self, lock: FileLock) -> None:
        """Keep a lock as long as the gateway runs."""
        self._locks.append(lock)

    async def start(self) -> None:
        """Recover the journal's records, and start, even if no validator answers. Raises JournalCorrupt."""
        self.follower.watchers.append(self.endings.note_block)
        await in_thread(self.journal.load)
        self.publications.load()
        self.loss_watch.forks.remind()
        self.loss_watch.remember(*self.journal.confirmed_histories(), *self.publications.confirmed_histories())
        self.journal.delete_only_if(lambda: self.pool.verdict.is_backed and self.outbox.delivery.newer is None)
        await self.outbox.recover(Prerequisites(self.chain, self.elections, self.outbox, self.address).wait)
        self.has_recovered.set()
        self.follower.watchers.append(self._note_head)
        await self.pool.start()
        self._tasks.spawn(self._catch_up())
        # Probe first: otherwise the first callers would be told that there is no quorum.
        await asyncio.wait([self._tasks.spawn(self._join())], timeout=FIRST_PROBE_S)
        await self.callbacks.start()  # before the delivery starts, so that no anchor's outcome is missed
        await self.anchors.start()
        self._tasks.spawn(self._maintain_periodically(), forever=True)
        self._tasks.spawn(self.concerns.run(), forever=True)
        self._tasks.spawn(self.overload.run(), forever=True)
        if self._genesis.rules == 1:
            self._tasks.spawn(self._await_later_rules())
        self._tasks.spawn(self.endings.run(), forever=True)
        self._tasks.spawn(self.membership.run(), forever=True)
        self.outbox.delivery.start()
        self._tasks.spawn(warn_of_shared_key(self.pool, self.sender))
        self._tasks.spawn(clear_client_mark(self.chain, self.follower, self.outbox, self.address))
        self._tasks.spawn(self._watch_level(), forever=True)
        await self._warm_up()
        if self.config.elections.demos:
            # A new network is healthy only with its elections. Later, the gateway never waits for validators.
            left_s = min(NEW_NETWORK_S, self._genesis.timestamp + NEW_NETWORK_S - time.time())
            await asyncio.wait([self._tasks.spawn(self.elections.make_demos())], timeout=max(0, left_s))
        self.is_starting = False

    async def _join(self) -> None:
        await self.loss_watch.meet()
        await self.follower.start()
        # A short way is over before the first caller comes.
        await self.follower.wait_for(self.pool.quorum_height(), FIRST_PROBE_S)

    async def _catch_up(self) -> None:
        """Set `is_catching_up` while this gateway, after its start, is known to be far behind.

        Its proofs are then about old blocks, in which an election that has long been closed may be open. Only a quorum
        is believed, and only for CATCH_UP_S: neither false heights nor a slow link may keep votes out for long. Without
        a quorum, the gateway accepts votes as in any outage. Once it has caught up, it never returns to this state.
        """
        end_s = time.monotonic() + CATCH_UP_S
        was_far = False
        while time.monotonic() < end_s:
            claimed = self.pool.quorum_height()
            behind = claimed - self.follower.head.header.number
            if claimed >= 0 and behind <= 0 and self.follower.caught_up:
                break
            was_far = was_far or behind > FAR_HEIGHTS
            self.is_catching_up = was_far and behind > 0
            if behind > 0:
                await self.follower.wait_for(claimed, PAUSE_S)
            else:
                await wait_at_most(PAUSE_S, self.pool.changed())
            if self.is_catching_up:
                self.elections.expire()
        self.is_catching_up = False

    async def _warm_up(self) -> None:
        """Create the codecs and the connection that would otherwise delay the first anchor."""
        nothing = Anchor(bytes(32), bytes(32), 0, "")
        anchor_call(nothing)
        await self.anchors.lookups.find_anchored([nothing.batch_id], WARM_UP_S)

    async def stop(self) -> None:
        """Sync accepted records and stop. Those that are not final stay in the journal."""
        await self._tasks.stop()
        await self.anchors.stop()
        await self.callbacks.stop()
        await self.auditor.stop()
        await self.outbox.delivery.stop()
        await self.counts.stop()
        await self.elections.stop()
        await self.follower.stop()
        await self.pool.stop()
        await self.journal.stop()
        if self.outbox.pending_count:
            ballots = cast("dict[int, int]", self.ballots.pending_counts)  # a ballot's group is its election
            log.warning("%s", describe_pending(self.outbox.pending_count, ballots, self.elections))
        with contextlib.suppress(OSError):
            if self.has_recovered.is_set():  # a start that has refused the journal changes no file
                await self._save()
        await self._rpc.close()
        for lock in self._locks:
            lock.release()

    def level(self) -> int:
        """The level of degradation, from 1 to 5: see LEVELS.

        A gateway that is voted out and holds records is at level 3, so that clients send them to another gateway.
        """
        level = self.level_for_new_records()
        return max(level, 3) if self.outbox.delivery.held_groups else level

    def level_for_new_records(self) -> int:
        """The level without regard to held records, which delay no others."""
        if self.journal.storage is not Storage.JOURNAL:
            return 4 if self.journal.storage is Storage.SPOOL else 5
        # A stalled sender also means level 3. Validators that cannot reach each other still answer this gateway's
        # probes, although they cannot finalise blocks. Under overload, the delay may be this gateway's own.
        is_stalled = self.sender.stalled and not self.overload.is_on
        return 3 if is_stalled or not self.pool.verdict.may_confirm() else self.pool.level()

    def meaning(self, level: int) -> str:
        """The present level in words."""
        verdict = self.pool.verdict
        if level != 3:
            return LEVELS[level]
        if verdict.status:
            return NEEDS_GENESIS if verdict.missing_point else STOPPED[verdict.status]
        return f"{CAUSES[self.diagnosis.cause() or 'no_quorum']}: records wait in the journal"

    def level_fields(self) -> Degradation:
        """The `level` of degradation for an answer. At level 3 and above, there is also a `warning`."""
        level = self.level()
        return {"level": level} if level < 3 else {"level": level, "warning": self.meaning(level)}

    def default_wait_s(self) -> float:
        """How long a request without `Prefer: wait` waits for its record to become final.

        This is 0 at degradation level 3 and above (no quorum, or a failing disk), and while the gateway `is_hurried`.
        """
        return 0.0 if self.is_hurried or self.level_for_new_records() > 2 else self._usual_wait_s()

    def _decide_on_hurry(self) -> None:
        """Hurry under overload, and while a backlog would keep a new record from becoming final within the usual wait.

        A caller whose timeout is the usual wait would otherwise get no answer at all, and send the record again.
        """
        oldest_ms = None
        if self.outbox.pending_count >= BACKLOG_MIN:
            oldest_ms = self.journal.oldest_received_at_ms(skip_failed=True)
        is_behind = oldest_ms is not None and time.time() - oldest_ms / 1000 > BEHIND_SHARE * self._usual_wait_s()
        was_hurried, self.is_hurried = self.is_hurried, self.overload.is_on or is_behind
        if self.is_hurried and not was_hurried:
            end_short_waits(self._usual_wait_s())

    def _usual_wait_s(self) -> float:
        limits = self.config.limits
        if not limits.wait_s:
            return 0.0
        # With a fixed block time, a record may just miss a block, or need one in which its election is created first.
        return max(limits.wait_s, min(limits.wait_s + 2 * self.pool.block_time_s, limits.wait_s_max))

    @property
    def may_create(self) -> bool:
        """False if the chain is certain to refuse a new election from this gateway's account."""
        is_entitled = self._genesis.anyone_creates_elections or self.address in self.follower.head.validators
        return self.membership.allows() or (is_entitled and self.membership.may_send)

    async def _watch_level(self) -> None:
        """Log each change of the degradation level (see LEVELS) and of its cause, and each delay."""
        before: int | None = None
        said = ""
        delays = ConditionLog()
        while True:
            self.diagnosis.look()
            level = self.level()
            if (meaning := self.meaning(level)) != said:
                changed = f" (before: {before})" if before else ""
                importance = logging.INFO if level <= 2 else logging.WARNING
                extra = fields(event="level", gateway_level=level, before=before, cause=self.diagnosis.cause())
                log.log(importance, "level %d: %s%s", level, meaning, changed, extra=extra)
                before = level
                said = meaning
            delays.update(self.diagnosis.delays())
            await wait_at_most(1.0, self.pool.changed())

    async def _await_later_rules(self) -> None:
        """Once version 1 of the rules has ended, keep release 1.0.0 from this folder."""
        read_at = None
        while True:
            with contextlib.suppress(NoValidator, OSError):  # the level reports both
                if (height := self.follower.head.header.number) != read_at:
                    await self.elections.read_rules()
                    read_at = height
                if self.elections.rules.version > 1:
                    await in_thread(shut_out_first_release, self.config.journal)
                    return
            await asyncio.sleep(SAVE_INTERVAL_S)

    async def _maintain_periodically(self) -> None:
        while True:
            await asyncio.sleep(SAVE_INTERVAL_S)
            await self._refresh_tallies()
            try:
                if self.pool.verdict.may_confirm():  # else an election that has ended may be open again
                    await self.elections.erase_old_keys()
            except OSError as error:
                log.warning("an election's key cannot be erased: %s", error)
            try:
                await self._save()
            except OSError as error:
                log.warning("%s cannot be written: %s", self.config.state, error)

    async def _refresh_tallies(self) -> None:
        """Read the tallies of elections with new ballots, so that the latest counts are known in an outage."""
        touched, self.touched = self.touched, set()
        for election in list(touched)[:TALLIES_AT_ONCE]:
            with contextlib.suppress(NoValidator, OSError):
                await self.elections.result(election)

    def _note_head(self, _: FinalBlock) -> None:
        """Let every save include the head. Else a restart could read an election again at an older block."""
        self._state.head = self.follower.head
        self._state.sets = self.follower.sets

    async def _save(self) -> None:
        self._state.checked = self.auditor.whole_chain.walk.head
        await self._state.save()
