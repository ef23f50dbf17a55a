"""Writes the mirror's tables to a dedicated PostgreSQL schema. Rows are inserted with the COPY command.

A pooler such as PgBouncer may give each transaction another server connection. So all work happens inside transactions,
and nothing outlives one: no prepared statement, and no setting.
"""

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from importlib import resources
from urllib.parse import parse_qsl, urlencode

import asyncpg

from chain.domain import Domain
from chain.errors import describe
from connectors.mirror.counting import Insert, Select, statements
from connectors.mirror.rows import COLUMNS, Rows, publication_row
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

log = logging.getLogger(__name__)

SCHEMA = "psephos"
CONNECT_S = 10.0
CLOSE_S = 2.0
RESPONSE_S = 10.0  # for a whole transaction. It doubles each time that it runs out, so that slow work ends, too.
IDLE_S_MIN = 60.0  # the server ends a transaction that idles for this long, or for our own limit if that is longer
_BEGIN = (
    f"BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL search_path = {SCHEMA}; SET LOCAL lock_timeout = '5s'; "
    "SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = '{idle_s:.0f}s'; "
    # The server must read a slice of ballots by the primary key. If its statistics lack a new election, it may prefer
    # to read and sort all of that election's ballots for each slice.
    "SET LOCAL enable_sort = off"
)
# With `enable_sort = off`, a query that must sort seems so costly that the server compiles it (JIT) each time it runs.
# A user's trigger may have such a query. PostgreSQL 10 has no JIT, and refuses the setting.
_NO_JIT = "; SET LOCAL jit = off"
_JIT_SINCE_VERSION = 11
_ENCODINGS = ("UTF8", "SQL_ASCII")  # only these can store every text; SQL_ASCII keeps the bytes that it is given
_ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
# The parameters of a URL that asyncpg or the server understands. asyncpg would send any other to the server as a
# setting, and the server would refuse the connection.
_PARAMETERS = """host port dbname database user password passfile service target_session_attrs krbsrvname gsslib sslmode
    sslcert sslkey sslrootcert sslcrl sslpassword sslnegotiation ssl_min_protocol_version ssl_max_protocol_version
    options application_name"""
_SSL_MODES = {"true": "require", "1": "require", "no-verify": "require", "false": "disable", "0": "disable"}


class PostgresStore:
    """A `MirrorStore` in one PostgreSQL database."""

    def __init__(self, url: str) -> None:
        """`url` begins with postgresql://. Parameters that only other drivers know are logged and left out."""
        self._url, self._connect_timeout = _read_url(url)
        self._connection: asyncpg.Connection | None = None
        self._response_s: dict[str, float] = {}  # time limits that have been doubled, by kind of work
        self._unfinished: asyncpg.Record | None = None  # server process and start time of the open transaction

    async def open(self, domain: Domain) -> bytes | None:
        await self.close()
        await self._connect()
        await self._end_unfinished()
        async with self._transaction("opening the tables", asyncpg.InsufficientPrivilegeError) as connection:
            if (encoding := await connection.fetchval("SHOW server_encoding")) not in _ENCODINGS:
                raise MirrorError(
                    f"the database has the encoding {encoding}, which cannot store every text; expected "
                    f"{' or '.join(_ENCODINGS)}. Mirror into a new database: "
                    "CREATE DATABASE votes ENCODING 'UTF8' LOCALE 'C' TEMPLATE template0"
                )
            # Only in a new database: replacing a view would wait for every report on it, and block all later ones.
            if await connection.fetchval("SELECT to_regclass($1) IS NULL", f"{SCHEMA}.mirror"):
                if await connection.fetchval("SELECT to_regnamespace($1) IS NULL", SCHEMA):
                    await connection.execute(f"CREATE SCHEMA {SCHEMA}")
                await connection.execute(_script("postgres.sql"))
                insert = "INSERT INTO mirror VALUES (true, $1, $2, $3)"
                await connection.execute(insert, VERSION, domain.chain_id, domain.genesis_hash)
            check_origin(await connection.fetchrow("SELECT version, chain_id, genesis_hash FROM mirror"), domain)
            for table, name, kind in LATER_COLUMNS:  # ask first: even an ALTER that changes nothing waits for reports
                query = "SELECT count(*) FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname = $2"
                if not await connection.fetchval(query, f"{SCHEMA}.{table}", name):
                    await connection.execute(f"ALTER TABLE {table} ADD COLUMN {name} {kind}")
            last: bytes | None = await connection.fetchval("SELECT header FROM blocks ORDER BY number DESC LIMIT 1")
        return last

    async def write(self, rows: Rows) -> None:
        async with self._transaction("writing blocks") as connection:
            # A pooler can switch to a standby that lacks the newest blocks, without ending this connection.
            last = await connection.fetchval("SELECT coalesce(max(number), 0) FROM blocks")
            if last < rows.height - len(rows.tables["blocks"]):
                raise StoreUnavailable(f"PostgreSQL has lost the blocks after block {last}, so they are copied again")
            steps = statements(rows)
            found = None
            try:
                with suppress(StopIteration):
                    while True:
                        step = steps.send(found)
                        found = None
                        if isinstance(step, Select):
                            found = await connection.fetch(step.sql, *step.parameters)
                        elif isinstance(step, Insert) and step.rows:
                            columns = COLUMNS[step.table]
                            await connection.copy_records_to_table(step.table, records=step.rows, columns=columns)
                        elif not isinstance(step, Insert) and step.rows:
                            await connection.executemany(step.sql, step.rows)
            except asyncpg.UniqueViolationError:
                raise concurrent_mirror_error(rows.height) from None

    async def add_publications(self, found: Sequence[Published]) -> None:
        insert = (
            "INSERT INTO publications SELECT $1::text, $2::bigint, $3::text, $4::bigint, $5::bigint, $6::numeric, "
            "$7::timestamptz WHERE EXISTS (SELECT 1 FROM blocks WHERE number = $2 AND hash = $8) ON CONFLICT DO NOTHING"
        )
        rows = [(*publication_row(one), one.named.block_hash) for one in found]
        async with self._transaction("writing publications") as connection:
            await connection.executemany(insert, rows)

    async def make_indexes(self) -> None:
        async with self._transaction("making indexes") as connection:
            for statement, name in re.findall(r"(CREATE INDEX IF NOT EXISTS (\w+) .*);", _script("indexes.sql")):
                # The statement locks the table even if the index exists.
                if await connection.fetchval("SELECT to_regclass($1) IS NULL", name):
                    await connection.execute(statement)

    async def close(self) -> None:
        """End the connection."""
        connection, self._connection = self._connection, None
        if connection is not None:
            with suppress(*_ERRORS):
                await asyncio.wait_for(connection.close(), CLOSE_S)

    async def _connect(self) -> None:
        try:
            timeout_s = float(self._connect_timeout or 0) or CONNECT_S
            self._connection = await asyncpg.connect(self._url, timeout=timeout_s, statement_cache_size=0)
        except TimeoutError:
            raise StoreUnavailable(f"PostgreSQL does not answer a new connection within {timeout_s:g} s") from None
        except (ConnectionResetError, BrokenPipeError) as error:
            raise StoreUnavailable(f"PostgreSQL: {describe(error)}") from None
        except (OSError, asyncpg.InvalidAuthorizationSpecificationError, asyncpg.InvalidCatalogNameError) as error:
            raise StoreNotFound(f"PostgreSQL: {describe(error)}") from None
        except ValueError as error:
            raise MirrorError(f"the database's URL is not valid: {error}") from None
        except _ERRORS as error:
            raise StoreUnavailable(f"PostgreSQL: {str(error) or type(error).__name__}") from None

    async def _end_unfinished(self) -> None:
        """End the transaction of a lost connection. It would keep its locks, and might even commit later."""
        if (unfinished := self._unfinished) is None:
            return
        end = (
            "SELECT backend_xid IS NOT NULL, pg_terminate_backend(pid) FROM pg_stat_activity "
            "WHERE pid = $1 AND xact_start = $2"
        )
        try:
            async with self._transaction("ending the transaction of a lost connection") as connection:
                has_written = await connection.fetchval(end, *unfinished)
        finally:
            self._unfinished = unfinished
        if has_written:
            raise StoreUnavailable(f"PostgreSQL's process {unfinished[0]} still holds the rows of a lost connection")

    @asynccontextmanager
    async def _transaction(self, work: str, *not_found: type[Exception]) -> AsyncIterator[asyncpg.Connection]:
        """Run the body in one transaction, within a time limit. After any failure, the store must be opened again.

        Raises StoreNotFound for the errors in `not_found`, and StoreUnavailable for all other errors of the database.
        """
        connection = self._connection
        limit_s = self._response_s.get(work, RESPONSE_S)
        if connection is None or connection.is_closed():
            raise StoreUnavailable("the connection to PostgreSQL has ended")
        begin = _BEGIN.format(idle_s=max(limit_s, IDLE_S_MIN))  # a transaction idles while the mirror counts
        if connection.get_server_version().major >= _JIT_SINCE_VERSION:
            begin += _NO_JIT
        try:
            async with asyncio.timeout(limit_s):
                await connection.execute(begin)
                self._unfinished = await connection.fetchrow("SELECT pg_backend_pid(), now()")
                yield connection
                await connection.execute("COMMIT")
        except BaseException as error:
            connection.terminate()  # a ROLLBACK might never be answered
            if isinstance(error, TimeoutError):
                self._response_s[work] = 2 * limit_s
                raise StoreUnavailable(f"PostgreSQL gave no answer within {limit_s:g} s while {work}") from None
            if isinstance(error, _ERRORS):
                kind = StoreNotFound if isinstance(error, not_found) else StoreUnavailable
                raise kind(f"PostgreSQL, while {work}: {str(error) or type(error).__name__}") from None
            raise
        self._unfinished = None
        self._response_s.pop(work, None)


def _read_url(url: str) -> tuple[str, str | None]:
    """Turn a URL as libpq, SQLAlchemy, JDBC or Prisma take it into one for asyncpg, and its `connect_timeout`."""
    address, _, query = url.partition("?")
    given = {"application_name": "psephos mirror"} | dict(parse_qsl(query))
    if (mode := given.pop("ssl", None)) is not None:
        given.setdefault("sslmode", mode)
    if "sslmode" in given:
        given["sslmode"] = _SSL_MODES.get(given["sslmode"].lower(), given["sslmode"])
    timeout = given.pop("connect_timeout", None)
    kept = {name: value for name, value in given.items() if name in _PARAMETERS.split()}
    if ignored := sorted(given.keys() - kept.keys()):
        log.warning("⚠ the mirror ignores these parameters of the database's URL: %s", ", ".join(ignored))
    return f"{address}?{urlencode(kept)}", timeout


def _script(name: str) -> str:
    return resources.files(__package__).joinpath(name).read_text(encoding="utf-8")
