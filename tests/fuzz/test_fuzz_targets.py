"""Runs the fuzz targets on valid inputs, on slightly damaged inputs, and on every input that once caused a crash."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz.rpc_targets import RPC_TARGETS, _world
from tests.fuzz.run import FOUND, NAMES
from tests.fuzz.secret_targets import SECRET_TARGETS
from tests.fuzz.targets import TARGETS

ALL = TARGETS | RPC_TARGETS | SECRET_TARGETS
CRASHERS = sorted(path for path in FOUND.glob("*/*"))


@pytest.fixture(scope="module", autouse=True)
def _shared_world() -> Iterator[None]:
    """The targets share one node. Its event loop is closed after the last test."""
    yield
    _world().loop.close()
    _world.cache_clear()


def test_fuzz_command_lists_every_target() -> None:
    assert set(NAMES) == set(ALL)


@pytest.mark.parametrize("path", CRASHERS, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_saved_crash_inputs_no_longer_crash(path: Path) -> None:
    ALL[path.parent.name].check(path.read_bytes())


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_targets_accept_their_seed_inputs(name: str) -> None:
    for seed in ALL[name].seeds():
        ALL[name].check(seed)


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
@settings(max_examples=60, deadline=None)
@given(data=st.data())
def test_mutated_seed_inputs_do_not_crash_targets(name: str, data: st.DataObject) -> None:
    seed = data.draw(st.sampled_from(list(ALL[name].seeds())))
    begin = data.draw(st.integers(0, len(seed)))
    end = data.draw(st.integers(begin, min(len(seed), begin + 4)))
    ALL[name].check(seed[:begin] + data.draw(st.binary(max_size=8)) + seed[end:])
