"""Versions of the ledger's rules: what each of them allows, and which one is in force after a block.

A block is always checked by the rules under which it was made. So never edit a version: add a new one. Version 1 is
that of release 1.0.0, version 2 that of 1.1.0, and version 3 that of 2.1.0. The current version is stored in slot 14
of the Validators contract. Validators change the version through `chain.contracts.upgrade`.
docs/guides/new-rules.md says how to add one.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from chain.contracts.addresses import VALIDATORS
from chain.contracts.layout import Slots, StorageReader
from chain.errors import LedgerError

VERSION_SLOT = 14  # slot of the Validators contract; `members` and `proposals` use slots 0 to 13


class UnknownRules(LedgerError):
    """The chain uses rules that this program does not know."""

    def __init__(self, version: int) -> None:
        super().__init__(
            f"this network uses version {version} of the rules, but this program only knows versions 1 to {NEWEST}: "
            f"run a newer psephos that knows version {version}"
        )


@dataclass(frozen=True, slots=True)
class Rules:
    """The parameters of one version of the ledger's rules.

    `contracts.registry` lists the native contracts of each version.
    """

    version: int
    sealed_bytes_max: int
    """The maximum length of a sealed ballot's content."""
    cast_ahead_ms_max: int
    """How far a ballot's `cast_at` may lie ahead of its block's time, where voters can vote again."""
    secret_byte_gas: int
    """Gas per byte of a secret ballot's record. At 2,400, a block holds 226 ballots with five options each."""
    small_batch_byte_gas: int
    """Gas per byte of a batch that is so small that its ballots are checked one by one."""
    batch_gas_min: int
    """The least gas of any larger batch. Checking ballots together has a fixed cost of about 25 such ballots."""
    methods: Mapping[str, tuple[str | None, ...]]
    """The types of question, each with its counting methods. A type whose marks are only summed has None."""
    definition_fields: tuple[str, ...]
    """The fields of an election's definition, in the order of its document. A later version only appends to them."""
    question_fields: tuple[str, ...]
    """The same for a question."""
    option_fields: tuple[str, ...]
    """The same for an option."""
    # The defaults are what version 1 does. An election keeps the values of the version under which it was created.
    validators_create: bool = True
    """Whether a validator may create elections, even if genesis does not let anyone."""
    schedule_s_max: int | None = None
    """How far an election's end may lie after the block that sets it; also its longest delivery grace."""
    close_ahead_s_max: int = 0
    """How far `closeAt` can put an election's end after its block's time. If this is 0, there is no such function."""
    watches_late_ballots: bool = False
    """Whether any ballot dated after a planned end is refused, and those delivered after the end are counted."""
    keeps_trustees: bool = False
    """Whether the trustees of an unfinished election stay members, however many ceremonies follow."""
    fingerprints_definition: bool = False
    """Whether Belenios' `description` ends with the definition's hash, so that each secret ballot commits to it."""
    elects_strictly: bool = False
    """Whether options that nobody supports are left out of a count, and Schulze's method leaves every tie open."""
    grace_steps: int = 0
    """In how many calls of `countDown` the grace runs out. If this is 0, it runs out by the time alone."""
    close_ignores_dates: bool = False
    """Whether no ballot is too late after a close by hand, even where voters can vote again."""
    voids_trustee_votes: bool = False
    """Whether any change of the members or of the rules voids the open votes for trustees."""

    def secret_gas(self, bytes_count: int) -> int:
        """The gas for one transaction's secret ballots, whose packed records have `bytes_count` bytes in total."""
        return max(bytes_count * self.secret_byte_gas, min(bytes_count * self.small_batch_byte_gas, self.batch_gas_min))


_FIRST = Rules(
    version=1,
    sealed_bytes_max=256 << 10,
    cast_ahead_ms_max=15_000,
    secret_byte_gas=2_400,
    small_batch_byte_gas=20_000,
    batch_gas_min=100_000_000,
    methods={"choose": (None,), "rank": ("schulze", "stv"), "score": ("star",)},
    definition_fields=(
        "uuid", "title", "questions", "description", "kinds", "credentials", "roll", "revote", "quorum",
        "ballots_min", "opens_at", "closes_at", "delivery_grace_s", "registrars", "key_check", "texts",
    ),
    question_fields=(
        "title", "options", "min", "max", "blank", "seats", "majority", "description", "random_order", "type",
        "method", "unranked",
    ),
    option_fields=("name", "description"),
)  # fmt: skip
_SECOND = replace(
    _FIRST,
    version=2,
    definition_fields=(*_FIRST.definition_fields, "organiser"),
    question_fields=(*_FIRST.question_fields, "majority_to_win", "none_of_the_above"),
    option_fields=(*_FIRST.option_fields, "ratio"),
    validators_create=False,
    schedule_s_max=11 * 366 * 86_400,  # a year more than a gateway allows by its own clock
    close_ahead_s_max=15,
    watches_late_ballots=True,
    keeps_trustees=True,
    fingerprints_definition=True,
    elects_strictly=True,
)
_THIRD = replace(_SECOND, version=3, grace_steps=4, close_ignores_dates=True, voids_trustee_votes=True)
_VERSIONS: tuple[Rules, ...] = (_FIRST, _SECOND, _THIRD)
NEWEST = len(_VERSIONS)


def rules(version: int) -> Rules:
    """The rules of a version. Raises UnknownRules."""
    if not 1 <= version <= NEWEST:
        raise UnknownRules(version)
    return _VERSIONS[version - 1]


def rules_of(state: StorageReader) -> Rules:
    """The rules for the next block that is executed on `state`.

    Raises UnknownRules.
    """
    return rules(state.storage(VALIDATORS, VERSION_SLOT))


def set_version(state: Slots, version: int) -> None:
    """Set the version of the rules. The new version applies from the next block on."""
    state.set_storage(VALIDATORS, VERSION_SLOT, version)
