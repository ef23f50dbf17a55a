"""Tests trustees that follow their `Planner`: making keys, counting ballots, losing secrets, and erasing them."""

import asyncio
import json
from collections.abc import Sequence
from copy import deepcopy
from pathlib import Path
from typing import Any, cast

import pytest

from chain.contracts import trustees
from chain.contracts.elections.storage import ABI
from chain.contracts.trustees import Phase
from chain.errors import InvalidTransaction
from chain.receipt import TransactionReceipt
from chain.state import State
from chain.transaction import decode_transaction
from node.storage.ledger import Ledger
from node.trustee.concerns import HELD_BY_FORK, NO_SECRETS, describe_missing, describe_refusal
from node.trustee.duties import TrusteeSecrets
from node.trustee.planner import RETRY_AFTER_S, Plan, Planner, elections_in, has_only_records
from node.trustee.role import LANE_SIZES, AbsentTrustee, Trustee
from node.trustee.secretsfile import read_trustee_secrets, write_trustee_secrets
from serving.disk.keyfiles import SecretError
from serving.monitoring.conditions import Condition
from tests.support.chain.memory_chain import (
    ELECTIONS,
    GATEWAY,
    KEYS,
    TRUSTEES,
    VALIDATORS,
    create_election,
)
from tests.support.chain.trustees import RANK, TRUSTED, Trustees, plan_now
from tests.support.node.mempools import pool


@pytest.fixture
def network(tmp_path: Path) -> Trustees:
    return Trustees(tmp_path)


def test_trustees_make_a_key_and_count_with_one_trustee_missing(network: Trustees) -> None:
    network.work()
    assert trustees.key_in_force(network.chain.state()) == 1
    assert all(not network.kept(each).secrets and list(network.kept(each).shares) == [1] for each in VALIDATORS)
    network.vote(7, [0, 1, 1])
    assert network.counts(7) is None
    network.work(*VALIDATORS[1:])
    assert network.counts(7) == (1, 2)
    assert network.work() == []


@pytest.mark.slow
def test_trustees_find_counts_of_millions_where_voters_have_weights(network: Trustees) -> None:
    network.work()
    network.vote(7, [0, 1, 1, 0], weights=[1, 45_000_000, 999_999, 1])
    assert network.work(*VALIDATORS[1:])[-1] == "publishes the counts of election 7"
    assert network.counts(7) == (2, 45_999_999)


def test_a_small_count_does_not_wait_for_the_search_in_huge_weights(network: Trustees) -> None:
    network.work()
    network.vote(1, [0, 1], weights=[2 * 10**9] * 2)
    network.vote(2, [0, 1])
    chain = network.chain
    for address in VALIDATORS[:2]:
        for duty in (
            Planner(address, network.draw).plan(chain.state(), chain.now, network.kept(address), now_s=0).duties
        ):
            chain.take([chain.sign(TRUSTED[address], duty.to, duty.data, gas_limit=10**8)])
    planner, kept = Planner(VALIDATORS[0], network.draw), network.kept(VALIDATORS[0])
    small, huge = sorted(planner.plan(chain.state(), chain.now, kept, now_s=0).jobs)
    assert small.size < LANE_SIZES[0] < LANE_SIZES[-1] < huge.size
    small.work(chain.state())
    plan = planner.plan(chain.state(), chain.now, kept, now_s=0, changed=[huge.id], ended=[small.id])
    assert ([duty.description for duty in plan.duties], plan.jobs) == (["publishes the counts of election 2"], [])


def test_ballots_min_counts_voters_and_not_their_weight(network: Trustees) -> None:
    network.work()
    network.vote(7, [0], weights=[100])
    assert network.work() == []


def test_counting_needs_enough_trustees_and_enough_ballots(network: Trustees) -> None:
    network.work()
    network.vote(7, [0, 1, 1])
    assert network.work(VALIDATORS[0]) == ["sends a partial decryption for election 7"]
    network.vote(8, [0])
    assert network.work(VALIDATORS[0]) == []
    assert network.counts(7) is network.counts(8) is None


def test_a_ceremony_waits_and_starts_anew_when_secrets_are_lost(network: Trustees) -> None:
    network.work(*VALIDATORS[:2])
    found = trustees.read_ceremony(network.chain.state(), 1)
    assert found is not None
    assert found.awaited == VALIDATORS[2:]
    network.path(VALIDATORS[0]).unlink()
    done = network.work()
    assert any("its secrets are lost" in words for words in done)
    assert trustees.key_in_force(network.chain.state()) == 2


def test_ceremony_restarts_when_secrets_do_not_match_the_commitment(network: Trustees) -> None:
    """The trustee loses its secrets after sending its commitment, so its new secrets do not match the commitment."""
    sent = network.duty(VALIDATORS[0])
    made = network.duty(VALIDATORS[0])
    assert sent is not None
    assert made is not None
    network.chain.take([network.chain.sign(KEYS[0], sent.to, sent.data, gas_limit=10**8)])
    write_trustee_secrets(network.path(VALIDATORS[0]), made.kept)
    assert any("its secrets are lost" in words for words in network.work())
    assert trustees.key_in_force(network.chain.state()) == 2


def test_a_trustee_that_loses_its_secrets_again_and_again_gives_up(network: Trustees) -> None:
    for _ in range(trustees.COMPLAINTS_MAX + 1):
        network.work(*VALIDATORS[:2])
        network.path(VALIDATORS[0]).unlink()
        network.duty(VALIDATORS[2])
        done = network.work(VALIDATORS[2], VALIDATORS[1])
    assert not any("asks for a new ceremony" in words for words in done)
    assert network.duty(VALIDATORS[0]) is None
    assert trustees.key_in_force(network.chain.state()) == 0


def test_a_replaced_key_is_erased_once_its_elections_are_counted(network: Trustees) -> None:
    network.work()
    network.vote(7, [0, 1])
    for key in KEYS[:2]:
        network.chain.send(key, TRUSTEES, "propose", list(VALIDATORS), 2)
    assert list(network.kept(VALIDATORS[0]).shares) == [1]
    network.work()
    assert network.counts(7) == (1, 1)
    assert all(list(network.kept(each).shares) == [2] for each in VALIDATORS)
    ceremony = trustees.read_ceremony(network.chain.state(), 2)
    assert ceremony is not None
    assert ceremony.phase is Phase.CONFIRMED


def test_restored_share_is_not_erased_while_the_node_catches_up(network: Trustees) -> None:
    network.work()
    for key in KEYS[:2]:
        network.chain.send(key, TRUSTEES, "propose", list(VALIDATORS), 2)
    network.work()
    network.vote(7, [0, 1])
    restored = VALIDATORS[0]
    share = network.kept(restored).shares[2]
    write_trustee_secrets(network.path(restored), TrusteeSecrets(shares={2: share}))
    for height in range(len(network.chain.blocks)):
        while (duty := network.duty(restored, height)) is not None:
            write_trustee_secrets(network.path(restored), duty.kept)
            if duty.to:
                break  # do not send it: the chain would refuse a transaction built on an old state
        assert network.kept(restored).shares[2] == share
    network.work(*VALIDATORS[:2])
    assert network.counts(7) == (1, 1)


@pytest.mark.parametrize("rules", [2, 3])
def test_sum_is_decrypted_only_after_a_block_shows_that_the_election_ended(tmp_path: Path, rules: int) -> None:
    """Under version 2, no event says that the time is over. Under version 3, the last step of the grace does."""
    network = Trustees(tmp_path, rules)
    network.work()
    network.cast(7, [0, 1], grace=5)
    chain, planner, kept = network.chain, Planner(VALIDATORS[0], network.draw), network.kept(VALIDATORS[0])

    def duties_after(seconds: int, receipts: Sequence[TransactionReceipt] = ()) -> list[bytes]:
        chain.now += seconds
        chain.take()
        plan = planner.plan(chain.state(), chain.head.timestamp, kept, now_s=1e9, changed=elections_in(receipts))
        return [duty.data[:4] for duty in plan.duties]

    assert duties_after(0) == []
    assert duties_after(15, [chain.send(GATEWAY, ELECTIONS, "extend", 7, chain.now + 20)]) == []
    assert duties_after(9) == []
    receipts: list[TransactionReceipt] = []
    for _ in range(4 if rules == 3 else 0):
        assert duties_after(2, receipts) == []
        receipts = [chain.send(GATEWAY, ELECTIONS, "countDown", 7)]
    assert duties_after(1, receipts) == [ABI.functions["decrypt"].id]


def concerns(network: Trustees, planner: Planner, kept: TrusteeSecrets) -> tuple[Condition, ...]:
    plan = planner.plan(network.chain.state(), network.chain.now, kept, now_s=0, changed=[7])
    assert not any(duty.to for duty in plan.duties)
    return planner.conditions


def test_after_a_rollback_the_same_sum_is_decrypted_again_and_no_other(
    network: Trustees, caplog: pytest.LogCaptureFixture
) -> None:
    network.work()
    before = deepcopy(network.chain)
    network.vote(7, [0, 1, 1])
    for chain in (deepcopy(network.chain), network.chain):
        network.chain = chain
        network.work(*VALIDATORS[:2])
        assert network.counts(7) == (1, 2)
    network.chain = before
    network.vote(7, [0, 1])
    network.vote(8, [0, 1])
    network.work()
    assert (network.counts(7), network.counts(8)) == (None, (1, 1))
    caplog.clear()
    planner = Planner(VALIDATORS[0], network.draw)
    for _ in range(2):
        assert concerns(network, planner, network.kept(VALIDATORS[0])) == (describe_refusal(7),)
    assert caplog.messages == [describe_refusal(7).message]


@pytest.mark.slow
@pytest.mark.parametrize("shares", [{}, {1: 12345}], ids=["none", "a wrong one"])
def test_a_missing_share_is_a_concern_for_as_long_as_it_is_needed(network: Trustees, shares: dict[int, int]) -> None:
    network.work()
    address, planner = VALIDATORS[0], Planner(VALIDATORS[0], network.draw)
    assert concerns(network, Planner(address, network.draw), network.kept(address)) == ()
    assert concerns(network, Planner(GATEWAY.address, network.draw), TrusteeSecrets()) == ()
    write_trustee_secrets(network.path(address), TrusteeSecrets(shares=shares))
    assert concerns(network, planner, network.kept(address)) == (describe_missing(1),)
    network.cast(7, [0, 1])
    for key in KEYS[:2]:
        network.chain.send(key, TRUSTEES, "propose", list(VALIDATORS), 2)
    network.work()
    network.chain.now += 16
    network.chain.take()
    assert concerns(network, planner, network.kept(address)) == (describe_missing(1),)
    network.work()
    assert concerns(network, planner, network.kept(address)) == ()


def test_a_trustee_whose_configuration_names_no_secrets_says_so_too(network: Trustees) -> None:
    absent = [AbsentTrustee(address, cast(Ledger, network.chain)) for address in (VALIDATORS[0], GATEWAY.address)]
    assert [one.conditions for one in absent] == [(NO_SECRETS,), ()], "the first ceremony would wait for it for ever"
    network.work()
    for one in absent:
        one.head_advanced(network.chain.receipts[-1])
    assert [one.conditions for one in absent] == [(NO_SECRETS,), ()]


class CountingReader:
    """A database that counts how often it is read."""

    def __init__(self, database: dict[bytes, bytes]) -> None:
        self._database, self.reads = database, 0

    def get(self, key: bytes) -> bytes | None:
        self.reads += 1
        return self._database.get(key)


@pytest.mark.slow
def test_neither_a_start_nor_a_block_walks_the_elections(network: Trustees) -> None:
    network.work()
    chain, kept = network.chain, network.kept(VALIDATORS[0])

    def reads(planner: Planner) -> int:
        reader = CountingReader(chain.database)
        assert not planner.plan(State(reader, chain.head.state_root), chain.head.timestamp, kept, now_s=0).duties
        assert planner.deadline_s is None
        return reader.reads

    at_first = reads(Planner(VALIDATORS[0], network.draw))
    for id_ in range(20):  # counted, or ended with too few voters
        network.vote(id_, [0, 1][: 1 + id_ % 2])
    network.work()
    assert reads(planner := Planner(VALIDATORS[0], network.draw)) <= at_first + 5
    for id_ in range(20, 40):
        network.cast(id_, [0, 1])
    assert reads(planner := Planner(VALIDATORS[0], network.draw)) > 20
    assert reads(planner) <= at_first


@pytest.mark.slow
def test_elections_that_end_together_share_blocks_of_bounded_work(network: Trustees) -> None:
    network.work()
    for id_ in range(30):
        network.cast(id_, [0, 1])
    network.vote(30, [1, 1])
    planner, kept = Planner(VALIDATORS[0], network.draw), network.kept(VALIDATORS[0])
    plans = [planner.plan(network.chain.state(), network.chain.now, kept, now_s=0).duties for _ in range(3)]
    assert [len(duties) for duties in plans] == [27, 4, 0]
    assert len(planner.plan(network.chain.state(), network.chain.now, kept, now_s=RETRY_AFTER_S).duties) == 27


def test_a_replaced_key_is_kept_until_the_last_of_its_elections_has_ended(network: Trustees) -> None:
    network.work()
    chain = network.chain
    for id_, open_s in ((1, 100), (2, 300), (3, 200), (4, 1)):
        assert create_election(
            chain, id_, kinds="secret", ballots_min=2, closes_at=chain.now + open_s, grace=0
        ).succeeded
    for key in KEYS[:2]:
        chain.send(key, TRUSTEES, "propose", list(VALIDATORS), 2)
    network.work()
    assert create_election(chain, 5, kinds="secret", ballots_min=2, closes_at=chain.now + 999).succeeded
    planner, kept, held = Planner(VALIDATORS[0], network.draw), network.kept(VALIDATORS[0]), []
    for seconds in (50, 200, 49, 1):
        chain.now += seconds
        held.append(sorted(planner.plan(chain.state(), chain.now, kept, now_s=0).kept.shares))
    assert held == [[1, 2], [1, 2], [1, 2], [2]]


def test_a_trustee_sleeps_only_through_blocks_that_make_no_duty_due(network: Trustees) -> None:
    """In a whole election with its key, only the block of ballots is passed over."""
    network.work()
    network.vote(7, [0, 1, 1])
    network.work()
    cast_batch = ABI.encode_call("castBatch", 7, b"")[:4]
    blocks = list(zip(network.chain.blocks, network.chain.receipts, strict=True))
    has_ballots = [any(one.data.startswith(cast_batch) for one in block.transactions) for block, _ in blocks]
    assert has_ballots.count(True) == 1
    assert [has_only_records(receipts) for _, receipts in blocks] == has_ballots


async def test_trustee_stops_even_if_a_block_arrives_at_the_same_time(network: Trustees) -> None:
    network.work()
    network.vote(7, [0, 1])  # after a duty, the trustee waits with a timeout
    sent = asyncio.Event()

    async def submit(_raws: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        sent.set()
        return [bytes(32)]

    trustee = Trustee(network.path(VALIDATORS[0]), KEYS[0], cast(Ledger, network.chain), pool(), submit, lambda: False)
    work = asyncio.create_task(trustee.run())
    await asyncio.wait_for(sent.wait(), 20)
    trustee.head_advanced(())
    work.cancel()
    await asyncio.wait([work], timeout=5)
    assert work.cancelled()


@pytest.mark.parametrize("questions", [{}, {"questions": (RANK,)}], ids=["summed", "shuffled"])
def test_a_count_that_was_held_goes_on(network: Trustees, questions: dict[str, Any]) -> None:
    network.work()
    network.vote(7, [0, 1], **questions)
    chain = network.chain
    kept = network.kept(VALIDATORS[0])
    planner = Planner(VALIDATORS[0], network.draw)
    for now_s in (0, 1_000):
        assert planner.plan(chain.state(), chain.now, kept, now_s=now_s, may_count=False) == Plan(kept)
    duties = [plan_now(planner, chain.state(), chain.now, kept, now_s=now_s).duties for now_s in (2_000, 3_000)]
    assert any(duties)


@pytest.mark.parametrize("fork_at", ["the start", "the saving of the plan"])
async def test_an_open_fork_holds_decryptions_but_no_ceremony(network: Trustees, fork_at: str) -> None:
    network.work()
    network.vote(7, [0, 1])
    address = VALIDATORS[0]
    receivers: list[bytes] = []

    async def submit(raws: Sequence[bytes]) -> list[bytes | InvalidTransaction]:
        receivers.extend(decode_transaction(raw).to for raw in raws)
        return [bytes(32)] * len(raws)

    def has_fork() -> bool:
        return fork_at == "the start" or bool(network.kept(address).lists)

    ledger = cast(Ledger, network.chain)
    trustee = Trustee(network.path(address), KEYS[0], ledger, pool(), submit, lambda: False, has_fork=has_fork)
    await trustee._work()
    assert (receivers, trustee.conditions) == ([], (HELD_BY_FORK,))
    # A noted hash would keep the trustee from decrypting the side that wins.
    assert bool(network.kept(address).lists) == (fork_at != "the start")

    for key in KEYS[:2]:
        network.chain.send(key, TRUSTEES, "propose", list(VALIDATORS), 2)
    await trustee._work()
    assert receivers == [network.chain.blocks[-1].transactions[0].to]


def test_a_hash_from_the_other_side_of_a_fork_keeps_the_trustees_from_decrypting(network: Trustees) -> None:
    """This is the remedy of docs/guides/forks.md."""
    network.work()
    network.vote(7, [0, 1])
    network.vote(8, [0, 1])
    for address in VALIDATORS:
        document = json.loads(network.path(address).read_text())
        network.path(address).write_text(json.dumps(document | {"lists": {"1": {"7": "5f" * 32}}}))
    network.work()
    assert (network.counts(7), network.counts(8)) == (None, (1, 1))


def test_the_file_holds_the_hashes_of_many_elections(tmp_path: Path) -> None:
    kept = TrusteeSecrets(shares={1: 12345}, lists={1: dict.fromkeys(range(5_000), bytes(32))})
    write_trustee_secrets(tmp_path / "trustee.json", kept)
    assert read_trustee_secrets(tmp_path / "trustee.json") == kept


def test_a_damaged_file_is_named_and_not_quoted(tmp_path: Path) -> None:
    path = tmp_path / "trustee.json"
    write_trustee_secrets(path, TrusteeSecrets(shares={1: 12345}))
    assert path.stat().st_mode & 0o777 == 0o600
    path.write_text(path.read_text().replace("0x3039", "0x3039zz"))
    with pytest.raises(SecretError) as raised:
        read_trustee_secrets(path)
    assert str(path) in str(raised.value)
    assert "3039" not in str(raised.value)
