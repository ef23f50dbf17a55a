"""Merged traces say who waits for whom, whatever the clocks, and whatever one validator answers."""

import pytest

from light.following.traces import EVENTS_MAX, explain, merge
from tests.support.node.traces import dead_proposer, merged, names, responses, split, started


async def test_a_split_names_who_waits_for_whom() -> None:
    wait = "wait in round 1 for ROUND-CHANGEs: 2 of the 3 needed, and none from"
    assert explain(merged(await split(), 2))[2:] == [
        f"validator-1 and validator-2 {wait} validator-3 and validator-4.",
        f"validator-3 and validator-4 {wait} validator-1 and validator-2.",
    ]


@pytest.mark.parametrize("error_ms", [0, -300, 3_600_000])
async def test_a_wrong_clock_is_set_by_the_others(error_ms: int) -> None:
    net = await dead_proposer()
    given, first = responses(net, 2), next(iter(names(net)))
    for event in given[first]["events"]:
        event["timeMs"] = hex(int(event["timeMs"], 16) + error_ms)
    trace = merge(2, names(net), given)
    assert trace.lanes == merged(net, 2).lanes
    assert (f"validator-1 by {-error_ms:+,} ms" in explain(trace)[-1]) == bool(error_ms)


async def test_a_byzantine_node_spoils_only_its_own_lane() -> None:
    net, _ = await started()
    given, (byzantine, other, *_) = responses(net, 1), names(net)
    event = given[byzantine]["events"][0]
    lies: list[object] = [None, 5, "x", [], {}, {"height": "0x2", "events": [event]}]
    wrong: list[object] = [[], {}, 1.5, "<b>", "-0x1", "0x" + "f" * 99]
    lists = [[event | {name: value}] for name in event for value in wrong]
    lists += [[event] * 1000, [None], [event | {"kind": "final", "validator": other}]]
    for lie in lies + [{"height": "0x1", "events": events} for events in lists]:
        trace = merge(1, names(net), given | {byzantine: lie})
        assert not trace.lanes.get(byzantine), lie
        assert trace.lanes[other] == merged(net, 1).lanes[other]
    given[byzantine]["events"] = [event | {"round": hex(number)} for number in range(300)]
    assert len(merge(1, names(net), given).lanes[byzantine]) == EVENTS_MAX
