"""Below the reserve of free space, a node takes only what elections and anchors need, and only for that time."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from chain.errors import InvalidTransaction, NotAdmitted
from chain.transaction import Transaction
from node.config import NodeConfig
from node.mempool.disk_reserve import DiskReserve, may_use_reserve
from tests.support.node.lone_node import ALICE, BOB, GATEWAY_KEY, LoneNode


async def test_outsiders_are_refused_and_dropped_only_while_space_is_short(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = SimpleNamespace(free=1_000)
    monkeypatch.setattr("shutil.disk_usage", lambda _: disk)
    node = LoneNode()
    node.mempool.set_members({GATEWAY_KEY.address})
    reserve = DiskReserve(Path(), 1_000, node.mempool, node.chain.state)
    transfer = node.sign(ALICE, BOB.address)
    own = [node.sign(GATEWAY_KEY, BOB.address) for _ in range(2)]
    await reserve.measure()
    assert await node.submit([transfer.raw, own[0].raw]) == [transfer.hash, own[0].hash]

    disk.free = 999
    await reserve.measure()
    assert [condition.code for condition in reserve.conditions()] == ["disk-low"]
    refusal, _ = await node.submit([transfer.raw, own[1].raw])
    assert isinstance(refusal, InvalidTransaction)
    assert refusal.reason is NotAdmitted.POOL_FULL
    assert [sent.hash for sent in node.mine().block.transactions] == [sent.hash for sent in own]
    assert not node.mempool.has_work(node.chain.state().nonce)

    disk.free = 1_000
    await reserve.measure()
    assert reserve.conditions() == []
    assert await node.submit([transfer.raw]) == [transfer.hash]


@pytest.mark.parametrize(("reserve_bytes", "conditions"), [(1, []), (1 << 62, ["disk-low"])])
async def test_the_last_figure_stands_while_the_free_space_cannot_be_measured(
    tmp_path: Path, reserve_bytes: int, conditions: list[str]
) -> None:
    node = LoneNode()
    folder = tmp_path / "chain"
    folder.mkdir()
    reserve = DiskReserve(folder, reserve_bytes, node.mempool, node.chain.state)
    await reserve.measure()
    folder.rmdir()
    await reserve.measure()
    assert [condition.code for condition in reserve.conditions()] == conditions


def test_a_registrar_may_only_call_its_own_election() -> None:
    node = LoneNode()
    node.include(node.create_election(1, registrars=(ALICE.address,)), node.create_election(2))

    def is_taken(transaction: Transaction) -> bool:
        return may_use_reserve(node.chain.state(), transaction)

    calls = [node.call_contract(ALICE, "Elections", "close", election) for election in (1, 2, 3)]
    assert list(map(is_taken, calls)) == [True, False, False]
    assert not is_taken(node.sign(BOB, calls[0].to, calls[0].data))
    assert not is_taken(node.sign(ALICE, BOB.address, calls[0].data))
    assert not is_taken(node.sign(ALICE, calls[0].to))


def test_a_closed_network_refuses_nobody_whom_its_rules_allow() -> None:
    node = LoneNode(closed=True)
    assert may_use_reserve(node.chain.state(), node.sign(ALICE, BOB.address))


@pytest.mark.parametrize(
    ("is_dev", "given", "expected"), [(False, None, 1 << 30), (True, None, 0), (False, 0, 0), (True, 5, 5)]
)
def test_the_reserve_is_off_by_default_only_for_development(is_dev: bool, given: int | None, expected: int) -> None:
    settings = {"name": "node", "rpc": {"dev_accounts": is_dev}, "chain": {"disk_reserve_bytes": given}}
    assert NodeConfig.model_validate(settings).disk_reserve_bytes == expected
