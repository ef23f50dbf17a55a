"""The histories from which the fuzzer of the contracts branches off: the recorded cases, and full elections."""

from collections.abc import Callable
from copy import copy
from functools import cache, partial
from typing import NamedTuple

from chain import hexes
from chain.block import Block
from chain.contracts.elections import board, storage
from chain.election.content import KIND_SECRET
from chain.genesis import parse_genesis
from chain.rules import NEWEST
from chain.secret.board import upload_bytes
from chain.secret.group import multiply_base
from chain.secret.packed import encrypt_and_pack
from chain.state import StateValues
from tests.chain.recorded.cases import FILES, Document, block_of, read_cases
from tests.chain.recorded.scenarios import Stage, call, with_key
from tests.support.chain.elections import question
from tests.support.chain.memory_chain import ELECTIONS, Chain, pack, word
from tests.support.chain.secret_chain import TRUSTED

_QUESTIONS = (question("a", "b", type="rank", method="stv"),) * 32  # the most questions, so 312 voters fill an election
_MARKS = b"\1\2" * len(_QUESTIONS)


class Step(NamedTuple):
    """A block of a case. A side block was valid, but did not become the head."""

    block: Block
    override: tuple[bytes, ...] | None = None
    is_side: bool = False


class Case(NamedTuple):
    """A chain, which must not be changed, and the blocks that follow."""

    start: Chain
    steps: list[Step]


def fork(chain: Chain) -> Chain:
    """A copy of the chain that can go its own way."""
    other = copy(chain)
    other.database = dict(chain.database)
    other.blocks = list(chain.blocks)
    other.receipts = list(chain.receipts)
    other.known = StateValues({}, {})
    return other


def recorded_cases() -> dict[str, Callable[[], Case]]:
    """A function that loads each recorded case, by the case's name."""
    return {case["name"]: partial(_load, case) for path in FILES for case in read_cases(path)}


def _load(case: Document) -> Case:
    steps = []
    for entry in case["blocks"]:
        if "refused" not in entry:
            override = tuple(map(hexes.parse_data, entry["override"])) if "override" in entry else None
            steps.append(Step(block_of(entry), override, entry.get("sideBlock", False)))
    return Case(Chain(parse_genesis(case["genesis"])), steps)


@cache
def full_election(revote: bool) -> Case:
    """A shuffled election takes its last voter, refuses one more, and is counted with uploads of several chunks.

    This case is not recorded, since it has megabytes of ballots.
    """
    chain = with_key(NEWEST)
    chain.create(ballots_min=2, questions=_QUESTIONS, revote=revote)
    voters = chain.stored().voters_max
    assert voters is not None
    _fill(chain, voters - 1)
    start = fork(chain)
    for cast_at, voter in enumerate((voters, voters + 1, voters)):
        chain.play(chain.secret_ballots([voter], _MARKS, cast_at=cast_at))
    assert storage.read_turnout(chain.state(), chain.stored()).voters == voters
    chain.close()
    for index, chunk in enumerate(board.chunks_of(bytes(upload_bytes(_QUESTIONS, voters, threshold=2, step=3)))):
        chain.play(call(ELECTIONS, "upload", 1, 3, index, chunk, key=TRUSTED[0]))
    (upload,) = board.completed(chain.state(), chain.stored())
    assert upload.chunks > 1
    chain.play(*(call(ELECTIONS, "attest", 1, word(1), key=key) for key in TRUSTED))
    return Case(start, [Step(block) for block in chain.blocks[len(start.blocks) :]])


def _fill(chain: Stage, voters: int) -> None:
    """Cast copies of one ballot for so many voters. They are marked as checked, since true proofs take too long."""
    form = chain.election()
    answers = encrypt_and_pack(form, 1, _MARKS, chain.draw)[32:]
    keys = map(multiply_base, range(1, voters + 1))
    records = [pack((key, key, KIND_SECRET, key + answers)) for key in keys]
    for first in range(0, voters, 8):
        (transaction,) = chain.signed([call(ELECTIONS, "castBatch", 1, b"".join(records[first : first + 8]))])
        transaction.checked_for = form.fingerprint
        chain.keep(chain.build([transaction]))


FULL_ELECTIONS: dict[str, Callable[[], Case]] = {
    "full-election": partial(full_election, revote=False),
    "full-election-with-revote": partial(full_election, revote=True),
}
