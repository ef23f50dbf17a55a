"""`psephos rewind`: how an operator accepts the validators' history, after a fork or a loss of blocks."""

import argparse
import asyncio
import logging
import re
import sys
from pathlib import Path
from typing import NamedTuple

from chain.errors import CommandError
from connectors.publish.config import PublishConfig
from connectors.publish.rewind import rewind_publisher
from connectors.publish.state import load_state
from gateway.config import load_config
from gateway.elections.known_loss import describe_resending
from gateway.messages.timestamps import format_time
from gateway.outbox.disk import FileLock, InUse
from gateway.outbox.format import JournalCorrupt
from light.checking.identifiers import show_election_id
from light.following.agreed import Loss, NeededPoint
from light.following.pool import NoValidator
from node.config import load_config as load_node_config
from node.storage.restoring import unused
from psephos.helpers.follow import add_source_options, open_source
from psephos.helpers.output import add_json, result
from psephos.helpers.rewind_report import UntoldReport
from psephos.helpers.rewinding import RewindResult, rewind_gateway
from serving.disk.keyfiles import load_key
from serving.monitoring.forks import Forks
from serving.settings import load_genesis, load_settings
from serving.text.encoding import as_utf8
from serving.text.plural import counted
from serving.text.shell import shell_word

EXAMPLES = ("psephos rewind data/gateway", "psephos rewind data/gateway --yes")
WARNING = (
    "An election that was closed by hand in the lost blocks is open again until this gateway has closed it anew. One "
    "whose grace has run out is counted without its lost ballots, and should be held again."
)


class _Outcome(NamedTuple):
    """The report that was printed, and its copy on the disk, if such a process has one."""

    report: RewindResult
    untold: UntoldReport | None = None


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Compares what a stopped gateway or publisher remembers with the chain that a quorum of validators has. With "
        "--yes it gives up the lost blocks, and a gateway delivers their records again at its next start. On a stopped "
        "node it only acknowledges a fork. Exit code 1, with nothing changed: the process runs, or no quorum answers. "
        "The options that name a network are for a publisher; by default, those of its last start apply."
    )
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="the process's folder, or its configuration file")
    parser.add_argument("--yes", action="store_true", help="rewind; without it, the command only reports")
    add_json(parser)
    add_source_options(parser)


def run(options: argparse.Namespace) -> int:
    """Report what is lost, and with --yes accept it."""
    kind, path = _configuration(options.folder)
    # The error says who is missing, if it matters.
    logging.getLogger("light.following.pool").addHandler(logging.NullHandler())
    rewind = {"gateway": _gateway, "publish": _publisher, "node": _node}[kind]
    with result(options, has_progress=kind == "node") as document:
        try:
            report, untold = rewind(path, options)
        except InUse:
            raise CommandError(f"the process of {options.folder} is running: stop it first") from None
        except (NoValidator, JournalCorrupt) as error:
            raise CommandError(f"{error}. Nothing was changed") from None
        except OSError as error:
            raise CommandError(f"{error}. Fix that, and run this command again") from None
        loss = report.loss
        missing_from, missing_until = map(format_time, report.missing) if report.missing else (None, None)
        document |= {
            "shared_height": loss.shared_height if loss.shared_height >= 0 else None,
            "records": list(report.records),
            "elections": list(map(show_election_id, report.elections)),
            "missing_from": missing_from,
            "missing_until": missing_until,
            "rewound": options.yes and bool(loss.blocks),
        }
        if not loss.blocks and not loss.forks:
            if report.is_journal_lost:
                print("There is nothing to rewind: start the gateway, and follow the warning.")
            else:
                print("✓ nothing to do: no fork is open, and no block is known to be lost")
        elif options.yes:
            step = "mind the warning before you start the process" if report.exposed else "start the process again"
            print(f"✓ {'rewound' if loss.blocks else 'the fork is acknowledged'}: {step}")
        else:
            print(f"Nothing was changed. To accept this, run: psephos rewind {shell_word(options.folder)} --yes")
    if options.yes and untold is not None:
        sys.stdout.flush()
        untold.forget()
    return 0


def _configuration(given: Path) -> tuple[str, Path]:
    """The kind of a folder's process, and its configuration file. Raises CommandError."""
    files = [given] if given.is_file() else sorted(given.glob("*.toml"))
    marks = {"gateway": r"^\[\[validators]]", "publish": r"^endpoints\b", "node": r"^\[p2p]"}
    found = [(path.stem, path) for path in files if path.stem in marks] or [
        (kind, path)
        for path in files
        for kind, mark in marks.items()
        if path.stem != "client" and re.search(mark, as_utf8(path.read_bytes()).decode(errors="replace"), re.MULTILINE)
    ]
    if len(found) != 1:
        raise CommandError(
            f"FOLDER: {given} has the configuration of {len(found)} processes; expected a folder with one of "
            "gateway.toml, publish.toml and node.toml, or that file"
        )
    return found[0]


def _gateway(path: Path, options: argparse.Namespace) -> _Outcome:
    if options.rpc or options.genesis or options.override:
        raise CommandError(f"--rpc, --genesis and --override are for a publisher: a gateway has them in {path}")
    config = load_config(path)
    untold = UntoldReport(config.state.parent)
    report = untold.completed(asyncio.run(rewind_gateway(config, apply=options.yes, keep=untold.keep)))
    _print_loss(report.loss)
    if report.loss.blocks:
        records = counted(len(report.records), "ballot or anchor", "ballots and anchors")
        calls = counted(report.calls, "change of an election", "changes of elections")
        print(f"To deliver again: {records}, and {calls}.")
    if report.elections:
        print(f"Elections with ballots in lost blocks: {', '.join(map(str, report.elections))}. {WARNING}")
    if report.is_journal_lost:
        advice = describe_resending("replaced", load_genesis(config.genesis).recoveries)
        print(
            f"⚠ The blocks above the recovery point are lost, and this journal may lack their records. {advice}",
            file=sys.stderr if options.json else sys.stdout,
        )
    elif report.missing:
        span = " until ".join(map(format_time, report.missing))
        print(f"⚠ The journal does not reach back far enough. Backends must resend what was confirmed from {span}.")
    if report.exposed:
        print(
            f"⚠ This gateway holds secret ballots of elections that have ended: {', '.join(map(str, report.exposed))}. "
            "If lost blocks had timed one of them out, and its result was decrypted, then a second result would reveal "
            "these ballots. In that case, keep this gateway stopped until the election has timed out again "
            "(docs/guides/lost-blocks.md).",
            file=sys.stderr if options.json else sys.stdout,
        )
    _warn_if_final(report.loss.needed_point, config.genesis, options)
    return _Outcome(report, untold)


def _publisher(path: Path, options: argparse.Namespace) -> _Outcome:
    config = load_settings(PublishConfig, path)
    key = load_key(config.key, config.key_password_file, what="the publisher's key")
    lock = FileLock(config.key, "a key")
    try:
        state = load_state(config.state, "0x" + key.address.hex(), config.chain_id)
        add_source_options(parser := argparse.ArgumentParser())
        given = {
            name: value
            for name, usual in vars(parser.parse_args([])).items()
            if (value := getattr(options, name)) != usual
        }
        last = parser.parse_args([] if "data_dir" in given else state.source)
        network = argparse.Namespace(**vars(last) | given)
        untold = UntoldReport(config.state.parent)
        rewinding = rewind_publisher(
            config, state, open_source(network), apply=options.yes, keep=lambda loss: untold.keep(RewindResult(loss))
        )
        report = untold.completed(RewindResult(asyncio.run(rewinding)))
    finally:
        lock.release()
    _print_loss(report.loss)
    _warn_if_final(report.loss.needed_point, network.genesis or network.data_dir / "genesis.json", options)
    return _Outcome(report, untold)


def _node(path: Path, options: argparse.Namespace) -> _Outcome:
    config = load_node_config(path)
    with unused(config.data):
        forks = Forks(config.data.parent)
        loss = Loss(frozenset(), min((one.height for one in forks.open), default=0) - 1, forks.open)
        if options.yes:
            forks.accept()
    _print_loss(loss)
    if loss.forks:
        print(
            "This command never changes a node's chain. If the node is on the losing side, export its chain with "
            f"`psephos export --data-dir {shell_word(path.parent)} --out FILE`, "
            "and only then move chain/ and the guard away."
        )
    if loss.forks and config.trustee.secrets is not None:
        print(
            "⚠ Once the fork is acknowledged, this node's trustee decrypts again. That can reveal ballots, if this "
            "node is on the losing side, or a trustee there has decrypted. Before you start this node, follow "
            "docs/guides/forks.md#at-a-node.",
            file=sys.stderr if options.json else sys.stdout,
        )
    return _Outcome(RewindResult(loss))


def _print_loss(loss: Loss) -> None:
    for fork in loss.forks:
        print(f"A fork at height {fork.height}: block 0x{fork.ours.hex()} is kept, and 0x{fork.theirs.hex()} is not.")
    if loss.blocks:
        print(
            f"The validators do not have block {min(loss.blocks)[0]} as it was verified here. "
            f"The newest block that both histories are known to share is {loss.shared_height}."
        )


def _warn_if_final(point: NeededPoint | None, genesis: Path, options: argparse.Namespace) -> None:
    """Print the command that declares the loss; with --json, to standard error."""
    if point is None:
        return
    command = f"psephos recovery {shell_word(genesis)} --height {point.height}"
    if point.timestamp is None:
        step = "The validators have made no later block yet. Stop them all, and follow what this prints"
    else:
        step = "Run this on every genesis.json, first on those of gateways, publishers and mirrors, and restart each"
        command += f" --timestamp {point.timestamp} --yes"
    print(
        f"⚠ No recovery point rules out the lost blocks, so one Byzantine validator could revive them. {step}:",
        command,
        sep="\n  ",
        file=sys.stderr if options.json else sys.stdout,
    )
