"""`psephos gateways`: lists the gateways, proposes changes, and votes on them."""

import argparse
from collections.abc import Iterator
from contextlib import closing

from chain.contracts.addresses import ELECTIONS
from chain.contracts.elections import storage
from chain.contracts.layout import StorageReader
from chain.errors import CommandError
from psephos.helpers.governance import add_member_options, members_after, read_change, show_votes, vote, voting_keys
from psephos.helpers.nodeclient import NodeClient, find_node
from psephos.helpers.output import Document, result
from serving.text.plural import counted

ELECTIONS_SHOWN = 10
EXAMPLES = (
    "psephos gateways list",
    "psephos gateways propose add 0x70997970C51812dc3A010C7d01b50e0d17dc79C8",
    "psephos gateways votes",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    add_member_options(parser, "gateway").add_argument(
        "--yes",
        action="store_true",
        help="remove or replace a gateway even if an unfinished election depends on it, which gives up its votes",
    )


def run(options: argparse.Namespace) -> int:
    """Connect to a node, then list the gateways, list the votes, or propose a change."""
    with closing(find_node(options.data_dir, options.rpc)) as node, result(options) as document:
        if options.action == "propose":
            _propose(options, node)
        else:
            document |= show_votes(options, node) if options.action == "votes" else _show_gateways(node)
    return 0


def _propose(options: argparse.Namespace, node: NodeClient) -> None:
    change = read_change(options)
    sets = node.ask("poa_getValidators")
    keys = voting_keys(options, sets["next"])
    if not change.kind.adds and f"0x{change.account.hex()}" in sets["gateways"]:
        _check_elections(node, change.account, is_sure=options.yes)
    if not members_after(change, sets["gateways"]):
        print("warning: this removes the last gateway. No votes or anchors are accepted until a gateway is added")
    vote(node, keys, change)


def _check_elections(node: NodeClient, gateway: bytes, *, is_sure: bool) -> None:
    """Warn if the gateway may hold votes of unfinished elections. Raises CommandError then, unless `is_sure`."""
    now_s = int(node.ask("eth_getBlockByNumber", "latest", False)["timestamp"], 16)
    elections = list(_depending_on(gateway, node, now_s))
    naming = [election for election in elections if node.storage(ELECTIONS, election.base + storage.REGISTRARS)]
    warnings = []
    if others := [election for election in elections if election not in naming]:
        warnings.append(
            f"{node.name('0x' + gateway.hex())} may hold accepted votes of unfinished elections: {_ids(others)}. "
            "Removing it gives up those votes, and the results will still say that delivery is `complete`."
        )
    if naming:
        warnings.append(
            f"Unfinished elections name this gateway as a registrar: {_ids(naming)}. They go on waiting for it. "
            "Their delivery times out if it no longer runs, or if a closed network no longer takes its transactions."
        )
    if warnings and not is_sure:
        raise CommandError(
            f"{' '.join(warnings)} Nothing was sent. Bring the gateway back, or check with `psephos journal verify` "
            "that it holds no votes (docs/guides/retire-gateway.md). To vote anyway, add --yes"
        )
    for warning in warnings:
        print(f"warning: {warning}")


def _depending_on(gateway: bytes, state: StorageReader, now_s: int) -> Iterator[storage.Election]:
    """The elections that wait for this gateway's ballots at the Unix time `now_s`, or will when their voting ends.

    The chain has no list of unfinished elections, so this reads two slots of every election.
    """
    if storage.is_client(state, gateway):
        return
    for id_ in storage.election_ids(state):
        if storage.read_awaited_end(state, id_, now_s) is not None:
            election = storage.require_election(state, id_)
            if storage.is_registrar(state, election, gateway) and not storage.has_delivered(state, election, gateway):
                yield election


def _ids(elections: list[storage.Election]) -> str:
    more = f" and {len(elections) - ELECTIONS_SHOWN} more" if len(elections) > ELECTIONS_SHOWN else ""
    return ", ".join(str(election.id) for election in elections[:ELECTIONS_SHOWN]) + more


def _show_gateways(node: NodeClient) -> Document:
    sets = node.ask("poa_getValidators")
    gateways = sets["gateways"]
    print(f"{counted(len(gateways), 'gateway')} after height {int(sets['height'], 16)}")
    for address in gateways:
        print(f"  {node.name(address)}")
    return {"height": int(sets["height"], 16), "gateways": [node.named(address) for address in gateways]}
