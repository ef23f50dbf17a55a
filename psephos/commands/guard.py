"""`psephos guard`: shows a stopped validator's sign guard, or lets a validator that lost its guard sign again."""

import argparse
from contextlib import closing
from pathlib import Path

from chain import hexes
from chain.domain import Domain
from chain.errors import CommandError
from chain.genesis import domain_of
from node.config import load_config
from node.consensus.guard import GuardState, replay
from node.storage.guardfile import GuardFile
from psephos.helpers.options import add_stopped_node, config_file
from psephos.helpers.output import Document, add_json, result
from serving.disk.keyfiles import load_key
from serving.settings import load_genesis
from serving.text.shell import shell_word

_RISK = """\
If the guard is lost, there is no record of what this validator has signed. So it could sign two different messages for
the same height and round, which is equivocation. If f + 1 validators do this, TWO DIFFERENT BLOCKS CAN BECOME FINAL at
one height, and the ballots and anchors of one of these blocks are lost.

If the other validators can form a quorum, you do not need this command. Start the node, and it will resume by itself.

Otherwise (in a network of 1 or 2 validators, or if several guards are lost), the chain is stalled until this validator
signs. Resuming is safe if all of this is true:
  - no copy of this validator's key is in use;
  - at least one validator still has the newest block that was ever final;
  - you stop ALL validators now, and then start them all again.

The resumed validator signs only when all other validators have reported their heads, and it has caught up with them.
It waits for an absent validator however long that takes. Only with --above HEIGHT does it go on without one: then any
block that only an absent validator has is lost, and the chain forks at that block. With --above, it also goes on
without a validator that alone claims a higher head or a far round, after 20 s.

If the newest blocks are gone everywhere, or if a validator may lie, first run `psephos recovery`, and then give its
height as --above.
"""
EXAMPLES = ("psephos guard show data/validator-2", "psephos guard resume data/validator-2")


def add_options(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    show = actions.add_parser("show", help="show what the validator has signed, and what it refuses to sign")
    add_stopped_node(show)
    add_json(show)
    resume = actions.add_parser("resume", help="explain the risk, and let a validator with a lost guard sign again")
    add_stopped_node(resume)
    resume.add_argument(
        "--above",
        type=int,
        metavar="HEIGHT",
        help="the highest head of any validator; go on without absent or lying ones",
    )
    resume.add_argument("--yes", action="store_true", help="confirm that you understand the risk")


def run(options: argparse.Namespace) -> int:
    """Show a sign guard, or let a validator whose guard was lost sign again."""
    config = load_config(config_file(options.folder))
    key = load_key(config.key, config.key_password_file)
    genesis = load_genesis(config.genesis)
    if options.action == "show":
        with result(options) as document:
            document |= _show_guard(config.guard, domain_of(genesis), key.address, options.folder)
        return 0
    with closing(GuardFile(config.guard, domain_of(genesis), key.address)) as file:
        return _resume_guard(options, file)


def _show_guard(path: Path, domain: Domain, address: bytes, folder: Path) -> Document:
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        raise CommandError(
            f"the sign guard {path} does not exist. A node that starts without its guard treats it as lost"
        ) from None
    state, whole_bytes = replay(content, domain, address)
    size = len(content)
    print(f"guard of 0x{state.address.hex()} on chain {state.domain.chain_id}: {path}, {size} bytes")
    if whole_bytes < size:
        print(f"  torn: the last {size - whole_bytes} bytes are no intact record: a torn write, or damage")
    if state.lost:
        print(
            f"  LOST: signs nothing until other validators report a safe height. "
            f"If they cannot, see `psephos guard resume {shell_word(folder)}`"
        )
    elif state.resumption is not None:
        print("  resumed: signs once it has heard from the other validators, and has caught up with them")
    elif not state.has_recovered:
        print(
            f"  has not signed since it was lost. "
            f"If the chain is stalled, see `psephos guard resume {shell_word(folder)}`"
        )
    if state.floor:
        print(f"  signs nothing at or below height {state.floor}")
    if state.overridden is not None:
        over = state.overridden
        print(f"  override 0x{over.digest.hex()} at height {over.height}, from round {over.first_round} on")
    print(f"  height {state.height}, round {state.round}" if state.height else "  has never signed")
    for kind, statement in sorted(state.signed.items()):
        block = "" if statement.block_hash is None else f" block 0x{statement.block_hash.hex()}"
        print(f"    {kind.name:<12} round {statement.round}{block}")
    if state.prepared is not None:
        print(f"  prepared block 0x{state.prepared.block.hash.hex()} in round {state.prepared.round}")
    return _document(state) | {"path": str(path), "torn_bytes": size - whole_bytes}


def _document(state: GuardState) -> Document:
    over = state.overridden
    prepared = state.prepared
    return {
        "address": hexes.data(state.address),
        "chain_id": state.domain.chain_id,
        "lost": state.lost,
        "resumed": state.resumption is not None,
        "floor": state.floor,
        "height": state.height,
        "round": state.round,
        "signed": [
            {"kind": kind.name.lower(), "round": one.round, "block_hash": one.block_hash and hexes.data(one.block_hash)}
            for kind, one in sorted(state.signed.items())
        ],
        "prepared": prepared and {"round": prepared.round, "block_hash": hexes.data(prepared.block.hash)},
        "override": over and {"digest": hexes.data(over.digest), "height": over.height},
    }


def _resume_guard(options: argparse.Namespace, file: GuardFile) -> int:
    state = file.state
    if state.has_recovered:
        raise CommandError("the sign guard is not lost, so there is no need to resume it")
    print(*_RISK.split("\n"), sep="\n")
    if not options.yes:
        print("Nothing was changed. To resume the guard, add --yes")
        return 1
    if options.above is not None and options.above < (known := max(state.height - 1, 0)):
        raise CommandError(f"--above {options.above} is too low: the sign guard shows that block {known} is final")
    state.note_resumption(options.above)
    file.append(state.flush())
    print(f"done: 0x{state.address.hex()} will sign above the highest head of the validators. Start them all now")
    return 0
