"""A running network in which each process has its own network namespace."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.creation import create
from cluster.network import NetworkLayout, Process
from cluster.processes import ProcessTable, stop_all
from tests.netns.namespaces import NamespacedTable, Namespaces, missing
from tests.support.cluster.contained_bugs import check_logs


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Print which tests cannot run, and why."""
    if any(item.get_closest_marker("netns") for item in items) and (why := missing()):
        for item in items:
            if item.get_closest_marker("netns"):
                item.add_marker(pytest.mark.skip(reason=f"NOT RUN: {why}"))


@pytest.fixture
def namespaces() -> Iterator[Namespaces]:
    """Namespaces for three validators, a gateway and a bootnode."""
    made = Namespaces(["bootnode", "validator-1", "validator-2", "validator-3", "gateway"])
    try:
        made.build()
        yield made
    finally:
        made.destroy()


@pytest.fixture
def table(namespaces: Namespaces, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessTable]:
    """A running network, each process in its own namespace."""
    monkeypatch.setenv("PSEPHOS_GATEWAY_ALLOW_ANONYMOUS", "true")  # only this machine reaches the gateway
    processes = tuple(
        Process(
            name=name,
            kind="validator" if name.startswith("validator") else "gateway" if name == "gateway" else "bootnode",
            bind="0.0.0.0",
            host=address,
            port=22_080,
            p2p_port=22_303 if name.startswith("validator") else 0,
        )
        for name, address in namespaces.addresses.items()
    )
    network = create(tmp_path / "data", NetworkLayout(7770, True, 100, processes))
    one = NamespacedTable(tmp_path / "data")
    try:
        for process in network:
            one.start(process)
        yield one
    finally:
        stop_all(one, network)
    check_logs(one.data_dir)
