"""A database for mirror tests: the mirror writes to it, and the test queries it."""

import sqlite3
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import asyncpg


@dataclass(frozen=True)
class Database:
    """An empty database for a mirror; `rows` reads its contents."""

    url: str

    async def rows(self, query: str) -> list[tuple[Any, ...]]:
        """The result rows of a query."""
        if self.url.startswith("sqlite:///"):
            with closing(sqlite3.connect(self.url.removeprefix("sqlite:///"), isolation_level=None)) as file:
                return file.execute(query).fetchall()
        connection = await asyncpg.connect(self.url, server_settings={"search_path": "psephos"})
        try:
            return [tuple(row) for row in await connection.fetch(query)]
        finally:
            await connection.close()
