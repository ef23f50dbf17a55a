"""Warns operators before an election's grace period ends, while they can still bring a gateway back.

A gateway that is down cannot raise an alarm. So it names its deadlines when it stops, and the other gateways report it
while an election waits for it. A gateway that runs but cannot deliver reports itself. That goes by the clock, since
without a quorum no block shows the end. Nothing here asks a validator.
"""

import heapq
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from chain.contracts.elections.storage import Election
from gateway.elections.endings import Awaited
from gateway.elections.registry import Elections
from gateway.messages.timestamps import format_time
from serving.monitoring.conditions import Code, Condition
from serving.text.plural import counted

NAMED_MAX = 16  # of gateways or elections, only the most urgent are named: organisers can create any number of both


class OverdueGateway(NamedTuple):
    """A gateway, and the most urgent election that waits for it. That times out at the Unix time `deadline`."""

    deadline: int
    election: int
    address: str  # 0x-hex
    is_own: bool = False  # whether it is the gateway that reports this

    def left_s(self, now_s: float) -> int:
        """The seconds from the Unix time `now_s` to the deadline; 0 once it has passed."""
        return max(0, int(self.deadline - now_s))

    def condition(self, now_s: float) -> Condition:
        """The warning at the Unix time `now_s`."""
        in_time = f"within {self.left_s(now_s)} s, by {format_time(self.deadline)}"
        if self.is_own:
            message = (
                f"election {self.election} has ended, and this gateway has not finished its delivery: restore the "
                f"quorum, or what else holds this gateway up, {in_time}. After that, its pending votes are rejected"
            )
        else:
            message = (
                f"election {self.election} waits for gateway {self.address}: unless it delivers {in_time}, the result "
                "will say that votes may be missing. If it is down, start it with its journal. If it runs, see its "
                "`/ready`: with `journal-loss`, it lets the election time out on purpose. Removing the gateway gives "
                "up its votes, and the result still says `complete`"
            )
        return Condition(Code.DELIVERY_OVERDUE, message, f"from {self.address}")


def find_overdue(awaited: Mapping[int, Awaited], own: bytes, now_s: float, usual_s: float) -> list[OverdueGateway]:
    """The gateways but `own` for which an election has waited unusually long at the Unix time `now_s`."""
    urgent: dict[bytes, OverdueGateway] = {}
    for waiting in awaited.values():
        election = waiting.election
        if _is_overdue(election, now_s, usual_s):
            for address in waiting.gateways:
                found = OverdueGateway(_deadline(election), election.id, "0x" + address.hex())
                urgent[address] = min(found, urgent.get(address, found))
    urgent.pop(own, None)
    return heapq.nsmallest(NAMED_MAX, urgent.values())


def find_own_overdue(undelivered: Iterable[Election], own: bytes, now_s: float, usual_s: float) -> list[OverdueGateway]:
    """The gateway `own`, if one of the elections whose delivery it has not finished has waited unusually long."""
    overdue = (election for election in undelivered if _is_overdue(election, now_s, usual_s))
    found = (OverdueGateway(_deadline(election), election.id, "0x" + own.hex(), is_own=True) for election in overdue)
    return heapq.nsmallest(1, found)


def _is_overdue(election: Election, now_s: float, usual_s: float) -> bool:
    """True from `usual_s` seconds after the end of voting until the deadline, but for at least half of the grace."""
    overdue_at = election.closes_at + min(usual_s, election.delivery_grace_s / 2)
    return bool(election.closes_at) and overdue_at <= now_s < _deadline(election)


def describe_pending(records_count: int, ballots: Mapping[int, int], elections: Elections) -> str:
    """Say what a gateway that stops leaves in its journal. `ballots` counts the pending ballots by election."""
    parts: list[tuple[float, str]] = []
    for id_, count in ballots.items():
        deadline = float("inf")
        if (known := elections.known(id_)) is None:
            when = "not known to this gateway yet"
        elif known.stored.closes_at:
            deadline = _deadline(known.stored)
            when = f"{format_time(deadline)}, which is {known.stored.delivery_grace_s} s after its end"
        else:
            when = f"{known.stored.delivery_grace_s} s after it is closed"
        parts.append((deadline, f"The deadline for {counted(count, 'ballot')} of election {id_} is {when}."))
    pending = counted(records_count, "pending record")
    sentences = [f"stopping with {pending}: start this gateway again with its journal."]
    sentences += [sentence for _, sentence in heapq.nsmallest(NAMED_MAX, parts)]
    if len(parts) > NAMED_MAX:
        sentences.append("`psephos journal verify` lists the other elections.")
    sentences.append("Closing an election early moves its deadline forward." if parts else "None of them is a ballot.")
    return " ".join(sentences)


def _deadline(election: Election) -> int:
    return election.closes_at + election.delivery_grace_s
