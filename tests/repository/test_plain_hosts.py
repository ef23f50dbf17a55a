"""The units in deploy/systemd, and nginx's servers for a gateway and for JSON-RPC, with the real tools."""

import asyncio
import contextlib
import re
import shlex
import ssl
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest

from cluster.network import Process
from cluster.production import render_nginx
from psephos.cli import build_parser
from serving.http.connections import ConnectionGuard, GuardedConnection
from serving.http.handler import HEADER_BYTES_MAX
from tests.support.cluster.processes import ROOT, free_ports, until
from tests.support.gateway.fixtures import network  # noqa: F401
from tests.support.gateway.network import Network, key_for
from tests.support.harness.system import needs_loopback_addresses, tool

UNITS = sorted((ROOT / "deploy" / "systemd").glob("*.service"))
RECIPE = (ROOT / "docs/reference/hosts.md").read_text()


def test_every_process_has_a_unit_that_restarts_it_after_any_end() -> None:
    commands, sandboxes = set(), set()
    for text in map(Path.read_text, UNITS):
        assert {"Restart=always", "StartLimitIntervalSec=0"} <= set(text.splitlines())
        (line,) = re.findall(r"(?m)^ExecStart=/usr/bin/env psephos (.*)", text)
        words = shlex.split(line)
        build_parser(words).parse_args(words)
        commands.add(words[0])
        sandboxes.add(text[text.index("Restart=always") :])
    assert commands == {"node", "gateway", "bootnode", "mirror", "publish", "monitor"}
    assert len(sandboxes) == 1, "all units end alike"


@pytest.mark.slow
@pytest.mark.parametrize("check", ["verify", "security --offline=true --threshold=30"])
def test_systemd_finds_the_units_correct_and_hardened(check: str) -> None:
    done = subprocess.run(
        [tool("systemd-analyze"), *check.split(), *UNITS], capture_output=True, text=True, check=False
    )
    assert (done.returncode, "psephos" in done.stderr) == (0, False), done.stdout + done.stderr


@pytest.mark.slow
def test_systemd_finds_the_units_of_backup_and_proxy_correct() -> None:
    tool("nft")
    units = [*ROOT.glob("deploy/backup/psephos-*"), *ROOT.glob("deploy/proxy/psephos-*")]
    done = subprocess.run([tool("systemd-analyze"), "verify", *units], capture_output=True, text=True, check=False)
    assert (done.returncode, "psephos" in done.stderr) == (0, False), done.stderr


def test_the_page_stays_short() -> None:
    assert len((ROOT / "docs/guides/production.md").read_text().split()) <= 2000


def test_each_curl_of_a_guide_or_runbook_has_a_time_limit() -> None:
    for page in (*ROOT.glob("docs/guides/*.md"), ROOT / "docs/reference/alerts.md", ROOT / "docs/reference/hosts.md"):
        for line in re.findall(r"\bcurl [^`\n]*http.*", page.read_text()):
            assert re.search(r" -m \d+ ", line), f"{page.name}: {line}"


def block(language: str) -> str:
    return "".join(re.findall(rf"(?ms)^```{language}\n(.*?)^```", RECIPE))


@contextlib.contextmanager
def nginx(folder: Path, gateway_url: str, rpc_url: str) -> Iterator[int]:
    """Run the recipe with other ports, and a new certificate in `folder`. Yields the port of HTTPS."""
    request = "req -x509 -newkey ed25519 -nodes -keyout key.pem -out chain.pem -subj /CN=test -addext"
    names = "subjectAltName=DNS:vote.example,DNS:rpc.example"
    subprocess.run([tool("openssl"), *request.split(), names], cwd=folder, check=True, capture_output=True)
    port = free_ports(1)
    gateway = Process("gateway", "gateway", "127.0.0.1", "host-5", 8000, public_url="https://vote.example")
    site = render_nginx(gateway) + block("nginx")
    site = site.replace("listen 443", f"listen 127.0.0.1:{port}").replace("/etc/ssl/psephos", str(folder))
    site = site.replace("127.0.0.1:8000", urlsplit(gateway_url).netloc).replace(
        "127.0.0.1:8001", urlsplit(rpc_url).netloc
    )
    paths = "".join(f"{one}_temp_path {one};" for one in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = "daemon off; master_process off; pid nginx.pid; events {}"
    (folder / "nginx.conf").write_text(f"{main} http {{ access_log off; {paths}\n{site} }}")
    with subprocess.Popen([tool("nginx"), "-p", folder, "-c", "nginx.conf", "-e", "stderr"]) as process:
        try:
            until(lambda: (folder / "nginx.pid").exists() or process.poll() is not None, 30, "nginx listens")
            yield port
        finally:
            process.kill()


def visitor(folder: Path, port: int, name: str, address: str) -> aiohttp.ClientSession:
    """A client at the loopback address `address` that calls the site `name`, and lies about its address."""
    tls = ssl.create_default_context(cafile=folder / "chain.pem")
    tls.check_hostname = False
    connector = aiohttp.TCPConnector(ssl=tls, local_addr=(address, 0))
    headers = {"Host": name, "X-Forwarded-For": "192.0.2.1"}
    return aiohttp.ClientSession(f"https://127.0.0.1:{port}", connector=connector, headers=headers)


@pytest.mark.slow
@needs_loopback_addresses
async def test_the_recipe_for_https(network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    at_node, admit = set[str](), ConnectionGuard.admit

    def noting(guard: ConnectionGuard, connection: GuardedConnection) -> bool:
        if (
            connection.transport
            and connection.transport.get_extra_info("sockname")[1] == urlsplit(network.rpc_url).port
        ):
            at_node.add(connection.address)
        return admit(guard, connection)

    monkeypatch.setattr(ConnectionGuard, "admit", noting)
    key, listed = key_for("vote")
    settings = tomllib.loads(block("toml")) | {
        "api_keys": [listed],
        "rates": {"client_per_s": 0.001, "client_burst": 2},
    }
    async with network.gateway(**settings) as (_, api), contextlib.AsyncExitStack() as stack:
        port = stack.enter_context(nginx(tmp_path, api.url, network.rpc_url))
        flooder, voter, researcher = [
            await stack.enter_async_context(visitor(tmp_path, port, name, f"127.0.0.{number}"))
            for number, name in enumerate(("vote.example", "vote.example", "rpc.example"), 7)
        ]
        assert [(await flooder.head("/api/network")).status for _ in range(3)] == [200, 200, 429]
        async with voter.ws_connect("/api/live", origin="https://vote.example") as live:
            assert "network" in await live.receive_json(timeout=30)
        assert at_node == {"127.0.0.1"}
        call = {"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}
        assert "result" in await (await researcher.post("/", json=call)).json()
        async with researcher.ws_connect("/") as heads:
            await heads.send_json(call | {"method": "eth_subscribe", "params": ["newHeads"]})
            assert "result" in await heads.receive_json(timeout=30)
            vote = {"voter_id": "ann", "election_id": 1, "choice": 0}
            cast = await voter.post("/api/votes/submit", json=vote, headers={"X-API-Key": key, "Prefer": "wait=30"})
            assert (await cast.json())["status"] == "confirmed"
            assert (await heads.receive_json(timeout=30))["method"] == "eth_subscription"
        assert at_node == {"127.0.0.1", "127.0.0.2"}, "other clients do not come from the gateway's address"


@pytest.mark.slow
@needs_loopback_addresses
@pytest.mark.parametrize("version", ["1.1", "2"])
async def test_nginx_passes_one_header_as_large_as_all_may_be(network: Network, tmp_path: Path, version: str) -> None:  # noqa: F811
    cookie = "Cookie: a=" + "x" * (HEADER_BYTES_MAX - 500)
    line = [tool("curl"), f"--http{version}", "-skm30", "--noproxy", "*", "-o", "/dev/null", "-H", cookie]
    line += ["--connect-to", "::127.0.0.1:", "-w", "%{http_version} %{http_code}"]
    async with network.gateway(**tomllib.loads(block("toml")), api_keys=[key_for("vote")[1]]) as (_, api):
        with nginx(tmp_path, api.url, network.rpc_url) as port:
            for host in ("vote.example", "rpc.example"):
                asked = [*line, "-H", f"Host: {host}", f"https://{host}:{port}/health"]
                done = await asyncio.to_thread(subprocess.run, asked, capture_output=True, text=True, check=False)
                assert done.stdout == f"{version} 200", host
