"""The diagram stays readable and harmless whatever validators say, and its route does not multiply callers' work."""

import asyncio
import random
from typing import Any
from xml.etree import ElementTree

import pytest

from light.following.traces import KINDS, Event, event_view, explain, merge
from portal.diagram import PLOT, draw, drawing
from portal.explorer import traces
from tests.support.gateway.network import Network, until
from tests.support.node.traces import names, responses, started


def test_quick_steps_have_room_after_a_long_stand() -> None:
    own = "0x" + "11" * 20
    acts = [(0, "timeout", 0), (1, "roundChange", 1), (600_000, "proposal", 1), (600_004, "commit", 1)]
    events = [event_view(Event(*act, own, None)) for act in [*acts, (600_008, "final", 1)]]
    shapes = drawing(merge(1, {own: "one"}, {own: {"height": "0x1", "events": events}}))
    places = {shape.text: float(shape.attributes["x"]) for shape in shapes if shape.tag == "text"}
    assert places["final"] - places["PROPOSAL"] > PLOT / 2
    assert {"round 0 fails", "no PROPOSAL", "round 1 decides", "+599 s"} <= places.keys()


def test_steps_that_are_all_slow_keep_one_scale() -> None:
    own = "0x" + "11" * 20
    acts = zip((0, 2, 27, 57, 97), ("timeout", "roundChange", "proposal", "commit", "final"), strict=True)
    events = [event_view(Event(ms, kind, min(ms, 1), own, None)) for ms, kind in acts]
    assert "ms, shortened" not in draw(merge(1, {own: "one"}, {own: {"height": "0x1", "events": events}}))


async def test_two_proposals_and_a_fork_are_shown() -> None:
    net, _ = await started()
    given = responses(net, 1)
    assert "FORK" not in draw(merge(1, names(net), given))
    for event in next(iter(given.values()))["events"]:
        event["blockHash"] = "0x" + "ab" * 32
    shown = draw(merge(1, names(net), given))
    assert "block 0xababab…" in shown
    assert "FORK: 0xababab… is final" in shown


def test_any_events_give_a_bounded_picture_without_foreign_markup() -> None:
    dice = random.Random(0)
    for _ in range(150):
        named = {f"0x{number:040x}": '<a b="&">' for number in range(dice.randint(1, 8))}
        given = {}
        for owner in list(named)[dice.randrange(2) :]:
            times = sorted(dice.getrandbits(dice.choice((1, 8, 48))) for _ in range(dice.choice((0, 1, 3, 20))))
            events = [
                Event(ms, dice.choice(KINDS), dice.getrandbits(dice.choice((1, 48))), dice.choice(list(named)), None)
                for ms in times
            ]
            given[owner] = {"height": "0x1", "events": list(map(event_view, events))}
        trace = merge(1, named, given)
        explain(trace)
        root = ElementTree.fromstring(draw(trace))
        assert {one.tag.partition("}")[2] for one in root.iter()} <= {"svg", "path", "rect", "text", "title"}
        assert all(0 <= float(one.get(name, 0)) < 2000 for one in root.iter() for name in ("x", "width"))


@pytest.mark.slow
async def test_callers_share_drawings_and_their_number_is_limited(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in {"FRESH_S": 600, "DRAWINGS_BURST": 2, "DRAWINGS_PER_S": 0.001, "HEIGHTS_KEPT": 3}.items():
        monkeypatch.setattr(traces, name, value)
    calls = []

    def lie(method: str, result: Any) -> Any:
        calls.append(method)
        return {"events": 7} if method == "poa_getTrace" else result

    network.proxies[1].tamper = lie
    for _ in range(4):
        network.node.mine()
    async with network.gateway() as (running, api):
        await until(lambda: running.follower.head.header.number == 4 and running.health.level() == 1, "all are known")
        for response in await asyncio.gather(*(api.get("/api/traces/4") for _ in range(10))):
            assert response.json()["diagram"][0]["tag"] == "svg"
            assert "no trace from validator-2." in response.json()["says"][-1]
        assert (await api.get("/api/traces/1")).json()["diagram"] == []
        assert calls.count("poa_getTrace") == 1
        codes = [(await api.get(f"/api/traces/{one}")).status_code for one in ("pending", 3, 0, 6, "x")]
        assert codes == [200, 429, 404, 404, 422]


@pytest.mark.slow
async def test_a_gateway_that_is_cut_off_does_not_deny_a_final_block(network: Network) -> None:
    async with network.gateway() as (running, api):
        network.kill_all()
        height = running.follower.head.header.number + 3
        for _ in range(3):
            network.node.mine()
        for path in ("blocks", "traces"):
            assert (await api.get(f"/api/{path}/{height}")).status_code == 503
