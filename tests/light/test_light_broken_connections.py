"""A real gateway on real sockets, behind a firewall that forgets its connections."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from gateway.config import ValidatorCallsConfig
from light.following.call_meter import UPLOAD_BYTES_MIN, Link, Transfer
from serving.process.tasks import cancel_and_wait
from tests.support.gateway.network import ValidatorProxy
from tests.support.gateway.two_gateways import two_sites
from tests.support.harness.fake_time import on_fake_time, run_on_fake_time


class Firewall:
    """While it `is_armed`, the next upload makes it drop all bytes of the open connections for ever. New ones work."""

    def __init__(self) -> None:
        self.is_armed = False
        self._known: set[asyncio.StreamWriter] = set()
        self._tasks: list[asyncio.Task[None]] = []

    @contextlib.asynccontextmanager
    async def before(self, proxy: ValidatorProxy) -> AsyncIterator["Firewall"]:
        server = await asyncio.start_server(partial(self._accept, proxy.port), "127.0.0.1", 0)
        proxy.port = server.sockets[0].getsockname()[1]
        try:
            yield self
        finally:
            server.close()
            await cancel_and_wait(*self._tasks)

    def _accept(self, port: int, from_caller: asyncio.StreamReader, to_caller: asyncio.StreamWriter) -> None:
        async def relay() -> None:
            from_server, to_server = await asyncio.open_connection("127.0.0.1", port)
            self._known |= {to_caller, to_server}
            with contextlib.closing(to_server):
                await asyncio.gather(self._carry(from_caller, to_server), self._carry(from_server, to_caller))

        self._tasks.append(asyncio.create_task(relay()))
        self._tasks[-1].add_done_callback(lambda _: to_caller.close())

    async def _carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        while data := await source.read(1 << 20):
            if self.is_armed and len(data) >= UPLOAD_BYTES_MIN:
                self.is_armed = False
                self._known.clear()
            if sink in self._known:
                sink.write(data)


@pytest.mark.slow
@pytest.mark.parametrize("idle_connections", [0, 12])
@on_fake_time
async def test_votes_go_on_soon_after_a_firewall_forgets_an_upload(tmp_path: Path, idle_connections: int) -> None:
    async with two_sites(tmp_path) as (_, site, _), contextlib.AsyncExitStack() as stack:
        firewalls = [await stack.enter_async_context(Firewall().before(proxy)) for proxy in site.proxies]
        await site.start(rpc=ValidatorCallsConfig())
        stack.push_async_callback(site.stop)
        pool = site.gateway.pool
        election = {"election_id": 1, "title": "t", "options": ["Ada", "Bo"]}
        await site.api.post("/api/elections", election, Prefer="wait=30")
        for turn in range(2):
            await asyncio.gather(*(pool.ask_all("eth_blockNumber", ()) for _ in range(idle_connections)))
            for firewall in firewalls:
                firewall.is_armed = True
            sealed = {"election_id": 1, "encrypted_vote": "x" * 250_000}
            votes = [sealed | {"voter_id": f"large-{turn}-{number}"} for number in range(2)]
            await site.api.post("/api/votes/batch", {"votes": votes}, Prefer="wait=1")
            assert not any(firewall.is_armed for firewall in firewalls)
            assert (await site.api.vote(f"later-{turn}", wait=8)).json()["status"] == "confirmed"
            await asyncio.sleep(5)
            assert all(validator.busy <= 1 and not validator.faults for validator in pool.validators)


def test_an_upload_is_not_aborted_on_a_congested_link_nor_twice_in_a_row() -> None:
    async def is_aborted(link: Link, probe_s: float) -> bool:
        transfer = Transfer()
        link.begin(transfer)
        try:
            async with transfer.limit(1_000_000, 2):
                link.note_recovery(probe_s)
                await asyncio.sleep(20)
                transfer.note_response(0)
        except TimeoutError:
            return True
        finally:
            link.end(transfer)
        return False

    async def story() -> list[bool]:
        link = Link()
        link.note_round_trip(0.02)
        return [await is_aborted(link, probe_s) for probe_s in (3, 0.06, 0.06, 0.06)]

    assert run_on_fake_time(story()) == [False, True, False, True]
