"""`psephos inspect` and `psephos export` on intact databases and on damaged ones."""

import json
import os
import resource
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from chain import keyspace
from chain.contracts.elections import storage
from chain.contracts.elections.storage import ABI
from chain.errors import CommandError
from chain.evm.budget import FAILURE_PREFIX, failure_of
from chain.evm.settings import EvmSettings
from chain.genesis import domain_of, genesis_document
from chain.processing import REVERT_PREFIX
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from node.storage.pruning import prune
from node.storage.store import Store
from psephos.cli import main
from psephos.helpers.integrity import IntegrityReport, verify
from psephos.helpers.offline import StoppedNode, open_stopped_node
from tests.support.chain.ledgers import catch_up
from tests.support.node.disk_chain import ELECTION, Chain, number
from tests.support.node.lone_node import ALICE, LoneNode
from tests.support.readers.held_meeting import KINDS, SUMS, Meeting


@pytest.fixture
def chain(tmp_path: Path) -> Chain:
    """Five blocks: two elections, a batch with one refused ballot, and an anchor."""
    (tmp_path / "validator-1").mkdir()
    chain = Chain(tmp_path / "validator-1" / "chain")
    chain.create()
    chain.create(election=2**200, kinds="both")
    chain.cast([(number(1), number(11), 0), (number(2), number(12), 2), (number(1), number(13), 1)])
    chain.anchor(number(5), number(6))
    chain.grow(sealers=2)
    chain.write_node_files()
    return chain


def offline(chain: Chain) -> StoppedNode:
    return StoppedNode(
        "validator-1", chain.genesis, domain_of(chain.genesis), (), chain.database, Store(chain.database)
    )


def checked(chain: Chain) -> IntegrityReport:
    return verify(offline(chain), None, lambda **_: None)


def psephos(capsysbinary: pytest.CaptureFixture[bytes], *arguments: str) -> tuple[int, str]:
    code = main(arguments)
    return code, capsysbinary.readouterr().out.decode()


# -- integrity -------------------------------------------------------------------------------------------------------


def test_intact_chain_passes_verification(chain: Chain) -> None:
    verdict = checked(chain)
    assert (verdict.is_intact, verdict.blocks, verdict.transactions, verdict.ballots) == (True, 5, 4, 2)
    assert verdict.entries > 50


def test_a_pruned_node_may_lack_old_states_and_nothing_else(chain: Chain) -> None:
    before = len(list(chain.database.scan(keyspace.TRIE_NODE, b"o")))
    assert prune(chain.database, chain.ledger, 2) == 4
    assert len(list(chain.database.scan(keyspace.TRIE_NODE, b"o"))) < before
    after = len(list(chain.database.scan(keyspace.TRIE_NODE, b"o")))
    verdict = checked(chain)
    assert (verdict.errors, verdict.oldest_state, verdict.forgotten) == ([], 4, before - after)
    chain.database.write({keyspace.TRIE_NODE + number(1): b"forged"})
    assert checked(chain).errors == [f"state: key 0x{number(1).hex()} is stored, but no block creates it"]


def test_incomplete_retained_state_of_a_pruned_node_is_a_fault(chain: Chain) -> None:
    prune(chain.database, chain.ledger, 2)
    root = chain.ledger.head.state_root
    chain.database.delete([keyspace.TRIE_NODE + root])
    (error,) = checked(chain).errors
    assert error.startswith("states from height 4 on: a state that must be kept is incomplete")


def test_inspect_reports_which_pruned_states_were_not_compared(
    chain: Chain, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    prune(chain.database, chain.ledger, 2)
    chain.database.close()
    folder = str(chain.folder.parent)
    code, out = psephos(capsysbinary, "inspect", "--data-dir", folder, "--verify")
    assert (code, "not compared: the states below height 4" in out) == (0, True)
    integrity = json.loads(psephos(capsysbinary, "inspect", "--data-dir", folder, "--verify", "--json")[1])["integrity"]
    assert (integrity["states_from_height"], integrity["entries_not_kept"] > 0) == (4, True)


def _at(prefix: bytes, height: int) -> bytes:
    return prefix + height.to_bytes(8, "big")


def _another_certificate(database: LevelDB) -> dict[bytes, bytes]:
    value = bytearray(database.get(_at(keyspace.CERTIFICATE, 3)) or b"")
    value[-40] ^= 1  # changes the last seal
    return {_at(keyspace.CERTIFICATE, 3): bytes(value)}


def _another_ballot(database: LevelDB) -> dict[bytes, bytes]:
    value = bytearray(database.get(_at(keyspace.BLOCK, 3)) or b"")
    at = value.index(number(2) + number(12)) + 75
    assert value[at : at + 3] == b"\0\0\1"
    value[at : at + 3] = b"\0\1\0"
    return {_at(keyspace.BLOCK, 3): bytes(value)}


def _another_sender(database: LevelDB) -> dict[bytes, bytes]:
    value = bytearray(database.get(_at(keyspace.BLOCK, 3)) or b"")
    value[-1] ^= 1  # changes the sender address stored with the block; nodes do not check it again
    return {_at(keyspace.BLOCK, 3): bytes(value)}


def _another_record(database: LevelDB) -> dict[bytes, bytes]:
    """Change a ballot's content in the election's log."""
    for key, value in database.scan(keyspace.RECORD, bytes((keyspace.RECORD[0] + 1,))):
        if number(2) + number(12) in value:
            return {key: value[:-1] + b"\x01"}
    raise AssertionError("the ballot is not in the log")


def _missing_index_entry(database: LevelDB) -> dict[bytes, bytes]:
    """Remove the last ballot from the index."""
    key = keyspace.META + b"run" + bytes(4) + (1).to_bytes(4, "big")  # the first election's range in the coming run
    value = database.get(key) or b""
    return {key: value[:-1] + bytes((value[-1] - 1,))}


def _more_than_the_blocks_make(_database: LevelDB) -> dict[bytes, bytes]:
    return {keyspace.TRANSACTION + number(99): bytes(12)}


def _a_lower_head(_database: LevelDB) -> dict[bytes, bytes]:
    return {keyspace.META + b"head": (4).to_bytes(8, "big")}


@pytest.mark.parametrize(
    ("tamper", "error"),
    [
        (_another_certificate, "block 3:"),
        (_another_ballot, "block 3:"),
        (_another_sender, "blocks: height 3 differs from the result of replaying the blocks"),
        (_another_record, "records: key 0x"),
        (_missing_index_entry, "meta: key 0x72756e0000000000000001 differs from the result of replaying the blocks"),
        (_more_than_the_blocks_make, "is stored, but no block creates it"),
        (_a_lower_head, "is stored, but no block creates it"),
    ],
)
def test_tampered_database_fails_verification(
    chain: Chain, tamper: Callable[[LevelDB], dict[bytes, bytes]], error: str
) -> None:
    chain.database.write(tamper(chain.database))
    verdict = checked(chain)
    assert not verdict.is_intact
    assert any(error in found for found in verdict.errors), verdict.errors


def test_of_a_failure_only_the_selector_is_compared(chain: Chain) -> None:
    """Another release or Python, or a deeper stack, gives other words."""
    key = REVERT_PREFIX + chain.grow(ABI.encode_call("create", 99, b"[" * 200))
    stored = chain.database.get(key) or b""
    assert len(stored) > 4
    chain.database.write({key: stored[:4] + b"other words"})
    assert checked(chain).errors == []
    chain.database.write({key: bytes(4) + stored[4:]})
    assert checked(chain).errors == [f"records: key 0x{key[1:].hex()} differs from the result of replaying the blocks"]
    chain.database.delete([key])
    assert checked(chain).errors == [f"records: key 0x{key[1:].hex()} is missing"]


def test_the_words_of_failed_evm_code_are_not_compared(tmp_path: Path) -> None:
    node = LoneNode(evm=EvmSettings())
    invalid = node.sign(ALICE, b"", b"\xfe", gas_limit=100_000)
    node.include(invalid)
    with closing(LevelDB(tmp_path / "chain")) as database:
        ledger = Ledger(database, node.chain.genesis)
        catch_up(ledger, database, node.chain)
        stopped = StoppedNode("validator-1", ledger.genesis, ledger.domain, (), database, Store(database))
        assert failure_of(ledger.state(), invalid.hash)
        database.write({FAILURE_PREFIX + invalid.hash: b"other words \xff"})
        assert verify(stopped, None, lambda **_: None).errors == []
        assert failure_of(ledger.state(), invalid.hash).startswith("other words")
        database.write({FAILURE_PREFIX + bytes(32): b"of a transaction that has not failed"})
        assert "no block creates it" in verify(stopped, None, lambda **_: None).errors[0]


def test_tally_that_differs_from_its_ballots_is_a_fault(chain: Chain, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node and the re-execution share the faulty `read_sums`, so only an independent recount finds the error."""
    real = storage.read_sums
    monkeypatch.setattr(storage, "read_sums", lambda *found: real(*found)._replace(marks=(2, 0, 0)))
    error = checked(chain).errors[0]
    assert "tally is Sums(marks=(2, 0, 0)" in error
    assert "add up to Sums(marks=(1, 0, 1)" in error


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_meeting_is_recounted_inspected_and_exported(
    kind: str, tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    meeting = Meeting(node := LoneNode(), kind)
    log = meeting.hold()
    with closing(LevelDB(tmp_path / "chain")) as database:
        catch_up(Ledger(database, node.chain.genesis), database, node.chain)
    (tmp_path / "genesis.json").write_text(json.dumps(genesis_document(node.chain.genesis)))
    (tmp_path / "node.toml").write_text('name = "validator-1"\ndata = "chain"\n')
    where = "--data-dir", str(tmp_path)
    code, out = psephos(capsysbinary, "inspect", *where, "--json", "--verify")
    (shown,) = json.loads(out)["elections"]
    assert (code, shown["ballots"], shown["voters"], shown["weight"]) == (0, 5, SUMS.voters, SUMS.weight)
    assert (shown["roll"], shown["quorum_met"]) == ({"voters": 4, "weight": 20, "changes": 6}, True)
    assert shown["questions"][0]["tied"] == ([] if kind == "secret" else ["Bo", "Çy"])
    assert psephos(capsysbinary, "inspect", *where, "--election", "1")[0] == 0
    lines = list(map(json.loads, psephos(capsysbinary, "export", *where)[1].splitlines()))
    created, roll, cast = ([one for one in lines if one["type"] == name] for name in ("election", "roll", "ballot"))
    assert [one["definition"]["revote"] for one in created] == [True]
    assert [one["weight"] for one in roll] == [3, 5, 7, 9, 0, 5]
    assert [one["tracker"] for one in cast] == [*(ballot.tracker(meeting.paper.form) for ballot in log), None, None]
    assert [one["weight"] for one in cast if one["counts"]] == [5, 3, 5]
    assert cast[1]["answers"] == (None if kind == "secret" else [[0, 1], []])


# -- the command line ------------------------------------------------------------------------------------------------


def test_inspect_shows_head_sizes_elections_and_the_verdict(
    chain: Chain, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    chain.database.close()
    folder = str(chain.folder.parent)
    code, out = psephos(capsysbinary, "inspect", "--data-dir", folder, "--json", "--verify")
    found = json.loads(out)
    assert code == 0
    assert found["head"]["height"] == 5
    assert found["head"]["hash"] == "0x" + chain.ledger.head.hash.hex()
    assert found["anchors"] == 1
    assert found["entries"]["blocks"]["count"] == 6
    assert found["entries"]["certificates"]["count"] == 5
    assert [(one["id"], one["ballots"], one["tally"]) for one in found["elections"]] == [
        (ELECTION, 2, {"a": 1, "b": 0, "c": 1}), (2**200, 0, {"a": 0, "b": 0, "c": 0}),
    ]  # fmt: skip
    assert found["integrity"]["holds"]
    code, out = psephos(capsysbinary, "inspect", "--data-dir", folder, "--verify")
    assert (code, "✓ 5 blocks" in out) == (0, True)


def test_inspect_shows_a_block_by_height_or_hash_and_an_election(
    chain: Chain, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    chain.database.close()
    folder = str(chain.folder.parent)
    _, out = psephos(capsysbinary, "inspect", "--data-dir", folder, "--json", "--block", "3")
    block = json.loads(out)
    assert block["transactions"][0]["ballots"] == {"election": ELECTION, "cast": 3, "accepted": 2}
    assert len(block["sealed_by"]) == 3
    _, out = psephos(capsysbinary, "inspect", "--data-dir", folder, "--json", "--block", block["hash"])
    assert json.loads(out) == block
    _, out = psephos(capsysbinary, "inspect", "--data-dir", folder, "--json", "--election", str(ELECTION))
    assert json.loads(out)["ballots"] == 2
    too_high = (("6", "0 to 5"), ("9" * 19, "0 to 5"), ("9" * 40, "no final block"))
    for bad, message in (*too_high, ("0x12", "no final block"), ("head", "expected a height")):
        assert main(["inspect", "--data-dir", folder, "--block", bad]) == 1
        assert message in capsysbinary.readouterr().err.decode()
    for election in ("8", str(2**256), "-1"):
        assert main(["inspect", "--data-dir", folder, "--election", election]) == 1
        assert f"there is no election {election}" in capsysbinary.readouterr().err.decode()


def test_another_users_database_is_left_alone(chain: Chain, monkeypatch: pytest.MonkeyPatch) -> None:
    """LevelDB creates files when it opens a database. If root did so, the node could not open its database again."""
    chain.database.close()
    owner = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: owner + 1)
    with (
        pytest.raises(CommandError, match=f"belongs to user {owner}.*run this as that user"),
        open_stopped_node(chain.folder.parent, None),
    ):
        pass


def test_inspect_exits_with_1_on_a_fault(chain: Chain, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    chain.database.write(_another_record(chain.database))
    chain.database.close()
    code, out = psephos(capsysbinary, "inspect", "--data-dir", str(chain.folder.parent), "--verify")
    assert (code, "✗ records" in out) == (1, True)


def test_export_writes_json_lines_in_chain_order(
    chain: Chain, capsysbinary: pytest.CaptureFixture[bytes], tmp_path: Path
) -> None:
    chain.database.close()
    folder = str(chain.folder.parent)
    code, out = psephos(capsysbinary, "export", "--data-dir", folder)
    lines: list[dict[str, Any]] = [json.loads(line) for line in out.splitlines()]
    assert code == 0
    assert [line["height"] for line in lines if line["type"] == "block"] == [0, 1, 2, 3, 4, 5]
    cast = [line for line in lines if line["type"] == "ballot"]
    assert [(line["index"], line["outcome"], line["choice"], line["position"]) for line in cast] == [
        (0, "accepted", 0, 0), (1, "accepted", 2, 1), (None, "nullifier_used", 1, 2),
    ]  # fmt: skip
    assert {line["election"] for line in cast} == {str(ELECTION)}
    (anchor,) = (line for line in lines if line["type"] == "anchor")
    assert (anchor["batch_id"], anchor["index"], anchor["leaf_count"]) == ("0x" + number(5).hex(), 0, 7)
    file = tmp_path / "out.jsonl"
    part = ["--only", "ballots", "--from-height", "3", "--to-height", "3", "--out", str(file)]
    assert main(["export", "--data-dir", folder, *part]) == 0
    assert [json.loads(line) for line in file.read_text().splitlines()] == cast


def test_export_refuses_unknown_kinds_and_heights(chain: Chain, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    chain.database.close()
    folder = str(chain.folder.parent)
    for options, message in (
        (["--only", "votes"], "--only votes: expected one or more of blocks, elections, roll, ballots, anchors"),
        (["--from-height", "9"], "--from-height 9: validator-1 has blocks 0 to 5"),
        (["--from-height", "9", "--to-height", "2"], "--from-height 9: validator-1 has blocks 0 to 5"),
        (["--from-height", "3", "--to-height", "2"], "--to-height 2: expected at least 3"),
    ):
        assert main(["export", "--data-dir", folder, *options]) == 1
        assert message in capsysbinary.readouterr().err.decode()


@pytest.mark.slow
def test_memory_does_not_grow_with_what_is_exported(tmp_path: Path) -> None:
    """Exporting forty thousand ballots in eighty blocks needs no more memory than exporting the first few."""
    (tmp_path / "node").mkdir()
    chain = Chain(tmp_path / "node" / "chain")
    chain.create()
    for block in range(80):
        chain.cast((number(1_000 * block + at), number(10**9 + 1_000 * block + at), at % 3) for at in range(500))
    chain.database.close()
    folder = chain.write_node_files()
    assert main(["export", "--data-dir", str(folder), "--to-height", "10", "--out", "/dev/null"]) == 0
    before_kib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    out = tmp_path / "all.jsonl"
    assert main(["export", "--data-dir", str(folder), "--out", str(out)]) == 0
    grown_kib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before_kib
    with out.open("rb") as lines:
        assert sum(1 for _ in lines) == 40_000 + 82 + 1
    assert out.stat().st_size > 16 << 20
    assert grown_kib < 8 << 10


def test_opening_a_running_node_or_a_wrong_folder_is_refused(chain: Chain, tmp_path: Path) -> None:
    with (
        pytest.raises(CommandError, match="another process uses the database"),
        open_stopped_node(chain.folder.parent, None),
    ):
        pass
    chain.database.close()
    with (
        pytest.raises(CommandError, match="is one node's folder"),
        open_stopped_node(chain.folder.parent, "validator-2"),
    ):
        pass
    empty = tmp_path / "empty"
    empty.mkdir()
    (empty / "node.toml").write_text('name = "validator-1"\n')
    with pytest.raises(CommandError, match="has validator-1 ever run"), open_stopped_node(empty, None):
        pass
    assert not (empty / "chain").exists()
    with (
        pytest.raises(CommandError, match="neither a network's folder nor a node's"),
        open_stopped_node(tmp_path / "none", None),
    ):
        pass
    another = genesis_document(replace(chain.genesis, timestamp=chain.genesis.timestamp + 1))
    (chain.folder.parent / "genesis.json").write_text(json.dumps(another))
    with pytest.raises(CommandError, match="has the genesis block 0x"), open_stopped_node(chain.folder.parent, None):
        pass
