"""Converts verified blocks to rows for SQLite and PostgreSQL. A row is a tuple in the order of `COLUMNS`."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache
from typing import Any
from uuid import UUID

from chain.block import Header
from chain.contracts.elections.lifecycle import version_created
from chain.contracts.elections.storage import parse_paper
from chain.election.definition import Definition
from chain.receipt import TransactionReceipt, decode_receipt
from chain.transaction import Transaction
from light.checking.identifiers import anchor_id
from light.checking.proofs import FinalBlock
from light.checking.publication import Published, network_name
from light.checking.records import ELECTIONS_ABI, UNSPECIFIED, Ballot
from light.reading.contents import read_anchored, read_cast, read_roll_change

Row = tuple[Any, ...]

COLUMNS = {
    table: tuple(names.split())
    for table, names in {
        "blocks": "number hash parent_hash timestamp proposer round seals transactions gas_used header",
        "transactions": "block_number position hash sender recipient nonce value succeeded gas_used gas_price "
        "data_bytes",
        "elections": "id title options kinds opens_at closes_at grace_s created_at block_number description "
        "credentials has_roll revote quorum definition",
        "questions": "election question title description min_chosen max_chosen blank seats majority type method "
        "majority_to_win none_of_the_above",
        "options": "election question option name description ratio",
        "ballots": "election index block_number position nullifier record_id choice sealed answers weight cast_at "
        "replaceable",
        "anchors": "index id batch_id batch merkle_root product_count algorithm transaction_id block_number gas_used "
        "gas_price_gwei network created_at updated_at anchored_at",
    }.items()
}
_KINDS = {"open": 1, "sealed": 2, "both": 3, "secret": 4}  # nosec B105 # no password
_TIME_MAX = 253_402_300_799  # the end of the year 9999, which is the limit of Python's `datetime`
_UUID_PADDING = bytes(16)  # the zero bytes after the UUID in a batch id


def publication_row(one: Published) -> Row:
    """The row for a publication in the table `publications`."""
    return (
        network_name(one.network),
        one.named.height,
        "0x" + one.transaction_hash.hex(),
        one.block_number,
        one.gas_used,
        Decimal(one.gas_price).scaleb(-9),
        _time(one.timestamp),
    )


@dataclass(slots=True)
class News:
    """The changes that some blocks made to one election. `connectors.mirror.counting` applies them to the database.

    `roll` has (voter, weight, block), where the weight 0 revokes. `ballots` has (index, block, position, ballot).
    `columns` has new values for the election's row. `counts` are set when a secret election is counted.
    """

    roll: list[tuple[bytes, int, int]] = field(default_factory=list)
    ballots: list[tuple[int, int, int, Ballot]] = field(default_factory=list)
    columns: dict[str, Any] = field(default_factory=dict)
    counts: tuple[int, ...] | None = None


class Rows:
    """The database changes for a sequence of blocks.

    `tables` holds the new rows that the blocks alone determine. `news` holds the rest, by election.
    """

    def __init__(self, blocks: Iterable[FinalBlock], network: str) -> None:
        """Convert verified blocks to rows. `network` is this chain's name, for the column `anchors.network`."""
        self.tables: dict[str, list[Row]] = {name: [] for name in COLUMNS if name != "ballots"}
        self.news: defaultdict[int, News] = defaultdict(News)
        self.is_first = False  # whether these are the first rows that a mirror writes after its start
        self._network = network
        for block in blocks:
            self._add(block)

    @property
    def height(self) -> int:
        """The height of the last block."""
        height: int = self.tables["blocks"][-1][0]
        return height

    @property
    def records(self) -> int:
        """How many ballots and anchors there are."""
        return sum(len(news.ballots) for news in self.news.values()) + len(self.tables["anchors"])

    def _add(self, block: FinalBlock) -> None:
        header = block.header
        certificate = block.certificate
        self.tables["blocks"].append(
            (
                header.number,
                header.hash,
                header.parent_hash,
                _time(header.timestamp),
                header.miner,
                certificate.round,
                len(certificate.seals),
                len(block.transactions),
                header.gas_used,
                header.encoded,
            )
        )
        gas_before = 0
        for position, encoded in enumerate(block.receipts):
            transaction = block.transaction_at(position)
            receipt = decode_receipt(encoded, is_certified=True)
            gas_used = receipt.cumulative_gas_used - gas_before
            gas_before = receipt.cumulative_gas_used
            price = Decimal(transaction.effective_gas_price(header.base_fee_per_gas))
            self.tables["transactions"].append(
                (
                    header.number,
                    position,
                    transaction.hash,
                    transaction.sender,
                    transaction.to,
                    transaction.nonce,
                    Decimal(transaction.value),
                    receipt.succeeded,
                    gas_used,
                    price,
                    len(transaction.data),
                )
            )
            if receipt.succeeded:
                self._add_elections(header, transaction, receipt)
                self._add_ballots(header, position, transaction, receipt)
                self._add_anchors(header, transaction, receipt, gas_used, price.scaleb(-9))

    def _add_ballots(self, header: Header, at: int, transaction: Transaction, receipt: TransactionReceipt) -> None:
        if (cast := read_cast(transaction, receipt, header.timestamp)) is not None:
            self.news[cast.election].ballots += [(index, header.number, at, one) for index, one in cast.accepted()]

    def _add_anchors(
        self, header: Header, transaction: Transaction, receipt: TransactionReceipt, gas_used: int, price_gwei: Decimal
    ) -> None:
        at = _time(header.timestamp)
        for anchor in read_anchored(receipt):
            self.tables["anchors"].append(
                (
                    anchor.index,
                    *_ids(anchor.batch_id),
                    anchor.batch_id,
                    anchor.merkle_root.hex(),
                    _count(anchor.leaf_count),
                    storable(anchor.algorithm) or UNSPECIFIED,
                    "0x" + transaction.hash.hex(),
                    header.number,
                    gas_used,
                    price_gwei,
                    self._network,
                    at,
                    at,
                    at,
                )
            )

    def _add_elections(self, header: Header, transaction: Transaction, receipt: TransactionReceipt) -> None:
        for event_log in receipt.event_logs:
            name, arguments = ELECTIONS_ABI.decode_event(event_log) or ("", ())
            if name == "ElectionCreated":  # the event lacks the definition
                begin, end = ELECTIONS_ABI.tail_bytes(transaction.data, 2)
                self._add_election(header, arguments[0], transaction.data[begin:end], version_created(event_log.data))
            elif name in ("ElectionClosed", "ElectionEnds", "ElectionExtended"):
                end = header.timestamp if name == "ElectionClosed" else arguments[-1]
                self.news[arguments[0]].columns["closes_at"] = _time(end)
            elif name == "ElectionCancelled":
                self.news[arguments[0]].columns["cancelled_at"] = _time(header.timestamp)
            elif name == "Counted" and arguments[1]:  # a shuffled election has no counts on the chain
                self.news[arguments[0]].counts = tuple(arguments[1])
            elif name == "RollChanged" and (change := read_roll_change(transaction, receipt)) is not None:
                news = self.news[arguments[0]]
                news.roll += [(voter, weight, header.number) for voter, weight in change[1].items()]
                news.columns["roll_frozen"] = arguments[3]

    def _add_election(self, header: Header, number: int, document: bytes, version: int) -> None:
        one = parse_paper(document, None, version).definition
        id_ = Decimal(number)
        self.news[number] = News()  # so that its empty result is written
        self.news[number].columns["rules_version"] = version
        more = storable(one.description), one.credentials, one.roll, one.revote, one.quorum, document.decode()
        self.tables["elections"].append((id_, *_summary(one), _time(header.timestamp), header.number, *more))
        for place, asked in enumerate(one.questions):
            rule = asked.min, asked.max, asked.blank, asked.seats, asked.majority, asked.type, asked.method
            texts = map(storable, (asked.title, asked.description))
            hurdles = (asked.majority_to_win, asked.none_of_the_above)
            self.tables["questions"].append((id_, place, *texts, *rule, *hurdles))
            for at, (name, description, ratio) in enumerate(asked.options):
                self.tables["options"].append((id_, place, at, storable(name), storable(description), ratio))


def _summary(one: Definition) -> Row:
    """The columns of `elections` from `title` to `grace_s`."""
    times = (_time(time) if time else None for time in (one.opens_at, one.closes_at))
    return (
        storable(one.title),
        tuple(map(storable, one.questions[0].names)),
        _KINDS[one.kinds],
        *times,
        one.delivery_grace_s,
    )


def _count(value: int) -> int | Decimal:
    """Convert a number of 2**63 or more to a Decimal, so that SQLite does not round it. Smaller numbers stay ints."""
    return value if value < 1 << 63 else Decimal(value)


def storable(value: str) -> str:
    """Replace U+0000 with U+FFFD. The chain accepts U+0000, but PostgreSQL would refuse the whole row."""
    return value.replace("\0", "\ufffd")


@lru_cache(maxsize=16)  # a block and all its records share one timestamp, so most calls hit the cache
def _time(seconds: int) -> datetime:
    """Convert a Unix time to UTC. Times beyond the range of `datetime` are clamped to the end of the year 9999."""
    return datetime.fromtimestamp(min(seconds, _TIME_MAX), UTC)


def _ids(batch: bytes) -> tuple[UUID, UUID | None]:
    """Return an anchor's id (as the gateway assigns it) and the UUID of its batch.

    A batch id is normally a UUID followed by 16 zero bytes, but the chain accepts any 32 bytes. If the id is not in
    the normal form, the batch's UUID is None.
    """
    return UUID(anchor_id(batch)), UUID(bytes=batch[:16]) if batch[16:] == _UUID_PADDING else None
