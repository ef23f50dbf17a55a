"""`psephos heal`: ends all partitions and delays between a network's nodes."""

import argparse

from cluster.links import write_faults
from cluster.network import require
from psephos.helpers.options import add_data_dir

EXAMPLES = ("psephos heal",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = "Ends all partitions and delays that `psephos partition` or `psephos chaos` has made."
    add_data_dir(parser)


def run(options: argparse.Namespace) -> int:
    """Heal all links."""
    write_faults(options.data_dir, require(options.data_dir), [])
    print("no link is cut or delayed now; nodes that have lost each other reconnect within seconds")
    return 0
