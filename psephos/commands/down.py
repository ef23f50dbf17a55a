"""`psephos down`: stops all processes of a network."""

import argparse
import signal
import time

from cluster.control import STOP_GRACE_S
from cluster.network import require
from cluster.processes import SUPERVISOR, ProcessTable, stop_all
from psephos.helpers.options import add_data_dir

EXAMPLES = ("psephos down", "psephos down --data-dir other")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Stops `psephos up` and every process of the network. The data stay, and the next `psephos up` resumes the "
        "network."
    )
    add_data_dir(parser)


def run(options: argparse.Namespace) -> int:
    """Stop a running `psephos up`, if there is one, and then all remaining processes."""
    network = require(options.data_dir)
    table = ProcessTable(options.data_dir)
    running = [process.name for process in network if table.alive(process.name)]
    if table.alive(SUPERVISOR):
        table.signal(SUPERVISOR, signal.SIGTERM)
        deadline = time.monotonic() + 3 * STOP_GRACE_S + 5
        while table.alive(SUPERVISOR) and time.monotonic() < deadline:
            time.sleep(0.05)
    stop_all(table, network)
    print(f"stopped {', '.join(running)}" if running else "nothing runs")
    return 0
