"""Runs attacks on a network one after the other, then together, and measures how long the network takes to recover."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from laboratory.chaos.attacks.attacker import Attackers
from laboratory.chaos.attacks.catalogue import TOGETHER
from laboratory.chaos.load import Load
from laboratory.history import BallotRequest

CONTROL_PHASE = "none"  # the name of the control phase, in which only honest clients run
CONTROL_SHARE = 0.1  # the control phase's share of the total duration
TOGETHER_SHARE = 0.2
SECONDS_MIN = 1.0  # the minimum duration of an attack, even if the run has less time left
STABLE_S = 1.0  # the network counts as recovered after this many seconds of normal service
WAIT_S_MAX = 1.0  # limit on the 99th percentile of the time until a ballot is final
RECOVERY_S_MAX = 10.0
_USUAL_SHARE = 0.5  # recovery requires at least this share of the control phase's throughput
_DECIDED = ("ok", "replaced", "refused")
_RECENT = 2_000  # how many of the latest requests the recovery check examines


@dataclass(frozen=True, slots=True)
class AttackPhase:
    """A phase with one attack, or with several at once.

    `recovery_s` is the time from the end of the attack to recovery. It is None if the network did not recover in time.
    """

    name: str
    began_s: float
    ended_s: float
    recovery_s: float | None
    sent: dict[str, int]


def ballot_latencies(requests: Iterable[BallotRequest], from_s: float, to_s: float) -> list[float]:
    """Return the sorted latencies, in seconds, of the ballots that were first sent between `from_s` and `to_s`.

    A latency ends when the client learns that the ballot is final or refused. Without such a response, it is infinite.
    """
    first: dict[bytes, float] = {}
    told: dict[bytes, float] = {}
    for request in requests:
        if request.kind == "submit":
            first.setdefault(request.record_id, request.started_s)
            if request.outcome in _DECIDED:
                told.setdefault(request.record_id, request.ended_s)
    return sorted(
        told.get(record_id, float("inf")) - started_s
        for record_id, started_s in first.items()
        if from_s <= started_s < to_s
    )


@dataclass(slots=True)
class AttackRunner:
    """Runs the attacks listed in `names` within `duration_s` seconds.

    If `alone` is set, each attack first runs by itself. In the last phase, all attacks run at once. Time spent waiting
    for the network to recover shortens the remaining attacks.
    """

    attackers: Attackers
    names: Sequence[str]
    alone: bool
    duration_s: float
    print_progress: Callable[[str], None]
    phases: list[AttackPhase] = field(default_factory=list)
    under_way: str = ""  # the name of the phase that has begun, and is not among `phases` yet

    async def run(self, load: Load) -> None:
        """Run a control phase without attacks, then the attacks. The honest clients of `load` send throughout."""
        began_s = load.now_s()
        await asyncio.sleep(max(SECONDS_MIN, self.duration_s * CONTROL_SHARE))
        self.phases.append(AttackPhase(CONTROL_PHASE, began_s, load.now_s(), 0.0, {}))
        single = self.names if self.alone else ()
        is_alone = self.alone and len(self.names) == 1
        single_until_s = began_s + self.duration_s * (1 if is_alone else 1 - TOGETHER_SHARE)
        for position, name in enumerate(single):
            share_s = (single_until_s - load.now_s()) / (len(single) - position)
            await self._run_phase(name, (name,), share_s - STABLE_S, load)
        if not is_alone:
            await self._run_phase(TOGETHER, self.names, began_s + self.duration_s - load.now_s() - STABLE_S, load)

    async def _run_phase(self, title: str, names: Sequence[str], seconds: float, load: Load) -> None:
        seconds = max(SECONDS_MIN, seconds)
        self.print_progress(f"{load.now_s():6.1f} s  {title}, for {seconds:.1f} s")
        self.under_way = title
        begun_s: list[float] = []
        sent: Counter[str] = Counter()
        attacks = (self.attackers.attack(name, seconds, lambda: begun_s.append(load.now_s())) for name in names)
        for one in await asyncio.gather(*attacks):
            sent.update(one)
        ended_s = load.now_s()
        began_s = min(begun_s, default=ended_s)
        self.phases.append(AttackPhase(title, began_s, ended_s, await self._await_recovery(load, ended_s), dict(sent)))
        self.under_way = ""

    async def _await_recovery(self, load: Load, ended_s: float) -> float | None:
        """Wait until service has been normal for STABLE_S seconds. Return the recovery time, or None on a timeout."""
        control = self.phases[0]
        waits = ballot_latencies(load.requests, control.began_s, control.ended_s)
        usual = _USUAL_SHARE * STABLE_S * len(waits) / (control.ended_s - control.began_s)
        usual_s = max([WAIT_S_MAX, *waits])
        while (now_s := load.now_s()) <= ended_s + RECOVERY_S_MAX + STABLE_S:
            answered = [
                request.outcome in _DECIDED and request.ended_s - request.started_s <= usual_s
                for request in load.requests[-_RECENT:]
                if request.kind == "submit" and request.outcome != "refused" and request.ended_s > now_s - STABLE_S
            ]
            if now_s - ended_s >= STABLE_S and all(answered) and len(answered) >= usual:
                return now_s - ended_s - STABLE_S
            await asyncio.sleep(0.05)
        return None
