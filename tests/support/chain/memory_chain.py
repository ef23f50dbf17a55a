"""A chain in a plain dict. It follows the real rules, and keeps the state of every height."""

from collections.abc import Iterable, Sequence
from typing import Any

from chain import keyspace
from chain.block import Block, Header
from chain.calls import CallMessage, call
from chain.contracts.contract import Abi
from chain.contracts.elections.records import pack_record
from chain.contracts.registry import contracts_of
from chain.domain import Domain
from chain.errors import InvalidTransaction
from chain.execution import apply_in_steps, build_block, without_pauses
from chain.genesis import Genesis, build_genesis
from chain.outcome import CallResult, Executed
from chain.receipt import TransactionReceipt
from chain.rules import NEWEST
from chain.signing import SigningKey
from chain.state import State, StateValues
from chain.transaction import Transaction, sign_transaction
from tests.support.chain.elections import document

KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 9)), key=lambda key: key.address)
VALIDATORS = tuple(key.address for key in KEYS[:3])
GATEWAY, OTHER_GATEWAY, RICH, POOR, NON_MEMBER = KEYS[3:8]
ETHER = 10**18
START = 1_700_000_000
GENESIS = Genesis(
    rules=NEWEST,
    chain_id=7770,
    timestamp=START,
    validators=VALIDATORS,
    gateways=tuple(sorted((GATEWAY.address, OTHER_GATEWAY.address))),
    alloc={RICH.address: 1000 * ETHER, GATEWAY.address: ETHER},
)
ABIS: dict[bytes, Abi] = {address: contract.abi for address, contract in contracts_of(NEWEST).items()}
ELECTIONS, ANCHORS, VALIDATORS_CONTRACT, TRUSTEES = ABIS
# The key prefixes that executing a block may write to.
WRITTEN = {keyspace.TRIE_NODE, keyspace.CODE, keyspace.RECORD, keyspace.BLOCK, keyspace.DUE, keyspace.HASH}
apply_block = without_pauses(apply_in_steps)


class Chain:
    """A chain in a dict. One proposer builds each block. The block is then checked in the way that validators do it."""

    def __init__(self, genesis: Genesis = GENESIS) -> None:
        self.genesis = genesis
        first = build_genesis(genesis)
        self.domain = Domain(genesis.chain_id, first.block.hash)
        self.database = dict(first.writes)
        self.blocks: list[Block] = [first.block]
        self.receipts: list[tuple[TransactionReceipt, ...]] = [()]
        self.now = genesis.timestamp
        self.validators = genesis.validators  # the validators of the next height
        self.override: tuple[bytes, ...] | None = None  # the validators that operators put in their place
        self.activates_upgrades = True  # whether the proposer does so when one is due
        self.dropped: list[tuple[Transaction, InvalidTransaction]] = []
        self.known = StateValues({}, {})  # a cache like the ledger's

    @property
    def head(self) -> Header:
        return self.blocks[-1].header

    def state(self, height: int = -1) -> State:
        return State(self.database, self.blocks[height].header.state_root)

    def sign(self, key: SigningKey, to: bytes, data: bytes = b"", *, ahead: int = 0, **fields: int) -> Transaction:
        """A transaction with the key's next nonce plus `ahead`."""
        values: dict[str, Any] = {"nonce": self.state().nonce(key.address) + ahead, "gas_limit": 30_000_000, **fields}
        return sign_transaction(key, chain_id=self.genesis.chain_id, to=to, data=data, **values)

    def build(self, transactions: Iterable[Transaction], miner: bytes | None = None) -> Executed:
        """Build a block on the head, but do not add it. The default miner is the first validator."""
        built = build_block(
            self.database,
            self.head,
            transactions,
            miner=miner or (self.override or self.validators)[0],
            override=self.override,
            timestamp=self.now,
            upgrade_ready=lambda _: self.activates_upgrades,
            genesis=self.genesis,
            domain=self.domain,
        )
        self.dropped = built.dropped
        return built.executed

    def check(self, block: Block) -> Executed:
        """Check a proposed block as a validator does. Raises InvalidBlock."""
        return apply_block(
            self.database,
            self.head,
            block,
            genesis=self.genesis,
            domain=self.domain,
            validators=self.override or self.validators,
            override=self.override,
            known=self.known,
        )

    def take(self, transactions: Iterable[Transaction] = ()) -> tuple[TransactionReceipt, ...]:
        """Build the next block, check that another validator gets the same result, and make it the head."""
        built = self.build(transactions)
        checked = self.check(built.block)
        assert checked == built
        assert {key[:1] for key in checked.writes} <= WRITTEN
        self.keep(checked)
        return checked.receipts

    def keep(self, executed: Executed) -> None:
        """Make a block the head."""
        self.database.update(executed.writes)
        self.known = self.known.with_changes(executed.changed)
        self.validators = executed.next_validators
        self.blocks.append(executed.block)
        self.receipts.append(executed.receipts)

    def send(self, key: SigningKey, to: bytes, name: str, *arguments: object) -> TransactionReceipt:
        """Add a block with one call of a contract; return the receipt."""
        (receipt,) = self.take([self.sign(key, to, ABIS[to].encode_call(name, *arguments))])
        return receipt

    def run(self, to: bytes, name: str, *arguments: object, height: int = -1, sender: bytes = bytes(20)) -> CallResult:
        """Run eth_call on the state after the block at `height`."""
        return self.call_raw(to, ABIS[to].encode_call(name, *arguments), height=height, sender=sender)

    def call_raw(self, to: bytes, data: bytes, *, height: int = -1, sender: bytes = bytes(20)) -> CallResult:
        return call(
            self.database,
            self.blocks[height].header,
            CallMessage(sender=sender, to=to, data=data, gas=500_000_000),
            self.domain,
        )

    def view(self, to: bytes, name: str, *arguments: object, height: int = -1) -> Any:
        """Call a view function; return its only value, or a tuple of several."""
        result = self.run(to, name, *arguments, height=height)
        assert result.succeeded, ABIS[to].decode_error(result.output)
        values = ABIS[to].decode_result(name, result.output)
        return values[0] if len(values) == 1 else values

    def refusal(self, key: SigningKey, to: bytes, name: str, *arguments: object) -> tuple[str, tuple[Any, ...]]:
        """Check that a call fails, and return the name and arguments of its error.

        The call is tried with eth_call and then sent as a transaction, which must leave the contracts unchanged.
        """
        result = self.run(to, name, *arguments, sender=key.address)
        assert not result.succeeded
        roots = [self.state().account(address) for address in ABIS]
        receipt = self.send(key, to, name, *arguments)
        assert not receipt.succeeded
        assert receipt.event_logs == ()
        assert [self.state().account(address) for address in ABIS] == roots
        error = ABIS[to].decode_error(result.output)
        assert error is not None
        return error


def create_election(
    chain: Chain,
    election: int = 1,
    *,
    key: SigningKey = GATEWAY,
    grace: int = 0,
    registrars: Sequence[bytes] = (),
    **fields: Any,
) -> TransactionReceipt:
    """Create an election in a separate block. `fields` are those of `tests.support.chain.elections.definition`."""
    written = document(chain.domain, election, delivery_grace_s=grace, registrars=tuple(registrars), **fields)
    return chain.send(key, ELECTIONS, "create", election, written)


def pack(*records: tuple[bytes, bytes, int, bytes], cast_at: int = 0) -> bytes:
    """Packed records for castBatch. Each is (nullifier, record id, kind, content)."""
    return b"".join(pack_record(voter, record, cast_at, kind, content) for voter, record, kind, content in records)


def word(number: int) -> bytes:
    """An id of 32 bytes."""
    return number.to_bytes(32, "big")
