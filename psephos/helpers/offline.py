"""Opens the database of a stopped node for reading, given the folder of the node or of its network."""

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from chain.domain import Domain
from chain.errors import CommandError, LedgerError, PeerError, as_command_error
from chain.genesis import Genesis, domain_of
from chain.override import Override, OverrideError
from cluster.network import NODES, load, require
from light.following.overrides import read_overrides
from node.config import NodeConfig, load_config
from node.storage.leveldb import DatabaseError, LevelDB
from node.storage.restoring import finish_restore
from node.storage.store import Store
from serving.settings import ConfigError, load_genesis


@dataclass(frozen=True, slots=True)
class StoppedNode:
    """A stopped node: its name, its network's genesis and domain, and its database."""

    name: str
    genesis: Genesis
    domain: Domain
    overrides: tuple[Override, ...]
    database: LevelDB
    store: Store


def node_config(data_dir: Path, name: str | None) -> NodeConfig:
    """Load a node's configuration. Raises CommandError.

    `data_dir` is the folder of either a node or a network. In a network's folder, `name` selects the node. The default
    is the first node.
    """
    folder = data_dir
    if not (data_dir / "node.toml").is_file():
        network = require(data_dir) if data_dir == Path("data") else load(data_dir)  # compose has no ./data
        if network is None:
            raise CommandError(f"{data_dir} is neither a network's folder nor a node's folder: it has no node.toml")
        nodes = network.of_kind(*NODES)
        chosen = network.named(name) if name else nodes[0]
        if chosen not in nodes:
            raise CommandError(f"{chosen.name} stores no chain: choose one of {', '.join(node.name for node in nodes)}")
        folder = data_dir / chosen.name
    elif name is not None:
        raise CommandError(f"{data_dir} is one node's folder: omit {name!r}")
    return load_config(folder / "node.toml")


@contextlib.contextmanager
def open_stopped_node(data_dir: Path, name: str | None) -> Iterator[StoppedNode]:
    """Open a stopped node's database, as a context manager. Raises CommandError if it is missing or unusable."""
    config = node_config(data_dir, name)
    if not config.data.exists():  # a restore may have been killed between its two last steps
        finish_restore(config.data)
    if not (config.data / "CURRENT").is_file():  # checked first, since opening a missing database would create it
        raise CommandError(f"there is no database {config.data}: has {config.name} ever run?")
    # Opening the database creates files in its folder. The node cannot open files that belong to another user.
    if (owner := config.data.stat().st_uid) != os.geteuid():
        raise CommandError(
            f"{config.data} belongs to user {owner}, and this command creates files there: run this as that user"
        )
    with as_command_error(ConfigError, DatabaseError, OverrideError, prefix=f"{config.name}: "):
        genesis = load_genesis(config.genesis)
        overrides = read_overrides(config.override) if config.override else ()
        database = LevelDB(config.data)
    try:
        store = Store(database)
        domain = domain_of(genesis)
        found = store.genesis_hash()
        expected = domain.genesis_hash
        if found != expected:
            stored = "no genesis block" if found is None else f"the genesis block 0x{found.hex()}"
            raise CommandError(f"{config.data} has {stored}, but {config.genesis} defines block 0x{expected.hex()}")
        yield StoppedNode(config.name, genesis, domain, overrides, database, store)
    except (LedgerError, PeerError) as error:
        raise CommandError(f"{config.name}: its chain cannot be read: {error}") from None
    except DatabaseError as error:
        raise CommandError(f"{config.name}: {error}") from None
    finally:
        database.close()
