"""A bounded table with the newest peer record of each address. Space is reserved for the network's members."""

from collections import Counter
from collections.abc import Iterable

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
        self._records: dict[bytes, PeerRecord] = {}  # by address
        # Maps each address in an open seat to the host that sent its record ("" after a restart), oldest first.
        self._sources: dict[bytes, str] = {}

    def put(self, document: object, *, now_s: int, source: str = "") -> bool:
        """Store a record given as JSON. Returns False if it is stored already. Raises InvalidRecord or RecordRefused.

        `source` names the host that sent the record.
        """
        record = parse_record(document, self._domain)
        if record.expires_at_s <= now_s:
            raise RecordRefused(f"expiresAt: {record.expires_at_s} has passed; the bootnode's time is {now_s}")
        if record.expires_at_s > now_s + self._record_life_s_max:
            raise RecordRefused(
                f"expiresAt: must be at most {self._record_life_s_max} s in the future (see limits.record_life_s_max)"
            )
        return self._store_record(record, source)

    def _store_record(self, record: PeerRecord, source: str) -> bool:
        stored = self._records.get(record.address)
        if stored == record:
            return False
        if stored is not None and stored.sequence >= record.sequence:
            raise OutdatedRecord(stored.sequence)
        if record.address not in self._reserved:
            self._sources.pop(record.address, None)  # so that a renewed record moves to the end, as the newest
            self._make_room(source)
            self._sources[record.address] = source
        self._records[record.address] = record
        return True

    def _make_room(self, source: str) -> None:
        if self._open_seats == 0:
            raise RecordRefused(
                "address: this bootnode accepts only genesis validators and allowed addresses "
                "(see allow and limits.open_seats)"
            )
        if len(self._sources) < self._open_seats:
            return
        counts = Counter([*self._sources.values(), source])
        most = max(counts.values())
        oldest = next(address for address, host in self._sources.items() if counts[host] == most)
        del self._records[oldest], self._sources[oldest]

    def __len__(self) -> int:
        return len(self._records)

    def records(self) -> list[PeerRecord]:
        """All records: first those of reserved addresses, then the others, each group sorted by address."""
        return sorted(self._records.values(), key=lambda record: (record.address not in self._reserved, record.address))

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
            raise InvalidRecordTable(f"genesisHash is {document.get('genesisHash')!r:.80}, expected {genesis_hash}")
        records = document.get("records")
        if not isinstance(records, list):
            raise InvalidRecordTable("records: expected a list")
        for record in records:
            try:
                self._store_record(parse_record(record, self._domain), source="")
            except PeerError as error:
                raise InvalidRecordTable(f"a record in the table is damaged: {error}") from None
