"""After a real recovery, a proxy before validator-4 answers from a copy of its old folder. No reader is misled.

Each lie has an honest proxy as its control. tests/attacks/test_one_byzantine_validator.py searches for further lies.
"""

import asyncio
import contextlib
import json
import re
import shutil
import sqlite3
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from aiohttp import ClientSession, web

from gateway.messages.requests import parse_batch_id
from serving.monitoring.conditions import Code, has_code, read_conditions
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster, command, free_ports, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

WITHIN_S = 120
WAIT = {"Prefer": "wait=30"}
VALIDATORS = ("validator-1", "validator-2", "validator-3", "validator-4")
IMPOSTORS = {"impostor-1": 1, "impostor-2": 2}  # and the validators whose addresses they claim


class Proxies:
    """Serves each host under its name. validator-4 answers probes fastest, and tells the present `lie`."""

    def __init__(self, cluster: Cluster, stale_url: str) -> None:
        self.lie = "none"
        self.stale_blocks = 0  # how many blocks were served from the old folder
        self._true_urls, self._stale_url = dict(zip(VALIDATORS, cluster.rpc_urls, strict=True)), stale_url
        self._addresses = {name: cluster.call(n, "poa_status")["address"] for name, n in IMPOSTORS.items()}

    async def start(self) -> None:
        self._client, app = ClientSession(), web.Application()
        app.add_routes([web.post("/{name}", self._post)])
        self._runner = web.AppRunner(app, shutdown_timeout=0.1, handler_cancellation=True)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"

    async def stop(self) -> None:
        await self._runner.cleanup()
        await self._client.close()

    async def _post(self, request: web.Request) -> web.Response:
        name, call = request.match_info["name"], await request.json()
        method = (call if isinstance(call, dict) else call[-1])["method"]  # a reader's lookup ends its batch
        lie = self.lie if name == "validator-4" else "none"
        if name != "validator-4" and method == "poa_status":
            await asyncio.sleep(0.15)
        if lie != "none" and method == "poa_getBlocks" and call["params"][1] != "0x1":  # a refusal is no fault
            return web.json_response({"id": call["id"], "error": {"code": -32005, "message": "too busy"}})
        is_stale = name in IMPOSTORS or (lie != "none" and method in ("eth_call", "poa_getLogIndexes", "poa_getBlocks"))
        if lie == "height" and method == "poa_getBlocks" and int(call["params"][0], 16) == 10**6:
            call["params"][0] = (await self._ask(self._stale_url, {"id": 1, "method": "eth_blockNumber"}))["result"]
        is_stale |= lie == "height" and method == "eth_getProof"
        response = await self._ask(self._stale_url if is_stale else self._true_urls[name], call)
        if method == "poa_getBlocks" and is_stale:
            self.stale_blocks += len(response["result"])
        if method == "poa_status" and name in IMPOSTORS:
            response["result"]["address"] = self._addresses[name]
        if method == "poa_status" and lie == "height":
            response["result"]["height"] = hex(10**6)
        return web.json_response(response)

    async def _ask(self, url: str, call: Any) -> Any:
        async with self._client.post(
            url, json={"jsonrpc": "2.0"} | call if isinstance(call, dict) else call
        ) as response:
            return await response.json()


class Recovered:
    """Four validators that have lost blocks. In these, each of ROUNDS has a ballot and an anchor, by its name."""

    ROUNDS = ("none", "look-ups")

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.folder = cluster, folder
        self.proxies: Proxies

    def get(self, path: str) -> Any:
        return self.cluster.http.get(self.cluster.gateway_url + path).json()

    def vote(self, voter: str) -> Any:
        body = {"election_id": 1, "voter_id": voter, "transaction_id": voter, "choice": 0}
        return self.cluster.http.post(f"{self.cluster.gateway_url}/api/votes/submit", json=body, headers=WAIT).json()

    def anchor(self, name: str) -> Any:
        body = {"batch_id": str(uuid.uuid5(uuid.NAMESPACE_URL, name)), "merkle_root": "ab" * 32, "product_count": 7}
        return self.cluster.http.post(f"{self.cluster.gateway_url}/v1/anchor", json=body).json()

    def settle(self) -> None:
        until(lambda: not self.get("/ready")["journal_depth"], WITHIN_S, "nothing is pending")

    def is_true(self, height: int, hash_: str) -> bool:
        until(lambda: self.cluster.height(1) >= height, WITHIN_S, f"validator-1 has block {height}")
        return bool(self.cluster.call(1, "eth_getBlockByNumber", hex(height), False)["hash"] == hash_)

    def grow_to(self, height: int) -> None:
        account = self.cluster.call(1, "eth_accounts")[1]
        while (before := self.cluster.height(1)) < height:
            self.cluster.call(1, "eth_sendTransaction", {"from": account, "to": account})
            until(lambda: self.cluster.height(1) > before, WITHIN_S, "a block")

    def lose_blocks(self) -> None:
        """Back up, go on, keep copies of validator-4 and the gateway, and recover with a point."""
        cluster, data = self.cluster, self.cluster.data_dir
        cluster.up()
        assert self.vote("kept")["status"] == "confirmed"
        self.settle()
        cluster.catch_up(WITHIN_S, 1)
        backup = self.folder / "backup"
        in_process(None, "backup", str(backup), "--node", str(data / "validator-1"))
        assert self.vote("rewound")["status"] == "confirmed"
        cluster.verb("kill", "gateway")
        shutil.copytree(data / "gateway", self.folder / "gateway before its rewind")
        cluster.verb("start", "gateway")
        for name in self.ROUNDS:
            self.vote(name)
            self.anchor(name)
        self.settle()
        records_end = cluster.catch_up(WITHIN_S, 1)
        self.grow_to(records_end + 60)  # so the lost head stays above the true one
        cluster.verb("down")
        shutil.copytree(data / "validator-4", self.folder / "stale")
        height = str(json.loads((backup / "backup.json").read_text())["height"])
        files = [*data.rglob("genesis.json"), self.folder / "gateway before its rewind" / "genesis.json"]
        point = "--height", height, "--timestamp", str(int(time.time()) + 2), "--yes"
        in_process(None, "recovery", *map(str, files), *point)
        for name in VALIDATORS:
            in_process(None, "restore", str(backup), "--node", str(data / name))
            (data / name / "guard").unlink()
            in_process(None, "guard", "resume", str(data / name), "--above", height, "--yes")
        lose_disk(data / "gateway")
        cluster.up()
        cluster.verb("kill", "gateway")
        self.grow_to(records_end + 1)  # a look-up leads only to heights that the gateway has reached

    @contextlib.contextmanager
    def gateway(self, *hosts: str, is_rewound: bool = False) -> Iterator[None]:
        """Run a gateway that asks these hosts through their proxies: one without its disk, or the rewound one."""
        folder = self.folder / "gateway"
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(self.folder / "gateway before its rewind", folder)
        settings = (folder / "gateway.toml").read_text().partition("[[validators]]")[0]
        listed = (f'[[validators]]\nname = "{name}"\nrpc_url = "{self.proxies.url}/{name}"\n' for name in hosts)
        (folder / "gateway.toml").write_text(settings + "".join(listed))
        if is_rewound:
            assert "✓ rewound" in in_process(None, "rewind", str(folder), "--yes")
        else:
            lose_disk(folder)
        with running(self.cluster, "gateway", folder / "gateway.toml", self.cluster.gateway_url):
            yield


def lose_disk(gateway: Path) -> None:
    shutil.rmtree(gateway / "journal")
    (gateway / "verified.json").unlink(missing_ok=True)  # a gateway that was killed early has not saved it yet


@contextlib.contextmanager
def running(cluster: Cluster, verb: str, config: Path, url: str) -> Iterator[None]:
    def responds() -> bool:
        with contextlib.suppress(httpx.HTTPError):
            return not has_code(read_conditions(cluster.http.get(url + "/ready").json()), Code.STARTING)
        return False

    with subprocess.Popen(command(verb, "--config", str(config)), env=ENVIRONMENT) as process:
        try:
            until(responds, WITHIN_S, f"{config} runs")
            yield
        finally:
            process.kill()


@pytest.fixture(scope="module")
def recovered(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Recovered]:
    folder = tmp_path_factory.mktemp("lying")
    with contextlib.ExitStack() as ending:
        ending.callback((cluster := Cluster(folder / "data", validators=4)).destroy)
        (network := Recovered(cluster, folder)).lose_blocks()
        config, port = folder / "stale" / "node.toml", free_ports()
        settings = re.sub(r"(?m)^bootnodes = .*", "bootnodes = []", config.read_text())
        settings = settings.replace(cluster.rpc_url(4).removeprefix("http://"), f"127.0.0.1:{port}")
        config.write_text(settings.replace(f":{cluster.ports['p2p'] + 3}", f":{port + 1}"))
        (folder / "stale" / "peers.json").unlink(missing_ok=True)
        ending.enter_context(running(cluster, "node", config, stale_url := f"http://127.0.0.1:{port}"))
        loop, network.proxies = asyncio.new_event_loop(), Proxies(cluster, stale_url)
        loop.run_until_complete(network.proxies.start())
        (thread := threading.Thread(target=loop.run_forever)).start()
        yield network
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.run_until_complete(network.proxies.stop())
        loop.close()


def mirror_is_true(network: Recovered, database: Path) -> bool:
    asked = [f"--rpc={network.proxies.url}/{name}" for name in VALIDATORS]
    head = min(map(network.cluster.height, (1, 2, 3)))
    network.cluster.verb("mirror", f"sqlite:///{database}", "--until", "head", *asked)
    with contextlib.closing(sqlite3.connect(database)) as copied:
        blocks = copied.execute("SELECT number, hash FROM blocks").fetchall()
    return max(blocks)[0] >= head and all(network.is_true(height, "0x" + hash_.hex()) for height, hash_ in blocks)


@pytest.mark.parametrize("lie", Recovered.ROUNDS)
def test_look_ups_in_the_lost_history_confirm_nothing(recovered: Recovered, tmp_path: Path, lie: str) -> None:
    recovered.proxies.lie = lie
    with recovered.gateway(*VALIDATORS):
        head = recovered.cluster.height(1)
        until(lambda: recovered.get("/health")["height"] >= head, WITHIN_S, "the gateway has caught up")
        recovered.proxies.stale_blocks = 0

        def has_lied() -> bool:
            shown = recovered.get(f"/api/votes/transaction-status?election_id=1&transaction_id={lie}")
            assert shown["status"] != "confirmed"
            return lie == "none" or recovered.proxies.stale_blocks > 0

        until(has_lied, WITHIN_S, "the proxy has served the lost ballot's block")
        sent = recovered.anchor(lie)
        ballot = recovered.vote(lie)
        recovered.settle()
    assert (ballot["status"], recovered.is_true(ballot["block_number"], ballot["block_hash"])) == ("confirmed", True)
    batch_id = "0x" + parse_batch_id(sent["batch_id"]).hex()

    def is_anchored() -> bool:
        return bool(recovered.cluster.call(1, "poa_getLogIndexes", "anchors", [batch_id]) != [None])

    until(is_anchored, WITHIN_S, "the true chain has the anchor")
    assert mirror_is_true(recovered, tmp_path / "mirror.db")


@pytest.mark.parametrize("lie", ["none", "height"])
def test_a_great_height_with_a_lost_block_misleads_nobody(recovered: Recovered, tmp_path: Path, lie: str) -> None:
    recovered.proxies.lie = lie
    with recovered.gateway(*VALIDATORS, is_rewound=True):
        recovered.settle()
        until(lambda: recovered.get("/api/votes/results?election_id=1").get("verified"), WITHIN_S, "a tally")
        tally = recovered.get("/api/votes/results?election_id=1")
        assert recovered.is_true(tally["as_of_block"], tally["block_hash"])
        ballot = recovered.vote(f"after {lie}")
        assert recovered.is_true(ballot["block_number"], ballot["block_hash"])
        assert mirror_is_true(recovered, tmp_path / "mirror.db")

        def healthy() -> set[str]:
            return {one["name"] for one in recovered.get("/api/network")["validators"] if one["status"] == "healthy"}

        until(lambda: healthy() >= set(VALIDATORS[:3]), WITHIN_S, "the honest validators are healthy")
        assert recovered.get("/ready")["status"] == "ready"


@pytest.mark.parametrize("impostors", [(), tuple(IMPOSTORS)], ids=["none", "two"])
def test_hosts_that_claim_validators_addresses_prove_no_fork(recovered: Recovered, impostors: tuple[str, ...]) -> None:
    recovered.proxies.lie = "none"
    with recovered.gateway(*VALIDATORS, *impostors):
        assert recovered.vote(f"beside {len(impostors)} impostors")["status"] == "confirmed"

        def are_found_out() -> bool:
            shown = recovered.get("/api/network")["validators"]
            return all(one["status"] != "healthy" and one["address"] for one in shown if one["name"] in impostors)

        until(are_found_out, WITHIN_S, "the impostors have been probed")
        ready = recovered.get("/ready")
        assert (ready["status"], recovered.vote("kept")["status"]) == ("ready", "confirmed")
        assert sum("claim the same address" in concern for concern in ready["concerns"]) == len(impostors)
        assert not any("fork" in concern for concern in ready["concerns"])
