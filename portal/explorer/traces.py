"""The route that draws a height of consensus from the validators' traces. This gateway cannot check a trace."""

import asyncio
import re
import time
from contextlib import suppress

import orjson
from aiohttp import web

from chain.hexes import data
from gateway.access import charge
from gateway.api.common import GATEWAY, Json
from gateway.api.operations import Admission, number_or_name, operation
from gateway.messages.problems import Problem, not_valid
from gateway.service import Gateway
from light.following.call_meter import Transfer
from light.following.pool import Validator
from light.following.rpc_client import RpcFailure, ValidatorRefusal
from light.following.traces import HEIGHTS_KEPT, OWN_WORD, explain, merge
from portal.diagram import drawing
from portal.explorer import responses
from portal.explorer.lookups import EXPLORER, HEIGHT_MAX, TRANSACTION_PRICE
from serving.admission.fairness import FairLock
from serving.admission.rate_limit import RateLimiter
from serving.admission.reads import take_slot
from serving.network.link_estimate import SLOWEST_ROUND_TRIP_S
from serving.process.tasks import in_thread

FRESH_S = 1.0  # for so long, all callers get the same drawing of a height
RESPONSE_WITHIN_S = 3.0
DRAWING_PRICE = 50  # for the caller who causes a new drawing
# For all callers together, since each drawing asks every validator. One of n > 10 validators counts (n / 10)² times.
DRAWINGS_PER_S = 4.0
DRAWINGS_BURST = 80

_PATTERN = "^([0-9]{1,9}|pending)$"
_EXPECTED = "a block's height, or `pending` for the height in progress"
_HEIGHT = number_or_name("height", _PATTERN, "pending", _EXPECTED, maximum=HEIGHT_MAX)


class Drawings:
    """Makes one drawing at a time, at a limited rate, and shares it among callers."""

    def __init__(self) -> None:
        self._made: dict[int, tuple[float, bytes]] = {}  # by height: when (monotonic), and the response
        self._lock = FairLock()
        self._rate = RateLimiter(DRAWINGS_PER_S, DRAWINGS_BURST)

    async def get(self, request: web.Request, height: int) -> bytes:
        """The JSON of `responses.ShownTrace`. Raises Problem 429."""
        gateway = request.app[GATEWAY]
        async with self._lock:
            self._made = {key: made for key, made in self._made.items() if made[0] > time.monotonic() - FRESH_S}
            if height not in self._made:
                request.app[EXPLORER].charge(request, DRAWING_PRICE)
                price = min(max(1, (gateway.pool.set_size / 10) ** 2), DRAWINGS_BURST)
                charge(self._rate, "", "This gateway has drawn too many diagrams in a short time.", price)
                await take_slot()
                body = await _collect(gateway, height)
                self._made[height] = time.monotonic(), body
            return self._made[height][1]


DRAWINGS: web.AppKey[Drawings] = web.AppKey("drawings", Drawings)


@operation(
    "GET /api/traces/{height}",
    "read",
    "network",
    responses.ShownTrace,
    _HEIGHT,
    problems=(404,),
    admission=Admission.READ,
)
async def trace(request: web.Request) -> Json[responses.ShownTrace]:
    """How the validators agreed on a block, or who waits for whom: in words, and as a space-time diagram.

    It is made from `poa_getTrace` of each validator that answers. That is their own word, which nobody can check.
    """
    text = request.match_info["height"]
    gateway = request.app[GATEWAY]
    pending = gateway.follower.head.header.number + 1
    if not re.fullmatch(_PATTERN, text):
        raise not_valid("height", text, _HEIGHT.text)
    height = pending if text == "pending" else int(text)
    request.app[EXPLORER].charge(request, TRANSACTION_PRICE)
    # This gateway may be behind, so only a quorum can say that a later height has not begun.
    if height < 1 or (height > pending and await gateway.chain.find_block_at(height - 1) is None):
        raise Problem(404, "unknown-block", f"There is no height {height}: expected 1 to {pending}, or pending.")
    if height < pending - HEIGHTS_KEPT:
        body = _encode(height, {}, {})
    else:
        body = await request.app[DRAWINGS].get(request, height)
    return Json(body=body, content_type="application/json")


async def _collect(gateway: Gateway, height: int) -> bytes:
    async def ask(validator: Validator) -> object:
        within_s = RESPONSE_WITHIN_S + 3 * min(validator.link.assumed_round_trip_s, SLOWEST_ROUND_TRIP_S)
        # Not the call's own timeout, which would mark the validator as unreachable for ballots, too.
        with suppress(RpcFailure, ValidatorRefusal, TimeoutError):
            async with asyncio.timeout(within_s):
                return await gateway.pool.call(validator, "poa_getTrace", (hex(height),), Transfer(within_s))
        return None

    known = {data(one.address): one for one in reversed(gateway.pool.ordered())}
    addresses = map(data, gateway.follower.validators_at(height))
    names = {address: known[address].node.node_id if address in known else "" for address in addresses}
    asked = [address for address in names if address in known and known[address].reachable]
    traces = await asyncio.gather(*(ask(known[address]) for address in asked))
    return await in_thread(_encode, height, names, dict(zip(asked, traces, strict=True)))


def _encode(height: int, names: dict[str, str], traces: dict[str, object]) -> bytes:
    merged = merge(height, names, traces)
    shapes = drawing(merged) if merged.lanes else []
    shown: responses.ShownTrace = {
        "height": height,
        "says": explain(merged),
        "note": OWN_WORD,
        "diagram": [{"tag": tag, "attributes": attributes, "text": text} for tag, attributes, text in shapes],
    }
    return orjson.dumps(shown)


def setup(app: web.Application) -> None:
    """Add the drawings that callers share."""
    app[DRAWINGS] = Drawings()
