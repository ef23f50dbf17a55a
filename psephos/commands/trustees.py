"""`psephos trustees`: shows the trustees of secret elections, and lets validators vote to replace them or their key."""

import argparse
from collections.abc import Iterable
from contextlib import closing
from typing import NamedTuple

from chain.address import parse_address
from chain.contracts import trustees
from chain.contracts.trustees import CONTRACT, Phase
from chain.errors import CommandError, as_command_error
from chain.signing import SigningKey
from psephos.helpers.governance import voting_keys
from psephos.helpers.nodeclient import NodeClient, find_node
from psephos.helpers.options import add_key_options, add_node_options
from psephos.helpers.output import Document, add_json, result
from serving.text.plural import counted

ROUNDS = {
    Phase.COMMIT: "round 1 of 3, commitments",
    Phase.DEAL: "round 2 of 3, shares",
    Phase.CONFIRM: "round 3 of 3, confirmations",
    Phase.CONFIRMED: "done",
    Phase.ABANDONED: "abandoned",
}
EXAMPLES = ("psephos trustees list", 'psephos trustees propose "$A" "$B" "$C" --threshold 2', "psephos trustees renew")


class CeremonyStatus(NamedTuple):
    """A key ceremony as a node reports it; addresses are 0x-hex."""

    number: int
    members: tuple[str, ...]
    threshold: int
    phase: Phase
    awaited: tuple[str, ...]


def add_options(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    propose = actions.add_parser(
        "propose",
        help="vote for a new set of trustees; needs the votes of more than half of the validators",
        description="Once the vote passes, the trustees generate a new key together. The old key stays in use "
        "until the new one is confirmed. Without --key, this command votes with the validator keys in --data-dir.",
    )
    propose.add_argument("members", nargs="+", metavar="ADDRESS", help="a trustee's address (`psephos trustee init`)")
    propose.add_argument(
        "--threshold", type=int, metavar="N", help="how many trustees must decrypt (default: more than half)"
    )
    renew = actions.add_parser(
        "renew",
        help="vote for a new key, keeping the same trustees",
        description="A thief with enough shares of a key can decrypt every ballot encrypted with that key. Renew the "
        "key regularly, and before an important election.",
    )
    listing = actions.add_parser("list", help="show the trustees, and who is holding up a key ceremony")
    for action in (propose, renew):
        add_key_options(action)
    for action in (propose, renew, listing):
        add_node_options(action)
    add_json(listing)


def run(options: argparse.Namespace) -> int:
    """Show the trustees, or send the votes of validators."""
    with closing(find_node(options.data_dir, options.rpc)) as node, result(options) as document:
        if options.action == "list":
            in_force, newest = newest_ceremonies(node)
            document |= ceremonies_document(in_force, newest)
            _show(node, in_force, newest)
            return 0
        members, threshold = _read_proposed_set(options, node)
        keys = voting_keys(options, node.ask("poa_getValidators")["next"])
        _vote(node, keys, members, threshold)
    return 0


def read_ceremony(node: NodeClient, number: int) -> CeremonyStatus:
    """The ceremony with this number."""
    members, threshold, phase, awaited, _ = node.read(CONTRACT, "ceremony", number)
    members, awaited = (tuple("0x" + each.hex() for each in addresses) for addresses in (members, awaited))
    return CeremonyStatus(number, members, threshold, Phase(phase), awaited)


def newest_ceremonies(node: NodeClient) -> tuple[CeremonyStatus | None, CeremonyStatus | None]:
    """Return the ceremony that made the current key, and the most recent ceremony. Either may be None."""
    (newest,) = node.read(CONTRACT, "ceremonyCount")
    (in_force,) = node.read(CONTRACT, "keyInForce")
    return (read_ceremony(node, in_force) if in_force else None), (read_ceremony(node, newest) if newest else None)


def ceremonies_document(in_force: CeremonyStatus | None, newest: CeremonyStatus | None) -> Document:
    """The result of `newest_ceremonies`, for --json."""
    both = {"in_force": in_force, "newest": newest}
    return {name: one and one._asdict() | {"phase": one.phase.name.lower()} for name, one in both.items()}


def _show(node: NodeClient, in_force: CeremonyStatus | None, newest: CeremonyStatus | None) -> None:
    """Print the trustees, and the state of a running key ceremony."""
    if newest is None:
        print("There are no trustees, so secret elections cannot open. Run: psephos trustees propose ADDRESS …")
        return
    if in_force is not None:
        print(f"Key {in_force.number} is in force. Any {in_force.threshold} of these trustees can decrypt a tally:")
        _print_members(node, in_force.members)
    if newest == in_force:
        return
    print(f"Ceremony {newest.number} is generating a new key ({ROUNDS[newest.phase]}). It is waiting for:")
    _print_members(node, newest.awaited)
    made, met = node.read(CONTRACT, "complaints", newest.number)
    for member, complained, accused in zip(newest.members, made, met, strict=True):
        if complained or accused:
            name = node.name(member)
            print(f"  {name} made {complained} complaints and received {accused}. Each complaint restarts the ceremony")
    if max(made) >= trustees.COMPLAINTS_MAX:
        print("  Key shares keep failing checks: a trustee named above is faulty or dishonest. Vote to replace it")


def _print_members(node: NodeClient, members: Iterable[str]) -> None:
    for member in members:
        print(f"  {node.name(member)}")


def _read_proposed_set(options: argparse.Namespace, node: NodeClient) -> tuple[tuple[bytes, ...], int]:
    """The trustees to vote for, and how many of them are needed to decrypt. Raises CommandError."""
    if options.action == "renew":
        newest = newest_ceremonies(node)[1]
        if newest is None:
            raise CommandError("there are no trustees yet. Run: psephos trustees propose ADDRESS …")
        return tuple(map(parse_address, newest.members)), newest.threshold
    with as_command_error(ValueError):
        members = tuple(map(parse_address, options.members))
    threshold = options.threshold or len(members) // 2 + 1
    if error := trustees.check_set(members, threshold):
        raise CommandError(error)
    return members, threshold


def _vote(node: NodeClient, keys: Iterable[SigningKey], members: tuple[bytes, ...], threshold: int) -> None:
    for key in keys:
        for name, values in node.send(key, "propose", members, threshold, contract=CONTRACT):
            if name == "Proposed":
                voter = node.name("0x" + key.address.hex())
                print(f"{voter} voted for {counted(len(members), 'trustee')}: {values[3]} of {values[4]} votes needed")
            elif name == "CeremonyBegun":
                print(f"decided: ceremony {values[0]} has begun. `psephos trustees list` shows its progress")
                return
