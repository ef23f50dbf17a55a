"""`psephos logs`: prints the end of the processes' log files, and follows them."""

import argparse
import os
import sys
import time
from pathlib import Path

from chain.errors import CommandError
from cluster.network import require
from cluster.processes import ProcessTable
from psephos.helpers.options import add_data_dir

POLL_S = 0.2
READ_BYTES = 1 << 16
EXAMPLES = ("psephos logs", "psephos logs -f validator-2", "psephos logs gateway --lines 500")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Prints the last lines that a process has logged, whether it runs or not. Without NAME, prints those of every "
        "process, each line after the name of its process."
    )
    parser.add_argument("name", nargs="?", metavar="NAME", help="validator-2, gateway, bootnode … (default: all)")
    parser.add_argument("-f", "--follow", action="store_true", help="go on printing new lines, until Ctrl-C")
    parser.add_argument("-n", "--lines", type=int, default=50, metavar="N", help="lines of each process (default: 50)")
    add_data_dir(parser)


def run(options: argparse.Namespace) -> int:
    """Print the last lines, and with --follow all later ones."""
    network = require(options.data_dir)
    table = ProcessTable(options.data_dir)
    if options.lines < 0:
        raise CommandError(f"--lines {options.lines}: expected 0 or more")
    names = [network.named(options.name).name] if options.name else [process.name for process in network]
    if not options.follow and not any(table.log_file(name).exists() for name in names):
        who = options.name or "the network"
        advice = "; ".join(table.advice(network, [network.named(name) for name in names]))
        raise CommandError(f"{who} has no log yet, since it was never started here: {advice}")
    width = max(map(len, names))
    logs = [LogFile(table.log_file(name), "" if options.name else f"{name:<{width}} | ") for name in names]
    for log in logs:
        log.skip_to_last(options.lines)
        log.print_new(unfinished=not options.follow)
    try:
        while options.follow:
            time.sleep(POLL_S)
            for log in logs:
                log.print_new()
    except KeyboardInterrupt:
        pass
    return 0


class LogFile:
    """A reader's place in a log file. The file may be missing, and is replaced when it has grown too large."""

    def __init__(self, path: Path, prefix: str) -> None:
        self._path = path
        self._prefix = prefix
        self._inode = self._offset = 0

    def skip_to_last(self, lines: int) -> None:
        """Move to the start of the last `lines` lines, reading backwards from the end."""
        if not self._path.exists():
            return
        with self._path.open("rb") as file:
            found = os.fstat(file.fileno())
            self._inode = found.st_ino
            self._offset = found.st_size
            end = found.st_size - 1  # a line break at the very end begins no line
            while lines and end > 0:
                start = file.seek(max(0, end - READ_BYTES))
                piece = file.read(end - start)
                at = len(piece)
                while lines and (at := piece.rfind(b"\n", 0, at)) >= 0:
                    lines -= 1
                    self._offset = start + at + 1
                end = start
            if lines:
                self._offset = 0

    def print_new(self, *, unfinished: bool = False) -> None:
        """Print the lines after the reader's place; with `unfinished`, also a last line that has no line break yet."""
        try:
            file = self._path.open("rb")
        except FileNotFoundError:
            return
        with file:
            found = os.fstat(file.fileno())
            if found.st_ino != self._inode or found.st_size < self._offset:
                self._inode = found.st_ino
                self._offset = 0
            file.seek(self._offset)
            for line in file:
                if not (unfinished or line.endswith(b"\n")):
                    break
                self._offset += len(line)
                print(self._prefix + line.removesuffix(b"\n").decode(errors="backslashreplace"))
        sys.stdout.flush()
