"""Writes a mirror to an SQLite file.

Hashes are stored as blobs. Times (UTC) are stored as text, and so are numbers that may exceed 63 bits.
"""

import asyncio
import json
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime
from decimal import Decimal
from importlib import resources
from pathlib import Path
from typing import TypeVar
from uuid import UUID

from chain.domain import Domain
from connectors.mirror.counting import Execute, Insert, statements
from connectors.mirror.rows import COLUMNS, Row, Rows, publication_row
from connectors.mirror.store import (
    LATER_COLUMNS,
    VERSION,
    MirrorError,
    StoreNotFound,
    StoreUnavailable,
    check_origin,
    concurrent_mirror_error,
)
from light.checking.publication import Published

T = TypeVar("T")

_INSERTS = {
    table: f"INSERT INTO {table} ({', '.join(f'[{name}]' for name in names)}) VALUES ({', '.join('?' * len(names))})"  # nosec B608 # the names are constants
    for table, names in COLUMNS.items()
}


class SqliteStore:
    """A `MirrorStore` in an SQLite file. Other programs may read it at any time, since it uses a write-ahead log."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection: sqlite3.Connection | None = None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="sqlite")
        sqlite3.register_adapter(Decimal, str)
        sqlite3.register_adapter(UUID, str)
        sqlite3.register_adapter(tuple, lambda parts: json.dumps(parts, ensure_ascii=False))
        sqlite3.register_adapter(datetime, lambda moment: moment.strftime("%Y-%m-%d %H:%M:%S"))

    async def open(self, domain: Domain) -> bytes | None:
        await self.close()
        return await self._run(self._open, domain)

    async def write(self, rows: Rows) -> None:
        await self._run(self._write, rows)

    async def add_publications(self, found: Sequence[Published]) -> None:
        rows = [(*publication_row(one), one.named.height, one.named.block_hash) for one in found]
        await self._run(self._add_publications, rows)

    async def make_indexes(self) -> None:
        await self._run(self._run_script, "indexes.sql")

    async def close(self) -> None:
        """Close the file, once the work on it has ended. The work of a cancelled call may still be running."""
        await self._run(self._close)

    async def _run(self, work: Callable[..., T], *arguments: object) -> T:
        """Run `work` in the only thread that uses the connection. Closing it from another one can crash the process."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *arguments)

    def _close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _open(self, domain: Domain) -> bytes | None:
        try:
            self._connection = sqlite3.connect(self._path, isolation_level=None)
            self._connection.execute("PRAGMA journal_mode = WAL")
            # A power loss may undo the last blocks. The mirror's position is lost with them, so they are copied again.
            self._connection.execute("PRAGMA synchronous = NORMAL")
            self._connection.execute("PRAGMA checkpoint_fullfsync = ON")  # macOS: F_FULLFSYNC
            self._run_script("sqlite.sql")
            origin = VERSION, domain.chain_id, domain.genesis_hash
            self._connection.execute("INSERT OR IGNORE INTO mirror VALUES (1, ?, ?, ?)", origin)
            check_origin(
                self._connection.execute("SELECT version, chain_id, genesis_hash FROM mirror").fetchone(), domain
            )
            for table, name, kind in LATER_COLUMNS:
                if (name,) not in self._connection.execute(
                    "SELECT name FROM pragma_table_info(?)", (table,)
                ).fetchall():
                    self._connection.execute(f"ALTER TABLE {table} ADD COLUMN {name} {kind}")
            last = self._connection.execute("SELECT header FROM blocks ORDER BY number DESC LIMIT 1").fetchone()
        except sqlite3.OperationalError as error:
            is_missing = error.sqlite_errorcode == sqlite3.SQLITE_CANTOPEN
            raise (StoreNotFound if is_missing else StoreUnavailable)(f"{self._path}: {error}") from None
        except sqlite3.DatabaseError as error:
            raise MirrorError(f"{self._path}: {error}") from None
        return last and bytes(last[0])

    def _write(self, rows: Rows) -> None:
        try:
            # Entering `connection` itself makes it commit at the end, or roll back after an error.
            with self._connected() as connection, connection:
                connection.execute("BEGIN IMMEDIATE")
                steps = statements(rows)
                found = None
                with suppress(StopIteration):
                    while True:
                        step = steps.send(found)
                        found = None
                        if isinstance(step, Insert):
                            connection.executemany(_INSERTS[step.table], step.rows)
                        elif isinstance(step, Execute):
                            connection.executemany(step.sql.replace("$", "?"), step.rows)
                        else:
                            found = connection.execute(step.sql.replace("$", "?"), step.parameters).fetchall()
        except sqlite3.IntegrityError:
            raise concurrent_mirror_error(rows.height) from None

    def _add_publications(self, rows: list[Row]) -> None:
        insert = (
            "INSERT OR IGNORE INTO publications SELECT ?, ?, ?, ?, ?, ?, ? "
            "WHERE EXISTS (SELECT 1 FROM blocks WHERE number = ? AND hash = ?)"
        )
        with self._connected() as connection:
            connection.executemany(insert, rows)

    def _run_script(self, name: str) -> None:
        with self._connected() as connection:
            connection.executescript(resources.files(__package__).joinpath(name).read_text(encoding="utf-8"))

    @contextmanager
    def _connected(self) -> Iterator[sqlite3.Connection]:
        """Yield the connection. Raises StoreUnavailable if the file is closed or locked, or if the disk is full."""
        if self._connection is None:
            raise StoreUnavailable(f"{self._path} is closed")
        try:
            yield self._connection
        except sqlite3.OperationalError as error:
            raise StoreUnavailable(f"{self._path}: {error}") from None
