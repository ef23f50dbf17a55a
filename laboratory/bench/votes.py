"""`psephos bench votes`: sends ballots to the gateway, one or many per request, and waits until they are confirmed."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

import httpx
import orjson

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.storage import ABI
from chain.errors import CommandError
from laboratory.bench import secretvotes
from laboratory.bench.follower import log_reader
from laboratory.bench.generator import Requests
from laboratory.bench.run import Workload
from laboratory.bench.testbed import Testbed
from laboratory.bench.wire import HttpTarget, RpcFailed
from serving.network.authorities import HTTPS

OPTIONS = ("red", "green", "blue")
BATCH = 500  # the default number of votes in a batch
WAIT = "Prefer: wait=30\r\n"
WARMUP_SHARE = 0.1
WARMUP_MAX = 2_000
CREATE_TIMEOUT_S = 30.0


async def create_election(gateway_url: str, options: Sequence[str], id_: int | None = None, /, **more: object) -> int:
    """Create an election, wait until it is final, and return its id (default: the time in ms). Raises CommandError.

    Without `options`, `more` must have its `questions`.
    """
    id_ = id_ or time.time_ns() // 1_000_000
    document = {"election_id": id_, "title": "Benchmark", "kinds": "both", **more}
    document |= {"options": list(options)} if options else {}
    try:
        async with httpx.AsyncClient(timeout=CREATE_TIMEOUT_S, trust_env=False, verify=HTTPS) as client:
            response = await client.post(f"{gateway_url}/api/elections", json=document, headers={"prefer": "wait=20"})
    except httpx.HTTPError as error:
        raise CommandError(f"{gateway_url} does not answer: {error!r}") from None
    if response.status_code not in (httpx.codes.OK, httpx.codes.CREATED):
        raise CommandError(f"no election was created: {response.status_code} {response.text[:300]}")
    return id_


def _vote(election: int, number: int, name: str, options: int) -> dict[str, object]:
    choice = number % 7 % options  # options get different counts, so that the check notices a mixed-up tally
    return {
        "voter_id": f"{name}-{number}",
        "election_id": election,
        "choice": choice,
        "transaction_id": f"{name}:{number}",
    }


def prepare(
    gateway_url: str,
    election: int,
    count: int,
    batch: int | None,
    name: str,
    options: int = len(OPTIONS),
    encrypt: Callable[[list[dict[str, object]]], None] | None = None,
) -> tuple[Requests, Counter[int]]:
    """Prepare `count` votes from distinct voters. Returns the requests and the expected count of each option.

    For a secret election, pass an `encrypt` function that replaces each vote's choice with an encrypted ballot.
    """
    votes = [_vote(election, number, name, options) for number in range(count)]
    counts: Counter[int] = Counter(int(str(vote["choice"])) for vote in votes)
    if encrypt is not None:
        encrypt(votes)
    if batch is None:
        endpoint = HttpTarget.of(gateway_url, "/api/votes/submit")
        return Requests([endpoint.post(orjson.dumps(vote), headers=WAIT) for vote in votes], 1), counts
    endpoint = HttpTarget.of(gateway_url, "/api/votes/batch")
    bodies = (orjson.dumps({"votes": votes[first : first + batch]}) for first in range(0, count, batch))
    return Requests([endpoint.post(body, headers=WAIT) for body in bodies], batch), counts


def judge_one(status: int, body: bytes) -> int:
    """Return 1 if the response says that the ballot is confirmed, else 0."""
    return int(status == 200 and b'"status":"confirmed"' in body)


def judge_batch(status: int, body: bytes) -> int:
    """The number of confirmed ballots in a batch."""
    return body.count(b'"status":"confirmed"') if status == 200 else 0


async def _check(bed: Testbed, election: int, expected: Counter[int]) -> list[str]:
    """Check that the validators and the gateway report the expected tally, and that all logs have the same root."""
    wanted = [expected[option] for option in range(len(OPTIONS))]
    problems = []
    roots = set()
    tally = {"to": "0x" + ELECTIONS.hex(), "data": "0x" + ABI.encode_call("tally", election).hex()}
    for name in filter(bed.is_running, bed.rpc_urls):
        try:
            response = await bed.call("eth_call", tally, "latest", at=name)
            roots.add((await bed.call("poa_getLog", hex(election), at=name))["root"])
        except RpcFailed as error:
            problems.append(str(error))
            continue
        counts = list(ABI.decode_result("tally", bytes.fromhex(response[2:]))[0])
        if counts != wanted:
            problems.append(f"{name} reports the tally {counts}, expected {wanted}")
    if len(roots) != 1:
        problems.append(f"the validators report {len(roots)} different roots for the election's log")
    async with httpx.AsyncClient(timeout=CREATE_TIMEOUT_S, trust_env=False, verify=HTTPS) as client:
        told = (await client.get(f"{bed.gateway_url}/api/votes/results?election_id={election}")).json()
    counts = [int(option["count"]) for option in told.get("results", [])]
    if counts != wanted:
        problems.append(f"the gateway reports the tally {counts}, expected {wanted}")
    return problems


async def workload(
    bed: Testbed, *, form: str | None, mode: str, count: int, batch: int | None, id_: int | None = None
) -> Workload:
    """Create an election, and return the workload for it. Raises CommandError.

    `form` is None for open votes, and one of `secretvotes.FORMS` for secret ones. `id_` is the election's id.
    """
    is_secret = form is not None
    options = secretvotes.OPTIONS if is_secret else OPTIONS
    batch = batch or BATCH
    if is_secret:
        batch = min(batch, secretvotes.BATCH)
        election = await create_election(bed.gateway_url, options, id_, **secretvotes.definition())
        await secretvotes.wait_for_key(bed.gateway_url, election)
    else:
        election = await create_election(bed.gateway_url, options, id_)
    size = batch if mode == "batch" else None
    count -= count % batch if size else 0
    warmup_count = max(size or 1, min(int(count * WARMUP_SHARE), WARMUP_MAX))
    warmup_count -= warmup_count % (size or 1)
    encrypt = None if form in (None, "choice") else secretvotes.Encrypter(bed, election, is_packed=form == "packed")
    make = partial(prepare, bed.gateway_url, election, batch=size, options=len(options), encrypt=encrypt)
    warmup, warmup_counts = await asyncio.to_thread(make, warmup_count, name="warm")
    requests, counts = await asyncio.to_thread(make, count, name="voter")
    return Workload(
        kind="secret votes" if is_secret else "votes",
        mode=mode,
        endpoints=[HttpTarget.of(bed.gateway_url)],
        warmup=warmup,
        requests=requests,
        judge=judge_batch if size else judge_one,
        read=log_reader(election),
        check=partial(secretvotes.check if is_secret else _check, bed, election, warmup_counts + counts),
    )
