"""On an old chain, a recount reads only its election's blocks, and pruned validators serve all that readers need."""

import asyncio
import time
from typing import Any

import pytest

from chain.contracts.proposals import ProposalKind
from light.checking.receipt import Receipt, parse
from light.checking.receipt_check import verify_receipt
from light.following.walk import Walk
from light.reading import recount
from node.storage.pruning import prune
from tests.support.gateway.meetings import answer, create, results, roll
from tests.support.gateway.network import Caller, Network, until
from tests.support.node.lone_node import BOB, VALIDATOR_KEYS
from tests.support.readers.held_meeting import served

ADA = [[0], []]
BATCH = "2f1e1a52-0b7f-4b0a-9d0c-6c2f5f5d9a11"


def age(network: Network, blocks: int) -> int:
    """Add empty blocks. Returns the height."""
    for _ in range(blocks):
        network.node.mine(int(time.time()))
    return network.node.chain.head.number


async def audit(api: Caller) -> dict[str, Any]:
    return dict((await api.post("/api/votes/verify-blockchain?election_id=1", Prefer="wait=30")).json())


@pytest.mark.slow
async def test_recount_does_not_wait_for_the_whole_chain_whose_check_resumes(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    walked, released, step = list[int](), asyncio.Event(), Walk.next

    async def held(walk: Walk, target: int) -> Any:
        await released.wait()
        walked.extend(block.header.number for block in await step(walk, target))

    monkeypatch.setattr(Walk, "next", held)
    monkeypatch.setattr(recount, "LEAVES_AT_ONCE", 3)
    async with network.gateway() as (gateway, api):
        await create(api, roll=True)
        for number, gap in enumerate((70, 0, 2, 0)):
            age(network, gap)
            await roll(api, {f"v{number}": 2, f"gone{number}": 1}, [f"gone{number - 1}"] if number else [])
            await answer(api, f"v{number}", ADA)
        shown, height = await audit(api), network.node.chain.head.number
        assert (shown["valid"], shown["blocks_checked"], shown["results"]) == (True, 4, [8, 0, 0])
        assert shown["whole_chain"] == {"checked_to": 0, "target": height, "error": None}
        released.set()
        await until(lambda: gateway.auditor.whole_chain.walk.head.number == height, "all blocks are checked", 30)
        assert (await api.get(shown["progress_url"])).json()["whole_chain"]["checked_to"] == height
    async with network.gateway() as (gateway, api):
        height = age(network, 3)
        assert await gateway.follower.wait_for(height, 30)
        await audit(api)
        await until(lambda: height in walked, "the new blocks are checked", 30)
    assert walked == list(range(1, height + 1))


@pytest.mark.slow
async def test_recount_leaves_out_validators_that_name_other_blocks(network: Network) -> None:
    def skip(method: str, result: Any) -> Any:
        return result[1:] if method == "poa_getLogLeaves" else result

    def forge_empty_blocks(method: str, result: Any) -> Any:
        for block in result if method == "poa_getBlocks" else ():
            block["transactions"] = block["transactions"] or ["0x00"]
        return result

    age(network, 1)
    async with network.gateway() as (gateway, api):
        await create(api)
        for voter in ("ann", "bob"):
            await answer(api, voter, ADA)
        for proxy in network.proxies:
            proxy.tamper = forge_empty_blocks
        assert (await audit(api))["valid"]
        await until(lambda: gateway.auditor.whole_chain.error, "the check of the whole chain fails", 30)
        assert gateway.auditor.whole_chain.walk.head.number == 0
        for proxy in network.proxies:
            proxy.tamper = skip
        shown = await audit(api)
        assert (shown["valid"], "wrongly claims that ballot 0" in shown["error"]) == (False, True)
        network.proxies[1].tamper = None
        shown = await audit(api)
        assert (shown["valid"], shown["validators"], shown["ballots_counted"]) == (True, ["validator-2"], 2)


@pytest.mark.slow
async def test_new_readers_and_old_receipts_work_when_all_validators_are_pruned(network: Network) -> None:
    node, anchor = network.node, {"batch_id": BATCH, "merkle_root": "ab" * 32, "product_count": 7}
    async with network.gateway() as (_, api):
        await create(api)
        await api.post("/v1/anchor", anchor | {"algorithm": "rfc6962-sha256"})
        await answer(api, "ann", ADA, "old")
    checkpoint = node.mine(int(time.time())).block.hash
    change = "propose", ProposalKind.REPLACE_VALIDATOR, VALIDATOR_KEYS[2].address, BOB.address
    node.include(*(node.call_contract(key, "Validators", *change) for key in VALIDATOR_KEYS[:2]))
    height = age(network, 12)
    assert node.chain.validator_changes(1, height - 2)
    node.chain.oldest_state = prune(node.database, node.chain, 2)

    async with served(node) as source, source.running():
        assert await source.follower.wait_for(height, 30)
    async with network.gateway("new") as (gateway, api):
        assert await gateway.follower.wait_for(height, 30)
        await answer(api, "bob", ADA, "new")
        for trusted in (None, checkpoint):
            query = {"checkpoint": trusted and "0x" + trusted.hex()}
            for found in (
                await api.get("/api/votes/receipt", election_id=1, transaction_id="old", answers=ADA, **query),
                await api.get("/api/votes/receipt", election_id=1, transaction_id="new", answers=ADA, **query),
                await api.get(f"/v1/anchor/{BATCH}/receipt", **query),
            ):
                assert found.status_code == 200, found.text
                receipt = parse(found.content)
                assert isinstance(receipt, Receipt)
                verify_receipt(receipt, gateway.domain, checkpoint=trusted)
        assert (await api.get(f"/v1/verify/{BATCH}")).json()["valid"]
        for path in ("/log/1/head", "/log/anchors/head", "/api/elections/1/record", "/api/blocks/1"):
            assert (await api.get(path)).status_code == 200
        assert ((await audit(api))["valid"], (await results(api))["total"]) == (True, 2)
