"""Checks whether the validators support a rules version, and informs operators of upcoming upgrades."""

import logging
from collections.abc import Mapping, Sequence

from chain.contracts.upgrade import Upgrade
from chain.finality import quorum
from chain.rules import NEWEST, Rules

log = logging.getLogger(__name__)


def is_quorum_ready(newest_rules: Mapping[bytes, int], validators: Sequence[bytes], version: int) -> bool:
    """Whether a quorum of the validators supports this rules version.

    `newest_rules` has the newest version that each connected node claims to support.
    """
    return sum(newest_rules.get(validator, 0) >= version for validator in validators) >= quorum(len(validators))


class RulesLogger:
    """Logs each supported rules upgrade twice: when the validators decide on it, and when it takes effect."""

    def __init__(self, rules: Rules) -> None:
        self._logged: tuple[int, Upgrade | None] = (rules.version, None)

    def log_changes(self, rules: Rules, upgrade: Upgrade | None) -> None:
        """Log what has changed since the last call. `rules` are the current rules; `upgrade` is the pending upgrade."""
        if (rules.version, upgrade) == self._logged:
            return
        version, _ = self._logged
        self._logged = (rules.version, upgrade)
        if rules.version != version:
            log.info("version %d of the rules is in force", rules.version)
        if upgrade is not None and upgrade.version <= NEWEST:  # `Service.conditions` reports unsupported upgrades
            log.info("%s", describe_upgrade(upgrade))


def describe_upgrade(upgrade: Upgrade) -> str:
    """Describe a pending rules upgrade in one sentence, and say whether this program supports it."""
    decided = f"version {upgrade.version} of the rules will take effect at height {upgrade.height}"
    if upgrade.version <= NEWEST:
        return f"{decided}, and this program supports it"
    return (
        f"{decided}, but this program knows only versions up to {NEWEST} and will stop at that height; "
        f"before then, run a newer psephos that knows version {upgrade.version}"
    )
