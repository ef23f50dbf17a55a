"""Conditions: how every process reports what its operator should look into.

Like a condition in Kubernetes, each has a stable `code` for programs and a `message` for people. Programs decide by
the code alone, so a message can be reworded. A process lists only the conditions that hold now, in `GET /ready`. A
condition does not by itself make a process unready.

To add one, add a member to `Code`, and a row to docs/reference/alerts.md#conditions; a test compares the two.
"""

import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

log = logging.getLogger(__name__)


class Code(StrEnum):
    """The kinds of conditions. The values are part of the API: never change one."""

    # Nodes and gateways
    STARTING = "starting"
    FORK = "fork"
    BLOCK_OVERDUE = "block-overdue"
    SLOW_LINK = "slow-link"
    SLOW_DISK = "slow-disk"
    # Nodes
    CLOCK_WRONG = "clock-wrong"
    DISK_LOW = "disk-low"
    KEY_USED_TWICE = "key-used-twice"
    UPGRADE_NEEDED = "upgrade-needed"
    TOO_FEW_SIGNERS = "too-few-signers"
    GUARD_HELD_UP = "guard-held-up"
    GUARD_DOUBTED = "guard-doubted"
    NOT_ADMITTED = "not-admitted"
    SHARE_MISSING = "share-missing"
    DECRYPTION_REFUSED = "decryption-refused"
    BUG_CONTAINED = "bug-contained"
    # Gateways
    OVERLOADED = "overloaded"
    NO_API_KEYS = "no-api-keys"
    NOT_VOTED_IN = "not-voted-in"
    VALIDATOR_NOT_LISTED = "validator-not-listed"
    VALIDATOR_LISTED_TWICE = "validator-listed-twice"
    DELIVERY_OVERDUE = "delivery-overdue"
    JOURNAL_LOSS = "journal-loss"
    BALLOTS_KEPT = "ballots-kept"
    CANNOT_WRITE = "cannot-write"
    LAGGING = "lagging"
    VALIDATOR_LIMIT = "validator-limit"
    BLOCKS_MISSING = "blocks-missing"
    RECOVERY_POINTS_DIFFER = "recovery-points-differ"
    # `psephos status`, which compares what the processes say
    UNREACHABLE = "unreachable"
    NOT_READY = "not-ready"
    GENESIS_DIFFERS = "genesis-differs"
    RELEASES_DIFFER = "releases-differ"
    SECRETS_DIFFER = "secrets-differ"
    BOOTNODE_UNREACHABLE = "bootnode-unreachable"
    VALIDATOR_UNREACHABLE = "validator-unreachable"


@dataclass(frozen=True, slots=True)
class Condition:
    """One thing that is wrong or slow now.

    Attributes:
        code: a `Code`. If it was read from a process of a later release, it may be any text.
        message: what is wrong, with figures, and what to do about it.
        subject: tells apart several conditions with one code, such as the links to two peers. It stays the same while
            the figures in the message change. Only `ConditionLog` uses it.
    """

    code: str
    message: str
    subject: str = field(default="", compare=False)


def has_code(conditions: Iterable[Condition], code: Code) -> bool:
    """Whether one of the conditions has this code."""
    return any(condition.code == code for condition in conditions)


class ConditionLog:
    """Logs each condition once when it begins, and once when it ends."""

    def __init__(self) -> None:
        self._messages: dict[str, str] = {}

    def update(self, conditions: Iterable[Condition]) -> None:
        """Take all the conditions that hold now, and log how they differ from those of the last call."""
        messages = {f"{condition.code} {condition.subject}".strip(): condition.message for condition in conditions}
        for name, message in messages.items():
            if name not in self._messages:
                log.warning("%s", message)
        for name in self._messages:
            if name not in messages:
                log.info("no longer a concern: %s", name)
        self._messages = messages


def read_conditions(ready: Mapping[str, object]) -> tuple[Condition, ...]:
    """The conditions in `ready`, the JSON response to `GET /ready`. Malformed items are left out."""
    items = ready.get("conditions")
    if not isinstance(items, list):
        return ()
    valid = [item for item in items if isinstance(item, dict) and item.keys() >= {"code", "message"}]
    return tuple(Condition(str(item["code"]), str(item["message"])) for item in valid)
