"""`psephos init`: writes a folder for each process of a network, and starts nothing."""

import argparse
import os

from chain.errors import CommandError
from cluster.creation import create
from cluster.network import NetworkLayout, load
from node.rpc.dev_accounts import MNEMONIC
from psephos.helpers.newnetwork import (
    add_closed_options,
    add_local_options,
    add_network_options,
    read_accounts,
    read_alloc,
    read_evm_settings,
    read_new_network,
)
from serving.settings import load_genesis

EXAMPLES = ("psephos init --data-dir network --validators 4",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Writes keys, genesis and configuration for a new network. Each folder can be moved to its own host or "
        "container."
    )
    add_network_options(parser)
    add_local_options(parser)
    add_closed_options(parser)
    parser.add_argument("--dev", action="store_true", help="fund development accounts; create elections on demand")
    parser.add_argument(
        "--containers",
        action="store_true",
        help="each process has its own host, named like the process, and listens on all interfaces",
    )
    parser.add_argument("--if-missing", action="store_true", help="do not fail if the network already exists")
    parser.add_argument("--observer", action="store_true", help="add a node that follows the chain and signs nothing")


def run(options: argparse.Namespace) -> int:
    """Write a network's folders and start nothing."""
    options.evm = options.evm or (options.containers and _is_evm_wanted())
    existing = load(options.data_dir)
    if existing is None:
        network = read_new_network(options, dev=options.dev, containers=options.containers, observer=options.observer)
        for process in write_network(options, network, keys=True):
            print(f"  {process.name:<12} {process.url}  {process.address}".rstrip())
    elif options.if_missing:
        print(f"{options.data_dir} holds chain {existing.chain_id} already")
        if options.evm and load_genesis(options.data_dir / "genesis.json").evm is None:
            print("warning: it was made without the EVM, and that cannot change. For contracts, make a new network;")
            print("under compose, `docker compose down -v` deletes this one with all its records")
    else:
        raise CommandError(f"{options.data_dir} already holds a network: choose another --data-dir")
    if options.containers:
        _show_addresses()
    return 0


def _is_evm_wanted() -> bool:
    """Whether PSEPHOS_EVM asks for --evm, since a compose file cannot leave out an option. Raises CommandError."""
    value = os.environ.get("PSEPHOS_EVM", "")
    if value.lower() not in ("", "0", "false", "1", "true"):
        raise CommandError(f"PSEPHOS_EVM={value}: expected 1 or 0")
    return value.lower() in ("1", "true")


def write_network(options: argparse.Namespace, network: NetworkLayout, *, keys: bool) -> NetworkLayout:
    """Write a new network into --data-dir with `create`, and print its chain id and genesis hash."""
    accounts, evm = read_accounts(options), read_evm_settings(options)
    alloc = read_alloc(options, has_evm=evm is not None)
    network = create(options.data_dir, network, keys=keys, accounts=accounts, evm=evm, alloc=alloc)
    print(f"{options.data_dir}: chain {network.chain_id}, genesis {network.genesis_hash}")
    return network


def _show_addresses() -> None:
    """Print the URLs to open after `docker compose up`. Compose passes the published ports in environment variables."""
    gateway, rpc = os.environ.get("PSEPHOS_PUBLISHED_GATEWAY"), os.environ.get("PSEPHOS_PUBLISHED_RPC", "").split()
    if gateway:
        print("\nOnce `docker compose ps` says healthy:")
        print(f"  votes and anchors   http://127.0.0.1:{gateway}  (page: /docs)")
        print(f"  JSON-RPC            {'  '.join(f'http://127.0.0.1:{port}' for port in rpc)}")
        print(f"  genesis             http://127.0.0.1:{gateway}/genesis.json")
        print(f'  funded accounts     from the public mnemonic "{MNEMONIC}"')
        print("  state               psephos status --compose")
        print("  logs                docker compose logs --follow gateway validator-1\n")
