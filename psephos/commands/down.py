"""`psephos down`: stops all processes of a network."""

import argparse
import signal
import sys
import time

from cluster.control import STOP_GRACE_S
from cluster.network import LOCAL, require
from cluster.ports import describe_pids, listeners
from cluster.processes import SUPERVISOR, ProcessTable, send, state_of, stop_all, taken_ports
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
    running = [process.name for process in network if table.alive(process.name) and table.may_stop(process.name)]
    if (supervisor := table.alive(SUPERVISOR)) and table.may_stop(SUPERVISOR):
        send(supervisor, signal.SIGTERM)
        send(supervisor, signal.SIGCONT)  # after Ctrl-Z, it would not see the signal
        deadline = time.monotonic() + 3 * STOP_GRACE_S + 5
        while state_of(supervisor) != "stopped" and time.monotonic() < deadline:
            time.sleep(0.05)
        send(supervisor, signal.SIGKILL)  # if it hangs
        table.wait_gone([supervisor])
    stop_all(table, network)
    print(f"stopped {', '.join(running)}" if running else "nothing runs")
    idle = [process for process in network if process.bind == LOCAL and not table.alive(process.name)]
    for port in taken_ports(idle):
        holder = f"a process{describe_pids(listeners(port))}"
        print(f"port {port} is held by {holder} that was not started for {table.data_dir}", file=sys.stderr)
    return 0
