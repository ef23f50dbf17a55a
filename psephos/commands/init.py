"""`psephos init`: writes a folder for each process of a network, and starts nothing."""

import argparse
import os
from pathlib import Path

from chain.errors import CommandError
from cluster.configs import secrets_folder
from cluster.creation import create, hide_client_key
from cluster.network import FILE, NetworkLayout, load_before_creating, require
from node.rpc.methods.common.dev_accounts import MNEMONIC
from psephos.helpers.newnetwork import (
    add_closed_options,
    add_local_options,
    add_network_options,
    read_accounts,
    read_alloc,
    read_evm_settings,
    read_new_network,
)
from serving.settings import LOST_VOLUME, load_genesis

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


def run(options: argparse.Namespace) -> int:
    """Write a network's folders and start nothing."""
    options.evm = options.evm or (options.containers and _is_evm_wanted())
    if options.containers:
        _check_list_is_not_lost(options.data_dir)
    existing = load_before_creating(options.data_dir)
    if existing is None:
        network = read_new_network(options, dev=options.dev, containers=options.containers)
        for process in write_network(options, network, keys=True):
            print(f"  {process.name:<12} {process.url}  {process.address}".rstrip())
    elif options.if_missing:
        _check_size(options, existing)
        print(f"{options.data_dir} holds chain {existing.chain_id} already")
        if options.evm and load_genesis(options.data_dir / "genesis.json").evm is None:
            print("warning: it was made without the EVM, and that cannot change. For contracts, make a new network;")
            print("under compose, set another COMPOSE_PROJECT_NAME")
        for folder in _lost_folders(options.data_dir, existing) if existing.containers else ():
            print(f"warning: {folder} is empty, so its process cannot start. {LOST_VOLUME}")
    else:
        raise CommandError(f"{options.data_dir} already holds a network: choose another --data-dir")
    if options.containers:
        hide_client_key(options.data_dir, require(options.data_dir))
        _show_addresses()
    return 0


def _check_list_is_not_lost(data_dir: Path) -> None:
    """Raise CommandError if the processes' volumes hold a network, but the one with its list of processes is new."""
    if not any(data_dir.glob(f"{FILE}*")) and any(data_dir.glob("*/genesis.json")):
        raise CommandError(f"{data_dir / FILE} is missing, although the processes have data. {LOST_VOLUME}")


def _check_size(options: argparse.Namespace, existing: NetworkLayout) -> None:
    """Raise CommandError if the options ask for another number of validators or gateways than the network has."""
    has = len(existing.of_kind("validator")), len(existing.of_kind("gateway"))
    wanted = options.validators or has[0], options.gateways or has[1]
    if wanted == has:
        return
    advice = "Choose another --data-dir"
    if existing.containers:
        advice = (
            "Under compose, start it with the files that made it (deploy/compose/four.yml is for 4 and 2), or set "
            "another COMPOSE_PROJECT_NAME for another network"
        )
    raise CommandError(
        f"the network in {options.data_dir} has {_size(*has)}, but {_size(*wanted)} were asked for. {advice}"
    )


def _size(validators: int, gateways: int) -> str:
    return f"{validators} validator{'s' * (validators != 1)} and {gateways} gateway{'s' * (gateways != 1)}"


def _lost_folders(data_dir: Path, network: NetworkLayout) -> list[Path]:
    """The network's folders that are empty, as a volume is that Docker has made anew."""
    folders = [data_dir / process.name for process in network]
    folders += [data_dir / one.name / secrets_folder(network, one) for one in network.of_kind("gateway")]
    return [folder for folder in map(Path.resolve, folders) if folder.is_dir() and not any(folder.iterdir())]


def _is_evm_wanted() -> bool:
    """Whether PSEPHOS_EVM asks for --evm, since a compose file cannot leave out an option. Raises CommandError."""
    value = os.environ.get("PSEPHOS_EVM", "")
    if value.lower() not in ("", "0", "false", "1", "true"):
        raise CommandError(f"PSEPHOS_EVM={value}: expected 1 or 0")
    return value.lower() in ("1", "true")


def write_network(options: argparse.Namespace, network: NetworkLayout, *, keys: bool) -> NetworkLayout:
    """Write a new network into --data-dir with `create`, and print its chain id and genesis hash."""
    accounts = read_accounts(options)
    evm = read_evm_settings(options)
    alloc = read_alloc(options, has_evm=evm is not None)
    network = create(options.data_dir, network, keys=keys, accounts=accounts, evm=evm, alloc=alloc)
    print(f"{options.data_dir}: chain {network.chain_id}, genesis {network.genesis_hash}")
    return network


def _show_addresses() -> None:
    """Print the URLs to open after `docker compose up`. Compose passes the published ports in environment variables."""
    gateways = [f"http://127.0.0.1:{port}" for port in os.environ.get("PSEPHOS_PUBLISHED_GATEWAY", "").split()]
    nodes = [f"http://127.0.0.1:{port}" for port in os.environ.get("PSEPHOS_PUBLISHED_RPC", "").split()]
    if gateways:
        print("\nOnce the gateway logs that it is ready:")
        print(f"  front page          {gateways[0]}/")
        print(f"  votes and anchors   {'  '.join(gateways)}  (reference: /docs)")
        print(f"  JSON-RPC            {'  '.join(nodes)}")
        print(f"  genesis             {gateways[0]}/genesis.json")
        print(f'  funded accounts     from the public mnemonic "{MNEMONIC}"')
        print("  state               docker compose run --rm tools status")
        print("  logs                docker compose logs --follow gateway validator-1\n")
