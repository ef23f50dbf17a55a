"""Keeps in memory what this node saw of consensus at its last heights. The runtime records, and JSON-RPC reads.

Only validators can add to a trace, and each only to its own bounded part. So a flood hides nobody else's messages.
"""

from collections import deque
from collections.abc import Callable, Collection
from typing import Any

from chain.finality import Certificate, MessageKind
from light.following.traces import EVENTS_MAX, HEIGHTS_KEPT, Event, event_view
from node.consensus.messages import SignedStatement

AHEAD_MAX = 3  # messages are kept for this many heights beyond the one in progress
FIRST_KEPT = 16  # a validator's part that is full keeps this many of its first events, and then the newest
RECENT_MAX = 8_192  # subscribers may be this many events behind
_KINDS = {
    MessageKind.PROPOSAL: "proposal",
    MessageKind.PREPARE: "prepare",
    MessageKind.COMMIT: "commit",
    MessageKind.ROUND_CHANGE: "roundChange",
}

# Plain tuples, since each message makes them.
_What = tuple[str, int, bytes | None]  # kind, round, block hash
_Entry = tuple[int, int, int, bytes, _What]  # number, height, time in ms, validator, what


class Trace:
    """The events of the node with `address`. `clock_ms` tells Unix time. A message that is repeated is noted once."""

    def __init__(self, address: bytes, clock_ms: Callable[[], int]) -> None:
        self._address = address
        self._clock_ms = clock_ms
        self._heights: dict[int, dict[bytes, dict[_What, _Entry]]] = {}  # by height, then by validator
        self._recent: deque[_Entry] = deque(maxlen=RECENT_MAX)
        self._signatures: deque[bytes] = deque(maxlen=8)  # our newest, which a peer sends back when it connects
        self._validators: Collection[bytes] = ()
        self._pending = self._round = 0
        self.count = 0
        """How many events there have been. They are numbered from 0."""

    def begin(self, height: int, validators: Collection[bytes]) -> None:
        """This height is now in progress. Call this for each height in turn."""
        self._pending = height
        self._round = 0
        self._validators = validators
        self._heights.setdefault(height, {})
        self._heights.pop(height - HEIGHTS_KEPT - 1, None)

    def sent(self, signed: SignedStatement) -> None:
        """This node sends a statement that it has just signed."""
        statement = signed.statement
        self._signatures.append(signed.signature)
        self._round = statement.round
        self._add(statement.height, self._address, (_KINDS[statement.kind], statement.round, statement.block_hash))

    def received(self, signed: SignedStatement, sender: bytes) -> None:
        """A statement has arrived, whether or not consensus has any use for it."""
        if sender in self._validators and sender != self._address and signed.signature not in self._signatures:
            statement = signed.statement
            self._add(statement.height, sender, (_KINDS[statement.kind], statement.round, statement.block_hash))

    def timed_out(self, height: int, round_: int) -> None:
        """This node's timer has ended a round."""
        self._add(height, self._address, ("timeout", round_, None))

    def final(self, certificate: Certificate) -> None:
        """A final block is on this node's disk, whether it was decided here or fetched."""
        self._add(certificate.height, self._address, ("final", certificate.round, certificate.block_hash))

    def _add(self, height: int, validator: bytes, what: _What) -> None:
        parts = self._heights.get(height)
        if parts is None:
            if not self._pending < height <= self._pending + AHEAD_MAX:
                return
            parts = self._heights[height] = {}
        part = parts.setdefault(validator, {})
        if what in part:
            return
        if len(part) >= EVENTS_MAX:
            oldest = list(part)[FIRST_KEPT]
            # Only the progress of rounds makes room. Otherwise, one validator could keep all subscribers busy.
            if validator != self._address and not oldest[1] < what[1] <= self._round + 1:
                return
            del part[oldest]
        part[what] = entry = (self.count, height, self._clock_ms(), validator, what)
        self._recent.append(entry)
        self.count += 1

    def view(self, height: int) -> dict[str, Any] | None:
        """The result of `poa_getTrace`: a height's events in the order in which they happened. None if not held."""
        if height > self._pending or height not in self._heights:
            return None
        entries = sorted(entry for part in self._heights[height].values() for entry in part.values())
        return {"height": hex(height), "events": [_view(entry) for entry in entries]}

    def notification(self, number: int) -> dict[str, Any] | None:
        """The event with this number (below `count`), with its height. None if RECENT_MAX others have followed it."""
        if self.count - number > len(self._recent):
            return None
        entry = self._recent[number - self.count]
        return {"height": hex(entry[1]), **_view(entry)}


def _view(entry: _Entry) -> dict[str, Any]:
    _, _, time_ms, validator, (kind, round_, block_hash) = entry
    shown_hash = None if block_hash is None else "0x" + block_hash.hex()
    return event_view(Event(time_ms, kind, round_, "0x" + validator.hex(), shown_hash))
