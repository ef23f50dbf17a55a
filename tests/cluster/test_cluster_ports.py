"""Free ports for networks that start at the same time."""

import os
import socket

import psutil
import pytest

from chain.errors import CommandError
from cluster import ports
from cluster.network import GATEWAYS_MAX, LOCAL, VALIDATORS_MAX, local_network
from tests.support.cluster.processes import free_ports


def test_reserved_used_and_avoided_ports_are_not_given_out(monkeypatch: pytest.MonkeyPatch) -> None:
    with ports.reserved_ports() as mine:
        monkeypatch.setattr(ports, "FIRST_PORTS", range(mine.gateway, mine.gateway + 1))
        with pytest.raises(CommandError, match="no 80 ports in a row"):
            ports.free_ports()
    with socket.create_server((LOCAL, mine.bootnode)), pytest.raises(CommandError):
        ports.free_ports()
    with pytest.raises(CommandError), ports.reserved_ports(avoid=[mine.gateway - 2]):
        pass
    assert ports.free_ports() == mine.gateway


def test_largest_network_fits_into_its_ports() -> None:
    with ports.reserved_ports() as mine:
        network = local_network(
            VALIDATORS_MAX, mine, chain_id=1, dev=True, block_interval_ms=1, observer=True, gateways=GATEWAYS_MAX
        )
    used = [port - mine.gateway for process in network for port in process.ports]
    assert len(used) == len(set(used) & set(range(ports.BLOCK))) == 2 * (31 + 1) + 3 + 1


@pytest.mark.parametrize("is_list_denied", [False, True], ids=["Linux", "macOS"])
def test_the_listener_is_named_without_root(monkeypatch: pytest.MonkeyPatch, is_list_denied: bool) -> None:
    def deny(_: str) -> None:
        raise psutil.AccessDenied

    if is_list_denied:
        monkeypatch.setattr(psutil, "net_connections", deny)
    with socket.create_server((LOCAL, 0)) as server, socket.create_connection(server.getsockname()) as client:
        assert ports.listeners(server.getsockname()[1]) == [os.getpid()]
        assert ports.listeners(client.getsockname()[1]) == []


def test_the_ports_of_a_test_stay_reserved_while_nothing_listens(monkeypatch: pytest.MonkeyPatch) -> None:
    first = free_ports()
    monkeypatch.setattr(ports, "FIRST_PORTS", range(first, first + 1))
    with pytest.raises(CommandError):
        ports.free_ports()
