"""Real runtimes trace every step, and nobody can make a trace grow beyond its bounds."""

from typing import Any

from chain.finality import Certificate, MessageKind, Statement
from light.following.traces import EVENTS_MAX, HEIGHTS_KEPT
from node.consensus.codec import encode_message
from node.consensus.messages import SignedStatement, Unsigned
from node.monitoring.trace import AHEAD_MAX, Trace
from node.p2p.events import FrameReceived
from node.p2p.kinds import FrameKind
from tests.support.node.runtime_network import Node
from tests.support.node.traces import address, dead_proposer, responses, started

OWN, PEER = bytes([1]) * 20, bytes([2]) * 20


def steps(view: Any, validator: str) -> list[tuple[str, int]]:
    return [(one["kind"], int(one["round"], 16)) for one in view["events"] if one["validator"] == validator]


async def prepare(victim: Node, sender: Node, height: int, round_: int, number: int = 0) -> None:
    unsigned = Unsigned(Statement(MessageKind.PREPARE, height, round_, number.to_bytes(32, "big")))
    message = unsigned.signed(sender.key.sign(unsigned.digest(victim.ledger.domain)))
    await victim.handle(FrameReceived(sender.address, FrameKind.CONSENSUS, encode_message(message)))


async def test_a_trace_has_every_message_even_those_that_come_after_the_block() -> None:
    net, nodes = await started()
    for node in nodes[:4]:
        kinds = sorted(one["kind"] for one in responses(net, 1)[address(node)]["events"])
        assert kinds == ["commit"] * 4 + ["final"] + ["prepare"] * 4 + ["proposal"]
    assert responses(net, 2)[address(nodes[0])] == {"height": "0x2", "events": []}
    assert responses(net, 3)[address(nodes[0])] is None


async def test_a_dead_proposer_shows_as_timeout_round_change_and_new_proposal() -> None:
    net = await dead_proposer()
    first, _, dead, heir, _ = map(address, net.nodes.values())
    view = responses(net, 2)[first]
    assert steps(view, first) == [("timeout", 0), ("roundChange", 1), ("prepare", 1), ("commit", 1), ("final", 1)]
    assert steps(view, heir)[:2] == [("roundChange", 1), ("proposal", 1)]
    assert steps(view, dead) == []


async def test_no_non_member_makes_a_trace_grow_and_a_validator_only_its_own_part() -> None:
    net, (victim, byzantine, honest, _, observer) = await started()
    assert victim.runtime is not None
    trace = victim.runtime.trace
    before = trace.count
    for height in range(1, 9):
        await prepare(victim, observer, height, 0)  # the nearest that a non-member gets: connected, with a valid key
        await prepare(victim, byzantine, 2 + AHEAD_MAX + height, 0)
        assert trace.view(100 + height) is None
    assert (trace.count, list(trace._heights)) == (before, [1, 2])
    for number in range(3 * EVENTS_MAX):
        await prepare(victim, byzantine, 2, 2 + number // 2, number)
    assert trace.count == before + EVENTS_MAX
    assert await net.run(net.all_reach(2))
    assert "prepare" in dict(steps(trace.view(2), address(honest)))


def test_many_rounds_keep_their_beginning_and_end_and_old_heights_go() -> None:
    trace = Trace(OWN, lambda: 0)
    trace.begin(1, (OWN, PEER))
    for round_ in range(1, 101):
        statement = Statement(MessageKind.ROUND_CHANGE, 1, round_, None)
        trace.sent(SignedStatement(statement, b"ours"))
        trace.received(SignedStatement(statement, b"ours"), PEER)  # sent back, as after a reconnection
        assert trace.count == 2 * round_ - 1
        for _ in range(2):
            trace.received(SignedStatement(statement, b"theirs"), PEER)
    assert [round_ for _, round_ in steps(trace.view(1), "0x" + PEER.hex())] == [*range(1, 17), *range(69, 101)]
    for height in range(1, 301):
        trace.final(Certificate(height, 0, bytes(32), ()))
        trace.begin(height + 1, (OWN, PEER))
    trace.received(SignedStatement(statement, b"theirs"), PEER)
    assert [height for height in range(400) if trace.view(height)] == [*range(301 - HEIGHTS_KEPT, 302)]
