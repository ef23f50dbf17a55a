"""Judges the record of a run, makes report.json of it, and shows that in a terminal."""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from rich.console import Console

from chain.finality import tolerance
from laboratory.history import ACKNOWLEDGED, FRESH_TALLIES, REFUSED_ABSENT, STORED_ONCE, TRUE_ABSENCES
from laboratory.record import Period, RunRecord
from serving.text.plural import counted

ReportDocument = dict[str, Any]

SHOWN_MAX = 20
LISTED_MAX = 1_000
OUTCOMES: Mapping[str, str] = {
    "ok": "the ballot is final, and the answer says in which block",
    "pending": "the gateway has stored the ballot, and promises to deliver it",
    "replaced": "the chain has seen the ballot, but a later one of its voter counts",
    "refused": "the ballot will not count: some voters try to vote twice, on purpose",
    "absent": "asked about a ballot, the gateway did not know it",
    "unknown": "no answer, or one that promises nothing, as when the gateway is down; the ballot may count or not",
}
RECOVERS = "the network recovers after the faults"
BOUND = "bound: "  # begins the name of each rule about an attack
WITHIN_LIMITS = "Each attack alone stays within its limits"
READS = "No gateway calls an old result fresh, or a final record unknown"  # the simulated gateways have no readers
BEHAVES = "Honest processes keep their own rules"  # for every rule that is not listed below
# Each promise, and the rules that check it: those of `history.py`, and of the simulator's invariant checker.
PROMISES: Mapping[str, tuple[str, ...]] = {
    "No acknowledged record is lost": (
        STORED_ONCE,
        "an acknowledged anchor is on each disk exactly once",
        "no answer contradicts an earlier acknowledgement",
        "each disk can be read and is consistent",
        "acknowledged is on the chain",
        "durable before shown",
    ),
    "Nothing is counted twice, or wrongly": (
        "each voter and each record counts once",
        "a voter's last ballot counts",
        "the tally matches the ballots in the log",
        "every ballot on a disk was sent by a client",
        REFUSED_ABSENT,
        "tallies never fall",
        "a reported tally matches the ballots up to its block",
        "once",
        "tally",
        "contracts",
    ),
    "The chain does not fork": ("all validators have the same chain", "agreement", "one chain, one database"),
    "The chain goes on after the faults": (RECOVERS, "liveness", "recovery", "work is done at once"),
    READS: (FRESH_TALLIES, TRUE_ABSENCES),
}


def make(record: RunRecord) -> ReportDocument:
    """The content of report.json, which docs/reference/reports.md describes."""
    plan = record.plan
    violations = [{"promise": _promise_of(one.rule), **one._asdict()} for one in record.violations]
    broken = {one["promise"] for one in violations}
    verdict, others = _verdicts(record)
    caveats = _caveats(record) if verdict == "kept" else []
    played = {one.number: one.part_of or one.fault.kind for one in record.injected if one.number is not None}
    promises = [*PROMISES, BEHAVES, *([WITHIN_LIMITS] if record.attacks else [])]
    if record.runner == "sim":
        promises.remove(READS)
    longest_s, at_s = _longest_wait(record)
    return {
        "runner": record.runner,
        "verdict": verdict,
        "caveats": caveats,
        "promises": {promise: "broken" if promise in broken else others for promise in promises},
        "violations": violations[:LISTED_MAX],
        "violations_count": len(violations),
        "beyond_tolerance": plan.is_beyond_tolerance,
        "notes": [*_beyond_tolerance(record), *record.notes, *_skipped(record), *caveats],
        "validators": len(record.validators),
        "seed": plan.seed,
        "duration_s": round(record.played_s, 3),
        "faults": dict(Counter(played.values())),
        "liars": plan.liars,
        "evidence": [one._asdict() for one in record.evidence[:LISTED_MAX]],
        "requests": len(record.requests),
        "outcomes": dict(Counter(request.outcome for request in record.requests).most_common()),
        **_latency_figures(record),
        "heights": {name: height for name, (height, _) in sorted(record.disks.items())},
        "ballots": {name: ballots for name, (_, ballots) in sorted(record.disks.items())},
        "longest_wait_for_a_block_s": round(longest_s, 2),
        "longest_wait_began_s": round(at_s, 2),
        "without_quorum_s": round(sum(end - begin for begin, end in record.without_quorum), 2),
        "settled_s": None if record.settled_s is None else round(record.settled_s, 2),
        **record.own_figures(),
    }


def _verdicts(record: RunRecord) -> tuple[str, str]:
    """The verdict on the whole run, and the one on each promise that no violation names."""
    if record.is_interrupted:
        return "broken" if record.violations else "interrupted", "not checked"
    if not record.violations:
        return "kept", "kept"
    if record.runner == "sim":
        return "broken", "open"  # the simulator stops at the first violation
    return "broken", "kept"


def _latency_figures(record: RunRecord) -> ReportDocument:
    """The report's fields on how long ballots and heights took."""
    plan = record.plan
    figures = record.traces.figures()
    confirmed = [one for one in record.requests if one.kind == "submit" and one.outcome == "ok"]
    # Heights that began after the plan's end had neither its faults nor its delays.
    last = 1 + max((one.height for one in record.heights if one.at_s <= plan.duration_s), default=0)
    final = [one for one in figures if one.round is not None and one.height <= last]
    return {
        "confirmed_ms": _spread(1000 * (one.ended_s - one.started_s) for one in confirmed),
        "final_ms": _spread(one.duration_ms for one in final),
        "messages_a_block": _spread(one.messages for one in final),
        "heights_traced": len(final),
        "heights_with_round_change": sum(bool(one.round) for one in final),
        "slowest_heights": [one._asdict() for one in record.traces.slowest()],
    }


def _promise_of(rule: str) -> str:
    listed = (promise for promise, rules in PROMISES.items() if rule in rules)
    return next(listed, WITHIN_LIMITS if rule.startswith(BOUND) else BEHAVES)


def _beyond_tolerance(record: RunRecord) -> list[str]:
    count = len(record.validators)
    byzantine = len(record.plan.liars)
    note = (
        f"This plan is beyond what the network tolerates: of {count} validators, {tolerance(count) or 'none'} may lie, "
        f"and the plan has {byzantine}. That takes {3 * byzantine + 1} validators."
    )
    return [note] if record.plan.is_beyond_tolerance else []


def _skipped(record: RunRecord) -> list[str]:
    """A sentence for each fault that did not happen, or not to all its nodes."""
    sentences: Counter[str] = Counter()
    for one in record.skipped:
        if one.asked_at_s is not None:
            whom = f" for {', '.join(one.fault.nodes)}" if one.fault.nodes else ""
            sentences[f"`{one.fault.kind}` of second {one.fault.at_s:g} was skipped{whom}: {one.reason}"] += 1
    notes = [f"{sentence} ({count} times)." if count > 1 else f"{sentence}." for sentence, count in sentences.items()]
    if unreached := sum(one.asked_at_s is None for one in record.skipped):
        notes.append(f"The run ended before the time of {counted(unreached, 'fault')}.")
    return notes


def _caveats(record: RunRecord) -> list[str]:
    """Why a run that kept every promise proves little."""
    periods = [Period(attack["began_s"], attack["began_s"] + attack["seconds"]) for attack in record.attacks[1:]]
    if record.plan.liars:
        periods.append(Period(0, record.played_s))
    for one in record.injected:
        if one.number is None:
            continue
        for name in one.fault.nodes:
            to_s = one.over_s(name, record.ended_s)
            if name.startswith("gateway") and one.ended_s is not None:
                to_s = one.ended_s  # a gateway that is back may take ballots before we see it answer
            periods.append(Period(one.began_s, to_s))
    if not periods:
        return ["No fault was played, so this run shows only how the network behaves without one."]
    answers_s = sorted(one.ended_s for one in record.requests if one.kind == "submit" and one.outcome in ACKNOWLEDGED)
    if not any(bisect_right(answers_s, from_s) < bisect_left(answers_s, to_s) for from_s, to_s in periods):
        return [
            "No ballot was acknowledged under the faults, so this run says little about what becomes of such a ballot."
        ]
    return []


def _spread(values: Iterable[float]) -> dict[str, int | None]:
    ranked = sorted(values)
    places = {"p50": len(ranked) // 2, "p99": int(len(ranked) * 0.99), "max": -1}
    return {name: round(ranked[place]) if ranked else None for name, place in places.items()}


def _longest_wait(record: RunRecord) -> tuple[float, float]:
    """The longest period in which no validator reported a new height, as (duration, start)."""
    highest = -1
    since = 0.0
    longest = (0.0, 0.0)
    for sample in record.heights:
        if sample.height > highest:
            longest = max(longest, (sample.at_s - since, since))
            highest = sample.height
            since = sample.at_s
    return max(longest, ((record.heights_until_s or record.ended_s) - since, since))


def findings(report: ReportDocument) -> list[tuple[str, str]]:
    """The figures of a report in words, each with its subject."""

    def spread(name: str) -> str:
        return "{p50:,} ms (median), {p99:,} ms (99th percentile), {max:,} ms (longest)".format(**report[name])

    found = []
    if report["confirmed_ms"]["p50"] is not None:
        found.append(("confirmed", f"from a ballot's request to the answer `ok`: {spread('confirmed_ms')}"))
    if traced := report["heights_traced"]:
        found.append(("consensus", f"from a height's first message until it is final: {spread('final_ms')}"))
        changed = report["heights_with_round_change"]
        messages = report["messages_a_block"]["p50"]
        found.append(
            ("rounds", f"{changed} of {traced} blocks needed a round change; the median took {messages} messages")
        )
    wait = "the longest wait for a block was {longest_wait_for_a_block_s} s, from second {longest_wait_began_s}"
    wait += "; there was no quorum for {without_quorum_s} s" if report["without_quorum_s"] else ""
    found.append(("blocks", wait.format(**report)))
    if report["settled_s"] is not None:
        found.append(
            ("recovery", f"all nodes had a new ballot, and none waited, {report['settled_s']} s after the end")
        )
    alike: dict[tuple[int, int], list[str]] = {}
    for name, height in report["heights"].items():
        alike.setdefault((report["ballots"][name], height), []).append(name)
    for (ballots, height), names in alike.items():
        where = f"{len(names)} nodes" if len(names) > 3 else ", ".join(names)
        found.append(("on disk", f"{where}: height {height}, ballots {ballots}"))
    for byzantine, first in {one["validator"]: one for one in reversed(report["evidence"])}.items():
        proof = "signed two different {step}s at height {height}, round {round}; {held_by} holds the evidence"
        found.append(("caught", f"{byzantine} {proof.format(**first)}"))
    if "anchors" in report:
        found.append(("also checked", "{anchors} anchors, and {tallies_read} readings of the tally".format(**report)))
    for name, usage in report.get("usage", {}).items():
        (before, after) = usage["resident_mib"]
        (few, many) = usage["descriptors"]
        found.append((name, f"started {usage['lives']}×; {before} → {after} MiB of memory, {few} → {many} open files"))
    return found


def show(console: Console, report: ReportDocument, folder: Path) -> None:
    """Print the figures and the verdict of a run."""

    def say(text: str = "", style: str | None = None) -> None:
        console.print(text, style=style, soft_wrap=True, markup=False)

    say()
    responses = [(f"{count} {outcome}", OUTCOMES[outcome]) for outcome, count in report["outcomes"].items()]
    rows = [("requests", f"{report['requests']} about ballots, with these answers:"), *responses, *findings(report)]
    rows += [("note", note) for note in report["notes"] if note not in report["caveats"]]
    rows += [("report", str(folder / "report.html")), ("play again", report["replay"])]
    for subject, text in rows:
        say(f"  {subject:>12}  {text}")
    say()
    for violation in report["violations"][:SHOWN_MAX]:
        say(f"✗ {violation['rule']}: {violation['detail']}", "red")
    if (more := report["violations_count"] - SHOWN_MAX) > 0:
        say(f"… and {more} more in report.json", "red")
    if broken := _promises_that_are("broken", report):
        say(f"BROKEN: {broken}", "bold red")
        if kept := _promises_that_are("kept", report):  # so that a slow run does not look like a loss of records
            say(f"Kept: {kept}", "green")
    elif report["verdict"] == "interrupted":
        say("INTERRUPTED: no violation was seen until then", "bold yellow")
    else:
        say("KEPT: all promises hold for every request and every disk", "bold green")
    if unchecked := _promises_that_are("not checked", report):
        say(f"Not checked: {unchecked}", "yellow")
    for caveat in report["caveats"]:
        say(f"Note: {caveat}", "yellow")


def _promises_that_are(verdict: str, report: ReportDocument) -> str:
    return ", ".join(f"“{promise}”" for promise, found in report["promises"].items() if found == verdict)
