"""Advice for a command that finds no network in its --data-dir: it may run under compose, or on other hosts."""

import argparse
import os
from pathlib import Path

from chain.errors import CommandError
from cluster.compose import ROOT, VERBS, ComposeProject
from cluster.network import FILE, NetworkLayout
from cluster.program import program
from psephos.helpers.target import find_configs
from serving.text.shell import shell_word

_WAYS = {"gateway": "URL", "rpc": "URL", "genesis": "FILE"}  # the options that name a network elsewhere


def advice_without_network(options: argparse.Namespace) -> str:
    """Say what to do instead, with options of this command. It never advises a second network beside compose's."""
    missing = f"{options.data_dir.absolute()} holds no network"
    ways = " ".join(f"--{name} {value}" for name, value in _WAYS.items() if _lacks(options, name))
    if options.command == "api-key":
        return f"{missing}: leave --data-dir out, and add the lines that the command then prints to each gateway.toml"
    if Path.cwd() == Path(ROOT):  # the image's working directory
        outside = (
            "use `kubectl`" if "KUBERNETES_SERVICE_HOST" in os.environ else "run it in the folder of the compose file"
        )
        return (
            f"{missing}, and this container has only one process: {f'give {ways}' if ways else f'outside, {outside}'}"
        )
    if configs := find_configs(options.data_dir):
        instead = f"give {ways}" if ways else f"use `systemctl`, or `{program()} status`"
        return f"{missing}, but this host has a process of one, in {next(iter(configs)).resolve().parent}: {instead}"
    if options.data_dir == Path("data"):
        try:
            project = ComposeProject()
            return f"{missing}, but Docker Compose has one here: {_under_compose(options, project, project.network())}"
        except CommandError:
            pass  # no Docker, or no project
    remote = f". For a network that runs elsewhere, give {ways}" if ways else ""
    if options.data_dir.is_file() or any(options.data_dir.glob("*")):  # `up` would refuse it
        return f"{missing}, but other files. A network's folder has {FILE}{remote}"
    return f"{missing} yet: `{program()} up --data-dir {shell_word(options.data_dir)}` makes one{remote}"


def _lacks(options: argparse.Namespace, name: str) -> bool:
    """Whether the command has this option, and it was not given."""
    return name in options and not getattr(options, name)


def _under_compose(options: argparse.Namespace, project: ComposeProject, network: NetworkLayout) -> str:
    if "compose" in options:
        return "add --compose"
    if options.command in VERBS:
        return "use " + project.command_line(f"{options.command} {getattr(options, 'name', None) or ''}")
    gateway = network.of_kind("gateway")[0]
    node = network.of_kind("validator")[0]
    values = {"gateway": gateway.url, "rpc": node.url, "genesis": f"FILE (save {gateway.url}/genesis.json)"}
    if given := [f"--{name} {value}" for name, value in values.items() if _lacks(options, name)]:
        return "add " + " ".join(given)
    name = getattr(options, "name", None) or node.name
    return (
        f"after `docker compose stop {name}`, use "
        f"`docker compose run --rm --no-deps {name} {options.command} --data-dir {ROOT}/{name} …`"
    )
