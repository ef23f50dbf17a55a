"""`python -m bench ranked`: how soon a secret ranked election is counted, and how long other votes take meanwhile."""

import asyncio
import contextlib
import random
import time
from collections.abc import Sequence
from typing import Any

import httpx
import orjson
from rich.console import Console

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.storage import ABI, SHUFFLED_ANSWERS_MAX, Flag
from chain.errors import CommandError
from laboratory.bench import figures, machine, secretvotes, votes
from laboratory.bench.chart import COLOURS, Curve, Panel, draw
from laboratory.bench.follower import FinalityWatcher, log_reader
from laboratory.bench.generator import Generator, Requests
from laboratory.bench.run import make_final
from laboratory.bench.testbed import Testbed
from laboratory.bench.wire import HttpTarget

COUNT = SHUFFLED_ANSWERS_MAX
OPTIONS = tuple(f"candidate {number}" for number in range(1, 11))
# open votes a second in another election, and their connections
OTHER_RATE = 50.0
OTHER_CLIENTS = 128
VERIFIED_WITHIN_S = 400.0
POLL_S = 0.1


async def run(bed: Testbed, count: int) -> tuple[dict[str, Any], list[str]]:
    """Run the benchmark with so many ballots. Returns its figures, and the checks that failed. Raises CommandError."""
    dice = random.Random(count)  # nosec B311 # made-up rankings need no secure randomness
    rankings = [bytes(dice.sample(range(1, len(OPTIONS) + 1), len(OPTIONS))) for _ in range(count)]
    election = await _cast(bed, rankings)
    other = await votes.create_election(bed.gateway_url, votes.OPTIONS)
    requests, _ = votes.prepare(bed.gateway_url, other, int(OTHER_RATE * (VERIFIED_WITHIN_S + 60)), None, "other")
    target = HttpTarget.of(bed.gateway_url)
    generator = Generator([target], requests, votes.judge_one, clients=OTHER_CLIENTS, rate=OTHER_RATE)
    with contextlib.closing(generator):
        await generator.connect()
        before = machine.snapshot(pids := bed.pids())
        generator.start()
        counted_s, verified_s, result = await _close_and_wait(bed, election, generator.began_s)
        after = machine.snapshot(pids)
        waits = await _waits(generator, verified_s)
    problems = generator.failures + _check(result, rankings)
    return {
        "kind": "ranked",
        "records": count,
        "counted_s": counted_s,
        "verified_s": verified_s,
        "other_votes": len(waits),
        "latency_ms": figures.latencies_ms([wait_s for _, wait_s in waits]),
        "waits": waits,
        "cpu_s": {name: after.usage[name].cpu_s - usage.cpu_s for name, usage in before.usage.items()},
        "resident_peak_bytes": {name: machine.resident_peak_bytes(pid) for name, pid in pids.items()},
        "checked": not problems,
    }, problems


async def _cast(bed: Testbed, rankings: Sequence[bytes]) -> int:
    """Create the election, and cast a secret ballot for each row of ranks. Returns the election's id."""
    question = {"title": "Benchmark", "options": OPTIONS, "type": "rank", "method": "schulze"}
    election = await votes.create_election(bed.gateway_url, (), questions=[question], **secretvotes.definition())
    await secretvotes.wait_for_key(bed.gateway_url, election)
    voters = [f"voter-{number}" for number in range(len(rankings))]
    made = await asyncio.to_thread(secretvotes.Encrypter(bed, election, is_packed=True).ballots, voters, rankings)
    cast = [
        {"election_id": election, "voter_id": voter, "encrypted_vote": ballot}
        for voter, ballot in zip(voters, made, strict=True)
    ]
    target = HttpTarget.of(bed.gateway_url, "/api/votes/batch")
    whole = len(cast) - len(cast) % secretvotes.BATCH
    async with FinalityWatcher(bed.rpc_urls, log_reader(election), {}) as follower:
        for part in filter(None, (cast[:whole], cast[whole:])):
            size = min(len(part), secretvotes.BATCH)
            bodies = (orjson.dumps({"votes": part[first : first + size]}) for first in range(0, len(part), size))
            requests = Requests([target.post(body, headers=votes.WAIT) for body in bodies], size)
            await make_final([target], requests, votes.judge_batch, follower, clients=4)
    return election


async def _close_and_wait(bed: Testbed, election: int, began_s: float) -> tuple[float, float, dict[str, Any]]:
    """Returns the seconds until a validator says `counted`, those until the gateway says `verified`, and its result."""
    call = {"to": "0x" + ELECTIONS.hex(), "data": "0x" + ABI.encode_call("election", election).hex()}
    waiting_for = "counted"
    try:
        async with asyncio.timeout(VERIFIED_WITHIN_S), httpx.AsyncClient(timeout=60, trust_env=False) as client:
            await client.post(f"{bed.gateway_url}/api/elections/{election}/close", headers={"prefer": "wait=20"})
            with bed.caller() as caller:
                while True:
                    response = await caller.call("eth_call", call, "latest")
                    if ABI.decode_result("election", bytes.fromhex(response[2:]))[1] & Flag.COUNTED:
                        break
                    await asyncio.sleep(POLL_S)
            counted_s = time.perf_counter() - began_s
            waiting_for = "verified"
            while True:
                result = (await client.get(f"{bed.gateway_url}/api/votes/results?election_id={election}")).json()
                if result.get("verified") or result.get("disputed"):
                    return counted_s, time.perf_counter() - began_s, result
                await asyncio.sleep(POLL_S)
    except (TimeoutError, httpx.HTTPError) as error:
        took_s = time.perf_counter() - began_s
        raise CommandError(f"the election was not {waiting_for} {took_s:.0f} s after its end: {error!r}") from None


async def _waits(generator: Generator, until_s: float) -> list[tuple[float, float]]:
    """For each other vote that was due in the first `until_s` seconds: when, and the seconds until it was confirmed."""
    numbers = range(int(until_s * OTHER_RATE) + 1)
    for number in numbers:
        while not generator.answered[number]:
            if time.perf_counter() > generator.began_s + until_s + 60:
                raise CommandError("an open vote got no answer within a minute")
            await asyncio.sleep(POLL_S)
    return [(number / OTHER_RATE, generator.answered[number] - generator.due[number]) for number in numbers]


def _check(result: dict[str, Any], rankings: Sequence[bytes]) -> list[str]:
    """Compare the table of pairs with the rankings that were cast."""
    if not result.get("verified"):
        return ["the gateway disputes the trustees' count"]
    expected = {
        one: {other: sum(ranks[a] < ranks[b] for ranks in rankings) for b, other in enumerate(OPTIONS)}
        for a, one in enumerate(OPTIONS)
    }
    return [] if result["questions"][0]["pairs"] == expected else ["the table of pairs is not that of the ballots cast"]


def show(console: Console, median: dict[str, Any]) -> None:
    """Print the figures."""
    latency = median["latency_ms"]
    console.print(f"\n[bold]ranked[/bold]: {median['records']:,.0f} secret ballots that rank {len(OPTIONS)} options")
    console.print(
        f"  [bold]counted {median['counted_s']:.1f} s after closing[/bold], and verified by the gateway after "
        f"{median['verified_s']:.1f} s"
    )
    console.print(
        f"  other votes meanwhile, {OTHER_RATE:.0f} a second: p50 {latency['p50']:,.0f} ms, "
        f"[bold]p99 {latency['p99']:,.0f} ms[/bold], at most {latency['max']:,.0f} ms"
    )
    for name, cpu_s in median["cpu_s"].items():
        console.print(f"  {name}: {cpu_s:.1f} s of CPU, at most {median['resident_peak_bytes'][name] / 1e6:.0f} MB")


def plot(figures: dict[str, Any]) -> bytes:
    """Plot the ranked benchmark as a PNG: how long other votes took, from the election's end until it was verified."""
    curve = Curve("ms", [(at_s, 1e3 * wait_s) for at_s, wait_s in figures["waits"]], COLOURS[0])
    title = f"ranked: {figures['records']} ballots counted in {figures['counted_s']:.0f} s"
    return draw(title, [Panel("time until another vote is confirmed", [curve])], [], [], [], figures["verified_s"])
