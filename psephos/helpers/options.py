"""Options that several commands share."""

import argparse
from pathlib import Path

from serving.text.shell import shell_word
from serving.text.urls import without_password


def add_data_dir(parser: argparse.ArgumentParser) -> None:
    """Add --data-dir."""
    parser.add_argument(
        "--data-dir", type=Path, default=Path("data"), metavar="D", help="the network's folder (default: ./data)"
    )


def same_network(options: argparse.Namespace) -> str:
    """The given options that name the network, to append to a suggested command. Each has a blank before it."""
    words = ""
    for name in ("data_dir", "gateway", "rpc", "api_key_file"):
        if (value := getattr(options, name, None)) and value != Path("data"):
            shown = without_password(value) if name in ("gateway", "rpc") else value
            words += f" --{name.replace('_', '-')} {shell_word(shown)}"
    return words


def add_process_name(parser: argparse.ArgumentParser) -> None:
    """Add NAME, which names one process, and --data-dir."""
    parser.add_argument("name", metavar="NAME", help="validator-2, gateway, bootnode …")
    add_data_dir(parser)


def add_foreground_options(parser: argparse.ArgumentParser) -> None:
    """Add the options of a process that runs in the foreground: --config and --log-format."""
    parser.add_argument("--config", type=Path, required=True, metavar="F", help="the process's TOML file")
    parser.add_argument(
        "--log-format", choices=("text", "json"), help="the format of the log (default: as set in the --config file)"
    )


def add_key_options(parser: argparse.ArgumentParser) -> None:
    """Add --key and --password-file."""
    parser.add_argument("--key", type=Path, action="append", default=[], metavar="F", help="a validator's key file")
    parser.add_argument("--password-file", type=Path, metavar="F", help="the file with the keystores' password")


def add_node_options(parser: argparse.ArgumentParser) -> None:
    """Add --rpc and --data-dir, which `find_node` reads."""
    parser.add_argument("--rpc", metavar="URL", help="the node to ask (default: a node found in --data-dir)")
    add_data_dir(parser)


def add_stopped_node(parser: argparse.ArgumentParser) -> None:
    """Add FOLDER, which names a stopped node."""
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="the stopped node's folder, or its node.toml")


def config_file(folder: Path) -> Path:
    """The path of node.toml. `folder` is either a node's folder or the file itself."""
    return folder / "node.toml" if folder.is_dir() else folder


def add_database_options(parser: argparse.ArgumentParser) -> None:
    """Add NAME and --data-dir, which select the stopped node whose database `open_stopped_node` opens."""
    parser.add_argument("name", nargs="?", metavar="NAME", help="a node, such as validator-2 (default: the first)")
    parser.add_argument(
        "--data-dir", type=Path, default=Path("data"), metavar="D", help="network's or node's folder (default: ./data)"
    )
