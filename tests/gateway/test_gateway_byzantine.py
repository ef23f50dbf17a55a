"""A validator that lies about itself or the chain may delay the gateway's responses, but never changes them."""

import asyncio
import uuid
from typing import Any

import pytest
from eth_abi.abi import encode

from gateway.elections import registry
from light.checking.records import Ballot
from light.following.pool import NoValidator, Pool
from light.reading.finding import Consistency
from tests.support.gateway.network import Network, until
from tests.support.node.lone_node import ABIS, ADDRESSES, GATEWAY_KEY

BALLOT = "(uint256,bytes32,bytes32,uint8,bytes,uint64)"


def claim_false_head(ahead: int) -> Any:
    """Claims a head that is `ahead` blocks higher, but serves no blocks."""

    def tamper(method: str, result: Any) -> Any:
        if method == "poa_status":
            result["height"] = hex(int(result["height"], 16) + ahead)
        return [] if method == "poa_getBlocks" else result

    return tamper


@pytest.mark.slow
@pytest.mark.parametrize("ahead", [1, 500, 1_000_000])
async def test_validator_that_claims_blocks_but_serves_none_does_not_stall_the_gateway(
    network: Network, ahead: int
) -> None:
    network.proxies[0].tamper = claim_false_head(ahead)
    async with network.gateway() as (gateway, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        loop = asyncio.get_running_loop()
        begin = loop.time()
        for number in range(5):
            assert (await api.vote(f"v{number}", wait=20)).status_code == 200
        assert loop.time() - begin < 10
        await until(lambda: gateway.pool.validators[0].faults > 0, "the boaster is found out")
        assert [one.faults for one in gateway.pool.validators[1:]] == [0, 0]
        await until(lambda: gateway.follower.caught_up, "what it boasts of is not waited for")


@pytest.mark.slow
async def test_false_head_is_found_out_even_if_its_validator_was_slow_before(network: Network) -> None:
    async with network.gateway() as (gateway, _):
        byzantine = gateway.pool.validators[0]
        await until(lambda: gateway.follower.caught_up and gateway.pool.reachable_count() == 3, "the gateway is idle")
        gateway.follower._avoid(byzantine)  # as after one slow response
        network.proxies[0].tamper = claim_false_head(500)
        await until(lambda: byzantine.faults > 0, "the false head is found out")
        await until(lambda: gateway.follower.caught_up, "the gateway no longer waits for the false head")


async def test_a_byzantine_node_is_followed_when_nobody_else_is_alive(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        gateway.pool.validators[0].faults = 3  # a validator that failed before, and was repaired
        network.proxies[1].alive = network.proxies[2].alive = False
        await until(lambda: gateway.pool.reachable_count() == 1, "two are gone")
        # Mine two blocks: the first may arrive through a poll sent before the failures; the second needs a new poll.
        for _ in range(2):
            network.node.mine()
            await until(lambda: gateway.follower.head.header == network.node.chain.head, "the head moves on")


def corrupt_responses(*methods: str) -> Any:
    """Changes the last byte of all data in the responses to these methods."""

    def forge(value: Any) -> Any:
        if isinstance(value, str) and value.startswith("0x") and len(value) > 66:
            return value[:-1] + ("1" if value[-1] != "1" else "2")
        if isinstance(value, dict):
            return {name: forge(part) for name, part in value.items()}
        return [forge(part) for part in value] if isinstance(value, list) else value

    return lambda method, result: forge(result) if method in methods else result


async def test_validator_that_forges_proofs_is_skipped(network: Network) -> None:
    network.proxies[0].tamper = corrupt_responses("eth_getProof")
    async with network.gateway() as (gateway, api):
        for one in gateway.pool.validators[1:]:
            one.latency_ms = 1e6  # so the Byzantine validator is asked first
        assert (await api.vote("ann", 1, wait=20)).status_code == 200
        result = (await api.get("/api/votes/results", election_id=1)).json()
        assert (result["total"], result["stale"], result["verified"]) == (1, False, True)


async def test_validator_cannot_forge_an_election_definition(network: Network) -> None:
    """A definition is checked against its proven hash. Otherwise a lying validator could swap two candidates."""
    true, swapped = (
        '","description":""},{"name":"'.join(names).encode().hex() for names in (("soup", "bread"), ("bread", "soup"))
    )
    for proxy in network.proxies:
        proxy.tamper = lambda method, result: result.replace(true, swapped) if method == "eth_call" else result
    async with network.gateway() as (_, api):
        made = {"election_id": 1, "title": "Lunch", "options": ["soup", "bread"]}
        assert (await api.post("/api/elections", made, Prefer="wait=20")).json()["status"] == "confirmed"
        assert (await api.get("/api/elections/1")).status_code == 503
        network.proxies[2].tamper = None
        assert (await api.vote("ann", "bread", wait=20)).status_code == 200
        shown = (await api.get("/api/elections/1")).json()
        assert (shown["options"], shown["state"]) == (["soup", "bread"], "open")
        result = (await api.get("/api/votes/results", election_id=1)).json()
        assert [(one["name"], one["count"]) for one in result["results"]] == [("soup", 0), ("bread", 1)]
        unknown = await api.vote("ann", election_id=7, wait=0.1)
        assert unknown.status_code in (202, 200), "it is made, for nobody can deny one into being"


async def test_validator_that_names_the_wrong_block_is_not_believed(network: Network) -> None:
    async with network.gateway() as (gateway, api):
        record = (await api.vote("ann", transaction_id="ann's", wait=20)).json()
        assert record["status"] == "confirmed"
        stored = (0, bytes(32), bytes(32), 0, b"\x00", 1)

        def lie(method: str, result: Any) -> Any:
            if method == "eth_call":
                return "0x" + encode(["bool", BALLOT], [True, stored]).hex()
            return result | {"blockNumber": "0x1"} if method == "eth_getTransactionReceipt" and result else result

        network.proxies[0].tamper = lie
        query = {"election_id": 1, "transaction_id": "nobody's"}
        assert (await api.get("/api/votes/transaction-status", **query)).json()["status"] == "unknown"
        by_hash = await api.get(
            "/api/votes/transaction-status", election_id=1, transaction_id=record["transaction_hash"]
        )
        assert by_hash.json()["block_hash"] == record["block_hash"]
        network.proxies[1].tamper = lie
        query["transaction_id"] = "nobody's"
        assert (await api.get("/api/votes/transaction-status", **query)).status_code == 503, "one witness is no quorum"
        item = gateway.ballots.by_record_id.get(bytes.fromhex(record["record_id"][2:]))
        assert item is not None
        gateway.ballots.on_dropped(item)
        del gateway.ballots.entries[item.key]
        found = await api.get("/api/votes/transaction-status", election_id=1, transaction_id="ann's")
        assert found.json()["status"] == "confirmed", "who can show it is enough"


async def test_an_old_definition_does_not_keep_an_election_open(network: Network) -> None:
    """Another gateway has closed the election. This gateway must refuse ballots, though its cache says "open"."""
    async with network.gateway() as (gateway, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        close = network.node.sign(GATEWAY_KEY, ADDRESSES["Elections"], ABIS["Elections"].encode_call("close", 1))
        network.node.include(close)
        await until(lambda: gateway.follower.head.header == network.node.chain.head, "the closing is seen")
        gateway.elections._read_at[1] -= registry.STALE_S
        late = await api.vote("late", wait=20)
        assert (late.status_code, late.json()["code"]) == (409, "election-not-open")


JUNK = [
    b'{"error": {"code": "x", "message": []}}',
    b'{"error": {"code": null}}',
    b'{"error": 7}',
    b'{"id": 1, "result": {"height": [], "genesisHash": {}}}',
    b'{"id": 1, "result": [{"header": 1}]}',
    b'[{"id": [1], "result": "0x"}, {"id": {}, "error": {}}, 5]',
    b"[" * 100_000,
    b"null",
    b'"0x"',
    b"",
]


@pytest.mark.slow
@pytest.mark.parametrize("junk", JUNK, ids=range(len(JUNK)))
async def test_junk_responses_do_not_stop_the_gateway(network: Network, junk: bytes) -> None:
    async with network.gateway() as (gateway, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        network.proxies[0].junk = junk
        assert (await api.vote("bob", wait=20)).status_code == 200
        await until(lambda: not gateway.pool.validators[0].reachable, "its junk is seen")
        assert (await api.vote("eve", wait=20)).status_code == 200
        network.proxies[0].junk = None
        await until(lambda: gateway.pool.validators[0].reachable, "it is asked again")
        assert (await api.vote("dan", wait=20)).status_code == 200
        assert all(not task.done() for task in (gateway.follower._task, *gateway.sender._tasks) if task is not None)


async def test_validator_responses_have_a_size_limit(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    async with network.gateway() as (gateway, _):
        monkeypatch.setattr(gateway._rpc, "_response_bytes_max", 1 << 20)
        network.proxies[0].junk = b" " * (2 << 20)
        told = "more than 1048576 bytes"  # wait for the new limit: earlier calls may still report the old limit
        await until(lambda: told in (gateway.pool.validators[0].last_error or ""), "the answer is given up")


async def test_validator_that_returns_another_voters_ballot_is_not_believed(network: Network) -> None:
    """A validator answers with another voter's ballot. That ballot is final, but the gateway must not accept it."""
    async with network.gateway() as (gateway, api):
        for voter in ("ann", "bob"):
            assert (await api.vote(voter, wait=20)).status_code == 200
        election = await gateway.elections.require(1)
        ann, bob = (gateway.elections.key(1).nullifier(voter) for voter in ("ann", "bob"))
        data = ABIS["Elections"].encode_call("ballotByNullifier", 1, bob)
        asked = {"to": "0x" + ADDRESSES["Elections"].hex(), "data": "0x" + data.hex()}
        bobs: Any = await gateway.pool.ask("eth_call", (asked, "latest"))
        network.proxies[0].tamper = lambda method, result: bobs if method == "eth_call" else result
        gateway.pool.validators[0].latency_ms = 0.0
        found = await gateway.chain.find_current_ballot(election, ann, Consistency.BEST_EFFORT)
        assert isinstance(found.record if found else None, Ballot)
        assert found is not None
        assert getattr(found.record, "nullifier", b"") == ann
        for proxy in network.proxies:
            proxy.tamper = network.proxies[0].tamper
        with pytest.raises(NoValidator, match="wrongly claims that the ballot"):
            await gateway.chain.find_current_ballot(election, ann, Consistency.BEST_EFFORT)


async def test_forged_nonce_proof_does_not_stop_sending(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    network.proxies[0].tamper = corrupt_responses("eth_getProof")
    monkeypatch.setattr(Pool, "ordered", lambda self: list(self.validators))  # asks the Byzantine validator first
    async with network.gateway() as (_, api):
        assert (await api.vote("ann", wait=20)).status_code == 200


def falsify_status(lie: dict[str, object]) -> Any:
    """Return a function that overwrites fields of a validator's status with the values in `lie`."""
    return lambda method, result: result | lie if method == "poa_status" else result


async def test_impossible_height_or_address_marks_the_validator_unreachable(network: Network) -> None:
    lies: list[dict[str, object]] = [{"height": hex(1 << 70)}, {"height": "-0x1"}, {"address": "0x" + "00" * 21}]
    async with network.gateway() as (gateway, api):
        for lie in lies:
            network.proxies[0].tamper = falsify_status(lie)
            await until(lambda: not gateway.pool.validators[0].reachable, "it is not believed")
            health = await api.get("/api/admin/validators/health")
            assert health.json()["validators"][0]["status"] == "unreachable"
            network.proxies[0].tamper = None
            await until(lambda: gateway.pool.validators[0].reachable, "it is asked again")


async def test_validator_cannot_forge_the_list_of_elections(network: Network) -> None:
    async with network.gateway() as (_, api):
        assert (await api.vote("ann", wait=20)).status_code == 200
        ids = encode(["uint256[]"], [[5, 6, 7]])
        for proxy in network.proxies:
            proxy.tamper = lambda method, result: "0x" + ids.hex() if method == "eth_call" else result
        page = (await api.get("/api/elections")).json()
        assert ([one["election_id"] for one in page["elections"]], page["total"]) == ([1], 1)


async def test_validator_cannot_omit_anchors_from_the_list(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    async with network.gateway() as (gateway, api):
        batches = [str(uuid.uuid4()) for _ in range(3)]
        for batch in batches:
            made = {"batch_id": batch, "merkle_root": "ab" * 32, "product_count": 1}
            assert (await api.post("/v1/anchor", made)).status_code == 202
        await until(lambda: gateway.outbox.pending_count == 0, "all are final")
        monkeypatch.setattr(Pool, "ordered", lambda self: list(self.validators))  # asks the Byzantine validator first
        nothing = "0x" + encode(["(uint256,bytes32,bytes32,uint64,string,uint64)[]"], [[]]).hex()
        network.proxies[0].tamper = lambda method, result: nothing if method == "eth_call" else result
        page = (await api.get("/v1/anchors")).json()
        assert sorted(one["batch_id"] for one in page["anchors"]) == sorted(batches)
        for proxy in network.proxies:
            proxy.tamper = network.proxies[0].tamper
        assert (await api.get("/v1/anchors")).status_code == 503
