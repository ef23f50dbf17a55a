"""`make bench-peers`: sends the same signed transactions to one validator, to three, and to anvil, in turns.

It also times the reads of `peer_reads.py` at one validator and at anvil.

anvil is installed from npm, at the version pinned in `bench/peers/package-lock.json`. If a run fails, the failure is
reported, and the results of the other runs are still used.
"""

import argparse
import asyncio
import contextlib
import hashlib
import shutil
import statistics
import subprocess  # nosec B404 # npm installs anvil
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import aiohttp
import httpx
import uvloop

from bench import peer_reads, tables
from chain.errors import CommandError
from chain.evm.settings import EvmSettings
from cluster.ports import free_ports
from laboratory.bench import testbed, transactions
from laboratory.bench.run import SendingPace, measure
from laboratory.bench.testbed import Testbed
from laboratory.bench.wire import RpcFailed
from node.rpc.methods.common.dev_accounts import COUNT as ACCOUNTS
from node.rpc.methods.common.dev_accounts import MNEMONIC
from psephos.helpers.output import add_json, result
from serving.process.interrupts import run_interruptibly

ROOT = Path(__file__).resolve().parents[1]
FOLDER = ROOT / "bench" / "peers"
REPORT = ROOT / "bench" / "peers.md"
MODULES = FOLDER / "node_modules"
TABLE_BEGINS = "<!-- the table: make bench-peers ARGS=--write -->"
TABLE_ENDS = "<!-- the table ends -->"
START_WITHIN_S = 60.0
POLL_S = 0.1
CLIENTS = 64
BATCH = 50
IN_FLIGHT_MAX = 10_000
MODES = ("single", "batch")
ONE = "psephos, one validator"
THREE = "psephos, three validators"
ANVIL = "anvil"
VALIDATORS = {ONE: 1, THREE: 3}
NODES = (ONE, THREE, ANVIL)
Figures = dict[str, Any]


@dataclass(slots=True)
class Comparison:
    """The results of the comparison. `runs` maps (node, mode, run number) to figures. `failures` lists the errors.

    A mode is one of MODES, or the name of one of `peer_reads.ROWS`.
    """

    runs: dict[tuple[str, str, int], Figures] = field(default_factory=dict)
    versions: dict[str, str] = field(default_factory=dict)
    signed: dict[str, set[str]] = field(default_factory=lambda: {mode: set() for mode in MODES})  # request digests
    failures: list[str] = field(default_factory=list)

    def values(self, node: str, mode: str, figure: Callable[[Figures], float]) -> list[float]:
        """Extract `figure` from each run of this node in this mode."""
        return [figure(run) for (of, in_mode, _), run in self.runs.items() if (of, in_mode) == (node, mode)]

    def ratios(self, node: str, mode: str, figure: Callable[[Figures], float]) -> list[float]:
        """This node's `figure` divided by that of anvil, for each run in which both succeeded."""
        numbers = {number for _, in_mode, number in self.runs if in_mode == mode}
        pairs = [(self.runs.get((node, mode, number)), self.runs.get((ANVIL, mode, number))) for number in numbers]
        return [figure(own) / figure(anvils) for own, anvils in pairs if own and anvils]

    def problems(self) -> list[str]:
        """A message for each reason to doubt the figures."""
        limited = {(node, mode) for (node, mode, _), run in self.runs.items() if run.get("generator_was_limit")}
        differ = any(len(digests) > 1 for digests in self.signed.values())
        return [
            *(["✗ the nodes did not get the same requests"] if differ else []),
            *(f"{node}: the load generator was the bottleneck in a {mode}-mode run" for node, mode in sorted(limited)),
            *self.failures,
        ]


def _rate(figures: Figures) -> float:
    return float(figures["per_second"])


def _cpu_us(figures: Figures) -> float:
    """The CPU time per transaction of all processes except the generator, in microseconds."""
    return float(sum(usage["us_a_record"] for name, usage in figures["processes"].items() if name != "generator"))


def _read_cpu_us(figures: Figures) -> float:
    return float(figures["cpu_us"])


def install() -> None:
    """Install the packages in package-lock.json if needed, without running their scripts. Raises CommandError."""
    npm = shutil.which("npm")
    if npm is None:
        raise CommandError("anvil needs Node.js 20 with npm")
    lock = FOLDER / "package-lock.json"
    stamp = MODULES / ".installed-lock.json"
    if not (stamp.is_file() and stamp.read_bytes() == lock.read_bytes()):
        command = [npm, "ci", "--ignore-scripts"]  # its messages must not mix with the figures of --json
        if subprocess.run(command, cwd=FOLDER, stdout=sys.stderr, check=False).returncode:  # nosec B603 # no shell
            raise CommandError("npm cannot install anvil: see its messages above")
        shutil.copyfile(lock, stamp)


@contextlib.asynccontextmanager
async def anvil() -> AsyncIterator[Testbed]:
    """Run a fresh anvil during the `with` block. Raises CommandError, OSError or TimeoutError if it does not start."""
    port = free_ports(1)
    binary = MODULES / "@foundry-rs" / "anvil-linux-amd64" / "bin" / "anvil"
    options = ["--block-time", "1", "--gas-limit", "1000000000", "--accounts", str(ACCOUNTS), "--mnemonic", MNEMONIC]
    command = [str(binary), "--port", str(port), "--chain-id", str(testbed.CHAIN_ID), "--silent", *options]
    with tempfile.TemporaryFile() as log:
        process = await asyncio.create_subprocess_exec(*command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            bed = Testbed("", {ANVIL: f"http://127.0.0.1:{port}"}, others={ANVIL: process.pid})
            async with asyncio.timeout(START_WITHIN_S):
                while not await _responds(bed):
                    if process.returncode is not None:
                        log.seek(0)
                        said = log.read().decode(errors="replace").strip()
                        raise CommandError(f"anvil ended with exit code {process.returncode}: {said[-300:]}")
                    await asyncio.sleep(POLL_S)
            yield bed
        finally:
            if process.returncode is None:
                process.kill()
            await process.wait()


async def _responds(bed: Testbed) -> bool:
    try:
        return bool(await bed.call("eth_chainId"))
    except RpcFailed:
        return False


async def run_once(found: Comparison, node: str, mode: str, number: int, count: int) -> None:
    """Measure one run on a fresh node. Raises CommandError unless every transaction was included and took effect."""
    network = anvil() if node == ANVIL else testbed.fresh_network(validators=VALIDATORS[node], has_gateway=False)
    async with network as bed:
        found.versions[node] = str(await bed.call("web3_clientVersion"))
        work = await transactions.workload(bed, mode=mode, count=count, clients=CLIENTS, batch=BATCH)
        bodies = b"".join(request.partition(b"\r\n\r\n")[2] for request in work.requests.data)
        found.signed[mode].add(hashlib.sha256(bodies).hexdigest())
        run = await measure(bed, work, SendingPace(CLIENTS, in_flight_max=IN_FLIGHT_MAX))
    if run.problems:
        raise CommandError("; ".join(run.problems)[:300])
    found.runs[node, mode, number] = run.figures


async def read_once(found: Comparison, node: str, number: int) -> None:
    """Measure each read on a fresh node. Raises CommandError, OSError, httpx.HTTPError or aiohttp.ClientError."""
    own = partial(testbed.fresh_network, validators=1, has_gateway=False, configure=peer_reads.shrink_cache)
    async with anvil() if node == ANVIL else own(evm=EvmSettings()) as bed:
        blocks = await peer_reads.fill(bed, peer_reads.BLOCKS)
        for name, read in peer_reads.READS.items():
            found.runs[node, name, number] = await peer_reads.measure(bed, blocks, read)
        found.runs[node, peer_reads.NOTIFICATION, number] = await peer_reads.measure_notifications(bed)


async def compare(found: Comparison, count: int, runs: int, save_results: Callable[[], None]) -> None:
    """Measure the nodes in turns, so that other load affects them alike. Calls `save_results` after each run."""
    for number in range(1, runs + 1):
        for mode, node in (*product(MODES, NODES), ("reads", ONE), ("reads", ANVIL)):
            print(f"{time.strftime('%H:%M:%S')} run {number} of {runs}, {mode}: {node} …", flush=True)
            try:
                if mode == "reads":
                    await read_once(found, node, number)
                else:
                    await run_once(found, node, mode, number, count)
                    print(f"  {_rate(found.runs[node, mode, number]):,.0f} transfers a second", flush=True)
            except (CommandError, OSError, httpx.HTTPError, aiohttp.ClientError) as error:
                found.failures.append(f"{node}: run {number}, {mode}: {' '.join(str(error).split())}")
                print(f"  ✗ {error}", flush=True)
            save_results()


def _median(values: list[float], form: str) -> str:
    """Format a table cell that shows the median, the minimum and the maximum."""
    if not values:
        return "–"
    middle, least, most = (format(one, form) for one in (statistics.median(values), min(values), max(values)))
    return f"**{middle}** ({least} – {most})"


def reads_table(found: Comparison) -> str:
    """The reads at one validator and at anvil, in Markdown."""
    heading = ("read", "CPU µs a call: psephos", "anvil", "÷ anvil", "calls a second: psephos", "anvil", "÷ anvil")
    lines = [tables.row(heading), "|" + "---|" * len(heading)]
    for name in peer_reads.ROWS:
        cells = [name]
        for figure, form in ((_read_cpu_us, ",.0f"), (_rate, ",.1f")):
            cells += [_median(found.values(node, name, figure), form) for node in (ONE, ANVIL)]
            cells.append(_median(found.ratios(ONE, name, figure), ".2f"))
        lines.append(tables.row(cells))
    return "\n".join(lines)


def text_of(found: Comparison, count: int, where: str) -> str:
    """Render the results as a Markdown table, followed by remarks."""
    heading = ("node", "calls", "transfers a second", "÷ anvil", "CPU µs a transfer", "÷ anvil")
    lines = [tables.row(heading), "|" + "---|" * len(heading)]
    for mode, calls in zip(MODES, ("single", f"batches of {BATCH}"), strict=True):
        for node in NODES:
            cells = [f"{node} ({found.versions.get(node, 'not run')})", calls]
            for figure in (_rate, _cpu_us):
                cells.append(_median(found.values(node, mode, figure), ",.0f"))
                cells.append("" if node == ANVIL else _median(found.ratios(node, mode, figure), ".2f"))
            lines.append(tables.row(cells))
    digests = ", ".join(f"{mode} {next(iter(found.signed[mode]), '–')[:16]}…" for mode in MODES)
    remarks = (
        f"{count:,} transfers, {CLIENTS} connections. Each cell shows the median, with the minimum and maximum in "
        "brackets. Ratios compare runs of the same turn. The CPU time is that of all processes but the load generator. "
        "A run counts only if every transfer took effect.",
        f"SHA-256 of the bytes of all requests: {digests}.",
        reads_table(found),
        where,
        "\n".join(f"- {problem}." for problem in found.problems()),
    )
    return "\n\n".join(["\n".join(lines), *remarks]).strip()


def document(found: Comparison) -> Figures:
    """Build the JSON output: each node's medians by mode, and the rate of three validators divided by anvil's."""

    def medians(node: str, figure: Callable[[Figures], float], modes: Iterable[str] = MODES) -> dict[str, float]:
        return {mode: statistics.median(values) for mode in modes if (values := found.values(node, mode, figure))}

    ratios = {mode: found.ratios(THREE, mode, _rate) for mode in MODES}
    return {
        "per_second": {node: medians(node, _rate) for node in NODES},
        "cpu_us": {node: medians(node, _cpu_us) for node in NODES},
        "psephos_ratio": {mode: statistics.median(values) for mode, values in ratios.items() if values},
        "read_cpu_us": {node: medians(node, _read_cpu_us, peer_reads.ROWS) for node in (ONE, ANVIL)},
        "failures": found.failures,
    }


def main() -> int:
    """Run the comparison. Returns exit code 0 if every run worked, else 1."""
    parser = argparse.ArgumentParser(description="send the same signed transactions to psephos and anvil")
    parser.add_argument("--count", type=int, default=20_000, help="transactions in each run (default: 20,000)")
    parser.add_argument("--runs", type=int, default=3, help="the number of runs (default: 3)")
    add_json(parser)
    parser.add_argument("--write", action="store_true", help="put the table into bench/peers.md, after each run")
    options = parser.parse_args()
    if options.count < 2 * BATCH or options.runs < 1:
        parser.error(f"--count must be at least {2 * BATCH}, and --runs at least 1")
    found = Comparison()
    where = tables.machine_line()

    def save_results() -> None:
        if options.write:
            tables.replace_between_markers(REPORT, TABLE_BEGINS, TABLE_ENDS, text_of(found, options.count, where))

    try:
        install()
    except CommandError as error:
        print(f"✗ {error}", file=sys.stderr)
        return 1
    with result(options, has_progress=True) as figures:
        uvloop.run(compare(found, options.count, options.runs, save_results))
        print("\n" + text_of(found, options.count, where))
        figures |= document(found) if options.json else {}
    return 1 if found.failures else 0


if __name__ == "__main__":
    sys.exit(run_interruptibly(main))
