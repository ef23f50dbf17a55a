"""An observer is ready only once it has caught up, and can sign as soon as it is voted in."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from chain.rules import NEWEST
from node.config import load_config
from node.p2p.events import PeerInfo
from node.service import Service
from serving.monitoring.warnings import DISK_STALLED
from tests.support.cluster.organiser import in_process
from tests.support.gateway.network import until
from tests.support.harness.stalls import stalled


@pytest.fixture
async def observer(tmp_path: Path) -> AsyncIterator[Service]:
    """The observer of a new development network of three validators, with signing turned on. It is not started."""
    in_process(None, "init", "--dev", "--observer", f"--data-dir={tmp_path / 'data'}")
    path = tmp_path / "data" / "observer" / "node.toml"
    path.write_text(path.read_text().replace("sign = false", "sign = true"))
    service = Service(load_config(path))
    yield service
    service._disk.close()


async def test_its_sign_guard_is_not_lost(observer: Service) -> None:
    """Otherwise, voting it in while one validator is down would halt the chain."""
    assert not observer.consensus().guard_lost


async def test_it_is_not_ready_before_it_has_the_blocks_of_a_quorum(
    observer: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    for heads, is_ready in (((50, 50, 50), False), ((0, 50, 50), False), ((0, 1, 50), True)):
        peers = [
            PeerInfo(address, "", "", "out", head, 0, 0, None, NEWEST)
            for address, head in zip(observer.chain.next_validators, heads, strict=True)
        ]
        monkeypatch.setattr(observer, "peers", peers.copy)
        assert observer.ready()[0] is is_ready, heads


@pytest.mark.slow
async def test_it_is_not_ready_while_a_write_is_stalled(observer: Service) -> None:
    with stalled("node.storage.leveldb.LevelDB.write"):
        writing = asyncio.create_task(observer._disk.commit({}))
        await until(lambda: observer.ready() == (False, DISK_STALLED), "the stall is noticed")
    await writing
    assert DISK_STALLED not in observer.ready()
