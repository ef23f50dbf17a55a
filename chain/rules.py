"""Versions of the ledger's rules: what each of them allows, and which one is in force after a block.

A block is always checked by the rules under which it was made. So never edit an existing version: add a new one.
The current version is stored in slot 14 of the Validators contract, where the value 0 means version 1.
Validators change the version through `chain.contracts.upgrade`.
"""

from dataclasses import dataclass

from chain.contracts.addresses import VALIDATORS
from chain.contracts.layout import Slots, StorageReader
from chain.errors import LedgerError
from chain.transaction import usable_gas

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
    counts_gas_asked: bool
    """Whether a transaction's whole gas limit must fit into the block's usable gas (half of the block's gas limit).

    If False, a transaction may ask for up to the block's gas limit. Only the gas that it actually uses must fit.
    """
    secret_ballot_gas: int = 20_000_000
    """Gas per secret ballot. At this price a block holds 50 ballots, which take about 0.3 s to check one by one."""
    secret_byte_gas: int = 0
    """Gas per byte of a secret ballot's record. In version 3, a block holds 226 ballots with five options each."""

    def secret_gas(self, count: int, bytes_count: int) -> int:
        """The gas for `count` secret ballots whose packed records have `bytes_count` bytes in total."""
        return count * self.secret_ballot_gas + bytes_count * self.secret_byte_gas

    def transaction_gas_max(self, gas_limit: int) -> int:
        """The highest gas limit that a transaction may have. `gas_limit` is the block's gas limit."""
        return usable_gas(gas_limit) if self.counts_gas_asked else gas_limit


_VERSIONS = (
    Rules(version=1, sealed_bytes_max=64 << 10, counts_gas_asked=True),  # psephos 0.1.0
    Rules(version=2, sealed_bytes_max=256 << 10, counts_gas_asked=False),
    Rules(  # this version also adds the VoterCodes contract
        version=3, sealed_bytes_max=256 << 10, counts_gas_asked=False, secret_ballot_gas=0, secret_byte_gas=2_400
    ),
)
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
    return rules(state.storage(VALIDATORS, VERSION_SLOT) or 1)


def set_version(state: Slots, version: int) -> None:
    """Set the version of the rules. The new version applies from the next block on."""
    state.set_storage(VALIDATORS, VERSION_SLOT, 0 if version == 1 else version)
