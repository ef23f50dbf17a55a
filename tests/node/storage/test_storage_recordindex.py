"""The index of record ids gives the same answers as a dict, even after restarts and lost block writes."""

from collections.abc import Iterable, Iterator, Mapping

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chain import keyspace
from chain.contracts import flatlog
from chain.contracts.context import Appended
from chain.errors import LedgerError
from chain.state import State
from merkle.patricia import EMPTY_ROOT
from node.storage.recordindex import KEY_BYTES, PAGE_KEYS, RecordIndex


class CountingDatabase:
    """A sorted dictionary that counts its searches."""

    def __init__(self, values: Mapping[bytes, bytes] = {}) -> None:
        self.values = dict(values)
        self.searched = 0

    def get(self, key: bytes) -> bytes | None:
        assert len(key) != KEY_BYTES or key[:1] != keyspace.RECORD, "records by id are no keys of the database"
        return self.values.get(key)

    def scan(self, start: bytes, stop: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        self.searched += 1
        keys = sorted((key for key in self.values if start <= key < stop), reverse=reverse)
        return iter([(key, self.values[key]) for key in keys])


def keys_of(id_: bytes, log: int = 1) -> tuple[bytes, bytes]:
    return flatlog.id_prefix(log) + id_, flatlog.record_id_prefix(log) + id_[::-1]


def block_of(database: CountingDatabase, ids: Iterable[bytes], logs: Iterable[int] = (1,)) -> dict[bytes, bytes]:
    """The writes of a block that appends entries with these ids to each of the logs."""
    state = State(database, EMPTY_ROOT)
    ids = list(ids)
    for log in logs if ids else ():
        first = flatlog.stored_size(database.get, log)
        for index, id_ in enumerate(ids, first):
            for key in keys_of(id_, log)[: 2 if log else 1]:
                state.set_record(key, index.to_bytes(6, "big"))
        entries = [(id_ + id_[::-1] + bytes(18) if log else id_.ljust(143, b"\7")) for id_ in ids]
        flatlog.append(state, log, Appended(first, entries, [bytes(32)] * len(ids)))
    return state.commit()[1]


def numbered(numbers: Iterable[int]) -> list[bytes]:
    return [number.to_bytes(32, "big") for number in numbers]


def store(index: RecordIndex, database: CountingDatabase, height: int, ids: Iterable[bytes]) -> dict[bytes, bytes]:
    """Append a block with these ids; return the answers that the index must give for them."""
    writes = block_of(database, ids)
    database.values.update(index.pack(height, dict(writes)))
    index.add(height)
    return {key: value for key, value in writes.items() if is_of_id(key)}


def is_of_id(key: bytes) -> bool:
    return len(key) == KEY_BYTES and key[:1] == keyspace.RECORD


# Each id joins two of these six halves, so that many ids share a prefix or suffix, or are neighbours in a page.
HALVES = (bytes(16), b"\xff" * 16, b"\1" * 16, bytes(15) + b"\1", b"\1" + bytes(15), bytes(12) + b"\1\0\0\0")
IDS = st.lists(st.tuples(st.sampled_from(HALVES), st.sampled_from(HALVES)).map(b"".join), max_size=30)
OTHERS = st.dictionaries(st.binary(min_size=1, max_size=3).map(lambda key: b"q" + key), st.binary(max_size=3))
BLOCKS = st.lists(st.tuples(IDS, OTHERS, st.sampled_from(["stored", "lost", "restart", "fill"])), max_size=12)


@pytest.mark.slow
@settings(deadline=None)  # the test's database sorts all its keys for each search
@given(BLOCKS, st.integers(1, 40), st.lists(st.sampled_from([0, 1, 7]), min_size=1, max_size=3, unique=True))
def test_index_agrees_with_a_dictionary(
    blocks: list[tuple[list[bytes], dict[bytes, bytes], str]], run: int, logs: list[int]
) -> None:
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=run)
    expected: dict[bytes, bytes] = {}
    filling: Iterator[None] = iter(())
    for height, (ids, others, what) in enumerate(blocks, 1):
        new = [id_ for id_ in dict.fromkeys(ids) if keys_of(id_, logs[0])[0] not in expected]
        writes = block_of(database, new, logs) | others
        packed = index.pack(height, dict(writes))
        assert not any(map(is_of_id, packed))
        if what != "lost":  # "lost": the process died before it synced the batch
            database.values.update(packed)
            expected |= {key: value for key, value in writes.items() if is_of_id(key) or key in others}
        if what in ("stored", "fill"):
            index.add(height)
        else:
            index = RecordIndex(database, run_keys=run)
            filling = index.rebuild_filters()
        if what == "fill":
            next(filling, None)
        asked = [*expected, *filter(is_of_id, writes), *(key for id_ in ids for key in keys_of(id_, log=2))]
        assert [index.get(key) for key in asked] == [expected.get(key) for key in asked]
    for _ in filling:
        pass
    assert [index.get(key) for key in expected] == list(expected.values())


def test_stored_index_does_not_depend_on_restarts() -> None:
    steady, restarted = CountingDatabase(), CountingDatabase()
    index = RecordIndex(steady, run_keys=100)
    for height in range(1, 40):
        ids = numbered(range(17 * height, 17 * height + 17))
        store(index, steady, height, ids)
        store(RecordIndex(restarted, run_keys=100), restarted, height, ids)
    assert steady.values == restarted.values


def test_a_block_writes_nothing_about_the_logs_that_it_leaves_alone() -> None:
    sizes = []
    for logs in (1, 300):
        database = CountingDatabase()
        index = RecordIndex(database)
        database.values.update(index.pack(1, block_of(database, numbered([1]), range(1, logs + 1))))
        index.add(1)
        sizes.append(sum(map(len, index.pack(2, block_of(database, numbered([2]))).values())))
    assert sizes[0] == sizes[1]


def test_an_id_is_stored_once_in_its_entry() -> None:
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=160)
    ids = [bytes([number]) * 20 + b"123456789012" for number in range(1, 201)]
    for height in range(1, 21):
        store(index, database, height, ids[10 * height - 10 : 10 * height])
    pages = [value for key, value in database.values.items() if key[:1] == keyspace.ID_RUN]
    assert max(map(len, pages)) == PAGE_KEYS * 10
    assert [sum(map(len, pages)), len(pages)] == [2 * 160 * 10, 2 * 2 * 2], "two runs, of both kinds of id, 80 of each"
    everything = b"".join(database.values.values())
    assert [everything.count(id_) for id_ in ids] == [1] * 200


def test_new_ids_are_hardly_ever_searched_for() -> None:
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=2_000)
    for height in range(1, 101):  # makes 5 runs of at least 2,000 keys (each id has two keys)
        store(index, database, height, numbered(range(60 * height, 60 * height + 60)))
    database.searched = 0
    absent = [key for id_ in numbered(range(1_000_000, 1_005_000)) for key in keys_of(id_)]
    assert not any(map(index.get, absent))
    # Each of the 10,000 keys is checked against one Bloom filter, whose false-positive rate is 0.1 %.
    assert database.searched < 20


@pytest.mark.parametrize("again", [False, True])
def test_filters_stay_effective_for_blocks_larger_than_a_run(again: bool) -> None:
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=100)
    for height in range(1, 12):  # each block adds 2,000 keys, two for each id
        store(index, database, height, numbered(range(1_000 * height, 1_000 * height + 1_000)))
    if again:
        index = RecordIndex(database, run_keys=100)
        for _ in index.rebuild_filters():
            pass
    database.searched = 0
    absent = [key for id_ in numbered(range(1_000_000, 1_001_000)) for key in keys_of(id_)]
    assert not any(map(index.get, absent))
    # The 2,000 keys are checked against ten Bloom filters, each with a false-positive rate of 0.1 %.
    assert database.searched < 100


@pytest.mark.slow
def test_index_works_with_several_groups_of_runs() -> None:
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=2)
    expected: dict[bytes, bytes] = {}
    for number in range(140):
        expected |= store(index, database, number + 1, numbered([number]))
    absent = [key for id_ in numbered(range(140, 200)) for key in keys_of(id_)]
    again = RecordIndex(database, run_keys=2)
    for reader in (index, again):
        assert {key: reader.get(key) for key in expected} == expected
        assert not any(map(reader.get, absent))
    for _ in again.rebuild_filters():
        assert again.get(keys_of((70).to_bytes(32, "big"))[0]) == (70).to_bytes(6, "big")
    database.searched = 0
    assert not any(map(again.get, absent))
    assert database.searched < 5
    assert {key: again.get(key) for key in expected} == expected


def test_rebuilding_filters_yields_often() -> None:
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=1_000)
    for height in range(1, 4):
        store(index, database, height, numbered(range(1_000 * height, 1_000 * height + 1_000)))
    assert sum(1 for _ in RecordIndex(database, run_keys=1_000).rebuild_filters()) > 10


def test_ids_that_end_alike_are_told_apart_by_their_entries() -> None:
    """A page stores only the last bytes of each id. An absent id must not be found just because those bytes match."""
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=1)
    # A page stores the last bytes of each id, followed by the id's position in the log.
    # The ids below end in bytes that could be mistaken for such a position.
    ids = [bytes([number]) * 16 + bytes([number]) * 14 + b"\0\0" for number in range(1, 101)]
    ids += [bytes([number]) * 16 + b"the same end" + b"...." for number in range(101, 201)]
    expected = store(index, database, 1, ids)
    store(index, database, 2, [])
    index = RecordIndex(database, run_keys=1)  # empty filters, so that every run is searched
    assert {key: index.get(key) for key in expected} == expected
    absent = [b"\5" * 16 + b"the same end....", b"\0" * 32, *(id_[:-1] + b"\1" for id_ in ids)]
    assert not any(index.get(key) for id_ in absent for key in keys_of(id_))


@pytest.mark.parametrize("lost", ["a page", "all pages", "what it spans"])
def test_incomplete_run_is_reported_as_damage(lost: str) -> None:
    """If the index accepted a damaged run, the ids in its missing part would count as new."""
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=100)
    for height in range(1, 5):
        store(index, database, height, numbered(range(100 * height, 100 * height + 100)))
    pages = [key for key in database.values if key[:5] == keyspace.ID_RUN + (1).to_bytes(4, "big")]
    spans = [key for key in database.values if key.startswith(keyspace.META + b"run" + (1).to_bytes(4, "big"))]
    assert (len(pages), len(spans)) == (4, 1)
    for key in {"a page": pages[:1], "all pages": pages, "what it spans": spans}[lost]:
        del database.values[key]
    with pytest.raises(LedgerError, match=r"run 1 of the id index \(3 runs\) holds .* damaged; move it away"):
        list(RecordIndex(database, run_keys=100).rebuild_filters())


def test_missing_log_row_is_reported_as_damage() -> None:
    database = CountingDatabase()
    store(RecordIndex(database), database, 1, numbered(range(100)))
    (row,) = [key for key in database.values if key[:1] == keyspace.RECORD and key[5:] == b"w" + bytes(7) + b"\1"]
    del database.values[row]
    with pytest.raises(LedgerError, match=r"log 1 has no entry stored at index 64: .* damaged; move it away"):
        RecordIndex(database)


@pytest.mark.parametrize("run_keys", [100, 1000], ids=["in a run", "not in a run yet"])
@pytest.mark.parametrize(("row", "last"), [(0, 63), (1, 99)])
@pytest.mark.parametrize("lost_bytes", [1, flatlog.BALLOT_ENTRY_BYTES + flatlog.HASH_BYTES])
def test_short_log_row_is_reported_as_damage(run_keys: int, row: int, last: int, lost_bytes: int) -> None:
    database = CountingDatabase()
    index = RecordIndex(database, run_keys=run_keys)
    store(index, database, 1, numbered(range(100)))
    store(index, database, 2, [])
    key = flatlog.key(1, b"w") + row.to_bytes(8, "big")
    database.values[key] = database.values[key][:-lost_bytes]
    with pytest.raises(LedgerError, match=f"log 1 has no entry stored at index {last}: .* damaged"):
        list(RecordIndex(database, run_keys=run_keys).rebuild_filters())


def test_misuse_is_refused() -> None:
    index = RecordIndex(CountingDatabase())
    key = keys_of(bytes(32))[0]
    with pytest.raises(ValueError, match="must have 6 bytes"):
        index.pack(1, {key: b"12345"})
    with pytest.raises(ValueError, match="block 2 is not the block that was last passed"):
        index.add(2)
    index.pack(1, {key: b"123456"})
    with pytest.raises(ValueError, match="block 2 is not the block that was last passed"):
        index.add(2)
