"""Under uvloop, a server empties the kernel's queue of connections at once, and sets them up fairly."""

import asyncio
import contextlib
import socket
from collections.abc import Sequence
from typing import cast

import pytest
import uvloop

from laboratory.chaos.attacks.target import random_source_address
from serving.http import accepting
from serving.http.accepting import BEYOND_LIMIT_MAX, SET_UPS_MAX, Acceptor

Source = tuple[str, int] | None
COUNT = 120  # the queue of macOS holds 128


def set_up(sources: Sequence[Source], room: int = 1_000, count: int | None = None) -> list[tuple[int, int]]:
    """Let a client connect from each source before the server looks. Returns (pass, client) in the order of set-up."""
    found: list[tuple[int, int]] = []
    clients: list[object] = []
    passes = 0

    class Noting(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            found.append((passes, clients.index(transport.get_extra_info("peername"))))
            cast(asyncio.Transport, transport).abort()

    async def main() -> None:
        nonlocal passes
        acceptor = Acceptor(Noting, lambda: room)
        await acceptor.listen("127.0.0.1", 0, 1_024)
        with contextlib.ExitStack() as stack:
            for source in sources:
                client = socket.create_connection(acceptor.sockets[0].getsockname(), 10, source)
                clients.append(stack.enter_context(client).getsockname())
            async with asyncio.timeout(20):
                while len(found) < (count or len(sources)):
                    passes += 1
                    await asyncio.sleep(0)
            await acceptor.close()

    uvloop.run(main())
    return found


@pytest.fixture(autouse=True)
def never_standing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepting, "STANDING_S", 60)


@pytest.mark.parametrize("room", [1_000, 0])
def test_waiting_connections_take_a_few_passes_and_none_is_lost(room: int) -> None:
    found = set_up([None] * COUNT, room)
    assert sorted(client for _, client in found) == list(range(COUNT))
    assert found[-1][0] < 20


def test_another_address_does_not_wait_behind_a_crowd() -> None:
    if (crowd := random_source_address()) is None:
        pytest.skip("this system has only one loopback address")
    order = [client for _, client in set_up([*[crowd] * COUNT, None])]
    assert order.index(COUNT) < 8


def test_in_a_standing_queue_the_newest_go_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepting, "STANDING_S", -1)
    order = [client for _, client in set_up([None] * COUNT)]
    assert order.index(COUNT - 1) < SET_UPS_MAX < order.index(1)


def test_a_standing_queue_beyond_the_limit_loses_its_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepting, "STANDING_S", -1)
    found = set_up([None] * COUNT, room=0, count=BEYOND_LIMIT_MAX + 1)
    assert sorted(client for _, client in found) == [0, *range(COUNT - BEYOND_LIMIT_MAX, COUNT)]


def test_connections_without_an_address_stop_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """That is how macOS may hand out a connection which its client has reset."""
    accept = socket.socket.accept
    monkeypatch.setattr(socket.socket, "accept", lambda listening: (accept(listening)[0], None))
    assert len(set_up([None] * 3)) == 3
