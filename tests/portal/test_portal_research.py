"""The explorer shows accounts, and all of a transaction, but no more of a ballot than the caller may read."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from chain.address import with_checksum
from chain.contracts.elections.records import pack_record
from chain.election.content import KIND_OPEN
from chain.evm.calls import created_address
from chain.evm.settings import EvmSettings
from chain.hexes import data as hex_of
from chain.transaction import Transaction
from gateway.config import PUBLIC, ApiKeyConfig, PagesConfig
from tests.support.chain.assembler import creation_of
from tests.support.chain.research import ECHO, SOLD_OUT
from tests.support.gateway.network import Caller, Network, key_for, until
from tests.support.node.lone_node import ADDRESSES, ALICE, ANCHOR_CALL, BOB, ETHER, GATEWAY_KEY, VALIDATOR_KEYS

NULLIFIER = bytes([0xAB] * 32)


@pytest.fixture
async def network(tmp_path: Path) -> AsyncIterator[Network]:
    """A network with the EVM."""
    async with httpx.AsyncClient(trust_env=False, timeout=60) as client:
        one = Network(tmp_path, client, EvmSettings())
        await one.start()
        yield one
        await one.stop()


async def shown(api: Caller, transaction: Transaction, **headers: str) -> dict[str, Any]:
    response = await api.get(f"/api/transactions/{hex_of(transaction.hash)}", headers=headers)
    assert response.status_code == 200, response.text
    return dict(response.json())


async def test_a_transaction_shows_input_events_created_contract_and_revert_reason(network: Network) -> None:
    node, contract = network.node, created_address(ALICE.address, 0)
    created, echoed = node.sign(ALICE, b"", creation_of(ECHO)), node.sign(ALICE, contract, b"\1\2\3")
    anchored = node.call_contract(GATEWAY_KEY, *ANCHOR_CALL)
    failures = {
        "AnchorExists: the batch is already anchored": node.call_contract(GATEWAY_KEY, *ANCHOR_CALL),  # in one block
        "sold out": node.sign(ALICE, contract, SOLD_OUT),
        "aaaa…": node.sign(ALICE, contract, SOLD_OUT[:36] + (640).to_bytes(32) + b"a" * 640),
        "execution reverted": node.sign(ALICE, contract, SOLD_OUT[:36] + bytes(32)),
        "custom error 0x08ffffff": node.sign(ALICE, contract, b"\x08\xff\xff\xff"),
        "invalid opcode": node.sign(ALICE, b"", b"\xfe", gas_limit=60_000),
        "UnknownFunction": node.sign(ALICE, ADDRESSES["Anchors"], b"\1"),
        "InvalidCalldata": node.sign(ALICE, ADDRESSES["Anchors"], anchored.data[:40]),
        "takes no coins": node.sign(ALICE, ADDRESSES["Anchors"], anchored.data, value=1),
        "out of gas": node.sign(GATEWAY_KEY, ADDRESSES["Anchors"], anchored.data, gas_limit=30_000),
    }
    node.include(created, echoed, anchored, *failures.values())
    async with network.gateway() as (_, api):
        found = await shown(api, created)
        assert (found["created_contract"], found["revert_reason"]) == (hex_of(contract), None)
        found = await shown(api, echoed)
        assert (found["input"], found["call"], found["created_contract"]) == ("0x010203", None, None)
        arguments = {"topic0": hex_of((7).to_bytes(32)), "data": "0x010203"}
        assert found["events"] == [{"address": hex_of(contract), "event": None, "arguments": arguments}]
        call = (await shown(api, anchored))["call"]
        assert (call["function"], call["arguments"]["leafCount"]) == ("anchor", "4")
        network.proxies[0].tamper = lambda method, result: None if method == "poa_getFailure" else result
        for reason, transaction in failures.items():
            found = await shown(api, transaction)
            assert reason in found["revert_reason"]
            assert (found["succeeded"], found["created_contract"]) == (False, None)


async def test_no_part_of_a_transaction_shows_a_ballot_to_who_may_not_read_the_leaves(network: Network) -> None:
    node, contract = network.node, created_address(ALICE.address, 0)
    node.include(node.sign(ALICE, b"", creation_of(ECHO)), node.create_election(1))
    casts = [
        node.call_contract(GATEWAY_KEY, "Elections", "cast", 1, NULLIFIER, bytes([n] * 32), 0, b"\0\1") for n in (1, 2)
    ]
    repeats = [node.sign(ALICE, contract, first + NULLIFIER) for first in (b"\1", b"\x08")]  # as an event, as an error
    node.include(*casts, *repeats)
    key, entry = key_for("read")
    pages = PagesConfig(public=tuple(path for path in PUBLIC if path != "/log/{log}/leaves"))
    async with network.gateway(api_keys=(ApiKeyConfig(**entry),), pages=pages) as (_, api):
        for transaction in (*casts, *repeats):
            assert NULLIFIER.hex() in str(await shown(api, transaction, **{"X-API-Key": key}))
            assert NULLIFIER.hex() not in str(await shown(api, transaction))
        found = await shown(api, casts[1])
        assert (found["call"], found["revert_reason"]) == ({"function": "cast", "arguments": None}, "AlreadyCast")


async def test_a_transaction_lists_its_ballots_with_choices_only_for_who_may_read_them(network: Network) -> None:
    node = network.node
    node.include(node.create_election(1))
    # Voter 0 votes twice, and voter 1 marks both options. Each of the others casts a valid ballot.
    sent = [(0, b"\0\1"), (0, b"\1\0"), (1, b"\1\1"), *((voter, b"\1\0") for voter in range(2, 101))]
    records = (
        pack_record(voter.to_bytes(32), number.to_bytes(32), 1, KIND_OPEN, marks)
        for number, (voter, marks) in enumerate(sent, 1)
    )
    packed = b"".join(records)
    batch = node.call_contract(GATEWAY_KEY, "Elections", "castBatch", 1, packed)
    failed = node.call_contract(GATEWAY_KEY, "Elections", "castBatch", 2, packed)
    node.include(batch, failed)
    key, entry = key_for("read")
    pages = PagesConfig(public=tuple(path for path in PUBLIC if path != "/log/{log}/leaves"))
    async with network.gateway(api_keys=(ApiKeyConfig(**entry),), pages=pages) as (running, api):
        election = await running.elections.get(1)
        assert election is not None
        first, second = election.definition.questions[0].names
        found = await shown(api, batch, **{"X-API-Key": key})
        assert (found["ballot_count"], len(found["ballots"])) == (102, 100)
        assert [(one["kind"], one["outcome"], one["index"], one["choices"]) for one in found["ballots"][:4]] == [
            ("open", "accepted", 0, [second]),
            ("open", "nullifier_used", None, [first]),
            ("open", "choice_outside", None, None),
            ("open", "accepted", 1, [first]),
        ]
        assert (await shown(api, batch))["ballots"] == [one | {"choices": None} for one in found["ballots"]]
        rest = await api.get(f"/api/transactions/{hex_of(batch.hash)}", first=100)
        assert [one["index"] for one in rest.json()["ballots"]] == [98, 99]
        assert {one["outcome"] for one in (await shown(api, failed))["ballots"]} == {"reverted"}


async def test_an_address_shows_its_proven_account_and_is_found(network: Network) -> None:
    node, contract = network.node, created_address(ALICE.address, 0)
    node.include(node.sign(ALICE, b"", creation_of(ECHO)), paid := node.sign(ALICE, BOB.address, value=1))
    async with network.gateway() as (running, api):
        assert (await shown(api, paid))["says"] == "A transfer of 0.000000000000000001 coins"
        await until(lambda: running.follower.head.header.number == 1, "the gateway has the block")
        await until(lambda: all(one.address for one in running.pool.validators), "it knows its validators")

        async def account(address: bytes, *names: str) -> list[Any]:
            found = (await api.get(f"/api/addresses/{with_checksum(address)}")).json()
            return [found[name] for name in names]

        assert await account(ALICE.address, "balance", "nonce", "roles") == [str(1_000 * ETHER - 1), 2, []]
        assert await account(bytes([1] * 20), "balance", "nonce", "code") == ["0", 0, "0x"]
        assert await account(contract, "code", "contract") == [hex_of(ECHO), None]
        assert await account(GATEWAY_KEY.address, "roles") == [["gateway"]]
        assert await account(VALIDATOR_KEYS[1].address, "roles", "name") == [["validator"], "validator-2"]
        name, functions = await account(ADDRESSES["Anchors"], "contract", "functions")
        assert (name, "anchorOf(bytes32 batchId) view" in functions) == ("Anchors", True)
        for text in (with_checksum(contract), contract.hex()):
            (hit,) = (await api.get("/api/search", q=text)).json()["found"]
            assert (hit["kind"], hit["path"]) == ("address", f"/address/{hex_of(contract)}")
        assert (await api.get("/api/addresses/0x12")).status_code == 422
        for proxy in network.proxies:
            proxy.tamper = lambda method, result: "0x00" if method == "eth_getCode" else result
        assert (await api.get(f"/api/addresses/{hex_of(contract)}")).status_code == 503
