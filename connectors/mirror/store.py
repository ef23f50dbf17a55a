"""The interface through which a mirror finds its last stored block and writes new rows in one transaction."""

from collections.abc import Sequence
from typing import Protocol

from chain.domain import Domain
from connectors.mirror.rows import Rows
from light.checking.publication import Published

VERSION = 3  # version of the tables; a change needs a new database
# The same tables. Releases 1.1.0 to 1.4.0 wrote this number once the validators had decided on later rules.
VERSION_WITH_LATER_RULES = 4
# Columns that came after release 1.0.0: table, name and type. A mirror adds those that its database lacks.
LATER_COLUMNS = (
    ("elections", "rules_version", "integer NOT NULL DEFAULT 1"),
    ("questions", "majority_to_win", "text"),
    ("questions", "none_of_the_above", "integer"),
    ("questions", "unfilled", "integer"),
    ("questions", "note", "text"),
    ("options", "ratio", "text"),
)


class MirrorError(RuntimeError):
    """The mirror cannot use the database, or must not write to it. The message says what to do."""


class StoreUnavailable(RuntimeError):
    """The database cannot be written now: it is unreachable, silent, locked, read-only or out of space."""


class StoreNotFound(StoreUnavailable):
    """No database lets the mirror in at this URL. If that has never worked, the URL is probably wrong."""


class MirrorStore(Protocol):
    """The mirror's tables in one database. The mirror resumes from the highest row of `blocks`."""

    async def open(self, domain: Domain) -> bytes | None:
        """Create missing tables. Returns the encoded header of the last mirrored block.

        May be called again after StoreUnavailable. Raises MirrorError or StoreUnavailable.
        """

    async def write(self, rows: Rows) -> None:
        """Add the rows of some blocks in one database transaction. Raises MirrorError or StoreUnavailable."""

    async def add_publications(self, found: Sequence[Published]) -> None:
        """Add each new publication whose block (height and hash) is in `blocks`. Raises StoreUnavailable."""

    async def make_indexes(self) -> None:
        """Create the indexes for queries. Raises StoreUnavailable.

        Call this after catch-up, because indexes make loading four times slower.
        """

    async def close(self) -> None: ...


def check_origin(found: tuple[int, int, bytes], domain: Domain) -> None:
    """Raise MirrorError unless the database's version, chain id and genesis hash (`found`) match this mirror."""
    version, *network = found
    if version not in (VERSION, VERSION_WITH_LATER_RULES):
        raise MirrorError(
            f"the tables have version {version}, but this program needs {VERSION}: mirror into a new database"
        )
    if network != [domain.chain_id, domain.genesis_hash]:
        raise MirrorError("this database mirrors another network: use another database")


def concurrent_mirror_error(height: int) -> MirrorError:
    """Return the error to raise when another mirror has already written the block at `height`."""
    return MirrorError(f"another mirror writes to this database: block {height} is there already")
