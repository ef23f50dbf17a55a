"""Tests that one lying validator cannot prevent a reader from getting the data from another validator."""

import asyncio
import gc
import json
from typing import Any, cast
from unittest.mock import Mock

import pytest
from eth_abi.abi import encode

from chain.contracts import trustees
from chain.contracts.elections.roll import next_hash, pack_entries
from chain.contracts.elections.storage import Roll, require_election
from chain.domain import Domain
from chain.secret.group import compact_json, multiply_base, point_text, proof_document, prove_knowledge
from chain.secret.trustees import common_key, read_trustees
from light.following.pool import REVERTED, NoValidator, Pool, ValidatorNode
from light.following.rpc_client import ValidatorRefusal
from light.reading import reads
from light.reading.reads import ChainReader
from serving.process.tasks import cancel_and_wait
from tests.support.chain.memory_chain import ELECTIONS, Chain, create_election
from tests.support.node.lone_node import LoneNode
from tests.support.readers.held_meeting import Meeting, served

DOMAIN = Domain(7770, bytes(32))
LIES = pytest.mark.parametrize(
    "lie",
    [encode(["bytes"], [b"x" * 40]), b"\1", ValidatorRefusal(REVERTED, "reverted", "0x")],
    ids=["wrong", "unreadable", "reverted"],
)


class Rpc:
    """A fake RPC client. The URLs are "0", "1" and so on, and each URL selects that item of `responses`."""

    def __init__(self, responses: tuple[bytes | ValidatorRefusal, ...]) -> None:
        self._responses = responses

    async def call(self, url: str, *_: object) -> str:
        response = self._responses[int(url)]
        if isinstance(response, ValidatorRefusal):
            raise response
        return "0x" + response.hex()


def reader(*responses: bytes | ValidatorRefusal) -> ChainReader:
    nodes = [ValidatorNode(str(at), str(at), "") for at in range(len(responses))]
    return ChainReader(Pool(nodes, cast(Any, Rpc(responses)), DOMAIN, timeout_s=1, probe_interval_s=1), Mock())


@LIES
async def test_the_roll_comes_from_the_next_validator(lie: bytes | ValidatorRefusal) -> None:
    listed = pack_entries([(bytes(range(32)), 7)])
    roll = Roll(1, 1, 7, 0, next_hash(bytes(32), listed))
    assert list((await reader(lie, encode(["bytes"], [listed])).voters(1, roll)).listed()) == [(bytes(range(32)), 7)]
    with pytest.raises(NoValidator):
        await (lied_to := reader(lie, lie)).voters(1, roll)
    assert not lied_to.known_voters(1)


@LIES
async def test_the_definition_comes_from_the_next_validator(lie: bytes | ValidatorRefusal) -> None:
    create_election(chain := Chain())
    document, stored = chain.view(ELECTIONS, "definition", 1), require_election(chain.state(), 1)
    assert await reader(lie, encode(["bytes"], [document]))._document(stored) == document
    with pytest.raises(NoValidator):
        await reader(lie, lie)._document(stored)


async def test_no_validator_can_change_the_trustees(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two more trustees with the same joint key would make a sound count disputed, and its record false."""
    Meeting(node := LoneNode(), "secret").make_key()
    state = node.chain.state()
    found = trustees.read_ceremony(state, 1)
    assert found is not None
    listed, group = json.loads(text := trustees.document(state, found)), trustees.group_of(state, found)
    for secret in (7, -7):
        key = point_text(multiply_base(secret))
        proof = proof_document(prove_knowledge(f"pok|Ed25519|{key}|", secret, lambda: 11))
        listed.append(["Single", {"pok": proof, "public_key": key}])
    assert common_key(read_trustees(compact_json(listed))) == group.key
    monkeypatch.setattr(trustees, "document", lambda *_: compact_json(listed))
    async with served(node) as source, source.newest() as chain:
        with monkeypatch.context() as patch:
            patch.setattr(reads, "group_of", lambda *_: group._replace(shares=group.shares[::-1]))
            with pytest.raises(NoValidator, match="shares belong"):
                await chain.trustees(1)
        assert await chain.trustees(1) == (group, text)


async def test_a_shared_read_that_fails_after_its_callers_have_left_logs_no_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    chain = ChainReader(cast(Any, None), Mock())
    may_fail = asyncio.Event()
    begun: asyncio.Queue[Any] = asyncio.Queue()

    async def read() -> None:
        begun.put_nowait(asyncio.current_task())
        await may_fail.wait()
        raise NoValidator("no validator answers")

    caller = asyncio.create_task(chain.read_once("key", read))
    shared = await begun.get()
    await cancel_and_wait(caller)
    may_fail.set()
    await asyncio.wait([shared])
    del caller, shared
    gc.collect()  # asyncio logs such an error when it frees the task
    assert "never retrieved" not in caplog.text
