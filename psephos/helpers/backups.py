"""A backup's folder: a LevelDB database in `chain/`, and `backup.json`, which is written last and lists its files."""

import hashlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Annotated, BinaryIO

import msgpack
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from chain import hexes, keyspace
from chain.block import Header
from chain.errors import CommandError, LedgerError, PeerError, describe
from chain.finality import InvalidCertificate, verify_certificate
from chain.formats import check_format
from chain.genesis import Genesis, domain_of, validators_hash
from chain.override import Override, OverrideError, override_after
from light.checking.validator_sets import required_sealers
from light.following.overrides import read_overrides
from node.config import NodeConfig
from node.storage.ledger import Ledger
from node.storage.leveldb import DamagedDatabase, LevelDB
from node.storage.recovery_checks import find_loss
from node.storage.store import Store
from serving.settings import load_genesis

MANIFEST = "backup.json"
CHAIN = "chain"
_PIECE_BYTES = 1 << 20
_Hash = Annotated[str, Field(pattern=r"^0x[0-9a-f]{64}$")]
_FileName = Annotated[str, Field(pattern=r"^[0-9A-Z][0-9A-Za-z.-]*$")]


class Checksum(BaseModel):
    """A file's length and its SHA-256."""

    model_config = ConfigDict(extra="forbid", strict=True)

    size: int
    sha256: _Hash


class Manifest(BaseModel):
    """The content of `backup.json`: the network, the newest block, and every file of `chain/`."""

    model_config = ConfigDict(extra="forbid", strict=True)

    format: int
    genesis_hash: _Hash
    height: int
    block_hash: _Hash
    files: dict[_FileName, Checksum]


def read_manifest(folder: Path) -> Manifest:
    """Read a backup's manifest. Raises CommandError, or FormatError if another version of psephos wrote it."""
    path = folder / MANIFEST
    try:
        manifest = Manifest.model_validate_json(path.read_bytes())
    except (FileNotFoundError, NotADirectoryError):
        raise CommandError(f"there is no {path}: this is no backup, or it was cut short. Nothing was changed") from None
    except ValidationError as error:
        first = error.errors()[0]
        error_text = ": ".join([*(f"{part!s:.80}" for part in first["loc"]), first["msg"]])
        raise CommandError(f"{path} is damaged ({error_text}). Nothing was changed; use another backup") from None
    check_format(manifest.format, f"the backup {folder}")
    return manifest


def checksum(file: BinaryIO, copy: BinaryIO | None = None) -> Checksum:
    """Read a file to its end. If `copy` is given, the very bytes that were checked are written there."""
    digest = hashlib.sha256()
    size = 0
    while piece := file.read(_PIECE_BYTES):
        digest.update(piece)
        size += len(piece)
        if copy is not None:
            copy.write(piece)
    return Checksum(size=size, sha256=hexes.data(digest.digest()))


def copy_entries(source: Path, target: Path) -> None:
    """Write a database's entries into a new database, since crafted files can hide entries until after a check.

    Raises CommandError if `source` is damaged, or DatabaseError if the disk fails or is full.
    """
    piece = {}
    size = 0
    try:
        with closing(LevelDB(source)) as foreign, closing(LevelDB(target)) as own:
            for key, value in foreign.scan(b"\x00", b"\xff"):
                if key.startswith(keyspace.EVIDENCE):  # no block vouches for it, so no check would find a forgery
                    continue
                piece[key] = value
                size += len(key) + len(value)
                if size >= _PIECE_BYTES:
                    own.write(piece)
                    piece = {}
                    size = 0
            own.write(piece)
    except DamagedDatabase:
        raise CommandError("LevelDB cannot read the backup's files") from None


def proven_head(folder: Path, config: NodeConfig) -> Header:
    """Check that a database belongs to the node's network and that its head is final. Returns the head.

    Opening the database changes its files. Raises CommandError, or DatabaseError if the disk fails or is full.
    """
    genesis = load_genesis(config.genesis)
    overrides = read_overrides(config.override) if config.override else ()
    try:
        with closing(LevelDB(folder)) as database:
            check_network(Store(database).genesis_hash(), genesis, config)
            ledger = Ledger(database, genesis, overrides)
            if (loss := find_loss(ledger)) is not None:
                raise CommandError(f"the backup has {loss}. If that point is wrong, take it out of {config.genesis}")
            _check_finality(ledger, overrides)
            if ledger.header(ledger.head.number) != ledger.head:
                raise LedgerError(f"its head is not its block {ledger.head.number}")
            return ledger.head
    except (LedgerError, PeerError, OverrideError, ValueError, TypeError, msgpack.UnpackException) as error:
        raise CommandError(f"the backup's chain is not valid: {describe(error)}") from None


def check_network(found: bytes | None, genesis: Genesis, config: NodeConfig) -> None:
    """Raise CommandError unless `found` is the hash of the node's block 0."""
    if found != (expected := domain_of(genesis).genesis_hash):
        begins = "has no block 0" if found is None else f"is of another network: it begins with {hexes.data(found)}"
        raise CommandError(f"the backup {begins}, but {config.genesis} defines block {hexes.data(expected)}")


def _check_finality(ledger: Ledger, overrides: tuple[Override, ...]) -> None:
    """Check the head's certificate, by validators that follow from genesis: the database's word is not enough."""
    validators = ledger.genesis.validators
    for header in _changes_and_head(ledger):
        if header.hash != ledger.domain.genesis_hash:
            if (certificate := ledger.certificate(header.number)) is None:
                raise InvalidCertificate(f"block {header.number} has no certificate")
            verify_certificate(certificate, header, required_sealers(header, validators, overrides)[0], ledger.domain)
        override = override_after(header, overrides)
        validators = override.validators if override else ledger.validators(header.number + 1)
        if override is None and validators_hash(validators) != header.extra_data:
            raise LedgerError(
                f"block {header.number} names other validators than those that follow it. If they were replaced "
                "by an override, name its file in node.toml"
            )


def _changes_and_head(ledger: Ledger) -> Iterator[Header]:
    for height in sorted({0, *ledger.validator_changes(1, ledger.head.number), ledger.head.number}):
        header = ledger.header(height)
        if header is None or header.number != height:
            raise LedgerError(f"block {height} is missing")
        yield header
