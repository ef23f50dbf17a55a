"""`psephos election verify` on the records and archives of secret elections that rank and score."""

import json
from pathlib import Path

import pytest

from chain.secret.archive import Event, owned_event, write_archive
from node.storage.pruning import prune
from tests.support.chain.belenios import ask_belenios, events_of
from tests.support.chain.boards import ORDER, SCORES, Ranking
from tests.support.chain.meeting import MOTION, Meeting, entries_of, verify, with_entry
from tests.support.chain.ranked import SCHULZE

_records: list[bytes] = []


@pytest.fixture
async def record() -> bytes:
    """The record of an election that is counted despite a dishonest trustee. It is made once."""
    if not _records:
        ranking = Ranking().shuffle_and_decrypt()
        ranking.attest()
        _records.append(await ranking.record())
    return _records[0]


def archive_in(record: bytes) -> bytes:
    return next(content for name, content in entries_of(record).items() if name.endswith(".bel"))


def rewritten(events: list[Event]) -> bytes:
    return b"".join(write_archive(1, events))


@pytest.mark.slow
async def test_the_record_proves_the_count_and_no_stage_before_it(tmp_path: Path) -> None:
    ranking = Ranking()
    for advance in (ranking.shuffle_and_decrypt, ranking.attest):
        early = verify(tmp_path, await ranking.record())
        assert (early["exit"], early["fault"], early["questions"][0]["winners"]) == (3, None, [])
        assert "not decrypted the ballots" in early["not_shown"][0]
        advance()
    ranking.node.chain.oldest_state = prune(ranking.node.database, ranking.node.chain, 1)
    options = *ranking.genesis_option(tmp_path), "--tracker", ranking.tracker(ranking.last)
    verdict = verify(tmp_path, await ranking.record(), *options)
    assert (verdict["exit"], verdict["fault"], verdict["ballots"], verdict["total"]) == (0, None, 6, 5)
    chair, motion, council = verdict["questions"]
    assert (chair["order"], chair["blank_count"], chair["invalid_count"]) == (ORDER, 1, 0)
    assert ([one["count"] for one in motion["results"]], motion["passed"]) == ([3, 1], True)
    assert (council["scores"], council["winners"]) == (SCORES, ["Ada"])


async def test_an_election_without_a_key_or_without_ballots_is_unproven_and_not_false(tmp_path: Path) -> None:
    meeting = Meeting().create(questions=(SCHULZE, MOTION), keyed=False)
    assert verify(tmp_path, await meeting.record())["exit"] == 3
    meeting.make_key()
    meeting.close()
    record = await meeting.record()
    assert "never decrypted" in verify(tmp_path, record)["not_shown"][0]
    assert verify(tmp_path, archive_in(record))["exit"] == 3


@pytest.mark.slow
def test_the_archive_has_only_the_uploads_that_count(record: bytes, tmp_path: Path) -> None:
    owned = [
        (one.kind, json.loads(one.texts[1])["owner"]) for one in events_of(archive_in(record))[9:] if one.texts[1:]
    ]
    assert owned == [("Shuffle", 3), ("Shuffle", 1), ("PartialDecryption", 3), ("PartialDecryption", 1)]
    bare = verify(tmp_path, archive_in(record))
    assert (bare["exit"], bare["rows"][0]) == (3, [[0, 0, 0], [0, 1, 1], [1, 0, 2], [2, 1, 0], [2, 1, 0]])


@pytest.mark.slow
def test_belenios_tool_accepts_the_archive(record: bytes) -> None:
    said = ask_belenios(archive_in(record))
    assert "all checks passed" in said
    assert "no result" not in said


@pytest.mark.slow
def test_a_change_of_the_board_or_of_its_order_is_false(record: bytes, tmp_path: Path) -> None:
    listed, uploads = entries_of(record)["board"], entries_of(record)["uploads"]
    boards = [b"", listed[:-38], listed + b"\0", listed[38:76] + listed[:38] + listed[76:]]
    places = [*range(0, len(uploads), len(uploads) // 12), len(uploads) - 1]
    contents = [uploads[:at] + bytes((uploads[at] ^ 1,)) + uploads[at + 1 :] for at in places]
    for name, changes in (("board", boards), ("uploads", [*contents, uploads[:-1], uploads + b"\0"])):
        for changed in changes:
            verdict = verify(tmp_path, with_entry(record, name, changed))
            assert (verdict["exit"], "upload" in verdict["fault"]) == (1, True)


@pytest.mark.slow
def test_an_archive_needs_enough_shufflers_and_its_own_result(record: bytes, tmp_path: Path) -> None:
    events = events_of(archive_in(record))
    before, (first, second, end), result = events[:9], events[9:12], json.loads(events[-1].texts[0])
    result["result"][0][0][0] += 1
    lies = {
        "1 trustees have shuffled": [*before, first, end],
        "1 trustees have shuffled the": [*before, first, owned_event("Shuffle", 3, second.texts[0]), end],
        "0 trustees have shuffled": [*before, end],
        "trustee 4, who is unknown": [*before, owned_event("Shuffle", 4, first.texts[0])],
        "trustee 1: the proof of the shuffle": [*before, second],
        "canonical form": [*before, owned_event("Shuffle", 3, first.texts[0] + " ")],
        "out of order": [*before, first, second, *events[12:]],
        "does not match the decrypted": [*events[:-1], Event("Result", (json.dumps(result, separators=(",", ":")),))],
    }
    for words, lie in lies.items():
        verdict = verify(tmp_path, rewritten(lie))
        assert (verdict["exit"], words in verdict["fault"]) == (1, True), verdict["fault"]
    assert verify(tmp_path, rewritten([*before, first]))["exit"] == 3
