"""`psephos mirror`: keeps a copy of the verified chain in SQL tables."""

import argparse
import re
from pathlib import Path

import uvloop

from chain.election.definition import InvalidDefinition
from chain.errors import CommandError, as_command_error
from connectors.metrics import MIRRORED, serve_metric
from connectors.mirror.mirror import HEAD, Mirror
from connectors.mirror.publications import PublicationReader
from connectors.mirror.sqlite import SqliteStore
from connectors.mirror.store import MirrorError, MirrorStore, StoreUnavailable
from psephos.helpers.follow import add_source_options, open_source
from psephos.helpers.gatewayclient import api_key_in
from serving.disk.keyfiles import read_private
from serving.process.logs import configure
from serving.process.stopping import run_until_stopped

# Services name their driver in a URL (postgresql+asyncpg://, jdbc:postgresql://). The mirror has its own.
_SQLITE = re.compile(r"sqlite(?:\+\w+)?:///([^?]+)(?:\?.*)?")
_POSTGRES = re.compile(r"(?:jdbc:)?postgres(?:ql)?(?:\+\w+)?://(.*)")
EXAMPLES = ("psephos mirror sqlite:///chain.db --until head",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Follows the network, checks every block, and writes blocks, transactions, elections, ballots and anchors into "
        "a database, without duplicates. The command runs in the foreground. After an interruption, it resumes where "
        "it stopped. docs/guides/sql.md lists the tables."
    )
    parser.add_argument("database", metavar="URL", help="sqlite:///FILE, or postgresql://USER:PASSWORD@HOST/DATABASE")
    add_source_options(parser)
    parser.add_argument(
        "--until", type=height, metavar="HEIGHT", help="stop after this block; `head` means the current newest block"
    )
    parser.add_argument(
        "--gateway", metavar="URL", help="a gateway that serves publications (docs/guides/publishing.md)"
    )
    parser.add_argument("--api-key-file", type=Path, metavar="F", help="file with an API key that has 'read' scope")
    parser.add_argument("--metrics", metavar="HOST:PORT", help="serve GET /metrics at this address")
    parser.add_argument("--log-format", choices=("text", "json"), default="text", help="default: text")


def run(options: argparse.Namespace) -> int:
    """Copy the chain into the database, until the height given by --until is reached or a signal arrives."""
    configure("mirror", "INFO", options.log_format)
    store = open_store(options.database)
    source = open_source(options)
    publications = None
    if options.gateway is not None:
        file = options.api_key_file
        api_key = None if file is None else api_key_in(file, read_private(file, "the API key"))
        publications = PublicationReader(options.gateway, source.domain, api_key)
    with as_command_error(MirrorError, StoreUnavailable, InvalidDefinition, prefix="the mirror stopped: "):
        mirror = Mirror(source, store, until=options.until, publications=publications)
        uvloop.run(run_until_stopped(_serve(mirror, options.metrics)))
    return 0


async def _serve(mirror: Mirror, metrics: str | None) -> None:
    async with serve_metric(metrics, "mirror", MIRRORED, lambda: mirror.newest_s, mirror.sees_fork):
        await mirror.run()


def height(text: str) -> int:
    """Parse the height that `--until` names. Raises ValueError."""
    return HEAD if text == "head" else int(text)


def open_store(url: str) -> MirrorStore:
    """The store for the database at `url`, not opened yet. Raises CommandError."""
    if found := _SQLITE.fullmatch(url):
        return SqliteStore(Path(found[1]))
    if found := _POSTGRES.fullmatch(url):
        try:
            from connectors.mirror.postgres import PostgresStore
        except ImportError:
            raise CommandError("PostgreSQL needs asyncpg: pip install asyncpg") from None
        return PostgresStore(f"postgresql://{found[1]}")
    shown = re.sub(r"//.*@", "//…@", url).partition("?")[0]  # without a password
    raise CommandError(f"{shown!r} names no database: expected sqlite:///FILE or postgresql://…")
