"""A chain on LevelDB, in a node's folder. A test extends it block by block."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from chain.contracts import anchors
from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.elections.records import pack_record
from chain.contracts.elections.storage import ABI
from chain.finality import Certificate, proposer, seal_digest
from chain.genesis import Genesis, genesis_document
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from tests.support.chain.elections import document, one_of

ELECTION = 9
KEYS = sorted((SigningKey(bytes([seed]) * 32) for seed in (1, 2, 3)), key=lambda key: key.address)
GATEWAY = SigningKey(b"\x11" * 32)


class Chain:
    """A chain on LevelDB. The first `sealers` validators seal each block, and one gateway sends all transactions."""

    def __init__(self, folder: Path) -> None:
        addresses = tuple(key.address for key in KEYS)
        self.genesis = Genesis(
            chain_id=7, timestamp=1_700_000_000, validators=addresses, gateways=(GATEWAY.address,), alloc={}
        )
        self.folder = folder
        self.database = LevelDB(folder)
        self.ledger = Ledger(self.database, self.genesis)
        self._nonce = 0

    def grow(self, *calls: bytes, sealers: int = 3, to: bytes = ELECTIONS) -> bytes:
        """Add a block with a transaction for each call; return the hash of the first transaction."""
        transactions = []
        for call in calls:
            transactions.append(
                sign_transaction(GATEWAY, chain_id=7, nonce=self._nonce, to=to, gas_limit=5_000_000, value=0, data=call)
            )
            self._nonce += 1
        height = self.ledger.head.number + 1
        miner = proposer(self.ledger.next_validators, height, 0)
        executed = self.ledger.build(transactions, miner=miner, timestamp=self.ledger.head.timestamp + 1).executed
        assert len(executed.block.transactions) == len(calls)
        digest = seal_digest(self.ledger.domain, height, 0, executed.block.hash)
        certificate = Certificate(height, 0, executed.block.hash, tuple(key.sign(digest) for key in KEYS[:sealers]))
        self.database.write(self.ledger.prepare_writes(executed, certificate))
        self.ledger.advance(executed)
        return transactions[0].hash if transactions else b""

    def create(self, election: int = ELECTION, kinds: str = "open", **fields: Any) -> None:
        """Add a block that creates an election with three options."""
        written = document(self.ledger.domain, election, title="Disk", options="abc", kinds=kinds, **fields)
        self.grow(ABI.encode_call("create", election, written))

    def cast(self, records: Iterable[tuple[bytes, bytes, int]], election: int = ELECTION) -> bytes:
        """Add a block with one batch of open ballots: (nullifier, record id, choice)."""
        packed = b"".join(pack_record(voter, record, 0, 0, one_of(choice)) for voter, record, choice in records)
        return self.grow(ABI.encode_call("castBatch", election, packed))

    def anchor(self, batch_id: bytes, root: bytes) -> bytes:
        """Add a block with one anchor."""
        return self.grow(anchors.ABI.encode_call("anchor", batch_id, root, 7, "rfc6962-sha256"), to=ANCHORS)

    def write_node_files(self) -> Path:
        """Write node.toml and genesis.json beside the database; return the node's folder."""
        folder = self.folder.parent
        (folder / "genesis.json").write_text(json.dumps(genesis_document(self.genesis)))
        (folder / "node.toml").write_text(f'name = "validator-1"\ndata = "{self.folder.name}"\n')
        return folder


def number(value: int) -> bytes:
    """An id of 32 bytes."""
    return value.to_bytes(32, "big")
