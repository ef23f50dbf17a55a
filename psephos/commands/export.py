"""`psephos export`: writes a stopped node's blocks and their records as JSON lines, block by block."""

import argparse
import sys
from collections.abc import Collection, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any, BinaryIO

import orjson

from chain.contracts.elections import roll, storage, voters
from chain.contracts.elections.records import Outcome
from chain.election.content import KIND_NAMES, open_marks
from chain.election.question import allows, answers_of, single_choice
from chain.errors import CommandError, LedgerError
from chain.receipt import TransactionReceipt
from chain.state import State
from chain.transaction import Transaction
from light.checking.records import ELECTIONS_ABI
from light.reading.contents import read_anchored, read_cast
from psephos.commands.inspect import Document, block_line, head_of
from psephos.helpers.offline import StoppedNode, open_stopped_node
from psephos.helpers.options import add_database_options
from psephos.helpers.progress import progress
from serving.disk.files import writing_output
from serving.text.bounded_json import parse_json
from serving.text.plural import counted

KINDS = ("blocks", "elections", "roll", "ballots", "anchors")
EXAMPLES = ("psephos export validator-1 --only ballots --out ballots.jsonl",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Writes each block, followed by its new elections, roll entries, ballots and anchors. "
        "docs/guides/inspecting.md lists the fields. Memory use does not depend on the chain's length."
    )
    add_database_options(parser)
    parser.add_argument("--format", choices=("jsonl",), default="jsonl", help="default: jsonl")
    parser.add_argument("--only", default=",".join(KINDS), metavar="LIST", help="default: %(default)s")
    parser.add_argument("--from-height", type=int, default=0, metavar="N", help="the first block (default: 0)")
    parser.add_argument("--to-height", type=int, metavar="N", help="the last block (default: the head)")
    parser.add_argument("--out", type=Path, metavar="FILE", help="default: standard output")


def run(options: argparse.Namespace) -> int:
    """Write the lines to a file, or to standard output."""
    kinds = {kind.strip() for kind in options.only.split(",")}
    if not kinds <= set(KINDS):
        raise CommandError(f"--only {options.only}: expected one or more of {', '.join(KINDS)} (comma-separated)")
    with open_stopped_node(options.data_dir, options.name) as node:
        head = node.store.head_height()
        if not 0 <= options.from_height <= head:
            raise CommandError(f"--from-height {options.from_height}: {node.name} has blocks 0 to {head}")
        last = head if options.to_height is None else min(options.to_height, head)
        if last < options.from_height:
            raise CommandError(f"--to-height {last}: expected at least {options.from_height}, the first block")
        try:
            with nullcontext(sys.stdout.buffer) if options.out is None else writing_output(options.out) as file:
                count = _write(node, range(options.from_height, last + 1), kinds, file)
        except BrokenPipeError:  # the reader, such as `head`, has closed the pipe
            sys.stderr.close()
            return 0
        except OSError as error:
            raise CommandError(f"{options.out or 'standard output'}: {error.strerror or error}") from None
    print(f"wrote {counted(count, 'line')} for blocks {options.from_height} to {last}", file=sys.stderr)
    return 0


def _write(node: StoppedNode, heights: range, kinds: Collection[str], file: BinaryIO) -> int:
    count = 0
    (_, state) = head_of(node)
    with progress("exporting blocks", len(heights)) as update_bar:
        for height in heights:
            for line in _lines(node, state, height, kinds):
                file.write(orjson.dumps(line, option=orjson.OPT_APPEND_NEWLINE))
                count += 1
            if height % 100 == 0:
                update_bar(completed=height - heights.start)
        file.flush()
    return count


def _lines(node: StoppedNode, state: State, height: int, kinds: Collection[str]) -> Iterator[Document]:
    """The JSON objects of one block: the block itself, then its records in the order of transactions."""
    block = node.store.block(height)
    receipts = node.store.receipts(height)
    if block is None or receipts is None:
        raise LedgerError(f"block {height} is missing, although the chain should include it")
    if "blocks" in kinds:
        yield {"type": "block", **block_line(node, block)}
    place = {"height": height, "timestamp": block.header.timestamp}
    for transaction, receipt in zip(block.transactions, receipts, strict=True):
        if "elections" in kinds:
            yield from _elections(state, receipt, place)
        if "roll" in kinds:
            yield from _roll(state, receipt, place)
        if "ballots" in kinds:
            yield from _ballots(state, transaction, receipt, place)
        if "anchors" in kinds:
            for anchor in read_anchored(receipt):
                yield {
                    "type": "anchor",
                    **place,
                    "transaction_hash": "0x" + transaction.hash.hex(),
                    "sender": "0x" + transaction.sender.hex(),
                    "index": anchor.index,
                    "batch_id": "0x" + anchor.batch_id.hex(),
                    "merkle_root": "0x" + anchor.merkle_root.hex(),
                    "leaf_count": anchor.leaf_count,
                    "algorithm": anchor.algorithm,
                }


def _events(receipt: TransactionReceipt, name: str) -> Iterator[tuple[Any, ...]]:
    """The arguments of the Elections contract's events with this name."""
    logs = (log for log in receipt.event_logs if log.topics[:1] == (ELECTIONS_ABI.events[name].id,))
    return (event[1] for log in logs if (event := ELECTIONS_ABI.decode_event(log)) is not None)


def _elections(state: State, receipt: TransactionReceipt, place: Document) -> Iterator[Document]:
    for id_, *_ in _events(receipt, "ElectionCreated"):
        document = state.record(storage.document_key(storage.require_election(state, id_))) or b""
        yield {"type": "election", **place, "election": str(id_), "definition": parse_json(document, len(document))}


def _roll(state: State, receipt: TransactionReceipt, place: Document) -> Iterator[Document]:
    for id_, first, count, _ in _events(receipt, "RollChanged"):
        packed = roll.entries_from(state, storage.require_election(state, id_), first, count)
        for index, (voter, weight) in enumerate(roll.unpack_entries(packed), first):
            entry = {"election": str(id_), "index": index, "voter": "0x" + voter.hex(), "weight": weight}
            yield {"type": "roll", **place, **entry}


def _ballots(
    state: State, transaction: Transaction, receipt: TransactionReceipt, place: Document
) -> Iterator[Document]:
    cast = read_cast(transaction, receipt, place["timestamp"])
    if cast is None:
        return
    transaction_hash = "0x" + transaction.hash.hex()
    sender = "0x" + transaction.sender.hex()
    index = cast.first_index
    election = storage.require_election(state, cast.election)
    paper = storage.read_paper(state, election)
    entries = storage.read_roll(state, election).entries
    definition = paper.definition
    for position, (record, outcome) in enumerate(zip(cast.records, cast.outcomes, strict=True)):
        is_accepted = outcome == Outcome.ACCEPTED
        voter = record.nullifier
        marks = open_marks(record.kind, record.content)
        answers = answers_of(definition.questions, marks) if marks and allows(definition.questions, marks) else None
        counts = is_accepted and (not definition.revote or voters.index_of(state, election, voter) == index)
        yield {
            "type": "ballot",
            **place,
            "transaction_hash": transaction_hash,
            "sender": sender,
            "position": position,
            "election": str(cast.election),  # as a string, because many JSON parsers cannot hold 256-bit numbers
            "index": index if is_accepted else None,
            "outcome": Outcome(outcome).name.lower(),
            "nullifier": "0x" + record.nullifier.hex(),
            "record_id": "0x" + record.record_id.hex(),
            "kind": KIND_NAMES.get(record.kind, "unknown"),
            "choice": single_choice(answers[0]) if answers else None,
            "answers": answers,
            "cast_at": record.cast_at,
            "tracker": record.tracker(paper.form) if is_accepted else None,
            "weight": roll.weight_of(state, election, entries, voter) if definition.roll else 1,
            "counts": counts,
            "content": "0x" + record.content.hex(),
        }
        index += is_accepted
