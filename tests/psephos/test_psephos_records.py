"""`psephos election verify` and `encrypt` on records, of every kind of election and at every stage."""

import base64
import io
import re
import tarfile
import time
from pathlib import Path
from typing import Any

import pytest

from chain.contracts.elections.records import Outcome, Record
from chain.contracts.layout import StorageReader
from chain.election.content import KIND_SEALED, kinds_taken
from chain.election.question import Option, Question
from chain.errors import CommandError
from chain.rules import NEWEST
from chain.secret.archive import BLOCK_BYTES, InvalidArchive, read_entry
from chain.secret.codes import write_code
from light.checking.record_check import check_record
from node.storage.pruning import prune
from psephos.commands.election import encrypt as encryption
from psephos.commands.election import verify as verification
from tests.support.chain.belenios import ask_belenios
from tests.support.chain.meeting import BLANK, NO, YES, Meeting, counts_in, entries_of, run_helper, verify
from tests.support.chain.next_rules import knowing_rules
from tests.support.cluster.organiser import in_process
from tests.support.node.lone_node import LoneNode

WEIGHTS = (1 << 30, 20, 3, 4, 5, 600, 7)
KINDS: dict[str, dict[str, Any]] = {
    "open": {"kinds": "open"},
    "open, weights, again": {"kinds": "open", "weights": WEIGHTS, "credentials": "derived", "revote": True},
    "open, codes, again": {"kinds": "open", "weights": WEIGHTS, "revote": True},
    "secret": {},
    "secret, again": {"revote": True},
    "secret, codes": {"weights": (1,) * 7},
    "secret, codes, weights, again": {"weights": WEIGHTS, "revote": True},
}


def hold(rules: int = NEWEST, **fields: Any) -> tuple[Meeting, list[Record]]:
    """Five vote, one of them twice if that is allowed. Of a roll, one voter is revoked and one stays away."""
    meeting = Meeting(LoneNode(rules=rules)).create(**fields)
    ballots = meeting.vote(YES, NO if fields.get("revote") else YES, NO, BLANK, YES)
    if fields.get("revote"):
        ballots.append(meeting.ballot(1, YES))
        assert meeting.cast(ballots[-1]) == [Outcome.ACCEPTED]
    if fields.get("weights"):
        assert meeting.change_roll([(5, 0)]).succeeded
    weights = fields.get("weights", (1,) * 5)
    yes, no = weights[0] + weights[1] + weights[4], weights[2]
    meeting.finish([yes, yes, no, weights[3], yes, no])
    return meeting, ballots


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
async def test_a_finished_election_is_valid_from_a_pruned_validator(kind: str, tmp_path: Path) -> None:
    meeting, ballots = hold(**KINDS[kind])
    meeting.node.chain.oldest_state = prune(meeting.node.database, meeting.node.chain, 1)
    record, options = await meeting.record(), meeting.genesis_option(tmp_path)
    verdict = verify(tmp_path, record, *options, "--tracker", meeting.tracker(ballots[-1]))
    assert (verdict["exit"], verdict["fault"], verdict["not_shown"], verdict["tracker"]) == (0, None, [], "counts")
    weights = KINDS[kind].get("weights", (1,) * 5)
    yes, no = weights[0] + weights[1] + weights[4], weights[2]
    assert counts_in(verdict) == [[yes, yes, no], [yes, no]]
    board, motion = verdict["questions"]
    assert (board["winners"], motion["passed"], motion["blank_count"]) == (["Ada", "Bo"], True, weights[3])
    assert (verdict["ballots"], verdict["total"], verdict["total_weight"]) == (len(ballots), 5, sum(weights[:5]))
    second = verify(tmp_path, record, *options, "--tracker", meeting.tracker(ballots[1]))
    assert (second["exit"], second["tracker"]) == ((1, "replaced") if len(ballots) > 5 else (0, "counts"))
    if meeting.stored.is_secret:
        assert (len(set(verdict["trustees"])), verdict["trustees_needed"]) == (3, 2)
        bare = verify(tmp_path, entries_of(record)[f"{verdict['uuid']}.bel"], *options)
        assert (bare["exit"], counts_in(bare)) == (3, counts_in(verdict))


@pytest.mark.slow
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind.startswith("secret")])
@pytest.mark.parametrize("rules", [1, 2])
async def test_belenios_tool_accepts_our_archives(kind: str, rules: int) -> None:
    meeting, _ = hold(rules, **KINDS[kind])
    said = ask_belenios(entries_of(await meeting.record())[f"{meeting.paper.definition.uuid}.bel"])
    assert "all checks passed" in said
    assert "no result" not in said


@pytest.mark.parametrize(("rules", "late"), [(1, None), (2, 1), (3, 1)])
async def test_the_checker_tells_how_an_election_ended(rules: int, late: int | None, tmp_path: Path) -> None:
    meeting = Meeting(LoneNode(rules=rules)).create("open")
    planned = meeting.stored.closes_at
    meeting.vote(YES)
    meeting.do("close")
    end = meeting.stored.closes_at
    assert meeting.cast(meeting.ballot(1)._replace(cast_at=1000 * (end + 58 * 60))) == [Outcome.ACCEPTED]
    verdict = verify(tmp_path, await meeting.record())
    told = [verdict[name] for name in ("planned_closes_at", "closes_at", "closed_by_hand", "delivered_after_end")]
    assert told == [planned, end, True, late]
    date = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(planned))
    assert f"planned end was {date}. Voting was closed by hand at" in " ".join(verdict["shown"])
    assert "dated after the end: 1." in " ".join(verdict["notes"])


async def test_a_record_under_newer_rules_is_unproven_and_not_false(tmp_path: Path) -> None:
    meeting, _ = hold(kinds="open")
    record = await meeting.record()
    with knowing_rules(meeting.stored.version - 1):
        verdict = verify(tmp_path, record)
    assert (verdict["exit"], verdict["verdict"], verdict["fault"]) == (3, "unproven", None)
    assert "run a newer psephos" in verdict["not_shown"][0]


async def test_the_checker_names_no_winner_without_a_quorum(tmp_path: Path) -> None:
    meeting, _ = hold(kinds="open", weights=(1,) * 7, quorum="1/1")
    verdict = verify(tmp_path, await meeting.record())
    assert (verdict["exit"], verdict["quorum_met"], verdict["questions"][0]["winners"]) == (0, False, [])


async def test_a_ballot_from_a_fast_clock_just_before_the_close_is_valid(tmp_path: Path) -> None:
    meeting = Meeting(LoneNode(rules=2)).create("open", revote=True)
    ahead = meeting.ballot(0)._replace(cast_at=1000 * meeting.node.chain.head.timestamp + 15_000)
    assert meeting.cast(ahead) == [Outcome.ACCEPTED]
    meeting.finish()
    assert ahead.cast_at > meeting.stored.end_ms
    assert verify(tmp_path, await meeting.record(), "--tracker", meeting.tracker(ahead))["exit"] == 0


async def test_sealed_ballots_are_proven_and_not_counted(tmp_path: Path) -> None:
    meeting = Meeting().create("both", revote=True)
    sealed = [meeting.anew(one._replace(kind=KIND_SEALED, content=b"x" * 40)) for one in meeting.vote(YES, NO, NO)[:2]]
    assert meeting.cast(*sealed, meeting.ballot(0, YES)) == [Outcome.ACCEPTED] * 3
    meeting.finish()
    verdict = verify(tmp_path, await meeting.record(), "--tracker", meeting.tracker(sealed[1]))
    assert (verdict["exit"], verdict["total"], counts_in(verdict)) == (0, 3, [[1, 1, 1], [1, 1]])
    assert "1 of the ballots are sealed" in verdict["notes"][0]


@pytest.mark.slow
async def test_no_stage_before_the_count_is_valid_and_none_is_false(tmp_path: Path) -> None:
    meeting = Meeting().create(weights=(1,) * 5, keyed=False)

    async def expect(words: str, *options: str) -> None:
        verdict = verify(tmp_path, await meeting.record(), *options)
        assert (verdict["exit"], verdict["valid"], verdict["fault"]) == (3, False, None)
        assert words in verdict["not_shown"][0]

    await expect("the election is open")
    meeting.make_key()
    await expect("the election is open")
    ballots = meeting.vote(*[YES] * 5)
    await expect("the election is open", "--tracker", meeting.tracker(ballots[0]))
    meeting.do("close")
    await expect("the election is delivering")
    meeting.do("delivered", meeting.stored.closes_at)
    await expect("have not decrypted")
    assert meeting.decrypt(1)
    await expect("have not decrypted")
    meeting.id = 2
    meeting.create().vote(YES)
    meeting.close()
    await expect("fewer than 5 voters")
    meeting.id = 3
    meeting.create().vote(YES)
    meeting.do("cancel")
    await expect("cancelled")
    meeting.id = 4
    meeting.create("open", opens_at=meeting.node.distant_end_s() - 1)
    await expect("the election is scheduled")


async def test_a_record_names_its_network_and_is_false_for_another(tmp_path: Path) -> None:
    meeting, _ = hold(kinds="open")
    record, genesis_hash = await meeting.record(), meeting.node.chain.domain.genesis_hash.hex()
    alone = verify(tmp_path, record)
    assert (alone["exit"], alone["network_checked"], alone["network"]) == (0, False, "0x" + genesis_hash[:16])
    assert "Anybody can make up a network" in alone["notes"][0]
    assert verify(tmp_path, record, "--genesis-hash", genesis_hash)["network_checked"]
    other = verify(tmp_path, record, *Meeting(LoneNode(chain_id=9)).genesis_option(tmp_path))
    assert (other["exit"], other["fault"][:12]) == (1, "the network:")


@pytest.mark.slow
async def test_every_part_of_a_record_is_covered() -> None:
    """Changes one byte at each end of each entry, and at places all over the file. Also cuts and extends the file."""
    meeting, _ = hold(weights=(1, 2, 3, 4, 5, 6))
    record = await meeting.record()
    with tarfile.open(fileobj=io.BytesIO(record)) as tar:
        spans = [(one.offset, one.offset_data, one.offset_data + one.size) for one in tar]
    places = {at for header, begin, end in spans for at in (header + 140, begin, (begin + end) // 2, end - 1, end)}
    places |= {*range(0, len(record), len(record) // 20), len(record) - 1}
    changed = [record[:at] + bytes([record[at] ^ 1]) + record[at + 1 :] for at in sorted(places)]
    for content in (*changed, *(record[:header] for header, _, _ in spans), record[:-1], record + bytes(512)):
        read = io.BytesIO(content).read
        with pytest.raises(InvalidArchive):
            check_record(read_entry(read(BLOCK_BYTES)), read, None)


async def test_the_text_gives_the_result_and_no_title_can_forge_a_line(tmp_path: Path) -> None:
    meeting = Meeting().create("open", questions=(Question("[red]x\n\x1b[2JValid: yes", (Option("a"), Option("b"))),))
    meeting.vote([[0]], [[1]])
    for exit_code, last in ((3, "Not proven"), (0, "Valid: this is the result")):
        (tmp_path / "record").write_bytes(await meeting.record())
        code, text = run_helper(verification, tmp_path / "record")
        assert (code, text.splitlines()[-1][: len(last)]) == (exit_code, last)
        assert "  [red]x  [2JValid: yes\n" in text
        assert ("50.00 %  a (tied)" in text) == (code == 0)  # an unfinished election has no winners
        if code:
            meeting.finish()


async def test_a_made_up_state_cannot_keep_the_checker_reading(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    record = await Meeting().create().record()
    monkeypatch.setattr("chain.contracts.trustees.read_addresses", endless_list)
    assert "more than 4096 slots" in verify(tmp_path, record)["fault"]


def endless_list(state: StorageReader, contract: bytes, slot: int) -> list[int]:
    """Reads as if a list's length were 2^60."""
    return [state.storage(contract, slot) for _ in range(1 << 60)]


# --- encrypt -----------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["secret", "open"])
async def test_encrypt_makes_a_ballot_that_counts_under_the_tracker_that_it_shows(
    kinds: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    meeting = Meeting().create(kinds, (1, 1, 1, 1, 9))
    meeting.vote(*[BLANK] * 4)
    (tmp_path / "record").write_bytes(await meeting.record())
    monkeypatch.setattr("sys.stdin", io.StringIO(write_code(4).lower() + "\n"))
    code, printed = run_helper(encryption, tmp_path / "record", "--choice", "1:Cy", "--choice", "1:0", "--choice=2:No")
    said = capsys.readouterr().err
    assert code == 0
    assert f"Network 0x{meeting.node.chain.domain.genesis_hash.hex()[:16]}:" in said
    assert "1. Board: Cy, Ada" in said
    kind = kinds_taken(meeting.paper.definition)[0]
    assert meeting.cast(meeting.anew(Record(meeting.key_of(4), b"", 0, kind, base64.b64decode(printed)))) == [0]
    meeting.finish()
    verdict = verify(tmp_path, await meeting.record(), "--tracker", re.findall(r"Tracker: (\S+)", said)[0])
    assert (verdict["exit"], counts_in(verdict)) == (0, [[9, 0, 9], [0, 9]])


async def test_encrypt_says_why_it_makes_no_ballot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    meeting, file = Meeting().create(weights=(1,)), tmp_path / "record"

    def refused(words: str, *choices: str, voter: int = 0) -> None:
        monkeypatch.setattr("sys.stdin", io.StringIO(write_code(voter)))
        with pytest.raises(CommandError, match=words):
            run_helper(encryption, file, *(f"--choice={choice}" for choice in choices))

    file.write_bytes(await meeting.record())
    refused("expected N:OPTION", "Ada")
    refused("expected N:OPTION", "3:Ada")
    refused("not one of the options: Yes, No", "2:Ada")
    refused("question 2: 2 options are chosen", "2:Yes", "2:No")
    refused("not on the roll", voter=1)
    meeting.close()
    file.write_bytes(await meeting.record())
    refused("takes no more ballots")
    meeting.id = 2
    file.write_bytes(await meeting.create("open").record())
    refused("neither secret nor has codes")


async def test_the_commands_for_receipts_send_a_record_to_election_verify(tmp_path: Path) -> None:
    meeting, _ = hold(kinds="open")
    trust = meeting.genesis_option(tmp_path)
    file = tmp_path / "record.tar"
    file.write_bytes(await meeting.record())
    printed = in_process(None, "verify", str(file), *trust, code=1)
    assert "The document is not valid" in printed
    assert "record.tar: it looks like an election's record" in printed
    assert "damaged" not in printed
    assert "`psephos election verify`" in printed
    assert "`psephos election verify`" in in_process(None, "verify", str(file), "--json", *trust, code=1)
    assert "`psephos election verify`" in in_process(None, "merkle", "verify", str(file), code=1)

    file.write_bytes(b"PSEPHOS, but no record")
    assert "incomplete or damaged" in in_process(None, "verify", str(file), *trust, code=1)
