"""What `psephos status` concludes from the responses of processes on other hosts."""

from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from typing import Any

import pytest

from cluster.findings import list_findings, list_unreachable
from cluster.network import Ports, Process, local_network
from cluster.probe import Health, Link, Prober
from cluster.survey import Survey, process_at
from serving.monitoring.conditions import Condition

LINKS = tuple(Link(f"validator-{number}", f"0x{number}") for number in range(1, 5))
CUT = tuple(replace(link, is_up=False) for link in LINKS)
GATEWAY = Health(True, True, level=1, links=LINKS, fingerprints={"master.secret": "a", "callback.secret": "b"})


@pytest.fixture
def survey() -> Iterator[Survey]:
    network = local_network(4, Ports(), chain_id=1, dev=False, block_interval_ms=1, gateways=2)
    with closing(Prober()) as prober:
        yield Survey(replace(network, genesis_hash="0xaa"), prober)


@pytest.mark.parametrize(
    ("changes", "codes"),
    [
        ({}, []),
        ({"fingerprints": {}}, []),
        ({"fingerprints": {"master.secret": "a", "callback.secret": "c"}}, ["secrets-differ"]),
        ({"genesis_hash": "0xbb", "fingerprints": {"master.secret": "c"}}, ["genesis-differs"]),
        ({"release": ""}, []),
        ({"release": "9.0.0"}, ["releases-differ"]),
        ({"level": 2, "links": (CUT[0], *LINKS[1:])}, ["validator-unreachable"]),
        ({"level": 2, "links": ()}, ["validator-unreachable"]),
        ({"conditions": (Condition("of-a-later-release", "…"),)}, ["of-a-later-release"]),
        ({"healthy": False}, ["unreachable"]),
    ],
)
def test_findings_if_only_the_gateways_respond(survey: Survey, changes: dict[str, Any], codes: list[str]) -> None:
    survey.health = {"gateway": GATEWAY, "gateway-2": replace(GATEWAY, **changes)}
    found = list_unreachable(survey) + list_findings(survey)
    assert [finding.code for finding in found] == codes
    assert all("gateway-2" in finding.processes for finding in found)


@pytest.mark.parametrize(
    ("ready", "gateway", "has_quorum"),
    [
        ((), Health(), None),
        ((), GATEWAY, True),
        ((), replace(GATEWAY, genesis_hash="0xbb"), None),
        ((), replace(GATEWAY, cause="no_quorum", links=CUT), None),
        ((), replace(GATEWAY, cause="undecided"), False),
        ((True,), Health(), True),
        ((False,), Health(), None),
        ((False, False), Health(), False),
    ],
)
def test_the_quorum(survey: Survey, ready: tuple[bool, ...], gateway: Health, has_quorum: bool | None) -> None:
    survey.validators = {link.address for link in LINKS}
    survey.health["gateway"] = gateway
    for link, is_ready in zip(LINKS, ready, strict=False):
        survey.health[link.name] = Health(True, is_ready, address=link.address)
    assert survey.has_quorum() is has_quorum


@pytest.mark.parametrize("url", ["", "http://[", "http://a..b", "file:///etc", "http://127.0.0.1:" + "9" * 30])
def test_a_url_that_a_node_has_made_up_is_only_unreachable(url: str) -> None:
    with closing(Prober()) as prober:
        assert not prober.ask([process_at("made-up", "bootnode", url)])["made-up"].healthy


def explore(survey: Survey, nodes: dict[str, Health], monkeypatch: pytest.MonkeyPatch) -> str:
    """Let only these nodes respond; validator-1 omits a member. Returns the URLs that were asked."""
    asked: list[str] = []

    def ask(_: Prober, processes: Iterable[Process]) -> dict[str, Health]:
        wanted = list(processes)
        asked.extend(process.url for process in wanted)
        return {process.name: nodes.get(process.name, Health()) for process in wanted}

    def members(_: Prober, node: Process) -> dict[str, set[str]]:
        links = LINKS[:3] if node.name == "validator-1" else LINKS
        return {"validator": {link.address for link in links}, "gateway": set()}

    for link in LINKS:
        survey.processes[link.name] = replace(survey.processes[link.name], address=link.address)
    monkeypatch.setattr(Prober, "ask", ask)
    monkeypatch.setattr(Prober, "members", members)
    survey.explore()
    return " ".join(asked)


@pytest.mark.parametrize("are_ready", [True, False])
def test_one_node_neither_hides_a_member_nor_names_a_place_to_ask(
    survey: Survey, are_ready: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    moved = replace(LINKS[3], endpoint="moved:30303")
    honest = Health(True, are_ready, height=5, links=(moved,), bootnodes={"http://new:30300": True})
    liar = Health(True, True, height=9, links=(replace(moved, endpoint="victim:1"),), bootnodes={"http://victim": True})
    asked = explore(survey, {"validator-1": liar, "validator-2": honest, "validator-3": honest}, monkeypatch)
    assert survey.processes["validator-4"].host == "moved"
    assert "http://new:30300" in asked
    assert "victim" not in asked


def test_even_the_only_node_cannot_choose_a_whole_request(survey: Survey, monkeypatch: pytest.MonkeyPatch) -> None:
    liar = Health(True, True, bootnodes={"http://victim/quit?": True, "http://victim/quit#": True})
    assert "victim" not in explore(survey, {"validator-1": liar}, monkeypatch)
