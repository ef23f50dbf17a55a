"""Helpers for ledger tests: fixed keys, signed transfers, blocks and certificates."""

from collections.abc import Mapping
from typing import Protocol

from chain.domain import Domain
from chain.finality import Certificate, proposer, seal_digest
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB

VALIDATOR_KEYS = sorted((SigningKey(bytes([number]) * 32) for number in range(1, 4)), key=lambda key: key.address)
GATEWAY_KEY = SigningKey(b"\x11" * 32)
RICH_KEY = SigningKey(b"\x12" * 32)
CHAIN_ID = 7770


def transfer(nonce: int, *, key: SigningKey = RICH_KEY, to: bytes = b"\xaa" * 20, value: int = 1) -> Transaction:
    """A signed transfer of `value` wei."""
    return sign_transaction(key, chain_id=CHAIN_ID, nonce=nonce, to=to, gas_limit=21_000, value=value)


def certify(domain: Domain, height: int, block_hash: bytes, round_: int = 0) -> Certificate:
    """A certificate with the seals of all three validators."""
    digest = seal_digest(domain, height, round_, block_hash)
    return Certificate(height, round_, block_hash, tuple(key.sign(digest) for key in VALIDATOR_KEYS))


def extend(ledger: Ledger, database: LevelDB, transactions: list[Transaction]) -> Certificate:
    """Build a block on the head, make it final, and return its certificate."""
    height = ledger.head.number + 1
    miner = proposer(ledger.next_validators, height, 0)
    executed = ledger.build(transactions, miner=miner, timestamp=ledger.head.timestamp + 1).executed
    certificate = certify(ledger.domain, height, executed.block.hash)
    database.write(ledger.prepare_writes(executed, certificate))
    ledger.advance(executed)
    return certificate


class Writable(Protocol):
    """A database that stores a block's writes."""

    def write(self, puts: Mapping[bytes, bytes]) -> None: ...


def catch_up(ledger: Ledger, database: Writable, source: Ledger) -> None:
    """Execute the blocks that `source` has beyond the ledger's head, and write them to the ledger's database."""
    for height in range(ledger.head.number + 1, source.head.number + 1):
        block, certificate = source.block(height), source.certificate(height)
        assert block is not None
        assert certificate is not None
        executed = ledger.execute(block)
        database.write(ledger.prepare_writes(executed, certificate))
        ledger.advance(executed)
