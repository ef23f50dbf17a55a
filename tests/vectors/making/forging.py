"""Tools to make vectors: a group that collects them, and a quorum that seals whatever it is told to."""

import copy
import json
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partialmethod
from typing import Any

from chain.block import Header
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import storage
from chain.contracts.elections.records import Record, leaf, pack_record
from chain.finality import Certificate, proposer, quorum, seal_digest
from chain.genesis import Genesis, build_genesis, genesis_document
from chain.hexes import data
from chain.state import State
from light.checking.product import ProductReceipt, TreeProof, product_document, proof_document
from light.checking.receipt import LogHead, Receipt, head_document, receipt_document
from merkle import log
from tests.support.chain.meeting import Meeting
from tests.support.node.lone_node import VALIDATOR_KEYS, LoneNode
from tests.support.readers import receipt_world
from tests.support.readers.receipt_world import World
from tests.vectors.archive import NO_VERDICT, NOT_VALID, VALID, Vector

RULES = 3  # fixed, so that a new version of the rules changes no vector
KEYS = receipt_world.KEYS | {key.address: key for key in VALIDATOR_KEYS}
MISSING = object()  # for `changed`: the field is left out
ESCAPES = "\x1b[2K\r\x1b[32m\nThe document is valid.\x9b8m"
_JSON_FILES = ("document", "other", "proof", "publication", "override", "earlier", "consistency", "responses")
_WRITERS: dict[type, Callable[[Any], Any]] = {
    Receipt: receipt_document,
    LogHead: head_document,
    TreeProof: proof_document,
    ProductReceipt: product_document,
}


def as_json(document: Any) -> Any:
    """A copy of a document as plain JSON values. It may also be a receipt, a log head or a proof."""
    return _WRITERS.get(type(document), copy.deepcopy)(document)


def as_file(document: Any) -> bytes:
    return document if isinstance(document, bytes) else json.dumps(as_json(document)).encode()


def field(document: Any, path: str) -> Any:
    """The value at a path such as "validatorSets.0.header". The empty path is the whole document."""
    for name in filter(None, path.split(".")):
        document = document[int(name) if isinstance(document, list) else name]
    return document


def changed(document: Any, path: str, value: Any) -> Any:
    """A copy of a document with another value at a path. A function as `value` is given the old value."""
    document = as_json(document)
    above, _, name = path.rpartition(".")
    parent = field(document, above)
    key = int(name) if isinstance(parent, list) else name
    if value is MISSING:
        del parent[key]
    else:
        parent[key] = value(parent[key]) if callable(value) else value
    return document


class Group:
    """The vectors of one folder. The user names the network of `genesis`, unless a vector names another."""

    def __init__(self, folder: str, genesis: Genesis) -> None:
        self.vectors: list[Vector] = []
        self._folder = folder
        self._genesis = genesis

    def add(self, verdict: str, why: str, document: Any = None, **inputs: Any) -> None:
        """Add a vector, which is named after the words before the colon in `why`.

        `inputs` are its further files (without ".json"), what the user names, `shows`, `needs` and `genesis`.
        """
        shows = inputs.pop("shows", ())
        needs = inputs.pop("needs", ())
        genesis = inputs.pop("genesis", self._genesis)
        inputs["document"] = document
        files = {f"{name}.json": inputs.pop(name, None) for name in _JSON_FILES}
        files["record"] = inputs.pop("record", None)
        named = {"genesis_hash": data(build_genesis(genesis).block.hash), **inputs}
        if genesis.recoveries:
            named["recoveries"] = [point._asdict() for point in genesis.recoveries]
        if named.keys() & {"recoveries", "chain_id"}:
            files["genesis.json"] = genesis_document(genesis)
        name = "-".join(re.findall(r"\w+", why.partition(":")[0].lower().replace("'", "")))
        written = {name: as_file(content) for name, content in files.items() if content is not None}
        self.vectors.append(Vector(f"{self._folder}/{name}", why, verdict, named, shows, needs, written))

    valid = partialmethod(add, VALID)
    invalid = partialmethod(add, NOT_VALID)
    unproven = partialmethod(add, NO_VERDICT)


def new_meeting(rules: int = RULES, seed: int = 5) -> Meeting:
    return Meeting(LoneNode(rules=rules), seed)


class NodeWorld(World):
    """A copy of a node's chain, as it is now."""

    def __init__(self, node: LoneNode) -> None:
        super().__init__(node.chain.genesis)
        self.database = dict(node.database.scan(b"", b"\xff"))
        for header in filter(None, map(node.chain.header, range(1, node.chain.head.number + 1))):
            self.headers.append(header)
            self.certificates.append(self.seal(header, self.validators[: quorum(len(self.validators))]))

    def seal(self, header: Header, sealers: Sequence[bytes], round_: int = 0) -> Certificate:
        digest = seal_digest(self.domain, header.number, round_, header.hash)
        return Certificate(header.number, round_, header.hash, tuple(KEYS[one].sign(digest) for one in sealers))


def forked(world: World, change: Callable[[State], None] = lambda _: None, **fields: Any) -> World:
    """A copy of a chain with one more block, in which a quorum has sealed any change of the state or the header."""
    state = world.state()
    change(state)
    root, writes = state.commit()
    last = world.headers[-1]
    miner = proposer(world.validators, last.number + 1, 0)
    usual: dict[str, Any] = {"number": last.number + 1, "parent_hash": last.hash, "miner": miner, "state_root": root}
    header = replace(last, **usual | fields)
    fork = copy.copy(world)
    fork.database = world.database | writes
    fork.headers = [*world.headers, header]
    fork.certificates = [*world.certificates, world.seal(header, world.validators[: quorum(len(world.validators))])]
    return fork


def leaf_hashes(world: World, election: int, ballots: Sequence[Record]) -> list[bytes]:
    return [log.leaf_hash(leaf(world.domain, election, pack_record(*ballot))) for ballot in ballots]


def with_log(world: World, election: int, size: int, root: bytes) -> World:
    """A fork in which an election's log has this size and root."""

    def write(state: State) -> None:
        size_slot, root_slot = storage.log_slots(election)
        state.set_storage(ELECTIONS, size_slot, size)
        storage.write_hash(state, root_slot, root)

    return forked(world, write)
