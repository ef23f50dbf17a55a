"""Whom our HTTPS clients trust, and which take a proxy, against a real TLS server with a certificate of its own."""

import asyncio
import base64
import shutil
import ssl
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path

import certifi
import httpx
import pytest
from aiohttp import web

from chain.errors import CommandError
from cluster.probe import Prober
from cluster.survey import process_at
from connectors.publish.endpoints import Endpoints
from gateway.anchors.callbacks import Callbacks
from gateway.config import CallbacksConfig
from light.following.rpc_client import RpcClient, RpcFailure
from psephos.helpers.gatewayclient import GatewayClient
from psephos.helpers.nodeclient import NodeClient
from serving.monitoring.warnings import WriteTimer
from serving.network import authorities
from serving.network.authorities import HTTPS
from serving.network.fetching import async_client_for, fetch_async

pytestmark = pytest.mark.skipif(shutil.which("openssl") is None, reason="NOT RUN: openssl is not installed")

Client = Callable[[str], Awaitable[str | None]]  # posts to a URL, and returns what went wrong


@pytest.fixture(autouse=True)
def unloaded(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:9")  # no client may use it for loopback
    authorities._load.cache_clear()
    yield
    authorities._load.cache_clear()


@pytest.fixture
def company() -> ssl.SSLContext:
    """A server's context for `localhost`. Its certificate is company/host.pem, in a folder that OpenSSL can search."""
    Path("company").mkdir()
    request = "req -x509 -newkey ed25519 -nodes -keyout key.pem -out company/host.pem -subj /CN=company -addext"
    for command in (f"{request} subjectAltName=DNS:localhost,DNS:outside.invalid", "rehash company"):
        subprocess.run(["openssl", *command.split()], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("company/host.pem", "key.pem")
    return context


@pytest.fixture
async def port(company: ssl.SSLContext) -> AsyncIterator[int]:
    async def respond(request: web.Request) -> web.Response:
        return web.json_response({"jsonrpc": "2.0", "id": (await request.json())["id"], "result": 1})

    app = web.Application()
    app.router.add_post("/", respond)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=company).start()
    yield runner.addresses[0][1]
    await runner.cleanup()


async def callback(url: str) -> str | None:
    callbacks = Callbacks(CallbacksConfig(hosts=("localhost",), timeout_ms=60_000), lambda: False, WriteTimer())
    try:
        return await callbacks._post(url, {"id": 1})
    finally:
        await callbacks.stop()


async def call_of_a_validator(url: str) -> str | None:
    client = RpcClient(connections_max=2)
    try:
        await client.call(url, "eth_chainId", [], idle_timeout_s=60)
    except RpcFailure as error:
        return str(error)
    finally:
        await client.close()
    return None


async def command(url: str) -> str | None:
    try:
        await asyncio.to_thread(httpx.post, url, json={"id": 1}, verify=HTTPS, trust_env=False, timeout=60)
    except httpx.ConnectError as error:
        return str(error)
    return None


def pretend_system(monkeypatch: pytest.MonkeyPatch, **paths: str) -> None:
    system = ssl.get_default_verify_paths()._replace(**paths)
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: system)


@pytest.mark.slow
@pytest.mark.parametrize("client", [callback, call_of_a_validator, command])
@pytest.mark.parametrize("source", ["SSL_CERT_FILE", "SSL_CERT_DIR", "openssl_cafile", "openssl_capath"])
async def test_each_source_of_authorities_is_trusted(
    port: int, client: Client, source: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", certifi.where())  # no source hides another
    monkeypatch.setenv("SSL_CERT_DIR", "empty")
    path = "company/host.pem" if source.lower().endswith("file") else "company"
    if source.isupper():
        monkeypatch.setenv(source, path)
    else:
        pretend_system(monkeypatch, **{source: path})
    assert await client(f"https://localhost:{port}") is None
    assert "mismatch" in str(await client(f"https://127.0.0.1:{port}"))


@pytest.mark.slow
@pytest.mark.parametrize("client", [callback, call_of_a_validator, command])
async def test_authorities_are_loaded_at_the_first_https_call_and_refuse_an_unknown_one(
    port: int, client: Client
) -> None:
    await client("http://127.0.0.1:9")
    assert authorities._load.cache_info().misses == 0
    for _ in range(2):
        assert "CERTIFICATE_VERIFY_FAILED" in str(await client(f"https://localhost:{port}"))
    assert authorities._load.cache_info().misses == 1


def test_a_missing_file_is_named_and_certifi_stays(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    pretend_system(monkeypatch, openssl_cafile="none", openssl_capath="none")
    monkeypatch.setenv("SSL_CERT_FILE", "mistyped.pem")
    assert authorities._load().get_ca_certs() == ssl.create_default_context(cafile=certifi.where()).get_ca_certs()
    (warning,) = caplog.messages
    assert "mistyped.pem (SSL_CERT_FILE" in warning


OUTSIDE = "https://outside.invalid"


@pytest.fixture
async def proxy(port: int, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[str]:
    """The `host:port` of the only way to OUTSIDE. HTTPS_PROXY names it, with the password that it demands."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            if base64.b64encode(b"ann:right") not in await reader.readuntil(b"\r\n\r\n"):
                writer.write(b"HTTP/1.1 407 Who\r\nContent-Length: 0\r\n\r\n")
                return
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    async with await asyncio.start_server(tunnel, "127.0.0.1") as server:
        place = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        monkeypatch.setenv("SSL_CERT_FILE", "company/host.pem")
        monkeypatch.setenv("https_proxy", f"http://ann:right@{place}")
        monkeypatch.setenv("no_proxy", "")
        yield place


async def ask_gateway() -> None:
    with closing(GatewayClient(OUTSIDE)) as client:
        await asyncio.to_thread(client.send, "/", {"id": 1})


async def ask_node() -> None:
    with closing(NodeClient(OUTSIDE)) as client:
        await asyncio.to_thread(client.ask, "eth_chainId")


async def ask_public_chain() -> None:
    endpoints = Endpoints([OUTSIDE])
    try:
        await endpoints.ask(OUTSIDE, "eth_chainId")
    finally:
        await endpoints.close()


async def ask_for_publications() -> None:
    async with async_client_for(OUTSIDE, 60) as client:
        await fetch_async(client, "POST", OUTSIDE, 1_000, {"id": 1})


async def ask_for_status() -> None:
    with closing(Prober(60)) as prober:
        detail = (await asyncio.to_thread(prober.ask, [process_at("one", "gateway", OUTSIDE)]))["one"].detail
    if "status 404" not in detail:
        raise CommandError(detail)


@pytest.mark.slow
@pytest.mark.parametrize("ask", [ask_gateway, ask_node, ask_public_chain, ask_for_publications, ask_for_status])
async def test_commands_take_the_proxy_and_name_it_without_its_password(
    proxy: str, ask: Callable[[], Awaitable[None]], monkeypatch: pytest.MonkeyPatch
) -> None:
    await ask()
    for place in (proxy, "127.0.0.1:9"):
        monkeypatch.setenv("https_proxy", f"http://ann:wrong@{place}")
        with pytest.raises((CommandError, RpcFailure, httpx.HTTPError), match=f"the proxy {place} ") as failure:
            await ask()
        assert "wrong" not in str(failure.value)


@pytest.mark.slow
@pytest.mark.usefixtures("proxy")
@pytest.mark.parametrize("client", [callback, call_of_a_validator])
async def test_a_gateway_ignores_the_proxy(client: Client) -> None:
    assert await client(OUTSIDE) is not None
