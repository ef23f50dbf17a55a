"""The known endpoints of peers, from their signed records and their hellos."""

from collections.abc import Mapping
from dataclasses import dataclass

from bootnode.endpoint import parse_endpoint
from bootnode.records import PeerRecord, parse_record, record_document
from chain.domain import Domain
from chain.errors import PeerError

PEERS_MAX = 1024
FORMAT_VERSION = 1


class InvalidAddressBook(ValueError):
    """A stored address book belongs to another network, has another format, or is damaged."""


@dataclass(slots=True)
class _Entry:
    hello_endpoint: str = ""  # the endpoint that the authenticated peer gave in its hello
    record: PeerRecord | None = None


class AddressBook:
    """Maps each peer's address to its endpoints. A peer's entry holds only what that peer itself has said."""

    def __init__(self, domain: Domain) -> None:
        self._domain = domain
        self._entries: dict[bytes, _Entry] = {}

    def learn_record(self, record: PeerRecord) -> bool:
        """Store a verified record if it is newer than the stored record. Returns True if this adds an endpoint."""
        entry = self._entry(record.address)
        if entry is None or (entry.record is not None and entry.record.sequence >= record.sequence):
            return False
        known = set(self.endpoints(record.address))
        entry.record = record
        return not known.issuperset(record.endpoints)

    def learn_endpoint(self, address: bytes, endpoint: str) -> bool:
        """Keep the endpoint that a peer gave in its hello. Returns whether it is new."""
        entry = self._entry(address)
        if entry is None or not endpoint or entry.hello_endpoint == endpoint:
            return False
        entry.hello_endpoint = endpoint
        return True

    def _entry(self, address: bytes) -> _Entry | None:
        entry = self._entries.get(address)
        if entry is None and len(self._entries) < PEERS_MAX:
            entry = self._entries[address] = _Entry()
        return entry

    def endpoints(self, address: bytes) -> tuple[str, ...]:
        """The peer's endpoints, most promising first. Endpoints from expired records are included, as they may work."""
        entry = self._entries.get(address)
        if entry is None:
            return ()
        known = (entry.hello_endpoint, *(entry.record.endpoints if entry.record else ()))
        return tuple(dict.fromkeys(filter(None, known)))

    def addresses(self) -> set[bytes]:
        """The addresses of all peers that have at least one known endpoint."""
        return {address for address in self._entries if self.endpoints(address)}

    def document(self) -> dict[str, object]:
        """The whole book as JSON, for `load`."""
        return {
            "version": FORMAT_VERSION,
            "genesisHash": "0x" + self._domain.genesis_hash.hex(),
            "peers": [
                {
                    "address": "0x" + address.hex(),
                    "endpoint": entry.hello_endpoint,
                    "record": record_document(entry.record) if entry.record else None,
                }
                for address, entry in sorted(self._entries.items())
            ],
        }

    def load(self, document: object) -> None:
        """Load a saved address book. Raises InvalidAddressBook at the first damaged entry, but keeps earlier ones."""
        if not isinstance(document, Mapping) or document.get("version") != FORMAT_VERSION:
            raise InvalidAddressBook(f"expected an address book of version {FORMAT_VERSION}")
        genesis_hash = "0x" + self._domain.genesis_hash.hex()
        if document.get("genesisHash") != genesis_hash:
            raise InvalidAddressBook(f"genesisHash is {document.get('genesisHash')!r:.80}, expected {genesis_hash}")
        peers = document.get("peers")
        if not isinstance(peers, list) or len(peers) > PEERS_MAX:
            raise InvalidAddressBook(f"peers: expected a list of at most {PEERS_MAX} entries")
        for peer in peers:
            try:
                self._load_peer(peer)
            except (PeerError, KeyError, TypeError, ValueError) as error:
                raise InvalidAddressBook(f"a peer's entry is damaged: {error}") from None

    def _load_peer(self, peer: Mapping[str, object]) -> None:
        address = bytes.fromhex(str(peer["address"])[2:])
        endpoint = str(peer["endpoint"])
        if len(address) != 20:
            raise ValueError(f"address {peer['address']!r:.80}: expected 20 bytes")
        if endpoint:
            parse_endpoint(endpoint)
            self.learn_endpoint(address, endpoint)
        if peer["record"] is not None:
            self.learn_record(parse_record(peer["record"], self._domain))
