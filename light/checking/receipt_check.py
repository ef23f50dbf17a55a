"""Checks a receipt step by step, offline. The reader only has to trust the hash of block 0.

Limitation: a quorum of any past validator set could forge all later blocks. To prevent this, the reader can supply
a checkpoint: the hash of a later block, obtained from another source. The receipt must then be based on the checkpoint
block, or prove every validator set change after that block.
"""

from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass

from chain.block import Header
from chain.contracts import anchors, trustees
from chain.contracts.addresses import ANCHORS, ELECTIONS, TRUSTEES
from chain.contracts.elections import records
from chain.contracts.elections.storage import log_slots, paper_slots
from chain.domain import Domain
from chain.election.content import KIND_SECRET, KIND_SIGNED, has_borrowed_tracker
from chain.election.definition import Definition
from chain.finality import Certificate, LostBlock, quorum, verify_certificate
from chain.hexes import data
from chain.override import Override
from light.checking.identifiers import batch_text
from light.checking.proofs import check_validators, slot_from_proof
from light.checking.receipt import InvalidReceipt, LogHead, PaperProof, Receipt, StorageProof, checking
from light.checking.records import Anchor, Ballot
from light.checking.validator_sets import required_sealers
from merkle import log, patricia, rlp
from merkle.keccak import keccak256
from serving.text.plural import counted

_WHO_COULD_READ = "Whoever has enough of the trustees' keys could read this ballot, and one computer may have them all."
_BORROWED = (
    "it was made to show the tracker of a voter's signed or secret ballot, and is not that ballot. "
    "The voter's ballot may have been dropped: tell the election's organiser"
)
_REVOTE_CAVEAT = "Voters may vote again in this election: a receipt cannot show that no later ballot replaced this one."


@dataclass(frozen=True, slots=True)
class Step:
    """A successful step of the check. `words` explains the step to a voter, and `details` lists the hashes involved."""

    words: str
    details: tuple[tuple[str, str], ...] = ()


def leaf_data(domain: Domain, record: Ballot | Anchor) -> bytes:
    """The data of a record's leaf in its log."""
    if isinstance(record, Anchor):
        algorithm = record.algorithm.encode()
        return anchors.leaf(domain, record.batch_id, record.merkle_root, record.leaf_count, algorithm)
    return records.leaf(domain, record.election, record.packed())


def log_contract(election: int | None) -> tuple[bytes, tuple[int, int]]:
    """The contract that keeps a log's size and root, and the two storage slots where it keeps them."""
    if election is None:
        return ANCHORS, (anchors.SIZE_SLOT, anchors.ROOT_SLOT)
    return ELECTIONS, log_slots(election)


def iter_receipt_steps(
    receipt: Receipt, trusted: Domain, *, checkpoint: bytes | None = None, overrides: Sequence[Override] = ()
) -> Iterator[Step]:
    """Yield each successful step of the check. Raises InvalidReceipt at the first one that fails.

    Nothing is checked until the steps are iterated. To get a verdict, call `verify_receipt`.

    Args:
        receipt: the receipt to check; nothing in it is trusted.
        trusted: chain id and hash of block 0 of the network that the reader expects.
        checkpoint: the hash of a genuine block, which the reader got from another source.
        overrides: the overrides that the reader accepts. Verify them first with `validator_sets.check_overrides`.
    """
    yield from iter_head_steps(receipt.head, trusted, checkpoint=checkpoint, overrides=overrides)
    head = receipt.head
    what = "anchor" if head.election is None else "ballot"
    with checking("the place in the log"):
        log.verify_inclusion(
            index=receipt.index,
            size=head.size,
            leaf_hash=receipt.leaf_hash,
            proof=receipt.inclusion_proof,
            root=head.root,
        )
    yield Step(
        f"Entry {receipt.index} of the list is the {what} with the fingerprint below.",
        (("leaf hash", data(receipt.leaf_hash)), *_numbered("inclusion proof", receipt.inclusion_proof)),
    )
    if receipt.record is None:
        return
    leaf = leaf_data(trusted, receipt.record)
    if log.leaf_hash(leaf) != receipt.leaf_hash:
        raise InvalidReceipt("the record", f"its fingerprint does not match entry {receipt.index} of the log")
    if isinstance(receipt.record, Anchor):
        yield Step(_anchor_words(receipt.record), (("leaf", data(leaf)),))
        return
    ballot = receipt.record
    definition = check_paper(head.header, ballot.election, receipt.election)
    if definition.is_secret != (ballot.kind == KIND_SECRET):
        raise InvalidReceipt("the ballot", "a secret election has secret ballots, and no other election has them")
    if has_borrowed_tracker(ballot.nullifier, ballot.record_id, ballot.kind, ballot.content):
        raise InvalidReceipt("the ballot", _BORROWED)
    yield Step(_ballot_words(receipt, ballot, definition), (("leaf", data(leaf)),))


def check_tracker(receipt: object, tracker: str) -> Step:
    """Check that a receipt that is otherwise valid is that of the ballot with this tracker. Raises InvalidReceipt."""
    found = receipt.tracker if isinstance(receipt, Receipt) else None
    if found is None:
        raise InvalidReceipt("the tracker", "the document has no ballot: ask for a receipt that includes yours")
    if found != "".join(tracker.split()).removesuffix("="):  # a printed tracker may span two lines
        raise InvalidReceipt("the tracker", f"this is the receipt of another ballot: {found}, expected {tracker}")
    return Step("The tracker is the one that you named.")


def check_paper(header: Header, election: int, proof: PaperProof | None) -> Definition:
    """Check an election's definition, and its key if it is secret, against the state of `header`."""
    name = "the election"
    if proof is None:
        raise InvalidReceipt(name, "a ballot's receipt needs the election's definition")
    with checking(name):
        paper = proof.paper
    hash_, secrecy = _proven_slots(header, ELECTIONS, paper_slots(election), proof.state, name)
    if paper.hash != hash_.to_bytes(32, "big"):
        raise InvalidReceipt(name, "the definition does not match its hash in the block's state")
    if paper.definition.is_secret != (proof.trustees is not None):
        raise InvalidReceipt(name, "expected the trustees' key for a secret election, and for no other")
    if proof.trustees is not None:
        # Elections that are older than any key use the first one. Its number is in the first slot of this very proof.
        ceremony = secrecy % (1 << 64) or proof.trustees.slots[0].value
        _proven_slots(header, TRUSTEES, trustees.key_slots(ceremony), proof.trustees, name)
    return paper.definition


def iter_head_steps(
    head: LogHead, trusted: Domain, *, checkpoint: bytes | None = None, overrides: Sequence[Override] = ()
) -> Iterator[Step]:
    """The part of `iter_receipt_steps` that needs no record: checks that the log's size and root are final."""
    if (head.chain_id, head.genesis_hash) != (trusted.chain_id, trusted.genesis_hash):
        raise InvalidReceipt(
            "the network",
            f"the document belongs to chain {head.chain_id} with genesis {data(head.genesis_hash)}, "
            f"not to chain {trusted.chain_id} with genesis {data(trusted.genesis_hash)}",
        )
    yield Step(
        f"The network is the one that you named: chain {head.chain_id}.", (("genesis", data(head.genesis_hash)),)
    )
    validators = yield from _check_validator_sets(head, trusted, overrides)
    yield from _check_seals(head.header, head.certificate, validators, trusted, "the block", overrides)
    if checkpoint is not None:
        yield _check_checkpoint(head, checkpoint)
    if log_in_state(head.header, head.election, head.storage) != (head.size, head.root):
        raise InvalidReceipt("the state of the block", "the log's size and root are not those in the storage slots")
    of = "anchors" if head.election is None else f"ballots of election {head.election}"
    yield Step(
        f"The block says that the list of {of} has {counted(head.size, 'entry', 'entries')}.",
        (
            ("state root", data(head.header.state_root)),
            ("contract", data(head.storage.address)),
            ("storage root", data(head.storage.storage_hash)),
            ("log root", data(head.root)),
        ),
    )


def verify_receipt(
    receipt: Receipt, trusted: Domain, *, checkpoint: bytes | None = None, overrides: Sequence[Override] = ()
) -> list[Step]:
    """Check a receipt, and return the steps of the check as a list. Raises InvalidReceipt."""
    return list(iter_receipt_steps(receipt, trusted, checkpoint=checkpoint, overrides=overrides))


def verify_head(
    head: LogHead, trusted: Domain, *, checkpoint: bytes | None = None, overrides: Sequence[Override] = ()
) -> list[Step]:
    """Check that a log's size and root are final, and return the steps of the check. Raises InvalidReceipt."""
    return list(iter_head_steps(head, trusted, checkpoint=checkpoint, overrides=overrides))


def _check_validator_sets(
    head: LogHead, trusted: Domain, overrides: Sequence[Override]
) -> Generator[Step, None, tuple[bytes, ...]]:
    """Verify every validator set change since block 0. Returns the validators for the receipt's block."""
    first, *changes = head.sets
    if first.header.hash != trusted.genesis_hash or first.certificate is not None:
        raise InvalidReceipt("the first validators", "the header that names them is not the network's block 0")
    with checking("the first validators"):
        check_validators(first.header, first.validators)
    validators = first.validators
    height = first.header.number
    yield Step(
        f"The network began with {counted(len(validators), 'validator')}.",
        (("block 0", data(first.header.hash)), *_numbered("validator", validators)),
    )
    for change in changes:
        number = change.header.number
        name = f"the validators after block {number}"
        if not height < number < head.header.number or change.certificate is None:
            raise InvalidReceipt(name, "this change of validators is out of order, or has no certificate")
        yield from _check_seals(change.header, change.certificate, validators, trusted, name, overrides)
        with checking(name):
            check_validators(change.header, change.validators)
        validators = change.validators
        height = number
        yield Step(
            f"The block names {counted(len(validators), 'validator')} for the next blocks.",
            tuple(_numbered("validator", validators)),
        )
    if head.header.number <= height:
        raise InvalidReceipt("the block", f"block {head.header.number} does not come after block {height}")
    return validators


def _check_seals(
    header: Header,
    certificate: Certificate,
    validators: tuple[bytes, ...],
    trusted: Domain,
    name: str,
    overrides: Sequence[Override],
) -> Iterator[Step]:
    validators, override = required_sealers(header, validators, overrides)
    if override is not None:
        yield Step(
            f"After a loss of quorum, your override appointed {counted(len(validators), 'validator')} "
            f"for block {header.number}.",
            (("override", data(override.digest)), *_numbered("validator", validators)),
        )
    with checking(f"the seals of {name}"):
        try:
            verify_certificate(certificate, header, validators, trusted)
        except LostBlock:
            raise InvalidReceipt(
                name, f"block {header.number} was lost in a recovery; fetch the receipt again"
            ) from None
    count = len(validators)
    yield Step(
        f"Block {header.number} is final: {len(certificate.seals)} of its {counted(count, 'validator')} sealed it, "
        f"and {counted(quorum(count), 'is', 'are')} enough.",
        (("block hash", data(header.hash)), ("extraData", data(header.extra_data))),
    )


def _check_checkpoint(head: LogHead, checkpoint: bytes) -> Step:
    if checkpoint == head.header.hash:
        return Step(f"Block {head.header.number} is the one that you named.", (("checkpoint", data(checkpoint)),))
    for change in head.sets:
        if checkpoint == change.header.hash:
            words = (
                f"You named block {change.header.number}, and the receipt proves every change of validators after it."
            )
            return Step(words, (("checkpoint", data(checkpoint)),))
    raise InvalidReceipt(
        "the checkpoint",
        f"the receipt is not linked to block {data(checkpoint)}: ask for a receipt made at that block",
    )


def log_in_state(header: Header, election: int | None, storage: StorageProof) -> tuple[int, bytes]:
    """Check a storage proof against the state of `header`, and return the log's size and root.

    The root is 0 if there is no such log. Raises InvalidReceipt.
    """
    size, root = _proven_slots(header, *log_contract(election), storage, "the state of the block")
    return size, root.to_bytes(32, "big")


def _proven_slots(header: Header, contract: bytes, slots: Sequence[int], storage: StorageProof, name: str) -> list[int]:
    """The values of a contract's slots, if `storage` proves them. Raises InvalidReceipt for the step `name`."""
    if storage.address != contract:
        raise InvalidReceipt(name, f"0x{storage.address.hex()} is not the contract that keeps this")
    nonce = rlp.encode_int(storage.nonce)
    balance = rlp.encode_int(storage.balance)
    account = rlp.encode((nonce, balance, storage.storage_hash, storage.code_hash))
    with checking(name):
        if patricia.verify(header.state_root, keccak256(contract), storage.account_proof) != account:
            raise InvalidReceipt(name, "the account is not what its proof shows")
        for slot, key in zip(storage.slots, slots, strict=True):
            if slot.key != key:
                raise InvalidReceipt(name, f"found slot {slot.key:#x}, expected {key:#x}")
            if slot.value != slot_from_proof(storage.storage_hash, key, slot.proof):
                raise InvalidReceipt(name, f"slot {key:#x} is not what its proof shows")
    return [slot.value for slot in storage.slots]


def _anchor_words(record: Anchor) -> str:
    return (
        f"The record anchors the Merkle root {record.merkle_root.hex()} of batch {batch_text(record.batch_id)}: "
        f"{counted(record.leaf_count, 'leaf', 'leaves')}, algorithm {record.algorithm}."
    )


def _ballot_words(receipt: Receipt, ballot: Ballot, definition: Definition) -> str:
    with checking("the record"):
        tracker = receipt.tracker
        answers = receipt.answers
    if answers is not None:
        chosen = (
            f"{question.title!r}: {question.in_words(answer, repr) or 'no option'}"
            for question, answer in zip(definition.questions, answers, strict=True)
        )
        signed = "a signed" if ballot.kind == KIND_SIGNED else "an"
        what = f"{signed} open ballot with these answers: {'; '.join(chosen)}."
    elif definition.is_shuffled:
        what = f"the encrypted ballot in this file. The count opens it only after the shuffles. {_WHO_COULD_READ}"
    elif ballot.kind == KIND_SECRET:
        what = f"the encrypted ballot in this file. The count opens only the sum of all ballots. {_WHO_COULD_READ}"
    else:
        what = f"the sealed ballot in this file ({len(ballot.content)} bytes of ciphertext)."
    words = f"The fingerprint matches {what} It was cast in {definition.title!r}, and its tracker is {tracker}."
    return f"{words} {_REVOTE_CAVEAT}" if definition.revote else words


def _numbered(name: str, items: tuple[bytes, ...]) -> Iterator[tuple[str, str]]:
    return ((f"{name} {number}", data(item)) for number, item in enumerate(items))
