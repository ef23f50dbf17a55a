"""The command line `psephos` and the list of its commands. Each has a module in `psephos.commands`.

Each such module defines `add_options(parser)`, `run(options)`, which returns the exit code, and `EXAMPLES`: whole
command lines for the help, at least one for each action. Only the selected command's module is imported, so that a node
does not load the libraries for drawing tables.
"""

import argparse
import gc
import io
import os
import shutil
import signal
import sys
import textwrap
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from importlib import import_module
from pathlib import Path

from chain.errors import CommandError, OperatorError, describe
from psephos.helpers.variables import warnings_about
from psephos.parser import Parser
from serving.disk.files import describe_owner
from serving.process.interrupts import run_interruptibly
from serving.process.logs import EARLY_WARNINGS
from serving.process.outputs import outlive_outputs
from serving.text.terminal import filtered_output, printable
from serving.text.urls import without_passwords
from serving.version import VERSION

DESCRIPTION = "Psephos: a proof-of-authority validator network for ballots and Merkle anchors, and its gateway."
EXAMPLES = ("psephos up", "psephos status", "psephos election results 1", "psephos election --help")

SECTIONS = {
    "Run a network on this machine": {
        "up": "start a network (created on first use) and supervise it",
        "down": "stop all processes of a network",
        "status": "show the state, address and height of each process",
        "logs": "print the processes' logs, or follow them",
        "start": "start a stopped process",
        "kill": "end a process at once (SIGKILL)",
        "pause": "suspend a process (SIGSTOP)",
        "resume": "wake a suspended process (SIGCONT)",
        "partition": "cut some nodes and gateways off from the others",
        "heal": "end all partitions, delays and throttles",
        "trace": "show the messages by which the validators agreed on a block, or who waits for whom",
    },
    "Elections and products": {
        "election": "create and run an election, make voters' codes, show the result, check the record",
        "anchor": "anchor a file of products as one batch, and write their labels",
        "merkle": "build trees of product batches, make proofs and check them",
        "verify": "check a receipt, offline",
        "monitor": "follow a log of ballots or anchors over HTTP, and check that it only grows",
    },
    "Set up a network on several hosts": {
        "init": "write one self-contained folder per process, and start nothing",
        "genesis": "create a network from its members' addresses; their private keys stay on their hosts",
        "keys": "make, list, import and export the keys of validators and gateways",
        "api-key": "make an API key, and print its hash for the gateway's configuration",
        "node": "run one validator or observer in the foreground",
        "gateway": "run one gateway in the foreground",
        "bootnode": "run one bootnode in the foreground",
        "trustee": "run a trustee: create its folder, show its state, back it up, test the backup",
    },
    "Govern a network": {
        "validators": "list the validators; propose changes and vote on them",
        "gateways": "list the gateways; propose changes and vote on them",
        "trustees": "list the trustees, who decrypt secret elections; vote for others, or for a new key",
        "rules": "show the version of the rules and which validators can upgrade; vote for an upgrade",
    },
    "Copy and examine the chain": {
        "inspect": "show or verify the contents of a stopped node's database",
        "export": "write blocks, ballots and anchors of a stopped node, one JSON object per line",
        "mirror": "keep a copy of the verified chain in SQL tables",
        "publish": "write the hashes of blocks into a public chain",
        "journal": "check or repair a gateway's journal of accepted records",
    },
    "Recover from a loss": {
        "backup": "copy the chain of a running node",
        "restore": "check a backup, and make it the chain of a stopped node",
        "recovery": "declare in genesis files that the blocks which a recovery has lost are not final",
        "guard": "show a stopped validator's sign guard, or let a validator that lost its guard sign again",
        "override": "replace the validators after a quorum of them is permanently lost",
        "rewind": "accept the validators' history after a fork, and deliver the records of lost blocks again",
    },
    "Test and measure": {
        "chaos": "inject faults into a running network under load, and check that its guarantees hold",
        "bench": "benchmark a newly created network",
        "sim": "simulate a network with planned or random faults",
    },
    "Your shell": {
        "completion": "print a script with which your shell completes commands",
    },
}
COMMANDS = {name: summary for section in SECTIONS.values() for name, summary in section.items()}
SERVERS = ("node", "gateway", "bootnode", "mirror", "publish")  # these outlive their terminal


class _Root(Parser):
    def format_help(self) -> str:
        """List the commands in sections, which argparse cannot do."""
        width = max(shutil.get_terminal_size().columns - 2, 40)
        lines = ["usage: psephos [--help] [--version] COMMAND …", "", textwrap.fill(DESCRIPTION, width)]
        for heading, section in SECTIONS.items():
            lines += ["", f"{heading}:"]
            for name, summary in section.items():
                lines += textwrap.wrap(summary, width, initial_indent=f"  {name:<12}", subsequent_indent=" " * 14)
        return "\n".join([*lines, "", "examples:", *(f"  {line}" for line in self.examples), ""])


def build_parser(commands: Collection[str] = tuple(COMMANDS)) -> Parser:
    """The parser of the command line, with the options of `commands`."""
    parser = _Root(prog="psephos", description=DESCRIPTION)
    parser.examples = EXAMPLES
    parser.add_argument("--version", action="version", version=f"psephos {VERSION}")
    found = parser.add_subparsers(dest="command", required=True, metavar="COMMAND", parser_class=Parser)
    for name, summary in COMMANDS.items():
        command = found.add_parser(name, help=summary)
        if name in commands:
            module = import_module(f"psephos.commands.{name.replace('-', '_')}")
            if hasattr(module, "__path__"):  # a command with a folder of its own
                module = import_module(f"{module.__name__}.command")
            module.add_options(command)
            command.set_examples(module.EXAMPLES)
            command.set_defaults(run=module.run)
    return parser


@contextmanager
def _loading() -> Iterator[None]:
    """Hide the block's objects from the garbage collector. Modules stay, and scanning them took a sixth of a start."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def _warn(warnings: Iterable[str]) -> None:
    for warning in warnings:
        print(f"psephos: {printable(warning)}", file=sys.stderr)


def _run(options: argparse.Namespace) -> int:
    if options.command in SERVERS:
        EARLY_WARNINGS.extend(warnings_about(os.environ, server=options.command))
    else:
        _warn(warnings_about(os.environ))
    try:
        with nullcontext() if options.command in SERVERS else filtered_output():  # a server's log has its own filter
            return int(options.run(options))
    except CommandError as error:
        from cluster.network import NoNetwork

        if not isinstance(error, NoNetwork):
            raise
        from psephos.helpers.missing_network import advice_without_network

        raise CommandError(advice_without_network(options)) from None
    finally:
        _warn(EARLY_WARNINGS)  # the server has ended before it had a log, perhaps for this very reason
        EARLY_WARNINGS.clear()


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code."""
    words = sys.argv[1:] if arguments is None else arguments
    command = next((word for word in words if not word.startswith("-")), "")
    if arguments is not None:  # a caller's process is not ours to tune
        return _report_errors(command, words, nullcontext())
    if isinstance(sys.stdout, io.TextIOWrapper):  # a locale such as Latin-1 cannot encode ✓, or every voter's name
        sys.stdout.reconfigure(encoding="utf-8", errors=sys.stdout.errors)
    if command not in (*SERVERS, "up"):
        return run_interruptibly(lambda: _report_errors(command, words, _loading()))
    outlive_outputs()
    if command in SERVERS or "--detach" in words:
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    return _report_errors(command, words, _loading())


def _report_errors(command: str, words: Sequence[str], loading: AbstractContextManager[None]) -> int:
    """Import the command within `loading`, and run it. An expected error becomes a message and an exit code."""
    try:
        # Importing a command runs the self-tests of the libraries that it uses.
        with loading:
            options = build_parser([command]).parse_args(words)
        code = _run(options)
        sys.stdout.flush()
    except BrokenPipeError:  # the reader, such as `head`, has seen enough
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python flushes once more when it exits
        return 141  # as a shell reports SIGPIPE
    except (OperatorError, OSError) as error:
        first, *others = error.args if isinstance(error, CommandError) else [describe(error)]
        if isinstance(error, PermissionError) and error.filename:
            owner = describe_owner(Path(str(error.filename)))
            advice = "Check its permissions, run this as its owner, or use another folder"
            first = f"no permission to access {error.filename}: {owner}. {advice}"
        for line in (f"psephos: {first}", *others):
            print(printable(without_passwords(line)), file=sys.stderr)
        return getattr(error, "exit_code", 1)
    except KeyboardInterrupt:
        return 130
    return code
