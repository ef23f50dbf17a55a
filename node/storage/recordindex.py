"""An index that maps a log entry's id to its position in the log. The index is stored in sorted runs.

Ids are random, which makes them expensive LevelDB keys: with two million ballots, compaction cost 5 to 8 µs of CPU per
new ballot. So the full id is stored only in its log entry (`chain.contracts.flatlog`). Readers can still look up an id
through this index as if it were a database key.

New ids are held in memory. Once there are RUN_KEYS of them, they are sorted and written as a new run, together with the
next block. A run is never changed or merged. It consists of pages of PAGE_KEYS ids. A page's key is the run's number
and the page's first id. For each id, the page stores the id's last four bytes and its position in the log. After a
restart, the in-memory ids are reloaded from the logs, using the ranges stored for the coming run.

Each run has a Bloom filter, and so does each group of RUNS_PER_GROUP runs. With them, 999 in 1,000 new ids are
recognised as new without searching any run. The filters use Python's hash, which has a secret seed in each process, so
nobody can choose ids that collide. The filters are not stored. Without its filter, a run is searched directly, which is
correct but a thousand times slower. So a node rebuilds all filters at its start, before it executes a block.
"""

from bisect import bisect
from collections.abc import Collection, Iterable, Iterator, Mapping
from struct import Struct
from typing import NamedTuple, Protocol

from rbloom import Bloom

from chain import keyspace
from chain.contracts import flatlog
from chain.errors import LedgerError

RUN_KEYS = 1 << 16
PAGE_KEYS = 64
KEY_BYTES = 38  # prefix (1 byte) ‖ log number (4) ‖ "n" for an id or "r" for a record id (1) ‖ the id (32)
VALUE_BYTES = 6
# A key's "kind" is its log number (4 bytes) and its letter "n" or "r" (1). All keys of a page have the same kind.
_KIND_BYTES = 5
_LETTERS = b"nr"  # an election has other records with keys of the same length, which stay in the database
_FINGERPRINT_BYTES = 4  # a page stores only the last bytes of each id, as a fingerprint
_ITEM_BYTES = _FINGERPRINT_BYTES + VALUE_BYTES
_PREFIX = keyspace.RECORD[0]
_STATE = keyspace.META + b"index"  # the number of runs (u32)
# A key prefix, followed by the number (u32) of a run, or of the coming one, and a log's number (u32). The value is the
# range of that log's entries which the run covers. So a block writes only the ranges that it changes.
_RUN_SPANS = keyspace.META + b"run"
_SPAN = Struct(">QQ")  # the start and end of a range of entries
RUNS_PER_GROUP = 64
# The Bloom filters' false-positive rate. This rate needs 14 bits per key. The filter of a group of runs has a higher
# rate if the runs hold more keys than planned.
_FALSE_POSITIVES = 0.001
_MAX_KEY = b"\xff" * KEY_BYTES
_DAMAGED = "the database is damaged; move it away and start again: the node fetches the chain from its peers"


class SortedReader(Protocol):
    """Read access to a key-value database that can be scanned in key order."""

    def get(self, key: bytes) -> bytes | None: ...

    def scan(self, start: bytes, stop: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]: ...


Spans = dict[int, tuple[int, int]]  # maps a log's number to a range of its entries: (first index, end index)


class _Run:
    """A sorted part of the index. Its keys in the database begin with `start`. `filter` is None until it is rebuilt."""

    __slots__ = ("filter", "number", "start")

    def __init__(self, number: int, filter_: Bloom | None) -> None:
        self.number = number
        self.start = keyspace.ID_RUN + number.to_bytes(4, "big")
        self.filter = filter_


class _Group:
    """Consecutive runs of the index, with one Bloom filter that covers all their ids."""

    __slots__ = ("filter", "runs", "unfiltered_count")

    def __init__(self, run_keys: int) -> None:
        self.filter = Bloom(RUNS_PER_GROUP * run_keys, _FALSE_POSITIVES)
        self.runs: list[_Run] = []
        self.unfiltered_count = 0


class _Packed(NamedTuple):
    """The result of `pack` for one block, held until `add` applies it.

    `pairs` holds the block's new ids. `spans` holds the ranges of log entries that the block has changed.
    """

    height: int
    pairs: dict[bytes, bytes]
    spans: Spans
    closes_run: bool


class RecordIndex:
    """Wraps a database, so that the ids of log entries can be looked up like ordinary keys.

    For each new block, call `pack`, store the resulting writes, and then call `add`.
    """

    def __init__(self, database: SortedReader, *, run_keys: int = RUN_KEYS) -> None:
        """Load the ids that have not been written to a sorted run yet. Raises LedgerError.

        `run_keys` is the number of ids to collect in memory before they are written as a run.
        """
        self._database = database
        self._run_keys = run_keys
        self._runs = int.from_bytes(database.get(_STATE) or b"", "big")
        self._groups = [_Group(run_keys)]
        for number in range(self._runs):
            self._append(_Run(number, None))
        # The ids that are not in a run yet. They are also added to the Bloom filter of the last group of runs.
        self._recent: dict[bytes, bytes] = {}
        self._spans = self._stored_spans(self._runs)  # the ranges of log entries that hold the ids in `_recent`
        self._packed: _Packed | None = None
        for first, keys in self._stored_ids(self._spans):
            self._keep({key: index.to_bytes(VALUE_BYTES, "big") for index, key in enumerate(keys, first)})

    def get(self, key: bytes) -> bytes | None:
        """The value of `key`: from this index if it is an id's key, otherwise from the database."""
        if len(key) != KEY_BYTES or key[0] != _PREFIX or key[_KIND_BYTES] not in _LETTERS:
            return self._database.get(key)
        for group in self._groups:
            if key in group.filter or group.unfiltered_count:
                if (value := self._recent.get(key)) is not None:
                    return value
                for run in group.runs:
                    if run.filter is None or key in run.filter:
                        value = self._search(run, key)
                        if value is not None:
                            return value
        return None

    @property
    def room(self) -> int:
        """After so many more ids, the following block must write a run.

        Blocks may be packed as one, provided that those before the last have fewer ids. The result is then the same.
        """
        return self._run_keys - len(self._recent) if len(self._recent) < self._run_keys else self._run_keys

    def pack(self, height: int, writes: dict[bytes, bytes]) -> dict[bytes, bytes]:
        """Replace the id keys in a block's `writes` with index data, in place. Call `add` after storing the writes.

        Raises ValueError for an id whose value does not have VALUE_BYTES bytes.
        """
        pairs = {key: writes[key] for key in id_keys(writes)}
        if set(map(len, pairs.values())) - {VALUE_BYTES}:
            raise ValueError(f"a record that block {height} stores under an id must have {VALUE_BYTES} bytes")
        for key in pairs:
            del writes[key]
        is_run_due = len(self._recent) >= self._run_keys
        before = {} if is_run_due else self._spans
        spans = {}
        for log, end in list(flatlog.grown_logs(writes)):
            first, _ = before.get(log) or (flatlog.stored_size(self._database.get, log), 0)
            spans[log] = first, end
            writes[_spans_key(self._runs + is_run_due) + log.to_bytes(4, "big")] = _SPAN.pack(first, end)
        if is_run_due:
            writes |= self._run()
            writes[_STATE] = (self._runs + 1).to_bytes(4, "big")
        self._packed = _Packed(height, pairs, spans, is_run_due)
        return writes

    def add(self, height: int) -> None:
        """Add the ids of a block that is now stored. Raises ValueError unless this block was the last one packed."""
        packed, self._packed = self._packed, None
        if packed is None or packed.height != height:
            raise ValueError(f"block {height} is not the block that was last passed to `pack`")
        if packed.closes_run:
            self._append(_Run(self._runs, _filter(self._recent)))
            self._runs += 1
            self._recent = {}
            self._spans = {}
        self._spans.update(packed.spans)
        self._keep(packed.pairs)

    def rebuild_filters(self) -> Iterator[None]:
        """Rebuild the filters of stored runs in small steps, yielding after each. Filters speed up look-ups of new ids.

        Raises LedgerError if a run or a part of it is missing.
        """
        for group in self._groups:
            for run in group.runs:
                if run.filter is not None:
                    return  # this run and all later ones were written since startup, so they already have filters
                keys: list[bytes] = []
                for _, found in self._stored_ids(self._stored_spans(run.number)):
                    yield
                    group.filter.update(found)
                    keys += found
                in_pages = 0
                for _, page in self._database.scan(run.start, run.start + _MAX_KEY):
                    yield
                    in_pages += len(page) // _ITEM_BYTES
                if not keys or in_pages != len(keys):  # without this check, the run's ids would be taken for new ones
                    raise LedgerError(
                        f"run {run.number} of the id index ({self._runs} runs) holds {in_pages} ids, but the log "
                        f"entries that it covers hold {len(keys)}: {_DAMAGED}"
                    )
                run.filter = _filter(keys)
                group.unfiltered_count -= 1

    def _stored_spans(self, run: int) -> Spans:
        pairs = self._database.scan(_spans_key(run), _spans_key(run + 1))
        return {int.from_bytes(key[-4:], "big"): _SPAN.unpack(span) for key, span in pairs}

    def _stored_ids(self, spans: Spans) -> Iterator[tuple[int, list[bytes]]]:
        for log, (first, end) in spans.items():
            try:
                yield from flatlog.stored_ids(self._database.get, log, first, end)
            except LedgerError as error:
                raise LedgerError(f"{error}: {_DAMAGED}") from error

    def _append(self, run: _Run) -> None:
        group = self._groups[-1]
        group.runs.append(run)
        group.unfiltered_count += run.filter is None
        if len(group.runs) == RUNS_PER_GROUP:
            self._groups.append(_Group(self._run_keys))

    def _keep(self, pairs: Mapping[bytes, bytes]) -> None:
        """Hold new ids in memory until the next run is written, and add them to the last group's Bloom filter."""
        self._recent.update(pairs)
        self._groups[-1].filter.update(pairs)

    def _run(self) -> dict[bytes, bytes]:
        """The writes that store all recent ids as a run."""
        items = sorted([key[1:] + value for key, value in self._recent.items()])
        start = _Run(self._runs, None).start
        writes = {}
        at = 0
        while at < len(items):
            kind_ends = items[at][:_KIND_BYTES] + _MAX_KEY
            page = items[at : bisect(items, kind_ends, at, min(at + PAGE_KEYS, len(items)))]
            writes[start + page[0][:-VALUE_BYTES]] = b"".join([item[-_ITEM_BYTES:] for item in page])
            at += len(page)
        return writes

    def _search(self, run: _Run, key: bytes) -> bytes | None:
        """The value of `key` in one run."""
        fingerprint = key[-_FINGERPRINT_BYTES:]
        kind = run.start + key[1 : 1 + _KIND_BYTES]
        for _, page in self._database.scan(kind, run.start + key[1:] + b"\0", reverse=True):
            at = page.find(fingerprint)
            while at >= 0:
                if at % _ITEM_BYTES == 0:
                    value = page[at + _FINGERPRINT_BYTES : at + _ITEM_BYTES]
                    if flatlog.is_stored_at(self._database.get, key, int.from_bytes(value, "big")):
                        return value
                at = page.find(fingerprint, at + 1)
            break  # only the last page that begins at or before the key can hold it
        return None


def id_keys(keys: Iterable[bytes]) -> list[bytes]:
    """Those of a block's database keys that are ids of log entries."""
    return [key for key in keys if len(key) == KEY_BYTES and key[0] == _PREFIX and key[_KIND_BYTES] in _LETTERS]


def _filter(keys: Collection[bytes]) -> Bloom:
    """A run's own filter, sized for its keys: a large block can make a run longer than RUN_KEYS."""
    filter_ = Bloom(len(keys), _FALSE_POSITIVES)
    filter_.update(keys)
    return filter_


def _spans_key(number: int) -> bytes:
    return _RUN_SPANS + number.to_bytes(4, "big")
