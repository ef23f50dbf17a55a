"""`psephos backup` and `psephos restore`: what is refused, and what a kill leaves behind."""

import asyncio
import json
import os
import shutil
import struct
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial, reduce
from pathlib import Path
from unittest.mock import Mock

import msgpack
import pytest
from aiohttp import web

from chain import keyspace
from chain.execution import NeedsNewerRules
from chain.finality import Certificate, pack_certificate, seal_digest
from chain.genesis import build_genesis, validators_hash
from chain.override import Override, override_document
from chain.rules import UnknownRules
from chain.signing import SigningKey
from chain.stored import pack_stored
from node.rpc import snapshot
from node.storage.leveldb import LevelDB
from node.storage.pruning import prune
from node.storage.restoring import finish_restore
from node.storage.torntail import _masked_crc
from psephos.cli import main
from psephos.helpers.backups import checksum
from serving.admission.fairness import FairLock
from serving.disk.keyfiles import read_or_make_secret
from tests.support.node.disk_chain import KEYS, Chain, number


def contents(folder: Path) -> dict[bytes, bytes]:
    with closing(LevelDB(folder)) as database:
        return dict(database.scan(b"\0", b"\xff"))


def files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture
def chain(tmp_path: Path) -> Iterator[Chain]:
    (tmp_path / "node").mkdir()
    chain = Chain(tmp_path / "node" / "chain")
    chain.create()
    for voter in range(5):
        chain.cast([(number(voter), number(voter + 100), 0)])
    with (chain.write_node_files() / "node.toml").open("a") as config:
        config.write('[rpc.operators]\nbind = "127.0.0.1:0"\n')
    read_or_make_secret(tmp_path / "node" / "jwt.hex", "a secret")
    yield chain
    chain.database.close()


async def back_up(chain: Chain, folder: Path, handler: Callable[..., object] | None = None) -> int:
    app = web.Application()
    app.router.add_get("/snapshot", handler or partial(snapshot.send_snapshot, chain.database, FairLock()))  # type: ignore[arg-type]
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        (chain.folder.parent / "operators.url").write_text(f"http://127.0.0.1:{runner.addresses[0][1]}\n")
        return await asyncio.to_thread(main, ["backup", str(folder), "--node", str(chain.folder.parent)])
    finally:
        await runner.cleanup()


@pytest.fixture
async def backup(chain: Chain, tmp_path: Path) -> Path:
    """A backup at height 6, of a node that has stopped at height 7."""
    assert await back_up(chain, tmp_path / "backup") == 0
    chain.grow()
    chain.database.close()
    return tmp_path / "backup"


def restore(backup: Path, *more: str) -> int:
    return main(["restore", str(backup), "--node", str(backup.parent / "node"), *more])


async def test_a_backup_of_a_pruned_node_is_one_moment_though_blocks_come_meanwhile(
    chain: Chain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert prune(chain.database, chain.ledger, 2) == 5
    before, write = dict(chain.database.scan(b"\0", b"\xff")), web.StreamResponse.write

    async def write_and_grow(response: web.StreamResponse, data: bytes) -> None:
        await write(response, data)
        chain.grow()

    monkeypatch.setattr(snapshot, "PIECE_BYTES", 2_000)
    monkeypatch.setattr("psephos.helpers.backups._PIECE_BYTES", 2_000)
    monkeypatch.setattr(web.StreamResponse, "write", write_and_grow)
    assert await back_up(chain, tmp_path / "backup") == 0
    assert chain.ledger.head.number > 8
    chain.database.close()
    kept = files(tmp_path / "backup")
    assert restore(tmp_path / "backup") == 0
    assert contents(chain.folder) == before
    assert files(tmp_path / "backup") == kept
    assert main(["inspect", "--data-dir", str(chain.folder.parent), "--verify"]) == 0


async def test_a_snapshot_that_ends_early_leaves_no_backup(
    chain: Chain, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def without_end(_request: web.Request) -> web.Response:
        return web.Response(body=msgpack.packb(dict(chain.database.scan(b"\0", b"z"))))

    assert await back_up(chain, tmp_path / "backup", without_end) == 1
    assert "no whole snapshot" in capsys.readouterr().err
    assert not (tmp_path / "backup").exists()


def test_a_backup_needs_a_running_node_and_overwrites_nothing(backup: Path, capsys: pytest.CaptureFixture[str]) -> None:
    kept, node = files(backup), str(backup.parent / "node")
    assert main(["backup", str(backup), "--node", node]) == 1
    assert main(["backup", str(backup.parent / "another"), "--node", node]) == 1
    first, second = capsys.readouterr().err.splitlines()
    assert "not an empty folder" in first
    assert "Is it running?" in second
    assert files(backup) == kept


def test_every_file_that_is_missing_short_or_changed_is_noticed(
    backup: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    node = files(backup.parent / "node")
    for path, content in files(backup).items():
        middle = len(content) // 2
        flipped = content[:middle] + bytes(byte ^ 0x80 for byte in content[middle : middle + 1]) + content[middle + 1 :]
        for changed in {None, content[:middle], flipped, content + b"x"} - {content}:
            path.unlink(missing_ok=True)
            if changed is not None:
                path.write_bytes(changed)
            assert restore(backup) == 1
            assert path.name in capsys.readouterr().err
            assert files(backup.parent / "node") == node
        path.write_bytes(content)


def _at(prefix: bytes, height: int) -> bytes:
    return prefix + height.to_bytes(8, "big")


def _after_an_override(chain: Chain, forger: SigningKey) -> dict[bytes, bytes]:
    """Give the node an override of block 6. Returns a block 7 by the forger, whom the database names in its place."""
    fifth, sixth, domain = chain.ledger.header(5), chain.ledger.header(6), chain.ledger.domain
    assert fifth is not None
    assert sixth is not None
    override = reduce(Override.signed, KEYS, Override(domain, 5, fifth.hash, chain.genesis.validators))
    (chain.folder.parent / "override.json").write_text(json.dumps(override_document(override)))
    config = chain.folder.parent / "node.toml"
    config.write_text('override = "override.json"\n' + config.read_text())
    forged = replace(sixth, number=7, miner=forger.address, extra_data=validators_hash((forger.address,)))
    sealed = Certificate(7, 0, forged.hash, (forger.sign(seal_digest(domain, 7, 0, forged.hash)),))
    return {
        _at(keyspace.VALIDATORS, 6): forger.address,
        _at(keyspace.BLOCK, 7): pack_stored(forged.encoded, ()),
        _at(keyspace.CERTIFICATE, 7): msgpack.packb(pack_certificate(sealed)),
        keyspace.META + b"head": (7).to_bytes(8, "big"),
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    "forgery", ["seals", "validators", "network", "height", "path", "override", "block 0", "first set", "garbage"]
)
def test_right_checksums_do_not_make_a_backup_sound(
    chain: Chain, backup: Path, forgery: str, capsys: pytest.CaptureFixture[str]
) -> None:
    manifest = json.loads((backup / "backup.json").read_text())
    forger, head = SigningKey(b"\x66" * 32), bytes.fromhex(manifest["block_hash"][2:])
    sealed = Certificate(6, 0, head, (forger.sign(seal_digest(chain.ledger.domain, 6, 0, head)),) * 2)
    first, at_first = build_genesis(chain.genesis).block.header, {keyspace.META + b"head": bytes(8)}
    writes = {
        "seals": {_at(keyspace.CERTIFICATE, 6): msgpack.packb(pack_certificate(sealed))},
        "validators": {_at(keyspace.VALIDATORS, 4): forger.address},
        "network": {keyspace.META + b"genesis": bytes(32)},
        "override": _after_an_override(chain, forger) if forgery == "override" else {},
        "block 0": at_first | {_at(keyspace.BLOCK, 0): pack_stored(replace(first, timestamp=1).encoded, ())},
        "first set": at_first | {_at(keyspace.VALIDATORS, 1): forger.address},
        "garbage": {_at(keyspace.BLOCK, 6): b"\x93"},
    }
    with closing(LevelDB(backup / "chain")) as database:
        database.write(writes.get(forgery, {}))
    manifest["files"] = {}
    for path in (backup / "chain").iterdir():
        with path.open("rb") as file:
            manifest["files"][("../chain/" if forgery == "path" else "") + path.name] = checksum(file).model_dump()
    manifest["height"] += forgery == "height"
    (backup / "backup.json").write_text(json.dumps(manifest))
    node = files(backup.parent / "node")
    assert restore(backup) == 1
    said = {"seals": "twice", "validators": "names other validators", "network": "another network", "path": "damaged"}
    said |= dict.fromkeys(("override", "block 0", "first set", "garbage"), "chain is not valid")
    assert said.get(forgery, "names block 7") in capsys.readouterr().err
    assert files(backup.parent / "node") == node


def test_a_backup_of_another_network_is_refused(backup: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = backup.parent / "node" / "genesis.json"
    path.write_text(path.read_text().replace("1700000000", "1700000001"))
    assert restore(backup) == 1
    assert "another network" in capsys.readouterr().err


class Killed(BaseException):
    """Stands for SIGKILL."""


@pytest.mark.parametrize("renames", range(3))
def test_after_a_kill_the_node_starts_with_a_whole_chain_and_the_earlier_one_is_kept(
    backup: Path, renames: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    data, rename, left = backup.parent / "node" / "chain", os.rename, iter(range(renames))
    newer = contents(data)

    def rename_or_die(source: Path, target: Path) -> None:
        if next(left, None) is None:
            monkeypatch.setattr(shutil, "rmtree", lambda *_, **__: None)  # a killed process tidies nothing
            raise Killed
        rename(source, target)

    monkeypatch.setattr(os, "rename", rename_or_die)
    with pytest.raises(Killed):
        restore(backup)
    monkeypatch.undo()
    finish_restore(data)  # as the node does when it starts
    assert contents(data)[b"mhead"][-1] == (6 if renames else 7)
    assert restore(backup) == 0
    assert contents(data)[b"mhead"][-1] == 6
    assert contents(data.with_name("chain.replaced-1")) == newer


def test_a_damaged_chain_is_replaced_and_nothing_else_is_touched(backup: Path) -> None:
    node = backup.parent / "node"
    for name in ("chain/FORMAT", "chain/CURRENT", "guard", "node.key", "trustee.secrets"):
        (node / name).write_text("whatever")
    others = {path: content for path, content in files(node).items() if path.parent == node}
    assert restore(backup) == 0
    assert contents(node / "chain")[b"mhead"][-1] == 6
    assert {path: content for path, content in files(node).items() if path.parent == node} == others


def verify(node: Path) -> int:
    return main(["inspect", "--data-dir", str(node), "--verify", "--scratch", str(node)])


@pytest.mark.slow
def test_restore_names_a_check_that_names_each_forged_entry(backup: Path, capsys: pytest.CaptureFixture[str]) -> None:
    node = backup.parent / "node"
    assert restore(backup) == 0
    printed = capsys.readouterr().out
    assert "Not checked" in printed
    assert f"psephos inspect --data-dir {node} --verify --scratch {node}" in printed
    entries = contents(node / "chain") | {keyspace.META + b"oldest state": b""}
    del entries[keyspace.META + b"genesis"]  # `restore` checks this one
    for key, value in entries.items():
        for forged in (b"\x07", value[:-1] + b"\x93\x93"):
            with closing(LevelDB(node / "chain")) as database:
                database.write({key: forged})
            assert verify(node) == 1, key
            assert "✗" in capsys.readouterr().out, key
        with closing(LevelDB(node / "chain")) as database:
            database.write({key: value})
    assert verify(node) == 0


def test_the_earlier_chain_does_not_pass_for_a_waiting_backup(backup: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert restore(backup, "--at-next-start") == 0
    assert "Not checked" in capsys.readouterr().out
    assert verify(backup.parent / "node") == 1
    assert "will replace this chain" in capsys.readouterr().err
    assert restore(backup) == 0
    assert verify(backup.parent / "node") == 0


def test_a_full_disk_is_not_blamed_on_the_backup(
    backup: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("node.storage.leveldb._open", Mock(side_effect=OSError("No space left on device")))
    assert restore(backup) == 1
    told = capsys.readouterr().err
    assert "No space left" in told
    assert "refused" not in told


def forge_checksums(backup: Path) -> None:
    manifest = json.loads((backup / "backup.json").read_text()) | {"files": {}}
    for path in backup.glob("chain/*"):
        with path.open("rb") as file:
            manifest["files"][path.name] = checksum(file).model_dump()
    (backup / "backup.json").write_text(json.dumps(manifest))


def test_evidence_is_not_restored(backup: Path) -> None:
    true = contents(backup / "chain")
    with closing(LevelDB(backup / "chain")) as database:
        database.write({keyspace.EVIDENCE + bytes(33): b"forged"})
    forge_checksums(backup)
    assert restore(backup) == 0
    assert contents(backup.parent / "node/chain") == true


def test_crafted_files_cannot_hide_an_entry_until_after_the_check(backup: Path) -> None:
    """LevelDB numbers its writes, and hides those above the last number in its MANIFEST, until it reaches them."""
    true = contents(backup / "chain")
    key = max(true)
    with closing(LevelDB(backup / "chain")) as database:
        database.delete([b"none"] * 20_000)
        database.write({key: b"forged"})
    assert contents(backup / "chain")[key] == b"forged"
    edit = b"\x01\x04\xff\x7f"  # a whole record: the last number is 16,383
    with next(backup.glob("chain/MANIFEST-*")).open("ab") as edits:
        edits.write(struct.pack("<IH", _masked_crc(edit), 3) + edit)
    forge_checksums(backup)
    assert restore(backup) == 0
    assert verify(backup.parent / "node") == 0
    with closing(LevelDB(backup.parent / "node/chain")) as database:
        database.delete([b"none"] * 20_000)
        assert database.get(key) == true[key]


@pytest.mark.parametrize("error", [TypeError("a bug"), NeedsNewerRules(1, UnknownRules(9))], ids=["bug", "too old"])
def test_this_programs_failure_is_not_blamed_on_the_backup(
    backup: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], error: Exception
) -> None:
    assert restore(backup) == 0
    monkeypatch.setattr("node.storage.ledger.Ledger.execute", Mock(side_effect=error))
    with suppress(TypeError):
        assert verify(backup.parent / "node") == 1
    assert "✗" not in capsys.readouterr().out
