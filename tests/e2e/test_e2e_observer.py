"""An observer of `psephos up`: the commands know it, it hands its transactions on, and says if nobody admits it."""

import httpx
import pytest

from chain.hexes import data
from chain.transaction import sign_transaction
from cluster.network import require
from cluster.processes import ProcessTable
from serving.disk.keyfiles import create_key
from tests.support.cluster.processes import Cluster, until
from tests.support.node.lone_node import ALICE, BOB, CHAIN_ID

pytestmark = pytest.mark.e2e
OBSERVER = 4  # its JSON-RPC port follows those of the three validators


def test_a_stopped_observer_hands_on_and_an_unknown_one_says_so(cluster: Cluster) -> None:
    cluster.up("--observer")
    assert "observer" in cluster.status()
    table = ProcessTable(cluster.data_dir)
    first, second = (
        sign_transaction(ALICE, chain_id=CHAIN_ID, nonce=nonce, to=BOB.address, gas_limit=21_000) for nonce in (0, 1)
    )
    cluster.call(OBSERVER, "eth_sendRawTransaction", data(second.raw))  # gossip never carries this one
    table.stop(["observer"])
    assert "1 transaction that is not final" in cluster.verb("logs", "observer")
    cluster.call(1, "eth_sendRawTransaction", data(first.raw))
    until(lambda: cluster.call(1, "eth_getTransactionReceipt", data(second.hash)) is not None, 30, "both are final")

    cluster.start("observer")
    cluster.kill("observer")
    key = cluster.data_dir / "observer" / "node.key"
    key.unlink()
    address = data(create_key(key).address)
    table.start(*require(cluster.data_dir).of_kind("observer"))
    until(lambda: f'"{address}"' in cluster.verb("logs", "observer"), 60, "the log says whom to admit")
    ready = httpx.get(f"{cluster.rpc_url(OBSERVER)}/ready", timeout=30).json()
    assert not ready["ready"]
    assert "not admitted" in ready["reason"]
    assert "not-admitted" in [condition["code"] for condition in ready["conditions"]]
    table.stop(["observer"])
