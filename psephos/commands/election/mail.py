"""`psephos election mail`: sends voters their links, or reminders, from the organiser's computer.

Mail cannot be recalled, so each code is first looked up on the roll. A gateway is asked only for what is public. Each
message that the server has taken is noted on disk before the next one goes, so after a kill at most one goes twice.
"""

import argparse
import ipaddress
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from email.message import EmailMessage
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from chain.errors import CommandError, as_command_error, describe
from chain.secret.codes import public_credential, read_code
from chain.secret.group import point_text
from psephos.commands.election.codes import UNCHECKED, describe_wrong_site, read_election_id
from psephos.commands.election.letters import Letter, address_of, message_of
from psephos.commands.election.mailserver import VARIABLE, MailServer, QuotaReached, TryLater
from psephos.commands.election.verify import network_mark
from psephos.commands.election.voterlist import address_columns, addresses_in, mail_notes
from psephos.commands.election.votertable import Row, further, read_rows, read_table
from psephos.helpers.gatewayclient import GatewayClient, add_gateway_options, find_gateway
from psephos.helpers.progress import progress
from serving.disk.files import appending
from serving.http.hosts import LOCAL, is_address
from serving.text.plural import counted
from serving.text.urls import without_passwords

Compose = Callable[[Letter], EmailMessage]

REPORT_EVERY = 100
PUT_OFF_IN_A_ROW_MAX = 3
PENDING_WAIT_S = 10.0
POLL_INTERVAL_S = 0.2
_PUT_OFF = "later:"  # in FILE.sent, before the mark of a letter that the server has put off
_VOTER = slice(74, 106)  # in a leaf (docs/reference/receipt-format.md)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Sends each voter their link from this computer, so that no gateway sees a code. What is sent is noted in "
        "FILE.sent: run again, the command goes on where it was. Exits with 1 if a message is left to send. "
        "The election is read from --gateway or --data-dir if you give one, otherwise from the links' site."
    )
    parser.add_argument("election", metavar="ID", help="an election that was created with codes")
    parser.add_argument(
        "file", type=Path, metavar="FILE", help="the links from `election codes` or the page, with addresses"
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
    parser.add_argument("--yes", action="store_true", help="send despite warnings about links or shared addresses")
    add_gateway_options(parser, "read")
    parser.add_argument(
        "--data-dir", type=Path, metavar="D", help="the network's folder (default: the links' site, or else ./data)"
    )


def run(options: argparse.Namespace) -> int:
    """Send the messages that are not sent yet. Returns 1 if one is left to send. Raises CommandError."""
    id_ = read_election_id(options.election)
    path = options.file
    with as_command_error(ValueError, prefix=f"--from {options.sender!r}: "):
        sender = address_of(options.sender)
    rows = [] if options.remind else read_rows(path)
    letters = _reminders(path) if options.remind else _invitations(path, rows, id_, options.site)
    with closing(_gateway(options, letters[0])) as gateway:
        election = gateway.get(f"/api/elections/{id_}")
        _require_network(gateway, id_, path, {row["network"] for row in rows if row.get("network")})
        if election["state"] not in ("scheduled", "open"):
            raise CommandError(f"election {id_} is {election['state']}: nobody can vote, so nothing is sent")
        letters, unlisted = _on_the_roll(gateway, election, path, letters)
        if options.remind:
            letters = _not_voted(gateway, id_, letters)
    letters = list({letter.mark: letter for letter in _with_address(letters)}.values())
    warnings = list(_warnings(letters, election))
    for warning in warnings:
        print(f"! Warning: {without_passwords(warning)}", flush=True)
    compose = partial(message_of, election=election, sender=sender)
    if options.dry_run:
        is_complete = _show(letters, compose)
    elif warnings and not options.yes:
        raise CommandError(
            f"nothing is sent, since mail cannot be recalled. Correct what the warnings name in {path}, or add --yes"
        )
    else:
        with closing(MailServer(options.smtp, options.password_file, sender.addr_spec)) as server:
            is_complete = _send(server, letters, compose, Path(f"{path}.sent"))
    return 0 if is_complete and not unlisted else 1


# --- who gets a letter -------------------------------------------------------------------------------------------


def _invitations(path: Path, rows: Sequence[Row], id_: int, site: str | None) -> list[Letter]:
    if path.suffix == UNCHECKED:
        raise CommandError(f"the codes in {path} may not be on the roll: repeat `psephos election codes` first")
    letters = []
    voters = [{"name": row.get("name", ""), **dict(further(row))} for row in rows]
    for row, address in zip(rows, _addresses(path, voters), strict=True):
        name = row.get("name", "")
        link = row.get("link")
        if not link and not (site and row.get("code")):
            advice = "name the voting site with --site" if row.get("code") else "if it is your table, add --remind"
            raise CommandError(f"{path} has no link for {name!r}: {advice}")
        link = link or f"{str(site).rstrip('/')}/v/{id_}#{row['code']}"
        if not re.fullmatch(rf"https?://[^\s#]+/v/{id_}#\S+", link) or row.get("election", str(id_)) != str(id_):
            raise CommandError(f"{path}: the link of {name!r} does not lead to election {id_}. Check ID and FILE")
        letters.append(Letter(name, address, link))
    return letters


def _reminders(path: Path) -> list[Letter]:
    slips = [slip for slip in read_table(path).values() if not slip.revoked and not slip.pending]
    addresses = _addresses(path, [slip.voter for slip in slips])
    return [Letter(slip.name, one, credential=slip.credential) for slip, one in zip(slips, addresses, strict=True)]


def _addresses(path: Path, voters: Sequence[Row]) -> list[str]:
    """Each voter's address, or "". Names their column, since it might be a manager's. Raises CommandError."""
    columns = address_columns(voters)
    notes = " ".join(mail_notes(voters))
    if len(columns) != 1 or not any(voter.get(columns[0]) for voter in voters):
        raise CommandError(f"{path}: {notes}")
    if notes:
        print(notes, flush=True)
    (column,) = columns
    return [voter[column] if column != "name" or "@" in voter[column] else "" for voter in voters]


def _site_of(letter: Letter) -> str:
    """The site of a letter's link, like https://vote.example; "" for a reminder."""
    return letter.link.partition("#")[0].rpartition("/v/")[0]


def _gateway(options: argparse.Namespace, first: Letter) -> GatewayClient:
    """The gateway that the options name, or else the links' site. ./data may hold any network, so it comes last."""
    if not options.gateway and options.data_dir is None:
        options.gateway = _site_of(first) or options.site
        options.data_dir = Path("data")
    return find_gateway(options)


def _require_network(gateway: GatewayClient, id_: int, path: Path, named: set[str]) -> None:
    """Raise CommandError if the file names another network than the gateway's. A file from the page names none."""
    if not named:
        return
    mark = network_mark(bytes.fromhex(gateway.get(f"/log/{id_}/head")["genesisHash"][2:]))
    if others := named - {mark}:
        raise CommandError(
            f"{path} is for the network {min(others)}, but {gateway.url} serves {mark}. Nothing is sent: "
            "name a gateway of the file's network with --gateway"
        )


def _listed(gateway: GatewayClient, path: str, items: str, total: str) -> Iterator[dict[str, Any]]:
    """The items of all pages of a list. `items` and `total` name the fields of a page."""
    at = 0
    while (page := gateway.get(f"{path}?from={at}"))[items]:
        yield from page[items]
        at += len(page[items])
        if at >= page[total]:
            break


def _credential(letter: Letter, uuid: str) -> str:
    """The public credential of a letter's slip; "" if its link holds no code."""
    if not letter.link:
        return letter.credential
    try:
        return point_text(public_credential(uuid, read_code(letter.link.partition("#")[2])))
    except ValueError:
        return ""


def _on_the_roll(
    gateway: GatewayClient, election: dict[str, Any], path: Path, letters: Sequence[Letter]
) -> tuple[list[Letter], int]:
    """The letters whose slips can vote, and the number of slips that were never on the roll. Names all it leaves out.

    A credential depends on the network and the election. So if none is on the roll, this raises CommandError.
    """
    id_ = election["election_id"]
    entries = _listed(gateway, f"/api/elections/{id_}/voters", "entries", "total") if election["roll"] else ()
    roll = {entry["credential"]: entry["weight"] for entry in entries}  # the weight 0 revokes
    weights = [roll.get(_credential(letter, election["uuid"])) for letter in letters]
    if weights.count(None) == len(letters):
        raise CommandError(
            f"no slip of {path} is on the roll of election {id_} at {gateway.url}, so the file is for another election "
            "or network. Nothing is sent: check ID and FILE, or name the right gateway with --gateway"
        )
    for letter, weight in zip(letters, weights, strict=True):
        if weight is None:
            _print_refusal(letter, "this slip is not on the roll, so it gets no mail. Check its line in the file")
        elif not weight:
            print(f"! {_named(letter)} has a void slip in this file, and gets no mail from it", flush=True)
    return [letter for letter, weight in zip(letters, weights, strict=True) if weight], weights.count(None)


def _why_incomplete(gateway: GatewayClient, id_: int) -> str | None:
    """Why the gateway's log of an election may lack ballots that were cast; None if it knows of no reason."""
    results = gateway.get(f"/api/votes/results?election_id={id_}")
    if results["pending"]:
        return f"ballots are still pending ({results['pending']:,})"
    return "the gateway may lack the newest ballots (its results are stale)" if results["stale"] else None


def _not_voted(gateway: GatewayClient, id_: int, letters: Sequence[Letter]) -> list[Letter]:
    """The reminders of those who have no ballot, by the gateway's word. Raises CommandError if it cannot tell."""
    end_s = time.monotonic() + PENDING_WAIT_S
    if doubt := _why_incomplete(gateway, id_):
        print(f"! Warning: {doubt}. Waiting up to {PENDING_WAIT_S:.0f} s …", flush=True)
    while doubt and time.monotonic() < end_s:
        time.sleep(POLL_INTERVAL_S)
        doubt = _why_incomplete(gateway, id_)
    if doubt:
        raise CommandError(
            f"{doubt}, so their voters would be told that they have not voted. Nothing is sent: repeat the command "
            "once the gateway has counted them"
        )
    leaves = _listed(gateway, f"/log/{id_}/leaves", "leaves", "size")
    voted = {point_text(bytes.fromhex(one["leaf"][2:])[_VOTER]) for one in leaves}
    return [letter for letter in letters if letter.credential not in voted]


def _with_address(letters: Sequence[Letter]) -> Iterator[Letter]:
    for letter in letters:
        if letter.email:
            yield letter
        else:
            print(f"! {_named(letter)} has no address, and gets no mail")


def _warnings(letters: Sequence[Letter], election: dict[str, Any]) -> Iterator[str]:
    invitations = [letter for letter in letters if letter.link]
    for site in dict.fromkeys(map(_site_of, invitations)):
        if reach := _limited_reach(site):
            yield f"the links lead to {site}, which opens only {reach}. Voters elsewhere cannot use them"
        if problem := describe_wrong_site(site, election):
            yield problem
    addresses = Counter(address for letter in invitations for address in addresses_in([letter.email]))
    for address, codes in addresses.items():
        if codes > 1:
            yield f"{address} gets {codes:,} codes. Its reader can vote with each"


def _limited_reach(site: str) -> str:
    """The only place where a site can be opened, in words; "" if its address does not show a limit."""
    with as_command_error(ValueError, prefix=f"the links' site {site} is no address: "):
        host = urlsplit(site).hostname or ""
    address = ipaddress.ip_address(host) if is_address(host) else None
    if host.rpartition(".")[2] == LOCAL or (address and (address.is_loopback or address.is_unspecified)):
        return "on this computer"
    return "in its local network" if address and not address.is_global else ""


# --- sending -----------------------------------------------------------------------------------------------------


def _named(letter: Letter) -> str:
    return letter.name or "A voter without a name"


def _print_refusal(letter: Letter, reason: object) -> None:
    print(f"✗ {letter.name} <{letter.email}>: {reason}", flush=True)


def _show(letters: Sequence[Letter], compose: Compose) -> bool:
    """Print the first message. Returns whether all addresses are well-formed."""
    good = []
    for letter in letters:
        try:
            address_of(letter.email)
            good.append(letter)
        except ValueError as error:
            _print_refusal(letter, error)
    for message in map(compose, good[:1]):
        head = [f"{name}: {message[name]}" for name in ("From", "To", "Subject")]
        print(*head, "", *message.get_content().splitlines(), "", sep="\n")
    print(f"Nothing was sent. There are messages for {counted(len(good), 'voter')}.")
    return len(good) == len(letters)


def _due(letters: Sequence[Letter], notes: Path) -> list[Letter]:
    """The letters that are not sent yet. Those that were put off come last, so that they cannot hold up the others."""
    places = {note: place for place, note in enumerate(notes.read_text("ascii", "replace").split())}
    unsent = [letter for letter in letters if letter.mark not in places]
    return sorted(unsent, key=lambda letter: places.get(_PUT_OFF + letter.mark, -1))


def _send(server: MailServer, letters: Sequence[Letter], compose: Compose, notes: Path) -> bool:
    """Send the letters that `notes` does not list as sent. Returns whether none is left."""
    sent = refused = put_off_in_a_row = 0
    with appending(notes) as append, progress("messages") as update_bar:

        def note(text: str) -> None:
            append(f"\n{text}\n".encode())  # on a line of its own, even after one that a power cut has torn

        due = _due(letters, notes)
        for done, letter in enumerate(due):
            if put_off_in_a_row == PUT_OFF_IN_A_ROW_MAX:
                print(f"Stopped: the mail server has not taken {put_off_in_a_row} messages in a row.")
                break
            update_bar(completed=done, total=len(due))
            if done % REPORT_EVERY == 0:
                print(f"Sending message {done + 1:,} of {len(due):,} …", flush=True)
            try:
                refusal = server.send(compose(letter))
                put_off_in_a_row = 0
            except QuotaReached as reply:
                note(_PUT_OFF + letter.mark)
                print(f"Stopped: you have reached the mail server's quota, which often lasts a day: {reply}")
                break
            except TryLater as reply:
                note(_PUT_OFF + letter.mark)
                print(f"! {letter.name} <{letter.email}> is left for the next run: {reply}", flush=True)
                put_off_in_a_row += 1
                continue
            except OSError as error:  # before ValueError, since a bad certificate is that too
                raise CommandError(
                    f"the mail server failed after {sent:,} of {counted(len(due), 'message')} "
                    f"({describe(error)}). "
                    "Check --smtp, --from and the password, and repeat the command: it goes on where it was"
                ) from None
            except ValueError as error:
                refusal = str(error)
            if refusal:
                _print_refusal(letter, refusal)
                refused += 1
            else:
                note(letter.mark)
                sent += 1
    left = len(due) - sent - refused
    counts = f"{sent:,} sent, {refused:,} refused, {len(letters) - len(due):,} sent before"
    print(f"{'✗' if refused or left else '✓'} {counts}{f', {left:,} left for later' if left else ''}")
    if refused:
        print("  Correct the addresses in the file, and repeat the command: it sends only what is missing.")
    if left:
        print("  The mail server does not take all now. Try later: the same command sends only what is missing.")
        print("  If its reply is about the sender, check --smtp and --from. You can also go on with another server.")
        print("  If it refuses the same few voters each time, check their addresses, or give them their slips.")
    if letters and not due:
        print(f"  To send them once more, delete {notes}.")
    return sent == len(due)
