"""`psephos recovery`, and what its point does to a node's start, to a backup, and to the offline checks."""

import json
import re
import shlex
import subprocess
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from chain.block import Block
from chain.domain import RecoveryPoint
from chain.errors import CommandError, OperatorError
from chain.finality import MessageKind, Statement
from chain.formats import FORMAT
from chain.genesis import domain_of, genesis_document
from light.checking.receipt import receipt_document
from node.config import load_config
from node.consensus.guard import Prepared
from node.service import Service
from node.storage.guardfile import GuardFile
from node.storage.ledger import Ledger
from node.storage.leveldb import LevelDB
from portal.sources import checker
from psephos.helpers.backups import Manifest, checksum, proven_head
from serving.disk.keyfiles import load_key
from serving.settings import load_genesis
from tests.support.chain.meeting import YES, Meeting, verify
from tests.support.chain.memory_chain import GENESIS
from tests.support.cluster.organiser import in_process
from tests.support.cluster.processes import ENVIRONMENT, command
from tests.support.docs.documents import section
from tests.support.node.disk_chain import Chain, number
from tests.support.node.lone_node import LoneNode
from tests.support.readers.outside_checkers import ask_pages
from tests.support.readers.receipt_world import encode
from tests.support.readers.small_receipts import receipts, world


def declare(*files: Path, height: int, timestamp: int, code: int = 0) -> str:
    point = f"--height={height}", f"--timestamp={timestamp}"
    return in_process(None, "recovery", *map(str, files), *point, "--yes", code=code)


@pytest.fixture
def files(tmp_path: Path) -> list[Path]:
    paths = [tmp_path / "one.json", tmp_path / "a second.json"]
    for path in paths:
        path.write_text(json.dumps(genesis_document(GENESIS)))
    return paths


def test_it_explains_and_prints_a_command_that_can_be_repeated(files: list[Path]) -> None:
    before, began_s = files[0].read_bytes(), int(time.time())
    told = json.loads(in_process(None, "recovery", *map(str, files), "--height", "7", "--json"))
    assert began_s + 6 <= told["timestamp"] <= time.time() + 6
    assert "as final.\n\nThe height must" in in_process(None, "recovery", *map(str, files), "--height", "7")
    assert (told["height"], told["changed"], files[0].read_bytes()) == (7, [], before)
    files[0].chmod(0o640)
    in_process(None, *shlex.split(told["command"])[1:])
    written = files[0].stat()
    assert "already had" in in_process(None, *shlex.split(told["command"])[1:])
    assert (files[0].stat().st_ino, written.st_mode & 0o777) == (written.st_ino, 0o640)
    for path in files:
        assert load_genesis(path) == replace(GENESIS, recoveries=(RecoveryPoint(7, told["timestamp"]),))


def test_a_later_recovery_may_go_below_an_earlier_one_and_a_link_stays(files: list[Path], tmp_path: Path) -> None:
    (link := tmp_path / "link.json").symlink_to(files[0])
    declare(link, height=7, timestamp=100)
    declare(link, files[0], height=0, timestamp=200)
    assert link.is_symlink()
    assert load_genesis(files[0]).recoveries == (RecoveryPoint(0, 200), RecoveryPoint(7, 100))


def test_what_is_refused_writes_nothing(files: list[Path], tmp_path: Path) -> None:
    (other := tmp_path / "other.json").write_text(json.dumps(genesis_document(replace(GENESIS, chain_id=5))))
    before, now_s = files[0].read_bytes(), int(time.time())
    assert "needs --timestamp" in in_process(None, "recovery", str(files[0]), "--height=1", "--yes", code=2)
    assert "different networks" in declare(*files, other, height=1, timestamp=now_s, code=2)
    assert "no genesis file" in declare(*files, tmp_path / "absent.json", height=1, timestamp=now_s, code=2)
    assert "milliseconds" in declare(*files, height=1, timestamp=now_s * 1000, code=2)
    assert "an hour ahead" in declare(*files, height=1, timestamp=now_s + 7200, code=2)
    assert "--height -1" in declare(*files, height=-1, timestamp=now_s, code=2)
    assert files[0].read_bytes() == before


def test_a_chain_with_a_lost_block_neither_starts_nor_is_restored(tmp_path: Path) -> None:
    chain = Chain(tmp_path / "chain")
    chain.create()
    chain.cast([(number(1), number(101), 0)])
    first = chain.ledger.header(1)
    assert first is not None
    config = load_config(chain.write_node_files() / "node.toml")
    chain.database.close()
    config.key.write_text("0x" + "11" * 32)
    config.key.chmod(0o600)
    declare(config.genesis, height=0, timestamp=first.timestamp)
    declare(config.genesis, height=chain.ledger.head.number, timestamp=chain.ledger.head.timestamp + 1)
    assert proven_head(config.data, config) == chain.ledger.head
    declare(config.genesis, height=0, timestamp=first.timestamp + 1)
    with pytest.raises(CommandError, match=r"the backup has block 1 .* declares lost"):
        proven_head(config.data, config)
    with pytest.raises(OperatorError, match="Either the point is wrong, or this chain is the lost one"):
        Service(config)


def test_a_guard_with_a_lost_block_does_not_start(tmp_path: Path) -> None:
    in_process(None, "init", "--validators=1", f"--data-dir={tmp_path / 'data'}")
    config = load_config(tmp_path / "data" / "validator-1" / "node.toml")
    lost = Block(replace(world().headers[1], timestamp=99))
    with closing(
        GuardFile(config.guard, domain_of(load_genesis(config.genesis)), load_key(config.key, None).address)
    ) as file:
        file.state.note_signed([Statement(MessageKind.COMMIT, 1, 0, lost.hash)], Prepared(0, lost, ()))
        file.append(file.state.flush())
    declare(config.genesis, height=0, timestamp=100)
    advice = r"Move the guard away, and run `psephos guard resume .* --above 0 --yes`"
    with pytest.raises(OperatorError, match=advice) as first:  # `first` keeps the garbage collector from closing files
        Service(config)
    with pytest.raises(OperatorError) as second:
        Service(config)
    assert str(second.value) == str(first.value), "the first start has left neither guard nor database locked"


@pytest.mark.slow
@pytest.mark.parametrize(("below", "later_s", "is_valid"), [(1, 1, False), (0, 1, True), (1, 0, True)])
def test_the_command_and_the_page_refuse_a_lost_receipt(
    tmp_path: Path, below: int, later_s: int, is_valid: bool
) -> None:
    receipt, file, genesis = receipts()["an anchor"], tmp_path / "receipt.json", tmp_path / "genesis.json"
    file.write_bytes(encode(receipt_document(receipt)))
    genesis.write_text(json.dumps(genesis_document(world().genesis)))
    point = RecoveryPoint(receipt.head.header.number - below, receipt.head.header.timestamp + later_s)
    declare(genesis, height=point.height, timestamp=point.timestamp)
    printed = in_process(None, "verify", str(file), f"--genesis={genesis}", code=0 if is_valid else 1)
    case = (str(file), "0x" + world().domain.genesis_hash.hex())
    holds, on_page = ask_pages([case], [point])[case]
    assert holds == is_valid
    for said in (printed, on_page):
        assert ("lost in a recovery; fetch the receipt again" in said) != is_valid
    page, _ = checker(domain_of(load_genesis(genesis)))
    assert f'<meta name="recoveries" content="{point.height}:{point.timestamp}">'.encode() in page


@pytest.mark.slow
async def test_the_record_of_a_lost_election_is_not_valid(tmp_path: Path) -> None:
    meeting = Meeting(LoneNode()).create(kinds="open")
    meeting.vote(YES)
    record, options = await meeting.record(), meeting.genesis_option(tmp_path)
    assert verify(tmp_path, record, *options)["fault"] is None
    declare(Path(options[1]), height=1, timestamp=meeting.node.chain.head.timestamp + 1)
    assert "lost in a recovery" in verify(tmp_path, record, *options)["fault"]


@pytest.mark.e2e
def test_the_manuals_steps_for_compose_reach_every_copy(tmp_path: Path) -> None:
    """Runs the script that the manual gives to the service `init`, on the folders that this service makes."""
    network, backup = tmp_path / "network", tmp_path / "backup"
    in_process(None, "init", f"--data-dir={network}", "--dev", "--containers", "--observer")
    (network / "validator-4").mkdir()  # the image has this mount point, also for a network of three
    with closing(LevelDB(backup / "chain")) as database:
        head = Ledger(database, load_genesis(network / "genesis.json")).head
    sums = {}
    for path in (backup / "chain").iterdir():
        with path.open("rb") as file:
            sums[path.name] = checksum(file)
    hash_ = "0x" + head.hash.hex()
    manifest = Manifest(format=FORMAT, genesis_hash=hash_, height=0, block_hash=hash_, files=sums)
    (backup / "backup.json").write_text(manifest.model_dump_json())
    (script,) = re.findall(r"--entrypoint sh init -ec '(.*?)'", section("When the newest blocks are lost"), re.DOTALL)
    script = script.replace(" /network", f" {network}").replace(" /backup", f" {backup}")
    script = script.replace("psephos ", shlex.join(command()) + " ")
    began_s = time.time()
    subprocess.run(["sh", "-ec", script], env=ENVIRONMENT, check=True, timeout=600)
    ((point,),) = {load_genesis(path).recoveries for path in network.rglob("genesis.json")}
    assert point.height == manifest.height
    assert point.timestamp > began_s
    for folder in network.glob("validator-[123]"):
        guard = json.loads(in_process(None, "guard", "show", str(folder), "--json"))
        assert (guard["resumed"], guard["floor"]) == (True, manifest.height)
