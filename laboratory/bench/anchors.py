"""`psephos bench anchors`: sends Merkle roots through the gateway, one per request, and waits until all are final."""

import hashlib
import uuid

import orjson

from laboratory.bench.follower import FinalityWatcher, log_reader
from laboratory.bench.generator import Load, Requests
from laboratory.bench.run import Workload
from laboratory.bench.testbed import Testbed
from laboratory.bench.votes import WAIT
from laboratory.bench.wire import HttpTarget, RpcFailed

WARMUP_SHARE = 0.1
WARMUP_MAX = 500
LOG = "anchors"
# The offsets of the batch id and the Merkle root in a leaf. The version, the chain and the kind of log come first.
_BATCH_AT = 42
_ROOT_AT = 74


def _batch_id(name: str, number: int) -> uuid.UUID:
    return uuid.UUID(bytes=hashlib.sha256(f"{name} {number}".encode()).digest()[:16], version=4)


def _root(name: str, number: int) -> bytes:
    return hashlib.sha256(f"root of {name} {number}".encode()).digest()


def prepare(gateway_url: str, name: str, count: int) -> Requests:
    """Build `count` requests with one anchor each."""
    endpoint = HttpTarget.of(gateway_url, "/v1/anchor")
    bodies = (
        orjson.dumps(
            {
                "batch_id": str(_batch_id(name, number)),
                "merkle_root": _root(name, number).hex(),
                "product_count": 100 + number % 1_000,
                "algorithm": "rfc6962-sha256",
            }
        )
        for number in range(count)
    )
    return Requests([endpoint.post(body, headers=WAIT) for body in bodies], 1)


def judge(status: int, _body: bytes) -> int:
    """1 if the anchor was accepted, else 0. The status is 202 for a new anchor and 200 for a known one."""
    return int(status in (200, 202))


class _Log:
    """Reads the log of anchors after the run, checks each anchor in it, and compares the logs of all validators."""

    def __init__(self, bed: Testbed, name: str, count: int, base: int) -> None:
        self._bed = bed
        self._base = base
        self._numbers = {_batch_id(name, number).bytes: number for number in range(count)}
        self._roots = [_root(name, number) for number in range(count)]
        self._problems: list[str] = []

    async def latencies(self, generator: Load, follower: FinalityWatcher) -> list[float]:
        """The latency of each anchor in seconds, from its scheduled send time to finality on all validators."""
        found: dict[int, float] = {}
        first = self._base
        size = follower.records
        while first < size:
            page = await self._bed.call("poa_getLogLeaves", LOG, hex(first), hex(size - first))
            for item in page:
                leaf = bytes.fromhex(item["leaf"][2:])
                number = self._numbers.get(leaf[_BATCH_AT : _BATCH_AT + 16])
                if number is None:
                    continue  # this anchor belongs to the warm-up
                if number in found or leaf[_ROOT_AT : _ROOT_AT + 32] != self._roots[number]:
                    self._problems.append(f"anchor {number} is in the log twice, or has the wrong root")
                found[number] = follower.reached_s(int(item["blockNumber"], 16)) - generator.due[number]
            first += len(page)
        if len(found) != len(self._roots):
            self._problems.append(f"{len(self._roots) - len(found)} of {len(self._roots)} anchors are not in the log")
        return list(found.values())

    async def check(self) -> list[str]:
        """A message for each check that failed."""
        heads = {}
        for name in filter(self._bed.is_running, self._bed.rpc_urls):
            try:
                head = await self._bed.call("poa_getLog", LOG, at=name)
                heads[name] = (head["size"], head["root"])
            except RpcFailed as error:
                self._problems.append(str(error))
        if len(set(heads.values())) != 1:
            self._problems.append(f"the validators' logs of anchors differ: {heads}")
        return self._problems


async def workload(bed: Testbed, *, count: int) -> Workload:
    """The workload for a network with a gateway."""
    base = int((await bed.call("poa_getLog", LOG))["size"], 16)
    # Anchors are permanent, so each run on an existing network needs new batch ids.
    run = uuid.uuid4().hex
    log = _Log(bed, run, count, base)
    return Workload(
        kind="anchors",
        mode="single",
        endpoints=[HttpTarget.of(bed.gateway_url)],
        warmup=prepare(bed.gateway_url, f"warm {run}", max(1, min(int(count * WARMUP_SHARE), WARMUP_MAX))),
        requests=prepare(bed.gateway_url, run, count),
        judge=judge,
        read=log_reader(LOG),
        check=log.check,
        latencies=log.latencies,
    )
