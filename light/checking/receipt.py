"""Defines version 1 of the receipt document. Parses receipts strictly, and writes them as plain JSON values.

A receipt proves that a record is in a final block. The verifier has to trust only the hash of block 0. A receipt holds:

- every validator set since block 0, with a proof of each change;
- the block's header and certificate;
- the log's size and root, with a proof against the block's state;
- the record's inclusion proof in that log;
- with a ballot, the election's definition and key, with their proofs. They give the ballot's answers and tracker.

A log head is a receipt without the record and its inclusion proof. `docs/reference/receipt-format.md` describes
every field, and `light/checking/schemas/receipt-v1.schema.json` is the JSON Schema.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Final

from chain.block import Header, decode_header
from chain.contracts.elections.storage import parse_paper, version_in
from chain.election.content import KIND_NAMES, KIND_SIGNED, Paper, open_marks
from chain.election.question import Answer, answers_of
from chain.errors import PeerError
from chain.finality import ROUND_MAX, SEALS_MAX, Certificate
from chain.genesis import VALIDATORS_MAX
from chain.hexes import data, quantity
from light.checking.identifiers import JSON_SAFE_MAX
from light.checking.records import Anchor, Ballot
from light.checking.strictjson import Fields, Malformed, loads

RECEIPT_FORMAT: Final = "psephos-receipt"
HEAD_FORMAT: Final = "psephos-log-head"
VERSION: Final = 1
DOCUMENT_BYTES_MAX = 16 << 20
SETS_MAX = 4_096
PROOF_NODES_MAX = 64
RECEIPT_KINDS: Final = KIND_NAMES | {KIND_SIGNED: "signed"}
_KINDS = {name: number for number, name in RECEIPT_KINDS.items()}


class InvalidReceipt(PeerError):
    """A receipt does not prove what it claims. `step` says in a few words which part is invalid."""

    def __init__(self, step: str, reason: str) -> None:
        super().__init__(f"{step}: {reason}")
        self.step = step
        self.reason = reason


class NoVerdict(InvalidReceipt):
    """Nothing in a document is false, but it lacks a part without which it proves nothing."""


@contextmanager
def checking(step: str) -> Iterator[None]:
    """Re-raise a ValueError from the `with` block as an InvalidReceipt for this step."""
    try:
        yield
    except InvalidReceipt:
        raise
    except ValueError as error:  # includes Malformed, PeerError, InvalidProof and RlpError
        raise InvalidReceipt(step, str(error)) from None


@dataclass(frozen=True, slots=True)
class ValidatorSet:
    """The sorted validator set for the blocks after `header`. The header's `extraData` holds the hash of this set.

    `certificate` proves that `header` is final. Block 0 is trusted, so its certificate is None.
    """

    header: Header
    certificate: Certificate | None
    validators: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SlotProof:
    """A storage slot, its value, and the trie nodes that prove it."""

    key: int
    value: int
    proof: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class StorageProof:
    """The response of `eth_getProof` (EIP-1186) for a contract: its account and two slots, with trie nodes."""

    address: bytes
    balance: int
    nonce: int
    code_hash: bytes
    storage_hash: bytes
    account_proof: tuple[bytes, ...]
    slots: tuple[SlotProof, ...]


@dataclass(frozen=True, slots=True)
class LogHead:
    """A log's size and root after a final block, with their proofs. `election` is None for the log of anchors."""

    chain_id: int
    genesis_hash: bytes
    election: int | None
    size: int
    root: bytes
    sets: tuple[ValidatorSet, ...]
    header: Header
    certificate: Certificate
    storage: StorageProof


@dataclass(frozen=True, slots=True)
class PaperProof:
    """The document of an election's definition, and the proof of `storage.paper_slots` in `state`.

    For a secret election, `trustees` proves `trustees.key_slots`, and so the key to which ballots are encrypted.
    """

    document: bytes
    state: StorageProof
    trustees: StorageProof | None

    @property
    def paper(self) -> Paper:
        """The ballot paper that this claims; nothing is checked here. Raises ValueError if it is malformed."""
        key = None if self.trustees is None else self.trustees.slots[1].value.to_bytes(32, "big")
        return parse_paper(self.document, key, version_in(self.state.slots[1].value))


@dataclass(frozen=True, slots=True)
class Receipt:
    """The proof that a record is in a log. `record` is None if the receipt omits it; `leaf_hash` is always set.

    A receipt has `election` if, and only if, its record is a ballot.
    """

    head: LogHead
    index: int
    leaf_hash: bytes
    inclusion_proof: tuple[bytes, ...]
    record: Ballot | Anchor | None
    election: PaperProof | None = None

    @property
    def tracker(self) -> str | None:
        """The ballot's tracker; None if the receipt has no ballot. Raises ValueError if the ballot is malformed."""
        if not isinstance(self.record, Ballot) or self.election is None:
            return None
        return self.record.tracker(self.election.paper.form)

    @property
    def answers(self) -> list[Answer] | None:
        """The answer to each question; None unless the receipt has an open or signed ballot."""
        if not isinstance(self.record, Ballot) or self.election is None:
            return None
        marks = open_marks(self.record.kind, self.record.content)
        return None if marks is None else answers_of(self.election.paper.definition.questions, marks)


def receipt_document(receipt: Receipt) -> dict[str, Any]:
    """The JSON document of a receipt."""
    document = head_document(receipt.head)
    document["format"] = RECEIPT_FORMAT
    document["record"] = _record_document(receipt)
    document["log"] |= {
        "index": receipt.index,
        "leafHash": data(receipt.leaf_hash),
        "inclusionProof": _hexes(receipt.inclusion_proof),
    }
    return document


def head_document(head: LogHead) -> dict[str, Any]:
    """The JSON document of a log head."""
    of: dict[str, Any] = {"of": "anchors"}
    if head.election is not None:
        of = {"of": "ballots", "election": str(head.election)}
    return {
        "format": HEAD_FORMAT,
        "version": VERSION,
        "chainId": head.chain_id,
        "genesisHash": data(head.genesis_hash),
        "log": of | {"size": head.size, "root": data(head.root)},
        "state": _storage_document(head.storage),
        "block": {"header": data(head.header.encoded), "certificate": _certificate_document(head.certificate)},
        "validatorSets": [
            {
                "header": data(change.header.encoded),
                "certificate": None if change.certificate is None else _certificate_document(change.certificate),
                "validators": _hexes(change.validators),
            }
            for change in head.sets
        ],
    }


def without_record(receipt: Receipt) -> Receipt:
    """Remove the record (with a ballot's tracker and answers) from a receipt. The result still proves the leaf hash."""
    return Receipt(receipt.head, receipt.index, receipt.leaf_hash, receipt.inclusion_proof, None)


def parse(document: object) -> Receipt | LogHead:
    """Parse a receipt or a log head, from a JSON value or the bytes of a JSON text. Raises InvalidReceipt.

    Parsing is strict: each field must occur exactly once, other fields are refused, and hex digits are in lower case.
    Two files that hold the same receipt can therefore differ only in white space and field order.
    """
    with checking("reading the file"):
        if isinstance(document, (bytes, bytearray)):
            document = loads(bytes(document), bytes_max=DOCUMENT_BYTES_MAX)
        fields = Fields(document, "the document")
        format_ = fields.format(RECEIPT_FORMAT, HEAD_FORMAT, version=VERSION)
        log = fields.object("log")
        head = _head(fields, log)
        if format_ == HEAD_FORMAT:
            log.end()
            fields.end()
            return head
        record = fields.optional_object("record")
        receipt = Receipt(
            head,
            log.integer("index", 0, JSON_SAFE_MAX),
            log.data("leafHash", 32),
            log.data_list("inclusionProof", 0, PROOF_NODES_MAX, 32),
            None,
        )
        if record is not None:
            receipt = _with_record(receipt, record)
        log.end()
        fields.end()
    return receipt


def _head(fields: Fields, log: Fields) -> LogHead:
    of = log.text("of")
    if of not in ("ballots", "anchors"):
        raise Malformed(f"'log.of' is {of!r:.60}, expected 'ballots' or 'anchors'")
    block = fields.object("block")
    header = decode_header(block.data("header"))
    certificate = _certificate(block.object("certificate"), header)
    block.end()
    return LogHead(
        chain_id=fields.integer("chainId", 1, JSON_SAFE_MAX),
        genesis_hash=fields.data("genesisHash", 32),
        election=log.decimal("election", 256) if of == "ballots" else None,
        size=log.integer("size", 0, JSON_SAFE_MAX),
        root=log.data("root", 32),
        sets=tuple(_set(listed) for listed in fields.objects("validatorSets", 1, SETS_MAX)),
        header=header,
        certificate=certificate,
        storage=_storage(fields.object("state")),
    )


def _set(fields: Fields) -> ValidatorSet:
    header = decode_header(fields.data("header"))
    certificate = fields.optional_object("certificate")
    found = ValidatorSet(
        header,
        None if certificate is None else _certificate(certificate, header),
        fields.data_list("validators", 1, VALIDATORS_MAX, 20),
    )
    fields.end()
    return found


def _certificate(fields: Fields, header: Header) -> Certificate:
    """Parse a certificate. The document leaves out its height and block hash, which are those of `header`."""
    round_ = fields.integer("round", 0, ROUND_MAX)
    seals = fields.data_list("seals", 1, SEALS_MAX, 65)
    fields.end()
    return Certificate(header.number, round_, header.hash, seals)


def _storage(fields: Fields) -> StorageProof:
    slots = []
    for slot in fields.objects("storageProof", 2, 2):
        slots.append(
            SlotProof(
                int.from_bytes(slot.data("key", 32), "big"),
                slot.quantity("value"),
                slot.data_list("proof", 0, PROOF_NODES_MAX),
            )
        )
        slot.end()
    found = StorageProof(
        fields.data("address", 20),
        fields.quantity("balance"),
        fields.quantity("nonce"),
        fields.data("codeHash", 32),
        fields.data("storageHash", 32),
        fields.data_list("accountProof", 0, PROOF_NODES_MAX),
        tuple(slots),
    )
    fields.end()
    return found


def _with_record(receipt: Receipt, fields: Fields) -> Receipt:
    if receipt.head.election is None:
        root = fields.data("merkleRoot", 32)
        count = fields.decimal("leafCount", 64)
        anchor = Anchor(fields.data("batchId", 32), root, count, fields.text("algorithm"))
        if not anchor.algorithm.isascii():
            raise Malformed("'record.algorithm' is not ASCII")
        fields.end()
        return replace(receipt, record=anchor)
    kind = fields.text("kind")
    if kind not in _KINDS:
        raise Malformed(f"'record.kind' is {kind!r:.60}, expected 'open', 'signed', 'sealed' or 'secret'")
    voter = fields.data("nullifier", 32)
    record_id = fields.data("recordId", 32)
    content = fields.data("content")
    cast_at = fields.integer("castAt", 0, (1 << 48) - 1)
    ballot = Ballot(receipt.head.election, voter, record_id, _KINDS[kind], content, cast_at)
    receipt = replace(receipt, record=ballot, election=_paper_proof(fields.object("election")))
    for name, derived in (("tracker", receipt.tracker), ("answers", receipt.answers)):
        if _as_text(fields.value(name)) != _as_text(derived):
            raise Malformed(f"'record.{name}' does not match the ballot, expected {derived}")
    fields.end()
    return receipt


def _as_text(value: object) -> str:
    """A text by which to compare values, since True == 1. The order of an object's names does not matter."""
    return repr(
        [sorted(item.items()) if isinstance(item, dict) else item for item in value]
        if isinstance(value, list)
        else value
    )


def _paper_proof(fields: Fields) -> PaperProof:
    trustees = fields.optional_object("trustees")
    document = fields.text("definition").encode()
    state = _storage(fields.object("state"))
    fields.end()
    return PaperProof(document, state, None if trustees is None else _storage(trustees))


def _record_document(receipt: Receipt) -> dict[str, Any] | None:
    record = receipt.record
    election = receipt.election
    if isinstance(record, Anchor):
        return {
            "batchId": data(record.batch_id),
            "merkleRoot": data(record.merkle_root),
            "leafCount": str(record.leaf_count),
            "algorithm": record.algorithm,
        }
    if record is None or election is None:
        return None
    return {
        "tracker": receipt.tracker,
        "answers": receipt.answers,
        "nullifier": data(record.nullifier),
        "recordId": data(record.record_id),
        "castAt": record.cast_at,
        "kind": RECEIPT_KINDS[record.kind],
        "content": data(record.content),
        "election": {
            "definition": election.document.decode(),
            "state": _storage_document(election.state),
            "trustees": None if election.trustees is None else _storage_document(election.trustees),
        },
    }


def _certificate_document(certificate: Certificate) -> dict[str, Any]:
    return {"round": certificate.round, "seals": _hexes(certificate.seals)}


def _storage_document(storage: StorageProof) -> dict[str, Any]:
    return {
        "address": data(storage.address),
        "balance": quantity(storage.balance),
        "nonce": quantity(storage.nonce),
        "codeHash": data(storage.code_hash),
        "storageHash": data(storage.storage_hash),
        "accountProof": _hexes(storage.account_proof),
        "storageProof": [
            {"key": data(slot.key.to_bytes(32, "big")), "value": quantity(slot.value), "proof": _hexes(slot.proof)}
            for slot in storage.slots
        ],
    }


def _hexes(items: Sequence[bytes]) -> list[str]:
    return [data(item) for item in items]
