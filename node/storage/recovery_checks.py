"""Keeps a node from going on with a chain or a sign guard that a recovery point rules out, and says what to do."""

from pathlib import Path
from typing import NamedTuple

from chain.block import Header
from chain.domain import RecoveryPoint
from chain.errors import OperatorError
from node.consensus.guard import GuardState
from node.storage.ledger import Ledger
from serving.text.shell import shell_word

MANUAL = "docs/guides/lost-blocks.md"


class Loss(NamedTuple):
    """A block that a recovery point rules out."""

    header: Header
    point: RecoveryPoint

    def __str__(self) -> str:
        return (
            f"block {self.header.number} of timestamp {self.header.timestamp}, "
            f"which the recovery point ({self.point}) declares lost"
        )


def find_loss(ledger: Ledger) -> Loss | None:
    """The first lost block of a chain, if any. Timestamps never fall, so it can only stand right above a point."""
    for point in ledger.domain.recoveries:
        header = ledger.header(point.height + 1) if point.height < ledger.head.number else None
        if header is not None and ledger.domain.lost_by(header.number, header.timestamp):
            return Loss(header, point)
    return None


def refuse_lost_chain(ledger: Ledger, data: Path, genesis_file: Path) -> None:
    """Raise OperatorError if the chain, which is stored in the folder `data`, has a lost block."""
    if (loss := find_loss(ledger)) is not None:
        raise OperatorError(
            f"{data} has {loss}. Nothing was changed. Either the point is wrong, or this chain is the lost one. "
            f"If the other validators have this block, the point is wrong: take it out of {genesis_file} and of every "
            f"other copy. If not, move {data} and the sign guard away, and start again: the node fetches the "
            f"recovered chain ({MANUAL})"
        )


def refuse_lost_guard(guard: GuardState, path: Path) -> None:
    """Raise OperatorError if the guard, stored at `path`, holds a lost block: nobody would accept its ROUND-CHANGEs."""
    if guard.prepared is None:
        return
    header = guard.prepared.block.header
    if (point := guard.domain.lost_by(header.number, header.timestamp)) is not None:
        raise OperatorError(
            f"the sign guard {path} holds {Loss(header, point)}. Move the guard away, and run "
            f"`psephos guard resume {shell_word(path.parent)} --above {point.height} --yes` ({MANUAL})"
        )
