"""Tests the RPC client: its limits on validators' responses, and its behaviour when one validator hangs."""

import asyncio
import contextlib
import gzip
from typing import Any, cast
from unittest.mock import Mock

import orjson
import pytest
from aiohttp import web

from light.following.call_meter import Transfer
from light.following.pool import REVERTED, NoValidator, Pool, ValidatorNode
from light.following.rpc_client import MESSAGE_CHARS_MAX, IdleTimeout, RpcClient, RpcFailure, ValidatorRefusal, hex_int
from light.reading.reads import ChainReader
from tests.support.gateway.network import until
from tests.support.gateway.records import DOMAIN
from tests.support.harness.fake_time import run_on_fake_time


class Server:
    """An HTTP server that gives the same response to every POST. If `hangs` is set, it never answers."""

    def __init__(self, response: object, *, hangs: bool = False, packed: bool = False) -> None:
        self._body = orjson.dumps(response)
        self._hangs, self._packed = hangs, packed
        self.waiting = 0
        self.url = ""
        self._runner: web.AppRunner | None = None

    async def __aenter__(self) -> "Server":
        app = web.Application()
        app.router.add_post("/", self._post)
        self._runner = web.AppRunner(app, handler_cancellation=True, shutdown_timeout=0.1)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._runner is not None
        await self._runner.cleanup()

    async def _post(self, request: web.Request) -> web.Response:
        await request.read()
        if self._hangs:
            self.waiting += 1
            await asyncio.Event().wait()
        if self._packed:
            return web.Response(body=gzip.compress(self._body), headers={"Content-Encoding": "gzip"})
        return web.Response(body=self._body, content_type="application/json")


async def test_hanging_validator_uses_only_its_share_of_connections() -> None:
    client = RpcClient(connections_max=6, hosts=3)
    async with Server({}, hangs=True) as hanging, Server({"id": 1, "result": 7}) as good:
        stuck = [asyncio.create_task(client.call(hanging.url, "m", (), 60)) for _ in range(20)]
        async with asyncio.timeout(20):
            await until(lambda: hanging.waiting == 2, "all that it may have hang")
            assert await client.call(good.url, "m", (), 20) == 7
        assert hanging.waiting == 2
        for task in stuck:
            task.cancel()
        await asyncio.gather(*stuck, return_exceptions=True)
        assert await client.call(good.url, "m", (), 20) == 7, "who gives up leaves nothing behind"
        await client.close()


@pytest.mark.slow
@pytest.mark.parametrize(("part_bytes", "parts", "passes"), [(20_000, 30, True), (1, 600, False)])
async def test_a_response_may_outlast_the_limit_unless_it_trickles(part_bytes: int, parts: int, passes: bool) -> None:
    async def slowly(request: web.Request) -> web.StreamResponse:
        await (response := web.StreamResponse()).prepare(request)
        with contextlib.suppress(ConnectionError):
            for _ in range(parts):
                await response.write(b" " * part_bytes)
                await asyncio.sleep(0.1)
            await response.write(b'{"id": 1, "result": 7}')
        return response

    client, server = RpcClient(connections_max=2), Server({})
    server._post = slowly  # type: ignore[assignment]
    async with server:
        with contextlib.nullcontext() if passes else pytest.raises(IdleTimeout, match="stopped or trickled"):
            assert await client.call(server.url, "m", (), 2, Transfer()) == 7
    await client.close()


def test_a_stall_of_this_process_is_no_silence_of_the_validator() -> None:
    async def main() -> None:
        clock = cast(Any, asyncio.get_running_loop())._jumping
        async with Transfer().limit(0, 1):
            clock.now_s += 5
            await asyncio.sleep(0.5)
        with pytest.raises(TimeoutError):
            async with Transfer().limit(0, 1):
                await asyncio.sleep(1.1)

    run_on_fake_time(main())


async def test_unrequested_compression_is_not_decoded() -> None:
    client = RpcClient(connections_max=2)
    async with Server({"id": 1, "result": "x" * 1_000_000}, packed=True) as server:
        with pytest.raises(RpcFailure, match="something other than JSON"):
            await client.call(server.url, "m", (), 20)
    await client.close()


@pytest.mark.parametrize("error", [{"code": -32000, "message": "x" * 100_000}, "x" * 100_000])
async def test_long_refusal_message_is_truncated(error: object) -> None:
    client = RpcClient(connections_max=2)
    async with Server({"id": 1, "error": error}) as server:
        with pytest.raises(ValidatorRefusal) as refused:
            await client.call(server.url, "m", (), 20)
        assert 0 < len(refused.value.message) <= MESSAGE_CHARS_MAX
    await client.close()


@pytest.mark.parametrize("value", ["-0x1", "0x", "1f", "0x_1", " 0x1", "0x" + "f" * 65, 7, None, "x" * 1_000_000])
def test_invalid_quantity_is_refused_with_a_short_message(value: object) -> None:
    with pytest.raises(RpcFailure, match="is not a quantity") as refused:
        hex_int(value)
    assert len(str(refused.value)) < 120
    assert (hex_int("0x0"), hex_int("0xFf")) == (0, 255)


class Rpc:
    """A fake RPC client. Calls to the URLs in `down` fail."""

    def __init__(self, down: set[str]) -> None:
        self.down = down
        self.asked: list[str] = []

    async def call(self, url: str, *_: object) -> str:
        self.asked.append(url)
        if url in self.down:
            raise RpcFailure("no answer")
        return url


async def test_unreachable_validators_are_asked_only_if_the_rest_are_no_quorum() -> None:
    rpc = Rpc({"c"})
    nodes = [ValidatorNode(name, name, "") for name in "abc"]
    pool = Pool(nodes, cast(RpcClient, cast(Any, rpc)), DOMAIN, timeout_s=1, probe_interval_s=1)
    assert await pool.ask_quorum("m", ()) == ["a", "b"], "nobody was probed yet: all are asked"
    for one in pool.validators[:2]:
        one.reachable = one.probed = True
    rpc.asked.clear()
    assert await pool.ask_quorum("m", ()) == ["a", "b"]
    assert rpc.asked == ["a", "b"]
    rpc.down, rpc.asked = {"b"}, []
    assert await pool.ask_quorum("m", ()) == ["a", "c"]
    assert rpc.asked == ["a", "b", "c"]
    rpc.down = {"b", "c"}
    with pytest.raises(NoValidator, match="1 of 3 validators answered, but a quorum is 2"):
        await pool.ask_quorum("m", ())


async def test_a_rate_limit_is_not_taken_for_the_response_that_there_is_none() -> None:
    client = RpcClient(connections_max=2)
    async with Server({"message": "too many requests"}) as proxy:
        with pytest.raises(RpcFailure, match="neither a result nor an error"):
            await client.call(proxy.url, "eth_getTransactionReceipt", (), 10)
    async with Server({"id": 1, "error": {"code": -32005, "message": "busy"}}) as busy:
        nodes = [ValidatorNode(name, busy.url, "") for name in "abc"]
        with pytest.raises(NoValidator):
            await Pool(nodes, client, DOMAIN, timeout_s=10, probe_interval_s=1).ask_quorum("m", ())
    await client.close()


class Refusing:
    """A fake validator that reports every call as reverted, and sends unreadable revert data."""

    set_size, validators = 1, ("itself",)

    async def ask_all(self, *_: object) -> list[ValidatorRefusal]:
        return [ValidatorRefusal(REVERTED, "reverted", 7)]


async def test_unreadable_revert_data_counts_as_no_response() -> None:
    """The gateway treats unreadable revert data like a missing response, so that it asks the validators again."""
    chain = ChainReader(cast(Pool, cast(Any, Refusing())), Mock())
    with pytest.raises(NoValidator, match="too few validators agree"):
        await chain.revert_data(bytes(20), bytes(20), b"", 1)
