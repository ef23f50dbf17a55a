"""`python -m bench overload`: offers a gateway 0.5 to 4 times its capacity, and measures how much of it is useful."""

import io
from functools import partial
from typing import Any

from rich.console import Console
from rich.table import Table

from laboratory.bench.chart import COLOURS, require_library
from laboratory.bench.impatient import OPEN_MAX, OVERLOADED
from laboratory.bench.overload import FULL, KINDS, Figures, Watched, goals, measure_capacity, watch
from laboratory.bench.run import reserve_files
from laboratory.bench.testbed import Testbed
from laboratory.chaos.attacks.target import random_source_address

FACTORS = (0.5, 1, 2, 4)
SECONDS = 20.0
CAPACITY_SHARE = 0.4  # of `seconds`


async def run(bed: Testbed, *, kind: str, seconds: float, keeps: bool) -> tuple[dict[str, Any], list[str]]:
    """Return the figures, and a sentence for each acknowledged ballot that was not counted. Raises CommandError."""
    reserve_files(OPEN_MAX)
    network, table = bed.own
    (process,) = network.of_kind("gateway")
    metrics_url = table.places(process)["metrics"] or ""
    gateway = Watched(bed.gateway_url, bed.pids()[process.name], metrics_url, random_source_address())
    capacity = await measure_capacity(gateway, kind, seconds * CAPACITY_SHARE, keeps=keeps)
    steps = []
    problems = []
    for factor in FACTORS:
        election = await gateway.new_election(is_secret=kind.startswith("secret"))
        load = gateway.caller(keeps=keeps)
        per_s = factor * capacity["per_second"] / KINDS[kind][0]
        before = await _logged(bed, kind, election)
        offer = partial(load.offer, gateway.requests(kind, election, "load"), per_s, seconds)
        step = await watch(gateway, kind, election, load, seconds, offer)
        steps.append(step | {"factor": factor, "offered": step["requests"] * KINDS[kind][0] / seconds})
        if (logged := await _logged(bed, kind, election) - before) < load.records:
            problems.append(f"at {factor:g} times the capacity, {load.records} were acknowledged, and {logged} logged")
    return {"kind": kind, "keeps": keeps, "capacity": capacity, "steps": steps, "checked": False}, problems


async def _logged(bed: Testbed, kind: str, election: int) -> int:
    """The size of the log that takes the load's records, at the validator that is furthest."""
    name = "anchors" if kind == "anchors" else hex(election)
    return max([int((await bed.call("poa_getLog", name, at=one) or {"size": "0"})["size"], 16) for one in bed.rpc_urls])


def show(console: Console, median: Figures) -> None:
    """Print the figures of each step, and the goals for the last."""
    capacity = median["capacity"]
    console.print(
        f"\noverload, {median['kind']}: the capacity is {capacity['per_second']:,.0f} records a second, "
        f"and {capacity['per_cpu_second']:,.0f} for each second of the gateway's CPU time"
    )
    table = Table("load", "offered/s", "useful/s", "per CPU s", "answered", OVERLOADED, FULL, "backlog", box=None)
    for step in median["steps"]:
        table.add_row(
            f"{step['factor']:g}",
            *(f"{step[name]:,.0f}" for name in ("offered", "per_second", "per_cpu_second")),
            f"{step['answered']:.1%}",
            *(f"{step['outcomes'].get(code, 0):,.0f}" for code in (OVERLOADED, FULL)),
            f"{step['backlog']:,.0f}",
        )
    console.print(table)
    for words, found, is_met in goals(median["steps"][-1], capacity):
        console.print(f"  {'✓' if is_met else '✗'} {words}: {found}", markup=False, soft_wrap=True)


def plot(figures: Figures) -> bytes:
    """Plot useful against offered work as a PNG."""
    require_library()
    from matplotlib.figure import Figure

    capacity = figures["capacity"]
    steps = figures["steps"]
    offered = [0, *(step["offered"] / capacity["per_second"] for step in steps)]
    figure = Figure(figsize=(7.2, 4.0), layout="constrained")
    axes = figure.subplots()
    axes.plot([0, 1, max(*offered, 1)], [0, 1, 1], color="grey", linestyle=":", label="the capacity")
    axes.plot(
        offered,
        [0, *(step["per_second"] / capacity["per_second"] for step in steps)],
        "o-",
        color=COLOURS[0],
        label="by the clock",
    )
    by_cpu = [step["per_cpu_second"] / capacity["per_cpu_second"] for step in steps]
    axes.plot(offered[1:], by_cpu, "s--", color=COLOURS[1], label="for each second of the gateway's CPU time")
    axes.set_title(f"{figures['kind']}: the capacity is {capacity['per_second']:,.0f} records a second")
    axes.set(xlabel="offered / capacity", ylabel="acknowledged within 2 s / capacity", xlim=0, ylim=0)
    axes.grid(alpha=0.3)
    axes.legend(loc="lower right")
    written = io.BytesIO()
    figure.savefig(written, format="png", dpi=100)
    return written.getvalue()
