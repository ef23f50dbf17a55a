"""Provides a fixture for a group of peers, and runs each asynchronous test with both asyncio and uvloop."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

import pytest
import pytest_asyncio
import uvloop

from tests.support.node.peers import PeerGroup, SessionClock


def pytest_asyncio_loop_factories() -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run every asynchronous test here on both event loops."""
    return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}


@pytest_asyncio.fixture
async def peer_group(tmp_path: Path) -> AsyncIterator[PeerGroup]:
    peer_group = PeerGroup(tmp_path)
    yield peer_group
    for node in list(peer_group.nodes):
        await peer_group.stop(node)


@pytest.fixture
def session_clock(peer_group: PeerGroup, monkeypatch: pytest.MonkeyPatch) -> SessionClock:
    clock = SessionClock(peer_group)
    monkeypatch.setattr("node.p2p.connection.monotonic_ms", lambda: clock.now_ms)
    return clock
