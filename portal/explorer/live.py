"""Streams the latest final blocks and the network's state to browsers. Encodes each update once for all viewers."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple

import orjson

from chain.block import Header
from chain.finality import Certificate, proposer, quorum, sealers
from gateway.service import Gateway
from light.checking.proofs import FinalBlock
from light.following.pool import Validator
from merkle.patricia import EMPTY_ROOT
from portal.explorer import responses
from portal.explorer.dashboard import Dashboard
from serving.admission.fairness import FairSlots
from serving.process.tasks import spawn

BLOCKS_KEPT = 120
BEAT_S = 0.5  # the interval between updates to a page; faster updates would be too quick to read
VIEWERS_MAX = 1_000
READ_WITHIN_S = 10.0  # a viewer that reads nothing for this long is disconnected
# The public state of a validator for which this gateway has no URL.
_UNKNOWN: responses.NetworkValidator = {
    "name": None,
    "address": None,
    "decides": True,
    "status": "unknown",
    "why": None,
    "silent_since": None,
}


class _Seen(NamedTuple):
    """The latest data that a viewer has been sent: the height of the last block, and the network's state as JSON.

    `sample_count` rises each second. So each viewer gets a message that often, and can tell a quiet chain from a frozen
    gateway.
    """

    height: int = -1
    network: bytes = b""
    sample_count: int = 0


def seals_view(gateway: Gateway, header: Header, certificate: Certificate) -> responses.BlockSeals:
    """A verified block's header fields, and the addresses of its scheduled proposer, actual proposer and sealers."""
    validators = gateway.follower.validators_at(header.number)
    return {
        "height": header.number,
        "hash": "0x" + header.hash.hex(),
        "time": header.timestamp,
        "empty": header.transactions_root == EMPTY_ROOT,
        "round": certificate.round,
        "turn": "0x" + proposer(validators, header.number, 0).hex(),
        "proposer": "0x" + header.miner.hex(),
        "sealed": ["0x" + one.hex() for one in sealers(certificate, gateway.domain)],
    }


def network_view(gateway: Gateway) -> responses.NetworkResponse:
    """The network's public state. It contains no host addresses and no information about callers."""
    head = gateway.follower.head
    nodes = [_validator_view(one, head.validators) for one in gateway.pool.validators]
    known = {one["address"] for one in nodes}
    # Add the validators that are not in this gateway's configuration. They can be identified only once the addresses of
    # all configured nodes are known.
    if None not in known:
        strange = [address for one in head.validators if (address := "0x" + one.hex()) not in known]
        nodes += [{**_UNKNOWN, "address": address} for address in strange]
    return {
        "chain_id": gateway.domain.chain_id,
        "genesis_hash": "0x" + gateway.domain.genesis_hash.hex(),
        "recoveries": [{"height": one.height, "timestamp": one.timestamp} for one in gateway.domain.recoveries],
        "level": gateway.health.level(),
        "meaning": gateway.health.meaning(gateway.health.level()),
        "cause": gateway.diagnosis.cause(),
        "delays": [condition.message for condition in gateway.diagnosis.delays()],
        "history": gateway.pool.verdict.status or None,
        "height": head.header.number,
        "time": head.header.timestamp,
        "waiting": gateway.outbox.pending_count,
        "quorum": quorum(len(head.validators)),
        "deciding": len(head.validators),
        "started_by": gateway.config.started_by,
        "validators": nodes,
    }


def _validator_view(one: Validator, deciding: tuple[bytes, ...]) -> responses.NetworkValidator:
    """A validator's public state. `silent_since` is a Unix time."""
    return {
        "name": one.node.node_id,
        "address": "0x" + one.address.hex() if one.address else None,
        "decides": not one.address or one.address in deciding,
        "status": one.status.value,
        "why": one.inactive_reason,
        "silent_since": None if one.reachable or one.last_seen_at is None else int(one.last_seen_at),
    }


@dataclass(slots=True)
class _CachedBlock:
    """A recent block with its JSON text, which is encoded at the first use."""

    header: Header
    certificate: Certificate
    text: bytes = b""

    def encoded(self, gateway: Gateway) -> bytes:
        if not self.text:
            self.text = orjson.dumps(seals_view(gateway, self.header, self.certificate))
        return self.text


class Live:
    """Keeps recent verified blocks. Every BEAT_S seconds, it sends each viewer any new blocks and state changes."""

    def __init__(self, gateway: Gateway, dashboard: Dashboard) -> None:
        self._gateway = gateway
        self._dashboard = dashboard
        self._blocks: deque[_CachedBlock] = deque(maxlen=BLOCKS_KEPT)
        self._network = b""
        self._beat = asyncio.Event()
        self._beating: asyncio.Task[None] | None = None  # sends updates while there are viewers
        self.viewer_slots = FairSlots(VIEWERS_MAX)  # limits how many viewers are connected
        self._viewers = 0
        # The last message that `_message` built, as (viewer's old state, message, viewer's new state).
        self._last = (_Seen(), b"", _Seen())
        gateway.follower.watchers.append(self.note)

    def note(self, block: FinalBlock) -> None:
        """Add a verified block, which all viewers get with the next update."""
        self._blocks.append(_CachedBlock(block.header, block.certificate))

    async def follow(self, tell: Callable[[bytes], Awaitable[None]], *, with_dashboard: bool) -> None:
        """Send a viewer the recent blocks and the network's state, and then every update.

        Runs until the task is cancelled or `tell` raises an error. Raises TimeoutError if `tell` takes too long.
        """
        self._viewers += 1
        try:
            if self._beating is None:
                self._refresh()
                self._beating = spawn(self._run())
            seen = _Seen()
            while True:
                beat = self._beat
                sent_count = seen.sample_count
                news, seen = self._message(seen)
                messages = [news]
                if with_dashboard and sent_count < seen.sample_count:
                    messages.append(self._dashboard.message(sent_count))
                for message in messages:
                    async with asyncio.timeout(READ_WITHIN_S):
                        await tell(message)
                await beat.wait()
        finally:
            self._viewers -= 1

    def _refresh(self) -> None:
        """Read the network's state again."""
        self._network = orjson.dumps(network_view(self._gateway))

    def _newest(self) -> _Seen:
        height = self._blocks[-1].header.number if self._blocks else -1
        return _Seen(height, self._network, self._dashboard.sample_count)

    async def _run(self) -> None:
        announced = _Seen()  # to all viewers; one that has just connected may know more
        try:
            while self._viewers:
                await asyncio.sleep(BEAT_S)
                self._refresh()
                if self._newest() != announced:
                    announced = self._newest()
                    beat, self._beat = self._beat, asyncio.Event()
                    beat.set()
        finally:
            self._beating = None

    def _message(self, seen: _Seen) -> tuple[bytes, _Seen]:
        """Return a viewer's next message and new state. The result is cached, as most viewers need the same message."""
        newest = self._newest()
        if self._last[0] != seen or self._last[2] != newest:
            parts = [] if seen.network == newest.network else [b'"network":' + newest.network]
            blocks = [one.encoded(self._gateway) for one in self._blocks if one.header.number > seen.height]
            if blocks:
                parts.append(b'"blocks":[' + b",".join(blocks) + b"]")
            self._last = seen, b"{" + b",".join(parts) + b"}", newest
        return self._last[1], newest
