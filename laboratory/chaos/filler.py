"""Sends sealed ballots without meaning to an election of their own, which fill blocks and links."""

import asyncio
import contextlib
import itertools
import secrets
import time

import httpx

from chain.errors import CommandError
from serving.process.tasks import wait_at_most

BALLOT_BYTES = 4_000
BATCH_MAX = 250
BATCH_EVERY_S = 0.5  # or more often, if a batch would be too large
PENDING_MAX = 4_000  # the filler waits while so many records are not final: 16 MB, as in the simulator


async def fill(gateway: httpx.AsyncClient, election: int, mbit_s: float, stopping: asyncio.Event) -> None:
    """Send `mbit_s` of ballots until `stopping` is set. A batch that fails is not repeated.

    Raises CommandError if the gateway refuses one for good.
    """
    ballots_per_s = 1e6 * mbit_s / 8 / BALLOT_BYTES
    count = min(max(round(ballots_per_s * BATCH_EVERY_S), 1), BATCH_MAX)
    names = (f"filler-{election}-{number}" for number in itertools.count())
    while not stopping.is_set():
        next_s = time.monotonic() + count / ballots_per_s
        with contextlib.suppress(httpx.TransportError):
            ready = await gateway.get("/ready")
            if ready.is_success and ready.json()["journal_depth"] < PENDING_MAX:
                votes = [_ballot(election, name) for name in itertools.islice(names, count)]
                response = await gateway.post("/api/votes/batch", json={"votes": votes}, headers={"prefer": "wait=0"})
                if response.is_client_error and response.status_code not in (408, 429):
                    raise CommandError(f"the gateway refuses the ballots of filler_mbit_s: {response.text:.300}")
        await wait_at_most(max(next_s - time.monotonic(), 0), stopping.wait())


def _ballot(election: int, name: str) -> dict[str, object]:
    content = secrets.token_urlsafe(BALLOT_BYTES * 3 // 4)
    return {"election_id": election, "voter_id": name, "transaction_id": name, "encrypted_vote": content}
