"""`psephos override`: replaces the validators of a network that has permanently lost its quorum."""

import argparse
from contextlib import closing
from pathlib import Path

from chain import hexes
from chain.address import parse_address
from chain.errors import CommandError, as_command_error
from chain.override import Override, OverrideError, verify_override
from light.following.overrides import read_overrides
from node.config import load_config, override_text
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from psephos.commands.keys import open_key
from psephos.helpers.options import add_stopped_node, config_file
from psephos.helpers.output import Document, add_json, result
from serving.disk.files import write_atomically
from serving.settings import load_genesis
from serving.text.shell import shell_word

_FORK = """\
Use an override only if the quorum is PERMANENTLY lost. If the replaced validators are merely offline, they may finalise
other blocks above this height, or may already have done so. The result is TWO CHAINS, and records confirmed on one are
void on the other. Base the override on the highest block that any node or gateway has seen, and make sure that the old
keys are destroyed.
"""
EXAMPLES = (
    "psephos override make data/validator-1 --validator 0x70997970C51812dc3A010C7d01b50e0d17dc79C8",
    "psephos override sign override.json --key data/validator-1/node.key",
    "psephos override show override.json",
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Use only if the quorum is permanently lost. If the old validators return, an override forks the chain."
    )
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")
    make = actions.add_parser("make", help="write an override that applies after a stopped node's last block")
    add_stopped_node(make)
    make.add_argument("--validator", action="append", required=True, metavar="ADDRESS", help="a new validator")
    make.add_argument("--out", type=Path, default=Path("override.json"), metavar="F", help="default: override.json")
    sign = actions.add_parser("sign", help="add signatures; every validator in the override must sign")
    sign.add_argument("--key", type=Path, action="append", required=True, metavar="F", help="a validator's key file")
    sign.add_argument("--password-file", type=Path, metavar="F", help="the file with the keystores' password")
    show = actions.add_parser("show", help="show the override's validators, and who has signed")
    add_json(show)
    for action in (sign, show):
        action.add_argument("file", type=Path, metavar="FILE")


def run(options: argparse.Namespace) -> int:
    """Make, sign or show an override."""
    found = _make_override(options) if options.action == "make" else _read_one(options.file)
    if options.action == "sign":
        for path in options.key:
            found = found.signed(open_key(path, options.password_file))
        write_atomically(options.file, override_text(found))
    with result(options) as document:
        document |= _show_override(found)
    return 0


def _read_one(path: Path) -> Override:
    overrides = read_overrides(path)
    if len(overrides) != 1:
        raise CommandError(f"the file holds {len(overrides)} overrides; expected exactly one")
    return overrides[0]


def _make_override(options: argparse.Namespace) -> Override:
    """Write an override that applies after a stopped node's last block."""
    config = load_config(config_file(options.folder))
    with as_command_error(ValueError):
        validators = tuple(sorted({parse_address(text) for text in options.validator}))
    if options.out.exists():
        raise CommandError(f"{options.out} exists already and was not overwritten")
    genesis = load_genesis(config.genesis)
    with closing(LevelDB(config.data)) as database:
        ledger = Ledger(database, genesis)
    if validators == ledger.next_validators:
        raise CommandError("these are already the validators of the next height: there is nothing to override")
    made = Override(ledger.domain, ledger.head.number, ledger.head.hash, validators)
    print(*_FORK.split("\n"), sep="\n")
    write_atomically(options.out, override_text(made))
    print(
        f"each validator named in {options.out} must now run: "
        f"psephos override sign {shell_word(options.out)} --key node.key"
    )
    return made


def _show_override(found: Override) -> Document:
    print(f"chain {found.domain.chain_id}, genesis 0x{found.domain.genesis_hash.hex()}")
    print(f"the validators after block {found.height} (0x{found.parent_hash.hex()}) are:")
    signers = found.signers()
    for address in found.validators:
        print(f"  0x{address.hex()}  {'signed' if address in signers else 'has not signed'}")
    error_text = None
    try:
        verify_override(found)
    except OverrideError as error:
        error_text = str(error)
        print(f"not complete: {error}")
    else:
        print('complete. A node applies the override only if its node.toml names the file (override = "…").')
    return {
        "valid": error_text is None,
        "fault": error_text,
        "chain_id": found.domain.chain_id,
        "genesis_hash": hexes.data(found.domain.genesis_hash),
        "height": found.height,
        "block_hash": hexes.data(found.parent_hash),
        "validators": [{"address": hexes.data(one), "signed": one in signers} for one in found.validators],
    }
