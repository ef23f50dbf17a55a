"""A log search finds the same events as a scan of all receipts, and a filter reports each event once."""

import asyncio
from typing import Any

import orjson
import pytest
from eth_abi.abi import encode
from hypothesis import given, settings
from hypothesis import strategies as st

from chain.receipt import EventLog
from node.rpc.limits import Limits
from node.rpc.methods.common.blocks import Blocks
from node.rpc.methods.common.log_search import LogMatcher, LogSearch
from node.rpc.methods.common.params import BlockRef, LogQuery
from node.storage.pruning import prune
from tests.support.node.lone_node import (
    ABIS,
    ADDRESSES,
    ALICE,
    BOB,
    GATEWAY_KEY,
    Caller,
    LoneNode,
    RpcFailure,
)


def anchor(node: LoneNode, number: int) -> Any:
    return node.call_contract(GATEWAY_KEY, "Anchors", "anchor", number.to_bytes(32, "big"), bytes(32), 4, "sha256")


@pytest.fixture
def busy(node: LoneNode) -> LoneNode:
    """A node with six blocks. Four anchors and two elections emit events; blocks 2 and 4 have no events."""
    node.include(anchor(node, 1), anchor(node, 2))
    node.include()
    node.include(node.create_election(1), anchor(node, 3))
    node.include(node.sign(ALICE, BOB.address))
    node.include(node.create_election(2))
    node.include(anchor(node, 4))
    return node


ANCHORED = ABIS["Anchors"].events["Anchored"].id
CREATED = ABIS["Elections"].events["ElectionCreated"].id
WORDS = [number.to_bytes(32, "big") for number in range(4)]
TOPICS = [ANCHORED, CREATED, *WORDS]
SOME_TOPICS = st.frozensets(st.sampled_from(TOPICS), max_size=2)
SOME_ADDRESSES = st.frozensets(st.sampled_from([*ADDRESSES.values(), ALICE.address]), max_size=2)


def wanted(query: LogQuery, log: EventLog) -> bool:
    if query.addresses and log.address not in query.addresses:
        return False
    for position, alternatives in enumerate(query.topics):
        if position >= len(log.topics) or (alternatives and log.topics[position] not in alternatives):
            return False
    return True


async def test_a_search_finds_what_a_plain_scan_finds(busy: LoneNode) -> None:
    search = LogSearch(Blocks(busy.chain, Limits()), Limits())
    loop = asyncio.get_running_loop()

    @settings(max_examples=150, deadline=None)
    @given(st.integers(0, 6), st.integers(0, 6), SOME_ADDRESSES, st.lists(SOME_TOPICS, max_size=4))
    def check(one: int, other: int, addresses: frozenset[bytes], topics: list[frozenset[bytes]]) -> None:
        first, last = sorted((one, other))
        query = LogQuery(BlockRef(height=first), BlockRef(height=last), addresses, tuple(topics))
        found = orjson.loads(orjson.dumps(asyncio.run_coroutine_threadsafe(search.all(query), loop).result(10)))
        expected = [
            (height, log.data)
            for height in range(first, last + 1)
            for receipt in busy.chain.receipts(height) or ()
            for log in receipt.event_logs
            if wanted(query, log)
        ]
        assert [(int(view["blockNumber"], 16), bytes.fromhex(view["data"][2:])) for view in found] == expected

    await asyncio.to_thread(check)


def test_the_bloom_filter_skips_blocks(busy: LoneNode) -> None:
    query = LogQuery(BlockRef(tag="earliest"), BlockRef(tag="latest"), frozenset([ADDRESSES["Elections"]]), ())
    headers = [busy.chain.header(height) for height in range(7)]
    may = [header.number for header in headers if header and LogMatcher(query).may_match(header)]
    assert may == [3, 5]


@pytest.mark.parametrize("addresses", [[], ["0x" + ADDRESSES["Anchors"].hex()]], ids=["all", "one address"])
async def test_a_search_fails_at_a_block_that_the_database_has_lost(
    rpc: Caller, node: LoneNode, addresses: list[str]
) -> None:
    query = {"fromBlock": "0x1", "address": addresses}
    filter_id = await rpc("eth_newFilter", query)
    for number in (1, 2, 3):
        node.include(anchor(node, number))
    node.lose_block(2)
    for method, param in (
        ("eth_getLogs", query),
        ("eth_getLogs", query | {"fromBlock": "0x2", "toBlock": "0x2"}),
        ("eth_getFilterLogs", filter_id),
        ("eth_getFilterChanges", filter_id),
        ("eth_getFilterChanges", filter_id),  # the failed poll has not moved the filter past the block
    ):
        with pytest.raises(RpcFailure, match="header not found"):
            await rpc(method, param)
    assert len(await rpc("eth_getLogs", query | {"fromBlock": "0x3"})) == 1


async def test_a_pruned_node_finds_all_event_logs(rpc: Caller, busy: LoneNode) -> None:
    assert prune(busy.database, busy.chain, 1) == 6
    busy.chain._recent.clear()  # as after the start at which a node prunes
    logs = await rpc("eth_getLogs", {"fromBlock": "earliest"})
    assert [int(log["blockNumber"], 16) for log in logs] == [1, 1, 3, 3, 5, 6]


async def test_logs_are_filtered_by_block_address_and_topic(rpc: Caller, busy: LoneNode) -> None:
    third = {"fromBlock": "0x1", "toBlock": "0x5", "topics": [None, "0x" + WORDS[3].hex()]}
    block_hash = (await rpc("eth_getBlockByNumber", "0x3"))["hash"]
    anchors_of_third = {"blockHash": block_hash, "address": "0x" + ADDRESSES["Anchors"].hex()}
    (only,) = await rpc("eth_getLogs", third)
    assert await rpc("eth_getLogs", anchors_of_third) == [only]
    assert (only["blockNumber"], only["transactionIndex"], only["logIndex"]) == ("0x3", "0x1", "0x1")
    (log,) = await rpc("eth_getLogs", {})  # by default, the head block only
    block = await rpc("eth_getBlockByNumber", "latest")
    transaction = (await rpc("eth_getBlockByNumber", "latest", True))["transactions"][0]
    assert log == {
        "address": "0x" + ADDRESSES["Anchors"].hex(),
        "topics": ["0x" + ANCHORED.hex(), "0x" + (4).to_bytes(32, "big").hex(), "0x" + WORDS[3].hex()],
        "data": "0x" + encode(["bytes32", "uint64", "string"], [bytes(32), 4, "sha256"]).hex(),
        "blockNumber": "0x6",
        "blockHash": block["hash"],
        "blockTimestamp": block["timestamp"],
        "transactionHash": transaction["hash"],
        "transactionIndex": "0x0",
        "logIndex": "0x0",
        "removed": False,
    }
    either = {"fromBlock": "earliest", "topics": [["0x" + ANCHORED.hex(), "0x" + CREATED.hex()]]}
    assert len(await rpc("eth_getLogs", either)) == 6


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "code", "message"),
    [
        ({"fromBlock": "0x5", "toBlock": "0x4"}, -32602, "invalid block range params"),
        ({"fromBlock": "latest", "toBlock": "0x5"}, -32602, "invalid block range params: from 6 to 5"),
        ({"fromBlock": "0x1", "toBlock": "0x7"}, -32602, "beyond current head block: requested 7, head 6"),
        ({"fromBlock": "0x7", "toBlock": "latest"}, -32602, "beyond current head block: requested 7, head 6"),
        ({"blockHash": "0x" + "12" * 32}, -32000, "unknown block"),
        ({"blockHash": "0x" + "12" * 32, "toBlock": "0x4"}, -32602, "cannot specify both BlockHash"),
        ({"topics": [[], [], [], [], []]}, -32602, "field 'topics': too many items: 5; the limit is 4"),
        ({"topics": ["0x12"]}, -32602, "field 'topics'"),
        ({"address": ["0x12"]}, -32602, "field 'address'"),
        ("logs", -32602, "expected a filter object"),
    ],
)
async def test_malformed_log_queries_are_refused(
    rpc: Caller, busy: LoneNode, query: Any, code: int, message: str
) -> None:
    with pytest.raises(RpcFailure) as caught:
        await rpc("eth_getLogs", query)
    assert caught.value.code == code
    assert message in caught.value.message


class TestLimits:
    @pytest.fixture
    def limits(self) -> Limits:
        return Limits(log_blocks_max=4, logs_max=3, filters_max=2, filter_idle_s=0.3, filter_hashes_max=2)

    async def test_error_for_too_wide_a_query_suggests_an_allowed_range(self, rpc: Caller, busy: LoneNode) -> None:
        with pytest.raises(RpcFailure, match="the limit is 4; try 0x0 to 0x3"):
            await rpc("eth_getLogs", {"fromBlock": "0x0", "toBlock": "0x4"})
        with pytest.raises(RpcFailure, match="more than 3 event logs; try 0x1 to 0x2"):
            await rpc("eth_getLogs", {"fromBlock": "0x1", "toBlock": "0x3"})
        assert len(await rpc("eth_getLogs", {"fromBlock": "0x1", "toBlock": "0x2"})) == 2

    async def test_a_block_with_too_many_logs_is_left_to_its_receipts(self, rpc: Caller, node: LoneNode) -> None:
        node.include(anchor(node, 0))
        crowded = node.include(*(anchor(node, number) for number in range(1, 5))).block.hash
        node.include()
        filter_id = await rpc("eth_newFilter", {"fromBlock": "0x2"})
        for call in (
            ("eth_getLogs", {"fromBlock": "0x2", "toBlock": "0x2"}),
            ("eth_getLogs", {"fromBlock": "0x2", "address": "0x" + ADDRESSES["Anchors"].hex()}),
            ("eth_getLogs", {"blockHash": "0x" + crowded.hex()}),
            ("eth_getFilterLogs", filter_id),
        ):
            with pytest.raises(RpcFailure, match="in block 0x2 alone; read that block with eth_getBlockReceipts"):
                await rpc(*call)
        with pytest.raises(RpcFailure, match="try 0x1 to 0x1"):
            await rpc("eth_getLogs", {"fromBlock": "0x1"})
        assert sum(len(receipt["logs"]) for receipt in await rpc("eth_getBlockReceipts", "0x2")) == 4

    async def test_only_the_blocks_of_the_addresses_count_towards_the_limit(self, rpc: Caller, node: LoneNode) -> None:
        anchors, elections = ("0x" + ADDRESSES[name].hex() for name in ("Anchors", "Elections"))

        async def heights(address: object, first: int = 0, **more: object) -> list[int]:
            logs = await rpc("eth_getLogs", {"fromBlock": hex(first), "address": address, **more})
            return [int(log["blockNumber"], 16) for log in logs]

        for height in range(1, 20):
            anchored = [anchor(node, height)] if height in (3, 19) else []
            node.include(*anchored, *([node.create_election(1)] if height == 3 else []))
        assert await heights(anchors) == [3, 19]
        assert await heights(anchors, 4) == await heights(anchors, 19) == [19]
        assert await heights(anchors, toBlock=hex(18)) == [3]
        assert await heights([elections, anchors]) == [3, 3, 19]
        assert await heights("0x" + "aa" * 20) == []
        for height in (20, 21):
            node.include(anchor(node, height))
        assert await heights(anchors, topics=[None, "0x" + (21).to_bytes(32, "big").hex()]) == [21]
        node.include(anchor(node, 22))
        with pytest.raises(RpcFailure, match=r"searched more than 4 blocks, .* try 0x0 to 0x15"):
            await heights(anchors, topics=["0x" + "00" * 32])

    async def test_lagging_filter_returns_its_logs_in_pages(self, rpc: Caller, node: LoneNode) -> None:
        filter_id = await rpc("eth_newFilter", {})
        for numbers in ((1, 2), (), (3, 4), (5,), (), (6,)):
            node.include(*(anchor(node, number) for number in numbers))
        polls = [await rpc("eth_getFilterChanges", filter_id) for _ in range(6)]
        heights = [int(log["blockNumber"], 16) for poll in polls for log in poll]
        assert heights == [1, 1, 3, 3, 4, 6]
        assert max(map(len, polls)) <= 3

    async def test_filters_are_bounded_and_idle_ones_forgotten(self, rpc: Caller) -> None:
        first = await rpc("eth_newBlockFilter")
        await rpc("eth_newFilter", {})
        with pytest.raises(RpcFailure, match="too many filters: the limit is 2"):
            await rpc("eth_newPendingTransactionFilter")
        async with asyncio.timeout(5):
            while True:
                try:
                    await rpc("eth_newBlockFilter")
                    break
                except RpcFailure:
                    await asyncio.sleep(0.05)
        with pytest.raises(RpcFailure, match="filter not found"):
            await rpc("eth_getFilterChanges", first)

    async def test_block_filter_returns_hashes_in_pages(self, rpc: Caller, node: LoneNode) -> None:
        filter_id = await rpc("eth_newBlockFilter")
        hashes = ["0x" + node.include().block.hash.hex() for _ in range(3)]
        assert await rpc("eth_getFilterChanges", filter_id) == hashes[:2]
        assert await rpc("eth_getFilterChanges", filter_id) == hashes[2:]
        assert await rpc("eth_getFilterChanges", filter_id) == []


async def test_log_filter_returns_each_log_once(rpc: Caller, busy: LoneNode) -> None:
    query = {"address": "0x" + ADDRESSES["Anchors"].hex()}
    filter_id = await rpc("eth_newFilter", query)
    assert await rpc("eth_getFilterChanges", filter_id) == []
    busy.include(anchor(busy, 9), busy.create_election(9))
    busy.include(anchor(busy, 10))
    told = await rpc("eth_getFilterChanges", filter_id)
    assert [int(log["topics"][1], 16) for log in told] == [9, 10]
    assert await rpc("eth_getFilterChanges", filter_id) == []
    assert await rpc("eth_getFilterLogs", filter_id) == told[1:]  # without a range, only the head block is searched
    assert await rpc("eth_uninstallFilter", filter_id) is True
    assert await rpc("eth_uninstallFilter", filter_id) is False
    with pytest.raises(RpcFailure, match="filter not found"):
        await rpc("eth_getFilterChanges", filter_id)


async def test_filter_with_a_past_from_block_returns_only_new_logs_as_changes(rpc: Caller, busy: LoneNode) -> None:
    """eth_getFilterChanges omits earlier events, so a client that also calls eth_getFilterLogs gets each event once."""
    filter_id = await rpc("eth_newFilter", {"fromBlock": "0x0"})
    assert len(await rpc("eth_getFilterLogs", filter_id)) == 6
    assert await rpc("eth_getFilterChanges", filter_id) == []
    busy.include(anchor(busy, 7))
    (log,) = await rpc("eth_getFilterChanges", filter_id)
    assert log["blockNumber"] == "0x7"


async def test_filter_with_a_future_from_block_waits_for_that_block(rpc: Caller, busy: LoneNode) -> None:
    filter_id = await rpc("eth_newFilter", {"fromBlock": "0x8"})
    busy.include(anchor(busy, 7))
    assert await rpc("eth_getFilterChanges", filter_id) == []
    busy.include(anchor(busy, 8))
    (log,) = await rpc("eth_getFilterChanges", filter_id)
    assert log["blockNumber"] == "0x8"


async def test_a_filter_ends_with_its_last_block(rpc: Caller, busy: LoneNode) -> None:
    with pytest.raises(RpcFailure, match="invalid block range params: from 8 to 7"):
        await rpc("eth_newFilter", {"fromBlock": "0x8", "toBlock": "0x7"})
    filter_id = await rpc("eth_newFilter", {"fromBlock": "0x1", "toBlock": "0x7"})
    busy.include(anchor(busy, 7))
    busy.include(anchor(busy, 8))
    assert len(await rpc("eth_getFilterChanges", filter_id)) == 1
    assert await rpc("eth_getFilterChanges", filter_id) == []


async def test_transaction_filter_returns_each_hash_once(rpc: Caller, node: LoneNode) -> None:
    known = node.sign(ALICE, BOB.address)
    await rpc("eth_sendRawTransaction", "0x" + known.raw.hex())
    filter_id = await rpc("eth_newPendingTransactionFilter")
    waits, passes = node.sign(BOB, ALICE.address), node.sign(ALICE, BOB.address)
    await rpc("eth_sendRawTransaction", "0x" + waits.raw.hex())
    assert await rpc("eth_getFilterChanges", filter_id) == ["0x" + waits.hash.hex()]
    await rpc("eth_sendRawTransaction", "0x" + passes.raw.hex())
    node.mine()  # the transaction became final between two polls
    assert await rpc("eth_getFilterChanges", filter_id) == ["0x" + passes.hash.hex()]
    assert await rpc("eth_getFilterChanges", filter_id) == []
    with pytest.raises(RpcFailure, match="filter not found"):
        await rpc("eth_getFilterLogs", filter_id)


async def test_concurrent_polls_return_no_log_twice(rpc: Caller, busy: LoneNode) -> None:
    filter_id = await rpc("eth_newFilter", {"fromBlock": "0x0"})
    for number in range(7, 13):
        busy.include(anchor(busy, number))
    polls = await asyncio.gather(*(rpc("eth_getFilterChanges", filter_id) for _ in range(4)), return_exceptions=True)
    told = [log for poll in polls if isinstance(poll, list) for log in poll]
    assert len(told) == 6
