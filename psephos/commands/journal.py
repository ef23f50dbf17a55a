"""`psephos journal verify`: checks a gateway's journal, and says all that its folder still holds."""

import argparse
import sys
from collections import Counter
from pathlib import Path

from chain.genesis import domain_of
from cluster.network import CONFIG_FILES
from gateway.config import GatewayConfig
from gateway.elections.ballots import BallotKind
from gateway.outbox.check import JournalCheck, check_journal, folders_of
from gateway.outbox.format import JournalCorrupt
from psephos.helpers.holdings import Holdings, read_holdings
from psephos.helpers.output import Document, add_json, result
from serving.settings import ConfigError, load_genesis, load_settings

EXAMPLES = ("psephos journal verify data/gateway",)


def add_options(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    verify = actions.add_parser(
        "verify",
        help="check the hash chain of a gateway's journal and spool, and list what its folder holds",
        description="Checks every journal entry, and the hashes that link the entries. "
        "If anything is damaged, reports it and exits with 1. For a gateway's folder, it also lists the callbacks, "
        "random election keys and publications that deleting the folder would lose.",
    )
    verify.add_argument("folder", type=Path, metavar="FOLDER", help="a gateway's folder or a journal folder")
    verify.add_argument("--genesis", type=Path, metavar="FILE", help="the genesis of the journal's network")
    add_json(verify)


def run(options: argparse.Namespace) -> int:
    """Print a summary of each journal, and of the rest of the folder. Returns exit code 1 if anything is damaged."""
    with result(options) as document:
        document |= {"valid": True, "fault": None, "journals": [], "holds": None}
        try:
            _check(options, document)
        except (JournalCorrupt, ConfigError, OSError) as error:
            print(f"✗ {error}", file=sys.stderr)
            document |= {"valid": False, "fault": str(error)}
    return 0 if document["valid"] else 1


def _check(options: argparse.Namespace, document: Document) -> None:
    """Print what is found, and add it to `document`, up to the first error."""
    domain = None if options.genesis is None else domain_of(load_genesis(options.genesis))
    folders = folders_of(options.folder)
    config_file = options.folder / CONFIG_FILES["gateway"]
    is_gateway_folder = config_file.exists() or folders != [options.folder]
    config = load_settings(GatewayConfig, config_file) if config_file.exists() else None
    if config is not None:  # the spool, above all, may be on another disk
        found = [folder.resolve() for folder in folders]
        folders += [path for path in (config.journal, config.spool) if path.exists() and path.resolve() not in found]
    for folder in folders:
        document["journals"].append(_show_journal(check_journal(folder, domain)))
    if is_gateway_folder:
        waiting = sum(journal["waiting"] for journal in document["journals"])
        document["holds"] = _show_holdings(read_holdings(options.folder, config), waiting)
    else:
        print("This is not a gateway's own folder. Name that to see its callbacks and keys, too.")


def _show_journal(report: JournalCheck) -> Document:
    print(f"✓ {report.folder}: {report.segments} segments, {report.frames} frames, {report.waiting} records wait")
    for kind, count in sorted(report.records.items()):
        print(f"    {count:>9} {kind}")
    ballots = Counter(
        (BallotKind.decode(record.accepted.data).election, str(record.refusal or ""))
        for record in report.off_chain
        if record.accepted.kind == BallotKind.name
    )
    by_election = []
    for (election, refusal), count in sorted(ballots.items()):
        print(f"    election {election}: {count} ballots {f'were rejected ({refusal})' if refusal else 'wait'}")
        by_election.append({"election_id": str(election), "count": count, "refusal": refusal or None})
    for name in report.torn:
        print(f"    {name} ends in an unfinished write, which was never acknowledged")
    if report.link:
        print(f"    last link {report.link.hex()}")
    counts = {name: getattr(report, name) for name in ("segments", "frames", "waiting", "records", "torn")}
    return {"folder": str(report.folder), **counts, "link": report.link.hex(), "ballots": by_election}


def _show_holdings(holdings: Holdings, waiting: int) -> Document:
    """`waiting` is the number of pending records in the journal and the spool."""
    lines = (
        (waiting, "records that are accepted and not final"),
        (holdings.callbacks_waiting, "callbacks that are still to be made"),
        (holdings.callbacks_failed, "callbacks that were given up, and can be retried"),
        (len(holdings.election_keys), f"random keys, of the elections {', '.join(holdings.election_keys)}"),
        (holdings.publications, "publications in a public chain"),
    )
    if held := [f"    {count:>9} {what}" for count, what in lines if count]:
        print("Deleting this gateway's files would lose:", *held, sep="\n")
    else:
        print("This gateway holds no pending record, callback, random key or publication.")
    print("Keep a copy of its master secret and its callback secret (docs/guides/retire-gateway.md).")
    return {"records_waiting": waiting, **holdings._asdict()}
