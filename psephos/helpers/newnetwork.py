"""The options that describe a new network, and functions that check their values."""

import argparse
import json
from dataclasses import asdict, replace
from pathlib import Path

from chain.address import parse_address
from chain.errors import CommandError, as_command_error
from chain.evm.settings import CONTRACT_GAS, CONTRACT_GAS_RANGE, EvmSettings
from chain.genesis import CHAIN_ID_MAX, Alloc, parse_alloc
from cluster.network import VALIDATORS_MAX, NetworkLayout, Ports, local_network
from psephos.helpers.options import add_data_dir
from serving.settings import BLOCK_TIME_S_MAX

DEFAULT_CHAIN_ID = 7770
DEFAULT_VALIDATORS = 3
DEFAULT_INTERVAL_MS = 100


def add_network_options(parser: argparse.ArgumentParser) -> None:
    """Add --data-dir, --chain-id, --block-interval-ms and --evm. An existing network keeps the values not given."""
    add_data_dir(parser)
    parser.add_argument("--chain-id", type=int, metavar="N", help=f"EIP-155 chain id (default: {DEFAULT_CHAIN_ID})")
    parser.add_argument(
        "--block-interval-ms",
        type=int,
        metavar="MS",
        help="the pause after a full block; after a smaller one, it is shorter or none (default: 100)",
    )
    parser.add_argument(
        "--block-time",
        type=float,
        metavar="SECONDS",
        help="make blocks at this fixed period, so that transactions wait (default: 0, as soon as there is work)",
    )
    parser.add_argument(
        "--evm",
        action="store_true",
        help="enable Solidity contracts (docs/guides/contracts.md); cannot be changed later",
    )
    parser.add_argument(
        "--evm-gas", type=int, metavar="N", help=f"--evm, with N gas for contracts in a block (default: {CONTRACT_GAS})"
    )
    parser.add_argument(
        "--alloc", type=Path, metavar="F", help="balances, code and storage for genesis: JSON, like geth's alloc"
    )


def add_local_options(parser: argparse.ArgumentParser) -> None:
    """Add --validators, --gateways, --observer and the port options, for a network on one machine.

    An existing network keeps its value for any omitted option.
    """
    parser.add_argument(
        "--validators",
        type=int,
        metavar="N",
        help=f"how many validators, 1 to {VALIDATORS_MAX}; each takes about 120 MiB of memory (default: 3)",
    )
    parser.add_argument(
        "--gateways", type=int, metavar="N", help="how many gateways; the others follow the JSON-RPC ports (default: 1)"
    )
    parser.add_argument("--observer", action="store_true", help="add a node that follows the chain and signs nothing")
    for name, of in (
        ("gateway", "the gateway's port"),
        ("rpc", "the first validator's JSON-RPC port"),
        ("p2p", "the first validator's p2p port"),
        ("bootnode", "the bootnode's port"),
    ):
        known = getattr(Ports(), name)
        parser.add_argument(f"--{name}-port", type=int, metavar="PORT", help=f"{of} (default: {known})")


def add_closed_options(parser: argparse.ArgumentParser) -> None:
    """Add --closed, --account and --deployer."""
    parser.add_argument(
        "--closed",
        action="store_true",
        help="accept transactions only from validators, gateways and the accounts given with --account",
    )
    parser.add_argument(
        "--account",
        action="append",
        metavar="ADDRESS",
        default=[],
        help="with --closed: also allow this account to send transactions",
    )
    parser.add_argument(
        "--deployer",
        action="append",
        metavar="ADDRESS",
        default=[],
        help="with --evm: the only accounts that may create contracts",
    )


def read_ports(options: argparse.Namespace, known: Ports) -> Ports:
    """The ports given in the options; missing ones are taken from `known`."""
    given = {name: getattr(options, f"{name}_port") for name in asdict(known)}
    return replace(known, **{name: port for name, port in given.items() if port is not None})


def read_interval_ms(options: argparse.Namespace, known: int = DEFAULT_INTERVAL_MS) -> int:
    """The value of --block-interval-ms, or `known` if it is not given. Raises CommandError."""
    value: int = known if options.block_interval_ms is None else options.block_interval_ms
    if value < 1:
        raise CommandError(f"--block-interval-ms {value}: must be at least 1")
    return value


def with_block_time(options: argparse.Namespace, network: NetworkLayout) -> NetworkLayout:
    """The network with the value of --block-time, if that is given. Raises CommandError."""
    value: float = network.block_time_s if options.block_time is None else options.block_time
    if not 0 <= value <= BLOCK_TIME_S_MAX:
        raise CommandError(f"--block-time {value:g}: expected seconds from 0 to {BLOCK_TIME_S_MAX}")
    if value and options.block_interval_ms is not None:
        raise CommandError(f"--block-interval-ms has no effect with a block time of {value:g} s: use --block-time 0")
    return replace(network, block_time_s=value)


def read_chain_id(options: argparse.Namespace) -> int:
    """The value of --chain-id, or its default. Raises CommandError."""
    value: int = DEFAULT_CHAIN_ID if options.chain_id is None else options.chain_id
    if not 1 <= value <= CHAIN_ID_MAX:
        raise CommandError(f"--chain-id {value}: must be from 1 to {CHAIN_ID_MAX}")
    return value


def read_accounts(options: argparse.Namespace) -> tuple[bytes, ...] | None:
    """Return the extra accounts that may send transactions on a closed network, or None if the network is open.

    Raises CommandError.
    """
    with as_command_error(ValueError, prefix="--account: "):
        accounts = {parse_address(text) for text in options.account}
    if options.account and not options.closed:
        raise CommandError("--account applies only to a closed network: give --closed as well")
    return tuple(sorted(accounts)) if options.closed else None


def read_evm_settings(options: argparse.Namespace) -> EvmSettings | None:
    """The EVM settings of the new network; None without --evm. Raises CommandError."""
    with as_command_error(ValueError, prefix="--deployer: "):
        deployers = tuple(sorted({parse_address(text) for text in getattr(options, "deployer", ())}))
    if not options.evm and options.evm_gas is None:
        if deployers:
            raise CommandError("--deployer applies only to a network with Solidity contracts: give --evm as well")
        return None
    gas: int = CONTRACT_GAS if options.evm_gas is None else options.evm_gas
    low, high = CONTRACT_GAS_RANGE
    if not low <= gas <= high:
        raise CommandError(f"--evm-gas {gas}: must be from {low} to {high}")
    return EvmSettings(gas, deployers or None)


def read_alloc(options: argparse.Namespace, *, has_evm: bool) -> Alloc:
    """The accounts in the file of --alloc: geth's `alloc` object, or a genesis that has one. Raises CommandError."""
    if options.alloc is None:
        return Alloc({}, {})
    with as_command_error(OSError, ValueError, prefix=f"--alloc {options.alloc}: "):
        document = json.loads(options.alloc.read_bytes())
        accounts = document.get("alloc", document) if isinstance(document, dict) else document
        for account in accounts.values() if isinstance(accounts, dict) else ():
            if isinstance(account, dict):  # Besu's files may have the first two of these fields, and geth's the last
                for name in ("privateKey", "comment", "secretKey"):
                    account.pop(name, None)
        return parse_alloc(accounts, has_evm=has_evm)


def read_new_network(options: argparse.Namespace, *, dev: bool, containers: bool = False) -> NetworkLayout:
    """Build the `NetworkLayout` for a new local network from the options. Raises CommandError."""
    network = local_network(
        DEFAULT_VALIDATORS if options.validators is None else options.validators,
        read_ports(options, Ports()),
        chain_id=read_chain_id(options),
        dev=dev,
        block_interval_ms=read_interval_ms(options),
        containers=containers,
        observer=options.observer,
        gateways=1 if options.gateways is None else options.gateways,
    )
    return with_block_time(options, network)
