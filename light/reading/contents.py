"""Ballots, changes of rolls and anchors in a stored block: read from calldata and event logs, never from the state."""

from collections.abc import Iterator
from dataclasses import dataclass

from chain.contracts import anchors
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import Outcome, read_cast_event
from chain.contracts.elections.roll import unpack_entries
from chain.errors import LedgerError
from chain.receipt import TransactionReceipt
from chain.transaction import Transaction
from light.checking.proofs import FinalBlock, receipt_at
from light.checking.records import ELECTIONS_ABI, Ballot, ballots_of

_CHANGE_ROLL = ELECTIONS_ABI.functions["changeRoll"].id


@dataclass(frozen=True, slots=True)
class BallotBatch:
    """The ballots of one transaction, and an `Outcome` byte for each.

    The accepted ballots have consecutive log indexes, starting at `first_index`.
    """

    election: int
    first_index: int
    records: list[Ballot]
    outcomes: bytes

    def accepted(self) -> Iterator[tuple[int, Ballot]]:
        """Yield each ballot that was added to the election's log, with its index there."""
        sent = zip(self.records, self.outcomes, strict=True)
        return enumerate((ballot for ballot, outcome in sent if outcome == Outcome.ACCEPTED), self.first_index)


@dataclass(frozen=True, slots=True)
class Anchored:
    """The fields of an Anchored event, in the order of the ABI."""

    batch_id: bytes
    index: int
    merkle_root: bytes
    leaf_count: int
    algorithm: str


def read_cast(transaction: Transaction, receipt: TransactionReceipt, timestamp: int) -> BallotBatch | None:
    """Return the ballots of a transaction, or None if the transaction failed or has no ballots.

    `timestamp` is the time of its block.
    Raises LedgerError if the BallotsCast event is missing or does not match the ballots.
    """
    if not receipt.succeeded:
        return None
    ballots = ballots_of(transaction.to, transaction.data, timestamp)
    event = read_cast_event(receipt)
    if not ballots and event is None:
        return None
    if event is None or len(event.outcomes) != len(ballots) or event.outcomes.count(Outcome.ACCEPTED) != event.count:
        raise LedgerError(f"transaction 0x{transaction.hash.hex()} casts ballots without a matching BallotsCast event")
    return BallotBatch(event.election, event.first_index, ballots, event.outcomes)


def accepted_ballots(block: FinalBlock, position: int, election: int) -> Iterator[tuple[int, Ballot]]:
    """Yield the log index and the ballot for each ballot that a verified block's transaction added to an election."""
    receipt, _ = receipt_at(block, position)
    event = read_cast_event(receipt)
    if event is None or event.election != election:  # check the event first: decoding the transaction costs more
        return
    if (cast := read_cast(block.transaction_at(position), receipt, block.header.timestamp)) is not None:
        yield from cast.accepted()


def read_roll_change(transaction: Transaction, receipt: TransactionReceipt) -> tuple[int, dict[bytes, int]] | None:
    """The election whose roll a transaction changed, and each key that it names with its weight now (0 if revoked).

    Some of the keys may have had that weight before. Returns None if the transaction changed no roll.
    """
    if transaction.to != ELECTIONS or transaction.data[:4] != _CHANGE_ROLL or not receipt.event_logs:
        return None
    begin, end = ELECTIONS_ABI.tail_bytes(transaction.data, 3)
    return int.from_bytes(transaction.data[4:36], "big"), dict(unpack_entries(transaction.data[begin:end]))


def read_anchored(receipt: TransactionReceipt) -> list[Anchored]:
    """The Anchored events of a transaction."""
    found = []
    for event in receipt.event_logs:
        decoded = anchors.ABI.decode_event(event)
        if decoded is not None and decoded[0] == "Anchored":
            found.append(Anchored(*decoded[1]))
    return found
