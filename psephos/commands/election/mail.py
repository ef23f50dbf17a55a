"""`psephos election mail`: sends voters their links, or reminders, from the organiser's computer.

A gateway is asked only for what is public. Each message that the server has taken is noted on disk before the next
one goes, so after a kill at most one goes twice.
"""

import argparse
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from email.message import EmailMessage
from functools import partial
from pathlib import Path
from typing import Any

from chain.errors import CommandError, as_command_error, describe
from chain.secret.group import point_text
from cluster.network import load
from psephos.commands.election.codes import UNCHECKED, read_election_id
from psephos.commands.election.letters import Letter, address_of, message_of
from psephos.commands.election.mailserver import VARIABLE, MailServer
from psephos.commands.election.votertable import read_rows, read_table
from psephos.helpers.gatewayclient import GatewayClient, add_gateway_options, find_gateway
from psephos.helpers.options import add_data_dir
from psephos.helpers.output import printable
from psephos.helpers.progress import progress
from serving.files import appending

Compose = Callable[[Letter], EmailMessage]

REPORT_EVERY = 100
_VOTER = slice(74, 106)  # in a leaf (docs/RECEIPTS.md)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Sends each voter their link from this computer, so that no gateway sees a code. What is sent is noted in "
        "FILE.sent: run again, the command goes on where it was. Exits with 1 if an address was refused."
    )
    parser.add_argument("election", metavar="ID", help="an election that was created with codes")
    parser.add_argument(
        "file", type=Path, metavar="FILE", help="the links from `election codes` or the page, with a column email"
    )
    parser.add_argument(
        "--smtp",
        required=True,
        metavar="URL",
        help="smtps://[USER@]HOST[:465], or smtp://[USER@]HOST[:587] with STARTTLS except on loopback",
    )
    parser.add_argument("--from", dest="sender", required=True, metavar="ADDRESS", help="the sender's address")
    parser.add_argument("--password-file", type=Path, metavar="F", help=f"the user's password (default: ${VARIABLE})")
    parser.add_argument(
        "--remind", action="store_true", help="FILE is your table: remind those who have not voted, without a code"
    )
    parser.add_argument("--site", metavar="URL", help="the URL of the voting site, if FILE has codes but no links")
    parser.add_argument("--dry-run", action="store_true", help="show one message, and send nothing")
    add_gateway_options(parser, "read")
    add_data_dir(parser)


def run(options: argparse.Namespace) -> int:
    """Send the messages that are not sent yet. Returns 1 if an address was refused. Raises CommandError."""
    id_, path = read_election_id(options.election), options.file
    with as_command_error(ValueError, prefix=f"--from {options.sender!r}: "):
        sender = address_of(options.sender)
    letters = _reminders(path) if options.remind else _invitations(path, id_, options.site)
    if not any(letter.email for letter in letters):
        raise CommandError(f"{path} has no addresses: add a column `email`")
    if not options.gateway and load(options.data_dir) is None:  # the organiser has used only the pages
        options.gateway = letters[0].link.rpartition("/v/")[0]
    with closing(find_gateway(options)) as gateway:
        election = gateway.get(f"/api/elections/{id_}")
        if election["state"] not in ("scheduled", "open"):
            raise CommandError(f"election {id_} is {election['state']}: nobody can vote, so nothing is sent")
        if options.remind:
            letters = _not_voted(gateway, id_, letters)
    for letter in letters:
        if not letter.email:
            print(f"! {printable(letter.name) or 'A voter without a name'} has no address, and gets no mail")
    letters = list({letter.mark: letter for letter in letters if letter.email}.values())
    compose = partial(message_of, election=election, sender=sender)
    if options.dry_run:
        return _show(letters, compose)
    with closing(MailServer(options.smtp, options.password_file, sender.addr_spec)) as server:
        return _send(server, letters, compose, Path(f"{path}.sent"))


def _invitations(path: Path, id_: int, site: str | None) -> list[Letter]:
    if path.suffix == UNCHECKED:
        raise CommandError(f"the codes in {path} may not be on the roll: repeat `psephos election codes` first")
    letters = []
    for row in read_rows(path, "email"):
        name, link = row.get("name", ""), row.get("link")
        if not link and not (site and row.get("code")):
            advice = "name the voting site with --site" if row.get("code") else "if it is your table, add --remind"
            raise CommandError(f"{path} has no link for {name!r}: {advice}")
        link = link or f"{str(site).rstrip('/')}/v/{id_}#{row['code']}"
        if not re.fullmatch(rf"https?://[^\s#]+/v/{id_}#\S+", link) or row.get("election", str(id_)) != str(id_):
            raise CommandError(f"{path}: the link of {name!r} does not lead to election {id_}. Check ID and FILE")
        letters.append(Letter(name, row["email"], link))
    return letters


def _reminders(path: Path) -> list[Letter]:
    slips = [slip for slip in read_table(path).values() if not slip.revoked and not slip.pending]
    return [Letter(slip.name, dict(slip.more).get("email", ""), credential=slip.credential) for slip in slips]


def _not_voted(gateway: GatewayClient, id_: int, letters: Sequence[Letter]) -> list[Letter]:
    """The reminders of those who are on the roll and have no ballot, by the gateway's word."""

    def listed(path: str, items: str, total: str) -> Iterator[dict[str, Any]]:
        at = 0
        while (page := gateway.get(f"{path}?from={at}"))[items]:
            yield from page[items]
            if (at := at + len(page[items])) >= page[total]:
                break

    weights = {one["credential"]: one["weight"] for one in listed(f"/api/elections/{id_}/voters", "entries", "total")}
    if not any(letter.credential in weights for letter in letters):
        raise CommandError(f"no slip of this table is on the roll of election {id_}. Check ID and FILE")
    for one in listed(f"/log/{id_}/leaves", "leaves", "size"):
        weights.pop(point_text(bytes.fromhex(one["leaf"][2:])[_VOTER]), None)
    return [letter for letter in letters if weights.get(letter.credential)]


def _print_refusal(letter: Letter, reason: object) -> None:
    print(printable(f"✗ {letter.name} <{letter.email}>: {reason}"), flush=True)


def _show(letters: Sequence[Letter], compose: Compose) -> int:
    good = []
    for letter in letters:
        try:
            address_of(letter.email)
            good.append(letter)
        except ValueError as error:
            _print_refusal(letter, error)
    for message in map(compose, good[:1]):
        head = [f"{name}: {message[name]}" for name in ("From", "To", "Subject")]
        print("\n".join([*head, "", *message.get_content().splitlines(), ""]))
    print(f"Nothing was sent. There are messages for {len(good):,} voters.")
    return int(len(good) < len(letters))


def _send(server: MailServer, letters: Sequence[Letter], compose: Compose, notes: Path) -> int:
    sent = 0
    with appending(notes) as note, progress("messages") as update_bar:
        before = set(notes.read_bytes().split())
        due = [letter for letter in letters if letter.mark.encode() not in before]
        for done, letter in enumerate(due):
            update_bar(completed=done, total=len(due))
            if done % REPORT_EVERY == 0:
                print(f"Sending message {done + 1:,} of {len(due):,} …", flush=True)
            try:
                refusal = server.send(compose(letter))
            except OSError as error:  # first, since a bad certificate is a ValueError too
                raise CommandError(
                    f"the mail server failed after {sent:,} of {len(due):,} messages ({printable(describe(error))}). "
                    "Check --smtp, --from and the password, and repeat the command: it goes on where it was"
                ) from None
            except ValueError as error:
                refusal = str(error)
            if refusal:
                _print_refusal(letter, refusal)
            else:
                note(f"\n{letter.mark}\n".encode())  # on a line of its own, even after one that a power cut has torn
                sent += 1
    refused = len(due) - sent
    print(f"{'✗' if refused else '✓'} {sent:,} sent, {refused:,} refused, {len(letters) - len(due):,} sent before")
    if refused:
        print("  Correct the addresses in the file, and repeat the command: it sends only what is missing.")
    elif letters and not due:
        print(f"  To send them once more, delete {notes}.")
    return int(refused > 0)
