"""Warns operators before an election's grace period ends, while they can still bring a gateway back.

A gateway that is down cannot raise an alarm. So it names its deadlines when it stops, and the other gateways report it
while an election waits for it. A gateway that runs but cannot deliver reports itself. That goes by the clock, since
without a quorum no block shows the end. Nothing here asks a validator.

A deadline is the earliest time at which the remaining steps of the grace can have been counted. A halt of the chain
moves it later. But a gateway that is cut off cannot tell whether the chain has halted, so it never promises that time.
"""

import heapq
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from chain.contracts.elections.storage import Countdown, Election
from chain.election.state import ElectionState
from gateway.elections.endings import Awaited
from gateway.elections.registry import Elections
from gateway.messages.timestamps import format_time
from serving.monitoring.conditions import Code, Condition
from serving.text.plural import counted

NAMED_MAX = 16  # of gateways or elections, only the most urgent are named: organisers can create any number of both


class OverdueGateway(NamedTuple):
    """A gateway, and the most urgent election that waits for it. `deadline` is a Unix time."""

    deadline: int
    election: int
    address: str  # 0x-hex
    is_own: bool = False  # whether it is the gateway that reports this
    after_halt_s: int = 0  # how much of the grace a halt of the chain would leave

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
        if self.after_halt_s:
            message += (
                ". If the chain itself has halted, this deadline does not apply: the grace then waits, and "
                f"{self.after_halt_s} s of it are left when blocks return"
            )
        return Condition(Code.DELIVERY_OVERDUE, message, f"from {self.address}")


def find_overdue(awaited: Mapping[int, Awaited], own: bytes, now_s: float, usual_s: float) -> list[OverdueGateway]:
    """The gateways but `own` for which an election has waited unusually long at the Unix time `now_s`."""
    urgent: dict[bytes, OverdueGateway] = {}
    for waiting in awaited.values():
        election = waiting.election
        if _is_overdue(election, now_s, usual_s):
            for address in waiting.gateways:
                found = _overdue_gateway(address, election, waiting.countdown)
                urgent[address] = min(found, urgent.get(address, found))
    urgent.pop(own, None)
    return heapq.nsmallest(NAMED_MAX, urgent.values())


def find_own_overdue(
    undelivered: Iterable[Election], awaited: Mapping[int, Awaited], own: bytes, now_s: float, usual_s: float
) -> list[OverdueGateway]:
    """The gateway `own`, if one of the elections whose delivery it has not finished has waited unusually long."""
    overdue = (election for election in undelivered if _is_overdue(election, now_s, usual_s))
    found = (_overdue_gateway(own, election, _countdown(election, awaited), is_own=True) for election in overdue)
    return heapq.nsmallest(1, found)


def _overdue_gateway(address: bytes, election: Election, countdown: Countdown, is_own: bool = False) -> OverdueGateway:
    deadline = _deadline(election, countdown)
    after_halt_s = deadline - countdown.next_step_at(election)
    return OverdueGateway(deadline, election.id, "0x" + address.hex(), is_own, after_halt_s)


def _is_overdue(election: Election, now_s: float, usual_s: float) -> bool:
    """True from `usual_s` seconds after the end of voting until the grace is over, but for at least half of it."""
    overdue_at = election.closes_at + min(usual_s, election.delivery_grace_s / 2)
    return bool(election.closes_at) and overdue_at <= now_s and election.state_at(now_s) is ElectionState.DELIVERING


def describe_pending(
    records_count: int, ballots: Mapping[int, int], elections: Elections, awaited: Mapping[int, Awaited]
) -> str:
    """Say what a gateway that stops leaves in its journal. `ballots` counts the pending ballots by election."""
    parts: list[tuple[float, str]] = []
    for id_, count in ballots.items():
        deadline = float("inf")
        if (known := elections.known(id_)) is None:
            when = "not known to this gateway yet"
        elif known.stored.closes_at:
            deadline = _deadline(known.stored, _countdown(known.stored, awaited))
            when = f"{format_time(deadline)}, which is {deadline - known.stored.closes_at} s after its end"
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


def _countdown(election: Election, awaited: Mapping[int, Awaited]) -> Countdown:
    """The steps that this gateway has seen."""
    return awaited[election.id].countdown if election.id in awaited else Countdown()


def _deadline(election: Election, countdown: Countdown) -> int:
    later_steps = election.grace_steps - countdown.steps - 1
    return countdown.next_step_at(election) + later_steps * election.step_s
