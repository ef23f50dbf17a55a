"""`psephos up`: makes a network on first use, starts it, and watches it."""

import argparse
from collections.abc import Iterable
from dataclasses import asdict, replace

from chain.errors import CommandError, as_command_error
from cluster.console import make_console
from cluster.creation import check_formats, create, reconfigure
from cluster.lan import close_gateway, open_gateway
from cluster.network import COMMANDS, NODES, NetworkLayout, Ports, Process, load_before_creating
from cluster.ports import port_is_free, reserved_ports
from cluster.processes import ProcessTable, environment, stop_all
from cluster.supervisor import DONE, Supervisor, sole_supervisor
from cluster.terminal import own_foreground
from psephos.helpers.newnetwork import (
    add_local_options,
    add_network_options,
    read_alloc,
    read_evm_settings,
    read_interval_ms,
    read_new_network,
    read_ports,
    with_block_time,
)
from serving.settings import ConfigError, load_genesis

EXAMPLES = ("psephos up", "psephos up --validators 4 --evm --detach")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Starts validators, a bootnode and a gateway on this machine, and watches them until Ctrl-C. The first run "
        "creates a development network in --data-dir; later runs resume it. 0 for a port takes a free one."
    )
    add_network_options(parser)
    add_local_options(parser)
    parser.add_argument("--lan", action="store_true", help="let other devices on the LAN open the gateway's web pages")
    parser.add_argument(
        "--detach",
        action="store_true",
        help="return 0 once the network is ready, or 1 with the reason; `psephos down` stops it",
    )
    parser.add_argument(
        "--ready-timeout-s", type=float, default=60.0, metavar="S", help="how long to wait for readiness (default: 60)"
    )


def run(options: argparse.Namespace) -> int:
    """Make the network on first use, start it, and watch it until Ctrl-C."""
    table = ProcessTable(options.data_dir)
    network = load_before_creating(options.data_dir)
    ports = asdict(read_ports(options, network.ports if network else Ports()))
    if all(ports.values()):
        return _run(options, table, network)
    with reserved_ports(avoid=ports.values()) as free:
        chosen = asdict(network.ports if network and _can_keep_ports(network, table) else free)
        vars(options).update({f"{name}_port": port or chosen[name] for name, port in ports.items()})
        return _run(options, table, network)


def _can_keep_ports(network: NetworkLayout, table: ProcessTable) -> bool:
    return all(table.alive(one.name) or port_is_free(one.bind, port) for one in network for port in one.ports)


def _run(options: argparse.Namespace, table: ProcessTable, network: NetworkLayout | None) -> int:
    console = make_console()
    is_new = network is None
    if network is None:
        evm = read_evm_settings(options)
        alloc = read_alloc(options, has_evm=evm is not None)
        with console.status("making keys, genesis and configuration …"):
            network = create(table.data_dir, read_new_network(options, dev=True), evm=evm, alloc=alloc)
        made = f"new network in {table.data_dir}: chain {network.chain_id}, genesis {network.genesis_hash}"
        console.print(DONE, made, soft_wrap=True)
    elif strange := [process for process in network if process.host != process.bind]:
        raise CommandError(
            f"{strange[0].name} belongs on another host: run it there with `psephos "
            f"{COMMANDS[strange[0].kind]} --config …`"
        )
    else:
        table.check_owner(network)
        check_formats(table.data_dir, network)
    with sole_supervisor(table):  # before any option stops a process, which may be another supervisor's
        if not is_new:
            network = _apply_options(options, network, table)
            console.print(f"resuming the network in {table.data_dir}: chain {network.chain_id}", soft_wrap=True)
        key, has_changed = _set_lan_access(network, table, wanted=options.lan)
        with own_foreground():
            supervisor = Supervisor(
                network,
                table,
                console,
                ready_timeout_s=options.ready_timeout_s,
                admin_key=key,
                has_closed_lan=has_changed and not options.lan,
            )
            return supervisor.run(detach=options.detach)


def _check_may_restart(table: ProcessTable, processes: Iterable[Process]) -> None:
    if others := [process.name for process in processes if not table.may_stop(process.name)]:
        raise CommandError(
            f"these options need a restart of {', '.join(others)}, which this test has not started: "
            f"run {table.command_line('down')} first, or use another folder"
        )


def _set_lan_access(network: NetworkLayout, table: ProcessTable, *, wanted: bool) -> tuple[str, bool]:
    """Set whether other machines can reach the gateway.

    Returns the API key if they can, else an empty string; and whether the gateway's settings have changed.
    """
    gateway = network.gateway
    if gateway is None:
        if wanted:
            raise CommandError("--lan needs a gateway, but this network has none")
        return "", False
    folder = table.folder(gateway)
    if wanted or environment(folder):
        _check_may_restart(table, [gateway])
    key, changed = open_gateway(folder, gateway) if wanted else ("", close_gateway(folder))
    if changed:
        table.stop([gateway.name])  # a running gateway still has its old settings
    return key, changed


def _check_genesis(options: argparse.Namespace, table: ProcessTable) -> None:
    """Raise CommandError if --evm, --evm-gas or --alloc ask for something that the network's genesis lacks."""
    evm = read_evm_settings(options)
    if evm is None and options.alloc is None:
        return
    with as_command_error(ConfigError):
        genesis = load_genesis(table.data_dir / "genesis.json")
    alloc = read_alloc(options, has_evm=True)
    if evm is not None and genesis.evm is None:
        made = "without --evm"
        purpose = "to run Solidity contracts"
    elif genesis.evm is not None and options.evm_gas not in (None, genesis.evm.gas):
        made = f"with --evm-gas {genesis.evm.gas}"
        purpose = f"to have {options.evm_gas}"
    elif not (alloc.balances.items() <= genesis.alloc.items() and alloc.contents.items() <= genesis.contents.items()):
        made = f"without some accounts of {options.alloc}"
        purpose = "to have them"
    else:
        return
    raise CommandError(
        f"the network in {table.data_dir} was made {made}, and its genesis cannot change: "
        f"{purpose}, create a new network in another --data-dir"
    )


def _apply_options(options: argparse.Namespace, network: NetworkLayout, table: ProcessTable) -> NetworkLayout:
    """Apply the requested ports and pace of blocks to an existing network.

    Raises CommandError if the options ask for any other change.
    """
    validators = len(network.of_kind("validator"))
    gateways = len(network.of_kind("gateway"))
    for name, wanted, count in (
        ("validators", options.validators, validators),
        ("gateways", options.gateways, gateways),
    ):
        if wanted not in (None, count):
            raise CommandError(
                f"{table.data_dir} holds a network of {count} {name}, not {wanted}: "
                "use another --data-dir for another network"
            )
    if options.observer and not network.of_kind("observer"):
        raise CommandError(
            f"{table.data_dir} holds a network that was made without --observer: "
            "use another --data-dir for another network"
        )
    if options.chain_id is not None and options.chain_id != network.chain_id:
        raise CommandError(
            f"{table.data_dir} holds chain {network.chain_id}, not {options.chain_id}: "
            "use another --data-dir for another network"
        )
    _check_genesis(options, table)
    ports = read_ports(options, network.ports)
    ports.check(len(network.of_kind(*NODES)) + max(gateways - 1, 0))
    changed = replace(
        network if ports == network.ports else network.with_ports(ports),
        block_interval_ms=read_interval_ms(options, network.block_interval_ms),
    )
    changed = with_block_time(options, changed)
    if changed != network:
        _check_may_restart(table, network)
        stop_all(table, network)  # running processes still have the old configuration
        reconfigure(table.data_dir, network, changed)
    return changed
