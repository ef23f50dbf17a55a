"""Watches a gateway under load, and judges it by the table in docs/concepts/overload.md."""

import asyncio
import time
import uuid
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any

import httpx
import orjson

from chain.errors import CommandError
from chain.secret.codes import public_credential, write_code
from chain.secret.group import point_text
from laboratory.bench import secretvotes
from laboratory.bench.impatient import ACCEPTED, OVERLOADED, SILENT, Caller
from laboratory.bench.machine import process_usage
from laboratory.bench.votes import WAIT
from laboratory.bench.wire import HttpTarget
from serving.monitoring.conditions import Code, Condition, has_code, read_conditions
from serving.network.authorities import HTTPS

# For each kind of load: the records in a request, and the clients that find the capacity.
KINDS = {
    "batches": (500, 32),
    "votes": (1, 1_024),
    "anchors": (1, 128),
    "secret-votes": (1, 128),
    "secret-batches": (20, 16),
}
PROBES_PER_S = 4
MONITOR_S = 1.0
CALM_S = 5.0
BACKLOG_S_MAX = 300.0
PATIENT_S = 90.0
ANSWERED_MIN = 0.99
SERVED_MIN = 0.9
USEFUL_MIN = 0.5
FULL = "journal-full"  # the journal's limits win over the table
Figures = dict[str, Any]


@dataclass(slots=True)
class Watched:
    """A gateway that gets the load. `source` is the load's local address; a voter with a code uses another."""

    url: str
    pid: int
    metrics_url: str
    source: tuple[str, int] | None
    api_key: str | None = None
    others_pending: int = 0  # so many pending records may be those of other clients

    def caller(self, **settings: Any) -> Caller:
        """A caller at the load's address."""
        return Caller(HttpTarget.of(self.url), self.source, **settings)

    def cpu_s(self) -> float:
        """The gateway's CPU time so far. Raises CommandError."""
        if (usage := process_usage(self.pid)) is None:
            raise CommandError("the gateway has ended under the load")
        return usage.cpu_s

    async def ask(self, path: str, body: object = None) -> Any:
        """The response to a GET, or to a POST of `body`, once it is final. Raises CommandError."""
        headers = {"prefer": "wait=30"} | ({"X-API-Key": self.api_key} if self.api_key else {})
        try:
            async with httpx.AsyncClient(timeout=PATIENT_S, trust_env=False, verify=HTTPS, headers=headers) as client:
                response = await client.request("GET" if body is None else "POST", self.url + path, json=body)
        except httpx.HTTPError as error:
            raise CommandError(f"{self.url}{path} does not answer: {error!r}") from None
        if response.status_code not in (httpx.codes.OK, httpx.codes.CREATED):
            raise CommandError(f"{self.url}{path} answers {response.status_code} {response.text[:300]}")
        return response.json()

    async def new_election(self, *, is_secret: bool = False, **more: object) -> int:
        """Create an election that takes ballots, and return its id. Raises CommandError."""
        id_ = time.time_ns() // 1_000
        document = {"election_id": id_, "title": "Overload", "options": list(secretvotes.OPTIONS), "kinds": "open"}
        await self.ask("/api/elections", document | more | (secretvotes.definition() if is_secret else {}))
        if is_secret:
            await secretvotes.wait_for_key(self.url, id_)
        return id_

    def requests(self, kind: str, election: int, name: str, headers: str = "") -> Callable[[int], bytes]:
        """A function that makes the request with a number. Its records' ids are those of `record_name`."""
        headers += f"X-API-Key: {self.api_key}\r\n" if self.api_key else ""
        if kind == "anchors":
            target = HttpTarget.of(self.url, "/v1/anchor")
            run = uuid.uuid4().int >> 64 << 64
            form = b'{"batch_id":"%b","merkle_root":"%064x","product_count":1}'
            return lambda n: target.post(form % (str(uuid.UUID(int=run + n)).encode(), n + 1), headers=headers)
        size = KINDS[kind][0]
        names = [record_name(name, "@", place) for place in range(KINDS[kind][0])]
        votes = [{"voter_id": one, "election_id": election, "choice": 0, "transaction_id": one} for one in names]
        target = HttpTarget.of(self.url, "/api/votes/batch" if size > 1 else "/api/votes/submit")
        body = orjson.dumps({"votes": votes} if size > 1 else votes[0])
        return lambda n: target.post(body.replace(b"@", b"%d" % n), headers=headers)

    async def coded_requests(self, count: int) -> Callable[[int], bytes]:
        """Create an election for `count` voters with codes. Returns a function that makes each one's request."""
        id_ = await self.new_election(credentials="codes")
        name = (await self.ask(f"/api/elections/{id_}"))["uuid"]
        codes = [write_code(n) for n in range(count)]
        roll = [{"credential": point_text(public_credential(name, code))} for code in codes]
        await self.ask(f"/api/elections/{id_}/roll", {"add": roll})
        target = HttpTarget.of(self.url, f"/api/elections/{id_}/ballot")
        return lambda n: target.post(orjson.dumps({"code": codes[n % count], "choice": 0}))

    async def deliver_backlog(self) -> None:
        """Wait until at most `others_pending` records are pending. Raises CommandError."""
        until_s = time.monotonic() + BACKLOG_S_MAX
        while (depth := (await self.ask("/ready"))["journal_depth"]) > self.others_pending:
            if time.monotonic() > until_s:
                raise CommandError(f"{depth} records are still pending {BACKLOG_S_MAX:.0f} s after the load")
            await asyncio.sleep(0.2)


def record_name(name: str, request: object, place: int) -> str:
    """The voter id and the transaction id of the vote at a place in a request."""
    return f"{name}-{request}-{place}"


async def measure_capacity(gateway: Watched, kind: str, seconds: float, *, keeps: bool = False) -> Figures:
    """The records that become final, for each second and each second of CPU time, from callers who wait for that."""
    election = await gateway.new_election(is_secret=kind.startswith("secret"))
    caller = gateway.caller(keeps=keeps, give_up_s=PATIENT_S)
    began_s = time.monotonic()
    cpu_s = gateway.cpu_s()
    try:
        await caller.insist(gateway.requests(kind, election, "capacity", WAIT), KINDS[kind][1], seconds)
    finally:
        caller.close()
    await gateway.deliver_backlog()
    if not caller.records:
        raise CommandError(f"the gateway accepted no record: {dict(caller.outcomes)}")
    return {
        "per_second": caller.records / (time.monotonic() - began_s),
        "per_cpu_second": caller.records / max(0.01, gateway.cpu_s() - cpu_s),
    }


async def watch(
    gateway: Watched, kind: str, election: int, load: Caller, seconds: float, run: Callable[[], Awaitable[None]]
) -> Figures:
    """Await `run()`, which makes `load` send for `seconds`, and probe the gateway meanwhile and afterwards.

    The lone votes go to `election`, from the load's address unless that sends single votes, too. Raises CommandError.
    """
    target = HttpTarget.of(gateway.url)
    conditions = set[Condition]()
    lone = Caller(target) if kind.endswith("votes") else gateway.caller()
    coded = Caller(target)
    by_code = await gateway.coded_requests(int(seconds * PROBES_PER_S) + 2)
    monitors = {url: Caller(HttpTarget.of(url), give_up_s=MONITOR_S) for url in _monitored(gateway)}
    began_s = time.monotonic()
    cpu_s = gateway.cpu_s()
    await asyncio.gather(
        run(),
        lone.offer(gateway.requests("votes", election, "lone"), PROBES_PER_S, seconds),
        coded.offer(by_code, PROBES_PER_S, seconds),
        *(_monitor(one, seconds, conditions) for one in monitors.values()),
    )
    load.close()
    ended_s = time.monotonic()
    used_s = max(0.01, gateway.cpu_s() - cpu_s)
    backlog = (await gateway.ask("/ready"))["journal_depth"]
    await asyncio.sleep(CALM_S)
    after = await gateway.caller(give_up_s=PATIENT_S).send(gateway.requests("votes", election, "after")(0))
    is_over = not has_code(read_conditions(await gateway.ask("/ready")), Code.OVERLOADED)
    await gateway.deliver_backlog()
    return {
        "seconds": ended_s - began_s,
        "requests": load.outcomes.total(),
        "outcomes": dict(load.outcomes),
        "acknowledged": load.records,
        "per_second": load.records / seconds,
        "per_cpu_second": load.records / used_s,
        "cores": used_s / (ended_s - began_s),
        "answered": 1 - load.share(SILENT),
        "monitors": min(one.share(ACCEPTED) for one in monitors.values()),
        "lone": dict(lone.outcomes),
        "coded": dict(coded.outcomes),
        "concerns": sorted(condition.message for condition in conditions),
        "conditions": sorted({condition.code for condition in conditions}),
        "backlog": backlog,
        "is_usual_after": after.outcome == ACCEPTED and is_over,
        "delivered_after_s": time.monotonic() - ended_s,
    }


def _monitored(gateway: Watched) -> list[str]:
    return [f"{gateway.url}/health", f"{gateway.url}/ready", *filter(None, [gateway.metrics_url])]


async def _monitor(caller: Caller, seconds: float, conditions: set[Condition]) -> None:
    """Ask for one path, as Kubernetes or Prometheus would, and note the conditions of `/ready`."""
    host, port, path = caller.target
    until_s = time.monotonic() + seconds
    while time.monotonic() < until_s:
        attempt = await caller.send(f"GET {path} HTTP/1.1\r\nHost: {host}:{port}\r\n\r\n".encode())
        if path == "/ready" and attempt.outcome == ACCEPTED:
            conditions.update(read_conditions(orjson.loads(attempt.body)))
        await asyncio.sleep(max(0, 2 / PROBES_PER_S - attempt.took_s))


def _served(outcomes: Mapping[str, int]) -> float:
    return outcomes.get(ACCEPTED, 0) / max(1, sum(outcomes.values()) - outcomes.get(FULL, 0))


def goals(figures: Figures, capacity: Figures) -> list[tuple[str, str, bool]]:
    """For each goal under overload: its words, what `watch` has found, and whether that meets it."""
    useful = figures["per_cpu_second"] / capacity["per_cpu_second"]
    rates = f"{useful:.0%}; {figures['per_second']:,.0f} a second by the clock, on {figures['cores']:.2f} cores"
    is_named = Code.OVERLOADED in figures["conditions"]
    rows = [
        ("half of the capacity is acknowledged, for each second of CPU time", rates, useful >= USEFUL_MIN),
        ("99% of requests are answered in time", f"{figures['answered']:.1%}", figures["answered"] >= ANSWERED_MIN),
        ("/health, /ready and /metrics answer 200 within 1 s", f"{figures['monitors']:.0%}", figures["monitors"] == 1),
    ]
    for who, outcomes in (("a lone vote", figures["lone"]), ("a voter with a code", figures["coded"])):
        found = f"{_served(outcomes):.0%}" + (f", besides {outcomes[FULL]} {FULL}" if FULL in outcomes else "")
        rows.append((f"{who} is served nine times in ten", found, _served(outcomes) >= SERVED_MIN))
    was_refused = OVERLOADED in figures["outcomes"]
    is_usual = figures["is_usual_after"]
    return [
        *rows,
        ("a concern names the overload", "yes" if is_named else "no", is_named or not was_refused),
        (f"a vote is accepted as usual {CALM_S:g} s afterwards", "yes" if is_usual else "no", is_usual),
    ]
