"""Decides who may connect to this node, and logs changes to the validator set."""

import logging
from collections.abc import Callable, Iterable

log = logging.getLogger(__name__)

LEAVING_S = 10.0  # a removed validator stays connected this long, so that it gets the block that removes it


class AdmittedPeers:
    """The addresses that may connect: validators of the next height, configured observers, and validators just removed.

    Args:
        address: this node's address.
        signs: whether this node signs when it is a validator.
        now_s: returns the monotonic time in seconds.
    """

    def __init__(
        self,
        address: bytes,
        *,
        signs: bool,
        validators: Iterable[bytes],
        observers: Iterable[bytes],
        now_s: Callable[[], float],
    ) -> None:
        self._address = address
        self._signs = signs
        self._validators = frozenset(validators)
        self._observers = frozenset(observers)
        self._now_s = now_s
        self._leaving: dict[bytes, float] = {}  # maps each removed validator to the time until which it may connect

    def __contains__(self, address: bytes) -> bool:
        """Whether this address may connect now."""
        if address in self._validators or address in self._observers:
            return True
        until_s = self._leaving.get(address)
        return until_s is not None and self._now_s() < until_s

    def describe(self) -> str:
        """Describe this node, for its log."""
        if self._address not in self._validators:
            return "an observer, which signs nothing"
        return "a validator" if self._signs else "a validator that is configured not to sign (sign = false)"

    def change(self, validators: Iterable[bytes], height: int) -> bool:
        """Set the validators from `height` on. Returns whether they changed."""
        chosen = frozenset(validators)
        if chosen == self._validators:
            return False
        now_s = self._now_s()
        removed = self._validators - chosen
        added = chosen - self._validators
        self._leaving = {address: at for address, at in self._leaving.items() if at > now_s and address not in chosen}
        self._leaving.update(dict.fromkeys(removed, now_s + LEAVING_S))
        self._validators = chosen
        log.warning(
            "the validator set has size %d from height %d on; added: %s; removed: %s",
            len(chosen), height, _names(added), _names(removed),
        )  # fmt: skip
        if self._address in added:
            log.warning("this node is %s from height %d on", self.describe(), height)
        if self._address in removed:
            log.warning(
                "this node is not a validator from height %d on: it stops signing, and can follow the chain only if "
                "its peers list it in p2p.observers",
                height,
            )
        return True


def _names(addresses: Iterable[bytes]) -> str:
    return ", ".join(f"0x{address.hex()}" for address in sorted(addresses)) or "none"
