"""The factory service that `/v1` was made for works unchanged: its requests, its trees and its callbacks."""

import asyncio
import json
import logging
import uuid
from collections.abc import AsyncIterator
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from gateway.config import CallbacksConfig, load_config
from psephos.cli import main
from serving.settings import ConfigError
from tests.support.gateway.network import Caller, Network, until

SECRET = "only-the-factory-knows"
PIPE = "sha256-hex-pipe"
ZEROS = "0x" + "00" * 32


def digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()


def tree(products: str) -> tuple[str, list[list[dict[str, str]]]]:
    """The root and the proofs as the factory service makes them; each letter is a product."""
    level = [digest(product) for product in products]
    proofs: list[list[dict[str, str]]] = [[] for _ in products]
    while len(level) > 1:
        level += level[-1:] * (len(level) % 2)
        for number, proof in enumerate(proofs):
            at = number >> len(proof)
            proof.append({"hash": level[at ^ 1], "position": "left" if at % 2 else "right"})
        level = [digest(f"{left}|{right}") for left, right in zip(level[::2], level[1::2], strict=True)]
    return level[0], proofs


ROOT, PROOFS = tree("abcde")
INNER = f"{digest('a')}|{digest('b')}"  # the text of the first interior node


class Receiver:
    """Records callbacks. It refuses those without the secret, unless it redirects them."""

    def __init__(self) -> None:
        self.runner = web.ServerRunner(web.Server(self._take))
        self.seen: list[tuple[str | None, dict[str, Any]]] = []
        self.redirect = ""

    async def _take(self, request: web.BaseRequest) -> web.Response:
        secret = request.headers.get("X-Service-Secret")
        self.seen.append((secret, await request.json()))
        if self.redirect:
            return web.Response(status=307, headers={"Location": self.redirect})
        return web.Response(status=200 if secret == SECRET else 401)

    @property
    def host(self) -> str:
        return f"127.0.0.1:{self.runner.addresses[0][1]}"


@pytest.fixture
async def receivers() -> AsyncIterator[tuple[Receiver, Receiver]]:
    factory, other = Receiver(), Receiver()
    for one in (factory, other):
        await one.runner.setup()
        await web.TCPSite(one.runner, "127.0.0.1", 0).start()
    yield factory, other
    for one in (factory, other):
        await one.runner.cleanup()


def callbacks(network: Network, factory: Receiver, other: Receiver) -> CallbacksConfig:
    return CallbacksConfig.model_validate(
        {
            "hosts": (factory.host, other.host),
            "headers": {factory.host: {"X-Service-Secret": SECRET}},
            "secret": network.folder / "callback.secret",
            "folder": network.folder / "callbacks",
            "backoff_ms": 10,
            "attempts_max": 2,
        }
    )


def anchor(number: int, **more: object) -> dict[str, object]:
    batch, now = str(uuid.UUID(int=number)), "2026-02-18T10:00:00.123456"
    return {"batch_id": batch, "merkle_root": ROOT, "product_count": 5, "timestamp": now} | more


async def verdict(api: Caller, **body: object) -> dict[str, Any]:
    response = await api.post("/v1/verify/proof", body)
    assert response.status_code == 200, response.text
    return dict(response.json())


async def completed(api: Caller, batch: object) -> dict[str, Any]:
    async with asyncio.timeout(30):
        while (shown := (await api.get(f"/v1/anchor/{batch}")).json())["status"] != "completed":  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    return dict(shown)


@pytest.mark.slow
async def test_the_whole_conversation(network: Network, receivers: tuple[Receiver, Receiver]) -> None:
    factory, _ = receivers
    async with network.gateway(callbacks=callbacks(network, *receivers)) as (_, api):
        assert (await api.get("/health")).json()["service"] == "psephos-gateway"
        assert (await api.get("/ready")).json()["status"] == "ready"
        # An anchor without a callback takes the fast lane.
        for body in (anchor(1, callback_url=f"http://{factory.host}/anchored"), anchor(2)):
            batch = body["batch_id"]
            unknown = await api.get(f"/v1/verify/{batch}")
            assert (unknown.status_code, unknown.json()["valid"]) == (200, False)
            assert (await api.post("/v1/anchor", body)).status_code == 202
            assert (await api.post("/v1/anchor", body | {"timestamp": "2026-02-18T10:00:07.5"})).status_code == 200
            shown = await completed(api, batch)
            assert (await api.get(f"/v1/verify/{batch}")).json()["valid"]
            transaction = (await api.get(f"/v1/verify/transaction/{shown['transaction_id']}")).json()
            assert (transaction["status"], transaction["gas_used"]) == ("confirmed", shown["gas_used"])
            for product, proof in zip("abcde", PROOFS, strict=True):
                for against in ({"root": ROOT}, {"batch_id": batch}):
                    found = await verdict(api, product_id=product, proof=proof, **against)
                    said = [found[name] for name in ("valid", "algorithm", "safe", "product_id", "root")]
                    assert said == [True, PIPE, False, product, ROOT]
                    forged = await verdict(api, product_id="z", proof=proof, **against)
                    assert (forged["valid"], forged["product_id"], forged["root"]) == (False, "z", ROOT)
        nowhere = (await api.get(f"/v1/verify/transaction/{ZEROS}")).json()
        assert (nowhere["valid"], nowhere["status"], nowhere["gas_used"]) == (False, "unknown", None)
        await until(lambda: factory.seen, "the callback arrives", 20)
        assert {(secret, body["status"]) for secret, body in factory.seen} == {(SECRET, "completed")}


async def test_the_factorys_tree_is_tried_only_if_nothing_names_an_algorithm(network: Network) -> None:
    assert tree("ab")[0] == "b621c2a0e465d2070c6363a9b6bb59c7624a812299e33ad16152d77a8f19fdda"  # from the real service
    async with network.gateway() as (_, api):
        for number, (algorithm, is_valid) in enumerate((("rfc6962-sha256", False), ("unspecified", True))):
            body = anchor(number, algorithm=algorithm)
            await api.post("/v1/anchor", body)
            await completed(api, body["batch_id"])
            found = await verdict(api, product_id="a", proof=PROOFS[0], batch_id=body["batch_id"])
            assert found["valid"] is is_valid
        refused: list[dict[str, object]] = [
            {"product_id": "a", "proof": PROOFS[0], "algorithm": "rfc6962-sha256"},
            {"leaf": "a", "proof": PROOFS[0]},
            {"leaf_hash": digest("a"), "proof": PROOFS[0]},
            {"product_id": "a", "proof": [], "root": digest("a")},
            {"product_id": INNER, "proof": PROOFS[0][1:]},
            {"product_id": INNER, "proof": PROOFS[0][1:], "algorithm": PIPE},
            {"leaf": INNER, "proof": PROOFS[0][1:], "algorithm": PIPE, "tree_size": 3},
            {"leaf": INNER, "proof": [], "algorithm": PIPE, "root": digest(INNER)},
        ]
        for body in refused:
            assert not (await verdict(api, **{"root": ROOT} | body))["valid"], body


@pytest.mark.slow
@pytest.mark.parametrize("is_product", [True, False])
def test_merkle_verify_takes_no_interior_node_for_a_product(tmp_path: Path, is_product: bool) -> None:
    """A proof that claims a smaller tree has the right length for an interior node."""
    leaf, size, steps = ("a", 5, PROOFS[0]) if is_product else (INNER, 3, PROOFS[0][1:])
    document = {"format": "psephos-tree-proof", "version": 1, "algorithm": PIPE, "leaf": leaf, "index": 0}
    document |= {"leaf_hash": digest(leaf), "tree_size": size, "proof": [one["hash"] for one in steps], "root": ROOT}
    named, bare = tmp_path / "named.json", tmp_path / "bare.json"
    named.write_text(json.dumps(document))
    bare.write_text(json.dumps(document | {"leaf": None}))
    for arguments in ([str(named)], [str(bare), "--leaf", leaf]):
        assert (main(["merkle", "verify", *arguments]) == 0) is is_product


@pytest.mark.slow
async def test_secret_headers_reach_only_their_host(
    network: Network, receivers: tuple[Receiver, Receiver], caplog: pytest.LogCaptureFixture
) -> None:
    factory, other = receivers
    factory.redirect = f"http://{other.host}/"
    caplog.set_level(logging.DEBUG)
    config = callbacks(network, factory, other)
    async with network.gateway(callbacks=config) as (gateway, api):
        for number, receiver in enumerate(receivers):
            await api.post("/v1/anchor", anchor(number, callback_url=f"http://{receiver.host}/"))
        await until(lambda: not len(gateway.callbacks), "both callbacks are given up", 20)
    assert [[secret for secret, _ in one.seen] for one in receivers] == [[SECRET, SECRET], [None, None]]
    assert SECRET not in caplog.text + repr(config)


@pytest.mark.parametrize(
    "table",
    [
        f'[callbacks.headers."a.example:443"]\nName = "{SECRET}\\n"',
        f'[callbacks.headers."a.example:443"]\nName = " {SECRET}"',
        f'[callbacks.headers."a.example:443"]\n"A name" = "{SECRET}"',
        f'[callbacks.headers."a.example:443"]\nHost = "{SECRET}"',
        f'[callbacks.headers."a.example"]\nName = "{SECRET}"',
        f'[callbacks.headers]\nName = "{SECRET}"',
    ],
)
def test_a_wrong_header_is_refused_without_being_quoted(tmp_path: Path, table: str) -> None:
    path = tmp_path / "gateway.toml"
    path.write_text(f'[[validators]]\nname = "v"\nrpc_url = "http://127.0.0.1:1"\n{table}\n')
    with pytest.raises(ConfigError, match=r"callbacks\.headers") as refusal:
        load_config(path)
    assert SECRET not in str(refusal.value)


async def test_a_recount_takes_its_election_from_the_query_or_the_body(network: Network) -> None:
    path = "/api/votes/verify-blockchain"
    async with network.gateway() as (_, api):
        await api.vote("ann", wait=20)
        for body in (None, b"", {}, {"election_id": "0x1"}):
            response = await api.post(f"{path}?election_id=1", body, Prefer="wait=20")
            assert (response.json()["valid"], response.json()["ballots_counted"]) == (True, 1)
        for query, sent in (("", None), ("?election_id=x", None), ("?election_id=1", {"election_id": 2})):
            response = await api.post(path + query, sent)
            assert (response.status_code, "election_id" in response.json()["detail"]) == (422, True)
