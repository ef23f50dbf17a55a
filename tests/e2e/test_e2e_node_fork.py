"""The only validator with the newest blocks is late: the others wait, `--above` forks, and every node names that."""

import json
import shutil
from typing import Any

import pytest

from chain.fork import Fork
from serving.monitoring.forks import Forks
from tests.support.cluster.organiser import Organiser, in_process
from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e


def ready(cluster: Cluster, number: int) -> Any:
    return cluster.http.get(cluster.rpc_url(number) + "/ready").json()


def alarm(cluster: Cluster, number: int) -> bool:
    url = (cluster.data_dir / f"validator-{number}" / "metrics.url").read_text().strip()
    return "\npsephos_fork_detected 1" in cluster.http.get(url).text


def has_decrypted(cluster: Cluster, number: int) -> bool:
    return "decryption for election 10" in (cluster.data_dir / "logs" / f"validator-{number}.log").read_text()


def make_blocks(cluster: Cluster, number: int, count: int) -> None:
    account = cluster.call(number, "eth_accounts")[number]
    for _ in range(count):
        sent = cluster.call(number, "eth_sendTransaction", {"from": account, "to": account})
        until(lambda: bool(cluster.call(number, "eth_getTransactionReceipt", sent)), 60, "a block")  # noqa: B023


def each(cluster: Cluster, verb: str, *numbers: int) -> None:
    for number in numbers:
        cluster.verb(verb, f"validator-{number}")


def lose_disk(cluster: Cluster, number: int) -> None:
    shutil.rmtree(cluster.data_dir / f"validator-{number}" / "chain")
    (cluster.data_dir / f"validator-{number}" / "guard").unlink()


def go_on_without_validator_2(cluster: Cluster) -> None:
    cluster.up()
    cluster.verb("kill", "gateway")
    shared = cluster.height(3)
    each(cluster, "kill", 3)
    make_blocks(cluster, 2, 30)
    each(cluster, "kill", 1, 2)
    lose_disk(cluster, 1)
    resume = ("guard", "resume", str(cluster.data_dir / "validator-1"), "--yes")
    cluster.psephos(*resume)
    each(cluster, "start", 1, 3)
    until(lambda: "was resumed, and waits for" in ready(cluster, 1)["reason"], 60, "it says for whom it waits")
    each(cluster, "kill", 1)
    cluster.psephos(*resume, "--above", str(shared))
    each(cluster, "start", 1)
    make_blocks(cluster, 1, 1)


def test_a_fork_is_named_remembered_and_fixed_as_the_manual_says(cluster: Cluster) -> None:
    go_on_without_validator_2(cluster)
    each(cluster, "start", 2)
    until(lambda: all(alarm(cluster, n) and ready(cluster, n)["ready"] for n in (1, 2, 3)), 60, "all name it, and work")
    until(lambda: "on the losing side" in str(ready(cluster, 2)), 60, "validator-2 knows its side")
    loser = cluster.data_dir / "validator-2"
    (fork,) = json.loads((loser / "forks.json").read_text())["open"]
    won, lost = (cluster.call(n, "eth_getBlockByNumber", hex(fork["height"]), False) for n in (1, 2))
    assert (fork["ours"], fork["theirs"], won["parentHash"]) == (lost["hash"], won["hash"], lost["parentHash"])
    parts, rows = (f"fork at height {fork['height']}", won["hash"], lost["hash"]), cluster.status()
    for number in (1, 2, 3):
        log = (cluster.data_dir / "logs" / f"validator-{number}.log").read_text()
        assert log.count(parts[0]) == 1
        assert "bad block" not in log
        assert f"has another block {fork['height']}, with a valid certificate" in log
        for text in (log, ready(cluster, number)["concerns"][0], str(rows[f"validator-{number}"])):
            assert all(part in text for part in parts)
    assert "losing side" not in str(ready(cluster, 1))

    each(cluster, "kill", 1)
    cluster.psephos("rewind", str(cluster.data_dir / "validator-1"), "--yes")
    each(cluster, "start", 1)
    until(lambda: cluster.call(1, "net_peerCount") == "0x2", 60, "validator-1 meets the loser again")
    make_blocks(cluster, 1, 2)
    assert not alarm(cluster, 1)

    each(cluster, "kill", 2, 3)
    exported = cluster.psephos("export", "--data-dir", str(loser), "--from-height", str(fork["height"]))
    assert lost["hash"] in exported.stdout
    lose_disk(cluster, 2)
    each(cluster, "start", 2, 3)
    until(lambda: ready(cluster, 2)["ready"], 60, "validator-2 signs again")
    assert cluster.call(2, "eth_getBlockByNumber", hex(fork["height"]), False)["hash"] == won["hash"]
    assert alarm(cluster, 2), "its trustee is held until the operator has seen which chain it has fetched"
    each(cluster, "kill", 2)
    cluster.psephos("rewind", str(loser), "--yes")
    each(cluster, "start", 2)
    until(lambda: ready(cluster, 2)["ready"], 60, "validator-2 is back")
    assert [alarm(cluster, number) for number in (1, 2, 3)] == [False, False, True]


def test_an_open_fork_holds_the_count_until_the_rewind(cluster: Cluster) -> None:
    cluster.up()
    election = Organiser(cluster, 10).create()
    for voter in range(6):
        assert election.vote(voter_id=f"v{voter}", choice=voter % 3).status_code == 200
    for number in (1, 2):
        each(cluster, "kill", number)
        Forks(cluster.data_dir / f"validator-{number}").report(Fork(1, bytes(32), b"\1" * 32))
        each(cluster, "start", number)
    assert election.post(f"{election.path}/close").status_code in (200, 202)
    until(lambda: has_decrypted(cluster, 3), 60, "the trustee without an alarm decrypts")
    make_blocks(cluster, 1, 5)
    assert [has_decrypted(cluster, 1), has_decrypted(cluster, 2), election.results()["counted"]] == [False] * 3
    folder = str(cluster.data_dir / "validator-1")
    assert "decrypts nothing while its node has an open fork" in in_process(
        None, "trustee", "status", "--folder", folder, code=1
    )

    each(cluster, "kill", 1)
    assert "this node's trustee decrypts again" in cluster.psephos("rewind", folder, "--yes").stdout
    each(cluster, "start", 1)
    until(lambda: election.results()["counted"], 60, "two trustees have decrypted")
    assert [row["count"] for row in election.results()["results"]] == [2, 2, 2]
    assert not has_decrypted(cluster, 2)
