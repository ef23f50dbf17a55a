"""The figures of the page `/network`: the last five minutes of this gateway, and each validator's last probe.

It only reads what the gateway has measured anyway, so it makes no calls. The history is lost when the gateway stops.
"""

import asyncio
import time
from collections import deque
from itertools import islice
from typing import NamedTuple

import orjson

from gateway.service import Gateway
from light.checking.proofs import FinalBlock
from light.following.pool import Validator
from portal.explorer import responses

SAMPLE_INTERVAL_S = 1.0
SAMPLES_KEPT = 300


class _Totals(NamedTuple):
    """The gateway's counters at one moment. A sample is the difference between two such moments."""

    at_s: float  # monotonic
    final: int  # records
    until_final_s: float  # the sum over these records
    round_changes: int


class Dashboard:
    """Takes a sample each second, whether or not anybody watches, and keeps the newest SAMPLES_KEPT."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._samples: deque[bytes] = deque(maxlen=SAMPLES_KEPT)  # as JSON, oldest first
        self._validators = b"[]"  # as JSON, at the time of the newest sample
        self._round_changes = 0
        self._totals = self._read_totals()
        self.sample_count = 0  # including those that are no longer kept
        gateway.follower.watchers.append(self._note_block)

    async def run(self) -> None:
        """Take samples until cancelled."""
        while True:
            await asyncio.sleep(SAMPLE_INTERVAL_S)
            self.take_sample()

    def take_sample(self) -> None:
        """Add a sample of the time since the last one."""
        before = self._totals
        now = self._totals = self._read_totals()
        final = now.final - before.final
        validators = self._gateway.pool.validators
        sample: responses.Sample = {
            "time": round(time.time(), 1),
            "final_per_s": round(final / (now.at_s - before.at_s), 1) if final else 0,
            "waiting": self._gateway.outbox.pending_count,
            "until_final_ms": round(1000 * (now.until_final_s - before.until_final_s) / final) if final else None,
            "round_changes": now.round_changes - before.round_changes,
            "away": [one.node.node_id for one in validators if _is_away(one)],
        }
        self._samples.append(orjson.dumps(sample))
        self._validators = orjson.dumps([_probe_view(one) for one in validators])
        self.sample_count += 1

    def message(self, sent_count: int) -> bytes:
        """The JSON of a `responses.LiveMessage` for a viewer who was last told when `sample_count` was `sent_count`."""
        newest_first = list(islice(reversed(self._samples), self.sample_count - sent_count))
        samples = b",".join(reversed(newest_first))
        return b'{"dashboard":{"samples":[%b],"validators":%b}}' % (samples, self._validators)

    def _note_block(self, block: FinalBlock) -> None:
        self._round_changes += block.certificate.round

    def _read_totals(self) -> _Totals:
        finality = self._gateway.outbox.delivery.finality
        return _Totals(time.monotonic(), finality.count, finality.sum, self._round_changes)


def _is_away(validator: Validator) -> bool:
    """Whether the validator does not answer, or answers but cannot take part in consensus."""
    return validator.probed and (not validator.reachable or validator.inactive_reason is not None)


def _probe_view(validator: Validator) -> responses.LastProbe:
    heard_at = validator.last_seen_at
    return {
        "name": validator.node.node_id,
        "height": None if heard_at is None else validator.height,
        "peers": validator.peer_count if validator.reachable else None,
        "heard_at": None if heard_at is None else int(heard_at),
    }
