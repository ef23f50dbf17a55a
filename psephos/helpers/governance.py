"""Functions for proposals and votes, shared by `psephos validators`, `gateways` and `rules`."""

import argparse
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

from chain.address import parse_address
from chain.contracts.proposals import NOBODY, Change, ProposalKind, ProposalStatus
from chain.contracts.upgrade import Upgrade
from chain.errors import CommandError, as_command_error
from chain.signing import SigningKey
from cluster.creation import KEY_FILES
from psephos.commands.keys import open_key
from psephos.helpers.nodeclient import ContractRefusal, NodeClient
from psephos.helpers.options import add_key_options, add_node_options
from psephos.helpers.output import Document, add_json

KINDS = {
    ("validators", "add"): ProposalKind.ADD_VALIDATOR,
    ("validators", "remove"): ProposalKind.REMOVE_VALIDATOR,
    ("validators", "replace"): ProposalKind.REPLACE_VALIDATOR,
    ("gateways", "add"): ProposalKind.ADD_GATEWAY,
    ("gateways", "remove"): ProposalKind.REMOVE_GATEWAY,
    ("gateways", "replace"): ProposalKind.REPLACE_GATEWAY,
}
_WORDS = {kind: (which, verb) for (which, verb), kind in KINDS.items()}
CLOSED_SHOWN = 10
PAGE = 100


def members_after(change: Change, members: Collection[str]) -> set[str]:
    """Return the set that results from applying the change to `members` (lower-case 0x-hex addresses)."""
    account = "0x" + change.account.hex()
    replacement = "0x" + change.replacement.hex()
    if change.kind.adds:
        return {*members, account}
    return {*members, *((replacement,) if change.kind.replaces else ())} - {account}


def add_member_options(parser: argparse.ArgumentParser, member: str) -> argparse.ArgumentParser:
    """Add the actions on a set of members (`validator` or `gateway`), and return the parser of `propose`."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    propose = actions.add_parser(
        "propose",
        help="propose a change, or vote for a proposed change",
        description="A proposal needs a majority of the validators. To vote for an existing proposal, propose "
        "the same change. Without --key, the command votes with each validator key in --data-dir in turn, until the "
        "change is decided.",
    )
    propose.add_argument("change", choices=("add", "remove", "replace"))
    propose.add_argument("address", metavar="ADDRESS")
    propose.add_argument("new", nargs="?", metavar="NEW", help="for `replace`: the member that replaces ADDRESS")
    add_key_options(propose)
    listing = actions.add_parser("list", help=f"list the {member}s as of the next block")
    votes = actions.add_parser("votes", help="list the proposals and the votes on them")
    for action in (propose, listing, votes):
        add_node_options(action)
    add_json(listing)
    add_json(votes)
    return propose


def read_change(options: argparse.Namespace) -> Change:
    """Build the change from the arguments of `propose`. Raises CommandError."""
    kind = KINDS[options.command, options.change]
    if kind.replaces and options.new is None:
        raise CommandError("`replace` takes two addresses: the old member's and the new member's")
    if not kind.replaces and options.new is not None:
        raise CommandError(f"`{options.change}` takes only one address")
    with as_command_error(ValueError):
        return Change(kind, parse_address(options.address), parse_address(options.new) if kind.replaces else NOBODY)


def voting_keys(options: argparse.Namespace, validators: Iterable[str]) -> list[SigningKey]:
    """Load the keys given by --key. Without that option, load the validators' keys from the data directory."""
    members = {bytes.fromhex(address[2:]) for address in validators}
    named: list[Path] = options.key
    paths = named or sorted(options.data_dir.glob(f"*/{KEY_FILES['validator']}"))
    keys = [open_key(path, options.password_file) for path in paths]
    for path, key in zip(paths, keys, strict=True):
        if named and key.address not in members:
            raise CommandError(f"{path} is the key of 0x{key.address.hex()}, which is not a validator and cannot vote")
    voters = [key for key in keys if key.address in members]
    if not voters:
        raise CommandError(f"{options.data_dir} holds no validator's key: give a key file with --key")
    return voters


def vote(node: NodeClient, keys: Iterable[SigningKey], change: Change) -> None:
    """Vote for the change with each key in turn until it is decided. The first vote creates the proposal if needed."""
    is_about_rules = change.kind is ProposalKind.CHANGE_RULES
    function = "proposeRules" if is_about_rules else "propose"
    arguments = change.upgrade if is_about_rules else (int(change.kind), change.account, change.replacement)
    for key in keys:
        voter = node.name("0x" + key.address.hex())
        try:
            events = node.send(key, function, *arguments)
        except ContractRefusal as refusal:
            if refusal.name != "AlreadyVoted":
                raise
            print(f"{voter} has voted for this already")
            continue
        for name, values in events:
            if name == "Voted":
                print(f"{voter} voted for proposal {values[0]}: {values[2]} of {values[3]} votes needed")
            elif name == "Decided":
                print("decided" if is_about_rules else f"decided: in force from height {values[4]} on")
                return


def show_votes(options: argparse.Namespace, node: NodeClient) -> Document:
    """Print and return the open proposals, and the most recently closed ones."""
    rows = [row for row in read_proposals(node) if row[1] in _WORDS and _WORDS[row[1]][0] == options.command]
    is_open = [row for row in rows if row[6] == ProposalStatus.OPEN]
    closed = [row for row in rows if row[6] != ProposalStatus.OPEN]
    if not rows:
        print("nothing has been proposed yet")
    return {"proposals": [show_proposal(node, row) for row in (*closed[-CLOSED_SHOWN:], *is_open)]}


def read_proposals(node: NodeClient) -> Iterable[tuple[Any, ...]]:
    """All proposals, oldest first, as the Validators contract lists them."""
    for start in range(0, node.view("proposalCount"), PAGE):
        yield from node.view("proposals", start, PAGE)


def show_proposal(node: NodeClient, row: tuple[Any, ...]) -> Document:
    """Print and return one proposal, with its votes if it is open."""
    index, kind, account, replacement, _, _, status, decided_at, counted, needed, version, height = row
    if kind != ProposalKind.CHANGE_RULES:
        what = f"{_WORDS[kind][1]} {node.name(account)}"
    else:
        what = f"change to {describe_upgrade(Upgrade(version, height))}" if version else "withdraw the upgrade"
    if ProposalKind(kind).replaces:
        what += f" by {node.name(replacement)}"
    votes = node.view("votes", index) if status == ProposalStatus.OPEN else ()
    if status == ProposalStatus.DECIDED:
        print(f"{index}: {what}: decided at height {decided_at}")
    elif status == ProposalStatus.STALE:
        print(f"{index}: {what}: closed without a decision")
    else:
        print(f"{index}: {what}: {counted} of {needed} votes needed")
        for voter, counts in votes:
            print(f"     {node.name(voter)}{'' if counts else ' (no longer counts)'}")
    document = {"id": index, "kind": ProposalKind(kind).name.lower(), "status": ProposalStatus(status).name.lower()}
    if kind == ProposalKind.CHANGE_RULES:
        document |= {"version": version, "height": height}
    else:
        document |= {"address": account, "replacement": replacement if ProposalKind(kind).replaces else None}
    return document | {
        "decided_at": decided_at if status == ProposalStatus.DECIDED else None,
        "votes_needed": needed,
        "votes": [{"validator": voter, "counts": counts} for voter, counts in votes],
    }


def describe_upgrade(upgrade: Upgrade) -> str:
    """Describe an upgrade by its version and its height."""
    return f"version {upgrade.version} of the rules from height {upgrade.height} on"
