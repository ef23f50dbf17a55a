"""Plays `link_faults` on a development gateway's calls: local relays slow them, and a partition holds them back."""

import asyncio
import contextlib
from collections.abc import Mapping
from functools import partial
from urllib.parse import urlsplit

from serving.experiments.switch import READ_EVERY_S, Arrival, DelayLine, OneWayLink, Switch
from serving.process.tasks import cancel_and_wait

READ_BYTES = 64 << 10
HELD_BYTES_MAX = 32 << 20  # for one direction of one connection; 100 Mbit/s fill it in 2.7 s


class Relays:
    """A TCP relay for each server, made when it is first needed. All connections to one server share one link."""

    def __init__(self, switch: Switch, gateway: str, nodes: Mapping[str, str]) -> None:
        """`gateway` is this process's name, and `nodes` has the name of each server by its URL."""
        self._gateway = gateway
        self._nodes = nodes
        self._switch = switch
        self._any_link = OneWayLink(switch)
        self._servers: dict[str, asyncio.Server] = {}  # by the URL that they lead to
        self._starting = asyncio.Lock()
        self._connections: set[asyncio.Task[None]] = set()

    async def await_link(self, url: str) -> None:
        """Wait as long as a partition parts this gateway from the server at `url`."""
        while self._switch.is_gateway_cut(self._gateway, self._nodes.get(url, "")):  # noqa: ASYNC110 - it reads a file
            await asyncio.sleep(READ_EVERY_S)

    async def route(self, url: str) -> str:
        """The URL to call now in place of `url`: itself, unless this process's links are slowed. Raises OSError."""
        if self._any_link.is_clear() or (parts := urlsplit(url)).scheme != "http":
            return url
        async with self._starting:
            if url not in self._servers:
                links = OneWayLink(self._switch), OneWayLink(self._switch)
                accept = partial(self._accept, (parts.hostname or "", parts.port or 80), links)
                self._servers[url] = await asyncio.start_server(accept, "127.0.0.1", 0)
        return parts._replace(netloc=f"127.0.0.1:{self._servers[url].sockets[0].getsockname()[1]}").geturl()

    async def close(self) -> None:
        """End all relays and their connections."""
        for server in self._servers.values():
            server.close()
        await cancel_and_wait(*self._connections)

    def _accept(
        self,
        target: tuple[str, int],
        links: tuple[OneWayLink, OneWayLink],
        from_caller: asyncio.StreamReader,
        to_caller: asyncio.StreamWriter,
    ) -> None:
        async def relay() -> None:
            there, back = links
            with contextlib.suppress(OSError):
                from_server, to_server = await asyncio.open_connection(*target)
                responses = asyncio.create_task(_carry(from_server, back, to_caller, finishes=True))
                try:
                    await _carry(from_caller, there, to_server, finishes=False)  # a caller that hangs up frees the link
                finally:
                    await cancel_and_wait(responses)

        task = asyncio.create_task(relay())
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)
        task.add_done_callback(lambda _: to_caller.close())


async def _carry(source: asyncio.StreamReader, link: OneWayLink, sink: asyncio.StreamWriter, *, finishes: bool) -> None:
    """Carry bytes until `source` ends, and close `sink`. Unless it `finishes`, what is still held is lost."""

    def deliver(arrival: Arrival) -> None:
        if isinstance(arrival, bytes) and not sink.is_closing():
            sink.write(arrival)

    async def drain_to(bytes_max: int) -> None:
        while line.held_bytes > bytes_max:  # noqa: ASYNC110 - the line moves at this pace
            await asyncio.sleep(READ_EVERY_S)

    line = DelayLine(link, deliver)
    try:
        with contextlib.suppress(OSError):
            while data := await source.read(READ_BYTES):
                line.put(data)
                await drain_to(HELD_BYTES_MAX)
        if finishes:
            await drain_to(0)
    finally:
        line.clear()
        sink.close()
