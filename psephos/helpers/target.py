"""The options that name the running network on which a command acts: --data-dir, or --compose."""

import argparse
from pathlib import Path

from cluster.compose import ComposeProject
from cluster.control import Control
from cluster.neighbours import Neighbours, is_compose_volume
from cluster.network import NetworkLayout, require
from cluster.processes import ProcessTable


def add_target(parser: argparse.ArgumentParser) -> None:
    """Add --data-dir and --compose, which `open_target` reads."""
    which = parser.add_mutually_exclusive_group()
    which.add_argument(
        "--data-dir", type=Path, default=Path("data"), metavar="D", help="the network's folder (default: ./data)"
    )
    which.add_argument("--compose", action="store_true", help="use the Docker Compose project of the current folder")


def open_target(options: argparse.Namespace) -> tuple[NetworkLayout, Control]:
    """The network, with URLs that this machine reaches, and its processes. Raises CommandError if there is none."""
    if options.compose:
        project = ComposeProject()
        return project.network(), project
    network = require(options.data_dir)
    if is_compose_volume(options.data_dir):
        neighbours = Neighbours(network)
        return neighbours.network(), neighbours
    return network, ProcessTable(options.data_dir)
