"""Tests the parts of `psephos chaos --attack` that need no network: arguments, latency measurement and verdicts."""

import asyncio
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from chain.errors import CommandError
from chain.genesis import Genesis
from cluster.network import NetworkLayout, Ports, local_network
from gateway.elections.nullifier import ElectionKey
from laboratory.chaos.attacks.catalogue import ATTACKS, parse_attacks
from laboratory.chaos.attacks.runner import AttackPhase, ballot_latencies
from laboratory.chaos.attacks.target import AttackTarget, attack_target_of
from laboratory.chaos.attacks.verdict import MEMORY_MAX, judge, violations
from laboratory.chaos.load import Load
from laboratory.chaos.sampler import Usage
from laboratory.history import AnchorRequest, BallotRequest, DiskContents, LoggedAnchor, LoggedBallot, Outcome

GENESIS = Genesis(chain_id=1, timestamp=1, validators=(b"\1" * 20,))
DOCUMENT = Path(__file__).resolve().parents[3] / "docs/guides/attacks.md"


def target(network: NetworkLayout) -> AttackTarget:
    return attack_target_of(network, GENESIS, b"")


def test_attacks_stay_on_this_machine() -> None:
    network = local_network(3, Ports(), chain_id=1, dev=True, block_interval_ms=100)
    assert len(target(network).http_addresses) == 5
    for position in range(len(network.processes)):
        for host in ("192.0.2.1", "example.org", "0.0.0.0"):
            processes = list(network.processes)
            processes[position] = replace(processes[position], host=host)
            with pytest.raises(CommandError, match=f"only go to loopback addresses, not to {host}"):
                target(replace(network, processes=tuple(processes)))


async def test_attacker_refuses_a_port_outside_the_network() -> None:
    own = target(local_network(3, Ports(), chain_id=1, dev=True, block_interval_ms=100))
    with pytest.raises(CommandError, match="not a port of this network"):
        await own.open(own.gateway._replace(port=22))


def test_attack_names_are_parsed_and_documented() -> None:
    assert parse_attacks("all") == parse_attacks("together") == tuple(ATTACKS)
    assert parse_attacks("gas, logs,gas") == ("gas", "logs")
    with pytest.raises(CommandError, match="--attack meteor: expected all, together, retries, or a comma-separated"):
        parse_attacks("meteor")
    assert parse_attacks("retries") == ("retries",)
    assert "retries" not in parse_attacks("all")
    with pytest.raises(CommandError):
        parse_attacks("gas,retries")
    text = DOCUMENT.read_text()
    for name in ATTACKS:
        assert f"| `{name}` | " in text


def request(name: str, began_s: float, ended_s: float, outcome: Outcome) -> BallotRequest:
    record = name.encode().ljust(32)
    return BallotRequest("submit", record, record, b"\0", began_s, ended_s, outcome)


def test_ballot_latency_runs_from_first_send_to_final_response() -> None:
    requests = [
        request("before", 0.0, 3.0, "ok"),
        request("quick", 1.0, 1.1, "ok"),
        request("again", 1.0, 1.5, "unknown"),
        request("again", 2.0, 4.0, "ok"),
        request("second", 1.2, 1.3, "refused"),
        request("overtaken", 1.2, 1.4, "replaced"),
        request("never", 1.5, 9.0, "pending"),
    ]
    assert ballot_latencies(requests, 1.0, 2.0) == pytest.approx([0.1, 0.1, 0.2, 3.0, float("inf")])


async def test_a_slow_load_begins_without_a_burst_and_stops_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A burst in the control phase would set a throughput that no recovery can reach."""
    monkeypatch.setattr(Load, "_ask", asked := AsyncMock(return_value=(202, {"status": "pending"})))
    load = Load(("http://127.0.0.1:1",), ElectionKey(bytes(32), 1), seed=0, rate=1e-9, clients=48)
    work = asyncio.create_task(load.run())
    for _ in range(10):  # each client gets its turn
        await asyncio.sleep(0)
    load.stopping.set()
    await asyncio.wait_for(work, 60)
    await load.close()
    assert asked.call_count == 0


def test_each_exceeded_limit_is_reported_as_a_breach() -> None:
    ballots = [LoggedBallot(str(n).encode().ljust(32), str(n).encode().ljust(32), b"\0", 1, b"") for n in range(100)]
    requests = [request(str(n), 1.0, 1.5, "ok") for n in range(100)]
    anchor = LoggedAnchor(b"a" * 32, b"r" * 32)
    anchors = [AnchorRequest(anchor, 1.0, 1.1, "pending")]
    disk = DiskContents("validator-1", (), tuple(ballots), (), anchors=(anchor,))
    usage = Usage(1.5, "validator-1", 7, MEMORY_MAX, 9)
    phase = AttackPhase("gas", 1.0, 2.0, 0.5, {"transactions": 1})

    def breaches(**changed: object) -> list[str]:
        given = {"phase": phase, "requests": requests, "anchors": anchors, "usages": [usage], "disks": [disk]}
        row = judge(**{**given, **changed})  # type: ignore[arg-type]
        assert len(violations([row])) == len(row["breaches"])
        found: list[str] = row["breaches"]
        return found

    assert breaches() == []
    assert breaches(requests=[*requests[2:], *(request(str(n), 1.0, 2.1, "ok") for n in range(2))]) == ["slow"]
    assert breaches(disks=[replace(disk, ballots=tuple(ballots[1:]))]) == ["lost"]
    assert breaches(disks=[disk, replace(disk, anchors=())]) == ["lost"]
    assert breaches(usages=[replace(usage, resident_bytes=MEMORY_MAX + 1)]) == ["memory"]
    assert breaches(phase=replace(phase, sent={})) == ["idle"]
    assert breaches(phase=replace(phase, recovery_s=None)) == ["recovery"]


@pytest.mark.parametrize(("name", "count"), [("gas", 1), ("together", 0), ("none", 0)])
def test_only_one_attack_alone_fails_by_being_slow(name: str, count: int) -> None:
    row = judge(AttackPhase(name, 1.0, 2.0, 0.5, {"transactions": 1}), [request("a", 1.0, 4.0, "ok")], [], [], [])
    assert (row["p99_ms"], row["goal_p99_ms"], row["breaches"]) == (3_000, 1_000, ["slow"])
    assert len(violations([row])) == count
