"""`psephos restore`: checks a backup, and puts it in the place of a stopped node's chain."""

import argparse
import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from chain import hexes
from chain.errors import CommandError
from node.config import NodeConfig
from node.storage.recovery_checks import MANUAL
from node.storage.restoring import beside, finish_restore, unused
from psephos.helpers.backups import (
    CHAIN,
    MANIFEST,
    Manifest,
    check_network,
    checksum,
    copy_entries,
    proven_head,
    read_manifest,
)
from psephos.helpers.options import config_file
from psephos.helpers.progress import progress
from serving.disk.files import make_folder, rename, writing
from serving.settings import load_genesis, load_settings
from serving.text.shell import shell_word

_IF_LOST = f"If there were newer blocks, and no node has them any more, do not start it yet: see {MANUAL}"
_UNCHECKED = (
    "Not checked: the earlier blocks, the stored rolls, ballots and tallies, and whether a longer copy exists. "
    "The backup's host may have forged its contents. Before a node starts with it, or you add a recovery point,"
)
EXAMPLES = ("psephos restore backups/monday --node data/validator-1",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Checks a backup's files, its genesis and its head's certificate, and then makes it the chain of a stopped "
        "node. The backup may come from any node of the network. Keys, a trustee's share and the sign guard stay as "
        "they are, and the earlier chain is moved aside. If the backup is refused, nothing is changed. It does not "
        "check earlier blocks, rolls, ballots or tallies: run `psephos inspect --verify` before the node starts."
    )
    parser.add_argument("backup", type=Path, metavar="DIR", help="a folder that `psephos backup` wrote")
    parser.add_argument(
        "--node", type=Path, required=True, metavar="FOLDER", help="the stopped node's folder, or its node.toml"
    )
    parser.add_argument(
        "--at-next-start", action="store_true", help="the node may be running: it takes the backup when it next starts"
    )


def run(options: argparse.Namespace) -> int:
    """Restore a backup."""
    config = load_settings(NodeConfig, config_file(options.node))  # not `load_config`: the chain may be damaged
    manifest = read_manifest(options.backup)
    data = config.data
    if not options.at_next_start:
        with unused(data):  # say so before the long work
            pass
    with _alone_in(data.resolve().parent):
        _stage(options.backup, manifest, config)
        if options.at_next_start:
            print(f"✓ checksums and head are right: at its next start, {config.name} has block {manifest.height}")
            print(f"{_UNCHECKED} restore it on a stopped node, and verify it there: see docs/guides/backup-chain.md")
            print(_IF_LOST)
            return 0
        replaced = finish_restore(data)
    print(f"✓ restored {data} up to block {manifest.height}")
    folder = config_file(options.node).parent
    print(f"{_UNCHECKED} run:")
    print(f"  psephos inspect --data-dir {shell_word(folder)} --verify --scratch {shell_word(folder)}")
    print(f"If another node has newer blocks, start {config.name}: it fetches them. {_IF_LOST}")
    if replaced is not None:
        print(f"The earlier chain is now {replaced}. Keep it until the node has caught up with its last block")
    return 0


@contextmanager
def _alone_in(folder: Path) -> Iterator[None]:
    """Keep other restores out of the folder that holds the node's database."""
    make_folder(folder)
    if os.geteuid() == 0 != (owner := folder.stat().st_uid):
        raise CommandError(f"{folder} belongs to user {owner}, who could not open root's files: run this as that user")
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CommandError(f"another `psephos restore` is at work in {folder}: wait for it") from None
        yield
    finally:
        os.close(descriptor)


def _stage(backup: Path, manifest: Manifest, config: NodeConfig) -> None:
    """Copy the backup beside the node's database, check the copy, and name it so that `finish_restore` takes it."""
    copy, restored, outdated = (beside(config.data, suffix) for suffix in ("restoring", "restored", "outdated"))
    try:
        check_network(hexes.parse_data(manifest.genesis_hash), load_genesis(config.genesis), config)
        for leftover in (copy, outdated):  # of a command that was killed
            shutil.rmtree(leftover, ignore_errors=True)
        _copy(backup / CHAIN, outdated, manifest)  # under this name, no node ever takes the raw files
        copy_entries(outdated, copy)
        shutil.rmtree(outdated)
        head = proven_head(copy, config)
        if (head.number, hexes.data(head.hash)) != (manifest.height, manifest.block_hash):
            raise CommandError(
                f"the backup's head is block {head.number} {hexes.data(head.hash)}, but {MANIFEST} names block "
                f"{manifest.height} {manifest.block_hash}"
            )
        if restored.exists():  # renamed first, since a node must never find a half-deleted one
            rename(restored, outdated)
        rename(copy, restored)
    except CommandError as error:
        raise CommandError(f"{backup} is refused: {error}. Nothing was changed; use another backup") from None
    finally:
        for leftover in (copy, outdated):
            shutil.rmtree(leftover, ignore_errors=True)


def _copy(source: Path, target: Path, manifest: Manifest) -> None:
    make_folder(target, exist_ok=False)
    total = sum(file.size for file in manifest.files.values())
    with progress("copying and checking", total, of_file=True) as update_bar:
        for name, expected in manifest.files.items():
            if not (source / name).is_file():
                raise CommandError(f"it is cut short: {CHAIN}/{name} is missing")
            with (source / name).open("rb") as file, writing(target / name) as copy:
                found = checksum(file, copy)
            if found.size != expected.size:
                state = "cut short" if found.size < expected.size else "damaged"
                raise CommandError(f"it is {state}: {CHAIN}/{name} has {found.size} bytes, expected {expected.size}")
            if found != expected:
                raise CommandError(f"it is damaged: the checksum of {CHAIN}/{name} is not the one in {MANIFEST}")
            update_bar(advance=found.size)
