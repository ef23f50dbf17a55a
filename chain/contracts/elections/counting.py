"""Counts a secret election: takes the trustees' partial decryptions of its sums, and then the counts that they give.

An election whose ballots must be shuffled is counted on the `board` instead.
"""

from dataclasses import replace
from hashlib import sha256

from chain.contracts import flatlog, layout, trustees
from chain.contracts.addresses import ELECTIONS
from chain.contracts.context import Call
from chain.contracts.elections import storage
from chain.contracts.elections.storage import ABI, Election, Flag
from chain.contracts.layout import StorageReader, mapping_slot
from chain.contracts.trustees import Ceremony
from chain.election.state import ElectionState
from chain.secret.group import multiply_base
from chain.secret.trustees import (
    InvalidDecryption,
    check_decryption,
    check_factors,
    decrypt_sums,
    unpack_decryption,
)
from chain.state import State

COUNT_GAS = 1_000_000
# Checking a decryption takes seven multiplications for each mark. One more is paid ahead, for combining all of them.
_DECRYPT_MARK_GAS = 3_200_000
_COUNT_MARK_GAS = 300_000


def may_decrypt(state: StorageReader, election: Election, timestamp: int) -> bool:
    """Whether the sums may be decrypted: no more ballots can arrive, and enough voters have voted."""
    if not election.is_secret or election.state_at(timestamp) is not ElectionState.CLOSED:
        return False
    return storage.read_turnout(state, election).voters >= election.ballots_min


def is_finished(state: StorageReader, election: Election, timestamp: int) -> bool:
    """Whether the trustees' work is over: the election is counted, cancelled, or ended with too few voters."""
    if election.flags & (Flag.COUNTED | Flag.CANCELLED):
        return True
    return election.state_at(timestamp) is ElectionState.CLOSED and not may_decrypt(state, election, timestamp)


def decrypt_gas(election: Election) -> int:
    """The gas that `decrypt` charges, besides the intrinsic gas."""
    return COUNT_GAS + _DECRYPT_MARK_GAS * election.marks_count + storage.PAPER_BYTE_GAS * election.definition_bytes


def count_gas(election: Election) -> int:
    """The gas that `count` charges, besides the intrinsic gas."""
    return COUNT_GAS + _COUNT_MARK_GAS * election.marks_count


def decrypters(election: Election) -> list[int]:
    """The numbers (from 1) of the trustees who have decrypted."""
    return [place + 1 for place in range(election.decrypted.bit_length()) if election.decrypted >> place & 1]


def decryption_slot(election: Election, trustee: int) -> int:
    """The slot with the SHA-256 of a trustee's decryption."""
    return mapping_slot(trustee, election.base + storage.DECRYPTIONS)


def read_decryptions(state: State, election: Election) -> dict[int, bytes]:
    """Each trustee's decryption with its second proof (`chain.secret.trustees.pack_decryption`), by their numbers."""
    return {number: state.record(_decryption_key(election, number)) or b"" for number in decrypters(election)}


def open_sums(state: State, election: Election, key: Ceremony) -> list[bytes]:
    """Decrypt the sums with the stored decryptions. Returns each count n as n × generator.

    Raises InvalidDecryption if too few trustees have decrypted.
    """
    stored = read_decryptions(state, election)
    parts = {number: unpack_decryption(packed, election.marks_count)[0] for number, packed in stored.items()}
    return decrypt_sums([trustees.group_of(state, key)], parts, storage.read_encrypted(state, election))


def decrypt(call: Call, id_: int, packed: bytes) -> None:
    """Check and store a trustee's partial decryption.

    Its second proof is required, and kept, because a trustee can forge Belenios' own proofs.
    """
    state = call.block.state
    election, key = require_decryptable(call, id_, is_shuffled=False)
    if call.sender not in key.members:
        raise ABI.revert("NotTrustee", call.sender)
    number = key.members.index(call.sender) + 1
    if number in decrypters(election):
        raise ABI.revert("NotNow", id_, "this trustee has decrypted already")
    call.charge(decrypt_gas(election) - COUNT_GAS)
    form, sums = storage.read_paper(state, election).form, storage.read_encrypted(state, election)
    if form is None:
        raise ABI.revert("NotNow", id_, "the trustees have no key")
    public = trustees.share_keys(state, key)[number - 1]
    try:
        part, second = unpack_decryption(packed, len(sums))
        check_decryption(form, public, sums, part)
        check_factors(form, public, sums, part.factors, second)
    except InvalidDecryption as error:
        raise ABI.revert("InvalidDecryption", str(error)) from None
    election = replace(election, decrypted=election.decrypted | 1 << number - 1)
    storage.write_election(state, election)
    state.set_record(_decryption_key(election, number), packed)
    storage.write_hash(state, decryption_slot(election, number), sha256(packed).digest())
    if election.decrypted.bit_count() == key.threshold:
        storage.write_hash(state, election.base + storage.OPENED, _hash(open_sums(state, election, key)))
    ABI.emit(call, "Decrypted", id_, call.sender, election.decrypted.bit_count(), key.threshold)


def count(call: Call, id_: int, counts: tuple[int, ...]) -> None:
    """Store the weight of each mark, if these numbers match the decrypted sums. Any account may submit them."""
    state = call.block.state
    election, key = require_decryptable(call, id_, is_shuffled=False)
    if (said := election.decrypted.bit_count()) < key.threshold:
        raise ABI.revert("NotNow", id_, f"{said} trustees have decrypted, but {key.threshold} are needed")
    call.charge(count_gas(election) - COUNT_GAS)
    # A count above the turnout could match, too, since points repeat with the group's order.
    fits = len(counts) == election.marks_count and max(counts) <= storage.read_turnout(state, election).weight
    if not fits or _hash(list(map(multiply_base, counts))) != storage.read_hash(state, election.base + storage.OPENED):
        raise ABI.revert("InvalidDecryption", "the counts do not match the decrypted sums")
    layout.write_array(state, ELECTIONS, election.base + storage.COUNTS, counts)
    mark_counted(call, election, counts)


def mark_counted(call: Call, election: Election, counts: tuple[int, ...]) -> None:
    """End the trustees' work on an election. A shuffled one has no `counts`."""
    storage.write_election(call.block.state, replace(election, flags=election.flags | Flag.COUNTED))
    storage.release_trustees(call.block.state, election)
    ABI.emit(call, "Counted", election.id, counts)


def require_decryptable(call: Call, id_: int, *, is_shuffled: bool) -> tuple[Election, Ceremony]:
    """The election and the ceremony of its key. Reverts unless it may be decrypted now, and in this way."""
    state, now = call.block.state, call.block.timestamp
    election = storage.require_election(state, id_)
    if not election.is_secret:
        raise ABI.revert("NotSecret", id_)
    if election.is_shuffled != is_shuffled:
        way = "on the board, by `upload` and `attest`" if election.is_shuffled else "by `decrypt` and `count`"
        raise ABI.revert("NotNow", id_, f"it is counted {way}")
    key = trustees.read_ceremony(state, election.ceremony)
    if key is None or election.state_at(now) is not ElectionState.CLOSED:
        raise ABI.revert("NotNow", id_, "ballots may still arrive, or the election was cancelled")
    if not may_decrypt(state, election, now):
        raise ABI.revert("NotNow", id_, f"an election with fewer than {election.ballots_min} voters is never decrypted")
    if Flag.COUNTED in election.flags:
        raise ABI.revert("NotNow", id_, "the election is already counted")
    return election, key


def _hash(points: list[bytes]) -> bytes:
    return sha256(b"".join(points)).digest()


def _decryption_key(election: Election, trustee: int) -> bytes:
    return flatlog.key(election.number, b"p") + bytes((trustee,))
