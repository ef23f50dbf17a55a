"""Reads and replays the recorded blocks. docs/reference/protocol.md#recorded-blocks describes their format."""

import json
import lzma
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from chain import hexes
from chain.block import Block, unpack_block
from chain.errors import InvalidBlock, InvalidTransaction
from chain.genesis import parse_genesis
from chain.outcome import Executed
from chain.processing import revert_data_of
from chain.state import State
from merkle import rlp
from merkle.keccak import keccak256
from tests.support.chain.memory_chain import Chain

FOLDER = Path(__file__).resolve().parents[2] / "data" / "blocks"
FILES = sorted(FOLDER.glob("*.jsonl.xz"))
Document = dict[str, Any]


def read_cases(path: Path) -> Iterator[Document]:
    """Yield the cases of one file."""
    with lzma.open(path) as lines:
        yield from map(json.loads, lines)


def execute(chain: Chain, entry: Document) -> Document:
    """Give the block of an entry to `chain`, as to a validator. Returns the fields that describe the outcome."""
    chain.override = tuple(map(hexes.parse_data, entry["override"])) if "override" in entry else None
    try:
        executed = chain.check(block_of(entry))
    except (InvalidBlock, InvalidTransaction) as error:
        return {"refused": _cause(str(error))}
    if not entry.get("sideBlock"):
        chain.keep(executed)
    return _outcome(executed)


def first_difference(case: Document) -> str | None:
    """Replay a case. Returns a sentence that names the first block, transaction and field that differ, if any does."""
    chain = Chain(parse_genesis(case["genesis"]))
    if hexes.data(chain.head.hash) != case["genesisHash"]:
        return f"{case['name']}: genesisHash is {hexes.data(chain.head.hash)}, expected {case['genesisHash']}"
    for position, entry in enumerate(case["blocks"]):
        try:
            found = execute(chain, entry)
            if "refused" in found and "refused" not in entry:
                found = _rebuilt(chain, entry) | found
        except Exception as error:
            error.add_note(f"{case['name']}: blocks[{position}]")
            raise
        for difference in _differences(found, entry):
            return f"{case['name']}: blocks[{position}]: {difference}"
    return None


def block_of(entry: Document) -> Block:
    """The block of an entry. Raises InvalidBlock or InvalidTransaction if it cannot be decoded."""
    parts: Any = rlp.decode(bytes.fromhex(entry["rlp"][2:]))
    header, transactions, _uncles = parts
    # A legacy transaction is a list, and a typed one is a byte string (EIP-2718).
    raw = [one if isinstance(one, bytes) else rlp.encode(one) for one in transactions]
    return unpack_block([rlp.encode(header), raw])


def _cause(message: str) -> str:
    """The part of an error that names its cause, like `gas_used` or `transaction 0: nonce too low`."""
    message = re.sub(r"^block \d+:? ", "", message)
    found = re.match(r"transaction \d+: [^:]*|.*?(?= is |[,:]|$)", message)
    assert found is not None
    return found[0]


def _outcome(executed: Executed) -> Document:
    header = executed.block.header
    state = State(executed.writes, header.state_root)
    transactions = []
    gas_before = 0
    for transaction, receipt in zip(executed.block.transactions, executed.receipts, strict=True):
        one: Document = {"status": int(receipt.succeeded), "gasUsed": receipt.cumulative_gas_used - gas_before}
        gas_before = receipt.cumulative_gas_used
        if error := revert_data_of(state, transaction.hash):
            one["error"] = hexes.data(error[:4])
        if receipt.event_logs:
            logs: list[rlp.Item] = [[log.address, list(log.topics), log.data] for log in receipt.event_logs]
            one["logsHash"] = hexes.data(keccak256(rlp.encode(logs)))
        transactions.append(one)
    return {"hash": hexes.data(header.hash), "stateRoot": hexes.data(header.state_root), "transactions": transactions}


def _rebuilt(chain: Chain, entry: Document) -> Document:
    """The outcome of a wrongly refused block's transactions. A refusal alone would not tell which of them differs."""
    block = block_of(entry)
    chain.now = block.header.timestamp
    executed = chain.build(block.transactions, block.header.miner)
    return _outcome(executed) if len(executed.receipts) == len(block.transactions) else {}


def _differences(found: Document, expected: Document) -> Iterator[str]:
    """Yield the fields that differ, causes before their effects."""
    pairs = zip(found.get("transactions", ()), expected.get("transactions", ()), strict=False)
    for position, (ours, recorded) in enumerate(pairs):
        for name in ("status", "gasUsed", "error", "logsHash"):
            if ours.get(name) != recorded.get(name):
                yield f"transaction {position}: {name} is {ours.get(name)}, expected {recorded.get(name)}"
    has_both = "hash" in found and "hash" in expected
    for name in ("stateRoot", "hash", "refused") if has_both else ("refused",):
        if found.get(name) != expected.get(name):
            yield f"{name} is {found.get(name)}, expected {expected.get(name)}"
