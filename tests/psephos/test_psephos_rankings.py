"""Elections that rank or score in the commands: encrypt, verify, inspect and export."""

import base64
import io
import json
from contextlib import closing
from pathlib import Path

import pytest

from chain.contracts.elections.records import Outcome, Record
from chain.election.content import KIND_OPEN, KIND_SIGNED
from chain.errors import CommandError
from chain.secret.codes import write_code
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from psephos.cli import main
from psephos.commands.election import encrypt as encryption
from psephos.commands.election import verify as verification
from tests.support.chain.ledgers import catch_up
from tests.support.chain.meeting import Meeting, run_helper
from tests.support.chain.ranked import SCHULZE, STAR, STV, held_openly


async def test_a_voter_ranks_and_scores_offline_and_the_record_shows_the_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    meeting, file = Meeting().create("open", (4,), questions=(SCHULZE, STV, STAR)), tmp_path / "record"
    file.write_bytes(await meeting.record())

    def encrypt(*choices: str) -> bytes:
        monkeypatch.setattr("sys.stdin", io.StringIO(write_code(0)))
        return base64.b64decode(run_helper(encryption, file, *(f"--choice={choice}" for choice in choices))[1])

    for words, *choices in (
        ("expected OPTION=SCORE", "3:Ada"),
        ("question 3: each score must be", "3:Ada=6"),
        ("question 2: a rank is given twice", "2:Ada", "2:Bo=1"),
        ("has a rank already", "1:Ada", "1:0"),
    ):
        with pytest.raises(CommandError, match=words):
            encrypt(*choices)
    content = encrypt("1:Cy", "1:Ada=3", "1:Bo=3", "2:Bo", "2:Ada", "3:Ada=2", "3:Cy=5")
    assert "3. Venue: Cy (score 5), Ada (score 2)" in capsys.readouterr().err
    assert meeting.cast(meeting.anew(Record(meeting.key_of(0), b"", 0, KIND_SIGNED, content))) == [Outcome.ACCEPTED]
    meeting.finish()
    file.write_bytes(await meeting.record())
    code, said = run_helper(verification, file)
    assert code == 0
    for words in ("Order: Cy > Ada = Bo", "Quota: 2", "Run-off 1: Cy 4 against Ada 0, 0 without a preference. Cy wins"):
        assert words in said


def test_a_stopped_node_counts_and_exports_rankings(tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    meeting = held_openly()
    broken = (b"\1\1\1" + row for row in (b"\1\1\0\0\0\0", b"\0\2\0\0\0\0", b"\0\0\0\0\0\6"))
    outcomes = meeting.cast(*(meeting.anew(Record(meeting.key_of(0), b"", 0, KIND_OPEN, one)) for one in broken))
    assert outcomes == [Outcome.CHOICE_OUTSIDE] * 3
    with closing(LevelDB(tmp_path / "chain")) as database:
        catch_up(Ledger(database, meeting.node.chain.genesis), database, meeting.node.chain)
    meeting.genesis_option(tmp_path)
    (tmp_path / "node.toml").write_text('name = "validator-1"\ndata = "chain"\n')
    assert main(["inspect", "--data-dir", str(tmp_path), "--json", "--verify"]) == 0
    (shown,) = json.loads(capsysbinary.readouterr().out)["elections"]
    assert [one["winners"] for one in shown["questions"]] == [["Cy"], ["Cy", "Bo"], ["Cy"]]
    assert main(["inspect", "--data-dir", str(tmp_path), "--election", "1"]) == 0
    capsysbinary.readouterr()
    assert main(["export", "--data-dir", str(tmp_path)]) == 0
    cast = [one for one in map(json.loads, capsysbinary.readouterr().out.splitlines()) if one["type"] == "ballot"]
    assert [(one["choice"], one["answers"]) for one in cast[2:4]] == [(None, [{"Cy": 1}] * 3), (None, None)]


async def test_the_record_of_an_older_election_with_the_refused_pair_is_valid_and_warns(tmp_path: Path) -> None:
    meeting = Meeting().create("open", (1,), questions=(SCHULZE._replace(unranked="ignored", none_of_the_above=2),))
    meeting.finish()
    (tmp_path / "record").write_bytes(await meeting.record())
    code, said = run_helper(verification, tmp_path / "record")
    assert code == 0
    assert "Warning: ballots that give 'Cy' no rank do not count against it" in said
