"""Tests that the mirror copies the chain exactly, even if the chain holds extreme values or the mirror is killed."""

import asyncio
import json
import random
import sqlite3
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from chain.contracts.addresses import ANCHORS, ELECTIONS
from chain.contracts.anchors import ROOT_SLOT
from chain.contracts.elections.storage import log_slots
from chain.domain import Domain
from chain.election.content import KIND_OPEN, KIND_SEALED
from chain.election.definition import TIME_MAX
from chain.evm.settings import EvmSettings
from chain.genesis import genesis_document
from connectors.mirror.mirror import Mirror
from connectors.mirror.rows import Rows
from connectors.mirror.sqlite import SqliteStore
from connectors.mirror.store import MirrorError, StoreUnavailable
from light.checking.identifiers import anchor_id
from light.checking.proofs import FinalBlock
from light.checking.publication import BlockName, Published
from light.checking.receipt_check import leaf_data
from light.checking.records import Anchor, Ballot, cast_batch
from light.following.pool import ValidatorNode
from light.source import Source
from merkle.log import Frontier, leaf_hash
from psephos.commands.mirror import open_store
from tests.support.chain.elections import document, one_of
from tests.support.cluster.processes import ENVIRONMENT, command
from tests.support.gateway.network import Network
from tests.support.gateway.records import DOMAIN
from tests.support.node.lone_node import ALICE, GATEWAY_KEY, VALIDATOR_KEYS, LoneNode
from tests.support.readers.databases import Database

BALLOTS = "SELECT election, nullifier, record_id, choice, sealed, cast_at FROM ballots "
BALLOTS += "WHERE election = '{}' ORDER BY \"index\""
ANCHORS_KEPT = 'SELECT batch, merkle_root, product_count, algorithm FROM anchors ORDER BY "index"'
LATEST = (1 << 64) - 1
LARGEST_ID = (1 << 256) - 1


def ballot(number: int, election: int = 1) -> Ballot:
    """A ballot that is different for each number; every third one is sealed."""
    nullifier, record_id = number.to_bytes(32, "big"), (number + (1 << 200)).to_bytes(32, "big")
    kind, content = (KIND_OPEN, one_of(number % 2, 2)) if number % 3 else (KIND_SEALED, b"\0sealed")
    return Ballot(election, nullifier, record_id, kind, content, (1 << 48) - number)


def create(node: LoneNode, id_: int, title: str = "Lunch", **fields: Any) -> None:
    written = document(node.chain.domain, id_, title=title, options=("yes\0", "no"), **fields)
    node.include(node.call_contract(GATEWAY_KEY, "Elections", "create", id_, written))


def cast(node: LoneNode, ballots: Iterable[Ballot], election: int = 1) -> None:
    node.include(node.sign(GATEWAY_KEY, ELECTIONS, cast_batch(election, [one.packed() for one in ballots])))


def anchor(node: LoneNode, batch: bytes, count: int = 4, algorithm: str = "sha256") -> None:
    node.include(node.call_contract(GATEWAY_KEY, "Anchors", "anchor", batch, bytes(32), count, algorithm))


def urls(network: Network) -> list[str]:
    return [f"http://127.0.0.1:{proxy.port}" for proxy in network.proxies]


def source(network: Network) -> Source:
    return Source(network.node.chain.genesis, [ValidatorNode(url, url, "") for url in urls(network)])


async def first_block(network: Network) -> FinalBlock:
    one = source(network)
    async with one.running():
        assert await one.follower.wait_for(1, 10)
        return await one.follower.fetch(1)


def root_of(domain: Domain, records: Iterable[Ballot | Anchor]) -> int:
    """The root of a log with these records."""
    log = Frontier()
    for record in records:
        log.append(leaf_hash(leaf_data(domain, record)))
    return int.from_bytes(log.root(), "big")


def ballots_in(rows: Iterable[Any]) -> Iterator[Ballot]:
    for election, nullifier, record_id, choice, sealed, cast_at in rows:
        kind, content = (KIND_SEALED, sealed) if choice is None else (KIND_OPEN, one_of(choice, 2))
        yield Ballot(int(election), nullifier, record_id, kind, content, cast_at)


async def check_roots(database: Database, node: LoneNode, *elections: int) -> None:
    """Logs that are rebuilt from the database's rows must have the chain's roots."""
    state, domain = node.chain.state(), node.chain.domain
    for election in elections:
        ballots = ballots_in(await database.rows(BALLOTS.format(election)))
        assert root_of(domain, ballots) == state.storage(ELECTIONS, log_slots(election)[1]), f"election {election}"
    anchors = [
        Anchor(batch, bytes.fromhex(root), int(count), algorithm.replace("\ufffd", "\0"))
        for batch, root, count, algorithm in await database.rows(ANCHORS_KEPT)
    ]
    assert root_of(domain, anchors) == state.storage(ANCHORS, ROOT_SLOT)


@pytest.mark.slow
@pytest.mark.parametrize("network", [{"rules": 1}], indirect=True)
async def test_tables_that_an_earlier_release_marked_for_later_rules_open(network: Network, database: Database) -> None:
    node = network.node
    create(node, 1)
    await Mirror(source(network), open_store(database.url), until=node.chain.head.number).run()
    await database.rows("UPDATE mirror SET version = 4")
    assert (await database.rows("SELECT version FROM mirror"))[0][0] == 4
    for key in VALIDATOR_KEYS[:2]:
        node.include(node.call_contract(key, "Validators", "proposeRules", 2, 500))
    cast(node, [ballot(1)])
    anchor(node, bytes(range(32)))
    await Mirror(source(network), open_store(database.url), until=node.chain.head.number).run()
    await check_roots(database, node, 1)


@pytest.mark.slow
@pytest.mark.parametrize("network", [{"rules": 1}], indirect=True)
async def test_mirror_copies_extreme_values_without_failing(network: Network, database: Database) -> None:
    """Extreme values: U+0000 in a title, an end date after the year 9999, non-UUID ids, and huge product counts."""
    node = network.node
    create(node, 1, "a\0title", closes_at=TIME_MAX)
    create(node, LARGEST_ID, description="\0", texts=(("lang", "de"),))
    cast(node, [ballot(number) for number in (1, 2, 3, 3, 4)])  # ballot 3 is sent twice; the repeat is refused
    cast(node, [ballot(5, LARGEST_ID)], LARGEST_ID)
    batches = bytes(range(16)) + bytes(16), bytes(range(32)), bytes(range(16)) + bytes(15) + b"\1"
    for batch in batches:
        anchor(node, batch, LATEST, "own\0")
    price: dict[str, Any] = {"max_fee_per_gas": 10**15, "max_priority_fee_per_gas": 10**15}
    node.include(node.sign(ALICE, bytes(19) + b"\1", value=10**20, gas_limit=21_000, **price))
    node.include(node.call_contract(GATEWAY_KEY, "Elections", "cancel", LARGEST_ID))
    node.include(node.call_contract(ALICE, "Elections", "cancel", 1))  # refused: Alice may not cancel it
    await Mirror(source(network), open_store(database.url), until=node.chain.head.number).run()
    await check_roots(database, node, 1, LARGEST_ID)
    found = await database.rows("SELECT title, options, closes_at, cancelled_at IS NULL FROM elections ORDER BY id")
    titles = [(title, json.loads(options) if isinstance(options, str) else options) for title, options, _, _ in found]
    assert titles == [("a\ufffdtitle", ["yes\ufffd", "no"]), ("Lunch", ["yes\ufffd", "no"])]
    assert [(str(closes_at)[:19], stands) for _, _, closes_at, stands in found] == [
        ("9999-12-31 23:59:59", True),
        ("None", False),
    ]
    ids = [(str(id_), batch_id) for id_, batch_id in await database.rows("SELECT id, batch_id FROM anchors")]
    assert (ids[0][0], str(ids[0][1])) == (anchor_id(batches[0]), "00010203-0405-0607-0809-0a0b0c0d0e0f")
    assert [batch_id for _, batch_id in ids[1:]] == [None, None]
    assert len({id_ for id_, _ in ids}) == 3
    votes = await database.rows("SELECT option, votes FROM results WHERE election = '1' ORDER BY option")
    assert votes == [(0, 2), (1, 1)]  # ballots 2 and 4 choose option 0, ballot 1 option 1; ballot 3 is sealed
    (paid,) = await database.rows("SELECT value, gas_price FROM transactions WHERE value != '0'")
    assert tuple(map(int, paid)) == (10**20, 10**15)
    assert (
        sum(row[1] for row in await database.rows("SELECT validator, blocks FROM proposers")) == node.chain.head.number
    )


@pytest.mark.parametrize("network", [{"evm": EvmSettings()}], indirect=True)
async def test_a_contract_is_mirrored_but_its_copy_of_an_event_is_no_anchor(
    network: Network, database: Database
) -> None:
    node = network.node
    genuine = node.call_contract(GATEWAY_KEY, "Anchors", "anchor", bytes(31) + b"\1", bytes(32), 4, "sha256")
    (event,) = node.include(genuine).receipts[0].event_logs
    code = b"".join(b"\x7f" + event.data[at : at + 32] + b"\x60%c\x52" % at for at in range(0, len(event.data), 32))
    code += b"".join(b"\x7f" + topic for topic in reversed(event.topics))  # above: MSTORE of each word; here: PUSH32
    code += b"\x60%c\x5f%c" % (len(event.data), 0xA0 + len(event.topics))  # LOG
    (copy,) = node.include(node.sign(ALICE, b"", code)).receipts[0].event_logs
    assert (copy.topics, copy.data) == (event.topics, event.data)
    await Mirror(source(network), open_store(database.url), until=2).run()
    await check_roots(database, node)
    assert await database.rows("SELECT recipient FROM transactions ORDER BY block_number") == [(ANCHORS,), (b"",)]


@pytest.mark.slow
async def test_published_anchors_have_the_public_transaction(network: Network, database: Database) -> None:
    """There are two publications. The mirror ignores the one that names a block which this chain does not have."""
    node = network.node
    anchor(node, bytes(range(16)) + bytes(16))
    anchor(node, bytes(range(1, 17)) + bytes(16))
    store = open_store(database.url)
    await Mirror(source(network), store, until=2).run()
    await store.open(node.chain.domain)
    first = (await first_block(network)).header.hash
    named = [BlockName(7770, node.chain.domain.genesis_hash, height, first) for height in (1, 2)]
    found = [Published(one, 137, bytes(20), b"\1" * 32, bytes(32), 77, 1_700_000_000, 10**9, 24_160) for one in named]
    for _ in range(2):
        await store.add_publications(found)
    await store.close()
    shown = await database.rows(
        "SELECT status, network, block_number, transaction_id FROM published_anchors ORDER BY created_at, batch_id"
    )
    assert shown == [("completed", "polygon", 77, "0x" + "01" * 32), ("processing", None, None, None)]


@pytest.mark.slow
async def test_mirror_stores_each_record_once_despite_random_kills(
    network: Network, database: Database, tmp_path: Path
) -> None:
    """After several SIGKILLs while blocks arrive, logs rebuilt from the rows must have the chain's roots."""
    node, dice = network.node, random.Random(4)
    genesis = tmp_path / "genesis.json"
    genesis.write_text(json.dumps(genesis_document(node.chain.genesis)))
    asked = [word for url in urls(network) for word in ("--rpc", url)]
    arguments = command("mirror", database.url, "--genesis", str(genesis), *asked)
    create(node, 1)
    numbers = iter(range(1, 1_000_000))

    async def grow() -> None:
        while True:
            cast(node, [ballot(next(numbers)) for _ in range(dice.randrange(1, 60))])
            anchor(node, next(numbers).to_bytes(32, "big"))
            await asyncio.sleep(0.05)

    async def mirrored() -> int:
        try:
            return int((await database.rows("SELECT coalesce(max(number), 0) FROM blocks"))[0][0])
        except (sqlite3.OperationalError, asyncpg.UndefinedTableError):
            return 0

    growing = asyncio.create_task(grow())
    for _ in range(3):
        enough = await mirrored() + dice.randrange(1, 200)
        with (tmp_path / "mirror.txt").open("a") as output:
            process = await asyncio.create_subprocess_exec(*arguments, env=ENVIRONMENT, stderr=output)
        try:
            while await mirrored() < enough:
                assert process.returncode is None, (tmp_path / "mirror.txt").read_text()
                await asyncio.sleep(dice.random() * 0.05)
        finally:
            process.kill()
            await process.wait()
    growing.cancel()
    await asyncio.wait((growing,))
    await Mirror(source(network), open_store(database.url), until=node.chain.head.number).run()
    await check_roots(database, node, 1)
    counted = "SELECT choice, count(*) FROM ballots WHERE choice IS NOT NULL GROUP BY 1 ORDER BY 1"
    assert await database.rows("SELECT option, votes FROM results ORDER BY 1") == await database.rows(counted)
    assert await database.rows("SELECT count(*), max(number) FROM blocks") == [(node.chain.head.number,) * 2]


async def test_mirror_refuses_a_database_of_another_mirror_or_network(network: Network, database: Database) -> None:
    """A second mirror must not repeat or overwrite the first one's rows, whichever network it follows."""
    node = network.node
    create(node, 1)
    first, second = open_store(database.url), open_store(database.url)
    await first.open(node.chain.domain)
    await second.open(node.chain.domain)
    block = await first_block(network)
    await first.write(Rows([block], "psephos-1"))
    with pytest.raises(MirrorError, match="another mirror writes to this database: block 1"):
        await second.write(Rows([block], "psephos-1"))
    with pytest.raises(MirrorError, match="another network"):
        await second.open(Domain(1, bytes(32)))
    await first.close()
    await second.close()


async def test_mirror_refuses_a_file_that_is_not_a_database(tmp_path: Path) -> None:
    (tmp_path / "notes.txt").write_text("These are no tables. " * 100)
    notes = SqliteStore(tmp_path / "notes.txt")
    with pytest.raises(MirrorError, match="not a database"):
        await notes.open(Domain(1, bytes(32)))
    await notes.close()


async def test_full_disk_while_sqlite_makes_indexes_is_a_temporary_failure(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path / "mirror.db")
    await store.open(DOMAIN)
    assert store._connection is not None
    await store._run(store._connection.execute, "PRAGMA max_page_count = 1")  # the file may not grow
    with pytest.raises(StoreUnavailable, match="disk is full"):
        await store.make_indexes()
    await store.open(DOMAIN)
    await store.make_indexes()
    await store.close()


async def test_any_database_error_while_making_indexes_is_reported_as_unavailable(database: Database) -> None:
    store = open_store(database.url)
    await store.open(DOMAIN)
    await database.rows("ALTER TABLE blocks RENAME TO elsewhere")
    with pytest.raises(StoreUnavailable, match="blocks"):
        await store.make_indexes()
    await store.close()


async def test_sqlite_is_closed_only_after_the_work_of_a_cancelled_call(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the connection is closed while a thread is using it, the process can end with a segmentation fault."""
    has_begun, may_go_on = threading.Event(), threading.Event()

    def hold(*_: object) -> None:
        has_begun.set()
        may_go_on.wait(30)

    monkeypatch.setattr("connectors.mirror.sqlite.check_origin", hold)
    store = SqliteStore(tmp_path / "votes.db")
    opening = asyncio.create_task(store.open(DOMAIN))
    assert await asyncio.to_thread(has_begun.wait, 30)
    opening.cancel()
    closing = asyncio.create_task(store.close())
    closed, _ = await asyncio.wait((closing,), timeout=0.05)
    may_go_on.set()
    await asyncio.wait_for(closing, 30)
    assert not closed
    assert not (tmp_path / "votes.db-wal").exists()  # SQLite deletes it with the last connection
