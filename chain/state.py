"""The ledger's state: Ethereum's account and storage tries, plain key-value records, and an undo journal."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol

from chain import keyspace
from chain.errors import BalanceOutOfRange, LedgerError
from chain.stored import block_key, unpack_stored
from chain.transaction import decode_transaction
from merkle import patricia, rlp
from merkle.keccak import keccak256

EMPTY_CODE_HASH = keccak256(b"")
_WORD_MAX = (1 << 256) - 1
_ABSENT: Any = object()  # journal marker: the key did not exist before the change
_ADDED: Any = object()  # journal marker: the entry covers several keys, and all of them are new


class Reader(Protocol):
    """A view of the database that does not change while it is used."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value stored under `key`, or None. `chain.keyspace` defines the keys."""


class Account(NamedTuple):
    """An account (yellow paper 4.1). `balance` is in wei; the hashes have 32 bytes."""

    nonce: int
    balance: int
    storage_root: bytes
    code_hash: bytes

    def encoded(self) -> bytes:
        """The account's RLP encoding, as stored in the state trie."""
        numbers = (rlp.encode_int(self.nonce), rlp.encode_int(self.balance))
        return rlp.encode([*numbers, self.storage_root, self.code_hash])


EMPTY_ACCOUNT = Account(0, 0, patricia.EMPTY_ROOT, EMPTY_CODE_HASH)


class StateValues(NamedTuple):
    """The values of accounts and storage slots after a block. The keys of `slots` are (address, slot number)."""

    accounts: dict[bytes, Account]
    slots: dict[tuple[bytes, int], int]

    def with_changes(self, changed: "StateValues") -> "StateValues":
        """Return a copy of these values, updated with the next block's changes. Without changes, nothing is copied."""
        if not changed.accounts and not changed.slots:
            return self
        return StateValues(self.accounts | changed.accounts, self.slots | changed.slots)


def decode_account(data: bytes) -> Account:
    """Decode an account from RLP. Raises rlp.RlpError."""
    fields = rlp.decode(data)
    if not isinstance(fields, list) or len(fields) != 4:
        raise rlp.RlpError("an account: expected [nonce, balance, storage root, code hash]")
    nonce, balance, storage_root, code_hash = fields
    if not (isinstance(storage_root, bytes) and isinstance(code_hash, bytes)):
        raise rlp.RlpError("an account's storage root and code hash: expected byte strings")
    if len(storage_root) != 32 or len(code_hash) != 32:
        raise rlp.RlpError("an account's storage root and code hash: expected 32 bytes each")
    return Account(rlp.decode_int(nonce, bits_max=64), rlp.decode_int(balance), storage_root, code_hash)


def slot_key(slot: int) -> bytes:
    """The key of a storage slot in its account's trie: keccak-256 of the slot as 32 bytes."""
    return keccak256(slot.to_bytes(32, "big"))


class State:
    """The state that a block's transactions read and change. Changes stay in memory, on top of the stored state.

    `commit` returns the writes for the database. `snapshot` and `revert` undo a failed transaction, and can be nested.
    Addresses have 20 bytes, balances are in wei, and slots and their values are 256-bit numbers.
    """

    def __init__(self, reader: Reader, root: bytes, known: StateValues | None = None) -> None:
        """Open the state that `reader` holds under the state root `root` (32 bytes).

        `known` is a cache of values under that root. This State adds every value that it reads to the cache.
        """
        self._reader = reader
        self._root = root
        # A cache of values read from the database. The changed values below take precedence.
        self._accounts_read, self._storage_read = known or StateValues({}, {})
        self._accounts: dict[bytes, Account] = {}
        self._storage: dict[tuple[bytes, int], int] = {}
        self._records: dict[bytes, bytes] = {}
        self._codes: dict[bytes, bytes] = {}
        self._journal: list[tuple[dict[Any, Any], Any, Any]] = []
        self._block_read: tuple[int, list[bytes]] = (-1, [])  # height and transactions of the last block read
        self._calldata_read: tuple[int, int, bytes] = (-1, -1, b"")
        self.block_bytes_read = 0  # bytes of blocks that `calldata()` has read from the database
        self.changed = StateValues({}, {})  # the changes of the whole block, once `commit` has run

    # Accounts

    def account(self, address: bytes) -> Account:
        """The account at `address`, or EMPTY_ACCOUNT. Its storage root does not reflect slots changed in this State."""
        changed = self._accounts.get(address)
        return self._account_read(address) if changed is None else changed

    def exists(self, address: bytes) -> bool:
        """Whether the account has a nonce, a balance or code. Otherwise it counts as empty (EIP-161)."""
        return not _is_empty(self.account(address))

    def nonce(self, address: bytes) -> int:
        """How many transactions the account has sent."""
        return self.account(address).nonce

    def balance(self, address: bytes) -> int:
        """Wei that the account holds."""
        return self.account(address).balance

    def has_code(self, address: bytes) -> bool:
        """Whether the account has code."""
        return self.account(address).code_hash != EMPTY_CODE_HASH

    def code(self, address: bytes) -> bytes:
        """The account's code; empty if it has none."""
        code_hash = self.account(address).code_hash
        if code_hash == EMPTY_CODE_HASH:
            return b""
        code = self._codes.get(code_hash)
        if code is None:
            code = self._reader.get(keyspace.CODE + code_hash)
        if code is None:
            raise LedgerError(f"code 0x{code_hash.hex()} of account 0x{address.hex()} is not stored")
        return code

    def set_nonce(self, address: bytes, nonce: int) -> None:
        """Set how many transactions the account has sent."""
        old = self.account(address)
        self.change(self._accounts, address, Account(nonce, old.balance, old.storage_root, old.code_hash))

    def set_account(self, address: bytes, account: Account) -> None:
        """Replace an account, to set several fields at once. The balance must fit in 256 bits and not be negative."""
        self.change(self._accounts, address, account)

    def set_balance(self, address: bytes, wei: int) -> None:
        """Set the balance. Raises BalanceOutOfRange if it is negative or does not fit in 256 bits."""
        if not 0 <= wei <= _WORD_MAX:
            raise BalanceOutOfRange(address, wei)
        old = self.account(address)
        self.change(self._accounts, address, Account(old.nonce, wei, old.storage_root, old.code_hash))

    def add_balance(self, address: bytes, wei: int) -> None:
        """Add to the balance. Raises BalanceOutOfRange if the result is negative or does not fit in 256 bits."""
        old = self.account(address)
        balance = old.balance + wei
        if not 0 <= balance <= _WORD_MAX:
            raise BalanceOutOfRange(address, balance)
        self.change(self._accounts, address, Account(old.nonce, balance, old.storage_root, old.code_hash))

    def transfer(self, sender: bytes, to: bytes, wei: int) -> None:
        """Move `wei` from one account to another. Raises BalanceOutOfRange as `add_balance` does."""
        self.add_balance(sender, -wei)
        self.add_balance(to, wei)

    def set_code(self, address: bytes, code: bytes) -> None:
        """Set the account's code, which is stored by its hash."""
        old = self.account(address)
        code_hash = keccak256(code)
        if code:
            self.change(self._codes, code_hash, code)
        self.change(self._accounts, address, Account(old.nonce, old.balance, old.storage_root, code_hash))

    # Storage slots of contracts

    def storage(self, address: bytes, slot: int) -> int:
        """The value of a slot; 0 if nothing was stored."""
        key = (address, slot)
        value = self._storage.get(key)
        return self._slot_read(key) if value is None else value

    def set_storage(self, address: bytes, slot: int, value: int) -> None:
        """Store `value` in a slot; 0 deletes the slot. Raises LedgerError if the value does not fit in 256 bits."""
        if not 0 <= value <= _WORD_MAX:
            raise LedgerError(f"slot {slot} of 0x{address.hex()} was set to {value}; expected 0 to 2^256 - 1")
        self.change(self._storage, (address, slot), value)

    def clear_storage(self, address: bytes) -> None:
        """Delete the account's slots that were written through this State.

        For an account that was created through this State, this deletes all of its storage.
        """
        for key in [key for key in self._storage if key[0] == address]:
            self.set_storage(*key, 0)

    def forget_storage(self, address: bytes) -> None:
        """Make all stored slots of an account read as 0. Used when an `eth_call` overrides the account's storage.

        This modifies the `known` cache, so the cache must not be shared with another State.
        """
        account = self._account_read(address)
        self._accounts_read[address] = account._replace(storage_root=patricia.EMPTY_ROOT)
        self._storage_read.clear()

    def clear_cache(self) -> None:
        """Empty the `known` cache, for all who share it. Call this after a bug, which may have spoilt a value there."""
        self._accounts_read.clear()
        self._storage_read.clear()

    # Flat records: key-value pairs stored outside the tries. Their keys begin with `keyspace.RECORD`.

    def record(self, key: bytes) -> bytes | None:
        """The value of the record at `key`, or None. Records are stored outside the tries."""
        value = self._records.get(key)
        return self._reader.get(key) if value is None else value

    def set_record(self, key: bytes, value: bytes) -> None:
        """Write a key-value record outside the tries. A record can be replaced, but never deleted."""
        self.change(self._records, key, value)

    def add_records(self, records: dict[bytes, bytes]) -> None:
        """Write several key-value records whose keys are new. A single journal entry covers all of them."""
        self._records |= records
        self._journal.append((self._records, records, _ADDED))

    def request_block(self, time_s: int) -> None:
        """Ask the validators for a block at this Unix time, even an empty one: contracts learn the time only so."""
        self.set_record(keyspace.DUE + time_s.to_bytes(8, "big"), b"")

    # Reading calldata from final blocks, where ballots are stored

    def calldata(self, height: int, position: int, on_load: Callable[[int], None] = lambda _: None) -> bytes:
        """The data of transaction number `position` (from 0) in a final block. Raises LedgerError if there is none.

        The block and the transaction are cached, because the next read is usually for a neighbouring ballot.
        `on_load` gets the size in bytes of a block that is read from the database, before the block is decoded.
        """
        known_height, known_position, data = self._calldata_read
        if (height, position) != (known_height, known_position):
            if height != self._block_read[0]:
                stored = self._reader.get(block_key(height))
                if stored is None:
                    raise LedgerError(f"block {height} is not stored")
                on_load(len(stored))
                self._block_read = height, unpack_stored(stored)[1]
                self.block_bytes_read += len(stored)
            raws = self._block_read[1]
            if position >= len(raws):
                raise LedgerError(f"block {height} has no transaction {position}")
            data = decode_transaction(raws[position]).data
            self._calldata_read = height, position, data
        return data

    # Undoing and committing changes

    def change(self, changes: dict[Any, Any], key: Any, value: Any) -> None:
        """Set `changes[key]` to `value` in a way that `revert` can undo. `changes` may be any dict."""
        self._journal.append((changes, key, changes.get(key, _ABSENT)))
        changes[key] = value

    def snapshot(self) -> int:
        """Return a marker for the current state. Pass it to `revert` to undo all later changes."""
        return len(self._journal)

    def revert(self, snapshot: int) -> None:
        """Undo every change since `snapshot`."""
        journal = self._journal
        if not 0 <= snapshot <= len(journal):
            raise LedgerError(f"there is no snapshot {snapshot}; the journal has {len(journal)} entries")
        while len(journal) > snapshot:
            changes, key, old = journal.pop()
            if old is _ABSENT:
                del changes[key]
            elif old is _ADDED:
                for each in key:
                    del changes[each]
            else:
                changes[key] = old

    def commit(self) -> tuple[bytes, dict[bytes, bytes]]:
        """Return the new state root and all database writes (trie nodes, code, records). This State keeps its changes.

        Empty accounts are deleted (EIP-161). Raises LedgerError if an empty account still has storage.
        """
        writes = {keyspace.CODE + code_hash: code for code_hash, code in self._codes.items()}
        writes |= self._records
        accounts = self._accounts | self._storage_roots(writes)
        changes: dict[bytes, bytes] = {}
        for address, account in accounts.items():
            if account == self._account_read(address):
                continue
            if not _is_empty(account):
                changes[keccak256(address)] = account.encoded()
            elif account.storage_root != patricia.EMPTY_ROOT:
                raise LedgerError(f"account 0x{address.hex()} has storage, but no nonce, balance or code")
            else:
                changes[keccak256(address)] = b""
        self.changed = StateValues(accounts, self._storage)
        root, nodes = patricia.update(self.trie_node, self._root, changes)
        for node_hash, node in nodes.items():
            writes[keyspace.TRIE_NODE + node_hash] = node
        return root, writes

    def _storage_roots(self, writes: dict[bytes, bytes]) -> dict[bytes, Account]:
        """Return the accounts whose storage changed, with their new storage roots. Adds new trie nodes to `writes`."""
        changed: dict[bytes, dict[bytes, bytes]] = {}
        for (address, slot), value in self._storage.items():
            if value != self._slot_read((address, slot)):
                changed.setdefault(address, {})[slot_key(slot)] = rlp.encode(rlp.encode_int(value)) if value else b""
        accounts = {}
        for address, slots in changed.items():
            old = self.account(address)
            root, nodes = patricia.update(self.trie_node, old.storage_root, slots)
            for node_hash, node in nodes.items():
                writes[keyspace.TRIE_NODE + node_hash] = node
            accounts[address] = Account(old.nonce, old.balance, root, old.code_hash)
        return accounts

    def trie_node(self, node_hash: bytes) -> bytes | None:
        """The stored trie node with this hash, or None."""
        return self._reader.get(keyspace.TRIE_NODE + node_hash)

    def _account_read(self, address: bytes) -> Account:
        account = self._accounts_read.get(address)
        if account is None:
            data = patricia.get(self.trie_node, self._root, keccak256(address))
            account = EMPTY_ACCOUNT if data is None else decode_account(data)
            self._accounts_read[address] = account
        return account

    def _slot_read(self, key: tuple[bytes, int]) -> int:
        value = self._storage_read.get(key)
        if value is None:
            address, slot = key
            root = self._account_read(address).storage_root
            data = None if root == patricia.EMPTY_ROOT else patricia.get(self.trie_node, root, slot_key(slot))
            value = 0 if data is None else rlp.decode_int(rlp.decode(data))
            self._storage_read[key] = value
        return value


class ProvenSlot(NamedTuple):
    """A slot, its value, and the nodes of its account's storage trie that prove it."""

    slot: int
    value: int
    proof: list[bytes]


class AccountProof(NamedTuple):
    """The answer of `eth_getProof`: an account, and the trie nodes that prove it and some of its slots."""

    account: Account
    proof: list[bytes]
    storage: list[ProvenSlot]


def prove_account(reader: Reader, root: bytes, address: bytes, slots: Sequence[int]) -> AccountProof:
    """Build Merkle proofs for an account and its `slots` under the state root `root`. The account need not exist."""
    state = State(reader, root)
    account, nodes = state.account(address), state.trie_node
    storage = [
        ProvenSlot(slot, state.storage(address, slot), patricia.prove(nodes, account.storage_root, slot_key(slot)))
        for slot in slots
    ]
    return AccountProof(account, patricia.prove(nodes, root, keccak256(address)), storage)


def _is_empty(account: Account) -> bool:
    return account.nonce == 0 and account.balance == 0 and account.code_hash == EMPTY_CODE_HASH
