"""Two or three gateways of one network, each with its own account, folder, and links to the validators."""

import contextlib
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx

from chain.rules import NEWEST
from chain.signing import SigningKey
from gateway.api.common import CALLS, GUARD
from gateway.api.metrics import METRICS, fill
from gateway.config import ElectionsConfig
from gateway.server import make_app
from serving.monitoring.metrics import Page
from tests.support.gateway.network import Network, until, validators_at
from tests.support.harness.fake_time import WallClock
from tests.support.node.lone_node import GATEWAY_KEY

KEYS = (GATEWAY_KEY, SigningKey(bytes([21] * 32)))
THIRD_KEY = SigningKey(bytes([22] * 32))
WITHIN_S = 60


class Site:
    """A gateway that can be cut off, stopped and killed. `gateway` and `api` are those of its last start."""

    def __init__(self, network: Network, name: str, key: SigningKey) -> None:
        self._network, self._key = network, key
        self._running = contextlib.AsyncExitStack()
        self.name, self.address = name, "0x" + key.address.hex()
        self.proxies = network.new_proxies()
        self.clock = WallClock()
        self.is_up = False

    async def start(self, **settings: Any) -> None:
        running = self._network.gateway(
            self.name, key=self._key, validators=validators_at(self.proxies), elections=ElectionsConfig(), **settings
        )
        with self.clock.in_use():
            self.gateway, self.api = await self._running.enter_async_context(running)
        self.is_up = True

    async def stop(self) -> None:
        self.is_up = False
        await self._running.aclose()

    async def kill(self) -> None:
        """Stop, and put the folder back as it was before: a gateway that is killed writes nothing more."""
        folder = self._network.folder / self.name
        snapshot = folder.with_suffix(".killed")
        reachable = sum(proxy.alive for proxy in self.proxies)
        self.reach(0)  # so that it tells the chain nothing which the snapshot does not know
        shutil.copytree(folder, snapshot, copy_function=_copy_unless_gone)
        await self.stop()
        shutil.rmtree(folder)
        snapshot.rename(folder)
        self.reach(reachable)

    async def forget(self) -> None:
        """Stop, and lose all that was verified, like a gateway that is killed before its first save."""
        await self.stop()
        self._network.config(self.name).state.unlink(missing_ok=True)

    def reach(self, count: int) -> None:
        """Let this many of the three validators answer this gateway."""
        for number, proxy in enumerate(self.proxies):
            proxy.alive = number < count

    async def cut_off(self) -> None:
        self.reach(0)
        await until(lambda: not any(one.reachable for one in self.gateway.pool.validators), "the outage", WITHIN_S)

    async def catch_up(self) -> None:
        """Reach all validators, deliver all records, and verify the newest block."""
        self.reach(3)
        gateway, chain = self.gateway, self._network.node.chain

        def is_done() -> bool:
            is_idle = gateway.health.level() == 1 and gateway.outbox.pending_count == 0
            return is_idle and gateway.follower.head.header.number == chain.head.number

        await until(is_done, f"{self.name} has caught up", WITHIN_S)


async def metrics(site: Site) -> str:
    """The text of a gateway's metrics."""
    page = Page(METRICS)
    app = make_app(site.gateway)
    await fill(page, site.gateway, app[CALLS], app[GUARD])
    return page.text().decode()


def _copy_unless_gone(source: str, target: str) -> None:
    with contextlib.suppress(FileNotFoundError):  # a thread of the gateway has just renamed a temporary file
        shutil.copy(source, target)


@contextlib.asynccontextmanager
async def three_sites(
    folder: Path, *, members: int = 3, rules: int = NEWEST, closed: bool = False
) -> AsyncIterator[tuple[Network, list[Site]]]:
    """A network, and three gateways, which are not started yet. Genesis names the first `members` of them."""
    keys = (*KEYS, THIRD_KEY)
    async with contextlib.AsyncExitStack() as stack:
        client = await stack.enter_async_context(httpx.AsyncClient(trust_env=False, timeout=WITHIN_S, verify=False))
        network = Network(folder, client, gateways=keys[:members], rules=rules, closed=closed)
        await network.start()
        stack.push_async_callback(network.stop)
        sites = [Site(network, f"gateway-{number}", key) for number, key in enumerate(keys, 1)]
        for site in sites:
            for proxy in site.proxies:
                await proxy.start()
                stack.push_async_callback(proxy.stop)
            stack.push_async_callback(site.stop)
        yield network, sites


Pair = tuple[Network, Site, Site]


@contextlib.asynccontextmanager
async def two_sites(
    folder: Path, *, rules: int = NEWEST, closed: bool = False
) -> AsyncIterator[tuple[Network, Site, Site]]:
    """A network, and its two gateways, which are not started yet."""
    async with three_sites(folder, members=2, rules=rules, closed=closed) as (network, sites):
        yield network, sites[0], sites[1]
