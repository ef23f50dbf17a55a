"""Runs Shopify's toxiproxy, a TCP proxy that limits bandwidth and adds latency, and counts the bytes that pass it."""

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import httpx

from chain.errors import CommandError
from cluster.network import LOCAL
from cluster.ports import reserved_ports

PROGRAM = "toxiproxy-server"
PACKAGE = "github.com/Shopify/toxiproxy/v2/cmd/server@v2.9.0"
CONNECT_TRIES = 7  # httpx doubles its pause from 0.5 s


class Link(NamedTuple):
    """A link's bandwidth in each direction, and its round trip."""

    mbit_s: float
    round_trip_ms: int

    def __str__(self) -> str:
        return f"{self.mbit_s:g} Mbit/s, {self.round_trip_ms:,} ms"


class Toxiproxy:
    """A running toxiproxy. It shapes each connection by itself, and does not delay TCP's handshake."""

    def __init__(self, api: httpx.AsyncClient, pid: int) -> None:
        self._api = api
        self._pid = pid
        self._names: list[str] = []

    async def forward(self, port: int) -> str:
        """Put a proxy in front of a local port. Returns the proxy's HOST:PORT."""
        proxy = await self._post("/proxies", name=str(port), listen=f"{LOCAL}:0", upstream=f"{LOCAL}:{port}")
        self._names.append(proxy["name"])
        return str(proxy["listen"])

    async def shape(self, link: Link) -> None:
        """Make all proxies as slow as `link`, also for the connections that are open. Call it once."""
        # Bandwidth comes first, or the latency's buffer of 32 MB would take all back-pressure from the sender.
        toxics = {"bandwidth": {"rate": round(125 * link.mbit_s)}, "latency": {"latency": link.round_trip_ms // 2}}
        for name in self._names:
            for stream in ("upstream", "downstream"):
                for kind, attributes in toxics.items():
                    await self._post(f"/proxies/{name}/toxics", type=kind, stream=stream, attributes=attributes)

    def moved_bytes(self) -> int:
        """All that the process has written so far. Its own metrics miss connections that are open, or were aborted."""
        return int(Path(f"/proc/{self._pid}/io").read_text().partition("wchar:")[2].split()[0])

    async def _post(self, path: str, **body: object) -> Any:
        return (await self._api.post(path, json=body)).raise_for_status().json()


def find_program() -> str:
    """The path of toxiproxy's server. Raises CommandError if it cannot be used here."""
    if not Path("/proc/self/io").exists():
        raise CommandError("this benchmark counts bytes in /proc/PID/io, which is missing: run it on Linux")
    if (program := shutil.which(PROGRAM)) is None:
        raise CommandError(f"{PROGRAM} is not on the PATH: run `go install {PACKAGE}`, and give `server` that name")
    return program


@contextlib.asynccontextmanager
async def running() -> AsyncIterator[Toxiproxy]:
    """Run a toxiproxy without any proxies during the `with` block. Raises CommandError."""
    with reserved_ports(1) as ports:
        words = ("-host", LOCAL, "-port", str(ports.gateway))
        process = await asyncio.create_subprocess_exec(find_program(), *words, env={"LOG_LEVEL": "fatal"})
        try:
            url = f"http://{LOCAL}:{ports.gateway}"
            transport = httpx.AsyncHTTPTransport(retries=CONNECT_TRIES)
            async with httpx.AsyncClient(base_url=url, transport=transport, timeout=60) as api:
                yield Toxiproxy(api, process.pid)
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
