"""This version opens the network that each release made. If a test here fails, fix the code, never the archive."""

import json
import tarfile
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.kept_network import CHOOSE, ENDLESS, OPEN, PENDING_BATCH, UNCOUNTED, done
from tests.support.cluster.organiser import COUNTED_S, Organiser, in_process
from tests.support.cluster.processes import ROOT, Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.always, pytest.mark.timeout(420)]


@pytest.fixture(params=["1.0.0", "1.1.0", "2.1.0"])
def facts(tmp_path: Path, request: pytest.FixtureRequest) -> Any:
    """Unpacks the archive, so that its network is that of the fixture `cluster`. Returns the expected responses."""
    with tarfile.open(ROOT / "tests" / "data" / f"release-{request.param}" / "network.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python before 3.11.4 has no filters
        archive.extractall(tmp_path)
    found = json.loads((tmp_path / "facts.json").read_text())
    if request.param.startswith("1."):
        withhold_verdict(found["results"][str(OPEN)]["questions"][0])
    return found


def withhold_verdict(question: dict[str, Any]) -> None:
    """Apply the only intended difference. Before 2.0.0, one open ballot beside one sealed ballot elected its option."""
    assert question["winners"] == ["elm"]
    note = "No verdict: sealed ballots with a weight of 1 are not counted, and could change the outcome."
    question |= {"winners": [], "unfilled": None, "note": note}


def like(found: Any, kept: Any) -> Any:
    """`found` without the fields that `kept` lacks, since a later version may add fields."""
    if isinstance(found, dict) and isinstance(kept, dict):
        return {name: like(value, kept[name]) for name, value in found.items() if name in kept}
    if isinstance(found, list) and isinstance(kept, list) and len(found) == len(kept):
        return [like(*pair) for pair in zip(found, kept, strict=True)]
    return found


def verify(folder: Path, *words: str) -> str:
    return in_process(None, *words, "--genesis", str(folder / "data" / "genesis.json"))


def verified_height(node: Path) -> int:
    """Execute all blocks of a stopped node again, and compare their roots."""
    shown = json.loads(in_process(None, "inspect", "--data-dir", str(node), "--verify", "--json"))
    return int(shown["head"]["height"])


def test_all_blocks_execute_to_the_same_hashes(facts: Any, tmp_path: Path) -> None:
    *_, (_, _, last_block) = facts["calls"]
    assert verified_height(tmp_path / "data" / "validator-1") >= int(last_block["number"], 16)


def test_receipts_and_records_verify_offline(facts: Any, tmp_path: Path) -> None:
    receipts = sorted((tmp_path / "receipts").iterdir())
    assert (len(receipts), len(facts["results"])) == (14, 5)
    for receipt in receipts:
        assert "The document is valid." in verify(tmp_path, "verify", str(receipt))
    for id_, result in facts["results"].items():
        verdict = json.loads(verify(tmp_path, "election", "verify", str(tmp_path / "records" / id_), "--json"))
        assert like(verdict["questions"], result["questions"]) == result["questions"]


def test_the_network_goes_on_where_it_stopped(facts: Any, cluster: Cluster, tmp_path: Path) -> None:
    """One of its validators starts from the kept backup."""
    restored = cluster.data_dir / "validator-3"
    in_process(None, "restore", str(tmp_path / "backup"), "--node", str(restored))
    assert verified_height(restored) >= facts["backup_height"]
    cluster.up()

    endless, uncounted = Organiser(cluster, ENDLESS), Organiser(cluster, UNCOUNTED)
    until(lambda: endless.results().get("total") == 2, COUNTED_S, "the journal's ballot is delivered")
    anchor = f"/v1/anchor/{PENDING_BATCH}/receipt"
    until(lambda: endless.get(anchor).status_code == 200, COUNTED_S, "the journal's anchor is delivered")
    until(lambda: bool(uncounted.results().get("counted")), 2 * COUNTED_S, "the trustees count with their old shares")
    assert [row["count"] for row in uncounted.results()["results"]] == [0, 1, 2]

    for id_, result in facts["results"].items():
        found = Organiser(cluster, int(id_)).results()
        assert (like(found, result), found["stale"]) == (result, False)
    for number in (1, 3):
        for method, parameters, result in facts["calls"]:
            assert like(cluster.call(number, method, *parameters), result) == result
    assert done(endless.get(f"/v1/verify/{facts['batch']}"))["valid"]

    done(endless.vote(voter_id="ada", choice=2), 409)  # her nullifier is still the same
    in_process(cluster, "kill", "validator-2")  # so the restored validator must sign
    done(endless.vote(voter_id="cy", choice=1, transaction_id="new"))
    assert [row["count"] for row in endless.results()["results"]] == [1, 2, 0]
    for name in ("final", "pending", "new"):
        receipt = done(endless.get(f"/api/votes/receipt?election_id={ENDLESS}&transaction_id={name}"))
        (file := tmp_path / "receipt.json").write_text(json.dumps(receipt))
        verify(tmp_path, "verify", str(file))


@pytest.mark.parametrize("facts", ["1.0.0"], indirect=True)
@pytest.mark.usefixtures("facts")
def test_the_network_of_the_first_release_votes_for_version_3_of_the_rules(cluster: Cluster) -> None:
    cluster.up()
    until(lambda: in_process(cluster, "rules").count("  ready") == 3, COUNTED_S, "all validators are ready")
    assert "decided" in in_process(cluster, "rules", "propose", "--rules-version", "3")
    until(lambda: "version 3 of the rules is in force" in in_process(cluster, "rules"), COUNTED_S, "the rules change")

    earlier = Organiser(cluster, ENDLESS)
    later = Organiser(cluster, 987_654)
    done(later.post("/api/elections", election_id=later.id, **CHOOSE), 201)
    for election, version in ((earlier, 1), (later, 3)):
        assert done(election.vote(voter_id="cy", choice=1))["status"] == "confirmed"
        assert election.show()["rules_version"] == version
