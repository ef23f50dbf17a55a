"""The rows that fill a gateway's memory: large ballots, a long journal, and recounts of a large election."""

import asyncio
import secrets
import time

from bench.ageing import add_ballots
from bench.limits.trial import POLL_S, Row, Trial
from chain.errors import CommandError
from laboratory.bench.votes import OPTIONS, create_election

SEALED_BYTES = 240_000
SEALED_A_BATCH = 20
WAIT = {"Prefer": "wait=30"}


async def _cast_sealed(trial: Trial, election: int, first: int) -> int:
    """Send a batch of large ballots, with voters numbered from `first` on. Returns how many were not accepted."""
    votes = [
        {"election_id": election, "voter_id": f"voter-{number}", "encrypted_vote": secrets.token_hex(SEALED_BYTES // 2)}
        for number in range(first, first + SEALED_A_BATCH)
    ]
    summary = (await trial.ask("/api/votes/batch", {"votes": votes}, WAIT))["summary"]
    return int(len(votes) - summary["confirmed"] - summary["pending"])


async def _sealed_ballots(trial: Trial) -> None:
    """The gateway confirms 4,000 sealed ballots of 240 kB."""
    election = await create_election(trial.bed.gateway_url, OPTIONS)
    async with trial.voting(election):
        for first in range(0, trial.scaled(4_000), SEALED_A_BATCH):
            if refused := await _cast_sealed(trial, election, first):
                raise CommandError(f"{refused} sealed ballots were not accepted, after {first}")


async def _recount(trial: Trial) -> None:
    """The gateway recounts an election of two million ballots."""
    await trial.stop()
    await asyncio.to_thread(add_ballots, trial.bed, 1_000, trial.scaled(2_000_000))
    await trial.start()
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
    "recount": Row(_recount),
}
