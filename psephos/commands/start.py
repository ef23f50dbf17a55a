"""`psephos start`: starts one stopped process."""

import argparse

from chain.errors import CommandError
from cluster.creation import check_formats
from cluster.network import require
from cluster.probe import wait_for_start
from cluster.processes import ProcessTable
from psephos.helpers.options import add_process_name

START_TIMEOUT_S = 300.0  # a node with tens of millions of ballots needs minutes
EXAMPLES = ("psephos start validator-2",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = "Starts a process that was killed or has ended, and waits until it answers."
    add_process_name(parser)


def run(options: argparse.Namespace) -> int:
    """Start one process and wait until it answers."""
    network = require(options.data_dir)
    table = ProcessTable(options.data_dir)
    process = network.named(options.name)
    table.check_original(network)  # its key would sign in the original's network
    running = table.alive(process.name)
    if running is not None:
        raise CommandError(table.advice_for(process.name) or f"{process.name} runs already (pid {running.pid})")
    table.check_owner([process])
    check_formats(table.data_dir, [process])
    identity = table.start(process)
    wait_for_start(table, [process], lambda health: health.is_serving, START_TIMEOUT_S)
    print(f"{process.name} runs (pid {identity.pid}) and answers at {process.url}")
    return 0
