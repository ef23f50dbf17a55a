"""`psephos rules`: shows the rules version and each validator's readiness to upgrade. It can also vote on upgrades."""

import argparse
from contextlib import closing
from typing import Any

from chain.contracts.proposals import Change, ProposalKind, ProposalStatus
from chain.contracts.upgrade import HEIGHT_MAX, NO_UPGRADE, NOTICE_BLOCKS, VERSION_MAX, Upgrade
from chain.errors import CommandError
from chain.finality import quorum
from chain.rules import NEWEST
from psephos.helpers.governance import describe_upgrade, read_proposals, show_proposal, vote, voting_keys
from psephos.helpers.nodeclient import NodeClient, find_node
from psephos.helpers.options import add_key_options, add_node_options, same_network
from psephos.helpers.output import Document, add_json, result
from serving.text.plural import counted

# By default, new rules take effect this many blocks after the proposal. That delay is a matter of seconds under load,
# and of minutes on an idle network.
AHEAD_BLOCKS = 100
EXAMPLES = ("psephos rules", "psephos rules propose")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "A decision needs the votes of more than half of the validators. Without --key, this command votes with "
        "each validator key under --data-dir in turn, until there are enough votes."
    )
    parser.add_argument(
        "action",
        nargs="?",
        choices=("show", "propose", "withdraw"),
        default="show",
        help="`propose` votes for the next version; `withdraw` votes to cancel an upgrade that is not in force yet",
    )
    parser.add_argument("--rules-version", type=int, metavar="N", help="the version (default: the newest supported)")
    parser.add_argument("--height", type=int, metavar="H", help="the activation height (default: 100 blocks ahead)")
    parser.add_argument("--yes", action="store_true", help="propose even if some validators are not ready")
    add_key_options(parser)
    add_node_options(parser)
    add_json(parser)


def run(options: argparse.Namespace) -> int:
    if options.json and options.action != "show":
        raise CommandError(f"--json applies only to `psephos rules show`, not to `{options.action}`")
    with closing(find_node(options.data_dir, options.rpc)) as node, result(options) as document:
        network = _Network(node)
        if options.action == "show":
            document |= _show(options, node, network)
        else:
            change = _propose(options, node, network) if options.action == "propose" else _withdraw(network)
            vote(node, voting_keys(options, network.validators), change)
    return 0


class _Network:
    """One node's view of the network: the current rules, and the newest version that each validator supports."""

    def __init__(self, node: NodeClient) -> None:
        status = node.ask("poa_status")
        rules = status["rules"]
        decided = rules["decided"]
        self._node = node
        self.height = int(status["height"], 16)
        self.version = int(rules["version"], 16)
        self.decided = decided and Upgrade(int(decided["version"], 16), int(decided["height"], 16))
        self.validators: list[str] = node.ask("poa_getValidators")["next"]
        self.newest = {peer["address"]: int(peer["newestRules"], 16) for peer in status["peers"]}
        self.newest[status["address"]] = int(rules["newest"], 16)

    def unready(self, version: int) -> list[str]:
        """The validators that do not support this version, or are not connected."""
        return [address for address in self.validators if self.newest.get(address, 0) < version]

    def describe(self, address: str, version: int) -> str:
        """Format a line with the validator's name and whether it supports this version of the rules."""
        newest = self.newest.get(address)
        name = self._node.name(address)
        if newest is None:
            return f"{name}  not connected"
        if newest < version:
            return f"{name}  not ready: it knows only version {newest}, and needs a newer psephos"
        return f"{name}  ready"


def _show(options: argparse.Namespace, node: NodeClient, network: _Network) -> Document:
    wanted = network.decided.version if network.decided else max(NEWEST, network.version)
    print(f"version {network.version} of the rules is in force")
    if network.decided:
        left = counted(max(network.decided.height - network.height, 0), "block")
        print(f"version {wanted} is decided, and takes effect at height {network.decided.height} (in {left})")
    elif wanted > network.version:
        print(f"version {wanted} can be proposed: psephos rules propose{same_network(options)}")
    for address in network.validators:
        print(f"  {network.describe(address, wanted)}")
    return {
        "height": network.height,
        "version": network.version,
        "decided": network.decided._asdict() if network.decided else None,
        "validators": [node.named(one) | {"newest_version": network.newest.get(one)} for one in network.validators],
        "proposals": [show_proposal(node, row) for row, _ in _open_proposals(node)],
    }


def _propose(options: argparse.Namespace, node: NodeClient, network: _Network) -> Change:
    """Check and print the upgrade that the options ask for, and return the change to vote for."""
    version = options.rules_version or NEWEST
    if version > VERSION_MAX:
        raise CommandError(f"--rules-version {version}: expected at most {VERSION_MAX}")
    if version <= network.version < NEWEST:
        raise CommandError(f"--rules-version {version}: expected a later one than {network.version}, which is in force")
    if version <= network.version:
        raise CommandError(f"version {network.version} of the rules is in force: there is no later one to vote for")
    if network.decided and network.decided.version >= version:
        raise CommandError(f"version {network.decided.version} is decided already: see `psephos rules`")
    earliest = network.height + NOTICE_BLOCKS
    if options.height is not None and not earliest <= options.height <= HEIGHT_MAX:
        raise CommandError(f"--height {options.height}: expected {earliest} (head + {NOTICE_BLOCKS}) to {HEIGHT_MAX}")
    unready = network.unready(version)
    if unready and not options.yes:
        raise CommandError(
            f"not every validator is ready for version {version}:",
            *(f"  {network.describe(address, version)}" for address in unready),
            "Update these validators first, or pass --yes to vote anyway. With --yes, the rules change only when "
            f"{quorum(len(network.validators))} validators (a quorum) are ready. "
            "After the change, a validator that is not ready stops until you update it.",
        )
    proposed = [found for _, found in _open_proposals(node) if found.version == version]
    height = options.height or (proposed[-1].height if proposed else network.height + AHEAD_BLOCKS)
    upgrade = Upgrade(version, height)
    print(f"{describe_upgrade(upgrade)}:")
    return Change(ProposalKind.CHANGE_RULES, upgrade=upgrade)


def _withdraw(network: _Network) -> Change:
    """Print the pending decision, and return the change that withdraws it."""
    if not network.decided:
        raise CommandError("there is nothing to withdraw: no decision is pending")
    print(f"withdraw {describe_upgrade(network.decided)}:")
    return Change(ProposalKind.CHANGE_RULES, upgrade=NO_UPGRADE)


def _open_proposals(node: NodeClient) -> list[tuple[tuple[Any, ...], Upgrade]]:
    """The open proposals about the rules, oldest first."""
    rows = (row for row in read_proposals(node) if row[1] == ProposalKind.CHANGE_RULES)
    return [(row, Upgrade(*row[10:])) for row in rows if row[6] == ProposalStatus.OPEN]
