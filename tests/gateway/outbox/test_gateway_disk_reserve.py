"""A gateway takes a refusal for lack of disk space as temporary."""

import uuid

import pytest

from node.mempool.disk_reserve import DiskReserve
from tests.support.gateway.network import Network, until


@pytest.mark.slow
async def test_a_record_stays_pending_until_the_validators_have_space(network: Network) -> None:
    """This node's mempool knows no members, so it treats the gateway as an outsider."""
    node = network.node
    anchor = {"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
    async with network.gateway(anchors={"attempts_max": 1}) as (gateway, api):
        await DiskReserve(network.folder, 1 << 62, node.mempool, node.chain.state).measure()
        assert (await api.post("/v1/anchor", anchor, Prefer="wait=0")).json()["status"] == "pending"
        await until(lambda: len(node.submissions) >= 9, "each validator has refused it several times", 60)
        assert gateway.outbox.pending_count == 1
        await DiskReserve(network.folder, 1, node.mempool, node.chain.state).measure()
        await until(lambda: gateway.outbox.pending_count == 0, "the record is settled", 60)
        assert (await api.post("/v1/anchor", anchor, Prefer="wait=0")).json()["status"] == "completed"
