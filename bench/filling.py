"""Fills an election with ballots, without a gateway. Development accounts act as registrars and call `castBatch`."""

import hashlib
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections.records import RECORD_HEAD_BYTES, pack_record
from chain.contracts.elections.storage import ABI
from chain.domain import Domain
from chain.election.content import KIND_SEALED
from chain.election.definition import Definition, uuid_of, write_definition
from chain.election.question import Option, Question
from chain.errors import CommandError
from chain.signing import SigningKey
from chain.transaction import Transaction, sign_transaction
from laboratory.bench import transactions
from laboratory.bench.follower import FinalityWatcher
from laboratory.bench.generator import Requests
from laboratory.bench.run import make_final
from laboratory.bench.testbed import Testbed
from laboratory.bench.votes import OPTIONS
from laboratory.bench.wire import HttpTarget, RpcCaller
from node.rpc.methods.common.dev_accounts import MNEMONIC, derive

REGISTRARS = 12
BALLOTS_A_TRANSACTION = 500
BALLOT_BYTES = 150  # the size of a packed ballot, including its fixed-size header
CAST_GAS = 12_000_000
CREATE_GAS = 5_000_000
IN_FLIGHT_MAX = 30_000  # limit on ballots that have been sent but are not final yet (about 5 MB)
CREATE_WITHIN_S = 20.0


@dataclass(slots=True)
class BallotFiller:
    """Casts sealed ballots of `ballot_bytes` bytes into one election. `count` is the number prepared so far."""

    bed: Testbed
    chain_id: int
    election: int
    ballot_bytes: int = BALLOT_BYTES
    count: int = 0
    keys: list[SigningKey] = field(default_factory=lambda: derive(MNEMONIC, REGISTRARS))
    nonces: list[int] = field(default_factory=lambda: [0] * REGISTRARS)

    def ballots(self, first: int, count: int) -> Iterator[bytes]:
        """Yield `count` packed ballots, numbered from `first`. Their content looks random, like a ciphertext."""
        content = self.ballot_bytes - RECORD_HEAD_BYTES
        cast_at = time.time_ns() // 1_000_000
        for number in range(first, first + count):
            noise = hashlib.shake_256(b"ballot %d" % number).digest(64 + content)
            yield pack_record(noise[:32], noise[32:64], cast_at, KIND_SEALED, noise[64:])

    def _transaction(self, sender: int, data: bytes, gas: int) -> Transaction:
        nonce = self.nonces[sender]
        self.nonces[sender] += 1
        return sign_transaction(
            self.keys[sender], chain_id=self.chain_id, nonce=nonce, to=ELECTIONS, gas_limit=gas, data=data
        )

    async def create(self, caller: RpcCaller) -> None:
        """Create the election. Raises CommandError."""
        first_block = await caller.call("eth_getBlockByNumber", "0x0", False)
        uuid = uuid_of(Domain(self.chain_id, bytes.fromhex(first_block["hash"][2:])), self.election)
        question = Question("Benchmark", tuple(map(Option, OPTIONS)))
        definition = Definition(uuid, "Benchmark", (question,), registrars=tuple(key.address for key in self.keys))
        creation = ABI.encode_call("create", self.election, write_definition(definition))
        transaction = self._transaction(0, creation, CREATE_GAS)
        digest = await caller.call("eth_sendRawTransaction", "0x" + transaction.raw.hex())
        deadline = time.monotonic() + CREATE_WITHIN_S
        while (receipt := await caller.call("eth_getTransactionReceipt", digest)) is None:
            if time.monotonic() > deadline:
                raise CommandError(f"the election's creation did not become final within {CREATE_WITHIN_S:.0f} s")
            # Pause for 50 ms by long-polling for a block that does not exist.
            await caller.call("poa_getBlocks", hex(1 << 32), hex(1), hex(50))
        if receipt["status"] != "0x1":
            raise CommandError("the election could not be created")

    def prepare(self, count: int) -> Requests:
        """Signed requests with the next `count` ballots; `count` is a multiple of BALLOTS_A_TRANSACTION."""
        endpoint = HttpTarget.of(next(iter(self.bed.rpc_urls.values())))
        posts = []
        for number in range(count // BALLOTS_A_TRANSACTION):
            records = b"".join(self.ballots(self.count, BALLOTS_A_TRANSACTION))
            self.count += BALLOTS_A_TRANSACTION
            data = ABI.encode_call("castBatch", self.election, records)
            raw = self._transaction(number % REGISTRARS, data, CAST_GAS).raw
            posts.append(endpoint.post(transactions.body_of([raw])))
        return Requests(posts, BALLOTS_A_TRANSACTION, lanes=REGISTRARS)

    async def send(self, requests: Requests, follower: FinalityWatcher) -> None:
        """Send the requests, and wait until the ballots are final on all validators. Raises CommandError on a stall."""
        await make_final(
            [HttpTarget.of(url) for url in self.bed.rpc_urls.values()],
            requests,
            lambda status, body: transactions.judge(status, body) * requests.records,
            follower,
            clients=REGISTRARS,
            in_flight_max=IN_FLIGHT_MAX,
        )


async def new_filler(bed: Testbed, ballot_bytes: int = BALLOT_BYTES) -> BallotFiller:
    """Create an empty election, and return a `BallotFiller` that casts ballots in it."""
    with bed.caller() as caller:
        filler = BallotFiller(bed, await caller.number("eth_chainId"), time.time_ns() // 1_000_000, ballot_bytes)
        await filler.create(caller)
    return filler


async def check_logs(bed: Testbed, election: int, expected: int) -> list[str]:
    """Check that every validator has the same log for the election, with `expected` ballots.

    Returns a message for each check that failed.
    """
    heads = {}
    for name in bed.rpc_urls:
        head = await bed.call("poa_getLog", hex(election), at=name)
        heads[name] = (int(head["size"], 16), head["root"])
    problems = [
        f"{name} has {size} ballots, but {expected} were cast" for name, (size, _) in heads.items() if size != expected
    ]
    if len({root for _, root in heads.values()}) != 1:
        problems.append(f"the validators' logs differ: {heads}")
    return problems
