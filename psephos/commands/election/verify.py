"""`psephos election verify`: checks an election's record or a bare archive, and says exactly what was shown."""

import argparse
import getpass
import json
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from rich.text import Text

from chain.contracts.elections.storage import Flag
from chain.election.content import kinds_taken
from chain.election.definition import Definition, question_document
from chain.election.question import Question
from chain.election.result import QuestionResult, Result, result_of
from chain.election.state import ElectionState
from chain.errors import CommandError, as_command_error
from chain.secret import archive
from chain.secret.archive import BLOCK_BYTES, Entry, InvalidArchive, Read, read_entry
from chain.secret.audit import AuditResult, BallotBox, audit_election
from chain.secret.ballot import UnsupportedElection, derive_credential
from chain.secret.codes import code_in, decode_link
from chain.secret.group import multiply_base
from cluster.console import make_console
from light.checking.completeness import TIMEOUT_REASON, TIMEOUT_WARNING, delivery_outcome
from light.checking.identifiers import ELECTION_ID_FORM, election_id_of_text, show_election_id
from light.checking.receipt import RECEIPT_KINDS
from light.checking.record_check import CheckedRecord, check_record
from light.following.overrides import load_overrides
from psephos.commands.election.working import rows_beside_options, rule_lines, seat_lines, working_lines
from psephos.helpers.output import add_json
from psephos.helpers.progress import progress
from psephos.helpers.trust import add_trust_options, trusted_domain
from serving.text.plural import counted
from serving.text.terminal import printable

VALID = 0
FALSE = 1
UNPROVEN = 3
_VERDICTS = {VALID: "valid", FALSE: "false", UNPROVEN: "unproven"}
_LINKED_ID = re.compile(rf"/v/({ELECTION_ID_FORM})(?!-*[0-9a-z])", re.IGNORECASE)
ANY_CODE_FITS = "Any code fits, since there is no roll. If yours is from a slip or a mail, this is not your election."


@dataclass(slots=True)
class _Findings:
    """The findings of a check, in sentences. `missing` is what is not shown, and `notes` what no check can show.

    `asked` are the questions whose `result` it is. `has_sealed` says whether some of the ballots are sealed.
    """

    about: dict[str, Any] = field(default_factory=dict)
    result: Result | None = None
    asked: tuple[Question, ...] = ()
    has_sealed: bool = False
    shown: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    error: str | None = None

    @property
    def code(self) -> int:
        return FALSE if self.error else UNPROVEN if self.missing else VALID


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Checks an election's record (GET /api/elections/ID/record), or a bare archive in Belenios' format, without a "
        "network. Exit code 0: valid; 1: something is false, or the tracker's ballot does not count; 3: nothing false "
        "was found, but something is not shown."
    )
    parser.add_argument("file", type=Path, metavar="FILE", help="the record, or the archive")
    add_trust_options(parser)
    parser.add_argument("--tracker", type=_tracker, metavar="T", help="also check that this ballot counts")
    parser.add_argument(
        "--code",
        action="store_true",
        help="ask for a voter's link or code, and show the tracker that counts for it, or that it has no ballot",
    )
    add_json(parser)


def _tracker(text: str) -> str:
    tracker = "".join(text.split()).removesuffix("=")
    if not re.fullmatch("[A-Za-z0-9+/]{43}", tracker):
        raise argparse.ArgumentTypeError(f"{text[:80]!r} is not a tracker: expected 43 letters, digits, + or /")
    return tracker


def run(options: argparse.Namespace) -> int:
    """Check the file, and print the verdict."""
    try:
        with opened(options.file) as (first, read):
            if first.name == archive.FIRST_NAME:
                with ThreadPoolExecutor(os.cpu_count()) as workers:  # libsodium releases the interpreter lock
                    audited = audit_election(archive.read_archive(first, read), workers.map)
                report = _report_archive(audited, options.tracker)
            else:
                checked, is_trusted = check_with_options(first, read, options)
                report = _report_record(checked, options.tracker, is_trusted=is_trusted)
                if options.tracker and not options.code and checked.paper.definition.has_credentials:
                    report.notes.append(_comparison_advice(checked.facts.stored.id))
        if options.code and first.name == archive.FIRST_NAME:
            report.missing.append("A bare archive cannot tell which ballot counts for a code. The record can.")
        elif options.code:
            _report_code(report, checked, options.tracker)
    except InvalidArchive as error:
        report = _Findings(error=str(error))
    except UnsupportedElection as error:
        report = _Findings(missing=[f"This program cannot check the election's ballots or its result: {error}."])
    (_print_json if options.json else _print_text)(report)
    return report.code


@contextmanager
def opened(path: Path) -> Iterator[tuple[Entry, Read]]:
    """Open a record or an archive. Yields its first header, and a function that reads on and shows the progress.

    Raises CommandError if the file cannot be read, and InvalidArchive if it does not begin with a header.
    """
    done = 0
    try:
        with path.open("rb") as file, progress("checking", path.stat().st_size or None, of_file=True) as update_bar:

            def read(size: int) -> bytes:
                nonlocal done
                data = file.read(size)
                if (done + len(data)) >> 20 != done >> 20 or len(data) < size:
                    update_bar(completed=done + len(data))
                done += len(data)
                return data

            yield read_entry(read(BLOCK_BYTES)), read
    except OSError as error:
        raise CommandError(f"{path} cannot be read: {error.strerror or error}") from None


def check_with_options(first: Entry, read: Read, options: argparse.Namespace) -> tuple[CheckedRecord, bool]:
    """Check a record against the network that `add_trust_options` names. Also returns whether one was named."""
    trusted = trusted_domain(options, None)
    if trusted is None and options.override:
        raise CommandError("--override needs --genesis or --genesis-hash")
    overrides = () if trusted is None else load_overrides(options.override, trusted.genesis_hash)
    return check_record(first, read, trusted, overrides), trusted is not None


def ask_credential(checked: CheckedRecord, advise: Callable[[str], None]) -> int:
    """Read a voter's code or link, unseen or from standard input, and return its secret key in the record's election.

    A bare code names no election, so `advise` then gets a sentence that asks the voter to compare the id.
    Raises CommandError if the text has no code, or is a link to another election.
    """
    id_ = checked.facts.stored.id
    typed = getpass.getpass("your link or code: ") if sys.stdin.isatty() else sys.stdin.readline()
    with as_command_error(ValueError):
        code = code_in(typed.removeprefix("\ufeff"))
    with as_command_error(ValueError, prefix="the election id in your link is too large: "):
        linked = _LINKED_ID.findall(decode_link(typed))
        others = [text for text, *_ in linked if election_id_of_text(text) != id_]
    if others:
        raise CommandError(
            f"your link is for election {others[0]}, but this is the record of election {show_election_id(id_)}. "
            "Fetch your election's record. If a gateway gave you this one in its place, tell the organiser"
        )
    if not linked:
        advise(_comparison_advice(id_))
    return derive_credential(checked.paper.definition.uuid, code)


def _comparison_advice(id_: int) -> str:
    """Ask the voter to compare an id. The pages print a UUID as such, and `election codes` prints it in decimal."""
    paths = " or ".join(sorted({f"/v/{id_}", f"/v/{show_election_id(id_)}"}))
    return f"Compare the election's id: unless the link on your slip has exactly {paths}, this is another election."


def network_mark(genesis_hash: bytes) -> str:
    """The name of a network on a voter's slip: the first eight bytes of its genesis hash."""
    return "0x" + genesis_hash[:8].hex()


# --- what was shown ----------------------------------------------------------------------------------------------


def _report_record(checked: CheckedRecord, tracker: str | None, *, is_trusted: bool) -> _Findings:
    head, facts, paper, box = checked
    definition = paper.definition
    network = network_mark(head.genesis_hash)
    header = head.header
    about = {"election_id": str(facts.stored.id), "title": definition.title, "uuid": definition.uuid}
    about |= {"fingerprint": paper.fingerprint, "network": network, "state": facts.state.name.lower()}
    numbers = {"block": header.number, "roll_changes": facts.roll.changes, "network_checked": is_trusted}
    result = checked.result
    when = _date(header.timestamp)
    if result.quorum_met is False:
        result = result._replace(questions=tuple(question.without_winners() for question in result.questions))
    report = _Findings(about | numbers, result, definition.questions, has_sealed=facts.sums.sealed_voters > 0)
    report.shown.append(
        f"These are the definition, the roll and all ballots of election {facts.stored.id} on network {network}, "
        f"{'which you named, ' * is_trusted}as of its final block {header.number} ({when})."
    )
    kind = "sealed" if tracker in box.sealed else RECEIPT_KINDS[kinds_taken(definition)[0]]
    _report_ballots(report, box, tracker, kind, is_last=facts.is_closed)
    _report_ending(report, checked)
    report.about["delivery"] = delivery_outcome(facts.stored, definition, facts.state)
    if report.about["delivery"] == "timed-out":
        report.notes.append(f"{TIMEOUT_WARNING} {TIMEOUT_REASON}")
    if missing := _missing_result(checked):
        report.missing.append(missing)
    elif facts.stored.is_shuffled and facts.trustees is not None:
        report.shown.append(
            f"The count is proven: {counted(facts.trustees.threshold, 'trustee has', 'trustees have')} shuffled the "
            "ballots, and as many have decrypted them, with valid proofs. "
            "The trustees have attested exactly this count."
        )
    elif facts.stored.is_secret:
        report.shown.append(
            f"The decryption is proven: both proofs of {counted(len(facts.decryptions), 'trustee')} hold."
        )
    if facts.sums.sealed_voters:
        report.notes.append(f"{facts.sums.sealed_voters} of the ballots are sealed: they are kept, and never counted.")
    if not is_trusted:
        report.notes.append(
            f"Anybody can make up a network. Compare {network} with your slip, or name the network with --genesis."
        )
    if definition.roll:
        frozen = "is final" if facts.is_closed or Flag.FROZEN in facts.stored.flags else "is not frozen"
        report.notes.append(
            f"The roll has {counted(facts.roll.voters, 'voter')} of weight {facts.roll.weight}, and {frozen}; it had "
            f"{counted(facts.roll.changes, 'change')} after the opening. Only the organiser can tell if it is the "
            "right one."
        )
    else:
        report.notes.append("The election has no roll, so no check can show who was entitled to vote.")
    return report


def _date(seconds: int) -> str:
    """A time for people. Unlike `datetime`, this goes beyond the year 9999, as an election's end can."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(min(seconds, 1 << 48)))


def _report_ending(report: _Findings, checked: CheckedRecord) -> None:
    """Tell the planned and the real end, the ballots that came after it, and the trustees."""
    facts = checked.facts
    stored = checked.facts.stored
    planned = checked.paper.definition.closes_at
    by_hand = Flag.CLOSED_EARLY in stored.flags
    late = stored.late if stored.rules.watches_late_ballots else None
    report.about |= {"rules_version": stored.version, "planned_closes_at": planned or None}
    report.about |= {"closes_at": stored.closes_at or None, "closed_by_hand": by_hand, "delivered_after_end": late}
    has_ended = by_hand or facts.state in (ElectionState.DELIVERING, ElectionState.CLOSED)
    report.shown.append(_describe_end(checked, has_ended))
    if has_ended and late is None:
        report.notes.append("Version 1 of the rules does not record which ballots were delivered after the end.")
    elif has_ended or late:
        report.shown.append(f"Ballots delivered after the end: {late}.")
    if late:
        report.notes.append("Only the gateway that delivered a ballot after the end knows when it was cast.")
    if has_ended and (dated := sum((one.cast_at or 0) >= stored.end_ms for one in checked.box.voters.values())):
        report.notes.append(f"Ballots that count, although they are dated after the end: {dated}.")
    if facts.trustees is not None:
        names = ["0x" + address.hex() for address in facts.trustee_addresses]
        needed = facts.trustees.threshold
        report.about |= {"trustees": names, "trustees_needed": needed}
        report.shown.append(f"Any {needed} of these trustees can decrypt together: {', '.join(names)}.")


def _describe_end(checked: CheckedRecord, has_ended: bool) -> str:
    """Sentences on the planned end of voting, its extensions, and the real end."""
    facts = checked.facts
    stored = facts.stored
    planned = checked.paper.definition.closes_at
    by_hand = Flag.CLOSED_EARLY in stored.flags
    words = [f"The planned end was {_date(planned)}." if planned else "No end was planned."]
    if stored.extensions:
        words.append(f"It was moved later {'once' if stored.extensions == 1 else f'{stored.extensions} times'}.")
    if has_ended:
        words.append(f"Voting {'was closed by hand' if by_hand else 'ended'} at {_date(stored.closes_at)}.")
    elif stored.closes_at and facts.state is not ElectionState.CANCELLED:
        words.append(f"Voting ends at {_date(stored.closes_at)}.")
    return " ".join(words)


def _missing_result(checked: CheckedRecord) -> str | None:
    """Why a record shows no final result; None if it shows one."""
    facts = checked.facts
    least = checked.paper.definition.ballots_min
    if facts.state is ElectionState.CANCELLED:
        return "The election was cancelled, so it has no result."
    if not facts.is_closed:
        return f"There is no final result yet: in this record the election is {facts.state.name.lower()}."
    if facts.sums.marks is not None:
        return None
    if facts.sums.voters < least:
        return f"There is no result: an election with fewer than {least} voters is never decrypted."
    what = "sums" if facts.board is None else "ballots"
    return f"There is no result yet: in this record the trustees have not decrypted the {what}."


def _report_archive(audited: AuditResult, tracker: str | None) -> _Findings:
    form = audited.election
    box = audited.box
    sums = audited.sums
    # An archive says nothing of seats, majorities or methods. So it names no winners, and its rankings are not counted.
    result = result_of(Definition(form.uuid, form.uuid, form.questions), sums._replace(rows=()), 0)
    questions = tuple(question.without_winners()._replace(working=None) for question in result.questions)
    about = {"uuid": form.uuid, "fingerprint": form.fingerprint}
    report = _Findings(about, result._replace(questions=questions), form.questions)
    if sums.rows:
        report.about["rows"] = [
            [[*row] for row, times in one.weights.items() for _ in range(times)] for one in sums.rows
        ]
        report.shown.append("The ballots that rank or score were shuffled by enough trustees, with valid proofs.")
        report.notes.append("An archive does not say by which method those are counted. --json lists their marks.")
    _report_ballots(report, box, tracker, "secret", is_last=audited.has_ended)
    if sums.marks is None:
        report.missing.append("There is no result yet in this archive.")
    else:
        report.missing.append(
            "Consistent, decryption unproven: the archive has no second proofs, and a trustee can forge Belenios' own."
        )
    report.notes.append("An archive cannot tell whether the gateways delivered their votes in time. The record can.")
    report.missing.append(
        "A bare archive does not show that its key, voters and ballots are a network's. The election's record does."
    )
    return report


def _report_ballots(report: _Findings, box: BallotBox, tracker: str | None, kind: str, *, is_last: bool) -> None:
    """`kind` is that of the ballot with the tracker. `is_last` says whether no more ballots can come."""
    ballots = len(box.trackers)
    voters = len(box.voters)
    report.about |= {"ballots": ballots, "counted": voters}
    again = f", and later ones replaced {ballots - voters} of them" if ballots > voters else ""
    valid = "The only ballot is valid" if ballots == 1 else f"All {ballots} ballots are valid"
    report.shown.append(f"{valid}{again}. The sums are those of the {counted(voters, 'that counts', 'that count')}.")
    if tracker is None:
        return
    counts = box.trackers.get(tracker)
    report.about["tracker"] = {None: "absent", False: "replaced", True: "counts"}[counts]
    if counts:
        report.shown.append(f"The {kind} ballot with the tracker {tracker} is among those{' so far' * (not is_last)}.")
    elif counts is None:
        later = "" if is_last else ". The file is from before the end: fetch the election's record again"
        report.error = f"no ballot has the tracker {tracker}{later}"
    else:
        report.error = f"the ballot with the tracker {tracker} was replaced by a later one of the same voter"


def _report_code(report: _Findings, checked: CheckedRecord, tracker: str | None) -> None:
    """Ask for a code, and say what counts for it. To have no ballot is no error: its voter may have stayed away."""
    facts = checked.facts
    definition = checked.paper.definition
    if not definition.has_credentials:
        raise CommandError(f"--code: the voters of election {facts.stored.id} have no codes; use --tracker")
    voter = multiply_base(ask_credential(checked, report.notes.append))
    if not checked.box.weight_of(voter):
        raise CommandError("this code is not on the record's roll, so it has no ballot: it is mistyped, void or newer")
    is_cancelled = facts.state is ElectionState.CANCELLED
    ballot = None if is_cancelled else checked.box.voters.get(voter)
    report.about["code_tracker"] = ballot.tracker if ballot else None
    if ballot:
        report.shown.append(f"A ballot with this code counts. Its tracker is {ballot.tracker}")
        report.notes.append("If you did not cast that ballot, somebody else has used your code.")
    else:
        report.shown.append("This code has no ballot that counts.")
    if not definition.roll:
        report.missing.append(ANY_CODE_FITS)
    if not facts.is_closed and not is_cancelled:
        report.missing.append("This record cannot tell what came later with this code: fetch it again after the end.")
    if tracker not in (None, report.about["code_tracker"]):
        report.error = report.error or f"the ballot with the tracker {tracker} does not count for this code"


# --- printing ----------------------------------------------------------------------------------------------------


def _print_json(report: _Findings) -> None:
    document = {"valid": report.code == VALID, "verdict": _VERDICTS[report.code], "fault": report.error}
    document |= report.about | {"shown": report.shown, "not_shown": report.missing, "notes": report.notes}
    if report.result is not None:
        questions = [question.document() for question in report.result.questions]
        document |= report.result._asdict() | {"questions": questions}
    print(json.dumps(document))


def _print_text(report: _Findings) -> None:
    console = make_console(soft_wrap=True)

    def say(text: str, style: str = "") -> None:
        console.print(Text(printable(text), style))

    if title := report.about.get("title"):
        say(f"Election {report.about['election_id']}: {title}", "bold")
    if (result := report.result) is not None:
        for asked, question in zip(map(question_document, report.asked), result.questions, strict=True):
            say(f"  {question.title}", "bold")
            beside = rows_beside_options(asked, question.document(), result.total_weight, has_sealed=report.has_sealed)
            for line in (*_question_lines(question, beside, is_final=not report.missing), *rule_lines(asked)):
                say(f"  {line}")
            if report.about.get("delivery") == "timed-out":
                say(f"  {TIMEOUT_WARNING}", "yellow bold")
        quorum = {None: "", True: "; the quorum is met", False: "; the quorum is not met, so nobody is elected"}[
            result.quorum_met
        ]
        say(f"  {counted(result.total, 'voter')} of weight {result.total_weight:,}{quorum}")
    for sign, style, lines in (("✓", "green", report.shown), ("?", "yellow", report.missing), ("·", "", report.notes)):
        for line in lines:
            say(f"{sign} {line}", style)
    if report.error:
        say(f"✗ Not valid: {report.error}", "red bold")
    elif report.missing:
        say("Not proven: nothing false was found, but the lines with ? are not shown.", "yellow bold")
    else:
        say("Valid: this is the result of exactly these ballots.", "green bold")


def _question_lines(question: QuestionResult, beside: dict[str, int], *, is_final: bool) -> Iterator[str]:
    for option in question.results:
        if option.count is not None:
            rank = " (wins)" * (option.name in question.winners) + " (tied)" * (option.name in question.tied)
            yield f"{option.count:>14,}  {option.percentage:6.2f} %  {option.name}{rank * is_final}"
    for label, weight in beside.items():
        yield f"{weight:>14,}  {'':8}  {label}"
    if is_final:
        document = question.document()
        yield from working_lines(document, lacks_quorum=False)  # without a quorum, the result has no working
        yield from seat_lines(document)
    if question.passed is not None and is_final:
        yield f"{'':14}  The motion {'passed' if question.passed else 'failed'}."
