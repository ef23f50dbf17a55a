"""`psephos heal`: ends all partitions and delays between a network's nodes."""

import argparse

from psephos.helpers.target import add_target, open_target

EXAMPLES = ("psephos heal",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = "Ends all partitions and delays that `psephos partition` or `psephos chaos` has made."
    add_target(parser)


def run(options: argparse.Namespace) -> int:
    """Heal all links."""
    network, table = open_target(options)
    table.set_link_faults(network, [])
    print("no link is cut or delayed now; nodes that have lost each other reconnect within seconds")
    return 0
