"""The row in which a hall of voters at one address casts secret ballots, and keeps the result page open.

Each `Phone` makes the requests of `portal/static/pages/vote.js` and `election.js`, with the timers of `lib/live.js`.
tests/pages/test_pages_crowds.py compares these requests with those of a real browser.
"""

import asyncio
import base64
import contextlib
import gzip
import json
import posixpath
import random
import re
import secrets
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

import aiohttp

from bench.limits.trial import CALL_TIMEOUT_S, POLL_S, START_WITHIN_S, Row, Trial
from chain.contracts.elections.roll import ENTRIES_PER_CALL_MAX
from chain.secret.ballot import derive_credential, read_election
from chain.secret.codes import CODES, public_credential, write_code
from chain.secret.group import ORDER, point_text
from chain.secret.packed import encrypt_and_pack
from laboratory.bench.machine import process_usage
from laboratory.bench.votes import create_election
from serving.http.connections import raise_file_limit
from serving.process.tasks import cancel_and_wait

HALL_ADDRESS = "127.0.0.3"
VOTERS = 1_000
ONLOOKERS = 50  # they take live connections first, so that the last voters have to poll
VOTING_S = 300
ALONE_SHARE = 0.1  # this share of the voters comes before any viewer, which gives the cost of a voter
# As in live.js.
THROTTLE_S = 4.0
RETRY_S = 2.0
POLL_S_MAX = 8.0

_WAITING = {"Prefer": "wait=30"}
_NAMED_FILE = re.compile(r"""(?:src|href)="(/web/[^"]+)"|^(?:import|export|\}) .*?from '([^']+)'""", re.MULTILINE)
_FAILURES = (aiohttp.ClientError, TimeoutError)


def _jittered(mean: float) -> float:
    return mean * (0.5 + random.SystemRandom().random())


@dataclass
class Hall:
    """What all phones share: the gateway, the election, and counts of what they have met."""

    url: str
    election: int
    failures: Counter[str] = field(default_factory=Counter)  # by status, or by the name of the error
    named_files: dict[str, list[str]] = field(default_factory=dict)  # the files that a page or a script loads


class Phone:
    """One browser, with its own connection and its own cache. `received_bytes` includes headers."""

    def __init__(self, hall: Hall) -> None:
        self._hall = hall
        self._path = f"/api/elections/{hall.election}"
        connector = aiohttp.TCPConnector(local_addr=(HALL_ADDRESS, 0), keepalive_timeout=60)
        timeout = aiohttp.ClientTimeout(CALL_TIMEOUT_S)
        self.session = aiohttp.ClientSession(hall.url, connector=connector, timeout=timeout, auto_decompress=False)
        self._tags: dict[str, str] = {}
        self._is_due = asyncio.Event()  # set if the result page has to ask again
        self.asked: list[str] = []
        self.received_bytes = 0
        self.has_polled = False

    async def _request(self, path: str, body: object = None, **headers: str) -> tuple[aiohttp.ClientResponse, bytes]:
        """A GET, or a POST of `body`. Counts a failure, and raises one of _FAILURES."""
        self.asked.append(path)
        try:
            async with self.session.request("POST" if body else "GET", path, json=body, headers=headers) as response:
                content = await response.read()
                self.received_bytes += len(content) + sum(len(b": \r\n".join(pair)) for pair in response.raw_headers)
                response.raise_for_status()
        except _FAILURES as error:
            self._hall.failures[str(getattr(error, "status", type(error).__name__))] += 1
            raise
        return response, content

    async def _ask(self, path: str, body: object = None, **headers: str) -> Any:
        return json.loads((await self._request(path, body, **headers))[1])

    async def _open(self, page: str) -> None:
        """Load a page with its styles and scripts. The gateway is asked whether cached files are still good."""
        paths = [page]
        for path in paths:
            response, content = await self._request(path, **{"If-None-Match": self._tags.get(path, "")})
            self._tags[path] = response.headers["ETag"]
            if path not in self._hall.named_files:
                found = _NAMED_FILE.findall(gzip.decompress(content).decode())
                folder = posixpath.dirname(path)
                self._hall.named_files[path] = [posixpath.normpath(posixpath.join(folder, a or b)) for a, b in found]
            paths += [one for one in dict.fromkeys(self._hall.named_files[path]) if one not in paths]

    async def _read_paper(self) -> None:
        await self._ask(self._path)
        await self._ask(f"/api/trustees?election_id={self._hall.election}")

    async def vote(self, credential: str, ballot: str) -> bool:
        """Cast a packed ballot on the voter's page. Returns whether it is final, and no request has failed."""
        try:
            await self._open(f"/v/{self._hall.election}")
            await self._read_paper()
            await self._ask(f"{self._path}/voters/{credential}")
            body = {"encrypted_vote": ballot}
            while (await self._ask(f"{self._path}/ballot", body, Prefer="wait=6"))["status"] == "pending":  # noqa: ASYNC110
                await asyncio.sleep(_jittered(RETRY_S))
            await self._ask("/api/network")
        except _FAILURES:
            return False
        return True

    async def watch(self) -> float:
        """Keep the result page open until it has the verified result. Returns that moment's `time.monotonic`."""
        is_open = False
        while not is_open:  # a viewer loads the page again if that has failed
            with contextlib.suppress(*_FAILURES):
                await self._open(f"/elections/{self._hall.election}")
                is_open = True
        following = asyncio.create_task(self._follow())
        has_paper = False
        try:
            while True:
                self._is_due.clear()
                try:
                    results = await self._ask(f"/api/votes/results?election_id={self._hall.election}")
                    election = await self._ask(self._path)
                    if not has_paper:
                        await self._read_paper()
                        await self._ask("/api/network")
                        has_paper = True
                    if results["verified"] and election["state"] == "closed":
                        return time.monotonic()
                    if results["stale"] or election["counted"] or election["state"] != results["state"]:
                        self._is_due.set()
                except _FAILURES:
                    self._is_due.set()
                await asyncio.sleep(_jittered(THROTTLE_S))
                await self._is_due.wait()
        finally:
            await cancel_and_wait(following)

    async def _follow(self) -> None:
        """Note each change of the network's state: by WebSocket, or else by polling."""
        pause_s = 1.0
        polled = None
        while True:
            self.asked.append("/api/live")
            with contextlib.suppress(*_FAILURES):
                async with self.session.ws_connect("/api/live") as socket:
                    async for message in socket:
                        pause_s = 1.0
                        self.received_bytes += len(message.data)
                        if message.data.startswith('{"network"'):
                            self._is_due.set()
            await asyncio.sleep(_jittered(pause_s))
            pause_s = min(2 * pause_s, POLL_S_MAX)
            with contextlib.suppress(*_FAILURES):
                before, polled = polled, await self._ask("/api/network")
                self.has_polled = True
                if polled != before:
                    self._is_due.set()


def ballot_of(election: dict[str, Any], code: str) -> tuple[str, str]:
    """A code's public credential, and its packed ballot for the first option of an election as the API shows it."""
    marks = bytes([1]) + bytes(len(election["options"]) - 1)
    secret = derive_credential(election["uuid"], code)
    packed = encrypt_and_pack(read_election(election["encryption"]), secret, marks, lambda: secrets.randbelow(ORDER))
    return point_text(public_credential(election["uuid"], code)), base64.b64encode(packed).decode()


async def _prepare(trial: Trial) -> tuple[int, list[tuple[str, str]]]:
    """Create the election and its roll. Returns its id, and each voter's `ballot_of`."""
    settings = {"kinds": "secret", "credentials": "codes", "ballots_min": 1, "closes_at": int(time.time()) + 86_400}
    id_ = await create_election(trial.bed.gateway_url, ("Ada", "Bo", "Cy"), **settings)
    async with asyncio.timeout(START_WITHIN_S):
        while not (election := await trial.ask(f"/api/elections/{id_}"))["takes_ballots"]:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
    codes = [write_code(secrets.randbelow(CODES)) for _ in range(trial.scaled(VOTERS))]
    ballots = await asyncio.to_thread(lambda: [ballot_of(election, code) for code in codes])
    for at in range(0, len(ballots), ENTRIES_PER_CALL_MAX):
        add = [{"credential": credential} for credential, _ in ballots[at : at + ENTRIES_PER_CALL_MAX]]
        await trial.ask(f"/api/elections/{id_}/roll", {"add": add}, _WAITING)
    return id_, ballots


def _gateway_cpu_s(trial: Trial) -> float:
    usage = process_usage(trial.bed.pids()["gateway"])
    return 0.0 if usage is None else usage.cpu_s


async def _await_count(trial: Trial, election: int) -> tuple[float, int]:
    """Close an election. Returns the `time.monotonic` at which it is first seen to be counted, and its ballots."""
    await trial.ask(f"/api/elections/{election}/close", {}, {"Prefer": "wait=0"})
    while not (await trial.ask(f"/api/elections/{election}"))["counted"]:  # noqa: ASYNC110 - another process
        await asyncio.sleep(POLL_S)
    return time.monotonic(), (await trial.ask(f"/api/votes/results?election_id={election}"))["total"]


class _Meeting:
    """The voters' arrivals, and the figures of their phones."""

    def __init__(self, trial: Trial, hall: Hall, phones: contextlib.AsyncExitStack) -> None:
        self._trial = trial
        self._hall = hall
        self._phones = phones
        self.viewers: dict[Phone, asyncio.Task[float]] = {}
        self.opened_s: list[float] = []  # when each of them has opened the result page
        self.voter_bytes = 0

    def new_phone(self) -> Phone:
        phone = Phone(self._hall)
        self._phones.push_async_callback(phone.session.close)
        return phone

    def open_result(self, phone: Phone) -> None:
        self.opened_s.append(time.monotonic())
        self.viewers[phone] = asyncio.create_task(phone.watch())

    async def let_vote(self, ballots: list[tuple[str, str]], *, then_watch: bool) -> list[Phone]:
        """Let voters arrive at a steady rate, however slow the gateway is. Returns their phones once all have voted."""

        async def arrive(number: int) -> Phone:
            await asyncio.sleep(number * VOTING_S / VOTERS)
            phone = self.new_phone()
            is_accepted = await phone.vote(*ballots[number])
            self._trial.figures.votes_sent += 1
            self._trial.figures.votes_accepted += is_accepted
            self.voter_bytes += phone.received_bytes
            phone.received_bytes = 0
            if then_watch:
                self.open_result(phone)
            return phone

        return await asyncio.gather(*map(arrive, range(len(ballots))))


async def _hall(trial: Trial) -> None:
    """1,000 voters vote within five minutes. No ballot may be refused, and all must soon have the result."""
    raise_file_limit()  # each phone has two connections
    election, ballots = await _prepare(trial)
    figures = trial.figures
    hall = Hall(trial.bed.gateway_url, election)
    alone = max(1, round(ALONE_SHARE * len(ballots)))
    async with contextlib.AsyncExitStack() as phones:
        meeting = _Meeting(trial, hall, phones)
        phones.push_async_callback(lambda: cancel_and_wait(*meeting.viewers.values()))
        began_s = time.monotonic()
        began_cpu_s = _gateway_cpu_s(trial)
        first = await meeting.let_vote(ballots[:alone], then_watch=False)
        voter_cpu_s = (_gateway_cpu_s(trial) - began_cpu_s) / alone
        for phone in (*first, *(meeting.new_phone() for _ in range(trial.scaled(ONLOOKERS)))):
            meeting.open_result(phone)
        await meeting.let_vote(ballots[alone:], then_watch=True)
        ended_s = time.monotonic()
        cpu_s = _gateway_cpu_s(trial) - began_cpu_s
        viewed_minutes = sum(ended_s - opened_s for opened_s in meeting.opened_s) / 60
        viewer_bytes = sum(phone.received_bytes for phone in meeting.viewers)
        async with asyncio.timeout(START_WITHIN_S):
            counted_s, total = await _await_count(trial, election)
            figures.result_s = max(await asyncio.gather(*meeting.viewers.values())) - counted_s
    figures.notes += [
        f"voting took {(ended_s - began_s) / 60:.1f} minutes, and {cpu_s / (ended_s - began_s):.0%} of a core",
        f"a voter cost {1000 * voter_cpu_s:.0f} ms and {meeting.voter_bytes / len(ballots) / 1000:.0f} kB",
        f"a viewer's minute cost {1000 * (cpu_s - voter_cpu_s * len(ballots)) / viewed_minutes:.0f} ms"
        f" and {viewer_bytes / viewed_minutes / 1000:.0f} kB",
        f"{sum(phone.has_polled for phone in meeting.viewers)} of {len(meeting.viewers):,} viewers polled",
        f"the last had the result {figures.result_s:.1f} s after the count",
        f"failed requests: {dict(hall.failures) or 'none'}",
    ]
    if not figures.votes_accepted == total == len(ballots):
        figures.problems.append(f"of {len(ballots)} voters, {figures.votes_accepted} met no refusal, and {total} count")


ROWS = {"hall": Row(_hall)}
