"""`python -m bench age`: measures what must not depend on a network's age, on a new network and then on an old one."""

import asyncio
import resource
import shutil
import statistics
import sys
import time
import uuid
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

import httpx
from prometheus_client.parser import text_string_to_metric_families
from rich.console import Console
from rich.table import Table

from bench.ageing import REGISTRAR, AddedBlocks, add_blocks, signed_call
from chain.contracts.addresses import ANCHORS
from chain.contracts.elections.storage import ABI
from chain.errors import CommandError
from cluster.fault_injection import LinkFault
from cluster.network import Process
from cluster.probe import wait_for_start
from laboratory.bench import machine, secretvotes, transactions, votes
from laboratory.bench.generator import OVERLOADED
from laboratory.bench.run import SendingPace, measure
from laboratory.bench.testbed import CHAIN_ID, Testbed, is_ready
from laboratory.bench.wire import RpcFailed

BLOCKS = 125_000
ELECTIONS = 10_000
ELECTIONS_MAX = 40_000  # a twentieth of them is closed by one batch of calls
# a new network has just enough for every figure
NEW_BLOCKS = 1_000
NEW_ELECTIONS = 20
EMPTY_BLOCKS_A_YEAR = 365 * 24 * 60
BALLOTS = 20
ASKED = 15  # a quick request is repeated this often, for its median
IDLE_S = 10.0
LANES = 8
# between these, one for each election that is added
SECRET_BALLOTS_MIN = 100
SECRET_BALLOTS_MAX = 1_000
SECRET_CLIENTS = 200
DELAY_MS = 100  # in each direction
STEP_WITHIN_S = 1_800.0
POLL_S = 0.05
KEEP_STATES = "PSEPHOS_NODE_CHAIN__KEEP_STATES"

Figures = dict[str, float]


class Row(NamedTuple):
    """A line of the table. `is_met` takes the figure of the new network, and then that of the old one."""

    name: str
    what: str
    goal: str = ""
    is_met: Callable[[float, float], bool] | None = None


def _at_most(name: str, what: str, bound: float) -> Row:
    return Row(name, what, f"≤ {bound:g}", lambda _new, old: old <= bound)


def _at_most_twice(name: str, what: str) -> Row:
    return Row(name, what, "≤ 2 × new", lambda new, old: old <= 2 * new)


ROWS = (
    Row("blocks", "blocks"),
    Row("elections", "elections"),
    _at_most("idle_gb_a_year", "disk of an idle node, GB a year", 0.5),
    _at_most_twice("start_s", "a validator's start, s"),
    _at_most("verify_s", f"verify-blockchain of {BALLOTS} new ballots, s", 1),
    Row("logs_ms", "eth_getLogs of one address from block 0, ms"),
    _at_most_twice("results_ms", "results, after all elections were seen, ms"),
    _at_most("gateway_kb_a_second", "writes of an idle gateway, KB a second", 10),
    Row("trustee_percent", "an idle trustee, % of a core", "≤ new + 2", lambda new, old: old <= new + 2),
    Row("closed", "secret elections that close together"),
    _at_most("counted_s", "  until all are counted, s", 60),
    Row("inspect_ms_a_block", "inspect --verify, CPU ms a block"),
    Row("catch_up_ms_a_block", "a wiped validator catches up, CPU ms a block"),
    _at_most("catch_up_ratio", "  ÷ inspect --verify", 1.5),
    Row("blocks_a_sync", "  blocks for each sync", "≥ 50", lambda _new, old: old >= 50),
    Row("backup_s", "backup of a running validator, s"),
    _at_most("restore_s", "restore, until the validator signs again, s", 60),
    Row("pruned_receipt_ms", "a receipt, all validators pruned, ms"),
    Row("secret_ballots", "ballots of a secret election"),
    Row("near_a_second", "  a second"),
    Row("far_a_second", f"  a second, with {DELAY_MS} ms between validators"),
    Row("far_ratio", "  ÷ the rate without the delay", "≥ 0.5", lambda _new, old: old >= 0.5),
    _at_most("record_ms_a_ballot", "election verify, without its start, CPU ms a ballot", 2.2),
    _at_most("record_mib", "  peak memory, MiB", 300),
)


class _Trial:
    """Takes the figures of one network. Every response is checked, and a wrong one raises CommandError."""

    def __init__(
        self, bed: Testbed, client: httpx.AsyncClient, say: Callable[[str], None], secret_ballots: int
    ) -> None:
        self._bed = bed
        self._client = client
        self._say = say
        self._secret_ballots = secret_ballots
        self._network, self._table = bed.own
        self._validators = self._network.of_kind("validator")
        self._victim = self._network.named(bed.victim)
        self._votes_in: list[int] = []  # the election of the ballots that were cast at each age
        self._anchors = self._elections = 0

    async def prepare(self) -> None:
        """Wait until the trustees have a key."""
        body = {"title": "First", "options": ["a", "b"], "election_id": 0xA6E00, **secretvotes.definition()}
        await self._ask("POST", "/api/elections", body)
        await secretvotes.wait_for_key(self._bed.gateway_url, 0xA6E00)

    async def measure(self, blocks: int, elections: int) -> Figures:
        """Add so many blocks and elections to the network, and take all figures. Leaves it stopped."""
        ids = range(self._elections + 1, self._elections + 1 + elections)
        self._elections += elections
        await self._stop(self._network.processes)
        added = await asyncio.to_thread(add_blocks, self._bed, ids, blocks, self._say)
        await self._start(self._network.processes)
        figures: Figures = {
            "blocks": await self._height(),
            "elections": self._elections,
            "idle_gb_a_year": added.empty_block_bytes * EMPTY_BLOCKS_A_YEAR / 1e9,
        }
        figures |= await self._gateway(added)
        for what, step in (("a start", self._restart), ("catching up", self._catch_up), ("a backup", self._backup)):
            self._say(what)
            figures |= await step()
        figures |= await self._count(added.secret[: len(added.secret) // 2])
        return figures | await self._distance()

    async def _gateway(self, added: AddedBlocks) -> Figures:
        rest = iter(added.elections)

        async def look() -> None:
            for id_ in rest:
                self._say(f"the gateway reads election {id_:,}")
                await self._ask("GET", f"/api/votes/results?election_id={id_}")

        await asyncio.gather(*(look() for _ in range(LANES)))
        self._say("an idle network")
        figures = await self._idle()
        election = await self._cast()
        results = [await self._vote_and_read(election, number) for number in range(BALLOTS - ASKED, BALLOTS)]
        began_s = time.perf_counter()
        check = await self._ask("POST", "/api/votes/verify-blockchain", {"election_id": election})
        figures |= {"verify_s": time.perf_counter() - began_s, "results_ms": statistics.median(results) * 1e3}
        _require(check["valid"] is True, f"verify-blockchain answers {check}")
        began_s = time.perf_counter()
        logs = await self._bed.call("eth_getLogs", {"fromBlock": "0x0", "address": "0x" + ANCHORS.hex()})
        _require(len(logs) == self._anchors, f"eth_getLogs finds {len(logs)} of {self._anchors} anchors")
        return figures | {"logs_ms": (time.perf_counter() - began_s) * 1e3}

    async def _idle(self) -> Figures:
        pids = self._bed.pids()
        trustee = self._validators[0].name
        await asyncio.sleep(IDLE_S / 2)  # for what the last requests have begun
        before = machine.snapshot(pids)
        written = machine.written_bytes(pids["gateway"])
        await asyncio.sleep(IDLE_S)
        cpu_s = machine.snapshot(pids).usage[trustee].cpu_s - before.usage[trustee].cpu_s
        written = machine.written_bytes(pids["gateway"]) - written
        return {"trustee_percent": 100 * cpu_s / IDLE_S, "gateway_kb_a_second": written / IDLE_S / 1e3}

    async def _cast(self) -> int:
        """Anchor a batch, and cast the first ballots in a new election. Returns its id."""
        await self._ask(
            "POST", "/v1/anchor", {"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
        )
        self._anchors += 1
        election = 0xA6E01 + len(self._votes_in)
        self._votes_in.append(election)
        await self._ask("POST", "/api/elections", {"title": "New", "options": ["a", "b"], "election_id": election})
        for number in range(BALLOTS - ASKED):
            await self._vote_and_read(election, number)
        return election

    async def _vote_and_read(self, election: int, number: int) -> float:
        """Cast a ballot. Returns the seconds that it then takes to read the results."""
        vote = {"election_id": election, "voter_id": f"voter {number}", "transaction_id": f"t{number}", "choice": 0}
        await self._ask("POST", "/api/votes/submit", vote)
        began_s = time.perf_counter()
        results = await self._ask("GET", f"/api/votes/results?election_id={election}")
        took_s = time.perf_counter() - began_s
        _require(results["results"][0]["count"] == number + 1, f"after {number + 1} ballots, the results are {results}")
        return took_s

    async def _restart(self) -> Figures:
        await self._stop([self._victim])
        began_s = time.perf_counter()
        await self._start([self._victim])
        return {"start_s": time.perf_counter() - began_s}

    async def _catch_up(self) -> Figures:
        """Compare the CPU time of a wiped validator with that of `inspect --verify`, both with their start."""
        folder = self._table.folder(self._victim)
        height = await self._height()
        await self._stop([self._victim])
        inspect_s, _ = await _psephos("inspect", "--data-dir", str(folder), "--verify")
        shutil.rmtree(folder / "chain")
        await self._start([self._victim])
        while await self._height(self._victim.name) < height:  # noqa: ASYNC110 - another process
            await asyncio.sleep(POLL_S)
        own_s = machine.snapshot(self._bed.pids()).usage[self._victim.name].cpu_s
        metrics = await self._client.get((folder / "metrics.url").read_text().strip())
        syncs = sum(
            sample.value
            for family in text_string_to_metric_families(metrics.text)
            for sample in family.samples
            if sample.name == "psephos_disk_sync_seconds_count"
        )
        return {
            "inspect_ms_a_block": inspect_s / height * 1e3,
            "catch_up_ms_a_block": own_s / height * 1e3,
            "catch_up_ratio": own_s / inspect_s,
            "blocks_a_sync": height / syncs,
        }

    async def _backup(self) -> Figures:
        folder = self._table.folder(self._victim)
        backup = folder.parent / "backup"
        began_s = time.perf_counter()
        await _psephos("backup", str(backup), "--node", str(folder))
        backup_s = time.perf_counter() - began_s
        await self._stop([self._victim])
        shutil.rmtree(folder / "chain")
        began_s = time.perf_counter()
        await _psephos("restore", str(backup), "--node", str(folder))
        await self._start([self._victim])  # a validator is ready only once it signs
        restore_s = time.perf_counter() - began_s
        shutil.rmtree(backup)
        return {"backup_s": backup_s, "restore_s": restore_s}

    async def _count(self, ids: list[int]) -> Figures:
        """Close these secret elections at once, and wait for their counts."""
        self._say("the trustees count")
        nonce = int(await self._bed.call("eth_getTransactionCount", "0x" + REGISTRAR.address.hex(), "latest"), 16)
        raws = [signed_call(CHAIN_ID, nonce + at, ABI.encode_call("close", id_)).raw for at, id_ in enumerate(ids)]
        began_s = time.perf_counter()
        url = self._validators[0].url
        headers = {"content-type": "application/json"}
        sent = await self._client.post(url, content=transactions.body_of(raws), headers=headers)
        _require(transactions.judge(sent.status_code, sent.content) == len(ids), f"closing fails: {sent.text[:200]}")
        for id_ in reversed(ids):
            while not (await self._ask("GET", f"/api/votes/results?election_id={id_}"))["counted"]:
                _require(time.perf_counter() < began_s + STEP_WITHIN_S, f"election {id_} is not counted")
                await asyncio.sleep(10 * POLL_S)
        return {"closed": len(ids), "counted_s": time.perf_counter() - began_s}

    async def _distance(self) -> Figures:
        """Hold a secret election with a delay between the validators, and one without. Then stop the network."""
        await self._stop(self._network.processes)
        id_ = 0xA6F00 + 2 * len(self._votes_in)
        delay = LinkFault("delay", tuple(process.name for process in self._validators), DELAY_MS)
        self._table.set_link_faults(self._network, [delay])
        try:
            await self._start(self._network.of_kind("bootnode", "validator", "gateway"))
            self._say("secret ballots over a distance")
            far = await self._secret_rate(id_)
            self._table.set_link_faults(self._network, [])
            self._say("secret ballots, and their record")
            near = await self._secret_rate(id_ + 1)
            figures = {"near_a_second": near, "far_a_second": far, "far_ratio": far / near}
            return figures | await self._verify_record(id_ + 1)
        finally:
            await self._stop(self._network.processes)

    async def _secret_rate(self, id_: int) -> float:
        """Hold and count a secret election whose ballots come as pages send them. Returns its ballots a second."""
        work = await votes.workload(
            self._bed, form="packed", mode="single", count=self._secret_ballots, batch=None, id_=id_
        )
        done = await measure(self._bed, work, SendingPace(SECRET_CLIENTS))
        _require(not done.problems, "; ".join(done.problems))
        return float(done.figures["per_second"])

    async def _verify_record(self, id_: int) -> Figures:
        """Run `psephos election verify` on the record of this election."""
        folder = self._table.data_dir
        ballots = (await self._ask("GET", f"/api/votes/results?election_id={id_}"))["total"]
        record = await self._client.get(f"{self._bed.gateway_url}/api/elections/{id_}/record")
        _require(record.is_success, f"the record of election {id_} is answered with {record.status_code}")
        (file := folder.parent / "record").write_bytes(record.content)
        start_s, _ = await _psephos("election", "verify", "--help")
        cpu_s, peak_bytes = await _psephos("election", "verify", str(file), "--genesis", str(folder / "genesis.json"))
        return {
            "secret_ballots": ballots,
            "record_ms_a_ballot": max(cpu_s - start_s, 0) / ballots * 1e3,
            "record_mib": peak_bytes / 2**20,
        }

    async def prune(self) -> list[float]:
        """Start with all validators pruned. Returns the milliseconds for the first ballot's receipt of each age."""
        self._say("pruning")
        self._table.environment[KEEP_STATES] = "128"
        await self._start(self._network.processes)
        times_ms = []
        for election in self._votes_in:
            began_s = time.perf_counter()
            await self._ask("GET", f"/api/votes/receipt?election_id={election}&transaction_id=t0")
            times_ms.append((time.perf_counter() - began_s) * 1e3)
        return times_ms

    async def _ask(self, method: str, path: str, body: object = None) -> Any:
        url = self._bed.gateway_url + path
        while OVERLOADED in (response := await self._client.request(method, url, json=body)).content:  # noqa: ASYNC110
            await asyncio.sleep(float(response.headers["Retry-After"]))
        _require(response.is_success, f"{method} {path} answers {response.status_code}: {response.text[:300]}")
        return response.json()

    async def _height(self, name: str = "") -> int:
        try:
            return int(await self._bed.call("eth_blockNumber", at=name), 16)
        except RpcFailed as error:
            raise CommandError(f"a validator does not answer: {error}") from None

    async def _stop(self, processes: Iterable[Process]) -> None:
        await asyncio.to_thread(self._table.stop, [process.name for process in processes])

    async def _start(self, processes: Iterable[Process]) -> None:
        started = list(processes)
        for process in started:
            self._table.start(process)
        await asyncio.to_thread(wait_for_start, self._table, started, is_ready, STEP_WITHIN_S)


def _require(holds: bool, error: str) -> None:
    if not holds:
        raise CommandError(error)


async def _psephos(*words: str) -> tuple[float, int]:
    """Run a command. Returns its CPU time in seconds, and its peak memory in bytes. Raises CommandError if it fails."""

    def children_s() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before_s = children_s()
    pipe = asyncio.subprocess.PIPE
    command = await asyncio.create_subprocess_exec(sys.executable, "-m", "psephos", *words, stdout=pipe, stderr=pipe)
    output = asyncio.create_task(command.communicate())
    peak_bytes = 0
    while not (await asyncio.wait([output], timeout=POLL_S))[0]:  # a child's `ru_maxrss` begins at its parent's
        peak_bytes = max(peak_bytes, machine.resident_peak_bytes(command.pid))
    errors = b"".join(output.result())
    _require(command.returncode == 0, f"psephos {words[0]} fails: {errors.decode()[-300:]}")
    return children_s() - before_s, peak_bytes


async def run(
    bed: Testbed, blocks: int, elections: int, say: Callable[[str], None]
) -> tuple[dict[str, Any], list[str]]:
    """Run the benchmark. `say` shows its progress. Returns its figures, and the checks that failed.

    Raises CommandError.
    """
    async with httpx.AsyncClient(timeout=STEP_WITHIN_S, trust_env=False, headers={"prefer": "wait=30"}) as client:
        trial = _Trial(bed, client, say, min(max(elections, SECRET_BALLOTS_MIN), SECRET_BALLOTS_MAX))
        await trial.prepare()
        new = await trial.measure(NEW_BLOCKS, NEW_ELECTIONS)
        old = await trial.measure(blocks, elections)
        old["pruned_receipt_ms"], new["pruned_receipt_ms"] = await trial.prune()  # the older ballot comes first
    problems = await transactions.check_same_chain(bed.rpc_urls.values(), "the validators")
    return {"kind": "age", "new": new, "old": old, "checked": not problems}, problems


def show(console: Console, median: dict[str, Any]) -> None:
    """Print the figures of both networks side by side, and whether each goal is met."""
    table = Table(box=None, pad_edge=False, padding=(0, 0, 0, 2), header_style="bold")
    table.add_column("")
    for heading in ("new", "old", "goal", "met"):
        table.add_column(heading, justify="right")
    for row in ROWS:
        new = median["new"][row.name]
        old = median["old"][row.name]
        met = "" if row.is_met is None else "yes" if row.is_met(new, old) else "[red]no[/red]"
        table.add_row(row.what, _shown(new), _shown(old), row.goal, met)
    console.print("\n[bold]age[/bold]: one network, when it is new and when it is old")
    console.print(table)


def _shown(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 or value == int(value) else f"{value:.3g}"
