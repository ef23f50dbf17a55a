"""While a node prepares its database, /health answers, and nothing else happens."""

import asyncio
import signal
import threading
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from node.config import load_config
from node.p2p.connection import monotonic_ms
from node.service import Service
from serving.process.tasks import cancel_and_wait
from tests.support.cluster.organiser import in_process
from tests.support.cluster.ports import free_ports as free_ports
from tests.support.gateway.network import until
from tests.support.node.rpc_requests import post


@pytest.mark.slow
@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_consensus_and_calls_wait_for_the_filters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_interrupted: bool
) -> None:
    port = free_ports()
    ports = f"--rpc-port={port}", f"--p2p-port={port + 8}", f"--bootnode-port={port + 15}"
    in_process(None, "init", "--validators=1", f"--data-dir={tmp_path / 'data'}", *ports)
    service = Service(load_config(tmp_path / "data" / "validator-1" / "node.toml"))
    rebuilt = threading.Event()

    def rebuild_slowly() -> Iterator[None]:
        while not rebuilt.wait(0.01):
            yield

    async def status_of_call() -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(post())  # in one piece, as the fast lane needs it
        line = await reader.readline()
        writer.close()
        return line.split()[1]

    monkeypatch.setattr(service.chain, "rebuild_index_filters", rebuild_slowly)
    running = asyncio.create_task(service.run())
    retrying = httpx.AsyncHTTPTransport(retries=7)
    try:
        async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", transport=retrying, timeout=60) as client:
            assert (await client.get("/health")).json()["height"] == 0
            ready = await client.get("/ready")
        assert (ready.status_code, ready.json()["reason"][:8]) == (503, "starting")
        assert [condition["code"] for condition in ready.json()["conditions"]] == ["starting"]
        assert await status_of_call() == b"503"
        if not is_interrupted:
            rebuilt_ms = monotonic_ms()
            rebuilt.set()
            await until(lambda: service.chain.head.number > 0, "the node makes a block", 60)
            assert await status_of_call() == b"200"
            assert service._runtime.engine._started_ms >= rebuilt_ms, "peers have their full time to show a stale guard"
        signal.raise_signal(signal.SIGTERM)
        await until(running.done, "the node stops", 60)
        await running
    finally:
        rebuilt.set()
        await cancel_and_wait(running)
