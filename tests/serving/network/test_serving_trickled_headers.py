"""A server that trickles bytes which are no part of the body cannot hold its caller."""

import asyncio
from contextlib import closing, suppress

import httpx
import pytest

from serving.network import fetching


@pytest.mark.slow
@pytest.mark.parametrize("start", [b"X-Endless: ", b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n1;"])
async def test_endless_headers_time_out(monkeypatch: pytest.MonkeyPatch, start: bytes) -> None:
    async def trickle(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            writer.write(b"HTTP/1.1 200 OK\r\n" + start)
            for _byte in range(1000):  # then the connection ends, which is no timeout
                await asyncio.sleep(0.02)
                writer.write(b"a")
                await writer.drain()

    monkeypatch.setattr(fetching, "CONNECTING_S", 0)
    async with await asyncio.start_server(trickle, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with httpx.Client(timeout=1, trust_env=False) as client, pytest.raises(httpx.TimeoutException):
            await asyncio.to_thread(fetching.fetch, client, "GET", url, 100)
        async with httpx.AsyncClient(timeout=1, trust_env=False) as async_client:
            with pytest.raises((TimeoutError, httpx.TimeoutException)):
                await fetching.fetch_async(async_client, "GET", url, 100)
