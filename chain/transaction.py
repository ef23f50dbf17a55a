"""Ethereum transactions: legacy with EIP-155, EIP-2930 (type 1) and EIP-1559 (type 2), decoded and encoded strictly."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from chain.errors import InvalidSignature, InvalidTransaction
from chain.signing import SigningKey, recover
from merkle import rlp
from merkle.keccak import keccak256

AccessList = tuple[tuple[bytes, tuple[bytes, ...]], ...]  # pairs of an address and its storage slots (EIP-2930)
TRANSACTION_GAS = 21_000
ZERO_BYTE_GAS = 4
OTHER_BYTE_GAS = 16  # EIP-2028
ACCESS_ADDRESS_GAS = 2_400  # EIP-2930
ACCESS_SLOT_GAS = 1_900
CREATION_GAS = 32_000
INITCODE_WORD_GAS = 2


def intrinsic_gas_of(data: bytes, access_list: AccessList = (), *, is_creation: bool = False) -> int:
    """The intrinsic gas of a transaction with this data: what it costs before anything runs.

    See the Yellow Paper (6.2), EIP-2028 and EIP-2930. For contract creation, see also EIP-2 and EIP-3860.
    """
    gas = TRANSACTION_GAS
    if is_creation:
        gas += CREATION_GAS + INITCODE_WORD_GAS * ((len(data) + 31) >> 5)
    if data:
        gas += OTHER_BYTE_GAS * len(data) - (OTHER_BYTE_GAS - ZERO_BYTE_GAS) * data.count(0)
    for _, slots in access_list:
        gas += ACCESS_ADDRESS_GAS + ACCESS_SLOT_GAS * len(slots)
    return gas


def usable_gas(gas_limit: int) -> int:
    """The gas that a block may use: half its gas limit. Using more would raise the base fee above 0 (EIP-1559)."""
    return gas_limit // 2


TRANSACTION_BYTES_MAX = 1 << 20
_FIELDS_MAX = 12
_PARITIES = (b"\0", b"\1")
# An access list averages at least this many bytes per RLP item, since its smallest entry has 3 items in 23 bytes.
_ACCESS_BYTES_MIN = 7


@dataclass(slots=True, eq=False)
class Transaction:
    """One signed transaction. Treat it as immutable, since `raw` and `hash` are not updated.

    `max_fee_per_gas` and `max_priority_fee_per_gas` are in wei; for types 0 and 1, both are the gas price.
    `to` has 20 bytes, or is empty for a contract creation, which only networks with `evm` accept.
    `signature` is r ‖ s ‖ y parity. `chain_id` is never None: transactions without EIP-155 are refused.
    """

    type: int
    chain_id: int
    nonce: int
    max_priority_fee_per_gas: int
    max_fee_per_gas: int
    gas_limit: int
    to: bytes
    value: int
    data: bytes
    access_list: AccessList
    signature: bytes
    raw: bytes = field(repr=False)
    hash: bytes
    _sender: bytes | None = field(default=None, repr=False)
    _intrinsic_gas: int = field(default=0, repr=False)
    checked_for: str = ""
    """Empty until this transaction's secret ballots pass their check. Then it holds the election's fingerprint."""

    @property
    def signing_hash(self) -> bytes:
        """The 32-byte hash that the signature covers. It is computed at each use: most readers never need it."""
        signature = self.signature
        r = signature[:32].lstrip(b"\0")
        s = signature[32:64].lstrip(b"\0")
        if self.type:
            return keccak256(self.raw[:1] + rlp.encode_list((_unsigned(self.raw, 1, (signature[64:], r, s)),)))
        # The signature covers the first six fields, then chain id, 0, 0 (EIP-155).
        v = rlp.encode_int(35 + 2 * self.chain_id + signature[64])
        chain_id = rlp.encode(rlp.encode_int(self.chain_id))
        return keccak256(rlp.encode_list((_unsigned(self.raw, 0, (v, r, s)), chain_id, b"\x80\x80")))

    @property
    def sender(self) -> bytes:
        """The signer's address, recovered on first use and cached. Raises InvalidTransaction("invalid sender")."""
        if self._sender is None:
            try:
                self._sender = recover(self.signing_hash, self.signature)
            except InvalidSignature as error:
                raise InvalidTransaction("invalid sender", str(error)) from None
        return self._sender

    def remember_sender(self, address: bytes) -> None:
        """Set the sender's address (20 bytes), if the caller knows it from signing or from an earlier check."""
        self._sender = address

    @property
    def is_sender_known(self) -> bool:
        """Whether `sender` is known already, so that reading it costs no time."""
        return self._sender is not None

    @property
    def intrinsic_gas(self) -> int:
        """The intrinsic gas, computed on first use and cached."""
        if not self._intrinsic_gas:
            self._intrinsic_gas = intrinsic_gas_of(self.data, self.access_list, is_creation=not self.to)
        return self._intrinsic_gas

    def effective_tip(self, base_fee: int) -> int:
        """The tip that the proposer receives at this base fee, in wei per gas (EIP-1559)."""
        return min(self.max_priority_fee_per_gas, self.max_fee_per_gas - base_fee)

    def effective_gas_price(self, base_fee: int) -> int:
        """The price that the sender pays at this base fee, in wei per gas (EIP-1559)."""
        return base_fee + self.effective_tip(base_fee)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Transaction) and other.hash == self.hash

    def __hash__(self) -> int:
        return hash(self.hash)


def decode_transaction(raw: bytes, known_hash: bytes = b"") -> Transaction:
    """Decode the bytes that `eth_sendRawTransaction` takes. The signature is checked later, when `sender` is read.

    A caller who has already computed `keccak256(raw)` can give it as `known_hash`.
    Raises InvalidTransaction when the bytes are not the one canonical encoding of a supported transaction.
    """
    if len(raw) > TRANSACTION_BYTES_MAX:
        raise InvalidTransaction("oversized data", f"{len(raw)} bytes, but the limit is {TRANSACTION_BYTES_MAX}")
    if not raw:
        raise InvalidTransaction("typed transaction too short", "the transaction is empty")
    try:
        if raw[0] >= 0xC0:
            return _decode_legacy(raw, known_hash)
        if raw[0] in (1, 2):
            return _decode_typed(raw, known_hash)
    except rlp.RlpError as error:
        raise InvalidTransaction("rlp", str(error)) from None
    raise InvalidTransaction("transaction type not supported", f"type {raw[0]}; expected 0, 1 or 2")


def _items(raw: bytes, count: int) -> list[rlp.Decoded]:
    items = rlp.decode(raw, items_max=_FIELDS_MAX + len(raw) // _ACCESS_BYTES_MIN)
    if not isinstance(items, list) or len(items) != count:
        raise rlp.RlpError(f"expected a list of {count} fields")
    return items


def _bytes(item: rlp.Decoded, name: str, lengths: tuple[int, ...] = ()) -> bytes:
    if not isinstance(item, bytes) or (lengths and len(item) not in lengths):
        raise rlp.RlpError(f"field '{name}' has the wrong length or is a list")
    return item


def _integer(item: rlp.Decoded, bytes_max: int = 8) -> int:
    """Decode an integer of at most `bytes_max` bytes. Invalid input goes to `rlp.decode_int`, which raises."""
    if len(item) <= bytes_max and isinstance(item, bytes) and item[:1] != b"\0":
        return int.from_bytes(item, "big")
    return rlp.decode_int(item, bits_max=bytes_max * 8)


def _signature(parity: int, r: rlp.Decoded, s: rlp.Decoded) -> bytes:
    if isinstance(r, bytes) and isinstance(s, bytes) and len(r) == 32 == len(s) and r[0] and s[0]:
        return r + s + _PARITIES[parity]
    return rlp.decode_int(r).to_bytes(32, "big") + rlp.decode_int(s).to_bytes(32, "big") + _PARITIES[parity]


def _unsigned(raw: bytes, start: int, signature_items: Sequence[bytes]) -> bytes:
    """Return the encoded fields that precede the signature. `raw[start:]` is the RLP list of all fields."""
    first = raw[start]
    begin = start + 1 if first < 0xF8 else start + first - 0xF6
    end = len(raw)
    for item in signature_items:  # each item has at most 55 bytes, so its RLP prefix has at most one byte
        end -= 1 if len(item) == 1 and item < b"\x80" else 1 + len(item)
    return raw[begin:end]


def _decode_legacy(raw: bytes, known_hash: bytes) -> Transaction:
    items = _items(raw, 9)
    v = rlp.decode_int(items[6], bits_max=64)
    if v in (27, 28):
        raise InvalidTransaction(
            "only replay-protected (EIP-155) transactions allowed over RPC", "sign with the chain id"
        )
    if v < 35:
        raise InvalidTransaction("invalid sender", f"v is {v}, but EIP-155 requires 35 + 2 × chain id + parity")
    chain_id, parity = divmod(v - 35, 2)
    price = rlp.decode_int(items[1])
    signature = _signature(parity, items[7], items[8])
    return Transaction(
        type=0,
        chain_id=chain_id,
        nonce=_integer(items[0]),
        max_priority_fee_per_gas=price,
        max_fee_per_gas=price,
        gas_limit=_integer(items[2]),
        to=_bytes(items[3], "to", (0, 20)),
        value=rlp.decode_int(items[4]),
        data=_bytes(items[5], "data"),
        access_list=(),
        signature=signature,
        raw=raw,
        hash=known_hash or keccak256(raw),
    )


def _decode_typed(raw: bytes, known_hash: bytes) -> Transaction:
    kind = raw[0]
    items = _items(raw[1:], 11 if kind == 1 else 12)
    chain_id, nonce, priority_fee = items[:3]
    fee_cap, gas, to, value, data, access_list, parity, r, s = items[kind + 1 :]  # type 1 has one price for both fees
    if parity == b"\1" or parity == b"":
        y_parity = len(parity)
    elif (y_parity := _integer(parity)) > 1:
        raise InvalidTransaction("invalid sender", f"y parity must be 0 or 1, not {y_parity}")
    signature = _signature(y_parity, r, s)
    # Positional arguments, since keyword arguments take twice as long.
    return Transaction(
        kind,
        _integer(chain_id),
        _integer(nonce),
        0 if priority_fee == b"" else _integer(priority_fee, 32),
        0 if fee_cap == b"" else _integer(fee_cap, 32),
        _integer(gas),
        _bytes(to, "to", (0, 20)),
        0 if value == b"" else _integer(value, 32),
        _bytes(data, "data"),
        () if access_list == [] else _access_list(access_list),
        signature,
        raw,
        known_hash or keccak256(raw),
    )


def _access_list(item: rlp.Decoded) -> AccessList:
    if not isinstance(item, list):
        raise rlp.RlpError("field 'accessList' is not a list")
    entries = []
    for entry in item:
        if not isinstance(entry, list) or len(entry) != 2 or not isinstance(entry[1], list):
            raise rlp.RlpError("an entry of 'accessList' is not [address, [slots]]")
        slots = tuple(_bytes(slot, "storageKeys", (32,)) for slot in entry[1])
        entries.append((_bytes(entry[0], "address", (20,)), slots))
    return tuple(entries)


def sign_transaction(
    key: SigningKey,
    *,
    chain_id: int,
    nonce: int,
    to: bytes,
    gas_limit: int,
    data: bytes = b"",
    value: int = 0,
    max_fee_per_gas: int = 0,
    max_priority_fee_per_gas: int = 0,
    access_list: Sequence[tuple[bytes, Sequence[bytes]]] = (),
) -> Transaction:
    """Make and sign an EIP-1559 transaction. Amounts are in wei; `to` has 20 bytes. Raises InvalidTransaction."""
    accesses: list[rlp.Item] = [[address, list(slots)] for address, slots in access_list]
    before, after = _around_nonce(chain_id, max_priority_fee_per_gas, max_fee_per_gas, gas_limit, to, value)
    parts = (before, rlp.encode(rlp.encode_int(nonce)), after, rlp.encode(data), rlp.encode(accesses))
    unsigned = b"".join(parts)
    signing_hash = keccak256(b"\x02" + rlp.encode_list((unsigned,)))
    signature = key.sign(signing_hash)
    items = (signature[64:].lstrip(b"\0"), signature[:32].lstrip(b"\0"), signature[32:64].lstrip(b"\0"))
    raw = b"\x02" + rlp.encode_list((unsigned, *map(rlp.encode, items)))
    largest = max(chain_id, nonce, max_priority_fee_per_gas, max_fee_per_gas, gas_limit)
    if largest >> 64 or value >> 256 or len(to) not in (0, 20) or access_list or len(raw) > TRANSACTION_BYTES_MAX:
        transaction = decode_transaction(raw)  # decoding refuses invalid transactions
        transaction.remember_sender(key.address)
        return transaction
    return Transaction(  # positional arguments, which are faster
        2,
        chain_id,
        nonce,
        max_priority_fee_per_gas,
        max_fee_per_gas,
        gas_limit,
        to,
        value,
        data,
        (),
        signature,
        raw,
        keccak256(raw),
        key.address,
    )


@lru_cache(256)
def _around_nonce(chain_id: int, tip: int, fee: int, gas_limit: int, to: bytes, value: int) -> tuple[bytes, bytes]:
    """Encode the field before the nonce, and the fields between nonce and data. Cached, since they often repeat."""
    numbers = (chain_id, tip, fee, gas_limit)
    before, *fees = (rlp.encode(rlp.encode_int(number)) for number in numbers)
    return before, b"".join((*fees, rlp.encode(to), rlp.encode(rlp.encode_int(value))))


def sign_legacy(
    key: SigningKey, *, chain_id: int, nonce: int, gas_price: int, gas_limit: int, to: bytes, value: int, data: bytes
) -> Transaction:
    """Sign a legacy transaction (from before EIP-2718), bound to the chain by EIP-155. Raises InvalidTransaction."""
    fields: list[rlp.Item] = [*map(rlp.encode_int, (nonce, gas_price, gas_limit)), to, rlp.encode_int(value), data]
    signature = key.sign(keccak256(rlp.encode([*fields, rlp.encode_int(chain_id), b"", b""])))
    v = 35 + 2 * chain_id + signature[64]
    r, s = int.from_bytes(signature[:32], "big"), int.from_bytes(signature[32:64], "big")
    return decode_transaction(rlp.encode([*fields, *map(rlp.encode_int, (v, r, s))]))
