"""What is final is proven once. The cache is bounded, and decides nothing that belongs to a request."""

import asyncio
import gc
import sys
import traceback
from pathlib import Path
from typing import Any

import pytest

from chain.contracts.proposals import ProposalKind
from gateway.config import LimitsConfig
from light.checking.receipt import Receipt, parse
from light.checking.receipt_check import verify_receipt
from light.reading import reads
from merkle.keccak import keccak256
from tests.support.gateway.network import Network, until
from tests.support.gateway.replicas import KEYS, Replicas, replicas
from tests.support.harness.fake_time import on_fake_time

PROOFS = "eth_call", "eth_getProof", "poa_getLogProof", "poa_getValidatorChanges", "eth_getTransactionReceipt"


async def vote_in_batch(world: Replicas, prefix: str, count: int) -> list[str]:
    names = [f"{prefix}{number}" for number in range(count)]
    votes = [{"voter_id": name, "transaction_id": name, "election_id": 1, "choice": 1} for name in names]
    assert (await world.writer.post("/api/votes/batch", {"votes": votes})).json()["summary"]["confirmed"] == count
    await world.settle()
    return names


async def receipt_of(world: Replicas, name: str | None, **query: Any) -> Receipt:
    """A receipt from the reader, checked as its owner would."""
    response = await world.reader.get("/api/votes/receipt", **{"election_id": 1, "transaction_id": name} | query)
    assert response.status_code == 200, response.text
    receipt = parse(response.content)
    assert isinstance(receipt, Receipt)
    verify_receipt(receipt, world.gateway.domain)
    return receipt


@on_fake_time
async def test_the_ballots_of_a_transaction_share_their_proofs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reads, "RUN_BALLOTS_MAX", 16)
    async with replicas(tmp_path) as world:
        await vote_in_batch(world, "early", 3)
        names = await vote_in_batch(world, "voter", 20)
        receipts = await asyncio.gather(*(receipt_of(world, name) for name in names))
        assert sorted(receipt.index for receipt in receipts) == list(range(3, 23))
        assert world.calls("poa_getLogProof") == 4, "the first and the last ballot of two runs"
        asked = world.calls(*PROOFS)
        for name, receipt in zip(names, receipts, strict=True):
            status = (
                await world.reader.get("/api/votes/transaction-status", election_id=1, transaction_id=name)
            ).json()
            place = {field: status[field] for field in ("transaction_hash", "ballot_index")}
            assert await receipt_of(world, None, **place) == receipt
        assert world.calls(*PROOFS) == asked
        outside = await world.reader.get("/api/votes/receipt", election_id=1, **place | {"ballot_index": 2})
        assert outside.status_code == 404


@pytest.mark.slow
@on_fake_time
async def test_each_request_decides_on_the_choice_the_confirmations_and_a_revote(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:

        async def status(name: str, election: int = 2) -> Any:
            return (
                await world.reader.get("/api/votes/transaction-status", election_id=election, transaction_id=name)
            ).json()

        await world.create(2, revote=True)
        assert (await status("ann"))["status"] == "unknown"
        record_id = (await world.vote("ann", election_id=2))["record_id"]
        before = await status("ann")
        assert (before["status"], before.get("superseded")) == ("confirmed", None)
        assert (await status(record_id, election=1))["status"] == "unknown"
        assert (await receipt_of(world, "ann", election_id=2, choice=0)).record is not None
        assert (await receipt_of(world, "ann", election_id=2)).record is None
        assert (
            await world.reader.get("/api/votes/receipt", election_id=2, record_id=record_id, choice=0)
        ).status_code == 409
        await world.vote("ann", election_id=2, transaction_id="again")
        await world.settle()
        assert await status("ann") == before | {"superseded": True, "confirmations": before["confirmations"] + 1}
        assert (await status("again"))["ballot_index"] == 1


@pytest.mark.slow
@on_fake_time
async def test_a_kept_record_is_served_in_an_outage(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:
        await world.vote("ann")
        path = f"/v1/verify/{await world.anchor()}"
        verdict = (await world.reader.get(path)).json()
        receipt = await receipt_of(world, "ann", choice=0)
        for host in world.hosts:
            host.is_dead = True
        await until(lambda: not world.gateway.pool.reachable_count(), "the outage")
        assert (await world.reader.get(path)).json() == verdict
        assert await receipt_of(world, "ann", choice=0) == receipt


def forged(response: dict[str, Any]) -> dict[str, Any]:
    """The same response with another inclusion proof, storage root or title."""
    result = response["result"]
    if isinstance(result, str):
        return {"result": result.replace(b"Lunch".hex(), b"Punch".hex())}
    return {"result": result | {"proof": result.get("proof", [])[::-1], "storageHash": "0x" + "11" * 32}}


@pytest.mark.slow
@pytest.mark.parametrize("method", ["poa_getLogProof", "eth_getProof", "eth_call"])
@on_fake_time
async def test_no_forged_part_of_a_receipt_is_served_or_kept(tmp_path: Path, method: str) -> None:
    async with replicas(tmp_path) as world:
        await vote_in_batch(world, "early", 5)
        names = await vote_in_batch(world, "voter", 5)
        for host in world.hosts:
            host.lies[method] = forged
        response = await world.reader.get("/api/votes/receipt", election_id=1, transaction_id=names[0], choice=1)
        assert response.status_code == 503
        world.hosts[-1].lies.clear()
        for name in names:
            await receipt_of(world, name, choice=1)


def allocated_bytes(*roots: object) -> int:
    """The memory of these objects, and of all that they refer to, except classes."""
    seen: dict[int, object] = {}
    waiting = list(roots)
    while waiting:
        found = waiting.pop()
        if id(found) not in seen and not isinstance(found, type):
            seen[id(found)] = found
            waiting += gc.get_referents(found)
    return sum(map(sys.getsizeof, seen.values()))


@pytest.mark.slow
@pytest.mark.parametrize("batch", [1, 100])
@on_fake_time
async def test_the_cache_keeps_its_limit_in_real_bytes_and_what_is_in_use(tmp_path: Path, batch: int) -> None:
    async with replicas(tmp_path) as world:
        cache = world.gateway.chain.facts
        cache.bytes_max = 300_000
        for number in range(16):
            names = await vote_in_batch(world, f"batch-{number}-", batch)
            await receipt_of(world, names[0], choice=1)
            await world.reader.get(f"/v1/verify/{await world.anchor()}")
            asked = world.calls("poa_getLogProof")
            await receipt_of(world, "batch-0-0")
            assert world.calls("poa_getLogProof") == asked
        assert cache.bytes_count / 3 < allocated_bytes(cache._by_key, cache._by_use) <= cache.bytes_count <= 300_000
        await receipt_of(world, "batch-1-0")
        assert world.calls("poa_getLogProof") > asked, "it was forgotten"


@pytest.mark.slow
@on_fake_time
async def test_a_validator_cannot_pad_a_kept_receipt_with_blocks_that_change_no_members(tmp_path: Path) -> None:
    async with replicas(tmp_path, 4, hosts=5) as world:
        final = world.final
        served = await final.respond({"jsonrpc": "2.0", "id": 1, "method": "poa_getBlocks", "params": ["0x1", "0x1"]})
        padding = served["result"][0] | {"validators": ["0x" + key.address.hex() for key in KEYS[:4]]}
        call = "Validators", "propose", int(ProposalKind.ADD_VALIDATOR), KEYS[4].address, bytes(20)
        final.include(*(final.call_contract(key, *call) for key in KEYS[:4]))
        for voter in ("ann", "bob", "cy"):
            await world.vote(voter)
        await world.settle()
        lies = [[padding]]  # for the first validator that is asked
        for host in world.hosts:
            host.lies["poa_getValidatorChanges"] = lambda true: {"result": lies.pop()} if lies else true
        receipt = await receipt_of(world, "cy")
        assert not lies
        assert len(receipt.head.sets) == 2


@pytest.mark.slow
@on_fake_time
async def test_a_kept_status_needs_no_validator_whatever_its_id_looks_like(tmp_path: Path) -> None:
    async with replicas(tmp_path) as world:

        async def index_by(**query: str) -> Any:
            response = await world.reader.get("/api/votes/transaction-status", election_id=1, **query)
            return response.json()["ballot_index"]

        anns = (await world.vote("ann", transaction_id="ab" * 32))["record_id"]
        assert await index_by(record_id=anns) == 0
        await world.vote("bob", transaction_id=anns)
        assert await index_by(transaction_id=anns) == 1, "Ann's kept ballot does not hide Bob's"
        await world.lose_site()
        asked = world.calls(*PROOFS)
        assert await index_by(record_id=anns) == await index_by(transaction_id="ab" * 32) == 0
        assert await index_by(transaction_id=anns) == 1
        assert world.calls(*PROOFS) == asked


@pytest.mark.slow
@on_fake_time
async def test_statuses_hash_a_transaction_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with replicas(tmp_path) as world:
        name, *_ = await vote_in_batch(world, "voter", 50)
        sizes: list[int] = []

        def hashing(data: bytes) -> bytes:
            if not any("/node/" in frame.f_code.co_filename for frame, _ in traceback.walk_stack(None)):
                sizes.append(len(data))  # the validators run in this process, too
            return keccak256(data)

        monkeypatch.setattr("chain.transaction.keccak256", hashing)
        monkeypatch.setattr("light.checking.proofs.keccak256", hashing)
        for _ in range(3):
            response = await world.reader.get("/api/votes/transaction-status", election_id=1, transaction_id=name)
            name = response.json()["transaction_hash"]
        assert sum(size > 1_000 for size in sizes) == 1


async def test_the_size_of_the_cache_is_a_setting(network: Network) -> None:
    async with network.gateway(limits=LimitsConfig(facts_bytes_max=1 << 20)) as (gateway, _):
        cache = gateway.chain.facts
        for key in "ab":
            cache.keep(key, [key], 0, [600_000])
        assert [cache.find(str, key) for key in "ab"] == [None, "b"]
