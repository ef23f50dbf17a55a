"""A trustee survives a failing disk, a bug in one election, and a dealer who cheats; and then finishes its work."""

import asyncio
import errno
from collections.abc import Sequence
from pathlib import Path
from typing import cast

import pytest

from chain.contracts import trustees
from chain.contracts.elections.storage import ABI
from chain.errors import InvalidTransaction
from chain.secret import ceremony
from chain.secret.group import Draw
from chain.transaction import decode_transaction
from node.storage.ledger import Ledger
from node.trustee.planner import RETRY_AFTER_S, Planner
from node.trustee.role import Trustee
from serving.process.tasks import cancel_and_wait, supervise
from tests.support.chain.memory_chain import KEYS, VALIDATORS
from tests.support.chain.trustees import Trustees
from tests.support.harness.failures import fail_once
from tests.support.node.mempools import pool
from tests.support.node.peers import until

ME = VALIDATORS[0]


@pytest.fixture
def network(tmp_path: Path) -> Trustees:
    return Trustees(tmp_path)


async def run_until_it_sends(network: Trustees, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the first trustee as a node does, but with quick retries. Put its first transaction into a block."""
    monkeypatch.setattr("node.trustee.role.RETRY_AFTER_S", 0.01)
    monkeypatch.setattr("node.trustee.planner.RETRY_AFTER_S", 0.01)
    monkeypatch.setattr(network.chain, "get", network.chain.database.get, raising=False)  # as a `Ledger` has it
    sent: list[bytes] = []

    async def submit(raws: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        sent.extend(raws)
        return [bytes(32)] * len(raws)

    trustee = Trustee(network.path(ME), KEYS[0], cast(Ledger, network.chain), pool(), submit, lambda: False)
    running = asyncio.create_task(supervise(trustee.run()))
    try:
        await until(lambda: sent or running.done())
        assert not running.done(), running.exception()
    finally:
        await cancel_and_wait(running)
    (receipt,) = network.chain.take([decode_transaction(sent[0])])
    assert receipt.succeeded


async def test_a_trustee_commits_only_to_secrets_that_it_could_store(
    network: Trustees, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    fail_once(monkeypatch, "node.trustee.role.write_trustee_secrets", OSError(errno.ENOSPC, "No space left on device"))
    await run_until_it_sends(network, monkeypatch)
    assert "the trustee failed, and will try again" in caplog.text
    network.work()
    assert trustees.key_in_force(network.chain.state()) == 1, "with other secrets, it would need a second ceremony"


async def test_a_job_that_fails_in_its_thread_is_run_again(
    network: Trustees, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    network.work()
    network.vote(7, [0, 1, 1])
    for address in VALIDATORS[1:]:  # they only decrypt, and leave the search for the counts to the first trustee
        duty = network.duty(address)
        assert duty is not None
        network.carry_out(address, duty)
    fail_once(monkeypatch, "node.trustee.search.counts_of", MemoryError())
    await run_until_it_sends(network, monkeypatch)
    assert "the trustee failed at election 7" in caplog.text
    assert network.counts(7) == (1, 2)


def test_a_bug_in_one_election_delays_only_that_election(network: Trustees, monkeypatch: pytest.MonkeyPatch) -> None:
    network.work()
    network.cast(7, [0, 1])
    network.vote(8, [0, 1])
    planner = Planner(ME, network.draw)

    def decrypted(now_s: float) -> list[str]:
        plan = planner.plan(network.chain.state(), network.chain.now, network.kept(ME), now_s=now_s)
        for duty in plan.duties:
            assert duty.data.startswith(ABI.functions["decrypt"].id)
            network.carry_out(ME, duty)
        return [duty.description.split()[-1] for duty in plan.duties]

    fail_once(monkeypatch, "node.trustee.planner.sums_duty", RuntimeError("a bug"))
    (first,) = decrypted(0)
    assert decrypted(RETRY_AFTER_S - 1) == []
    (second,) = decrypted(RETRY_AFTER_S)
    assert {first, second} == {"7", "8"}


@pytest.mark.parametrize("is_readable", [False, True], ids=["undecryptable", "of another polynomial"])
def test_a_bad_share_leads_to_a_complaint_about_its_dealer_and_to_a_new_key(
    network: Trustees, monkeypatch: pytest.MonkeyPatch, is_readable: bool
) -> None:
    """In the first ceremony, trustee 2 deals a bad share to trustee 3."""
    deal = ceremony.deal

    def cheat(secrets: ceremony.Secrets, certificates: Sequence[str], draw: Draw) -> ceremony.Dealing:
        honest = deal(secrets, certificates, draw)
        if secrets.number != 2 or trustees.newest(network.chain.state()) != 1:
            return honest
        other = deal(secrets._replace(polynomial=(1, 2)), certificates, draw)
        bad = other.shares[2] if is_readable else honest.shares[0]
        return honest._replace(shares=(*honest.shares[:2], bad))

    monkeypatch.setattr(ceremony, "deal", cheat)
    done = network.work()
    assert "asks for a new ceremony, since the share from trustee 2 does not match that trustee's points" in done
    state = network.chain.state()
    assert trustees.key_in_force(state) == 2
    key = trustees.read_ceremony(state, 2)
    assert key is not None
    made, received = trustees.complaints(state, key)
    assert (made, received) == ([0, 0, 1], [0, 1, 0])
    network.vote(7, [0, 1, 1])
    network.work(*VALIDATORS[1:])
    assert network.counts(7) == (1, 2)
