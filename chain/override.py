"""Overrides let operators appoint new validators after a quorum has been lost permanently.

An override deliberately breaks the chain of certificates: the block after `height` is decided by unelected validators.
An override therefore proves nothing by itself, and a verifier accepts override files only from its own operator.
All the new validators sign the override, but this shows only that these validators exist and agree to it.

The signed digest is keccak256(0x19 ‖ "psephos-override" ‖ rlp([chain id, genesis hash, height, parent hash,
[validators, ascending]])). No consensus message or transaction has the same digest.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from chain import hexes, signing
from chain.block import Header
from chain.domain import Domain
from chain.errors import InvalidSignature, OperatorError, short_repr
from chain.finality import HEIGHT_MAX
from chain.genesis import VALIDATORS_MAX, validators_hash
from merkle import rlp
from merkle.keccak import keccak256

PREFIX = b"\x19psephos-override"
FILE_BYTES_MAX = 1 << 20
_FIELDS = {"chainId", "genesisHash", "height", "parentHash", "validators", "signatures"}


class OverrideError(OperatorError):
    """An override cannot be used. The message names the faulty part, its value and what was expected."""


@dataclass(frozen=True, slots=True)
class Override:
    """An order by the operators that makes `validators` (sorted) the validator set for block `height + 1`.

    `parent_hash` is the hash of the final block at `height`. `signatures` (65 bytes each) are in no particular order.
    """

    domain: Domain
    height: int
    parent_hash: bytes
    validators: tuple[bytes, ...]
    signatures: tuple[bytes, ...] = ()

    @property
    def digest(self) -> bytes:
        """The 32-byte hash that each of the new validators signs."""
        chain_id, height = rlp.encode_int(self.domain.chain_id), rlp.encode_int(self.height)
        fields: rlp.Item = [chain_id, self.domain.genesis_hash, height, self.parent_hash, self.validators]
        return keccak256(PREFIX + rlp.encode(fields))

    @property
    def committed(self) -> bytes:
        """The `extra_data` of the block that activates the override."""
        return validators_hash(self.validators)

    def follows(self, header: Header) -> bool:
        """Whether this override takes effect directly after `header`."""
        return header.number == self.height and header.hash == self.parent_hash

    def signed(self, key: signing.SigningKey) -> "Override":
        """A copy with the signature of `key` added; signing twice changes nothing."""
        signature = key.sign(self.digest)
        if signature in self.signatures:
            return self
        return replace(self, signatures=(*self.signatures, signature))

    def signers(self) -> tuple[bytes, ...]:
        """The addresses that have signed the override. Raises OverrideError for an invalid signature."""
        try:
            return tuple(signing.recover(self.digest, signature) for signature in self.signatures)
        except InvalidSignature as error:
            raise OverrideError(f"the override of height {self.height} has an invalid signature: {error}") from None


def verify_override(override: Override) -> None:
    """Raise OverrideError unless the signers are exactly the validators that the override names."""
    signers = override.signers()
    missing = [address for address in override.validators if address not in signers]
    strangers = [address for address in signers if address not in override.validators]
    if missing:
        raise OverrideError(
            f"the override of height {override.height} lacks the signature of 0x{missing[0].hex()}: "
            "every validator listed in the override must sign"
        )
    if strangers or len(set(signers)) != len(signers):
        raise OverrideError(f"the override of height {override.height} has repeated or extra signatures")


def override_after(header: Header, overrides: Iterable[Override]) -> Override | None:
    """Find the override that takes effect directly after `header`. Returns None if there is none."""
    return next((override for override in overrides if override.follows(header)), None)


def override_document(override: Override) -> dict[str, object]:
    """The JSON object that `parse_override` reads back."""
    return {
        "chainId": override.domain.chain_id,
        "genesisHash": hexes.data(override.domain.genesis_hash),
        "height": override.height,
        "parentHash": hexes.data(override.parent_hash),
        "validators": [hexes.data(address) for address in override.validators],
        "signatures": [hexes.data(signature) for signature in override.signatures],
    }


def parse_override(document: object) -> Override:
    """Parse the JSON object of an override. Checks its form, but no signatures. Raises OverrideError."""
    if not isinstance(document, Mapping) or set(document) != _FIELDS:
        raise OverrideError(
            f"the override is {short_repr(document)}; expected an object with the fields {', '.join(sorted(_FIELDS))}"
        )
    validators = _data_list(document, "validators", 20)
    if not validators or list(validators) != sorted(set(validators)):
        raise OverrideError("override field 'validators': expected addresses in ascending order, without repeats")
    return Override(
        domain=Domain(_number(document, "chainId"), _data(document["genesisHash"], "genesisHash", 32)),
        height=_number(document, "height"),
        parent_hash=_data(document["parentHash"], "parentHash", 32),
        validators=validators,
        signatures=_data_list(document, "signatures", signing.SIGNATURE_BYTES),
    )


def parse_overrides(text: bytes) -> tuple[Override, ...]:
    """Parse an override file, which holds one override or a list of overrides. Signatures are not checked.

    Raises OverrideError.
    """
    if len(text) > FILE_BYTES_MAX:
        raise OverrideError(f"the file has more than {FILE_BYTES_MAX} bytes")
    try:
        document = json.loads(text)
    except ValueError as error:
        raise OverrideError(f"the file is not JSON: {error}") from None
    overrides = tuple(map(parse_override, document if isinstance(document, list) else [document]))
    if len({override.height for override in overrides}) != len(overrides):
        raise OverrideError("the file has two overrides for the same height")
    return overrides


def _number(document: Mapping[object, object], name: str) -> int:
    value = document[name]
    if type(value) is not int or not 0 <= value <= HEIGHT_MAX:
        raise OverrideError(f"override field '{name}' is {short_repr(value)}; expected a number from 0 to {HEIGHT_MAX}")
    return value


def _data(value: object, name: str, length: int) -> bytes:
    try:
        return hexes.parse_data(value, length=length)
    except hexes.HexError:
        raise OverrideError(
            f"override field '{name}' has {short_repr(value)}; expected 0x and {2 * length} hex digits"
        ) from None


def _data_list(document: Mapping[object, object], name: str, length: int) -> tuple[bytes, ...]:
    values = document[name]
    if not isinstance(values, list) or len(values) > VALIDATORS_MAX:
        raise OverrideError(
            f"override field '{name}' is {short_repr(values)}; expected a list of up to {VALIDATORS_MAX} entries"
        )
    return tuple(_data(value, name, length) for value in values)
