"""Quotas keep one caller, one election or one dead callback host from blocking all the others."""

import asyncio
import uuid

import pytest

from gateway.access import hash_api_key
from gateway.anchors import callbacks as library
from gateway.config import ApiKeyConfig, CallbacksConfig, LimitsConfig
from tests.support.gateway.network import Network, until


@pytest.mark.slow
async def test_one_election_or_caller_cannot_fill_the_journal(network: Network) -> None:
    keys = tuple(ApiKeyConfig(name=name, sha256=hash_api_key(name), scopes=("vote",)) for name in ("greedy", "modest"))
    limits = LimitsConfig(pending_max=200, pending_bytes_max=1 << 20)
    async with network.gateway(api_keys=keys, limits=limits) as (gateway, api):
        network.mining = False

        async def cast(caller: str, election: int, count: int) -> int:
            """Send `count` votes; return how many of them are accepted."""
            votes = [{"voter_id": str(n), "election_id": election, "choice": 0} for n in range(count)]
            response = await api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=0", **{"X-API-Key": caller})
            if response.status_code == 503:
                return 0
            return int(response.json()["summary"]["pending"])

        assert 155 <= await cast("greedy", 1, 300) <= 165, "an election has four fifths at most"
        for election in range(2, 8):
            await cast("greedy", election, 50)
        assert 175 <= gateway.outbox.pending_count <= 185, "and a caller nine tenths"
        assert await cast("modest", 9, 5) == 5
        network.mining = True
        await until(lambda: gateway.outbox.pending_count == 0, "all of it is delivered", 60)
        assert gateway.outbox.charged_bytes == 0


@pytest.mark.slow
async def test_a_dead_host_holds_up_no_other_callback(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    told = asyncio.Event()

    async def dead(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()  # ends when the gateway gives up
        writer.close()

    async def living(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
        writer.close()
        told.set()

    monkeypatch.setattr(library, "WAITING_MAX", 40)
    servers = [await asyncio.start_server(one, "127.0.0.1", 0) for one in (dead, living)]
    hosts = [f"127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in servers]
    config = CallbacksConfig(
        hosts=tuple(hosts), secret=network.folder / "s", folder=network.folder / "callbacks", timeout_ms=60_000
    )
    async with network.gateway(callbacks=config) as (gateway, api):

        async def anchor(host: str) -> int:
            body = {"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
            return (await api.post("/v1/anchor", body | {"callback_url": f"http://{host}/"})).status_code

        statuses = [await anchor(hosts[0]) for _ in range(45)]
        assert statuses == [202] * 45, "no anchor is refused"
        assert (len(gateway.callbacks), gateway.callbacks.failed_count()) == (37, 8), "it has about nine tenths"
        assert await anchor(hosts[1]) == 202
        async with asyncio.timeout(20):
            await told.wait()
    for server in servers:
        server.close()
