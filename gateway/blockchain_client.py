"""The gateway as a library. It lets an asyncio backend call the validators directly, without a gateway.

It is for one process that has a key of its own. A service with several workers uses `psephos_client` instead.

    async with BlockchainClient() as client:
        await client.submit_vote("voter-17", 1, encrypted_vote, "my-id-1")

Confirmed records are proven: the client checks certificates, roots and proofs, and trusts no validator. Unconfirmed
records are kept only in this process's memory, and sent again until they are final. For records that must survive
this process, use the gateway, which has a journal. A client marks its account on the chain as one without a journal, so
no election waits for its votes: wait for their confirmation before you close an election.

The methods return what the HTTP API returns, with the same types. Only `warning` differs: a vote's answer
always has it, and it is None unless the vote is at risk.

A client works in a thread of its own. So one client serves every event loop and thread of a process. It goes on
delivering votes after `asyncio.run` has closed the caller's loop, as happens under Flask, Celery and test runners.
"""

import asyncio
import atexit
import contextlib
import logging
import os
import sys
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from functools import partial, wraps
from pathlib import Path
from typing import Any, Concatenate, ParamSpec, Self, TypedDict, TypeVar

from gateway.config import GatewayConfig, LimitsConfig, ValidatorConfig
from gateway.elections.calls import CHANGES, election_of
from gateway.embedded.config import CONFIG_VARIABLE, ClientConfig, load_client_config
from gateway.embedded.thread import LoopEnded, LoopThread
from gateway.extensions.organising import changes
from gateway.messages.problems import Conflict, Forbidden, Invalid, NotFound, Problem, Unavailable
from gateway.messages.requests import ElectionBody, ExtendBody, RollBody, VoteRequest, read_vote
from gateway.messages.responses import (
    ChainAudit,
    ElectionChanged,
    Results,
    ShownElection,
    ValidatorHealth,
    VoteAnswer,
    VoteStatus,
)
from gateway.outbox.entry import Entry, wait_until_final
from gateway.service import Gateway
from gateway.votes.casting import answer_for, cast_vote
from gateway.votes.results import read_results
from gateway.votes.views import audit_view, shown_election, validators_view, vote_status
from light.checking.completeness import DeliveryOutcome
from light.checking.identifiers import show_election_id
from light.checking.records import Ballot, CallRecord
from light.following.pool import DEFAULT_VALIDATORS, NoValidator, ValidatorNode, ValidatorStatus
from serving.disk.keyfiles import SecretError, load_key, read_master_secret
from serving.monitoring.fallbacks import report_fallbacks
from serving.settings import ConfigError, load_genesis

__all__ = [
    "CONFIG_VARIABLE",
    "DEFAULT_VALIDATORS",
    "BlockchainClient",
    "ClientConfig",
    "ClientError",
    "ConfigError",
    "Conflict",
    "Forbidden",
    "Invalid",
    "NoValidator",
    "NotFound",
    "Problem",
    "SecretError",
    "Unavailable",
    "ValidatorNode",
    "ValidatorStatus",
    "close_blockchain_client",
    "get_blockchain_client",
    "get_blockchain_client_sync",
    "init_blockchain_client",
    "load_client_config",
]

log = logging.getLogger(__name__)

Arguments = ParamSpec("Arguments")
T = TypeVar("T")

SUBMIT_WAIT_S = 5.0
CALL_DEADLINE_S = 30.0
CLOSE_WAIT_S = 10.0
IDS_SHOWN_MAX = 20
_CHANGES = ("create", *CHANGES)
PENDING_MAX = 50_000
PENDING_BYTES_MAX = 64 << 20
MEMORY_ONLY = "not final yet, and only in this process's memory"
AFTER_FAILURE = "Close it, and send the votes that were not confirmed again"


class ClientError(RuntimeError):
    """The client cannot carry out a request. The message says why.

    From `close`, it has the `transaction_ids` of the votes, and the `election_ids` of the changes, that were not final.
    """

    transaction_ids: Sequence[str] = ()
    election_ids: Sequence[int | str] = ()


class BlockchainState(TypedDict):
    """The latest verified block, and an election's totals as of that block. No route of the HTTP API answers this."""

    chain_id: int
    genesis_hash: str
    height: int
    block_hash: str
    timestamp: int
    level: int
    validators: list[str]
    validators_reachable: int
    election_id: int | str
    election_state: str
    delivery: DeliveryOutcome | None
    total: int
    pending: int
    stale: bool


class _ClientRuntime:
    """The running parts of a client: a `Gateway` without a journal, and the thread in which it runs."""

    def __init__(self) -> None:
        self.starting: asyncio.Task[Gateway] | None = None
        self.gateway: Gateway | None = None  # None until it has started
        self.pid = os.getpid()
        self._votes: dict[Entry[Ballot], str] = {}  # transaction ids, which an entry has only as a hash
        self._votes_max = 0
        self.thread = LoopThread("psephos-client", self._end)
        atexit.register(self.warn)

    async def _end(self) -> None:
        if self.starting is not None:
            await (await self.starting).stop()

    def note_vote(self, entry: Entry[Ballot], transaction_id: str) -> None:
        """Remember a vote's id while it is not final."""
        self._votes.setdefault(entry, transaction_id)
        if len(self._votes) > self._votes_max:
            self._votes = {entry: name for entry, name in self._votes.items() if entry.waits}
            self._votes_max = 2 * len(self._votes)

    def forget_vote(self, entry: Entry[Ballot]) -> None:
        """Forget a vote whose caller has heard its outcome."""
        self._votes.pop(entry, None)

    def _changes(self) -> dict[Entry[CallRecord], int]:
        """The changes of elections that are not final, each with its election."""
        calls = [] if self.gateway is None else list(self.gateway.outbox.kind(CallRecord).entries.values())
        return {
            entry: id_ for entry in calls if entry.pending and (id_ := election_of(entry.record, *_CHANGES)) is not None
        }

    async def drain(self, timeout_s: float) -> None:
        """Wait until the callers' records are final. Runs in the client's thread."""
        await wait_until_final([*self._votes, *self._changes()], timeout_s)

    def unknown(self) -> tuple[list[str], list[int | str]]:
        """The transaction ids of the votes that are not final, and the ids of the elections with such changes."""
        votes = [name for entry, name in self._votes.copy().items() if entry.waits]
        return votes, list(dict.fromkeys(map(show_election_id, self._changes().values())))

    def warn(self) -> None:
        """Log how many records are not final when the client ends. Their ids could name voters."""
        if self.pid == os.getpid():
            votes, elections = self.unknown()
            for count, what in ((len(votes), "votes"), (len(elections), "elections' changes")):
                if count:
                    log.warning("%d %s were not final when the client ended", count, what)


def _outcome_unknown(transaction_ids: list[str], election_ids: list[int | str]) -> ClientError:
    named = [f"vote {transaction_id!r}" for transaction_id in transaction_ids] + [
        f"a change of election {election_id}" for election_id in election_ids
    ]
    more = f", and {len(named) - IDS_SHOWN_MAX} more" if len(named) > IDS_SHOWN_MAX else ""
    shown = ", ".join(named[:IDS_SHOWN_MAX]) + more
    error = ClientError(f"the client has stopped, and the outcome of these is unknown: {shown}. Send them again")
    error.transaction_ids = transaction_ids
    error.election_ids = election_ids
    return error


def _in_its_thread(
    method: Callable[Concatenate["BlockchainClient", Arguments], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["BlockchainClient", Arguments], Coroutine[Any, Any, T]]:
    """Run a method of the client in the client's own event loop, whichever loop it is awaited in."""

    @wraps(method)
    async def run(self: "BlockchainClient", /, *given: Arguments.args, **more: Arguments.kwargs) -> T:
        thread = self._ensure_runtime().thread
        try:
            return await thread.run(self._unless_forked(partial(method, self, *given, **more)))
        except LoopEnded:
            if thread.failure is not None:
                raise ClientError(f"the client has failed ({thread.failure}). {AFTER_FAILURE}") from None
            raise ClientError("the client was closed in the middle of this call") from None

    return run


class BlockchainClient:
    """A client that creates elections, and casts and reads their ballots.

    Use it with `async with`, or call `start` and `close`. It also starts automatically on first use. Several event
    loops and threads may share one client, even concurrently. If one of its background tasks fails, the failure is
    logged, and every call raises ClientError until `close` is called. The same holds once the validators have another
    history than the one that the client has verified (a fork).

    Args:
        validators: the validators to ask; by default, those of the configuration.
        config: key, secret and genesis; by default, what `load_client_config` finds.
        submit_wait_s: how long `submit_vote` waits for finality before it answers `pending`; by default, 5 s plus
            twice the network's fixed block time, if it has one.
        deadline_s: the time limit for a query, such as `get_election_results`.

    Raises ConfigError or SecretError.
    """

    def __init__(
        self,
        validators: Iterable[ValidatorNode] | None = None,
        *,
        config: ClientConfig | Path | None = None,
        submit_wait_s: float | None = None,
        deadline_s: float = CALL_DEADLINE_S,
    ) -> None:
        settings = config if isinstance(config, ClientConfig) else load_client_config(config)
        genesis = load_genesis(settings.genesis)
        self.validators = tuple(validators) if validators is not None else settings.validators
        self._submit_wait_s = submit_wait_s
        self._deadline_s = deadline_s
        # Built without validation, since that would also read the gateway's environment variables.
        gateway_config = GatewayConfig.model_construct(
            validators=tuple(
                ValidatorConfig.model_construct(
                    name=validator.node_id, rpc_url=validator.rpc_url, p2p_url=validator.p2p_url
                )
                for validator in self.validators
            ),
            elections=settings.elections,
            limits=LimitsConfig(pending_max=PENDING_MAX, pending_bytes_max=PENDING_BYTES_MAX),
        )
        key = load_key(settings.key, settings.key_password_file, what="the client's key")
        secret = read_master_secret(settings.master_secret)
        self._new_gateway = partial(Gateway, gateway_config, genesis, key, secret, journal=None)
        self._runtime: _ClientRuntime | None = None
        self._parent_runtime: _ClientRuntime | None = None
        self._changing = threading.Lock()

    def _ensure_runtime(self) -> _ClientRuntime:
        """Return the client's runtime. Creates a new runtime at first use, after `close`, and after a fork."""
        with self._changing:
            if self._runtime is None or not (self._runtime.thread.is_alive or self._runtime.thread.failure):
                # After a fork, keep a reference to the parent's runtime, so that garbage collection does not close the
                # parent's connections.
                self._parent_runtime, self._runtime = self._runtime, _ClientRuntime()
            return self._runtime

    async def _unless_forked(self, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Make a call. Raises ClientError instead if the client is on the losing side of a fork, before or after it."""
        pool = (await self._ensure_gateway()).pool
        if not pool.verdict.is_forked:
            result = await call()
            if not pool.verdict.is_forked:
                return result
        raise ClientError(pool.verdict.doubt)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, kind: object, *_error: object) -> None:
        await self._close(CLOSE_WAIT_S, may_raise=kind is None)

    @_in_its_thread
    async def start(self) -> None:
        """Start probing validators and following the chain, from its newest block.

        This succeeds even if no validator answers. Does nothing if the client is already running.
        """
        await self._ensure_gateway()

    async def close(self, timeout_s: float = CLOSE_WAIT_S) -> None:
        """Wait up to `timeout_s` seconds until all records are final, and then stop the client in any case.

        Raises ClientError with the ids of the records whose outcome is still unknown. While another exception is under
        way, it logs their number instead.
        """
        await self._close(timeout_s, may_raise=sys.exception() is None)

    async def _close(self, timeout_s: float, *, may_raise: bool) -> None:
        runtime = self._runtime
        if runtime is None or runtime.pid != os.getpid():  # a forked child has none of its parent's records
            return
        atexit.unregister(runtime.warn)
        try:
            await self._drain_and_stop(runtime, timeout_s)
        except BaseException:
            runtime.warn()
            raise
        if may_raise and any(unknown := runtime.unknown()):
            raise _outcome_unknown(*unknown)
        runtime.warn()

    async def _drain_and_stop(self, runtime: _ClientRuntime, timeout_s: float) -> None:
        try:
            with contextlib.suppress(LoopEnded):
                await runtime.thread.run(runtime.drain(timeout_s))
        finally:
            with self._changing:
                if self._runtime is runtime:
                    self._runtime = None
            await runtime.thread.stop()

    def _current_runtime(self) -> _ClientRuntime:
        """The runtime in whose thread this is called. Raises LoopEnded after `close`."""
        runtime = self._runtime
        if runtime is None or not runtime.thread.is_current:
            raise LoopEnded("the client was closed")
        return runtime

    async def _ensure_gateway(self) -> Gateway:
        """Return the gateway, starting it if needed. Runs in the client's thread. Raises LoopEnded after `close`."""
        runtime = self._current_runtime()
        if runtime.gateway is not None:
            return runtime.gateway
        if runtime.starting is None:
            runtime.starting = asyncio.create_task(self._begin(runtime))
        return await asyncio.shield(runtime.starting)  # cancelling one caller must not abort the startup

    async def _begin(self, runtime: _ClientRuntime) -> Gateway:
        report_fallbacks()
        gateway = self._new_gateway()
        await gateway.start()
        runtime.gateway = gateway
        return gateway

    @contextlib.asynccontextmanager
    async def _gateway_with_deadline(self) -> AsyncIterator[Gateway]:
        try:
            async with asyncio.timeout(self._deadline_s):
                yield await self._ensure_gateway()
        except TimeoutError:
            raise NoValidator(f"no answer within {self._deadline_s:g} s") from None

    @_in_its_thread
    async def submit_vote(
        self, voter_id: str, election_id: int | str, encrypted_vote: str | bytes, transaction_id: str | None = None
    ) -> VoteAnswer:
        """Cast an encrypted ballot, and wait up to `submit_wait_s` until it is final.

        For a secret election, `encrypted_vote` is a ballot in Belenios' JSON format, or a packed ballot in Base64.

        Raises Conflict if the voter has cast another ballot; `extra["standing"]` then gives that ballot's position.
        Raises NotFound for an unknown election, and Invalid for an invalid vote. All three are a Problem.
        """
        vote = {"voter_id": voter_id, "election_id": election_id, "transaction_id": transaction_id}
        return await self._cast(read_vote(vote | {"encrypted_vote": _text(encrypted_vote)}))

    @_in_its_thread
    async def submit_choice(
        self,
        voter_id: str,
        election_id: int | str,
        choice: int | str | Sequence[int | str],
        transaction_id: str | None = None,
    ) -> VoteAnswer:
        """Cast a ballot for an option, by number or name. For a secret election, the client encrypts it before sending.

        The election's one question may take several choices, or an empty list for a blank ballot.
        """
        chosen = {"choice": choice} if isinstance(choice, int | str) else {"choices": list(choice)}
        vote = {"voter_id": voter_id, "election_id": election_id, "transaction_id": transaction_id}
        return await self._cast(read_vote(vote | chosen))

    @_in_its_thread
    async def submit_answers(
        self,
        voter_id: str,
        election_id: int | str,
        answers: Sequence[Sequence[int | str] | Mapping[str, int]],
        transaction_id: str | None = None,
    ) -> VoteAnswer:
        """Cast a ballot with a list of chosen options for each question, like `submit_choice`.

        A question that ranks or scores takes a mapping instead, like `{"Ada": 1, "Bo": 2}`.
        Where voters may vote again, `transaction_id` is needed: a new one is a change of mind, a known one a retry.
        """
        vote = {"voter_id": voter_id, "election_id": election_id, "transaction_id": transaction_id}
        lists = [
            list(answer) if isinstance(answer, tuple) else dict(answer) if isinstance(answer, Mapping) else answer
            for answer in answers
        ]
        return await self._cast(read_vote(vote | {"answers": lists}))

    def _wait_s(self, gateway: Gateway) -> float:
        return SUBMIT_WAIT_S + 2 * gateway.pool.block_time_s if self._submit_wait_s is None else self._submit_wait_s

    async def _cast(self, vote: VoteRequest) -> VoteAnswer:
        runtime = self._current_runtime()
        gateway = await self._ensure_gateway()
        cast = await cast_vote(gateway, vote)
        entry = cast.entry
        runtime.note_vote(entry, cast.transaction_id)
        await entry.final(self._wait_s(gateway))
        log.debug("vote of %s… in election %d: %s", entry.key.hex()[:8], vote.election_id, _state_of(entry))
        shown = await answer_for(gateway, cast)
        if not entry.waits:
            runtime.forget_vote(entry)
        shown.setdefault("warning", MEMORY_ONLY if entry.waits else None)
        return shown

    @_in_its_thread
    async def create_election(self, election: Mapping[str, Any]) -> ElectionChanged:
        """Create an election from the body of `POST /api/elections`. Raises Problem.

        Like the other changes, this waits up to `submit_wait_s` for finality, and then answers `pending`.
        """
        body = ElectionBody.read(dict(election))
        gateway = await self._ensure_gateway()
        return (await changes.create(gateway, body, self._wait_s(gateway)))[0]

    @_in_its_thread
    async def change_roll(
        self,
        election_id: int | str,
        *,
        add: Iterable[dict[str, Any]] = (),
        revoke: Iterable[dict[str, Any]] = (),
        freeze: bool = False,
    ) -> ElectionChanged:
        """Add and revoke up to 1,000 voters, such as `{"voter_id": "v17", "weight": 3}`. Raises Problem."""
        body = RollBody.read({"add": list(add), "revoke": list(revoke), "freeze": freeze})
        gateway = await self._ensure_gateway()
        return await changes.change_roll(gateway, _election_id(election_id), body, self._wait_s(gateway))

    @_in_its_thread
    async def extend_election(self, election_id: int | str, closes_at: int) -> ElectionChanged:
        """Move an election's end to a later time, in seconds since 1970. Raises Problem."""
        end = ExtendBody.read({"closes_at": closes_at}).closes_at
        gateway = await self._ensure_gateway()
        return await changes.extend(gateway, _election_id(election_id), end, self._wait_s(gateway))

    @_in_its_thread
    async def close_election(self, election_id: int | str) -> ElectionChanged:
        """End the voting now. Raises Problem."""
        gateway = await self._ensure_gateway()
        return await changes.end(gateway, _election_id(election_id), "close", self._wait_s(gateway))

    @_in_its_thread
    async def cancel_election(self, election_id: int | str) -> ElectionChanged:
        """Cancel an election while nobody can know its result. Raises Problem."""
        gateway = await self._ensure_gateway()
        return await changes.end(gateway, _election_id(election_id), "cancel", self._wait_s(gateway))

    @_in_its_thread
    async def get_election(self, election_id: int | str) -> ShownElection:
        """Return an election's proven definition and state. Raises NotFound or NoValidator."""
        async with self._gateway_with_deadline() as gateway:
            return shown_election(gateway, await gateway.elections.require(_election_id(election_id)))

    @_in_its_thread
    async def get_transaction_receipt(self, transaction_id: str, election_id: int | str) -> VoteStatus | None:
        """Return a ballot's proven location on the chain, or None if it is not confirmed. Raises NoValidator."""
        status = await self.get_vote_confirmation_status(transaction_id, election_id)
        return status if status["status"] == "confirmed" else None

    @_in_its_thread
    async def get_vote_confirmation_status(self, transaction_id: str, election_id: int | str) -> VoteStatus:
        """Return the status of a vote. The status is `unknown` if a quorum of validators has no record of the vote.

        Raises NoValidator or Problem.
        """
        async with self._gateway_with_deadline() as gateway:
            return await vote_status(gateway, _election_id(election_id), transaction_id)

    @_in_its_thread
    async def wait_for_confirmation(
        self, transaction_id: str, election_id: int | str, max_wait_seconds: float = 30.0
    ) -> VoteStatus:
        """Wait up to `max_wait_seconds` for the vote to become final or be refused, and return its status."""
        gateway = await self._ensure_gateway()
        election = _election_id(election_id)
        end = asyncio.get_running_loop().time() + max_wait_seconds
        while True:
            status = await self.get_vote_confirmation_status(transaction_id, election_id)
            left_s = end - asyncio.get_running_loop().time()
            if status["status"] in ("confirmed", "rejected") or left_s <= 0:
                return status
            entry = gateway.ballots.by_alias(gateway.elections.key(election).record_id(transaction_id))
            if entry is not None and entry.pending:
                await entry.final(left_s)
            else:  # another client cast the vote: it may be in the next block
                await gateway.follower.wait_for(gateway.follower.head.header.number + 1, min(left_s, 1.0))

    @_in_its_thread
    async def get_election_results(self, election_id: int | str) -> Results:
        """Return the proven tally. If no validator answers, return the last proven tally with `stale` set.

        Raises ClientError if there is no such election, or NoValidator if no tally is known. Raises Unavailable while
        the first count of very many ranked or scored ballots is under way: call it again.
        """
        async with self._gateway_with_deadline() as gateway:
            election = _election_id(election_id)
            try:
                return await read_results(gateway, election)
            except NotFound:
                raise ClientError(f"there is no election {election}") from None

    @_in_its_thread
    async def get_blockchain_state(self, election_id: int | str) -> BlockchainState:
        """The verified head, the service level, and the election's proven totals. Raises ClientError, NoValidator."""
        async with self._gateway_with_deadline() as gateway:
            results = await self.get_election_results(election_id)
            head = gateway.follower.head.header
            return {
                "chain_id": gateway.domain.chain_id,
                "genesis_hash": "0x" + gateway.domain.genesis_hash.hex(),
                "height": head.number,
                "block_hash": "0x" + head.hash.hex(),
                "timestamp": head.timestamp,
                "level": gateway.level(),
                "validators": ["0x" + address.hex() for address in gateway.follower.head.validators],
                "validators_reachable": gateway.pool.reachable_count(),
                "election_id": results["election_id"],
                "election_state": results["state"],
                "delivery": results["delivery"],
                "total": results["total"],
                "pending": results["pending"],
                "stale": results["stale"],
            }

    @_in_its_thread
    async def verify_blockchain_integrity(self, election_id: int | str) -> ChainAudit:
        """Recount an election from the verified blocks that its log names. This has no time limit.

        Raises NoValidator, or ClientError if there is no such election.
        """
        gateway = await self._ensure_gateway()
        election = await gateway.elections.get(_election_id(election_id), fresh=True)
        if election is None:
            raise ClientError(f"there is no election {election_id}")
        audit = gateway.auditor.start(election, await gateway.chain.tally(election))
        await audit.done.wait()
        return audit_view(audit, gateway.auditor.whole_chain)

    @_in_its_thread
    async def refresh_validator_status(self) -> list[ValidatorHealth]:
        """Probe every validator now."""
        async with self._gateway_with_deadline() as gateway:
            await gateway.pool.probe_all()
            return validators_view(gateway.pool)


def _text(encrypted_vote: str | bytes) -> str:
    try:
        if isinstance(encrypted_vote, str):
            encrypted_vote.encode()  # raises UnicodeError for a lone surrogate
        return encrypted_vote.decode() if isinstance(encrypted_vote, bytes) else encrypted_vote
    except UnicodeError:
        raise Invalid("not-valid", "encrypted_vote: expected text, or its bytes in UTF-8.") from None


def _election_id(election_id: int | str) -> int:
    return read_vote({"voter_id": "-", "election_id": election_id, "choice": 0}).election_id


def _state_of(entry: Entry[Ballot]) -> str:
    return "pending" if entry.pending else "confirmed" if entry.location is not None else f"rejected ({entry.refusal})"


_client: BlockchainClient | None = None
_choosing = threading.Lock()  # guards `_client`: several threads may try to create the client at once


async def init_blockchain_client(
    validators: Iterable[ValidatorNode] | None = None, *, config: ClientConfig | Path | None = None
) -> BlockchainClient:
    """Create and start the process's client, and close the previous one, which logs what it leaves unknown."""
    global _client
    fresh = BlockchainClient(validators, config=config)
    with _choosing:
        before, _client = _client, fresh
    if before is not None:
        await before._close(CLOSE_WAIT_S, may_raise=False)
    await fresh.start()
    return fresh


async def get_blockchain_client() -> BlockchainClient:
    """Return the client that all event loops and threads share. Creates it with default settings if needed."""
    global _client
    with _choosing:
        if _client is None:
            _client = BlockchainClient()
        return _client


def get_blockchain_client_sync() -> BlockchainClient:
    """Return the process's client to synchronous code. Raises ClientError if no client has been created yet."""
    if _client is None:
        raise ClientError("there is no client yet: await init_blockchain_client() when the program starts")
    return _client


async def close_blockchain_client() -> None:
    """Close the process's client, if there is one. Raises ClientError like `BlockchainClient.close`."""
    global _client
    with _choosing:
        client, _client = _client, None
    if client is not None:
        await client.close()
