"""A gateway serves before it has done the slow work that few callers need."""

import asyncio
import threading
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from chain.genesis import domain_of
from gateway.extensions.reference import documentation
from gateway.outbox.disk import Disk
from gateway.outbox.journal import open_journal
from gateway.server import _start_and_listen, make_app, make_server
from gateway.service import Gateway
from tests.support.gateway.network import SECRET, Caller, Network, openapi_checker, until
from tests.support.node.lone_node import GATEWAY_KEY


async def test_the_document_is_built_once_at_first_use_while_votes_go_on(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    openapi_checker()  # builds a document of its own
    build, may_end = documentation.openapi, threading.Event()
    builds: list[object] = []

    def slowly(*arguments: Any, **named: Any) -> dict[str, Any]:
        assert threading.current_thread() is not threading.main_thread()
        builds.append(arguments)
        assert may_end.wait(60)
        return build(*arguments, **named)

    monkeypatch.setattr(documentation, "openapi", slowly)
    async with network.gateway() as (_, api):
        assert (await api.get("/ready")).is_success
        assert len(builds) == 0
        asking = asyncio.gather(api.get("/openapi.json"), api.get("/docs"))
        await until(lambda: builds, "the build begins")
        assert (await api.vote("alice")).is_success
        may_end.set()
        assert all("/api/votes/submit" in response.text for response in await asking)
        assert len(builds) == 1


@pytest.mark.slow
async def test_only_health_answers_200_while_a_long_journal_is_read(network: Network) -> None:
    may_read = threading.Event()

    class SlowDisk(Disk):
        def names(self, folder: Path) -> list[str]:
            assert may_read.wait(60)
            return super().names(folder)

    config = network.config("gateway", bind="127.0.0.1:0")
    genesis = network.node.chain.genesis
    journal = open_journal(config.journal, config.spool, domain_of(genesis), SlowDisk())
    gateway = Gateway(config, genesis, GATEWAY_KEY, SECRET, journal)
    server = make_server(make_app(gateway))
    starting = asyncio.create_task(_start_and_listen(gateway, server))
    try:
        await until(lambda: server._server, "the port opens")
        assert server._server is not None
        api = Caller(network.client, f"http://127.0.0.1:{server._server.sockets[0].getsockname()[1]}")
        assert (await api.get("/health")).status_code == 200
        ready = await api.get("/ready")
        assert (ready.status_code, ready.json()["conditions"][0]["code"]) == (503, "starting")
        anchor = {"batch_id": str(uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
        for refusal in (await api.vote("ann"), await api.post("/v1/anchor", anchor)):
            assert (refusal.status_code, refusal.json()["code"]) == (503, "starting")
        may_read.set()
        await starting
        assert (await api.vote("ann")).is_success
    finally:
        may_read.set()
        await starting
        await server.stop()
        await gateway.stop()
