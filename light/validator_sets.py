"""The sets of validators since block 0.

Each set comes from a proven header, or from an override by this verifier's own operator (see `chain.override`).
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence

from chain.block import Header
from chain.domain import Domain
from chain.finality import Certificate, verify_certificate
from chain.override import Override, OverrideError, override_after, verify_override
from light.proofs import NotProven, check_validators


def check_overrides(overrides: Iterable[Override], genesis_hash: bytes) -> None:
    """Raise OverrideError unless each override belongs to this network and is signed by all its validators."""
    for override in overrides:
        if override.domain.genesis_hash != genesis_hash:
            raise OverrideError(f"the override of height {override.height} belongs to another network")
        verify_override(override)


def deciders(
    header: Header, validators: tuple[bytes, ...], overrides: Iterable[Override]
) -> tuple[tuple[bytes, ...], Override | None]:
    """Return the validators that decide `header`, and the override that applies to it.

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
        if not heights or heights[0] != 1 or heights != sorted(set(heights)) or not all(one for _, one in entries):
            raise ValueError("validator sets must begin with height 1 and ascend")
        self._heights = heights
        self._sets = [validators for _, validators in entries]

    @property
    def latest(self) -> tuple[bytes, ...]:
        """The newest set."""
        return self._sets[-1]

    def at(self, height: int) -> tuple[bytes, ...]:
        """The validator set at `height`, which starts at 1. Returns the newest set if `height` is not verified yet."""
        return self._sets[max(bisect_right(self._heights, height) - 1, 0)]

    def note(self, header: Header, validators: tuple[bytes, ...]) -> None:
        """Add the validators of the next height. Raises NotProven if they do not match the verified header.

        If an override follows that header, the override's validators decide instead.
        """
        check_validators(header, validators)
        self._enter(header.number + 1, validators)
        self.override_after(header)

    def override_after(self, header: Header) -> None:
        """Apply the override, if any, that starts after this verified header: record its validators as the next set."""
        override = override_after(header, self.overrides)
        if override is not None:
            self._enter(header.number + 1, override.validators)

    def check_overrides_fit(self, head: Header) -> None:
        """Raise OverrideError if an override contradicts the verified blocks up to `head`.

        A contradiction shows that the validators that the override replaces still had a quorum.
        """
        for override in self.overrides:
            at_it = head.number == override.height and head.hash != override.parent_hash
            if at_it or (head.number > override.height and self.at(override.height + 1) != override.validators):
                raise OverrideError(
                    f"the override of height {override.height} contradicts the blocks verified here up to "
                    f"{head.number}, so its quorum was not lost: do not use it"
                )

    def _enter(self, height: int, validators: tuple[bytes, ...]) -> None:
        if self._heights[-1] == height:  # an override replaces the set that the header names
            self._sets[-1] = validators
        elif validators != self._sets[-1]:
            self._heights.append(height)
            self._sets.append(validators)

    def decide(self, header: Header) -> tuple[bytes, ...]:
        """Return the validators that decide `header`. If an override applies, record its validators as the newest set.

        `header` must come after all known changes of the validator set.
        """
        deciding, override = deciders(header, self._sets[-1], self.overrides)
        if override is not None:
            self._enter(header.number, deciding)
        return deciding

    def prove(self, header: Header, certificate: Certificate, validators: tuple[bytes, ...], domain: Domain) -> None:
        """Verify and record a change of the validator set. Raises PeerError if its certificate is invalid.

        The change must be later than all changes recorded so far.
        """
        if header.number < self._heights[-1]:
            raise NotProven(f"the change of the validators in block {header.number} is not later than the last one")
        verify_certificate(certificate, header, self.decide(header), domain)
        self.note(header, validators)

    def entries(self) -> list[tuple[int, tuple[bytes, ...]]]:
        """The (first height, validators) pairs, in the format that the constructor takes."""
        return list(zip(self._heights, self._sets, strict=True))

    def copy(self) -> "ValidatorSets":
        """An independent copy, for changes that may fail."""
        return ValidatorSets(self.entries(), self.overrides)
