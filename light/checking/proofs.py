"""Verifies validators' responses before the gateway reports anything as final. No single validator is trusted.

Limitation: each check starts from a known validator set, and a quorum of that set could forge all later blocks.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import cast

from chain.block import Header
from chain.contracts.addresses import is_reserved
from chain.domain import Domain
from chain.errors import PeerError
from chain.finality import Certificate, verify_certificate
from chain.genesis import validators_hash
from chain.receipt import EventLog, TransactionReceipt, decode_receipt, event_log_of
from chain.state import EMPTY_CODE_HASH
from chain.stored import read_outcome
from chain.transaction import Transaction, decode_transaction
from merkle import patricia, rlp
from merkle.keccak import keccak256
from merkle.patricia import ordered_root


class NotProven(PeerError):
    """A validator's response failed verification."""


@dataclass(frozen=True, slots=True)
class FinalBlock:
    """A block as a validator serves it: raw transactions and encoded receipts, with the certificate beside it."""

    header: Header
    transactions: tuple[bytes, ...]
    receipts: tuple[bytes, ...]
    certificate: Certificate
    _hashes: dict[int, bytes] = field(default_factory=dict, init=False, compare=False, repr=False)  # by position

    @property
    def bytes_count(self) -> int:
        """The size of the transactions and the receipts."""
        return sum(map(len, self.transactions)) + sum(map(len, self.receipts))

    def transaction_at(self, position: int) -> Transaction:
        """Decode a transaction, except for its access list: anybody can send one that takes 0.1 s to decode.

        So `access_list` is empty, and `intrinsic_gas` omits its cost. The hash is computed only once.
        """
        raw = self.transactions[position]
        transaction = decode_transaction(_without_access_list(raw), self.hash_at(position))
        transaction.raw = raw  # the sender has signed these bytes
        return transaction

    def hash_at(self, position: int) -> bytes:
        """The hash of a transaction."""
        if position not in self._hashes:
            self._hashes[position] = keccak256(self.transactions[position])
        return self._hashes[position]


def _without_access_list(raw: bytes) -> bytes:
    if raw[0] not in (1, 2):  # only these types have one
        return raw
    fields = rlp.split_list(raw[1:])
    fields[-4] = rlp.encode([])  # the three fields of the signature follow
    return raw[:1] + rlp.encode_list(fields)


@dataclass(frozen=True, slots=True)
class VerifiedHead:
    """A verified block's header, and the sorted addresses of the validators that decide the next height."""

    header: Header
    validators: tuple[bytes, ...]


def check_final(block: FinalBlock, validators: Sequence[bytes], domain: Domain) -> None:
    """Check that `validators` certified the block, and that its contents match its header. Raises PeerError."""
    verify_certificate(block.certificate, block.header, validators, domain)
    _check_contents(block)


def _check_contents(block: FinalBlock) -> None:
    if not (all(block.transactions) and all(block.receipts)):
        raise NotProven(f"block {block.header.number} has an empty transaction or receipt")
    if ordered_root(block.transactions) != block.header.transactions_root:
        raise NotProven(f"transactions of block {block.header.number} do not match the root in its header")
    if ordered_root(block.receipts) != block.header.receipts_root:
        raise NotProven(f"receipts of block {block.header.number} do not match the root in its header")
    if len(block.receipts) != len(block.transactions):
        raise NotProven(f"block {block.header.number} does not have one receipt per transaction")


def check_next(head: VerifiedHead, block: FinalBlock, domain: Domain, *, contents: bool = True) -> None:
    """Raise PeerError unless the block is final and directly follows `head`.

    The certificate covers only the header. If `contents` is true, the transactions and receipts are checked too.
    """
    if block.header.number != head.header.number + 1 or block.header.parent_hash != head.header.hash:
        raise NotProven(f"block {block.header.number} does not follow block {head.header.number}")
    verify_certificate(block.certificate, block.header, head.validators, domain)
    if contents:
        _check_contents(block)


def check_validators(header: Header, validators: Sequence[bytes]) -> None:
    """Check `validators` against the hash of the next validator set in `header`. Raises NotProven."""
    if validators_hash(tuple(validators)) != header.extra_data:
        raise NotProven(f"the validators for height {header.number + 1} are not those specified by the previous block")


def receipt_at(block: FinalBlock, index: int) -> tuple[TransactionReceipt, int]:
    """The receipt of a checked block's transaction, and the gas that this transaction alone used.

    The receipt has the events of native contracts, but not those of EVM code: anybody can emit thousands of these. To
    read them, use `events_at`.
    """
    encoded = block.receipts[index]
    kind, succeeded, gas = read_outcome(encoded)
    gas_before = read_outcome(block.receipts[index - 1])[2] if index else 0
    # The first event tells: EVM code can call only the views of native contracts, and these never call EVM code.
    if any(is_reserved(_event(first).address) for first in _encoded_events(encoded, 1)):
        return decode_receipt(encoded, is_certified=True), gas - gas_before
    return TransactionReceipt(kind, succeeded, gas), gas - gas_before


def events_at(block: FinalBlock, index: int, count_max: int) -> tuple[list[EventLog], int]:
    """The first `count_max` events of a checked block's transaction, and the number of all its events."""
    events = _encoded_events(block.receipts[index])
    return [_event(encoded) for encoded in events[:count_max]], len(events)


def _encoded_events(receipt: bytes, count: int | None = None) -> list[bytes]:
    fields = rlp.split_list(receipt[1:] if receipt[0] < 0x80 else receipt)  # a typed receipt begins with its type
    return rlp.split_list(fields[-1], count)


def _event(encoded: bytes) -> EventLog:
    return event_log_of(rlp.decode(encoded))


@dataclass(frozen=True, slots=True)
class ProvenAccount:
    """A proven account. An account that does not exist has nonce and balance 0."""

    nonce: int
    balance: int
    storage_root: bytes
    code_hash: bytes


def account_from_proof(state_root: bytes, address: bytes, proof: Sequence[bytes]) -> ProvenAccount:
    """Verify an account proof from `eth_getProof` against `state_root`, and return the account. Raises PeerError."""
    try:
        encoded = patricia.verify(state_root, keccak256(address), proof)
        if encoded is None:
            return ProvenAccount(0, 0, patricia.EMPTY_ROOT, EMPTY_CODE_HASH)
        fields = rlp.decode(encoded)
        if not isinstance(fields, list) or len(fields) != 4 or not all(isinstance(item, bytes) for item in fields):
            raise NotProven("malformed account: expected [nonce, balance, storage root, code hash]")
        nonce, balance, storage_root, code_hash = cast("list[bytes]", fields)
        return ProvenAccount(rlp.decode_int(nonce), rlp.decode_int(balance), storage_root, code_hash)
    except (patricia.InvalidProof, rlp.RlpError) as error:
        raise NotProven(f"account proof of 0x{address.hex()}: {error}") from None


def slot_from_proof(storage_root: bytes, slot: int, proof: Sequence[bytes]) -> int:
    """Verify a storage proof from `eth_getProof`, and return the slot's value (0 if absent). Raises PeerError."""
    try:
        encoded = patricia.verify(storage_root, keccak256(slot.to_bytes(32, "big")), proof)
        return 0 if encoded is None else rlp.decode_int(rlp.decode(encoded))
    except (patricia.InvalidProof, rlp.RlpError) as error:
        raise NotProven(f"storage proof of slot {slot:#x}: {error}") from None
