"""Casts ballots at a steady rate while hosts and pods fail. Retries unanswered ballots, and checks the tally."""

import asyncio
import itertools
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import httpx

CALLERS = 16
RATE = 20.0  # ballots a second
COUNTED_WITHIN_S = 60.0
ROUTED_WITHIN_S = 30.0


@dataclass
class Voting:
    """Runs one election for `seconds` seconds, and casts `RATE` ballots a second through the gateway at `url`."""

    url: str
    api_key: str
    election: int
    seconds: float
    confirmed_s: list[float] = field(default_factory=list)
    sent_again: int = 0

    async def run(self) -> str:
        """Cast all ballots, and compare their number with the tally. Raises AssertionError if the two differ.

        Returns one line with the ballot count, the longest gap between confirmations, and the number of retries.
        """
        headers = {"x-api-key": self.api_key, "prefer": "wait=2"}
        async with httpx.AsyncClient(base_url=self.url, headers=headers, timeout=5, trust_env=False) as http:
            made = await self._create(http)
            assert made.status_code in (200, 201), made.text
            count = int(self.seconds * RATE)
            numbers, began_s = iter(range(count)), time.monotonic()
            await asyncio.gather(*(self._caller(http, numbers, began_s) for _ in range(CALLERS)))
            total, deadline_s = -1, time.monotonic() + COUNTED_WITHIN_S
            while total != count and time.monotonic() < deadline_s:
                await asyncio.sleep(0.5)
                try:
                    total = (await http.get("/api/votes/results", params={"election_id": self.election})).json()[
                        "total"
                    ]
                except (httpx.HTTPError, KeyError, ValueError):
                    continue  # the gateway stopped during this call
        assert total == count, f"{count} ballots were cast, and {total} counted"
        moments = sorted([0.0, *self.confirmed_s, self.seconds])  # an outage may last beyond the last ballot
        pause_s = max(later - earlier for earlier, later in itertools.pairwise(moments))
        return f"{count} counted | {pause_s:.1f} s | {self.sent_again}"

    async def _create(self, http: httpx.AsyncClient) -> httpx.Response:
        """Create the election. A Service refuses connections for a moment after its first pod has become ready."""
        body = {"election_id": str(self.election), "title": "Trial", "options": ["yes", "no"]}
        deadline_s = time.monotonic() + ROUTED_WITHIN_S
        while True:
            try:
                return await http.post("/api/elections", json=body, timeout=30)
            except httpx.ConnectError:
                if time.monotonic() > deadline_s:
                    raise
                await asyncio.sleep(0.3)

    async def _caller(self, http: httpx.AsyncClient, numbers: Iterator[int], began_s: float) -> None:
        for number in numbers:
            await asyncio.sleep(max(0.0, began_s + number / RATE - time.monotonic()))
            ballot = {"election_id": str(self.election), "voter_id": f"voter-{number}", "choice": number % 2}
            while True:
                try:
                    status = (await http.post("/api/votes/submit", json=ballot)).status_code
                except httpx.HTTPError:
                    status = 0
                if 200 <= status < 429:
                    break
                self.sent_again += 1
                await asyncio.sleep(0.3)
            assert status in (200, 202), f"ballot {number} was refused with status {status}"
            if status == 200:
                self.confirmed_s.append(time.monotonic() - began_s)
