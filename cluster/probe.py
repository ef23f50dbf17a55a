"""Checks the health of a network's processes, all at the same time and with a short timeout."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

import httpx

from chain.errors import CommandError
from chain.finality import quorum
from cluster.fault_injection import LinkFault
from cluster.network import NODES, NetworkLayout, Process
from cluster.processes import POLL_S, ProcessTable
from serving.experiments.link_faults import delay_ms
from serving.monitoring.conditions import Code, Condition, has_code, read_conditions
from serving.network.authorities import HTTPS

TIMEOUT_S = 1.0


@dataclass(frozen=True, slots=True)
class Health:
    """The health that a process reports. A number that it does not report is None."""

    healthy: bool = False
    ready: bool = False
    detail: str = ""
    height: int | None = None
    round: int | None = None
    peers: int | None = None
    mempool: int | None = None
    ballots: int | None = None
    anchors: int | None = None
    level: int | None = None
    conditions: tuple[Condition, ...] = ()  # `detail` includes their messages

    @property
    def is_serving(self) -> bool:
        """Whether the process serves, ready or not. During a long start, it is healthy but refuses calls."""
        return self.healthy and not has_code(self.conditions, Code.STARTING)


def _number(value: object) -> int | None:
    """A JSON number or a 0x-hex quantity; None for anything else."""
    if isinstance(value, str):
        with suppress(ValueError):
            return int(value, 0)
    return value if type(value) is int else None


class Prober:
    """Keeps one connection to each process; `close` it at the end."""

    def __init__(self) -> None:
        # Use a separate client for each probed process: threads that share a client can close each other's connections.
        # trust_env=False: requests to the processes must not go through a proxy that environment variables name.
        self._clients = defaultdict[str, httpx.Client](
            lambda: httpx.Client(timeout=TIMEOUT_S, trust_env=False, verify=HTTPS)
        )
        self._threads = ThreadPoolExecutor(max_workers=10, thread_name_prefix="probe")

    def close(self) -> None:
        """Close the connections."""
        self._threads.shutdown(wait=False, cancel_futures=True)
        for client in self._clients.values():
            client.close()

    def ask(self, processes: Iterable[Process]) -> dict[str, Health]:
        """The health of each process, by name."""
        wanted = list(processes)
        clients = [self._clients[p.name] for p in wanted]
        return dict(zip((p.name for p in wanted), self._threads.map(self._ask, clients, wanted), strict=True))

    def validators(self, node: Process) -> set[str]:
        """The addresses (0x-hex) of the next height's validators, as a node names them; empty if it does not."""
        with suppress(httpx.HTTPError):
            return set(self._call(self._clients[node.name], node, "poa_getValidators", 10 * TIMEOUT_S).get("next", ()))
        return set()

    def validators_lost_by(self, gateway: Process) -> list[str]:
        """The names of the validators that a gateway does not reach; empty if it does not say so in public."""
        with suppress(httpx.HTTPError, KeyError, TypeError):
            listed = _object(self._clients[gateway.name].get(f"{gateway.url}/api/network"))["validators"]
            return [str(one["name"]) for one in listed if one["status"] == "unreachable"]
        return []

    def _ask(self, client: httpx.Client, process: Process) -> Health:
        try:
            healthy = client.get(f"{process.url}/health")
            ready = client.get(f"{process.url}/ready")
            status = self._call(client, process, "poa_status") if process.kind in NODES and healthy.is_success else {}
        except httpx.TimeoutException:
            return Health(detail="no answer in time")
        except httpx.HTTPError:
            return Health(detail="no connection")
        told = _object(ready)
        detail = "" if ready.is_success else str(told.get("detail") or told.get("reason") or "not ready")
        if told.get("cause") and told.get("level") not in (1, 2):  # a gateway at which records wait
            detail = str(told.get("meaning"))
        conditions = read_conditions(told)
        messages = [detail, *(condition.message for condition in conditions)]
        detail = "; ".join(dict.fromkeys(filter(None, messages)))
        return Health(
            healthy=healthy.is_success,
            ready=ready.is_success,
            detail=detail,
            height=_number(status.get("height")),
            round=_number(status.get("round")),
            peers=_number(status.get("peerCount")),
            mempool=_number(status.get("mempool")),
            ballots=_number(status.get("ballots")),
            anchors=_number(status.get("anchors")),
            level=_number(told.get("level")),
            conditions=conditions,
        )

    def _call(
        self, client: httpx.Client, process: Process, method: str, timeout_s: float = TIMEOUT_S
    ) -> dict[str, Any]:
        call = {"jsonrpc": "2.0", "id": 1, "method": method, "params": []}
        result = _object(client.post(process.url, json=call, timeout=timeout_s)).get("result")
        return result if isinstance(result, dict) else {}


def can_sign(network: NetworkLayout, health: Mapping[str, Health], faults: list[LinkFault]) -> bool:
    """Whether a quorum of the validators is ready. Votes may have changed them, so a ready node names them.

    A ready node has reached a quorum, but needs seconds to notice a pause or a cut. So it speaks only for the
    validators that are not in this data directory.
    """
    nodes = network.of_kind(*NODES)
    ready = [node for node in nodes if health.get(node.name, Health()).ready]
    absent = {node.address for node in nodes if node not in ready}
    with closing(Prober()) as prober:
        for node in ready:
            cut_off = {other.address for other in nodes if delay_ms(faults, node.name, other.name) is None}
            validators = prober.validators(node)
            if validators and len(validators - absent - cut_off) >= quorum(len(validators)):
                return True
    return False


def wait_for_start(
    table: ProcessTable, processes: Sequence[Process], has_started: Callable[[Health], bool], within_s: float
) -> None:
    """Wait until `has_started` is true for each process. Raises CommandError if one ends, or takes too long."""
    deadline = time.monotonic() + within_s
    with closing(Prober()) as prober:
        while waiting := [name for name, health in prober.ask(processes).items() if not has_started(health)]:
            for name in waiting:
                table.check_alive(name)
            if time.monotonic() > deadline:
                late = (f"{name} (see {table.log_file(name)})" for name in waiting)
                raise CommandError(f"{', '.join(late)} did not finish starting within {within_s:.0f} s")
            time.sleep(POLL_S)


def _object(response: httpx.Response) -> dict[str, Any]:
    try:
        document = response.json()
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}
