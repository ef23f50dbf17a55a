"""`psephos genesis`: makes a network from addresses whose keys were made elsewhere."""

import argparse
import re
from typing import Any

from chain.address import parse_address
from chain.errors import CommandError, as_command_error
from cluster.network import ANYWHERE, NetworkLayout, Ports, Process, ProcessKind, load
from psephos.commands.init import write_network
from psephos.helpers.newnetwork import (
    add_closed_options,
    add_network_options,
    read_chain_id,
    read_interval_ms,
    with_block_time,
)

EXAMPLES = ('psephos genesis --validator "$A@host-1" --validator "$B@host-2" --gateway "$C@host-3" --bootnode host-1',)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Writes one folder per process, without keys. Copy the contents of each folder to the process's host, into "
        "the folder where `psephos keys new` made its key. Copy a validator's sign guard only once: a second copy "
        "would erase the record of what the validator has signed in the meantime."
    )
    add_network_options(parser)
    add_closed_options(parser)
    member: dict[str, Any] = {"action": "append", "metavar": "ADDRESS@HOST", "default": []}
    parser.add_argument("--validator", required=True, help="a validator; may be repeated", **member)
    parser.add_argument("--gateway", help="a gateway; may be repeated", **member)
    parser.add_argument("--bootnode", action="append", metavar="HOST", default=[], help="a bootnode's host")
    parser.add_argument("--dev", action="store_true", help="fund the development accounts; never for real elections")


def run(options: argparse.Namespace) -> int:
    """Make a network from addresses whose keys were made elsewhere."""
    if load(options.data_dir) is not None:
        raise CommandError(f"{options.data_dir} already holds a network: choose another --data-dir")
    ports = Ports()
    groups: list[tuple[ProcessKind, list[str], int]] = [
        ("bootnode", options.bootnode, ports.bootnode),
        ("validator", options.validator, ports.p2p),
        ("gateway", options.gateway, ports.gateway),
    ]
    processes = [
        _parse_process(kind, index if kind == "validator" or len(texts) > 1 else None, text, port)
        for kind, texts, port in groups
        for index, text in enumerate(texts, 1)
    ]
    addresses = [process.address for process in processes if process.address]
    if len(set(addresses)) != len(addresses):
        raise CommandError("an address is given twice: each validator and each gateway must have its own key")
    interval_ms = read_interval_ms(options)
    network = with_block_time(
        options, NetworkLayout(read_chain_id(options), options.dev, interval_ms, tuple(processes))
    )
    for process in write_network(options, network, keys=False):
        print(f"  copy {options.data_dir / process.name} to {process.host} (into the key's folder, if it has a key)")
    return 0


def _parse_process(kind: ProcessKind, number: int | None, text: str, default: int) -> Process:
    """Parse a process given as ADDRESS@HOST[:PORT].

    PORT is the p2p port of a validator, or the HTTP port of any other process. A bootnode is given as HOST[:PORT],
    since it has no address.
    """
    option = f"--{kind} {text}"
    address, at, place = text.rpartition("@")
    if kind != "bootnode" or address:  # a bootnode needs no address, but one that is given must be valid
        if not at:
            raise CommandError(f"{option}: expected ADDRESS@HOST, with the address printed by `psephos keys new`")
        with as_command_error(ValueError, prefix=f"{option}: "):
            parse_address(address)
    host, colon, port = place.partition(":")
    if not re.fullmatch(r"[A-Za-z0-9.-]+", host) or (colon and not port.isdecimal()):
        raise CommandError(f"{option}: expected a host name or an IPv4 address, optionally followed by :PORT")
    name = kind if number is None else f"{kind}-{number}"
    chosen = int(port) if colon else default
    if kind == "validator":
        return Process(name, kind, ANYWHERE, host, Ports().rpc, chosen, address.lower())
    return Process(name, kind, ANYWHERE, host, chosen, 0, address.lower())
