"""The refusal of damaged or hostile input gives a reason, is short, and shows no bytes in Python's notation."""

import io
import json
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from bootnode.table import RecordTable
from chain import stored
from chain.address import parse_address
from chain.errors import LedgerError
from chain.genesis import genesis_document, parse_genesis
from chain.secret import archive, group
from chain.secret.ballot import read_election
from chain.secret.trustees import read_trustees
from node.consensus.codec import unpack_bytes
from node.p2p import addressbook, session
from node.storage import leveldb
from node.storage.leveldb import DatabaseError, LevelDB
from serving.disk.keystore import KeystoreError, parse_keystore
from tests.support.chain.memory_chain import GENESIS
from tests.support.node.peers import DOMAIN

LONG = "x" * 200_000
NOT_MSGPACK = b"\xc1"  # msgpack's errors for this byte, and for deep nesting, have no text
TOO_DEEP = b"\x91" * 2_000
ELECTION = {"version": 1, "group": "Ed25519", "uuid": "a", "public_key": group.point_text(group.multiply_base(5))}
BOOK = {"version": addressbook.FORMAT_VERSION, "genesisHash": "0x" + DOMAIN.genesis_hash.hex()}


def compact(document: object) -> str:
    return json.dumps(document, separators=(",", ":"))


def question(**fields: object) -> object:
    asked = {"answers": ["a"], "question": "q", "min": 0, "max": 1} | fields
    return read_election(compact(ELECTION | {"questions": [asked]}))


def trustees(**fields: object) -> object:
    certificate = {"message": compact({"context": LONG})}
    return read_trustees(compact([["Pedersen", {"threshold": 1, "certs": [certificate]} | fields]]))


def table() -> None:
    empty = RecordTable(DOMAIN, reserved=(), open_seats=1, record_life_s_max=1)
    empty.load(empty.document() | {"genesisHash": LONG})


def first_entry() -> object:
    file = io.BytesIO(archive.write_entry(archive.FIRST_NAME, b'{"timestamp":1}', 1))
    return list(archive.read_archive(archive.read_entry(file.read(archive.BLOCK_BYTES)), file.read))


REFUSALS: dict[str, Callable[[], object]] = {
    "and 'Ed25519'$": lambda: read_election(compact(ELECTION | {"version": LONG})),
    "has min 'x.*expected 0": lambda: question(min=LONG),
    "and max 'x.*expected 0": lambda: question(max=LONG),
    "KeyError": lambda: read_trustees(compact([[LONG, {}]])),
    "expected 1 to 1$": lambda: trustees(threshold=LONG),
    "certificate is for": trustees,
    "expected an address": lambda: parse_address(LONG),
    "is unknown; expected": lambda: parse_genesis({LONG: 1}),
    "'names.x": lambda: parse_genesis(genesis_document(GENESIS) | {"names": {LONG: 1}}),
    "genesisHash is.*expected": table,
    "genesisHash is 'x.*expected": lambda: addressbook.AddressBook(DOMAIN).load(BOOK | {"genesisHash": LONG}),
    "expected 20 bytes": lambda: addressbook.AddressBook(DOMAIN).load(
        BOOK | {"peers": [{"address": "00" * 100_000, "endpoint": ""}]}
    ),
    "expected version 3": lambda: parse_keystore(compact({"version": LONG[:2_000]}).encode()),
    "expected version 1": first_entry,
    r"expected form: \w": lambda: unpack_bytes(NOT_MSGPACK),
    r"valid msgpack \(\w": lambda: session._unpack_list(TOO_DEEP),
    r"block is damaged: \w": lambda: stored.unpack_stored(NOT_MSGPACK),
    r"receipts are damaged: \w": lambda: stored.unpack_receipts(NOT_MSGPACK),
    r"are damaged: \w": lambda: stored.split_receipts(TOO_DEEP, 1),
}


@pytest.mark.parametrize("reason", REFUSALS)
def test_a_refusal_is_short_and_gives_its_reason(reason: str) -> None:
    with pytest.raises((ValueError, LedgerError, KeystoreError), match=reason) as refusal:
        REFUSALS[reason]()
    assert len(str(refusal.value)) < 600
    assert "b'" not in str(refusal.value)


def test_a_damaged_database_is_described_in_plain_text(tmp_path: Path) -> None:
    LevelDB(tmp_path).close()
    (tmp_path / "CURRENT").write_bytes(b"no line break")
    with pytest.raises(DatabaseError, match=r"is damaged \(Corruption: CURRENT file"):
        LevelDB(tmp_path)


@pytest.mark.parametrize("kind", ["IOError", "CorruptionError"])
def test_other_errors_of_the_database_are_in_plain_text(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    failing = Mock(side_effect=getattr(vars(leveldb)["plyvel"], kind)("/données: no".encode()))
    database = LevelDB(tmp_path)
    database.close()
    monkeypatch.setattr(database, "_db", Mock(get=failing))
    monkeypatch.setattr(leveldb, "_open", failing)
    for call in (lambda: database.get(b"a"), lambda: LevelDB(tmp_path)):
        with pytest.raises(DatabaseError, match=r"[ (]/données: no"):
            call()
