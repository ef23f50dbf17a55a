"""Audits an election: recounts the blocks that its log names. Meanwhile, the check of the whole chain continues."""

import asyncio
import contextlib
import logging
import operator
import struct
import time
import uuid
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from itertools import groupby
from typing import Literal, TypeVar

from chain.block import Header
from chain.contracts.elections.roll import ENTRY, next_hash, pack_entries, unpack_entries
from chain.contracts.elections.storage import Roll, read_encrypted
from chain.contracts.elections.views import ROLL_PAGE_MAX
from chain.domain import Domain
from chain.election.box import Counted, LastBallots, NotCounted
from chain.election.content import Paper
from chain.election.definition import Definition
from chain.election.question import marks_count
from chain.election.result import Result, Rows, Sums
from chain.election.state import ElectionState
from chain.election.verdicts import shown_result
from chain.genesis import BLOCK_BYTES_MAX
from chain.receipt import TransactionReceipt
from chain.secret.ballot import Ciphertext
from chain.secret.batch import add_weighted
from chain.secret.group import IDENTITY
from chain.transaction import Transaction
from light.checking.completeness import DeliveryOutcome, delivery_outcome
from light.checking.proofs import FinalBlock, NotProven, check_final
from light.checking.receipt_check import leaf_data
from light.checking.records import Ballot
from light.following.follower import Follower
from light.following.pool import NoValidator, Pool, Validator
from light.following.rpc_client import RpcFailure, hex_int
from light.following.walk import Rotation, Walk
from light.reading.contents import accepted_ballots, read_cast, read_roll_change
from light.reading.definitions import ProvenElection, ProvenTally
from light.reading.logs import fetch_leaves
from light.reading.reads import ChainReader
from merkle.log import Frontier, leaf_hash
from serving.admission.fairness import Allowance
from serving.process.tasks import BackgroundTasks

log = logging.getLogger(__name__)

T = TypeVar("T")

JOBS_MAX = 2
JOBS_KEPT = 64
PAUSE_S = 0.2
LEAVES_AT_ONCE = 32  # this many entries of a log name the next blocks to read
REST = 3  # the check of the whole chain rests this many times as long as it works
FAILURES_MAX = 20  # an audit is abandoned after this many consecutive failures
PARTITIONS = 64
VOTER_BYTES = 130  # of memory, for a voter's key in a dictionary
ROW_BYTES = 350  # of memory, for each different ranking or scoring while a method counts it

_HELD = struct.Struct(">32sQH")  # a voter's key, `cast_at`, and the length of the marks that follow


class Busy(RuntimeError):
    """Other audits take all slots, or the memory that this one needs."""


class TooLarge(RuntimeError):
    """An audit needs more memory than all audits together may have."""


def rows_bytes(definition: Definition, ballots: int) -> int:
    """About the most memory that the rankings and scores of so many open ballots take: that is, if all differ."""
    rows = 0
    for question in definition.questions:
        if not question.is_summed:
            highest_mark = question.max if question.type == "score" else len(question.options)
            rows += min(ballots, (highest_mark + 1) ** question.marks_count)
    return rows * ROW_BYTES


def recount_bytes(definition: Definition, ballots: int, roll_entries: int) -> int:
    """About the most memory that a `Recount` of so many ballots, replaced ones too, takes."""
    marks_bytes = marks_count(definition.questions) * (64 if definition.is_secret else 1)  # a ciphertext is two points
    held = ballots * (_HELD.size + marks_bytes) * 13 // 10  # with the buffers' spare space, and one unpacked partition
    return held + roll_entries * VOTER_BYTES + (0 if definition.is_secret else rows_bytes(definition, ballots))


class Recount:
    """An election's roll and ballots, counted again from the transactions of checked blocks. Not shared by threads.

    To find a voter's second ballot, a recount must keep something of every ballot. As Python objects, that would take
    300 bytes each. So ballots are packed into buffers, partitioned by a hash of the voter. All ballots of one voter are
    in one partition, in the log's order. The partitions can therefore be unpacked and counted one at a time.

    `has_errors` says whether the chain accepted a ballot or a roll entry against the election's rules. A forbidden
    second ballot is found only by `sums`.
    """

    def __init__(self, id_: int, paper: Paper, domain: Domain) -> None:
        self._id = id_
        self._domain = domain
        self.paper = paper  # of a secret election, it must have the key before the first ballot is added
        self.log = Frontier()
        self.roll_hash = bytes(32)
        self.has_errors = False
        self._weights: dict[bytes, int] = {}
        self._partitions: defaultdict[int, bytearray] = defaultdict(bytearray)

    def add_transaction(self, transaction: Transaction, receipt: TransactionReceipt, timestamp: int) -> None:
        """Apply one transaction of a block with this time. Raises LedgerError if its event does not fit it."""
        if (change := read_roll_change(transaction, receipt)) is not None and change[0] == self._id:
            self.add_roll([(key, weight) for key, weight in change[1].items() if self._weights.get(key) != weight])
        elif (cast := read_cast(transaction, receipt, timestamp)) is not None and cast.election == self._id:
            self.add_ballots(cast.accepted())

    def add_roll(self, entries: Sequence[tuple[bytes, int]]) -> None:
        """Apply entries of the roll: each is a key and its weight, or 0 to revoke it."""
        for key, weight in entries:
            if key in self._weights and (weight or self._has_voted(key)):
                self.has_errors = True
            self._weights[key] = weight
        self.roll_hash = next_hash(self.roll_hash, pack_entries(entries))

    def add_ballots(self, accepted: Iterable[tuple[int, Ballot]]) -> None:
        """Count accepted ballots, each with its index in the log."""
        for index, ballot in accepted:
            if index != self.log.size:
                self.has_errors = True
            self._count(ballot)

    def _count(self, ballot: Ballot) -> None:
        self.log.append(leaf_hash(leaf_data(self._domain, ballot)))
        marks = self.paper.marks(ballot.kind, ballot.content)
        if marks is None or not self._weight(ballot.nullifier):
            self.has_errors = True
            return
        voter = ballot.nullifier
        self._partition_of(voter).extend(_HELD.pack(voter, ballot.cast_at, len(marks)) + marks)

    def _partition_of(self, voter: bytes) -> bytearray:
        return self._partitions[hash(voter) % PARTITIONS]  # Python's hash has a secret seed, so nobody can skew this

    def _has_voted(self, voter: bytes) -> bool:
        partition = self._partition_of(voter)
        return voter in partition and any(key == voter for key, _ in _unpack(partition))  # the first test is quick

    def _last_ballots(self) -> Iterator[LastBallots]:
        """Yield the ballots that count, one partition at a time."""
        revote = self.paper.definition.revote
        for partition in self._partitions.values():
            last = LastBallots()
            for voter, ballot in _unpack(partition):
                try:
                    last.put(voter, ballot, revote=revote)
                except NotCounted:
                    self.has_errors = True
            yield last

    def _weight(self, voter: bytes) -> int:
        return self._weights.get(voter, 0) if self.paper.definition.roll else 1

    @property
    def roll_weight(self) -> int:
        """The weight of the roll, without the revoked."""
        return sum(self._weights.values())

    def sums(self) -> Sums:
        """The sums of each voter's last ballot. They have no marks if the election is secret: see `encrypted`."""
        definition = self.paper.definition
        total = LastBallots().sums(definition, self._weight)
        rows = [Counter[bytes]() for _ in total.rows]
        for last in self._last_ballots():
            part = last.sums(definition, self._weight)
            total = Sums(
                total.marks and part.marks and tuple(map(operator.add, total.marks, part.marks)),
                total.voters + part.voters,
                total.weight + part.weight,
                total.sealed_voters + part.sealed_voters,
                total.sealed_weight + part.sealed_weight,
            )
            for weights, more in zip(rows, part.rows, strict=True):
                weights.update(more.weights)
        return total._replace(rows=tuple(map(Rows, rows)))

    def encrypted(self) -> list[Ciphertext]:
        """The encrypted sums of each voter's last ballot in a secret election. The ballots' proofs are not checked.

        The chain has no sums of a shuffled election, so neither has this.
        """
        if self.paper.definition.is_shuffled:
            return []
        sums = [Ciphertext(IDENTITY, IDENTITY)] * marks_count(self.paper.definition.questions)
        for last in self._last_ballots():
            by_weight = defaultdict(list)
            for voter, ballot in last.items():
                by_weight[self._weight(voter)].append(ballot.marks)
            sums = add_weighted(sums, by_weight)
        return sums

    def checks(self, sums: Sums, encrypted: list[Ciphertext] | None, roll: Roll, log_root: bytes) -> dict[str, bool]:
        """Compare with what the chain's state says. `encrypted` are the sums of a secret election, else None."""
        sums = sums if encrypted is None else sums._replace(marks=None)
        is_equal = self.sums()._replace(rows=()) == sums._replace(rows=())  # the state has no rows
        is_equal = is_equal and not self.has_errors and (encrypted is None or self.encrypted() == encrypted)
        checks = {"tally": is_equal, "log_root": self.log.root() == log_root}
        if self.paper.definition.roll:
            checks["roll"] = (self.roll_hash, self.roll_weight) == (roll.hash, roll.weight)
        return checks


def _unpack(partition: bytearray) -> Iterator[tuple[bytes, Counted]]:
    """Yield the voter and the ballot of each item in a partition of `Recount`."""
    end = 0
    while end < len(partition):
        voter, cast_at, length = _HELD.unpack_from(partition, end)
        end += _HELD.size + length
        yield voter, Counted(bytes(partition[end - length : end]), cast_at)


@dataclass(eq=False, slots=True)
class Audit:
    """The progress of one election audit.

    `checks` maps the name of each finished check to its result. `error` describes what is wrong, if anything.
    """

    id: str
    election: int
    log_size: int  # the number of ballots to count
    blocks: int = 0  # how many have been read
    status: Literal["running", "complete", "failed"] = "running"  # "failed" if the audit could not finish
    checks: dict[str, bool] = field(default_factory=dict)
    error: str | None = None
    validators: list[str] = field(default_factory=list)  # validators whose blocks were checked
    distrusted: dict[str, str] = field(default_factory=dict)  # validators whose blocks failed a check, and why
    ballots: int = 0  # counted so far, replaced ones too
    sums: Sums | None = None  # as counted again, without the rows; None until the audit is complete
    result: Result | None = None  # of these sums. A secret election's has no counts
    delivery: DeliveryOutcome | None = None  # no recount can find the ballots that never reached the chain
    block_hash: bytes = b""
    started_at: datetime = field(default_factory=lambda: datetime.now(UTC))
    done: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def valid(self) -> bool | None:
        """Whether the audit passed all its checks; None until the audit is complete."""
        if self.status != "complete":
            return None
        return all(self.checks.values())


class WholeChain:
    """Verifies every block's parent hash, certificate and roots in the background, and never the same block twice.

    `error` says why the check has stopped before `target`. The next call of `continue_to` tries again.
    """

    def __init__(self, pool: Pool, follower: Follower, checked: Header) -> None:
        """`checked` is the last block of an earlier check, or block 0."""
        self.walk = Walk(pool, follower, checked)
        self.target = checked.number
        self.error: str | None = None
        self._tasks = BackgroundTasks()

    async def stop(self) -> None:
        await self._tasks.stop()

    def continue_to(self, target: int) -> None:
        """Go on up to this height, which the follower must have reached."""
        is_running = self.error is None and self.walk.head.number < self.target
        self.target = max(self.target, target)
        if not is_running:
            self.error = None
            self.walk.distrusted.clear()
            self._tasks.spawn(self._run())

    async def _run(self) -> None:
        rest_s = 0.0
        try:
            while self.walk.head.number < self.target:
                await asyncio.sleep(rest_s)
                began_s = time.monotonic()
                await _patiently(partial(self.walk.next, self.target))
                rest_s = (time.monotonic() - began_s) * REST
        except NotProven as error:
            self.error = f"every validator's blocks fail a check: {error}"
            log.error("the check of the whole chain has stopped after block %d: %s", self.walk.head.number, self.error)
        except NoValidator as error:
            self.error = str(error)
        except Exception:  # a validator may send anything, and must not be able to end this process
            log.exception("the check of the whole chain failed")
            self.error = "the check hit an internal error; see the gateway's log"


class Auditor:
    """Runs up to JOBS_MAX audits at a time, and keeps the most recent results."""

    def __init__(
        self, pool: Pool, follower: Follower, chain: ChainReader, memory: Allowance, checked: Header | None = None
    ) -> None:
        """Each audit borrows its bytes from `memory`.

        The check of the whole chain continues after the block `checked`; by default, after block 0.
        """
        self._pool = pool
        self._follower = follower
        self._domain = follower.domain
        self._chain = chain
        self._memory = memory
        self._audits: OrderedDict[str, Audit] = OrderedDict()
        self._tasks = BackgroundTasks()
        self.whole_chain = WholeChain(pool, follower, checked or follower.first_header)

    async def stop(self) -> None:
        await self._tasks.stop()
        await self.whole_chain.stop()

    def get(self, id_: str) -> Audit | None:
        return self._audits.get(id_)

    def start(self, election: ProvenElection, tally: ProvenTally) -> Audit:
        """Start an audit up to the block of `tally`. If the election is already being audited, return that audit.

        Raises TooLarge or Busy.
        """
        for audit in self._audits.values():
            if audit.election == election.id and audit.status == "running":
                return audit
        needed = recount_bytes(election.definition, tally.log_size, tally.roll.entries)
        if needed > self._memory.total:
            raise TooLarge(f"A recount of {tally.log_size} ballots may need {needed} bytes of memory")
        if len(self._tasks) >= JOBS_MAX:
            raise Busy(f"{JOBS_MAX} audits are already running")
        if not self._memory.take(needed):
            raise Busy("Other counts are using the memory that this one needs")
        audit = Audit(str(uuid.uuid4()), election.id, tally.log_size)
        self._audits[audit.id] = audit
        while len(self._audits) > JOBS_KEPT:
            self._audits.popitem(last=False)
        self._tasks.spawn(self._run(audit, election, tally, needed))
        self.whole_chain.continue_to(tally.block_number)
        return audit

    async def _run(self, audit: Audit, election: ProvenElection, tally: ProvenTally, borrowed: int) -> None:
        try:
            # It was read before the tally. Since then, it may have closed, or its trustees may have made their key.
            if election.awaits_key or election.state < tally.state:
                election = await self._chain.election(election.id, election) or election
            audit.delivery = delivery_outcome(election.stored, election.definition, tally.state)
            recount = Recount(election.id, election.paper, self._domain)
            encrypted = await self._encrypted(election, tally) if election.stored.is_secret else None
            await self._read(audit, recount, tally)
            audit.block_hash = tally.block_hash
            if audit.blocks:
                audit.checks |= {"certificates": True, "roots": True}
            audit.checks |= await asyncio.to_thread(recount.checks, tally.sums, encrypted, tally.roll, tally.log_root)
            sums = await asyncio.to_thread(recount.sums)
            audit.sums = sums._replace(rows=())  # audits are kept, and rows can be as many as ballots
            audit.ballots = recount.log.size
            cancelled = tally.state is ElectionState.CANCELLED
            audit.result = await asyncio.to_thread(
                shown_result, election.definition, sums, recount.roll_weight, cancelled=cancelled
            )
            audit.status = "complete"
            failed = [name for name, holds in audit.checks.items() if not holds]
            if failed:
                audit.error = "failed checks: " + ", ".join(failed)
        except NoValidator as error:
            audit.status = "failed"
            audit.error = str(error)
        except NotProven as error:  # every validator's blocks fail a check
            audit.status = "complete"
            audit.error = str(error)
            audit.checks["blocks"] = False
        except Exception:
            log.exception("the audit of election %d failed", audit.election)
            audit.status = "failed"
            audit.error = "the audit hit an internal error; see the gateway's log"
        finally:
            self._memory.give_back(borrowed)
            audit.done.set()

    async def _encrypted(self, election: ProvenElection, tally: ProvenTally) -> list[Ciphertext]:
        """A secret election's encrypted sums at the block of `tally`. Raises NoValidator."""
        header = (await self._chain.block(tally.block_number)).header
        return await self._chain.read_storage(lambda slots: read_encrypted(slots, election.stored), header)

    async def _read(self, audit: Audit, recount: Recount, tally: ProvenTally) -> None:
        """Add the roll and the ballots to `recount`. Raises NoValidator or NotProven.

        The roll can come first: a weight never changes, and nobody is revoked after voting.
        """
        await self._read_roll(audit.election, recount, tally.roll)
        rotation = Rotation(self._pool)
        audit.distrusted = rotation.distrusted
        while (first := recount.log.size) < tally.log_size:
            fetch = partial(self._fetch, audit.election, tally, first)
            blocks_count, ballots = await _patiently(partial(rotation.ask, f"ballot {first}", fetch))
            audit.blocks += blocks_count
            await asyncio.to_thread(recount.add_ballots, ballots)
            audit.ballots = recount.log.size
            audit.validators = list(rotation.served)

    async def _read_roll(self, id_: int, recount: Recount, roll: Roll) -> None:
        packed = (await self._chain.voters(id_, roll)).packed(roll.entries)
        page_bytes = ROLL_PAGE_MAX * ENTRY.size
        for at in range(0, len(packed), page_bytes):
            await asyncio.to_thread(recount.add_roll, list(unpack_entries(packed[at : at + page_bytes])))

    async def _fetch(
        self, id_: int, tally: ProvenTally, first: int, validator: Validator
    ) -> tuple[int, list[tuple[int, Ballot]]]:
        """Fetch and check the blocks that hold the log's ballots from `first` on. Returns how many, and those."""
        count = min(LEAVES_AT_ONCE, tally.log_size - first)
        blocks = list[FinalBlock]()
        page = await fetch_leaves(self._pool, validator, id_, first, count)
        try:
            heights = sorted({hex_int(leaf["blockNumber"]) for leaf in page[:count]})
        except (KeyError, TypeError):
            raise NotProven("answered poa_getLogLeaves without the ballots' blocks") from None
        for _, run in groupby(enumerate(heights), lambda span: span[1] - span[0]):  # of consecutive heights
            wanted = [height for _, height in run]
            blocks += (served := await self._follower.blocks(validator, wanted[0], len(wanted)))
            if len(served) < len(wanted):  # a response's size is limited
                break
            if sum(block.bytes_count for block in blocks) >= BLOCK_BYTES_MAX:
                break
        if not blocks:
            raise RpcFailure("serves no blocks")
        return len(blocks), await asyncio.to_thread(self._ballots_in, blocks, id_, first, tally.block_number)

    def _ballots_in(self, blocks: list[FinalBlock], id_: int, first: int, height_max: int) -> list[tuple[int, Ballot]]:
        """The accepted ballots. Raises PeerError unless each block is final, and continues the log."""
        ballots: list[tuple[int, Ballot]] = []
        for block in blocks:
            height = block.header.number
            index = first + len(ballots)
            check_final(block, self._follower.validators_at(height), self._domain)
            found = [ballot for at in range(len(block.receipts)) for ballot in accepted_ballots(block, at, id_)]
            if height > height_max or not found or found[0][0] != index:
                raise NotProven(f"wrongly claims that ballot {index} is in block {height}")
            ballots += found
        return ballots


async def _patiently(fetch: Callable[[], Awaitable[T]]) -> T:
    """Call `fetch` again while it raises NoValidator, up to FAILURES_MAX times."""
    for _ in range(FAILURES_MAX):
        with contextlib.suppress(NoValidator):
            return await fetch()
        await asyncio.sleep(PAUSE_S)
    return await fetch()
