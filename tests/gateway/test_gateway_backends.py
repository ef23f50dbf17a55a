"""Simulates the two backends that use a gateway (voting and factory), using only httpx and the documented calls."""

import asyncio
import hashlib
import re
import uuid
from itertools import cycle
from pathlib import Path
from typing import Any

import httpx
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gateway.config import ValidatorCallsConfig
from tests.support.docs.documents import section
from tests.support.gateway.network import Network, key_for, until
from tests.support.gateway.two_gateways import two_sites
from tests.support.harness.fake_time import on_fake_time

PAUSE_S = 0.01  # the pause between two requests; real backends wait longer


# -- a voting service


async def voting_service(gateway: httpx.AsyncClient, voters: int) -> dict[str, int]:
    """Open an election, cast a vote for each voter, wait until all are final, close, and read the tally."""
    election = {"election_id": 42, "title": "Board", "options": ["Ada", "Grace"], "kinds": "open"}
    response = await gateway.post("/api/elections", json=election)
    response.raise_for_status()

    async def cast(voter: int) -> str:
        vote = {
            "voter_id": f"voter-{voter}",
            "election_id": 42,
            "choice": ["Ada", "Grace"][voter % 3 == 0],
            "transaction_id": f"vote-{voter}",
        }
        while True:
            response = await gateway.post("/api/votes/submit", json=vote)
            if response.status_code in (429, 503):  # the gateway has kept nothing, so send the same request again
                await asyncio.sleep(PAUSE_S)
                continue
            response.raise_for_status()
            return str(response.json()["transaction_id"])

    for transaction_id in await asyncio.gather(*(cast(voter) for voter in range(voters))):
        query = {"transaction_id": transaction_id, "election_id": "42"}
        status = await gateway.get("/api/votes/transaction-status", params=query)
        while status.json()["status"] != "confirmed":
            await asyncio.sleep(PAUSE_S)
            status = await gateway.get("/api/votes/transaction-status", params=query)
    (await gateway.post("/api/elections/42/close")).raise_for_status()
    check = await gateway.post("/api/votes/verify-blockchain", json={"election_id": 42})
    while check.json()["status"] == "running":
        await asyncio.sleep(PAUSE_S)
        check = await gateway.get(check.json()["progress_url"])
    assert check.json()["valid"]
    results = (await gateway.get("/api/votes/results", params={"election_id": 42})).json()
    assert results["verified"]
    return {option["name"]: option["count"] for option in results["results"]}


@pytest.mark.slow
async def test_voting_backend_casts_votes_and_reads_the_tally(network: Network) -> None:
    async with (
        network.gateway() as (_, api),
        httpx.AsyncClient(base_url=api.url, trust_env=False, timeout=60) as gateway,
    ):
        work = asyncio.create_task(voting_service(gateway, 60))
        await until(lambda: len(network.node.mempool) > 0, "votes are on their way", 20)
        network.proxies[0].alive = False  # one validator fails meanwhile
        assert await work == {"Ada": 40, "Grace": 20}


# -- a factory service


def merkle_root(products: list[str]) -> str:
    """Compute the RFC 6962 Merkle root. Leaves are hashed with the prefix 0x00, and pairs of hashes with 0x01."""
    hashes = [hashlib.sha256(b"\x00" + product.encode()).digest() for product in products]

    def root(part: list[bytes]) -> bytes:
        if len(part) == 1:
            return part[0]
        half = 1 << (len(part) - 1).bit_length() - 1
        return hashlib.sha256(b"\x01" + root(part[:half]) + root(part[half:])).digest()

    return root(hashes).hex()


async def factory_service(gateway: httpx.AsyncClient, batches: int) -> int:
    """Anchor the root of each batch, wait until all anchors are completed, and check one product of each batch."""
    made = {str(uuid.uuid4()): [f"product-{number}-{n}" for n in range(5)] for number in range(batches)}
    for batch_id, products in made.items():
        anchor = {
            "batch_id": batch_id,
            "merkle_root": merkle_root(products),
            "product_count": len(products),
            "algorithm": "rfc6962-sha256",
        }
        response = await gateway.post("/v1/anchor", json=anchor)
        assert response.status_code in (200, 202), response.text
    good = 0
    for batch_id, products in made.items():
        while (shown := (await gateway.get(f"/v1/anchor/{batch_id}")).json())["status"] != "completed":
            assert shown["status"] != "failed", shown["error"]
            await asyncio.sleep(PAUSE_S)
        assert (await gateway.get(f"/v1/verify/{batch_id}")).json()["valid"]
        built = (await gateway.post("/v1/merkle/build", json={"leaves": products})).json()
        assert built["merkle_root"] == shown["merkle_root"]
        proof = {
            "product_id": products[3],
            "index": 3,
            "tree_size": 5,
            "proof": built["proofs"][3],
            "batch_id": batch_id,
        }
        good += (await gateway.post("/v1/verify/proof", json=proof)).json()["valid"]
        forged = proof | {"product_id": "product-of-somebody-else"}
        assert not (await gateway.post("/v1/verify/proof", json=forged)).json()["valid"]
    return good


@pytest.mark.slow
async def test_factory_backend_anchors_all_its_batches(network: Network) -> None:
    async with (
        network.gateway() as (running, api),
        httpx.AsyncClient(base_url=api.url, trust_env=False, timeout=60) as gateway,
    ):
        work = asyncio.create_task(factory_service(gateway, 8))
        await until(lambda: not work.done() and len(network.node.mempool) > 0, "anchors are on their way", 20)
        network.kill_all()  # all validators fail meanwhile
        await until(lambda: running.health.level() == 3, "level 3", 20)
        network.revive_all()
        assert await work == 8
        stats = (await gateway.get("/v1/anchors/stats")).json()
        assert (stats["completed"], stats["failed"]) == (8, 0)


# -- the programs of docs/guides/voting-service.md and docs/guides/factory-service.md


async def run_example(title: str, url: str, key: str, receiver: str) -> None:
    """Run the program in the guide's section `title`, against the gateway at `url`. Callbacks go to `receiver`."""
    code = re.findall(r"(?ms)^```python\n(.*?)^asyncio\.run", section(title))[0]
    client = f'"{url}", headers={{"Authorization": "Bearer {key}"}}, trust_env=False, timeout=60'
    code = code.replace('"http://127.0.0.1:8000"', client).replace("https://factory.example", f"http://{receiver}")
    program: dict[str, Any] = {}
    exec(code, program)
    async with asyncio.timeout(120):
        await program["main"]()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("title", "scopes", "printed"),
    [
        ("A voting service", ("vote", "read"), "'preliminary': False"),
        ("A factory service", ("anchor", "read"), "True"),
        ("A voting service", ("vote",), None),
        ("A factory service", ("anchor",), None),
    ],
)
async def test_the_guides_programs_work_and_end_on_errors(
    network: Network, capsys: pytest.CaptureFixture[str], title: str, scopes: tuple[str, ...], printed: str | None
) -> None:
    key, entry = key_for(*scopes)
    receiver = f"127.0.0.1:{network.proxies[0].port}"  # answers 404 to callbacks
    callbacks = {"hosts": [receiver], "secret": network.folder / "secret", "folder": network.folder / "callbacks"}
    async with network.gateway(api_keys=[entry], callbacks=callbacks, pages={"public": []}, limits={"wait_s": 0}) as (
        _,
        api,
    ):
        if printed is None:
            with pytest.raises(httpx.HTTPStatusError, match="403") as refusal:
                await run_example(title, api.url, key, receiver)
            assert refusal.value.request.method == "GET"
        else:
            await run_example(title, api.url, key, receiver)
            assert printed in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(("title", "printed"), [("A voting service", "'total': 1"), ("A factory service", "True")])
@on_fake_time
async def test_the_guides_programs_work_behind_a_round_robin_balancer_and_give_up_in_an_outage(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], title: str, printed: str
) -> None:
    async with two_sites(tmp_path) as (network, *sites):
        receiver = f"127.0.0.1:{network.proxies[0].port}"
        for site in sites:
            callbacks = {"hosts": [receiver], "secret": tmp_path / "secret", "folder": tmp_path / f"{site.name}-calls"}
            await site.start(callbacks=callbacks, limits={"wait_s": 0}, rpc=ValidatorCallsConfig())
        turns = cycle(sites)

        async def balance(request: web.BaseRequest) -> web.Response:
            if not (site := next(turns)).is_up:
                return web.Response(status=503)
            headers = {name: value for name, value in request.headers.items() if name in ("Content-Type", "Prefer")}
            url = site.api.url + request.path_qs
            response = await network.client.request(request.method, url, content=await request.read(), headers=headers)
            return web.Response(status=response.status_code, body=response.content)

        async with RawTestServer(balance) as balancer:
            await run_example(title, str(balancer.make_url("")), "key", receiver)
            assert printed in capsys.readouterr().out
            for site in sites:
                await site.stop()
            with pytest.raises(TimeoutError, match="no outcome yet"):
                await run_example(title, str(balancer.make_url("")), "key", receiver)
