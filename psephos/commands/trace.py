"""`psephos trace`: shows how the validators agreed on a block, or where they stand."""

import argparse
import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from chain.errors import CommandError
from chain.hexes import data
from cluster.network import NODES, NetworkLayout, Process
from light.checking.identifiers import number_of_text
from light.following.rpc_client import RpcClient, RpcFailure, gather_responses, hex_int, hex_list
from light.following.traces import MESSAGES, OWN_WORD, Event, MergedTrace, event_view, explain, merge
from psephos.helpers.output import add_json, result
from psephos.helpers.target import add_target, open_target
from serving.network.link_estimate import SLOWEST_ROUND_TRIP_S

EXAMPLES = ("psephos trace", "psephos trace pending", "psephos trace 1 --json")
TIMEOUT_S = 3 * SLOWEST_ROUND_TRIP_S  # the first call also connects


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Merges what all validators that answer have seen of one height: each message of consensus, each timeout, and "
        "when the block was final. A validator keeps its last 256 heights in memory. Exit code 1: none has this one."
    )
    parser.add_argument(
        "height",
        nargs="?",
        type=_height,
        default="latest",
        metavar="HEIGHT",
        help="a number, `latest` (default), or `pending` for the height in progress, at which a chain is stalled",
    )
    add_target(parser)
    add_json(parser)


def _height(text: str) -> int | str:
    height = text if text in ("latest", "pending") else number_of_text(text)
    if height is None:
        raise argparse.ArgumentTypeError(f"expected a number, latest or pending, not {text!r}")
    return height


def run(options: argparse.Namespace) -> int:
    """Print the events of all validators in the order of time, and what they mean."""
    network, table = open_target(options)
    table.check_original(network)
    trace = asyncio.run(_collect(network, options.height))
    if trace is None:
        advice = table.advice(network, network.of_kind("validator")) or [f"{table.command_line('logs')} may show why"]
        raise CommandError(f"no validator answers: {'; '.join(advice)}")
    summary = explain(trace)
    if not trace.lanes:
        raise CommandError(summary[0])
    events = [(address, event) for address, lane in trace.lanes.items() for event in lane]
    events.sort(key=lambda pair: pair[1].time_ms)
    with result(options) as document:
        document["height"] = trace.height
        document["final"] = trace.is_final
        document["validators"] = [
            {"name": name, "address": one, "has_trace": one in trace.lanes, "shift_ms": trace.shifts_ms.get(one, 0)}
            for one, name in trace.names.items()
        ]
        document["events"] = [{"node": trace.names[address], **event_view(event)} for address, event in events]
        document["summary"] = summary
        document["note"] = OWN_WORD
        state = "final" if trace.is_final else "in progress"
        print(f"height {trace.height}, {state}; a quorum is {trace.quorum} of {len(trace.names)}")
        if events:
            print(f"\n{'ms':>7}  {'node':<13}  round  {'block':<11}  event")
            print(*(_line(trace, address, event) for address, event in events), sep="\n")
        print("", *summary, OWN_WORD, sep="\n")
    return 0


def _line(trace: MergedTrace, address: str, event: Event) -> str:
    what = event.kind
    if name := MESSAGES.get(event.kind):
        what = f"sends {name}" if event.validator == address else f"  gets {name} from {trace.names[event.validator]}"
    block = f"{event.block_hash[:10]}…" if event.block_hash else "–"
    return f"{event.time_ms - trace.began_ms:>7,}  {trace.names[address]:<13}  {event.round:>5}  {block:<11}  {what}"


async def _collect(network: NetworkLayout, wanted: int | str) -> MergedTrace | None:
    """Ask all nodes, since votes may have made an observer a validator. None if none answers. Raises CommandError."""
    nodes = network.of_kind(*NODES)
    client = RpcClient(connections_max=2 * len(nodes), hosts=len(nodes), uses_proxy=True)

    async def ask(asked: Sequence[Process], method: str, *parameters: object) -> Mapping[Process, Any]:
        responses = await gather_responses(client.call(node.url, method, parameters, TIMEOUT_S) for node in asked)
        return dict(zip(asked, responses, strict=True))

    try:
        heads = {}
        for node, response in (await ask(nodes, "eth_blockNumber")).items():
            with suppress(RpcFailure):
                heads[node] = hex_int(response)
        if not heads:
            return None
        head = max(heads.values())
        height = wanted if isinstance(wanted, int) else max(1, head + (wanted == "pending"))
        if not 1 <= height <= head + 1:
            raise CommandError(f"HEIGHT {height}: expected 1 to {head + 1}, which is the height in progress")
        traces = await ask(list(heads), "poa_getTrace", hex(height))
        sets = await ask(list(heads), "poa_getValidators", hex(height - 1))
    finally:
        await client.close()
    names = {node.address: node.name for node in nodes}
    for response in sets.values():
        with suppress(RpcFailure, KeyError, TypeError):
            validators = {address: names.get(address, "") for address in map(data, hex_list(response["next"]))}
            return merge(height, validators, {node.address: trace for node, trace in traces.items()})
    return None
