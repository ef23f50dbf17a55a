"""`psephos journal`: checks a gateway's journal, repairs it, or declares that it has lost nothing."""

import argparse
import sys
from collections import Counter
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path

from chain.contracts.elections.roll import unpack_entries
from chain.errors import CommandError
from chain.genesis import domain_of
from cluster.network import CONFIG_FILES
from gateway.config import GatewayConfig
from gateway.elections.ballots import BallotKind
from gateway.elections.calls import CHANGES, CallKind, election_of
from gateway.elections.known_loss import CAUSES, describe_resending
from gateway.messages.timestamps import format_time
from gateway.outbox.check import JournalCheck, check_journal, folders_of
from gateway.outbox.disk import Disk, InUse, lock_folder
from gateway.outbox.format import Accepted, JournalCorrupt
from gateway.outbox.marks import LossFile
from gateway.outbox.repair import network_of, repair_folder
from light.checking.records import ELECTIONS_ABI, CallRecord
from psephos.helpers.holdings import Holdings, read_holdings
from psephos.helpers.output import Document, add_json, result
from psephos.helpers.rewinding import elections_of
from serving.settings import ConfigError, load_genesis, load_settings
from serving.text.plural import counted
from serving.text.shell import shell_word

EXAMPLES = (
    "psephos journal verify data/gateway",
    "psephos journal repair data/gateway",
    "psephos journal declare-intact data/gateway --yes",
)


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
    repair = actions.add_parser(
        "repair",
        help="rebuild the damaged journal or spool of a stopped gateway from its intact parts",
        description="Keeps a copy of each damaged file, and the records of every intact frame. Records in damaged "
        "frames are lost, so the elections that are unfinished at the gateway's next start will say `timed-out`. "
        "It changes nothing if nothing is damaged. If it is interrupted, run it again.",
    )
    repair.add_argument("--genesis", type=Path, metavar="FILE", help="the genesis of the journal's network")
    declare = actions.add_parser(
        "declare-intact",
        help="declare that a gateway with the condition journal-loss has lost no vote",
        description="Lets the affected elections say `complete` again. Use it only if you know that no accepted vote "
        "is missing, for example because the backends have sent all of them again. Never use it while an affected "
        "election has codes: no backend has those ballots. The gateway may be running.",
    )
    declare.add_argument("--yes", action="store_true", help="declare it; without this, the command only reports")
    for action in (repair, declare):
        action.add_argument("folder", type=Path, metavar="FOLDER", help="a gateway's folder")


def run(options: argparse.Namespace) -> int:
    """Verify or repair a journal, or declare it intact."""
    if options.action == "verify":
        return _verify(options)
    try:
        (_repair if options.action == "repair" else _declare_intact)(options)
    except InUse:
        raise CommandError(f"the gateway of {options.folder} is running: stop it first") from None
    except JournalCorrupt as error:
        raise CommandError(str(error)) from None
    except OSError as error:
        raise CommandError(f"{error}. Fix that, and run this command again") from None
    return 0


def _load_config(folder: Path) -> GatewayConfig | None:
    config_file = folder / CONFIG_FILES["gateway"]
    return load_settings(GatewayConfig, config_file) if config_file.exists() else None


def _journal_and_spool(folder: Path, config: GatewayConfig | None) -> tuple[Path, Path]:
    """The two folders of a gateway. Raises CommandError if it is no gateway's folder."""
    journal, spool = (config.journal, config.spool) if config else (folder / "journal", folder / "spool")
    if config is None and not journal.is_dir():
        raise CommandError(f"FOLDER: there is no journal at {journal}; expected a gateway's folder")
    return journal, spool


def _repair(options: argparse.Namespace) -> None:
    config = _load_config(options.folder)
    folders = _journal_and_spool(options.folder, config)
    genesis = options.genesis or (config and config.genesis)
    if (domain := domain_of(load_genesis(genesis)) if genesis else network_of(folders)) is None:
        raise CommandError("no intact segment names the journal's network: add --genesis FILE")

    def mark_loss(pending: Collection[Accepted]) -> None:
        LossFile(folders[0], Disk()).add("repair", elections_of(pending))

    is_repaired = False
    with ExitStack() as locks:
        for folder in folders:
            locks.callback(lock_folder(folder).release)
        for folder in folders:
            if (repair := repair_folder(folder, domain, mark_loss)) is None:
                print(f"✓ {folder}: no damage was found, and nothing was changed")
                continue
            is_repaired = True
            print(f"✗ {repair.error}")
            print(f"✓ {folder} is repaired, and holds {repair.records_count} records")
            for copy in repair.copies:
                print(f"    a copy of the damaged file is {copy}")
            _show_pending_calls(repair.pending)
    if is_repaired:
        print(
            "Nobody can tell which records are lost. The elections that are unfinished now will say `timed-out`. "
            f"Start the gateway. {describe_resending('repair', domain.recoveries)}"
        )


def _show_pending_calls(pending: Collection[Accepted]) -> None:
    """Name the organisers' calls that the gateway will send. The damage may have taken the record of their refusal."""
    lines = [
        f"    {format_time(record.received_at_ms // 1000)}  {described}"
        for record in pending
        if record.kind == CallKind.name and (described := _describe_call(CallKind.decode(record.data)))
    ]
    if lines:
        print(
            "⚠ These calls of organisers have no outcome in the journal, so the gateway will send them again. One that "
            "was refused before may succeed now. Tell the organisers before you start the gateway:"
        )
        print(*lines, sep="\n")


def _describe_call(call: CallRecord) -> str | None:
    """An organiser's call in words; None for a call that the gateway makes by itself."""
    if (id_ := election_of(call, "changeRoll")) is not None:
        begin, end = ELECTIONS_ABI.tail_bytes(call.data, 3)
        weights = [weight for _, weight in unpack_entries(call.data[begin:end])]
        revoked = weights.count(0)
        freeze = ", and freeze it" if any(call.data[36:68]) else ""
        return f"change the roll of election {id_}: add {len(weights) - revoked}, revoke {revoked}{freeze}"
    for name in ("create", *CHANGES):
        if (id_ := election_of(call, name)) is not None:
            return f"{name.removesuffix('At')} election {id_}"
    return None


def _declare_intact(options: argparse.Namespace) -> None:
    config = _load_config(options.folder)
    journal, _ = _journal_and_spool(options.folder, config)
    loss = LossFile(journal, Disk())
    mark = loss.load()
    if mark is None or mark.cause == "new":
        print("✓ nothing to do: the gateway has recorded no loss")
        return
    print(f"This gateway may have lost accepted votes: {CAUSES[mark.cause]}.")
    if not options.yes:
        command = f"psephos journal declare-intact {shell_word(options.folder)} --yes"
        print(describe_resending(mark.cause, load_genesis(config.genesis).recoveries if config else ()))
        print("Nothing was changed. If a vote is missing, results would hide that.")
        print(f"Only if no affected election has codes, and no vote is missing, run: {command}")
        return
    loss.mark = None
    loss.save()
    print("✓ declared intact: elections that have not timed out yet can say `complete` again")


def _verify(options: argparse.Namespace) -> int:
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
    config = _load_config(options.folder)
    is_gateway_folder = config is not None or folders != [options.folder]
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
    waiting = counted(report.waiting, "record waits", "records wait")
    print(f"✓ {report.folder}: {counted(report.segments, 'segment')}, {counted(report.frames, 'frame')}, {waiting}")
    for kind, count in sorted(report.records.items()):
        print(f"    {count:>9} {kind}")
    ballots = Counter(
        (BallotKind.decode(record.accepted.data).election, str(record.refusal or ""))
        for record in report.off_chain
        if record.accepted.kind == BallotKind.name
    )
    by_election = []
    for (election, refusal), count in sorted(ballots.items()):
        if refusal:
            print(f"    election {election}: {counted(count, 'ballot was', 'ballots were')} rejected ({refusal})")
        else:
            print(f"    election {election}: {counted(count, 'ballot waits', 'ballots wait')}")
        by_election.append({"election_id": str(election), "count": count, "refusal": refusal or None})
    for name in report.torn:
        print(f"    {name} ends in bytes that are no intact frame, and are ignored: a torn write, or damage")
    mark = LossFile(report.folder, Disk()).load()
    loss = mark.cause if mark is not None and mark.is_open else None
    if loss is not None:
        print(f"    ⚠ this gateway may have lost accepted votes: {CAUSES[loss]}")
    if report.link:
        print(f"    last link {report.link.hex()}")
    counts = {name: getattr(report, name) for name in ("segments", "frames", "waiting", "records", "torn")}
    return {"folder": str(report.folder), **counts, "link": report.link.hex(), "ballots": by_election, "loss": loss}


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
