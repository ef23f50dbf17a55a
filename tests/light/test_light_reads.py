"""Tests that one lying validator cannot prevent a reader from getting the data from another validator."""

from typing import Any, cast

import pytest
from eth_abi.abi import encode

from chain.contracts.addresses import TRUSTEES
from chain.contracts.secrecy import credentials_hash
from light.pool import REVERTED, NoValidator, Pool, ValidatorNode
from light.reads import ChainReader
from light.rpc_client import ValidatorRefusal
from tests.support.records import DOMAIN
from tests.support.secret_chain import TRUSTED, SecretChain

LIES = pytest.mark.parametrize(
    "lie",
    [encode(["bytes"], [b"x" * 32]), b"\1", ValidatorRefusal(REVERTED, "reverted", "0x")],
    ids=["wrong", "unreadable", "reverted"],
)


class Rpc:
    """A fake RPC client. The URLs are "0", "1" and so on, and each URL selects that item of `answers`."""

    def __init__(self, answers: tuple[bytes | ValidatorRefusal, ...]) -> None:
        self._answers = answers

    async def call(self, url: str, *_: object) -> str:
        answer = self._answers[int(url)]
        if isinstance(answer, ValidatorRefusal):
            raise answer
        return "0x" + answer.hex()


def reader(*answers: bytes | ValidatorRefusal) -> ChainReader:
    nodes = [ValidatorNode(str(at), str(at), "") for at in range(len(answers))]
    return ChainReader(Pool(nodes, cast(Any, Rpc(answers)), DOMAIN, timeout_s=1, probe_interval_s=1), cast(Any, None))


@LIES
async def test_credentials_come_from_the_next_validator(
    lie: bytes | ValidatorRefusal, monkeypatch: pytest.MonkeyPatch
) -> None:
    listed = bytes(range(32))

    async def read_storage(*_: object) -> tuple[int, bytes]:
        return 1, credentials_hash(bytes(32), listed)

    monkeypatch.setattr(ChainReader, "read_storage", read_storage)
    assert await reader(lie, encode(["bytes"], [listed])).credentials(1) == [listed[::-1]]
    with pytest.raises(NoValidator):
        await reader(lie, lie).credentials(1)


@LIES
async def test_the_trustees_come_from_the_next_validator(lie: bytes | ValidatorRefusal) -> None:
    chain = SecretChain()
    chain.propose(TRUSTED[:2])
    chain.make_key()
    chain.create()
    text, key = chain.view(TRUSTEES, "document", 1), chain.election().key
    assert await reader(lie, encode(["string"], [text])).trustees(1, key) == text
    with pytest.raises(NoValidator):
        await reader(lie, lie).trustees(1, key)
