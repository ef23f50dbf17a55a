"""The options that name the running network on which a command acts: --data-dir, or --compose."""

import argparse
import os
from pathlib import Path

from cluster.compose import ComposeProject
from cluster.control import Control
from cluster.neighbours import Neighbours, is_compose_volume
from cluster.network import CONFIG_FILES, FILE, NetworkLayout, ProcessKind, require
from cluster.processes import ProcessTable

UNITS_FOLDER = Path("/srv/psephos")  # where the units of deploy/systemd keep the processes' folders
_KINDS: tuple[ProcessKind, ...] = ("validator", "gateway", "bootnode")  # one for each name of a configuration file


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


def find_configs(data_dir: Path) -> dict[Path, ProcessKind]:
    """The configuration files in `data_dir`, or in its folders `validator`, `observer`, `gateway` and `bootnode`.

    If `data_dir` is the default and does not exist, this looks in the current folder, and then in UNITS_FOLDER.
    The folder of a whole network, which has cluster.json, is skipped: `open_target` reads that.
    """
    is_unnamed = data_dir == Path("data") and not data_dir.exists()
    for folder in (Path(), UNITS_FOLDER) if is_unnamed else (data_dir,):
        paths = {folder / inner / CONFIG_FILES[kind]: kind for kind in _KINDS for inner in ("", *CONFIG_FILES)}
        found = {path: kind for path, kind in paths.items() if os.path.isfile(path)}
        if found and not any(folder.glob(f"{FILE}*")):
            return found
    return {}
