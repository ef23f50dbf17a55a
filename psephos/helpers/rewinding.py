"""Makes a stopped gateway accept the validators' history, and deliver the records of lost blocks at its next start."""

import shutil
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import partial
from typing import NamedTuple

from chain.contracts.elections.storage import read_election
from chain.election.content import KIND_SECRET
from chain.election.state import ElectionState
from chain.genesis import domain_of
from gateway.anchors.callback_files import drop_messages
from gateway.anchors.kind import AnchorKind
from gateway.config import GatewayConfig
from gateway.elections.ballots import BallotKind
from gateway.elections.calls import CallKind, election_of
from gateway.elections.known_loss import recovered_height
from gateway.outbox.disk import lock_folder
from gateway.outbox.format import Accepted
from gateway.outbox.marks import LossMark
from gateway.outbox.rewinding import StoppedJournal
from light.checking.identifiers import batch_text
from light.following.agreed import AgreedChain, Loss
from light.following.overrides import load_overrides
from light.following.pool import ValidatorNode
from light.following.publication_files import newest_published, set_aside
from light.reading.reads import ChainReader, prove_account
from light.reading.state import genesis_state, load_state
from light.source import Source
from serving.disk.files import delete_leftovers, sync_folder
from serving.disk.keyfiles import load_key
from serving.monitoring.forks import FILE_NAME, Forks
from serving.settings import load_genesis


@dataclass(frozen=True, slots=True)
class RewindResult:
    """The records that a rewind delivers again, and the time from which others may be missing.

    `records` are the record ids of ballots and the batch ids of anchors, in the order of delivery. `calls` counts the
    changes of elections among them. `elections` have ballots in lost blocks. Records that were confirmed between the
    two Unix times of `missing` may be in lost blocks, although the journal does not hold them. For `exposed`,
    see `_exposed_elections`. `is_journal_lost` says that blocks were given up whose records the journal may lack.
    """

    loss: Loss
    records: Sequence[str] = ()
    calls: int = 0
    elections: Sequence[int] = ()
    missing: tuple[float, float] | None = None
    exposed: Sequence[int] = ()
    is_journal_lost: bool = False


async def rewind_gateway(
    config: GatewayConfig, *, apply: bool, keep: Callable[[RewindResult], None] = lambda _: None
) -> RewindResult:
    """Find what is lost, and with `apply` rewind. Before any block is given up, `keep` gets the report.

    Raises InUse, NoValidator, JournalCorrupt or OperatorError before any change, and OSError. Each step can be
    repeated, and what shows the loss goes last. So after a kill the gateway is still stopped, or is rewound.
    """
    genesis = load_genesis(config.genesis)
    domain = domain_of(genesis)
    overrides = load_overrides(config.overrides, domain.genesis_hash)
    with ExitStack() as locks:
        for folder in (config.journal, config.spool):
            locks.callback(lock_folder(folder).release)
        journal = StoppedJournal(config.journal, config.spool, domain)
        is_lost = bool(genesis.recoveries) and _is_lost_since(journal, recovered_height(genesis.recoveries))
        forks = Forks(config.state.parent)
        known = load_state(config.state, domain, genesis, overrides)
        head = known.head.header
        nodes = [ValidatorNode(validator.name, validator.rpc_url, validator.p2p_url) for validator in config.validators]
        async with Source(genesis, nodes, overrides).agreed() as chain:
            files = await newest_published(config.publications, chain)
            others = [[block] for block in ((head.number, head.hash), *files.values())]
            loss = await chain.loss([*journal.confirmed_histories(), *others], forks.open)
            exposed = await _exposed_elections(journal.pending, chain)
            if apply:
                delete_leftovers(config.journal, "*")
                delete_leftovers(config.state.parent, config.state.name)
                delete_leftovers(config.state.parent, FILE_NAME)
            if not loss.blocks:
                if apply:
                    forks.accept()
                return RewindResult(loss, exposed=exposed, is_journal_lost=is_lost)
            if (head.number, head.hash) in loss.blocks:
                loss = replace(loss, needed_point=await chain.point_against(head.number, head.timestamp))
            gone = (await chain.loss(journal.all_confirmed_histories(), ())).blocks
            missing = None if journal.reaches_back(gone) else await _missing(config, journal, chain, loss)
        records = _in_order(journal.lost(gone))
        report = replace(_report(loss, records, missing), exposed=exposed, is_journal_lost=is_lost)
        if apply:
            keep(report)
            if missing or _may_omit_elections(journal.loss.load(), loss):
                journal.loss.add("rewind", {*known.elections, *known.ends, *elections_of(journal.records)})
            for cache in map(config.state.with_name, ("records", "verdicts")):
                if cache.exists():
                    shutil.rmtree(cache)
                    sync_folder(cache.parent)
            drop_messages(config.callbacks.folder)  # they may name lost blocks
            journal.rewind(records, _is_delivered)
            set_aside(item for item in files.items() if item[1] in loss.blocks)
            state = genesis_state(config.state, domain, genesis, overrides)
            state.head = chain.head
            state.sets = chain.sets
            await state.save()
            forks.accept(*loss.forks)
    return report


def _is_lost_since(journal: StoppedJournal, height: int) -> bool:
    """Whether the journal is new, or has been replaced or repaired since the block at this height."""
    mark = journal.loss.load()
    if journal.is_new or mark is None or mark.cause in ("refused", "rewind"):
        return journal.is_new
    return mark.height is None or mark.height >= height


async def _exposed_elections(pending: Iterable[Accepted], chain: AgreedChain) -> list[int]:
    """The secret elections that have ended, but would still take this gateway's pending ballots. Raises NoValidator.

    Lost blocks may have timed such an election out, and decrypted its sums. A second decryption, with these ballots,
    would reveal them. A gateway that was away has not seen those blocks, so this does not depend on its own loss.
    """
    ballots = (BallotKind.decode(record.data) for record in pending if record.kind == BallotKind.name)
    reader = ChainReader(chain.pool, chain.follower)
    now_s = max(time.time(), chain.head.header.timestamp)
    exposed = []
    for id_ in sorted({ballot.election for ballot in ballots if ballot.kind == KIND_SECRET}):
        election = await reader.read_storage(partial(read_election, id_=id_), chain.head.header)
        if election is not None and election.state_at(now_s) is ElectionState.DELIVERING:
            exposed.append(id_)
    return exposed


def _may_omit_elections(earlier: LossMark | None, loss: Loss) -> bool:
    """Whether the mark of an earlier loss may lack elections that are open again, or are created again, after a rewind.

    A mark that was completed in a lost block omits those that were closed by then. One that is not completed yet, as
    just after a repair, would get only those that the chain has at the next start.
    """
    if earlier is None or earlier.cause == "new":
        return False
    return earlier.height is None or earlier.height > loss.shared_height


async def _missing(
    config: GatewayConfig, journal: StoppedJournal, chain: AgreedChain, loss: Loss
) -> tuple[float, float] | None:
    """The time before the journal's oldest record, unless the journal has all that this account ever sent."""
    if not journal.has_deleted:  # but it may be the new journal of a restored gateway
        address = load_key(config.key, config.key_password_file, what="the gateway's key").address
        account, _ = await prove_account(chain.pool, chain.head.header, address)
        if not account.nonce:
            return None
    from_s = await chain.time_of(loss.shared_height)
    return from_s, max(from_s, journal.first.received_at_ms / 1000 if journal.first else time.time())


def _called(record: Accepted, *functions: str) -> int | None:
    return election_of(CallKind.decode(record.data), *functions) if record.kind == CallKind.name else None


def elections_of(records: Iterable[Accepted]) -> set[int]:
    """The elections that these records create, or vote in."""
    ids = (
        BallotKind.decode(record.data).election if record.kind == BallotKind.name else _called(record, "create")
        for record in records
    )
    return {id_ for id_ in ids if id_ is not None}


def _is_delivered(record: Accepted) -> bool:
    """`delivered` says that no ballot is left. That is no longer true, so `Endings` will say it anew."""
    return _called(record, "delivered") is not None


class _Side(IntEnum):
    BEFORE = -1
    AT = 0
    BEHIND = 1


class _Place(NamedTuple):
    """A place in the order of delivery: at, just before or just behind the `position` of a record in the first one."""

    position: int
    side: _Side


def _in_order(records: Sequence[Accepted]) -> list[Accepted]:
    """Move each `close` and `cancel` behind the ballots of its election that were delivered after it.

    Move each `create` before them: one that was repeated after a crash has the block of its repeat.
    """
    first_ballot: dict[int, int] = {}  # positions, by election
    last_ballot: dict[int, int] = {}
    for position, record in enumerate(records):
        if record.kind == BallotKind.name:
            election = BallotKind.decode(record.data).election
            first_ballot.setdefault(election, position)
            last_ballot[election] = position

    def place(position: int) -> _Place:
        own = _Place(position, _Side.AT)
        created = _called(records[position], "create")
        if created in first_ballot:
            return min(own, _Place(first_ballot[created], _Side.BEFORE))
        ended = _called(records[position], "close", "closeAt", "cancel")
        if ended in last_ballot:
            return max(own, _Place(last_ballot[ended], _Side.BEHIND))
        return own

    return [records[position] for position in sorted(range(len(records)), key=place)]


def _report(loss: Loss, records: Sequence[Accepted], missing: tuple[float, float] | None) -> RewindResult:
    ids = []
    calls = 0
    elections = set()
    for record in records:
        if record.kind == BallotKind.name:
            ballot = BallotKind.decode(record.data)
            ids.append("0x" + ballot.record_id.hex())
            elections.add(ballot.election)
        elif record.kind == AnchorKind.name:
            ids.append(batch_text(record.key))
        elif not _is_delivered(record):
            calls += 1
    return RewindResult(loss, ids, calls, sorted(elections), missing)
