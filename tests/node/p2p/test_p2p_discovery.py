"""Tests how nodes find each other through a bootnode, even if the bootnode lies or later goes down."""

import asyncio
import json
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web

from bootnode.config import BootnodeConfig
from bootnode.records import PeerRecord, record_document, sign_record
from bootnode.server import Bootnode
from chain.domain import Domain
from chain.genesis import Genesis, domain_of, genesis_document
from node.p2p.discovery import RESPONSE_BYTES_MAX
from serving.http.accepting import stop_listening
from tests.support.node.peers import DEADLINE_S, DOMAIN, NEVER_MS, QUICK, PeerGroup, key_of, until

Respond = Callable[[web.Request], Awaitable[web.StreamResponse]]


@asynccontextmanager
async def serving(application: web.Application, port: int = 0) -> AsyncIterator[str]:
    """Serve an application, on a free port by default; yield its URL."""
    runner = web.AppRunner(application, shutdown_timeout=0.1)
    await runner.setup()
    assert runner.server is not None
    server = await asyncio.get_running_loop().create_server(runner.server, "127.0.0.1", port)
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        await stop_listening(server)
        await runner.cleanup()


def real_bootnode(folder: Path) -> tuple[Bootnode, Domain]:
    genesis = Genesis(chain_id=7770, timestamp=1, validators=tuple(sorted(key_of(n).address for n in (1, 2, 3))))
    path = folder / "genesis.json"
    path.write_text(json.dumps(genesis_document(genesis)))
    return Bootnode(BootnodeConfig(genesis=path, data=folder / "records.json")), domain_of(genesis)


async def test_peers_connect_through_the_bootnode_and_reconnect_without_it(
    peer_group: PeerGroup, tmp_path: Path
) -> None:
    bootnode, domain = real_bootnode(tmp_path)
    async with serving(bootnode.application()) as url:
        nodes = [await peer_group.start(number, domain=domain, bootnodes=[url]) for number in (1, 2, 3)]
        everybody = {node.address for node in nodes}
        await until(lambda: all(node.connected_to() == everybody - {node.address} for node in nodes))
    # The bootnode is now down. Validator 3 restarts on another port, while the other two keep running.
    third = nodes.pop()
    await peer_group.stop(third)
    await until(lambda: all(third.address not in node.connected_to() for node in nodes))
    assert all(len(node.connected_to()) == 1 for node in nodes)
    # The other nodes know only validator 3's old port, so validator 3 must dial them, using its peers file.
    again = await peer_group.start(3, domain=domain, bootnodes=[url])
    assert again.port != third.port
    await until(lambda: again.connected_to() == everybody - {again.address})
    await until(lambda: all(again.address in node.connected_to() for node in nodes))


async def test_a_refused_connection_ends_the_wait_for_a_peer_while_the_bootnode_hangs(
    peer_group: PeerGroup, tmp_path: Path
) -> None:
    bootnode, domain = real_bootnode(tmp_path)
    async with serving(bootnode.application()) as url:
        nodes = [await peer_group.start(number, domain=domain, bootnodes=[url]) for number in (1, 2)]
        await until(lambda: all(node.connected_to() for node in nodes))
        for node in nodes:
            await peer_group.stop(node)
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        url = f"http://127.0.0.1:{hanging.getsockname()[1]}"
        policy = replace(QUICK, bootnode_ms_max=NEVER_MS)
        again = await peer_group.start(1, domain=domain, bootnodes=[url], policy=policy)
        await until(lambda: not again.network.link(key_of(2).address).is_opening)
        assert again.network.link(key_of(3).address).is_opening, "the bootnode may still tell where this one is"


async def test_announcement_replaces_a_record_with_a_future_sequence(peer_group: PeerGroup, tmp_path: Path) -> None:
    """Sequence numbers are timestamps. Even if the old record is dated in the future, a new record must replace it."""
    bootnode, domain = real_bootnode(tmp_path)
    ahead = sign_record(
        key_of(1),
        domain,
        endpoints=("192.0.2.1:1",),
        sequence=int(time.time() + 86_400) * 1000,
        expires_at_s=int(time.time()) + 60,
    )
    assert bootnode._table.put(record_document(ahead), now_s=int(time.time()))
    async with serving(bootnode.application()) as url:
        node = await peer_group.start(1, domain=domain, bootnodes=[url])
        await until(lambda: bootnode._table.records()[0].endpoints == (node.network.endpoint,))
    assert bootnode._table.records()[0].sequence == ahead.sequence + 1


async def test_record_is_signed_again_after_the_clock_is_set_back(
    peer_group: PeerGroup, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node signs a record while its clock is 30 hours ahead. A bootnode would refuse that record.

    Once the clock is corrected, the node therefore signs a new record.
    """
    bootnode, domain = real_bootnode(tmp_path)
    real_time = time.time
    monkeypatch.setattr("node.p2p.discovery.time.time", lambda: real_time() + 30 * 3600)
    node = await peer_group.start(1, domain=domain)
    await until(lambda: node.network._discovery._endpoint)
    node.network._discovery._own_record(sequence_min=0)
    monkeypatch.undo()
    record = node.network._discovery._own_record(sequence_min=0)
    assert bootnode._table.put(record_document(record), now_s=int(time.time()))


async def test_bootnode_reveals_two_processes_with_the_same_key(peer_group: PeerGroup, tmp_path: Path) -> None:
    bootnode, domain = real_bootnode(tmp_path)
    async with serving(bootnode.application()) as url:
        twins = [await peer_group.start(1, domain=domain, bootnodes=[url], remembers=False) for _ in range(2)]
        alone = await peer_group.start(2, domain=domain, bootnodes=[url])
        await until(lambda: all(twin.network.twins() == [twin.address] for twin in twins))
        assert alone.address not in alone.network.twins()


async def test_a_bootnode_that_comes_late_is_found(peer_group: PeerGroup, tmp_path: Path) -> None:
    bootnode, domain = real_bootnode(tmp_path)
    async with serving(web.Application()) as url:
        port = int(url.rpartition(":")[2])
    nodes = [await peer_group.start(number, domain=domain, bootnodes=[url]) for number in (1, 2)]
    async with serving(bootnode.application(), port):
        await until(lambda: all(node.connected_to() for node in nodes))


def lie(respond: Respond) -> web.Application:
    async def accept(_request: web.Request) -> web.Response:
        return web.json_response({"new": True})

    application = web.Application()
    application.router.add_post("/records", accept)
    application.router.add_get("/records", respond)
    return application


async def test_forged_and_non_member_records_from_a_bootnode_are_ignored(peer_group: PeerGroup) -> None:
    """The node ignores forged records and non-members' records. It uses only a member's genuine record."""
    calls: list[str] = []

    async def trap(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        calls.append("called")
        writer.close()

    forged_at = await asyncio.start_server(trap, "127.0.0.1", 0)
    trap_endpoint = f"127.0.0.1:{forged_at.sockets[0].getsockname()[1]}"
    member = await peer_group.start(2)
    expiry_s = int(time.time()) + 600

    def record(number: int, endpoint: str, domain: Domain = DOMAIN) -> PeerRecord:
        return sign_record(key_of(number), domain, endpoints=(endpoint,), sequence=10, expires_at_s=expiry_s)

    genuine = record(2, member.network.endpoint)
    asked = 0

    async def respond(_request: web.Request) -> web.Response:
        nonlocal asked
        asked += 1
        records = [
            "nonsense",
            {},
            record_document(replace(genuine, endpoints=(trap_endpoint,), sequence=99)),  # altered after signing
            record_document(replace(record(99, trap_endpoint), address=key_of(3).address)),  # a forged address
            record_document(record(3, trap_endpoint, Domain(1, DOMAIN.genesis_hash))),  # another network
            record_document(record(99, trap_endpoint)),  # a non-member's genuine record
            record_document(record(1, trap_endpoint)),  # signed with the key of the node under test
            record_document(genuine),
        ]
        return web.json_response({"records": records})

    async with serving(lie(respond)) as url:
        node = await peer_group.start(1, bootnodes=[url])
        await until(lambda: node.connected_to() == {member.address})
        await until(lambda: asked >= 3)
    assert calls == []
    forged_at.close()
    await forged_at.wait_closed()


async def test_record_with_another_members_endpoint_opens_no_session(peer_group: PeerGroup) -> None:
    """Member 3 lists member 2's endpoint as its own.

    No session opens, because the node that answers there cannot prove that it is member 3.
    """
    second = await peer_group.start(2)
    expiry_s = int(time.time()) + 600
    byzantine = sign_record(key_of(3), DOMAIN, endpoints=(second.network.endpoint,), sequence=1, expires_at_s=expiry_s)
    asked = 0

    async def respond(_request: web.Request) -> web.Response:
        nonlocal asked
        asked += 1
        return web.json_response({"records": [record_document(byzantine)]})

    async with serving(lie(respond)) as url:
        node = await peer_group.start(1, bootnodes=[url])
        await until(lambda: asked >= 4)
    assert node.events == []
    assert second.events == []


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_bootnode_redirects_are_not_followed(peer_group: PeerGroup, method: str) -> None:
    """The node does not follow redirects, since a bootnode could use them to reach hosts on the node's network."""
    elsewhere: list[str] = []
    redirected = 0

    async def record(request: web.Request) -> web.Response:
        elsewhere.append(request.method)
        return web.json_response({"records": []})

    trap = web.Application()
    trap.router.add_route("*", "/records", record)
    async with serving(trap) as trap_url:

        async def respond(request: web.Request) -> web.Response:
            nonlocal redirected
            if request.method != method:
                return web.json_response({"records": []})
            redirected += 1
            raise web.HTTPTemporaryRedirect(f"{trap_url}/records")

        application = web.Application()
        application.router.add_route("*", "/records", respond)
        async with serving(application) as url:
            await peer_group.start(1, bootnodes=[url])
            await until(lambda: redirected >= 2)
    assert elsewhere == []


async def flood(_request: web.Request) -> web.StreamResponse:
    """The response is valid JSON, but larger than any table of records."""
    return web.json_response({"records": [], "more": " " * RESPONSE_BYTES_MAX})


async def test_discovery_stops_even_if_woken_at_the_same_time(peer_group: PeerGroup) -> None:
    """`stop` must cancel the discovery task even if `wake` wakes that task in the same pass of the event loop."""

    async def respond(_request: web.Request) -> web.Response:
        return web.json_response({"records": []})

    async with serving(lie(respond)) as url:
        node = await peer_group.start(1, bootnodes=[url], policy=replace(QUICK, announce_first_ms=60_000))
        discovery = node.network._discovery
        await until(lambda: discovery._record is not None)
        await asyncio.sleep(0.1)  # lets the first poll finish, so that the discovery task is sleeping
        discovery.wake()
        async with asyncio.timeout(DEADLINE_S):
            await peer_group.stop(node)


async def no_json(_request: web.Request) -> web.Response:
    return web.Response(body=b"{", content_type="application/json")


async def other_json(_request: web.Request) -> web.Response:
    return web.json_response([1])


@pytest.mark.slow
@pytest.mark.parametrize("respond", [flood, no_json, other_json])
async def test_a_bad_bootnode_does_no_harm(
    peer_group: PeerGroup, respond: Respond, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The node still finds its peers through the other bootnode."""
    bootnode, domain = real_bootnode(tmp_path)
    async with serving(lie(respond)) as bad, serving(bootnode.application()) as good:
        nodes = [await peer_group.start(number, domain=domain, bootnodes=[bad, good]) for number in (1, 2)]
        await until(lambda: all(node.connected_to() for node in nodes))
        await until(lambda: f"bootnode {bad} failed" in caplog.text)


@pytest.mark.parametrize("content", [b"", b"{}", b"\xff", b'{"version": 1, "genesisHash": "0x00", "peers": []}'])
async def test_damaged_peers_file_is_ignored_and_rewritten(peer_group: PeerGroup, content: bytes) -> None:
    """The node learns its peers again, and writes a new file."""
    first = await peer_group.start(1)
    path = peer_group.folder / "peers-2.json"
    path.write_bytes(content)
    second = await peer_group.start(2)
    third = await peer_group.start(3, knows=[(second.address, second.network.endpoint)])
    await until(lambda: third.address in second.connected_to())
    await until(lambda: third.network.endpoint.encode() in path.read_bytes())
    assert first.events == []


async def test_a_peers_file_that_cannot_be_written_is_written_at_the_next_change(
    peer_group: PeerGroup, caplog: pytest.LogCaptureFixture
) -> None:
    first = await peer_group.start(1)
    path = peer_group.folder / "peers-1.json"
    path.mkdir()
    second = await peer_group.start(2, knows=[(first.address, first.network.endpoint)])
    await until(lambda: f"cannot write {path}" in caplog.text)
    path.rmdir()
    await peer_group.start(3, knows=[(first.address, first.network.endpoint)])
    await until(lambda: path.exists() and second.network.endpoint in path.read_text())
