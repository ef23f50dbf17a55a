"""`psephos partition`: cuts some nodes and gateways of a development network off from the others."""

import argparse

from chain.errors import CommandError
from cluster.fault_injection import LinkFault, check_faults
from psephos.helpers.target import add_target, open_target

EXAMPLES = (
    "psephos partition validator-3",
    "psephos partition validator-1 validator-2",
    "psephos partition validator-1 gateway",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Cuts all links between these nodes and the other nodes of a development network. Both sides hear only "
        "silence. Gateways still reach every node, unless you name one: then each gateway reaches only the nodes on "
        "its own side. Clients reach all processes. Earlier cuts stay. A cut survives the restart "
        "of a process, and ends with `psephos heal` or `psephos down`."
    )
    parser.add_argument("names", nargs="+", metavar="NAME", help="the nodes and gateways on one side of the cut")
    add_target(parser)


def run(options: argparse.Namespace) -> int:
    """Add a partition to the faults that are in force."""
    network, table = open_target(options)
    cut = LinkFault("partition", tuple(sorted(set(options.names))))
    check_faults(network, [cut])
    if table.is_down(network):
        raise CommandError("; ".join(table.advice(network)))
    faults = list(dict.fromkeys([*table.link_faults(), cut]))
    table.set_link_faults(network, faults)
    print(*faults, f"{table.command_line('heal')} restores all links", sep="\n")
    return 0
