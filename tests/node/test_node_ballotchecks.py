"""A node checks each secret ballot once, in a thread. It refuses a transaction that contains any invalid ballot."""

import asyncio
from collections.abc import Sequence

import pytest

from chain.contracts import ballotproofs
from chain.errors import InvalidTransaction
from chain.secret.ballot import BallotForm, InvalidBallot
from chain.secret.packed import check_and_pack
from chain.transaction import Transaction, decode_transaction
from node import ballotchecks
from node.ballotchecks import BallotChecks
from tests.support.chain import ELECTIONS, GATEWAY, pack, word
from tests.support.secret_chain import BALLOTS, TRUSTED, SecretChain

VOTERS = 9


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ballotchecks, "BALLOTS_PER_JOB", 4)


@pytest.fixture(scope="module")
def chain() -> SecretChain:
    made = SecretChain()
    made.propose(TRUSTED[:2])
    made.make_key()
    made.create()
    return made


def batch(chain: SecretChain, *, false: int | None = None) -> Transaction:
    """A transaction that casts many ballots. If given, `false` is the index of a ballot to corrupt."""
    packed = [bytearray(check_and_pack(chain.election(), chain.ballot(1 + voter, [0]))) for voter in range(VOTERS)]
    if false is not None:
        packed[false][-1] ^= 1
    records = [(bytes(one[:32]), word(number), 2, bytes(one)) for number, one in enumerate(packed, 1)]
    data = BALLOTS.encode_call("castBatch", 1, pack(*records))
    return decode_transaction(chain.sign(GATEWAY, ELECTIONS, data, gas_limit=900_000_000).raw)


async def test_ballot_is_checked_once_for_all_callers(chain: SecretChain, monkeypatch: pytest.MonkeyPatch) -> None:
    checks, transaction = BallotChecks(chain.domain), batch(chain)
    checked: list[bytes] = []

    def count(election: BallotForm, ballots: Sequence[bytes]) -> dict[int, InvalidBallot]:
        checked.extend(packed for packed in ballots if packed in transaction.data)  # count only this test's ballots
        return {}

    monkeypatch.setattr(ballotproofs, "check_all_packed", count)
    _ = transaction.sender
    outcomes = await asyncio.gather(*(checks.check([transaction], chain.state()) for _ in range(3)))
    assert outcomes == [{}] * 3
    assert await checks.check([transaction], chain.state()) == {}
    (receipt,) = chain.take([transaction])
    assert receipt.succeeded
    assert len(checked) == len(set(checked)) == VOTERS


@pytest.mark.parametrize("false", [0, VOTERS - 1])
async def test_one_false_ballot_refuses_the_transaction(chain: SecretChain, false: int) -> None:
    transaction = batch(chain, false=false)
    _ = transaction.sender
    refusals = await BallotChecks(chain.domain).check([transaction], chain.state())
    assert isinstance(refusals[transaction.hash], InvalidTransaction)
    assert refusals[transaction.hash].reason == "invalid secret ballot"
    assert not transaction.checked_for
