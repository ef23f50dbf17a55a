"""`psephos bench reads`: measures receipts, statuses, verifications and results, idle and while votes arrive.

Records are sent to one gateway and read at another, which has to prove everything that it says. Each row for first
reads has records of its own.
"""

import asyncio
import itertools
import math
import random
import statistics
import time
import uuid
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Any, NamedTuple

import orjson
from rich.console import Console
from rich.table import Table

from chain.errors import CommandError
from laboratory.bench.impatient import ACCEPTED, OVERLOADED, Caller
from laboratory.bench.machine import snapshot
from laboratory.bench.testbed import Testbed
from laboratory.bench.votes import BATCH, OPTIONS, WAIT, create_election
from laboratory.bench.wire import HttpTarget
from serving.process.tasks import cancel_and_wait

CLIENTS = 64
COUNT = 10_000  # of the batched votes that are each read once
SECONDS = 2.0  # for each row that can go on for ever
PHASES = {"idle": "on an idle chain", "voting": "while votes arrive"}
VOTERS = 10  # they vote meanwhile, each with a pause of VOTER_PAUSE_S after its confirmation
VOTER_PAUSE_S = 0.1
REPEATED = 20  # so many records are read again and again
PATIENT_S = 90.0
_RECEIPT = b'"inclusionProof"'
_CONFIRMED = b'"status":"confirmed"'

Figures = dict[str, Any]


class Row(NamedTuple):
    """A kind of read. Each response must contain `expected`. Unless `paths` is a list, it has no end."""

    name: str
    paths: Iterable[str]
    expected: bytes


class _Writer:
    """Sends the records that the benchmark reads. Each method raises CommandError."""

    def __init__(self, url: str, election: int) -> None:
        self._url = url
        self.election = election
        self._caller = Caller(HttpTarget.of(url), keeps=True, give_up_s=PATIENT_S)
        self._numbers = itertools.count()
        self.votes_s: list[float] = []  # how long each vote of `keep_voting` took

    def close(self) -> None:
        self._caller.close()

    async def vote(self, count: int, batch: int) -> list[str]:
        """Cast votes, each batch in a block of its own. Returns the query that names each, in a random order."""
        names = [f"voter-{number}" for number in itertools.islice(self._numbers, count)]
        votes = [
            {"election_id": self.election, "voter_id": name, "transaction_id": name, "choice": 0} for name in names
        ]
        for first in range(0, count, batch):
            await self._post("/api/votes/batch", {"votes": votes[first : first + batch]})
        random.Random(0).shuffle(names)  # nosec B311 # the same order in each run
        return [f"election_id={self.election}&transaction_id={name}" for name in names]

    async def keep_voting(self) -> None:
        while True:
            began_s = time.monotonic()
            await self.vote(1, 1)
            self.votes_s.append(time.monotonic() - began_s)
            await asyncio.sleep(VOTER_PAUSE_S)

    async def anchor(self, count: int) -> list[str]:
        """Anchor batches, wait until they are final, and return their ids."""
        ids = [str(uuid.uuid4()) for _ in range(count)]
        for id_ in ids:
            await self._post("/v1/anchor", {"batch_id": id_, "merkle_root": "ab" * 32, "product_count": 1})
        end_s = time.monotonic() + PATIENT_S
        for id_ in ids:
            request = HttpTarget.of(self._url, f"/v1/anchor/{id_}").get()
            while b'"completed"' not in (await self._caller.send(request)).body:
                if time.monotonic() > end_s:
                    raise CommandError(f"the anchor of batch {id_} is not final after {PATIENT_S:.0f} s")
                await asyncio.sleep(VOTER_PAUSE_S)
        return ids

    async def _post(self, path: str, body: object) -> None:
        attempt = await self._caller.send(HttpTarget.of(self._url, path).post(orjson.dumps(body), headers=WAIT))
        if attempt.outcome != ACCEPTED:
            raise CommandError(f"POST {path}: {attempt.outcome} {attempt.body[:300].decode(errors='replace')}")


async def _prepare(writer: _Writer, count: int) -> list[Row]:
    """Send new records, and return the rows that read them. Their order matters: some read what earlier ones have."""

    def paths(form: str, ids: list[str]) -> list[str]:
        return [form.format(id_) for id_ in ids]

    def again(form: str, ids: list[str]) -> Iterator[str]:
        return itertools.cycle(paths(form, ids[:REPEATED]))

    def invented(form: str) -> Iterator[str]:
        return map(form.format, itertools.count(1))

    blocks = max(count // 100, 1)
    anchors = await writer.anchor(blocks)
    alone = await writer.vote(blocks, 1)
    tens = await writer.vote(5 * blocks, 10)
    batched = await writer.vote(count, BATCH)
    others = await writer.vote(count, BATCH)
    receipt = "/api/votes/receipt?{}"
    status = "/api/votes/transaction-status?{}"
    election = [str(writer.election)]
    no_vote = status.format(f"election_id={writer.election}&transaction_id=nobody-{{}}")
    return [
        Row("first receipt, alone in its block", paths(receipt, alone), _RECEIPT),
        Row("first receipt, ten in a block", paths(receipt, tens), _RECEIPT),
        Row("first receipt, batched", paths(receipt, batched), _RECEIPT),
        Row("receipt again", again(receipt, batched), _RECEIPT),
        Row("receipt again, with its choice", again(receipt + "&choice=0", batched), b'"tracker"'),
        Row("first status, batched", paths(status, others), _CONFIRMED),
        Row("status again", again(status, others), _CONFIRMED),
        Row("first verification", paths("/v1/verify/{}", anchors), b'"valid":true'),
        Row("verification again", again("/v1/verify/{}", anchors), b'"valid":true'),
        Row("anchor again", again("/v1/anchor/{}", anchors), b'"status":"completed"'),
        Row("anchor's receipt again", again("/v1/anchor/{}/receipt", anchors), _RECEIPT),
        Row("election", again("/api/elections/{}", election), b'"state":"open"'),
        Row("results", again("/api/votes/results?election_id={}", election), b'"stale":false'),
        Row("unknown vote", invented(no_vote), b'"status":"unknown"'),
        Row("unknown anchor", invented("/v1/anchor/00000000-0000-4000-8000-{:012}"), b"unknown-anchor"),
        Row("unknown election", invented(f"/api/elections/{writer.election}{{}}"), b"unknown-election"),
    ]


async def _measure_row(
    bed: Testbed, reader: Caller, row: Row, clients: int, seconds: float
) -> tuple[Figures, list[str]]:
    paths = iter(row.paths)
    times_s: list[float] = []
    wrong: list[str] = []
    end_s = math.inf if isinstance(row.paths, list) else time.monotonic() + seconds

    async def read() -> None:
        for path in paths:
            began_s = time.monotonic()
            request = reader.target._replace(path=path).get()
            attempt = await reader.send(request)
            while attempt.outcome == OVERLOADED and time.monotonic() < began_s + PATIENT_S:
                attempt = await reader.send(request)
            times_s.append(time.monotonic() - began_s)
            if row.expected not in attempt.body and not wrong:
                shown = attempt.body[:300].decode(errors="replace")
                wrong.append(f"{row.name}: GET {path} lacks {row.expected.decode()}: {shown}")
            if time.monotonic() >= end_s:
                return

    pids = {name: pid for name, pid in bed.pids().items() if name != "generator"}
    before = snapshot(pids)
    await asyncio.gather(*(read() for _ in range(clients)))
    after = snapshot(pids)
    cpu_s = sum(usage.cpu_s - before.usage[name].cpu_s for name, usage in after.usage.items())
    return {
        "reads": len(times_s),
        "per_second": len(times_s) / (after.at_s - before.at_s),
        "cpu_us_per_read": 1e6 * cpu_s / len(times_s),
        "median_ms": 1e3 * statistics.median(times_s),
    }, wrong


async def measure(bed: Testbed, *, count: int, clients: int, seconds: float) -> tuple[Figures, list[str]]:
    """Measure all rows on a network with two gateways. Raises CommandError.

    Returns the figures by phase and row, and a sentence for each row that had a wrong response.
    """
    network, _ = bed.own
    first, second = network.of_kind("gateway")
    writer = _Writer(first.url, await create_election(first.url, OPTIONS))
    reader = Caller(HttpTarget.of(second.url), keeps=True, give_up_s=PATIENT_S)
    figures: Figures = {"clients": clients}
    problems = []
    with closing(writer), closing(reader):
        for phase, words in PHASES.items():
            rows = await _prepare(writer, count)
            figures[phase] = {}
            voters = [asyncio.create_task(writer.keep_voting()) for _ in range(VOTERS if phase == "voting" else 0)]
            try:
                for row in rows:
                    writer.votes_s.clear()
                    found, wrong = await _measure_row(bed, reader, row, clients, seconds)
                    figures[phase][row.name] = found | {
                        "vote_median_ms": 1e3 * statistics.median(writer.votes_s or [0])
                    }
                    problems += [f"{words}, {problem}" for problem in wrong]
                problems += [f"a voter has stopped: {voter.exception()}" for voter in voters if voter.done()]
            finally:
                await cancel_and_wait(*voters)
    return figures, problems


def show(console: Console, median: Figures) -> None:
    """Print a table for each phase of the figures that `measure` gives."""
    for phase, words in PHASES.items():
        table = Table(
            "", title=f"\nreads {words}, {median['clients']:,.0f} connections", title_justify="left", box=None
        )
        for heading in ("a second", "CPU, µs", "median, ms", "a vote, ms"):
            table.add_column(heading, justify="right")
        for name, row in median[phase].items():
            vote_ms = f"{row['vote_median_ms']:,.0f}" if row["vote_median_ms"] else "–"
            table.add_row(
                name, f"{row['per_second']:,.0f}", f"{row['cpu_us_per_read']:,.0f}", f"{row['median_ms']:,.1f}", vote_ms
            )
        console.print(table)
    console.print("\nCPU: the time of all the network's processes, for one read. It includes their work on votes.")
