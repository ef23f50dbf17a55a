"""Finds faults in a gateway's set-up that its operator should mend, although the gateway can serve requests."""

import asyncio
import contextlib
import logging
from collections import Counter

from light.following.follower import Follower
from light.following.pool import NoValidator, Pool
from light.reading.reads import ChainReader
from serving.overload import Overload

log = logging.getLogger(__name__)

INTERVAL_S = 2.0
OVERLOADED = (
    "this gateway is overloaded: requests come faster than its CPU can take them, so it answers some with "
    "`overloaded`. Add a gateway or CPU, and let callers obey `Retry-After`"
)


class Concerns:
    """The `concerns` of `/ready`, for the gateway whose account is `address`."""

    def __init__(self, pool: Pool, follower: Follower, chain: ChainReader, address: bytes, overload: Overload) -> None:
        self._overload = overload
        self._pool = pool
        self._follower = follower
        self._chain = chain
        self._address = address
        self._is_voted_in = True  # until a proof shows the opposite

    def sentences(self) -> list[str]:
        """Each present concern, and what to do about it. This asks no validator."""
        found = [OVERLOADED] if self._overload.is_on else []
        if not self._is_voted_in:
            found.append(
                "this gateway is not voted in, so it cannot anchor, and casts ballots only where it is a registrar: "
                f"let the validators run `psephos gateways propose add 0x{self._address.hex()}`"
            )
        listed = [validator.address for validator in self._pool.validators]
        missing = [f"0x{address.hex()}" for address in self._follower.head.validators if address not in listed]
        if len(missing) > listed.count(b""):  # one that has never answered may be any of them
            found.append(
                f"this gateway does not know all validators: none of its URLs has answered as {', '.join(missing)}. "
                "List every validator under [[validators]] in its configuration, and restart it"
            )
        for address, count in Counter(listed).items():
            if address and count > 1:
                names = " and ".join(
                    validator.node.node_id for validator in self._pool.validators if validator.address == address
                )
                found.append(
                    f"{names} claim the same address, 0x{address.hex()}: one node is listed twice under "
                    "[[validators]], or one is an impostor. Remove the wrong entry, and restart this gateway"
                )
        return found

    async def run(self) -> None:
        """Keep track of this gateway's membership, and log each concern when it begins, until cancelled."""
        read_at = -1
        logged = list[str]()
        while True:
            height = self._follower.head.header.number
            is_current = self._follower.caught_up or 0 <= self._pool.best_height() <= height
            if is_current and height != read_at:
                with contextlib.suppress(NoValidator):
                    self._is_voted_in = await self._chain.is_gateway(self._address)
                    read_at = height
            before, logged = logged, self.sentences()
            for sentence in logged:
                if sentence not in before:
                    log.warning("%s", sentence)
            await asyncio.sleep(INTERVAL_S if read_at >= 0 else INTERVAL_S / 10)
