"""`psephos kill`: ends one process at once (SIGKILL)."""

import argparse
import signal

from cluster.network import require
from cluster.processes import ProcessTable
from psephos.helpers.options import add_process_name

EXAMPLES = ("psephos kill validator-2",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = "Ends one process with SIGKILL, as a crash would. `psephos start` starts it again."
    add_process_name(parser)


def run(options: argparse.Namespace) -> int:
    """End the process, and wait until it is gone."""
    signal_process(options, signal.SIGKILL, "was killed")
    return 0


def signal_process(options: argparse.Namespace, number: signal.Signals, done: str) -> None:
    """Send a signal to the named process, then print its name and `done`. Raises CommandError if it is not running."""
    process = require(options.data_dir).named(options.name)
    table = ProcessTable(options.data_dir)
    if number == signal.SIGCONT and table.state(process.name) == "running":
        done = "was not paused, and runs on"
    identity = table.signal(process.name, number)
    print(f"{process.name} (pid {identity.pid}) {done}")
