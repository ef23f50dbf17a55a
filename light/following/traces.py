"""Merges the validators' traces of one height (`poa_getTrace`), and says in words what they show. Pure.

Nothing here is proven: a trace is a validator's own word. It is checked for its form and size, and fills only that
validator's lane. Addresses and hashes are 0x-hex in lower case.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from statistics import median, median_low
from typing import Any, NamedTuple

from chain.finality import proposer, quorum

HEIGHTS_KEPT = 256  # final heights, besides the one in progress
EVENTS_MAX = 48  # of one validator at one height
MESSAGES = {"roundChange": "ROUND-CHANGE", "proposal": "PROPOSAL", "prepare": "PREPARE", "commit": "COMMIT"}
KINDS = (*MESSAGES, "timeout", "final")
OWN_WORD = "A trace is each validator's own word, by its own clock. Unlike a certificate, it proves nothing."
_NUMBER = re.compile("0x[0-9a-f]{1,12}")
_HASH = re.compile("0x[0-9a-f]{64}")


class Event(NamedTuple):
    """One of KINDS. `validator` sent the message, or is the node that timed out or found the block final."""

    time_ms: int
    kind: str
    round: int
    validator: str
    block_hash: str | None


class Arrival(NamedTuple):
    """A message as `receiver` noted it. `sent_ms` is None if its sender's trace does not have it."""

    receiver: str
    event: Event
    sent_ms: int | None
    completes_quorum: bool


class Wait(NamedTuple):
    """A validator has `present` of the `needed` messages of a kind, and none from those in `missing`."""

    kind: str
    round: int
    present: int
    needed: int
    missing: tuple[str, ...]


def event_view(event: Event) -> dict[str, Any]:
    """An event as JSON-RPC shows it."""
    return {
        "timeMs": hex(event.time_ms),
        "kind": event.kind,
        "round": hex(event.round),
        "validator": event.validator,
        "blockHash": event.block_hash,
    }


@dataclass(frozen=True)
class MergedTrace:
    """One height, as all validators saw it. The mappings are keyed by address.

    `names` has every validator of the height. `lanes` has the events of those that gave a trace, in Unix milliseconds.
    `shifts_ms` has what was added to the times of each lane, to make up for its clock.
    """

    height: int
    names: Mapping[str, str]
    lanes: Mapping[str, tuple[Event, ...]]
    shifts_ms: Mapping[str, int]

    @property
    def quorum(self) -> int:
        return quorum(len(self.names))

    def proposer(self, round_: int) -> str:
        """The address of a round's proposer."""
        return "0x" + proposer(sorted(bytes.fromhex(address[2:]) for address in self.names), self.height, round_).hex()

    @cached_property
    def acts(self) -> list[Event]:
        """Each validator's own acts, in the order of time: all events but the arrivals."""
        own = [event for address, lane in self.lanes.items() for event in lane if event.validator == address]
        return sorted(own, key=lambda event: event.time_ms)

    @cached_property
    def arrivals(self) -> list[Arrival]:
        """Each message that one validator has received from another."""
        sent_ms = {event[1:]: event.time_ms for event in self.acts}
        found = []
        for address, lane in self.lanes.items():
            alike: Counter[tuple[str, int, str | None]] = Counter()
            for event in lane:
                key = event.kind, event.round, None if event.kind == "roundChange" else event.block_hash
                alike[key] += 1
                if event.validator != address:
                    found.append(Arrival(address, event, sent_ms.get(event[1:]), alike[key] == self.quorum))
        return found

    @cached_property
    def proposals(self) -> dict[int, Event]:
        """The first sight of each round's PROPOSAL, by round."""
        seen = [event for lane in self.lanes.values() for event in lane if event.kind == "proposal"]
        seen.sort(key=lambda event: -event.time_ms)
        return {event.round: event for event in seen if event.validator == self.proposer(event.round)}

    @cached_property
    def finals(self) -> dict[str, Event]:
        """When each validator had the final block, the earliest first."""
        return {event.validator: event for event in self.acts if event.kind == "final"}

    @property
    def is_final(self) -> bool:
        return bool(self.finals)

    @cached_property
    def rounds(self) -> list[int]:
        """The rounds in which some validator acted, in order; round 0 in any case."""
        return sorted({0, *(event.round for event in self.acts)})

    @property
    def last_round(self) -> int:
        return self.rounds[-1]

    @cached_property
    def began_ms(self) -> int:
        """The time of the first message or timeout. A lane that only says `final` cannot be set to the same clock."""
        firsts = [lane[0] for lane in self.lanes.values() if lane]
        return min(firsts, key=lambda event: (event.kind == "final", event.time_ms)).time_ms if firsts else 0

    @property
    def duration_ms(self) -> int:
        """From `began_ms` until half of those who have the final block had it; without one, until the last act."""
        ends = list(self.finals.values()) or self.acts[-1:]
        return max(0, median_low(event.time_ms for event in ends) - self.began_ms) if ends else 0

    def wait(self, address: str) -> Wait | None:
        """The messages that a validator waits for in its newest round. None if it has the block, or gave no trace."""
        if address in self.finals or address not in self.lanes:
            return None
        lane = self.lanes[address]
        round_ = max((event.round for event in lane if event.validator == address), default=0)
        return self._wait_in_round(address, round_, [event for event in lane if event.round == round_])

    def _wait_in_round(self, address: str, round_: int, events: list[Event]) -> Wait:
        leader = self.proposer(round_)
        proposal = next((event for event in events if event.kind == "proposal" and event.validator == leader), None)
        if proposal is None:
            kind = "roundChange"
        else:
            events = [event for event in events if event.block_hash == proposal.block_hash]
            kind = (
                "commit"
                if any(event.kind == "commit" and event.validator == address for event in events)
                else "prepare"
            )
        senders = {event.validator for event in events if event.kind == kind}
        if proposal is None and (round_ == 0 or len(senders) >= self.quorum):
            return Wait("proposal", round_, 0, 1, (leader,))
        return Wait(
            kind, round_, len(senders), self.quorum, tuple(address for address in self.names if address not in senders)
        )

    def listed(self, addresses: Iterable[str], at_most: int = 7) -> str:
        """The names of these validators, as a phrase."""
        wanted = set(addresses)
        names = [name for address, name in self.names.items() if address in wanted]
        if len(names) > at_most:
            names[at_most - 1 :] = [f"{len(names) - at_most + 1} others"]
        return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:]))) or "nobody"


def merge(height: int, names: Mapping[str, str], responses: Mapping[str, object]) -> MergedTrace:
    """Merge the results of `poa_getTrace`, keyed by who gave them. A result that is not a trace counts as none.

    `names` has all validators of the height, by address. For an empty name, the address is shown.
    """
    named = [(address, name or f"{address[:8]}…{address[-4:]}") for address, name in names.items()]
    names = dict(sorted(named, key=lambda pair: (len(pair[1]), pair[1])))  # validator-9 before validator-10
    lanes = {}
    for address in names:
        try:
            lanes[address] = _parse(responses.get(address), height, address, names)
        except (KeyError, TypeError, ValueError):
            continue
    unshifted = MergedTrace(height, names, lanes, dict.fromkeys(lanes, 0))
    shifts_ms = _shifts_ms(unshifted)
    if not any(shifts_ms.values()):
        return unshifted
    shifted = {
        address: tuple(event._replace(time_ms=event.time_ms + shifts_ms[address]) for event in lane)
        for address, lane in lanes.items()
    }
    return MergedTrace(height, names, shifted, shifts_ms)


def _parse(response: Any, height: int, owner: str, names: Mapping[str, str]) -> tuple[Event, ...]:
    """Raises KeyError, TypeError or ValueError. Around a change of validators, a trace may name some others, too."""
    if response["height"] != hex(height) or len(response["events"]) > 2 * EVENTS_MAX * len(names):
        raise ValueError("a trace of another height, or too long")
    events: dict[object, Event] = {}
    counts: Counter[str] = Counter()
    time_ms = 0
    for listed in response["events"]:
        kind = listed["kind"]
        validator = listed["validator"]
        block_hash = listed["blockHash"]
        is_hex = _NUMBER.fullmatch(listed["timeMs"]) and _NUMBER.fullmatch(listed["round"])
        if not (is_hex and (block_hash is None or _HASH.fullmatch(block_hash))):
            raise ValueError("not a number, or not a hash")
        time_ms = max(time_ms, int(listed["timeMs"], 16))  # a clock may have been set back
        counts[validator] += 1
        is_known = validator in names and kind in (KINDS if validator == owner else MESSAGES)
        if is_known and counts[validator] <= EVENTS_MAX:
            event = Event(time_ms, kind, int(listed["round"], 16), validator, block_hash)
            events.setdefault(event[1:], event)
    return tuple(events.values())


def _shifts_ms(trace: MergedTrace) -> dict[str, int]:
    """The shift of each lane that brings it to the median clock. So a few Byzantine validators cannot move the others.

    Two clocks count as equal unless a message has arrived before it was sent. Then the quickest messages in both
    directions are taken to be equally quick, as NTP does (RFC 5905, section 8). But one of them may have been held
    up by a cut, so a clock is moved by at most twice of what is certain.
    """
    quickest_ms: dict[tuple[str, str], int] = {}
    for receiver, event, sent_ms, _ in trace.arrivals:
        if sent_ms is not None:
            link = (event.validator, receiver)
            took_ms = event.time_ms - sent_ms
            quickest_ms[link] = min(took_ms, quickest_ms.get(link, took_ms))

    def lags_ms(validator: str) -> Iterator[float]:
        yield 0
        for other in trace.lanes:
            there = quickest_ms.get((validator, other))
            back = quickest_ms.get((other, validator))
            certain = min(there or 0, 0) - min(back or 0, 0)
            if there is not None and back is not None:
                yield min((there - back) / 2, 2 * certain, key=abs)
            elif there is not None or back is not None:
                yield certain

    return {address: round(median(lags_ms(address))) for address in trace.lanes}


def explain(trace: MergedTrace) -> list[str]:
    """Plain sentences: what happened in each round, who waits for whom, and what is unknown. They are not escaped."""
    if not trace.lanes:
        return [
            f"No validator that answers has a trace of height {trace.height}. "
            f"Each keeps those of its last {HEIGHTS_KEPT} heights, until it is restarted."
        ]
    lines = [_explain_round(trace, round_) for round_ in trace.rounds] if trace.acts else []
    if not any(trace.lanes.values()):
        lines.append("Nothing has happened at this height yet. No timer runs until a block is due.")
    waiting: defaultdict[Wait, list[str]] = defaultdict(list)
    for address in trace.lanes:
        if wait := trace.wait(address):
            waiting[wait].append(address)
    for wait, addresses in waiting.items():
        missing = trace.listed(wait.missing)
        what = f"{MESSAGES[wait.kind]}s: {wait.present} of the {wait.needed} needed, and none from {missing}"
        what = f"the PROPOSAL of {missing}" if wait.kind == "proposal" else what
        lines.append(f"{trace.listed(addresses)} wait{'' if addresses[1:] else 's'} in round {wait.round} for {what}.")
    return lines + _explain_anomalies(trace)


def _explain_anomalies(trace: MergedTrace) -> list[str]:
    """Sentences about equivocations, forks, missing traces and wrong clocks."""
    lines = []
    said = {event[1:] for lane in trace.lanes.values() for event in lane}
    if equivocators := [step[2] for step, count in Counter(statement[:3] for statement in said).items() if count > 1]:
        lines.append(
            f"The traces say that {trace.listed(equivocators)} named different blocks at one step: an equivocation."
        )
    if len({event.block_hash for event in trace.finals.values()}) > 1:
        lines.append("The traces name different final blocks: if they are true, the chain has forked.")
    if silent := trace.names.keys() - trace.lanes.keys():
        lines.append(
            f"There is no trace from {trace.listed(silent)}. "
            "A validator gives none if it does not answer, has not come to this height, or was restarted since."
        )
    if shifts := [f"{trace.names[address]} by {ms:+,} ms" for address, ms in trace.shifts_ms.items() if ms]:
        lines.append(f"Messages seemed to arrive before they were sent, so clocks were moved: {', '.join(shifts)}.")
    return lines


def _explain_round(trace: MergedTrace, round_: int) -> str:
    def when(*events: Event) -> str:
        first = events[0].time_ms - trace.began_ms
        last = events[-1].time_ms - trace.began_ms
        return f"at {first:,} ms" if first == last else f"from {first:,} to {last:,} ms"

    def told(kind: str, verb: str) -> list[str]:
        events = [event for event in trace.acts if event.kind == kind and event.round == round_]
        who = {event.validator for event in events}
        subject = "all" if len(who) == len(trace.names) > 1 else trace.listed(who, 3)
        return [f"{subject} {verb} {when(*events)}"] if events else []

    leader = trace.names[trace.proposer(round_)]
    proposal = trace.proposals.get(round_)
    parts = told("roundChange", "sent a ROUND-CHANGE")
    if proposal is None:
        parts.append(f"no PROPOSAL of {leader} was seen")
    else:
        is_old = any(
            earlier.round < round_ and earlier.block_hash == proposal.block_hash for earlier in trace.proposals.values()
        )
        parts.append(f"{leader} proposed {'the prepared block again' if is_old else 'a block'} {when(proposal)}")
    parts += told("timeout", "had a timeout") + told("final", "had the final block")
    return f"Round {round_}: {'; '.join(parts)}."
