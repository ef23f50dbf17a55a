"""An id that a response gives works on every route that looks up its record."""

import uuid

from tests.support.gateway.network import Network, until

RECEIPT = "/api/votes/receipt"


async def test_a_record_id_gives_status_and_receipt_but_never_the_choice(network: Network) -> None:
    async with network.gateway() as (_, api):
        record_id = (await api.vote("ann", 1, wait=30, transaction_id="mine")).json()["record_id"]
        assert (await api.get(RECEIPT, election_id=1, transaction_id="mine", choice=1)).json()["record"] is not None
        network.mining = False
        pending = (await api.vote("bob", wait=0)).json()["record_id"]
        waits = await api.get(RECEIPT, election_id=1, record_id=pending)
        assert (waits.status_code, waits.json()["record_id"]) == (202, pending)
    async with network.gateway("without-the-key", secret=bytes(32)) as (gateway, api):
        assert await gateway.follower.wait_for(network.node.chain.head.number, 30)
        for name in ("record_id", "transaction_id"):
            query = {"election_id": 1, name: record_id}
            assert (await api.get("/api/votes/transaction-status", **query)).json()["status"] == "confirmed"
            assert (await api.get(RECEIPT, **query)).json()["record"] is None
            for choice in (0, 1):
                assert (await api.get(RECEIPT, **query, choice=choice)).json()["code"] == "not-that-ballot"
        assert (await api.get(RECEIPT, election_id=1, record_id="00" * 32)).status_code == 404
        assert (await api.get(RECEIPT, election_id=1, record_id="mine")).status_code == 422


async def test_an_anchor_id_works_wherever_a_batch_id_does(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        anchor = {"batch_id": str(uuid.uuid4()), "merkle_root": "ab" * 32, "product_count": 1}
        id_ = (await api.post("/v1/anchor", anchor)).json()["anchor_id"]
        await until(lambda: not gateway.outbox.pending_count, "it is final", 30)
        for path in (f"/v1/anchor/{id_}", f"/v1/anchor/{id_}/receipt", f"/v1/verify/{id_}"):
            assert "ab" * 32 in (await api.get(path)).text, path
