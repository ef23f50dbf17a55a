"""Options shared by the commands that read a network as a light client: its genesis, and the nodes to query."""

import argparse
from pathlib import Path

from chain.errors import CommandError
from chain.genesis import domain_of
from cluster.network import NODES, require
from light.following.overrides import load_overrides
from light.following.pool import ValidatorNode
from light.source import Source
from psephos.helpers.options import add_data_dir
from serving.settings import ConfigError, load_genesis
from serving.text.urls import without_password


def add_source_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `open_source` reads: --data-dir, --rpc, --genesis and --override."""
    add_data_dir(parser)
    parser.add_argument(
        "--rpc",
        action="append",
        default=[],
        metavar="URL",
        help="a node to query; may be repeated (default: all nodes in --data-dir)",
    )
    parser.add_argument("--genesis", type=Path, metavar="F", help="the genesis file (default: the one in --data-dir)")
    parser.add_argument(
        "--override", type=Path, action="append", default=[], metavar="F", help="a trusted validator override file"
    )


def open_source(options: argparse.Namespace) -> Source:
    """Create a light client for the network that the options name, without starting it. Raises OperatorError."""
    if options.rpc:
        nodes = [ValidatorNode(without_password(url), url, "") for url in options.rpc]
    else:
        network = require(options.data_dir)
        nodes = [ValidatorNode(process.name, process.url, "") for process in network.of_kind(*NODES)]
    try:
        genesis = load_genesis(options.genesis or options.data_dir / "genesis.json")
    except ConfigError as error:
        advice = "" if options.genesis else ": give the network's genesis with --genesis"
        raise CommandError(f"{error}{advice}") from None
    return Source(genesis, nodes, load_overrides(options.override, domain_of(genesis).genesis_hash))


def source_words(options: argparse.Namespace) -> list[str]:
    """The options of `add_source_options` as a command line that works in any folder."""
    paths = [("data-dir", options.data_dir), ("genesis", options.genesis), *(("override", o) for o in options.override)]
    return [f"--{name}={path.absolute()}" for name, path in paths if path] + [f"--rpc={url}" for url in options.rpc]
