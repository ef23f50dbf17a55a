"""The only validator with the newest blocks is late: the others wait, `--above` forks, and every node names that."""

import json
import shutil
from typing import Any

import pytest

from tests.support.cluster.processes import Cluster, until

pytestmark = pytest.mark.e2e


def ready(cluster: Cluster, number: int) -> Any:
    return cluster.http.get(cluster.rpc_url(number) + "/ready").json()


def alarm(cluster: Cluster, number: int) -> bool:
    url = (cluster.data_dir / f"validator-{number}" / "metrics.url").read_text().strip()
    return "\npsephos_fork_detected 1" in cluster.http.get(url).text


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
    cluster.psephos("rewind", str(loser), "--yes")
    each(cluster, "start", 2, 3)
    until(lambda: ready(cluster, 2)["ready"], 60, "validator-2 signs again")
    assert [alarm(cluster, number) for number in (1, 2, 3)] == [False, False, True]
