"""Callbacks go only to allowed hosts, are signed and retried, and survive a restart."""

import asyncio
import hashlib
import hmac
import json
import shutil
import time
import uuid
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from gateway.access import hash_api_key
from gateway.anchors.callback_files import drop_messages
from gateway.anchors.callbacks import KEPT, next_pause_s, sign
from gateway.api.anchors import anchor_of
from gateway.api.operations import adapter_of
from gateway.config import ApiKeyConfig, CallbacksConfig
from gateway.messages.requests import AnchorBody
from gateway.messages.responses import AnchorEvent
from psephos.helpers.rewinding import rewind_gateway
from serving.disk.keyfiles import SecretError, read_secret
from tests.support.gateway.network import Network, gateway_files, until
from tests.support.gateway.two_gateways import two_sites

KEY = bytes([3] * 32)


class Backend:
    """A small server that receives callbacks, like that of a factory service."""

    def __init__(self) -> None:
        self.port = 0
        self.refuse = 0
        self.told: list[dict[str, Any]] = []
        self.calls = 0
        self._runner: web.AppRunner | None = None

    async def start(self) -> None:
        app = web.Application()
        app.router.add_post("/anchored", self._take)
        self._runner = web.AppRunner(app)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.port = self._runner.addresses[0][1]

    async def stop(self) -> None:
        assert self._runner is not None
        await self._runner.cleanup()

    async def _take(self, request: web.Request) -> web.Response:
        self.calls += 1
        body = await request.read()
        fields = dict(part.split("=") for part in request.headers["Psephos-Signature"].split(","))
        # Check the signature with the standard library alone.
        wanted = hmac.new(KEY, fields["t"].encode() + b"." + body, hashlib.sha256).hexdigest()
        assert hmac.compare_digest(wanted, fields["v1"])
        assert abs(time.time() - int(fields["t"])) < 60
        assert adapter_of(AnchorEvent).validate_json(body, extra="forbid"), "openapi.json describes it"
        if self.refuse > 0:
            self.refuse -= 1
            return web.Response(status=500)
        self.told.append(json.loads(body))
        return web.Response()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/anchored"


@pytest.fixture
async def backend() -> AsyncIterator[Backend]:
    one = Backend()
    await one.start()
    yield one
    await one.stop()


def settings(network: Network, *hosts: str) -> CallbacksConfig:
    secret = network.folder / "callback.secret"
    secret.write_text(KEY.hex() + "\n")
    secret.chmod(0o600)
    return CallbacksConfig(hosts=hosts, secret=secret, folder=network.folder / "callbacks", backoff_ms=10)


def body(batch: uuid.UUID, url: str) -> dict[str, object]:
    return {"batch_id": str(batch), "merkle_root": "ab" * 32, "product_count": 3, "callback_url": url}


@pytest.mark.slow
async def test_callback_is_retried_until_the_backend_accepts_it(network: Network, backend: Backend) -> None:
    batch = uuid.uuid4()
    backend.refuse = 2
    async with network.gateway(callbacks=settings(network, f"127.0.0.1:{backend.port}")) as (_, api):
        assert (await api.post("/v1/anchor", body(batch, backend.url))).status_code == 202
        await until(lambda: len(backend.told) == 1, "it was told", 20)
        shown = (await api.get(f"/v1/anchor/{batch}")).json()
        told = backend.told[0]
        assert (told["event"], told["status"], backend.calls) == ("anchor.completed", "completed", 3)
        for name in ("anchor_id", "batch_id", "merkle_root", "transaction_id", "block_number", "job_id"):
            assert told[name] == shown[name]
        await until(lambda: not list((network.folder / "callbacks").glob("*.json")), "it has ended then", 10)
        assert (await api.get(f"/v1/anchor/{batch}")).json()["callback"] == {"status": "delivered", "attempts": 3}
        asked_s = time.monotonic()
        again = await api.post("/v1/anchor", body(batch, backend.url))
        assert (again.status_code, again.json()["status"]) == (200, "completed")
        await until(lambda: len(backend.told) == 2, "of what has ended, one is told again", 20)
        assert time.monotonic() - asked_s >= 1, "but not before the answer is stored"


@pytest.mark.slow
async def test_a_restart_forgets_no_callback(network: Network, backend: Backend) -> None:
    batch, config = uuid.uuid4(), settings(network, f"127.0.0.1:{backend.port}")
    backend.refuse = 10_000
    async with network.gateway(callbacks=config) as (_, api):
        await api.post("/v1/anchor", body(batch, backend.url))
        await until(lambda: backend.calls > 0, "it was tried", 20)
    backend.refuse = 0
    async with network.gateway(callbacks=config) as (_, api):
        await until(lambda: len(backend.told) == 1, "the next life tells it", 20)
    # The anchor is accepted before a restart, and becomes final after it.
    batch = uuid.uuid4()
    async with network.gateway(callbacks=config) as (_, api):
        network.mining = False
        await api.post("/v1/anchor", body(batch, backend.url))
    network.mining = True
    async with network.gateway(callbacks=config):
        await until(lambda: len(backend.told) == 2, "it is told once it is final", 20)
    assert backend.told[1]["batch_id"] == str(batch)


@pytest.mark.slow
@pytest.mark.parametrize(
    "url",
    [
        "http://127.0.0.1:1/x",
        "http://example.com/",
        "https://allowed.test:8443/",
        "http://allowed.test@evil.test/",
        "http://user:pass@allowed.test/",
        "ftp://allowed.test/",
        "file:///etc/passwd",
        "//allowed.test/",
        "http://allowed.test.evil.test/",
        "http://allowed.test:99999/",
        "http://[::1/",
        "nonsense",
    ],
)
async def test_other_hosts_are_never_called(network: Network, url: str) -> None:
    async with network.gateway(callbacks=settings(network, "allowed.test")) as (gateway, api):
        response = await api.post("/v1/anchor", body(uuid.uuid4(), url))
        assert response.status_code in (403, 422), response.text
        assert gateway.outbox.pending_count == 0, "and nothing is anchored on the way"
        gateway.callbacks.check("http://allowed.test/x")
        gateway.callbacks.check("https://ALLOWED.test:443/x")


@pytest.mark.slow
async def test_conflicting_anchor_does_not_replace_the_first_callback(network: Network, backend: Backend) -> None:
    batch, config = uuid.uuid4(), settings(network, f"127.0.0.1:{backend.port}")
    async with network.gateway(callbacks=config) as (_, api):
        network.mining = False
        await api.post("/v1/anchor", body(batch, backend.url))
        other = body(batch, backend.url + "?stolen") | {"merkle_root": "cd" * 32}
        assert (await api.post("/v1/anchor", other)).status_code == 409
        network.mining = True
        await until(lambda: len(backend.told) == 1, "the first caller is told", 20)
        assert backend.told[0]["merkle_root"] == "ab" * 32


async def test_callback_secret_is_created_once_and_must_be_private(network: Network) -> None:
    secret = network.folder / "callback.secret"
    config = CallbacksConfig(hosts=("a",), secret=secret, folder=network.folder / "callbacks")
    async with network.gateway(callbacks=config):
        made = read_secret(secret, "the secret")
    async with network.gateway(callbacks=config):
        assert read_secret(secret, "the secret") == made
    secret.chmod(0o644)
    with pytest.raises(SecretError, match="callbacks' secret"):
        async with network.gateway(callbacks=config):
            pass


def test_a_signature_covers_time_and_body() -> None:
    assert sign(KEY, b"{}", 1) != sign(KEY, b"{}", 2)
    assert sign(KEY, b"{}", 1) != sign(KEY, b"{ }", 1)
    assert sign(KEY, b"{}", 1) == sign(KEY, b"{}", 1)


@pytest.mark.slow
async def test_failed_anchor_is_reported_as_completed_after_a_restart(network: Network, backend: Backend) -> None:
    """A retry completed the anchor just before the gateway stopped, but the last callback had reported a failure."""
    batch, folder = uuid.uuid4(), network.folder / "callbacks"
    url = f"http://127.0.0.1:{backend.port}/anchored"
    async with network.gateway() as (_, api):
        made = {"batch_id": str(batch), "merkle_root": "ab" * 32, "product_count": 1}
        assert (await api.post("/v1/anchor", made)).status_code == 202
        deadline = time.monotonic() + 20
        while (await api.get(f"/v1/anchor/{batch}")).json()["status"] != "completed":
            assert time.monotonic() < deadline
    folder.mkdir()
    key = batch.bytes + bytes(16)
    told = {"event": "anchor.failed", "batch_id": str(batch), "status": "failed"}
    entry = {"batch_id": key.hex(), "url": url, "body": told, "ended": False}
    (folder / f"{key.hex()}.json").write_text(json.dumps(entry))
    secret = network.folder / "callback.secret"
    secret.write_text(KEY.hex())
    secret.chmod(0o600)
    config = CallbacksConfig(hosts=(f"127.0.0.1:{backend.port}",), secret=secret, folder=folder)
    async with network.gateway(callbacks=config):
        await until(lambda: "completed" in [one["status"] for one in backend.told], "it is told", 20)
        await until(lambda: not list(folder.glob("*.json")), "and that is the end of it")


def test_attempts_go_on_for_three_days_unless_the_settings_shorten_that() -> None:
    def last_attempt_s(config: CallbacksConfig) -> float:
        failures, failing_s = 1, 0.0
        while (pause_s := next_pause_s(config, failures, failing_s)) is not None:
            assert 0 < pause_s <= 3600
            failures, failing_s = failures + 1, failing_s + pause_s
        return failing_s

    assert last_attempt_s(CallbacksConfig()) == 3 * 24 * 3600
    assert last_attempt_s(CallbacksConfig(attempts_max=10)) == 511
    assert last_attempt_s(CallbacksConfig(give_up_s=60)) == 60


@pytest.mark.slow
async def test_a_callback_fails_after_three_days_of_restarts_and_can_be_sent_again(
    network: Network, backend: Backend
) -> None:
    batch, backend.refuse = uuid.uuid4(), 2
    key = batch.bytes + bytes(16)
    config = settings(network, f"127.0.0.1:{backend.port}").model_copy(update={"backoff_ms": 600_000})
    file = config.folder / f"{key.hex()}.json"
    async with network.gateway(callbacks=config) as (gateway, api):
        retry = f"/v1/anchor/{(await api.post('/v1/anchor', body(batch, backend.url))).json()['anchor_id']}/retry"
        await until(lambda: json.loads(file.read_text())["attempts"], "it was tried", 30)
        assert (await api.post("/v1/anchor", body(batch, backend.url) | {"product_count": 9})).status_code == 409
        assert (await api.get(f"/v1/anchor/{batch}")).json()["callback"] == {"status": "pending", "attempts": 1}
        assert (await api.post(retry)).json()["code"] == "not-failed"
    saved = json.loads(file.read_text())
    file.write_text(json.dumps(saved | {"since_s": saved["since_s"] - 3 * 24 * 3600}))
    async with network.gateway(callbacks=config) as (gateway, _):
        await until(lambda: not len(gateway.callbacks), "it is given up", 30)
    async with network.gateway("whose-journal-has-forgotten-it", callbacks=config) as (gateway, api):
        shown = await api.get(f"/v1/anchor/{batch}")
        assert (shown.json()["callback"], gateway.callbacks.failed_count()) == ({"status": "failed", "attempts": 2}, 1)
        assert backend.url not in shown.text
        assert (await api.post(retry)).status_code == 200
        await until(lambda: not len(gateway.callbacks), "it is delivered", 30)
        assert ([one["status"] for one in backend.told], gateway.callbacks.failed_count()) == (["completed"], 0)
    assert [one.name for one in config.folder.iterdir()] == [f"{key.hex()}.3.delivered"]


@pytest.mark.slow
async def test_only_the_newest_callbacks_are_remembered(
    network: Network, backend: Backend, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(KEPT, "delivered", 1)
    config = settings(network, f"127.0.0.1:{backend.port}")
    async with network.gateway(callbacks=config) as (gateway, api):
        for _ in range(3):
            await api.post("/v1/anchor", body(uuid.uuid4(), backend.url))
        await until(lambda: not len(gateway.callbacks) and len(list(config.folder.iterdir())) == 1, "one is left", 30)
        assert [one["callback"] for one in (await api.get("/v1/anchors")).json()["anchors"]].count(None) == 2


@pytest.mark.slow
async def test_no_callback_and_no_awaited_result_rests_on_a_lost_block(network: Network, backend: Backend) -> None:
    batch, config = uuid.uuid4(), settings(network, f"127.0.0.1:{backend.port}")
    async with network.gateway(callbacks=config) as (gateway, api):
        shared = (await api.vote("ann", wait=30)).json()["block_number"]
        await api.post("/v1/anchor", body(batch, backend.url) | {"callback_url": None})
        await api.post("/api/elections/1/cancel", Prefer="wait=30")
        assert (await api.get("/api/votes/results", election_id=1)).json()["state"] == "cancelled"
        await network.lose_blocks(shared)
        network.go_on(8)
        await until(lambda: gateway.pool.verdict.status == "forked", "it has seen the fork", 30)
        await api.post("/v1/anchor", body(batch, backend.url))
        asked_s = time.monotonic()
        results = await api.get("/api/votes/results", election_id=1, final=True, headers={"Prefer": "wait=2"})
        assert (time.monotonic() - asked_s > 1.9, results.json()["verified"], backend.calls) == (True, False, 0)
    await rewind_gateway(network.config("gateway", **gateway_files(network), callbacks=config), apply=True)
    async with network.gateway(callbacks=config) as (_, api):
        await until(lambda: backend.told, "it is told of the new block", 60)
        assert backend.told[0]["block_number"] == (await api.get(f"/v1/anchor/{batch}")).json()["block_number"]


ANCHOR_A = {"batch_id": str(uuid.UUID(int=7)), "merkle_root": "aa" * 32, "product_count": 3}
ANCHOR_B = ANCHOR_A | {"merkle_root": "bb" * 32}


@pytest.mark.slow
@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_callback_of_a_root_that_lost_says_failed_also_when_it_is_retried(
    tmp_path: Path, backend: Backend, is_forgotten: bool
) -> None:
    async with two_sites(tmp_path) as (network, first, second):
        await first.start()
        await first.api.post("/v1/anchor", ANCHOR_A)
        await first.catch_up()
        callbacks = settings(network, f"127.0.0.1:{backend.port}").model_copy(update={"attempts_max": 1})
        second.reach(0)
        await second.start(callbacks=callbacks)
        backend.refuse = 1
        assert (await second.api.post("/v1/anchor", ANCHOR_B | {"callback_url": backend.url})).status_code == 202
        await second.catch_up()
        await until(second.gateway.callbacks.failed_count, "the callback is given up", 60)
        if is_forgotten:
            await second.stop()
            shutil.rmtree(network.config(second.name).journal)
            await second.start(callbacks=callbacks)
            await second.catch_up()
        assert (await second.api.post(f"/v1/anchor/{ANCHOR_A['batch_id']}/retry")).status_code == 200
        await until(lambda: backend.told, "it is told", 60)
        assert [(one["status"], one["merkle_root"]) for one in backend.told] == [("failed", "bb" * 32)]


@pytest.mark.slow
async def test_a_root_that_loses_does_not_touch_the_callback_of_the_one_that_stands(
    tmp_path: Path, backend: Backend
) -> None:
    async with two_sites(tmp_path) as (network, first, second):
        callbacks = settings(network, f"127.0.0.1:{backend.port}")
        await first.start()
        await second.start(callbacks=callbacks, anchors={"completed": "published"})  # so that the callback waits
        await first.api.post("/v1/anchor", ANCHOR_A)
        await first.catch_up()
        await second.catch_up()
        await second.gateway.anchors.submit(anchor_of(AnchorBody.read(ANCHOR_A)), True, backend.url)
        await second.cut_off()
        assert (await second.api.post("/v1/anchor", ANCHOR_B | {"callback_url": backend.url})).status_code == 503
        assert (await second.api.post("/v1/anchor", ANCHOR_B)).status_code == 202
        await second.catch_up()
        await second.stop()
        await second.start(callbacks=callbacks)
        await until(lambda: backend.told, "it is told", 60)
        assert [(one["status"], one["merkle_root"]) for one in backend.told] == [("completed", "aa" * 32)]


@pytest.mark.slow
@pytest.mark.parametrize("closed", [False, True])
async def test_each_anchor_of_a_gateway_that_is_voted_out_gets_an_outcome(
    tmp_path: Path, backend: Backend, closed: bool
) -> None:
    copied, lost, alone = (uuid.UUID(int=number) for number in (1, 2, 3))

    def told() -> list[tuple[str, str]]:
        return sorted((one["batch_id"], one["status"]) for one in backend.told)

    async with two_sites(tmp_path, closed=closed) as (network, site, other):
        await other.start()
        site.reach(0)
        await site.start(callbacks=settings(network, f"127.0.0.1:{backend.port}"))
        for batch in (copied, lost, alone):
            assert (await site.api.post("/v1/anchor", body(batch, backend.url))).status_code == 202
        await other.api.post("/v1/anchor", body(copied, "") | {"callback_url": None})
        await other.api.post("/v1/anchor", body(lost, "") | {"callback_url": None, "merkle_root": "cd" * 32})
        await other.catch_up()
        network.vote_on_gateway(site.address, False)
        site.reach(3)
        await until(lambda: len(backend.told) == 3, "each caller is told", 60)
        assert told() == [(str(copied), "completed"), (str(lost), "failed"), (str(alone), "failed")]
        shown = (await site.api.get(f"/v1/anchor/{alone}")).json()
        assert (shown["status"], "not a gateway" in shown["error"]) == ("failed", True), shown

        backend.told.clear()
        network.vote_on_gateway(site.address, True)
        await until(lambda: backend.told, "it is retried long before `retry_failed_s`", 60)
        assert told() == [(str(alone), "completed")]


def named_keys(*names: str) -> list[ApiKeyConfig]:
    """API keys whose secrets are their names."""
    return [ApiKeyConfig(name=name, sha256=hash_api_key(name), scopes=("anchor",)) for name in names]


@pytest.mark.slow
@pytest.mark.parametrize("attempts_max", [None, 1], ids=["waiting", "failed"])
async def test_another_name_cannot_take_over_a_callback(
    network: Network, backend: Backend, attempts_max: int | None
) -> None:
    batch = uuid.uuid4()
    config = settings(network, f"127.0.0.1:{backend.port}").model_copy(update={"attempts_max": attempts_max})
    keys = named_keys("factory", "rival")
    own = body(batch, backend.url)
    stolen = body(batch, backend.url + "/elsewhere")
    backend.refuse = 10_000
    async with network.gateway(callbacks=config, api_keys=keys) as (gateway, api):
        await api.post("/v1/anchor", own, Authorization="Bearer factory")
        await until(lambda: gateway.callbacks.failed_count() if attempts_max else backend.calls, "it was tried", 20)
    drop_messages(config.folder)  # as a rewind does
    async with network.gateway(callbacks=config, api_keys=keys) as (gateway, api):
        for path, detour in ((f"/v1/anchor/{batch}/retry", None), ("/v1/anchor", own), (None, None)):
            await until(lambda: not attempts_max or gateway.callbacks.failed_count(), "it has failed", 20)
            refusal = await api.post("/v1/anchor", stolen, Authorization="Bearer rival")
            assert (refusal.status_code, refusal.json()["code"]) == (409, "callback-exists")
            assert "The anchor stands" in refusal.text
            if path is not None:  # neither makes the callback the rival's
                assert (await api.post(path, detour, Authorization="Bearer rival")).status_code in (200, 400)
        assert not attempts_max or backend.calls == 3, "both have sent the failed callback again"
        assert (await api.post("/v1/anchor", stolen, Authorization="Bearer factory")).status_code == 200
        backend.refuse = 0
        await api.post("/v1/anchor", own, Authorization="Bearer factory")
        async with asyncio.timeout(20):
            while len(gateway.callbacks):  # nor can the rival's repeats delay it
                await api.post("/v1/anchor", own | {"callback_url": None}, Authorization="Bearer rival")
        assert len(backend.told) == 1
        assert (await api.post("/v1/anchor", stolen, Authorization="Bearer rival")).status_code == 200


@pytest.mark.slow
async def test_a_callback_without_a_name_is_replaced_as_before(network: Network, backend: Backend) -> None:
    batch = uuid.uuid4()
    config = settings(network, f"127.0.0.1:{backend.port}")
    async with network.gateway(callbacks=config) as (_, api):
        await api.post("/v1/anchor", body(batch, backend.url + "/elsewhere"))
    async with network.gateway(callbacks=config, api_keys=named_keys("factory")) as (_, api):
        await api.post("/v1/anchor", body(batch, backend.url), Authorization="Bearer factory")
        await until(lambda: backend.told, "the new URL is called", 20)


async def test_a_url_that_cannot_be_called_is_refused(network: Network) -> None:
    urls = [f"{before}http://allowed.test/" for before in " \t\0"]
    urls += [f"http://allowed.test/{after}" for after in "\n\r\x7f"]
    async with network.gateway(callbacks=settings(network, "allowed.test")) as (gateway, api):
        for url in (*urls, "ht\ttp://allowed.test/", "http://allowed\n.test/"):
            response = await api.post("/v1/anchor", body(uuid.uuid4(), url))
            assert response.status_code == 422, url
            assert "callback_url" in response.json()["detail"]
        for url in ("\x1a", " http://other.test/", " http://ann:secret@allowed.test/"):  # as in earlier releases
            response = await api.post("/v1/anchor", body(uuid.uuid4(), url))
            assert (response.status_code, "secret" in response.text) == (403, False)
        assert gateway.outbox.pending_count == 0
        gateway.callbacks.check("HTTP://allowed.test/grüne Kanne")  # httpx escapes this path
