"""Says whether a closed election may lack votes that a gateway had accepted.

A gateway accepts a vote as soon as it is in its journal, and delivers it to the chain later. So when voting ends, the
election waits until every gateway has said `delivered`, but at most for its grace period. Either way it is then closed,
and its tally is equally well proven. Only the way in which the wait ended tells whether votes may be missing.
"""

from typing import Literal

from chain.contracts.elections.storage import Election, Flag
from chain.election.definition import Definition
from chain.election.state import ElectionState

DeliveryOutcome = Literal["complete", "timed-out"]

# Nobody knows whether the silent gateway held any vote, so this must not say that votes were lost.
TIMEOUT_WARNING = "Delivery timed out: votes may be missing."
TIMEOUT_REASON = "The election closed before every gateway had confirmed that it had delivered its votes."


def delivery_outcome(election: Election, definition: Definition, state: ElectionState) -> DeliveryOutcome | None:
    """How the delivery of an election's ballots ended; None unless the election is closed.

    `state` is the election's state at a result's block. `election` must have been read at that block or a later one.

    This uses only values that never change once an election is closed. In particular it ignores who is a gateway or a
    client now: otherwise, voting a dead gateway out would take the warning off an old result.
    """
    if state is not ElectionState.CLOSED:
        return None
    # If all named registrars were clients, the contract has stored a grace of 0 in place of the definition's. If the
    # organiser chose 0, too, then nothing on the chain records that they were, and the cautious answer stands.
    had_only_clients = election.delivery_grace_s == 0 and definition.delivery_grace_s > 0
    return "complete" if Flag.DELIVERED in election.flags or had_only_clients else "timed-out"
