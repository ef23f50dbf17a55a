"""Tests the mirror with databases as they are run: behind a pooler, read-only, frozen, or busy with reports."""

import asyncio
import os
import shutil
import sqlite3
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any

import asyncpg
import pytest
import uvloop

from chain.election.verdicts import shown_result
from chain.errors import CommandError
from connectors.mirror import mirror, postgres
from connectors.mirror.mirror import Mirror
from connectors.mirror.store import MirrorError, StoreNotFound
from light.following.pool import ValidatorNode
from light.source import Source
from psephos.commands.mirror import open_store
from tests.support.chain.meeting import Meeting
from tests.support.gateway.network import Network, until
from tests.support.gateway.records import DOMAIN
from tests.support.node.lone_node import GATEWAY_KEY
from tests.support.readers.databases import Database

on_postgres = pytest.mark.parametrize("database", ["postgresql"], indirect=True)
SOCKET = ".s.PGSQL.5432"


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror, "WAIT_S", 0.1)
    monkeypatch.setattr(mirror, "PAUSE_S_MAX", 0.2)


@pytest.fixture
def sockets() -> Iterator[Path]:
    """A folder for a socket that stands in front of PostgreSQL's. A socket's path has 107 bytes at most."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chmod(folder, 0o777)
        yield Path(folder)


@pytest.fixture
async def pooled(database: Database, sockets: Path) -> AsyncIterator[str]:
    """The URL of `database` behind PgBouncer, which forgets all of a session after each transaction."""
    program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None:
        pytest.skip("PgBouncer is not installed (Debian: apt install pgbouncer), so no mirror is tried behind it")
    address, _, behind = database.url.partition("?host=")
    (sockets / "pgbouncer.ini").write_text(
        f"[databases]\n* = host={behind} user=postgres\n[pgbouncer]\nunix_socket_dir = {sockets}\nlisten_port = 5432\n"
        "auth_type = any\npool_mode = transaction\nserver_reset_query = DISCARD ALL\nserver_reset_query_always = 1\n"
    )
    user = ("--user", "postgres") if os.geteuid() == 0 else ()
    process = await asyncio.create_subprocess_exec(program, *user, sockets / "pgbouncer.ini", stderr=subprocess.DEVNULL)
    try:
        await until((sockets / SOCKET).exists, "PgBouncer listens", 60)
        yield f"{address}?host={sockets}"
    finally:
        process.kill()
        await process.wait()


def add_anchor(network: Network) -> None:
    node = network.node
    batch = os.urandom(32)
    node.include(node.call_contract(GATEWAY_KEY, "Anchors", "anchor", batch, bytes(32), 1, "sha256"))


def new_mirror(network: Network, url: str, last: int | None = None) -> Mirror:
    nodes = [ValidatorNode("one", f"http://127.0.0.1:{network.proxies[0].port}", "")]
    return Mirror(Source(network.node.chain.genesis, nodes), open_store(url), until=last)


@asynccontextmanager
async def mirroring(network: Network, url: str) -> AsyncIterator[None]:
    """Run a mirror during the block. It must not end by itself."""
    async with asyncio.timeout(120), asyncio.TaskGroup() as group:
        task = group.create_task(new_mirror(network, url).run())
        yield
        task.cancel()


async def caught_up(network: Network, database: Database) -> None:
    """Wait until the database has each block and each anchor once, and its indexes."""
    query = "SELECT (SELECT count(*) FROM blocks), (SELECT count(*) FROM anchors), 'ballots_choice'::regclass"
    while True:
        with suppress(asyncpg.UndefinedTableError):
            if (await database.rows(query))[0][:2] == (network.node.chain.head.number,) * 2:
                return
        await asyncio.sleep(0.05)


@on_postgres
async def test_mirror_works_and_restarts_behind_pgbouncer(
    network: Network, database: Database, pooled: str, caplog: pytest.LogCaptureFixture
) -> None:
    for _ in range(2):
        async with mirroring(network, pooled):
            for _ in range(2):
                add_anchor(network)
                await caught_up(network, database)
    assert "cannot be written" not in caplog.text


@pytest.mark.slow
@on_postgres
async def test_mirror_waits_while_the_server_is_read_only(
    network: Network, database: Database, caplog: pytest.LogCaptureFixture
) -> None:
    operator = await asyncpg.connect(database.url)
    switch = f"ALTER DATABASE {await operator.fetchval('SELECT current_database()')} SET default_transaction_read_only"
    await operator.execute(f"{switch} = on")
    async with mirroring(network, database.url):
        for _ in ("before the tables exist", "while it follows"):
            add_anchor(network)
            await until(lambda: "read-only transaction" in caplog.text, "the mirror says why it waits", 60)
            await operator.execute(f"{switch} = off")
            await caught_up(network, database)
            caplog.clear()
            await operator.execute(f"{switch} = on")
            await operator.execute(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'psephos mirror'"
            )
    await operator.close()


@pytest.mark.slow
@on_postgres
@pytest.mark.parametrize("frozen_at", [b"BEGIN", b"PGCOPY", b"COMMIT\0"])
async def test_mirror_leaves_a_frozen_connection(
    network: Network,
    database: Database,
    sockets: Path,
    frozen_at: bytes,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The server hears nothing more of that connection, not even its end, so its transaction keeps its locks."""
    monkeypatch.setattr(postgres, "RESPONSE_S", 1.0)
    address, _, behind = database.url.partition("?host=")
    triggers: list[bytes] = []
    writers: list[asyncio.StreamWriter] = []

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                if triggers and triggers[0] in data:
                    triggers.clear()
                    return
                writer.write(data)
            writer.close()

    async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        responses, requests = await asyncio.open_unix_connection(f"{behind}/{SOCKET}")
        writers.extend((writer, requests))
        await asyncio.gather(forward(reader, requests), forward(responses, writer))

    server = await asyncio.start_unix_server(connected, sockets / SOCKET)
    async with mirroring(network, f"{address}?host={sockets}"):
        await caught_up(network, database)
        triggers.append(frozen_at)
        add_anchor(network)
        await caught_up(network, database)
    assert "PostgreSQL gave no answer within" in caplog.text
    server.close()
    for writer in writers:
        writer.close()


@pytest.mark.slow
@on_postgres
async def test_a_count_that_takes_longer_than_the_servers_idle_limit_ends(
    network: Network, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The mirror runs on uvloop, as the command does. The loop decides which of the two limits is noticed first."""

    def count_slowly(*arguments: Any, **named: Any) -> Any:
        time.sleep(1.5)  # like a real count, this holds the event loop
        return shown_result(*arguments, **named)

    monkeypatch.setattr(postgres, "RESPONSE_S", 1.0)
    monkeypatch.setattr(postgres, "IDLE_S_MIN", 1.0)
    monkeypatch.setattr("connectors.mirror.counting.shown_result", count_slowly)
    Meeting(network.node).create("open")
    one = new_mirror(network, database.url, network.node.chain.head.number)
    await asyncio.to_thread(uvloop.run, asyncio.wait_for(one.run(), 30))
    assert await database.rows("SELECT voters FROM elections") == [(0,)]


@on_postgres
@pytest.mark.parametrize(("limit_s", "idle_limit"), [(10.0, "1min"), (40.0, "1min"), (80.0, "80s"), (2560.0, "2560s")])
async def test_the_servers_idle_limit_follows_the_mirrors_own_from_60_s_on(
    database: Database, monkeypatch: pytest.MonkeyPatch, limit_s: float, idle_limit: str
) -> None:
    monkeypatch.setattr(postgres, "RESPONSE_S", limit_s)
    store = postgres.PostgresStore(database.url)
    await store.open(DOMAIN)
    async with store._transaction("asking") as connection:
        found = await connection.fetchval("SHOW idle_in_transaction_session_timeout")
    await store.close()
    assert found == idle_limit


async def with_encoding(database: Database, encoding: str) -> Database:
    """Another empty database of the same PostgreSQL server."""
    ((name,),) = await database.rows("SELECT current_database()")
    await database.rows(f"CREATE DATABASE {name}_2 ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0")
    return Database(database.url.replace(name, f"{name}_2"))


@on_postgres
@pytest.mark.parametrize("encoding", ["LATIN1", "WIN1252", "EUC_JP"])
async def test_a_database_that_cannot_store_every_text_is_refused_at_the_start(
    network: Network, database: Database, encoding: str
) -> None:
    narrow = await with_encoding(database, encoding)
    with pytest.raises(MirrorError, match=f"has the encoding {encoding}, .* expected UTF8 or SQL_ASCII"):
        await new_mirror(network, narrow.url, 0).run()
    assert await narrow.rows("SELECT to_regnamespace('psephos')") == [(None,)]


@on_postgres
@pytest.mark.parametrize("encoding", ["UTF8", "SQL_ASCII"])
async def test_the_other_encodings_store_every_text(network: Network, database: Database, encoding: str) -> None:
    wide = await with_encoding(database, encoding)
    Meeting(network.node).create("open", description="Çy, ψῆφος, 票, 🗳")
    await new_mirror(network, wide.url, network.node.chain.head.number).run()
    assert await wide.rows("SELECT description FROM elections") == [("Çy, ψῆφος, 票, 🗳",)]


@on_postgres
async def test_mirror_copies_blocks_again_that_the_database_has_lost(network: Network, database: Database) -> None:
    """As after a switch to a standby that was behind."""
    async with mirroring(network, database.url):
        add_anchor(network)
        await caught_up(network, database)
        await database.rows("TRUNCATE blocks, transactions, anchors")
        add_anchor(network)
        await caught_up(network, database)


async def test_a_restart_does_not_wait_for_a_long_report(network: Network, database: Database) -> None:
    add_anchor(network)
    await new_mirror(network, database.url, 1).run()
    add_anchor(network)
    report = "SELECT count(*) FROM results, proposers, published_anchors, blocks_by_minute"
    if database.url.startswith("sqlite"):
        with closing(sqlite3.connect(database.url.removeprefix("sqlite:///"), isolation_level=None)) as file:
            file.execute("BEGIN")
            file.execute(report).fetchall()
            await asyncio.wait_for(new_mirror(network, database.url, 2).run(), 60)
    else:
        connection = await asyncpg.connect(database.url, server_settings={"search_path": "psephos"})
        await connection.execute(f"BEGIN; {report}")
        await asyncio.wait_for(new_mirror(network, database.url, 2).run(), 60)
        await connection.close()
    assert await database.rows("SELECT count(*) FROM anchors") == [(2,)]


@pytest.mark.slow
async def test_mirror_waits_at_its_start_for_a_locked_file(
    network: Network, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    database = Database(f"sqlite:///{tmp_path / 'votes.db'}")
    add_anchor(network)
    with closing(sqlite3.connect(tmp_path / "votes.db", isolation_level=None)) as file:
        file.execute("BEGIN EXCLUSIVE")
        task = asyncio.create_task(new_mirror(network, database.url, 1).run())
        await until(lambda: "database is locked" in caplog.text, "the mirror says why it waits", 60)
    await task
    assert await database.rows("SELECT count(*) FROM anchors") == [(1,)]


async def test_urls_are_taken_as_services_write_them(database: Database) -> None:
    scheme, _, rest = database.url.partition("://")
    urls = [f"sqlite+aiosqlite://{rest}", f"sqlite://{rest}?timeout=30"]
    if scheme == "postgresql":
        urls = [
            f"postgresql+asyncpg://{rest}&ssl=false&prepared_statement_cache_size=0",
            f"postgres://{rest}&connect_timeout=10&keepalives=1&sslmode=prefer&application_name=factory",
            f"jdbc:postgresql://{rest}&schema=public&pgbouncer=true",
        ]
    for url in urls:
        store = open_store(url)
        await store.open(DOMAIN)
        await store.close()
        assert await database.rows("SELECT chain_id FROM mirror") == [(DOMAIN.chain_id,)]
        await database.rows("DROP TABLE mirror" if scheme == "sqlite" else "DROP SCHEMA psephos CASCADE")


async def test_a_wrong_url_ends_the_mirror_without_showing_its_password(network: Network, tmp_path: Path) -> None:
    for url in (f"sqlite:///{tmp_path}/missing/votes.db", f"postgresql://ada:secret@/votes?host={tmp_path}"):
        with pytest.raises(StoreNotFound):
            await new_mirror(network, url).run()
    with pytest.raises(MirrorError, match="URL is not valid"):
        await new_mirror(network, "postgresql://db/votes?connect_timeout=soon").run()
    with pytest.raises(CommandError, match="'mysql://…@db/votes' names no database"):
        open_store("mysql://ada:secret@db/votes")
