"""The initial state that all simulated networks of the same size share: keys, genesis and block 1 with an election."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache

from chain.block import Block
from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.storage import ABI
from chain.domain import Domain
from chain.election.definition import Definition, uuid_of, write_definition
from chain.election.question import Option, Question
from chain.evm.settings import EvmSettings
from chain.finality import Certificate, proposer, seal_digest
from chain.genesis import Genesis
from chain.rules import NEWEST
from chain.signing import SigningKey
from chain.transaction import sign_transaction
from laboratory.sim.clock import WALL_START_S
from laboratory.sim.disk import SimDatabase
from merkle.keccak import keccak256
from node.storage.ledger import Ledger

CHAIN_ID = 7770
ELECTION = 1
OPTIONS = 3
QUESTIONS = (Question("Demo", tuple(Option(f"option {number}") for number in range(OPTIONS))),)
GATEWAY_KEYS = tuple(SigningKey(keccak256(b"sim gateway %d" % number)) for number in range(2))
CAST_BATCH = ABI.encode_call("castBatch", ELECTION, b"")[:36]  # the selector and the election's id
CREATE_GAS = 5_000_000
# The record index stores its ids in sorted runs of this size. It is small, so that even a short simulation fills some.
RUN_KEYS = 8


@dataclass(frozen=True)
class Foundation:
    """The initial state of a network. `blocks` holds blocks 0 and 1, and `image` is a node's database after block 1."""

    keys: tuple[SigningKey, ...]
    genesis: Genesis
    domain: Domain
    image: dict[bytes, bytes]
    blocks: list[Block]


@cache
def foundation(count: int, candidates: int = 0, amend: Callable[[Genesis], Genesis] | None = None) -> Foundation:
    """A network of `count` validators. Their keys are sorted by address, and the candidates' keys follow.

    `amend` changes the genesis.
    """
    made = [SigningKey(keccak256(b"sim validator %d" % number)) for number in range(count + candidates)]
    keys = tuple(sorted(made[:count], key=lambda key: key.address))
    genesis = Genesis(
        chain_id=CHAIN_ID,
        timestamp=WALL_START_S - 1_000,
        validators=tuple(key.address for key in keys),
        gateways=tuple(sorted(key.address for key in GATEWAY_KEYS)),
        evm=EvmSettings(),
        rules=NEWEST,
    )
    if amend is not None:
        genesis = amend(genesis)
    database = SimDatabase()
    ledger = Ledger(database, genesis)
    definition = Definition(uuid_of(ledger.domain, ELECTION), "Demo", questions=QUESTIONS, kinds="open")
    data = ABI.encode_call("create", ELECTION, write_definition(definition))
    gateway = GATEWAY_KEYS[0]
    creation = sign_transaction(gateway, chain_id=CHAIN_ID, nonce=0, to=ELECTIONS, gas_limit=CREATE_GAS, data=data)
    miner = proposer(genesis.validators, 1, 0)
    executed = ledger.build([creation], miner=miner, timestamp=WALL_START_S - 999).executed
    digest = seal_digest(ledger.domain, 1, 0, executed.block.hash)
    certificate = Certificate(1, 0, executed.block.hash, tuple(key.sign(digest) for key in keys))
    database.write(ledger.prepare_writes(executed, certificate))
    genesis_header = ledger.header(0)
    assert genesis_header is not None
    assert executed.receipts[0].succeeded, "the election was created"
    first = [Block(genesis_header), executed.block]
    return Foundation((*keys, *made[count:]), genesis, ledger.domain, database.image(), first)
