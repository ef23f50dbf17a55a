"""Follows the publisher's guide with a real geth as the public chain. Without `geth` on the PATH, it is skipped."""

import json
import re
import shlex
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx
import pytest

from connectors.publish.fees import GWEI
from tests.support.cluster.organiser import COUNTED_S, Organiser
from tests.support.cluster.processes import ENVIRONMENT, Cluster, free_ports, until
from tests.support.docs.shell_blocks import blocks_under, run_block
from tests.support.harness.system import tool

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

LEAST_TIP = 2 * GWEI
Call = Callable[..., Any]


@pytest.fixture
def geth(tmp_path: Path) -> Iterator[tuple[str, Call]]:
    """The URL of a geth, and a function that calls it. It suggests a tip of 1 wei, but mines only from LEAST_TIP on."""
    port = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    options = (
        f"--dev --dev.period 1 --ipcdisable --http --http.port {port} --miner.gasprice {LEAST_TIP} --gpo.maxprice 1"
    )
    line = [tool("geth"), *options.split()]

    def call(method: str, *parameters: object) -> Any:
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}
        response = httpx.post(url, json=body, trust_env=False, timeout=30).json()
        assert "error" not in response, response
        return response["result"]

    def has_a_block() -> bool:
        assert process.poll() is None, (tmp_path / "geth.log").read_text()
        with suppress(httpx.TransportError):
            return bool(call("eth_blockNumber") != "0x0")
        return False

    with (tmp_path / "geth.log").open("wb") as log, subprocess.Popen(line, stdout=log, stderr=log) as process:
        try:
            until(has_a_block, 60, "geth makes blocks")
            yield url, call
        finally:
            process.kill()


def test_a_ballot_is_published_in_geth_by_a_replaced_transaction(
    geth: tuple[str, Call], cluster: Cluster, tmp_path: Path
) -> None:
    url, call = geth
    cluster.up()
    api = Organiser(cluster, 1)
    ballot = {"voter_id": "ada", "choice": 0, "transaction_id": "tx-1"}
    until(lambda: api.vote(**ballot).status_code == 200, COUNTED_S, "the ballot is final")
    (tmp_path / "genesis.json").symlink_to(cluster.data_dir / "genesis.json")
    settings = f'endpoints = ["{url}"]\nchain_id = 1337\ngateways = ["{cluster.gateway_url}"]\n'
    (tmp_path / "publish.toml").write_text(settings + "tip_min_gwei = 1.9\nraise_after_s = 1\n")
    check, publish = blocks_under("Begin")

    first = subprocess.run(
        shlex.split(check), cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, check=False
    )
    assert first.returncode == 1, "the new account has no coins"
    (account,) = re.findall("fund its account (0x[0-9a-f]{40})", first.stdout)
    fees = {"maxPriorityFeePerGas": hex(LEAST_TIP), "maxFeePerGas": hex(9 * LEAST_TIP)}
    call("eth_sendTransaction", {"from": call("eth_accounts")[0], "to": account, "value": hex(10**18), **fees})
    until(lambda: call("eth_getBalance", account, "latest") != "0x0", 60, "the account has coins")
    (forecast_gwei,) = re.findall(r"at ([\d.]+) gwei", run_block(check, cluster, tmp_path))
    assert 1.9 <= float(forecast_gwei) < 2.9, "the tip, and a base fee that falls from 1 gwei"

    log = tmp_path / "publisher.log"
    with (
        log.open("wb") as output,
        subprocess.Popen(
            shlex.split(publish), cwd=tmp_path, env=ENVIRONMENT, stdout=output, stderr=output
        ) as publisher,
    ):
        try:
            until(lambda: bool(api.get("/api/publications").json()["publications"]), 180, "a block is published")
        finally:
            publisher.terminate()
    replaced, mined = re.findall(r"sent block \d+ in transaction (0x[0-9a-f]{64})", log.read_text())
    assert call("eth_getTransactionByHash", replaced) is None
    assert call("eth_getTransactionCount", account, "latest") == "0x1"
    receipt = call("eth_getTransactionReceipt", mined)

    (file,) = tmp_path.glob("publications/*.json")
    assert json.loads(file.read_text())["gas_used"] == int(receipt["gasUsed"], 16)
    (block,) = blocks_under("Check a record down to the public block")
    said = " ".join(run_block(block.replace("publications/000000001234.json", str(file)), cluster, tmp_path).split())
    public = f"block {int(receipt['blockNumber'], 16)} of chain-1337, which must have the hash {receipt['blockHash']}"
    assert f"✓ Look up {public}: ask any node of chain-1337 The document is valid." in said
