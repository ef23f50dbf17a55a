"""Secret ranked elections on a network from `psephos up`, whose trustees die, lie, or are killed during an upload."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.support.cluster.organiser import COUNTED_S, Organiser, in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster, until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(420)]

QUESTION = {"title": "Which tree?", "options": ["ash", "birch"], "type": "rank", "method": "schulze"}
PAIRS = {"ash": {"ash": 0, "birch": 5}, "birch": {"ash": 15, "birch": 0}}
TWO_CHUNKS = 28  # with so many questions, a shuffle of the twenty ballots is a little longer than a chunk


def hold(cluster: Cluster, id_: int, questions: int) -> Organiser:
    """Create an election, and cast twenty ballots."""
    election = Organiser(cluster, id_).create(options=None, questions=[QUESTION] * questions)
    votes = [
        {"election_id": id_, "voter_id": f"v{n}", "answers": [{"birch" if n % 4 else "ash": 1}] * questions}
        for n in range(20)
    ]
    response = election.post("/api/votes/batch", votes=votes)
    assert response.status_code in (200, 202), response.text
    return election


def close(election: Organiser) -> None:
    assert election.post(f"{election.path}/close").status_code in (200, 202)


def verified_pairs(election: Organiser) -> list[Any]:
    until(lambda: bool(election.results().get("verified")), 2 * COUNTED_S, "the gateway has verified the count")
    return [question["pairs"] for question in election.results()["questions"]]


def log_of(cluster: Cluster, name: str) -> str:
    return (cluster.data_dir / "logs" / f"{name}.log").read_text()


@contextmanager
def misbehaving(cluster: Cluster, name: str, fault: str) -> Iterator["subprocess.Popen[bytes]"]:
    """Run a validator that is not running, as `tests.e2e.faulty_trustee`."""
    config = cluster.data_dir / name / "node.toml"
    arguments = [sys.executable, "-m", "tests.e2e.faulty_trustee", fault, "node", "--config", str(config)]
    with (
        (cluster.data_dir / "logs" / f"{fault}.log").open("w") as log,
        subprocess.Popen(arguments, env=ENVIRONMENT, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def test_two_trustees_count_although_the_third_lies_or_dies_in_its_upload(cluster: Cluster) -> None:
    """Validator 3 starts only after the fault, so that the count cannot pass validator 2 by."""
    cluster.up()
    long, short = hold(cluster, 11, TWO_CHUNKS), hold(cluster, 12, 1)
    for name in ("validator-2", "validator-3"):
        in_process(cluster, "kill", name)
    with misbehaving(cluster, "validator-2", "lies"):
        close(short)
        until(lambda: "does not count" in log_of(cluster, "validator-1"), 2 * COUNTED_S, "the lie is found")
        cluster.verb("start", "validator-3")
        assert verified_pairs(short) == [PAIRS]
    in_process(cluster, "kill", "validator-3")
    with misbehaving(cluster, "validator-2", "dies") as dying:
        close(long)
        assert dying.wait(2 * COUNTED_S) == -signal.SIGKILL
    cluster.verb("start", "validator-3")
    assert verified_pairs(long) == [PAIRS] * TWO_CHUNKS


def test_a_killed_trustee_goes_on_with_its_upload_although_its_node_is_pruned(cluster: Cluster) -> None:
    cluster.validators = 1
    cluster.up()
    election, other = hold(cluster, 11, TWO_CHUNKS), Organiser(cluster, 12)
    other.post("/api/elections", election_id=other.id, title="Blocks", options=["a"])
    for number in range(130):
        other.vote(voter_id=f"v{number}", choice=0)
    in_process(cluster, "kill", "validator-1")
    config = cluster.data_dir / "validator-1" / "node.toml"
    config.write_text(config.read_text().replace("keep_states = 0 ", "keep_states = 128 "))
    with misbehaving(cluster, "validator-1", "dies") as dying:
        close(election)
        assert dying.wait(2 * COUNTED_S) == -signal.SIGKILL
    cluster.verb("start", "validator-1")
    assert verified_pairs(election) == [PAIRS] * TWO_CHUNKS
    log = log_of(cluster, "validator-1")
    assert "pruned states below height" in log_of(cluster, "dies")
    assert ("uploads chunk 1 of 2" in log, "uploads chunk 2 of 2 of its shuffle 1" in log) == (False, True)
