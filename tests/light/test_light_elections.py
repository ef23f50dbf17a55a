"""Tests what a reader proves of an election with weights and second ballots: sums, roll, recount and receipts."""

import json
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

import pytest

from chain.contracts.addresses import ELECTIONS
from chain.election.content import KIND_OPEN
from chain.genesis import genesis_document
from chain.secret.trustees import InvalidDecryption
from light.checking.receipt import InvalidReceipt, parse, receipt_document, without_record
from light.checking.receipt_check import verify_receipt
from light.checking.records import create_call, election_call
from light.reading.definitions import ProvenElection
from light.reading.finding import Consistency
from light.reading.logs import Logs
from light.reading.reads import ChainReader
from light.reading.recount import Auditor
from light.reading.state import load_state
from psephos.cli import main
from serving.admission.fairness import Allowance
from tests.support.chain.elections import definition
from tests.support.chain.memory_chain import word
from tests.support.node.lone_node import GATEWAY_KEY, LoneNode
from tests.support.readers.held_meeting import KINDS, ROLL_WEIGHT, SUMS, Meeting, served
from tests.support.readers.receipt_world import encode

EACH_KIND = pytest.mark.parametrize("kind", KINDS)


async def read(chain: ChainReader, known: ProvenElection | None = None) -> ProvenElection:
    found = await chain.election(1, known)
    assert found is not None
    return found


@EACH_KIND
async def test_sums_roll_and_last_ballots_are_proven_and_recounted(kind: str) -> None:
    meeting = Meeting(node := LoneNode(), kind)
    log = meeting.hold()
    async with served(node) as source, source.newest() as chain:
        election = await read(chain)
        tally, sums = await chain.tally(election), SUMS._replace(marks=None) if kind == "secret" else SUMS
        assert (election.paper, tally.sums, tally.log_size, tally.roll.weight) == (meeting.paper, sums, 5, ROLL_WEIGHT)
        voters = await chain.voters(1, election.roll)
        assert dict(voters.listed()) == {meeting.key(n): weight for n, weight in {1: 3, 2: 5, 3: 7, 5: 5}.items()}
        assert [voters.is_revoked(meeting.key(number)) for number in (3, 4, 6)] == [False, True, False]
        current = await chain.find_current_ballot(election, meeting.key(1), Consistency.BEST_EFFORT)
        assert current is not None
        assert (current.index, current.record) == (3, log[3])  # the second of two in one transaction
        assert await chain.find_current_ballot(election, meeting.key(3), Consistency.BEST_EFFORT) is None
        found = [await chain.find_ballot(1, ballot.record_id, Consistency.BEST_EFFORT) for ballot in log]
        assert [one and one.index for one in found] == [0, 1, 2, 3, 4]
        counting = [
            await chain.find_current_ballot(election, ballot.nullifier, Consistency.BEST_EFFORT) for ballot in log
        ]
        assert [one and one.index for one in counting] == [3, 1, 3, 3, 4]

        auditor = Auditor(source.pool, source.follower, chain, Allowance(1 << 20))
        lies = {
            None: tally,
            "tally": replace(tally, sums=sums._replace(weight=14)),
            "roll": replace(tally, roll=tally.roll._replace(hash=bytes(32))),
        }
        for name, told in lies.items():
            await (audit := auditor.start(election, told)).done.wait()
            assert (audit.status, audit.error) == ("complete", name and f"failed checks: {name}")
            assert (audit.sums, audit.ballots, audit.result) == (sums, 5, tally.result(election.definition))


async def test_a_secret_election_is_followed_from_no_key_to_its_checked_count(tmp_path: Path) -> None:
    meeting = Meeting(node := LoneNode(), "secret")
    async with served(node) as source, source.newest() as chain:
        election = await read(chain)
        assert election.awaits_key
        meeting.hold()
        assert await source.follower.wait_for(node.chain.head.number, 30)
        election = await read(chain, election)
        assert (election.paper, election.trustees) == (meeting.paper, (3, 2, 0))
        before = await chain.voters(1, election.roll)
        meeting.count(counts := meeting.decrypt())
        assert await source.follower.wait_for(node.chain.head.number, 30)
        tally = await chain.tally(election)  # `election` was read before the count
        assert tally.sums.marks == counts
        await chain.check_count(election, counts)
        with pytest.raises(InvalidDecryption):
            await chain.check_count(election, (*counts[:-1], 6))
        election = await read(chain, election)
        assert (election.is_counted, election.is_frozen, election.trustees.done) == (True, True, 2)
        assert await chain.voters(1, election.roll) is before
        assert (len(before), before.hash, before.weight_of(meeting.key(7))) == (8, election.roll.hash, 1)

    arguments = tmp_path / "verified.json", node.chain.domain, node.chain.genesis
    state = load_state(*arguments)
    state.keep(election)
    await state.save_tally(1, tally)
    state = load_state(*arguments)
    assert (dict(state.elections), dict(state.tallies)) == ({1: election}, {1: tally})
    state.keep(replace(election, roll=election.roll._replace(changes=9)))
    await state.save_tally(1, replace(tally, block_number=tally.block_number + 1))
    saved = arguments[0].read_bytes()
    assert saved.count(b"Board") == 1  # a definition is written once
    arguments[0].write_bytes(saved.replace(b"Ada", b"Eve"))
    assert (load_state(*arguments).elections.find(1), list(load_state(*arguments).tallies)) == (None, [1])


@pytest.mark.slow
@EACH_KIND
async def test_a_receipt_is_bound_to_its_tracker(kind: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    meeting = Meeting(node := LoneNode(), kind)
    ann, bob, *_ = meeting.hold()
    async with served(node) as source, source.newest() as chain:
        found = await chain.find_ballot(1, bob.record_id, Consistency.BEST_EFFORT)
        assert found is not None
        receipt = await Logs(source.pool, source.follower, chain, source.domain).receipt(found)
    anns, bobs = (ballot.tracker(meeting.paper.form) for ballot in (ann, bob))
    document = receipt_document(receipt)
    shown = document["record"]
    assert (shown["kind"], shown["tracker"], shown["castAt"]) == (kind, bobs, bob.cast_at)
    assert shown["answers"] == (None if kind == "secret" else [[0, 1], []])
    assert parse(encode(document)) == receipt
    (tmp_path / "genesis.json").write_text(json.dumps(genesis_document(node.chain.genesis)))

    def verify(checked: dict[str, object], tracker: str) -> tuple[int, str]:
        (tmp_path / "receipt.json").write_bytes(encode(checked))
        options = "--genesis", str(tmp_path / "genesis.json"), "--tracker", tracker
        return main(["verify", str(tmp_path / "receipt.json"), *options]), capsys.readouterr().out

    code, said = verify(document, bobs)
    assert (code, bobs in said, "cannot show that no later ballot replaced" in said) == (0, True, True)
    assert "dated it 2023-11-14 22:13:20 UTC" in said
    assert ("'Board': 'Ada', 'Bo'" in said) == (kind != "secret")
    for checked, tracker, words in (
        (document, anns, "the receipt of another ballot"),
        (document | {"record": shown | {"tracker": anns}}, anns, "'record.tracker' does not match"),
        (receipt_document(without_record(receipt)), bobs, "has no ballot"),
    ):
        code, said = verify(checked, tracker)
        assert (code, words in said, "is valid" in said) == (1, True, False)
    assert receipt.election is not None
    renamed = replace(receipt.election, document=receipt.election.document.replace(b"Ada", b"Eve"))
    with pytest.raises(InvalidReceipt, match="the definition does not match"):
        verify_receipt(replace(receipt, election=renamed), node.chain.domain)


async def test_a_single_cast_has_the_time_of_its_block() -> None:
    node = LoneNode()
    for call in (
        create_call(1, definition(node.chain.domain, 1)),
        election_call("cast", 1, word(1), sha256(b"id").digest(), KIND_OPEN, b"\0\1\0"),
    ):
        assert node.include(node.sign(GATEWAY_KEY, ELECTIONS, call.data)).receipts[0].succeeded
    async with served(node) as source, source.newest() as chain:
        election = await chain.election(1)
        assert election is not None
        found = await chain.find_current_ballot(election, word(1), Consistency.BEST_EFFORT)
        assert found is not None
        receipt = await Logs(source.pool, source.follower, chain, source.domain).receipt(found)
    assert receipt_document(receipt)["record"]["castAt"] == 1000 * node.chain.head.timestamp
