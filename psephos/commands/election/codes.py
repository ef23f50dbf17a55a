"""`psephos election codes`: keeps the roll of an election with codes. The gateway gets only the codes' public halves.

New slips pass these steps, each on disk before the next begins. So the same command can finish an interrupted one.

    1. The codes are written to FILE.unchecked.
    2. The table gets their lines, marked as pending.
    3. The gateway adds them to the roll.
    4. The roll is proven from the validators' blocks. If it equals the table, FILE.unchecked becomes FILE.
    5. The table's lines are no longer pending.
"""

import argparse
import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

from chain.contracts.elections.lifecycle import VOTING
from chain.contracts.elections.records import leaf_prefix
from chain.contracts.elections.roll import ENTRIES_PER_CALL_MAX, VOTERS_MAX, WEIGHT_MAX
from chain.errors import CommandError, as_command_error
from chain.secret.codes import CODES, public_credential, read_code, write_code
from chain.secret.group import point_text
from gateway.messages.texts import UNEQUAL_WEIGHTS
from light.checking.identifiers import election_id_of_text
from light.following.pool import NoValidator
from light.reading.definitions import ProvenElection
from light.reading.logs import Logs
from light.reading.reads import ChainReader
from light.source import Source
from merkle.log import Frontier, leaf_hash
from psephos.commands.election.verify import network_mark
from psephos.commands.election.voterlist import addresses_in, mail_notes, name_key, read_voters, voter_lines
from psephos.commands.election.votertable import (
    CREDENTIAL,
    Row,
    Slip,
    differences,
    further,
    read_rows,
    read_table,
    whole_number,
    write_rows,
    write_table,
)
from psephos.helpers.follow import add_source_options, open_source
from psephos.helpers.gatewayclient import add_gateway_options, find_gateway
from psephos.helpers.output import Document, add_json, result
from psephos.helpers.progress import progress
from serving.disk.files import rename
from serving.text.plural import counted

PROVEN_WITHIN_S = 30.0
POLL_INTERVAL_S = 0.2
DIFFERENCES_SHOWN_MAX = 20
UNCHECKED = ".unchecked"


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Adds voters to an election's roll, and writes a slip with a code for each. The slips are written only once "
        "the validators prove that the roll equals your table. If the command is interrupted, repeat it. Without any "
        "change, it only compares the roll with the table."
    )
    parser.add_argument("election", metavar="ID", help="an election that was created with codes")
    new = parser.add_mutually_exclusive_group()
    new.add_argument("--count", type=int, metavar="N", help="add N voters without names")
    new.add_argument(
        "--voters",
        type=Path,
        metavar="F",
        help="add the voters of a CSV file with the columns name (or first name and last name) and perhaps weight "
        "(or votes). Others are kept",
    )
    parser.add_argument("--out", type=Path, metavar="F", help="a new CSV file for the slips, with their codes")
    parser.add_argument(
        "--table",
        type=Path,
        metavar="F",
        help="your CSV table of names, weights and public credentials, without codes. Keep it "
        "(default: table-ID.csv, in the folder of --out)",
    )
    parser.add_argument("--site", metavar="URL", help="the URL of the voting site; adds a link to each slip")
    parser.add_argument(
        "--revoke",
        action="append",
        default=[],
        metavar="SLIP",
        help="void a slip that has not voted: its number, name or credential. With --out alone, make another for it",
    )
    parser.add_argument("--freeze", action="store_true", help="end all changes to the roll, for good")
    parser.add_argument("--yes", action="store_true", help="with --freeze: go on despite warnings about new voters")
    parser.add_argument("--missing", action="store_true", help="list the slips that have not voted")
    add_json(parser)
    add_gateway_options(parser)
    add_source_options(parser)


def run(options: argparse.Namespace) -> int:
    """Change the roll as the options say, and compare it with the table. Raises CommandError if they differ."""
    id_ = read_election_id(options.election)
    if options.count is not None and not 1 <= options.count <= VOTERS_MAX:
        raise CommandError(f"--count {options.count}: must be from 1 to {VOTERS_MAX:,}")
    is_adding = bool(options.count or options.voters)
    if is_adding and options.out is None:
        raise CommandError("--count and --voters need --out, the file for the slips")
    path = options.table or (options.out or Path()).parent / f"table-{id_}.csv"
    files = [one.resolve() for one in (path, options.out, options.voters) if one is not None]
    if len(set(files)) < len(files):
        raise CommandError("--voters, --out and --table must name different files")
    table = {} if is_adding and not path.exists() else read_table(path)

    async def work() -> Document:
        async with proven_roll(options, id_) as roll:
            return await _Clerk(options, roll, path, table).work()

    with result(options, has_progress=True) as document:
        document |= asyncio.run(work())
    return 0


def read_election_id(text: str) -> int:
    """Parse an election's id that the user typed. Raises CommandError."""
    with as_command_error(ValueError, prefix=f"{text!r} is not an election's id: "):
        return election_id_of_text(text)


def describe_wrong_site(site: str, election: dict[str, Any]) -> str:
    """Why links to `site` may fail, for an election as GET /api/elections/ID shows it; "" if no reason is known."""
    own_url = election.get("own_url", "")
    if own_url in ("", site.rstrip("/")):
        return ""
    right = own_url or "the own URL of a gateway that can"
    return f"the links lead to {site}, but not every gateway can serve this election. Let them lead to {right}"


# --- the roll, as the validators prove it ------------------------------------------------------------------------


class ProvenRoll:
    """An election, and the `weights` of the credentials (in Belenios' hex) on its roll, without the revoked."""

    def __init__(self, source: Source, chain: ChainReader, election: ProvenElection) -> None:
        self.source = source
        self._chain = chain
        self.election = election
        self.weights: dict[str, int] = {}

    async def read_until(self, holds: Callable[[], bool]) -> bool:
        """Read again until `holds`, since the nodes may be behind the gateway. Returns False if that takes too long."""
        end_s = time.monotonic() + PROVEN_WITHIN_S + 2 * self._chain.block_time_s
        while True:
            if is_last := time.monotonic() > end_s:
                await self.source.head()  # on a slow link, it may be we who are behind
            self.election = await self._chain.election(self.election.id, self.election) or self.election
            voters = await self._chain.voters(self.election.id, self.election.roll)
            self.weights = {point_text(key): weight for key, weight in voters.listed()}
            if holds() or is_last:
                return holds()
            await asyncio.sleep(POLL_INTERVAL_S)

    async def voted(self) -> set[str]:
        """The credentials in the election's log, which is checked against its proven root. Raises NoValidator."""
        source = self.source
        id_ = self.election.id
        tally = await self._chain.tally(self.election)
        logs = Logs(source.pool, source.follower, self._chain, source.domain)
        log = Frontier()
        found = set[str]()
        at = len(leaf_prefix(source.domain, id_))
        while log.size < tally.log_size:
            _, leaves = await logs.leaves(id_, log.size, tally.log_size - log.size)
            log.extend(leaf_hash(leaf.data) for leaf in leaves)
            found.update(point_text(leaf.data[at : at + 32]) for leaf in leaves)
        if log.root() != tally.log_root:
            raise NoValidator("a node has served ballots that are not those of the election's log")
        return found


@asynccontextmanager
async def proven_roll(options: argparse.Namespace, id_: int) -> AsyncIterator[ProvenRoll]:
    """Follow the network that the options name, and yield the roll of an election with codes. Raises CommandError."""
    source = open_source(options)
    try:
        async with source.newest() as chain:
            election = await chain.election(id_)
            if election is None:
                raise CommandError(f"there is no election {id_}: `psephos election list` shows all")
            if not election.definition.has_codes:
                raise CommandError(f"election {id_} uses no codes: create one with `psephos election create --codes`")
            roll = ProvenRoll(source, chain, election)
            await roll.read_until(lambda: True)
            yield roll
    except NoValidator as error:
        raise CommandError(
            f"the roll cannot be checked ({error}). If a firewall closes the nodes' JSON-RPC to this computer, see "
            "docs/guides/election-commands.md#on-production-hosts. Otherwise, repeat the command once they answer"
        ) from None


def require_equal(table: dict[str, Slip], weights: dict[str, int], path: Path) -> None:
    """Raise a CommandError that lists the differences between a proven roll and the table, if there are any."""
    if len(weights) > 1 and weights.keys().isdisjoint(table):
        raise CommandError(
            f"none of the roll's {len(weights):,} voters is in {path}: name this election's table with --table. If you "
            "have not added these voters, ask the gateway's operator who did, or cancel the election"
        )
    if found := differences(table, weights):
        more = len(found) - DIFFERENCES_SHOWN_MAX
        lines = found[:DIFFERENCES_SHOWN_MAX] + [f"and {more:,} more"] * (more > 0)
        raise CommandError(
            f"the roll differs from {path}:",
            *(f"  ✗ {line}" for line in lines),
            "If a command did not finish, repeat it with the same --out. If "
            "this is not your newest table of this election, name that with --table. Otherwise, ask the gateway's "
            "operator who changed the roll, and --revoke what is wrong, or cancel the election",
        )


# --- changes -----------------------------------------------------------------------------------------------------


class _Clerk:
    """Carries out one command: keeps the roll, the table in `path` and the file of slips in step."""

    def __init__(self, options: argparse.Namespace, roll: ProvenRoll, path: Path, table: dict[str, Slip]) -> None:
        self._options = options
        self._roll = roll
        self._path = path
        self._table = table
        self._id = roll.election.id
        self._has_warned = False
        self._marks = {"election": str(self._id), "network": network_mark(roll.source.domain.genesis_hash)}

    async def work(self) -> Document:
        options = self._options
        roll = self._roll
        begun = self._begun() if options.out else {}
        void = [self._find(text, begun) for text in options.revoke]
        wanted = self._wanted(void, is_begun=bool(begun))
        if begun and wanted and _listed(wanted) != _listed(list(begun.values())):
            raise CommandError(f"{options.out} is taken by the slips of other voters: name a new file with --out")
        if options.out and not begun:
            await self._check_site()
            self._check_voters(wanted, void)  # first, since a revocation cannot be undone
        await self._revoke(void)
        if options.out:
            await self._add(begun or self._make_slips(wanted))
        if options.freeze:
            require_equal(self._table, roll.weights, self._path)
            await self._send("add", [], lambda: roll.election.is_frozen, freeze=True)
        missing = await self._show_missing() if options.missing else None
        require_equal(self._table, roll.weights, self._path)
        size = f"{counted(len(roll.weights), 'voter')} with the weight {sum(roll.weights.values()):,}"
        print(f"✓ the {'frozen ' * roll.election.is_frozen}roll equals {self._path}: {size}")
        totals = {"voters": len(roll.weights), "weight": sum(roll.weights.values())}
        return {"valid": True, **totals, "frozen": roll.election.is_frozen, "missing": missing}

    def _save(self, slips: Sequence[Slip]) -> None:
        self._table.update((slip.credential, slip) for slip in slips)
        write_table(self._path, self._table)

    async def _send(self, verb: str, entries: list[dict[str, Any]], holds: Callable[[], bool], **more: bool) -> None:
        """Send a change of the roll to the gateway, and wait until the validators prove it."""
        if holds():
            return
        with closing(find_gateway(self._options)) as gateway, progress("voters", len(entries)) as update_bar:
            for at in range(0, len(entries) or 1, ENTRIES_PER_CALL_MAX):
                body = {verb: entries[at : at + ENTRIES_PER_CALL_MAX], **more}
                await asyncio.to_thread(gateway.post, f"/api/elections/{self._id}/roll", body)
                update_bar(completed=at + ENTRIES_PER_CALL_MAX)
        if not await self._roll.read_until(holds):
            raise CommandError(
                f"{gateway.url} has confirmed a change of the roll that the validators do not prove: repeat the "
                "command. If that does not help, ask the gateway's operator"
            )

    # Revoking

    def _find(self, text: str, begun: dict[str, Row]) -> Slip:
        """The slip that --revoke names. A name never means a slip of --out, which replaces the revoked one."""
        slips = [slip for slip in self._table.values() if text in (str(slip.number), slip.credential)]
        named = [slip for slip in self._table.values() if slip.name == text and slip.credential not in begun]
        slips = slips or [slip for slip in named if not slip.revoked] or named[-1:]
        if len(slips) == 1:
            return slips[0]
        if not slips and CREDENTIAL.fullmatch(text) and text in self._roll.weights:
            unlisted = Slip(self._next_number(), "added by somebody else", self._roll.weights[text], text)
            return self._table.setdefault(text, unlisted)
        raise CommandError(f"--revoke {text}: {self._path} has {len(slips)} such slips. Give the number of one")

    async def _revoke(self, slips: Sequence[Slip]) -> None:
        if not slips:
            return
        credentials = {slip.credential for slip in slips}
        entries = [{"credential": one} for one in sorted(credentials & self._roll.weights.keys())]
        await self._send("revoke", entries, lambda: credentials.isdisjoint(self._roll.weights))
        self._save([slip._replace(revoked=True, pending=False) for slip in slips])
        print(*(f"✓ {slip} is revoked" for slip in slips), sep="\n")

    # Adding

    @property
    def _unchecked(self) -> Path:
        return Path(f"{self._options.out}{UNCHECKED}")

    def _next_number(self) -> int:
        return max((slip.number for slip in self._table.values()), default=0) + 1

    def _by_credential(self, rows: Sequence[Row]) -> dict[str, Row]:
        uuid = self._roll.election.definition.uuid
        with as_command_error(ValueError, prefix=f"{self._options.out} is damaged: "):
            return {point_text(public_credential(uuid, read_code(row["code"]))): row for row in rows}

    def _begun(self) -> dict[str, Row]:
        """The slips that an earlier command has made for --out, by credential; empty if there are none."""
        for path in (self._options.out, self._unchecked):
            if path.exists():
                rows = read_rows(path, "code")
                if not rows or any(not self._marks.items() <= row.items() for row in rows):
                    raise CommandError(f"{path} exists, and has no slips of this election: name a new file with --out")
                return self._by_credential(rows)
        return {}

    def _wanted(self, void: Sequence[Slip], *, is_begun: bool) -> list[Row]:
        """The voters for whom the command asks slips."""
        options = self._options
        if options.voters:
            listed = read_voters(options.voters)
            print(*voter_lines(listed), sep="\n", flush=True)
            self._has_warned = bool(listed.warnings)
            return listed.voters
        if options.count:
            return [{"name": "", "weight": "1"}] * int(options.count)
        if options.out and not void and not is_begun:
            raise CommandError("--out needs --count, --voters or --revoke, which say whom the slips are for")
        return [slip.voter for slip in dict.fromkeys(void)]

    def _check_voters(self, voters: Sequence[Row], void: Sequence[Slip]) -> None:
        """Check that the voters can be added once the `void` slips are revoked, and warn. Raises CommandError."""
        election = self._roll.election
        if election.is_frozen or election.state not in VOTING:
            raise CommandError(f"no voter can be added to election {self._id}: its roll is frozen, or it has ended")
        held = [slip for slip in self._table.values() if not slip.revoked and slip not in void]
        _require_new(voters, [slip for slip in held if not slip.pending])
        weights = [slip.weight for slip in held] + [int(row["weight"]) for row in voters]
        self._check_limits(voters, weights)
        if self._options.voters:
            self._warn_of_held_addresses(voters, held)
        if len(set(weights)) > 1:
            self._warn(UNEQUAL_WEIGHTS)
        if self._has_warned and self._options.freeze and not self._options.yes:
            raise CommandError(
                "nothing was changed, since no slip can be revoked after --freeze. Check the warnings above, and "
                "correct the list. If it is right, add --yes"
            )

    async def _check_site(self) -> None:
        if not self._options.site:
            return
        with closing(find_gateway(self._options)) as gateway:
            election = await asyncio.to_thread(gateway.get, f"/api/elections/{self._id}")
        if problem := describe_wrong_site(self._options.site, election):
            raise CommandError(f"--site: {problem}, and name that gateway with --gateway. Nothing was changed")

    def _warn(self, warning: str) -> None:
        self._has_warned = True
        print(f"Warning: {warning}.", flush=True)

    def _make_slips(self, voters: Sequence[Row]) -> dict[str, Row]:
        """Write the voters' codes to disk, if the roll equals the table."""
        site = self._options.site
        require_equal(self._table, self._roll.weights, self._path)
        rows = []
        for number, voter in enumerate(voters, self._next_number()):
            code = write_code(secrets.randbelow(CODES))
            own = {"number": str(number), "name": voter["name"], "weight": voter["weight"], "code": code}
            own |= {"link": f"{site.rstrip('/')}/v/{self._id}#{code}"} if site else {}
            rows.append(own | voter | own | self._marks)
        write_rows(self._unchecked, list(rows[0]), rows)
        return self._by_credential(rows)

    def _check_limits(self, voters: Sequence[Row], weights: Sequence[int]) -> None:
        """Raise CommandError if these voters would take the roll beyond its limits. It would then have `weights`."""
        if sum(weights) > WEIGHT_MAX or len(weights) > VOTERS_MAX:
            raise CommandError(f"a roll has at most {VOTERS_MAX:,} voters and the weight {WEIGHT_MAX:,} in all")
        if (most := self._roll.election.stored.voters_max) is not None:
            rule = f"election {self._id} ranks or scores in secret, so"
            if heavy := [row for row in voters if int(row["weight"]) != 1]:
                raise CommandError(
                    f"{rule} each weight must be 1, but the list has {counted(len(heavy), 'other weight')}. "
                    f"{heavy[0]['name']!r} has the weight {heavy[0]['weight']}. Remove the weights from the list"
                )
            if (size := len(weights)) > most:
                raise CommandError(f"the roll would have {size:,} voters: {rule} it can have at most {most:,}")

    def _warn_of_held_addresses(self, voters: Sequence[Row], held: Sequence[Slip]) -> None:
        holders = {address: slip for slip in held for address in addresses_in(slip.voter.values())}
        for voter in voters:
            for address in addresses_in(voter.values()):
                if holder := holders.get(address):
                    warning = f"{holder} has the address of '{voter['name']}', {address}. Its reader can vote for both"
                    self._warn(warning)

    async def _add(self, rows: dict[str, Row]) -> None:
        """Steps 2 to 5 of the module's docstring. Each does nothing if an earlier command has done it."""
        roll = self._roll
        out = self._options.out
        first = self._next_number()
        is_new = not out.exists()
        new = [
            Slip(
                whole_number(out, row, "number"),
                row.get("name", ""),
                whole_number(out, row, "weight"),
                one,
                more=further(row),
            )
            for one, row in rows.items()
            if one not in self._table
        ]
        if any(slip.number < first for slip in new):
            raise CommandError(f"{self._path} has other slips with the numbers of {out}: name a new file with --out")
        self._save([slip._replace(pending=True) for slip in new])
        slips = [self._table[one]._replace(pending=False) for one in rows if not self._table[one].revoked]
        absent = [slip for slip in slips if slip.credential not in roll.weights]
        absent.sort(key=lambda slip: slip.credential)  # the roll is public, and the list's order would tell who is who
        entries = [{"credential": slip.credential, "weight": slip.weight} for slip in absent]
        await self._send("add", entries, lambda: all(slip.credential in roll.weights for slip in absent))
        require_equal(self._table | {slip.credential: slip for slip in slips}, roll.weights, self._path)
        if is_new:
            rename(self._unchecked, out)
        self._save(slips)
        advice = "" if is_new else " already. To add voters, name a new file"
        print(f"✓ {out} holds {counted(len(slips), 'slip')}{advice}.")
        may = "cast or replace" if roll.election.definition.revote else "cast"
        print(f"  Whoever has a code can {may} its ballot. Hand the slips out, then destroy the file.")
        named = [slip.voter for slip in slips if slip.name]
        for note in mail_notes(named) if named else ():
            print(f"  {note}")

    async def _show_missing(self) -> list[Document]:
        voted = await self._roll.voted()
        slips = [slip for slip in self._table.values() if not slip.revoked]
        missing = [slip for slip in slips if slip.credential not in voted]
        print(f"{len(missing):,} of {len(slips):,} have not voted", *missing, sep="\n  ")
        return [{"slip": slip.number, "name": slip.name, "weight": slip.weight} for slip in missing]


def _require_new(voters: Sequence[Row], held: Sequence[Slip]) -> None:
    """Raise CommandError if any of these voters has a slip, as when a list is loaded again with late members."""
    taken = {name_key(slip.name) for slip in held}
    old: list[str] = []
    new: list[str] = []
    for name in filter(None, (row["name"] for row in voters)):
        (old if name_key(name) in taken else new).append(name)
        taken.add(name_key(name))
    if not old:
        return
    advice = "There is nobody to add."
    if new:
        advice = (
            f"To add only the {counted(len(new), 'new voter')}, give --voters a file with just the heading and their "
            f"lines: {_some(new, DIFFERENCES_SHOWN_MAX)}."
        )
    raise CommandError(
        f"{len(old):,} of {counted(len(voters), 'voter')} {'has a slip' if len(old) == 1 else 'have slips'} already "
        f"({_some(old, 3)}), so nothing was changed. {advice} If two people share a name, give them different names"
    )


def _some(names: Sequence[str], count_max: int) -> str:
    more = len(names) - count_max
    return ", ".join(map(repr, names[:count_max])) + f" and {more:,} more" * (more > 0)


def _listed(rows: Sequence[Row]) -> list[tuple[str | None, str | None]]:
    return [(row.get("name"), row.get("weight")) for row in rows]
