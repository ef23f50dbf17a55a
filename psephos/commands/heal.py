"""`psephos heal`: ends all partitions, delays and throttles of a network's links."""

import argparse

from psephos.helpers.target import add_target, open_target

EXAMPLES = ("psephos heal",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = "Ends all partitions, delays and throttles of `psephos partition` and `psephos chaos`."
    add_target(parser)


def run(options: argparse.Namespace) -> int:
    """Heal all links."""
    network, table = open_target(options)
    table.set_link_faults(network, [])
    print("no link is cut or delayed now; nodes that have lost each other reconnect within seconds")
    return 0
