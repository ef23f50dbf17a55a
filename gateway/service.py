"""The `Gateway` class, which builds, starts and stops the gateway's parts."""

import asyncio
import contextlib
import logging
import time
from typing import cast

from chain.genesis import Genesis, domain_of
from chain.signing import SigningKey
from gateway.access import Gatekeeper, warn_of_keys_without_list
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
from gateway.elections.known_loss import KnownLoss
from gateway.elections.prerequisites import Prerequisites
from gateway.elections.registry import Elections
from gateway.elections.upkeep import Upkeep
from gateway.health.catching_up import CatchUp
from gateway.health.cause import Diagnosis
from gateway.health.conditions import Concerns
from gateway.health.fingerprints import fingerprints
from gateway.health.level import Health
from gateway.health.waits import Waits
from gateway.outbox.disk import FileLock
from gateway.outbox.journal import Journal
from gateway.outbox.membership import Membership
from gateway.outbox.outbox import Outbox
from gateway.outbox.sender import Sender
from gateway.outbox.shared_key import warn_of_shared_key
from light.following.call_meter import IDLE_TIMEOUT_S_MIN
from light.following.follower import Follower
from light.following.loss_watch import LossWatch
from light.following.overrides import load_overrides
from light.following.pool import Pool, ValidatorNode
from light.following.rpc_client import RpcClient, block_response_bytes
from light.reading.reads import ChainReader
from light.reading.recount import Auditor
from light.reading.state import VerifiedState, load_state
from serving.admission.fairness import Allowance, Budget
from serving.admission.overload import Overload
from serving.experiments.relays import Relays
from serving.experiments.switch import Switch
from serving.monitoring.forks import Forks
from serving.monitoring.metrics import disk_free_bytes
from serving.process.batcher import Batcher
from serving.process.stopping import StopSignal
from serving.process.tasks import BackgroundTasks, in_thread
from serving.settings import at_least

log = logging.getLogger(__name__)

NEW_NETWORK_S = 45.0
FIRST_PROBE_S = 1.0
CONNECTIONS_MAX = 256
LATE_LOOKUPS_MAX = 16  # limit on concurrent lookups for votes that are late or repeated. Addresses take turns
# The fraction of a CPU core for Merkle tree requests. It is small, since callers can build trees themselves.
LONG_WORK_SHARE = 0.2
AT_A_FORK = "To accept the history of a quorum of validators, stop this gateway and run `psephos rewind FOLDER`"


class Gateway:
    """A gateway without its HTTP API."""

    def __init__(
        self, config: GatewayConfig, genesis: Genesis, key: SigningKey, secret: bytes, journal: Journal
    ) -> None:
        """`secret` is the gateways' master secret. Raises OverrideError, SecretError or OSError."""
        self.config = config
        self.journal = journal
        self.genesis = genesis
        self.domain = domain_of(genesis)
        self.address = key.address
        self.stop_signal: StopSignal | None = None  # None until the gateway starts serving requests
        self._state = state = self._load_state(genesis)
        state.writes = journal.writes
        names = {validator.rpc_url: validator.name for validator in config.validators}
        relays = Relays(Switch(config.faults_file, key.address), config.name, names) if config.faults_file else None
        # Parsing takes several times a response's size. By default, this limit equals a validator's for its responses.
        self._rpc = RpcClient(
            connections_max=CONNECTIONS_MAX,
            hosts=len(config.validators),
            response_bytes_max=block_response_bytes(genesis),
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
        self.chain = ChainReader(self.pool, self.follower, config.limits.facts_bytes_max)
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
        calls = self.outbox.register(
            CallKind(self.chain, lambda: self.elections.rules, state.elections.find, self.address)
        )
        self.callbacks = Callbacks(config.callbacks, lambda: not self.pool.verdict.may_confirm(), journal.writes)
        shared = {"master.secret": secret, "callback.secret": self.callbacks.secret}
        self.fingerprints = fingerprints(shared, self.domain.genesis_hash)
        self.publications = Publications(config.publications, self.domain, journal.writes)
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
        keys = ElectionKeys(secret, self.domain, config.election_keys, journal.writes)
        boards = Boards(self.pool, self.follower, self.chain, config.state.with_name("verdicts"), journal.writes)
        self.elections: Elections = Elections(
            self.chain,
            self.follower,
            state,
            keys,
            self.outbox,
            calls.creations,
            config.elections,
            genesis.ballots_min,
            boards,
        )
        self.known_loss = KnownLoss(self.pool, self.follower, self.chain, journal, self.sender, self.genesis)
        self.endings = Endings(
            self.chain, self.follower, state, self.elections, self.outbox, self.sender, self.known_loss
        )
        self.counts = Counts(self.pool, self.follower, self.chain, self.count_memory)
        self.ballots = self.outbox.register(BallotKind(self.chain, self.elections, self.membership, config.batch))
        self.overload = Overload(lambda: self.waits.decide_on_hurry())
        self.concerns = Concerns(
            config,
            self.pool,
            self.follower,
            self.membership,
            self.overload,
            self.endings,
            self.elections,
            self.ballots,
            self.known_loss,
            journal,
            state,
        )
        self.diagnosis = Diagnosis(self.pool, self.follower, self.sender, self.outbox.delivery, journal)
        self.health = Health(self.pool, journal, self.sender, self.outbox.delivery, self.overload, self.diagnosis)
        self.waits: Waits = Waits(config.limits, self.pool, journal, self.outbox, self.overload, self.health)
        self.catch_up = CatchUp(self.pool, self.follower, self.elections)
        self.upkeep = Upkeep(self.pool, self.follower, self.elections, self.auditor, state, config.state)
        self.gatekeeper = Gatekeeper(config.api_keys, config.rates)
        self.long_work = Budget(LONG_WORK_SHARE)
        # Ballots that arrive after their election has ended are looked up on the chain. Without this limit, these
        # lookups could use up all connections, and validators would seem unreachable.
        self.late_lookup_slots = Allowance(LATE_LOOKUPS_MAX)
        self.free_bytes = Batcher(self._measure_disks)  # one call at a time, since a stalled disk keeps its thread
        self.has_recovered = asyncio.Event()  # set once the outbox has the journal's records
        self.is_starting = True  # until `start` has returned
        self._locks: list[FileLock] = []
        self._tasks = BackgroundTasks()

    def _make_pool(self, config: GatewayConfig) -> Pool:
        floor_ms = round(IDLE_TIMEOUT_S_MIN * 1000)  # no call may get less time than a probe, which takes no work
        timeout_ms = at_least("rpc.timeout_ms", config.rpc.timeout_ms, floor_ms, "one full block")
        return Pool(
            tuple(
                ValidatorNode(validator.name, validator.rpc_url, validator.p2p_url) for validator in config.validators
            ),
            self._rpc,
            self.domain,
            timeout_s=timeout_ms / 1000,
            probe_interval_s=config.rpc.probe_interval_ms / 1000,
        )

    def _load_state(self, genesis: Genesis) -> VerifiedState:
        overrides = load_overrides(self.config.overrides, self.domain.genesis_hash)
        return load_state(self.config.state, self.domain, genesis, overrides)

    async def _measure_disks(self, _: list[None]) -> dict[str, int]:
        free_bytes = {}
        for what, folder in (("journal", self.config.journal), ("spool", self.config.spool)):
            with contextlib.suppress(OSError):
                free_bytes[what] = await in_thread(disk_free_bytes, folder)
        return free_bytes

    def hold(self, lock: FileLock) -> None:
        """Keep a lock as long as the gateway runs."""
        self._locks.append(lock)

    async def start(self) -> None:
        """Recover the journal's records, and start, even if no validator answers. Raises JournalCorrupt."""
        warn_of_keys_without_list(self.config.api_keys)
        self.follower.watchers.append(self.endings.note_block)
        await in_thread(self.journal.load)
        self.publications.load()
        self.loss_watch.forks.remind()
        self.loss_watch.remember(*self.journal.confirmed_histories(), *self.publications.confirmed_histories())
        self.journal.delete_only_if(lambda: self.pool.verdict.is_backed and self.outbox.delivery.newer is None)
        await self.outbox.recover(Prerequisites(self.chain, self.elections, self.outbox, self.address).wait)
        self.has_recovered.set()
        self.follower.watchers.append(self.upkeep.note_head)
        await self.pool.start()
        self._tasks.spawn(self.catch_up.run())
        # Probe first: otherwise the first callers would be told that there is no quorum.
        await asyncio.wait([self._tasks.spawn(self._join())], timeout=FIRST_PROBE_S)
        await self.callbacks.start()  # before the delivery starts, so that no anchor's outcome is missed
        await self.anchors.start()
        self._tasks.spawn(self.upkeep.run(), forever=True)
        self._tasks.spawn(self.concerns.run(), forever=True)
        self._tasks.spawn(self.overload.run(), forever=True)
        self._tasks.spawn(self.endings.run(), forever=True)
        self._tasks.spawn(self.membership.run(), forever=True)
        self.known_loss.hold_sender()
        self._tasks.spawn(self.known_loss.run())
        self.outbox.delivery.start()
        self._tasks.spawn(warn_of_shared_key(self.pool, self.sender))
        self._tasks.spawn(clear_client_mark(self.chain, self.follower, self.outbox, self.address))
        self._tasks.spawn(self.health.run(), forever=True)
        await self.anchors.lookups.warm_up()
        if self.config.elections.demos:
            # A new network is healthy only with its elections. Later, the gateway never waits for validators.
            left_s = min(NEW_NETWORK_S, self.genesis.timestamp + NEW_NETWORK_S - time.time())
            await asyncio.wait([self._tasks.spawn(self.elections.make_demos())], timeout=max(0, left_s))
        self.is_starting = False

    async def _join(self) -> None:
        await self.loss_watch.meet()
        await self.follower.start()
        # A short way is over before the first caller comes.
        await self.follower.wait_for(self.pool.quorum_height(), FIRST_PROBE_S)

    async def stop(self) -> None:
        """Sync accepted records and stop. Those that are not final stay in the journal."""
        await self._tasks.stop()
        await self.anchors.stop()
        await self.callbacks.stop()
        await self.auditor.stop()
        await self.outbox.delivery.stop()
        await self.counts.stop()
        await self.elections.stop()
        await self.chain.barrier.stop()
        await self.follower.stop()
        await self.pool.stop()
        await self.journal.stop()
        await self.free_bytes.stop()
        if self.outbox.pending_count:
            ballots = cast("dict[int, int]", self.ballots.pending_counts)  # a ballot's group is its election
            log.warning(
                "%s", describe_pending(self.outbox.pending_count, ballots, self.elections, self.endings.awaited)
            )
        with contextlib.suppress(OSError):
            if self.has_recovered.is_set():  # a start that has refused the journal changes no file
                await self.upkeep.save()
        await self._rpc.close()
        for lock in self._locks:
            lock.release()
