"""Tracks which rules versions the validators support, and informs operators of upcoming upgrades."""

import logging

from chain.contracts.upgrade import Upgrade
from chain.finality import quorum
from chain.rules import NEWEST, Rules

log = logging.getLogger(__name__)


class Readiness:
    """Tracks the newest rules version that each connected peer claims to support."""

    def __init__(self, address: bytes) -> None:
        """`address` is this node's address."""
        self._newest = {address: NEWEST}

    def connected(self, peer: bytes, newest: int) -> None:
        """Record the newest version that a newly connected peer supports."""
        self._newest[peer] = newest

    def disconnected(self, peer: bytes) -> None:
        """Forget the peer's version, since it may reconnect with different software."""
        self._newest.pop(peer, None)

    def is_quorum_ready(self, validators: tuple[bytes, ...], version: int) -> bool:
        """Whether a quorum of the validators is connected and supports this rules version."""
        return sum(self._newest.get(validator, 0) >= version for validator in validators) >= quorum(len(validators))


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
        if upgrade is not None and upgrade.version <= NEWEST:  # `Service.concerns` reports unsupported upgrades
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
