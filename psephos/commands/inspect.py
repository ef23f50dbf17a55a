"""`psephos inspect`: shows the contents of a stopped node's database, and checks them against its blocks."""

import argparse
import json
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table
from rich.text import Text

from chain import hexes
from chain.block import Block, Header
from chain.contracts import anchors, members
from chain.contracts.addresses import ANCHORS
from chain.contracts.elections import storage
from chain.contracts.elections.records import Outcome, ballot_at
from chain.contracts.elections.roll import weight_of
from chain.election.box import Counted, LastBallots
from chain.election.content import open_marks
from chain.election.definition import Definition
from chain.election.result import Sums
from chain.election.verdicts import shown_result
from chain.errors import CommandError
from chain.finality import sealers
from chain.state import State
from cluster.console import make_console
from gateway.messages.timestamps import format_time
from light.checking.completeness import TIMEOUT_WARNING, delivery_outcome
from light.reading.contents import read_anchored, read_cast
from node.storage.store import KEY_CLASSES
from psephos.helpers.integrity import IntegrityReport, verify
from psephos.helpers.offline import StoppedNode, open_stopped_node
from psephos.helpers.options import add_database_options
from psephos.helpers.output import add_json, print_data
from psephos.helpers.progress import UpdateBar, progress
from serving.text.plural import counted

Document = dict[str, Any]

_ONLY_IN_DETAIL = (
    "delivery",
    "log_root",
    "registrars",
    "creator",
    "voters",
    "weight",
    "roll",
    "quorum_met",
    "questions",
)
EXAMPLES = ("psephos inspect validator-1 --verify", "psephos inspect --block 12 --json")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Shows a stopped node's head, storage sizes, elections and tallies. Exits with 1 if --verify finds a fault."
    )
    add_database_options(parser)
    what = parser.add_mutually_exclusive_group()
    what.add_argument("--block", metavar="HEIGHT|HASH", help="show one block, its seals and its transactions")
    what.add_argument("--election", type=int, metavar="ID", help="show one election with its tally")
    parser.add_argument(
        "--verify",
        action="store_true",
        help="check the whole chain's hash links, certificates and tallies; re-execute all blocks to check their roots",
    )
    parser.add_argument(
        "--scratch",
        type=Path,
        metavar="DIR",
        help="where --verify builds a temporary database, which is as large as the chain (default: /tmp)",
    )
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    """Show what the options ask for. Returns exit code 1 if `--verify` finds a fault, else 0."""
    with open_stopped_node(options.data_dir, options.name) as node, progress("reading entries") as update_bar:
        verdict = verify(node, options.scratch, update_bar) if options.verify else None
        if verdict is not None and not verdict.is_intact:  # reading forged entries may fail, and so hide the faults
            document: Document = {"node": node.name}
        elif options.block is not None:
            document = _block_document(node, _height(node, options.block))
        elif options.election is not None:
            document = _election_document(*head_of(node), options.election)
        else:
            document = _summary(node, update_bar)
    if verdict is not None:
        document["integrity"] = _verdict_document(verdict)
    if options.json:
        print_data(json.dumps(document, indent=2))
    else:
        _show(document, make_console())
    return 0 if verdict is None or verdict.is_intact else 1


def head_of(node: StoppedNode) -> tuple[Header, State]:
    """The header of the node's last block, and the state after it. Raises CommandError."""
    head = node.store.header(node.store.head_height())
    if head is None:
        raise CommandError(f"{node.name}: the database lacks the block that it names as its head")
    return head, State(node.database, head.state_root)


def _summary(node: StoppedNode, update_bar: UpdateBar) -> Document:
    """Summarise the node: its head, validators, elections and anchors, and the size of each kind of database entry."""
    head, state = head_of(node)
    return {
        "node": node.name,
        "chain_id": node.genesis.chain_id,
        "genesis_hash": hexes.data(node.domain.genesis_hash),
        "head": {"height": head.number, "hash": hexes.data(head.hash), "time": _time(head.timestamp)},
        "state_root": hexes.data(head.state_root),
        "next_validators": [hexes.data(address) for address in node.store.validators(head.number + 1)],
        "gateways": [hexes.data(address) for address in members.gateways(state)],
        "anchors": state.storage(ANCHORS, anchors.SIZE_SLOT),
        "elections": [_election_document(head, state, id_) for id_ in storage.election_ids(state)],
        "entries": _entries(node, update_bar),
        "files_bytes": node.database.files_bytes(),
    }


def _entries(node: StoppedNode, update_bar: UpdateBar) -> Document:
    """The number of entries of each kind, and the total size of their keys and values."""
    found: Document = {}
    for name, prefix in KEY_CLASSES.items():
        count = size = 0
        for key, value in node.database.scan(prefix, bytes((prefix[0] + 1,))):
            count += 1
            size += len(key) + len(value)
            if count % 50_000 == 0:
                update_bar(description=f"reading {name}", completed=count)
        found[name] = {"count": count, "bytes": size}
    return found


def _election_document(head: Header, state: State, id_: int) -> Document:
    """One election at the head, with its tally. Raises CommandError."""
    election = storage.read_election(state, id_) if 0 <= id_ < 1 << 256 else None
    if election is None:
        known = ", ".join(map(str, storage.election_ids(state))) or "none"
        raise CommandError(f"there is no election {id_} at height {head.number}. Elections there: {known}")
    found = storage.read_paper(state, election).definition
    sums = storage.read_sums(state, election)
    roll = storage.read_roll(state, election)
    if not found.is_summed and not found.is_secret:
        sums = sums._replace(rows=_recounted(state, election, found).rows)
    result = shown_result(found, sums, roll.weight, cancelled=storage.Flag.CANCELLED in election.flags)
    counts = [{option.name: option.count for option in question.results} for question in result.questions]
    size, root = storage.read_log(state, id_)
    return {
        "id": id_,
        "title": found.title,
        "state": election.state_at(head.timestamp).name.lower(),
        "delivery": delivery_outcome(election, found, election.state_at(head.timestamp)),
        "opens": _time(election.opens_at),
        "closes": _time(election.closes_at),
        "creator": hexes.data(election.creator),
        "registrars": [hexes.data(address) for address in found.registrars],
        "ballots": size,
        "log_root": hexes.data(root),
        "tally": counts[0],
        "sealed": sums.voters if sums.marks is None else sums.sealed_voters,
        "voters": sums.voters,
        "weight": sums.weight,
        "roll": {"voters": roll.voters, "weight": roll.weight, "changes": roll.changes} if found.roll else None,
        "quorum_met": result.quorum_met,
        "questions": [one.document() | {"results": row} for one, row in zip(result.questions, counts, strict=True)],
    }


def _recounted(state: State, election: storage.Election, definition: Definition) -> Sums:
    """The sums of an open election, from its log."""
    last = LastBallots()
    entries = storage.read_roll(state, election).entries
    for index in range(storage.read_log(state, election.id)[0]):
        ballot = ballot_at(state, election, index)
        last.put(ballot.nullifier, Counted(open_marks(ballot.kind, ballot.content) or b""), revote=True)
    return last.sums(definition, lambda voter: weight_of(state, election, entries, voter) if definition.roll else 1)


def _height(node: StoppedNode, text: str) -> int:
    """Return the height of the block that `text` names. `text` is a height or a block hash."""
    head = node.store.head_height()
    if text.isdecimal() and len(text) < 20:  # a hash may be all decimal digits, but it is longer than any height
        if int(text) > head:
            raise CommandError(f"there is no block {text}: {node.name} has blocks 0 to {head}")
        return int(text)
    try:
        found = node.store.height_of(bytes.fromhex(text.removeprefix("0x")))
    except ValueError:
        raise CommandError(f"--block {text}: expected a height, or a hash of 64 hex digits") from None
    if found is None:
        raise CommandError(f"--block {text}: no final block of this node has this hash")
    return found


def _block_document(node: StoppedNode, height: int) -> Document:
    """One block, with its seals and the effects of its transactions. Raises CommandError."""
    block = node.store.block(height)
    receipts = node.store.receipts(height)
    head = node.store.head_height()
    if block is None or receipts is None:
        raise CommandError(f"there is no block {height}: {node.name} has blocks 0 to {head}")
    shown = []
    for transaction, receipt in zip(block.transactions, receipts, strict=True):
        one: Document = {
            "hash": hexes.data(transaction.hash),
            "from": hexes.data(transaction.sender),
            "to": hexes.data(transaction.to),
            "succeeded": receipt.succeeded,
            "bytes": len(transaction.raw),
        }
        if (cast := read_cast(transaction, receipt, block.header.timestamp)) is not None:
            accepted = cast.outcomes.count(Outcome.ACCEPTED)
            one["ballots"] = {"election": cast.election, "cast": len(cast.records), "accepted": accepted}
        if anchored := read_anchored(receipt):
            one["anchors"] = [hexes.data(anchor.batch_id) for anchor in anchored]
        shown.append(one)
    return block_line(node, block) | {"transactions": shown}


def block_line(node: StoppedNode, block: Block) -> Document:
    """Describe a block by its header, its certificate, and the number of its transactions."""
    header = block.header
    certificate = node.store.certificate(block.number)
    signers = () if certificate is None else sealers(certificate, node.domain)
    return {
        "height": block.number,
        "hash": hexes.data(block.hash),
        "parent_hash": hexes.data(header.parent_hash),
        "time": _time(header.timestamp),
        "miner": hexes.data(header.miner),
        "state_root": hexes.data(header.state_root),
        "gas_used": header.gas_used,
        "transactions": len(block.transactions),
        "round": None if certificate is None else certificate.round,
        "sealed_by": [hexes.data(address) for address in signers],
    }


def _verdict_document(verdict: IntegrityReport) -> Document:
    return {
        "holds": verdict.is_intact,
        "blocks": verdict.blocks,
        "transactions": verdict.transactions,
        "ballots": verdict.ballots,
        "entries": verdict.entries,
        "states_from_height": verdict.oldest_state,
        "entries_not_kept": verdict.forgotten,
        "faults": verdict.errors,
    }


def _show(document: Document, console: Console) -> None:
    """Print the document as readable text: plain values first, then a table for each list of objects."""
    integrity = document.pop("integrity", None)
    tables = {}
    for name, value in document.items():
        if name == "entries":
            tables[name] = [{"kind": kind, **numbers} for kind, numbers in value.items()]
        elif isinstance(value, list) and value and isinstance(value[0], dict):
            tables[name] = value
        else:
            console.print(f"{name.replace('_', ' '):<16}{_cell(value)}", soft_wrap=True)
    for name, rows in tables.items():
        hidden = _ONLY_IN_DETAIL if name == "elections" else ()
        table = Table(
            box=None, pad_edge=False, padding=(0, 3, 0, 0), header_style="bold", title=name, title_justify="left"
        )
        headings = [heading for heading in dict.fromkeys(key for row in rows for key in row) if heading not in hidden]
        for heading in headings:
            table.add_column(heading, overflow="fold")
        for row in rows:
            table.add_row(*(_cell(row.get(heading, "")) for heading in headings))
        console.print()
        console.print(table)
    for election in tables.get("elections", [document]):
        if election.get("delivery") == "timed-out":
            console.print(f"Election {election['id']}. {TIMEOUT_WARNING}", style="yellow", soft_wrap=True)
    if integrity is not None:
        _show_integrity(integrity, console)


def _show_integrity(integrity: Document, console: Console) -> None:
    console.print()
    if integrity["holds"]:
        console.print(
            Text("✓", "green"),
            f"{counted(integrity['blocks'], 'block')}, {counted(integrity['transactions'], 'transaction')} and "
            f"{counted(integrity['ballots'], 'ballot')} re-executed: "
            f"{integrity['entries'] - integrity['entries_not_kept']} database entries match the results",
        )
    if integrity["states_from_height"]:
        console.print(
            f"not compared: the states below height {integrity['states_from_height']}, which this node has pruned "
            f"({integrity['entries_not_kept']} trie nodes). Their state roots were still checked by re-executing "
            "the blocks.",
            soft_wrap=True,
        )
    for error in integrity["faults"]:
        console.print(f"✗ {error}", style="red", soft_wrap=True)


def _cell(value: object) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{key} {_cell(one)}" for key, one in value.items())
    if isinstance(value, list):
        return " ".join(map(_cell, value)) or "–"
    if value is None:
        return "–"
    return f"{value:,}" if type(value) is int else str(value)


def _time(seconds: int) -> str | None:
    """The time in UTC; None for 0, which means that no time is set."""
    return format_time(seconds) if seconds else None
