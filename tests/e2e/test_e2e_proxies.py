"""Tests commands, clients and our recipe for Caddy with real proxies and a real cache."""

import base64
import itertools
import re
import textwrap
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
from aiohttp import hdrs
from multidict import istr

from psephos_client import Client, PsephosError
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import Cluster, free_ports, until
from tests.support.cluster.proxies import (
    PASSWORD,
    REDIRECT,
    USER,
    caddy,
    nginx_with_password,
    varnish,
    with_password,
)
from tests.support.docs.documents import section

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def keyed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A network whose gateway needs the API key in `api.key`, beside its folder."""
    cluster = Cluster(tmp_path_factory.mktemp("keyed") / "data", validators=1)
    try:
        cluster.up()
        key = in_process(cluster, "api-key", "all", "--scope", "admin").split()[0]
        key_file(cluster).write_text(key)
        cluster.kill("gateway")
        cluster.start("gateway")
        cluster.http.headers["X-API-Key"] = key
        yield cluster
    finally:
        cluster.destroy()


@pytest.fixture(scope="module")
def guarded(keyed: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of a proxy that asks for a password, in front of the gateway."""
    with nginx_with_password(keyed.gateway_url, tmp_path_factory.mktemp("nginx")) as url:
        yield url


def key_file(cluster: Cluster) -> Path:
    return cluster.data_dir.with_name("api.key")


def test_varnish_serves_nothing_old_and_nothing_without_a_key(keyed: Cluster) -> None:
    with varnish(keyed.gateway_url) as url:

        def post(path: str, **body: Any) -> None:
            keyed.http.post(url + path, json=body, headers={"Prefer": "wait=25"}).raise_for_status()

        post("/api/elections", election_id=7, title="Cache", options=["a", "b"])
        results = f"{url}/api/votes/results?election_id=7"
        status = f"{url}/api/votes/transaction-status?election_id=7&transaction_id=one"
        receipt = status.replace("transaction-status", "receipt")
        assert keyed.http.get(results).json()["total"] == 0
        assert keyed.http.get(status).json()["status"] == "unknown"
        assert keyed.http.get(receipt).status_code == 404
        post("/api/votes/submit", election_id=7, voter_id="ada", choice=0, transaction_id="one")
        assert keyed.http.get(results).json()["total"] == 1
        assert keyed.http.get(status).json()["status"] == "confirmed"
        assert keyed.http.get(receipt).status_code == 200
        assert httpx.get(receipt, trust_env=False).status_code == 401


def test_no_other_listener_lets_a_cache_keep_a_response(keyed: Cluster) -> None:
    """tests/gateway/api/test_gateway_caching.py walks the gateway's own routes."""
    urls = [keyed.rpc_url(1), f"http://127.0.0.1:{keyed.ports['bootnode']}"]
    urls += [file.read_text().strip() for file in keyed.data_dir.glob("*/*.url")]  # metrics, and the operators'
    assert len(urls) >= 5
    call = {"jsonrpc": "2.0", "id": 1, "method": "eth_sendRawTransaction", "params": ["0x00"]}
    for url in urls:
        site = url.removesuffix("/metrics")
        responses = [keyed.http.post(site, json=call), keyed.http.get(site, headers={"Long": "x" * 33_000})]
        paths = ("/", "/health", "/ready", "/records", "/metrics", "/snapshot", "/unknown")
        responses += [keyed.http.get(site + path) for path in paths]
        assert {response.headers.get("Cache-Control") for response in responses} == {"no-store"}, url


def test_every_listener_and_caddy_take_the_cookies_of_other_programs(keyed: Cluster, tmp_path: Path) -> None:
    (recipe,) = re.findall(r"(?s)```caddyfile\n(.*?) *```", section("Reaching the voters"))
    urls = [keyed.gateway_url, keyed.rpc_url(1), f"http://127.0.0.1:{keyed.ports['bootnode']}/records"]
    urls += [file.read_text().strip() for file in keyed.data_dir.glob("*/*.url")]
    with caddy(textwrap.dedent(recipe), keyed.gateway_url, tmp_path) as proxy:
        for url in (*urls, proxy):
            usual = keyed.http.get(url).status_code
            assert keyed.http.get(url, headers={"Cookie": "a=" + "x" * 32_000}).status_code == usual != 400, url


def test_no_listener_fails_on_a_header_that_is_not_text(keyed: Cluster) -> None:
    """A failure would write a stack trace to the log, as often as a stranger likes."""
    urls = [keyed.gateway_url + path for path in ("/", "/api/live", "/api/votes/submit")]
    urls += [keyed.rpc_url(1), f"http://127.0.0.1:{keyed.ports['bootnode']}/records"]
    urls += [file.read_text().strip() for file in keyed.data_dir.glob("*/*.url")]
    names = {name for name in vars(hdrs).values() if isinstance(name, istr)}
    names -= {hdrs.CONTENT_LENGTH, hdrs.TRANSFER_ENCODING}  # httpx refuses to send these
    names |= {istr(name) for name in ("X-API-Key", "X-Request-Id", "Prefer", "Sec-Fetch-Site")}
    upgrade = {
        hdrs.CONNECTION: b"Upgrade",
        hdrs.UPGRADE: b"websocket",
        hdrs.SEC_WEBSOCKET_VERSION: b"13",
        hdrs.SEC_WEBSOCKET_KEY: base64.b64encode(bytes(16)),
    }
    requests = [("GET", upgrade), ("POST", {hdrs.CONTENT_TYPE: b"application/json"})]
    failures = []
    for url, (method, usual), name in itertools.product(urls, requests, sorted(names)):
        headers = {key.encode(): value for key, value in (usual | {name: b"\xff"}).items()}
        with keyed.http.stream(method, url, headers=headers) as response:
            if response.status_code == 500:
                failures.append((method, url, name))
    assert not failures, failures


def test_caddy_logs_nothing_about_a_request_that_fails(tmp_path: Path) -> None:
    (recipe,) = re.findall(r"(?s)```caddyfile\n(.*?) *```", section("Reaching the voters"))
    with caddy(textwrap.dedent(recipe), f"http://127.0.0.1:{free_ports(1)}", tmp_path) as url:
        response = httpx.get(f"{url}/x?transaction_id={PASSWORD}", headers={"X-API-Key": PASSWORD}, trust_env=False)
        assert response.status_code == 502
    assert not re.search(f"{PASSWORD}|remote_ip", (tmp_path / "proxy.log").read_text())


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("election list --gateway URL", 1),
        ("anchor products.txt --gateway URL", 1),
        ("validators list --rpc URL", 1),
        ("election codes 1 --count 1 --out slips.csv --rpc URL --genesis GENESIS", 1),
        ("monitor URL --genesis GENESIS", 2),
        ("status --data-dir GATEWAY --gateway URL", 0),
        ("status --data-dir GATEWAY --gateway URL --json", 0),
    ],
)
def test_commands_name_the_status_and_the_redirect_but_no_password(
    keyed: Cluster, guarded: str, words: str, code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("products.txt").write_text("SN-1\n")
    line = words.replace("GENESIS", f"{keyed.data_dir}/genesis.json").replace("GATEWAY", f"{keyed.data_dir}/gateway")
    cases = {
        with_password(guarded, f"{PASSWORD}-not"): "status 401",
        with_password(f"{guarded}/moved"): f"status 301, a redirect to {REDIRECT}",
        with_password(f"http://127.0.0.1:{free_ports(1)}"): "127.0.0.1",
        with_password(guarded, f"{PASSWORD}/{PASSWORD}"): "127.0.0.1",
    }
    for url, expected in cases.items():
        printed = in_process(None, *line.replace("URL", url).split(), code=code)
        assert expected in printed
        assert PASSWORD not in printed
        assert "with --gateway" not in printed or words.startswith("status")


def test_commands_pass_a_proxy_with_its_password(keyed: Cluster, guarded: str, tmp_path: Path) -> None:
    products = tmp_path / "products.txt"
    products.write_text("SN-1\n")
    anchor = ["anchor", str(products), "--gateway", with_password(guarded)]
    assert "pass one with --api-key-file" in in_process(None, *anchor, code=1)
    refusal = in_process(None, *anchor, "--api-key-file", str(products), code=1)
    assert refusal.endswith("does not know this API key\n")
    printed = in_process(None, *anchor, "--api-key-file", str(key_file(keyed)))
    written = "".join(path.read_text() for path in tmp_path.glob("*.labels.*"))
    assert f"{guarded}/p/" in written
    assert PASSWORD not in printed + written


def test_the_client_passes_a_proxy_and_names_a_redirect(keyed: Cluster, guarded: str) -> None:
    basic = {"Authorization": "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()}
    with closing(Client(guarded, api_key=key_file(keyed).read_text(), headers=basic)) as client:
        assert client.submit_choice("bo", 1, 0, "two")["status"] in ("pending", "confirmed")
    with closing(Client(f"{guarded}/moved", timeout_s=3)) as client, pytest.raises(PsephosError) as refusal:
        client.get_election_results(1)
    assert f"answers 301, a redirect to {REDIRECT}." in str(refusal.value)


def test_servers_log_a_redirect_but_no_password(cluster: Cluster, tmp_path: Path) -> None:
    cluster.validators = 1
    cluster.up()
    with nginx_with_password(cluster.rpc_url(1), tmp_path) as url:
        changes = {
            "validator-1/node.toml": (r"bootnodes = \[.*\]", f'bootnodes = ["{with_password(url)}/moved"]'),
            "gateway/gateway.toml": (r'(?m)^rpc_url = ".*"', f'rpc_url = "{with_password(url)}"'),
        }
        for name, (old, new) in changes.items():
            file = cluster.data_dir / name
            file.write_text(re.sub(old, new, file.read_text()))
            cluster.kill(file.parent.name)
            cluster.start(file.parent.name)
        until(lambda: f"a redirect to {REDIRECT}" in cluster.logs(200), 60, "the node says where the bootnode leads")
        paths = ("/health", "/ready", "/api/network", "/api/admin/validators/health")
        shown = [cluster.http.get(cluster.gateway_url + path).raise_for_status().text for path in paths]
    assert PASSWORD not in "".join(shown) + cluster.logs(200)
