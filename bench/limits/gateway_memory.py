"""The rows that fill a gateway's memory: large ballots, a long journal, and recounts of a large election."""

import asyncio
import secrets
import time
from collections.abc import Mapping

from bench.ageing import add_ballots
from bench.limits.trial import POLL_S, Row, Trial
from chain.errors import CommandError
from laboratory.bench import machine
from laboratory.bench.votes import OPTIONS, create_election

SEALED_BYTES = 240_000
SEALED_A_BATCH = 20
OPEN_A_BATCH = 1_000
DELIVERY_WITHIN_S = 600.0
NO_WAIT = {"Prefer": "wait=0"}
WAIT = {"Prefer": "wait=30"}


async def _cast_sealed(trial: Trial, election: int, first: int, headers: Mapping[str, str]) -> int:
    """Send a batch of large ballots, with voters numbered from `first` on. Returns how many were not accepted."""
    votes = [
        {"election_id": election, "voter_id": f"voter-{number}", "encrypted_vote": secrets.token_hex(SEALED_BYTES // 2)}
        for number in range(first, first + SEALED_A_BATCH)
    ]
    summary = (await trial.ask("/api/votes/batch", {"votes": votes}, headers))["summary"]
    return int(len(votes) - summary["confirmed"] - summary["pending"])


async def _sealed_ballots(trial: Trial) -> None:
    """The gateway confirms 4,000 sealed ballots of 240 kB."""
    election = await create_election(trial.bed.gateway_url, OPTIONS)
    async with trial.voting(election):
        for first in range(0, trial.scaled(4_000), SEALED_A_BATCH):
            if refused := await _cast_sealed(trial, election, first, WAIT):
                raise CommandError(f"{refused} sealed ballots were not accepted, after {first}")


async def _cast_open(trial: Trial, election: int, count: int) -> None:
    """Send `count` open votes in batches, which must all be accepted."""
    for first in range(0, count, OPEN_A_BATCH):
        numbers = range(first, first + OPEN_A_BATCH)
        votes = [{"election_id": election, "voter_id": f"open-{number}", "choice": 0} for number in numbers]
        while (await trial.ask("/api/votes/batch", {"votes": votes}, NO_WAIT))["summary"]["not_taken"]:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)


async def _await_delivery(trial: Trial, election: int, count: int) -> None:
    """Wait until nothing is pending. Raises CommandError unless the election then has `count` ballots."""
    async with asyncio.timeout(DELIVERY_WITHIN_S):
        while (await trial.ask("/ready"))["journal_depth"]:  # noqa: ASYNC110 - another process
            await asyncio.sleep(POLL_S)
    sizes = [
        int((await trial.bed.call("poa_getLog", hex(election), at=name))["size"], 16) for name in trial.bed.rpc_urls
    ]
    if max(sizes) != count:
        raise CommandError(f"{count} ballots were accepted, but the validators have {sizes}")


async def _restart_gateway(trial: Trial) -> None:
    """Kill the gateway and start it again. Notes what the start has cost."""
    running_bytes = machine.resident_peak_bytes(trial.bed.pids()["gateway"])
    await trial.stop("gateway", kill=True)
    await trial.start("gateway", until_ready=False)
    await trial.ask("/ready")
    pid = trial.bed.pids()["gateway"]
    if (usage := machine.process_usage(pid)) is not None:
        trial.figures.notes.append(
            f"a start with {trial.bed.folder_sizes()['gateway'] >> 20} MiB of journal took {usage.cpu_s:.1f} s of CPU "
            f"and {machine.resident_peak_bytes(pid) >> 20} MiB, running {running_bytes >> 20} MiB"
        )


async def _long_journal(trial: Trial) -> None:
    """The gateway starts after 490,000 votes, none of which is pending."""
    election = await create_election(trial.bed.gateway_url, OPTIONS)
    count = trial.scaled(490) * OPEN_A_BATCH
    await _cast_open(trial, election, count)
    await _await_delivery(trial, election, count)
    await _restart_gateway(trial)


async def _backlog(trial: Trial) -> None:
    """In an outage, small and large ballots nearly fill a quota. The gateway restarts, and delivers them."""
    election = await create_election(trial.bed.gateway_url, OPTIONS)
    await trial.stop(*trial.bed.rpc_urls)
    count = trial.scaled(50) * OPEN_A_BATCH
    await _cast_open(trial, election, count)
    for first in range(0, trial.scaled(600), SEALED_A_BATCH):
        count += SEALED_A_BATCH - await _cast_sealed(trial, election, first, NO_WAIT)
    await _restart_gateway(trial)
    await trial.start(*trial.bed.rpc_urls)
    await _await_delivery(trial, election, count)


async def _recount(trial: Trial) -> None:
    """The gateway recounts an election of two million ballots."""
    await trial.stop()
    await asyncio.to_thread(add_ballots, trial.bed, 1_000, trial.scaled(2_000_000))
    await trial.start()
    if (usage := machine.process_usage(trial.bed.pids()["validator-1"])) is not None:
        size = trial.bed.folder_sizes()["validator-1"]
        trial.figures.notes.append(
            f"a validator's start with {size >> 20} MiB of chain took {usage.cpu_s:.1f} s of CPU"
        )
    began_s = time.monotonic()
    async with trial.voting(await create_election(trial.bed.gateway_url, OPTIONS)):
        check = await trial.ask("/api/votes/verify-blockchain", {"election_id": 1_000})
        while check["status"] == "running":
            await asyncio.sleep(POLL_S)
            check = await trial.ask(check["progress_url"])
    if not check["valid"]:
        raise CommandError(f"the recount has failed: {check}")
    trial.figures.notes.append(f"{check['ballots_counted']:,} ballots in {time.monotonic() - began_s:.0f} s")


ROWS = {
    "sealed-ballots": Row(_sealed_ballots, fits_compose=True),
    "gateway-start": Row(_long_journal),
    "backlog": Row(_backlog),
    "recount": Row(_recount),
}
