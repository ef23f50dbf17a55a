"""The pytest plugin that comes with the client: the fixture `psephos_network`, which runs the `psephos` command."""

from collections.abc import Generator, Iterator
from typing import Any

import pytest

from .testing import Network


@pytest.fixture
def psephos_network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    """A new Psephos network of three validators and a gateway, on free ports.

    It has `gateway_url`, `rpc_urls`, `kill(name)`, `start(name)`, `pause(name)`, `resume(name)`, `partition(*names)`
    and `heal()`: see `testing.Network`.
    """
    with Network(tmp_path_factory.mktemp("psephos")) as network:
        yield network


@pytest.hookimpl(hookwrapper=True)  # the older kind of wrapper, which every pytest since 7.0 knows
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the logs to the report of a failed test, for each of its fixtures that is a network."""
    report = (yield).get_result()
    if report.failed:
        for name, value in (getattr(item, "funcargs", None) or {}).items():
            if isinstance(value, Network):
                report.sections.append((f"logs of {name}", value.logs(30)))
