"""Finds free ports for a network on this machine, and the processes that hold the others."""

import contextlib
import random
import socket
from collections.abc import Collection, Iterator

import psutil

from chain.errors import CommandError
from cluster.network import GATEWAYS_MAX, LOCAL, VALIDATORS_MAX, Ports

BLOCK = 80  # ports: enough for the largest network, as `ports_from` lays it out
# Below the ports that the system gives to outgoing connections, which could take that of a killed process.
# Above 10080, the highest port to which browsers refuse to connect (Fetch Standard, "Port blocking").
FIRST_PORTS = range(10_160, 30_000, BLOCK)


def port_is_free(bind: str, port: int) -> bool:
    """Whether a server could listen on this address and port now."""
    family = socket.AF_INET6 if ":" in bind else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        # Like a real server, accept a port that still has connections in TIME_WAIT.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((bind, port))
        except OSError:
            return False
    return True


def ports_from(first: int) -> Ports:
    """Ranges for any network, within BLOCK ports. An observer and further gateways follow the validators' JSON-RPC."""
    bootnode = first + 1 + VALIDATORS_MAX + GATEWAYS_MAX
    return Ports(gateway=first, rpc=first + 1, p2p=bootnode + 1, bootnode=bootnode)


@contextlib.contextmanager
def reserved_ports(count: int = BLOCK, avoid: Collection[int] = ()) -> Iterator[Ports]:
    """Ports for a network, in a free run of `count` that begins with the gateway's and is far from `avoid`.

    Processes need seconds until they listen. So the first number is held as a UDP port during the `with` block, and
    networks that start at the same time get different ports. Raises CommandError.
    """
    for first in random.SystemRandom().sample(FIRST_PORTS, len(FIRST_PORTS)):
        with socket.socket(type=socket.SOCK_DGRAM) as claim:
            try:
                claim.bind((LOCAL, first))
            except OSError:
                continue
            is_apart = all(abs(port - first) >= count for port in avoid)
            if is_apart and all(port_is_free(LOCAL, port) for port in range(first, first + count)):
                yield ports_from(first)
                return
    raise CommandError(f"no {count} ports in a row are free from {FIRST_PORTS.start} to {FIRST_PORTS.stop}")


def free_ports(count: int = BLOCK) -> int:
    """The first of `count` consecutive free ports."""
    with reserved_ports(count) as ports:
        return ports.gateway


def listeners(port: int) -> list[int]:
    """The pids of the processes that listen on a TCP port. Empty if the system hides them, as it may other users'."""
    return sorted({pid for pid, its_port in _listening() if pid and its_port == port})


def _listening() -> Iterator[tuple[int | None, int]]:
    """The pid and the port of each listening TCP socket."""
    with contextlib.suppress(OSError):  # Linux without /proc
        try:
            sockets = psutil.net_connections("tcp")
            yield from ((one.pid, one.laddr.port) for one in sockets if one.laddr and one.status == psutil.CONN_LISTEN)
        except psutil.AccessDenied:  # macOS shows that list only to root
            for process in psutil.process_iter():
                with contextlib.suppress(psutil.Error):  # it has ended, or is another user's
                    own = process.net_connections("tcp")
                    yield from ((process.pid, one.laddr.port) for one in own if one.status == psutil.CONN_LISTEN)


def describe_pids(pids: Collection[int]) -> str:
    """Words like " (pid 7)" or " (pids 7, 9)" to append to a subject; empty without pids."""
    return f" (pid{'s' if len(pids) > 1 else ''} {', '.join(map(str, pids))})" if pids else ""
