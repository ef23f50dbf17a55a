"""`psephos validators`: lists the validators, proposes changes, and votes on them."""

import argparse
from collections.abc import Collection
from contextlib import closing

from chain.finality import crash_tolerance, quorum, tolerance
from psephos.commands.trustees import newest_ceremonies
from psephos.helpers.governance import add_member_options, members_after, read_change, show_votes, vote, voting_keys
from psephos.helpers.nodeclient import NodeClient, find_node
from psephos.helpers.output import Document, result
from psephos.helpers.quorum_check import check_quorum, find_absent
from serving.text.plural import counted

EXAMPLES = (
    "psephos validators list",
    "psephos validators propose add 0x70997970C51812dc3A010C7d01b50e0d17dc79C8",
    "psephos validators votes",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    add_member_options(parser, "validator").add_argument(
        "--yes", action="store_true", help="vote even if the change would halt the chain (too few active validators)"
    )


def run(options: argparse.Namespace) -> int:
    with closing(find_node(options.data_dir, options.rpc)) as node, result(options) as document:
        if options.action == "propose":
            _propose(options, node)
        else:
            document |= show_votes(options, node) if options.action == "votes" else _show_validators(node)
    return 0


def describe_fault_tolerance(count: int) -> str:
    """Describe the quorum and the fault tolerance of a set of `count` validators."""
    return (
        f"{counted(count, 'validator')}, quorum {quorum(count)}: tolerates {crash_tolerance(count)} crashed and "
        f"{tolerance(count)} Byzantine"
    )


def _propose(options: argparse.Namespace, node: NodeClient) -> None:
    change = read_change(options)
    now = node.ask("poa_getValidators")["next"]
    keys = voting_keys(options, now)
    after = members_after(change, now)
    print(f"now:   {describe_fault_tolerance(len(now))}")
    print(f"after: {describe_fault_tolerance(len(after))}")
    _warn_of_trustees(node, set(now) - after)
    _check_active_quorum(options, node, after, now)
    vote(node, keys, change)


def _warn_of_trustees(node: NodeClient, leaving: set[str]) -> None:
    members = {member for ceremony in newest_ceremonies(node) if ceremony for member in ceremony.members}
    for address in sorted(leaving & members):
        print(
            f"warning: {node.name(address)} is also a trustee, and its share works only with this key. Without it, "
            "secret elections may never be counted. Keep its node.key and trustee.json until those that exist are "
            "counted, and vote for new trustees: psephos trustees propose ADDRESS …"
        )


def _check_active_quorum(options: argparse.Namespace, node: NodeClient, after: set[str], now: Collection[str]) -> None:
    """Warn about each inactive validator in `after`.

    Raises CommandError if the active validators are not a quorum, unless --yes is given.
    """
    absent = find_absent(node, after)
    for address, reason in sorted(absent.items()):
        advice = ". First add it to the validators' [p2p] observers, start it, and let it sync"
        warning = f"{node.name(address)} {reason}, so it counts as crashed until it takes part"
        print(f"warning: {warning}{'' if address in now else advice}")
    if warning := check_quorum(len(after), len(after) - len(absent), is_sure=options.yes):
        print(f"warning: {warning}")


def _show_validators(node: NodeClient) -> Document:
    sets = node.ask("poa_getValidators")
    status = node.ask("poa_status")
    heights = {peer["address"]: peer.get("height") for peer in status["peers"]} | {status["address"]: status["height"]}
    print(f"height {int(sets['height'], 16) + 1}: {describe_fault_tolerance(len(sets['next']))}")
    validators = []
    for address in sets["next"]:
        height = heights.get(address)
        seen = f"at height {int(height, 16)}" if height else "connected" if address in heights else "not connected"
        print(f"  {node.name(address)}  {seen}")
        reported = {"connected": address in heights, "height": int(height, 16) if height else None}
        validators.append(node.named(address) | reported)
    return {"height": int(sets["height"], 16), "quorum": quorum(len(validators)), "validators": validators}
