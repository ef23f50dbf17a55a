"""Real ranked ballots, cast in secret through a real network, give the official order."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.chain.belenios import ask_belenios
from tests.support.chain.ranked import kubernetes, needs_real_ballots
from tests.support.cluster.organiser import COUNTED_S, Organiser, in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(420), needs_real_ballots]


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Cluster]:
    one = Cluster(tmp_path / "data")
    one.up()
    yield one
    one.destroy()


def hold(network: Cluster, year: int) -> Organiser:
    real, election = kubernetes(year), Organiser(network, year)
    rule = {"type": "rank", "method": "schulze", "unranked": "ignored", "seats": real.seats}
    body = {"title": "Steering committee", "kinds": "secret", "closes_at": int(time.time()) + 3600}
    questions = [{"title": str(year), "options": real.names, **rule}]
    assert election.post("/api/elections", election_id=year, questions=questions, **body).status_code == 201

    def vote(number: int) -> int:
        return election.vote(voter_id=f"voter {number}", answers=[real.answers[number]]).status_code

    with ThreadPoolExecutor(16) as voters:
        assert set(voters.map(vote, range(len(real.answers)))) == {200}
    return election


def check(election: Organiser, folder: Path) -> None:
    real, result = kubernetes(election.id), election.final()
    assert (result["counted"], result["verified"], result["disputed"]) == (True, True, False)
    (question,) = result["questions"]
    assert (question["order"], question["winners"]) == ([[name] for name in real.order], real.order[: real.seats])
    assert (result["total"], question["invalid_count"]) == (len(real.answers), 0)
    (record := folder / "record").write_bytes(election.get(f"{election.path}/record").content)
    genesis = str(election.cluster.data_dir / "genesis.json")
    verdict = json.loads(in_process(None, "election", "verify", str(record), "--genesis", genesis, "--json"))
    assert verdict["questions"] == result["questions"]


def test_kubernetes_elects_its_steering_committee_in_secret(network: Cluster, tmp_path: Path) -> None:
    """The second election is counted while a trustee is dead."""
    until(lambda: "Key 1 is in force" in in_process(network, "trustees", "list"), COUNTED_S, "the trustees have a key")
    first, second = hold(network, 2022), hold(network, 2024)
    check(first, tmp_path)
    in_process(network, "kill", "validator-2")
    check(second, tmp_path)
    assert "all checks passed" in ask_belenios(second.get(f"{second.path}/archive").content)
