"""A chain on which everything is as large as the rules allow, and the native calls that cost most there."""

import random
from collections.abc import Iterator, Sequence
from copy import copy
from dataclasses import replace
from typing import Any, NamedTuple

from chain.contracts import members, trustees
from chain.contracts.contract import CALLDATA_BYTES_MAX, Signature
from chain.contracts.elections import board, roll, storage
from chain.contracts.proposals import ProposalKind
from chain.election.definition import REGISTRARS_MAX
from chain.election.signed import sign_ballot
from chain.secret import ceremony, group
from chain.secret.board import upload_bytes
from chain.secret.packed import encrypt_and_pack
from chain.signing import SigningKey
from chain.transaction import Transaction
from tests.support.chain.elections import at_every_limit, document, one_of, question
from tests.support.chain.memory_chain import (
    ABIS,
    ANCHORS,
    ELECTIONS,
    GATEWAY,
    GENESIS,
    NON_MEMBER,
    START,
    TRUSTEES,
    VALIDATORS_CONTRACT,
    Chain,
    pack,
    word,
)
from tests.support.chain.secret_chain import HOUR, SecretChain

GAS = 900_000_000
REMOVE = ProposalKind.REMOVE_VALIDATOR
MEMBERS = sorted((SigningKey(word(1_000 + n)) for n in range(members.VALIDATORS_MAX)), key=lambda key: key.address)
TRUSTED = MEMBERS[: trustees.MEMBERS_MAX]
REGISTRARS = (GATEWAY.address, *(key.address for key in MEMBERS[: REGISTRARS_MAX - 1]))
OPEN, SECRET, SMALL, SCHEDULED, PLAIN, MEETING, SIGNED, WEIGHTED, DELIVERING, WORDY, RANKED, NEW = range(1, 13)
SECRET_MARKS = 64  # each cost of a secret election is linear in its marks, so more would only slow the test down
SECRET_FIELDS = {"kinds": "secret", "ballots_min": 5, "closes_at": START + HOUR, "delivery_grace_s": 0}


class NativeCall(NamedTuple):
    """A call, and the chain on whose head it is made."""

    chain: Chain
    key: SigningKey
    to: bytes
    data: bytes
    value: int = 0


def records_of(ballots: Sequence[bytes], cast_at: int = 0) -> bytes:
    return pack(*((ballot[:32], ballot[32:64], 2, ballot) for ballot in ballots), cast_at=cast_at)


class CostlyChain(SecretChain):
    """Goes through the life of every contract. `calls` keeps valid calls, each with the state in which it is valid."""

    def __init__(self) -> None:
        super().__init__()
        Chain.__init__(self, replace(GENESIS, validators=tuple(key.address for key in MEMBERS)))
        self.calls: list[NativeCall] = []
        self._make_key()
        self._vote_openly()
        self._vote_again()
        self._vote_secretly()
        self._shuffle()
        self._govern()

    def note(self, key: SigningKey, to: bytes, name: str, *arguments: object) -> None:
        """Keep a call with the present state."""
        frozen = copy(self)
        frozen.database, frozen.blocks = dict(self.database), list(self.blocks)
        self.calls.append(NativeCall(frozen, key, to, ABIS[to].encode_call(name, *arguments)))

    def do(self, to: bytes, name: str, *calls: tuple[SigningKey, *tuple[object, ...]]) -> None:
        """Make calls from different senders, each in a block of its own. Keep the last one."""
        for number, (key, *arguments) in enumerate(calls, 1):
            if number == len(calls):
                self.note(key, to, name, *arguments)
            self.add(self.sign(key, to, ABIS[to].encode_call(name, *arguments), gas_limit=GAS))

    def add(self, *transactions: Transaction) -> None:
        executed = self.build(transactions)
        assert [receipt.succeeded for receipt in executed.receipts] == [True] * len(transactions)
        self.keep(executed)

    def _make_key(self) -> None:
        size, addresses = len(TRUSTED), [key.address for key in TRUSTED]
        self.do(TRUSTEES, "propose", *((key, addresses, size) for key in MEMBERS[: len(MEMBERS) // 2 + 1]))
        secrets = [ceremony.new_secrets(number, size, size, self.draw) for number in range(1, size + 1)]
        texts = [ceremony.certificate(one, self.draw) for one in secrets]
        trusted = list(zip(TRUSTED, secrets, strict=True))
        commits = [(key, 1, texts[one.number - 1].encode(), ceremony.commitment(one)) for key, one in trusted]
        self.do(TRUSTEES, "commit", *commits)
        self.note(TRUSTED[0], TRUSTEES, "complain", 1, 2)
        # Only their receivers can check shares. So these trustees deal none, and compute their sums directly.
        dealt = [ceremony.deal(one, [], self.draw).points.encode() for one in secrets]
        shares = b"s" * ceremony.SHARE_BYTES * size
        self.do(TRUSTEES, "deal", *((key, 1, dealt[one.number - 1], shares) for key, one in trusted))
        self.shares = [
            sum(ceremony._evaluate_polynomial(one.polynomial, number) for one in secrets) % group.ORDER
            for number in range(1, size + 1)
        ]
        said = [ceremony.confirm(one, self.shares[one.number - 1], texts, self.draw).encode() for one in secrets]
        self.do(TRUSTEES, "confirm", *((key, 1, said[one.number - 1]) for key, one in trusted))

    def _create(self, id_: int, **fields: Any) -> None:
        written = document(self.domain, id_, registrars=REGISTRARS, **fields)
        self.add(self.sign(GATEWAY, ELECTIONS, ABIS[ELECTIONS].encode_call("create", id_, written), gas_limit=GAS))

    def _vote_openly(self) -> None:
        largest = at_every_limit(self.domain, OPEN, registrars=REGISTRARS, closes_at=START + HOUR)
        self.do(ELECTIONS, "create", (GATEWAY, OPEN, largest))
        # The shortest documents that fill most slots, and those that are slowest to refuse.
        narrow = (question(*map(str, range(128))),) * 2
        for fields in ({"questions": narrow, **SECRET_FIELDS}, {"registrars": REGISTRARS}, {}):
            self.note(GATEWAY, ELECTIONS, "create", NEW, document(self.domain, NEW, **fields))
        texts = tuple((chr(0x100 + n), "x") for n in range(3_400))
        self.do(ELECTIONS, "create", (GATEWAY, WORDY, document(self.domain, WORDY, texts=texts)))
        self.note(GATEWAY, ELECTIONS, "cast", WORDY, word(1), word(1), 0, one_of(0))
        self.note(GATEWAY, ELECTIONS, "text", WORDY)
        for hostile in (b"[" * 131_072, b"[" + b"0.1," * 32_767 + b"0]", b'"' * 131_072, b"9" * 131_072):
            self.note(GATEWAY, ELECTIONS, "create", NEW, hostile)
        self.do(ELECTIONS, "cast", (GATEWAY, OPEN, word(1), word(1), 1, bytes(256 << 10)))
        asked = storage.read_paper(self.state(), self.stored(OPEN)).definition.questions
        rest = b"".join(one.marks_of(range(one.max)) for one in asked[1:])
        different = (asked[0].marks_of([n for n in range(128) if n > 8 or m >> n & 1]) + rest for m in range(512))
        self.do(
            ELECTIONS,
            "castBatch",
            (GATEWAY, OPEN, pack(*((word(n), word(n), 0, m) for n, m in enumerate(different, 2)))),
        )
        self._create(PLAIN)
        self.note(GATEWAY, ELECTIONS, "cast", PLAIN, word(1), word(1), 0, one_of(0))
        for first in (10_000, 20_000):
            ballots = ((word(n), word(n), 0, one_of(n % 3)) for n in range(first, first + 2_048))
            self.do(ELECTIONS, "castBatch", (GATEWAY, PLAIN, pack(*ballots)))
        self.honest = self.calls[-1]
        self.calls.append(self.honest._replace(chain=self))  # every ballot is a repeat
        self.note(GATEWAY, ELECTIONS, "ballots", PLAIN, 0, 1_024)
        self.note(GATEWAY, ELECTIONS, "extend", OPEN, START + 2 * HOUR)
        self.note(GATEWAY, ELECTIONS, "close", OPEN)
        self.note(GATEWAY, ELECTIONS, "closeAt", OPEN, START + HOUR)
        self.note(GATEWAY, ELECTIONS, "cancel", OPEN)
        self.note(NON_MEMBER, ELECTIONS, "markClient", True)
        anchors = [ABIS[ANCHORS].encode_call("anchor", word(n), word(n), n, "a" * 64) for n in range(1_024)]
        self.add(*(self.sign(GATEWAY, ANCHORS, data, ahead=n) for n, data in enumerate(anchors)))
        self.note(GATEWAY, ANCHORS, "anchor", word(1 << 20), word(1), 1, "a" * 64)

    def _vote_again(self) -> None:
        self._create(MEETING, roll=True, revote=True)
        voters = range(1, roll.ENTRIES_PER_CALL_MAX + 1)
        self.do(ELECTIONS, "changeRoll", (GATEWAY, MEETING, False, roll.pack_entries((word(n), n) for n in voters)))
        self.note(GATEWAY, ELECTIONS, "changeRoll", MEETING, True, roll.pack_entries((word(n), 0) for n in voters))
        self.note(GATEWAY, ELECTIONS, "rollEntries", MEETING, 0, len(voters))
        for time in (1, 2):
            ballots = ((word(n), word(2 * n + time), 0, one_of(time)) for n in voters[:300])
            self.do(ELECTIONS, "castBatch", (GATEWAY, MEETING, pack(*ballots, cast_at=time)))
        self._create(SIGNED, credentials="codes", revote=True)
        entries = roll.pack_entries((group.multiply_base(n), n) for n in voters[:200])
        self.do(ELECTIONS, "changeRoll", (GATEWAY, SIGNED, False, entries))
        signed = [sign_ballot(self.stored(SIGNED).definition_hash, n, one_of(0), self.draw) for n in voters[:50]]
        self.note(GATEWAY, ELECTIONS, "castBatch", SIGNED, pack(*((one[32:64], one[-32:], 3, one) for one in signed)))

    def _vote_secretly(self) -> None:
        self._create(SECRET, options=[f"{n:0256}" for n in range(SECRET_MARKS)], **SECRET_FIELDS)
        self._create(SMALL, options="abcde", **SECRET_FIELDS)
        self._create(SCHEDULED, options="abcde", opens_at=START + 60, **SECRET_FIELDS)
        self._create(WEIGHTED, options="abcde", credentials="codes", revote=True, **SECRET_FIELDS)
        self._create(DELIVERING, **SECRET_FIELDS | {"delivery_grace_s": 4})
        for id_ in (SMALL, SCHEDULED):
            self.note(GATEWAY, ELECTIONS, "castBatch", id_, records_of(self.packed_ballots(id_, 4)))
        entries = roll.pack_entries((group.multiply_base(n), 1_000 + n) for n in range(1, 25))
        self.do(ELECTIONS, "changeRoll", (GATEWAY, WEIGHTED, True, entries))
        for time in (1, 2):  # every ballot has a weight of its own, and then replaces another
            self.do(ELECTIONS, "castBatch", (GATEWAY, WEIGHTED, records_of(self.packed_ballots(WEIGHTED, 24), time)))
        self.do(ELECTIONS, "castBatch", (GATEWAY, SECRET, records_of(self.packed_ballots(SECRET, 5))))
        for id_ in (SECRET, DELIVERING):
            self.do(ELECTIONS, "close", (GATEWAY, id_))
        registrars = (GATEWAY, *MEMBERS[: len(REGISTRARS) - 1])
        *early, last = ((key, DELIVERING, START) for key in registrars)
        self.do(ELECTIONS, "delivered", *early)
        self.now = START + 1  # a step of the grace is due, and has to ask about each registrar
        self.add()
        self.note(NON_MEMBER, ELECTIONS, "countDown", DELIVERING)
        self.do(ELECTIONS, "delivered", last)
        self.do(ELECTIONS, "decrypt", *((key, SECRET, self.part(n, SECRET)) for n, key in enumerate(TRUSTED)))
        self.do(ELECTIONS, "count", (NON_MEMBER, SECRET, [5] + [0] * (SECRET_MARKS - 1)))

    def _shuffle(self) -> None:
        self._create(RANKED, questions=(question("a", "b", type="rank", method="stv"),) * 32, **SECRET_FIELDS)
        form = self.election(RANKED)
        ballots = [encrypt_and_pack(form, voter, bytes(64), self.draw) for voter in range(1, 19)]
        self.note(GATEWAY, ELECTIONS, "castBatch", RANKED, records_of(ballots[:1]))
        self.do(ELECTIONS, "castBatch", (GATEWAY, RANKED, records_of(ballots)))
        self.do(ELECTIONS, "close", (GATEWAY, RANKED))
        chunks = board.chunks_of(b"\1" * upload_bytes(form.questions, len(ballots), len(TRUSTED), 1))
        assert len(chunks) == 2
        for index, chunk in enumerate(chunks):
            self.do(ELECTIONS, "upload", *((key, RANKED, 1, index, chunk) for key in TRUSTED[:4]))
        self.note(GATEWAY, ELECTIONS, "board", RANKED)
        self.note(GATEWAY, ELECTIONS, "chunk", RANKED, 1, 1, 0)
        self.do(ELECTIONS, "attest", *((key, RANKED, word(1)) for key in TRUSTED))

    def _govern(self) -> None:
        voters = MEMBERS[: len(MEMBERS) // 2]
        for number in range(100):
            self.add(self.sign(voters[0], VALIDATORS_CONTRACT, self._proposal(number)))
        self.add(*(self.sign(key, VALIDATORS_CONTRACT, self._proposal(1)) for key in voters[1:]))
        self.note(MEMBERS[-1], VALIDATORS_CONTRACT, "vote", 1)
        self.note(MEMBERS[-1], VALIDATORS_CONTRACT, "proposeRules", 2, self.head.number + 100_000)
        self.note(MEMBERS[-1], VALIDATORS_CONTRACT, "propose", REMOVE, MEMBERS[1].address, bytes(20))

    @staticmethod
    def _proposal(number: int) -> bytes:
        return ABIS[VALIDATORS_CONTRACT].encode_call("propose", REMOVE, MEMBERS[number].address, bytes(20))

    def packed_ballots(self, id_: int, count: int) -> list[bytes]:
        form = self.election(id_)
        return [
            encrypt_and_pack(form, voter, form.questions[0].marks_of([0]), self.draw) for voter in range(1, count + 1)
        ]

    def hostile_calls(self, to: bytes, function: Signature) -> Iterator[NativeCall]:
        """Calls of one function: the kept ones, spoiled copies of them, and calls made up from the arguments' types."""
        source = random.Random(function.id)
        for kept in self.calls:
            if (kept.to, kept.data[:4]) == (to, function.id):
                yield kept
                if kept.key is not NON_MEMBER:
                    yield kept._replace(key=NON_MEMBER)
                yield kept._replace(value=1)
                last = len(kept.data.rstrip(b"\0")) - 4  # a fault near the end is found last
                yield kept._replace(data=kept.data[:last] + bytes((kept.data[last] ^ 1,)) + kept.data[last + 1 :])
                if grown := self._with_longest_list(to, function, kept.data):
                    yield kept._replace(data=grown)
        for id_ in (0, OPEN, SECRET, MEETING) if function.inputs else (0,):
            numbers = iter((id_, 0, 1_024) if len(function.inputs) > 2 else (id_, 1_024))  # the longest pages
            arguments = [_largest(kind, next(numbers, 1) if kind.startswith("uint") else 1) for kind in function.inputs]
            key = source.choice((GATEWAY, TRUSTED[0]))
            yield NativeCall(self, key, to, ABIS[to].encode_call(function.name, *arguments))
        # Every word is an offset or a length, so all items of all lists are the same bytes.
        for filler in (32, 512):
            yield NativeCall(self, GATEWAY, to, function.id + word(filler) * (CALLDATA_BYTES_MAX // 32 - 1))

    @staticmethod
    def _with_longest_list(to: bytes, function: Signature, data: bytes) -> bytes | None:
        if not any(kind.endswith("[]") for kind in function.inputs):
            return None
        arguments = zip(function.inputs, ABIS[to].decode_call(function.name, data), strict=True)
        grown = [_largest(kind, 1) if kind.endswith("[]") else value for kind, value in arguments]
        return ABIS[to].encode_call(function.name, *grown)


def _largest(kind: str, number: int) -> object:
    """A value of an ABI type. Lists and strings nearly fill the calldata that a call may have."""
    if kind.endswith("[]"):
        return [_largest(kind[:-2], 1)] * 1_000
    if kind.startswith("uint"):
        return min(number, (1 << int(kind[4:])) - 1)
    values = {"address": bytes(20), "bool": True, "bytes32": word(number), "bytes": bytes(15_000), "string": "\0" * 999}
    return values[kind]
