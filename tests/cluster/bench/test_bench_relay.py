"""The relay of `psephos bench age` delivers all bytes in order, and late."""

import asyncio
import time

from cluster.bench.relay import Relay
from cluster.ports import free_ports


async def test_bytes_arrive_in_order_and_no_sooner_than_the_delay() -> None:
    sent, port = bytes(range(251)) * 2_000, free_ports(2)

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.readexactly(len(sent)))
        writer.close()

    async with await asyncio.start_server(echo, "127.0.0.1", port + 1), Relay(0.1).serving({port: port + 1}):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        began_s = time.monotonic()
        writer.write(sent)
        assert await reader.read() == sent
        assert time.monotonic() - began_s >= 0.19  # there and back; a busy machine only makes it later
        writer.close()
        await writer.wait_closed()
