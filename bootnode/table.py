"""A bounded table with the newest peer record of each address. Space is reserved for the network's members."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from bootnode.records import PeerRecord, parse_record, record_document
from chain.domain import Domain
from chain.errors import PeerError

FORMAT_VERSION = 1


class RecordRefused(PeerError):
    """The table refuses this record."""


class OutdatedRecord(RecordRefused):
    """The record is not newer than the one stored for its address."""

    def __init__(self, stored_sequence: int) -> None:
        super().__init__(f"sequence: a record with sequence {stored_sequence} is stored already")
        self.stored_sequence = stored_sequence


class InvalidRecordTable(ValueError):
    """A stored table is damaged, belongs to another network, or has an unknown format."""


@dataclass(slots=True)
class _Entry:
    record: PeerRecord
    # Insertion order, taken from the table's change counter. The oldest record has the lowest value.
    stored_order: int
    source: str  # the network address that the record came from; empty after a restart


class RecordTable:
    """The peer records of one network. Records of `reserved` addresses are never evicted.

    All other nodes share space for `open_seats` records. When that space is full, the table evicts the oldest record of
    the host that has the most records there. The new record already counts towards its host's total. So a host cannot
    crowd out other hosts by generating more keys.

    Expired records are kept, since a peer's last endpoint is still worth trying.
    """

    def __init__(self, domain: Domain, *, reserved: Iterable[bytes], open_seats: int, record_life_s_max: int) -> None:
        self._domain = domain
        self._reserved = frozenset(reserved)
        self._open_seats = open_seats
        self._record_life_s_max = record_life_s_max
        self._entries: dict[bytes, _Entry] = {}
        self._open_count = 0
        self._changes = 0

    def put(self, document: object, *, now_s: int, source: str = "") -> bool:
        """Store a record given as JSON. Returns False if it is stored already. Raises InvalidRecord or RecordRefused.

        `source` names the host that sent the record.
        """
        record = parse_record(document, self._domain)
        if record.expires_at_s <= now_s:
            raise RecordRefused(f"expiresAt: {record.expires_at_s} has passed; the bootnode's time is {now_s}")
        if record.expires_at_s > now_s + self._record_life_s_max:
            raise RecordRefused(f"expiresAt: must be at most {self._record_life_s_max} s in the future")
        return self._store_record(record, source)

    def _store_record(self, record: PeerRecord, source: str) -> bool:
        stored = self._entries.get(record.address)
        if stored is not None:
            if stored.record == record:
                return False
            if stored.record.sequence >= record.sequence:
                raise OutdatedRecord(stored.record.sequence)
        elif record.address not in self._reserved:
            self._make_room(source)
            self._open_count += 1
        self._changes += 1
        self._entries[record.address] = _Entry(record, self._changes, source)
        return True

    def _make_room(self, source: str) -> None:
        if self._open_seats == 0:
            raise RecordRefused("address: this bootnode accepts only genesis validators and allowed addresses")
        if self._open_count < self._open_seats:
            return
        strangers = {address: entry for address, entry in self._entries.items() if address not in self._reserved}
        counts = Counter(entry.source for entry in strangers.values())
        counts[source] += 1
        most = max(counts.values())
        crowd = (address for address, entry in strangers.items() if counts[entry.source] == most)
        del self._entries[min(crowd, key=lambda address: strangers[address].stored_order)]
        self._open_count -= 1

    def __len__(self) -> int:
        return len(self._entries)

    def records(self) -> list[PeerRecord]:
        """All records: first those of reserved addresses, then the others, each group sorted by address."""
        entries = sorted(self._entries.items(), key=lambda item: (item[0] not in self._reserved, item[0]))
        return [entry.record for _, entry in entries]

    def document(self) -> dict[str, object]:
        """The table as a JSON object, for GET /records and for the file on disk."""
        return {
            "version": FORMAT_VERSION,
            "genesisHash": "0x" + self._domain.genesis_hash.hex(),
            "records": [record_document(record) for record in self.records()],
        }

    def load(self, document: object) -> None:
        """Restore a table saved by `self.document()`, including expired records. Raises InvalidRecordTable."""
        if not isinstance(document, dict) or document.get("version") != FORMAT_VERSION:
            raise InvalidRecordTable(f"expected a table of version {FORMAT_VERSION}")
        genesis_hash = "0x" + self._domain.genesis_hash.hex()
        if document.get("genesisHash") != genesis_hash:
            raise InvalidRecordTable(f"genesisHash is {document.get('genesisHash')!r}, expected {genesis_hash}")
        records = document.get("records")
        if not isinstance(records, list):
            raise InvalidRecordTable("records: expected a list")
        for record in records:
            try:
                self._store_record(parse_record(record, self._domain), source="")
            except PeerError as error:
                raise InvalidRecordTable(f"a record in the table is damaged: {error}") from None
