"""A gateway verifies packed secret ballots in batches, but accepts or rejects each ballot individually."""

import asyncio
import base64

import pytest

from chain.election import content
from chain.election.content import paper_of
from chain.election.definition import Definition
from chain.election.question import Option, Question
from chain.secret.ballot import InvalidBallot, derive_credential
from chain.secret.group import multiply_base
from chain.secret.packed import encrypt_and_pack
from gateway.elections import contents
from gateway.elections.contents import PackedChecks, signed_content
from gateway.elections.nullifier import ElectionKey
from gateway.messages.problems import Problem
from gateway.messages.requests import VoteRequest
from tests.support.chain.ballots import draws
from tests.support.gateway.network import until

QUESTION = Question("Which?", (Option("yes"), Option("no")))
PAPER = paper_of(Definition("P1ws6xpXWNbhWB", "Which?", (QUESTION,), kinds="secret"), bytes(32), multiply_base(7))


def encrypted(secret: int) -> bytes:
    assert PAPER.form is not None
    return encrypt_and_pack(PAPER.form, secret, b"\0\1", draws(5))


async def test_each_of_many_ballots_gets_its_own_verdict() -> None:
    packed = [encrypted(voter) for voter in range(1, 10)]
    packed[4] = packed[4][:-32] + packed[5][-32:]
    checks = PackedChecks()
    made = [checks.check(PAPER, ballot) for ballot in packed]
    verdicts = await asyncio.wait_for(asyncio.gather(*made, return_exceptions=True), 60)
    assert [place for place, one in enumerate(verdicts) if isinstance(one, InvalidBallot)] == [4]
    assert verdicts.count(None) == 8 < contents.AT_ONCE


async def test_ballots_gather_after_a_check_of_several(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes: list[int] = []
    monkeypatch.setattr(content, "check_all_packed", lambda _, ballots: sizes.append(len(ballots)) or ())  # type: ignore[func-returns-value]
    monkeypatch.setattr(contents, "GATHER_S", 3600)
    checks = PackedChecks()
    for _ in range(2):
        await checks.check(PAPER, b"")
    await asyncio.gather(*(checks.check(PAPER, b"") for _ in range(2)))
    later = asyncio.create_task(checks.check(PAPER, b""))
    await until(lambda: checks._checks._open, "the next ballot waits")
    assert sizes == [1, 1, 2]
    later.cancel()
    await checks._checks.stop()


async def test_ballot_checks_continue_after_one_raises_an_exception(monkeypatch: pytest.MonkeyPatch) -> None:
    checks, packed = PackedChecks(), encrypted(1)
    with monkeypatch.context() as patch:
        patch.setattr(content, "check_all_packed", None)
        with pytest.raises(TypeError):
            await asyncio.wait_for(checks.check(PAPER, packed), 60)
    await asyncio.wait_for(checks.check(PAPER, packed), 60)


async def test_only_a_voters_own_ballots_count_against_the_voters_rate_limit() -> None:
    """Credentials are public: ballots with a copied credential must not count against the real voter's limit."""
    key = ElectionKey(bytes(32), 1)
    packed = encrypted(derive_credential(PAPER.definition.uuid, key.voter_code("ada")))
    admitted: list[bytes] = []

    async def send(voter: str) -> None:
        vote = VoteRequest(voter, 1, None, base64.b64encode(packed).decode(), "id")
        await signed_content(key, PAPER, PackedChecks(), vote, lambda voter, _: admitted.append(voter))

    with pytest.raises(Problem, match="not this voter's"):
        await send("bob")
    assert admitted == []
    await send("ada")
    assert admitted == [packed[:32]]
