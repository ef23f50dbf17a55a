"""Describes the contents of verified blocks in plain English: ballots, anchors, and the validators' decisions."""

import contextlib
from collections import Counter
from collections.abc import Mapping, Sequence

from chain.contracts.contract import Abi, NativeContract
from chain.contracts.elections.records import Outcome, read_cast_event
from chain.contracts.registry import contracts_of
from chain.hexes import data as hex_of
from chain.receipt import EventLog, TransactionReceipt
from chain.rules import NEWEST
from chain.transaction import Transaction
from gateway.service import Gateway
from light.checking.identifiers import batch_text, show_election_id
from light.checking.proofs import FinalBlock, receipt_at
from light.checking.records import placeholder_call
from light.following.pool import NoValidator
from portal.explorer import responses
from portal.explorer.live import seals_view
from serving.admission.pacing import Pace
from serving.text.plural import counted

CONTRACTS: Mapping[bytes, NativeContract] = contracts_of(NEWEST)
TEXT_MAX = 160  # an event's argument is truncated to this many characters
CONTENTS_MAX = 100
EVENTS_MAX = 100
TITLES_MAX = 16  # maximum number of election titles to look up per API response
COINS = 10**18

# Texts for events about elections, by the event's name; {} is the election's title.
_ELECTIONS = {
    "ElectionCreated": "{} was created",
    "ElectionClosed": "{} was closed",
    "ElectionCancelled": "{} was cancelled",
    "ElectionExtended": "The end of {} was moved later",
    "Delivered": "A gateway has delivered all its ballots for {}",
    "CountedDown": "A part of the time for delivering the ballots of {} has passed",
    "Decrypted": "A trustee partially decrypted the tally of {}",
    "Uploaded": "A trustee posted a part of a shuffle or decryption of {}",
    "Attested": "A trustee attested the count of {}",
    "Counted": "{} was counted",
}
# Texts for events that are not about elections.
_OTHER_EVENT_TEXTS = {
    "Proposed": "A change to the network was proposed",
    "RulesProposed": "A change to the network's rules was proposed",
    "Voted": "A validator voted on a change to the network",
    "Decided": "A change to the network was decided",
    "CeremonyBegun": "Trustees began to make a key",
    "ShareRejected": "A trustee rejected another trustee's share",
    "KeyConfirmed": "The trustees' key was confirmed",
}
# Texts for calls that emit no event. The key is (contract, function).
_CALL_TEXTS = {
    ("Elections", "changeRoll"): "A change to a roll was repeated, without effect",
    ("Elections", "countDown"): "A step of the time for delivering ballots was not due, and had no effect",
    ("Elections", "extend"): "The move of an election's end was repeated, without effect",
    ("Elections", "markClient"): "An account said whether elections must wait for its ballots",
    ("Trustees", "commit"): "A trustee began to make its part of a key",
    ("Trustees", "deal"): "A trustee gave the other trustees shares of its part of a key",
    ("Trustees", "confirm"): "A trustee confirmed a key",
    ("Trustees", "complain"): "A trustee complained about a share",
}


class Titles:
    """Caches election titles, so that each title is looked up only once per API response."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._known: dict[int, str] = {}

    async def of(self, election: int) -> str:
        """The election's title in quotation marks.

        Falls back to the election's id if no validator answers, or if TITLES_MAX titles were already looked up.
        """
        if election not in self._known:
            title = f"election {show_election_id(election)}"
            if len(self._known) < TITLES_MAX:
                with contextlib.suppress(NoValidator):
                    found = await self._gateway.elections.get(election)
                    title = title if found is None else f"“{found.definition.title}”"
            self._known[election] = title
        return self._known[election]


async def summarise_block(gateway: Gateway, block: FinalBlock, pace: Pace) -> responses.BlockLine:
    """Summarise a block for the block list. Identical descriptions are listed once, with their count.

    Ballots come first, and steps of the trustees' key ceremony last. The blocks of one list share `pace`, since
    many small blocks take as long as a large one.
    """
    titles = Titles(gateway)
    ballots: Counter[int] = Counter()
    others: Counter[str] = Counter()
    ceremony: Counter[str] = Counter()
    for index in range(len(block.transactions)):
        await pace.yield_to_loop()
        receipt, _ = receipt_at(block, index)
        cast = read_cast_event(receipt)
        if cast is None:
            transaction = block.transaction_at(index)
            kind = ceremony if _is_ceremony_step(transaction) else others
            kind[await _describe(transaction, receipt, titles)] += 1
        else:
            ballots[cast.election] += cast.count
    says = [f"{counted(count, 'ballot')} in {await titles.of(election)}" for election, count in ballots.items()]
    says += [text if count == 1 else f"{text} ({count} times)" for text, count in (others + ceremony).items()]
    return {
        **seals_view(gateway, block.header, block.certificate),
        "transactions": len(block.transactions),
        "says": says[:TITLES_MAX] + [f"and {len(says) - TITLES_MAX} more"] * (len(says) > TITLES_MAX),
        "only_ceremony": bool(ceremony) and not (ballots or others),
    }


def _is_ceremony_step(transaction: Transaction) -> bool:
    contract = CONTRACTS.get(transaction.to)
    if contract is None or contract.name != "Trustees":
        return False
    return function_called(contract.abi, transaction.data) in ("commit", "deal", "confirm", "complain")


async def block_view(gateway: Gateway, block: FinalBlock, first: int) -> responses.ShownBlock:
    """A block's details, with up to CONTENTS_MAX transactions from index `first`.

    The details include the raw header and seals, which readers can verify.
    """
    header = block.header
    count = len(block.transactions)
    titles = Titles(gateway)
    part = range(first, min(first + CONTENTS_MAX, count))
    contents = []
    pace = Pace()
    for index in part:
        await pace.yield_to_loop()
        contents.append(await transaction_view(gateway, block, index, titles))
    return {
        **seals_view(gateway, header, block.certificate),
        "parent_hash": hex_of(header.parent_hash),
        "state_root": hex_of(header.state_root),
        "gas_used": header.gas_used,
        "bytes": sum(map(len, block.transactions)),
        "header": hex_of(header.encoded),
        "seals": [hex_of(seal) for seal in block.certificate.seals],
        "transactions": count,
        "contents": contents,
        "next_first": part.stop if part.stop < count else None,
    }


async def transaction_view(
    gateway: Gateway, block: FinalBlock, index: int, titles: Titles | None = None
) -> responses.BlockTransaction:
    """Return a transaction's details, including a description and its events. The block must be verified."""
    receipt, gas_used = receipt_at(block, index)
    transaction = block.transaction_at(index)
    contract = CONTRACTS.get(transaction.to)
    return {
        "hash": hex_of(transaction.hash),
        "index": index,
        "sender": hex_of(transaction.sender),
        "to": hex_of(transaction.to) if transaction.to else None,
        "contract": None if contract is None else contract.name,
        "succeeded": receipt.succeeded,
        "says": await _describe(transaction, receipt, titles or Titles(gateway)),
        "gas_used": gas_used,
        "bytes": len(block.transactions[index]),
        "events": [shown for log in receipt.event_logs[:EVENTS_MAX] if (shown := native_event(log)) is not None],
    }


async def _describe(transaction: Transaction, receipt: TransactionReceipt, titles: Titles) -> str:
    """Describe one transaction."""
    if not receipt.succeeded:
        return await _describe_failure(transaction, titles)
    if not transaction.to:
        return "A new contract"
    if (cast := read_cast_event(receipt)) is not None:
        deferred = cast.outcomes.count(Outcome.DEFERRED)
        others = {"refused": len(cast.outcomes) - cast.count - deferred, "deferred": deferred}
        more = "".join(f"; {counted(count, 'more was', 'more were')} {what}" for what, count in others.items() if count)
        return f"{counted(cast.count, 'ballot')} in {await titles.of(cast.election)}{more}"
    for log in receipt.event_logs:
        contract = CONTRACTS.get(log.address)
        found = None if contract is None else contract.abi.decode_event(log)
        if found is None:
            continue
        name, arguments = found
        if name == "Anchored":
            return f"Anchor of batch {batch_text(arguments[0])}: {counted(arguments[3], 'product')}"
        if name == "RollChanged":
            id_, _, count, frozen = arguments
            what = (
                f"had {counted(count, 'change')}{', and was frozen' * frozen}" if count or not frozen else "was frozen"
            )
            return f"The roll of {await titles.of(id_)} {what}"
        if name in _ELECTIONS:
            return _ELECTIONS[name].format(await titles.of(arguments[0]))
        return _OTHER_EVENT_TEXTS.get(name, name)
    if transaction.value:
        whole, part = divmod(transaction.value, COINS)
        amount = f"{whole:,}.{part:018}".rstrip("0").rstrip(".")
        return f"A transfer of {amount} coin{'s' * (transaction.value != COINS)}"
    return _describe_call(transaction)


async def _describe_failure(transaction: Transaction, titles: Titles) -> str:
    """Describe a transaction that has failed."""
    election = int.from_bytes(transaction.data[4:36], "big")
    placeholder = placeholder_call(election)
    if (transaction.to, transaction.data) == (placeholder.to, placeholder.data):
        title = await titles.of(election)
        return (
            f"A placeholder, which fails on purpose: its sender needed a new block before it could go on with {title}"
        )
    return "A call that was refused" if transaction.to else "A contract that could not be created"


def _describe_call(transaction: Transaction) -> str:
    """Describe a transaction that transfers no value and emits no event."""
    if not transaction.data:
        if transaction.to == transaction.sender:
            return "An empty transfer, such as a gateway sends to itself to cause a block before it closes an election"
        return "A transaction without effect"
    contract = CONTRACTS.get(transaction.to)
    if contract is None:
        return "A call with data"  # a block does not show whether the recipient has code
    called = function_called(contract.abi, transaction.data) or ""
    return _CALL_TEXTS.get((contract.name, called), f"A call of {contract.name}.{called}")


def function_called(abi: Abi, data: bytes) -> str | None:
    """The name of the function that calldata selects; None if the contract has no such function."""
    return next((name for name, function in abi.functions.items() if function.id == data[:4]), None)


def native_event(log: EventLog) -> responses.ShownEvent | None:
    """Decode an event of a built-in contract. Returns None for any other event."""
    contract = CONTRACTS.get(log.address)
    found = None if contract is None else contract.abi.decode_event(log)
    if contract is None or found is None:
        return None
    name, arguments = found
    return {"address": hex_of(log.address), "event": name, "arguments": named(contract.abi, "event", name, arguments)}


def named(abi: Abi, kind: str, name: str, arguments: Sequence[object], chars_max: int = TEXT_MAX) -> dict[str, str]:
    """The decoded arguments of an "event" or a "function" as texts, by their names in the ABI."""
    (entry,) = [one for one in abi.json if one["type"] == kind and one["name"] == name]
    return {one["name"]: cut(_text(value), chars_max) for one, value in zip(entry["inputs"], arguments, strict=True)}


def cut(text: str, chars_max: int) -> str:
    """The text, or its beginning and "…" if it is longer than `chars_max`."""
    return text if len(text) <= chars_max else text[:chars_max] + "…"


def _text(value: object) -> str:
    if isinstance(value, tuple):
        return f"[{', '.join(map(_text, value))}]"
    if isinstance(value, bool):
        return str(value).lower()
    return hex_of(value) if isinstance(value, bytes) else str(value)
