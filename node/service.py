"""The node's process: opens the key, guard and database, runs the main loop, serves JSON-RPC, and stops cleanly."""

import asyncio
import logging
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import uvloop

from chain.address import parse_address
from chain.contracts.members import is_gateway
from chain.contracts.trustees import is_trustee
from chain.domain import Domain
from chain.errors import InvalidTransaction, OperatorError, PeerError
from chain.finality import Certificate
from chain.fork import Fork
from chain.outcome import Executed
from chain.rules import NEWEST
from chain.signing import SigningKey
from chain.transaction import Transaction
from light.following.overrides import read_overrides
from node import memory
from node.config import NodeConfig, load_config
from node.consensus import events as consensus
from node.consensus.evidence import Evidence
from node.mempool.ballot_checks import BallotChecks
from node.mempool.disk_reserve import DiskReserve
from node.mempool.gossip import Gossip
from node.mempool.handover import hand_over
from node.mempool.intake import SenderRecovery
from node.monitoring.interfaces import Syncing, Watcher, count_reachable
from node.monitoring.log_names import NameAccounts
from node.monitoring.metrics import BUGS, METRICS, SHARE_MISSING, NodeMetrics
from node.monitoring.trace import Trace
from node.monitoring.warnings import (
    describe_claims,
    describe_doubters,
    describe_failed_round,
    describe_guards,
    describe_not_admitted,
    describe_overdue,
    describe_side,
    describe_slow_disk,
    describe_unreached,
    fork_advice,
    list_slow_links,
    list_warnings,
)
from node.p2p import payloads
from node.p2p.connection import monotonic_ms
from node.p2p.events import FrameReceived, PeerEvent, PeerInfo
from node.p2p.kinds import FrameKind
from node.p2p.membership import AdmittedPeers
from node.p2p.network import PeerNetwork
from node.rpc.floors import with_floors
from node.rpc.server import Operators, RpcServer
from node.runtime.commit_height import highest_commit_height
from node.runtime.inbox import GossipInbox, Inbox, InboxFull
from node.runtime.loop import Runtime
from node.runtime.rules_upgrade import RulesLogger, describe_upgrade
from node.storage.filedisk import FileDisk
from node.storage.guardfile import GuardFile
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB, watch_database
from node.storage.pruning import prune
from node.storage.recovery_checks import refuse_lost_chain, refuse_lost_guard
from node.storage.restoring import finish_restore
from node.trustee.role import AbsentTrustee, Trustee
from serving.disk.keyfiles import load_key, read_or_make_secret
from serving.http.connections import fit_connections
from serving.monitoring.conditions import Code, Condition, ConditionLog, has_code
from serving.monitoring.fallbacks import check_libraries
from serving.monitoring.forks import Forks
from serving.monitoring.metrics import FORK_DETECTED, MetricsServer, Page
from serving.monitoring.warnings import DISK_STALLED
from serving.network.endpoint import Endpoint, parse_bind
from serving.process.clock import since_boot_s
from serving.process.interpreter import collect_garbage_on_growth, tune_interpreter
from serving.process.logs import Format, configure, fields
from serving.process.stopping import StopSignal
from serving.process.tasks import BackgroundTasks, call_later, cancel_and_wait, in_thread, supervise
from serving.settings import load_genesis, make_folders, with_sources
from serving.version import VERSION

log = logging.getLogger(__name__)

JWT_FILE_LABEL = "the secret of the operators' tokens"  # how error messages refer to the JWT secret
FILES_SPARE = 1_536  # file descriptors that JSON-RPC must leave free, for peers and the database
WARNINGS_EVERY_MS = 500  # to look for them at each block and each STATUS would take a tenth of the work for a vote
QUICK_START_S = 0.25  # a start that takes longer opens the port early, for /health and /ready only


class _Stopped(Exception):
    """A stop signal has arrived during the start."""


def run(config_path: Path, log_format: Format | None = None) -> int:
    """Run the node until SIGTERM or SIGINT. Returns 0 after a clean stop, or 1 after printing what is wrong.

    `log_format` overrides the log format in the configuration.
    """
    try:
        config = load_config(config_path)
        make_folders(config)
        configure(config.name, config.log.level, log_format or config.log.format)
        service = Service(config)
        for handler in logging.getLogger().handlers:
            handler.addFilter(NameAccounts(service.chain.genesis.names))
        check_libraries()
        tune_interpreter(gc_threshold=50_000)
        memory.tune_malloc()
        uvloop.run(supervise(service.run()))
    except (OperatorError, OSError) as error:
        print(f"psephos node: {with_sources(NodeConfig, error)}", file=sys.stderr)  # noqa: T201 - perhaps no log yet
        return 1
    return 0


def _open_database(data: Path) -> LevelDB:
    """Open the chain, or the restored one that waits to take its place."""
    if (replaced := finish_restore(data)) is not None:
        log.warning("took the restored chain; keep the earlier one, %s, until this node has its last block", replaced)
    return LevelDB(data)


def _open_guard(path: Path, domain: Domain, address: bytes) -> GuardFile:
    guard = GuardFile(path, domain, address)
    try:
        refuse_lost_guard(guard.state, path)
    except OperatorError:
        guard.close()
        raise
    return guard


class Service:
    """Creates and connects the node's components. It is JSON-RPC's `NodePort`, and the `RuntimeListener`."""

    client_version = f"psephos/{VERSION}/python{sys.version_info.major}.{sys.version_info.minor}"
    _position = (0, 0, "")
    _is_quorum_in_reach = False
    _stop: StopSignal | None = None  # set while the node serves

    def __init__(self, config: NodeConfig) -> None:
        """Open the key, the guard and the database. Raises OperatorError or OSError."""
        self._config = config
        genesis = load_genesis(config.genesis)
        key = load_key(config.key, config.key_password_file)
        overrides = read_overrides(config.override) if config.override else ()
        self._forks = Forks(config.data.parent, fork_advice(config.data.parent))
        database = _open_database(config.data)
        try:
            self.chain = Ledger(database, genesis, overrides)
            refuse_lost_chain(self.chain, config.data, config.genesis)
            guard = _open_guard(config.guard, self.chain.domain, key.address) if config.sign else None
        except Exception:
            database.close()
            raise
        self.name = config.name
        self.address = key.address
        self._database = database
        self._members = AdmittedPeers(
            key.address,
            signs=config.sign,
            validators=self.chain.next_validators,
            observers=map(parse_address, config.p2p.observers),
            now_s=time.monotonic,
        )
        self._inbox = Inbox()
        self._metrics = NodeMetrics()
        self._disk = FileDisk(database, guard, self._metrics.syncs)
        self._network = self._make_network(key)
        self.trace = Trace(key.address, lambda: time.time_ns() // 1_000_000)
        sender_recovery = SenderRecovery(lambda: self.mempool.has_member_transactions, self._is_pending_from_member)
        self._runtime = Runtime(
            ledger=self.chain,
            key=key,
            guard=guard.state if guard else None,
            policy=config.consensus.policy(),
            mempool_limits=config.mempool.limits(),
            disk=self._disk,
            peers=self._network,
            now_ms=monotonic_ms,
            since_boot_ms=lambda: int(1000 * since_boot_s()),
            wall_clock_s=lambda: int(time.time()),
            clock_drift_max_s=config.consensus.clock_drift_max_s,
            recover_senders=sender_recovery.of_block,
            recover_submitted=sender_recovery.of_submitted,
            next_statement=self._inbox.take_statement,
            check_ballots=BallotChecks().check,
            wake=self._inbox.wake,
            listener=self,
            trace=self.trace,
            contains_bugs=True,
        )
        self.mempool = self._runtime.mempool
        self._reserve = DiskReserve(config.data, config.disk_reserve_bytes, self.mempool, self._runtime.intake.state)
        self.dropped = self._runtime.dropped
        self._advanced = asyncio.Event()
        self._peer_transactions = GossipInbox()
        self._gossip = Gossip(self.mempool, self._is_gateway, self._network.broadcast, call_later)
        self._started_at_height = self.chain.head.number
        self._trustee = self._make_trustee(key)
        self.watchers: set[Watcher] = set()
        self._condition_log = ConditionLog()
        self._warnings_due_ms = 0
        self._rules_logger = RulesLogger(self.chain.rules)

    def _make_network(self, key: SigningKey) -> PeerNetwork:
        config = self._config
        return PeerNetwork(
            key=key,
            domain=self.chain.domain,
            bind=parse_bind(config.p2p.bind),
            advertise=config.p2p.advertise or "",
            name=config.name,
            is_member=self._may_connect,
            is_validator=lambda address: address in self.chain.next_validators,
            on_event=self._on_peer_event,
            head_height=lambda: self.chain.head.number,
            block_bytes_max=self.chain.genesis.block_bytes_max,
            bootnodes=config.p2p.bootnodes,
            peers_file=config.p2p.peers_file,
            faults_file=config.faults_file,
            rpc_url=f"http://{config.rpc.bind}",
        )

    def _make_trustee(self, key: SigningKey) -> Trustee | AbsentTrustee:
        path = self._config.trustee.secrets
        if path is None:
            return AbsentTrustee(key.address, self.chain)
        return Trustee(
            path,
            key,
            self.chain,
            self.mempool,
            self.submit,
            lambda: self.syncing() is not None,
            lambda: self._runtime.quorum_link,
            lambda: bool(self._forks.open),
        )

    # -- the process ---------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Serve until a stop signal arrives. Must run under `supervise`: going on after a failure could damage data."""
        self._stop = StopSignal(self._config.drain_s)
        server = self._rpc_server()
        metrics = MetricsServer(METRICS, self._fill_metrics)
        try:
            await self._prepare(server)
            await self._reserve.measure()
            self._runtime.restart_timers()
            await self._network.start()
            await server.start()
            async with metrics.running(self._config.metrics.bind, self._config.metrics.url_file):
                self._report_start(server)
                await self._work_until(self._stop.over, server)
        except _Stopped:
            log.info("the start was interrupted; the next one completes it")
        finally:
            await server.stop()
            await self._network.stop()
            self._runtime.abandon_checks()
            self._disk.close()
            log.info("stopped at height %d", self.chain.head.number)

    async def _prepare(self, server: RpcServer) -> None:
        """Do the part of the start that may take minutes in a thread, and answer /health meanwhile."""
        work = asyncio.create_task(in_thread(self._prepare_database))
        try:
            await asyncio.wait((work,), timeout=QUICK_START_S)
            if not work.done():
                log.info("preparing the database; until that is done, only /health and /ready are answered")
                await server.start_probes()
            await work
        finally:
            await cancel_and_wait(work)

    def _prepare_database(self) -> None:
        """Prune, and rebuild the Bloom filters. Nothing else may use the database meanwhile. Raises _Stopped.

        Without its filters, the index needs milliseconds for each new ballot. A single block could then hold the event
        loop for minutes, so no block is executed before they are complete.
        """
        self.chain.oldest_state = prune(self._database, self.chain, self._config.chain.keep_states, self._check_stop)
        for _ in self.chain.rebuild_index_filters():
            self._check_stop()

    def _check_stop(self) -> None:
        if self._stop is not None and self._stop.over.is_set():
            raise _Stopped

    def _report_start(self, server: RpcServer) -> None:
        """Log where the node listens, and write the URL of the operators' listener to its file."""
        log.info(
            "0x%s, %s, at height %d; JSON-RPC on %s, peers on %s",
            self.address.hex(), self._members.describe(), self.chain.head.number, self._config.rpc.bind,
            self._config.p2p.bind,
        )  # fmt: skip
        self._rules_logger.log_changes(self.chain.rules, self.chain.upgrade)
        self._forks.remind()
        self.conditions()
        if server.operators_address is not None:  # its port may change at each start
            url = f"http://{Endpoint(*server.operators_address)}"
            self._config.rpc.operators.url_file.write_text(url + "\n")
            log.info("operators' JSON-RPC on %s", url)

    def _rpc_server(self) -> RpcServer:
        """The node's JSON-RPC listeners. Raises SecretError when the operators' secret cannot be used."""
        rpc = self._config.rpc
        operators = self._config.rpc.operators
        limits = with_floors(rpc.limits, self.chain.genesis)
        connections_max = fit_connections(limits.connections_max, files_spare=FILES_SPARE, floor=64)
        return RpcServer(
            self,
            parse_bind(rpc.bind),
            replace(limits, connections_max=connections_max),
            hosts=rpc.hosts,
            cors_origins=rpc.cors_origins,
            dev_accounts=rpc.dev_accounts,
            dev_accounts_anywhere=rpc.dev_accounts_anywhere,
            calls=self._metrics.calls,
            stop=self._stop,
            operators=Operators(parse_bind(operators.bind), read_or_make_secret(operators.jwt_secret, JWT_FILE_LABEL))
            if operators.bind
            else None,
        )

    async def _work_until(self, stop: asyncio.Event, server: RpcServer) -> None:
        tasks = BackgroundTasks()
        tasks.spawn(self._loop(), forever=True)
        tasks.spawn(self._take_peer_transactions(), forever=True)
        tasks.spawn(self._reserve.watch())
        tasks.spawn(watch_database(self._database), forever=True)
        tasks.spawn(collect_garbage_on_growth(), forever=True)
        if isinstance(self._trustee, Trustee):
            tasks.spawn(self._trustee.run(), forever=True)
        try:
            await stop.wait()
            if self._is_observer:
                await server.stop()
                await hand_over(self.mempool, self._network)
        finally:
            await tasks.stop()

    @property
    def _is_observer(self) -> bool:
        return self.address not in self.chain.next_validators

    async def _loop(self) -> None:
        """Pass all events to the runtime, one after the other. Nothing else calls `Runtime.handle`."""
        self._inbox.wake()
        blocking: tuple[bytes, ...] = ()
        while True:
            deadline_ms = self._runtime.deadline_ms()
            timeout_s = None if deadline_ms is None else max(0, deadline_ms - monotonic_ms()) / 1000
            event = await self._inbox.get(timeout_s)
            traced = self.trace.count
            await self._runtime.handle(event)
            if self.trace.count != traced:
                for watcher in self.watchers:
                    watcher.trace_grew()
            before, blocking = blocking, self._runtime.engine.blocking()
            if blocking != before:
                self.conditions()
            elif not self._is_quorum_in_reach or (isinstance(event, FrameReceived) and event.kind is FrameKind.STATUS):
                self._warn_if_due()  # a stalled chain has no other occasion to log why

    def _warn_if_due(self) -> None:
        if (now_ms := monotonic_ms()) >= self._warnings_due_ms:
            self._warnings_due_ms = now_ms + WARNINGS_EVERY_MS
            self.conditions()

    async def _take_peer_transactions(self) -> None:
        while True:
            event = await self._peer_transactions.get(None)
            if not isinstance(event, FrameReceived):
                continue
            try:
                if event.kind is FrameKind.TRANSACTIONS:
                    await self._runtime.intake.submit(payloads.unpack_transactions(event.payload), from_client=False)
                else:
                    self._inbox.put(event)
            except InboxFull:
                self._metrics.inbox_dropped += 1
            except PeerError as error:
                self._network.drop(event.peer, str(error))

    # -- events from the network and the runtime ---------------------------------------------------------------

    def _may_connect(self, address: bytes) -> bool:
        """Whether a peer may connect. Trustees may connect without being listed in any configuration."""
        return address in self._members or is_trustee(self.chain.state(), address)

    def _on_peer_event(self, event: PeerEvent) -> None:
        try:
            if self._peer_transactions.accepts(event):
                self._peer_transactions.put(event)
            else:
                self._inbox.put(event)
                if not isinstance(event, FrameReceived):
                    self._log_quorum_change()
                    self.conditions()
        except InboxFull as error:
            self._metrics.inbox_dropped += 1
            # Dropping is harmless: the peer resends the message, or this node requests it again.
            log.debug("dropped a message from a peer: %s", error)

    def on_final(self, executed: Executed, certificate: Certificate) -> None:
        block = executed.block
        self._record_block(executed, certificate)
        self._warn_if_due()
        if self._members.change(self.chain.next_validators, block.number + 1):
            self._network.members_changed()
        self._rules_logger.log_changes(self.chain.rules, self.chain.upgrade)
        self._advanced.set()
        self._advanced = asyncio.Event()
        self._trustee.head_advanced(executed.receipts)
        for watcher in self.watchers:
            watcher.head_advanced()

    def _record_block(self, executed: Executed, certificate: Certificate) -> None:
        """Update the metrics for a final block, and log it. Empty blocks of round 0 are logged at debug level."""
        block = executed.block
        validators = self.chain.validators(block.number)
        sealers = self._runtime.sealers(certificate)
        missing = [validator for validator in validators if validator not in sealers]
        ballots, anchors = self._metrics.record_block(executed, certificate, missing)
        level = logging.INFO if block.transactions or certificate.round else logging.DEBUG
        if not log.isEnabledFor(level):
            return
        final_s = self._metrics.since_proposed_s(block.number)
        # A block is final with the first quorum of seals. So a missing seal is news only if its validator is away.
        within_reach = {self.address, *(peer.address for peer in self.peers())}
        away = [validator for validator in missing if validator not in within_reach]
        log.log(
            level,
            "block %d 0x%s… round %d: %d transactions, %d ballots, %d anchors; %s%s",
            block.number, block.hash.hex()[:12], certificate.round, len(block.transactions), ballots, anchors,
            "fetched" if final_s is None else f"final in {final_s * 1000:.0f} ms",
            "".join(f"; 0x{validator.hex()} is not connected" for validator in away),
            extra=fields(
                event="block", height=block.number, hash="0x" + block.hash.hex(), round=certificate.round,
                transactions=len(block.transactions), ballots=ballots, anchors=anchors,
                final_ms=None if final_s is None else round(final_s * 1000, 1),
                missing_seals=["0x" + validator.hex() for validator in missing],
            ),
        )  # fmt: skip

    def on_progress(self, height: int, round_: int, step: str) -> None:
        """Record the progress of consensus. Log each round above 0, because it means that the previous round failed."""
        before, self._position = self._position, (height, round_, step)
        self._metrics.record_progress(height, step)
        if round_ == 0 or before[:2] == (height, round_):
            return
        if before[0] != height:  # this node has just reached the height
            extra = fields(event="round", height=height, round=round_)
            log.info("reached height %d, which is already in round %d", height, round_, extra=extra)
            return
        proposer = self.chain.proposer(height, before[1])
        log.info(
            "height %d moves to round %d: %s", height, round_, describe_failed_round(before[2], before[1], proposer),
            extra=fields(event="round", height=height, round=round_, step=before[2], proposer="0x" + proposer.hex()),
        )  # fmt: skip

    def slow_write_s(self) -> float:
        return self._disk.writes.slow_s()

    def conditions(self) -> list[Condition]:
        """Problems that the operator should look into now. Logs those that have begun or ended."""
        error_s = self._runtime.clock_error_s
        twins = self._network.twins()
        self._metrics.clock_error_s = error_s
        self._metrics.keys_used_twice = len(twins)
        ahead_s = self.chain.head.timestamp - int(time.time())
        is_behind = ahead_s > 2 * self._config.consensus.clock_drift_max_s  # a block may be ahead by the drift itself
        found = list_warnings(error_s, self.address, twins, ahead_s if is_behind else 0)
        if (upgrade := self.chain.upgrade) is not None and upgrade.version > NEWEST:
            found.append(Condition(Code.UPGRADE_NEEDED, describe_upgrade(upgrade)))
        status = self._status_with_current_heads()
        folder = self._config.guard.parent
        if status.blocking:
            found.append(Condition(Code.TOO_FEW_SIGNERS, self._describe_guards()))
        if status.claims:
            claims = describe_claims(status, self.address, folder)
            found.append(Condition(Code.GUARD_HELD_UP, self._unreached_first(claims)))
        if overdue := describe_overdue(status, self.address, folder, monotonic_ms()):
            found.append(Condition(Code.BLOCK_OVERDUE, self._unreached_first(overdue)))
        if doubters := self._runtime.doubters():
            found.append(Condition(Code.GUARD_DOUBTED, describe_doubters(doubters)))
        if rejection := self._describe_rejection():
            found.append(Condition(Code.NOT_ADMITTED, rejection))
        slow_links = list_slow_links({peer.address: self._network.link(peer.address) for peer in self.peers()})
        found += map(self._with_names, slow_links)
        if sync_s := self.slow_write_s():
            found.append(Condition(Code.SLOW_DISK, describe_slow_disk(sync_s)))
        found += self._reserve.conditions()
        found += self._runtime.bugs.conditions()
        self._condition_log.update(found)  # forks, and the trustee's conditions, are logged where they are found
        forks = [Condition(Code.FORK, message) for message in self._describe_forks()]
        return [*forks, *found, *self._trustee.conditions]

    def _with_names(self, condition: Condition) -> Condition:
        return replace(condition, message=NameAccounts(self.chain.genesis.names).add_names(condition.message))

    def _describe_forks(self) -> list[str]:
        sentences = list(map(self._forks.describe, self._forks.open))
        validators = self.chain.next_validators
        if sentences and (apart_count := sum(map(self._runtime.peer_chains.is_apart, validators))):
            sentences.append(describe_side(apart_count, len(validators)))
        return sentences

    def _describe_rejection(self) -> str:
        """Say that validators do not admit this observer; empty if they all do."""
        validators = self.chain.next_validators
        count = len(self._network.rejected_by().intersection(validators))
        return describe_not_admitted(self.address, count, len(validators)) if count and self._is_observer else ""

    def _count_caught_up_with(self) -> int:
        """Count the connected validators whose blocks this node has, up to the head that each named in its hello.

        `syncing` knows a peer's head only some messages later. Until then, an empty node would seem to be in sync.
        """
        heads = [peer.head_height for peer in self.peers() if peer.address in self.chain.next_validators]
        return sum(height <= self.chain.head.number + 1 for height in heads)

    def _describe_guards(self) -> str:
        status = self._status_with_current_heads()
        return self._unreached_first(describe_guards(status, self.address, self._config.guard.parent))

    def _status_with_current_heads(self) -> consensus.EngineStatus:
        """The engine's status without the heads of lost peers, since those may have gone on."""
        status = self.consensus()
        connected = {peer.address for peer in self.peers()}
        return replace(status, heads={peer: head for peer, head in status.heads.items() if peer in connected})

    def _unreached_first(self, problem: str) -> str:
        """Begin a problem's description with its likeliest cause: the validators out of reach, if there are any."""
        connected = {self.address, *(peer.address for peer in self.peers())}
        if unreached := [validator for validator in self.chain.next_validators if validator not in connected]:
            problem = f"{describe_unreached(unreached, self.bootnodes())}; {problem}"
        return NameAccounts(self.chain.genesis.names).add_names(problem)

    def _log_quorum_change(self) -> None:
        """Log when a quorum of validators becomes reachable, and when that quorum is lost."""
        count = count_reachable(self)
        needed = self.chain.quorum(self.chain.head.number + 1)
        if (count >= needed) == self._is_quorum_in_reach:
            return
        self._is_quorum_in_reach = count >= needed
        log.log(
            logging.INFO if count >= needed else logging.WARNING,
            "%d of %d validators are reachable (%d needed for a quorum): the chain %s",
            count, len(self.chain.next_validators), needed, "can advance" if count >= needed else "is paused",
            extra=fields(event="quorum", within_reach=count, quorum=needed),
        )  # fmt: skip

    async def _fill_metrics(self, page: Page) -> None:
        self.conditions()
        page.put(FORK_DETECTED, bool(self._forks.open))
        page.put(SHARE_MISSING, has_code(self._trustee.conditions, Code.SHARE_MISSING))
        page.put(BUGS, self._runtime.bugs.count)
        await self._metrics.fill(page, self, self._database)

    def on_fork(self, fork: Fork) -> None:
        self._forks.report(fork)

    def on_evidence(self, evidence: Evidence) -> None:
        self._metrics.equivocations += 1
        statement = evidence.first.statement
        log.warning(
            "0x%s signed two different %s messages at height %d round %d%s",
            evidence.validator.hex(), statement.kind.name, statement.height, statement.round,
            "; this may stem from the recovery" if self.chain.domain.is_above_recovery(statement.height) else "",
        )  # fmt: skip
        self._disk.queue_evidence_write(self.chain.keep_evidence, evidence)

    def on_added(self, transactions: list[Transaction], from_client: bool) -> None:
        if not self._runtime.has_work:
            self._inbox.wake()
        for watcher in self.watchers:
            watcher.transactions_added(transactions)
        if from_client:  # a peer that sent transactions has already announced them to everyone
            self._gossip.put(transactions)

    def _is_pending_from_member(self, transaction: Transaction) -> bool:
        """Whether a validator or gateway signed this transaction, and its nonce is still unused.

        The nonce matters because anybody can replay their transactions that are already final.
        """
        sender = transaction.sender
        return sender in self.mempool.members and transaction.nonce >= self._runtime.intake.state().nonce(sender)

    def _is_gateway(self, address: bytes) -> bool:
        return is_gateway(self._runtime.intake.state(), address)

    # -- the node as JSON-RPC sees it ----------------------------------------------------------------------------

    async def submit(self, transactions: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        """Submit a client's raw transactions. For each, returns its hash or the error that refused it."""
        return await self._runtime.intake.submit(transactions, from_client=True)

    def peers(self) -> list[PeerInfo]:
        """The open sessions."""
        return self._network.peers()

    def bootnodes(self) -> dict[str, bool]:
        """Whether each bootnode responds, by its URL."""
        return self._network.bootnodes()

    def syncing(self) -> Syncing | None:
        """The progress of catching up; None when no peer is known to be more than one block ahead."""
        highest = self._runtime.syncer.credible_height(self.chain.next_validators)
        current = self.chain.head.number
        return Syncing(self._started_at_height, current, highest) if highest > current + 1 else None

    def has_work(self) -> bool:
        return self._runtime.has_work

    def consensus(self) -> consensus.EngineStatus:
        """The engine's state."""
        return self._runtime.engine.status()

    def commit_height(self) -> int | None:
        return highest_commit_height(self.chain.head.number, self._runtime.engine.guard)

    async def wait_for_height(self, height: int, timeout_s: float) -> bool:
        """Wait until this node has the final block at `height`."""
        try:
            async with asyncio.timeout(timeout_s):
                while self.chain.head.number < height:
                    await self._advanced.wait()
        except TimeoutError:
            return False
        return True

    def ready(self) -> tuple[bool, str]:
        """Whether this node is ready, and a sentence that says why or why not.

        A ready node is in sync and is connected to a quorum of validators. A quorum must be able to sign, and so
        must this node if it is a validator.
        """
        if self._stop is not None and self._stop.requested:
            return False, "stopping"
        if self._disk.writes.is_stalled():
            return False, DISK_STALLED
        if (syncing := self.syncing()) is not None:
            return False, f"catching up: at height {syncing.current} of {syncing.highest}"
        count = count_reachable(self)
        needed = self.chain.quorum(self.chain.head.number + 1)
        total = len(self.chain.next_validators)
        if count < needed:
            unreachable = f"only {count} of {total} validators are reachable, but a quorum needs {needed}"
            return False, self._describe_rejection() or self._unreached_first(unreachable)
        if self._is_observer and self._count_caught_up_with() < needed:
            return False, f"catching up: at height {self.chain.head.number}"
        if (point := self._runtime.awaited_recovery) is not None:
            return False, f"no block is built until the clock reaches the recovery point ({point})"
        status = self.consensus()
        if status.blocking:
            return False, self._describe_guards()
        if self._config.sign and self.address in self.chain.next_validators and not status.signs:
            return False, self._unreached_first(
                "the sign guard is lost: this node signs nothing until other validators have reported a safe height"
                if status.guard_lost or status.is_resuming
                else f"not signing yet: the other validators must report their status, and block {status.guard_floor} "
                "must be final"
            )
        return True, f"at height {self.chain.head.number} with {count} of {total} validators reachable"
