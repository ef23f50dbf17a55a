"""The sets of validators since block 0.

Each set comes from a proven header, or from an override that the local operator supplied (see `chain.override`).
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence

from chain.block import Header
from chain.domain import Domain
from chain.finality import Certificate, verify_certificate
from chain.override import Override, OverrideError, override_after, verify_override
from light.checking.proofs import NotProven, check_validators


def check_overrides(overrides: Iterable[Override], genesis_hash: bytes) -> None:
    """Check that each override belongs to this network, and that every validator listed in the override has signed it.

    Raises OverrideError.
    """
    for override in overrides:
        if override.domain.genesis_hash != genesis_hash:
            raise OverrideError(f"the override of height {override.height} belongs to another network")
        verify_override(override)


def required_sealers(
    header: Header, validators: tuple[bytes, ...], overrides: Iterable[Override]
) -> tuple[tuple[bytes, ...], Override | None]:
    """Return the validator set that must seal `header`, and the override that applies to `header`.

    If no override applies, the result is `(validators, None)`.
    """
    for override in overrides:
        if (override.height + 1, override.parent_hash) == (header.number, header.parent_hash):
            return override.validators, override
    return validators, None


class ValidatorSets:
    """The validator set of every height, from 1 to the verified head + 1. The sets come from verified headers."""

    def __init__(self, entries: Sequence[tuple[int, tuple[bytes, ...]]], overrides: tuple[Override, ...] = ()) -> None:
        """`entries` are (first height, sorted validators) pairs, ascending from height 1. Raises ValueError."""
        self.overrides = overrides
        heights = [height for height, _ in entries]
        if (
            not heights
            or heights[0] != 1
            or heights != sorted(set(heights))
            or not all(validators for _, validators in entries)
        ):
            raise ValueError("validator sets must begin with height 1, have increasing heights, and not be empty")
        self._heights = heights
        self._sets = [validators for _, validators in entries]

    @property
    def latest(self) -> tuple[bytes, ...]:
        """The newest set."""
        return self._sets[-1]

    def at(self, height: int) -> tuple[bytes, ...]:
        """Return the validator set at `height` (1 or more). For a height not yet verified, return the newest set."""
        return self._sets[max(bisect_right(self._heights, height) - 1, 0)]

    def is_first_until(self, height: int) -> bool:
        """Whether the validators of the genesis document have decided all heights up to this one."""
        return not self.overrides and bisect_right(self._heights, height) == 1

    def record_next(self, header: Header, validators: tuple[bytes, ...]) -> None:
        """Record the validator set for the block after `header`. Raises NotProven if the set does not match `header`.

        `header` must be verified. If an override starts at the next block, its validators are recorded instead.
        """
        check_validators(header, validators)
        self._set_from(header.number + 1, validators)
        self.apply_override_after(header)

    def apply_override_after(self, header: Header) -> None:
        """Apply the override, if any, that starts after this verified header: record its validators as the next set."""
        override = override_after(header, self.overrides)
        if override is not None:
            self._set_from(header.number + 1, override.validators)

    def check_overrides_fit(self, head: Header) -> None:
        """Raise OverrideError if an override contradicts the verified blocks up to `head`.

        An override is only for a network that has lost its quorum. If the chain continued without the override, the old
        validators still had a quorum.
        """
        for override in self.overrides:
            at_it = head.number == override.height and head.hash != override.parent_hash
            if at_it or (head.number > override.height and self.at(override.height + 1) != override.validators):
                raise OverrideError(
                    f"the override of height {override.height} contradicts the verified chain (up to block "
                    f"{head.number}). The quorum was not lost, so this override is a fork. Do not use it; or, if the "
                    "validators have gone on with it, accept the loss of blocks with `psephos rewind FOLDER`"
                )

    def _set_from(self, height: int, validators: tuple[bytes, ...]) -> None:
        if self._heights[-1] == height:  # an override replaces the set that the header names
            self._sets[-1] = validators
        elif validators != self._sets[-1]:
            self._heights.append(height)
            self._sets.append(validators)

    def resolve_sealers(self, header: Header) -> tuple[bytes, ...]:
        """Return the validator set that must seal `header`. If that set comes from an override, also record it.

        `header` must come after all known changes of the validator set.
        """
        sealers, override = required_sealers(header, self._sets[-1], self.overrides)
        if override is not None:
            self._set_from(header.number, sealers)
        return sealers

    def prove(self, header: Header, certificate: Certificate, validators: tuple[bytes, ...], domain: Domain) -> None:
        """Verify and record a change of the validator set. Raises PeerError if its certificate is invalid.

        The change must be later than all changes recorded so far.
        """
        if header.number < self._heights[-1]:
            raise NotProven(f"the validator set change in block {header.number} is not newer than the last known one")
        verify_certificate(certificate, header, self.resolve_sealers(header), domain)
        self.record_next(header, validators)

    def entries(self) -> list[tuple[int, tuple[bytes, ...]]]:
        """The (first height, validators) pairs, in the format that the constructor takes."""
        return list(zip(self._heights, self._sets, strict=True))

    def copy(self) -> "ValidatorSets":
        """Return an independent copy, so that a failed update leaves the original unchanged."""
        return ValidatorSets(self.entries(), self.overrides)
