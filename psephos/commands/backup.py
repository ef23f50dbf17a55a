"""`psephos backup`: copies the chain of a running node."""

import argparse
import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import httpx
import jwt
import msgpack

from chain import hexes
from chain.errors import CommandError, describe
from chain.formats import FORMAT
from chain.genesis import domain_of
from node.config import NodeConfig, load_config
from node.rpc.token import SCHEME
from node.storage.leveldb import LevelDB
from psephos.helpers.backups import CHAIN, MANIFEST, Manifest, checksum, proven_head
from psephos.helpers.options import config_file
from psephos.helpers.progress import progress
from serving.disk.files import SHARED, make_folder, sync_file, sync_folder, write_atomically
from serving.disk.keyfiles import read_secret
from serving.network.authorities import HTTPS
from serving.settings import load_genesis

EXAMPLES = ("psephos backup backups/monday --node data/validator-1",)
IDLE_TIMEOUT_S_MAX = 60.0


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Copies the chain of a running node, as it is at one moment. Run it on the node's host. The backup holds no "
        "key, trustee's share or sign guard. `psephos restore` puts it back."
    )
    parser.add_argument("backup", type=Path, metavar="DIR", help="a new or empty folder for the backup")
    parser.add_argument(
        "--node", type=Path, required=True, metavar="FOLDER", help="the running node's folder, or its node.toml"
    )


def run(options: argparse.Namespace) -> int:
    """Write a backup. If that fails, nothing of it is left."""
    config = load_config(config_file(options.node))
    folder = options.backup
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        raise CommandError(f"{folder} exists and is not an empty folder: name a new one, so that no backup is lost")
    is_new = not folder.exists()
    make_folder(folder)
    make_folder(folder / CHAIN, mode=SHARED, exist_ok=False)  # fails for the second of two commands that began together
    try:
        manifest = _write(folder, config)
    except BaseException:
        shutil.rmtree(folder if is_new else folder / CHAIN, ignore_errors=True)
        raise
    size = sum(file.size for file in manifest.files.values())
    print(f"✓ backed up {config.name} up to block {manifest.height} in {folder} ({size / 1e6:,.1f} MB)")
    return 0


def _write(folder: Path, config: NodeConfig) -> Manifest:
    chain = folder / CHAIN
    size = 0
    with closing(LevelDB(chain)) as database, progress("copying the chain", of_file=True) as update_bar:
        for piece in _snapshot(config):
            database.write(piece, synced=False)
            size += sum(map(len, piece.values()))
            update_bar(completed=size)
    head = proven_head(chain, config)
    for name in ("LOCK", "LOG", "LOG.old"):  # no part of the data
        (chain / name).unlink(missing_ok=True)
    files = {}
    for path in sorted(chain.iterdir()):
        with path.open("rb") as file:
            files[path.name] = checksum(file)
            sync_file(file.fileno())
    sync_folder(chain)
    manifest = Manifest(
        format=FORMAT,
        genesis_hash=hexes.data(domain_of(load_genesis(config.genesis)).genesis_hash),
        height=head.number,
        block_hash=hexes.data(head.hash),
        files=files,
    )
    write_atomically(folder / MANIFEST, manifest.model_dump_json(indent=2) + "\n")
    return manifest


def _snapshot(config: NodeConfig) -> Iterator[dict[bytes, bytes]]:
    """The pieces of the node's database: see `node.rpc.snapshot`. Raises CommandError unless all of them arrive."""
    operators = config.rpc.operators
    if operators.bind is None:
        raise CommandError(f"{config.name} has no operators' listener: set `bind` in [rpc.operators], and restart it")
    if not operators.url_file.is_file():
        raise CommandError(f"there is no {operators.url_file}, so {config.name} does not run: start it first")
    url = operators.url_file.read_text().strip()
    key = jwt.Key.from_secret(read_secret(operators.jwt_secret, "the operators' secret"))
    token = jwt.encode({"iat": int(time.time())}, key, "HS256")
    pieces = msgpack.Unpacker(max_buffer_size=0)  # no limit, as one value may be a whole block
    try:
        with httpx.stream(
            "GET",
            f"{url}/snapshot",
            headers={"Authorization": SCHEME + token},
            timeout=IDLE_TIMEOUT_S_MAX,
            trust_env=False,
            verify=HTTPS,
        ) as response:
            if response.status_code != httpx.codes.OK:
                raise CommandError(
                    f"{url} answers {response.status_code}: is that {config.name}, and has {operators.jwt_secret} "
                    "stayed the same since it started?"
                )
            for received in response.iter_raw():
                pieces.feed(received)
                for piece in pieces:
                    if piece is None:
                        return
                    if not isinstance(piece, dict):
                        raise ValueError("expected a map")
                    yield piece
        reason = "the answer ends early"
    except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
        reason = describe(error)
    raise CommandError(f"no backup was made: {config.name} sent no whole snapshot at {url} ({reason}). Is it running?")
