"""Makes report.html: one file, which runs no script and loads nothing."""

import re
from collections.abc import Iterable, Iterator, Sequence
from html import escape
from importlib.resources import files

from chain.finality import quorum
from laboratory import timeline
from laboratory.planfile import dump_plan
from laboratory.record import RunRecord
from laboratory.report import OUTCOMES, SHOWN_MAX, ReportDocument, findings
from light.following.traces import OWN_WORD, explain
from portal import diagram

_VERDICTS = {
    "kept": ("✓", "kept"),
    "broken": ("✗", "broken"),
    "open": ("–", "open"),
    "not checked": ("–", "not checked"),
}
_PENDING = (
    "A `pending` dot does not mean that there was no quorum. The gateway answers so whenever a ballot is not final "
    "within the time that its client offers to wait. In a run with faults, half of the requests offer none "
    "(`Prefer: wait=0`), and get `pending` at once, even from a sound network."
)
_REPEATED = "A `repeated` dot is an `ok` for a ballot that had been sent before, and may long have been final."


def render(record: RunRecord, report: ReportDocument) -> str:
    """The page for a record and its report. It has the style of the gateway's pages."""
    broken = list(report["promises"].values()).count("broken")
    title = ("Every promise was kept", "A promise was broken", f"{broken} promises were broken")[min(broken, 2)]
    if report["verdict"] == "interrupted":
        title = "The run was interrupted"
    caveats = "".join(f'<p class="finding">{_words(caveat)}</p>' for caveat in report["caveats"])
    sheets = (files("portal") / "static/lib/base.css", files("laboratory") / "page.css")
    count = len(record.validators)
    plan = record.plan
    setting = [
        f"{count} {'simulated' if record.runner == 'sim' else 'real'} validator{'s' * (count > 1)}",
        f"a quorum is {quorum(count)}",
        *([f"links of {plan.delay_ms:g} ms"] if plan.delay_ms else []),
        f"{report['duration_s']:g} s",
        f"seed {report['seed']}",
    ]
    sections = [
        _promises(report),
        _course(record),
        _attacks(report),
        _heights(record),
        _counts(report),
        _plan(record, report),
    ]
    body = "\n".join(f"<section>{content}</section>" for parts in sections if (content := "\n".join(parts)))
    return f"""<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>{title} · psephos {record.runner}</title>
<style>{"".join(sheet.read_text(encoding="utf-8") for sheet in sheets)}</style></head>
<body><main><header><p class="aside"><b>psephos {record.runner}</b> · {" · ".join(setting)}</p>
<h1 class="{report["verdict"]}">{title}</h1>{caveats}</header>
{body}
</main></body></html>
"""


def _words(text: object) -> str:
    """Escaped text, with code where it has backquotes."""
    return re.sub("`([^`]*)`", r"<code>\1</code>", escape(str(text)))


def _table(heads: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    head = "".join(f"<th>{_words(cell)}</th>" for cell in heads)
    body = "".join("<tr>" + "".join(f"<td>{_words(cell)}</td>" for cell in row) + "</tr>" for row in rows)
    return f'<div class="wide" tabindex="0"><table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table></div>'


def _promises(report: ReportDocument) -> Iterator[str]:
    yield '<ul class="promises" aria-label="Promises">'
    for promise, verdict in report["promises"].items():
        sign, word = _VERDICTS[verdict]
        yield f'<li class="{verdict.replace(" ", "-")}"><b>{sign} {word}</b> {promise}</li>'
    yield "</ul>"
    for one in report["violations"][:SHOWN_MAX]:
        yield f'<p class="finding broken"><b>{_words(one["rule"])}:</b> {_words(one["detail"])}</p>'
    if report["violations_count"] > SHOWN_MAX:
        yield f"<p>… and {report['violations_count'] - SHOWN_MAX:,} more; see report.json.</p>"
    for subject, text in findings(report):
        if subject == "caught":
            yield f'<p class="finding"><b>Caught:</b> {_words(text)}.</p>'
    yield from (f'<p class="aside">{_words(note)}</p>' for note in report["notes"] if note not in report["caveats"])


def _course(record: RunRecord) -> Iterator[str]:
    def second(at_s: float | None) -> str:
        return "" if at_s is None else f"{at_s:.2f}\u00a0s"

    yield f'<h2>What happened</h2><div class="wide" tabindex="0">{timeline.draw(record)}</div>'
    dots = timeline.dots(record)
    if dots:
        yield '<p class="aside">A dot stands where its request was sent; its answer came so much later.</p>'
    for name, explanation in (("pending", _PENDING), ("repeated", _REPEATED)):
        if name in dots:
            yield f'<p class="aside">{_words(explanation)}</p>'
    if record.injected:
        yield """<p class="aside">Lines that agree hide each other. A bar is pale until its process answers again.
A chain that stalls while it has no quorum breaks no promise.</p>"""
        rows = [
            (
                f"`{one.fault.kind}`" + (f", part of `{one.part_of}`" if one.part_of else ""),
                ", ".join(f"`{name}`" for name in one.fault.nodes),
                *map(second, (one.asked_at_s, one.began_s, one.ended_s, one.back_s)),
                one.kind.meaning,
            )
            for one in record.injected
        ]
        table = _table(("fault", "of", "ordered", "began", "ended", "answers again", "which means"), rows)
        yield (
            table
            if len(rows) <= 6
            else f"<details><summary>All {len(rows)} effects of the faults</summary>{table}</details>"
        )


def _attacks(report: ReportDocument) -> Iterator[str]:
    def shown(value: float | None, unit: str) -> str:
        return "never" if value is None else f"{value:,} {unit}"

    if attacks := report.get("attacks"):
        yield """<h2>Attacks</h2><p class="aside">How long honest ballots took to be final. <code>none</code> is the
time before any attack. <code>together</code> is all at once: it has the same goal, but nothing is promised.</p>"""
        rows = [
            (
                f"`{one['attack']}`",
                *(shown(one[name], "ms") for name in ("p50_ms", "p99_ms")),
                "none" if one["goal_p99_ms"] is None else shown(one["goal_p99_ms"], "ms"),
                one["lost"],
                shown(max(one["peak_mib"].values(), default=0), "MiB"),
                shown(one["well_after_s"], "s"),
                one["verdict"],
            )
            for one in attacks
        ]
        heads = ("median", "99th percentile", "its goal", "records lost", "largest process", "well again after")
        yield _table(("attack", *heads, "verdict"), rows)
        if goals := attacks[-1].get("goals"):
            yield _table(("goal", "found", "verdict"), [(*one[:2], "kept" if one[2] else "missed") for one in goals])


def _heights(record: RunRecord) -> Iterator[str]:
    shown = record.traces.shown()
    yield f'<h2>Inside consensus</h2><p class="aside">{OWN_WORD if shown else "No validator gave a trace."}</p>'
    for why, trace in shown:
        at_s = next((one.at_s for one in record.heights if one.height >= trace.height), record.ended_s)
        end = f"final after {trace.duration_ms:,} ms, at second {at_s:.1f}" if trace.is_final else "never final"
        yield f'<figure><h3>Height {trace.height}: {_words(why)} <span class="aside">{end}</span></h3>'
        yield f'<div class="wide" tabindex="0">{diagram.draw(trace)}</div><figcaption>'
        yield from (f"<p>{_words(sentence)}</p>" for sentence in explain(trace))
        yield "</figcaption></figure>"


def _counts(report: ReportDocument) -> Iterator[str]:
    yield f"<h2>In figures</h2><p>Requests that sent a ballot, or asked about one: {report['requests']:,}.</p>"
    rows = [(f"`{outcome}`", f"{count:,}", OUTCOMES[outcome]) for outcome, count in report["outcomes"].items()]
    yield _table(("answer", "requests", "which means"), rows)
    yield _table(("about", "measured"), findings(report))


def _plan(record: RunRecord, report: ReportDocument) -> Iterator[str]:
    yield "<h2>The plan</h2><p>This command plays it again, with the same seed and options:</p>"
    yield f'<pre tabindex="0"><code>{escape(report["replay"])}</code></pre>'
    yield f'<pre tabindex="0">{escape(dump_plan(record.plan))}</pre>'
