"""`psephos chaos` on real networks: runs from the command line, one that is interrupted, and two hundred kills."""

import asyncio
import hashlib
import json
import random
import shlex
import signal
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median

import pytest
from rich.console import Console

from cluster.network import require
from cluster.processes import ProcessTable, stop_all
from gateway.config import BatchConfig
from laboratory.chaos.attacks.retries import EXACT
from laboratory.chaos.chaos import Chaos
from laboratory.chaos.injector import Injector
from laboratory.chaos.load import Load
from laboratory.chaos.record import ChaosRecord
from laboratory.chaos.sampler import Usage
from laboratory.history import ACKNOWLEDGED
from laboratory.plan import Fault, Plan
from laboratory.planfile import dump_plan, read_plan
from laboratory.report import READS
from serving.experiments.link_faults import LinkFault
from tests.support.cluster.processes import Cluster
from tests.support.docs.laboratory import check_low_bandwidth_links, check_split, commands, fault_times, read_run

KILLS = 200
EVERY_S = 2.0
MIB = 1 << 20


@pytest.mark.e2e
def test_short_chaos_run_violates_no_guarantee(cluster: Cluster) -> None:
    cluster.up()
    faults = "kill,pause,gateway,gateway-pause,bootnode,blackout"
    told = cluster.verb("chaos", "--duration", "14", "--seed", "38", "--every", "2", "--faults", faults, "--rate", "25")
    assert "KEPT" in told, told
    folder = cluster.data_dir / "chaos"
    report = json.loads((folder / "report.json").read_text())
    assert report["violations"] == []
    assert report["faults"].keys() >= {"kill", "blackout"}
    assert report["outcomes"]["ok"] > 20
    assert min(report["ballots"].values()) == max(report["ballots"].values()) > 50
    history = [json.loads(line) for line in (folder / "history.jsonl").read_text().splitlines()]
    assert sum("outcome" in line for line in history) == report["requests"]
    assert len(read_plan(str(folder / "plan.toml"), "chaos").faults) == sum(report["faults"].values())
    # Every process is running again after the faults.
    assert {row["state"] for row in cluster.status().values()} == {"running"}


def play_tour(folder: Path, name: str, validators: int, out: str) -> Path:
    """Run the tour's commands for the network with this `name`. Returns the folder of the report."""
    cluster = Cluster(folder / name, validators=validators)
    ports = [f"--{kind}-port={port}" for kind, port in cluster.ports.items()]

    def run(verb: str, *more: str) -> None:
        (words,) = [words for words in commands(verb) if name in words]
        cluster.psephos(*(str(folder / one) if one in (name, out) else one for one in words), *more, timeout_s=280)

    try:
        run("up", *ports)
        run("chaos")
        assert ProcessTable(cluster.data_dir).link_faults() == []
        run("down")
    finally:
        cluster.destroy()
    return folder / out


@pytest.mark.e2e
def test_real_processes_play_the_split_of_the_tour(tmp_path: Path) -> None:
    check_split(play_tour(tmp_path, "four", 4, "split-real"))


@pytest.mark.e2e
def test_a_lost_site_keeps_the_promise_for_reads(tmp_path: Path) -> None:
    report, history = read_run(play_tour(tmp_path, "sites", 3, "lost-site-real"))
    assert report["promises"][READS] == "kept"
    at_s = fault_times(history)
    requests = [line for line in history if "fault" not in line and line["started_s"] > at_s["partition", "begin"]]
    during = [line for line in requests if line["ended_s"] < at_s["partition", "end"] - 1]
    said = {(line["gateway"], line["stale"]) for line in during if line["kind"] == "tally"}
    assert said - {(1, True)} == {(0, True), (1, False)}
    assert {line["kind"] for line in requests if line.get("is_known")} == {"election", "ballot", "anchor"}


@pytest.mark.e2e
@pytest.mark.long
def test_real_processes_play_low_bandwidth_links_and_name_them(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "four", validators=4)
    try:
        cluster.up()
        cluster.psephos("chaos", "--plan", "thin-links", "--data-dir", str(cluster.data_dir), timeout_s=280)
        check_low_bandwidth_links(cluster.data_dir / "chaos")
        assert "is slow: it carries about" in (cluster.data_dir / "logs" / "gateway.log").read_text()
    finally:
        cluster.destroy()


@pytest.mark.e2e
def test_last_ballot_counts_with_two_gateways_outages_and_replayed_journals(cluster: Cluster) -> None:
    cluster.up("--gateways", "2")
    network, table = require(cluster.data_dir), ProcessTable(cluster.data_dir)
    # Both gateways gather ballots while no block is made. One is killed, so its ballots arrive after later ones.
    plan = [
        Fault("pause", ("validator-1", "validator-2"), 2, 4),
        Fault("kill", ("gateway-2",), 5, 2),
        Fault("kill", ("gateway",), 5.5, 0),
    ]
    chaos = Chaos(network, table, Console(quiet=True))
    work = chaos.run(
        lambda injector, _: injector.run(plan),
        Plan(seed=1, duration_s=14, rate=30),
        clients=6,
        waits_s=(0,),
        revote=True,
    )
    try:
        result = asyncio.run(work)
    finally:
        stop_all(table, network)
    assert not result.violations, "\n".join(map(str, result.violations))
    assert result.replayed > 0
    assert {request.gateway for request in result.load.requests if request.outcome in ACKNOWLEDGED} == {0, 1}
    disk = result.contents[0]
    assert len(disk.ballots) > sum(disk.counts) > 10, "many voters have voted, and some again"


@pytest.mark.e2e
async def test_power_is_cut_only_once_each_validator_has_the_last_anchors(cluster: Cluster) -> None:
    """A ballot can overtake anchors, so its confirmation does not show that they are final, or on every validator."""
    await asyncio.to_thread(cluster.up)
    network, table = require(cluster.data_dir), ProcessTable(cluster.data_dir)
    # The last ballot overtakes the anchors that are not in flight yet. So many of those take several more blocks.
    backlog = 4 * BatchConfig().in_flight_max

    async def disturb(injector: Injector, load: Load) -> None:
        paused = ("validator-1", "validator-2")
        # Unlike a fault, this delay stays, so validator-3 gets the last block later than the gateway.
        await asyncio.to_thread(table.set_link_faults, network, [LinkFault("delay", ("validator-3",), ms=300)])
        for name in paused:
            injector._signal(name, signal.SIGSTOP)
        for _ in range(backlog // 4):
            await asyncio.gather(*(load._anchor(0) for _ in range(4)))
        for name in paused:
            injector._signal(name, signal.SIGCONT)

    try:
        chaos = Chaos(network, table, Console(quiet=True))
        result = await chaos.run(disturb, Plan(seed=1, duration_s=0, rate=1), clients=4, waits_s=(0,))
    finally:
        await asyncio.to_thread(stop_all, table, network)
    assert not result.violations, f"{len(result.violations)} violations, the first: {result.violations[0]}"
    assert min(len(disk.anchors) for disk in result.contents) >= backlog


@pytest.mark.e2e
def test_attacks_cause_no_lost_record_and_no_unbounded_memory_use(cluster: Cluster) -> None:
    """Run all attacks at once. Honest callers' response times are not checked, because they depend on the machine."""
    cluster.up()
    options = ("--attack", "together", "--duration", "12", "--seed", "3", "--data-dir", str(cluster.data_dir))
    told = cluster.psephos("chaos", *options, check=False, timeout_s=280).stdout
    reports = list((cluster.data_dir / "chaos").glob("report.json"))
    assert reports, f"{told}{cluster.logs()}"
    report = json.loads(reports[0].read_text())
    quiet, attacked = report["attacks"]
    assert quiet["attack"] == "none"
    assert attacked["attack"] == "together"
    assert report["outcomes"]["ok"] > 20
    assert report["anchors"] > 5
    assert report["violations"] == [], told
    assert {row["state"] for row in cluster.status().values()} == {"running"}


@pytest.mark.e2e
@pytest.mark.long
def test_clients_who_give_up_and_retry_are_served_and_refused_exactly(cluster: Cluster) -> None:
    """The goals for times and shares are not checked, because they depend on the machine."""
    cluster.up()
    options = ("--attack", "retries", "--data-dir", str(cluster.data_dir))
    told = cluster.psephos("chaos", *options, check=False, timeout_s=600).stdout
    report = json.loads((cluster.data_dir / "chaos" / "report.json").read_text())
    _, attacked = report["attacks"]
    assert attacked["seconds"] >= 20
    assert min(attacked["sent"]["accepted"], attacked["sent"]["overloaded"]) > 0, told
    assert [is_met for words, _, is_met in attacked["goals"] if words == EXACT] == [True], told
    assert all(one["rule"].startswith("bound: ") for one in report["violations"]), told


@pytest.mark.e2e
def test_a_run_with_a_key_is_interrupted_heals_and_is_played_again(cluster: Cluster, tmp_path: Path) -> None:
    key, out = "psk_" + "k" * 40, tmp_path / "my run"
    keys = [
        {"name": name, "sha256": hashlib.sha256(secret.encode()).hexdigest(), "scopes": scopes}
        for name, secret, scopes in (("lab", key, ["vote", "anchor", "read"]), ("weak", f"{key}w", ["vote", "read"]))
    ]
    plain = cluster.environment
    cluster.environment = {**plain, "PSEPHOS_GATEWAY_API_KEYS": json.dumps(keys)}
    cluster.up()
    cluster.environment = plain  # as in another terminal
    faults = [Fault("pause", ("validator-1", "validator-2"), 0), Fault("kill", ("validator-3",), 7, 0.5)]
    (tmp_path / "plan.toml").write_text(dump_plan(Plan(duration_s=8, faults=faults)))
    words = ["chaos", "--data-dir", str(cluster.data_dir), "--plan", str(tmp_path / "plan.toml"), "--out", str(out)]

    def vote(voter: str) -> object:
        body = {"election_id": 1, "voter_id": voter, "choice": 0}
        headers = {"X-API-Key": key, "Prefer": "wait=20"}
        return cluster.http.post(f"{cluster.gateway_url}/api/votes/submit", json=body, headers=headers).json()["status"]

    (key_file := tmp_path / "key").write_text(f"{key}w")
    for given in ([], ["--api-key-file", str(key_file)]):
        refused = cluster.psephos(*words, *given, check=False)
        assert (refused.returncode, "--api-key-file" in refused.stderr, out.exists()) == (2, True, False)

    key_file.write_text(key)
    pids = set(cluster.pids())
    command = [
        sys.executable,
        "-P",
        "-m",
        "psephos",
        *words,
        "--api-key-file",
        str(key_file),
        "--revote",
        "--clients",
        "3",
    ]
    with subprocess.Popen(command, env=cluster.environment, stdout=subprocess.PIPE, text=True) as running:
        assert running.stdout is not None
        assert any("pause validator-1" in line for line in running.stdout)
        running.terminate()
        told = running.communicate(timeout=200)[0]
    report, history = read_run(out)
    assert (running.returncode, report["verdict"], "is healed" in told) == (143, "interrupted", True), told
    assert set(report["promises"].values()) == {"not checked"}
    assert fault_times(history).keys() == {("pause", "begin"), ("pause", "end"), ("pause", "back"), ("kill", "skipped")}
    assert (set(cluster.pids()), vote("first")) == (pids, "confirmed")
    assert not any(key in text for text in (told, *(path.read_text() for path in out.iterdir())))

    replay = shlex.split(report["replay"])[1:]
    assert {"--revote", "--clients", "--api-key-file"} <= {*replay}
    cluster.psephos(*replay, timeout_s=280)
    assert vote("second") == "confirmed"
    if Path("/proc/self/environ").exists():
        assert cluster.http.post(f"{cluster.gateway_url}/api/votes/submit").status_code == 401, "the keys were dropped"
    again, _ = read_run(out)
    assert (again["seed"], again["replay"], again["verdict"]) == (report["seed"], report["replay"], "kept")


def _kills(seed: int) -> list[Fault]:
    """One kill after another. validator-1 is never killed, to show whether lost connections make its memory grow."""
    dice = random.Random(seed)
    targets = dice.choices(["validator-2", "validator-3", "gateway", "bootnode"], [4, 4, 1, 1], k=KILLS)
    return [
        Fault("kill", (target,), 3 + index * EVERY_S, dice.uniform(0, 0.8 * EVERY_S))
        for index, target in enumerate(targets)
    ]


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.timeout(1800)
async def test_two_hundred_kills_lose_nothing_and_leak_nothing(cluster: Cluster) -> None:
    await asyncio.to_thread(cluster.up)
    network, table = require(cluster.data_dir), ProcessTable(cluster.data_dir)
    plan = _kills(1)

    async def disturb(injector: Injector, _: Load) -> None:
        await injector.run(plan)

    try:
        chaos = Chaos(network, table, Console(quiet=True))
        result = await chaos.run(disturb, Plan(seed=1, duration_s=3 + KILLS * EVERY_S, rate=15), clients=4)
    finally:
        await asyncio.to_thread(stop_all, table, network)
    assert not result.violations, "\n".join(map(str, result.violations))
    assert len(result.injected) == KILLS
    assert len({usage.pid for usage in result.usages}) > KILLS / 2
    check_growth(result)


def check_growth(result: ChaosRecord) -> None:
    """Check for leaks: each process's memory and file descriptors may grow only slightly after the warm-up."""
    by_name: dict[str, list[Usage]] = defaultdict(list)
    for usage in result.usages:
        by_name[usage.name].append(usage)
    for name, usages in by_name.items():
        quarter = len(usages) // 4
        early = usages[quarter : 2 * quarter]
        late = usages[-quarter:]
        # A burst of calls, as after a gateway's restart, opens many pooled connections at both ends. That may happen in
        # any quarter, so two peaks cannot be compared. A leak stays, and so it raises the median above the early peak.
        early_descriptors = max(usage.descriptors for usage in early)
        late_descriptors = median(usage.descriptors for usage in late)
        assert late_descriptors <= early_descriptors + 6, f"{name}: {[usage.descriptors for usage in usages]}"
        early_mib = max(usage.resident_bytes for usage in early) / MIB
        late_mib = max(usage.resident_bytes for usage in late) / MIB
        assert late_mib <= early_mib + 24, f"{name}: {early_mib:.0f} → {late_mib:.0f} MiB"
