"""Access to the gateway: API keys, rate limits, slow senders, and limits on connections."""

import asyncio
import contextlib
import json
import socket
import time
from base64 import b64encode
from pathlib import Path
from typing import Any, get_args

import httpx
import pytest

from gateway.access import KEY_PREFIX, hash_api_key, new_api_key, scopes_for
from gateway.config import (
    PUBLIC,
    ApiKeyConfig,
    GatewayConfig,
    LimitsConfig,
    PagesConfig,
    Scope,
    check_exposure,
    load_config,
)
from gateway.server import check_public
from portal.mount import PORTAL
from psephos.cli import main
from serving.admission.rate_limit import RateLimiter
from serving.http.connections import raise_file_limit
from serving.settings import ConfigError
from tests.support.gateway.network import OPERATIONS, Caller, Network, key_for, until

READ_PATHS = tuple(one.path for one in OPERATIONS if (one.method, one.need) == ("GET", "read"))


async def ask(api: Caller, method: str, path: str, key: str | None, **headers: str) -> httpx.Response:
    path = path.replace("{election_id}", "1").replace("{job_id}", "1").replace("{tx_id}", "00" * 32)
    path = path.replace("{batch_id}", "1").replace("{anchor_id}", "1").replace("{log}", "anchors")
    if key is not None:
        headers["Authorization"] = f"Bearer {key}"
    if method == "GET":
        return await api.get(path, headers=headers)
    return await api.post(path, {}, **headers)


@pytest.mark.slow
async def test_every_call_needs_a_key_with_its_scope(network: Network) -> None:
    keys = {scope: key_for(scope) for scope in ("vote", "organise", "anchor", "read", "admin")}
    api_keys = tuple(ApiKeyConfig(**entry) for _, entry in keys.values())
    async with network.gateway(api_keys=api_keys, pages=PagesConfig(public=())) as (_, api):
        for one in OPERATIONS:
            bare = await ask(api, one.method, one.path, None)
            if not one.needs_key:
                assert bare.status_code == (200 if one.need == "open" else 422), one.path
                continue
            assert (bare.status_code, bare.headers["www-authenticate"]) == (401, "Bearer"), one.path
            assert (await ask(api, one.method, one.path, KEY_PREFIX + "A" * 43)).status_code == 401
            for scope, (key, _) in keys.items():
                response = await ask(api, one.method, one.path, key)
                if scope in (*scopes_for(one.need), "admin"):
                    assert response.status_code not in (401, 403), f"{scope} on {one.path}: {response.text}"
                else:
                    assert (response.status_code, response.json()["code"]) == (403, "scope-missing")
        by_header = await api.get("/api/elections", headers={"X-API-Key": keys["read"][0]})
        assert by_header.status_code == 200


@pytest.mark.slow
async def test_endpoints_that_the_pages_read_need_no_key(network: Network) -> None:
    _, entry = key_for("vote")
    async with network.gateway(api_keys=(ApiKeyConfig(**entry),)) as (_, api):
        for one in OPERATIONS:
            response = await ask(api, one.method, one.path, None)
            is_free = not one.needs_key or (one.method == "GET" and one.need == "read" and one.path in PUBLIC)
            assert (response.status_code != 401) == is_free, f"{one.method} {one.path}"
        assert (await api.get("/api/network", headers={"X-API-Key": "other"})).status_code == 401


def ways_to_send(key: str) -> list[dict[str, str]]:
    """The headers of each way in which a caller can send a key."""
    password = b64encode(f"shop:{key}".encode()).decode()
    return [{"Authorization": f"Bearer {key}"}, {"X-API-Key": key}, {"Authorization": f"Basic {password}"}]


@pytest.mark.slow
@pytest.mark.parametrize("public", [PUBLIC, READ_PATHS], ids=["default", "all"])
async def test_a_valid_key_may_do_all_that_an_untrusted_client_may(network: Network, public: tuple[str, ...]) -> None:
    keys = {scope: key_for(scope) for scope in get_args(Scope)}
    api_keys = [entry for _, entry in keys.values()]
    async with network.gateway(api_keys=api_keys, pages=PagesConfig(public=public)) as (_, api):
        open_paths = set()
        for one in OPERATIONS:
            outsider = await ask(api, one.method, one.path, None)
            if outsider.status_code == 401:
                continue
            open_paths.add(one.path)
            for scope, (key, _) in keys.items():
                for headers in ways_to_send(key):
                    response = await ask(api, one.method, one.path, None, **headers)
                    assert response.status_code == outsider.status_code, f"{scope} in {headers} on {one.path}"
    assert open_paths >= set(public)


def test_only_calls_that_read_can_be_made_public(network: Network) -> None:
    check_public(network.config("gateway"), PORTAL)
    for path in ("/api/votes/submit", "/api/admin/validators/health", "/api/nothing"):
        with pytest.raises(ConfigError, match=path):
            check_public(network.config("gateway", pages=PagesConfig(public=(path,))), PORTAL)


def test_api_key_command_puts_only_the_hash_in_the_configuration(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["api-key", "shop", "--scope", "anchor", "--scope", "read"]) == 0
    shown = capsys.readouterr()
    key = shown.out.strip()
    assert hash_api_key(key) in shown.err
    assert key not in shown.err
    assert 'scopes = ["anchor", "read"]\norganisers = ["shop"]' in shown.err


@pytest.mark.parametrize(("other", "written"), [("club", '["shop", "club"]'), ("*", '["*"]')])
def test_for_widens_a_new_keys_list(other: str, written: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["api-key", "shop", "--scope=vote", "--for=shop", f"--for={other}"]) == 0
    assert f"organisers = {written}" in capsys.readouterr().err
    assert main(["api-key", "*", "--scope=vote"]) != 0, "its own name would mean all"


def test_gateway_without_api_keys_listens_only_on_loopback() -> None:
    def config(bind: str, **more: Any) -> GatewayConfig:
        return GatewayConfig(bind=bind, validators=({"name": "v", "rpc_url": "http://v:1"},), **more)  # type: ignore[arg-type]

    for local in ("127.0.0.1:1", "[::1]:1", "localhost:1", "127.8.9.1:1"):
        check_exposure(config(local))
        with pytest.raises(ConfigError, match=r"trusted_proxies is set.*api-key"):
            check_exposure(config(local, trusted_proxies=["127.0.0.1"]))
        check_exposure(config(local, trusted_proxies=["127.0.0.1"], allow_anonymous=True))
    for open_ in ("0.0.0.0:1", "[::]:1", "192.168.0.7:1", "gateway:1"):
        with pytest.raises(ConfigError, match="api-key"):
            check_exposure(config(open_))
        check_exposure(config(open_, allow_anonymous=True))
        check_exposure(config(open_, api_keys=({"name": "n", "sha256": "0" * 64, "scopes": ("read",)},)))


def test_the_environment_allows_anonymous_callers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PSEPHOS_GATEWAY_ALLOW_ANONYMOUS", "true")
    assert GatewayConfig(validators=({"name": "v", "rpc_url": "http://v:1"},)).allow_anonymous  # type: ignore[arg-type]


def test_rate_limit_allows_a_burst_and_then_a_steady_rate() -> None:
    now = 0.0
    rate = RateLimiter(2.0, 3, lambda: now)
    assert [rate.take("a") for _ in range(4)] == [0, 0, 0, 0.5]
    assert rate.take("b") == 0, "another one's bucket is full"
    now = 0.5
    assert rate.take("a") == 0
    assert rate.take("a") == 0.5
    assert not any(RateLimiter(0.0, 1, lambda: now).take("a") for _ in range(100)), "off"


def test_an_overdraft_is_one_burst_and_others_wait_until_it_is_paid() -> None:
    rate = RateLimiter(2.0, 3, lambda: 0.0)
    assert [rate.take("a", may_overdraw=True) for _ in range(7)] == [0, 0, 0, 0, 0, 0, 0.5]
    assert rate.take("a") == 2.0


async def test_clients_and_voters_are_rate_limited(network: Network) -> None:
    rates = {"client_per_s": 0.01, "client_burst": 6, "voter_per_minute": 0.01, "voter_burst": 2}
    async with network.gateway(rates=rates) as (_, api):
        responses = [await api.vote("ann", 0, wait=20) for _ in range(3)]
        assert [response.status_code for response in responses] == [200, 200, 429]
        assert int(responses[2].headers["retry-after"]) >= 1
        assert responses[2].json()["detail"] == "This voter has sent too many votes (setting `rates.voter_per_minute`)."
        assert (await api.vote("bob", 0, wait=20)).status_code == 200
        batch = {
            "votes": [
                {"voter_id": "ann", "election_id": 1, "choice": 0},
                {"voter_id": "eve", "election_id": 1, "choice": 0},
            ]
        }
        statuses = [
            one["status"] for one in (await api.post("/api/votes/batch", batch, Prefer="wait=20")).json()["results"]
        ]
        assert statuses == ["not_taken", "confirmed"]
        assert (await api.get("/api/elections")).status_code == 200
        assert (await api.get("/api/elections")).status_code == 429
        assert (await api.get("/health")).status_code == 200, "who watches the process is not counted"


async def test_oversized_and_non_json_bodies_are_refused(network: Network) -> None:
    async with network.gateway(limits=LimitsConfig(body_bytes_max=1 << 17)) as (_, api):
        large = await api.post("/api/votes/submit", {"voter_id": "x" * (1 << 17)})
        assert large.status_code == 413
        assert large.json()["detail"].endswith("131072 bytes. See the setting `limits.body_bytes_max`.")
        fixed = await api.post("/api/elections/1/extend", {"closes_at": "x" * (1 << 15)})
        assert fixed.json()["detail"].endswith("16384 bytes. No setting raises it for this call.")
        for content in (b"", b"{", b"\xff", b"[1]", b"null", b'{"voter_id": 1e400}'):
            response = await network.client.post(f"{api.url}/api/votes/submit", content=content, headers=JSON)
            assert response.status_code in (400, 422), content
            assert response.headers["content-type"] == "application/problem+json"
        unknown = await network.client.get(f"{api.url}/nothing")
        assert (unknown.status_code, unknown.json()["code"]) == (404, "not-found")
        wrong = await network.client.delete(f"{api.url}/v1/anchor")
        assert (wrong.status_code, wrong.headers["allow"]) == (405, "POST")


JSON = {"Content-Type": "application/json"}


class Raw:
    """A connection that sends arbitrary bytes."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def open(cls, api: Caller) -> "Raw":
        url = httpx.URL(api.url)
        return cls(*await asyncio.open_connection(url.host, url.port))

    async def lifetime(self, drip: bytes = b"") -> float:
        """Send `drip` repeatedly, and return the number of seconds until the server closes the connection."""
        begin = time.monotonic()

        async def send() -> None:
            with contextlib.suppress(ConnectionError):
                while drip:
                    self.writer.write(drip)
                    await self.writer.drain()
                    await asyncio.sleep(0.05)

        sender = asyncio.create_task(send())
        with contextlib.suppress(ConnectionError):
            while await self.reader.read(4096):
                pass
        sender.cancel()
        self.writer.close()
        return time.monotonic() - begin


HEAD = b"POST /api/votes/submit HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 1000\r\n\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "drip"),
    [
        (b"", b""),  # sends nothing
        (b"GET /health HTTP/1.1\r\n", b"X"),  # request headers that never end
        (HEAD, b"x"),  # a body that never ends
        (HEAD.replace(b"POST /api/votes/submit", b"GET /health"), b"x"),  # a body for a method that takes none
    ],
    ids=["silent", "head", "body", "unasked"],
)
async def test_slow_senders_are_closed_in_time(network: Network, first: bytes, drip: bytes) -> None:
    assert LimitsConfig().sender_s + 1.5 < 10
    async with network.gateway(limits=LimitsConfig(sender_s=0.6)) as (_, api):
        raw = await Raw.open(api)
        raw.writer.write(first)
        async with asyncio.timeout(20):
            assert 0.3 < await raw.lifetime(drip) < 10


@pytest.mark.parametrize(
    "request_",
    [
        b"GET /health?" + b"x" * 9000 + b" HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /health HTTP/1.1\r\nHost: x\r\nX-Long: " + b"x" * 33_000 + b"\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00",  # TLS
        b"GET /health HTTP/9\r\n\r\n",
    ],
    ids=["line", "header", "tls", "version"],
)
async def test_malformed_request_gets_a_problem_document(network: Network, request_: bytes) -> None:
    async with network.gateway() as (_, api):
        raw = await Raw.open(api)
        raw.writer.write(request_)
        async with asyncio.timeout(20):
            # This reads until the server closes the connection.
            head, _, body = (await raw.reader.read()).partition(b"\r\n\r\n")
        raw.writer.close()
        with contextlib.suppress(ConnectionError):
            await raw.writer.wait_closed()
        assert b" 400 " in head.split(b"\r\n")[0]
        assert b"Content-Type: application/problem+json" in head
        problem = json.loads(body)
        assert (problem["code"], problem["status"]) == ("not-http", 400)
        assert f"X-Request-Id: {problem['request_id']}".encode() in head
        assert (await api.get("/health")).status_code == 200


@pytest.mark.slow
async def test_slow_body_gets_408_with_the_reason(network: Network) -> None:
    async with network.gateway(limits=LimitsConfig(sender_s=0.3)) as (_, api):
        raw = await Raw.open(api)
        raw.writer.write(HEAD + b"{")
        async with asyncio.timeout(20):
            response = await raw.reader.read()
        raw.writer.close()
        with contextlib.suppress(ConnectionError):
            await raw.writer.wait_closed()
        assert b" 408 " in response.split(b"\r\n")[0]
        assert b"slow-body" in response


async def connect(api: Caller) -> socket.socket:
    """A connection that sends nothing."""
    url = httpx.URL(api.url)
    one = socket.socket()
    one.setblocking(False)
    await asyncio.get_running_loop().sock_connect(one, (url.host, url.port))
    return one


def is_ended(one: socket.socket) -> bool:
    """Whether the other side has closed the connection."""
    try:
        return one.recv(1) == b""
    except BlockingIOError:
        return False
    except ConnectionError:
        return True


@pytest.mark.slow
async def test_idle_connections_do_not_stop_an_honest_client(network: Network) -> None:
    count = 2000 if raise_file_limit() > 5000 else 200
    limits = LimitsConfig(connections_max=count // 2, sender_s=60)
    async with network.gateway(limits=limits) as (_, api):
        idle = [await connect(api) for _ in range(count)]
        begin = time.monotonic()
        assert (await api.vote("honest", wait=20)).status_code == 200
        assert time.monotonic() - begin < 10
        assert sum(map(is_ended, idle)) >= count // 2, "who was idle longest made room"
        for one in idle:
            one.close()


async def test_busy_connection_is_not_evicted_for_a_new_one(network: Network) -> None:
    limits = LimitsConfig(connections_max=8, sender_s=60)
    async with network.gateway(limits=limits) as (gateway, api):
        assert (await api.vote("first", wait=20)).status_code == 200
        network.mining = False
        waiting = [asyncio.create_task(api.vote(f"v{n}", wait=20)) for n in range(7)]
        await until(lambda: gateway.outbox.pending_count == 7, "all wait", 20)
        idle = [await connect(api) for _ in range(20)]
        network.mining = True
        assert {response.status_code for response in await asyncio.gather(*waiting)} == {200}
        for one in idle:
            one.close()


def test_configuration_error_does_not_quote_a_key_given_as_a_hash(tmp_path: Path) -> None:
    """A configuration error must not quote an API key, because others may be able to read the log."""
    key, _ = new_api_key()
    validators = '[[validators]]\nname = "v"\nrpc_url = "http://127.0.0.1:1"\n'
    for line in (f'sha256 = "{key}"', f'key = "{key}"', f'sha256 = ["{key}"]'):
        path = tmp_path / "gateway.toml"
        path.write_text(f'{validators}[[api_keys]]\nname = "n"\nscopes = ["read"]\n{line}\n')
        with pytest.raises(ConfigError, match=r"api_keys\.0") as refusal:
            load_config(path)
        assert key not in str(refusal.value)


def test_environment_variable_with_invalid_json_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PSEPHOS_GATEWAY_VALIDATORS", "http://127.0.0.1:8001")
    (tmp_path / "gateway.toml").write_text("")
    with pytest.raises(ConfigError, match=r"PSEPHOS_GATEWAY_.*validators.*lists and tables must be JSON"):
        load_config(tmp_path / "gateway.toml")


@pytest.mark.parametrize("network", [1], indirect=True)
async def test_version_1_knows_no_organisers(network: Network) -> None:
    keys = [key_for(scope) for scope in ("organise", "vote", "admin")]
    organiser, backend, admin = ({"X-API-Key": key, "Prefer": "wait=20"} for key, _ in keys)
    body = {"election_id": 1, "title": "Board", "options": ["Ada", "Bo"], "roll": True}
    async with network.gateway(api_keys=[entry for _, entry in keys]) as (_, api):
        assert "psephos rules" in (await api.post("/api/elections", body, **organiser)).json()["detail"]
        assert (await api.post("/api/elections", body, **admin)).json()["organiser"] is None
        assert (await api.post("/api/elections", body, **backend)).status_code == 200
        for name, given, allowed in (("roll", {"freeze": True}, admin), ("close", None, backend)):
            tried = [await api.post(f"/api/elections/1/{name}", given, **who) for who in (organiser, allowed)]
            assert [one.status_code for one in tried] == [403, 200]
