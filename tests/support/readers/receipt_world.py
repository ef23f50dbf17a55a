"""A chain for tests of receipts: it has the real rules, known keys for seals, and validators that a test can change.

The contract for changing validators is not used. Instead, a block's `extraData` is replaced by the hash of the new set,
which is all that a light client sees of a change.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from chain.block import Header
from chain.contracts import anchors, flatlog, trustees
from chain.contracts.addresses import ANCHORS, ELECTIONS, TRUSTEES
from chain.contracts.elections import storage
from chain.domain import Domain
from chain.execution import build_block
from chain.finality import Certificate, proposer, quorum, seal_digest
from chain.genesis import Genesis, build_genesis, validators_hash
from chain.override import Override
from chain.signing import SigningKey
from chain.state import State, prove_account
from chain.transaction import Transaction, sign_transaction
from light.checking.receipt import LogHead, PaperProof, Receipt, SlotProof, StorageProof, ValidatorSet
from light.checking.receipt_check import leaf_data, log_contract
from light.checking.records import Anchor, Ballot
from light.following.call_meter import Link
from merkle import log
from tests.support.chain.elections import document

KEYS = {key.address: key for key in (SigningKey(bytes([number]) * 32) for number in range(1, 9))}
GATEWAY = SigningKey(bytes([99]) * 32)
FIRST = tuple(sorted(KEYS))[:3]
GENESIS = Genesis(chain_id=7770, timestamp=1_700_000_000, validators=FIRST, gateways=(GATEWAY.address,))


def encode(document: Mapping[str, object]) -> bytes:
    """Serialise a document as JSON text, ready to be written to a file."""
    return json.dumps(document, indent=1).encode() + b"\n"


def make_ballot(election: int, number: int, kind: int = 0, content: bytes = b"\0\1") -> Ballot:
    return Ballot(election, bytes([number]) * 32, bytes([number + 100]) * 32, kind, content, 1_700_000_000_000 + number)


def make_anchor(number: int) -> Anchor:
    return Anchor(bytes([number]) * 16 + bytes(16), bytes([number + 50]) * 32, number * 1000, "rfc6962-sha256")


class World:
    """A chain's headers and certificates, indexed by height. `sets` lists its validator sets in receipt format."""

    def __init__(self, genesis: Genesis = GENESIS) -> None:
        self.genesis = genesis
        first = build_genesis(genesis)
        self.domain = Domain(genesis.chain_id, first.block.hash)
        self.database = dict(first.writes)
        self.headers: list[Header] = [first.block.header]
        self.certificates: list[Certificate | None] = [None]
        self.validators = genesis.validators
        self.sets = [ValidatorSet(first.block.header, None, genesis.validators)]

    def state(self, height: int = -1) -> State:
        return State(self.database, self.headers[height].state_root)

    def call(self, to: bytes, name: str, *arguments: object) -> Transaction:
        abi = {ELECTIONS: storage.ABI, ANCHORS: anchors.ABI, TRUSTEES: trustees.ABI}[to]
        return sign_transaction(
            GATEWAY,
            chain_id=self.genesis.chain_id,
            nonce=self.state().nonce(GATEWAY.address),
            gas_limit=30_000_000,
            to=to,
            data=abi.encode_call(name, *arguments),
        )

    def block(self, *transactions: Transaction, change_to: Sequence[bytes] | None = None, round_: int = 0) -> Header:
        """Add a final block. If `change_to` is given, these validators decide from the next height on."""
        height = len(self.headers)
        miner = proposer(self.validators, height, round_)
        built = build_block(
            self.database,
            self.headers[-1],
            transactions,
            miner=miner,
            timestamp=self.genesis.timestamp + height,
            genesis=self.genesis,
            domain=self.domain,
        )
        assert not built.dropped
        self.database.update(built.executed.writes)
        following = tuple(sorted(change_to)) if change_to is not None else self.validators
        header = replace(built.executed.block.header, extra_data=validators_hash(following))
        certificate = self.seal(header, self.validators[: quorum(len(self.validators))], round_)
        self.headers.append(header)
        self.certificates.append(certificate)
        if change_to is not None:
            self.sets.append(ValidatorSet(header, certificate, following))
        self.validators = following
        return header

    def override(self, *validators: bytes) -> Override:
        """Recover from a lost quorum: switch to these validators with an override that each of them has signed."""
        self.validators = tuple(sorted(validators))
        override = Override(self.domain, len(self.headers) - 1, self.headers[-1].hash, self.validators)
        for address in self.validators:
            override = override.signed(KEYS[address])
        self.block(change_to=self.validators)
        return override

    def seal(self, header: Header, sealers: Sequence[bytes], round_: int = 0) -> Certificate:
        digest = seal_digest(self.domain, header.number, round_, header.hash)
        return Certificate(header.number, round_, header.hash, tuple(KEYS[one].sign(digest) for one in sealers))

    def create(self, election: int, **fields: Any) -> None:
        """Create an election with the options "yes" and "no", unless `fields` say otherwise."""
        written = document(self.domain, election, options=("yes", "no"), **fields)
        self.block(self.call(ELECTIONS, "create", election, written))

    def cast(self, *cast: Ballot) -> None:
        packed = b"".join(one.packed() for one in cast)
        self.block(self.call(ELECTIONS, "castBatch", cast[0].election, packed))

    def anchor(self, one: Anchor) -> None:
        self.block(self.call(ANCHORS, "anchor", one.batch_id, one.merkle_root, one.leaf_count, one.algorithm))

    def prove(self, header: Header, contract: bytes, slots: Sequence[int]) -> StorageProof:
        proved = prove_account(self.database, header.state_root, contract, slots)
        account = proved.account
        return StorageProof(
            contract,
            account.balance,
            account.nonce,
            account.code_hash,
            account.storage_root,
            tuple(proved.proof),
            tuple(SlotProof(one.slot, one.value, tuple(one.proof)) for one in proved.storage),
        )

    def paper_proof(self, header: Header, election: storage.Election) -> PaperProof:
        key = self.prove(header, TRUSTEES, trustees.key_slots(election.ceremony)) if election.is_secret else None
        written = self.state().record(storage.document_key(election)) or b""
        return PaperProof(written, self.prove(header, ELECTIONS, storage.paper_slots(election.id)), key)

    def head(self, election: int | None, height: int = -1) -> LogHead:
        """The head of an election's log at block `height`. If `election` is None, use the anchor log."""
        header, certificate = self.headers[height], self.certificates[height]
        assert certificate is not None
        proof = self.prove(header, *log_contract(election))
        size, root = (one.value for one in proof.slots)
        sets = tuple(one for one in self.sets if one.header.number < header.number)
        return LogHead(
            self.domain.chain_id,
            self.domain.genesis_hash,
            election,
            size,
            root.to_bytes(32, "big"),
            sets,
            header,
            certificate,
            proof,
        )

    def receipt(self, record: Ballot | Anchor, index: int, height: int = -1) -> Receipt:
        """The receipt for entry `index` of the record's log, as of block `height`."""
        election = record.election if isinstance(record, Ballot) else None
        head = self.head(election, height)
        state = self.state()
        found = None if election is None else storage.read_election(state, election)
        number = flatlog.ANCHORS_LOG if found is None else found.number
        proof = log.inclusion_proof(index, head.size, flatlog.node_reader(state, number))
        paper = None if found is None else self.paper_proof(head.header, found)
        return Receipt(head, index, log.leaf_hash(leaf_data(self.domain, record)), tuple(proof), record, paper)


def small_world() -> World:
    """A chain with two elections and some anchors. Its validator set grows from 3 to 4, then changes to another 3."""
    world = World()
    world.create(1)
    world.create(1 << 200)
    world.cast(*(make_ballot(1, number) for number in range(5)))
    everybody = sorted(KEYS)
    world.block(change_to=everybody[:4])
    world.cast(make_ballot(1 << 200, 1), make_ballot(1 << 200, 2, 1, b"ciphertext"))
    world.block(change_to=everybody[2:5])
    for number in range(1, 4):
        world.anchor(make_anchor(number))
    world.cast(make_ballot(1, 5, 1, b"more"))
    world.block()
    return world


class OneValidator:
    """A fake validator for the follower to query. It serves a chain whose validator set changes twice."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.height = len(world.headers) - 1
        self.changes = [self._change(one.header.number) for one in world.sets[1:]]
        self.members: tuple[bytes, ...] = ()
        self.link = Link()

    def best_height(self) -> int:
        return self.height

    def note_head(self, _: int, members: tuple[bytes, ...]) -> None:
        self.members = members

    def _sealed(self, height: int) -> dict[str, object]:
        certificate = self.world.certificates[height]
        assert certificate is not None
        return {
            "height": hex(height),
            "round": hex(certificate.round),
            "blockHash": "0x" + certificate.block_hash.hex(),
            "seals": ["0x" + seal.hex() for seal in certificate.seals],
        }

    def _change(self, height: int) -> dict[str, object]:
        named = next(one.validators for one in self.world.sets if one.header.number == height)
        header = "0x" + self.world.headers[height].encoded.hex()
        return {"header": header, "certificate": self._sealed(height), "validators": ["0x" + a.hex() for a in named]}

    async def call(self, _: object, method: str, parameters: tuple[str, ...], __: float | None = None) -> object:
        if method == "poa_getValidatorChanges":
            first, last = (int(text, 16) for text in parameters)
            heights = [one.header.number for one in self.world.sets[1:]]
            return [change for change, at in zip(self.changes, heights, strict=True) if first <= at <= last][:1]
        header = self.world.headers[-1]  # an empty block, so its body is empty
        block = {"header": "0x" + header.encoded.hex(), "transactions": [], "receipts": []}
        return [block | {"certificate": self._sealed(header.number)}]
