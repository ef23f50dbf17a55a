"""Builds blocks for the recording: each native function in each state, and the values on both sides of each limit.

Only `record.py` runs these functions. They do not say what is right: the recording keeps whatever the rules did.
Most calls are probes, made in side blocks, so that all of them meet the same state.
"""

import itertools
import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from copy import copy
from dataclasses import fields, replace
from typing import Any

import pytest

from chain.block import Block
from chain.contracts.contract import CALLDATA_BYTES_MAX
from chain.contracts.elections import records, roll, storage
from chain.contracts.proposals import LIFETIME_S, NOBODY, ProposalKind
from chain.election import definition as limits
from chain.election.content import KIND_OPEN, KIND_SEALED, KIND_SIGNED
from chain.election.question import RANKED_OPTIONS_MAX
from chain.election.signed import sign_ballot
from chain.errors import InvalidBlock, InvalidTransaction
from chain.evm.settings import EvmSettings
from chain.genesis import BLOCK_BYTES_MAX_RANGE, Contents
from chain.rules import NEWEST, rules
from chain.secret import ceremony, group
from chain.secret.board import upload_bytes
from chain.secret.packed import encrypt_and_pack
from chain.signing import SigningKey
from chain.transaction import TRANSACTION_BYTES_MAX, Transaction, decode_transaction, sign_transaction
from merkle import rlp
from merkle.keccak import keccak256
from merkle.patricia import ordered_root
from tests.support.chain.assembler import assemble
from tests.support.chain.elections import at_every_limit, document, one_of, question
from tests.support.chain.memory_chain import (
    ABIS,
    ANCHORS,
    ELECTIONS,
    ETHER,
    GATEWAY,
    KEYS,
    NON_MEMBER,
    OTHER_GATEWAY,
    RICH,
    START,
    TRUSTEES,
    VALIDATORS,
    VALIDATORS_CONTRACT,
    create_election,
    pack,
    word,
)
from tests.support.chain.secret_chain import HOUR, TRUSTED, SecretChain

pytestmark = pytest.mark.parametrize("version", range(1, NEWEST + 1))

Call = tuple[SigningKey, bytes, bytes]  # sender, contract and calldata
GAS = 900_000_000
END = START + HOUR
READER = b"\xee" * 20
# Calls the address in the first word with the rest of the calldata. Logs the output, with the status as its topic.
READER_CODE = assemble("""
    CALLDATASIZE 0 0 CALLDATACOPY
    0 0 32 CALLDATASIZE SUB 32 0 0 MLOAD GAS CALL
    RETURNDATASIZE 0 0 RETURNDATACOPY
    RETURNDATASIZE 0 LOG1
""")


def call(to: bytes, name: str, *arguments: object, key: SigningKey = GATEWAY) -> Call:
    return key, to, ABIS[to].encode_call(name, *arguments)


def from_evm(to: bytes, name: str, *arguments: object) -> Call:
    return RICH, READER, to.rjust(32, b"\0") + ABIS[to].encode_call(name, *arguments)


def count_down(id_: int) -> Call:
    """A call of the function that version 3 adds. Older programs do not have it in their ABI."""
    return NON_MEMBER, ELECTIONS, keccak256(b"countDown(uint256)")[:4] + word(id_)


def ballot(voter: int, cast_at: int = 0, choice: int = 0) -> bytes:
    return pack((word(voter), word(voter << 64 | cast_at), KIND_OPEN, one_of(choice)), cast_at=cast_at)


class Stage(SecretChain):
    """A chain with an EVM, and a contract that calls the native ones. `genesis` has fields of `Genesis`."""

    def __init__(self, version: int, **genesis: Any) -> None:
        usual = {"evm": EvmSettings(), "contents": {READER: Contents(1, READER_CODE, {})}}
        super().__init__(version, **usual | genesis)

    def signed(self, calls: Iterable[Call]) -> Iterator[Transaction]:
        senders: list[SigningKey] = []
        for key, to, data in calls:
            yield self.sign(key, to, data, ahead=senders.count(key), gas_limit=200_000 if to == READER else GAS)
            senders.append(key)

    def play(self, *calls: Call) -> None:
        """Add one block with these calls, whether they succeed or not."""
        assert len(self.take(self.signed(calls))) == len(calls)

    def probe(self, *calls: Call) -> None:
        """Try each call on the head's state. The calls that change no contract share side blocks."""
        harmless = []
        for one in calls:
            built = self.build(self.signed([one]))
            if built.receipts[0].succeeded and one[1] != READER:
                self.check(built.block)
            else:
                harmless.append(one)
        while harmless:
            block = self.build(self.signed(harmless)).block
            self.check(block)
            taken = [(one.sender, one.to, one.data) for one in block.transactions]
            harmless = [(key, to, data) for key, to, data in harmless if (key.address, to, data) not in taken]

    def offer(self, *transactions: Transaction, **header: Any) -> None:
        """Propose a side block with these transactions, even invalid ones, and with these changes to its header."""
        root = ordered_root([one.raw for one in transactions])
        built = replace(self.build(transactions).block.header, transactions_root=root)
        with suppress(InvalidBlock):
            self.check(Block(replace(built, **header), transactions))

    def decide(self, kind: ProposalKind, account: bytes, voters: Iterable[SigningKey] = KEYS[:3]) -> None:
        self.play(*(call(VALIDATORS_CONTRACT, "propose", kind, account, NOBODY, key=key) for key in voters))

    def probe_election(self, id_: int = 1, key: SigningKey = GATEWAY) -> None:
        """Try each function of the Elections contract that needs no cryptography."""
        stored = storage.read_election(self.state(), id_)
        end = stored.closes_at if stored and stored.closes_at else END
        dates = around(1000 * end - 1, 1000 * end + 999, 1000 * self.now + 15_000)
        ballots = b"".join(ballot(1, date, 1) + ballot(10 + at, date) for at, date in enumerate(sorted(dates)))
        calls: list[tuple[Any, ...]] = [
            ("extend", end - 1),
            ("extend", end + 1),
            ("closeAt", self.now + 16),
            ("close",),
            ("cancel",),
            ("delivered", end - 1),
            ("delivered", end),
            ("changeRoll", False, roll.pack_entries([(word(99), 1)])),
            ("cast", word(2), word(2), KIND_OPEN, one_of(2)),
            ("castBatch", ballots),
            ("decrypt", b""),
            ("count", [0, 0, 0]),
            ("attest", word(1)),
        ]
        self.probe(
            *(call(ELECTIONS, name, id_, *arguments, key=key) for name, *arguments in calls),
            call(ELECTIONS, "close", id_, key=NON_MEMBER),
            count_down(id_),
            from_evm(ELECTIONS, "election", id_),
            from_evm(ELECTIONS, "tally", id_),
            from_evm(ELECTIONS, "questionTally", id_, 0),
        )

    def secret_ballots(self, voters: Iterable[int], marks: bytes = b"\1\0\0", id_: int = 1, cast_at: int = 0) -> Call:
        packed = [encrypt_and_pack(self.election(id_), voter, marks, self.draw) for voter in voters]
        return call(
            ELECTIONS, "castBatch", id_, pack(*((one[:32], one[-32:], 2, one) for one in packed), cast_at=cast_at)
        )

    def run_out_grace(self, *ids: int) -> None:
        for quarter in range(1, 5):
            self.now = END + quarter * HOUR // 4
            self.play(*map(count_down, ids))


# --- elections ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("revote", [False, True])
def test_an_election_from_before_its_opening_until_its_grace_runs_out(version: int, revote: bool) -> None:
    chain = Stage(version)
    chain.probe_election()
    create_election(chain, opens_at=START + 10, closes_at=END, grace=10, revote=revote)
    chain.probe_election(key=NON_MEMBER)
    for now in (START + 9, START + 10, END - 1, END, END + 2, END + 3, END + 6, END + 9, END + 10, END + 12):
        chain.now = now
        chain.play(call(ELECTIONS, "castBatch", 1, ballot(1, 1000 * START)), count_down(1))
        if now not in (END + 2, END + 3, END + 6):
            chain.probe_election()


@pytest.mark.parametrize("revote", [False, True])
@pytest.mark.parametrize("ending", [("close",), ("closeAt", START + 5), ("cancel",)], ids=lambda ending: ending[0])
def test_votes_after_an_ending_by_hand(version: int, revote: bool, ending: tuple[Any, ...]) -> None:
    chain = Stage(version)
    create_election(chain, grace=HOUR, revote=revote)
    chain.play(call(ELECTIONS, "castBatch", 1, ballot(1)), call(ELECTIONS, ending[0], 1, *ending[1:]))
    chain.probe_election()
    chain.play(*(call(ELECTIONS, "delivered", 1, chain.stored().closes_at, key=key) for key in KEYS[3:6]))
    chain.probe(from_evm(ELECTIONS, "election", 1), call(ELECTIONS, "castBatch", 1, ballot(2)), count_down(1))


def test_a_halt_that_outlasts_the_grace(version: int) -> None:
    chain = Stage(version)
    create_election(chain, 1, closes_at=END, grace=HOUR)
    create_election(chain, 2, closes_at=END, grace=0)
    chain.now = END + 9 * HOUR
    chain.play(count_down(1), count_down(1), count_down(2), call(ELECTIONS, "delivered", 1, END))
    chain.probe_election(1)
    chain.probe_election(2)
    chain.play(call(ELECTIONS, "markClient", True, key=OTHER_GATEWAY))
    chain.now += HOUR
    chain.play(count_down(1), from_evm(ELECTIONS, "election", 1))


def test_creators_registrars_and_limits_of_time(version: int) -> None:
    for anyone in (False, True):
        chain = Stage(version, anyone_creates_elections=anyone, clients=(RICH.address,))
        create_election(chain, closes_at=END, grace=HOUR, registrars=[RICH.address])
        chain.probe_election(key=RICH)
        for id_, written in ((1, b""), (2, b""), (2, document(chain.domain, 2)), (2, document(chain.domain, 3))):
            chain.probe(*(call(ELECTIONS, "create", id_, written, key=key) for key in (GATEWAY, KEYS[0], RICH)))
    latest = START + 11 * 366 * 86_400
    ends = (END, latest, latest + 1, limits.TIME_MAX, limits.TIME_MAX + 1)
    chain.probe(*(call(ELECTIONS, "extend", 1, end, key=RICH) for end in ends))


def around(*bounds: int) -> list[int]:
    """Each bound, and the number above it."""
    return [bound + more for bound in bounds for more in (0, 1)]


def _definitions(usual: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Changes to a definition's document."""
    years = 11 * 366 * 86_400
    values: dict[str, Iterable[Any]] = {
        "uuid": ["", 1],
        "title": [*("t" * size for size in around(0, limits.TITLE_BYTES_MAX)), None, "é"],
        "description": ["d" * size for size in around(limits.DESCRIPTION_BYTES_MAX)],
        "questions": [usual["questions"] * count for count in (0, 32, 33)],
        "kinds": ["open", "sealed", "secret", "other"],
        "credentials": ["codes", "other"],
        "roll": [1],
        "revote": [0],
        "quorum": ["1/2"],
        "ballots_min": [1, -1, False],
        "opens_at": [-1, *around(limits.TIME_MAX)],
        "closes_at": [-1, *around(START, START + years, limits.TIME_MAX)],
        "delivery_grace_s": around(-1, years, 2**32 - 1),
        "registrars": [["0x01"], [f"0x{1:040x}"] * 2, *([f"0x{n:040x}" for n in range(size)] for size in (64, 65))],
        "key_check": ["0x" + "00" * 31, "0x" + "00" * 33],
        "texts": [{"a": "b" * size} for size in around(0, limits.TEXTS_BYTES_MAX - 1)],
        "organiser": ["o" * size for size in around(0, limits.TITLE_BYTES_MAX)],
        "unknown": [1, [[]] * 999, "u" * limits.DEFINITION_BYTES_MAX],
    }
    yield from ({name: value} for name, some in values.items() for value in some)
    yield from ({"opens_at": END, "closes_at": end} for end in around(END))
    yield from ({"roll": True, "quorum": text} for text in ("1/1", "3/2", "0/1", "1/999999", "1/1000000"))
    yield from ({"roll": True, "credentials": "codes", "kinds": kinds} for kinds in ("sealed", "open"))
    yield {"kinds": "secret", "ballots_min": 5}
    secret = {"kinds": "secret", "closes_at": END}
    yield from (secret | {"ballots_min": least} for least in around(4, 2**32 - 1))
    (asked,) = usual["questions"]
    ranked = [asked | {"type": "rank", "method": "stv"}] * 2
    yield from (secret | {"questions": ranked, "ballots_min": least} for least in around(5000))
    yield from ({"questions": [asked | change]} for change in _questions())
    largest = asked | {"options": _options(128)}
    yield from ({"questions": [largest, largest | {"blank": blank}]} for blank in (False, True))


def _options(count: int) -> list[dict[str, str]]:
    return [{"name": str(number), "description": ""} for number in range(count)]


def _questions() -> Iterator[dict[str, Any]]:
    """Changes to a question with three options."""
    schulze = {"type": "rank", "method": "schulze", "unranked": "last"}
    star = {"type": "score", "method": "star"}
    values: dict[str, Iterable[Any]] = {
        "title": ["t" * size for size in around(0, limits.TITLE_BYTES_MAX)],
        "description": ["d" * size for size in around(limits.DESCRIPTION_BYTES_MAX)],
        "options": [
            *map(_options, around(0, 128)),
            _options(1) * 2,
            *([{"name": "n" * size, "description": ""}] for size in (0, *around(limits.OPTION_BYTES_MAX))),
            *([{"name": "n", "description": "d" * size}] for size in around(limits.DESCRIPTION_BYTES_MAX)),
        ],
        "min": [-1, 0, 2],
        "max": [0, 3, 4],
        "seats": [0, 3, 4],
        "blank": [1],
        "random_order": [1, True],
        "majority": ["simple", "1/1", "2/1"],
        "type": ["rank", "other"],
        "method": ["stv"],
        "unranked": ["last"],
        "majority_to_win": ["simple", "1/1", "2/1"],
        "none_of_the_above": around(-1, 2),
    }
    yield from ({name: value} for name, some in values.items() for value in some)
    others: dict[str, Any] = {"min": 0, "blank": True, "max": 2, "seats": 2, "majority_to_win": "simple"}
    for kind in (schulze, star, {"majority": "simple"}):
        yield from (kind | {name: value} for name, value in (others | {"none_of_the_above": 0}).items())
    yield from (star | {"max": most} for most in around(255))
    yield from (schulze | {"options": _options(count)} for count in around(RANKED_OPTIONS_MAX))
    for ratio, nobody in (("1/1", 0), ("1/2", 0), ("3/1", 1), ("x", 0)):
        options = [*_options(1), {"name": "n", "description": "", "ratio": ratio}]
        yield schulze | {"options": options, "none_of_the_above": nobody}


def test_definitions_on_both_sides_of_each_limit(version: int) -> None:
    chain = Stage(version)
    usual = json.loads(document(chain.domain, 1))
    texts = [group.compact_json(usual | change) for change in _definitions(usual)]
    texts += [json.dumps(usual), json.dumps(usual | {"title": "\ud800"}), "[]"]
    longest = at_every_limit(chain.domain, 1).decode()
    texts += [longest, longest.replace('"description":""', '"description":"d"', 1)]
    chain.probe(*(call(ELECTIONS, "create", 1, text.encode()) for text in texts))


@pytest.mark.parametrize("revote", [False, True])
def test_ballots_of_each_outcome(version: int, revote: bool) -> None:
    chain = Stage(version)
    create_election(chain, revote=revote, closes_at=END)
    sealed_max = rules(version).sealed_bytes_max
    contents = [(KIND_OPEN, marks) for marks in (one_of(0), one_of(1), b"\0\0\0", b"\1\1\0", b"\2\0\0", b"\1\0")]
    contents += [(KIND_SEALED, b""), (KIND_SEALED, b"s"), (2, one_of(0)), (255, one_of(0))]
    some = [(word(voter), word(id_), *content) for voter in (1, 2) for id_ in (1, 2, 3) for content in contents]
    for cast_at in (5, 1000 * END, 4, 6):
        fresh = [(word(voter), word(10 * cast_at + voter), KIND_OPEN, one_of(2)) for voter in (1, 2, cast_at)]
        chain.play(*[call(ELECTIONS, "castBatch", 1, pack(*some, *fresh, cast_at=cast_at))] * 2)
    chain.probe(*(call(ELECTIONS, "cast", 1, word(voter), word(7), *one) for voter in (1, 7) for one in contents))
    if not revote:
        batches = [b"", ballot(8)[:-1], ballot(8) + b"\0", *(ballot(8) * n for n in around(records.RECORDS_MAX))]
        batches += [pack((word(8), word(8), KIND_SEALED, bytes(size))) for size in around(sealed_max)]
        chain.probe(*(call(ELECTIONS, "castBatch", 1, batch) for batch in batches))
    for first, last in ((100, 163), (163, 400)):  # the log's rows fill up
        chain.play(call(ELECTIONS, "castBatch", 1, b"".join(map(ballot, range(first - 3, last)))))


def test_marks_of_each_type_of_question(version: int) -> None:
    chain = Stage(version)
    kinds: list[dict[str, Any]] = [
        {"min": 2, "max": 2},
        {"min": 0, "max": 2},
        {"min": 1, "max": 2, "blank": True},
        {"type": "rank", "method": "stv"},
        {"type": "rank", "method": "schulze", "unranked": "last"},
        {"type": "score", "method": "star", "max": 2},
    ]
    for id_, kind in enumerate(kinds, 1):
        asked = question("a", "b", "c", **kind)
        create_election(chain, id_, questions=(question(*"abcdef"), asked), description="d" * 200)
        rows = itertools.product(range(2 if asked.blank else 4), repeat=asked.marks_count)
        some = [(word(at), word(at), KIND_OPEN, one_of(5, 6) + bytes(row)) for at, row in enumerate(rows)]
        views = [from_evm(ELECTIONS, "questionTally", id_, number) for number in (1, 2)]
        chain.play(call(ELECTIONS, "castBatch", id_, pack(*some)), *views, from_evm(ELECTIONS, "electionCount"))


def test_changes_of_a_roll(version: int) -> None:
    chain = Stage(version)

    def change(*entries: tuple[int, int], id_: int = 1, freeze: bool = False) -> Call:
        packed = roll.pack_entries((word(voter), weight) for voter, weight in entries)
        return call(ELECTIONS, "changeRoll", id_, freeze, packed)

    create_election(chain, roll=True, opens_at=START + 1)
    create_election(chain, 2, credentials="codes", kinds="open")
    create_election(chain, 3)
    first = change((1, 2), (2, 3), (3, 4))
    chain.play(first)
    chain.now += 1
    chain.play(change((3, 0)), call(ELECTIONS, "castBatch", 1, ballot(1) + ballot(3) + ballot(4, choice=3)))
    chain.probe(
        *(change((voter, weight)) for voter in (1, 2, 3, 4) for weight in (0, 3)),
        *(change((4, weight)) for weight in around(roll.WEIGHT_MAX - 5)),
        *(change(*((10 + n, 1) for n in range(count))) for count in around(roll.ENTRIES_PER_CALL_MAX)),
        *(call(ELECTIONS, "changeRoll", id_, False, b"\0") for id_ in (1, 3, 4)),
        change((4, 1), (4, 1)),
        change((4, 1), id_=2),
        call(ELECTIONS, "cast", 2, word(1), word(1), KIND_OPEN, one_of(0)),
    )
    for step in (change(freeze=True), call(ELECTIONS, "close", 1)):
        chain.play(step, first, change((5, 1)), from_evm(ELECTIONS, "roll", 1))


# --- secret elections --------------------------------------------------------------------------------------------


def with_key(version: int, **genesis: Any) -> Stage:
    chain = Stage(version, trustees=VALIDATORS, trustees_threshold=2, ballots_min=2, **genesis)
    chain.make_key()
    return chain


def flipped(data: bytes, at: int) -> bytes:
    changed = bytearray(data)
    changed[at] ^= 1
    return bytes(changed)


def test_secret_elections_whose_grace_runs_out(version: int) -> None:
    chain = with_key(version)
    for id_ in (1, 2, 3, 4):
        chain.create(id_, ballots_min=2, revote=True)
        chain.play(chain.secret_ballots((1,) if id_ == 2 else (1, 2), id_=id_))
    chain.play(chain.secret_ballots([1], one_of(1), cast_at=1), call(ELECTIONS, "cancel", 3))
    chain.now = END
    chain.probe_election(1)
    chain.run_out_grace(1, 2)
    chain.probe_election(1)
    chain.probe_election(2)
    chain.play(*[call(ELECTIONS, "delivered", 2, END)] * 2, count_down(2))
    for place in (2, 0, 1):
        part = chain.part(place)
        wrong = (part[:-1], flipped(part, 0), flipped(part, 96), flipped(part, -32)) if place == 2 else ()
        chain.probe(*(call(ELECTIONS, "decrypt", 1, one, key=TRUSTED[place]) for one in wrong))
        chain.play(*[call(ELECTIONS, "decrypt", 1, part, key=TRUSTED[place])] * 2)
        counts = ([1, 1, 0], [2, 0, 0], [1, 1], [1 + group.ORDER, 1, 0])
        chain.probe(*(call(ELECTIONS, "count", 1, one) for one in counts))
    chain.play(call(ELECTIONS, "count", 1, [1, 1, 0]), from_evm(TRUSTEES, "keyInForce"))
    chain.probe_election(1)


def test_weighted_secret_ballots_and_false_proofs(version: int) -> None:
    chain = with_key(version)
    chain.create(ballots_min=2, roll=True, revote=True, options=("a", "b"), blank=True)
    entries = roll.pack_entries((group.multiply_base(voter), voter) for voter in (1, 2, 3))
    chain.play(call(ELECTIONS, "changeRoll", 1, False, entries))
    _, _, data = chain.secret_ballots([1])
    for at in range(4 + 96 + records.RECORD_HEAD_BYTES, len(data) - 32, 64):
        chain.offer(chain.sign(GATEWAY, ELECTIONS, flipped(data, at), gas_limit=GAS))
    false = flipped(data, -64)
    gas = chain.build(chain.signed([(GATEWAY, ELECTIONS, data)])).block.header.gas_used
    for limit in around(gas - 1):  # the proofs of a call that cannot pay for them are not checked
        chain.offer(chain.sign(GATEWAY, ELECTIONS, false, gas_limit=limit))
    chain.offer(chain.sign(GATEWAY, ELECTIONS, false, gas_limit=GAS, value=1))
    chain.probe((RICH, ELECTIONS, false), (GATEWAY, ELECTIONS, false[:-64]))
    chain.play(chain.secret_ballots((1, 2, 3, 4)), chain.secret_ballots((1, 2, 3), one_of(1), cast_at=1))
    chain.close()
    chain.play(*(call(ELECTIONS, "decrypt", 1, chain.part(place), key=TRUSTED[place]) for place in (0, 1)))
    chain.play(call(ELECTIONS, "count", 1, [0, 6, 0]))


def test_signed_ballots_of_voters_with_codes(version: int) -> None:
    chain = Stage(version)
    create_election(chain, credentials="codes", kinds="open", revote=True)
    key = group.multiply_base(1)
    chain.play(call(ELECTIONS, "changeRoll", 1, False, roll.pack_entries([(key, 3)])))

    def signed(marks: bytes) -> bytes:
        return sign_ballot(chain.stored().definition_hash, 1, marks, chain.draw)

    def cast(content: bytes, number: int, voter: bytes = key) -> Call:
        return call(ELECTIONS, "castBatch", 1, pack((voter, word(number), KIND_SIGNED, content), cast_at=number))

    first = signed(one_of(0))
    unreduced = first[:-32] + (int.from_bytes(first[-32:], "little") + group.ORDER).to_bytes(32, "little")
    for false in (unreduced, *(flipped(first, at) for at in (0, 32, 64, 70, -64))):
        chain.offer(*chain.signed([cast(false, 1)]))
    contents = (first[:-1], signed(b"\1\1\0"), first, first, signed(one_of(1)), first)
    chain.play(cast(first, 9, word(1)), *(cast(content, number) for number, content in enumerate(contents)))


def test_secret_ballots_that_are_checked_together(version: int) -> None:
    chain = with_key(version)
    chain.create(ballots_min=2, revote=True, questions=(question("a", "b", type="rank", method="stv"), question("a")))
    key, to, data = chain.secret_ballots(range(1, 17), b"\1\2\1")
    chain.offer(chain.sign(key, to, flipped(data, -64), gas_limit=GAS))
    chain.play((key, to, data), chain.secret_ballots([1], b"\2\1\1", cast_at=1))


def test_the_board_of_a_shuffled_election(version: int) -> None:
    chain = with_key(version)
    asked = question("a", "b", "c", type="rank", method="stv")
    chain.create(1, ballots_min=2, questions=(asked,))
    chain.create(2, ballots_min=2, questions=(asked,) * 32, roll=True)  # for 312 voters
    keys = [group.multiply_base(voter) for voter in range(1, 314)]
    for entries in ([(keys[0], 2)], [(key, 1) for key in keys[:-1]], [(keys[-1], 1)], [(keys[0], 0)], [(keys[0], 2)]):
        chain.play(call(ELECTIONS, "changeRoll", 2, False, roll.pack_entries(entries)))
    chain.play(chain.secret_ballots((1, 2)), call(ELECTIONS, "upload", 1, 1, 0, b"", key=TRUSTED[0]))
    chain.close()
    chain.probe_election()
    for step in range(5):
        size = upload_bytes([asked], 2, 2, step)
        tries = [(0, size - 1), (0, size + 1), (1, size), (1, 0), (0, size), (0, size), (1, 0)]
        chain.play(*(call(ELECTIONS, "upload", 1, step, index, bytes(n), key=TRUSTED[1]) for index, n in tries))
    chain.probe(call(ELECTIONS, "upload", 1, 0, 0, b"x"), call(ELECTIONS, "attest", 1, word(0)))
    for place, hash_ in ((0, 0), (0, 1), (0, 1), (0, 0), (1, 2), (2, 1), (2, 1)):
        chain.play(call(ELECTIONS, "attest", 1, word(hash_), key=TRUSTED[place]))


def test_each_message_of_a_ceremony_in_each_round(version: int) -> None:
    chain = Stage(version, trustees=VALIDATORS, trustees_threshold=2)
    chain.create()  # it waits for the first key
    chain.probe_election()
    secrets = [ceremony.new_secrets(number, 3, 2, chain.draw) for number in (1, 2, 3)]
    certificates = [ceremony.certificate(one, chain.draw) for one in secrets]
    dealings = [ceremony.deal(one, certificates, chain.draw) for one in secrets]
    confirmations = [
        ceremony.confirm(one, ceremony.receive(one, dealings), certificates, chain.draw) for one in secrets
    ]
    rounds: dict[str, list[tuple[bytes, ...]]] = {
        "commit": [(text.encode(), ceremony.commitment(one)) for text, one in zip(certificates, secrets, strict=True)],
        "deal": [(one.points.encode(), b"".join(one.shares)) for one in dealings],
        "confirm": [(text.encode(),) for text in confirmations],
    }
    for name, messages in rounds.items():
        text, *rest = messages[0]
        wrong = [b"\xff", b"{}", messages[1][0], *(text.ljust(size) for size in around(8192))]
        wrong += [flipped(text, at) for at in range(0, len(text), 41)]
        chain.probe(
            *(call(TRUSTEES, other, 1, *some[0], key=key) for other, some in rounds.items() for key in (KEYS[0], RICH)),
            *(call(TRUSTEES, name, number, text, *rest, key=KEYS[0]) for number in (0, 2)),
            *(call(TRUSTEES, name, 1, one, *rest, key=KEYS[0]) for one in wrong),
            call(TRUSTEES, name, 1, text, *(part[:-1] for part in rest), key=KEYS[0]),
        )
        for key, message in zip(TRUSTED, messages, strict=True):
            chain.play(*[call(TRUSTEES, name, 1, *message, key=key)] * 2)
    chain.probe(*(call(TRUSTEES, "complain", 1, 1, key=key) for key in (KEYS[0], RICH)))


def test_complaints_and_the_trustees_of_a_closed_network(version: int) -> None:
    chain = Stage(version, trustees=(NON_MEMBER.address,), trustees_threshold=1, accounts=(RICH.address,))
    trustees = KEYS[:7]
    chain.play(*(call(TRUSTEES, "propose", [one.address for one in trustees], 2, key=key) for key in KEYS[:2]))
    for number, key in enumerate((key for key in trustees[:6] for _ in range(3)), 2):
        chain.offer(chain.sign(NON_MEMBER, RICH.address))  # until its ceremony is too old
        chain.play(call(TRUSTEES, "complain", number, 7, key=key))
        if number == 4:
            senders = (KEYS[0], KEYS[1], NON_MEMBER)
            chain.probe(*(call(TRUSTEES, "complain", 5, dealer, key=one) for one in senders for dealer in (0, 1, 8)))


# --- members and rules -------------------------------------------------------------------------------------------


def test_votes_for_trustees_across_a_change_of_members(version: int) -> None:
    chain = Stage(version)
    for size, threshold in ((0, 0), (1, 0), (1, 1), (2, 1), (2, 2), (2, 3), (32, 2), (33, 2)):
        members = [bytes([99 - number]) * 20 for number in range(size)]
        chain.probe(*(call(TRUSTEES, "propose", members, threshold, key=key) for key in (KEYS[0], RICH)))
    chain.probe(call(TRUSTEES, "propose", [RICH.address] * 2, 2, key=KEYS[0]))
    first, second = (call(TRUSTEES, "propose", VALIDATORS, 2, key=key) for key in KEYS[:2])
    chain.play(first, first)
    for kind in (ProposalKind.ADD_GATEWAY, ProposalKind.REMOVE_VALIDATOR, ProposalKind.ADD_VALIDATOR):
        chain.decide(kind, VALIDATORS[0])
        chain.probe(second)
    chain.play(second, first)


def test_proposals_of_each_kind(version: int) -> None:
    chain = Stage(version)
    accounts = (NOBODY, ELECTIONS, VALIDATORS[2], GATEWAY.address, RICH.address)
    for kind in range(8):
        pairs = [(one, NOBODY) for one in accounts] + [(one, other) for one in accounts[2:] for other in accounts[2:]]
        chain.probe(*(call(VALIDATORS_CONTRACT, "propose", kind, *pair, key=KEYS[0]) for pair in pairs))
    chain.decide(ProposalKind.ADD_VALIDATOR, RICH.address, KEYS[:1])
    for age_s in around(LIFETIME_S):
        chain.now = START + age_s
        chain.probe(*(call(VALIDATORS_CONTRACT, "vote", at, key=key) for at in (0, 1) for key in (*KEYS[:2], RICH)))
    for kind, old in ((ProposalKind.REPLACE_VALIDATOR, VALIDATORS[2]), (ProposalKind.REPLACE_GATEWAY, GATEWAY.address)):
        chain.play(
            *(call(VALIDATORS_CONTRACT, "propose", kind, old, RICH.address, key=key) for key in KEYS[:3]),
            *(from_evm(VALIDATORS_CONTRACT, view, old) for view in ("isValidator", "isGateway")),
        )
    for key in (RICH, KEYS[1], KEYS[0]):
        chain.decide(ProposalKind.REMOVE_VALIDATOR, key.address)
    for key in (RICH, OTHER_GATEWAY):
        chain.decide(ProposalKind.REMOVE_GATEWAY, key.address)
    others = [bytes([number]) * 20 for number in range(1, 100)]
    for validators, gateways in ((99, 63), (100, 64)):
        members = tuple(sorted([VALIDATORS[0], *others[: validators - 1]]))
        full = Stage(version, validators=members, gateways=tuple(others[:gateways]))
        full.probe(*(call(VALIDATORS_CONTRACT, "propose", kind, RICH.address, NOBODY, key=KEYS[0]) for kind in (1, 4)))


def test_an_override_of_the_validators(version: int) -> None:
    chain = Stage(version)
    chain.decide(ProposalKind.ADD_GATEWAY, RICH.address, KEYS[:1])
    chain.override = (VALIDATORS[1], RICH.address)
    chain.offer(chain.sign(RICH, NOBODY))
    chain.play()
    chain.override = None
    chain.play(*(call(VALIDATORS_CONTRACT, "vote", 0, key=key) for key in (KEYS[0], KEYS[1], RICH)))


def test_a_change_to_this_version_of_the_rules(version: int) -> None:
    for before in range(1, version):
        chain = Stage(before)
        create_election(chain, 1, closes_at=END, grace=HOUR, revote=True)
        chain.propose(KEYS[:1])
        for proposed in ((0, 0), (0, 1), (before, 0), (60_000, 99), (0, 0), (version, 0)):
            chain.play(*(call(VALIDATORS_CONTRACT, "proposeRules", *proposed, key=key) for key in (*KEYS[:2], RICH)))
        for _ in range(19):
            chain.play()
        chain.activates_upgrades = False  # it is due now, but optional
        chain.offer()
        chain.probe_election()
        chain.activates_upgrades = True
        chain.play()
        chain.propose(KEYS[1:2])
        create_election(chain, 2, closes_at=END, grace=HOUR, revote=True)
        chain.play(*(call(ELECTIONS, "closeAt", id_, START + 5) for id_ in (1, 2)))
        for now in (START + 10, END + HOUR):
            chain.now = now
            chain.probe_election(1)
            chain.probe_election(2)


# --- anchors, calldata, transactions and headers -----------------------------------------------------------------


def test_anchors(version: int) -> None:
    chain = Stage(version)
    anchor = call(ANCHORS, "anchor", word(1), word(2), 3, "sha256")
    views = [from_evm(ANCHORS, "anchorOf", word(number)) for number in (1, 2)]
    chain.play(anchor, anchor, *views)
    chain.play(anchor, call(ANCHORS, "anchor", word(2), word(2), 2**64 - 1, ""), anchor, *views)
    for key, id_ in ((GATEWAY, 1), (GATEWAY, 3), (RICH, 1)):
        names = ("a" * 64, "a" * 65, "é")
        chain.probe(*(call(ANCHORS, "anchor", word(id_), word(0), 0, name, key=key) for name in names))
    _, _, data = anchor
    chain.probe(*((key, ANCHORS, data[:68] + word(2**64) + data[100:]) for key in (GATEWAY, RICH)))


def test_malformed_calls_of_each_function(version: int) -> None:
    chain = Stage(version)
    create_election(chain, roll=True)
    for address, abi in ABIS.items():
        calls: list[Call] = [(RICH, address, b""), (RICH, address, b"\1\2\3\4")]
        for function in abi.functions.values():
            words = len(function.inputs)
            zeros = function.id + bytes(32 * words)
            calls += [(RICH, address, zeros), (RICH, READER, address.rjust(32, b"\0") + zeros)]
            if not function.view:
                head = function.id + word(1) * (words - 1) + word(32 * words)
                calls += [(GATEWAY, address, head + tail) for tail in (bytes(31), word(0), word(1), word(1) + b"a")]
                calls.append((GATEWAY, address, function.id))
        chain.probe(*calls)
    functions = ABIS[ELECTIONS].functions
    _, _, close = call(ELECTIONS, "close", 1)
    chain.probe(
        (GATEWAY, ELECTIONS, functions["cast"].id + b"".join(map(word, (1, 1, 1, 256, 160, 0)))),
        (GATEWAY, ELECTIONS, functions["changeRoll"].id + b"".join(map(word, (1, 2, 96, 0)))),
        *((GATEWAY, ELECTIONS, close.ljust(size, b"\0")) for size in around(CALLDATA_BYTES_MAX)),
    )
    gas = chain.build([chain.sign(GATEWAY, ELECTIONS, close)]).block.header.gas_used
    for limit in around(gas - 1):
        chain.offer(chain.sign(GATEWAY, ELECTIONS, close, gas_limit=limit))
    for data in (close, b""):
        chain.offer(chain.sign(GATEWAY, ELECTIONS, data, value=1))


def test_blocks_that_must_be_refused(version: int) -> None:
    closed = Stage(version, accounts=(RICH.address,))
    without_evm = Stage(version, gas_limit=100_000_000, evm=None, contents={})
    for chain in (closed, without_evm):
        chain.take([chain.sign(RICH, NOBODY)])
        usual: dict[str, Any] = {"chain_id": 7770, "nonce": 1, "to": NON_MEMBER.address, "gas_limit": 21_000}
        changes: list[dict[str, Any]] = [
            {"chain_id": 1},
            {"to": b"", "gas_limit": 60_000},
            {"max_priority_fee_per_gas": 1},
            *({"nonce": nonce} for nonce in (2**64 - 1, 2**64 - 2, 0, 2)),
            *({"gas_limit": gas} for gas in (20_999, *around(chain.genesis.gas_limit))),
            *({"value": wei, "max_fee_per_gas": 1} for wei in around(1000 * ETHER - 21_000)),
            {"max_priority_fee_per_gas": 2, "max_fee_per_gas": 2},
            {"to": RICH.address, "value": 1},
            {"access_list": [(NOBODY, [word(1)])], "gas_limit": 30_000},
        ]
        for change in changes:
            chain.offer(sign_transaction(RICH, **usual | change))
        chain.offer(chain.sign(NON_MEMBER, NOBODY))
        for gas in around(chain.genesis.gas_limit - 21_000):
            chain.offer(chain.sign(RICH, NOBODY), chain.sign(RICH, NOBODY, ahead=1, gas_limit=gas))
    _, _, costly = call(ELECTIONS, "create", 1, bytes(40_000))
    for gas in around(50_000_000 - 21_000, 50_000_000):  # it runs out of gas, and a block may use 50 million
        first = chain.sign(RICH, ELECTIONS, costly, gas_limit=gas)
        chain.offer(first)
        chain.offer(first, chain.sign(RICH, NOBODY, ahead=1))
    header = chain.build([]).block.header
    for field in fields(header):
        value = getattr(header, field.name)
        chain.offer(**{field.name: flipped(value, 0) if isinstance(value, bytes) else value + 1})
    chain.offer(timestamp=START - 1)
    chain.offer(gas_used=50_000_001)


def test_encodings_of_transactions(version: int) -> None:
    chain = Stage(version, block_bytes_max=BLOCK_BYTES_MAX_RANGE[0])

    def offer(raw: bytes) -> None:
        try:
            transaction = decode_transaction(raw)
        except InvalidTransaction:  # only its bytes reach the recording
            transaction = copy(chain.sign(RICH, NOBODY))
            transaction.raw = raw
        chain.offer(transaction)

    number = rlp.encode_int
    common: list[rlp.Item] = [b"", b"\1", number(30_000), NOBODY, b"\1", b"data"]  # from the nonce to the calldata
    typed: list[rlp.Item] = [number(7770), *common, [[NOBODY, [word(1)]]]]
    for prefix, items, suffix, lowest_v in (
        (b"", common, [number(7770), b"", b""], 2 * 7770 + 35),
        (b"\1", typed, [], 0),
    ):
        signature = RICH.sign(keccak256(prefix + rlp.encode([*items, *suffix])))
        whole = [*items, number(lowest_v + signature[64]), signature[:32], signature[32:64]]
        variants = [whole, whole[:-1], [*whole, b""]]
        variants += [[*items, number(v), *whole[-2:]] for v in (2, 27, 28, 34, 35)]
        wrong: list[rlp.Item] = [b"\0", [[]], b"\1" * 9, b"\xff" * 32, b"\1" * 33]
        variants += [[*whole[:at], value, *whole[at + 1 :]] for at in range(len(whole)) for value in wrong]
        for variant in variants:
            offer(prefix + rlp.encode(variant))
    for raw in (b"\3\xc0", b"\2", chain.sign(RICH, NOBODY).raw + b"\0"):
        offer(raw)
    overhead = len(chain.sign(RICH, NOBODY, bytes(100_000)).raw) - 100_000
    largest = chain.sign(RICH, NOBODY, bytes(TRANSACTION_BYTES_MAX - overhead))
    offer(largest.raw + b"\0")
    chain.offer(largest)
    chain.offer(largest, chain.sign(RICH, NOBODY, bytes(4096), ahead=1))


def test_limits_of_transactions_that_run_code(version: int) -> None:
    chain = Stage(version, evm=EvmSettings(deployers=(RICH.address,)))
    for gas in around(2**24, 21_000 + 40 * 100 - 1):  # EIP-7825 and EIP-7623
        chain.offer(chain.sign(RICH, READER, b"\1" * 100, gas_limit=gas))
    for key, size in itertools.product((RICH, GATEWAY), around(49_152)):  # EIP-3860
        chain.offer(chain.sign(key, b"", bytes(size), gas_limit=1_000_000))
    chain.play()
    values = ("0 BLOCKHASH", "1 BLOCKHASH", "2 BLOCKHASH", "NUMBER", "TIMESTAMP", "COINBASE", "GASLIMIT", "CHAINID")
    code = assemble(" ".join(f"{value} 0 0 LOG1" for value in values))
    chain.take([chain.sign(RICH, b"", code, gas_limit=1_000_000)])
    for gas in (26_000, 30_000, 40_000):  # too little for a view of a native contract, and enough
        chain.offer(chain.sign(*from_evm(VALIDATORS_CONTRACT, "chainId"), gas_limit=gas))


# --- gaps that planted changes have shown ------------------------------------------------------------------------


def test_the_largest_papers_of_secret_elections(version: int) -> None:
    chain = with_key(version)
    names = list(map(str, range(128)))
    ranked = question(*names[:RANKED_OPTIONS_MAX], type="rank", method="stv")
    papers = ((question("a"),) * 32, (question(*names, min=0, max=128),) * 2, (ranked,))
    for id_, questions in enumerate(papers, 1):
        chain.create(id_, questions=questions)
        chain.play(call(ELECTIONS, "castBatch", id_, ballot(1)))


def test_a_small_network_with_values_at_the_edges_of_their_encodings(version: int) -> None:
    chain = Stage(version, chain_id=46, validators=VALIDATORS[:1], names={VALIDATORS[0]: "n" * 64, RICH.address: "n"})
    chain.decide(ProposalKind.REMOVE_VALIDATOR, RICH.address, KEYS[:1])
    for wei in range(124, 132):  # with this chain id, `v` is 127 or 128
        items: list[rlp.Item] = [b"", b"", rlp.encode_int(21_000), NOBODY, rlp.encode_int(wei), b""]
        signature = RICH.sign(keccak256(rlp.encode([*items, bytes([46]), b"", b""])))
        numbers = (bytes([127 + signature[64]]), signature[:32].lstrip(b"\0"), signature[32:64].lstrip(b"\0"))
        chain.offer(decode_transaction(rlp.encode([*items, *numbers])))
    chain.play(*((RICH, NOBODY, bytes(size)) for size in range(258)))  # a position takes one, two or three bytes
    stores = " ".join(f"{1 << bits} {bits} SSTORE" for bits in (0, 7, *range(8, 256, 8)))
    chain.take([chain.sign(RICH, b"", assemble(stores), gas_limit=1_000_000)])


def test_offsets_and_lengths_that_no_encoder_writes(version: int) -> None:
    chain = with_key(version)
    chain.play(*(call(ELECTIONS, "create", id_, document(chain.domain, id_, roll=id_ == 2)) for id_ in (1, 2)))
    chain.create(3, questions=(question("a", "b", type="rank", method="stv"),))
    for sender, to, name, *arguments in (
        (GATEWAY, ANCHORS, "anchor", word(1), word(2), 3, "sha256"),
        (GATEWAY, ELECTIONS, "create", 4, document(chain.domain, 4)),
        (GATEWAY, ELECTIONS, "cast", 1, word(2), word(2), KIND_OPEN, one_of(2)),
        (GATEWAY, ELECTIONS, "castBatch", 1, ballot(1)),
        (GATEWAY, ELECTIONS, "changeRoll", 2, False, roll.pack_entries([(word(99), 1)])),
        (TRUSTED[0], ELECTIONS, "upload", 3, 1, 0, b"chunk"),
        (TRUSTED[0], ELECTIONS, "decrypt", 3, b"part"),
    ):
        data = ABIS[to].encode_call(name, *arguments)
        offset = 32 * len(arguments)  # of the last argument's length and bytes
        head = data[: 4 + offset - 32]
        tail = data[4 + offset :]
        variants = [head + word(other) + tail for other in (0, offset - 1, offset, offset + 1, 2**255 + offset)]
        variants.append(head + word(offset + 32) + word(0) + tail)  # valid in Solidity's ABI
        variants.append(head + word(offset) + word(len(tail) - 31) + tail[32:])  # one byte is missing
        chain.probe(*((sender, to, variant) for variant in variants))
