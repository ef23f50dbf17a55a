"""A stranger can fill a block for free. Reads yield while they go through it, and decode only what they show."""

from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from uuid import UUID

import httpx
import pytest

from chain import receipt
from chain.contracts.elections.records import pack_record
from chain.evm.calls import created_address
from chain.evm.settings import EvmSettings
from chain.secret.group import point_text
from chain.transaction import Transaction
from gateway.service import Gateway
from light.checking import proofs
from light.following.pool import NoValidator
from merkle import rlp
from serving.admission.pacing import Pace
from tests.support.chain.assembler import assemble, creation_of
from tests.support.chain.meeting import Meeting
from tests.support.gateway.network import Network, until
from tests.support.node.lone_node import ALICE, BOB, GATEWAY_KEY, LoneNode

CROWD = 40  # of the stranger's transactions on each side of the records
BATCH = UUID(int=7)
EMITTER = assemble("0 CALLDATALOAD next: DUP1 0 0 LOG1 1 SWAP1 SUB DUP1 @next JUMPI")  # the topics count down


@pytest.fixture
def yields(monkeypatch: pytest.MonkeyPatch) -> Counter[Pace]:
    """How often each Pace was given the chance to yield."""
    counts = Counter[Pace]()
    yield_to_loop = Pace.yield_to_loop

    async def counted(self: Pace) -> None:
        counts[self] += 1
        await yield_to_loop(self)

    monkeypatch.setattr(Pace, "yield_to_loop", counted)
    return counts


@pytest.fixture
async def evm_network(tmp_path: Path) -> AsyncIterator[Network]:
    async with httpx.AsyncClient(trust_env=False, verify=False) as client:
        network = Network(tmp_path, client, EvmSettings())
        await network.start()
        yield network
        await network.stop()


async def caught_up(gateway: Gateway, network: Network) -> None:
    await until(lambda: gateway.chain.head == network.node.chain.head, "the gateway has the last block")


def anchor(node: LoneNode, batch: UUID) -> Transaction:
    return node.call_contract(GATEWAY_KEY, "Anchors", "anchor", batch.bytes + bytes(16), bytes(32), 4, "sha256")


def crowd(node: LoneNode, data: bytes = b"") -> list[Transaction]:
    return [node.sign(ALICE, BOB.address, data) for _ in range(CROWD)]


@pytest.mark.slow
async def test_each_loop_over_a_block_yields(network: Network, yields: Counter[Pace]) -> None:
    node = network.node
    ballot = Meeting(node).create("open", [1]).ballot(0)._replace(record_id=b"r" * 32)
    ids = ballot.nullifier + ballot.record_id + BATCH.bytes + bytes(16)  # so that no quick test rules the crowd out
    before = crowd(node, ids)
    cast = node.call_contract(GATEWAY_KEY, "Elections", "castBatch", 1, pack_record(*ballot))
    block = node.include(*before, cast, anchor(node, BATCH), *crowd(node, ids)).block
    whole = len(block.transactions)
    last = f"0x{block.transactions[-1].hash.hex()}"
    record = f"election_id=1&record_id=0x{ballot.record_id.hex()}"
    ballot_loops = [whole, CROWD]  # the quick test, and then the transactions after the ballot's
    loops = {
        "/api/blocks?limit=1": [whole],
        f"/api/blocks/{block.header.number}": [whole],
        f"/api/transactions/{last}": [whole - 1],
        f"/api/search?q={last}": [whole - 1],
        f"/v1/verify/transaction/{last}": [whole - 1],
        f"/v1/anchor/{BATCH}": [CROWD + 2],
        "/v1/anchors": [CROWD + 2],
        f"/api/votes/transaction-status?{record}": ballot_loops,
        f"/api/votes/receipt?{record}": ballot_loops,
        f"/api/elections/1/voters/{point_text(ballot.nullifier)}": ballot_loops,
    }
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        for path, expected in loops.items():
            gateway.chain.facts.shrink_to(0)
            yields.clear()
            assert (await network.client.get(api.url + path)).status_code == 200, path
            assert [count for count in yields.values() if count >= CROWD] == expected, path


async def test_the_ballots_of_a_page_yield(network: Network, yields: Counter[Pace]) -> None:
    packed = pack_record(bytes(32), bytes(32), 0, 0, b"") * CROWD
    refused = network.node.call_contract(ALICE, "Elections", "castBatch", 1, packed)
    network.node.include(refused)
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        assert (await api.get(f"/api/transactions/0x{refused.hash.hex()}")).json()["ballot_count"] == CROWD
    assert CROWD in yields.values()


@pytest.mark.slow
async def test_the_watch_for_closed_elections_yields(network: Network, yields: Counter[Pace]) -> None:
    node = network.node
    Meeting(node).create("open")
    async with network.gateway() as (gateway, _):
        await until(lambda: gateway._state.watch is not None, "the watch has begun")
        node.include(*crowd(node), node.call_contract(GATEWAY_KEY, "Elections", "close", 1))
        await until(lambda: max(yields.values(), default=0) > CROWD, "the watch has gone through the block")


@pytest.mark.parametrize("empty", ["show", "skip"])
async def test_the_blocks_of_a_list_share_one_time_slice(network: Network, yields: Counter[Pace], empty: str) -> None:
    for _ in range(2):
        network.node.include(*crowd(network.node))
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        listed = (await api.get("/api/blocks", empty=empty)).json()["blocks"]
    assert [line["says"] for line in listed] == [[f"A transaction without effect ({CROWD} times)"]] * 2
    assert 2 * CROWD in yields.values()


async def test_a_list_of_anchors_goes_through_each_block_once(network: Network, yields: Counter[Pace]) -> None:
    node = network.node
    batches = [UUID(int=number) for number in range(1, 3 * CROWD + 1)]
    node.include(*(anchor(node, batch) for batch in batches[: 2 * CROWD]))
    node.include(*(anchor(node, batch) for batch in batches[2 * CROWD :]))
    async with network.gateway() as (gateway, api):
        await caught_up(gateway, network)
        listed = (await api.get("/v1/anchors", limit=CROWD + 5)).json()["anchors"]
    assert [one["batch_id"] for one in listed] == [str(batch) for batch in batches[::-1][: CROWD + 5]]
    assert sorted(count for count in yields.values() if count >= CROWD) == [CROWD, 2 * CROWD]


@pytest.mark.parametrize("listed", [(2, 1), (1, 1), (2, 3), (1, 3), (1, 9)])
async def test_a_false_list_of_one_blocks_anchors_is_refused(network: Network, listed: tuple[int, int]) -> None:
    async def view_at(*_: object) -> tuple[Any, ...]:
        return ([(at, UUID(int=n).bytes + bytes(16), bytes(32), 4, "sha256", 1) for at, n in enumerate(listed)],)

    network.node.include(*(anchor(network.node, UUID(int=number)) for number in (1, 2, 3)))
    async with network.gateway() as (gateway, _):
        await caught_up(gateway, network)
        assert [found.index for found in await gateway.chain.anchors(0, 2)] == [0, 1]
        with pytest.MonkeyPatch.context() as patch, pytest.raises(NoValidator, match="wrong"):  # noqa: PT012
            patch.setattr(gateway.chain, "view_at", view_at)
            await gateway.chain.anchors(0, 2)


async def test_a_page_decodes_only_the_events_that_it_shows(
    evm_network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    def counted(item: rlp.Decoded) -> receipt.EventLog:
        decoded.append(item)
        return event_log_of(item)

    node = evm_network.node
    node.include(node.sign(ALICE, b"", creation_of(EMITTER)))
    noisy = node.sign(ALICE, created_address(ALICE.address, 0), (500).to_bytes(32), gas_limit=1_000_000)
    after = anchor(node, BATCH)
    first, second = node.include(noisy, after).receipts
    decoded: list[rlp.Decoded] = []
    event_log_of = receipt.event_log_of
    async with evm_network.gateway() as (gateway, api):
        await caught_up(gateway, evm_network)
        for module in (receipt, proofs):
            monkeypatch.setattr(module, "event_log_of", counted)
        page = (await api.get(f"/api/transactions/0x{noisy.hash.hex()}")).json()
        assert (page["event_count"], page["gas_used"]) == (500, first.cumulative_gas_used)
        assert [int(event["arguments"]["topic0"], 16) for event in page["events"]] == list(range(500, 400, -1))
        assert 100 <= len(decoded) < 110
        for path in (
            "/api/blocks",
            "/api/blocks/2",
            f"/v1/verify/transaction/0x{noisy.hash.hex()}",
            f"/v1/anchor/{BATCH}",
            f"/api/transactions/0x{after.hash.hex()}",
        ):
            decoded.clear()
            response = await api.get(path)
            assert response.status_code == 200, path
            assert len(decoded) < 10, path
    assert [event["event"] for event in response.json()["events"]] == ["Anchored"]
    assert response.json()["gas_used"] == second.cumulative_gas_used - first.cumulative_gas_used
