"""Simulated clients of a network's gateways, which record every response.

They cast and resend ballots, vote twice, query the status of ballots, and anchor Merkle roots. If there are several
gateways, they also ask each of them for the newest election, ballot and anchor that any of them has confirmed.
"""

import asyncio
import contextlib
import random
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

import aiohttp
import orjson

from chain.election.question import Option, Question
from gateway.elections.nullifier import ElectionKey
from laboratory.history import (
    AnchorRequest,
    BallotRequest,
    ItemKind,
    LoggedAnchor,
    Outcome,
    ReceiptPlace,
    Sighting,
    TallyRead,
)

OPTIONS = ("red", "green", "blue")
QUESTION = Question("Chaos", tuple(map(Option, OPTIONS)))
TIMEOUT_S = 12.0
WAITS_S = (0, 0, 2, 8)  # each request picks one of these values for its `Prefer: wait` header
ATTEMPTS_MAX = 12
BACKOFF_S = 0.25
ANCHORS_SHARE = 0.2  # the share of anchors among the new records
AGAIN_SHARE = 0.5  # with `revote`: the share of ballots that come from one of a client's latest voters
RECENT = 6  # how many of its latest ballots a client picks from, so that a voter's ballots often overtake each other
THINKING_S = 0.005  # gateways tell the time in milliseconds, so a voter's ballots must be some of them apart
LOOK_EVERY_S = 0.25
ELECTION_EVERY_S = 4.0
ELECTIONS_MAX = 10  # for each gateway, since they stay on the chain
REQUESTS_MAX = 1_000_000
FAILURES = (aiohttp.ClientError, TimeoutError)  # errors after which a request's outcome is unknown
_OUTCOMES: dict[str, Outcome] = {"confirmed": "ok", "pending": "pending", "rejected": "refused", "unknown": "absent"}


@dataclass(frozen=True, slots=True)
class SentBallot:
    """One ballot as a client sends it; `nullifier` and `record_id` identify it on the chain."""

    transaction_id: str
    voter_id: str
    choice: int
    nullifier: bytes
    record_id: bytes


@dataclass(frozen=True, slots=True)
class Backlog:
    """A gateway's number of pending records of all kinds, and a height that includes all its final records."""

    pending: int
    height: int


@dataclass(slots=True)
class Load:
    """Simulates clients that send a total of `rate` new records per second. Times are seconds since `began`.

    With `revote`, voters vote again, and each request goes to any gateway. Otherwise a voter stays with one gateway.
    """

    gateway_urls: tuple[str, ...]
    key: ElectionKey
    seed: int
    rate: float
    clients: int
    waits_s: tuple[int, ...] = WAITS_S
    revote: bool = False
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)  # for every request: the API key
    began: float = field(default_factory=time.monotonic)
    requests: list[BallotRequest] = field(default_factory=list)
    tallies: list[TallyRead] = field(default_factory=list)
    anchors: list[AnchorRequest] = field(default_factory=list)
    sightings: list[Sighting] = field(default_factory=list)
    stopping: asyncio.Event = field(default_factory=asyncio.Event)
    _newest: dict[ItemKind, tuple[int, str]] = field(default_factory=dict)  # confirmed anywhere: its height and its id
    _http: aiohttp.ClientSession = field(init=False)

    def __post_init__(self) -> None:
        # The clients use aiohttp because httpx was a bottleneck: it needed most of a CPU core for 50 records a second.
        connector = aiohttp.TCPConnector(limit=self.clients + 4 * len(self.gateway_urls))
        self._http = aiohttp.ClientSession(
            connector=connector, headers=self.headers, timeout=aiohttp.ClientTimeout(total=TIMEOUT_S)
        )

    def now_s(self) -> float:
        """Seconds since `began`."""
        return time.monotonic() - self.began

    async def run(self) -> None:
        """Send records until `stopping` is set. Then wait for each client to finish or abandon its last ballot."""
        async with asyncio.TaskGroup() as tasks:
            for number in range(self.clients):
                tasks.create_task(self._run_client(number))
            if len(self.gateway_urls) > 1:
                for gateway in range(len(self.gateway_urls)):
                    tasks.create_task(self._create_elections(gateway))
                    tasks.create_task(self._look_for_newest(gateway))

    async def close(self) -> None:
        """Close the connections."""
        await self._http.close()

    async def _ask(self, gateway: int, method: str, path: str, **request: Any) -> tuple[int, dict[str, Any]]:
        """Send a request, and return the status and JSON body. Raises aiohttp.ClientError or TimeoutError.

        A request that is answered `overloaded` has left no trace, so it is sent again, up to ATTEMPTS_MAX times in all.
        """
        for _ in range(ATTEMPTS_MAX):
            async with self._http.request(method, self.gateway_urls[gateway] + path, **request) as response:
                try:
                    parsed = orjson.loads(await response.read())
                except orjson.JSONDecodeError:
                    parsed = None
            document = parsed if isinstance(parsed, dict) else {}
            if document.get("code") != "overloaded":
                break
            await asyncio.sleep(float(response.headers["Retry-After"]))
        return response.status, document

    def vote(self, name: str, voter: str, choice: int) -> SentBallot:
        """Make a ballot. Its transaction id is derived from `name`, which must differ for each ballot."""
        transaction_id = f"chaos-{name}"
        return SentBallot(transaction_id, voter, choice, self.key.nullifier(voter), self.key.record_id(transaction_id))

    async def _run_client(self, number: int) -> None:
        dice = random.Random(f"caller {self.seed} {number}")  # nosec B311 # seeded to make the ballots reproducible
        count = 0
        sent: list[SentBallot] = []
        await self._pause(dice.expovariate(self.rate / self.clients))  # or all would begin at once, far above `rate`
        while not self.stopping.is_set() and len(self.requests) < REQUESTS_MAX:
            count += 1
            pause = asyncio.create_task(self._pause(dice.expovariate(self.rate / self.clients)))
            if dice.random() < ANCHORS_SHARE:
                await self._anchor(number % len(self.gateway_urls))
                await pause
                continue
            name = f"{number}-{count}"
            voter = f"voter-{number}-{count}"
            if self.revote and sent and dice.random() < AGAIN_SHARE:
                voter = dice.choice(sent[-RECENT:]).voter_id
                await asyncio.sleep(THINKING_S)
            vote = self.vote(name, voter, dice.randrange(len(OPTIONS)))
            sent.append(vote)
            await self._submit_with_retries(vote, dice)
            act = dice.random()
            if act < 0.1:
                repeated = dice.choice(sent[-RECENT:]) if self.revote else vote
                await self.submit(repeated, dice.choice(self.waits_s), self._gateway_for(repeated, dice))
            elif act < 0.2:
                await asyncio.sleep(THINKING_S)
                second_ballot = self.vote(f"{name}-again", voter, (vote.choice + 1) % len(OPTIONS))
                await self._submit_with_retries(second_ballot, dice)
            elif act < 0.3:
                asked = dice.choice(sent)
                await self.ask(asked, self._gateway_for(asked, dice))
            await pause

    async def _pause(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.stopping.wait()

    def _gateway_for(self, vote: SentBallot, dice: random.Random) -> int:
        return dice.randrange(len(self.gateway_urls)) if self.revote else vote.nullifier[0] % len(self.gateway_urls)

    async def _submit_with_retries(self, vote: SentBallot, dice: random.Random) -> None:
        """Submit a ballot, and retry while its outcome is unknown, up to ATTEMPTS_MAX attempts in total.

        A random 20% of the ballots are never retried, so that the history also contains unknown outcomes.
        """
        gives_up = dice.random() < 0.2
        for _ in range(ATTEMPTS_MAX):
            outcome = await self.submit(vote, dice.choice(self.waits_s), self._gateway_for(vote, dice))
            if outcome != "unknown" or gives_up or self.stopping.is_set():
                return
            await asyncio.sleep(BACKOFF_S)

    async def submit(self, vote: SentBallot, wait_s: int, gateway: int) -> Outcome:
        """Cast one ballot and record the response."""
        body = {
            "election_id": str(self.key.election),
            "voter_id": vote.voter_id,
            "choice": vote.choice,
            "transaction_id": vote.transaction_id,
        }
        headers = {"prefer": f"wait={wait_s}"}
        return await self._ask_and_record(
            "submit", vote, gateway, "POST", "/api/votes/submit", json=body, headers=headers
        )

    async def _anchor(self, gateway: int) -> None:
        """Anchor a new Merkle root and record the response."""
        batch = uuid.uuid4()
        anchor = LoggedAnchor(batch.bytes.ljust(32, b"\0"), batch.bytes * 2)
        body = {"batch_id": str(batch), "merkle_root": anchor.merkle_root.hex(), "product_count": 100}
        started_s = self.now_s()
        outcome: Outcome = "unknown"
        with contextlib.suppress(*FAILURES):
            status, _ = await self._ask(gateway, "POST", "/v1/anchor", json=body)
            if status in (200, 202):
                outcome = "pending"
        self.anchors.append(AnchorRequest(anchor, started_s, self.now_s(), outcome))

    async def ask(self, vote: SentBallot, gateway: int) -> Outcome:
        """Query the status of a ballot and record the response."""
        query = {"transaction_id": vote.transaction_id, "election_id": str(self.key.election)}
        return await self._ask_and_record("ask", vote, gateway, "GET", "/api/votes/transaction-status", params=query)

    async def _ask_and_record(
        self, kind: Literal["submit", "ask"], vote: SentBallot, gateway: int, method: str, path: str, **request: Any
    ) -> Outcome:
        started_s = self.now_s()
        outcome: Outcome = "unknown"
        place = None
        detail = "the run was interrupted"
        try:
            status, reply = await self._ask(gateway, method, path, **request)
        except FAILURES as error:
            detail = type(error).__name__
        else:
            outcome = _outcome(kind, status, reply)
            place = _place(reply) if outcome == "ok" else None
            detail = _summarise(status, reply)
            if place is not None:
                self._note_confirmed("ballot", "0x" + vote.record_id.hex(), place.block_number)
        finally:
            sent = vote.record_id, vote.nullifier, QUESTION.marks_of([vote.choice])
            self.requests.append(BallotRequest(kind, *sent, started_s, self.now_s(), outcome, place, detail, gateway))
        return outcome

    async def _create_elections(self, gateway: int) -> None:
        """Now and then, create an election for the other gateways to find."""
        for number in range(ELECTIONS_MAX):
            await self._pause(ELECTION_EVERY_S)
            if self.stopping.is_set():
                return
            id_ = f"{self.key.election}{gateway}{number}"
            body = {"election_id": id_, "title": "Chaos: a new election", "options": OPTIONS}
            await self._sight("election", id_, gateway, "POST", "/api/elections", json=body)

    async def _look_for_newest(self, gateway: int) -> None:
        paths = {
            "election": "/api/elections/",
            "ballot": f"/api/votes/transaction-status?election_id={self.key.election}&record_id=",
            "anchor": "/v1/anchor/",
        }
        while not self.stopping.is_set() and len(self.sightings) < REQUESTS_MAX:
            sent = [str(uuid.UUID(bytes=request.anchor.batch_id[:16])) for request in self.anchors[-1:]]
            await self._pause(LOOK_EVERY_S)
            for id_ in sent:  # only a read confirms an anchor
                await self._sight("anchor", id_, gateway, "GET", paths["anchor"] + id_)
            for kind in list(self._newest):
                _, id_ = self._newest[kind]
                await self._sight(kind, id_, gateway, "GET", paths[kind] + id_)

    async def _sight(self, kind: ItemKind, id_: str, gateway: int, method: str, path: str, **request: Any) -> None:
        """Make a request about an item, and record the response if it says whether the item is known."""
        started_s = self.now_s()
        with contextlib.suppress(*FAILURES):
            status, reply = await self._ask(gateway, method, path, **request)
            if status not in (200, 201, 404):
                return
            is_known = status != 404 and reply.get("status") != "unknown"
            is_ours = reply.get("network", "psephos").startswith("psephos")  # else the block is a public chain's
            height = reply.get("block_number") if is_ours else None
            self.sightings.append(Sighting(kind, id_, started_s, self.now_s(), is_known, height, gateway))
            if height is not None:
                self._note_confirmed(kind, id_, height)

    def _note_confirmed(self, kind: ItemKind, id_: str, height: int) -> None:
        self._newest[kind] = max(self._newest.get(kind, (0, "")), (height, id_))

    async def read_tally(self, gateway: int) -> bool:
        """Read and record the tally. Returns whether the gateway has given one that is not `stale`."""
        started_s = self.now_s()
        with contextlib.suppress(*FAILURES):
            status, reply = await self._ask(
                gateway, "GET", "/api/votes/results", params={"election_id": str(self.key.election)}
            )
            if status == 200:
                counts = tuple(int(option["count"]) for option in reply["results"])
                block_hash = bytes.fromhex(reply["block_hash"][2:])
                height = int(reply["block_number"])
                self.tallies.append(
                    TallyRead(started_s, self.now_s(), height, block_hash, counts, gateway, reply["stale"])
                )
                return not reply["stale"]
        return False

    async def read_backlog(self, gateway: int) -> Backlog | None:
        """Read a gateway's backlog; None if it does not answer, or is not ready."""
        with contextlib.suppress(*FAILURES):
            status, reply = await self._ask(gateway, "GET", "/ready")
            if status == 200:
                return Backlog(int(reply["journal_depth"]), int(reply["height"]))
        return None


def _outcome(kind: Literal["submit", "ask"], status: int, reply: dict[str, Any]) -> Outcome:
    """The outcome of a request about a ballot, according to the response of the gateway."""
    if status in ((200, 202) if kind == "submit" else (200, 404)):
        if reply.get("superseded") and reply.get("status") == "confirmed":
            return "replaced"
        return _OUTCOMES.get(str(reply.get("status")), "unknown")
    is_refused = kind == "submit" and 400 <= status < 500 and status not in (408, 429)
    return "refused" if is_refused else "unknown"


def _place(reply: dict[str, object]) -> ReceiptPlace | None:
    """Read a ballot's position on the chain from a `confirmed` response; None if a field is missing or malformed."""
    try:
        return ReceiptPlace(
            transaction_hash=bytes.fromhex(str(reply["transaction_hash"]).removeprefix("0x")),
            block_number=int(str(reply["block_number"])),
            block_hash=bytes.fromhex(str(reply["block_hash"]).removeprefix("0x")),
            index=int(str(reply["ballot_index"])),
        )
    except (KeyError, ValueError):
        return None


def _summarise(status: int, reply: dict[str, Any]) -> str:
    """A response in a few words, for the history."""
    return f"{status} {reply.get('status' if status < 300 else 'code', '')}".rstrip()
