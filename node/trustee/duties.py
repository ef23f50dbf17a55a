"""Reads from the chain's state what a trustee has to do next: help to make a key, or decrypt a sum.

This module does no I/O and keeps no state besides `TrusteeSecrets`, so it works even after a crash or a restore.

The chain's state may be out of date while the node catches up, so secrets that a later block may need are not erased.
A sum is decrypted only after a block's timestamp shows that no more ballots can arrive. Otherwise, the difference
between an early sum and the final sum would reveal the sum of the later ballots.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from hashlib import sha256

from chain.contracts import trustees
from chain.contracts.addresses import ELECTIONS, TRUSTEES
from chain.contracts.elections import counting, storage
from chain.contracts.elections.storage import ABI, Election
from chain.contracts.layout import StorageReader
from chain.contracts.trustees import Ceremony, Phase
from chain.secret import ceremony
from chain.secret.ballot import BallotForm
from chain.secret.ceremony import BadShare, Secrets
from chain.secret.group import Draw, multiply_base
from chain.secret.trustees import decrypt, pack_decryption, prove_factors
from chain.state import State


class SecondDecryption(Exception):
    """The trustee has decrypted other ciphertexts for this election, on a chain that was rolled back or has forked."""


@dataclass(frozen=True, slots=True)
class TrusteeSecrets:
    """A trustee's secrets, by ceremony number. They are saved to disk before anything derived from them is sent.

    `secrets` holds the secrets of unfinished ceremonies. `shares` holds the key shares that elections still need.
    `lists` holds, for each share, the hash of the only sums or shuffled list that it may decrypt, by election id.
    """

    secrets: Mapping[int, Secrets] = field(default_factory=dict)
    shares: Mapping[int, int] = field(default_factory=dict)
    lists: Mapping[int, Mapping[int, bytes]] = field(default_factory=dict)

    def decrypting(self, election: Election, hash_: bytes) -> "TrusteeSecrets":
        """The secrets to save before a decryption of ciphertexts with this hash leaves. Raises SecondDecryption."""
        saved = self.lists.get(election.ceremony, {})
        if saved.get(election.id, hash_) != hash_:
            raise SecondDecryption
        return replace(self, lists={**self.lists, election.ceremony: {**saved, election.id: hash_}})


@dataclass(frozen=True, slots=True)
class Duty:
    """A trustee's next step: save the secrets in `kept` to disk, then send `data` to the address `to`.

    If `to` is empty, nothing is sent. `description` is for the log. `gas` is what the call charges besides the
    intrinsic gas; None lets it use a whole block.
    """

    kept: TrusteeSecrets
    description: str
    to: bytes = b""
    data: bytes = b""
    gas: int | None = None


# --- the ceremony ------------------------------------------------------------------------------------------------


def key_duty(
    state: State, address: bytes, kept: TrusteeSecrets, is_needed: Callable[[int], bool], draw: Draw
) -> Duty | None:
    """The next step in making a key, or in erasing old secrets, of the trustee with this `address`; or None.

    `is_needed` says whether an unfinished election has the key of a ceremony. It is asked only about replaced keys.
    """
    newest = trustees.read_ceremony(state, trustees.newest(state))
    if newest is not None and address in newest.awaited:
        return _next_ceremony_duty(state, newest, address, kept, draw)
    in_force = trustees.key_in_force(state)
    return _forget(newest, lambda number: number == in_force or is_needed(number), kept)


def _next_ceremony_duty(state: State, found: Ceremony, address: bytes, kept: TrusteeSecrets, draw: Draw) -> Duty | None:
    number = found.number
    place = found.members.index(address)
    secrets = kept.secrets.get(number)
    if found.phase is Phase.COMMIT:
        if secrets is None:
            secrets = ceremony.new_secrets(place + 1, len(found.members), found.threshold, draw)
            kept = replace(kept, secrets={**kept.secrets, number: secrets})
        part = ceremony.certificate(secrets, draw).encode(), ceremony.commitment(secrets)
        return _ceremony_call(kept, number, "commit", "commits to its part of a new key", *part)
    if secrets is None or ceremony.commitment(secrets) != trustees.commitment(state, found, place):
        return _file_complaint(state, found, kept, place, place, "its secrets are lost")  # only a new ceremony helps
    certificates = trustees.certificates(state, found)
    if found.phase is Phase.DEAL:
        dealing = ceremony.deal(secrets, certificates, draw)
        part = dealing.points.encode(), b"".join(dealing.shares)
        return _ceremony_call(kept, number, "deal", "deals shares of a new key", *part)
    try:
        share = ceremony.receive(secrets, trustees.dealings(state, found))
    except BadShare as error:
        return _file_complaint(state, found, kept, place, error.dealer - 1, str(error))
    kept = replace(kept, shares={**kept.shares, number: share})
    confirmation = ceremony.confirm(secrets, share, certificates, draw).encode()
    return _ceremony_call(kept, number, "confirm", "confirms its share of a new key", confirmation)


def _ceremony_call(kept: TrusteeSecrets, number: int, name: str, description: str, *part: object) -> Duty:
    return Duty(kept, f"{description}, ceremony {number}", TRUSTEES, trustees.ABI.encode_call(name, number, *part))


def _file_complaint(
    state: State, found: Ceremony, kept: TrusteeSecrets, place: int, dealer: int, reason: str
) -> Duty | None:
    """Return the duty to file a complaint, which asks for a new ceremony.

    Returns None if this trustee has reached its limit of complaints. The validators must then vote to change the
    set of trustees.
    """
    if trustees.complaints(state, found)[0][place] >= trustees.COMPLAINTS_MAX:
        return None
    description = f"asks for a new ceremony, since {reason}"
    return Duty(kept, description, TRUSTEES, trustees.ABI.encode_call("complain", found.number, dealer + 1))


def _forget(newest: Ceremony | None, is_needed: Callable[[int], bool], kept: TrusteeSecrets) -> Duty | None:
    """Erase the secrets of ceremonies that are over, and the shares of keys that are not needed any more.

    The secrets of a ceremony that the state does not list yet are kept. After a restore from backup, the node may
    still have to fetch the blocks of that ceremony.
    """
    last = 0 if newest is None else newest.number
    over = last if newest is None or newest.phase >= Phase.CONFIRMED else last - 1
    secrets = {number: secrets for number, secrets in kept.secrets.items() if number > over}
    shares = {number: share for number, share in kept.shares.items() if number > over or is_needed(number)}
    if len(secrets) == len(kept.secrets) and len(shares) == len(kept.shares):
        return None
    lists = {number: hashes for number, hashes in kept.lists.items() if number in shares}
    return Duty(TrusteeSecrets(secrets, shares, lists), "erases secrets that are no longer needed")


# --- counting ----------------------------------------------------------------------------------------------------


def lacks_share(state: StorageReader, number: int, address: bytes, share: int | None) -> bool:
    """Whether `address` is a trustee of the confirmed ceremony `number`, and `share` is not its share of that key."""
    key = trustees.read_ceremony(state, number)
    if key is None or address not in key.members:
        return False
    return share is None or multiply_base(share) != trustees.share_keys(state, key)[key.members.index(address)]


def sums_duty(state: State, election: Election, form: BallotForm, kept: TrusteeSecrets, draw: Draw) -> Duty:
    """Decrypt this trustee's part of an election's sums.

    The caller must have checked `counting.may_decrypt`, and that `kept` has a share of the election's key.
    Raises SecondDecryption.
    """
    share = kept.shares[election.ceremony]
    sums = storage.read_encrypted(state, election)
    kept = kept.decrypting(election, sha256(b"".join(point for ciphertext in sums for point in ciphertext)).digest())
    public = multiply_base(share)
    part = decrypt(form, share, public, sums, draw)
    packed = pack_decryption(part, prove_factors(form, share, public, sums, part.factors, draw))
    data = ABI.encode_call("decrypt", election.id, packed)
    gas = counting.decrypt_gas(election)
    return Duty(kept, f"sends a partial decryption for election {election.id}", ELECTIONS, data, gas)
