"""Finds the faults that a gateway's operator should fix, although the gateway can serve requests."""

import asyncio
from collections import Counter
from collections.abc import Iterator

from chain.contracts.elections.storage import Election
from chain.election.state import ElectionState
from chain.finality import quorum
from gateway.config import GatewayConfig
from gateway.elections.ballots import REFUSED, TOO_MUCH_GAS, BallotKind
from gateway.elections.deadlines import OverdueGateway, find_overdue, find_own_overdue
from gateway.elections.endings import Endings
from gateway.elections.known_loss import KnownLoss
from gateway.elections.overdue import OVERDUE_S
from gateway.elections.registry import Elections
from gateway.outbox.journal import Journal, Storage
from gateway.outbox.membership import Membership
from light.following.follower import Follower
from light.following.pool import Pool
from light.reading.state import VerifiedState
from serving.admission.overload import Overload
from serving.monitoring.conditions import Code, Condition, ConditionLog

INTERVAL_S = 2.0
OVERLOADED = Condition(
    Code.OVERLOADED,
    "this gateway is overloaded: requests come faster than its CPU can take them, so it answers some with "
    "`overloaded`. Add a gateway or CPU, and let callers obey `Retry-After`",
)
BALLOTS_KEPT = Condition(
    Code.BALLOTS_KEPT,
    "this gateway keeps ballots that the validators have refused, and only its next start sends them again; its log "
    "names their elections. Fix all validators, then restart this gateway before the grace of those elections ends",
)
BALLOTS_TOO_LARGE = Condition(
    Code.BALLOTS_KEPT,
    "this gateway keeps ballots that need more gas than a block of this network has, which is half of `gasLimit` in "
    "genesis; its log names their elections. They can never be sent. Cancel those elections, and hold them again with "
    "fewer options, or on a network with a higher `gasLimit`",
    "for their gas",
)
NO_API_KEYS = Condition(
    Code.NO_API_KEYS,
    "this gateway is behind a proxy and has no API keys, so everybody whom the proxy admits can vote and cancel "
    "elections: add a key (run `psephos api-key`), and restart it",
)


class Concerns:
    """The `conditions` of `/ready`."""

    def __init__(
        self,
        config: GatewayConfig,
        pool: Pool,
        follower: Follower,
        membership: Membership,
        overload: Overload,
        endings: Endings,
        elections: Elections,
        ballots: BallotKind,
        loss: KnownLoss,
        journal: Journal,
        state: VerifiedState,
    ) -> None:
        self._config = config
        self._overload = overload
        self._pool = pool
        self._follower = follower
        self._membership = membership
        self._endings = endings
        self._elections = elections
        self._ballots = ballots
        self._loss = loss
        self._journal = journal
        self._state = state
        self.overdue_gateways: list[OverdueGateway] = []  # as of the last interval, so that `/ready` stays cheap

    def conditions(self) -> list[Condition]:
        """The conditions that hold now. This asks no validator."""
        found = [OVERLOADED] if self._overload.is_on else []
        found += self._loss.conditions() + self._write_failures()
        reasons = {kept[0].failed for kept in self._ballots.kept.values()}  # by election, like the log
        if REFUSED in reasons:
            found.append(BALLOTS_KEPT)
        if TOO_MUCH_GAS in reasons:
            found.append(BALLOTS_TOO_LARGE)
        if self._config.trusted_proxies and not self._config.api_keys:
            found.append(NO_API_KEYS)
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
            needed = quorum(self._pool.set_size)
            if self._pool.count_members(self._pool.validators) + listed.count(b"") < needed:
                message += (
                    f". It lists fewer than a quorum ({needed}), so it calls results `stale` until they are final, "
                    "and answers `no-validator` for an unknown id"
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
        return found + [gateway.condition(self._follower.now_s()) for gateway in self.overdue_gateways]

    def _undelivered(self) -> Iterator[Election]:
        """The elections for which this gateway has pending ballots, or owes its `delivered`, as it last read them."""
        with_ballots = self._elections.with_pending_ballots()
        for id_ in with_ballots.union(self._endings.unreported()):
            election = self._elections.known(id_)
            if election is None or election.state > ElectionState.DELIVERING:
                continue
            if id_ in with_ballots or self._membership.allows(election.definition.registrars):
                yield election.stored

    def _write_failures(self) -> list[Condition]:
        if self._journal.storage is not Storage.JOURNAL and self._journal.last_error:
            what = f"its journal ({self._journal.last_error})"
        elif self._state.save_error:
            what = f"its verified state ({self._state.save_error})"
        else:
            return []
        message = (
            f"this gateway cannot write {what}: free or replace that disk. Until then, a restart can make it forget "
            "that an election has ended, and accept votes that no longer count"
        )
        return [Condition(Code.CANNOT_WRITE, message)]

    async def run(self) -> None:
        """Look for overdue gateways, and log the conditions, until cancelled."""
        condition_log = ConditionLog()
        while True:
            now_s = self._follower.now_s()
            usual_s = OVERDUE_S + 2 * self._pool.block_time_s  # one block shows the end, and another has `delivered`
            own = self._membership.address
            self.overdue_gateways = find_own_overdue(self._undelivered(), self._endings.awaited, own, now_s, usual_s)
            self.overdue_gateways += find_overdue(self._endings.awaited, own, now_s, usual_s)
            condition_log.update(self.conditions())
            await asyncio.sleep(INTERVAL_S)
