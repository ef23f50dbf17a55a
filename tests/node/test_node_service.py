"""A running node survives peers that flood it or send nonsense, and one that cannot start says why."""

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import httpx
import pytest

from chain.transaction import Transaction, sign_transaction
from node.config import load_config
from node.p2p import payloads
from node.p2p.events import FrameReceived
from node.p2p.kinds import FrameKind
from node.runtime.inbox import BULK_MAX, InboxEvent
from node.service import Service
from node.storage.ledger import Ledger
from serving.process.tasks import cancel_and_wait, supervise
from tests.support.cluster.organiser import in_process
from tests.support.cluster.ports import free_ports
from tests.support.node.peers import DEADLINE_S, Node, PeerGroup, key_of, until
from tests.support.node.runtime_network import MemoryDatabase

NO_TRANSACTIONS = payloads.pack_transactions([])
ONE_HASH = payloads.pack_hashes([bytes(32)])


@pytest.fixture
def config_path(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """The configuration of a network's first validator, on free ports. The parameter is the number of validators."""
    count = getattr(request, "param", 1)
    port = free_ports()
    ports = f"--rpc-port={port}", f"--p2p-port={port + 8}", f"--bootnode-port={port + 15}"
    in_process(None, "init", f"--validators={count}", f"--data-dir={tmp_path / 'data'}", *ports)
    return tmp_path / "data" / "validator-1" / "node.toml"


@pytest.fixture
async def service(config_path: Path) -> AsyncIterator[Service]:
    """That validator, running. As in its own process, a failure of any of its tasks ends it, and fails the test."""
    config = load_config(config_path)
    p2p = config.p2p.model_copy(update={"observers": [f"0x{key_of(1).address.hex()}"]})
    service = Service(config.model_copy(update={"p2p": p2p}))
    running = asyncio.create_task(supervise(service.run()))
    await until(config.rpc.operators.url_file.exists)
    yield service
    if running.done():
        running.result()
    await cancel_and_wait(running)


@pytest.fixture
async def peer(service: Service, tmp_path: Path) -> AsyncIterator[Node]:
    """An observer that is connected to the validator, and sends only what the test tells it to."""
    group = PeerGroup(tmp_path)
    group.members = {service.address}
    peer = await group.start(1, domain=service.chain.domain, knows=[(service.address, service._network.endpoint)])
    await until(lambda: peer.connected_to() and service.peers())
    yield peer
    await group.stop(peer)


async def test_a_peer_that_sends_malformed_transactions_is_dropped(service: Service, peer: Node) -> None:
    assert peer.network.send(service.address, FrameKind.TRANSACTIONS, b"nonsense")
    await until(peer.lost)
    await until(lambda: peer.sessions_opened() == 2)  # the validator still runs, so the peer can connect again


@pytest.mark.parametrize("is_behind_transactions", [False, True])
async def test_a_message_for_a_full_inbox_is_dropped_and_its_sender_is_not(
    service: Service, peer: Node, monkeypatch: pytest.MonkeyPatch, is_behind_transactions: bool
) -> None:
    """An announcement that follows transactions first waits in their queue, so it meets the full inbox later."""
    handle = service._runtime.handle
    is_busy = asyncio.Event()
    may_go_on = asyncio.Event()

    async def handle_late(event: InboxEvent) -> None:
        is_busy.set()
        await may_go_on.wait()
        await handle(event)

    monkeypatch.setattr(service._runtime, "handle", handle_late)
    service._inbox.wake()
    await until(is_busy.is_set)
    for _ in range(BULK_MAX):
        assert peer.network.send(service.address, FrameKind.TRANSACTION_HASHES, ONE_HASH)
    if is_behind_transactions:
        assert peer.network.send(service.address, FrameKind.TRANSACTIONS, NO_TRANSACTIONS)
    assert peer.network.send(service.address, FrameKind.TRANSACTION_HASHES, ONE_HASH)
    await until(lambda: service._metrics.inbox_dropped == 1)

    may_go_on.set()
    await until(lambda: (FrameKind.GET_TRANSACTIONS, ONE_HASH) in peer.received())
    assert peer.lost() == []


@pytest.mark.parametrize("config_path", [3], indirect=True)
@pytest.mark.parametrize("is_sleep", [True, False])
async def test_a_node_tells_its_hosts_sleep_from_a_jump_of_its_clock(
    service: Service, monkeypatch: pytest.MonkeyPatch, is_sleep: bool
) -> None:
    others = set(service.chain.next_validators) - {service.address}
    status = payloads.pack_status(0, service.chain.head.hash, True, 0, int(time.time()), 0)
    for other in others:
        service._inbox.put(FrameReceived(other, FrameKind.STATUS, status))
    await until(lambda: others <= service._runtime._awaited.keys())

    wall_clock = time.time
    boot_clock = time.clock_gettime
    monkeypatch.setattr(time, "time", lambda: wall_clock() + 3600)
    if is_sleep:
        monkeypatch.setattr(time, "clock_gettime", lambda id_: boot_clock(id_) + 3600)
    assert service._runtime.clock_error_s == pytest.approx(0 if is_sleep else 3600, abs=60)


@pytest.mark.usefixtures("service")
async def test_a_poll_for_a_block_that_does_not_come_returns_no_blocks(config_path: Path) -> None:
    poll = {"jsonrpc": "2.0", "id": 1, "method": "poa_getBlocks", "params": [1_000, 1, 10]}
    async with httpx.AsyncClient(timeout=DEADLINE_S, trust_env=False) as client:
        response = await client.post(f"http://{load_config(config_path).rpc.bind}", json=poll)
    assert response.json()["result"] == []


@pytest.mark.parametrize("config_path", [3], indirect=True)
async def test_the_check_of_a_block_ends_before_the_database_closes(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A check that went on would fail to read, and the node would log a bug that does not exist."""
    genesis = service.chain.genesis
    transfer = sign_transaction(key_of(1), chain_id=genesis.chain_id, nonce=0, to=bytes(20), gas_limit=21_000)
    proposer = Ledger(MemoryDatabase(), genesis)
    block = proposer.build([transfer], miner=proposer.proposer(1, 0), timestamp=genesis.timestamp).executed.block
    checks = service._runtime._checks
    close = service._disk.close
    is_closed = asyncio.Event()
    tasks: list[asyncio.Task[object] | None] = []

    def close_and_tell() -> None:
        close()
        is_closed.set()

    async def recover_too_late(_transactions: Sequence[Transaction]) -> None:
        tasks.append(asyncio.current_task())
        await is_closed.wait()

    monkeypatch.setattr(service._disk, "close", close_and_tell)
    monkeypatch.setattr(checks, "_recover_senders", recover_too_late)
    checks.begin(block, fresh=True)
    await until(lambda: tasks)
    (check,) = tasks
    assert check is not None
    assert service._stop is not None
    service._stop.over.set()
    await until(is_closed.is_set)
    await until(check.done)
    assert checks.take_verdicts() == []
    assert service._runtime.bugs.count == 0


def test_a_node_that_cannot_start_says_why_without_a_traceback(config_path: Path) -> None:
    data = load_config(config_path).data
    data.symlink_to(data)  # a loop, so that opening the folder raises OSError
    absent = config_path.with_name("absent.toml")
    for given, at_fault in ((config_path, data), (absent, absent)):
        (line,) = in_process(None, "node", "--config", str(given), code=1).splitlines()
        assert line.startswith("psephos node: ")
        assert str(at_fault) in line
