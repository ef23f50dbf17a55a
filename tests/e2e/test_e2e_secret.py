"""Tests secret elections on a real network: voting, counting while a validator is down, and verifying the record."""

import csv
import json
import secrets
from pathlib import Path

import pytest

from chain.secret.codes import CODES, public_credential, write_code
from chain.secret.group import point_text
from tests.support.cluster.organiser import COUNTED_S, Organiser, in_process
from tests.support.cluster.processes import Cluster, until, with_cluster_ports
from tests.support.docs.shell_blocks import blocks_under, paste, run_block

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]

TREES = ("--option", "ash", "--option", "birch", "--option", "elm")


def test_election_is_counted_with_a_validator_down_and_its_record_verifies(cluster: Cluster, tmp_path: Path) -> None:
    cluster.up()
    election = Organiser(cluster, 5).create()
    assert election.vote(voter_id="ada", choice="elm").status_code == 200
    assert election.vote(voter_id="ada", choice="ash").status_code == 409
    assert election.vote(voter_id="bob", choice=0, transaction_id="one").status_code == 200
    again = election.vote(voter_id="bob", choice=1, transaction_id="one")
    assert (again.status_code, again.json()["repeated"]) == (200, True)
    assert election.results()["results"][0]["count"] is None
    cluster.verb("kill", "validator-2")
    given = election.post("/api/elections/5/credential", voter_id="cy").json()
    ballot = election.encrypted(given["credential"], 1)
    assert election.vote(voter_id="dee", encrypted_vote=ballot).status_code == 422
    until(lambda: election.vote(voter_id="cy", encrypted_vote=ballot).status_code == 200, 30, "two validators go on")
    assert election.vote(voter_id="fay", choice="birch").json()["status"] == "confirmed"
    assert election.count() == [1, 2, 1]
    assert election.results()["verified"]
    record = tmp_path / "election.record"
    record.write_bytes(election.get("/api/elections/5/record").content)
    trusted = ("--genesis", str(cluster.data_dir / "genesis.json"))
    verdict = json.loads(cluster.psephos("election", "verify", str(record), "--json", *trusted).stdout)
    counts = [option["count"] for option in verdict["questions"][0]["results"]]
    assert (verdict["valid"], verdict["election_id"], counts, verdict["ballots"]) == (True, "5", [1, 2, 1], 4)
    assert election.vote(voter_id="eve", choice=0).status_code == 409
    receipt = tmp_path / "receipt.json"
    receipt.write_bytes(election.get("/api/votes/receipt?election_id=5&transaction_id=one").content)
    said = cluster.psephos("verify", str(receipt), *trusted).stdout
    assert "the encrypted ballot" in said


def test_only_voters_with_a_code_can_vote(running: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "codes.csv"
    running.verb("election", "create", "6", "--title", "Which?", *TREES, "--closes", "1h", "--codes")
    running.verb("election", "codes", "6", "--count", "3", "--out", str(file))
    with file.open() as rows:
        codes = [slip["code"] for slip in csv.DictReader(rows)]
    election = Organiser(running, 6)
    until(lambda: election.show()["takes_ballots"], COUNTED_S, "the trustees have a key")
    record = tmp_path / "begun.record"
    record.write_bytes(election.get("/api/elections/6/record").content)
    encrypt = ("election", "encrypt", str(record), "--genesis", str(running.data_dir / "genesis.json"), "--choice")
    ballot = election.encrypted(codes[0], 2)
    assert election.vote(encrypted_vote=json.loads(ballot)).status_code == 200
    assert election.vote(encrypted_vote=ballot).json()["repeated"]
    assert election.vote(encrypted_vote=election.encrypted(codes[0], 1)).status_code == 409
    assert election.vote(voter_id="ada", choice=1).status_code == 422
    assert election.vote(voter_id="ada", encrypted_vote=election.encrypted(codes[1], 1)).status_code == 422
    packed = running.psephos(*encrypt, "ash", typed=codes[2].lower()).stdout
    spoiled = packed[:40] + ("B" if packed[40] == "A" else "A") + packed[41:]
    assert election.post("/api/elections/6/ballot", encrypted_vote=spoiled).status_code == 422
    assert election.post("/api/elections/6/ballot", encrypted_vote=packed).status_code == 200
    assert election.vote(encrypted_vote=packed).json()["repeated"]
    outsider = election.vote(encrypted_vote=election.encrypted(write_code(7), 1))
    assert (outsider.status_code, outsider.json()["code"]) == (422, "unlisted-code"), outsider.text
    assert election.count() == [1, 0, 1]
    shown = election.show()
    assert shown["trustees"] >= shown["trustees_done"] >= shown["trustees_needed"] == 2


def test_roll_is_uploaded_in_parts_that_can_be_resent(running: Cluster, tmp_path: Path) -> None:
    election = Organiser(running, 10).create(credentials="codes")
    shown = election.show()
    assert shown["roll"] == {"voters": 0, "weight": 0, "frozen": False}
    codes = [write_code(secrets.randbelow(CODES)) for _ in range(1_002)]
    assert election.vote(encrypted_vote=election.encrypted(codes[0], 2)).status_code == 422
    listed = [{"credential": point_text(public_credential(shown["uuid"], code))} for code in codes]
    for part, is_last in ((listed[:1000], False), (listed[1000:], True)):
        for _ in range(2):
            added = election.post("/api/elections/10/roll", add=part, freeze=is_last)
            assert added.status_code == 200, added.text
        if not is_last:
            # `psephos election codes` must write no file if the election already has codes from another source.
            said = in_process(running, "election", "codes", "10", "--count", "2", "--out", f"{tmp_path}/a", code=1)
            assert "none of the roll's 1,000 voters is in" in said
            assert list(tmp_path.iterdir()) == []
    late = election.post("/api/elections/10/roll", add=listed[:5])
    assert (late.status_code, "frozen" in late.json()["detail"]) == (409, True), late.text
    assert election.show()["roll"] == {"voters": 1002, "weight": 1002, "frozen": True}
    assert election.vote(encrypted_vote=election.encrypted(codes[0], 2)).status_code == 200


def test_too_few_ballots_are_never_counted_and_callers_are_told(running: Cluster) -> None:
    election = Organiser(running, 12).create(ballots_min=3)
    assert election.vote(voter_id="ada", choice="elm").status_code == 200
    assert election.post("/api/elections/12/close").status_code in (200, 202)
    until(lambda: not election.results()["preliminary"], COUNTED_S, "its time is over")
    told = election.results()
    assert (told["counted"], told["reason"].startswith("Fewer than 3 ballots")) == (False, True), told


def test_commands_of_the_secret_ballots_guide_work(running: Cluster, tmp_path: Path) -> None:
    Organiser(running, 8).create()  # returns when the trustees have made a key
    hold, verify = blocks_under("Try it")
    shown = run_block(hold + verify, running, tmp_path)
    assert "2 ballots" in shown
    assert "Valid: this is the result of exactly these ballots" in shown

    other = Organiser(running, 9).create(title="Ours")
    pasted = paste(with_cluster_ports(running, hold.replace("id=7", "id=9")), "bash", tmp_path)
    assert "error: 409" in pasted.stderr
    assert other.show()["state"] == "open", "the block must not end an election that it has not created"
