"""Settings and fixtures for all tests."""

import gc
import logging
import signal
import socket
from collections.abc import Generator, Iterator

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants

import tests.support.cluster.processes  # noqa: F401  # it sets PSEPHOS_COMMAND, which no test may get by luck of order
from tests.support.chain.next_rules import NEXT, knowing_rules
from tests.support.cluster.ports import RESERVATIONS

pytest_plugins = ["tests.support.harness.leaks", "tests.support.harness.tiers", "tests.support.docs.witness"]


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Give every user the same verdict: fixed seeds, no saved examples, and no time limits in property tests.

    `make fuzz` generates a new seed, and passes it as `--hypothesis-seed` and `--randomly-seed`.
    """
    if config.getoption("randomly_seed", None) == "default":
        config.option.randomly_seed = 1  # for the order of the tests, and for the module `random` in each test
    is_fixed = config.getoption("hypothesis_seed") is None
    settings.register_profile(
        "any machine", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=is_fixed, database=None
    )
    settings.load_profile("any machine")
    if is_fixed:
        # Hypothesis also uses the constants of all loaded modules, so its examples would depend on the earlier tests.
        patch = pytest.MonkeyPatch()
        patch.setattr(providers, "_get_local_constants", Constants)
        config.add_cleanup(patch.undo)


def _freeze_heap() -> None:
    """Spare later collections of garbage all that is alive now. Else one may stop a test for over a second."""
    gc.collect()
    gc.freeze()


def pytest_collection_finish() -> None:
    _freeze_heap()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    outcome = yield
    if nextitem is not None and nextitem.path != item.path:
        _freeze_heap()
    return outcome


def pytest_sessionstart() -> None:
    """Under `nohup`, the tests' processes would ignore SIGHUP too. Unlike that, a handler is not inherited."""
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)


@pytest.fixture(autouse=True)
def _restore_root_logger() -> Iterator[None]:
    """A command that runs in this process sets up logging. Later tests must not get its level, or its closed stream."""
    root = logging.getLogger()
    handlers, level = list(root.handlers), root.level
    yield
    root.handlers[:] = handlers
    root.setLevel(level)


@pytest.fixture(autouse=True, scope="module")
def _release_ports() -> Iterator[None]:
    """A test file keeps its ports until it ends. Each reservation is an open socket, so they must not pile up."""
    with RESERVATIONS:
        yield


@pytest.fixture
def next_rules() -> Iterator[None]:
    """This process acts as a later release, which also knows the next version of the rules."""
    with knowing_rules(NEXT):
        yield


@pytest.fixture
def unused_port() -> int:
    """A port of 127.0.0.1 that was free just now."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
        return port
