"""The state that only secret elections have: their rules, their credentials and the sum of their ballots.

Storage of the SecretElections contract, in Solidity's layout:

    slot 0  uint256 ballotsMin                  the lowest `ballotsMin` that an election may have
    slot 1  mapping(uint256 => SecretElectionInfo) elections
    slot 2  uint256[] ids                       in the order of creation

    struct SecretElectionInfo {
        uint8 min; uint8 max; uint8 flags;          // +0, from the lowest byte on; flags: see `Flag`
        uint32 ballotsMin; uint64 ceremony;         //     ceremony 0 means: use the network's first key
        uint64 credentialCount;                     //     how many credentials are listed, if the election has codes
        bytes32[] sums;                             // +1, the encrypted totals, as (alpha, beta) pairs
        uint256 decrypted;                          // +2, a bit for each trustee who has decrypted
        string[] decryptions;                       // +3, indexed by the trustee's position
        uint256[] counts;                           // +4, once they are known
        mapping(address => bool) delivered;         // +5
        bytes32 lastCredential;                     // +6
        bytes32 credentialsHash;                    // +7, SHA-256(previous hash ‖ added credentials)
    }
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntFlag
from functools import lru_cache
from hashlib import sha256

from chain.contracts import elections, flatlog, trustees
from chain.contracts.addresses import SECRET_ELECTIONS
from chain.contracts.contract import Abi
from chain.contracts.elections import ElectionState
from chain.contracts.layout import StorageReader, data_slot, mapping_slot, read_array, read_string, write_array
from chain.domain import Domain
from chain.secret.ballot import BallotForm, Ciphertext, read_election
from chain.secret.batch import add_to_sums
from chain.secret.group import compact_json, point_text
from chain.secret.packed import shape_of
from chain.secret.trustees import TrusteeGroup, decrypt_sums, parse_decryption
from chain.state import State

BALLOTS_MIN_SLOT, ELECTIONS_SLOT, IDS_SLOT = range(3)
HEAD, SUMS, DECRYPTED, DECRYPTIONS, COUNTS, DELIVERED, LAST_CREDENTIAL, CREDENTIALS_HASH = range(8)
CREDENTIALS_PER_CHUNK = 1_000
_BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"

ABI = Abi("SecretElections", SECRET_ELECTIONS)


class Flag(IntFlag):
    """Properties of a secret election that are true or false."""

    BLANK = 1  # a ballot may be blank
    CODES = 2  # only voters with a listed credential may vote
    LISTED = 4  # the list of credentials is complete
    DELIVERED = 8  # all registrars have delivered their ballots


@dataclass(frozen=True, slots=True)
class SecretElectionInfo:
    """The fields in a secret election's first storage slot. `ceremony` is 0 until the network has its first key."""

    id: int
    base: int
    min: int
    max: int
    flags: Flag
    ballots_min: int
    ceremony: int
    credential_count: int

    @property
    def blank(self) -> bool:
        return Flag.BLANK in self.flags

    @property
    def has_codes(self) -> bool:
        """Whether only the voters with listed credentials may vote."""
        return Flag.CODES in self.flags

    @property
    def is_listed(self) -> bool:
        """Whether the list of credentials is complete."""
        return Flag.LISTED in self.flags

    def head(self) -> int:
        """The value of the first slot of the election's struct."""
        low = self.min | self.max << 8 | self.flags << 16 | self.ballots_min << 24
        return low | self.ceremony << 56 | self.credential_count << 120


# --- reading -----------------------------------------------------------------------------------------------------


def read_secret(state: StorageReader, id_: int) -> SecretElectionInfo | None:
    """The secret election `id_`; None if that election is not secret or does not exist."""
    base = mapping_slot(id_, ELECTIONS_SLOT)
    head = state.storage(SECRET_ELECTIONS, base)
    if not head:
        return None
    return SecretElectionInfo(
        id=id_,
        base=base,
        min=head & 0xFF,
        max=head >> 8 & 0xFF,
        flags=Flag(head >> 16 & 0xFF),
        ballots_min=head >> 24 & 0xFFFFFFFF,
        ceremony=head >> 56 & 0xFFFFFFFFFFFFFFFF or trustees.first_key(state),
        credential_count=head >> 120 & 0xFFFFFFFFFFFFFFFF,
    )


def ids_from(state: StorageReader, first: int) -> list[int]:
    """The ids of the secret elections from position `first` on, in the order of creation."""
    end = state.storage(SECRET_ELECTIONS, IDS_SLOT)
    return [state.storage(SECRET_ELECTIONS, data_slot(IDS_SLOT) + place) for place in range(first, end)]


def uuid_of(domain: Domain, id_: int) -> str:
    """The election's `uuid` for Belenios: SHA-256(genesis hash ‖ id) in Base58. It differs between networks."""
    number, text = int.from_bytes(sha256(domain.genesis_hash + id_.to_bytes(32, "big")).digest(), "big"), ""
    while number:
        number, digit = divmod(number, 58)
        text = _BASE58[digit] + text
    return text


def election_text(state: StorageReader, domain: Domain, secret: SecretElectionInfo) -> str | None:
    """The election in Belenios' JSON format; None until there is a key. Every ballot's proofs commit to this text."""
    key = trustees.read_ceremony(state, secret.ceremony)
    found = elections.definition(state, secret.id)
    if key is None or found is None:
        return None
    question: dict[str, object] = {"answers": list(found.options)}
    if secret.blank:
        question["blank"] = True
    question |= {"min": secret.min, "max": secret.max, "question": found.title}
    document = {
        "version": 1,
        "description": "",
        "name": found.title,
        "group": "Ed25519",
        "public_key": point_text(key.key),
        "questions": [question],
        "uuid": uuid_of(domain, secret.id),
    }
    return compact_json(document)


read_election_cached = lru_cache(maxsize=256)(read_election)
"""A cached version of `read_election`. The same election texts are parsed repeatedly."""


def read_ballot_form(state: StorageReader, domain: Domain, id_: int) -> BallotForm | None:
    """Return the BallotForm of the election `id_`, or None if the election is not secret or has no key yet."""
    secret = read_secret(state, id_)
    text = None if secret is None else election_text(state, domain, secret)
    return None if text is None else read_election_cached(text)


def is_listed(state: State, secret: SecretElectionInfo, credential: bytes) -> bool:
    """Whether a public credential may vote. The list is sorted, so this is a binary search."""
    if not secret.has_codes:
        return True
    chunk_count = -(-secret.credential_count // CREDENTIALS_PER_CHUNK)
    wanted, low, high = credential[::-1], 0, chunk_count
    while low < high:
        middle = (low + high) // 2
        chunk = state.record(chunk_key(state, secret, middle)) or b""
        if wanted < chunk[:32]:
            high = middle
        elif wanted > chunk[-32:]:
            low = middle + 1
        else:
            return wanted in split_words(chunk)
    return False


def read_credentials_hash(state: StorageReader, id_: int) -> tuple[int, bytes]:
    """The number of listed credentials, and the hash that commits to them (see `credentials_hash`)."""
    secret = read_secret(state, id_)
    if secret is None:
        return 0, bytes(32)
    return secret.credential_count, state.storage(SECRET_ELECTIONS, secret.base + CREDENTIALS_HASH).to_bytes(32, "big")


def credentials_hash(before: bytes, texts: bytes) -> bytes:
    """Compute a credential list's new hash from its previous hash (`before`) and the added credentials.

    `texts` is the concatenation of the added credentials, each in big-endian byte order.
    """
    return sha256(before + texts).digest()


def chunk_key(state: State, secret: SecretElectionInfo, chunk: int) -> bytes:
    """The database key of a chunk of CREDENTIALS_PER_CHUNK credentials. Chunks are stored outside the state trie."""
    found = elections.require_election(state, secret.id)
    return flatlog.codes_prefix(found.number) + chunk.to_bytes(4, "big")


def split_words(words: bytes) -> list[bytes]:
    return [words[at : at + 32] for at in range(0, len(words), 32)]


def read_sums(state: StorageReader, secret: SecretElectionInfo) -> list[Ciphertext]:
    """The encrypted totals that the trustees decrypt: the element-wise sum of all ballots' ciphertexts."""
    points = [word.to_bytes(32, "big") for word in read_array(state, SECRET_ELECTIONS, secret.base + SUMS)]
    return [Ciphertext(*points[at : at + 2]) for at in range(0, len(points), 2)]


def read_decryptions(state: StorageReader, secret: SecretElectionInfo) -> dict[int, str]:
    """Map each trustee's number (from 1) to its partial decryption, in the text format of archives."""
    decrypted_bits = state.storage(SECRET_ELECTIONS, secret.base + DECRYPTED)
    first = data_slot(secret.base + DECRYPTIONS)
    places = [place for place in range(decrypted_bits.bit_length()) if decrypted_bits >> place & 1]
    return {place + 1: read_string(state, SECRET_ELECTIONS, first + place) for place in places}


def combine_decryptions(state: StorageReader, secret: SecretElectionInfo, key: trustees.Ceremony) -> list[bytes]:
    """Decrypt the sums with the stored partial decryptions. Returns each count n as n × generator.

    Raises InvalidDecryption if too few trustees have decrypted.
    """
    parts = {number: parse_decryption(text) for number, text in read_decryptions(state, secret).items()}
    group = TrusteeGroup(key.threshold, key.key, trustees.share_keys(state, key))
    return decrypt_sums([group], parts, read_sums(state, secret))


def read_counts(state: StorageReader, secret: SecretElectionInfo) -> tuple[int, ...] | None:
    """The final counts; None until they are known. If blank ballots are allowed, their count comes first."""
    return tuple(read_array(state, SECRET_ELECTIONS, secret.base + COUNTS)) or None


def is_open(secret: SecretElectionInfo) -> bool:
    """Whether a secret election is ready to accept ballots. Its opening and closing times are not checked.

    The trustees' key must exist. If the election uses codes, its credential list must be complete. The election stops
    accepting ballots once all registrars have declared that they will deliver no more.
    """
    listed = not secret.has_codes or secret.is_listed
    return bool(secret.ceremony) and listed and Flag.DELIVERED not in secret.flags


def is_over(state: State, secret: SecretElectionInfo, timestamp: int) -> bool:
    """Whether no more ballots can arrive, so that the sum may be decrypted. Always False for a cancelled election."""
    now = elections.require_election(state, secret.id).state_at(timestamp)
    return now is ElectionState.CLOSED or (now is ElectionState.DELIVERING and Flag.DELIVERED in secret.flags)


def is_finished(state: State, secret: SecretElectionInfo, timestamp: int) -> bool:
    """Whether the trustees' work is over: the election is counted, cancelled, or ended with too few ballots."""
    if read_counts(state, secret) is not None or elections.require_election(state, secret.id).cancelled:
        return True
    return is_over(state, secret, timestamp) and elections.ballot_count(state, secret.id) < secret.ballots_min


def write_secret(state: State, secret: SecretElectionInfo) -> None:
    state.set_storage(SECRET_ELECTIONS, secret.base + HEAD, secret.head())


def require_secret(state: State, id_: int) -> SecretElectionInfo:
    """The secret election `id_`. Reverts with NotSecret if that election is not secret."""
    secret = read_secret(state, id_)
    if secret is None:
        raise ABI.revert("NotSecret", id_)
    return secret


def content_bytes(state: StorageReader, domain: Domain, id_: int) -> int:
    """The length in bytes of each ballot of a secret election; 0 if the election cannot accept secret ballots now."""
    secret = read_secret(state, id_)
    found = read_ballot_form(state, domain, id_) if secret and is_open(secret) else None
    return 0 if found is None else shape_of(found).bytes_count


def add_ballots(state: State, id_: int, contents: Iterable[bytes]) -> None:
    """Add the ciphertexts of accepted ballots to the sums."""
    secret = require_secret(state, id_)
    sums = read_sums(state, secret)
    sums = add_to_sums(sums, [content[32 : 32 + 64 * len(sums)] for content in contents])
    words = [int.from_bytes(point, "big") for one in sums for point in one]
    write_array(state, SECRET_ELECTIONS, secret.base + SUMS, words)
