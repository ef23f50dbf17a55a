"""Finds faults in a gateway's set-up that its operator should fix, although the gateway can serve requests."""

import asyncio
from collections import Counter

from gateway.membership import Membership
from light.following.follower import Follower
from light.following.pool import Pool
from serving.admission.overload import Overload
from serving.conditions import Code, Condition, ConditionLog

INTERVAL_S = 2.0
OVERLOADED = Condition(
    Code.OVERLOADED,
    "this gateway is overloaded: requests come faster than its CPU can take them, so it answers some with "
    "`overloaded`. Add a gateway or CPU, and let callers obey `Retry-After`",
)


class Concerns:
    """The `conditions` of `/ready`."""

    def __init__(self, pool: Pool, follower: Follower, membership: Membership, overload: Overload) -> None:
        self._overload = overload
        self._pool = pool
        self._follower = follower
        self._membership = membership

    def conditions(self) -> list[Condition]:
        """The conditions that hold now. This asks no validator."""
        found = [OVERLOADED] if self._overload.is_on else []
        if not self._membership.allows():
            message = (
                "this gateway is not voted in, so it cannot anchor, and casts ballots only where it is a registrar: "
                f"let the validators run `psephos gateways propose add 0x{self._membership.address.hex()}`"
            )
            found.append(Condition(Code.NOT_VOTED_IN, message))
        listed = [validator.address for validator in self._pool.validators]
        missing = [f"0x{address.hex()}" for address in self._follower.head.validators if address not in listed]
        if len(missing) > listed.count(b""):  # one that has never answered may be any of them
            message = (
                f"this gateway does not know all validators: none of its URLs has answered as {', '.join(missing)}. "
                "List every validator under [[validators]] in its configuration, and restart it"
            )
            found.append(Condition(Code.VALIDATOR_NOT_LISTED, message))
        for address, count in Counter(listed).items():
            if address and count > 1:
                names = " and ".join(
                    validator.node.node_id for validator in self._pool.validators if validator.address == address
                )
                message = (
                    f"{names} claim the same address, 0x{address.hex()}: one node is listed twice under "
                    "[[validators]], or one is an impostor. Remove the wrong entry, and restart this gateway"
                )
                found.append(Condition(Code.VALIDATOR_LISTED_TWICE, message, f"0x{address.hex()}"))
        return found

    async def run(self) -> None:
        """Log the conditions, until cancelled."""
        condition_log = ConditionLog()
        while True:
            condition_log.update(self.conditions())
            await asyncio.sleep(INTERVAL_S)
