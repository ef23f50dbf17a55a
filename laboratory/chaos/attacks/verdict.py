"""Checks whether a network served its honest clients within fixed limits during each attack."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from rich.console import Console

from laboratory.chaos.attacks.attacker import START_S_MAX
from laboratory.chaos.attacks.catalogue import TOGETHER
from laboratory.chaos.attacks.runner import CONTROL_PHASE, RECOVERY_S_MAX, WAIT_S_MAX, AttackPhase, ballot_latencies
from laboratory.chaos.sampler import Usage
from laboratory.history import AnchorRequest, BallotRequest, DiskContents, Violation, count_lost
from laboratory.report import BOUND

MEMORY_MAX = 1 << 30  # limit on the resident memory of each process, in bytes
MIB = 1 << 20
LIMITS_TEXT = (
    f"99% of honest ballots are final within {WAIT_S_MAX:g} s, none is lost, each process uses less than "
    f"{MEMORY_MAX // MIB} MiB, and the network recovers within {RECOVERY_S_MAX:g} s after the attack"
)
Row = dict[str, Any]


def judge(
    phase: AttackPhase,
    requests: Sequence[BallotRequest],
    anchors: Sequence[AnchorRequest],
    usages: Sequence[Usage],
    disks: Sequence[DiskContents],
) -> Row:
    """Return the report's row for one attack phase. The row's `breaches` lists the limits that were exceeded."""
    begin_s = phase.began_s
    end_s = phase.ended_s
    waits = ballot_latencies(requests, begin_s, end_s)
    p99 = waits[int(len(waits) * 0.99)] if waits else float("inf")
    own = [request for request in requests if begin_s <= request.started_s < end_s]
    missing = count_lost(own, [one for one in anchors if begin_s <= one.started_s < end_s], disks)
    memory: dict[str, int] = defaultdict(int)
    for usage in usages:
        if begin_s <= usage.at_s <= end_s + (phase.recovery_s or 0):
            memory[usage.name] = max(memory[usage.name], usage.resident_bytes)
    breaches = _breaches(phase, p99, missing, max(memory.values(), default=0))
    is_promised = phase.name not in (CONTROL_PHASE, TOGETHER)  # we promise limits only for one attack alone
    missed = ", ".join(breaches) + ("" if is_promised or missing else " (only a goal)")
    return {
        "attack": phase.name,
        "promised": is_promised,
        "verdict": missed if breaches else "kept",
        "began_s": round(begin_s, 1),
        "seconds": round(end_s - begin_s, 1),
        "sent": phase.sent,
        "ballots": len(waits),
        "p50_ms": _ms(waits[len(waits) // 2] if waits else float("inf")),
        "p99_ms": _ms(p99),
        "goal_p99_ms": _ms(WAIT_S_MAX),
        "slowest_ms": _ms(waits[-1] if waits else float("inf")),
        "lost": missing,
        "peak_mib": {name: round(peak / MIB) for name, peak in memory.items()},
        "well_after_s": None if phase.recovery_s is None else round(phase.recovery_s, 1),
        "breaches": breaches,
    }


def _breaches(phase: AttackPhase, p99_s: float, missing: int, peak_bytes: int) -> list[str]:
    """The limits that a phase exceeded, as keys of `RULES`. `missing` counts acknowledged records on no disk."""
    breaches = []
    if phase.name != CONTROL_PHASE and not phase.sent:
        breaches.append("idle")
    elif p99_s > WAIT_S_MAX:
        breaches.append("slow")
    if missing:
        breaches.append("lost")
    if peak_bytes > MEMORY_MAX:
        breaches.append("memory")
    if phase.recovery_s is None or phase.recovery_s > RECOVERY_S_MAX:
        breaches.append("recovery")
    return breaches


def _ms(seconds: float) -> int | None:
    """Seconds as milliseconds; None for infinity, which means that no response came."""
    return None if seconds == float("inf") else round(1000 * seconds)


def violations(rows: Sequence[Row]) -> list[Violation]:
    """One violation for each limit that an attack broke alone. The history's rules find every lost record."""
    return [
        Violation(f"{BOUND}{RULES[breach]}", f"{row['attack']}: {_describe_breach(row, breach)}")
        for row in rows
        for breach in row["breaches"]
        if row["promised"]
    ]


RULES = {
    "idle": "each attacker sends at least one message",
    "slow": f"99% of honest ballots are final within {WAIT_S_MAX:g} s",
    "lost": "nothing acknowledged is lost",
    "memory": f"each process stays below {MEMORY_MAX // MIB} MiB",
    "recovery": f"the network recovers within {RECOVERY_S_MAX:g} s after each attack",
}
_REMEDIES = {
    "idle": "the attackers got too little CPU time to start: repeat the run on an idle machine",
    "slow": "repeat the attack alone on an idle machine (`--attack NAME`). If ballots are slow again, send public "
    "traffic to an observer instead of the validators, and lower the observer's `[rpc.limits]`",
    "lost": "this must never happen. Keep the data folder, and send a bug report with history.jsonl",
    "memory": "lower `[rpc.limits]` and `[mempool]` for the processes over the limit, or give them more memory",
    "recovery": "`psephos status` and the logs in DATA_DIR/logs show which process is still busy",
}


def _describe_breach(row: Row, breach: str) -> str:
    if breach == "idle":
        return f"nothing was sent within {START_S_MAX:g} s"
    if breach == "slow" and not row["ballots"]:
        return "no new ballot was sent meanwhile: all clients still waited, or --rate or --duration is too low"
    if breach == "slow":
        return f"time to finality: 99th percentile {_seconds(row['p99_ms'])}, maximum {_seconds(row['slowest_ms'])}"
    if breach == "lost":
        return f"{row['lost']} acknowledged records are missing from a disk or stored twice"
    if breach == "memory":
        return ", ".join(f"{name} {peak} MiB" for name, peak in row["peak_mib"].items() if peak > MEMORY_MAX // MIB)
    return "the network did not recover in time"


def _seconds(milliseconds: int | None) -> str:
    return "no answer" if milliseconds is None else f"{milliseconds / 1000:.2f} s"


def show(console: Console, rows: Sequence[Row]) -> None:
    """Print a table with a row for each attack, and a remedy for each broken limit."""
    if not rows:
        return
    lines = [("attack", "p50", "p99", "goal", "slowest", "lost", "peak memory", "recovery", "verdict", "sent")]
    for row in rows:
        name, peak = max(row["peak_mib"].items(), key=lambda item: item[1], default=("", 0))
        lines.append(
            (
                row["attack"],
                *(_seconds(row[name]) for name in ("p50_ms", "p99_ms", "goal_p99_ms", "slowest_ms")),
                str(row["lost"]),
                f"{peak} MiB {name}",
                "never" if row["well_after_s"] is None else f"{row['well_after_s']} s",
                row["verdict"],
                ", ".join(f"{count} {what}" for what, count in row["sent"].items()),
            )
        )
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for number, line in enumerate(lines):
        text = "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        broken = number and rows[number - 1]["breaches"] and rows[number - 1]["promised"]
        console.print(text, style="red" if broken else None, soft_wrap=True, markup=False, highlight=False)
    console.print(f"\nThe limits for each attack alone: {LIMITS_TEXT}.", soft_wrap=True)
    if rows[0]["breaches"]:
        console.print(
            "The limits were exceeded even without an attack (first row), so this machine is too busy for a valid "
            "result. Stop other programs, and repeat the run.",
            soft_wrap=True,
        )
    for breach, remedy in _REMEDIES.items():
        names = [row["attack"] for row in rows[1:] if breach in row["breaches"]]
        if names:
            console.print(f"{breach} ({', '.join(names)}): {remedy}.", soft_wrap=True, markup=False)
