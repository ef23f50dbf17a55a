"""Checks a stopped node's database by executing all its blocks again and comparing the results with the stored data."""

import tempfile
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from chain import keyspace
from chain.block import Block, decode_header
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import storage
from chain.errors import CommandError, LedgerError, PeerError
from chain.evm.budget import FAILURE_PREFIX
from chain.execution import NeedsNewerRules
from chain.finality import verify_certificate
from chain.outcome import Executed
from chain.processing import REVERT_PREFIX
from chain.transaction import decode_transaction
from light.reading.recount import Recount
from node.consensus.justification import check_body
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from node.storage.pruning import kept_nodes, oldest_state
from node.storage.restoring import beside
from node.storage.store import KEY_CLASSES
from psephos.helpers.offline import StoppedNode
from psephos.helpers.progress import UpdateBar

ERRORS_MAX = 20
SELECTOR_BYTES = 4
_NOT_MADE_BY_BLOCKS = ("evidence",)
PRUNING_KEYS = (keyspace.META + b"oldest state", keyspace.META + b"sweeping")  # keys that only pruned nodes have


@dataclass(slots=True)
class IntegrityReport:
    """The result of a check: how much was checked, and the first ERRORS_MAX errors.

    On a pruned node, the states below height `oldest_state` cannot be compared. `forgotten` is the number of trie nodes
    that pruning deleted. The state root of each block is still checked by executing the block.
    """

    blocks: int = 0
    transactions: int = 0
    ballots: int = 0
    entries: int = 0
    oldest_state: int = 0
    forgotten: int = 0
    errors: list[str] = field(default_factory=list)

    @property
    def is_intact(self) -> bool:
        """Whether the check found no error."""
        return not self.errors

    def add_error(self, text: str) -> None:
        """Record an error, unless ERRORS_MAX errors are recorded already."""
        if len(self.errors) < ERRORS_MAX:
            self.errors.append(text)


def verify(node: StoppedNode, scratch: Path | None, update_bar: UpdateBar) -> IntegrityReport:
    """Check a chain from genesis on: its links, certificates, roots, indexes, logs and tallies.

    All signatures are recovered again, and all blocks are replayed into a new database. At the end, both databases must
    hold the same keys and values, apart from the words that say why a transaction failed. Tallies are recounted from
    calldata and events, without the contract's code.

    The new database takes as much space as the chain. It is created below `scratch`, or in the system's temporary
    folder if `scratch` is None. Raises CommandError if a restored chain waits to replace this one.
    """
    if (waiting := beside(node.database.path, "restored")).exists():
        raise CommandError(f"{waiting} will replace this chain: first repeat `psephos restore` without --at-next-start")
    verdict = IntegrityReport()
    counted: dict[int, Recount] = {}
    with tempfile.TemporaryDirectory(prefix="psephos-", dir=scratch) as folder, closing(LevelDB(Path(folder))) as anew:
        ledger = Ledger(anew, node.genesis, node.overrides)
        head = node.store.head_height()
        for height in range(1, head + 1):
            if not _verify_block(node, ledger, anew, height, verdict, counted):
                return verdict
            update_bar(description="executing blocks", completed=height, total=head)
        _compare_tallies(ledger, counted, verdict)
        verdict.oldest_state = oldest_state(node.database)
        if verdict.oldest_state > head:
            verdict.add_error(f"the database claims to have pruned all states, even that of its head, block {head}")
        _compare(node.database, anew, verdict, update_bar)
        if verdict.is_intact and verdict.oldest_state:
            _check_kept_states(node.database, ledger, verdict)
    return verdict


def _verify_block(
    node: StoppedNode, ledger: Ledger, anew: LevelDB, height: int, verdict: IntegrityReport, counted: dict[int, Recount]
) -> bool:
    """Check one block against its parent, and make it the head of the new database. Returns False if it is invalid."""
    try:
        encoded = node.store.encoded_block(height)
        certificate = node.store.certificate(height)
        if encoded is None or certificate is None:
            verdict.add_error(f"block {height} {'has no certificate' if encoded else 'is missing from the database'}")
            return False
        header, raws = encoded
        block = Block(decode_header(header), tuple(map(decode_transaction, raws)))
        verify_certificate(certificate, block.header, ledger.next_validators, ledger.domain)
        check_body(block)
    except (LedgerError, ValueError, TypeError) as error:
        verdict.add_error(f"block {height}: {error}")
        return False
    try:
        executed = ledger.execute(block)
        anew.write(ledger.prepare_writes(executed, certificate), synced=False)
        ledger.advance(executed)
        _count(ledger, executed, counted)
    except NeedsNewerRules as error:  # like a bug of this program, that is no fault of the database
        raise error.reason from None
    except PeerError as error:
        verdict.add_error(f"block {height}: {error}")
        return False
    verdict.blocks += 1
    verdict.transactions += len(raws)
    return True


def _count(ledger: Ledger, executed: Executed, counted: dict[int, Recount]) -> None:
    """Apply the head's ballots and changes of rolls, from calldata and events alone. Papers come from the state."""
    state = ledger.state()
    for transaction, receipt in zip(executed.block.transactions, executed.receipts, strict=True):
        if transaction.to != ELECTIONS or not receipt.event_logs:
            continue
        id_ = int.from_bytes(transaction.data[4:36], "big")
        if (election := storage.read_election(state, id_)) is None:
            raise LedgerError(f"election {id_} has events, but does not exist")
        paper = storage.read_paper(state, election)
        recount = counted.setdefault(id_, Recount(id_, paper, ledger.domain))
        recount.paper = paper
        recount.add_transaction(transaction, receipt, executed.block.header.timestamp)


def _compare_tallies(ledger: Ledger, counted: dict[int, Recount], verdict: IntegrityReport) -> None:
    state = ledger.state()
    for id_, recount in counted.items():
        election = storage.require_election(state, id_)
        sums = storage.read_sums(state, election)
        roll = storage.read_roll(state, election)
        encrypted = storage.read_encrypted(state, election) if election.is_secret else None
        checks = recount.checks(sums, encrypted, roll, storage.read_log(state, id_)[1])
        if failed := ", ".join(name for name, holds in checks.items() if not holds):
            verdict.add_error(
                f"election {id_} fails the recount ({failed}): "
                f"the contract's tally is {sums}, and its ballots add up to {recount.sums()._replace(rows=())}"
            )
        verdict.ballots += recount.log.size


def _check_kept_states(stored: LevelDB, ledger: Ledger, verdict: IntegrityReport) -> None:
    """Check that a pruned node has complete states from its oldest retained height up to the head."""
    try:
        kept_nodes(stored, ledger)
    except LedgerError as error:
        verdict.add_error(f"states from height {verdict.oldest_state} on: {error}")


def _compare(stored: LevelDB, anew: LevelDB, verdict: IntegrityReport, update_bar: UpdateBar) -> None:
    """Check that both databases have the same entries.

    Evidence of double signing is skipped, because it does not come from blocks. A pruned database lacks the trie nodes
    of old states. These missing entries are counted, but are not errors.
    """
    pruned = verdict.oldest_state > 0
    for done, (name, prefix) in enumerate(KEY_CLASSES.items()):
        update_bar(description="comparing entries", completed=done, total=len(KEY_CLASSES))
        if name in _NOT_MADE_BY_BLOCKS:
            continue
        end = bytes((prefix[0] + 1,))
        left = stored.scan(prefix, end)
        right = anew.scan(prefix, end)
        one = next(left, None)
        other = next(right, None)
        while one is not None or other is not None:
            verdict.entries += 1
            if one == other or (one and other and _without_words(*one) == _without_words(*other)):
                one = next(left, None)
                other = next(right, None)
            elif other is None or (one is not None and one[0] < other[0]):
                assert one is not None
                if one[0] not in PRUNING_KEYS:
                    verdict.add_error(f"{name}: {_describe_key(one[0])} is stored, but no block creates it")
                one = next(left, None)
            elif one is None or other[0] < one[0]:
                if pruned and name == "state":
                    verdict.forgotten += 1
                else:
                    verdict.add_error(f"{name}: {_describe_key(other[0])} is missing")
                other = next(right, None)
            else:
                verdict.add_error(f"{name}: {_describe_key(one[0])} differs from the result of replaying the blocks")
                one = next(left, None)
                other = next(right, None)
            if len(verdict.errors) >= ERRORS_MAX:
                return


def _without_words(key: bytes, value: bytes) -> tuple[bytes, bytes]:
    """An entry without the words that say why a transaction failed. Of revert data, only the selector is left.

    No rule fixes these words, and only messages use them. They differ between releases, between versions of Python, and
    even with the depth of the stack.
    """
    if key.startswith(REVERT_PREFIX):
        return key, value[:SELECTOR_BYTES]
    if key.startswith(FAILURE_PREFIX):
        return key, b""
    return key, value


def _describe_key(key: bytes) -> str:
    by_height = (keyspace.BLOCK, keyspace.CERTIFICATE, keyspace.RECEIPTS, keyspace.VALIDATORS)
    return f"height {int.from_bytes(key[1:], 'big')}" if key[:1] in by_height else f"key 0x{key[1:].hex()}"
