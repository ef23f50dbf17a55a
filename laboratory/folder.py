"""The folder of a run (`--out`): its plan, its history and its report."""

import json
import shlex
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

from cluster.program import program
from laboratory import page, report
from laboratory.plan import Plan
from laboratory.planfile import dump_plan
from laboratory.record import InjectedFault, RunRecord, SkippedFault
from serving.disk.files import make_folder, write_atomically

PLAN = "plan.toml"
SHRUNK = "shrunk.toml"
HISTORY = "history.jsonl"
REPORT = "report.json"
PAGE = "report.html"


def begin(folder: Path, plan: Plan, source: str | None = None) -> None:
    """Write the plan before it is played, and remove the results of an earlier run. Raises OSError.

    The file `source`, from which the plan was read, stays as its author wrote it.
    """
    make_folder(folder)
    played = Path(source).resolve() if source else None
    for name in (PLAN, SHRUNK, HISTORY, REPORT, PAGE):
        if (folder / name).resolve() != played:
            (folder / name).unlink(missing_ok=True)
    if not (folder / PLAN).exists():
        write_atomically(folder / PLAN, dump_plan(plan))


def finish(folder: Path, record: RunRecord, replay: str) -> report.ReportDocument:
    """Write the history and the report, and return the content of report.json. Raises OSError.

    `replay` is the command line that plays this run again.
    """
    try:
        return _write(folder, record, replay)
    except KeyboardInterrupt:
        if not record.is_interrupted:  # the first signal must not cost the evidence
            _write(folder, record, replay)
        raise


def _write(folder: Path, record: RunRecord, replay: str) -> report.ReportDocument:
    lines = sorted(_history(record), key=lambda line: line["at_s"])
    write_atomically(folder / HISTORY, "".join(json.dumps(_plain(line)) + "\n" for line in lines))
    document = report.make(record) | {"replay": replay}
    write_atomically(folder / REPORT, json.dumps(document, indent=2) + "\n")
    write_atomically(folder / PAGE, page.render(record, document))
    return document


def command_line(*words: object) -> str:
    """`psephos WORDS`, to be pasted into a shell. A Path among the words is made absolute."""
    return f"{program()} " + shlex.join(str(word.absolute() if isinstance(word, Path) else word) for word in words)


def _fault_line(one: InjectedFault | SkippedFault, event: str, at_s: float) -> dict[str, Any]:
    line = {
        "at_s": at_s,
        "fault": one.fault.kind,
        "nodes": one.fault.nodes,
        "event": event,
        "asked_at_s": one.asked_at_s,
    }
    if one.part_of:
        line["part_of"] = one.part_of
    return line


def _history(record: RunRecord) -> Iterator[dict[str, Any]]:
    for one in record.injected:
        for event, at_s in (("begin", one.began_s), ("end", one.ended_s), ("back", one.back_s)):
            if at_s is not None:
                yield _fault_line(one, event, at_s)
    for skipped in record.skipped:
        yield _fault_line(skipped, "skipped", skipped.at_s) | {"reason": skipped.reason}
    for request in record.requests:
        yield {"at_s": request.started_s, **asdict(request)}
    for tally in record.tallies:
        yield {"at_s": tally.started_s, "kind": "tally", **asdict(tally)}
    for sighting in record.sightings:
        yield {"at_s": sighting.started_s, **asdict(sighting)}


def _plain(value: object) -> object:
    """Prepare a value for JSON: bytes become hex, and times are rounded."""
    if isinstance(value, bytes):
        return "0x" + value.hex()
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    return round(value, 4) if isinstance(value, float) else value
