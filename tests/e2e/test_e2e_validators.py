"""Tests changes to the validator set.

One validator joins and another leaves under load. An override restarts the chain after the quorum is lost.
"""

import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import ENVIRONMENT, Cluster, command, until
from tests.support.cluster.recount import ballots_in_log
from tests.support.cluster.voters import ELECTION, Voters, create_election, restart

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

CANDIDATE = 4  # number of the fourth node, whose RPC port is first_port + 4


@pytest.fixture
def node_process(cluster: Cluster) -> Iterator[Any]:
    """Runs `psephos node` on a folder until the test ends."""
    started: list[subprocess.Popen[bytes]] = []

    def run(folder: Path) -> subprocess.Popen[bytes]:
        with (cluster.data_dir / "logs" / f"{folder.name}.log").open("ab") as output:
            process = subprocess.Popen(
                command("node", "--config", str(folder / "node.toml")),
                env=ENVIRONMENT,
                stdout=output,
                stderr=output,
                start_new_session=True,  # as the other nodes: Linux may share the cores equally among sessions
            )
        started.append(process)
        return process

    yield run
    for process in started:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(20)
        process.kill()
        process.wait()


def make_candidate(cluster: Cluster) -> tuple[Path, str]:
    """Create a fourth node's folder, with its own key and sign guard. Returns the folder and the node's address."""
    folder = cluster.data_dir / "candidate"
    made = cluster.psephos(
        "keys", "new", "--folder", str(folder), "--genesis", str(cluster.data_dir / "genesis.json")
    )  # fmt: skip
    text = (cluster.data_dir / "validator-1" / "node.toml").read_text()
    text = text.replace('"validator-1"', '"candidate"')
    text = text.replace(f":{cluster.first_port + 1}", f":{cluster.first_port + CANDIDATE}")
    text = text.replace(f":{cluster.first_port + 8}", f":{cluster.first_port + 12}")
    (folder / "node.toml").write_text(text)
    return folder, made.stdout.strip()


def set_key(folder: Path, after: str, line: str) -> None:
    """Put a line into a node's configuration, after the line that begins with `after`."""
    file = folder / "node.toml"
    text = file.read_text()
    assert re.search(rf"^{re.escape(after)}", text, re.MULTILINE)
    file.write_text(re.sub(rf"^({re.escape(after)}.*)$", rf"\1\n{line}", text, count=1, flags=re.MULTILINE))


def sealers(cluster: Cluster, number: int, height: int) -> set[str]:
    certificate = cluster.call(number, "poa_getCertificate", hex(height))
    return {seal["validator"] for seal in certificate["seals"]}


def seals_since(cluster: Cluster, number: int, height: int) -> set[str]:
    head = cluster.height(number)
    return set().union(*(sealers(cluster, number, each) for each in range(height, head + 1)))


def peers(cluster: Cluster, number: int) -> set[str]:
    return {peer["address"] for peer in cluster.call(number, "poa_status")["peers"]}


def log_of(cluster: Cluster, name: str) -> str:
    return (cluster.data_dir / "logs" / f"{name}.log").read_text()


def advances(cluster: Cluster, number: int, blocks: int = 3, within_s: float = 30) -> None:
    start = cluster.height(number)
    until(lambda: cluster.height(number) >= start + blocks, within_s, f"the chain grows past height {start}")


def start_with_candidate(cluster: Cluster) -> tuple[Path, str]:
    """Start a network whose validators list a candidate as an observer, but do not start the candidate."""
    cluster.psephos("init", *cluster.up_arguments[1:], "--dev")
    folder, address = make_candidate(cluster)
    for number in (1, 2, 3):
        set_key(cluster.data_dir / f"validator-{number}", "[p2p]", f'observers = ["{address}"]')
    cluster.up()
    return folder, address


def admit(cluster: Cluster, address: str, run_candidate: Callable[[], object]) -> None:
    """Cast one vote for the candidate, start it, let it sync as an observer, and then cast the deciding vote."""
    key = str(cluster.data_dir / "validator-1" / "node.key")
    early = cluster.verb("validators", "propose", "add", address, "--rpc", cluster.rpc_url(1), "--key", key)
    assert "after: 4 validators, quorum 3: tolerates 1 crashed and 1 Byzantine" in early
    assert f"warning: {address} is not connected" in early
    assert "1 of 2 votes needed" in early
    run_candidate()
    until(lambda: 0 < cluster.height(1) - 1 <= cluster.height(CANDIDATE), 60, "the candidate has synced")
    assert cluster.call(CANDIDATE, "poa_status")["validator"] is False
    assert "an observer, which signs nothing" in log_of(cluster, "candidate")
    late = cluster.verb("validators", "propose", "add", address)
    assert "warning" not in late, late
    assert "has voted for this already" in late
    effective = int(re.findall(r"in force from height (\d+)", late)[0])
    until(lambda: address in seals_since(cluster, 1, max(effective, cluster.height(1) - 5)), 30, "the newcomer seals")
    assert all(address not in sealers(cluster, 1, height) for height in range(max(1, effective - 20), effective))
    assert cluster.call(CANDIDATE, "poa_status")["validator"] is True


def test_fourth_validator_joins_and_another_leaves_under_load(cluster: Cluster, node_process: Any) -> None:
    folder, address = start_with_candidate(cluster)
    create_election(cluster)
    voters = Voters(cluster)
    voters.start()
    admit(cluster, address, lambda: node_process(folder))

    cluster.verb("kill", "validator-1")  # the other three are a quorum only if the newcomer signs
    advances(cluster, 2)
    cluster.verb("start", "validator-1")
    advances(cluster, 1)

    third = cluster.call(3, "poa_status")["address"]
    told = cluster.verb("validators", "propose", "remove", third)
    assert "after: 3 validators, quorum 2: tolerates 1 crashed and 0 Byzantine" in told
    effective = int(re.findall(r"in force from height (\d+)", told)[0])
    until(lambda: cluster.height(1) > effective + 3, 30, "the chain goes on without the third")
    assert third not in seals_since(cluster, 1, effective)
    assert f"this node is not a validator from height {effective} on" in log_of(cluster, "validator-3")
    listed = cluster.verb("validators", "list")
    assert third not in listed
    assert address in listed
    assert "decided at height" in cluster.verb("validators", "votes")
    until(lambda: third in peers(cluster, 1), 30, "it stays connected, since it is still a trustee")

    cluster.verb("kill", "validator-2")  # three validators tolerate one crash
    advances(cluster, 1)
    cluster.verb("start", "validator-2")
    check_gateways(cluster)
    voters.stop()
    assert not voters.refused
    check_ballots(cluster, voters)
    cluster.verb("kill", "validator-3")
    shown = cluster.psephos("guard", "show", str(cluster.data_dir / "validator-3")).stdout
    assert int(re.findall(r"height (\d+), round", shown)[0]) < effective


def check_ballots(cluster: Cluster, voters: Voters) -> None:
    """Check that the old and new validators each have every acknowledged ballot in their log exactly once."""
    expected = len(voters.acknowledged)
    assert expected > 100
    for number in (1, 2, CANDIDATE):
        has_all = partial(holds, cluster, number, expected)
        until(has_all, 60, f"{number} has all ballots")
        found = ballots_in_log(cluster, number, ELECTION)
        assert len(found) == len({nullifier for nullifier, *_ in found}) == expected


def holds(cluster: Cluster, number: int, count: int) -> bool:
    return len(ballots_in_log(cluster, number, ELECTION)) >= count


def check_gateways(cluster: Cluster) -> None:
    """Have the validators vote to add, replace and remove gateways. The cluster's running gateway is not affected."""
    gateway = cluster.status()["gateway"]["address"]
    one, other = "0x" + "ab" * 20, "0x" + "cd" * 20
    assert "decided" in cluster.verb("gateways", "propose", "add", one)
    arguments = ("gateways", "propose", "add", one, "--data-dir", str(cluster.data_dir))
    refused = cluster.psephos(*arguments, check=False)
    assert refused.returncode == 1
    assert f"{one} is a member already" in refused.stderr
    assert "decided" in cluster.verb("gateways", "propose", "replace", one, other, "--yes")
    listed = set(re.findall(r"0x[0-9a-f]{40}", cluster.verb("gateways", "list")))
    assert listed == {gateway, other}
    assert "decided" in cluster.verb("gateways", "propose", "remove", other, "--yes")


def test_change_that_would_stop_the_chain_needs_confirmation(cluster: Cluster) -> None:
    """One of three validators is down, and the proposed fourth validator is not running.

    After the change, only two of four validators would be up, but the quorum would be three.
    """
    cluster.up()
    cluster.verb("kill", "validator-3")
    absent = "0x" + "ab" * 20
    propose = ("validators", "propose", "add", absent, "--data-dir", str(cluster.data_dir))
    refused = cluster.psephos(*propose, check=False)
    assert refused.returncode == 1
    assert "3 of 4 validators would have to take part, but only 2 do" in refused.stderr
    assert "nothing has been proposed yet" in cluster.verb("validators", "votes")
    advances(cluster, 1, 1)
    told = cluster.psephos(*propose, "--yes").stdout
    assert "To bring the chain back, start or resume the missing validators" in told
    effective = int(re.findall(r"in force from height (\d+)", told)[0])
    assert cluster.height(1) < effective
    cluster.verb("start", "validator-3")  # follow the advice that `validators propose` printed
    until(lambda: cluster.height(1) > effective, 60, "the chain goes on with three of four")


def test_override_resumes_the_chain_after_permanent_quorum_loss(cluster: Cluster) -> None:
    cluster.up()
    create_election(cluster)
    first = cluster.call(1, "poa_status")["address"]
    for number in (3, 2):
        cluster.verb("kill", f"validator-{number}")
    until(lambda: int(cluster.call(1, "poa_consensus")["round"], 16) > 0, 20, "a round that decides nothing ends")
    height = cluster.height(1)
    cluster.verb("kill", "validator-1")
    folder, file = cluster.data_dir / "validator-1", cluster.data_dir / "validator-1" / "override.json"
    made = cluster.psephos("override", "make", str(folder), "--validator", first, "--out", str(file)).stdout
    assert "not complete" in made
    set_key(folder, "sign =", 'override = "override.json"')
    failed = cluster.psephos("start", "validator-1", "--data-dir", str(cluster.data_dir), check=False)
    assert failed.returncode == 1
    assert "lacks the signature" in log_of(cluster, "validator-1")
    signed = cluster.psephos("override", "sign", str(file), "--key", str(folder / "node.key")).stdout
    assert "complete. A node applies the override" in signed
    assert first in in_process(None, "override", "show", str(file))
    cluster.verb("start", "validator-1")
    until(lambda: cluster.height(1) > height + 1, 60, "one validator goes on alone")
    assert cluster.call(1, "poa_getValidators", hex(height + 1))["validators"] == [first]
    assert cluster.call(1, "eth_getBlockByNumber", hex(height + 1), False)["transactions"] == []
    restart(cluster, 1)
    advances(cluster, 1, 1)
    shown = cluster.verb("validators", "list")
    assert "1 validator, quorum 1" in shown
