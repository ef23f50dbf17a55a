"""Fixtures for the tests of the mirror and the publisher: a network, and databases of both kinds."""

import getpass
import os
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import asyncpg
import httpx
import pytest

from node.rpc.server import RpcServer
from tests.support.gateway.network import Network
from tests.support.node.lone_node import LoneNode
from tests.support.readers.databases import Database
from tests.support.readers.publishing import PublisherHarness

SERVER_ROLE = "postgres"  # Debian's package creates this user; the server refuses to run as root


@pytest.fixture
async def network(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Network]:
    """One real node behind three proxies that act as validators. Its parameter has arguments of `Network`."""
    async with httpx.AsyncClient(trust_env=False, timeout=60) as client:
        one = Network(tmp_path, client, **getattr(request, "param", {}))
        await one.start()
        yield one
        await one.stop()


@pytest.fixture
async def public() -> AsyncIterator[tuple[LoneNode, str]]:
    """A second Psephos network as the public chain, and the URL of its JSON-RPC."""
    node = LoneNode(chain_id=137)
    server = RpcServer(node, ("127.0.0.1", 0))
    host, port = await server.start()
    yield node, f"http://{host}:{port}"
    await server.stop()


@pytest.fixture
async def begin(tmp_path: Path) -> AsyncIterator[Callable[..., PublisherHarness]]:
    """A factory for test publishers. Call it with the endpoint URLs, plus any settings as keywords."""
    harnesses: list[PublisherHarness] = []

    def make(*urls: str, **settings: Any) -> PublisherHarness:
        harnesses.append(PublisherHarness(tmp_path / f"publisher-{len(harnesses)}", urls, **settings))
        return harnesses[-1]

    yield make
    for harness in harnesses:
        await harness.close()


@pytest.fixture(scope="session")
def postgres() -> Iterator[str]:
    """The URL of a PostgreSQL server for these tests, without a database name. Skips the tests if none is installed."""
    programs = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    if not programs:
        pytest.skip("PostgreSQL is not installed (Debian: apt install postgresql), so its tables are not tested")
    role = SERVER_ROLE if os.geteuid() == 0 else getpass.getuser()
    folder = Path(tempfile.mkdtemp(prefix="psephos-postgres-", dir="/tmp"))  # a socket's path has 107 bytes at most
    if os.geteuid() == 0:
        shutil.chown(folder, role)

    def run(program: str, *arguments: str) -> None:
        user = role if os.geteuid() == 0 else None
        command = [str(programs[-1] / program), "--pgdata", str(folder / "data"), *arguments]
        with (folder.parent / f"{folder.name}.txt").open("a") as output:
            done = subprocess.run(command, user=user, cwd="/", stdout=output, stderr=output, timeout=120, check=False)
        assert done.returncode == 0, (folder.parent / f"{folder.name}.txt").read_text()

    try:
        run("initdb", "--auth", "trust", "--username", "postgres", "--encoding", "UTF8", "--no-sync")
        options = f"-c listen_addresses='' -c unix_socket_directories='{folder}' -c fsync=off"
        run("pg_ctl", "--wait", "--options", options, "start")
        try:
            yield f"postgresql://postgres@/{{}}?host={folder}"
        finally:
            run("pg_ctl", "--wait", "--mode", "immediate", "stop")
    finally:
        shutil.rmtree(folder)
        (folder.parent / f"{folder.name}.txt").unlink(missing_ok=True)


@pytest.fixture(params=["sqlite", "postgresql"])
async def database(request: pytest.FixtureRequest, tmp_path: Path) -> Database:
    """An empty database. Each test that uses it runs with SQLite, and again with PostgreSQL."""
    if request.param == "sqlite":
        return Database(f"sqlite:///{tmp_path / 'votes.db'}")
    server: str = request.getfixturevalue("postgres")
    connection = await asyncpg.connect(server.format("postgres"))
    name = f"votes_{os.urandom(4).hex()}"
    await connection.execute(f"CREATE DATABASE {name}")
    await connection.close()
    return Database(server.format(name))
