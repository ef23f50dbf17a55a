"""Reads the override files that an operator trusts (see `chain.override`)."""

from collections.abc import Iterable
from pathlib import Path

from chain.override import FILE_BYTES_MAX, Override, OverrideError, parse_overrides
from light.checking.validator_sets import check_overrides
from serving.text.encoding import read_utf8


def read_overrides(path: Path) -> tuple[Override, ...]:
    """Read the overrides in a file. Checks their form, not their signatures. Raises OverrideError."""
    try:
        with path.open("rb") as file:
            return parse_overrides(read_utf8(file, FILE_BYTES_MAX))
    except OSError as error:
        raise OverrideError(f"cannot read the override file {path}: {error.strerror}") from None
    except OverrideError as error:
        raise OverrideError(f"{path}: {error}") from None


def load_overrides(paths: Iterable[Path], genesis_hash: bytes) -> tuple[Override, ...]:
    """Read override files. Raises OverrideError unless each belongs to this network and is validly signed."""
    found: list[Override] = []
    for path in paths:
        overrides = read_overrides(path)
        try:
            check_overrides(overrides, genesis_hash)
        except OverrideError as error:
            raise OverrideError(f"{path}: {error}") from None
        found += overrides
    return tuple(found)
